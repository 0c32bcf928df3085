//! Stores the records of all buckets within the memory cap. A bucket without a record is full.
//!
//! The hash of a bucket selects a shard, and each shard has one lock and one [table](table). To use
//! a bucket, lock its shard, open the bucket, operate on it, and close it. A [`bare`] bucket
//! needs no opening.
//!
//! Locks are taken in the order of the shards, and the overflow buckets' lock comes last. Requests
//! with several limits therefore cannot deadlock.

mod accounts;
mod addresses;
mod adopt;
mod bare;
mod changes;
mod entry;
mod layout;
mod locked;
mod named;
mod overflow;
mod overrides;
mod own;
mod pool;
mod pools;
mod prefetch;
mod remembered;
mod retired;
mod saving;
mod shard;
mod sweep;
mod table;
mod tallies;
mod wall_clock;
mod windows;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_utils::CachePadded;
use parking_lot::{Mutex, MutexGuard};
use smallvec::SmallVec;

use crate::bucket::{GroupView, ShardPeers, Space, SyncState};
use crate::ledger::ReservedBuckets;
use crate::model::{PARTS, ShareCounts, View};
use crate::plan::{ActivePlan, Plan};
pub(crate) use accounts::Filling;
pub use accounts::Occupancy;
use addresses::ShardAddresses;
pub(crate) use bare::FoundBare;
pub(crate) use layout::StoreBounds;
use layout::rows_of;
pub(crate) use locked::LockedShard;
pub(crate) use overflow::OverflowBuckets;
use retired::RetiredBuckets;
pub use retired::RetiredCounts;
pub(crate) use saving::SavedPart;
pub(crate) use shard::OpenBucket;
use shard::Shard;
use table::positions_of;
use wall_clock::WallClock;

/// The positions that the sweep visits under one lock, which takes some microseconds.
const SWEEP_POSITIONS_PER_LOCK: usize = 1024;

type ShardGuards<'s> = SmallVec<[(usize, MutexGuard<'s, Shard>); 16]>;

/// Shards that are locked together.
pub(crate) type LockedShards<'s> = SmallVec<[LockedShard<'s>; 16]>;

/// What replication is about to touch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visit {
    Buckets,
    /// Only the tallies, of those buckets that have one.
    Tallies,
}

/// A reload has overtaken the caller, who must match the request again. Nothing has changed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StalePlan;

#[derive(Debug)]
pub(crate) struct Store {
    shards: Box<[CachePadded<Mutex<Shard>>]>,
    /// One for each shard. They lie apart, because no check needs them.
    retired: Box<[Mutex<RetiredBuckets>]>,
    addresses: ShardAddresses,
    overflow: CachePadded<Mutex<OverflowBuckets>>,
    bounds: StoreBounds,
    pub(crate) reserved: ReservedBuckets,
    /// See [`ShardPeers::rows_max`].
    rows_max: u16,
    /// The shard that the sweep visits next.
    sweep_at: AtomicUsize,
    wall: WallClock,
}

impl Store {
    /// An empty store, divided into shards that suit `plan`.
    pub(crate) fn new(
        memory_bytes: u64,
        entries_max: Option<u64>,
        plan: &Plan,
        cluster: Option<(View, Arc<SyncState>)>,
    ) -> Self {
        let bounds = StoreBounds { memory_bytes, entries_max, is_member: cluster.is_some() };
        let shards = bounds.shards(plan);
        let rows_max = rows_of(bounds.space(plan, shards).entries as usize);
        let rows_max = u16::try_from(rows_max).expect("a shard is small");
        let cluster = cluster.map(|(view, sync)| (Arc::new(GroupView::new(view)), sync));
        let peers = || cluster.clone().map(|(group, sync)| ShardPeers::new(group, sync, rows_max));
        let shard = || Shard { peers: peers().map(Box::new), ..Shard::default() };
        Self {
            shards: (0..shards).map(|_| CachePadded::new(Mutex::new(shard()))).collect(),
            retired: (0..shards).map(|_| Mutex::default()).collect(),
            addresses: ShardAddresses::new(shards),
            overflow: CachePadded::default(),
            bounds,
            reserved: ReservedBuckets::default(),
            rows_max,
            sweep_at: AtomicUsize::new(0),
            wall: WallClock::default(),
        }
    }

