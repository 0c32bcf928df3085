//! TCP sockets that charge their strangers to the budget. TLS and every protocol run above them.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt;
use rustix::net::{RecvFlags, recv};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use super::{Standing, StrangerBudget};
use crate::listener::accept::Accepted;
use crate::listener::transfer::ConnectionState;
use crate::listener::watched::WatchedStream;
use crate::node::access::ClientOrigin;
use crate::node::labels::ListenerKind;

/// A listening socket that accepts strangers only while the budget has room for them.
pub(in crate::listener) struct MeteredListener {
    pub(in crate::listener) socket: TcpListener,
    pub(in crate::listener) kind: ListenerKind,
    /// During its handshake, every client is a stranger.
    pub(in crate::listener) has_tls: bool,
    pub(in crate::listener) budget: Arc<StrangerBudget>,
}

impl MeteredListener {
    fn has_strangers(&self) -> bool {
        self.has_tls || !self.budget.is_caller(self.kind, self.budget.node.access().anonymous())
    }

    fn meter(
        &self,
        io: TcpStream,
        address: Option<SocketAddr>,
        is_stranger: bool,
    ) -> Accepted<MeteredStream> {
        let origin = ClientOrigin::Network { address, names: None };
        let host = address.map(|it| it.ip());
        let standing =
            if is_stranger { self.budget.enter(self.kind, host) } else { Standing::CALLER };
        let io = WatchedStream::new(io, &self.budget.node, self.kind);
        (MeteredStream { io, standing: standing.clone() }, origin, standing)
    }

    /// Waits for a connection. This method is cancel safe.
    pub(in crate::listener) async fn accept(&mut self) -> io::Result<Accepted<MeteredStream>> {
        if self.has_strangers() {
            self.budget.wait_for_room(self.kind).await;
        }
        let (io, address) = self.socket.accept().await?;
        // Replies are small and written whole, so Nagle's algorithm would only delay them.
        io.set_nodelay(true)?;
        Ok(self.meter(io, Some(address), self.has_strangers()))
    }

    pub(in crate::listener) fn attach(
        &self,
        socket: OwnedFd,
        state: &ConnectionState,
    ) -> io::Result<Accepted<MeteredStream>> {
        let io = TcpStream::from_std(socket.into())?;
        let address = io.peer_addr().ok();
        let (stream, origin, standing) = self.meter(io, address, state.is_stranger);
        standing.record_traffic(state.input.len());
        Ok((stream, origin, standing))
    }
}

/// A connection that records its traffic while it is a stranger.
pub(in crate::listener) struct MeteredStream {
    io: WatchedStream<TcpStream>,
    standing: Standing,
}

impl MeteredStream {
    pub(in crate::listener) fn detach(self) -> io::Result<OwnedFd> {
        self.io.socket.into_std().map(OwnedFd::from)
    }

    /// Waits for `event` without reading. Fails if the client has closed its end by then.
    pub(in crate::listener) async fn unless_closed(
        &self,
        event: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let socket = &self.io.socket;
        let mut byte = [0];
        let is_closed = tokio::select! {
            biased;
            Ok(0) | Err(_) = socket.peek(&mut byte) => true,
            () = event => {
                // The end may lie behind unread bytes, such as an alert.
                let ready = socket.ready(Interest::READABLE).now_or_never();
                // Another thread polls the socket, and may not have seen its end yet.
                let peeked = recv(socket, &mut [0_u8], RecvFlags::PEEK | RecvFlags::DONTWAIT);
                matches!(ready, Some(Ok(ready)) if ready.is_read_closed())
                    || matches!(peeked, Ok((0, _)))
            }
        };
        if is_closed { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
        self.standing.record_traffic(buffer.filled().len() - before);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write(cx, bytes))?;
        self.standing.record_traffic(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, slices))?;
        self.standing.record_traffic(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
