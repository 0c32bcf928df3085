//! The handle for replication, and its way to visit many buckets.

use parking_lot::Mutex;

use super::regroup::Regrouping;
use crate::bucket::SyncState;
use crate::history::SharedHistory;
use crate::model::BucketId;
use crate::state::PinnedPlan;
use crate::store::LockedShard;

/// The buckets that replication prefetches together, and visits under one lock at most.
const VISIT_MAX: usize = 32;

/// Replicates the buckets of a member. See [`crate::Limiter::replica`].
///
/// A reload waits for this handle, so keep it only for one step.
#[derive(Debug)]
pub struct Replica<'l> {
    pub(super) plan: PinnedPlan<'l>,
    pub(super) sync: &'l SyncState,
    pub(super) history: &'l SharedHistory,
    pub(super) regrouping: &'l Mutex<Regrouping>,
}

impl<'l> Replica<'l> {
    pub(crate) fn new(
        plan: PinnedPlan<'l>,
        sync: &'l SyncState,
        history: &'l SharedHistory,
        regrouping: &'l Mutex<Regrouping>,
    ) -> Self {
        Self { plan, sync, history, regrouping }
    }

    /// Calls `act` for each of `items` in order, with the shard of its bucket. A sync round lists
    /// its deltas by shard, so neighbours usually share a lock.
    #[inline]
    pub(super) fn visit<T>(
        &self,
        now_ns: u64,
        items: &[T],
        id: impl Fn(&T) -> BucketId,
        mut act: impl FnMut(&mut LockedShard<'_>, &T),
    ) {
        let store = self.plan.store;
        for chunk in items.chunks(VISIT_MAX) {
            chunk.iter().for_each(|item| store.prefetch(id(item).hash));
            for run in
                chunk.chunk_by(|a, b| store.shard_of(id(a).hash) == store.shard_of(id(b).hash))
            {
                let mut shard = self.plan.lock(now_ns, id(&run[0]).hash);
                run.iter().for_each(|item| shard.prefetch_record(id(item).hash));
                run.iter().for_each(|item| act(&mut shard, item));
            }
        }
    }
}
