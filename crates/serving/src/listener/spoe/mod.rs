//! The agent for HAProxy's Stream Processing Offload Engine, on TCP or a unix socket.
//!
//! This file handles connections: one read may bring many messages, and their acks go out in one
//! write, in any order. `notification.rs` parses a message, and `answer.rs` decides it.
//!
//! A connection remembers nothing of its hello, and each message brings its own token. A restart
//! therefore hands over only the unread bytes.

mod answer;
mod message;
mod notification;
#[cfg(test)]
mod tests;
mod variables;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use wire::spop::{self, AckWriter, NotifyId, SpopError, SpopFrame};

use self::answer::{MessageResponder, PendingAck};
pub use self::message::InvalidMessage;
pub use self::notification::{Notification, ReportMessage, RequestMessage, WaitMessage};
use super::ListenerContext;
use super::accept::{Accept, serve_connections};
use super::any_stream::AnyListener;
use super::strangers::Standing;
use super::timeouts::ConnectionTimeouts;
use super::transfer::{ConnectionState, ParkedConnection};
use super::when_woken::WhenWoken;
use super::write_timeout::WriteTimeout;
use crate::host::shutdown::{FINAL_READ, Shutdown, ShutdownPhase};
use crate::node::access::ClientOrigin;
use crate::node::labels::{ListenerFault, ListenerKind};
use crate::node::{Node, NodeReadiness};

const SPOE: ListenerKind = ListenerKind::Spoe;

/// The buffer space reserved for each read. The acks for one read are written before the next, so
/// this bounds them too.
const READ_BYTES: usize = 16 * 1024;
/// The most deferred checks on all connections of a socket. The node decides further checks at once.
/// Each occupies one of HAProxy's slots, so `maxconn` in `contrib/haproxy/backend.cfg` is higher.
const DEFERRED_MAX: usize = 2_048;
/// The most acks per connection that wait for a request's turn. Further ones go out at once.
const QUEUED_MAX: usize = 4_096;
/// The longest time that an ack waits for a request's turn.
const DELAY_MS_MAX: u64 = 30_000;
const NS_PER_MS: u64 = 1_000_000;

/// The status of a disconnect without an error.
const STATUS_NORMAL: u8 = 0;
/// The status for an error that the protocol has no code for.
const STATUS_OTHER: u8 = 99;

/// Serves connections until the shutdown closes them and all received messages are answered.
pub(super) async fn serve(socket: AnyListener, context: ListenerContext) {
    let deferral_slots = Arc::new(Semaphore::new(DEFERRED_MAX));
    let can_park = socket.transport().can_park();
    serve_connections(socket, SPOE, context, &|accepted, state, node, shutdown| {
        let deferral_slots = Arc::clone(&deferral_slots);
        Box::pin(async move {
            let (io, origin, standing) = accepted;
            let mut connection =
                SpoeConnection::new(io, &node, &deferral_slots, origin, state.input);
            connection.standing = standing;
            if !connection.run(shutdown, can_park).await {
                // TLS announces its end, unless HAProxy has left already.
                let _ = timeout(FINAL_READ, connection.io.shutdown()).await;
                return None;
            }
            let state = ConnectionState { input: connection.input, ..ConnectionState::default() };
            ParkedConnection::new(SPOE, connection.io.into_inner().detach(), state)
        })
    })
    .await;
}

struct SpoeConnection<'n, S> {
    io: WriteTimeout<S>,
    node: &'n Node,
    origin: ClientOrigin,
    standing: Standing,
    timeouts: ConnectionTimeouts,
    /// Received bytes that are not parsed yet.
    input: Vec<u8>,
    /// Frames that are not written yet.
    output: Vec<u8>,
    /// The room for deferred checks, which all connections share.
    deferral_slots: &'n Semaphore,
    deferred: FuturesUnordered<BoxFuture<'n, Vec<u8>>>,
    /// Requests with the time of their turn, at most [`QUEUED_MAX`].
    queued: BinaryHeap<Reverse<(u64, NotifyId)>>,
    /// The connection reads no more. It sends its remaining acks and this last frame.
    farewell: Option<Vec<u8>>,
}

