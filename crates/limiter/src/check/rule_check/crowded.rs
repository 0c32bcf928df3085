//! The rule check on a member that has no hot row or no waiting place for it.
//!
//! A *lenient* limit admits the first half of a key without its peers, instead of denying new users
//! during a flood. A limit with an overdraft does the same while the peers are behind, because too much
//! traffic must not cause an outage.

use super::{Counting, RuleCheck};
use crate::bucket::{ReplicatedBucket, SyncEvent};
use crate::check::intent::Intent;
use crate::model::{Op, WhenIsolated};
use crate::plan::Plan;
use crate::store::LockedShard;

impl<'p> RuleCheck<'p> {
    /// Returns whether the key's bucket can decide although it cannot be hot.
    #[cold]
    pub(super) fn open_without_row(
        &mut self,
        shard: &mut LockedShard<'p>,
        intent: &Intent,
    ) -> bool {
        shard.replicated(&mut self.bucket).count(SyncEvent::RowsFull);
        // A check of such a limit needs no row, and would not see a report or a renewed slot in the
        // overflow bucket.
        let rule = self.matched.rule;
        if intent.op == Op::Debit && (rule.count.is_some() || rule.has_slots()) {
            self.counting = Counting::Local;
            return true;
        }
        let now_ns = shard.now.ns;
        let is_isolated = shard.peers().is_isolated(now_ns);
        if intent.op != Op::Check
            || (is_isolated && self.matched.rule.when_isolated != WhenIsolated::Split)
        {
            return false;
        } else if self.passes_leniently(shard, intent) || self.outruns_peers(shard, intent) {
            self.matched.rule.note_no_room(self.bucket.id.hash, shard.now);
            self.counting = Counting::Local;
            return true;
        }
        // A denial needs no row. In the overflow bucket a spent key could pass.
        let bucket = shard.replicated(&mut self.bucket);
        used_after(&bucket, self.matched.cost) > bucket.parameters.full()
    }

    /// Whether the limit is lenient, and the bucket is still light after this check has passed.
    ///
    /// A gateway gets any slot that this node knows to be free. The peers restore it from its record.
    #[cold]
    pub(super) fn passes_leniently(
        &mut self,
        shard: &mut LockedShard<'p>,
        intent: &Intent,
    ) -> bool {
        if self.matched.rule.has_slots() && self.matched.cost > 0 && !intent.is_reservation {
            let bucket = shard.replicated(&mut self.bucket);
            return used_after(&bucket, self.matched.cost) <= bucket.parameters.full();
        }
        let is_spared = intent.is_reservation || self.bucket.record.own.is_some();
        !is_spared
            && self.is_lenient(shard.plan)
            && stays_light(&shard.replicated(&mut self.bucket), self.matched.cost)
    }

    /// Whether the key's usage may stay unknown to the peers.
    pub(super) fn is_lenient(&self, plan: &Plan) -> bool {
        self.matched.rule.may_evict(self.bucket.id.hash) && plan.is_lenient(self.matched.rule)
    }

    /// Whether the rows are taken by usage that waits for slow peers, and this key can do without one.
    pub(super) fn outruns_peers(&mut self, shard: &mut LockedShard<'p>, intent: &Intent) -> bool {
        let bucket = shard.replicated(&mut self.bucket);
        // The peers would get the refund of a reservation, but not its usage.
        !intent.is_reservation
            && bucket.may_outrun_peers()
            && stays_light(&bucket, self.matched.cost)
    }
}

/// Whether `bucket` is within the first half of its capacity after `cost` more units.
fn stays_light(bucket: &ReplicatedBucket<'_>, cost: u64) -> bool {
    bucket.is_light(used_after(bucket, cost))
}

/// The ticks that `bucket` has used after `cost` more units.
fn used_after(bucket: &ReplicatedBucket<'_>, cost: u64) -> i128 {
    let parameters = bucket.parameters;
    parameters.full() - bucket.level() + parameters.ticks(cost.min(parameters.debit_max()))
}
