//! One type for every stream of bytes below a protocol. Each protocol, with hyper or h2 inside it, is
//! thus compiled once, and not once for each kind of socket.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio_rustls::server::TlsStream;

use super::accept::{Accept, Accepted, Transport};
use super::strangers::{MeteredListener, MeteredStream};
use super::tls::TlsListener;
use super::transfer::ConnectionState;
use super::watched::{WatchedListener, WatchedStream};

/// A listening socket of any [`Transport`].
pub(super) enum AnyListener {
    Unix(WatchedListener),
    Tcp(MeteredListener),
    Tls(TlsListener),
}

/// A connection of an [`AnyListener`].
pub(super) enum AnyStream {
    Unix(WatchedStream<UnixStream>),
    Tcp(MeteredStream),
    /// Without the box, every connection would take the kilobyte of this state.
    Tls(Box<TlsStream<MeteredStream>>),
}

impl Accept for AnyListener {
    type Connection = AnyStream;

    fn transport(&self) -> Transport {
        match self {
            Self::Unix(_) => Transport::Unix,
            Self::Tcp(_) => Transport::Tcp,
            Self::Tls(_) => Transport::Tls,
        }
    }

    async fn accept(&mut self) -> io::Result<Accepted<AnyStream>> {
        Ok(match self {
            Self::Unix(socket) => wrap(socket.accept().await?, AnyStream::Unix),
            Self::Tcp(socket) => wrap(socket.accept().await?, AnyStream::Tcp),
            Self::Tls(socket) => wrap(socket.accept().await?, AnyStream::tls),
        })
    }

    async fn accept_remaining(&mut self, is_handover: bool) -> Option<Accepted<AnyStream>> {
        match self {
            Self::Tls(socket) => Some(wrap(socket.accept_remaining().await?, AnyStream::tls)),
            Self::Unix(_) | Self::Tcp(_) => self.accept_queued(is_handover).await,
        }
    }

    fn attach(&self, io: OwnedFd, state: &ConnectionState) -> io::Result<Accepted<AnyStream>> {
        match self {
            Self::Unix(socket) => Ok(wrap(socket.attach(io, state)?, AnyStream::Unix)),
            Self::Tcp(socket) => Ok(wrap(socket.attach(io, state)?, AnyStream::Tcp)),
            Self::Tls(_) => Err(ErrorKind::Unsupported.into()),
        }
    }
}

fn wrap<S>(accepted: Accepted<S>, variant: fn(S) -> AnyStream) -> Accepted<AnyStream> {
    let (io, origin, standing) = accepted;
    (variant(io), origin, standing)
}

impl AnyStream {
    fn tls(stream: TlsStream<MeteredStream>) -> Self {
        Self::Tls(Box::new(stream))
    }

    /// Takes the connection out of the runtime, so that a restart can hand it over.
    pub(super) fn detach(self) -> io::Result<OwnedFd> {
        match self {
            Self::Unix(stream) => stream.socket.into_std().map(OwnedFd::from),
            Self::Tcp(stream) => stream.detach(),
            Self::Tls(_) => Err(ErrorKind::Unsupported.into()),
        }
    }

    fn inner(self: Pin<&mut Self>) -> Pin<&mut dyn Stream> {
        Pin::new(match self.get_mut() {
            Self::Unix(stream) => stream as &mut dyn Stream,
            Self::Tcp(stream) => stream,
            Self::Tls(stream) => &mut **stream,
        })
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

impl AsyncRead for AnyStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.inner().poll_read(cx, buffer)
    }
}

impl AsyncWrite for AnyStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.inner().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.inner().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Unix(stream) => stream.is_write_vectored(),
            Self::Tcp(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner().poll_shutdown(cx)
    }
}
