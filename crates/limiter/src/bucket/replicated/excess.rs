//! Tells a lockout whether a single limiter would have denied a key too.
//!
//! A member counts usage late, so its units also come back late. A key that keeps to its limit can
//! thus find the bucket empty, but it never lacks more than comes back within that lag.

use super::level::ReplicatedBucket;
use crate::algorithm::{Counter, Now};
use crate::bucket::denials::TestedCheck;
use crate::model::Op;

impl ReplicatedBucket<'_> {
    /// Debits `units`, and flushes early. The result is like that of [`Self::grant`].
    pub(crate) fn debit_early(&mut self, units: u64) -> Option<u64> {
        self.heat()?;
        let debited = self.commit(&mut self.share(), Op::Debit, units, None).units;
        self.flush_early();
        Some(debited)
    }

    /// Whether the whole limit lacks `cost` units, and not just a share or a partition quota.
    pub(crate) fn is_exceeded_by(&self, cost: u64) -> bool {
        self.level_after_lag() < self.parameters.ticks(cost)
    }

    /// Counts a denied check of `cost` that is no excess by itself. Returns whether the limit would
    /// be exceeded if all such checks had passed.
    pub(crate) fn add_denial(&self, cost: u64) -> bool {
        self.level_after_lag() < self.peers.sync.denied.add(self.parameters, self.tested(cost))
    }

    pub(crate) fn forget_denials(&self) {
        self.peers.sync.denied.forget(self.id.hash);
    }

    /// Lets the denied checks count for longer, because the limit has room for one of `cost`.
    pub(crate) fn prolong_denials(&self, cost: u64) {
        self.peers.sync.denied.prolong(self.parameters, self.tested(cost));
    }

    fn tested(&self, cost: u64) -> TestedCheck {
        TestedCheck { hash: self.id.hash, at_ns: self.now.ns, cost, missing: self.missing() }
    }

    /// How late a check may count here: it waits for the peers, and then its usage travels. The
    /// usage of a window names that window, so its travel does not matter.
    fn lag_ns(&self) -> u64 {
        let sync = &self.peers.sync;
        let is_window = matches!(self.parameters.counter(), Some(Counter::Window(_)));
        sync.round_trip().wait_needed_ns().saturating_add(if is_window { 0 } else { sync.lag_ns() })
    }

    /// The level, plus the ticks that come back within the lag. A small burst does not cap them.
    fn level_after_lag(&self) -> i128 {
        let lag_ns = self.lag_ns();
        let Some(counter) = self.parameters.counter() else {
            // Unreplicated usage refills only at this group's part of the rate.
            return self.level().max(self.common_level()) + self.parameters.flow(lag_ns);
        };
        let [ns, unix_ns] = [self.now.ns, self.now.unix_ns].map(|it| it.saturating_add(lag_ns));
        let missing = |count| i128::from(counter.missing(count, Now { ns, unix_ns }));
        self.parameters.full()
            - missing(self.usage.spent.count())
            - missing(self.unreplicated_count())
    }
}
