//! What the buckets of one shard know about the cluster, and which of them have news for it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::earmark::PlaceId;
use super::group::GroupView;
use super::sync_state::SyncState;
use crate::model::{BucketId, Members};

/// The replication state of one shard. The shard's lock guards it.
#[derive(Debug)]
pub(crate) struct ShardPeers {
    /// A change reaches the shards one after the other.
    pub(crate) group: Arc<GroupView>,
    pub(crate) sync: Arc<SyncState>,
    /// The most hot buckets, and separately the most buckets with unreplicated usage.
    pub(crate) rows_max: u16,
    /// The buckets that the next sync round visits.
    dirty: Vec<BucketId>,
    /// Whether even a sole member publishes its usage, for nodes that may return.
    pub(crate) publishes_alone: bool,
    /// The peers that may have earmarks here. The loss of any other needs no search.
    pub(crate) earmarking: Members,
    /// When the shard last dropped the hot state of idle buckets.
    pub(crate) cooled_ns: u64,
    pub(super) next_place: PlaceId,
}

impl ShardPeers {
    pub(crate) fn new(group: Arc<GroupView>, sync: Arc<SyncState>, rows_max: u16) -> Self {
        let (dirty, next_place) = (Vec::new(), PlaceId::FIRST);
        Self {
            group,
            sync,
            rows_max,
            dirty,
            publishes_alone: false,
            earmarking: Members::EMPTY,
            cooled_ns: 0,
            next_place,
        }
    }

    /// Whether local usage goes into batches. Otherwise the node counts like a standalone one.
    #[inline]
    pub(crate) fn replicates(&self) -> bool {
        self.group.size > 1 || self.publishes_alone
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

    pub(crate) fn retain(&mut self, keep: impl Fn(&BucketId) -> bool) {
        let mut dirty = Vec::new();
        self.take_dirty(&mut dirty);
        dirty.into_iter().filter(keep).for_each(|id| self.push_dirty(id));
    }

    /// Releases the memory that `hot` buckets cannot use.
    pub(crate) fn shrink_to(&mut self, hot: usize) {
        self.dirty.shrink_to(hot);
    }
}
