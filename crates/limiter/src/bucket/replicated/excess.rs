//! Tells a lockout whether a single limiter would have denied a key too.

use super::level::ReplicatedBucket;
use crate::bucket::hot::HotState;
use crate::bucket::share::Share;
use crate::model::Op;

impl ReplicatedBucket<'_> {
    /// Debits `units`, and flushes early. The result is like that of [`Self::grant`].
    pub(crate) fn debit_early(&mut self, units: u64) -> Option<u64> {
        self.heat()?;
        let debited = self.commit(&mut self.share(), Op::Debit, units, None).units;
        self.flush_early();
        Some(debited)
    }

    /// Whether the whole limit lacks `cost` units, and not just a share or a partition quota. A level
    /// may be too low by `lag` ticks.
    pub(crate) fn is_exceeded_by(&self, cost: u64, lag: i128) -> bool {
        let left = match self.parameters.level() {
            // Unreplicated usage refills only at this group's part of the rate.
            Some(_) => self.level().max(self.common_level()) + lag,
            None => self.level(),
        };
        left < self.parameters.ticks(cost)
    }

    /// Counts a check of `cost` that was denied although units are left. Returns whether such checks
    /// would have used up the rest, if they had passed.
    ///
    /// A limit that refills quickly never runs empty under overload, because its last units are
    /// spread over the shares.
    pub(crate) fn add_overload(&mut self, share: &Share, cost: u64, lag: i128) -> bool {
        let span_ns = self.parameters.counter().map_or(u64::MAX, |it| it.period().to_ns());
        let is_overload = share.is_whole() && share.is_drained(self.parameters);
        let Some(hot) = self.usage.hot.as_mut().filter(|_| is_overload) else { return false };
        let denied = hot.add_excess(cost, span_ns);
        self.is_exceeded_by(denied, lag)
    }

    /// Forgets those checks once the overload is over.
    pub(crate) fn review_overload(&mut self, share: &Share) {
        if !share.is_drained(self.parameters) {
            self.usage.hot.iter_mut().for_each(HotState::forget_excess);
        }
    }
}
