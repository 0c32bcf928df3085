//! Packs requests into one frame and matches the reply to them. This module does no I/O.

use std::borrow::Cow;
use std::time::Duration;
use std::{iter, slice};

use limiter::{Op, Request, Reservation, ReservationId, ReserveOptions, Settled, Settlement};
use wire::forwarded::MiddlewareRequest;
use wire::frame::GatewayCall;
use wire::ratelimit::RateLimitFields;
use wire::{
    DecodedAnswer, ErrorCode, FrameError, NeededWait, RequestWriter, ServerFrame, Status,
    UnknownCosts, WriteError,
};

use crate::answer::{Answer, Silence};
use crate::error::Error;
use crate::fallback::Fallback;
use crate::forward::NodeRuling;

#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameStyle {
    /// How long the node may defer each check. `None` means the node's default.
    pub(crate) max_wait_us: Option<u32>,
    /// How to ask for the wait that the cluster needs.
    pub(crate) needed_wait: Option<NeededWait>,
    /// Whether to pad the frame to the size of its longest reply.
    pub(crate) is_padded: bool,
    /// Whether to request the values of the `RateLimit` headers.
    pub(crate) wants_headers: bool,
}

impl FrameStyle {
    pub(crate) fn new(max_wait_us: Option<u32>) -> Self {
        Self { max_wait_us, needed_wait: None, is_padded: false, wants_headers: false }
    }
}

/// What a call sends.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CallContent<'a> {
    /// Requests with their own operations, of which a frame takes as many as fit.
    Checks(&'a [Request<'a>]),
    Reserve(&'a Request<'a>, &'a ReserveOptions<'a>),
    /// A settlement whose costs the caller has validated.
    Settle(ReservationId, &'a Settlement<'a>),
    Forward(&'a MiddlewareRequest<'a>),
    Report(&'a GatewayCall<'a>),
}

/// The prefix of a call's requests that one frame consumed.
#[derive(Debug)]
pub(crate) struct PackedRequests {
    /// One entry per consumed request: `Ok` if the frame contains it, or else its error.
    taken: Vec<Result<(), Error>>,
}

impl PackedRequests {
    /// Appends a frame with as much of `content` as fits. Invalid requests are consumed but not
    /// encoded. If all are invalid, nothing is written.
    pub(crate) fn write(
        out: &mut Vec<u8>,
        id: u64,
        content: CallContent<'_>,
        style: FrameStyle,
    ) -> Self {
        let mut frame = RequestWriter::new(out, id);
        frame.want_headers(style.wants_headers);
        frame.want_wait(style.needed_wait);
        let taken = match content {
            CallContent::Checks(requests) => {
                take(requests, |request| frame.check(request, style.max_wait_us))
            }
            CallContent::Reserve(request, options) => {
                take(slice::from_ref(request), |it| frame.reserve(it, options, style.max_wait_us))
            }
            CallContent::Settle(id, settlement) => {
                vec![frame.settle(id, settlement).map_err(Error::Unwritable)]
            }
            CallContent::Forward(request) => {
                frame.want_headers(true);
                let written = request.validate().map_err(Error::Request).and_then(|()| {
                    frame.middleware_call(request, style.max_wait_us).map_err(Error::Unwritable)
                });
                vec![written]
            }
            CallContent::Report(call) => vec![frame.gateway_call(call).map_err(Error::Unwritable)],
        };
        let frame = if style.is_padded { frame.pad_for_reply() } else { frame };
        frame.finish();
        Self { taken }
    }

    /// The requests that a frame would consume if it were sent.
    pub(crate) fn unsent(content: CallContent<'_>, style: FrameStyle) -> Self {
        Self::write(&mut Vec::new(), 0, content, style)
    }

    pub(crate) fn has_checks(&self) -> bool {
        self.taken.iter().any(Result::is_ok)
    }

    /// The reason why the first request was not written, if it was not.
    pub(crate) fn first_error(&self) -> Option<Error> {
        self.taken.first()?.err()
    }

    pub(crate) fn is_single(&self) -> bool {
        self.taken.len() == 1
    }

