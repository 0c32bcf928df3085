//! Sends the operations of the gateways to the nodes, as a listener would.

use std::sync::Arc;
use std::time::Duration;

use limiter::internals::{DEFAULT_UNIT, ReserveAnswer, ReserveTicket};
use limiter::{Costs, Op, ReserveOptions, Settlement};

use super::account::{AnswerOrigin, CallAccount};
use super::judge::GatewayJudge;
use super::{CallAction, CallStep, GatewayLoad};
use crate::clock::MS;
use crate::process::{DeferredRequest, KeyRequest};
use crate::queue::{ProcessId, SimEvent};
use crate::simulation::Simulation;

/// The scenario time of the base usage. By then every clock is in the window of the run.
const BASE_USAGE_NS: u64 = 100 * MS;

impl Simulation {
    /// Schedules the base usage and the calls, if the scenario has gateways.
    pub(crate) fn schedule_gateways(&mut self) {
        let Some(load) = &self.scenario.gateways else { return };
        self.queue.push(self.scenario.warm_up_ns + BASE_USAGE_NS, SimEvent::BaseUsage);
        for (index, call) in load.calls.iter().enumerate() {
            self.queue.push(self.scenario.warm_up_ns + call.at_ns, SimEvent::Call(index));
        }
    }

    /// Debits the base usage of every key.
    pub(crate) fn debit_base_usage(&mut self) {
        let GatewayLoad { keys, base_units, .. } = *self.gateway_load();
        (0..keys).for_each(|key| self.apply(key % self.scenario.nodes, key, Op::Debit, base_units));
    }

    /// Debits or refunds `units` of `key` at `node`, outside any reservation.
    pub(super) fn apply(&mut self, node: usize, key: usize, op: Op, units: u64) {
        let (process, local_ns) = self.running(node);
        let key = KeyRequest::new(0, key);
        let request = key.costing(units).with_op(op);
        process.limiter.check(local_ns, &request, false).expect("the request is valid");
        self.settle_if_wanted(node);
    }

    /// Sends the reserve of the call at `index`.
    pub(crate) fn reserve(&mut self, index: usize) {
        let call = &self.gateway_load().calls[index];
        let Some(node) = self.accepting_from(call.node) else { return };
        let options = ReserveOptions::default()
            .with_ttl(call.ttl_ns.map(Duration::from_nanos))
            .with_min_costs(call.minimum.map(costs).unwrap_or_default());
        let (process, local_ns) = self.running(node);
        let (limiter, key) = (Arc::clone(&process.limiter), KeyRequest::new(0, call.key));
        let answer = limiter
            .check_reserve(local_ns, &[key.costing(call.estimate)], &options, call.may_wait)
            .expect("the request is valid");
        if let Some(ticket) = self.handle_reserve_answer(node, index, answer) {
            let request = DeferredRequest::Reserve { call: index, ticket };
            self.defer(node, request, self.scenario.truth[0].max_wait_ns);
        }
        self.settle_if_wanted(node);
    }

    /// Passes the answer to a reserve to its gateway, or returns the ticket if it is deferred.
    pub(crate) fn handle_reserve_answer(
        &mut self,
        node: usize,
        index: usize,
        answer: ReserveAnswer<'_>,
    ) -> Option<ReserveTicket> {
        let reserved = match answer {
            ReserveAnswer::Decided(reserved) => reserved,
            ReserveAnswer::Deferred(ticket) => return Some(ticket),
        };
        let (origin, call) = (self.origin(node), self.gateway_load().calls[index].clone());
        let (reason, granted) = (reserved.decision.verdict.reason, &reserved.reservation);
        self.fingerprint.add_answer(self.now_ns, node, "reserves", &reserved);
        self.record.narrate(self.now_ns, node, || {
            format!(
                "key {} call {index}: reserve {}: {reason:?} {granted:?}",
                call.key, call.estimate
            )
        });
        let reservation = reserved.reservation?;
        let (units, ttl_ns) = (reservation.granted[0], reservation.ttl.to_ns());
        let wanted_ns = call.ttl_ns.unwrap_or(self.gateway_load().lease_ns);
        let range = call.minimum.unwrap_or(call.estimate)..=call.estimate;
        if !range.contains(&units) || ttl_ns != wanted_ns {
            self.inspector
                .violated(self.now_ns, format!("call {index} is granted {reservation:?}"));
        }
        let account = CallAccount::new((reservation.id, call.key), origin, units, ttl_ns);
        self.judge_mut().handle_grant(index, account);
        for step in call.steps {
            self.queue.push(self.now_ns + step.after_ns, SimEvent::CallStep(index, step));
        }
        None
    }

    /// Sends a settlement of the granted call at `index`.
    pub(crate) fn settle_call(&mut self, index: usize, step: CallStep) {
        let account = self.judge().account(index);
        let (id, key) = (account.id, account.key);
        let first = step.node.unwrap_or(account.grant().process.node);
        let Some(node) = self.accepting_from(first) else { return };
        let ttl = self.gateway_load().calls[index].ttl_ns.map(Duration::from_nanos);
        let (settlement, cost) = match step.action {
            CallAction::Renew => (Settlement::Renew(ttl), None),
            CallAction::Release => (Settlement::Release, Some(0)),
            CallAction::Contradict(_) if !account.is_applied() => return,
            CallAction::Commit(cost) | CallAction::Contradict(cost) => {
                (Settlement::Commit(costs(cost)), Some(cost))
            }
        };
        let ((process, local_ns), origin) = (self.running(node), self.origin(node));
        let settled = process.limiter.settle_reservation(local_ns, id, &settlement);
        let settled = settled.expect("the costs are valid");
        self.fingerprint.add_answer(self.now_ns, node, "settles", &settled);
        let text = || format!("key {key} call {index}: {:?}: {settled:?}", step.action);
        self.record.narrate(self.now_ns, node, text);
        if let Some(fact) = self.judge().account(index).contradiction(self.now_ns, settled.outcome)
        {
            self.inspector.violated(self.now_ns, format!("node {node}: {}, but {fact}", text()));
        }
        self.judge_mut().handle_settlement(index, origin, cost, settled);
        self.settle_if_wanted(node);
    }

    fn origin(&self, node: usize) -> AnswerOrigin {
        let incarnation = self.running(node).0.incarnation;
        AnswerOrigin::new(ProcessId { node, incarnation }, self.now_ns)
    }

    fn gateway_load(&self) -> &GatewayLoad {
        self.scenario.gateways.as_ref().expect("the scenario has gateways")
    }

    pub(super) fn judge(&self) -> &GatewayJudge {
        self.judge.as_ref().expect("the scenario has gateways")
    }

    fn judge_mut(&mut self) -> &mut GatewayJudge {
        self.judge.as_mut().expect("the scenario has gateways")
    }
}

fn costs(units: u64) -> Costs<'static> {
    Costs::from_iter([(DEFAULT_UNIT.as_bytes(), units)])
}
