//! Frames over a unix stream socket, and the part that [`tcp`](super::tcp) shares.
//! [`answer_frames`] decides them.
//!
//! One read may bring many frames. Their checks form batches, and their replies go out in one
//! write.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;

use arrayvec::ArrayVec;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use limiter::internals::BATCH_MAX;
use rustix::buffer::spare_capacity;
use rustix::io::{Errno, read};
use rustix::net::send;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use wire::RequestFrame;

use super::dedicated::{DedicatedThread, SEND_FLAGS, Traffic, wait_for_input};
use super::frame::{
    DEFERRED_FRAMES_MAX, DeferredReply, FrameOrigin, WRITE_BYTES, answer_frame, answer_frames,
    refuse_frame, release_unsent,
};
use super::quiet_stream::QuietStream;
use crate::host::shutdown::{FINAL_READ, Shutdown, ShutdownPhase};
use crate::listener::accept::{Serve, serve_connections};
use crate::listener::backlog::Backlog;
use crate::listener::timeouts::ConnectionTimeouts;
use crate::listener::transfer::{ConnectionState, ParkedConnection};
use crate::listener::watched::WatchedStream;
use crate::listener::{ListenerContext, has_disconnected};
use crate::node::Node;
use crate::node::access::CallerId;
use crate::node::labels::{ListenerFault, ListenerKind};

/// The buffer space reserved for each read.
const READ_BYTES: usize = 16 * 1024;

/// Serves connections until the shutdown closes them and all received frames are answered.
pub(crate) async fn serve(socket: UnixListener, context: ListenerContext) {
    let threads = context.threads.clone();
    let serve: Serve<'_, _> = &|(io, client, _), state, node, shutdown| {
        let origin = FrameOrigin::local(ListenerKind::Stream, &client);
        Box::pin(serve_connection(io, origin, state, node, shutdown, threads.watch()))
    };
    serve_connections(socket, ListenerKind::Stream, context, serve).await;
}

async fn serve_connection(
    stream: UnixStream,
    origin: FrameOrigin,
    state: ConnectionState,
    node: Arc<Node>,
    shutdown: Shutdown,
    traffic: Traffic,
) -> Option<ParkedConnection> {
    let stream = WatchedStream::new(QuietStream::new(stream), &node, ListenerKind::Stream);
    StreamConnection::new(&node, origin, state.input).run(stream, shutdown, traffic).await
}

/// A connection that carries frames one after the other.
pub(super) trait FrameStream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Whether a client that has stopped sending has also stopped reading.
    fn has_disconnected(&mut self) -> impl Future<Output = bool> + Send;
}

impl FrameStream for WatchedStream<QuietStream> {
    async fn has_disconnected(&mut self) -> bool {
        let Ok(stream) = self.socket.both_ways() else { return true };
        has_disconnected(stream).await
    }
}

/// Why a connection ends. None of these is an error of the node.
pub(super) enum StreamCloseReason {
    /// The client closed the connection, failed, or broke the framing.
    Client,
    /// The client took too long.
    Timeout,
    /// The node stops.
    Stop,
}

impl From<io::Error> for StreamCloseReason {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::TimedOut { Self::Timeout } else { Self::Client }
    }
}

pub(super) struct StreamConnection<'n> {
    node: &'n Node,
    origin: FrameOrigin,
    pub(super) caller: CallerId,
    timeouts: ConnectionTimeouts,
    /// Received bytes that are not parsed yet.
    input: Vec<u8>,
    /// Replies that are not written yet.
    pub(super) output: Vec<u8>,
    /// Replies that wait for a deferred check, at most [`DEFERRED_FRAMES_MAX`].
    deferred: FuturesUnordered<DeferredReply<'n>>,
    /// The client broke the framing, so the connection writes its pending replies and closes.
    is_closing: bool,
}

impl<'n> StreamConnection<'n> {
    pub(super) fn new(node: &'n Node, origin: FrameOrigin, input: Vec<u8>) -> Self {
        Self {
            node,
            origin,
            caller: CallerId::LOCAL,
            timeouts: ConnectionTimeouts::new(node.clock().now_ns()),
            input,
            output: Vec::new(),
            deferred: FuturesUnordered::new(),
            is_closing: false,
        }
    }

