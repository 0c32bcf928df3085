//! Merges what two members remember of one bucket.
//!
//! The rule is that of `bucket/merge.rs`: one side's usage, plus the late rows of the other. If both
//! sides can be the base, the larger result stays.

use super::usage::{RememberedUsage, TOLERANCE_NS};
use crate::bucket::{MergeSide, Parameters, saturated};
use crate::model::{BucketId, MergeBase};
use crate::store::locked::LockedShard;

/// One member's published state of a bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RememberedSide {
    usage: Option<RememberedUsage>,
    /// The units that it remembers, or those in its bucket if they are more. A member whose quota is
    /// still the former one has them there.
    units: i64,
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
        now_ns: u64,
    ) -> Self {
        let ticks =
            bucket.entries.iter().map(|it| i128::from(it.missing) + i128::from(it.unreplicated));
        let remembered = usage.map_or(0, |it| it.returnable(now_ns));
        let held = parameters.units(ticks.sum::<i128>() + parameters.ticks(1) - 1);
        let units = saturated(held.max(remembered.into()));
        let late = saturated(bucket.late.iter().map(|row| i128::from(row.units)).sum());
        let has_late_return = bucket.late.iter().any(|row| row.units < 0);
        // Any further late usage has expired at its holder.
        Self { usage, units, late: late.min(units), has_late_return }
    }

    /// Its usage with the late rows of `other`.
    fn plus(self, other: Self, raise: Option<&Parameters>, now_ns: u64) -> Option<RememberedUsage> {
        let mut usage = self.usage?;
        usage.add(other.late, raise, now_ns);
        Some(usage)
    }

    /// The result if only this side can be the base. If it remembers nothing, `other` may have missed
    /// a reset, and keeps no more than this side's bucket confirms.
    fn overrule(
        self,
        other: Self,
        raise: Option<&Parameters>,
        now_ns: u64,
    ) -> Option<RememberedUsage> {
        self.plus(other, raise, now_ns).or_else(|| {
            let mut usage = other.plus(self, raise, now_ns)?;
            let confirmed = i128::from(self.units) + i128::from(other.late);
            let excess = i128::from(usage.returnable(now_ns)) - confirmed;
            usage.add(saturated(-excess.max(0)), raise, now_ns);
            Some(usage)
        })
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
        usage.add(unpublished.saturating_neg(), None, self.now.ns);
        Some(usage)
    }

    /// Lets the bucket `id` remember the `empty` usage of a former quota, if its present one is shorter.
    pub(crate) fn remember_empty(&mut self, id: BucketId, empty: RememberedUsage) {
        if !self.remembers(id) && self.parameters_of(id).is_some_and(|it| empty.outlasts(it)) {
            self.shard.remember(id, empty, self.plan);
        }
    }

    /// Follows the merge of the bucket `id` itself. The sides are from before that merge.
    pub(crate) fn merge_remembered(
        &mut self,
        id: BucketId,
        own: RememberedSide,
        theirs: RememberedSide,
        base: MergeBase,
    ) {
        let now_ns = self.now.ns;
        let unpublished = self.unpublished(id);
        let raise = self.raise(id, None);
        let kept = own.plus(theirs, raise, now_ns);
        // The peer's copy has not refilled in transit. Two members must not trade that difference.
        let is_larger = |it: &RememberedUsage| {
            let units = it.units(now_ns.saturating_add(TOLERANCE_NS));
            kept.is_none_or(|kept| it.supersedes(&kept, now_ns) && units > kept.units(now_ns))
        };
        let merged = match base {
            MergeBase::Own => own.overrule(theirs, raise, now_ns),
            MergeBase::Theirs => theirs.overrule(own, raise, now_ns),
            // A return takes off a raise's usage first, so their order matters. Its own side knows that.
            MergeBase::Either
                if raise.is_some() && own.has_late_return != theirs.has_late_return =>
            {
                match own.has_late_return {
                    true => own.overrule(theirs, raise, now_ns),
                    false => theirs.overrule(own, raise, now_ns),
                }
            }
            MergeBase::Either | MergeBase::Fork => {
                theirs.plus(own, raise, now_ns).filter(is_larger).or(kept)
            }
        };
        let Some(mut usage) = merged.filter(|_| merged != own.usage) else { return };
        usage.add(unpublished, raise, now_ns);
        self.shard.remember(id, usage, self.plan);
        if own.usage.is_none() {
            // This member's quota may be one that can hold the usage.
            self.with(id, |it, bucket| {
                it.advance(bucket);
                if let Some((parameters, usage)) = bucket.split() {
                    it.shard.reconcile((id, usage), (None, parameters), (it.plan, it.now));
                }
            });
        }
    }

    fn unpublished(&mut self, id: BucketId) -> i64 {
        self.copy(id).record.usage.hot.as_ref().map_or(0, |hot| hot.unpublished)
    }
}
