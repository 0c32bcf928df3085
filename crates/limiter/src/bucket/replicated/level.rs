//! Reads and changes the level of a replicated bucket, whichever node's usage it is.

use crate::algorithm::{Algorithm, Count, Counter, Now, TokenBucket};
use crate::bucket::conditions::SharedConditions;
use crate::bucket::events::{BucketEvent, SyncEvent};
use crate::bucket::footprint::Headroom;
use crate::bucket::group::GroupView;
use crate::bucket::hot::HotState;
use crate::bucket::parameters::{MISSING_TICKS_MAX, Parameters};
use crate::bucket::peers::ShardPeers;
use crate::bucket::record::BucketUsage;
use crate::bucket::sampling::LevelSampling;
use crate::bucket::share::Share;
use crate::bucket::ticks::saturated;
use crate::bucket::unreplicated::{Deduction, Unreplicated};
use crate::model::{BucketId, When};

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
    #[inline(always)]
    pub(crate) fn conditions(&self) -> &SharedConditions {
        &self.peers.sync.conditions
    }

    #[inline(always)]
    pub(super) fn sampling(&self) -> LevelSampling {
        self.peers.sync.sampler.of(self.parameters)
    }

    /// Whether these `ticks` of usage are [light](Parameters::is_light), beyond a tolerated debt.
    pub(crate) fn is_light(&self, ticks: i128) -> bool {
        self.parameters.is_light(ticks - i128::from(self.sampling().debt))
    }

    pub(super) fn report(&self, event: BucketEvent) {
        self.peers.sync.observer.handle(self.id, self.parameters, self.now, event);
    }

    pub(crate) fn count(&self, event: SyncEvent) {
        self.report(BucketEvent::Counted(event));
    }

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

    /// The common level, less the unreplicated usage. All nodes of a group should agree on it.
    #[inline]
    pub(crate) fn level(&self) -> i128 {
        self.common_level() - i128::from(self.unreplicated_ticks())
    }

    /// The ticks of the common level that `group` leaves to the missing members.
    pub(crate) fn left_to_missing(&self, group: &GroupView) -> i128 {
        let level = self.common_level().max(0);
        level - group.quota(self.parameters, level, self.id.hash)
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
        if self.peers.group.is_whole() && self.conditions().is_alive(self.now.ns) {
            self.share_in_group()
        } else {
            self.share_apart()
        }
    }

    pub(in crate::bucket) fn share_in_group(&self) -> Share {
        if self.peers.group.is_whole() && self.usage.unreplicated.is_none() {
            // With these facts, the compiler removes the arithmetic of partitions.
            return self.share_of(&self.peers.group, self.common_level(), Deduction::default());
        }
        self.share_of(&self.peers.group, self.common_level(), self.deduction())
    }

    #[inline(always)]
    fn share_of(&self, group: &GroupView, level: i128, deduction: Deduction) -> Share {
        let hot = self.usage.hot.as_ref();
        Share::new(
            self.parameters,
            self.id.hash,
            (level, deduction),
            hot,
            group,
            &self.peers.sync,
            self.now,
        )
    }

    pub(super) fn deduction(&self) -> Deduction {
        self.usage.unreplicated.as_deref().map_or_else(Deduction::default, Unreplicated::deduction)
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
            Charged::Clipped => self.count(SyncEvent::Clipped),
            Charged::Dropped => self.note_dropped(),
        }
    }

    /// Notes that a peer's usage has found no room.
    #[cold]
    pub(super) fn note_dropped(&self) {
        self.count(SyncEvent::Dropped);
        self.report(BucketEvent::Dropped);
    }

    #[cold]
    fn charge_in_partition(&mut self, ticks: i128, when: When) -> Charged {
        let (parameters, now, missing_max) = (self.parameters, self.now, self.missing_max());
        if let Some(counter @ Counter::Log(_)) = parameters.counter().filter(|_| ticks < 0) {
            self.remove_units(counter, when, saturated(-ticks));
            return Charged::Whole;
        }
        let least = -saturated(self.missing().into());
        let Some(unreplicated) = self.unreplicated_with_room(ticks) else {
            // In the common level the usage weighs only n/N on this group, but it is not lost.
            self.count(SyncEvent::Untracked);
            return self.lower(ticks, when);
        };
        let Some(counter) = parameters.counter() else {
            // A refund fills the level and no more, as it does in a whole cluster.
            unreplicated.ticks = unreplicated.ticks.max(least);
            // A level may have more debt than its maximum, from a time with more members. A reset ends it all.
            let bound = if ticks < 0 { missing_max.max(least.unsigned_abs()) } else { missing_max };
            let is_clipped = unreplicated.add(ticks, bound);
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

    pub(crate) fn missing_max(&self) -> u64 {
        let size = self.peers.group.size;
        let samples = self.sampling().in_flight(size);
        self.parameters.missing_max(size).saturating_add(samples).min(MISSING_TICKS_MAX)
    }
}
