//! Takes a change of the group to the shards, a few at a time.
//!
//! A change visits every hot bucket and all unreplicated usage, which takes about a second for a
//! million keys. No check and no peer can wait that long. So the shards take turns. No usage is lost
//! or repeated by that, because a change only moves usage between the two numbers of a bucket.
//!
//! A larger quota can wait for a shard's turn. A smaller one applies to all shards at once, because
//! the lost peers no longer hold this node's shares back.

use std::collections::VecDeque;
use std::sync::Arc;

use super::handle::Replica;
use super::partition::{GroupChange, LostUsage};
use crate::bucket::GroupView;
use crate::model::{BucketId, Loss, View};

/// A step ends with the shard in which it passes this many buckets: about a millisecond of work.
const STEP_BUCKETS: usize = 1_024;

/// The changes that some shards have yet to get.
#[derive(Debug, Default)]
pub(crate) struct Regrouping {
    /// Oldest first. Each new change runs a step, so there are never more changes than shards.
    pending: VecDeque<PendingChange>,
    /// The shards take turns in a circle, and each gets all pending changes at once. One round
    /// thus completes a change, however many follow it.
    next_shard: usize,
}

impl Regrouping {
    pub(crate) fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }
}

#[derive(Debug)]
struct PendingChange {
    group: Arc<GroupView>,
    change: GroupChange,
    shards_left: usize,
}

/// Each change runs one step at once, which is enough unless many buckets are in use. Call
/// [`Replica::regroup`] for as long as [`crate::Limiter::is_regrouping`] holds.
impl Replica<'_> {
    /// Handles the loss of peers.
    ///
    /// Existing unreplicated usage first drains at the old group's rate. Usage that the lost peers
    /// may lack then moves out of the common level, and the partition quota shrinks.
    pub fn lose(&self, now_ns: u64, loss: &Loss<'_>) {
        let pending = self.regrouping.lock().pending.back().map(|it| Arc::clone(&it.group));
        let old =
            pending.unwrap_or_else(|| Arc::clone(&self.plan.lock_at(now_ns, 0).peers().group));
        let since_ns = now_ns.saturating_sub(loss.age_ns_max);
        let was_reset = |id: &BucketId| self.reactions.resets.has_any_after(id.hash, since_ns);
        let lost = LostUsage::new(loss, old, self.plan.store, was_reset);
        self.change(now_ns, loss.view, GroupChange::Loss(lost));
    }

    /// Marks returning peers as reachable, and republishes the local demand that they missed. Once
    /// no member is missing, unreplicated usage merges into the common level.
    pub fn regain(&self, now_ns: u64, view: &View) {
        self.change(now_ns, view, GroupChange::Return);
    }

    /// Switches to a view that lacks some members, or has new ones that are not reachable yet.
    pub fn resize(&self, now_ns: u64, view: &View) {
        self.change(now_ns, view, GroupChange::Resize);
    }

    /// Takes the pending changes to the next shards.
    pub fn regroup(&self, now_ns: u64) {
        let Regrouping { pending, next_shard } = &mut *self.regrouping.lock();
        let mut buckets = 0;
        while !pending.is_empty() && buckets < STEP_BUCKETS {
            let mut shard = self.plan.lock_at(now_ns, *next_shard);
            shard.drain();
            for PendingChange { group, change, shards_left } in pending.iter_mut() {
                buckets += change.apply(&mut shard, *next_shard, group);
                *shards_left -= 1;
            }
            drop(shard);
            pending.retain(|it| it.shards_left > 0);
            *next_shard = (*next_shard + 1) % self.plan.store.shards();
        }
    }

    fn change(&self, now_ns: u64, view: &View, change: GroupChange) {
        debug_assert!(
            view.reachable.contains(view.me)
                && view
                    .reachable
                    .minus(view.members.iter().map(|it| it.index).collect())
                    .is_empty(),
            "a group consists of this node and other members: {view:?}"
        );
        let group = Arc::new(GroupView::new(view.clone()));
        let shards_left = self.plan.store.shards();
        let may_shrink = !group.is_whole() && !matches!(change, GroupChange::Return);
        let pending = PendingChange { group: Arc::clone(&group), change, shards_left };
        self.regrouping.lock().pending.push_back(pending);
        self.regroup(now_ns);
        if may_shrink && self.regrouping.lock().is_pending() {
            for mut shard in self.plan.lock_each(now_ns) {
                shard.peers().group = Arc::clone(&group);
            }
        }
    }
}
