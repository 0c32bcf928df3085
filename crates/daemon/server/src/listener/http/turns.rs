//! Tells whether an HTTP connection is between two requests, so that a restart can take it over.
//!
//! Hyper does not say. Here a connection counts as idle if its last transfer was a write. The
//! stream also notices a client that leaves.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::hang_up;
use super::header_timeout::HeaderTimeout;

const IDLE: u8 = 0;
const BUSY: u8 = 1;
/// Like [`IDLE`], and hyper's shutdown of the stream has no effect.
const PARKED: u8 = 2;

/// Whose turn it is on one connection. Only the connection's task uses it.
#[derive(Debug, Default)]
pub(super) struct Turn(AtomicU8);

impl Turn {
    /// Keeps the stream open from now on, if the connection is idle. Any further transfer undoes
    /// that, because hyper then announces that it closes the connection.
    pub(super) fn park(&self) -> bool {
        self.0.compare_exchange(IDLE, PARKED, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }

    pub(super) fn is_parked(&self) -> bool {
        self.0.load(Ordering::Relaxed) == PARKED
    }

    fn set(&self, turn: u8) {
        self.0.store(turn, Ordering::Relaxed);
    }
}

/// A stream that reports to a [`Turn`] and a [`HeaderTimeout`].
#[derive(Debug)]
pub(super) struct TurnStream<'t, S> {
    pub(super) io: S,
    pub(super) is_unix: bool,
    /// What this process or the previous one has read from the stream, and not used yet.
    pub(super) unread: Vec<u8>,
    pub(super) turn: &'t Turn,
    pub(super) timeout: &'t HeaderTimeout,
}

impl<S> TurnStream<'_, S> {
    fn note_write(&self, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.turn.set(if polled.is_ready() { IDLE } else { BUSY });
        self.timeout.record_write(polled.is_pending());
        polled
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TurnStream<'_, S> {
    /// Reads one byte ahead, to find the end of the input. Fails if the client has certainly gone.
    fn poll_departure(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer))?;
        if let [byte] = buffer.filled() {
            self.unread.push(*byte);
            // Hyper may be waiting for this byte of a body.
            cx.waker().wake_by_ref();
        } else if self.is_unix {
            // Even an empty write fails if the client has closed both sides.
            ready!(Pin::new(&mut self.io).poll_write(cx, &[]))?;
        } else if hang_up::record() {
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TurnStream<'_, S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            ready!(Pin::new(&mut self.io).poll_read(cx, buffer))?;
            // A stalled node must not charge all the requests that a gateway has given up. After a
            // short read, the runtime knows without a system call that the client is still there.
            if self.is_unix
                && buffer.remaining() > 0
                && !buffer.filled().is_empty()
                && let Poll::Ready(Err(error)) = self.poll_departure(cx)
            {
                return Poll::Ready(Err(error));
            }
        } else {
            let length = self.unread.len().min(buffer.remaining());
            buffer.put_slice(self.unread.drain(..length).as_slice());
        }
        self.turn.set(BUSY);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TurnStream<'_, S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.note_write(polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.io).poll_write_vectored(cx, parts);
        self.note_write(polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // With `half_close`, hyper does not read while a handler waits, but it flushes at each poll.
        if self.timeout.is_answering()
            && self.unread.is_empty()
            && let Poll::Ready(Err(error)) = self.poll_departure(cx)
        {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.turn.is_parked() {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
