//! The Redis listener, on TCP or a unix socket.
//!
//! This file handles connections: one read may bring many commands, and their replies go out in
//! order in one write. `command/` implements the commands, and `pipeline.rs` submits the checks.

mod command;
mod cross_protocol;
mod pipeline;
mod session;
mod stall;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use wire::resp::{Parsed, RespError, RespWriter, parse};

use super::ListenerContext;
use super::accept::{Accept, serve_connections};
use super::any_stream::AnyListener;
use super::strangers::Standing;
use super::timeouts::ConnectionTimeouts;
use super::transfer::{ConnectionState, ParkedConnection};
use super::when_woken::WhenWoken;
use super::write_timeout::WriteTimeout;
use crate::host::log::Throttle;
use crate::host::shutdown::{FINAL_READ, Shutdown, ShutdownPhase};
use crate::node::Node;
use crate::node::access::ClientOrigin;
use crate::node::labels::{ListenerFault, ListenerKind};
use command::{AfterReply, Execution};
use session::RedisSession;

const LOG_TARGET: &str = "rlnode::endpoint::redis";

/// The buffer space reserved for each read.
const READ_BYTES: usize = 16 * 1024;
/// The connection flushes once this many bytes of replies are ready, before it runs more commands.
const WRITE_BYTES: usize = 64 * 1024;
/// The maximum number of pending replies per connection. Further commands wait for them.
const PENDING_REPLIES_MAX: usize = 256;

/// Serves connections until the shutdown closes them and all received commands are answered.
pub(super) async fn serve(socket: AnyListener, context: ListenerContext) {
    let warnings = Arc::new(Throttle::default());
    let can_park = socket.transport().can_park();
    serve_connections(
        socket,
        ListenerKind::Redis,
        context,
        &|(io, origin, standing), state, node, shutdown| {
            let warnings = Arc::clone(&warnings);
            Box::pin(async move {
                let io = WriteTimeout::new(io);
                let mut connection = RedisConnection::new(io, &node, origin, &warnings);
                connection.standing = standing;
                connection.input = state.input;
                state.redis.into_iter().for_each(|saved| connection.session.restore(saved));
                if !connection.run(shutdown).await || !can_park {
                    // TLS announces its end, unless the client has left already.
                    let _ = tokio::time::timeout(FINAL_READ, connection.io.shutdown()).await;
                    return None;
                }
                let RedisConnection { io, session, input, .. } = connection;
                let redis = Some(session.save());
                let state = ConnectionState { input, redis, ..ConnectionState::default() };
                ParkedConnection::new(ListenerKind::Redis, io.into_inner().detach(), state)
            })
        },
    )
    .await;
}

/// Why a connection ends. None of these is an error of the node.
enum RedisCloseReason {
    /// The client closed the connection, failed, sent `QUIT`, or violated the protocol.
    Client,
    /// The client took too long.
    Timeout,
}

impl From<io::Error> for RedisCloseReason {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::TimedOut { Self::Timeout } else { Self::Client }
    }
}

struct RedisConnection<'n, S> {
    io: S,
    node: &'n Node,
    session: RedisSession,
    standing: Standing,
    timeouts: ConnectionTimeouts,
    /// Received bytes that are not parsed yet.
    input: Vec<u8>,
    /// How many bytes at the beginning of the input are commands that `EXEC` released.
    released: usize,
    /// Replies that are not written yet.
    output: Vec<u8>,
    /// Pending replies, which follow `output` in order.
    pending: FuturesOrdered<command::PendingRespReply<'n>>,
    /// One buffer per element of `pending`, with the finished replies that must follow it.
    after_pending: VecDeque<Vec<u8>>,
    /// No command may run before the pending replies are complete.
    has_barrier: bool,
    /// The connection writes its remaining replies and closes.
    is_closing: bool,
    /// Throttles the warnings about other protocols.
    warnings: &'n Throttle,
}

impl<'n, S: AsyncRead + AsyncWrite + Unpin> RedisConnection<'n, S> {
    fn new(io: S, node: &'n Node, origin: ClientOrigin, warnings: &'n Throttle) -> Self {
        Self {
            io,
            node,
            session: RedisSession::new(node, origin),
            standing: Standing::CALLER,
            timeouts: ConnectionTimeouts::new(node.clock().now_ns()),
            input: Vec::new(),
            released: 0,
            output: Vec::new(),
            pending: FuturesOrdered::new(),
            after_pending: VecDeque::new(),
            has_barrier: false,
            is_closing: false,
            warnings,
        }
    }

