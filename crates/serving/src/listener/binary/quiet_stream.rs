//! A unix stream that does not wake the node when its client reads a reply.
//!
//! Linux announces free room whenever the client reads. Tokio's [`UnixStream`] always listens for
//! that, so each check would wake the node a second time. The reading end of Tokio's pipe takes any
//! descriptor, and listens only for input.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};

use rustix::io::Errno;
use rustix::net::send;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::net::unix::pipe::Receiver;

use super::dedicated::SEND_FLAGS;

/// Its task must not wait to read and to write at once. `None` means that a change of the
/// registration has failed, and has closed the socket.
pub(super) struct QuietStream(Option<Registration>);

enum Registration {
    Input(Receiver),
    /// From a reply that does not fit until the next read.
    Both(UnixStream),
}

impl QuietStream {
    pub(super) fn new(stream: UnixStream) -> Self {
        Self(Some(Registration::Both(stream)))
    }

    /// Takes the socket out of the runtime.
    pub(super) fn take_socket(&mut self) -> io::Result<OwnedFd> {
        match self.0.take().ok_or(io::ErrorKind::NotConnected)? {
            Registration::Input(input) => input.into_nonblocking_fd(),
            Registration::Both(stream) => Ok(stream.into_std()?.into()),
        }
    }

    /// Undoes [`Self::take_socket`]. The socket must not block.
    pub(super) fn put_socket(&mut self, socket: OwnedFd) -> io::Result<()> {
        self.0 = Some(Registration::Input(Receiver::from_owned_fd_unchecked(socket)?));
        Ok(())
    }

    /// Listens for free room too, until the next read.
    pub(super) fn both_ways(&mut self) -> io::Result<&mut UnixStream> {
        if !matches!(self.0, Some(Registration::Both(_))) {
            *self = Self::new(UnixStream::from_std(self.take_socket()?.into())?);
        }
        let Some(Registration::Both(stream)) = &mut self.0 else { unreachable!("it is set above") };
        Ok(stream)
    }
}

impl AsFd for QuietStream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self.0.as_ref().expect("only a stream that waits for input is asked") {
            Registration::Input(input) => input.as_fd(),
            Registration::Both(stream) => stream.as_fd(),
        }
    }
}

impl AsyncRead for QuietStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            if let Some(Registration::Input(input)) = &mut self.0 {
                return Pin::new(input).poll_read(cx, buffer);
            }
            let socket = self.take_socket()?;
            self.put_socket(socket)?;
        }
    }
}

impl AsyncWrite for QuietStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if let Some(Registration::Input(input)) = &self.0 {
            match send(input, bytes, SEND_FLAGS) {
                Err(Errno::AGAIN) => {}
                sent => return Poll::Ready(Ok(sent?)),
            }
        }
        Pin::new(self.both_ways()?).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(self.both_ways()?).poll_shutdown(cx)
    }
}
