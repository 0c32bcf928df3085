//! What a change of the group does to the buckets of one shard. `regroup` decides when.
//!
//! The common level is never rescaled. Usage that missing members lack is kept apart from it, and
//! merges back when they return.

use std::sync::Arc;

use compact::{SortedMap, SortedSet};
use hashbrown::HashMap;

use super::debt::{DebtBound, remember_for_larger_plan};
use super::handle::Replica;
use crate::bucket::{GroupView, HotState, ReplicatedBucket, saturated};
use crate::model::{BucketId, Loss, View, When};
use crate::store::{Filling, LockedShard, Store};

/// Why the group changes.
#[derive(Debug)]
pub(super) enum GroupChange {
    Loss(LostUsage),
    Return,
    Resize,
}

/// The lists of a [`Loss`], by shard.
#[derive(Debug)]
pub(super) struct LostUsage {
    /// The group before the loss.
    old: Arc<GroupView>,
    age_ns_max: u64,
    fold: Vec<Vec<(BucketId, When, i64)>>,
    unknown: Vec<Vec<(BucketId, i64)>>,
    /// The buckets of `fold` that a reset may have emptied since. No batch shows that.
    reset: SortedSet<BucketId>,
}

impl GroupChange {
    /// Moves the drained shard at `index` to `group`. Returns about how many buckets that visits.
    pub(super) fn apply(
        &mut self,
        shard: &mut LockedShard<'_>,
        index: usize,
        group: &Arc<GroupView>,
    ) -> usize {
        shard.expand_unheld_tallies();
        let mut buckets = shard.replicated_buckets();
        if let Self::Loss(lost) = self {
            buckets += lost.fold[index].len() + lost.unknown[index].len();
            lost.set_apart(shard, index, group);
        }
        if group.is_whole() && !shard.peers().group.is_whole() {
            shard.forget_single_samples();
        }
        shard.peers().group = Arc::clone(group);
        end_earmarks(shard);
        if let Self::Return = self {
            shard.for_each_unreplicated(|it| it.set_relief(0));
            shard.fade();
            for id in shard.hot_buckets(|hot| hot.own_demand > 0) {
                shard.with_replicated(id, republish_demand);
            }
        }
        merge_if_whole(shard);
        buckets
    }
}

impl LostUsage {
    pub(super) fn new(
        loss: &Loss<'_>,
        old: Arc<GroupView>,
        store: &Store,
        was_reset: impl Fn(&BucketId) -> bool,
    ) -> Self {
        let mut fold = vec![Vec::new(); store.shards()];
        loss.fold.iter().for_each(|it| fold[store.shard_of(it.0.hash)].push(*it));
        let mut unknown = vec![Vec::new(); store.shards()];
        loss.unknown.iter().for_each(|it| unknown[store.shard_of(it.0.hash)].push(*it));
        let reset = loss.fold.iter().map(|it| it.0).filter(was_reset).collect();
        Self { old, age_ns_max: loss.age_ns_max, fold, unknown, reset }
    }

    /// Takes the usage of the shard at `index` out of the common level, for the smaller `group`.
    fn set_apart(&mut self, shard: &mut LockedShard<'_>, index: usize, group: &Arc<GroupView>) {
        let view = &group.view;
        let mut lacking = std::mem::take(&mut self.fold[index]);
        if !self.old.is_whole() {
            relieve(shard, &self.unknown[index], &self.old.view, group);
        } else if shard.peers().group.is_whole() {
            // A shard that has the smaller quota already has set its newest usage apart by itself.
            collect_unpublished(shard, &mut lacking);
        }
        // A held tally is set apart when its bucket opens, but only in a partition.
        shard.peers().group = Arc::clone(group);
        for ((id, when), units) in sum_up(&lacking) {
            // What a reset has forgiven must not pass for refill, of which the group would owe a part.
            let age_ns_max = if self.reset.contains(&id) { 0 } else { self.age_ns_max };
            shard.with_replicated(id, |it| set_apart(it, (when, units), view, age_ns_max));
        }
    }
}

impl Replica<'_> {
    /// Sets whether a sole member publishes its usage. If not, it is as fast as a standalone node,
    /// but its history does not describe its buckets.
    pub fn publish_alone(&self, now_ns: u64, publishes: bool) {
        for mut shard in self.plan.lock_each(now_ns) {
            shard.peers().publishes_alone = publishes;
        }
    }

    /// Releases all earmarks at shutdown. Call this after the last check and before the last
    /// flush.
    pub fn release_earmarked(&self, now_ns: u64) {
        self.plan.lock_each(now_ns).for_each(|mut shard| end_earmarks(&mut shard));
    }
}

/// Ends this node's earmarks. Their buckets are dirty, so the next sync round announces it.
fn end_earmarks(shard: &mut LockedShard<'_>) {
    for id in shard.earmarked_buckets() {
        shard.with(id, |_, bucket| {
            if let Some(earmarks) =
                bucket.record.usage.hot.as_mut().and_then(HotState::earmarks_mut)
            {
                earmarks.regroup();
            }
        });
    }
}

