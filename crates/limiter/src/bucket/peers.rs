//! What the buckets of one shard know about the cluster, and which of them have news for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::group::GroupView;
use super::sync_state::SyncState;
use crate::model::BucketId;

/// The most differing buckets that a shard remembers. Any others show their difference again with
/// their next delta.
const DIFFERING_MAX: usize = 64;

/// The replication state of one shard. The shard's lock guards it.
#[derive(Debug)]
pub(crate) struct ShardPeers {
    /// The same in every shard. It changes while all shards are locked.
    pub(crate) group: Arc<GroupView>,
    pub(crate) sync: Arc<SyncState>,
    /// The most hot buckets, and separately the most buckets with unreplicated usage.
    pub(crate) rows_max: u16,
    /// The buckets that the next sync round visits.
    dirty: Vec<BucketId>,
    /// Buckets for which a peer's delta showed another level.
    pub(crate) differing: Vec<BucketId>,
    /// When the shard last dropped the hot state of idle buckets.
    pub(crate) cooled_ns: u64,
}

impl ShardPeers {
    pub(crate) fn new(group: Arc<GroupView>, sync: Arc<SyncState>, rows_max: u16) -> Self {
        Self { group, sync, rows_max, dirty: Vec::new(), differing: Vec::new(), cooled_ns: 0 }
    }

    #[inline]
    pub(super) fn push_dirty(&mut self, id: BucketId) {
        if self.dirty.is_empty() {
            self.sync.dirty_shards.fetch_add(1, Ordering::Relaxed);
        }
        self.dirty.push(id);
    }

    /// The address at which the next dirty bucket will be stored, for prefetching.
    pub(crate) fn dirty_end(&self) -> usize {
        self.dirty.as_ptr_range().end.addr()
    }

    /// Moves the dirty buckets to `out`.
    pub(crate) fn take_dirty(&mut self, out: &mut Vec<BucketId>) {
        if !self.dirty.is_empty() {
            self.sync.dirty_shards.fetch_sub(1, Ordering::Relaxed);
            out.append(&mut self.dirty);
        }
    }

    pub(super) fn push_differing(&mut self, id: BucketId) {
        if self.differing.len() < DIFFERING_MAX && !self.differing.contains(&id) {
            self.differing.push(id);
            self.sync.has_differing.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&BucketId) -> bool) {
        self.differing.retain(&keep);
        let mut dirty = Vec::new();
        self.take_dirty(&mut dirty);
        dirty.into_iter().filter(keep).for_each(|id| self.push_dirty(id));
    }

    /// Releases the memory that `hot` buckets cannot use.
    pub(crate) fn shrink_to(&mut self, hot: usize) {
        self.dirty.shrink_to(hot);
    }
}
