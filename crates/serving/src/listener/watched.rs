//! Streams that keep their [`Backlog`] up to date, whichever protocol runs above them.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{UnixListener, UnixStream};

use super::accept::{Accept, Accepted};
use super::backlog::Backlog;
use super::transfer::ConnectionState;
use crate::node::Node;
use crate::node::labels::ListenerKind;

/// A socket with its backlog. It must lie below TLS, whose reads end with each record.
pub(super) struct WatchedStream<S> {
    pub(super) socket: S,
    pub(super) backlog: Backlog,
}

impl<S> WatchedStream<S> {
    pub(super) fn new(socket: S, node: &Arc<Node>, listener: ListenerKind) -> Self {
        Self { socket, backlog: Backlog::new(node, listener) }
    }

    /// A client that does not read its replies holds up its own requests, which is no overload.
    fn record_write(&mut self, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if polled.is_pending() {
            self.backlog.record_pending();
        }
        polled
    }
}

impl<S: AsyncRead + AsFd + Unpin> AsyncRead for WatchedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { socket, backlog } = self.get_mut();
        let room = buffer.remaining();
        let polled = Pin::new(&mut *socket).poll_read(cx, buffer);
        match polled {
            Poll::Ready(_) => {
                backlog.record_read(room - buffer.remaining(), buffer.remaining() == 0);
            }
            // After a short read, the runtime reports this without asking the kernel.
            Poll::Pending => backlog.verify(&*socket),
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.record_write(polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        self.record_write(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// A listening unix socket whose connections are watched.
pub(super) struct WatchedListener {
    pub(super) socket: UnixListener,
    pub(super) kind: ListenerKind,
    pub(super) node: Arc<Node>,
}

impl WatchedListener {
    pub(super) async fn accept(&mut self) -> io::Result<Accepted<WatchedStream<UnixStream>>> {
        let accepted = Accept::accept(&mut self.socket).await?;
        Ok(self.watch(accepted))
    }

    pub(super) fn attach(
        &self,
        socket: OwnedFd,
        state: &ConnectionState,
    ) -> io::Result<Accepted<WatchedStream<UnixStream>>> {
        Ok(self.watch(self.socket.attach(socket, state)?))
    }

    fn watch(
        &self,
        (io, origin, standing): Accepted<UnixStream>,
    ) -> Accepted<WatchedStream<UnixStream>> {
        (WatchedStream::new(io, &self.node, self.kind), origin, standing)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::task::coop;

    use super::*;
    use crate::listener::backlog::tests::standing;

    /// A stream whose backlog stands, its client, and whether the backlog still stands.
    fn behind() -> (WatchedStream<UnixStream>, UnixStream, impl Fn() -> bool) {
        let (socket, client) = UnixStream::pair().expect("two sockets");
        let (backlog, stands) = standing();
        (WatchedStream { socket, backlog }, client, stands)
    }

    #[tokio::test]
    async fn a_backlog_outlasts_short_reads_until_the_socket_is_empty() {
        let (mut stream, mut client, stands) = behind();
        for _ in 0..3 {
            client.write_all(b"check").await.expect("buffer space");
            assert_eq!(stream.read(&mut [0; 8]).await.expect("input"), 5);
            assert!(stands());
        }
        assert!(stream.read(&mut [0; 8]).now_or_never().is_none());
        assert!(!stands());
    }

    #[tokio::test]
    async fn the_end_of_a_turn_does_not_end_the_backlog() {
        let (mut stream, mut client, stands) = behind();
        client.write_all(b"check").await.expect("buffer space");
        while coop::has_budget_remaining() {
            coop::consume_budget().await;
        }
        assert!(stream.read_u8().now_or_never().is_none());
        assert!(stream.write_u8(0).now_or_never().is_none());
        assert!(stands());
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_is_no_backlog() {
        let (mut stream, _client, stands) = behind();
        stream.write_u8(0).await.expect("buffer space");
        assert!(stands());
        assert!(stream.write_all(&vec![0; 32 << 20]).now_or_never().is_none());
        assert!(!stands());
    }
}
