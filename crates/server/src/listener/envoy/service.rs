//! `ShouldRateLimit`: turns the descriptors of a call into requests and decides them.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use limiter::{ATTRIBUTES_MAX, DEFAULT_UNIT, Decision, Op, Request};
use tonic::Status;

use super::mapping::MappedRequest;
use super::messages::{RateLimitDescriptor, RateLimitRequest, RateLimitResponse};
use super::response::{DescriptorDecision, response};
use crate::labels::ListenerKind;
use crate::node::{DEFAULT_MAX_WAIT, Node, Submission, Undecided};

/// The maximum number of descriptors per call. Envoy sends one for each action list of a route.
pub(super) const DESCRIPTORS_MAX: usize = 64;

struct DescriptorRequest {
    mapped: MappedRequest,
    op: Op,
    cost: u64,
}

impl DescriptorRequest {
    /// `addend` is the cost of a descriptor that has none of its own.
    fn new(node: &Node, domain: &str, descriptor: &RateLimitDescriptor, addend: u64) -> Self {
        let mapped = node.mappings().map_descriptor(node.paths(), domain, &descriptor.entries);
        let op = match (descriptor.is_negative_hits, mapped.debit) {
            (true, _) => Op::Refund,
            (false, true) => Op::Debit,
            (false, false) => Op::Check,
        };
        let cost = descriptor.hits_addend.map_or(addend, |addend| addend.value);
        Self { mapped, op, cost }
    }

    fn request(&self) -> Request<'_> {
        let unit = self.mapped.unit.as_deref().unwrap_or(DEFAULT_UNIT);
        let mut request = Request::check(&self.mapped.endpoint, &self.mapped.key)
            .with_op(self.op)
            .with_unit_cost(unit.as_bytes(), self.cost);
        if unit != DEFAULT_UNIT {
            // A descriptor with another unit must not also count as one request.
            request = request.with_cost(0);
        }
        for (name, value) in self.mapped.attributes.iter().take(ATTRIBUTES_MAX) {
            request = request.with_attribute(name, value);
        }
        request
    }
}

/// Answers one call. `client_timeout` is the client's timeout, if it sent one.
pub(super) async fn should_rate_limit(
    node: Arc<Node>,
    call: RateLimitRequest,
    client_timeout: Option<Duration>,
) -> Result<RateLimitResponse, Status> {
    let is_sampled = node.counters().count_frame(ListenerKind::Envoy);
    let started_ns = node.clock().now_ns();
    let descriptors = map_descriptors(&node, &call)?;
    // Defer for at most half of the client's timeout, so that the response arrives in time.
    let max_wait =
        client_timeout.map_or(DEFAULT_MAX_WAIT, |timeout| DEFAULT_MAX_WAIT.min(timeout / 2));
    let decisions = decide_all(&node, &descriptors, max_wait).await.map_err(refusal)?;
    let response = response(&decisions);
    if is_sampled {
        let took_ns = node.clock().now_ns().saturating_sub(started_ns);
        node.counters().record_duration(ListenerKind::Envoy, took_ns);
    }
    Ok(response)
}

fn map_descriptors(node: &Node, call: &RateLimitRequest) -> Result<Vec<DescriptorRequest>, Status> {
    if call.domain.is_empty() {
        return Err(Status::invalid_argument("the domain is empty; name one in Envoy's filter"));
    }
    if call.descriptors.is_empty() {
        return Err(Status::invalid_argument("there is no descriptor; send at least one"));
    }
    if call.descriptors.len() > DESCRIPTORS_MAX {
        let message = format!(
            "there are {} descriptors; send {DESCRIPTORS_MAX} at most",
            call.descriptors.len()
        );
        return Err(Status::invalid_argument(message));
    }
    let addend = u64::from(call.hits_addend.max(1));
    let descriptors = call.descriptors.iter();
    Ok(descriptors.map(|it| DescriptorRequest::new(node, &call.domain, it, addend)).collect())
}

/// Returns the decisions in the order of `descriptors`. The checks are decided first, all or
/// nothing. Debits and refunds follow, whatever the result of the checks.
async fn decide_all<'n>(
    node: &'n Node,
    descriptors: &[DescriptorRequest],
    max_wait: Duration,
) -> Result<Vec<DescriptorDecision<'n>>, Undecided> {
    let (checks, others): (Vec<_>, Vec<_>) =
        descriptors.iter().map(DescriptorRequest::request).partition(|it| it.op == Op::Check);
    let now_ns = node.clock().now_ns();
    let mut decided = match checks.as_slice() {
        // Only a single check can be deferred.
        [check] => match node.submit(now_ns, check, ListenerKind::Envoy, Some(max_wait))? {
            Submission::Decided(decision) => vec![decision],
            Submission::Deferred(deferred) => vec![deferred.await],
        },
        checks => node.submit_atomic(now_ns, checks, ListenerKind::Envoy)?,
    }
    .into_iter();
    let mut applied = apply_all(node, now_ns, &others)?.into_iter();
    let decisions = descriptors.iter().map(|descriptor| {
        let may_deny = descriptor.op == Op::Check;
        let decision = if may_deny { decided.next() } else { applied.next() };
        DescriptorDecision { decision: decision.expect("every request has a decision"), may_deny }
    });
    Ok(decisions.collect())
}

/// Applies debits and refunds in order, up to the first that fails.
fn apply_all<'n>(
    node: &'n Node,
    now_ns: u64,
    requests: &[Request<'_>],
) -> Result<Vec<Decision<'n>>, Undecided> {
    let (mut decisions, mut failure) = (Vec::with_capacity(requests.len()), None);
    let no_wait = |_| Some(Duration::ZERO);
    node.submit_batch(now_ns, requests, ListenerKind::Envoy, no_wait, |_, submitted| {
        match submitted.map(Submission::from) {
            Ok(Submission::Decided(decision)) => decisions.push(decision),
            Ok(Submission::Deferred(_)) => unreachable!("a `max_wait` of 0 defers nothing"),
            Err(undecided) => failure = Some(undecided),
        }
        if failure.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    });
    failure.map_or(Ok(decisions), Err)
}

/// A starting node reports `UNAVAILABLE`, so Envoy applies the same failure mode as for a node that
/// is down.
fn refusal(undecided: Undecided) -> Status {
    match undecided {
        Undecided::Request(_) => Status::invalid_argument(undecided.to_string()),
        Undecided::Starting => Status::unavailable(undecided.to_string()),
    }
}
