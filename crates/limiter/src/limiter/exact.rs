//! The calls through which our own crates connect exact limits to the leader.

use super::Limiter;
use crate::check::exact::{self, TakeClock};
use crate::model::{
    BucketId, ExactTable, Request, RoundTrip, TAKE_BUCKETS_MAX, Take, TakeBucket, TakeOp,
    TakenBucket,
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

    /// Returns the round trip by which a member's requests wait. They may wait if the peers or the
    /// leader can answer in time, and need as long as the slower of those.
    #[inline]
    pub fn round_trip(&self) -> RoundTrip {
        let (peers, leader) =
            (self.sync_state().conditions.round_trip(), self.uplink().round_trip());
        RoundTrip {
            least_ns: peers.least_ns.min(leader.least_ns),
            smoothed_ns: peers.smoothed_ns.max(leader.smoothed_ns),
        }
    }

    /// Ends `call` with the leader's answer, or without one.
    pub fn finish_call(&self, now_ns: u64, call: Call, taken: Option<Vec<TakenBucket>>) {
        exact::finish(&self.state, now_ns, call, taken);
    }

    /// Adds this node's quotas to a `call` that the leader could not decide. Returns whether it is
    /// worth sending again.
    pub fn add_quotas(&self, now_ns: u64, call: &mut Call) -> bool {
        let plan = self.state.pin();
        let quotas = call.take().buckets.iter().map(|asked| {
            let (rule, parameters) = exact::rule_of(&plan, now_ns, asked)?;
            Some((parameters.algorithm.to_quota(rule.is_queue()), rule.unit_id))
        });
        quotas.collect::<Option<_>>().is_some_and(|quotas| call.add_quotas(quotas))
    }

    /// Decides `take` as the leader, on the usage in `table`. `None` means that this node lacks one
    /// of its limits and the take has no quotas. Then nothing has changed.
    pub fn decide_take(
        &self,
        clock: TakeClock,
        take: &Take,
        table: &mut dyn ExactTable,
    ) -> Option<Vec<TakenBucket>> {
        exact::decide(&self.state, clock, take, table)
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