    /// Serves the client. Returns whether the connection outlives this listener.
    async fn run(&mut self, mut shutdown: Shutdown) -> bool {
        let closing = WhenWoken::new(shutdown.reached(ShutdownPhase::Closing));
        let ended = tokio::select! {
            ended = self.serve() => ended,
            () = closing => match shutdown.is_handover() {
                true => match self.answer().await {
                    Ok(()) => return true,
                    Err(end) => end,
                },
                false => self.finish().await,
            },
        };
        if matches!(ended, RedisCloseReason::Timeout) {
            self.node.counters().count_fault(ListenerKind::Redis, ListenerFault::Timeout);
        }
        self.finish_transaction().await;
        false
    }

    /// Reads and answers commands until the connection ends. This method is cancel safe.
    async fn serve(&mut self) -> RedisCloseReason {
        loop {
            if let Err(end) = self.step().await {
                return end;
            }
        }
    }

    /// Drains the input buffer and the socket at shutdown.
    async fn finish(&mut self) -> RedisCloseReason {
        match tokio::time::timeout(FINAL_READ, self.serve()).await {
            Ok(end) => end,
            Err(_) => self.answer().await.err().unwrap_or(RedisCloseReason::Client),
        }
    }

    /// Runs the rest of a transaction after its client has disconnected, because `EXEC` must run
    /// all of its commands.
    async fn finish_transaction(&mut self) {
        self.input.truncate(self.released);
        while self.released > 0 && !self.is_closing {
            self.output.clear();
            self.execute();
            while let Some(reply) = self.pending.next().await {
                self.take_reply(&reply);
            }
        }
    }

    /// Runs the commands in the input, then waits for more or for a pending reply. A command that
    /// arrives behind a deferred check thus starts its own wait at once.
    async fn step(&mut self) -> Result<(), RedisCloseReason> {
        self.run_commands().await?;
        if self.input.is_empty() {
            self.input.shrink_to(2 * READ_BYTES);
        }
        self.input.reserve(READ_BYTES);
        loop {
            tokio::select! {
                biased;
                Some(reply) = self.pending.next(), if !self.pending.is_empty() => {
                    self.take_reply(&reply);
                    return Ok(());
                }
                read = self.io.read_buf(&mut self.input) => match read? {
                    // A half-closed client still gets its replies.
                    0 => return self.write().await.and(Err(RedisCloseReason::Client)),
                    _ => return Ok(()),
                },
                // This runs only if the socket is drained too.
                () = std::future::ready(()), if self.session.stall.has_begun() => {
                    self.session.stall.end();
                }
                () = self.timeouts.next_poll() => {
                    if self.timeouts.is_expired(self.node.clock().now_ns()) {
                        return Err(RedisCloseReason::Timeout);
                    }
                }
            }
        }
    }

    /// Answers every complete command in the input.
    async fn answer(&mut self) -> Result<(), RedisCloseReason> {
        self.run_commands().await?;
        self.write().await
    }

    /// Runs every complete command in the input, and writes the replies that are ready.
    async fn run_commands(&mut self) -> Result<(), RedisCloseReason> {
        loop {
            // The shutdown may have cancelled this method before it had written.
            if self.must_write() || self.is_closing {
                self.write().await?;
            }
            if self.is_closing {
                return Err(RedisCloseReason::Client);
            }
            if self.execute() && !self.is_closing {
                break;
            }
            if !self.pending.is_empty() {
                self.session.stall.begin(self.node.clock().now_ns());
            }
        }
        self.write_ready().await?;
        // The frame timeout starts after the write, so a slow reader does not count as a slow
        // sender.
        self.timeouts.record_progress(self.node.clock().now_ns(), !self.input.is_empty());
        Ok(())
    }

    /// Runs commands until replies must be flushed or awaited. Returns whether no complete command
    /// is left to run.
    fn execute(&mut self) -> bool {
        self.session.review(self.node);
        let (mut input, mut taken) = (std::mem::take(&mut self.input), 0);
        let is_done = loop {
            if self.is_closing {
                break true;
            }
            if self.must_write() {
                break false;
            }
            let rest = &input[taken..];
            // The arguments take a kilobyte, so they stay where the parser has put them.
            let parsed = parse(rest);
            let unquoted: Vec<_>;
            let (arguments, mut length) = match &parsed {
                Ok(Parsed::Command(arguments, length)) => (&arguments[..], *length),
                Ok(Parsed::Quoted(words, length)) => {
                    unquoted = words.iter().map(Vec::as_slice).collect();
                    (&unquoted[..], *length)
                }
                Ok(Parsed::Incomplete) => break true,
                Err(error) => {
                    self.refuse(*error);
                    continue;
                }
            };
            if let Some(protocol) = other_protocol(rest, arguments) {
                self.refuse_protocol(protocol);
                continue;
            }
            let bytes = &rest[..length];
            let out = self.after_pending.back_mut().unwrap_or(&mut self.output);
            let reply = command::execute(self.node, &mut self.session, arguments, bytes, out);
            self.standing.review(|| self.session.grant.rights);
            if let Execution::Check(parser) = reply {
                length = self.execute_checks(parser, arguments, length, rest);
            }
            taken += length;
            self.released = self.released.saturating_sub(length);
            self.timeouts.record_frame_end();
            match reply {
                Execution::Done(AfterReply::Continue) | Execution::Check(_) => {}
                Execution::Done(AfterReply::Close) => self.is_closing = true,
                Execution::Deferred(reply) => self.push_pending(reply),
                Execution::Barrier(reply) => {
                    self.push_pending(reply);
                    self.has_barrier = true;
                }
                Execution::Release(commands) => {
                    drop(parsed);
                    self.released = commands.len();
                    input.splice(..taken, commands);
                    taken = 0;
                }
            }
        };
        input.drain(..taken);
        self.input = input;
        is_done
    }

