//! Turns request frames into decisions and replies, on any transport.
//!
//! The checks are decoded into batches, which may span frames. Each answer is encoded as soon as
//! the limiter gives it. A reply is thus ready at once, unless its frame has deferred checks.

mod answer;
mod gateway;
mod headers;
mod middleware;
mod reservation;
mod wait;

use config::Dialects;
use std::ops::ControlFlow;
use std::pin::Pin;

use arrayvec::ArrayVec;
use config::Right;
use futures_util::future::join_all;
use limiter::internals::{BATCH_MAX, ServiceLimit};
use limiter::{Decision, Op, Request};
use wire::{
    ERROR_BYTES, ErrorCode, FRAME_BYTES_MAX, FrameError, PausedReply, ReplyExtra, ReplyWriter,
    RequestFrame, Status,
};

use self::answer::{RecordAnswer, RecordSubmission, SavedRequest};
pub(super) use self::gateway::release_unsent;
use self::wait::{announce_wait, max_wait, records_of, to_us};
use crate::node::access::{ClientOrigin, Grant};
use crate::node::labels::{CheckOutcome, ListenerFault, ListenerKind};
use crate::node::{BatchSubmission, Node, Submission};

/// The maximum number of deferred frames per connection. The node decides further
/// frames at once, because their clients would time out if it stopped reading. With one check per
/// frame, this is a quarter of the checks that one limit may defer.
pub(super) const DEFERRED_FRAMES_MAX: usize = 256;
/// A connection flushes once this many bytes of replies are pending, before it decides more
/// frames. This size plus one reply bounds the memory for a client that does not read.
pub(super) const WRITE_BYTES: usize = 64 * 1024;

/// The future reply to a frame with deferred checks. Dropping it cancels the undecided ones.
pub(super) type DeferredReply<'n> = Pin<Box<dyn Future<Output = Vec<u8>> + Send + 'n>>;

/// The properties of a frame's origin that affect the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameOrigin {
    /// The listener that received the frame.
    pub(super) listener: ListenerKind,
    /// The source address may be spoofed. The reply must then be no longer than the request, and
    /// refunds are forbidden.
    pub(super) is_forgeable: bool,
    /// The rights that the client has proved. Without any, it may check, and has the anonymous ones.
    pub(super) grant: Option<Grant>,
    /// Whether the node may defer checks. It is false while the socket has the maximum number of
    /// deferred frames, and the node then decides at once regardless of `max_wait`.
    pub(super) may_defer: bool,
}

impl FrameOrigin {
    /// An origin that cannot be spoofed: a client on this host, or one with a connection.
    pub(super) const fn known(listener: ListenerKind) -> Self {
        Self { listener, is_forgeable: false, grant: None, may_defer: true }
    }

    /// The origin of a `client` at a unix socket.
    pub(super) fn local(listener: ListenerKind, client: &ClientOrigin) -> Self {
        let grant = matches!(client, ClientOrigin::Owner).then_some(Grant::OWNER);
        Self { grant, ..Self::known(listener) }
    }
}

/// The result of [`answer_frames`].
#[derive(Default)]
pub(super) struct AnsweredFrames<'n> {
    /// The number of frames that were answered or deferred.
    pub(super) count: usize,
    /// The replies to the deferred frames.
    pub(super) deferred: Vec<DeferredReply<'n>>,
}

/// Decides a frame received at `now_ns`, and appends the reply or an error frame to `out`. Some
/// invalid frames get neither. If a check is deferred, this returns the reply as a future, and
/// appends a notice if the frame asks for one.
///
/// # Errors
/// The frame is invalid and no check was decided. `out` already has the error frame, if any. A
/// stream listener then consults [`FrameError::closes_stream`].
pub(super) fn answer_frame<'n>(
    node: &'n Node,
    now_ns: u64,
    frame: &[u8],
    out: &mut Vec<u8>,
    origin: FrameOrigin,
) -> Result<Option<DeferredReply<'n>>, FrameError> {
    let request = RequestFrame::decode(frame).inspect_err(|error| {
        node.counters().count_frame(origin.listener);
        refuse_frame(node, *error, frame, out, origin);
    })?;
    // A reply longer than its request would let a spoofed sender amplify traffic.
    if origin.is_forgeable && !request.covers_reply() {
        node.counters().count_frame(origin.listener);
        refuse(node, ErrorCode::ReplyTooLong, ListenerFault::TooShortForReply, frame, out, origin);
        return Ok(None);
    }
    Ok(answer_frames(node, now_ns, &[request], out, origin).deferred.pop())
}

