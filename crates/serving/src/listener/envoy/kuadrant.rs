//! Kuadrant's rate limit service, which Limitador defines: it separates the test before a call from
//! the charge after it.

use std::sync::Arc;
use std::time::Duration;

use limiter::internals::COSTS_MAX;
use limiter::{Costs, Op, ReservationId, ReserveOptions, SettleOutcome, Settlement};
use tonic::Status;

use super::descriptor::DescriptorRequest;
use super::guard::Refunds;
use super::messages::{
    Code, KuadrantCommitRequest, KuadrantCommitResponse, KuadrantReserveRequest,
    KuadrantReserveResponse, RateLimitRequest, RateLimitResponse,
};
use super::response::{DescriptorDecision, response};
use super::service::{peek_each, submit_each};
use crate::node::labels::ListenerKind;
use crate::node::{Node, Undecided};

/// `CheckRateLimit`: tests whether the costs fit, and spends nothing. It asks for at least one unit,
/// because a cost of 0 would fit into a spent budget.
pub(super) async fn check(
    node: Arc<Node>,
    call: RateLimitRequest,
    max_wait: Duration,
) -> Result<RateLimitResponse, Status> {
    let peeks = DescriptorRequest::from_call(&node, &call.domain, &call.descriptors, |sent, _| {
        (Op::Peek, call.cost_of(sent).max(1))
    })?;
    if let Some(denial) = DescriptorRequest::refusal(&node, &peeks) {
        return Ok(response(call.descriptors.len(), &[denial]));
    }
    let requests: Vec<_> = peeks.iter().map(DescriptorRequest::request).collect();
    let decisions = peek_each(&node, node.clock().now_ns(), &requests, max_wait).await?;
    let decisions: Vec<_> =
        peeks.iter().zip(decisions).map(|(it, decision)| it.decided(&node, decision)).collect();
    Ok(response(call.descriptors.len(), &decisions))
}

/// `Report`: charges the costs, even above the limits.
pub(super) fn report(
    node: &Node,
    call: &RateLimitRequest,
    refunds: Refunds,
) -> Result<RateLimitResponse, Status> {
    let charges =
        DescriptorRequest::from_call(node, &call.domain, &call.descriptors, |sent, _| {
            (if sent.is_negative_hits { Op::Refund } else { Op::Debit }, call.cost_of(sent))
        })?;
    Ok(response(call.descriptors.len(), &decide_each(node, &refunds.select(charges))?))
}

/// `Reserve`: makes one reservation for all descriptors, which the node may defer for `max_wait`.
pub(super) async fn reserve(
    node: Arc<Node>,
    call: KuadrantReserveRequest,
    max_wait: Duration,
) -> Result<KuadrantReserveResponse, Status> {
    let descriptors =
        DescriptorRequest::from_call(&node, &call.domain, &call.descriptors, |_, _| {
            (Op::Check, call.amount)
        })?;
    // Refuse a reservation that no commit could settle.
    costs_of(&descriptors, call.amount)?;
    if DescriptorRequest::refusal(&node, &descriptors).is_some() {
        return Ok(KuadrantReserveResponse { code: Code::OverLimit.into(), ..Default::default() });
    }
    let requests: Vec<_> = descriptors.iter().map(DescriptorRequest::request).collect();
    let ttl = call.ttl.and_then(super::messages::Duration::to_std);
    let options = ReserveOptions::default().with_ttl(ttl);
    let now_ns = node.clock().now_ns();
    let submitted =
        node.reserve(now_ns, &requests, &options, ListenerKind::Envoy, Some(max_wait))?;
    Ok(match submitted.decided().await.reservation {
        Some(reservation) => KuadrantReserveResponse {
            code: Code::Ok.into(),
            reservation_id: reservation.id.to_string(),
            reserved_amount: call.amount,
        },
        None => KuadrantReserveResponse { code: Code::OverLimit.into(), ..Default::default() },
    })
}

/// `Commit`: settles the reservation. Without one that the node knows, it debits the descriptors,
/// because the call has run all the same. It charges each id once.
pub(super) fn commit(
    node: &Node,
    call: &KuadrantCommitRequest,
) -> Result<KuadrantCommitResponse, Status> {
    let debits = DescriptorRequest::from_call(node, &call.domain, &call.descriptors, |_, _| {
        (Op::Debit, call.actual_amount)
    })?;
    let now_ns = node.clock().now_ns();
    let outcome = match call.reservation_id.parse::<ReservationId>() {
        Ok(id) => {
            let commit = Settlement::Commit(costs_of(&debits, call.actual_amount)?);
            node.settle_reservation(now_ns, id, &commit, ListenerKind::Envoy)?.0.outcome
        }
        Err(_) => SettleOutcome::Unknown,
    };
    if outcome == SettleOutcome::Unknown && claim(node, now_ns, &call.reservation_id)? {
        decide_each(node, &debits)?;
    }
    let reservation_released = matches!(outcome, SettleOutcome::Ok | SettleOutcome::Pending);
    Ok(KuadrantCommitResponse { reservation_released })
}

/// Returns whether this is the first commit with the unknown `id`. A commit without an id always is.
fn claim(node: &Node, now_ns: u64, id: &str) -> Result<bool, Undecided> {
    // A starting node would refuse the debit, and then take the client's retry for a repetition.
    node.ensure_started(ListenerKind::Envoy)?;
    Ok(id.is_empty() || node.limiter().remember_once(now_ns, id.as_bytes()))
}

/// `amount` in each unit of `descriptors`.
fn costs_of(descriptors: &[DescriptorRequest], amount: u64) -> Result<Costs<'_>, Status> {
    let mut costs = Costs::new();
    for cost in descriptors.iter().map(|it| (it.unit().as_bytes(), amount)) {
        if !costs.contains(&cost) && costs.try_push(cost).is_err() {
            return Err(Status::invalid_argument(format!(
                "the descriptors have more than {COSTS_MAX} units; reserve them in separate calls"
            )));
        }
    }
    Ok(costs)
}

fn decide_each<'n>(
    node: &'n Node,
    descriptors: &[DescriptorRequest],
) -> Result<Vec<DescriptorDecision<'n>>, Undecided> {
    let requests: Vec<_> = descriptors.iter().map(DescriptorRequest::request).collect();
    let decisions = submit_each(node, node.clock().now_ns(), &requests)?;
    Ok(descriptors.iter().zip(decisions).map(|(it, decision)| it.decided(node, decision)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listener::envoy::messages::RateLimitDescriptor;
    use crate::node::labels::CheckOutcome;
    use crate::node::scripted::Scripted;

    #[test]
    fn a_commit_that_a_starting_node_refused_can_be_sent_again() {
        let (node, peer) = Scripted::node(10);
        let call = KuadrantCommitRequest {
            domain: "llm".into(),
            descriptors: vec![RateLimitDescriptor::default()],
            reservation_id: "issued elsewhere".into(),
            actual_amount: 3,
        };
        peer.set_ready(false);
        assert_eq!(commit(&node, &call).expect_err("refused").code(), tonic::Code::Unavailable);
        peer.set_ready(true);
        for _ in 0..2 {
            commit(&node, &call).expect("an answer");
            assert_eq!(node.counters().checks(ListenerKind::Envoy, CheckOutcome::Debit), 1);
        }
    }
}
