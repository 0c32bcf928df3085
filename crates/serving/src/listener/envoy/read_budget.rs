//! Makes busy connections take turns, so that a backlog waits in their sockets.
//!
//! `h2` reads all that has arrived, which may be 256 calls on each of a flooded Envoy's connections.
//! A health check would wait behind them all, and Envoy would then let the flood pass unchecked.

use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// What a connection may read in one poll of its task. It holds about twenty of the smallest calls.
const TURN_BYTES: u64 = 4 * 1024;

/// Runs `serve` with `io`, and renews the budget for each poll.
///
/// The stream cannot do that itself, because `h2` tries to read again for each call that it accepts.
pub(super) async fn take_turns<S, F: Future>(
    io: S,
    serve: impl FnOnce(ReadBudget<S>) -> F,
) -> F::Output {
    let bytes_left = Arc::new(AtomicU64::new(0));
    let mut serving = pin!(serve(ReadBudget { io, bytes_left: Arc::clone(&bytes_left) }));
    poll_fn(|cx| {
        bytes_left.store(TURN_BYTES, Ordering::Relaxed);
        serving.as_mut().poll(cx)
    })
    .await
}

/// A stream whose task yields once it has read [`TURN_BYTES`].
pub(super) struct ReadBudget<S> {
    io: S,
    bytes_left: Arc<AtomicU64>,
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadBudget<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { io, bytes_left } = self.get_mut();
        let mut turn = io.take(bytes_left.load(Ordering::Relaxed));
        if turn.limit() == 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let read = Pin::new(&mut turn).poll_read(cx, buffer);
        bytes_left.store(turn.limit(), Ordering::Relaxed);
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadBudget<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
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

#[cfg(test)]
mod tests {
    use futures_util::future::poll_immediate;

    use super::*;

    #[tokio::test]
    async fn a_backlog_takes_several_turns_however_often_it_is_polled_in_one() {
        let backlog = tokio::io::repeat(0).take(3 * TURN_BYTES - 1);
        let mut reading = pin!(take_turns(backlog, async |mut io| {
            let mut bytes = Vec::new();
            assert!(poll_immediate(io.read_to_end(&mut bytes)).await.is_none());
            io.read_to_end(&mut bytes).await.unwrap();
            bytes.len() as u64
        }));
        for read in [None, None, Some(3 * TURN_BYTES - 1)] {
            assert_eq!(poll_immediate(&mut reading).await, read);
        }
    }
}
