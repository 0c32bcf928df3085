//! Reads and changes the level of a replicated bucket, whichever node's usage it is.

use crate::algorithm::{Algorithm, Count, Counter, Now, TokenBucket};
use crate::bucket::footprint::{Footprint, Headroom, RowKind};
use crate::bucket::group::GroupView;
use crate::bucket::hot::{HotFlags, HotState};
use crate::bucket::parameters::Parameters;
use crate::bucket::peers::ShardPeers;
use crate::bucket::record::BucketUsage;
use crate::bucket::share::Share;
use crate::bucket::spent::Spent;
use crate::bucket::sync_state::SyncEvent;
use crate::bucket::ticks::saturated;
use crate::bucket::unreplicated::{Deduction, Unreplicated};
use crate::model::{BucketId, BucketState, When};

/// A member's bucket at one moment, under the lock of its shard.
pub(crate) struct ReplicatedBucket<'a> {
    pub(crate) id: BucketId,
    pub(crate) parameters: &'a Parameters,
    pub(crate) usage: &'a mut BucketUsage,
    pub(crate) peers: &'a mut ShardPeers,
    pub(crate) headroom: Headroom<'a>,
    pub(crate) now: Now,
}

/// What became of some usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Charged {
    Whole,
    /// The bucket reached its maximum debt.
    Clipped,
    /// The shard had no room for it.
    Dropped,
}

