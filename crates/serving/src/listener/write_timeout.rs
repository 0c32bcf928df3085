//! A write timeout for clients that stop reading. Hyper has timeouts only for reads.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// The longest time that a write may block without progress.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// Wraps a stream so that a write fails with [`io::ErrorKind::TimedOut`] after [`WRITE_TIMEOUT`]
/// without progress.
#[derive(Debug)]
pub(super) struct WriteTimeout<S> {
    io: S,
    /// Runs while a write waits.
    stalled: Option<Pin<Box<Sleep>>>,
}

impl<S> WriteTimeout<S> {
    pub(super) fn new(io: S) -> Self {
        Self { io, stalled: None }
    }

    pub(super) fn into_inner(self) -> S {
        self.io
    }

    /// Returns `polled`, or an error if the write has been pending for too long.
    fn with_timeout<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.stalled = None;
            return polled;
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
        stalled.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

/// Whether a connection failed because its client stopped reading or sending for too long.
pub(super) fn is_stalled(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|it| it.downcast_ref::<io::Error>());
    source.is_some_and(|error| error.kind() == io::ErrorKind::TimedOut)
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.with_timeout(cx, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Most responses are one slice, and `send` skips the file layer that `writev` goes through.
        if let [bytes] = slices {
            return self.poll_write(cx, bytes);
        }
        let polled = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.with_timeout(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS takes a write into its buffer, and blocks only here and in the shutdown.
        let polled = Pin::new(&mut self.io).poll_flush(cx);
        if polled.is_pending() { self.with_timeout(cx, polled) } else { polled }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.io).poll_shutdown(cx);
        self.with_timeout(cx, polled)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_never_reads_times_out() {
        let (node, _client) = duplex(16);
        let mut node = WriteTimeout::new(node);
        let error = node.write_all(&[0; 64]).await.expect_err("the client does not read");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_does_not_time_out() {
        let (node, mut client) = duplex(16);
        let mut node = WriteTimeout::new(node);
        let reader = tokio::spawn(async move {
            let mut taken = 0;
            while taken < 64 {
                sleep(WRITE_TIMEOUT - Duration::from_secs(1)).await;
                taken += client.read(&mut [0; 8]).await.expect("the node writes");
            }
        });
        node.write_all(&[0; 64]).await.expect("it is slow, but it reads");
        reader.await.expect("no panic");
    }
}
