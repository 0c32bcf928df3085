//! Gives a history to stored usage that has none: that of a journal of format 1, or of a standalone
//! predecessor.
//!
//! Such usage becomes the one dropped batch of a new origin. It thus forks with all other usage,
//! and the larger value of each bucket stays.
//!
//! A cluster that has run since before the node stopped knows better: it has that usage, and the
//! resets that followed. Its snapshot then replaces the node's buckets.

use limiter::internals::{
    BatchPlace, ChunkScope, MergeBase, PARTS, SnapshotEntry, VersionVector, segment_end,
};

use crate::config::Restored;
use crate::context::NodeContext;
use crate::link::membership::Membership;

/// The buckets that are read in one step.
const STEP_BUCKETS: usize = 2_048;

#[derive(Debug, Default)]
pub(crate) struct StoredUsage {
    /// `None` once every member has the usage, or if there was none.
    offer: Option<StoredOffer>,
    /// Whether the limiter has usage that its history does not know of yet.
    is_unversioned: bool,
}

#[derive(Debug)]
struct StoredOffer {
    saved_ns: u64,
    is_unshared: bool,
}

impl StoredUsage {
    pub(crate) fn restore(&mut self, cx: &NodeContext, restored: Restored) {
        self.offer = restored.age_ns.map(|age_ns| StoredOffer {
            saved_ns: cx.now_ns.saturating_sub(age_ns),
            is_unshared: restored.is_unshared,
        });
        let has_history = !cx.limiter.replica().vector().0.is_empty();
        self.is_unversioned = self.offer.is_some() && !has_history && has_published_usage(cx);
    }

    pub(crate) fn has_offer(&self) -> bool {
        self.offer.is_some()
    }

    /// Enters usage without a history into it, unless a snapshot is about to replace that usage.
    /// Call this before the first report, and before forming a cluster.
    pub(crate) fn version(&mut self, cx: &NodeContext, members: &Membership) {
        if self.is_unversioned && !self.is_outdated(members) {
            self.is_unversioned = false;
            add_dropped_batch(cx);
        }
    }

    /// Returns the base that a starting node's snapshot must have, if it is to replace the usage.
    pub(crate) fn snapshot_base(&self) -> Option<MergeBase> {
        self.is_unversioned.then_some(MergeBase::Theirs)
    }

    /// Records that the node has joined. A cluster that is older than its usage needs no offer.
    pub(crate) fn handle_join(&mut self, members: &Membership) {
        self.is_unversioned = false;
        if self.is_outdated(members) {
            self.offer = None;
        }
    }

    /// Ends the offer once every member has the usage.
    pub(crate) fn poll(&mut self, members: &Membership) {
        // A whole cluster of one may still meet nodes that it did not expect.
        if members.reaches_all() && members.size() > 1 {
            self.offer = None;
        }
    }

    /// Returns whether a linked peer's cluster has run since before the usage was stored, and has it.
    fn is_outdated(&self, members: &Membership) -> bool {
        let Some(offer) = &self.offer else { return false };
        let mut formed = members.links().filter_map(|(_, link)| link.greeting.formed_ns);
        !offer.is_unshared && formed.any(|formed_ns| formed_ns < offer.saved_ns)
    }
}

/// Returns whether the buckets have usage other than that of the checks which this node has answered
/// during its handover. Those checks will enter the history as ordinary batches.
fn has_published_usage(cx: &NodeContext) -> bool {
    let replica = cx.limiter.replica();
    let is_used = |entry: &SnapshotEntry| entry.missing.saturating_add(entry.unreplicated) > 0;
    let mut first = 0;
    while first < PARTS {
        let step = (first..PARTS, STEP_BUCKETS);
        let chunk = replica.read_chunk(cx.now_ns, step, &VersionVector::default(), ChunkScope::All);
        if chunk.remembers_usage() || chunk.states.iter().any(is_used) {
            return true;
        }
        first = chunk.parts.end;
    }
    false
}

/// Records that the buckets have gained usage that no row describes.
fn add_dropped_batch(cx: &NodeContext) {
    let (replica, origin) = (cx.limiter.replica(), !cx.incarnation);
    let previous = replica.version(origin).seen;
    let positions = previous..segment_end(previous + 1);
    replica.record(cx.now_ns, &BatchPlace { origin, previous, positions }, &[]);
    replica.drop_tail(|other, version| if other == origin { version.seen } else { 0 });
}
