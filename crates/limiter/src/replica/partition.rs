//! Changes the group of reachable members, for all buckets at once.
//!
//! The common level is never rescaled. Usage that missing members lack is kept apart from it, and
//! merges back when they return.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;

use super::handle::Replica;
use crate::algorithm::Counter;
use crate::bucket::{GroupView, HotState, ReplicatedBucket, saturated};
use crate::model::{BucketId, Loss, Members, View, When};
use crate::store::{LockedShard, LockedShards};

impl Replica<'_> {
    /// Handles the loss of peers, atomically for all buckets.
    ///
    /// Existing unreplicated usage first drains at the old group's rate. Usage that the lost peers
    /// may lack then moves from the common level to their backlog, and the partition quota shrinks.
    pub fn lose(&self, now_ns: u64, loss: &Loss<'_>) {
        let mut shards = self.lock_and_drain(now_ns);
        let shard_of = |id: BucketId| self.plan.store.shard_of(id.hash);
        let old = Arc::clone(&shards[0].peers().group);
        let mut certain = loss.fold.to_vec();
        if old.is_whole() {
            shards.iter_mut().for_each(|shard| collect_unpublished(shard, &mut certain));
        } else {
            relieve(&mut shards, loss, old.reach);
        }
        let mut lacking = HashMap::<BucketId, Members>::new();
        for tail in loss.tail {
            let peers = lacking.entry(tail.bucket).or_default();
            *peers = peers.union(tail.peers);
            shards[shard_of(tail.bucket)].with_replicated(tail.bucket, |it| {
                it.add_backlog((tail.peers, tail.seq), tail.when, tail.units);
            });
        }
        // The doubtful usage is older, so a later refund may cancel a part of it.
        let (all, certain) = (sum_up(loss.doubtful.iter().chain(&certain)), sum_up(&certain));
        for ((id, when), units) in all {
            let peers = lacking.get(&id).copied().unwrap_or_default();
            let certain = certain.get(&(id, when)).copied().unwrap_or(0);
            shards[shard_of(id)].with_replicated(id, |bucket| {
                set_apart(bucket, when, (units, certain), peers, loss.view);
            });
        }
        set_view(&mut shards, loss.view);
    }

    /// Marks returning peers as reachable in one step, and republishes the local demand that they
    /// missed. Once no member is missing, unreplicated usage merges into the common level.
    pub fn regain(&self, now_ns: u64, view: &View) {
        let mut shards = self.lock_and_drain(now_ns);
        set_view(&mut shards, view);
        for shard in &mut shards {
            shard.for_each_unreplicated(|_, _, it| it.set_relief(0));
            shard.fade();
            for id in shard.hot_buckets(|hot| hot.own_demand > 0) {
                shard.with_replicated(id, republish_demand);
            }
            merge_if_whole(shard);
        }
    }

    /// Adds a member that is not reachable yet.
    pub fn grow(&self, now_ns: u64, view: &View) {
        set_view(&mut self.lock_and_drain(now_ns), view);
    }

    /// Removes the members `gone` and discards their backlog.
    pub fn forget(&self, now_ns: u64, view: &View, gone: Members) {
        let mut shards = self.lock_and_drain(now_ns);
        set_view(&mut shards, view);
        for shard in &mut shards {
            shard.for_each_unreplicated(|_, _, it| it.forget(gone));
            merge_if_whole(shard);
        }
    }

    /// Releases all reservations at shutdown. Call this after the last check and before the last
    /// flush.
    pub fn release_reserved(&self, now_ns: u64) {
        self.plan.lock_each(now_ns).for_each(|mut shard| end_reservations(&mut shard));
    }

    fn lock_and_drain(&self, now_ns: u64) -> LockedShards<'_> {
        let mut shards = self.plan.lock_all(now_ns);
        shards.iter_mut().for_each(LockedShard::drain);
        shards
    }
}