    async fn run(
        mut self,
        mut stream: WatchedStream<QuietStream>,
        mut shutdown: Shutdown,
        mut traffic: Traffic,
    ) -> Option<ParkedConnection> {
        let ended = loop {
            let thread = tokio::select! {
                served = self.serve_until_busy(&mut stream, &mut traffic) => match served {
                    Ok(thread) => thread,
                    Err(ended) => break ended,
                },
                () = shutdown.reached(ShutdownPhase::Closing) => match shutdown.is_handover() {
                    true => return self.park(stream).await,
                    false => break self.finish(&mut stream, FINAL_READ).await,
                },
            };
            let socket = stream.socket.take_socket().ok()?;
            let answer = || self.serve_read(socket.as_fd(), &mut stream.backlog);
            thread.serve(socket.as_fd(), &shutdown, answer).ok()?;
            stream.socket.put_socket(socket).ok()?;
        };
        if matches!(ended, StreamCloseReason::Timeout) {
            self.node.counters().count_fault(ListenerKind::Stream, ListenerFault::Timeout);
        }
        None
    }

    /// Reads and answers frames until the connection ends, or is busy and gets a thread. This
    /// method is cancel safe.
    async fn serve_until_busy(
        &mut self,
        stream: &mut impl FrameStream,
        traffic: &mut Traffic,
    ) -> Result<DedicatedThread, StreamCloseReason> {
        loop {
            traffic.record_read(self.answer(stream).await?);
            if self.waits_only_for_frames()
                && let Some(thread) = traffic.claim_thread()
            {
                return Ok(thread);
            }
            self.progress(stream).await?;
        }
    }

    /// Reads once from a blocking socket, and answers what it can. Returns whether nothing is left
    /// to do. The runtime handles all the rest, including the end of the input.
    fn serve_read(&mut self, socket: BorrowedFd<'_>, backlog: &mut Backlog) -> io::Result<bool> {
        self.reserve_input();
        backlog.verify(socket);
        wait_for_input(socket)?;
        let bytes = read(socket, spare_capacity(&mut self.input))?;
        backlog.record_read(bytes, self.input.len() == self.input.capacity());
        if bytes == 0 {
            return Ok(false);
        }
        self.answer_until_full();
        match send(socket, &self.output, SEND_FLAGS) {
            Err(Errno::AGAIN) => {}
            sent => drop(self.output.drain(..sent?)),
        }
        Ok(self.waits_only_for_frames())
    }

    fn waits_only_for_frames(&self) -> bool {
        self.input.is_empty()
            && self.output.is_empty()
            && self.deferred.is_empty()
            && !self.is_closing
    }

    /// Reads for some more `time`, and answers all that has come by then. This is cancel safe.
    pub(super) async fn finish(
        &mut self,
        stream: &mut impl FrameStream,
        time: Duration,
    ) -> StreamCloseReason {
        match tokio::time::timeout(time, self.serve(stream)).await {
            Ok(ended) => ended,
            Err(_) => self.finish_frames(stream).await.err().unwrap_or(StreamCloseReason::Stop),
        }
    }

    /// Reads and answers frames until the connection ends. This method is cancel safe.
    pub(super) async fn serve(&mut self, stream: &mut impl FrameStream) -> StreamCloseReason {
        loop {
            if let Err(ended) = self.answer(stream).await {
                return ended;
            }
            if let Err(ended) = self.progress(stream).await {
                return ended;
            }
        }
    }

    /// Answers the frames that were read, and passes the connection on.
    async fn park(mut self, mut stream: WatchedStream<QuietStream>) -> Option<ParkedConnection> {
        self.finish_frames(&mut stream).await.ok()?;
        let state = ConnectionState {
            input: std::mem::take(&mut self.input),
            ..ConnectionState::default()
        };
        ParkedConnection::new(ListenerKind::Stream, stream.socket.take_socket(), state)
    }

