//! Whether the shard has room for more state of a replicated bucket.

use super::level::ReplicatedBucket;
use crate::algorithm::Count;
use crate::bucket::footprint::{Footprint, Headroom, RowKind};
use crate::bucket::hot::HotState;
use crate::bucket::unreplicated::Unreplicated;

impl ReplicatedBucket<'_> {
    /// Makes the bucket hot. Returns `None` if the shard has too many hot buckets.
    #[inline]
    pub(crate) fn heat(&mut self) -> Option<&mut HotState> {
        if self.usage.hot.is_none() && self.can_be_hot() {
            self.usage.hot = Some(HotState::new(self.now.ns));
        }
        self.usage.hot.as_mut()
    }

    /// Whether the shard has room for the replication state that new local usage needs.
    #[inline]
    pub(crate) fn can_be_hot(&self) -> bool {
        self.usage.hot.is_some() || {
            let (taken, free) = self.hot_rows();
            // A key with usage sees twice the free rows, so a flood of new keys leaves it some.
            self.gets_row(RowKind::Hot, taken, if self.is_new() { free } else { 2 * free })
        }
    }

    /// Whether a light key passes even without that room, and without a delta.
    pub(crate) fn may_outrun_peers(&self) -> bool {
        self.parameters.leeway.overdraft > 0 && self.conditions().is_congested()
    }

    /// The hot rows that the shard's other buckets have, and those that are free.
    pub(super) fn hot_rows(&self) -> (usize, usize) {
        let others = self.headroom.others();
        (self.peers.hot_rows(others), self.peers.free_rows(others, *self.headroom.space))
    }

    pub(super) fn is_new(&self) -> bool {
        self.usage.spent.is_nothing() && self.usage.unreplicated.is_none()
    }

    fn gets_row(&self, kind: RowKind, taken: usize, free: usize) -> bool {
        match self.headroom.rationing {
            Some(it) => {
                taken < self.peers.rows_max.into() && it.grants_row(self.id, kind, taken, free)
            }
            None => free > 0,
        }
    }

    fn can_be_unreplicated(&self) -> bool {
        let taken = self.headroom.others().unreplicated;
        let free = self.peers.rows_max.saturating_sub(taken);
        self.usage.unreplicated.is_some()
            || self.gets_row(RowKind::Unreplicated, taken.into(), free.into())
    }

    /// The additional memory that `units` more of unreplicated usage would take.
    pub(crate) fn unreplicated_growth(&self, units: u64) -> Footprint {
        let Some(counter) = self.parameters.counter() else { return Footprint::NONE };
        let count = self.unreplicated_count();
        let fixed = if count.is_none() { size_of::<Count>() } else { 0 };
        Footprint::heap(counter.bytes_to_grow(count, units).saturating_add(fixed))
    }

    pub(super) fn unreplicated_with_room(&mut self, ticks: i128) -> Option<&mut Unreplicated> {
        let units = self.parameters.within(ticks, self.missing_max(), self.unreplicated_ticks());
        let entry = self.usage.growth(self.parameters, 0);
        let has_room =
            units <= 0 || self.has_room(entry + self.unreplicated_growth(units.unsigned_abs()));
        if !has_room || !self.can_be_unreplicated() {
            return None;
        }
        Some(
            self.usage.unreplicated.get_or_insert_with(|| Box::new(Unreplicated::new(self.now.ns))),
        )
    }

    pub(crate) fn has_room(&self, growth: Footprint) -> bool {
        growth == Footprint::NONE || {
            let Headroom { space, used, rationing, .. } = self.headroom;
            let after = self.headroom.others() + self.usage.footprint() + growth;
            after.fits(*space) && rationing.is_none_or(|it| it.grants(self.id, *used, after))
        }
    }
}
