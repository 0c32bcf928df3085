//! The calls through which our own crates connect exact limits to the leader.

use crate::handle::Limiter;
use crate::leader::rule_of;
use crate::model::{
    BucketId, Reason, Request, RuleNumber, Spend, SpendKind, TAKE_BUCKETS_MAX, Take, TakeBucket,
    TakeOp, TakenBucket,
};
use crate::operator::end_returns;
use crate::plan::{Matched, Plan, Rule};
use crate::uplink::{Call, LateGrants, PendingReply, Uplink};

#[doc(hidden)]
impl Limiter {
    /// Returns the queue of this member's calls to the leader.
    #[inline]
    pub fn uplink(&self) -> &Uplink {
        &self.state.uplink
    }

    /// Ends `call` with the leader's answer. If its request has gone on, a grant joins `late`.
    pub fn finish_call(
        &self,
        now_ns: u64,
        call: Call,
        taken: Vec<TakenBucket>,
        late: &mut LateGrants,
    ) {
        let Take { op, buckets, .. } = call.take();
        if taken.len() != buckets.len() {
            return self.uplink().give_up(call);
        }
        // A full table drops a debit or a return.
        let is_dropped = call.is_owed() && taken.iter().any(|it| it.reason == Reason::Full);
        self.uplink().count_call(&call, !is_dropped);
        for (asked, taken) in buckets.iter().zip(&taken) {
            self.uplink().mirror.write(asked.hash, taken.usage.clone(), now_ns, true);
            self.witness_take(now_ns, *op, asked, taken.applied(*op));
        }
        if let Err(taken) = call.answer(taken, late.decided_at) {
            add_grants(late, &call, taken.iter().map(|it| it.applied(*op)));
        }
    }

    /// Ends a `call` whose answer was lost, but which the leader has applied. `units` has what its
    /// voucher says of each bucket.
    pub fn finish_applied_call(
        &self,
        now_ns: u64,
        call: Call,
        units: &[Option<u64>],
        late: &mut LateGrants,
    ) {
        self.uplink().count_call(&call, units.iter().all(Option::is_some));
        for (asked, units) in call.take().buckets.iter().zip(units) {
            self.witness_take(now_ns, call.take().op, asked, *units);
        }
        add_grants(late, &call, units.iter().copied());
    }

    fn witness_take(&self, at_ns: u64, op: TakeOp, asked: &TakeBucket, units: Option<u64>) {
        let Some(witness) = &self.state.witness else { return };
        let Some(units @ 1..) = units else { return };
        let kind = match op {
            TakeOp::Peek => return,
            TakeOp::Check => SpendKind::Check,
            TakeOp::Debit => SpendKind::Debit,
            TakeOp::Refund | TakeOp::Return { .. } | TakeOp::Withdraw(_) => SpendKind::Refund,
        };
        if let Some(rule) = self.state.plan().rule_by_id(asked.rule) {
            let rule_number = rule.rule_number;
            witness.handle_spend(Spend { at_ns, rule_number, hash: asked.hash, kind, units });
        }
    }

    /// Adds this node's quotas to a `call` that the leader could not decide. Returns whether it is
    /// worth sending again.
    pub fn add_quotas(&self, now_ns: u64, call: &mut Call) -> bool {
        let plan = self.state.pin();
        let quotas = call.take().buckets.iter().map(|asked| {
            let (rule, parameters) = rule_of(&plan, now_ns, asked)?;
            Some((parameters.algorithm.to_quota(rule.is_queue()), rule.unit_id))
        });
        quotas.collect::<Option<_>>().is_some_and(|quotas| call.add_quotas(quotas))
    }

    /// Returns the buckets that the leader has for a valid `request`, or only that of `limit`.
    pub fn exact_buckets(&self, request: &Request<'_>, limit: Option<&str>) -> Vec<BucketId> {
        let (plan, mut buffer) = (self.state.plan(), Matched::new());
        let rules = plan.matched(request, &mut buffer).filter(|rule| rule.is_remote);
        let rules = rules.filter(|rule| limit.is_none_or(|name| plan.has_name(rule, name)));
        let buckets = rules.filter_map(|rule| {
            let (hash, _) = self.state.hasher.hash(rule.id, &rule.template, request).ok()?;
            Some(BucketId { rule_number: plan.planned(rule, hash, request).rule_number, hash })
        });
        buckets.collect()
    }

    /// Asks the leader for `op` with `cost` in those of `buckets` that it has. The answers also
    /// refresh what [`Limiter::why`] and [`Limiter::usage_reader`] report.
    pub fn ask_leader(&self, op: TakeOp, cost: u64, buckets: &[BucketId]) -> Vec<PendingReply> {
        let plan = self.state.plan();
        let buckets = buckets.iter().filter_map(|&BucketId { rule_number, hash }| {
            let rule = rule_at_leader(&plan, rule_number)?;
            Some(TakeBucket { rule: rule.id(), hash, cost, least: cost, is_shadow: false })
        });
        let send = |buckets: &[_]| self.uplink().send(Take::new(op, buckets.to_vec()), false);
        buckets.collect::<Vec<_>>().chunks(TAKE_BUCKETS_MAX).map(send).collect()
    }

    /// Handles what the leader has `taken` for an operator's grant to `buckets`. A grant that leaves no
    /// usage is a reset, so the reservations in that bucket return nothing.
    pub fn handle_exact_grant(&self, now_ns: u64, buckets: &[BucketId], taken: &[TakenBucket]) {
        let plan = self.state.plan();
        let asked = buckets.iter().filter(|id| rule_at_leader(&plan, id.rule_number).is_some());
        for (id, taken) in asked.zip(taken) {
            if taken.units > 0 && taken.remaining >= taken.limit {
                end_returns(&self.state, &mut self.state.ledger.lock(), now_ns, id.hash, false);
            }
        }
    }
}

/// Returns the rule `rule_number`, if the leader has its buckets.
fn rule_at_leader(plan: &Plan, rule_number: RuleNumber) -> Option<&Rule> {
    plan.rule(rule_number).filter(|it| it.is_remote && it.parameters().is_some())
}

fn add_grants(late: &mut LateGrants, call: &Call, units: impl Iterator<Item = Option<u64>>) {
    if !call.is_enforced_check() {
        return;
    }
    for (asked, units) in call.take().buckets.iter().zip(units) {
        if let Some(units) = units {
            late.add(asked.rule, asked.hash, units);
        }
    }
}
