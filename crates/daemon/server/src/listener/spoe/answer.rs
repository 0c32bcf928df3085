//! Decides HAProxy's message, and writes the ack that sets its variables.
//!
//! An ack without a verdict leaves the request to the failure mode in HAProxy's rules.

use std::time::Duration;

use config::Right;
use futures_util::future::BoxFuture;
use limiter::forwarded::ResponsePart;
use limiter::{Decision, Reason, ServiceLimit};
use wire::frame::HEADER_VALUES_BYTES_MAX;
use wire::ratelimit::RateLimitFields;
use wire::spop::{AckWriter, Arguments, NotifyId};

use super::SPOE;
use super::message::{InvalidMessage, SpoeMessage};
use super::notification::{Notification, RequestMessage};
use super::variables::{ALLOWED, DENIED, VERDICT, write_answer};
use crate::host::log::Throttle;
use crate::listener::strangers::Standing;
use crate::listener::timed;
use crate::node::access::{ClientOrigin, TokenDigest};
use crate::node::labels::{CheckOutcome, ListenerFault};
use crate::node::response_status::ResponseStatus;
use crate::node::{Node, Submission, Undecided};

const LOG_TARGET: &str = "rlnode::endpoint::spoe";

/// An ack that has to wait.
pub(super) enum PendingAck<'n> {
    /// It is empty, and due when a request has its turn in a leaky bucket's queue.
    Queued { delay_ms: u64 },
    /// It waits for the decision.
    Deferred(BoxFuture<'n, Vec<u8>>),
}

/// Which message has come, and when.
#[derive(Clone, Copy)]
struct Arrival {
    id: NotifyId,
    now_ns: u64,
    /// Whether the metrics record how long its answer takes.
    is_sampled: bool,
}

/// Answers the messages of one connection.
pub(super) struct MessageResponder<'n, 'c> {
    pub(super) node: &'n Node,
    pub(super) origin: &'c ClientOrigin,
    pub(super) standing: &'c Standing,
    /// Whether the listener has room for another deferred check.
    pub(super) may_defer: bool,
}