/// Like [`answer_frame`], for valid frames that arrived together. It stops after the
/// frame that brings `out` to [`WRITE_BYTES`], and neither decides nor counts the others.
pub(super) fn answer_frames<'n>(
    node: &'n Node,
    now_ns: u64,
    frames: &[RequestFrame<'_>],
    out: &mut Vec<u8>,
    origin: FrameOrigin,
) -> AnsweredFrames<'n> {
    let mut responder = FrameResponder {
        node,
        now_ns,
        origin,
        frames,
        wait_needed_us: to_us(node.wait_needed()),
        reply: None,
        answered: AnsweredFrames::default(),
    };
    responder.begin_reply(out);
    match frames {
        [frame] if frame.len() == 1 => responder.answer_all::<1>(),
        _ => responder.answer_all::<BATCH_MAX>(),
    }
    responder.answered
}

/// Waits for the decisions in `rest`, then completes the paused reply.
async fn answer_deferred<'n>(
    node: &'n Node,
    reply: PausedReply,
    rest: Vec<(RecordSubmission<'n>, Option<SavedRequest>)>,
    started_ns: Option<u64>,
    listener: ListenerKind,
) -> Vec<u8> {
    let (rest, saved): (Vec<_>, Vec<_>) = rest.into_iter().unzip();
    let rest = join_all(rest.into_iter().map(Submission::decided)).await;
    let mut out = Vec::new();
    let mut reply = reply.resume(&mut out);
    let now_ns = node.clock().now_ns();
    for (answer, saved) in rest.into_iter().zip(saved) {
        let headers_for = saved.as_ref().map(SavedRequest::to_request);
        write_answer(node, &mut reply, now_ns, answer, headers_for.as_ref());
    }
    reply.finish();
    if let Some(started_ns) = started_ns {
        node.counters().record_duration(listener, elapsed_ns(node, started_ns));
    }
    out
}

/// Writes one answer. `headers_for` is its request, if that asks for headers and the answer lacks
/// their limits.
fn write_answer(
    node: &Node,
    reply: &mut ReplyWriter<'_>,
    now_ns: u64,
    mut answer: RecordAnswer<'_>,
    headers_for: Option<&Request<'_>>,
) {
    let has_headers =
        headers_for.is_some() || matches!(answer, RecordAnswer::DecisionWithLimits(..));
    if has_headers && node.settings().headers == Dialects::NONE {
        answer.hide_quota();
    }
    let read_limits =
        |decision| headers_for.map(|it| node.limiter().service_limits(now_ns, it, decision));
    match &answer {
        RecordAnswer::Decision(decision) => {
            write_decision(node, reply, now_ns, decision, read_limits(decision).as_deref());
        }
        RecordAnswer::DecisionWithLimits(decision, limits) => {
            write_decision(node, reply, now_ns, decision, Some(limits));
        }
        RecordAnswer::Reserved(reserved) => {
            let decision = &reserved.decision;
            let reset_at_ms = node.clock().unix_ms(now_ns, decision.verdict.reset_after);
            reply.reserved(reserved, reset_at_ms, read_limits(decision).as_deref());
        }
        RecordAnswer::Settled(settled, unknown) => reply.committed(*settled, *unknown),
        RecordAnswer::Forwarded(answer) => gateway::write_forwarded(reply, answer),
        RecordAnswer::Middleware(answer) => middleware::write_answer(node, reply, answer),
        RecordAnswer::Reported => reply.reported(),
        RecordAnswer::Status(status) => reply.status(*status),
    }
}