    /// Like [`Self::answer`]. After a frame without an answer, it also answers the rest of
    /// `requests`, which are not sent.
    pub(crate) fn answer_batch(
        self,
        requests: &[Request<'_>],
        outcome: FrameOutcome,
        fallback: &Fallback,
        answers: &mut Vec<Result<Answer, Error>>,
    ) {
        let is_overloaded = matches!(outcome, FrameOutcome::Overloaded(_));
        let unsent = &requests[self.taken.len()..];
        if self.answer(requests, outcome, fallback, answers).is_some() {
            answers.extend(unsent.iter().map(|request| {
                request.validate()?;
                if is_overloaded {
                    return Ok(fallback.deny(Silence::NotAsked));
                }
                fallback.answer(request, Silence::NotAsked)
            }));
        }
    }

    /// Appends one answer per consumed request to `answers`. `requests` must start with those
    /// requests. Returns the reason if the whole frame went unanswered.
    pub(crate) fn answer(
        self,
        requests: &[Request<'_>],
        outcome: FrameOutcome,
        fallback: &Fallback,
        answers: &mut Vec<Result<Answer, Error>>,
    ) -> Option<Silence> {
        let sent = self.taken.iter().filter(|taken| taken.is_ok()).count();
        let is_overloaded = matches!(outcome, FrameOutcome::Overloaded(_));
        let mut answered = match outcome {
            FrameOutcome::Answered(list, _) if list.len() == sent => Ok(list.into_iter()),
            FrameOutcome::Answered(..)
            | FrameOutcome::Granted(_)
            | FrameOutcome::Settled(..)
            | FrameOutcome::Ruled(_) => Err(Ok(Silence::Garbled)),
            FrameOutcome::Silent(silence) | FrameOutcome::Overloaded(silence) => Err(Ok(silence)),
            FrameOutcome::Failed(error) => Err(Err(error)),
        };
        let silence = if let Err(Ok(silence)) = answered { Some(silence) } else { None };
        for (taken, request) in self.taken.into_iter().zip(requests) {
            answers.push(taken.and_then(|()| match &mut answered {
                Ok(list) => match list.next().expect("the reply has one answer per check") {
                    Ok(answer) => Ok(answer),
                    Err(Status::Starting) => fallback.answer(request, Silence::Starting),
                    Err(status) => Err(Error::Refused(status)),
                },
                Err(Ok(silence)) if is_overloaded => Ok(fallback.deny(*silence)),
                Err(Ok(silence)) => fallback.answer(request, *silence),
                Err(Err(error)) => Err(*error),
            }));
        }
        silence
    }
}

/// Passes the valid ones of `requests` to `write` until the frame is full.
fn take(
    requests: &[Request<'_>],
    mut write: impl FnMut(&Request<'_>) -> Result<(), WriteError>,
) -> Vec<Result<(), Error>> {
    let mut taken = Vec::with_capacity(requests.len().min(wire::CHECKS_MAX));
    for request in requests {
        taken.push(match request.validate().map(|()| write(request)) {
            Ok(Err(WriteError::Full)) => break,
            Ok(written) => written.map_err(Error::Unwritable),
            Err(error) => Err(error.into()),
        });
    }
    taken
}

/// Returns `request` with the operation `op`, cloning it only if that differs.
pub(crate) fn request_as<'r, 'a>(op: Op, request: &'r Request<'a>) -> Cow<'r, Request<'a>> {
    if request.op == op { Cow::Borrowed(request) } else { Cow::Owned(request.clone().with_op(op)) }
}

/// No node defers a frame for longer.
pub(crate) const EXTENSION_MAX: Duration = Duration::from_secs(1);

/// If `frame` is a notice, returns the time that it adds to the time-out of the deferred frame.
pub(crate) fn read_notice(frame: &[u8]) -> Option<Duration> {
    wire::decode_notice(frame).map(|us| Duration::from_micros(us.into()).min(EXTENSION_MAX))
}

/// The result of sending one frame.
#[derive(Debug)]
pub(crate) enum FrameOutcome {
    /// The node replied with an answer or a status for each check, and with the header values of
    /// the first check. Those are empty unless they were requested.
    Answered(Vec<Result<Answer, Status>>, RateLimitFields),
    /// The node allowed a reserve. The header values are empty unless they were requested.
    Granted(Box<(Answer, Reservation, RateLimitFields)>),
    /// The node answered a forwarded request.
    Ruled(Box<NodeRuling>),
    /// The node answered a commit, release or renew.
    Settled(Settled, UnknownCosts),
    /// The node gave no decision, so the fallback applies.
    Silent(Silence),
    /// A node is alive but gave no decision, so the frame is denied under every policy.
    Overloaded(Silence),
    /// The frame failed, and the fallback must not hide the error.
    Failed(Error),
}

impl FrameOutcome {
    /// The outcome of a frame without valid checks, which is not sent.
    pub(crate) fn empty() -> Self {
        Self::Answered(Vec::new(), RateLimitFields::default())
    }

    /// Decodes a frame from the node. [`wire::frame_id`] identifies the request that it answers.
    ///
    /// # Errors
    /// Fails if it is not a valid reply or error frame.
    pub(crate) fn read(frame: &[u8]) -> Result<Self, FrameError> {
        Ok(match wire::decode_reply(frame)? {
            ServerFrame::Reply(reply) => Self::of_answers(reply.answers()),
            ServerFrame::Error { code, versions, .. } => Self::of_error(code, versions),
        })
    }

    /// Like [`Self::read`], for a frame that has a record of each of so many `calls`. Returns the
    /// outcome that each would have had alone.
    pub(crate) fn read_shared(frame: &[u8], calls: usize) -> Result<Vec<Self>, FrameError> {
        Ok(match wire::decode_reply(frame)? {
            ServerFrame::Reply(reply) if reply.len() == calls => {
                reply.answers().map(|answer| Self::of_answers(iter::once(answer))).collect()
            }
            ServerFrame::Reply(_) => (0..calls).map(|_| Self::Silent(Silence::Garbled)).collect(),
            ServerFrame::Error { code, versions, .. } => {
                (0..calls).map(|_| Self::of_error(code, versions)).collect()
            }
        })
    }

    fn of_answers<'a>(answers: impl Iterator<Item = Result<DecodedAnswer<'a>, Status>>) -> Self {
        let mut answers = answers.peekable();
        let first = answers.peek().and_then(|first| first.as_ref().ok());
        if let Some(ruling) = first.and_then(NodeRuling::read) {
            return Self::Ruled(Box::new(ruling));
        }
        if let Some(outcome) = first.and_then(Self::of_reservation) {
            return outcome;
        }
        let fields = first.and_then(DecodedAnswer::header_values);
        let answers = answers.map(|answer| answer.map(Answer::from_wire));
        Self::Answered(answers.collect(), fields.unwrap_or_default())
    }

    fn of_error(code: ErrorCode, versions: (u8, u8)) -> Self {
        match code {
            ErrorCode::Busy => Self::Silent(Silence::Overloaded),
            _ => Self::Failed(Error::Rejected { code, versions }),
        }
    }

    /// Only a call's first answer counts, because a reserve or settlement is never part of a batch.
    fn of_reservation(answer: &DecodedAnswer<'_>) -> Option<Self> {
        let Some(reservation) = answer.reservation() else {
            return answer.settled().map(|settled| Self::Settled(settled, answer.unknown_costs()));
        };
        let fields = answer.header_values().unwrap_or_default();
        Some(Self::Granted(Box::new((Answer::from_wire(answer.clone()), reservation, fields))))
    }

    /// Returns the id of the reservation that the node granted.
    pub(crate) fn granted_id(&self) -> Option<ReservationId> {
        match self {
            Self::Granted(grant) => Some(grant.1.id),
            Self::Ruled(ruling) => ruling.reservation.as_ref().map(|it| it.id),
            _ => None,
        }
    }

    /// Returns why the node decided none of the frame's checks, if another node might.
    pub(crate) fn silence(&self) -> Option<Silence> {
        match self {
            Self::Answered(list, _) => {
                let is_starting = list.iter().all(|it| matches!(it, Err(Status::Starting)));
                (is_starting && !list.is_empty()).then_some(Silence::Starting)
            }
            Self::Silent(silence) | Self::Overloaded(silence) => Some(*silence),
            Self::Granted(_) | Self::Ruled(_) | Self::Settled(..) | Self::Failed(_) => None,
        }
    }

    /// Whether the node rejected the frame because the reply could be longer.
    pub(crate) fn needs_padding(&self) -> bool {
        matches!(self, Self::Failed(Error::Rejected { code: ErrorCode::ReplyTooLong, .. }))
    }
}

#[cfg(test)]
mod tests {
    use super::CallContent::Checks;
    use super::*;
    use limiter::internals::{ATTRIBUTES_MAX, COSTS_MAX, VALUE_BYTES_MAX};
    use limiter::{Op, RequestError};
    use std::time::Duration;
    use wire::RequestFrame;

    const STYLE: FrameStyle = FrameStyle {
        max_wait_us: Some(2_500),
        needed_wait: None,
        is_padded: false,
        wants_headers: false,
    };

    fn taken(requests: &[Request<'_>]) -> Vec<Result<(), Error>> {
        PackedRequests::write(&mut Vec::new(), 1, Checks(requests), STYLE).taken
    }

    #[test]
    fn frame_carries_the_request_and_its_max_wait() {
        let mut bytes = Vec::new();
        let request = Request::check(b"POST /search", b"alice")
            .with_op(Op::Debit)
            .with_attribute(b"plan", b"pro")
            .with_unit_cost(b"bytes", 77);
        let packed = PackedRequests::write(&mut bytes, 9, Checks(slice::from_ref(&request)), STYLE);
        assert!(packed.has_checks());
        let frame = RequestFrame::decode(&bytes).expect("a valid frame");
        assert_eq!(frame.id, 9);
        let check = frame.checks().next().expect("one check").expect("a valid one");
        assert_eq!(check.max_wait_us, Some(2_500));
        assert_eq!(format!("{:?}", check.request), format!("{request:?}"));
    }

    #[test]
    fn request_with_all_attributes_and_costs_fits_a_padded_frame() {
        let names: Vec<_> = (0..ATTRIBUTES_MAX).map(|n| format!("{n:064}")).collect();
        let units: Vec<_> = (0..COSTS_MAX).map(|n| format!("{n:064}")).collect();
        let value = [b'v'; 3_000];
        let mut request = Request::check(&value, &value);
        for name in &names {
            request = request.with_attribute(name.as_bytes(), &value);
        }
        for unit in &units {
            request = request.with_unit_cost(unit.as_bytes(), u64::MAX);
        }
        let mut bytes = Vec::new();
        let style = FrameStyle { is_padded: true, ..STYLE };
        let packed = PackedRequests::write(&mut bytes, 1, Checks(&[request]), style);
        assert_eq!(packed.taken, [Ok(())]);
        assert!(RequestFrame::decode(&bytes).is_ok());
    }

    #[test]
    fn a_key_may_fill_a_frame() {
        let key = vec![b'k'; wire::FRAME_BYTES_MAX - wire::HEADER_BYTES - 14];
        assert_eq!(taken(&[Request::check(b"", &key)]), [Ok(())]);
        let longer = [&key[..], b"k"].concat();
        let error = Error::Unwritable(WriteError::TooLong);
        assert_eq!(taken(&[Request::check(b"", &longer)]), [Err(error)]);
    }

    #[test]
    fn every_bound_that_a_node_checks_is_checked_before_sending() {
        let long = vec![b'x'; VALUE_BYTES_MAX + 1];
        let request = Request::check(b"", b"k");
        let faulty = [
            (Request::check(b"", b""), RequestError::KeyEmpty),
            (Request::check(b"", &long), RequestError::KeyTooLong),
            (Request::check(&long, b"k"), RequestError::EndpointTooLong),
            (request.clone().with_attribute(b"", b""), RequestError::Attribute),
            (request.clone().with_attribute(&long[..65], b""), RequestError::Attribute),
            (request.clone().with_attribute(b"a", &long), RequestError::Attribute),
            (
                request.clone().with_attribute(b"a", b"1").with_attribute(b"a", b"2"),
                RequestError::Attribute,
            ),
            (request.clone().with_unit_cost(&long[..65], 1), RequestError::Cost),
            (request.clone().with_unit_cost(b"", 1).with_cost(1), RequestError::Cost),
        ];
        for (request, error) in faulty {
            assert_eq!(taken(&[request]), [Err(Error::Request(error))]);
        }
        let longest = request
            .with_attribute(&long[..64], &long[..256])
            .with_unit_cost(&long[..64], 1)
            .with_cost(0);
        assert_eq!(taken(&[longest]), [Ok(())]);
    }

    #[test]
    fn frame_of_faulty_requests_alone_is_not_written() {
        let mut bytes = Vec::new();
        let faulty = [Request::check(b"", b""), Request::check(b"", b"k").with_op(Op::Reset)];
        let packed = PackedRequests::write(&mut bytes, 1, Checks(&faulty), STYLE);
        assert!(!packed.has_checks() && bytes.is_empty());
        assert_eq!(packed.taken[1], Err(Error::Unwritable(WriteError::Op)));
    }

    #[test]
    fn fallback_answers_only_the_requests_that_were_sent() {
        let requests = [Request::check(b"", b"k"), Request::check(b"", b"")];
        let packed = PackedRequests::write(&mut Vec::new(), 1, Checks(&requests), STYLE);
        let fallback = Fallback::new(crate::OnSilence::Open, Duration::ZERO);
        let mut answers = Vec::new();
        let outcome = FrameOutcome::Silent(Silence::TimedOut);
        let silence = packed.answer(&requests, outcome, &fallback, &mut answers);
        assert_eq!(silence, Some(Silence::TimedOut));
        assert!(answers[0].as_ref().is_ok_and(|answer| answer.allowed));
        assert_eq!(answers[1], Err(Error::Request(RequestError::KeyEmpty)));
        assert_eq!(fallback.answers(), 1);
    }
}
