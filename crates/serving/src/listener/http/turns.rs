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
        let ahead = self.unread.len().min(buffer.remaining());
        buffer.put_slice(self.unread.drain(..ahead).as_slice());
        // Each flush reads a byte ahead. If that byte came alone, so would all those of a body.
        if self.unread.is_empty() && buffer.remaining() > 0 {
            let polled = Pin::new(&mut self.io).poll_read(cx, buffer)?;
            if polled.is_pending() && ahead == 0 {
                return Poll::Pending;
            }
            // A stalled node must not charge all the requests that a gateway has given up. After a
            // short read, the runtime knows without a system call that the client is still there.
            if self.is_unix
                && buffer.remaining() > 0
                && !buffer.filled().is_empty()
                && let Poll::Ready(Err(error)) = self.poll_departure(cx)
            {
                return Poll::Ready(Err(error));
            }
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

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper::{Request, Response};
    use hyper_util::rt::TokioIo;

    use super::*;

    /// A request that has arrived whole, and is counted as it is read.
    struct Arrived<'a> {
        bytes: &'a [u8],
        reads: usize,
    }

    impl AsyncRead for Arrived<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            if self.bytes.is_empty() {
                return Poll::Pending;
            }
            self.reads += 1;
            Pin::new(&mut self.bytes).poll_read(cx, buffer)
        }
    }

    /// A body that outlasted the first read used to take one read for each further byte.
    #[tokio::test]
    async fn a_large_body_takes_few_reads() {
        let body: Vec<u8> = (0..=250).cycle().take(1_000_000).collect();
        let head = b"POST / HTTP/1.1\r\nConnection: close\r\nContent-Length: 1000000\r\n\r\n";
        let request = [&head[..], &body].concat();
        for is_unix in [false, true] {
            let mut arrived = Arrived { bytes: &request, reads: 0 };
            let turn = &Turn::default();
            let timeout = &HeaderTimeout::new(|| 0);
            let io = tokio::io::join(&mut arrived, tokio::io::sink());
            let io = TurnStream { io, is_unix, unread: Vec::new(), turn, timeout };
            let answer = service_fn(|request: Request<_>| async {
                timeout.record_request();
                let received = to_bytes(Body::new(request.into_body()), usize::MAX).await;
                assert!(received.expect("a body") == body);
                Ok::<_, io::Error>(Response::new(Body::empty()))
            });
            let mut builder = http1::Builder::new();
            builder.half_close(true).max_buf_size(super::super::HEADER_BYTES_MAX);
            builder.serve_connection(TokioIo::new(io), answer).await.expect("a response");
            assert!(arrived.reads < 100, "{} reads", arrived.reads);
        }
    }
}