/// Writes the decision of a check, with the headers for any `limits`.
#[inline]
fn write_decision(
    node: &Node,
    reply: &mut ReplyWriter<'_>,
    now_ns: u64,
    decision: &Decision<'_>,
    limits: Option<&[ServiceLimit<'_>]>,
) {
    let reset_at_ms = node.clock().unix_ms(now_ns, decision.verdict.reset_after);
    match limits {
        Some(limits) => reply.decision_with_headers(decision, reset_at_ms, limits),
        None => reply.decision(decision, reset_at_ms),
    }
}

fn elapsed_ns(node: &Node, started_ns: u64) -> u64 {
    node.clock().now_ns().saturating_sub(started_ns)
}

/// Counts an invalid frame, and appends the error frame for its sender, if any.
pub(super) fn refuse_frame(
    node: &Node,
    error: FrameError,
    bytes: &[u8],
    out: &mut Vec<u8>,
    origin: FrameOrigin,
) {
    let fault = match error {
        FrameError::Version(_) => ListenerFault::Version,
        FrameError::Flags(_) => ListenerFault::UnknownFlags,
        FrameError::TooLarge(_) => ListenerFault::TooLarge,
        FrameError::Count(1..) => ListenerFault::TooManyChecks,
        FrameError::Short
        | FrameError::Magic
        | FrameError::Kind(_)
        | FrameError::Length(_)
        | FrameError::Count(0)
        | FrameError::Record(_) => ListenerFault::Malformed,
    };
    match (error.code(), origin.listener) {
        (Some(code), _) => refuse(node, code, fault, bytes, out, origin),
        // The listener is about to close the stream, so send the client the reason.
        (None, ListenerKind::Stream | ListenerKind::Tcp) => {
            refuse(node, ErrorCode::Malformed, fault, bytes, out, origin);
        }
        (None, _) => node.counters().count_fault(origin.listener, fault),
    }
}

/// Counts the fault and appends an error frame, unless that is longer than the UDP request.
fn refuse(
    node: &Node,
    code: ErrorCode,
    fault: ListenerFault,
    bytes: &[u8],
    out: &mut Vec<u8>,
    origin: FrameOrigin,
) {
    node.counters().count_fault(origin.listener, fault);
    if origin.listener != ListenerKind::Udp || bytes.len() >= ERROR_BYTES {
        wire::write_error(out, wire::frame_id(bytes), code);
    }
}

/// Answers the checks of consecutive frames, and divides the answers into replies.
struct FrameResponder<'n, 'f> {
    node: &'n Node,
    now_ns: u64,
    origin: FrameOrigin,
    frames: &'f [RequestFrame<'f>],
    /// [`Node::wait_needed`], read once so that a notice states the wait that its checks got.
    wait_needed_us: u32,
    /// The reply that takes the next answer. `None` means that the responder has stopped.
    reply: Option<OpenReply<'n, 'f>>,
    answered: AnsweredFrames<'n>,
}

/// A reply that lacks answers.
struct OpenReply<'n, 'f> {
    writer: ReplyWriter<'f>,
    checks_left: usize,
    /// The first deferred check and all checks after it. They are submitted without waiting, so
    /// that their waits do not add up. A record that still needs its headers keeps its request.
    unwritten: Vec<(RecordSubmission<'n>, Option<SavedRequest>)>,
}

impl<'n, 'f> FrameResponder<'n, 'f> {
    /// Decodes and submits the checks in batches of `N`.
    ///
    /// A full batch takes a dozen pages of stack, which the function touches on entry. It stays out
    /// of line so that a single check does not pay for that.
    #[inline(never)]
    fn answer_all<const N: usize>(&mut self) {
        let mut requests = ArrayVec::<_, N>::new();
        let mut max_waits_us = [None; N];
        let needed_us = self.wait_needed_us;
        for (record, max_wait_us) in self.frames.iter().flat_map(|it| records_of(it, needed_us)) {
            let index = requests.len();
            requests.push(Request::check(b"", b""));
            max_waits_us[index] = max_wait_us;
            let refusal = match record.decode_into(&mut requests[index]) {
                Err(_) if record.is_reservation_call() => {
                    self.submit(&requests[..index], &max_waits_us);
                    self.answer_reservation_call(record, max_wait_us);
                    requests.clear();
                    None
                }
                Err(_) if record.is_gateway_call() => {
                    self.submit(&requests[..index], &max_waits_us);
                    self.answer_gateway_call(record, max_wait_us);
                    requests.clear();
                    None
                }
                Err(_) if record.is_middleware_call() => {
                    self.submit(&requests[..index], &max_waits_us);
                    self.answer_middleware_call(record, max_wait_us);
                    requests.clear();
                    None
                }
                Err(status) => Some((status, ListenerFault::BadCheck)),
                Ok(_) if requests[index].op == Op::Refund && !self.admits_refund() => {
                    Some((Status::Forbidden, ListenerFault::Forbidden))
                }
                Ok(ReplyExtra::Nothing) => None,
                Ok(ReplyExtra::Headers) => {
                    self.submit(&requests[..index], &max_waits_us);
                    self.answer_with_headers(&requests[index], max_wait_us);
                    requests.clear();
                    None
                }
            };
            if let Some((status, fault)) = refusal {
                // Answers are written in order, so a refused check ends the batch.
                self.submit(&requests[..index], &max_waits_us);
                self.refuse(status, fault);
                requests.clear();
            } else if requests.is_full() {
                self.submit(&requests, &max_waits_us);
                requests.clear();
            }
            if self.reply.is_none() {
                return;
            }
        }
        self.submit(&requests, &max_waits_us);
    }

