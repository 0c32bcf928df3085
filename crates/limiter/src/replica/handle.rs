//! The handle for replication, and its way to visit many buckets.

use arrayvec::ArrayVec;
use parking_lot::Mutex;

use super::regroup::Regrouping;
use crate::bucket::SyncState;
use crate::history::SharedHistory;
use crate::model::BucketId;
use crate::reactions::Reactions;
use crate::state::{LimiterState, PinnedPlan};
use crate::store::{Filling, LockedShard, Visit};

/// The buckets that replication prefetches together, and visits under one lock at most.
const VISIT_MAX: usize = 32;

/// Replicates the buckets of a member. See [`crate::Limiter::replica`].
///
/// A reload waits for this handle, so keep it only for one step.
#[derive(Debug)]
pub struct Replica<'l> {
    pub(super) plan: PinnedPlan<'l>,
    pub(super) sync: &'l SyncState,
    pub(super) reactions: &'l Reactions,
    pub(super) history: &'l SharedHistory,
    pub(super) regrouping: &'l Mutex<Regrouping>,
    /// See [`LimiterState::has_short_path`].
    pub(super) has_short_path: bool,
    pub(super) filling: Filling,
}

impl<'l> Replica<'l> {
    pub(crate) fn new(
        state: &'l LimiterState,
        sync: &'l SyncState,
        regrouping: &'l Mutex<Regrouping>,
    ) -> Self {
        let has_short_path = state.has_short_path();
        Self {
            reactions: &state.reactions,
            plan: state.pin(),
            sync,
            history: &state.history,
            regrouping,
            has_short_path,
            filling: Filling::Rationed,
        }
    }

    /// Calls `act` for each of `items` in order, with the shard of its bucket. A sync round lists
    /// its deltas by shard, so neighbours usually share a lock.
    #[inline]
    pub(super) fn visit<T>(
        &self,
        now_ns: u64,
        items: &[T],
        id: impl Fn(&T) -> BucketId,
        act: impl FnMut(&mut LockedShard<'_>, &T),
    ) {
        self.visit_for(Visit::Buckets, now_ns, items, id, act);
    }

    /// Like [`Self::visit`], and prefetches only what this kind of `visit` needs.
    #[inline]
    pub(super) fn visit_for<T>(
        &self,
        visit: Visit,
        now_ns: u64,
        items: &[T],
        id: impl Fn(&T) -> BucketId,
        mut act: impl FnMut(&mut LockedShard<'_>, &T),
    ) {
        let store = self.plan.store;
        for chunk in items.chunks(VISIT_MAX) {
            let (mut runs, mut rest) = (ArrayVec::<_, VISIT_MAX>::new(), chunk);
            while let Some((first, others)) = rest.split_first() {
                let index = store.shard_of(id(first).hash);
                let same = others.iter().take_while(|it| store.shard_of(id(it).hash) == index);
                let (run, after) = rest.split_at(1 + same.count());
                store.prefetch(index, run.iter().map(|it| id(it).hash), visit);
                runs.push((index, run));
                rest = after;
            }
            for &(index, run) in &runs {
                let mut shard = self.plan.lock_at(now_ns, index);
                shard.filling = self.filling;
                if shard.has_mostly_hot_rows() {
                    run.iter().for_each(|item| shard.prefetch_record(id(item).hash));
                }
                run.iter().for_each(|item| act(&mut shard, item));
            }
        }
    }
}