fn set_view(shards: &mut [LockedShard<'_>], view: &View) {
    let group = Arc::new(GroupView::new(view.clone()));
    for shard in shards {
        shard.peers().group = Arc::clone(&group);
        end_reservations(shard);
    }
}

/// Ends this node's reservations. Their buckets are dirty, so the next sync round announces it.
fn end_reservations(shard: &mut LockedShard<'_>) {
    for id in shard.hot_buckets(|hot| hot.reservations().is_some()) {
        shard.with(id, |_, bucket| {
            if let Some(reservations) =
                bucket.record.usage.hot.as_mut().and_then(HotState::reservations_mut)
            {
                reservations.regroup();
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
fn relieve(shards: &mut [LockedShard<'_>], loss: &Loss<'_>, old_reach: usize) {
    let (reach, old_reach) = (loss.view.reach() as i128, old_reach as i128);
    let mut unknown = HashMap::<BucketId, i128>::new();
    for (id, units) in loss.unknown {
        *unknown.entry(*id).or_default() += i128::from(*units);
    }
    for shard in shards {
        for id in shard.unreplicated_buckets() {
            shard.with_replicated(id, |bucket| {
                let unknown = unknown.get(&id).unwrap_or(&0) * bucket.parameters.ticks(1)
                    + bucket.unpublished_ticks();
                let Some(unreplicated) = &mut bucket.usage.unreplicated else { return };
                let known = (unreplicated.deduction().ticks - unknown).max(0);
                let relief = saturated(known * (old_reach - reach) / old_reach);
                unreplicated.set_relief(unreplicated.relief().saturating_add(relief));
            });
        }
    }
}

/// Moves `units` from the common level to the unreplicated usage. The lost `peers` may lack all of
/// them, and are `certain` to lack some.
fn set_apart(
    bucket: &mut ReplicatedBucket<'_>,
    when: When,
    (units, certain): (i128, i128),
    peers: Members,
    view: &View,
) {
    let parameters = bucket.parameters;
    if let Some(counter) = parameters.counter() {
        let units = saturated(units).unsigned_abs();
        if !counter.has_slots() {
            return move_count(bucket, counter, when, units);
        }
        // The slot may be free again. The nearest is then another call's, and must keep its time.
        for _ in 0..units {
            let nearest = counter.nearest_slot_ns(bucket.usage.spent.count(), when, bucket.now);
            let Some(ns) = nearest else { break };
            move_count(bucket, counter, When::At { ns }, 1);
        }
        return;
    }
    // The level may have refilled some of the usage. Only n/N of that refill was this group's.
    let missing = i128::from(bucket.missing());
    let unpaid =
        |ticks: i128| ticks - view.reach() as i128 * (ticks - missing).max(0) / view.size() as i128;
    let (ticks, certain) = (units * parameters.ticks(1), certain * parameters.ticks(1));
    if ticks == 0 || !bucket.add_unreplicated(unpaid(ticks), When::Untimed) {
        return;
    }
    bucket.lower(-ticks.min(missing), When::Untimed);
    // The backlog shrinks only by the certain part. Otherwise peers would learn of too little usage.
    if let Some(unreplicated) = &mut bucket.usage.unreplicated
        && unpaid(certain) < certain
    {
        unreplicated.shrink_backlog(peers, unpaid(certain), certain);
    }
}

/// Moves up to `units` of the time `when` from a common window or log to the unreplicated usage.
fn move_count(bucket: &mut ReplicatedBucket<'_>, counter: &Counter, when: When, units: u64) {
    let moved = bucket.parameters.ticks(bucket.take(counter, when, units));
    if !bucket.add_unreplicated(moved, when) {
        bucket.lower(moved, when);
    }
}

/// Sums usage by bucket and time, in order. No sum falls below zero: a refund of usage that the
/// lost members know fills their quota too, and does not offset later usage.
fn sum_up<'u>(
    usage: impl IntoIterator<Item = &'u (BucketId, When, i64)>,
) -> BTreeMap<(BucketId, When), i128> {
    let mut sums = BTreeMap::new();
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
    for (id, unreplicated) in taken {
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
    }
}