    /// Tests whether the client may refund now. If a right would allow that, the operator learns it.
    fn admits_refund(&self) -> bool {
        let FrameOrigin { listener, is_forgeable, grant, .. } = self.origin;
        if is_forgeable {
            return false;
        }
        let client = ClientOrigin::Local;
        let grant = grant.unwrap_or_else(|| self.node.access().grant(&client, None));
        let admitted = grant.require(Right::Refund);
        admitted.inspect_err(|it| self.node.announce_refusal(listener, &client, *it)).is_ok()
    }

    fn submit(&mut self, requests: &[Request<'_>], max_waits_us: &[Option<u32>]) {
        let (node, FrameOrigin { listener, may_defer, .. }) = (self.node, self.origin);
        let max_wait = |index: usize| max_wait(max_waits_us[index], may_defer);
        node.submit_batch(self.now_ns, requests, listener, max_wait, |index, submitted| {
            if let Ok(Submission::Decided(decision)) = &submitted {
                self.count_if_undeferred(&requests[index], decision, max_waits_us[index]);
            }
            self.push(submitted);
            if self.reply.is_some() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
    }

    /// If the socket cannot defer more frames, counts a denial that a wait might have avoided.
    #[inline]
    fn count_if_undeferred(
        &self,
        request: &Request<'_>,
        decision: &Decision<'_>,
        max_wait_us: Option<u32>,
    ) {
        if !self.origin.may_defer
            && max_wait_us != Some(0)
            && decision.lacks_share()
            && CheckOutcome::new(request, decision) == CheckOutcome::Denied
        {
            self.node.counters().count_fault(self.origin.listener, ListenerFault::DeferralLimit);
        }
    }

    /// Answers the next check with `status`, unless the responder has stopped before it.
    fn refuse(&mut self, status: Status, fault: ListenerFault) {
        if self.reply.is_some() {
            self.node.count_undecided(self.origin.listener, fault);
            self.push(Err(status));
        }
    }

    /// Adds the answer to the next check.
    #[inline]
    fn push(&mut self, answer: Result<BatchSubmission<'n, '_>, impl Into<Status>>) {
        let reply = self.reply.as_mut().expect("checks are submitted only while a reply is open");
        match answer {
            Ok(Submission::Decided(decision)) if reply.unwritten.is_empty() => {
                write_decision(self.node, &mut reply.writer, self.now_ns, decision, None);
            }
            Err(status) if reply.unwritten.is_empty() => reply.writer.status(status.into()),
            answer => {
                let submitted = match answer {
                    Ok(submitted) => submitted.cloned().map(RecordAnswer::Decision),
                    Err(status) => Submission::Decided(RecordAnswer::Status(status.into())),
                };
                reply.unwritten.push((submitted, None));
            }
        }
        reply.checks_left -= 1;
        self.end_complete_reply();
    }

    #[inline]
    fn end_complete_reply(&mut self) {
        if let Some(reply) = self.reply.take_if(|reply| reply.checks_left == 0) {
            self.end_reply(reply);
        }
    }

    /// Opens the reply to the next frame, if there is one.
    fn begin_reply(&mut self, out: &'f mut Vec<u8>) {
        let Some(frame) = self.frames.get(self.answered.count) else { return };
        let bytes_max =
            if self.origin.is_forgeable { frame.reply_bytes_covered() } else { FRAME_BYTES_MAX };
        let writer = ReplyWriter::bounded(out, frame.id, frame.len(), bytes_max)
            .with_extra_bytes(frame.extra_bytes());
        self.reply = Some(OpenReply { writer, checks_left: frame.len(), unwritten: Vec::new() });
    }

    /// Completes or defers a reply, and opens the next if the buffer has room.
    fn end_reply(&mut self, OpenReply { writer, unwritten, .. }: OpenReply<'n, 'f>) {
        let (node, listener) = (self.node, self.origin.listener);
        let is_sampled = node.counters().count_frame(listener);
        let out = if unwritten.is_empty() {
            if is_sampled {
                node.counters().record_prompt_duration(listener, elapsed_ns(node, self.now_ns));
            }
            writer.finish()
        } else {
            let (paused, out) = writer.pause();
            let started_ns = is_sampled.then_some(self.now_ns);
            let reply = answer_deferred(node, paused, unwritten, started_ns, listener);
            self.answered.deferred.push(Box::pin(reply));
            announce_wait(&self.frames[self.answered.count], self.wait_needed_us, out);
            out
        };
        self.answered.count += 1;
        if out.len() < WRITE_BYTES {
            self.begin_reply(out);
        }
    }
}

#[cfg(test)]
mod tests {
    use wire::{HEADER_BYTES, RequestWriter, ServerFrame, decode_reply};

    use super::*;
    use crate::node::scripted::{NOW_NS, Scripted};

    const LOCAL: FrameOrigin = FrameOrigin::known(ListenerKind::Udp);
    const EXPOSED: FrameOrigin = FrameOrigin { is_forgeable: true, ..LOCAL };
    const CROWDED: FrameOrigin = FrameOrigin { may_defer: false, ..LOCAL };

    fn frame_of(requests: &[Request<'_>], is_padded: bool) -> Vec<u8> {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 42);
        for request in requests {
            writer.check(request, None).expect("room in the frame");
        }
        if is_padded {
            writer = writer.pad_for_reply();
        }
        writer.finish();
        frame
    }

    fn answer(node: &Node, frame: &[u8], origin: FrameOrigin) -> Vec<u8> {
        let mut out = Vec::new();
        let _ = answer_frame(node, NOW_NS, frame, &mut out, origin);
        out
    }

    /// Returns `(allowed, remaining)` or the error status for each check.
    fn outcomes(reply: &[u8]) -> Vec<Result<(bool, Option<u64>), Status>> {
        match decode_reply(reply).expect("a reply") {
            ServerFrame::Reply(reply) => {
                assert_eq!(reply.id, 42);
                let summarise = |answer: Result<wire::DecodedAnswer<'_>, Status>| {
                    answer.map(|answer| (answer.allowed, answer.remaining))
                };
                reply.answers().map(summarise).collect()
            }
            other => panic!("not a reply: {other:?}"),
        }
    }

    fn error_code(reply: &[u8]) -> ErrorCode {
        match decode_reply(reply).expect("a reply") {
            ServerFrame::Error { id: 42, code, .. } => code,
            other => panic!("not an error with the request's id: {other:?}"),
        }
    }

    fn check<'a>() -> Request<'a> {
        Request::check(b"GET /", b"alice")
    }

    #[test]
    fn checks_of_a_frame_are_answered_in_order() {
        let node = Node::with_burst(2);
        let peek = check().with_op(Op::Peek);
        let frame = frame_of(&[check(), peek, check(), check()], false);
        assert_eq!(
            outcomes(&answer(&node, &frame, LOCAL)),
            [Ok((true, Some(1))), Ok((true, Some(1))), Ok((true, Some(0))), Ok((false, Some(0)))]
        );
        let counters = node.counters();
        assert_eq!(counters.frames(ListenerKind::Udp), 1);
        assert_eq!(counters.checks(ListenerKind::Udp, CheckOutcome::Allowed), 2);
        assert_eq!(counters.checks(ListenerKind::Udp, CheckOutcome::Peek), 1);
        assert_eq!(counters.checks(ListenerKind::Udp, CheckOutcome::Denied), 1);
    }

    #[test]
    fn a_check_that_cannot_be_decided_stops_no_other() {
        let node = Node::with_burst(2);
        let frame = frame_of(&[Request::check(b"x", b""), check()], false);
        assert_eq!(
            outcomes(&answer(&node, &frame, LOCAL)),
            [Err(Status::KeyEmpty), Ok((true, Some(1)))]
        );
        assert_eq!(node.counters().checks(ListenerKind::Udp, CheckOutcome::Error), 1);
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::BadCheck), 1);
    }

    #[test]
    fn a_forgeable_sender_must_pad_and_a_refused_frame_charges_nothing() {
        let node = Node::with_burst(2);
        let short = frame_of(&[check()], false);
        let refused = answer(&node, &short, EXPOSED);
        assert_eq!(error_code(&refused), ErrorCode::ReplyTooLong);
        assert!(refused.len() <= short.len());
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::TooShortForReply), 1);