    fn push_pending(&mut self, reply: command::PendingRespReply<'n>) {
        self.pending.push_back(reply);
        self.after_pending.push_back(Vec::new());
    }

    /// Returns a writer for the next reply, which follows all pending ones.
    fn reply(&mut self) -> RespWriter<'_> {
        let out = self.after_pending.back_mut().unwrap_or(&mut self.output);
        RespWriter::new(out, self.session.version)
    }

    /// Whether the replies must be awaited and written before another command runs.
    fn must_write(&self) -> bool {
        let bytes = self.output.len() + self.after_pending.iter().map(Vec::len).sum::<usize>();
        self.has_barrier || bytes >= WRITE_BYTES || self.pending.len() >= PENDING_REPLIES_MAX
    }

    /// Closes the connection after a parse error, because the next command cannot be found.
    fn refuse(&mut self, error: RespError) {
        let fault = match error {
            RespError::TooLong => ListenerFault::TooLarge,
            _ => ListenerFault::Malformed,
        };
        if let RespError::Control(_) = error {
            self.warn("binary");
        }
        self.close(fault, &error.to_string());
    }

    /// Closes the connection of a client that speaks `protocol`. The rest of its input is never
    /// executed.
    fn refuse_protocol(&mut self, protocol: &str) {
        self.warn(protocol);
        self.close(
            ListenerFault::Malformed,
            &format!("this is {protocol}, and the port is for Redis clients"),
        );
    }

    /// Queues a protocol error after the outstanding replies, and marks the connection as closing.
    fn close(&mut self, fault: ListenerFault, why: &str) {
        self.node.counters().count_fault(ListenerKind::Redis, fault);
        self.reply().error(&format!("ERR Protocol error: {why}"));
        self.is_closing = true;
    }

    fn warn(&self, protocol: &str) {
        if let Some(held_back) = self.warnings.pass(self.node.clock().now_ns()) {
            tracing::warn!(
                target: LOG_TARGET,
                door = ListenerKind::Redis.as_str(),
                protocol,
                held_back,
                "connection closed: its client speaks another protocol; see who sends to this port"
            );
        }
    }

    /// Moves the first pending reply to the output, with the finished replies that follow it.
    fn take_reply(&mut self, reply: &[u8]) {
        self.output.extend_from_slice(reply);
        let following = self.after_pending.pop_front().expect("each pending reply has a buffer");
        self.output.extend_from_slice(&following);
        self.has_barrier &= !self.pending.is_empty();
    }

    /// Writes all replies, and each pending one as soon as it is its turn.
    async fn write(&mut self) -> Result<(), RedisCloseReason> {
        loop {
            self.write_ready().await?;
            let Some(reply) = self.pending.next().await else { return Ok(()) };
            self.take_reply(&reply);
        }
    }

    /// Writes the replies up to the first that is still pending.
    async fn write_ready(&mut self) -> Result<(), RedisCloseReason> {
        while !self.pending.is_empty()
            && let Some(Some(reply)) = self.pending.next().now_or_never()
        {
            self.take_reply(&reply);
        }
        if self.output.is_empty() {
            return Ok(());
        }
        while !self.output.is_empty() {
            // Remove written bytes at once, because the shutdown may cancel this loop between
            // writes.
            let written = self.io.write(&self.output).await?;
            if written == 0 {
                return Err(RedisCloseReason::Client);
            }
            self.output.drain(..written);
        }
        self.output.shrink_to(2 * WRITE_BYTES);
        self.io.flush().await?;
        Ok(())
    }
}

/// Names the protocol of the command at the start of `input`, if it is a line of another one.
fn other_protocol(input: &[u8], arguments: &[&[u8]]) -> Option<&'static str> {
    if input.starts_with(b"*") { None } else { cross_protocol::protocol_of(arguments) }
}