    /// Waits for input or for a deferred reply.
    async fn progress(&mut self, stream: &mut impl FrameStream) -> Result<(), StreamCloseReason> {
        self.reserve_input();
        loop {
            tokio::select! {
                biased;
                Some(reply) = self.deferred.next(), if !self.deferred.is_empty() => {
                    self.output.extend_from_slice(&reply);
                    return Ok(());
                }
                read = stream.read_buf(&mut self.input) => match read? {
                    0 => return self.end(stream).await,
                    1..READ_BYTES => return Ok(()),
                    _ => {
                        // A flooded gateway keeps its socket full. Its other workers would take
                        // the node for silent if this connection kept the thread.
                        tokio::task::yield_now().await;
                        return Ok(());
                    }
                },
                () = self.timeouts.next_poll() => {
                    if self.timeouts.is_expired(self.node.clock().now_ns()) {
                        return Err(StreamCloseReason::Timeout);
                    }
                }
            }
        }
    }

    /// Handles the end of the input. A half-closed client still gets its replies. The deferred
    /// checks of a disconnected client are dropped and cost nothing.
    async fn end(&mut self, stream: &mut impl FrameStream) -> Result<(), StreamCloseReason> {
        if !stream.has_disconnected().await {
            self.finish_frames(stream).await?;
        }
        Err(StreamCloseReason::Client)
    }

    /// Answers every complete frame, including those with deferred checks.
    async fn finish_frames(
        &mut self,
        stream: &mut impl FrameStream,
    ) -> Result<(), StreamCloseReason> {
        self.answer(stream).await?;
        self.finish_deferred(stream).await
    }

    /// Writes each deferred reply as soon as it is ready.
    async fn finish_deferred(
        &mut self,
        stream: &mut impl FrameStream,
    ) -> Result<(), StreamCloseReason> {
        while let Some(reply) = self.deferred.next().await {
            self.output.extend_from_slice(&reply);
            self.write(stream).await?;
        }
        Ok(())
    }

    /// Reserves space for one read, and releases the memory that a long frame needed.
    fn reserve_input(&mut self) {
        if self.input.is_empty() {
            self.input.shrink_to(2 * READ_BYTES);
        }
        self.input.reserve(READ_BYTES);
    }

    /// Answers every complete frame in the input. Answered frames leave the buffer before any
    /// await, so a cancellation at shutdown cannot decide a frame twice. Returns the time.
    async fn answer(&mut self, stream: &mut impl FrameStream) -> Result<u64, StreamCloseReason> {
        loop {
            let answered = self.answer_until_full();
            self.write(stream).await?;
            match answered {
                InputOutcome::WantsMore => break,
                InputOutcome::OutputFull => {}
                InputOutcome::BrokenFraming => {
                    self.finish_deferred(stream).await?;
                    return Err(StreamCloseReason::Client);
                }
            }
        }
        // The frame timeout starts after the write, so a slow reader does not count as a slow
        // sender.
        let now_ns = self.node.clock().now_ns();
        self.timeouts.record_progress(now_ns, !self.input.is_empty());
        Ok(now_ns)
    }

    /// Answers complete frames until the output buffer is full.
    fn answer_until_full(&mut self) -> InputOutcome {
        let mut taken = 0;
        let answered = loop {
            if self.is_closing {
                break InputOutcome::BrokenFraming;
            }
            if self.output.len() >= WRITE_BYTES {
                break InputOutcome::OutputFull;
            }
            let rest = &self.input[taken..];
            let length = match wire::frame_length(rest) {
                Ok(Some(length)) if length <= rest.len() => length,
                Ok(_) => break InputOutcome::WantsMore,
                Err(error) => {
                    refuse_frame(self.node, error, rest, &mut self.output, self.origin);
                    self.is_closing = true;
                    continue;
                }
            };
            let now_ns = self.node.clock().now_ns();
            // Each of the frames may be deferred, unless there is no room for any.
            let room = DEFERRED_FRAMES_MAX - self.deferred.len();
            let origin = FrameOrigin { may_defer: room > 0, ..self.origin };
            let mut frames = ArrayVec::<_, BATCH_MAX>::new();
            frames.extend(batch_of_frames(rest).take(if room > 0 { room } else { BATCH_MAX }));
            if frames.is_empty() {
                // The next frame is complete but invalid, and gets its error.
                let refused =
                    answer_frame(self.node, now_ns, &rest[..length], &mut self.output, origin);
                self.is_closing = refused.is_err_and(|error| error.closes_stream());
                taken += length;
            } else {
                let answered = answer_frames(self.node, now_ns, &frames, &mut self.output, origin);
                self.node.count_requests(self.caller, answered.count);
                self.deferred.extend(answered.deferred);
                taken += frames[..answered.count].iter().map(|it| it.bytes_len()).sum::<usize>();
            }
            self.timeouts.record_frame_end();
        };
        self.input.drain(..taken);
        answered
    }

