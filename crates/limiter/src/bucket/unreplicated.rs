//! Usage that missing members may lack. It stays outside the common level during a partition, so
//! that it comes off this group's partition quota in full.

use super::footprint::Footprint;
use super::parameters::Parameters;
use super::ticks::saturated;
use crate::algorithm::{Count, Counter, Now};

/// The unreplicated usage of one bucket.
#[derive(Clone, Debug)]
pub(crate) struct Unreplicated {
    /// The group's usage that some member lacks. It is negative if refunds exceed it.
    pub(crate) ticks: i64,
    /// The same usage with its times, for a window or log. `ticks` is derived from it.
    count: Option<Box<Count>>,
    /// The part of `ticks` that members lost in a later step know of, and deduct from their own
    /// partition quota.
    ///
    /// In a window or log it expires in proportion to `ticks`. Each read scales the stored value,
    /// so rounding errors do not accumulate.
    relief: i64,
    /// The value of `ticks` when `relief` was set, or 0 for a level.
    relief_of: i64,
    /// The time of the last drain.
    drained_ns: u64,
    /// The remainder of the last drain, in 1/N of a tick.
    remainder: u64,
}

/// The amount by which unreplicated usage reduces the group's partition quota.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Deduction {
    /// The usage minus the relief. It is negative if refunds exceed it.
    pub(crate) ticks: i128,
    /// The remainder of the last drain, in 1/N of a tick.
    pub(crate) remainder: u64,
}

impl Unreplicated {
    pub(crate) fn new(now_ns: u64) -> Self {
        Self { ticks: 0, count: None, relief: 0, relief_of: 0, drained_ns: now_ns, remainder: 0 }
    }

    /// Adds `ticks`, and clamps the total to ±`missing_max`. Returns whether it exceeded the upper
    /// bound.
    pub(crate) fn add(&mut self, ticks: i128, missing_max: u64) -> bool {
        let missing_max = i128::from(missing_max);
        let before = i128::from(self.ticks);
        let wanted = before + ticks;
        self.ticks = saturated(wanted.clamp(-missing_max, missing_max));
        if ticks < 0 && before > 0 {
            // A refund shrinks the relief in proportion.
            let left = i128::from(self.ticks.max(0));
            self.relief = saturated(i128::from(self.relief) * left / before);
        }
        wanted > missing_max
    }

    /// Repays the usage with the group's `n / size` of `refill`, the ticks that overflowed the full
    /// level since the last drain.
    pub(crate) fn drain(&mut self, now_ns: u64, refill: u128, n: usize, size: usize) {
        self.drained_ns = self.drained_ns.max(now_ns);
        if self.ticks <= 0 || refill == 0 {
            return;
        }
        let (n, size) = (n as u128, size as u128);
        let flow = refill.saturating_mul(n).saturating_add(u128::from(self.remainder));
        self.remainder = u64::try_from(flow % size).expect("the remainder is below `size`");
        let drained = i64::try_from(flow / size).unwrap_or(i64::MAX);
        self.ticks -= drained.min(self.ticks.max(0));
        self.relief = self.relief.min(self.ticks.max(0));
    }

    #[inline]
    pub(crate) fn heap_bytes(&self) -> usize {
        self.count().map_or(0, |count| size_of::<Count>() + count.heap_bytes())
    }

    /// The entry that this usage needs in the common level.
    pub(crate) fn entry(&self) -> Footprint {
        if self.count.is_some() { Footprint::COUNT } else { Footprint::LEVEL }
    }

    /// The usage of a window or log, if there is any.
    pub(crate) fn count(&self) -> Option<&Count> {
        self.count.as_deref()
    }

    /// Changes the usage of a window or log, and updates `ticks`.
    pub(crate) fn change_count<R>(
        &mut self,
        counter: &Counter,
        now: Now,
        act: impl FnOnce(&mut Count) -> R,
    ) -> R {
        let relief = self.relief();
        let result = act(self.count.get_or_insert_with(|| Box::new(counter.fresh(now))));
        self.ticks = saturated(counter.missing(self.count(), now).into());
        self.set_relief(relief);
        result
    }

    /// Advances a window or log to `now`.
    pub(crate) fn age(&mut self, counter: &Counter, now: Now) {
        self.drained_ns = self.drained_ns.max(now.ns);
        self.ticks = saturated(counter.missing(self.count(), now).into());
        if self.count().is_some_and(|count| counter.is_idle(count, now.ns)) {
            self.count = None;
        }
    }

    /// The usage that members lost in a later step account for.
    pub(crate) fn relief(&self) -> i64 {
        saturated(self.relief_when(self.ticks.into()))
    }

    /// The relief once the usage has aged to `ticks`.
    pub(crate) fn relief_when(&self, ticks: i128) -> i128 {
        let (relief, of) = (i128::from(self.relief), i128::from(self.relief_of));
        let aged = if of > 0 && ticks < of { relief * ticks / of } else { relief };
        aged.min(ticks.max(0))
    }

    /// Sets the relief, relative to the current usage.
    pub(crate) fn set_relief(&mut self, ticks: i64) {
        self.relief = ticks.min(self.ticks.max(0));
        self.relief_of = if self.count.is_some() { self.ticks } else { 0 };
    }

    pub(crate) fn deduction(&self) -> Deduction {
        let ticks = i128::from(self.ticks) - i128::from(self.relief());
        Deduction { ticks, remainder: self.remainder }
    }

    pub(crate) fn drained_ns(&self) -> u64 {
        self.drained_ns
    }

    /// Converts the usage to the parameters `to`. It must be drained up to `now`.
    pub(super) fn convert(&mut self, from: &Parameters, to: &Parameters, now: Now) {
        let convert = |ticks: i64| saturated(to.convert_ticks(from, ticks.into()));
        let relief = convert(self.relief());
        self.ticks = convert(self.ticks);
        self.remainder = 0;
        if let Some(counter) = to.counter() {
            match self.count().and_then(|count| to.convert_count(from, count, now)) {
                Some(count) => self.change_count(counter, now, |it| *it = count),
                None => self.ticks = 0,
            }
        }
        self.set_relief(relief);
    }

    /// Whether no usage remains.
    pub(crate) fn is_replicated(&self) -> bool {
        // Usage in a window that has not begun here is in `count`, but not yet in `ticks`.
        self.ticks == 0 && self.count.is_none()
    }
}
