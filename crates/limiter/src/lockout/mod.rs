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
use crate::model::{BucketId, Reason, RuleNumber, Wait};
use crate::plan::Rule;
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

    pub(crate) fn handle_peer_usage(&self, shard: &LockedShard<'_>, id: BucketId) {
        if shard.plan.rule(id.rule_number).is_some_and(|it| it.lockout.is_some()) {
            self.unexplained.record(id.hash, shard.now.ns);
        }
    }

    pub(crate) fn handle_peer_return(&self, shard: &mut LockedShard<'_>, id: BucketId) {
        let Some(rule) = shard.plan.rule(id.rule_number) else { return };
        let lag_ns = shard.peers().sync.conditions.lag_ns();
        self.denied.forget(id.hash);
        // Each member takes back only its own unit, or earlier blocks would go too.
        if self.own_blocks.has_any_after(id.hash, shard.now.ns.saturating_sub(lag_ns)) {
            shard.revoke_block(rule, id.hash, lag_ns);
        }
    }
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