    async fn write(&mut self, stream: &mut impl FrameStream) -> Result<(), StreamCloseReason> {
        while !self.output.is_empty() {
            tokio::select! {
                biased;
                // Keep polling deferred checks, so that a slow reader cannot extend their wait.
                Some(reply) = self.deferred.next(), if !self.deferred.is_empty() => {
                    self.output.extend_from_slice(&reply);
                }
                written = stream.write(&self.output) => {
                    let written = written?;
                    if written == 0 {
                        return Err(StreamCloseReason::Client);
                    }
                    self.output.drain(..written);
                    if !self.output.is_empty() {
                        self.timeouts.record_progress(self.node.clock().now_ns(), false);
                    }
                }
                () = self.timeouts.next_poll() => {
                    if self.timeouts.is_expired(self.node.clock().now_ns()) {
                        return Err(StreamCloseReason::Timeout);
                    }
                }
            }
        }
        self.output.shrink_to(2 * WRITE_BYTES);
        Ok(stream.flush().await?)
    }
}

impl Drop for StreamConnection<'_> {
    fn drop(&mut self) {
        release_unsent(self.node, &self.output, self.origin.listener);
    }
}

/// Decodes the complete and valid frames at the start of `input`, until their checks fill a batch.
fn batch_of_frames(mut input: &[u8]) -> impl Iterator<Item = RequestFrame<'_>> {
    let mut checks = 0;
    std::iter::from_fn(move || {
        if checks >= BATCH_MAX {
            return None;
        }
        let length = wire::frame_length(input).ok()??;
        let frame = RequestFrame::decode(input.split_off(..length)?).ok()?;
        checks += frame.len();
        Some(frame)
    })
}

/// Why the connection stopped answering frames from its input.
enum InputOutcome {
    /// Every complete frame is answered or deferred.
    WantsMore,
    /// The replies must be written first.
    OutputFull,
    /// The start of the next frame cannot be found.
    BrokenFraming,
}

#[cfg(test)]
mod tests {
    use limiter::Request;
    use tokio::task::JoinHandle;
    use wire::{ErrorCode, RequestWriter, ServerFrame, decode_reply};

    use super::*;
    use crate::host::shutdown::Stop;
    use crate::listener::DedicatedThreads;
    use crate::node::scripted::{Scripted, deferrable_frame, virtual_now};

    const FRAMES: u64 = 1_000;

    struct Served {
        client: UnixStream,
        node: Arc<Node>,
        stop: Stop,
        task: JoinHandle<Option<ParkedConnection>>,
    }

    fn serve_pair(burst: u64) -> Served {
        serve_node(Node::with_burst(burst))
    }

    fn serve_node(node: Arc<Node>) -> Served {
        let (client, server) = UnixStream::pair().expect("a pair");
        let (stop, shutdown) = Stop::new();
        let task = tokio::spawn(serve_connection(
            server,
            FrameOrigin::known(ListenerKind::Stream),
            ConnectionState::default(),
            Arc::clone(&node),
            shutdown,
            DedicatedThreads::new().watch(),
        ));
        Served { client, node, stop, task }
    }

