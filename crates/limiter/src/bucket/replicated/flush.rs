//! When a bucket publishes: in the next sync round, or in an early flush.

use super::level::ReplicatedBucket;
use crate::bucket::hot::HotFlags;

impl ReplicatedBucket<'_> {
    /// Makes the next sync round visit this hot bucket.
    #[inline]
    pub(crate) fn mark_dirty(&mut self) {
        if self.usage.hot.as_mut().is_some_and(|hot| !hot.flags.replace(HotFlags::IN_ROUND, true)) {
            self.peers.push_dirty(self.id);
        }
    }

    /// Requests an early flush of this hot bucket. The keys of a flood must not evade the flow
    /// control of the sync round that way.
    pub(crate) fn flush_early(&mut self) {
        if self.conditions().is_congested() && self.is_new_key() {
            self.mark_dirty();
        } else {
            self.queue_early();
        }
    }

    /// Requests an early flush for which a deferred check waits.
    pub(super) fn flush_awaited(&mut self) {
        self.queue_early();
        self.peers.sync.flushes.await_early();
    }

    /// Whether all usage of the key is unpublished, and nothing shows that it keeps coming. A key
    /// that does would use up its share before a slow round arrives.
    #[cold]
    fn is_new_key(&self) -> bool {
        let Some(hot) = &self.usage.hot else { return false };
        let used = self.parameters.full() - self.level();
        let refilled = self.parameters.signed_ticks(hot.unpublished) - used;
        let is_recent = (0..self.parameters.ticks(1)).contains(&refilled);
        let was_denied_more =
            hot.unpublished > 0 && hot.claimable() > hot.unpublished.unsigned_abs();
        hot.own_demand == 0 && is_recent && !was_denied_more
    }

    /// While a delta is open, the request waits for the acknowledgement, unless an earmark has
    /// changed.
    fn queue_early(&mut self) {
        let Some(hot) = &mut self.usage.hot else { return };
        if hot.open_deltas > 0 && !hot.needs_publishing() {
            hot.postpone_flush();
        } else if !hot.flags.replace(HotFlags::IN_EARLY, true) {
            self.peers.sync.flushes.queue_early(self.id);
        }
    }
}
