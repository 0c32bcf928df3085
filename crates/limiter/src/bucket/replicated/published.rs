//! Reads the whole state of a bucket, and replaces the usage that batches have carried. Unpublished
//! usage stays on top of it.

use compact::CompactSort;

use super::level::ReplicatedBucket;
use crate::algorithm::{Count, Counter};
use crate::bucket::events::BucketEvent;
use crate::bucket::held::HeldUsage;
use crate::bucket::hot::HotState;
use crate::bucket::merge::{PublishedUsage, TimedTicks, UsageMath};
use crate::bucket::spent::Spent;
use crate::bucket::ticks::saturated;
use crate::model::{BucketState, SnapshotEntry, When};

impl ReplicatedBucket<'_> {
    pub(crate) fn math(&self) -> UsageMath<'_> {
        UsageMath { parameters: self.parameters, now: self.now, own: &self.usage.spent }
    }

    /// Describes the bucket for diagnostics.
    pub(crate) fn state(&self) -> BucketState {
        let (parameters, share, cold) = (self.parameters, self.share(), HotState::new(0));
        let hot = self.usage.hot.as_ref().unwrap_or(&cold);
        BucketState {
            per_unit: parameters.per_unit(),
            level: self.level(),
            tolerated_debt: self.sampling().debt_units(parameters),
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

    /// Appends the published usage and the demand. A full bucket without demand has no entry.
    pub(crate) fn read_published(&self, out: &mut Vec<SnapshotEntry>) {
        let (parameters, first) = (self.parameters, out.len());
        let (bucket, shift, when) = (self.id, parameters.scale.shift, self.when());
        let empty = SnapshotEntry { bucket, missing: 0, unreplicated: 0, others: 0, shift, when };
        if let Some(counter) = parameters.counter() {
            let [common, unreplicated] = self.published_counts(counter).map(|count| {
                let parts = count.into_iter().flat_map(|count| counter.parts(&count, self.now));
                parts.map(|(when, units)| (when, saturated(parameters.ticks(units))))
            });
            out.extend(common.map(|(when, missing)| SnapshotEntry { missing, when, ..empty }));
            out.extend(unreplicated.map(|(when, unreplicated)| SnapshotEntry {
                unreplicated,
                when,
                ..empty
            }));
            // A peer with a wrong clock takes the latest window for the current one.
            let latest = out[first..].iter().map(|it| it.when).max();
            if parameters.has_calendar() && latest.is_some_and(|it| it < when) {
                out.push(empty);
            }
        } else {
            let unreplicated =
                saturated(i128::from(self.unreplicated_ticks()) - self.unpublished_ticks());
            let entry =
                SnapshotEntry { missing: saturated(self.missing().into()), unreplicated, ..empty };
            out.extend(Some(entry).filter(|entry| *entry != empty));
        }
        let demand = self.usage.hot.as_ref().map_or(0, |it| {
            it.own_demand.saturating_add(it.demand_in_flight).saturating_add(it.peer_demand)
        });
        match out.get_mut(first) {
            Some(entry) => entry.others = demand,
            None if demand > 0 => out.push(SnapshotEntry { others: demand, ..empty }),
            None => {}
        }
    }

    /// The published usage in ticks. A log leaves out its units from before `since`.
    pub(crate) fn published_since(&self, since: When) -> i128 {
        let (Some(Counter::Log(algorithm)), When::At { ns }) = (self.parameters.counter(), since)
        else {
            return self.parameters.full() - self.level() - self.unpublished_ticks();
        };
        let counts = [self.usage.spent.count(), self.unreplicated_count()];
        let logged = counts.map(|count| match count {
            Some(Count::Log(log)) => algorithm.missing(log, self.now.ns).min(log.units_since(ns)),
            _ => 0,
        });
        let unpublished = self.unpublished_times().iter().filter(|(when, _)| *when >= since);
        i128::from(logged.iter().sum::<u64>())
            - unpublished.map(|(_, units)| i128::from(*units)).sum::<i128>()
    }

    /// The common and the unreplicated count, without the unpublished usage. That usage may be in
    /// either, so it comes off the unreplicated count first. Their sum is then right.
    fn published_counts(&self, counter: &Counter) -> [Option<Count>; 2] {
        let (mut common, mut unreplicated) =
            (self.usage.spent.count().cloned(), self.unreplicated_count().cloned());
        let (mut times, now) = (self.unpublished_times().to_vec(), self.now);
        // Undo refunds first, because a count that they emptied has no usage to take off.
        times.compact_sort_by_key(|(_, units)| *units >= 0);
        for (when, units) in times.into_iter().filter(|(when, _)| self.still_counts(*when)) {
            let left =
                -units - unreplicated.as_mut().map_or(0, |it| counter.add(it, when, -units, now));
            if left != 0 {
                counter.add(common.get_or_insert_with(|| counter.fresh(now)), when, left, now);
            }
        }
        [common, unreplicated]
    }

    /// Replaces the published usage. Returns `false`, and changes nothing, if the shard has no
    /// room.
    pub(crate) fn write_published(
        &mut self,
        PublishedUsage { total, mut apart }: PublishedUsage,
    ) -> bool {
        let (parameters, now) = (self.parameters, self.now);
        let unpublished = self.unpublished_by_time();
        let total = self.math().plus(total, &unpublished);
        if !self.has_room(
            total.footprint().beyond(self.usage.spent.footprint() + self.usage.kept_entry()),
        ) {
            self.note_dropped();
            return false;
        }
        self.allow_debt(
            i128::from(total.missing(parameters, now)) - parameters.full() + self.level(),
        );
        apart.extend(unpublished);
        let apart = match self.peers.group.is_whole() {
            true => Spent::Nothing,
            false => self.math().plus(Spent::Nothing, &apart),
        };
        let (apart, relief) =
            (self.math().parts(&apart), self.usage.unreplicated.take().map(|it| it.relief()));
        self.usage.spent = total;
        for (when, ticks) in apart {
            self.move_apart(when, ticks);
        }
        if let Some((unreplicated, relief)) = self.usage.unreplicated.as_mut().zip(relief) {
            unreplicated.set_relief(relief);
        }
        true
    }

    /// Returns whether `usage` is light and has no room. It then counts as evicted.
    pub(crate) fn declines_light(&self, usage: &PublishedUsage) -> bool {
        let missing = usage.total.missing(self.parameters, self.now);
        let finished = usage.total.finished(self.parameters, self.now);
        let is_light = self.is_light(missing.saturating_add(finished).into());
        let declines = is_light && !self.has_room(usage.total.footprint());
        if declines {
            self.report(BucketEvent::Evicted);
        }
        declines
    }

    /// Sets the usage of a [held](crate::bucket::held) tally apart, if the bucket has just had one.
    #[inline(always)]
    pub(crate) fn end_holding(&mut self) {
        if self.usage.hot.as_mut().is_some_and(HotState::take_held) {
            self.set_held_apart();
        }
    }

    #[cold]
    fn set_held_apart(&mut self) {
        let Some(level) = self.parameters.level() else { return };
        if self.peers.group.is_whole() {
            return;
        }
        // Ticks wrap around, and the level may have been full for a while.
        let until_full = |full_at: u64| full_at.wrapping_sub(level.tick(self.now.ns)).cast_signed();
        let missing = self.usage.spent.full_at().map_or(0, until_full);
        let held =
            HeldUsage::new(self.unpublished_ticks().max(0), missing.into(), &self.peers.group);
        self.lower(-held.in_level, When::Untimed);
        self.keep_apart(held.owed, When::Untimed);
    }

    /// Moves up to `ticks` of the time `when` from the common level to the unreplicated usage.
    pub(crate) fn move_apart(&mut self, when: When, ticks: i128) {
        let Some(counter) = self.parameters.counter() else {
            let moved = ticks.min(self.missing().into());
            self.lower(-moved, when);
            return self.keep_apart(moved, when);
        };
        let Some(count) = self.usage.spent.count() else { return };
        let units = saturated(self.parameters.units(ticks)).unsigned_abs();
        // The units may have been returned. The nearest in a log are then others, and must keep
        // their times.
        for (when, units) in counter.locate(count, when, units, self.now) {
            let moved = self.take(counter, when, units);
            self.keep_apart(self.parameters.ticks(moved), when);
        }
    }

    /// Counts `ticks` that have left the common level as unreplicated. Without room, they go back.
    fn keep_apart(&mut self, ticks: i128, when: When) {
        if ticks > 0 && !self.add_unreplicated(ticks, when) {
            self.lower(ticks, when);
        }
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

    /// Adopts the demand that a peer knows of, unless this node knows any. The proof of the
    /// ceiling needs a node to count the claims on which its peers' shares rest.
    pub(crate) fn adopt_demand(&mut self, entry: &SnapshotEntry) {
        let demand = self.parameters.scale.convert(entry.others, entry.shift);
        if demand > 0
            && let Some(hot) = self.heat().filter(|hot| hot.peer_demand == 0)
        {
            hot.peer_demand = demand;
        }
    }

    fn unpublished_by_time(&self) -> TimedTicks {
        if self.parameters.level().is_some() {
            return vec![(When::Untimed, self.unpublished_ticks())];
        }
        let times = self.unpublished_times().iter().filter(|(when, _)| self.still_counts(*when));
        times.map(|(when, units)| (*when, self.parameters.signed_ticks(*units))).collect()
    }
}
