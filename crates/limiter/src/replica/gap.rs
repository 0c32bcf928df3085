//! Keeps a node that has dropped usage from claiming to be complete. See [`GAP_ORIGIN`].

use super::handle::Replica;
use crate::model::{Freshness, GAP_ORIGIN, VersionVector};
use crate::store::Filling;

impl Replica<'_> {
    /// Returns whether this node lacks usage that may still count, because some node had no room.
    pub fn has_gap(&self, now_ns: u64) -> bool {
        self.extend_gap(now_ns, 0) > self.plan.store.now(now_ns).unix_ns
    }

    /// Returns the same for a state with `vector`.
    pub fn is_gap_in(&self, now_ns: u64, vector: &VersionVector) -> bool {
        vector.of(GAP_ORIGIN).gap_end_ns() > self.plan.store.now(now_ns).unix_ns
    }

    /// Records that this node has taken a snapshot of a state with `vector`.
    pub fn inherit_gap(&self, now_ns: u64, vector: &VersionVector) {
        self.extend_gap(now_ns, vector.of(GAP_ORIGIN).gap_end_ns());
    }

    /// Returns a number that grows whenever this node drops usage of an enforced limit.
    pub fn gap_changes(&self, now_ns: u64) -> u64 {
        self.extend_gap(now_ns, 0);
        self.reactions.gaps.changes()
    }

    /// Records that this node has merged all usage of a complete peer.
    pub fn close_gap(&self) {
        self.disown(GAP_ORIGIN);
    }

    /// Returns whether a snapshot should be [loaded whole](Self::loading_whole). Full nodes have
    /// kept different keys of a flood, so the sum of two states would fill the margin.
    pub fn awaits_first_state(&self) -> bool {
        // Some batches may have overtaken the snapshot.
        let (store, space) = (self.plan.store, self.plan.space);
        let is_nearly_empty =
            || store.room(space) >= store.shards() as u64 * u64::from(space.entries) / 64 * 63;
        self.sync.conditions.freshness().0 == Freshness::Starting && is_nearly_empty()
    }

    /// Lets merges fill the store, even beyond a limit's part of it.
    #[must_use]
    pub fn loading_whole(self) -> Self {
        Self { filling: Filling::Load, ..self }
    }

    pub(super) fn extend_gap(&self, now_ns: u64, end_ns: u64) -> u64 {
        self.reactions.gaps.extend(self.history, &self.plan, now_ns, end_ns)
    }
}