impl<'n, S: AsyncRead + AsyncWrite + Unpin> SpoeConnection<'n, S> {
    fn new(
        io: S,
        node: &'n Node,
        deferral_slots: &'n Semaphore,
        origin: ClientOrigin,
        input: Vec<u8>,
    ) -> Self {
        Self {
            io: WriteTimeout::new(io),
            node,
            origin,
            standing: Standing::CALLER,
            timeouts: ConnectionTimeouts::new(node.clock().now_ns()),
            input,
            output: Vec::new(),
            deferral_slots,
            deferred: FuturesUnordered::new(),
            queued: BinaryHeap::new(),
            farewell: None,
        }
    }

    /// Serves HAProxy. Returns whether the connection outlives this listener.
    async fn run(&mut self, shutdown: Shutdown, can_park: bool) -> bool {
        let ended = self.serve_until_end(shutdown, can_park).await;
        if ended.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::TimedOut) {
            self.node.counters().count_fault(SPOE, ListenerFault::Timeout);
        }
        ended.is_ok() && self.farewell.is_none()
    }

    async fn serve_until_end(&mut self, mut shutdown: Shutdown, can_park: bool) -> io::Result<()> {
        tokio::select! {
            served = self.serve() => served?,
            () = WhenWoken::new(shutdown.reached(ShutdownPhase::Closing)) => {}
        }
        if self.farewell.is_none() && !(can_park && shutdown.is_handover()) {
            timeout(FINAL_READ, self.serve()).await.unwrap_or(Ok(()))?;
            self.disconnect(STATUS_NORMAL, "the node stops");
        }
        self.finish().await
    }

    /// Reads and answers frames until the connection has a farewell. This method is cancel safe.
    ///
    /// It fails if HAProxy leaves. The deferred checks are then dropped, and cost nothing.
    async fn serve(&mut self) -> io::Result<()> {
        loop {
            self.answer_frames();
            if self.farewell.is_some() {
                return Ok(());
            }
            self.write().await?;
            // The frame timeout starts after the write, so a slow reader does not count as a slow
            // sender.
            self.timeouts.record_progress(self.node.clock().now_ns(), !self.input.is_empty());
            self.progress().await?;
        }
    }

    /// Waits for input, a decision or a request's turn.
    async fn progress(&mut self) -> io::Result<()> {
        if self.input.is_empty() {
            self.input.shrink_to(2 * READ_BYTES);
        }
        self.input.reserve(READ_BYTES);
        loop {
            let next_turn_ns = self.queued.peek().map(|Reverse((turn_ns, _))| *turn_ns);
            let clock = self.node.clock();
            let next_turn = async || match next_turn_ns {
                Some(ns) => sleep(Duration::from_nanos(ns.saturating_sub(clock.now_ns()))).await,
                None => std::future::pending().await,
            };
            let mut room = (&mut self.io).take(READ_BYTES as u64);
            tokio::select! {
                biased;
                Some(ack) = self.deferred.next(), if !self.deferred.is_empty() => {
                    self.output.extend_from_slice(&ack);
                    while let Some(Some(ack)) = self.deferred.next().now_or_never() {
                        self.output.extend_from_slice(&ack);
                    }
                    break;
                }
                read = room.read_buf(&mut self.input) => match read? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    _ => break,
                },
                () = next_turn() => break,
                () = self.timeouts.next_poll() => {
                    if self.timeouts.is_expired(self.node.clock().now_ns()) {
                        return Err(io::ErrorKind::TimedOut.into());
                    }
                }
            }
        }
        if !self.queued.is_empty() {
            self.release(self.node.clock().now_ns());
        }
        Ok(())
    }

    /// Answers every complete frame in the input. They leave it before any await, so a cancellation
    /// cannot decide one twice.
    fn answer_frames(&mut self) {
        let mut input = std::mem::take(&mut self.input);
        let mut taken = 0;
        while self.farewell.is_none() {
            match spop::decode(&input[taken..]) {
                Ok(Some((frame, length))) => {
                    self.answer_frame(frame);
                    self.timeouts.record_frame_end();
                    taken += length;
                }
                Ok(None) => break,
                Err(error) => self.refuse(error),
            }
        }
        input.drain(..taken);
        self.input = input;
    }

    fn answer_frame(&mut self, frame: SpopFrame<'_>) {
        match frame {
            // Early releases of HAProxy 3.1 and 3.2 send this for a response that needs no report.
            SpopFrame::Notify(id, arguments) if arguments.is_exhausted() => {
                drop(AckWriter::new(&mut self.output, id));
            }
            SpopFrame::Notify(id, arguments) => {
                // Only a deferred check takes a slot, so that the others write no shared memory.
                // Threads that race for the last slot may each defer their check.
                let may_defer = self.deferral_slots.available_permits() > 0;
                let responder = MessageResponder {
                    node: self.node,
                    origin: &self.origin,
                    standing: &self.standing,
                    may_defer,
                };
                match responder.answer(id, arguments, &mut self.output) {
                    Some(PendingAck::Queued { delay_ms }) => self.enqueue(id, delay_ms),
                    Some(PendingAck::Deferred(ack)) => self.defer(ack),
                    None => {}
                }
            }
            // Like `/readyz`, a health check needs no right.
            SpopFrame::Hello { is_health_check: true, .. }
                if self.node.readiness() != NodeReadiness::Ready =>
            {
                self.disconnect(STATUS_OTHER, "the node is not ready");
            }
            SpopFrame::Hello { frame_bytes_max, .. } => {
                spop::write_hello(&mut self.output, frame_bytes_max);
            }
            SpopFrame::Disconnect => {
                // HAProxy ignores all further acks.
                self.deferred.clear();
                self.disconnect(STATUS_NORMAL, "");
            }
            SpopFrame::Unknown => {}
        }
    }

    fn defer(&mut self, ack: BoxFuture<'n, Vec<u8>>) {
        let slot = self.deferral_slots.try_acquire();
        self.deferred.push(ack.inspect(|_| drop(slot)).boxed());
    }

    fn enqueue(&mut self, id: NotifyId, delay_ms: u64) {
        let has_room = self.queued.len() < QUEUED_MAX;
        if delay_ms > DELAY_MS_MAX || !has_room {
            self.node.counters().count_fault(SPOE, ListenerFault::DeferralLimit);
        }
        if has_room {
            let delay_ns = delay_ms.min(DELAY_MS_MAX) * NS_PER_MS;
            self.queued.push(Reverse((self.node.clock().now_ns().saturating_add(delay_ns), id)));
        } else {
            drop(AckWriter::new(&mut self.output, id));
        }
    }

    /// Writes the acks whose turn has come by `now_ns` to the output.
    fn release(&mut self, now_ns: u64) {
        while let Some(&Reverse((turn_ns, id))) = self.queued.peek()
            && turn_ns <= now_ns
        {
            drop(AckWriter::new(&mut self.output, id));
            self.queued.pop();
        }
    }

    fn refuse(&mut self, error: SpopError) {
        let fault = match error {
            SpopError::TooLong | SpopError::Fragment => ListenerFault::TooLarge,
            SpopError::Version => ListenerFault::Version,
            SpopError::Invalid | SpopError::FrameSize => ListenerFault::Malformed,
        };
        self.node.counters().count_fault(SPOE, fault);
        self.disconnect(error as u8, error.as_str());
    }

    fn disconnect(&mut self, status: u8, message: &str) {
        if self.farewell.is_none() {
            spop::write_disconnect(self.farewell.insert(Vec::new()), status, message);
        }
    }

    /// Sends all outstanding acks and any farewell. Queued requests pass before their turn, because
    /// their units are spent.
    async fn finish(&mut self) -> io::Result<()> {
        self.release(u64::MAX);
        loop {
            self.write().await?;
            let Some(ack) = self.deferred.next().await else { break };
            self.output.extend_from_slice(&ack);
        }
        self.output.extend(self.farewell.iter().flatten());
        self.write().await
    }

    async fn write(&mut self) -> io::Result<()> {
        while !self.output.is_empty() {
            // Remove written bytes at once, because the shutdown may cancel this loop.
            match self.io.write(&self.output).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => drop(self.output.drain(..written)),
            }
        }
        self.output.shrink_to(2 * READ_BYTES);
        self.io.flush().await
    }
}
