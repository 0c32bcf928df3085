//! The calls through which our own crates connect exact limits to the leader.

use super::leader::rule_of;
use crate::handle::Limiter;
use crate::model::{
    BucketId, Reason, Request, Spend, SpendKind, TAKE_BUCKETS_MAX, Take, TakeBucket, TakeOp,
    TakenBucket, When,
};
use crate::plan::Matched;
use crate::uplink::{Call, PendingReply, Uplink};

#[doc(hidden)]
impl Limiter {
    /// Returns the queue of this member's calls to the leader.
    #[inline]
    pub fn uplink(&self) -> &Uplink {
        &self.state.uplink
    }

    /// Ends `call` with the leader's answer, or without one.
    pub fn finish_call(&self, now_ns: u64, call: Call, taken: Option<Vec<TakenBucket>>) {
        let state = &self.state;
        let taken = taken.filter(|taken| taken.len() == call.take().buckets.len());
        // A full table drops a debit or a return.
        let is_dropped =
            call.is_owed() && taken.iter().flatten().any(|it| it.reason == Reason::Full);
        state.uplink.count_call(&call, taken.is_some() && !is_dropped);
        let Some(taken) = taken else { return };
        for (asked, taken) in call.take().buckets.iter().zip(&taken) {
            state.uplink.mirror.write(asked.hash, taken.usage.clone(), now_ns, true);
            let Some(witness) = &state.witness else { continue };
            let kind = match call.take().op {
                TakeOp::Check if taken.when != When::Untimed => SpendKind::Check,
                TakeOp::Check | TakeOp::Peek => continue,
                TakeOp::Debit => SpendKind::Debit,
                TakeOp::Refund | TakeOp::Return { .. } => SpendKind::Refund,
            };
            if let Some(rule) = state.plan().rule_by_id(asked.rule).filter(|_| taken.units > 0) {
                let (rule_number, hash, units) = (rule.rule_number, asked.hash, taken.units);
                witness.handle_spend(Spend { at_ns: now_ns, rule_number, hash, kind, units });
            }
        }
        call.answer(taken);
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
            Some(BucketId { rule_number: rule.rule_number, hash })
        });
        buckets.collect()
    }

    /// Asks the leader for `op` with `cost` in those of `buckets` that it has. The answers also
    /// refresh what [`Limiter::why`] and [`Limiter::usage_reader`] report.
    pub fn ask_leader(&self, op: TakeOp, cost: u64, buckets: &[BucketId]) -> Vec<PendingReply> {
        let plan = self.state.plan();
        let buckets = buckets.iter().filter_map(|&BucketId { rule_number, hash }| {
            let rule =
                plan.rule(rule_number).filter(|it| it.is_remote && it.parameters().is_some())?;
            Some(TakeBucket { rule: rule.id, hash, cost, least: cost, is_shadow: false })
        });
        let send = |buckets: &[_]| self.uplink().send(Take::new(op, buckets.to_vec()), false);
        buckets.collect::<Vec<_>>().chunks(TAKE_BUCKETS_MAX).map(send).collect()
    }
}
