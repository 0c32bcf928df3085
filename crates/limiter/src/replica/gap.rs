//! Keeps a node that has dropped usage from claiming to be complete. See [`Gap`].

use super::handle::Replica;
use crate::model::{BucketId, Freshness, Gap, OpenGap, VersionVector};
use crate::store::Filling;

impl Replica<'_> {
    /// Returns whether this node lacks usage that may still count, because some node had no room.
    pub fn has_gap(&self, now_ns: u64) -> bool {
        self.is_gap_in(now_ns, &self.own_gaps(now_ns))
    }

    /// Like [`Self::has_gap`], without the usage that limits have evicted.
    pub fn has_lost_usage(&self, now_ns: u64) -> bool {
        self.gaps_in(now_ns, &self.own_gaps(now_ns)).into_iter().any(Gap::is_fault)
    }

    /// Like [`Self::has_gap`], for a state with `vector`.
    pub fn is_gap_in(&self, now_ns: u64, vector: &VersionVector) -> bool {
        !self.gaps_in(now_ns, vector).is_empty()
    }

    /// Records that this node has taken a snapshot of a state with `vector`.
    pub fn inherit_gap(&self, now_ns: u64, vector: &VersionVector) {
        for OpenGap { gap, end_ns, .. } in vector.gaps(self.plan.store.now(now_ns).unix_ns) {
            self.history.with(|history| history.add_gap(gap, now_ns, end_ns));
        }
    }

    /// Records that a member serves checks without the limits that it `lacks`. That gets the rule's number and name.
    pub fn note_lacking_member(&self, now_ns: u64, lacks: impl Fn(u16, &str) -> bool) {
        let unix_ns = self.plan.store.now(now_ns).unix_ns;
        for rule in self.plan.rules() {
            if lacks(rule.rule_number, rule.name()) && rule.has_calendar() && !rule.is_per_node() {
                rule.coverage().note_loss(unix_ns);
            }
        }
    }

    /// Returns a number that grows whenever this node drops usage of an enforced limit.
    pub fn gap_changes(&self, now_ns: u64) -> u64 {
        self.record_drops(now_ns);
        self.reactions.gaps.changes()
    }

    /// Records that this node has merged all usage of a peer with the gaps `theirs`, in a merge that
    /// began at `since_ns`. Of each gap that has not grown since, only what the peer lacks too remains.
    pub fn close_gaps(&self, now_ns: u64, since_ns: u64, theirs: &VersionVector) {
        let unix_ns = self.plan.store.now(now_ns).unix_ns;
        for own in self.own_gaps(now_ns).gaps(unix_ns) {
            if own.grown_ns > since_ns || theirs.gaps(unix_ns).any(|it| it.gap.covers(own.gap)) {
                continue;
            }
            self.disown(own.gap.to_origin());
            for rest in theirs.gaps(unix_ns).filter(|it| own.gap.covers(it.gap)) {
                self.history.with(|history| history.add_gap(rest.gap, now_ns, rest.end_ns));
            }
        }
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

    /// Brings the gaps in the history up to date.
    pub(super) fn record_drops(&self, now_ns: u64) {
        self.reactions.gaps.record(self.history, &self.plan, self.plan.store.now(now_ns));
    }

    /// The present gaps of a state with `vector`.
    pub(super) fn gaps_in(&self, now_ns: u64, vector: &VersionVector) -> Vec<Gap> {
        vector.gaps(self.plan.store.now(now_ns).unix_ns).map(|it| it.gap).collect()
    }

    /// Whether the bucket `id` lies in one of `gaps`.
    pub(super) fn is_in_gap(&self, gaps: &[Gap], id: BucketId) -> bool {
        match self.plan.rule(id.rule_number) {
            Some(rule) => rule.is_in_gap(gaps, id.hash),
            None => gaps.contains(&Gap::Anywhere),
        }
    }

    fn own_gaps(&self, now_ns: u64) -> VersionVector {
        self.record_drops(now_ns);
        self.history.with(|history| history.origins.gaps())
    }
}
