//! Returns units to a replicated bucket.

use super::level::ReplicatedBucket;
use crate::algorithm::Counter;
use crate::bucket::events::{BucketEvent, SyncEvent};
use crate::bucket::hot::HotState;
use crate::bucket::ticks::saturated;
use crate::model::When;

/// What a return has taken off the usage of other quotas.
#[derive(Debug, Default)]
pub(crate) struct Freed {
    /// The units of former quotas, which the bucket itself may have too.
    pub(crate) repeated: u64,
    /// The units of each other counter.
    pub(crate) counters: Vec<(When, u64)>,
}

impl Freed {
    /// All units of a return of which the bucket itself has taken the `returned` ones.
    pub(crate) fn total(&self, returned: u64) -> u64 {
        let of_counters = self.counters.iter().map(|(_, units)| *units);
        of_counters.fold(returned.max(self.repeated), u64::saturating_add)
    }
}

impl ReplicatedBucket<'_> {
    /// Returns up to `units` for an operator, and flushes early. Returns how many, or `None` if the
    /// shard has too many hot buckets.
    pub(crate) fn grant(&mut self, units: u64) -> Option<u64> {
        self.report(BucketEvent::Returned);
        let granted = if let Some(counter) = self.parameters.counter() {
            self.heat()?;
            self.refund_count(counter, units)
        } else {
            let units = self.units_used().min(saturated(units.into()));
            if units > 0 {
                self.heat()?;
            }
            -self.spend(-units)
        };
        if granted > 0 {
            self.mark_dirty();
            self.flush_early();
        }
        Some(granted.unsigned_abs())
    }

    /// Makes the unpublished returns count as published, and lists them. No delta will have them.
    pub(crate) fn take_returns(&mut self) -> Vec<(When, i64)> {
        self.usage.hot.as_mut().map_or_else(Vec::new, HotState::take_returns)
    }

    /// Like [`LocalBucket::give_back`](crate::bucket::LocalBucket::give_back). It returns nothing
    /// if the shard has too many hot buckets, except that a slot is then freed on this node.
    pub(crate) fn give_back(&mut self, units: u64, when: When) -> u64 {
        if when == When::Untimed || !self.still_counts(when) {
            return 0;
        }
        if self.heat().is_none() {
            self.count(SyncEvent::RowsFull);
            // A slot that stayed would shut its key out for the rest of the lease.
            let Some(slots) = self.parameters.counter().filter(|it| it.has_slots()) else {
                return 0;
            };
            return self.give_back_count(slots, units, when).unsigned_abs();
        }
        self.flush_return();
        let returned = if let Some(counter) = self.parameters.counter() {
            self.give_back_count(counter, units, when)
        } else {
            let units = self.parameters.unrefilled(units, when, self.now.ns);
            -self.spend(-self.units_used().min(saturated(units.into())))
        };
        self.mark_dirty();
        returned.unsigned_abs()
    }

    /// Makes the peers free what other quotas have `freed` beyond the units that this bucket has
    /// `returned`. The result is the [total](Freed::total).
    pub(crate) fn return_at_least(&mut self, returned: u64, freed: &Freed) -> u64 {
        let total = freed.total(returned);
        if total > returned && self.heat().is_some() {
            self.spend(-saturated(freed.repeated.saturating_sub(returned).into()));
            let hot = self.usage.hot.as_mut().expect("the bucket is hot");
            for &(when, units) in &freed.counters {
                hot.spend(self.parameters.counter(), when, -saturated(units.into()));
            }
            self.mark_dirty();
        }
        total
    }

    /// Reverses [`Self::give_back`], as far as the `units` would still count.
    pub(crate) fn charge_again(&mut self, units: u64, when: When) {
        let (parameters, now_ns) = (self.parameters, self.now.ns);
        let (units, when) = match parameters.counter() {
            Some(_) => (saturated(units.into()), when),
            None => (saturated(parameters.unrefilled(units, when, now_ns).into()), When::Untimed),
        };
        if units == 0 || !self.still_counts(when) {
            return;
        }
        let Some(hot) = self.heat() else { return self.count(SyncEvent::RowsFull) };
        hot.spend(parameters.counter(), when, units);
        self.charge(parameters.signed_ticks(units), when);
        self.mark_dirty();
    }

    /// Call this before units come back. If less than half is left, the peers may be denying checks
    /// that need them, so they go in an early flush.
    #[cold]
    pub(super) fn flush_return(&mut self) {
        self.report(BucketEvent::Returned);
        if 2 * self.level() < self.parameters.full() {
            self.flush_early();
        }
    }

    fn give_back_count(&mut self, counter: &Counter, units: u64, when: When) -> i64 {
        let returned = self.remove_units(counter, when, saturated(units.into()));
        if let Some(hot) = self.usage.hot.as_mut().filter(|_| returned > 0) {
            hot.spend(Some(counter), when, -returned);
        }
        returned
    }

    /// Removes the newest `units` from a window or log, or all for `u64::MAX`. Returns how many.
    pub(super) fn refund_count(&mut self, counter: &Counter, units: u64) -> i64 {
        let (now, mut taken) = (self.now, Vec::new());
        if let Some(unreplicated) = &mut self.usage.unreplicated {
            taken.extend(
                unreplicated.change_count(counter, now, |it| counter.refund(it, units, now)),
            );
        }
        let left = match units {
            u64::MAX => u64::MAX,
            units => units - taken.iter().map(|(_, units)| units).sum::<u64>(),
        };
        if let Some(count) = self.usage.spent.count_mut().filter(|_| left > 0) {
            taken.extend(counter.refund(count, left, now));
        }
        if let Some(hot) = &mut self.usage.hot {
            for (when, units) in &taken {
                hot.spend(Some(counter), *when, -saturated((*units).into()));
            }
        }
        self.mark_dirty();
        saturated(taken.iter().map(|(_, units)| i128::from(*units)).sum())
    }

    /// The units by which the level is below full, rounded up.
    pub(super) fn units_used(&self) -> i64 {
        self.whole_units(self.parameters.full() - self.level() + self.parameters.ticks(1) - 1)
    }

    /// Removes up to `units` of the time `when` from a window or log, whether they are common or
    /// unreplicated. Returns how many.
    pub(super) fn remove_units(&mut self, counter: &Counter, when: When, units: i64) -> i64 {
        let Some(unreplicated) = &mut self.usage.unreplicated else {
            return self.take(counter, when, units.unsigned_abs()).cast_signed();
        };
        let common = self.usage.spent.count_mut();
        unreplicated.change_count(counter, self.now, |apart| {
            counter.remove_from_both(apart, common, when, units, self.now)
        })
    }

    /// Removes up to `units` of the time `when` from a common window or log. Returns how many.
    pub(crate) fn take(&mut self, counter: &Counter, when: When, units: u64) -> u64 {
        let Some(count) = self.usage.spent.count_mut() else { return 0 };
        counter.add(count, when, -saturated(units.into()), self.now).unsigned_abs()
    }
}
