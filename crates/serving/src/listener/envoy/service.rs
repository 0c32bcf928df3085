//! `ShouldRateLimit`: decides the descriptors of a call. Kuadrant's methods share its parts.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use limiter::internals::unknown_variant;
use limiter::{Decision, Op, Request};
use tonic::Status;

use super::descriptor::DescriptorRequest;
use super::guard::Refunds;
use super::messages::{RateLimitRequest, RateLimitResponse};
use super::response::{DescriptorDecision, response};
use crate::node::labels::ListenerKind;
use crate::node::{Node, Submission, Undecided};

/// Answers one call, which the node may defer for `max_wait`.
pub(super) async fn should_rate_limit(
    node: Arc<Node>,
    call: RateLimitRequest,
    refunds: Refunds,
    max_wait: Duration,
) -> Result<RateLimitResponse, Status> {
    let descriptors =
        DescriptorRequest::from_call(&node, &call.domain, &call.descriptors, |sent, mapped| {
            match call.cost_of(sent) {
                cost if sent.is_negative_hits => (Op::Refund, cost),
                0 if mapped.peek_at_zero => (Op::Peek, 1),
                cost if mapped.debit => (Op::Debit, cost),
                cost => (Op::Check, cost),
            }
        })?;
    let descriptors = refunds.select(descriptors);
    if let Some(denial) = DescriptorRequest::refusal(&node, &descriptors) {
        return Ok(response(call.descriptors.len(), &[denial]));
    }
    let decided = if descriptors.iter().all(|it| it.op == Op::Check) {
        let checks: Vec<_> = descriptors.iter().map(DescriptorRequest::request).collect();
        let decisions = check_all(&node, node.clock().now_ns(), &checks, max_wait).await?;
        descriptors
            .iter()
            .zip(decisions)
            .map(|(it, decision)| it.decided(&node, decision))
            .collect()
    } else {
        decide_all(&node, &descriptors, max_wait).await?
    };
    charge_denied(&node, &descriptors, &decided)?;
    Ok(response(call.descriptors.len(), &decided))
}

/// Applies `always_charge`. A check that passes needs no debit, and so keeps the cluster's bounds.
fn charge_denied(
    node: &Node,
    descriptors: &[DescriptorRequest],
    decided: &[DescriptorDecision<'_>],
) -> Result<(), Undecided> {
    let is_denied = decided.iter().any(|it| it.may_deny && !it.decision.verdict.allowed);
    for (descriptor, decided) in descriptors.iter().zip(decided) {
        if let Some(debit) = descriptor.owed_debit(&decided.decision, is_denied) {
            submit_each(node, node.clock().now_ns(), &[debit])?;
        }
    }
    Ok(())
}

/// Returns the decisions in the order of `descriptors`. The peeks are decided first, then the
/// checks, all or nothing. Debits and refunds follow, whatever the result of the others.
#[deny(clippy::wildcard_enum_match_arm)]
async fn decide_all<'n>(
    node: &'n Node,
    descriptors: &[DescriptorRequest],
    max_wait: Duration,
) -> Result<Vec<DescriptorDecision<'n>>, Undecided> {
    let requests_of = |ops: &[Op]| -> Vec<_> {
        let selected = descriptors.iter().filter(|it| ops.contains(&it.op));
        selected.map(DescriptorRequest::request).collect()
    };
    let now_ns = node.clock().now_ns();
    let peeked = peek_each(node, now_ns, &requests_of(&[Op::Peek]), max_wait).await?;
    let (now_ns, max_wait) = match peeked.is_empty() {
        true => (now_ns, max_wait),
        false => wait_left(node, now_ns, max_wait),
    };
    let checked = match requests_of(&[Op::Check]).as_slice() {
        // A denied call spends nothing, but each descriptor needs its status.
        checks if peeked.iter().any(|peek| !peek.verdict.allowed) => {
            let peeks: Vec<_> = checks.iter().map(|it| it.clone().with_op(Op::Peek)).collect();
            peek_each(node, now_ns, &peeks, max_wait).await?
        }
        checks => check_all(node, now_ns, checks, max_wait).await?,
    };
    let applied = submit_each(node, now_ns, &requests_of(&[Op::Debit, Op::Refund]))?;
    let [mut peeked, mut checked, mut applied] = [peeked, checked, applied].map(Vec::into_iter);
    let decisions = descriptors.iter().map(|descriptor| {
        let decision = match descriptor.op {
            Op::Peek => peeked.next(),
            Op::Check => checked.next(),
            Op::Debit | Op::Refund | Op::Reset => applied.next(),
            _ => unknown_variant(),
        };
        descriptor.decided(node, decision.expect("every request has a decision"))
    });
    Ok(decisions.collect())
}

/// Decides `checks`, all or nothing.
async fn check_all<'n>(
    node: &'n Node,
    now_ns: u64,
    checks: &[Request<'_>],
    max_wait: Duration,
) -> Result<Vec<Decision<'n>>, Undecided> {
    let [check] = checks else {
        return node.submit_atomic(now_ns, checks, ListenerKind::Envoy, max_wait).await;
    };
    Ok(vec![node.submit(now_ns, check, ListenerKind::Envoy, Some(max_wait))?.decided().await])
}

/// The time now, and what is left of a `max_wait` that began at `began_ns`.
fn wait_left(node: &Node, began_ns: u64, max_wait: Duration) -> (u64, Duration) {
    let now_ns = node.clock().now_ns();
    (now_ns, max_wait.saturating_sub(Duration::from_nanos(now_ns - began_ns)))
}

/// Submits debits or refunds in order, up to the first that fails. None waits for a leader.
pub(super) fn submit_each<'n>(
    node: &'n Node,
    now_ns: u64,
    requests: &[Request<'_>],
) -> Result<Vec<Decision<'n>>, Undecided> {
    let decided = |submitted| match submitted {
        Submission::Decided(decision) => decision,
        Submission::Deferred(_) => unreachable!("a `max_wait` of 0 defers nothing"),
    };
    Ok(submit_all(node, now_ns, requests, Duration::ZERO)?.into_iter().map(decided).collect())
}

/// Like [`submit_each`], for peeks. Those of an exact limit wait for up to `max_wait`, all at once.
pub(super) async fn peek_each<'n>(
    node: &'n Node,
    now_ns: u64,
    peeks: &[Request<'_>],
    max_wait: Duration,
) -> Result<Vec<Decision<'n>>, Undecided> {
    Ok(join_all(submit_all(node, now_ns, peeks, max_wait)?.into_iter().map(Submission::decided))
        .await)
}

fn submit_all<'n>(
    node: &'n Node,
    now_ns: u64,
    requests: &[Request<'_>],
    max_wait: Duration,
) -> Result<Vec<Submission<'n, Decision<'n>>>, Undecided> {
    let (mut all, mut failure) = (Vec::with_capacity(requests.len()), None);
    node.submit_batch(
        now_ns,
        requests,
        ListenerKind::Envoy,
        |_| Some(max_wait),
        |_, submitted| {
            match submitted {
                Ok(submitted) => all.push(submitted.cloned()),
                Err(undecided) => failure = Some(undecided),
            }
            if failure.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        },
    );
    failure.map_or(Ok(all), Err)
}

/// A starting node reports `UNAVAILABLE`, so Envoy applies the same failure mode as for a node that
/// is down.
impl From<Undecided> for Status {
    fn from(undecided: Undecided) -> Self {
        match undecided {
            Undecided::Request(_) => Self::invalid_argument(undecided.to_string()),
            Undecided::Starting => Self::unavailable(undecided.to_string()),
        }
    }
}
