//! A filter for the HTTP/2 frames between a client and the `h2` crate.
//!
//! Envoy may fail open when `h2` refuses a call, so refusals must be justified and visible. The
//! filter repairs invalid `:authority` values, and counts and logs the remaining refusals. It also
//! disconnects a client that leaves a frame incomplete.

mod head;
mod hpack;
mod huffman;
pub mod received;
mod sent;
#[cfg(test)]
mod tests;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use h2::Reason;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use super::refusals::RefusalReporter;
use crate::node::labels::ListenerFault;
use received::InboundFrames;
use sent::{Http2Refusal, OutboundFrames};

/// The preface and the first frame must be complete this long after the connection opens. Each
/// later frame must be complete this long after its first byte.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

/// Wraps the stream of a client, and inspects the frames in both directions.
pub(super) struct Http2Filter<S> {
    io: S,
    refusals: RefusalReporter,
    received: InboundFrames,
    sent: OutboundFrames,
    /// Filtered bytes for `h2`, which has consumed the first `read` of them.
    passed: Vec<u8>,
    read: usize,
    /// Runs while a frame is incomplete.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<S> Http2Filter<S> {
    pub(super) fn new(io: S, refusals: RefusalReporter) -> Self {
        Self {
            io,
            refusals,
            received: InboundFrames::default(),
            sent: OutboundFrames::default(),
            passed: Vec::new(),
            read: 0,
            deadline: None,
        }
    }

    /// Copies filtered bytes into `buffer`, and returns whether it copied any.
    fn copy_filtered(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let rest = &self.passed[self.read..];
        let (given, left) = rest.split_at(rest.len().min(buffer.remaining()));
        buffer.put_slice(given);
        self.read += given.len();
        let was_any = !given.is_empty();
        if left.is_empty() {
            // Free the buffer, so that an idle connection does not keep its memory.
            (self.passed, self.read) = (Vec::new(), 0);
        }
        was_any
    }

    fn filter(&mut self, bytes: &[u8]) -> io::Result<()> {
        let frames = self.received.frames();
        self.passed.reserve(bytes.len());
        if self.received.feed(bytes, &mut self.passed).is_err() {
            self.refusals.report(ListenerFault::Malformed, "the client does not speak HTTP/2");
            return Err(io::ErrorKind::InvalidData.into());
        }
        if self.received.frames() > frames {
            self.deadline = None;
        }
        Ok(())
    }

    /// Waits for the rest of a frame, for [`FRAME_TIMEOUT`] at most.
    fn wait(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.received.is_at_boundary() {
            self.deadline = None;
            return Poll::Pending;
        }
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(FRAME_TIMEOUT)));
        deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Reports the refusals among the bytes that `h2` wrote.
    fn inspect_written(&mut self, bytes: &[u8]) {
        self.sent.feed(bytes, |refused| match refused {
            Http2Refusal::Call(Reason::REFUSED_STREAM) => {
                self.refusals.report(ListenerFault::TooManyChecks, "too many calls at a time");
            }
            Http2Refusal::Call(reason) => {
                self.refusals
                    .report(ListenerFault::Malformed, &format!("call refused: {reason:?}"));
            }
            Http2Refusal::Connection(reason) => {
                self.refusals
                    .report(ListenerFault::Malformed, &format!("connection ended: {reason:?}"));
            }
        });
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Http2Filter<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.copy_filtered(buffer) {
            let before = buffer.filled().len();
            let Poll::Ready(read) = Pin::new(&mut self.io).poll_read(cx, buffer) else {
                return self.wait(cx);
            };
            read?;
            let bytes = &buffer.filled()[before..];
            if bytes.is_empty() {
                return Poll::Ready(Ok(()));
            }
            self.filter(bytes)?;
            // `buffer` served only as scratch space: `h2` must see the filtered bytes instead.
            buffer.set_filled(before);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Http2Filter<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write(cx, bytes))?;
        self.inspect_written(&bytes[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.io).poll_write_vectored(cx, slices))?;
        let mut left = written;
        for slice in slices {
            let length = left.min(slice.len());
            self.inspect_written(&slice[..length]);
            left -= length;
        }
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