        let padded = frame_of(&[check()], true);
        let answered = answer(&node, &padded, EXPOSED);
        assert_eq!(outcomes(&answered), [Ok((true, Some(1)))]);
        assert!(answered.len() <= padded.len());
    }

    #[test]
    fn details_never_make_a_reply_longer_than_a_forgeable_request() {
        let node = Node::with_burst(2);
        let mut request = check();
        request.details = true;
        let padded = frame_of(&[request], true);
        assert!(answer(&node, &padded, EXPOSED).len() <= padded.len());
    }

    #[test]
    fn a_forgeable_sender_cannot_refund() {
        let node = Node::with_burst(2);
        let refund = check().with_op(Op::Refund);
        let frame = frame_of(&[check(), refund.clone(), check()], true);
        assert_eq!(
            outcomes(&answer(&node, &frame, EXPOSED)),
            [Ok((true, Some(1))), Err(Status::Forbidden), Ok((true, Some(0)))]
        );
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::Forbidden), 1);
        let local = answer(&node, &frame_of(&[refund], false), LOCAL);
        assert_eq!(outcomes(&local), [Ok((true, Some(1)))]);
    }

    #[test]
    fn no_prefix_and_no_flipped_bit_of_a_datagram_is_answered_with_more() {
        let node = Node::with_burst(1_000_000);
        let frame = frame_of(&[check()], false);
        let local_reply_max = wire::reply_bytes_max(wire::CHECKS_MAX);
        for length in 0..frame.len() {
            assert!(answer(&node, &frame[..length], LOCAL).len() <= length);
        }
        for at in 0..frame.len() * 8 {
            let mut flipped = frame.clone();
            flipped[at / 8] ^= 1 << (at % 8);
            assert!(answer(&node, &flipped, EXPOSED).len() <= flipped.len());
            assert!(answer(&node, &flipped, LOCAL).len() <= local_reply_max);
        }
    }

    #[test]
    fn faults_of_frames_are_counted_by_kind_and_charge_nothing() {
        let node = Node::with_burst(1);
        let frame = frame_of(&[check()], false);
        let broken = |at: usize, byte: u8| {
            let mut broken = frame.clone();
            broken[at] = byte;
            broken
        };
        assert_eq!(error_code(&answer(&node, &broken(2, 9), LOCAL)), ErrorCode::Version);
        assert_eq!(error_code(&answer(&node, &broken(17, 1), LOCAL)), ErrorCode::UnknownFlags);
        assert_eq!(error_code(&answer(&node, &broken(19, 9), LOCAL)), ErrorCode::TooManyChecks);
        assert_eq!(error_code(&answer(&node, &broken(18, 0), LOCAL)), ErrorCode::Malformed);
        // A wrong magic number and a frame that is not a request get no reply.
        assert!(answer(&node, &broken(0, 0), LOCAL).is_empty());
        assert!(answer(&node, &broken(3, 2), LOCAL).is_empty());
        let counters = node.counters();
        assert_eq!(counters.faults(ListenerKind::Udp, ListenerFault::Version), 1);
        assert_eq!(counters.faults(ListenerKind::Udp, ListenerFault::UnknownFlags), 1);
        assert_eq!(counters.faults(ListenerKind::Udp, ListenerFault::TooManyChecks), 1);
        assert_eq!(counters.faults(ListenerKind::Udp, ListenerFault::Malformed), 3);
        assert_eq!(outcomes(&answer(&node, &frame, LOCAL)), [Ok((true, Some(0)))]);
    }

    #[test]
    fn a_stream_gets_an_error_frame_before_it_is_closed() {
        let node = Node::with_burst(1);
        let mut out = Vec::new();
        let error = wire::frame_length(b"GET / HTTP/1.1\r\n\r\n..").expect_err("not a frame");
        refuse_frame(&node, error, b"GET", &mut out, FrameOrigin::known(ListenerKind::Stream));
        assert!(matches!(
            decode_reply(&out),
            Ok(ServerFrame::Error { id: 0, code: ErrorCode::Malformed, .. })
        ));
    }

    #[test]
    fn replies_are_appended_to_the_buffer() {
        let node = Node::with_burst(1);
        let mut out = b"before".to_vec();
        let frame = frame_of(&[check()], false);
        answer_frame(&node, NOW_NS, &frame, &mut out, LOCAL).expect("a valid frame");
        assert!(out.starts_with(b"before") && out.len() > 6 + HEADER_BYTES);
    }

    #[tokio::test]
    async fn a_frame_is_answered_in_order_when_its_last_check_is_decided() {
        let (node, peer) = Scripted::node(10);
        // The node's share covers five checks. It defers the next two, but not the peek after them.
        let mut checks = vec![check(); 7];
        checks.push(Request::check(b"GET /", b"bob").with_op(Op::Peek));
        checks.push(Request::check(b"GET /", b""));
        let mut out = b"before".to_vec();
        let frame = frame_of(&checks, false);
        let pending = answer_frame(&node, NOW_NS, &frame, &mut out, LOCAL).expect("a valid frame");
        let pending = pending.expect("it waits for two checks");
        assert_eq!(out, b"before");
        // Another frame is answered meanwhile.
        let other = frame_of(&[Request::check(b"GET /", b"carol")], false);
        assert_eq!(outcomes(&answer(&node, &other, LOCAL)), [Ok((true, Some(9)))]);
        let (reply, ()) = tokio::join!(pending, async {
            for _ in 0..3 {
                tokio::task::yield_now().await;
                peer.acknowledge();
            }
        });
        let mut want: Vec<_> = (3..10).rev().map(|left| Ok((true, Some(left)))).collect();
        want.extend([Ok((true, Some(10))), Err(Status::KeyEmpty)]);
        assert_eq!(outcomes(&reply), want);
    }

    #[tokio::test(start_paused = true)]
    async fn checks_of_a_frame_wait_together() {
        let (node, _peer) = Scripted::node(10);
        let frame = frame_of(&vec![check(); 100], false);
        let pending = answer_frame(&node, NOW_NS, &frame, &mut Vec::new(), LOCAL);
        let pending = pending.expect("a valid frame").expect("it waits");
        let reply = tokio::time::timeout(2 * config::wait::DEFAULT_MAX_WAIT, pending).await;
        let outcomes = outcomes(&reply.expect("one wait, not 95 of them"));
        assert_eq!(outcomes.iter().filter(|it| matches!(it, Ok((true, _)))).count(), 5);
    }

    #[test]
    fn a_check_that_cannot_be_deferred_is_denied_for_its_share_and_counted() {
        let (node, _peer) = Scripted::node(10);
        let peek = Request::check(b"GET /", b"alice").with_op(Op::Peek);
        let mut checks = vec![check(); 7];
        checks.push(peek);
        let mut out = Vec::new();
        let pending = answer_frame(&node, NOW_NS, &frame_of(&checks, false), &mut out, CROWDED);
        assert!(pending.expect("a valid frame").is_none());
        let denied = outcomes(&out).iter().filter(|it| matches!(it, Ok((false, _)))).count();
        assert_eq!(denied, 2, "the peek answers like a check that has waited");
        assert_eq!(node.counters().checks(ListenerKind::Udp, CheckOutcome::Denied), 2);
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::DeferralLimit), 2);
        // A check with a `max_wait` of 0 would not have waited, so it counts as no fault.
        let mut no_wait = Vec::new();
        let mut writer = RequestWriter::new(&mut no_wait, 42);
        writer.check(&check(), Some(0)).expect("room");
        writer.finish();
        assert!(matches!(outcomes(&answer(&node, &no_wait, CROWDED))[..], [Ok((false, _))]));
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::DeferralLimit), 2);
    }

    #[test]
    fn a_starting_node_answers_each_check_with_starting() {
        let (node, peer) = Scripted::node(10);
        peer.set_ready(false);
        let frame = frame_of(&[check(), check()], false);
        assert_eq!(outcomes(&answer(&node, &frame, LOCAL)), [Err(Status::Starting); 2]);
    }

    /// A frame of `count` equal checks, of which the last asks for headers.
    fn asking_for_headers(count: usize) -> Vec<u8> {
        let record_bytes = frame_of(&[check()], false).len() - HEADER_BYTES;
        let mut frame = frame_of(&vec![check(); count], false);
        let last = frame.len() - record_bytes;
        frame[4] += 1;
        frame[last] += 1;
        frame.push(b'H');
        frame
    }

    fn has_state(reply: &[u8], remaining: u64) -> bool {
        String::from_utf8_lossy(reply).contains(&format!("\";r={remaining};t="))
    }

    #[test]
    fn only_a_check_that_asks_gets_headers() {
        let reply = answer(&Node::with_burst(2), &asking_for_headers(2), LOCAL);
        assert_eq!(outcomes(&reply), [Ok((true, Some(1))), Ok((true, Some(0)))]);
        assert_eq!([1, 0].map(|remaining| has_state(&reply, remaining)), [false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deferred_check_gets_its_headers() {
        let (node, _peer) = Scripted::node(10);
        let pending = answer_frame(&node, NOW_NS, &asking_for_headers(6), &mut Vec::new(), LOCAL);
        let reply = pending.expect("a valid frame").expect("it waits").await;
        let (_, remaining) = outcomes(&reply)[5].expect("a decision");
        assert!(has_state(&reply, remaining.expect("a capacity")));
    }

    #[test]
    fn headers_never_make_a_reply_exceed_its_bound() {
        let node = Node::with_burst(2);
        let decision = node.decide(NOW_NS, &check(), ListenerKind::Udp).expect("a decision");
        let within = |bytes_max| {
            let answer = RecordAnswer::Decision(decision.clone());
            let mut out = Vec::new();
            let mut reply = ReplyWriter::bounded(&mut out, 42, 1, bytes_max);
            write_answer(&node, &mut reply, NOW_NS, answer, Some(&check()));
            assert_eq!(outcomes(reply.finish()), [Ok((true, Some(1)))]);
            out
        };
        let needed = within(FRAME_BYTES_MAX).len();
        assert_eq!([needed, needed - 1].map(|max| has_state(&within(max), 1)), [true, false]);
    }

    /// Frames of many sizes. Some have invalid checks, and some begin with an unknown operation.
    fn mixed_frames() -> Vec<Vec<u8>> {
        let kinds = [
            check(),
            Request::check(b"/", b"bob").with_cost(2).with_attribute(b"plan", b"pro"),
            check().with_op(Op::Peek).with_details(true),
            Request::check(b"/", b""),
            Request::check(b"/", b"bob").with_op(Op::Refund),
        ];
        let mut requests = kinds.into_iter().cycle();
        let frames = [1, 1, 62, 3, 64, 65, 1, 3, 256, 1, 2].map(|count| {
            let mut frame = frame_of(&requests.by_ref().take(count).collect::<Vec<_>>(), true);
            if count == 3 {
                frame[HEADER_BYTES + 2] = 99;
            }
            frame
        });
        frames.into()
    }

    fn decoded(frames: &[Vec<u8>]) -> Vec<RequestFrame<'_>> {
        frames.iter().map(|frame| RequestFrame::decode(frame).expect("a valid frame")).collect()
    }

    /// Returns the outcomes of each reply: first those in `out`, then the deferred ones.
    async fn all_outcomes(
        mut out: Vec<u8>,
        deferred: Vec<DeferredReply<'_>>,
    ) -> Vec<Vec<Result<(bool, Option<u64>), Status>>> {
        for reply in deferred {
            out.extend(reply.await);
        }
        let mut all = Vec::new();
        while let Some(length) = wire::frame_length(&out).expect("a reply") {
            all.push(outcomes(out.drain(..length).as_slice()));
        }
        all
    }

    #[tokio::test]
    async fn batches_that_span_frames_give_the_answers_of_single_checks() {
        let (single, batched) = (Node::with_burst(60), Node::with_burst(60));
        let decide = |check: Result<wire::DecodedCheck<'_>, Status>| {
            let verdict = single.decide(NOW_NS, &check?.request, ListenerKind::Udp)?.verdict;
            Ok((verdict.allowed, verdict.remaining))
        };
        let (frames, mut out) = (mixed_frames(), Vec::new());
        let frames = decoded(&frames);
        let want: Vec<Vec<_>> = frames.iter().map(|it| it.checks().map(decide).collect()).collect();
        let answered = answer_frames(&batched, NOW_NS, &frames, &mut out, LOCAL);
        assert_eq!(all_outcomes(out, answered.deferred).await, want);
    }

    #[tokio::test(start_paused = true)]
    async fn frames_together_are_deferred_and_counted_like_single_frames() {
        for origin in [LOCAL, EXPOSED, CROWDED] {
            let (single, batched) = (Scripted::node(60).0, Scripted::node(60).0);
            let (frames, mut want, mut got) = (mixed_frames(), Vec::new(), Vec::new());
            let answer =
                |it: &Vec<u8>| answer_frame(&single, NOW_NS, it, &mut want, origin).unwrap();
            let deferred: Vec<_> = frames.iter().filter_map(answer).collect();
            assert_eq!(deferred.is_empty(), origin == CROWDED);
            let answered = answer_frames(&batched, NOW_NS, &decoded(&frames), &mut got, origin);
            assert_eq!((answered.count, answered.deferred.len()), (frames.len(), deferred.len()));
            let want = all_outcomes(want, deferred).await;
            assert_eq!(all_outcomes(got, answered.deferred).await, want);
            assert_eq!(batched.counted(origin.listener), single.counted(origin.listener));
        }
    }

    #[test]
    fn frames_behind_a_full_buffer_are_neither_decided_nor_counted() {
        let frames = mixed_frames();
        for first in 0..frames.len() {
            let (single, batched) = (Node::with_burst(60), Node::with_burst(60));
            answer(&single, &frames[first], LOCAL);
            let mut out = vec![0; WRITE_BYTES - 1];
            let answered =
                answer_frames(&batched, NOW_NS, &decoded(&frames[first..]), &mut out, LOCAL);
            assert_eq!(answered.count, 1);
            assert_eq!(batched.counted(LOCAL.listener), single.counted(LOCAL.listener));
        }
    }
}