fn collect_unpublished(shard: &mut LockedShard<'_>, out: &mut Vec<(BucketId, When, i64)>) {
    for id in shard.hot_buckets(|hot| hot.unpublished != 0 || !hot.unpublished_times().is_empty()) {
        shard.with_replicated(id, |bucket| match bucket.unpublished_times() {
            [] => out.push((id, When::Untimed, bucket.unpublished())),
            times => out.extend(times.iter().map(|(when, units)| (id, *when, *units))),
        });
    }
}

/// Handles a further loss during a partition. The newly lost members know most of the unreplicated
/// usage, and pay for their part of it from their own partition quota.
fn relieve(
    shard: &mut LockedShard<'_>,
    unknown_usage: &[(BucketId, i64)],
    old: &View,
    group: &GroupView,
) {
    let reach = group.reach as i128;
    let old_reach = old.reach() as i128;
    let mut unknown = HashMap::<BucketId, i128>::new();
    for (id, units) in unknown_usage {
        *unknown.entry(*id).or_default() += i128::from(*units);
    }
    for id in shard.unreplicated_buckets() {
        shard.with_replicated(id, |bucket| {
            let unknown = unknown.get(&id).unwrap_or(&0) * bucket.parameters.ticks(1)
                + bucket.unpublished_ticks();
            // The overdrafts can give this group all of a low level, and nobody else then pays.
            let most = saturated(bucket.left_to_missing(group));
            let Some(unreplicated) = &mut bucket.usage.unreplicated else { return };
            let known = (unreplicated.deduction().ticks - unknown).max(0);
            let relief = saturated(known * (old_reach - reach) / old_reach);
            unreplicated.set_relief(unreplicated.relief().saturating_add(relief).min(most));
        });
    }
}

/// Moves `units` from the common level to the unreplicated usage.
fn set_apart(
    bucket: &mut ReplicatedBucket<'_>,
    (when, units): (When, i128),
    view: &View,
    age_ns_max: u64,
) {
    let parameters = bucket.parameters;
    let (ticks, missing) = (units * parameters.ticks(1), i128::from(bucket.missing()));
    match parameters.counter() {
        Some(_) => bucket.move_apart(when, ticks),
        None => {
            bucket.move_apart(When::Untimed, ticks);
            // The level may have refilled some of the usage. Only n/N of that refill was this
            // group's.
            let refilled = (ticks - missing).clamp(0, parameters.flow(age_ns_max));
            let unpaid = refilled - view.reach() as i128 * refilled / view.size() as i128;
            if unpaid > 0 {
                bucket.add_unreplicated(unpaid, When::Untimed);
            }
        }
    }
}

/// Sums usage by bucket and time, in order. No sum falls below zero: a refund of usage that the
/// lost members know fills their quota too, and does not offset later usage.
fn sum_up<'u>(
    usage: impl IntoIterator<Item = &'u (BucketId, When, i64)>,
) -> SortedMap<(BucketId, When), i128> {
    let mut sums = SortedMap::new();
    for (id, when, units) in usage {
        let sum = sums.entry((*id, *when)).or_default();
        *sum = i128::max(*sum + i128::from(*units), 0);
    }
    sums
}

/// Demand earns a share only once every reachable peer knows it, and the returning peers do not.
fn republish_demand(bucket: &mut ReplicatedBucket<'_>) {
    let Some(hot) = &mut bucket.usage.hot else { return };
    let units = bucket.parameters.scale.units(std::mem::take(&mut hot.own_demand));
    if units > 0 {
        hot.attempt(units, true);
        bucket.mark_dirty();
    }
}

/// Moves the unreplicated usage back into the common level, once no member is missing.
fn merge_if_whole(shard: &mut LockedShard<'_>) {
    if !shard.peers().group.is_whole() {
        return;
    }
    // Taking all of it out first frees the memory that the common counts need.
    let ids = shard.unreplicated_buckets().into_iter();
    let taken: Vec<_> = ids
        .filter_map(|id| shard.with(id, |_, it| Some((id, it.record.usage.unreplicated.take()?))))
        .collect();
    let filling = std::mem::replace(&mut shard.filling, Filling::Whole);
    for (id, unreplicated) in taken {
        let remembers = shard.counts_beside(id);
        let bound = DebtBound::of(shard, id, remembers);
        shard.with_room(id, unreplicated.ticks, |bucket| {
            match (bucket.parameters.counter(), unreplicated.count()) {
                (Some(counter), Some(count)) => {
                    for (when, units) in counter.parts(count, bucket.now) {
                        bucket.lower(bucket.parameters.ticks(units), when);
                    }
                }
                (Some(_), None) => {}
                (None, _) => {
                    bucket.lower(unreplicated.ticks.into(), When::Untimed);
                }
            }
        });
        if let Some(bound) = bound {
            bound.apply(shard);
        }
        remember_for_larger_plan(shard, id);
    }
    shard.filling = filling;
}
