//! Lockouts: decides when a denial starts a block, and what a blocked key is told.
//!
//! A needless block locks an honest user out for long, while a missed one only leaves the limit to
//! deny. So in doubt no block starts, and the key's next attempt is judged again.

mod blocks;
mod denials;
mod excess;

use std::collections::BTreeSet;

use parking_lot::Mutex;

use self::denials::DeniedUsage;
use crate::bucket::{BucketDenial, BucketReading};
use crate::counters::{EventCounters, LimiterEvent};
use crate::ledger::RecentEvents;
use crate::model::{Delta, Reason, RuleNumber, Wait};
use crate::plan::{Plan, Rule};
use crate::store::LockedShard;

/// What a member knows beside the blocks themselves, which are buckets.
#[derive(Debug, Default)]
pub(crate) struct Lockouts {
    /// When this node has started a block, by the hash of the key's bucket.
    own_blocks: RecentEvents,
    /// When a bucket has got usage whose reservation, if any, may arrive later.
    pub(crate) unexplained: RecentEvents,
    /// What the limits have denied without a block.
    denied: DeniedUsage,
    /// The rules for which a key's real quota may be that of a peer.
    pub(crate) differing_rules: Mutex<BTreeSet<RuleNumber>>,
}

/// A check in a limit with a lockout, and what its bucket has said.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'p> {
    pub(crate) rule: &'p Rule,
    pub(crate) hash: u64,
    pub(crate) cost: u64,
    pub(crate) is_reservation: bool,
    pub(crate) denial: Option<BucketDenial>,
}

impl Attempt<'_> {
    /// Whether usage is the cause of a denial. A cost above the capacity is denied without any.
    fn finds_limit_spent(self) -> bool {
        matches!(self.denial, Some((Reason::Limit, wait)) if wait != Wait::NEVER)
    }
}

impl Lockouts {
    /// Starts a block if the whole limit has denied `attempt`, unless that is no real excess. Returns
    /// the length of the block.
    pub(crate) fn block(
        &self,
        shard: &mut LockedShard<'_>,
        attempt: Attempt<'_>,
        counters: &EventCounters,
    ) -> Wait {
        let Attempt { rule, hash, cost: 1.., .. } = attempt else { return Wait::ZERO };
        if !attempt.finds_limit_spent()
            || rule.shadow
            || self.may_be_reserved(shard, attempt)
            || self.differing_rules.lock().contains(&rule.rule_number)
        {
            return Wait::ZERO;
        }
        shard.start_block(rule, hash);
        if shard.group().is_some() {
            self.own_blocks.record(hash, shard.now.ns);
        }
        let length = shard.lockout_standing(rule, hash).blocked_for;
        counters.add(LimiterEvent::Full, (length == Wait::ZERO).into());
        length
    }

    /// Whether some usage of the key may only be reserved. A caller that reserves here probably does
    /// so at the peers too.
    fn may_be_reserved(&self, shard: &mut LockedShard<'_>, attempt: Attempt<'_>) -> bool {
        let reserved = &shard.store.reserved;
        if shard.group().is_none() {
            return reserved.contains(attempt.hash);
        }
        let known_ns = shard.now.ns.saturating_sub(shard.peers().sync.conditions.lag_ns());
        reserved.contains(attempt.hash)
            || reserved.ended().has_any_after(attempt.hash, known_ns)
            || (attempt.is_reservation && self.unexplained.has_any_after(attempt.hash, known_ns))
    }

    /// See [`DeniedUsage::forget`].
    pub(crate) fn forget_denials(&self, hash: u64) {
        self.denied.forget(hash);
    }

    /// Call this before the usage arrives, so that no check takes it for settled.
    pub(crate) fn handle_peer_usage(&self, plan: &Plan, now_ns: u64, deltas: &[Delta]) {
        for (_, delta) in with_lockouts(plan, deltas).filter(|(_, delta)| delta.spent > 0) {
            self.unexplained.record(delta.bucket.hash, now_ns);
        }
    }

    /// Call this after the whole batch, which may end a block by itself.
    pub(crate) fn handle_peer_returns<'s>(
        &self,
        plan: &Plan,
        deltas: &[Delta],
        lock: impl Fn(u64) -> LockedShard<'s>,
    ) {
        for (rule, delta) in with_lockouts(plan, deltas).filter(|(_, delta)| delta.spent < 0) {
            let hash = delta.bucket.hash;
            let mut shard = lock(hash);
            let lag_ns = shard.peers().sync.conditions.lag_ns();
            self.denied.forget(hash);
            // Each member takes back only its own unit, or earlier blocks would go too.
            if self.own_blocks.has_any_after(hash, shard.now.ns.saturating_sub(lag_ns)) {
                shard.revoke_block(rule, hash, lag_ns);
            }
        }
    }
}

/// Those of `deltas` whose rule has a lockout.
fn with_lockouts<'a>(
    plan: &'a Plan,
    deltas: &'a [Delta],
) -> impl Iterator<Item = (&'a Rule, &'a Delta)> {
    let deltas = if plan.has_lockouts() { deltas } else { &[] };
    let rules = deltas.iter().filter_map(|it| Some((plan.rule(it.bucket.rule_number)?, it)));
    rules.filter(|(rule, _)| rule.lockout.is_some())
}

/// What becomes of the bucket's `denial` for a key that is `blocked_for` some time.
pub(crate) fn blocked_denial(
    denial: Option<BucketDenial>,
    blocked_for: Wait,
) -> Option<BucketDenial> {
    match denial {
        _ if blocked_for == Wait::ZERO => denial,
        Some((Reason::Limit, wait)) => Some((Reason::Limit, wait.max(blocked_for))),
        _ => Some((Reason::Limit, blocked_for)),
    }
}

/// The same for the bucket's `reading`.
#[inline(always)]
pub(crate) fn blocked_reading(reading: BucketReading, blocked_for: Wait) -> BucketReading {
    if blocked_for == Wait::ZERO {
        return reading;
    }
    BucketReading { remaining: 0, reset_after: reading.reset_after.max(blocked_for), ..reading }
}