impl<'n> MessageResponder<'n, '_> {
    /// Appends the ack to `out`, unless it has to wait.
    pub(super) fn answer(
        &self,
        id: NotifyId,
        arguments: Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Option<PendingAck<'n>> {
        let node = self.node;
        let is_sampled = node.counters().count_frame(SPOE);
        let now_ns = node.clock().now_ns();
        let Some(message) = self.admit(arguments) else { return write_verdict(out, id, None) };
        let arrival = Arrival { id, now_ns, is_sampled };
        match &message {
            Notification::Check(check) => self.answer_check(arrival, check, out),
            Notification::Request(request) => self.answer_request(arrival, request, out),
            Notification::Report(response) => {
                let part = ResponsePart::Whole { bytes: response.bytes };
                let status = ResponseStatus { http: response.status, grpc: &response.grpc_status };
                node.report_response(now_ns, &response.report, status, part, SPOE);
                write_verdict(out, id, None)
            }
        }
    }

    fn answer_request(
        &self,
        arrival: Arrival,
        message: &RequestMessage<'_>,
        out: &mut Vec<u8>,
    ) -> Option<PendingAck<'n>> {
        let node = self.node;
        let Arrival { id, now_ns, is_sampled } = arrival;
        match message.with_request(|it| node.submit_forwarded(now_ns, it, SPOE, Some(self.wait())))
        {
            Ok(Submission::Decided(answer)) => {
                if !self.may_defer && answer.lacks_share() {
                    node.counters().count_fault(SPOE, ListenerFault::DeferralLimit);
                }
                write_answer(out, id, &answer);
                self.record_prompt_duration(arrival);
                None
            }
            Ok(Submission::Deferred(deferred)) => {
                Some(PendingAck::Deferred(Box::pin(async move {
                    let answer = timed(node, SPOE, is_sampled.then_some(now_ns), deferred).await;
                    let mut ack = Vec::new();
                    write_answer(&mut ack, id, &answer);
                    ack
                })))
            }
            Err(_starting) => write_verdict(out, id, None),
        }
    }

    fn answer_check(
        &self,
        arrival: Arrival,
        message: &SpoeMessage<'_>,
        out: &mut Vec<u8>,
    ) -> Option<PendingAck<'n>> {
        let node = self.node;
        let Arrival { id, now_ns, is_sampled } = arrival;
        if let Some(delay_ms) = message.delay_ms {
            return Some(PendingAck::Queued { delay_ms });
        }
        let Some(request) = message.to_request() else {
            node.count_undecided(SPOE, ListenerFault::BadCheck);
            return write_verdict(out, id, Some(DENIED));
        };
        let wait = self.wait();
        let mut limits = Vec::new();
        match node.submit_with_limits(now_ns, &request, SPOE, Some(wait), Some(&mut limits)) {
            Ok(Submission::Decided(decision)) => {
                if !self.may_defer
                    && decision.verdict.reason == Reason::Share
                    && CheckOutcome::new(&request, &decision) == CheckOutcome::Denied
                {
                    node.counters().count_fault(SPOE, ListenerFault::DeferralLimit);
                }
                write_decision(out, id, node, now_ns, &decision, &limits);
                self.record_prompt_duration(arrival);
                None
            }
            Ok(Submission::Deferred(deferred)) => {
                let message = message.to_owned_check();
                Some(PendingAck::Deferred(Box::pin(async move {
                    let decision = timed(node, SPOE, is_sampled.then_some(now_ns), deferred).await;
                    let request = message.to_request().expect("it was submitted");
                    let now_ns = node.clock().now_ns();
                    let limits = node.limiter().service_limits(now_ns, &request, &decision);
                    let mut ack = Vec::new();
                    write_decision(&mut ack, id, node, now_ns, &decision, &limits);
                    ack
                })))
            }
            // A caller must not get around its limit by an invalid value.
            Err(Undecided::Request(_)) => write_verdict(out, id, Some(DENIED)),
            Err(Undecided::Starting) => write_verdict(out, id, None),
        }
    }

    fn wait(&self) -> Duration {
        if self.may_defer { self.node.wait_needed() } else { Duration::ZERO }
    }

    fn record_prompt_duration(&self, arrival: Arrival) {
        if arrival.is_sampled {
            let took_ns = self.node.clock().now_ns().saturating_sub(arrival.now_ns);
            self.node.counters().record_prompt_duration(SPOE, took_ns);
        }
    }

    /// Returns the message if it is valid and HAProxy may check. Reports why not.
    fn admit<'f>(&self, arguments: Arguments<'f>) -> Option<Notification<'f>> {
        let parsed = Notification::parse(arguments, self.node.settings().paths);
        let message = parsed.map_err(|error| self.report_invalid(error)).ok()?;
        let token = message.token().map(TokenDigest::of);
        let grant = self.node.access().grant(self.origin, token);
        self.node.admit(SPOE, self.origin, grant, Right::Check).ok()?;
        self.standing.review(|| grant.rights);
        Some(message)
    }

    #[cold]
    fn report_invalid(&self, error: InvalidMessage<'_>) {
        static THROTTLE: Throttle = Throttle::new();
        self.node.counters().count_fault(SPOE, ListenerFault::Malformed);
        if let Some(held_back) = THROTTLE.pass(self.node.clock().now_ns()) {
            tracing::warn!(
                target: LOG_TARGET,
                door = SPOE.as_str(),
                held_back,
                "a message from HAProxy got no verdict: {error}"
            );
        }
    }
}

/// Appends an ack without a decision. Nothing is left to do.
fn write_verdict<'n>(
    out: &mut Vec<u8>,
    id: NotifyId,
    verdict: Option<&str>,
) -> Option<PendingAck<'n>> {
    let mut ack = AckWriter::new(out, id);
    verdict.into_iter().for_each(|verdict| ack.set_text(VERDICT, verdict));
    None
}

/// Appends the ack for `decision`. A variable that has no value stays unset.
fn write_decision(
    out: &mut Vec<u8>,
    id: NotifyId,
    node: &Node,
    now_ns: u64,
    decision: &Decision<'_>,
    limits: &[ServiceLimit<'_>],
) {
    let verdict = &decision.verdict;
    let mut ack = AckWriter::new(out, id);
    ack.set_text(VERDICT, if verdict.allowed { ALLOWED } else { DENIED });
    if let (Some(limit), Some(remaining)) = (verdict.limit, verdict.remaining) {
        ack.set_number("limit", limit);
        ack.set_number("remaining", remaining);
        if let Some(reset_at_ms) = node.clock().unix_ms(now_ns, verdict.reset_after) {
            ack.set_number("reset", reset_at_ms.div_ceil(1_000));
        }
    }
    let RateLimitFields { state, policy } = RateLimitFields::new(limits, HEADER_VALUES_BYTES_MAX);
    if !state.is_empty() {
        ack.set_text("state", &state);
        ack.set_text("policy", &policy);
    }
    if verdict.allowed {
        if let Some(delay_ms) = verdict.delay.to_ms().filter(|ms| *ms > 0) {
            ack.set_number("delay_ms", delay_ms);
        }
        return;
    }
    if let Some(seconds) = verdict.retry_after.to_secs() {
        ack.set_number("retry_after", seconds.max(1));
    }
    if !verdict.limit_name.is_empty() {
        ack.set_text("denied_by", verdict.limit_name);
    }
}