impl ReplicatedBucket<'_> {
    /// The ticks by which the common level is below full.
    #[inline]
    pub(crate) fn missing(&self) -> u64 {
        self.usage.spent.missing(self.parameters, self.now)
    }

    /// The common level in ticks, which is negative in debt.
    #[inline]
    pub(crate) fn common_level(&self) -> i128 {
        self.parameters.full() - i128::from(self.missing())
    }

    /// The level including unreplicated usage. All nodes of a group should agree on it.
    #[inline]
    pub(crate) fn level(&self) -> i128 {
        self.common_level() - i128::from(self.unreplicated_ticks())
    }

    pub(crate) fn unreplicated_ticks(&self) -> i64 {
        self.usage.unreplicated.as_ref().map_or(0, |it| it.ticks)
    }

    pub(crate) fn unreplicated_count(&self) -> Option<&Count> {
        self.usage.unreplicated.as_ref()?.count()
    }

    /// The local units that no delta has yet.
    pub(crate) fn unpublished(&self) -> i64 {
        self.usage.hot.as_ref().map_or(0, |hot| hot.unpublished)
    }

    pub(crate) fn unpublished_ticks(&self) -> i128 {
        self.parameters.signed_ticks(self.unpublished())
    }

    pub(crate) fn unpublished_times(&self) -> &[(When, i64)] {
        self.usage.hot.as_ref().map_or(&[], HotState::unpublished_times)
    }

    /// The time to which usage of this moment belongs.
    #[inline]
    pub(crate) fn when(&self) -> When {
        self.parameters
            .counter()
            .map_or(When::Untimed, |it| it.when(self.usage.spent.count(), self.now))
    }

    /// Whether usage of the time `when` can still count on some node.
    pub(crate) fn still_counts(&self, when: When) -> bool {
        self.parameters
            .counter()
            .is_none_or(|it| it.counts(self.usage.spent.count(), when, self.now))
    }

    /// This node's share for a request.
    #[inline]
    pub(crate) fn share(&self) -> Share {
        if self.peers.sync.is_alive(self.now.ns) {
            self.share_in_group()
        } else {
            self.share_alone()
        }
    }

    pub(super) fn share_in_group(&self) -> Share {
        if self.peers.group.is_whole() && self.usage.unreplicated.is_none() {
            // With these facts, the compiler removes the arithmetic of partitions.
            return self.share_of(&self.peers.group, self.common_level(), Deduction::default());
        }
        self.share_of(&self.peers.group, self.common_level(), self.deduction())
    }

    /// While the sync thread is stalled, the node decides as if a partition had isolated it.
    #[cold]
    fn share_alone(&self) -> Share {
        let (unpublished, deduction) = (self.unpublished_ticks(), self.deduction());
        let deduction = Deduction { ticks: deduction.ticks + unpublished, ..deduction };
        let group = GroupView::new(self.peers.group.view.alone());
        self.share_of(&group, self.common_level() + unpublished, deduction)
    }

    #[inline(always)]
    fn share_of(&self, group: &GroupView, level: i128, deduction: Deduction) -> Share {
        let (hot, sync) = (self.usage.hot.as_ref(), &self.peers.sync);
        Share::new(self.parameters, self.id.hash, (level, deduction), hot, group, sync)
    }

    fn deduction(&self) -> Deduction {
        self.usage.unreplicated.as_deref().map_or_else(Deduction::default, Unreplicated::deduction)
    }

    /// Describes the bucket for diagnostics.
    pub(crate) fn state(&self) -> BucketState {
        let (parameters, share, cold) = (self.parameters, self.share(), HotState::new(0));
        let hot = self.usage.hot.as_ref().unwrap_or(&cold);
        BucketState {
            per_unit: parameters.per_unit(),
            level: self.level(),
            unreplicated: self.unreplicated_ticks(),
            unpublished: hot.unpublished,
            in_flight: hot.in_flight,
            returned: hot.returned(),
            earmarked: hot.earmarked(),
            flying: hot.unseen(),
            open_batches: hot.open_deltas,
            allowance: share.allowance_units(parameters),
            part: share.capacity_units(parameters),
            remaining: share.remaining(parameters),
            demand: parameters.scale.units(hot.own_demand),
            demand_of_peers: parameters.scale.units(hot.peer_demand),
            has_entry: !self.usage.spent.is_nothing(),
        }
    }

    /// Counts `ticks` of usage, or a refund if they are negative. They go into the common level, or
    /// into the unreplicated usage while members are missing.
    #[inline]
    pub(crate) fn charge(&mut self, ticks: i128, when: When) -> Charged {
        if self.peers.group.is_whole() {
            self.lower(ticks, when)
        } else {
            self.charge_in_partition(ticks, when)
        }
    }

    /// Like [`Self::charge`], and counts it if a peer's usage does not fit.
    #[inline]
    pub(crate) fn charge_remote(&mut self, ticks: i128, when: When) {
        match self.charge(ticks, when) {
            Charged::Whole => {}
            Charged::Clipped => self.peers.sync.count(SyncEvent::Clipped),
            Charged::Dropped => self.note_dropped(),
        }
    }

    /// Notes that a peer's usage has found no room.
    #[cold]
    pub(super) fn note_dropped(&self) {
        self.peers.sync.count(SyncEvent::Dropped);
        self.peers.sync.note_gap(self.id, self.parameters, self.now);
    }

    #[cold]
    fn charge_in_partition(&mut self, ticks: i128, when: When) -> Charged {
        let (parameters, now, missing_max) = (self.parameters, self.now, self.missing_max());
        if ticks < 0 && parameters.counter().is_some_and(|it| self.is_common_slot(it, when)) {
            return self.lower(ticks, when);
        }
        let least = -saturated(self.missing().into());
        let Some(unreplicated) = self.unreplicated_with_room(ticks) else {
            // In the common level the usage weighs only n/N on this group, but it is not lost.
            self.peers.sync.count(SyncEvent::Untracked);
            return self.lower(ticks, when);
        };
        let Some(counter) = parameters.counter() else {
            // A refund fills the level and no more, as it does in a whole cluster.
            unreplicated.ticks = unreplicated.ticks.max(least);
            let is_clipped = unreplicated.add(ticks, missing_max);
            unreplicated.ticks = unreplicated.ticks.max(least);
            unreplicated.set_relief(unreplicated.relief());
            return if is_clipped { Charged::Clipped } else { Charged::Whole };
        };
        let units = parameters.within(ticks, missing_max, unreplicated.ticks);
        let added = unreplicated.change_count(counter, now, |it| counter.add(it, when, units, now));
        match parameters.signed_ticks(units - added) {
            0 if parameters.signed_ticks(units) < ticks => Charged::Clipped,
            0 => Charged::Whole,
            // The rest of a refund is for usage that all members have.
            rest => self.lower(rest, when),
        }
    }

    /// Whether the slot that was taken at `when` is one that all members have. If its release freed
    /// a newer slot instead, that call would lose its slot before the end of its lease.
    pub(super) fn is_common_slot(&self, counter: &Counter, when: When) -> bool {
        let When::At { ns } = when else { return false };
        let distance_ns = |count| {
            counter.nearest_slot_ns(count, when, self.now).map_or(u64::MAX, |it| it.abs_diff(ns))
        };
        counter.has_slots()
            && distance_ns(self.usage.spent.count()) < distance_ns(self.unreplicated_count())
    }

    /// Makes the common log count a slot for each of the ascending `times`, and none that is older.
    pub(crate) fn cover_slots(&mut self, times: &[When]) {
        let (parameters, now) = (self.parameters, self.now);
        let Some(counter) = parameters.counter().filter(|it| it.has_slots()) else { return };
        let mut count = counter.fresh(now);
        for when in times.iter().filter(|when| counter.counts(None, **when, now)) {
            counter.add(&mut count, *when, 1, now);
        }
        let lacking = counter.missing(Some(&count), now).saturating_sub(self.missing());
        if self.has_room(self.usage.growth(parameters, lacking)) {
            self.usage.spent =
                Spent::Count(count).larger(self.usage.spent.clone(), parameters, now);
        }
    }

    /// Pairs each of the `held` times with the nearest slot of the common log, within
    /// `distance_ns_max`. Returns the slots and the times that are left, oldest first.
    pub(crate) fn unpaired_slots(
        &self,
        held: &[When],
        distance_ns_max: u64,
    ) -> (Vec<u64>, Vec<When>) {
        let Some(Count::Log(log)) = self.usage.spent.count() else { return Default::default() };
        let (mut slots, mut held): (Vec<_>, _) =
            (log.newest(self.missing()).collect(), held.to_vec());
        held.retain(|when| {
            let When::At { ns } = *when else { return false };
            let later = slots.partition_point(|at_ns| *at_ns <= ns);
            let near = later.saturating_sub(1)..slots.len().min(later + 1);
            let nearest = near.map(|at| (slots[at].abs_diff(ns), at)).min();
            let paired = nearest.filter(|(distance_ns, _)| *distance_ns <= distance_ns_max);
            // A slot that has taken the place of this one may outlast it.
            let is_recent = self.still_counts(When::At { ns: ns + 2 * distance_ns_max });
            paired.map(|(_, at)| slots.remove(at)).is_none() && is_recent
        });
        (slots, held)
    }

    /// Lowers the common level by `ticks`, or raises it if they are negative. It stays between full
    /// and the maximum debt.
    #[inline(always)]
    pub(crate) fn lower(&mut self, ticks: i128, when: When) -> Charged {
        let level = match &self.parameters.algorithm {
            Algorithm::Level(level) => level,
            Algorithm::Count(counter) => return self.lower_count(counter, ticks, when),
        };
        let missing = self.usage.spent.missing_of_level(level, self.now.ns);
        self.set_missing(level, i128::from(missing) + ticks)
    }

    /// Sets a common level to `wanted` ticks below full, within the same bounds.
    #[inline(always)]
    pub(crate) fn set_missing(&mut self, level: &TokenBucket, wanted: i128) -> Charged {
        let is_debt = wanted > self.parameters.full();
        let kept = if is_debt { wanted.min(self.missing_max().into()) } else { wanted.max(0) };
        if self.usage.spent.is_nothing() {
            if kept == 0 {
                return Charged::Whole;
            } else if !self.has_room(self.usage.growth(self.parameters, 0)) {
                return Charged::Dropped;
            }
        }
        let missing = u64::try_from(kept).expect("the value is clamped");
        self.usage.spent.set_missing(level, self.now.ns, missing);
        if wanted > kept { Charged::Clipped } else { Charged::Whole }
    }

    #[inline(never)]
    fn lower_count(&mut self, counter: &Counter, ticks: i128, when: When) -> Charged {
        let (parameters, now) = (self.parameters, self.now);
        let units = parameters.within(ticks, self.missing_max(), saturated(self.missing().into()));
        if units < 0 && self.usage.spent.count().is_none() {
            return Charged::Whole;
        }
        if !self.has_room(self.usage.growth(parameters, units.max(0).unsigned_abs())) {
            return if units > 0 { Charged::Dropped } else { Charged::Whole };
        }
        counter.add(self.usage.spent.count_or_fresh(counter, now), when, units, now);
        if parameters.signed_ticks(units) < ticks { Charged::Clipped } else { Charged::Whole }
    }

    /// Removes up to `units` of the time `when` from a common window or log. Returns how many.
    pub(crate) fn take(&mut self, counter: &Counter, when: When, units: u64) -> u64 {
        let Some(count) = self.usage.spent.count_mut() else { return 0 };
        counter.add(count, when, -saturated(units.into()), self.now).unsigned_abs()
    }

    /// Adds `ticks` to the unreplicated usage, even in a whole cluster. Returns `false` if the
    /// shard has no room.
    pub(crate) fn add_unreplicated(&mut self, ticks: i128, when: When) -> bool {
        let (parameters, now, missing_max) = (self.parameters, self.now, self.missing_max());
        let Some(unreplicated) = self.unreplicated_with_room(ticks) else { return false };
        if let Some(counter) = parameters.counter() {
            let units = parameters.within(ticks, missing_max, unreplicated.ticks);
            unreplicated.change_count(counter, now, |it| counter.add(it, when, units, now));
        } else {
            unreplicated.add(ticks, missing_max);
        }
        true
    }

    /// Prepares for `ticks` from a merge. If they exceed the maximum debt, the peer had
    /// larger parameters in the meantime, so the maximum rises until they have refilled.
    pub(crate) fn allow_debt(&mut self, ticks: i128) {
        let total = self.parameters.full() - self.level() + ticks;
        if total > self.missing_max().into() {
            let units = u64::try_from(self.parameters.units(total) + 1).unwrap_or(u64::MAX);
            self.peers.sync.larger.handle_usage(
                self.now.ns,
                self.id.rule_number,
                self.parameters,
                units,
            );
        }
    }

    fn missing_max(&self) -> u64 {
        self.parameters.missing_max(self.peers.group.size)
    }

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

    fn unreplicated_with_room(&mut self, ticks: i128) -> Option<&mut Unreplicated> {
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

    pub(super) fn has_room(&self, growth: Footprint) -> bool {
        growth == Footprint::NONE || {
            let Headroom { space, used, rationing, .. } = self.headroom;
            let after = self.headroom.others() + self.usage.footprint() + growth;
            after.fits(*space) && rationing.is_none_or(|it| it.grants(self.id, *used, after))
        }
    }

    /// Makes the next sync round visit this hot bucket.
    #[inline]
    pub(crate) fn mark_dirty(&mut self) {
        if self.usage.hot.as_mut().is_some_and(|hot| !hot.flags.replace(HotFlags::IN_ROUND, true)) {
            self.peers.push_dirty(self.id);
        }
    }

    /// Requests an early flush of this hot bucket. The keys of a flood must not evade the flow
    /// control of the sync round that way.
    pub(super) fn flush_early(&mut self) {
        if self.peers.sync.is_congested() && self.is_unknown_to_peers() {
            self.mark_dirty();
        } else {
            self.queue_early();
        }
    }

    /// Call this before units come back. If less than half is left, the peers may be denying checks
    /// that need them, so they go in an early flush.
    #[cold]
    pub(super) fn flush_return(&mut self) {
        self.forget_denials();
        if 2 * self.level() < self.parameters.full() {
            self.flush_early();
        }
    }

    /// Requests an early flush for which a deferred check waits.
    pub(super) fn flush_awaited(&mut self) {
        self.queue_early();
        self.peers.sync.await_early();
    }

    #[cold]
    fn is_unknown_to_peers(&self) -> bool {
        self.usage.hot.as_ref().is_some_and(|hot| {
            let used = self.parameters.full() - self.level();
            hot.own_demand == 0 && used <= self.parameters.signed_ticks(hot.unpublished)
        })
    }

    /// While a delta is open, the request waits for the acknowledgement, unless an earmark has
    /// changed.
    fn queue_early(&mut self) {
        let Some(hot) = &mut self.usage.hot else { return };
        if hot.open_deltas > 0 && !hot.needs_publishing() {
            hot.postpone_flush();
        } else if !hot.flags.replace(HotFlags::IN_EARLY, true) {
            self.peers.sync.queue_early(self.id);
        }
    }
}