    /// The shard of `hash`. Tables use the lowest and highest bits, so this uses the middle ones.
    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "the result is below the shard count")]
    pub(crate) fn shard_of(&self, hash: u64) -> usize {
        ((u128::from(hash.rotate_left(32)) * self.shards.len() as u128) >> 64) as usize
    }

    /// Locks the shard at `index`.
    #[inline(always)]
    pub(crate) fn lock<'s>(
        &'s self,
        index: usize,
        now_ns: u64,
        plan: &'s ActivePlan,
    ) -> Result<LockedShard<'s>, StalePlan> {
        let shard = self.shards[index].lock();
        if shard.generation > plan.generation {
            return Err(StalePlan);
        }
        let now = self.now(now_ns.max(shard.now_ns));
        Ok(LockedShard::enter(shard, (self, index), plan, now))
    }

    /// Locks the shards at the ascending `indices` into `shards`, all at the same time.
    #[inline]
    pub(crate) fn lock_many<'s>(
        &'s self,
        indices: impl Iterator<Item = usize>,
        now_ns: u64,
        plan: &'s ActivePlan,
        shards: &mut LockedShards<'s>,
    ) -> Result<(), StalePlan> {
        let mut guards = ShardGuards::new();
        indices.for_each(|index| guards.push((index, self.shards[index].lock())));
        if guards.iter().any(|(_, shard)| shard.generation > plan.generation) {
            return Err(StalePlan);
        }
        let now =
            self.now(guards.iter().fold(now_ns, |now_ns, (_, shard)| now_ns.max(shard.now_ns)));
        shards.extend(
            guards
                .drain(..)
                .map(|(index, shard)| LockedShard::enter(shard, (self, index), plan, now)),
        );
        Ok(())
    }

    pub(crate) fn lock_overflow(&self) -> MutexGuard<'_, OverflowBuckets> {
        self.overflow.lock()
    }

    /// Moves every bucket to `plan`, which has just become active.
    pub(crate) fn adopt(&self, now_ns: u64, plan: &ActivePlan) {
        for index in 0..self.shards() {
            self.lock(index, now_ns, plan).expect("one reload runs at a time").review_accounts();
        }
        self.lock_overflow().adopt(plan, self.now(now_ns));
    }

    /// Visits about `positions` table positions, and returns how many idle entries it dropped.
    pub(crate) fn sweep(&self, now_ns: u64, positions: usize, plan: &ActivePlan) -> u64 {
        let (mut dropped, mut left) = (0, positions);
        while left > 0 {
            let index = self.sweep_at.load(Ordering::Relaxed) % self.shards();
            let visit = left.min(SWEEP_POSITIONS_PER_LOCK);
            let mut shard = self.lock(index, now_ns, plan).expect("the plan is pinned");
            let step = sweep::sweep(&mut shard.shard, visit, shard.now, plan, None);
            dropped += step.dropped;
            left -= visit;
            if let Some(size) = step.finished {
                shard.shard.forget_ended(now_ns, plan);
                shard.expire_retired();
                shard.review_accounts();
                self.addresses.forget_hot(index);
                // A small table counts like the largest, so a round takes equally long at any load.
                left = left
                    .saturating_sub(positions_of(plan.space.cells as usize).saturating_sub(size));
                self.sweep_at.store(index + 1, Ordering::Relaxed);
            }
        }
        dropped
    }

    /// The positions that [`Self::sweep`] counts for a whole round.
    pub(crate) fn sweep_round(&self, plan: &ActivePlan) -> usize {
        self.shards() * positions_of(plan.space.cells as usize).max(SWEEP_POSITIONS_PER_LOCK)
    }

    pub(crate) fn shards(&self) -> usize {
        self.shards.len()
    }

    /// The shards that have buckets of the nonempty `parts`.
    pub(crate) fn shards_of(&self, parts: &Range<u16>) -> Range<usize> {
        let (first, end) = (usize::from(parts.start), usize::from(parts.end));
        first * self.shards() / usize::from(PARTS)..(end * self.shards()).div_ceil(PARTS.into())
    }

    /// The end of a step from `part` that stays in its shard, and has at most about `entries_max`.
    /// A step has at least one part.
    pub(crate) fn parts_end(&self, part: u16, entries_max: usize) -> u16 {
        let shard = self.shards_of(&(part..part + 1)).start;
        let end = ((shard + 1) * usize::from(PARTS)).div_ceil(self.shards());
        let entries = self.shards[shard].lock().used.entries as usize;
        let per_part = (entries * self.shards() / usize::from(PARTS)).max(1);
        let end = end.min((entries_max / per_part).max(1).saturating_add(part.into()));
        u16::try_from(end).expect("the last shard ends with the last part")
    }

    /// How many more levels fit, if each shard has `space`.
    pub(crate) fn room(&self, space: Space) -> u64 {
        self.shards.iter().map(|shard| shard.lock().used.room(space)).sum()
    }

    /// The number of entries, and the bytes of all tables and retired buckets.
    pub(crate) fn usage(&self) -> (u64, u64) {
        let retired_bytes = self.retired.iter().map(|it| it.lock().bytes as u64).sum();
        self.shards.iter().map(|shard| shard.lock()).fold(
            (0, retired_bytes),
            |(entries, bytes), shard| {
                (entries + u64::from(shard.used.entries), bytes + shard.bytes() as u64)
            },
        )
    }

    /// Adds the size of the replication state to `counts`.
    pub(crate) fn count_rows(&self, counts: &mut ShareCounts) {
        for shard in &self.shards {
            let shard = shard.lock();
            counts.hot_buckets += shard.hot_rows() as u64;
            counts.unreplicated_buckets += u64::from(shard.used.unreplicated);
            counts.rows_max += u64::from(self.rows_max);
        }
    }
}
