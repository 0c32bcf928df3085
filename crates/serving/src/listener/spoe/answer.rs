//! Decides HAProxy's message, and writes the ack that sets its variables.
//!
//! An ack without a verdict leaves the request to the failure mode in HAProxy's rules.

use std::time::Duration;

use config::Right;
use futures_util::future::BoxFuture;
use limiter::internals::ResponsePart;
use wire::forwarded::ResponseStatus;
use wire::spop::{AckWriter, Arguments, NotifyId};

use super::SPOE;
use super::message::InvalidMessage;
use super::notification::{Notification, RequestMessage};
use super::variables::write_answer;
use crate::host::log::Throttle;
use crate::listener::strangers::Standing;
use crate::listener::timed;
use crate::node::access::{ClientOrigin, TokenDigest};
use crate::node::labels::ListenerFault;
use crate::node::{Node, Submission};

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
        let Some(message) = self.admit(arguments) else { return write_empty(out, id) };
        let arrival = Arrival { id, now_ns, is_sampled };
        match &message {
            Notification::Wait(wait) => Some(PendingAck::Queued { delay_ms: wait.delay_ms }),
            Notification::Request(request) => self.answer_request(arrival, request, out),
            Notification::Report(response) => {
                let part = ResponsePart::Whole { bytes: response.bytes };
                let status = ResponseStatus { http: response.status, grpc: &response.grpc_status };
                node.report_response(now_ns, &response.report, status, part, SPOE);
                write_empty(out, id)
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
            Err(_starting) => write_empty(out, id),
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
        let parsed = Notification::parse(arguments);
        let message = parsed.map_err(|error| self.report_invalid(error)).ok()?;
        let token = message.token().map(TokenDigest::of);
        let grant = self.node.access().grant(self.origin, token);
        self.node.admit(SPOE, self.origin, grant, Right::Check).ok()?;
        self.standing.review(|| grant.rights);
        Some(message)
    }

    #[cold]
    fn report_invalid(&self, error: InvalidMessage) {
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

/// Appends an ack that sets no variable. Nothing is left to do.
fn write_empty<'n>(out: &mut Vec<u8>, id: NotifyId) -> Option<PendingAck<'n>> {
    AckWriter::new(out, id);
    None
}