    fn frame(id: u64) -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, id);
        writer.check(&Request::check(b"GET /", b"alice"), None).expect("buffer space");
        writer.finish();
        frame
    }

    async fn read_frame(client: &mut UnixStream) -> Vec<u8> {
        let mut frame = vec![0; wire::HEADER_BYTES];
        client.read_exact(&mut frame).await.expect("a header");
        let length = wire::frame_length(&frame).expect("a frame").expect("its length");
        frame.resize(length, 0);
        client.read_exact(&mut frame[wire::HEADER_BYTES..]).await.expect("a frame");
        frame
    }

    /// The id of a reply and the remaining units after its only check.
    fn id_and_remaining(frame: &[u8]) -> (u64, u64) {
        match decode_reply(frame) {
            Ok(ServerFrame::Reply(reply)) => {
                let answer = reply.answers().next().expect("an answer").expect("a decision");
                (reply.id, answer.remaining.expect("a number"))
            }
            other => panic!("not a reply: {other:?}"),
        }
    }

    /// One flooded worker of nginx once starved the others until they timed out.
    #[tokio::test]
    async fn a_connection_with_a_backlog_lets_other_tasks_run() {
        let mut served = serve_pair(1);
        let count = 5 * READ_BYTES / frame(1).len();
        served.client.write_all(&frame(1).repeat(count)).await.expect("buffer space");
        let answered = || served.node.counters().frames(ListenerKind::Stream);
        while answered() == 0 {
            tokio::task::yield_now().await;
        }
        assert!(answered() < count as u64);
    }

    #[tokio::test]
    async fn frames_written_at_once_are_answered_in_order() {
        let mut served = serve_pair(FRAMES);
        let all: Vec<u8> = (0..FRAMES).flat_map(frame).collect();
        served.client.write_all(&all).await.expect("buffer space");
        for id in 0..FRAMES {
            assert_eq!(
                id_and_remaining(&read_frame(&mut served.client).await),
                (id, FRAMES - 1 - id)
            );
        }
    }

    #[tokio::test]
    async fn a_frame_may_come_a_byte_at_a_time() {
        let mut served = serve_pair(2);
        for id in [7, 8] {
            for byte in frame(id) {
                served.client.write_all(&[byte]).await.expect("buffer space");
                tokio::task::yield_now().await;
            }
            assert_eq!(id_and_remaining(&read_frame(&mut served.client).await).0, id);
        }
        assert_eq!(served.node.counters().frames(ListenerKind::Stream), 2);
    }

    #[tokio::test]
    async fn a_malformed_record_is_answered_in_its_place_and_the_stream_goes_on() {
        let mut served = serve_pair(10);
        let mut broken = frame(2);
        broken[wire::HEADER_BYTES] = 0xff;
        let all = [frame(1), broken, frame(3)].concat();
        served.client.write_all(&all).await.expect("buffer space");
        assert_eq!(id_and_remaining(&read_frame(&mut served.client).await), (1, 9));
        assert!(matches!(
            decode_reply(&read_frame(&mut served.client).await),
            Ok(ServerFrame::Error { id: 2, code: ErrorCode::Malformed, .. })
        ));
        assert_eq!(id_and_remaining(&read_frame(&mut served.client).await), (3, 8));
    }

    #[tokio::test]
    async fn broken_framing_gets_an_error_and_closes_the_connection() {
        let mut served = serve_pair(10);
        served
            .client
            .write_all(&[frame(1), b"GET / HTTP/1.1".to_vec()].concat())
            .await
            .expect("buffer space");
        assert_eq!(id_and_remaining(&read_frame(&mut served.client).await), (1, 9));
        assert!(matches!(
            decode_reply(&read_frame(&mut served.client).await),
            Ok(ServerFrame::Error { id: 0, code: ErrorCode::Malformed, .. })
        ));
        assert_eq!(served.client.read(&mut [0]).await.ok(), Some(0));
        served.task.await.expect("no panic");
        assert_eq!(
            served.node.counters().faults(ListenerKind::Stream, ListenerFault::Malformed),
            1
        );
    }

    #[tokio::test]
    async fn a_disconnect_inside_a_frame_costs_nothing() {
        let mut served = serve_pair(10);
        let half = frame(1);
        served.client.write_all(&half[..half.len() - 1]).await.expect("buffer space");
        drop(served.client);
        served.task.await.expect("no panic");
        assert_eq!(served.node.limiter().counts().rules[0].units, 0);
    }

    #[tokio::test]
    async fn shutdown_answers_received_frames_and_closes() {
        let mut served = serve_pair(10);
        served.client.write_all(&[frame(1), frame(2)].concat()).await.expect("buffer space");
        served.stop.advance(ShutdownPhase::Closing);
        assert_eq!(id_and_remaining(&read_frame(&mut served.client).await), (1, 9));
        assert_eq!(id_and_remaining(&read_frame(&mut served.client).await), (2, 8));
        assert_eq!(served.client.read(&mut [0]).await.ok(), Some(0));
        served.task.await.expect("no panic");
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_meets_backpressure() {
        let mut served = serve_pair(1_000_000);
        let chunk: Vec<u8> = (0..FRAMES).flat_map(frame).collect();
        // Write until the buffers of both sides are full. The node must then stop reading.
        let mut written = 0;
        loop {
            match served.client.try_write(&chunk[written % chunk.len()..]) {
                Ok(bytes) => written += bytes,
                Err(_) => {
                    let before = written;
                    for _ in 0..100 {
                        tokio::task::yield_now().await;
                    }
                    if let Ok(bytes) = served.client.try_write(&chunk[written % chunk.len()..]) {
                        written += bytes;
                    }
                    if written == before {
                        break;
                    }
                }
            }
            assert!(written < 64 << 20, "the node applies no backpressure");
        }
        let whole = u64::try_from(written / frame(0).len()).expect("a number");
        for _ in 0..whole {
            id_and_remaining(&read_frame(&mut served.client).await);
        }
        assert_eq!(served.node.counters().frames(ListenerKind::Stream), whole);
    }

    /// Six checks of one key: the node's share covers five, and the sixth is deferred.
    fn six_checks(id: u64) -> Vec<u8> {
        deferrable_frame(id, "bob", 6)
    }

    fn id_of(frame: &[u8]) -> u64 {
        wire::frame_id(frame)
    }

    #[tokio::test]
    async fn a_deferred_frame_is_overtaken_and_answered_once_peers_acknowledge() {
        let (node, peer) = Scripted::node(10);
        let mut served = serve_node(node);
        served
            .client
            .write_all(&[six_checks(1), frame(2), frame(3)].concat())
            .await
            .expect("buffer space");
        assert_eq!(id_of(&read_frame(&mut served.client).await), 2);
        assert_eq!(id_of(&read_frame(&mut served.client).await), 3);
        peer.acknowledge();
        assert_eq!(id_of(&read_frame(&mut served.client).await), 1);
        served.client.write_all(&frame(4)).await.expect("buffer space");
        assert_eq!(id_of(&read_frame(&mut served.client).await), 4);
    }

    #[tokio::test]
    async fn a_half_closed_client_gets_its_deferred_replies() {
        let (node, peer) = Scripted::node(10);
        let mut served = serve_node(node);
        served.client.write_all(&[six_checks(1), frame(2)].concat()).await.expect("buffer space");
        served.client.shutdown().await.expect("a socket");
        assert_eq!(id_of(&read_frame(&mut served.client).await), 2);
        peer.acknowledge();
        assert_eq!(id_of(&read_frame(&mut served.client).await), 1);
        served.task.await.expect("no panic");
    }

    #[tokio::test]
    async fn a_deferred_check_costs_nothing_after_a_disconnect() {
        let (node, _peer) = Scripted::node(10);
        let mut served = serve_node(Arc::clone(&node));
        served.client.write_all(&[six_checks(1), frame(2)].concat()).await.expect("buffer space");
        assert_eq!(id_of(&read_frame(&mut served.client).await), 2);
        drop(served.client);
        served.task.await.expect("no panic");
        assert_eq!(node.counters().faults(ListenerKind::Stream, ListenerFault::Gone), 1);
        assert_eq!(node.limiter().counts().rules[0].units, 6);
    }

    #[tokio::test(start_paused = true)]
    async fn frames_beyond_the_bound_of_deferred_frames_are_decided_at_once() {
        let (node, _peer) = Scripted::node(1_000);
        let mut served = serve_node(Arc::clone(&node));
        let share = [deferrable_frame(1, "bob", 250), deferrable_frame(2, "bob", 250)].concat();
        let all = [share, deferred_check().repeat(DEFERRED_FRAMES_MAX + 6), frame(9)].concat();
        let started = virtual_now();
        served.client.write_all(&all).await.expect("buffer space");
        for id in [1, 2, 5, 5, 5, 5, 5, 5, 9] {
            assert_eq!(id_of(&read_frame(&mut served.client).await), id);
        }
        assert_eq!(virtual_now(), started);
        assert_eq!(node.counters().faults(ListenerKind::Stream, ListenerFault::DeferralLimit), 6);
    }

    /// A check that is deferred once the share of its key is spent.
    fn deferred_check() -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 5);
        writer.check(&Request::check(b"GET /", b"bob"), Some(1_000_000)).expect("buffer space");
        writer.finish();
        frame
    }
}
