//! What every stage of a request works with.

use crate::bucket::Allowance;
use crate::model::{BucketId, Decision, Request, Verdict};
use crate::plan::{ActivePlan, Rule};
use crate::state::LimiterState;

/// The [stages](super::stages) for one plan and one time.
#[derive(Clone, Copy)]
pub(crate) struct Stages<'l, 'p> {
    pub(crate) state: &'l LimiterState,
    pub(crate) plan: &'p ActivePlan,
    pub(crate) now_ns: u64,
}

impl<'l, 'p> Stages<'l, 'p> {
    /// Like [`crate::Plan::denying_row`], unless an operator has given the key a quota in place of
    /// that row. It locks a shard.
    #[inline(never)]
    pub(super) fn suspension(self, rule: &Rule, request: &Request<'_>) -> Option<(&'p Rule, u64)> {
        let Self { state: LimiterState { hasher, store, .. }, plan, now_ns } = self;
        let (limit, hash) = plan.denying_row(hasher, rule, request)?;
        let id = BucketId { rule_number: limit.rule_number, hash };
        // With a stale plan, the request starts again when it locks this bucket.
        let shard = store.lock(store.shard_of(hash), now_ns, plan).ok();
        let own = shard.and_then(|mut shard| shard.copy(id).record.own);
        matches!(own.as_deref(), None | Some(Allowance::Deny { .. })).then_some((limit, hash))
    }

    #[inline(always)]
    pub(crate) fn decision(&self, verdict: Verdict<'l>) -> Decision<'l> {
        let (freshness, stale_ms) = self.state.freshness();
        Decision { verdict, freshness, stale_ms, details: Vec::new() }
    }
}
