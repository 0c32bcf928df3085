//! Changes the group of reachable members, for all buckets at once.
//!
//! The common level is never rescaled. Usage that missing members lack is kept apart from it, and
//! merges back when they return.

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;

use super::handle::Replica;
use crate::bucket::{GroupView, HotState, ReplicatedBucket, saturated};
use crate::model::{BucketId, Loss, View, When};
use crate::store::{LockedShard, LockedShards};

impl Replica<'_> {
    /// Handles the loss of peers, atomically for all buckets.
    ///
    /// Existing unreplicated usage first drains at the old group's rate. Usage that the lost peers
    /// may lack then moves out of the common level, and the partition quota shrinks.
    pub fn lose(&self, now_ns: u64, loss: &Loss<'_>) {
        let mut shards = self.lock_and_drain(now_ns);
        let shard_of = |id: BucketId| self.plan.store.shard_of(id.hash);
        let old = Arc::clone(&shards[0].peers().group);
        let mut lacking = loss.fold.to_vec();
        if old.is_whole() {
            shards.iter_mut().for_each(|shard| collect_unpublished(shard, &mut lacking));
        } else {
            relieve(&mut shards, loss, old.reach);
        }
        for ((id, when), units) in sum_up(&lacking) {
            shards[shard_of(id)].with_replicated(id, |bucket| set_apart(bucket, when, units, loss));
        }
        set_view(&mut shards, loss.view);
    }

    /// Marks returning peers as reachable in one step, and republishes the local demand that they
    /// missed. Once no member is missing, unreplicated usage merges into the common level.
    pub fn regain(&self, now_ns: u64, view: &View) {
        let mut shards = self.lock_and_drain(now_ns);
        set_view(&mut shards, view);
        for shard in &mut shards {
            shard.for_each_unreplicated(|it| it.set_relief(0));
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

    /// Switches to a view without some members.
    pub fn forget(&self, now_ns: u64, view: &View) {
        let mut shards = self.lock_and_drain(now_ns);
        set_view(&mut shards, view);
        shards.iter_mut().for_each(merge_if_whole);
    }

    /// Sets whether a sole member publishes its usage. If not, it is as fast as a standalone node,
    /// but its history does not describe its buckets.
    pub fn publish_alone(&self, now_ns: u64, publishes: bool) {
        for mut shard in self.plan.lock_all(now_ns) {
            shard.peers().publishes_alone = publishes;
        }
    }

    /// Releases all earmarks at shutdown. Call this after the last check and before the last
    /// flush.
    pub fn release_earmarked(&self, now_ns: u64) {
        self.plan.lock_each(now_ns).for_each(|mut shard| end_earmarks(&mut shard));
    }

    fn lock_and_drain(&self, now_ns: u64) -> LockedShards<'_> {
        let mut shards = self.plan.lock_all(now_ns);
        shards.iter_mut().for_each(LockedShard::drain);
        shards
    }
}

fn set_view(shards: &mut [LockedShard<'_>], view: &View) {
    debug_assert!(
        view.reachable.contains(view.me)
            && view.reachable.minus(view.members.iter().map(|it| it.index).collect()).is_empty(),
        "a group consists of this node and other members: {view:?}"
    );
    let group = Arc::new(GroupView::new(view.clone()));
    for shard in shards {
        shard.peers().group = Arc::clone(&group);
        end_earmarks(shard);
    }
}

/// Ends this node's earmarks. Their buckets are dirty, so the next sync round announces it.
fn end_earmarks(shard: &mut LockedShard<'_>) {
    for id in shard.hot_buckets(|hot| hot.earmarks().is_some()) {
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

/// Moves `units` from the common level to the unreplicated usage.
fn set_apart(bucket: &mut ReplicatedBucket<'_>, when: When, units: i128, loss: &Loss<'_>) {
    let (parameters, view) = (bucket.parameters, loss.view);
    let (ticks, missing) = (units * parameters.ticks(1), i128::from(bucket.missing()));
    match parameters.counter() {
        // The slot may be free again. The nearest is then another call's, and must keep its time.
        Some(counter) if counter.has_slots() => {
            for _ in 0..units {
                let nearest = counter.nearest_slot_ns(bucket.usage.spent.count(), when, bucket.now);
                let Some(ns) = nearest else { break };
                bucket.move_apart(When::At { ns }, parameters.ticks(1));
            }
        }
        Some(_) => bucket.move_apart(when, ticks),
        None => {
            bucket.move_apart(When::Untimed, ticks);
            // The level may have refilled some of the usage. Only n/N of that refill was this
            // group's.
            let refilled = (ticks - missing).clamp(0, parameters.flow(loss.age_ns_max));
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
