//! Merges what two members [remember](super) of one bucket.
//!
//! The rule is that of `bucket/merge.rs`: one side's usage, plus the late rows of the other. If both
//! sides can be the base, or neither can, the larger result stays.
//!
//! Say both members remember 900 units of a monthly quota, and the key now has a quota per minute.
//! During a partition, `a` admits 10 units and `b` admits 5, so they remember 910 and 905. After the
//! merge both remember 915, even if those units have long expired in the bucket itself.

use super::usage::{RememberedUsage, TOLERANCE_NS};
use crate::algorithm::Now;
use crate::bucket::{MergeSide, Parameters, Sides, saturated};
use crate::model::{BucketId, MergeBase, SnapshotEntry};
use crate::store::locked::LockedShard;

/// One member's published state of a bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RememberedSide {
    usage: Option<RememberedUsage>,
    /// The units that it remembers, or those in its bucket if they are more. A member whose quota is
    /// still the former one has them there.
    units: i64,
    /// Those in its bucket that surely still count: all but those of a window that has ended.
    running: i64,
    /// The units that the other side has not seen. They are negative if returns prevail.
    late: i64,
    has_late_return: bool,
}

impl RememberedSide {
    /// The `bucket` is in the ticks of `parameters`.
    pub(crate) fn new(
        usage: Option<RememberedUsage>,
        bucket: MergeSide<'_>,
        parameters: &Parameters,
        now: Now,
    ) -> Self {
        let ticks = |it: &SnapshotEntry| i128::from(it.missing) + i128::from(it.unreplicated);
        let rounded_up = |ticks: i128| saturated(parameters.units(ticks + parameters.ticks(1) - 1));
        let held = rounded_up(bucket.entries.iter().map(ticks).sum());
        let running = bucket.entries.iter().filter(|it| !it.when.has_ended(now.unix_ns));
        let running = rounded_up(running.map(ticks).sum()).min(held);
        let remembered = usage.map_or(0, |it| it.returnable(now.ns));
        let units = held.max(saturated(remembered.into()));
        let late = saturated(bucket.late.iter().map(|row| i128::from(row.units)).sum());
        let has_late_return = bucket.late.iter().any(|row| row.units < 0);
        // Any further late usage has expired at its holder.
        Self { usage, units, running, late: late.min(units), has_late_return }
    }

    /// Its usage with the late rows of `other`, or `None` if neither side remembers any.
    fn plus(self, other: Self, raise: Option<&Parameters>, now_ns: u64) -> Option<RememberedUsage> {
        if let Some(mut usage) = self.usage {
            usage.add(other.late, raise, now_ns);
            return Some(usage);
        }
        // This side has the units in its bucket, and only `other` knows for how long they count.
        // `other` may have missed usage or a reset, so the bucket corrects it in both directions.
        let mut usage = other.usage?;
        usage.add(self.late, raise, now_ns);
        let remembered = i128::from(usage.returnable(now_ns));
        let least = i128::from(self.running) + i128::from(other.late);
        let most = i128::from(self.units) + i128::from(other.late);
        usage.add(saturated(remembered.clamp(least, most) - remembered), raise, now_ns);
        Some(usage)
    }
}

impl Sides<RememberedSide> {
    /// Whether this node remembers usage only because its `parameters` are too small for that, and the
    /// peer remembers no less.
    pub(crate) fn is_debt_unreturned(self, parameters: &Parameters, now_ns: u64) -> bool {
        let (Some(own), Some(theirs)) = (self.own.usage, self.theirs.usage) else { return false };
        let units = own.returnable(now_ns);
        units > 0 && !own.outlasts(parameters) && theirs.returnable(now_ns) >= units
    }

    /// The published usage to remember after the merge, or `None` if neither side remembers any.
    /// `raise` is as in [`RememberedUsage::add`].
    fn merged(
        self,
        base: MergeBase,
        raise: Option<&Parameters>,
        now_ns: u64,
    ) -> Option<RememberedUsage> {
        let Self { own, theirs } = self;
        // A return takes off a raise's usage first, so their order matters. Only the side that has
        // seen the return knows that order, and it is the base.
        let order_matters = raise.is_some() && own.has_late_return != theirs.has_late_return;
        match base {
            MergeBase::Own => own.plus(theirs, raise, now_ns),
            MergeBase::Theirs => theirs.plus(own, raise, now_ns),
            MergeBase::Either if order_matters && own.has_late_return => {
                own.plus(theirs, raise, now_ns)
            }
            MergeBase::Either if order_matters => theirs.plus(own, raise, now_ns),
            MergeBase::Either | MergeBase::Fork => self.larger_sum(raise, now_ns),
        }
    }

    /// Adds the late rows of each side to the usage of the other, and returns the larger sum.
    fn larger_sum(self, raise: Option<&Parameters>, now_ns: u64) -> Option<RememberedUsage> {
        let own_sum = self.own.plus(self.theirs, raise, now_ns)?;
        let their_sum = self.theirs.plus(self.own, raise, now_ns)?;
        // The peer's copy has not refilled in transit. Two members must not trade that difference.
        let their_units = their_sum.units(now_ns.saturating_add(TOLERANCE_NS));
        let is_theirs_larger =
            their_sum.supersedes(&own_sum, now_ns) && their_units > own_sum.units(now_ns);
        Some(if is_theirs_larger { their_sum } else { own_sum })
    }
}

impl LockedShard<'_> {
    /// The buckets with remembered usage. They need not have a record.
    pub(crate) fn remembering_buckets(&self) -> Vec<BucketId> {
        self.shard.remembered_ids()
    }

    /// What the bucket `id` remembers, without the units that no batch has carried yet.
    pub(crate) fn published_remembered(&mut self, id: BucketId) -> Option<RememberedUsage> {
        let mut usage = *self.shard.remembered(id)?;
        let unpublished = self.unpublished(id);
        usage.add(unpublished.saturating_neg(), self.raise(id, None), self.now.ns);
        Some(usage)
    }

    /// Lets the bucket `id` remember the `empty` usage of a former quota, if its present one is shorter.
    pub(crate) fn remember_empty(&mut self, id: BucketId, empty: RememberedUsage) {
        if !self.remembers(id) && self.parameters_of(id).is_some_and(|it| empty.outlasts(it)) {
            self.shard.remember(id, empty, self.plan);
        }
    }

    /// Merges what the two `sides` remember of the bucket `id`, and stores the result. This follows
    /// the merge of the bucket itself, but the sides are from before that.
    pub(crate) fn merge_remembered(
        &mut self,
        id: BucketId,
        sides: Sides<RememberedSide>,
        base: MergeBase,
    ) {
        let now_ns = self.now.ns;
        let unpublished = self.unpublished(id);
        let raise = self.raise(id, None);
        let Some(mut merged) = sides.merged(base, raise, now_ns) else { return };
        if sides.own.usage == Some(merged) {
            return;
        }
        // The sides had only what batches have carried.
        merged.add(unpublished, raise, now_ns);
        self.shard.remember(id, merged, self.plan);
        if sides.own.usage.is_some() {
            return;
        }
        // The usage is new to this member, whose quota may be one that can hold it.
        self.with(id, |locked, bucket| {
            locked.advance(bucket);
            if let Some((parameters, usage)) = bucket.split() {
                locked.shard.reconcile(id, usage, None, parameters, locked.plan, locked.now);
            }
        });
    }

    fn unpublished(&mut self, id: BucketId) -> i64 {
        self.copy(id).record.usage.hot.as_ref().map_or(0, |hot| hot.unpublished)
    }
}
