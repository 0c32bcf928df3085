//! Adds up what a node has denied a key, for as long as a single limiter would still count it.
//!
//! A denied check spends nothing, so the bucket alone cannot show by how much a key exceeds it.
//! Buckets share the slots, and the later one wins. That can only make a sum too low.

use std::sync::OnceLock;

use parking_lot::{Mutex, MutexGuard};

use crate::algorithm::WindowCount;
use crate::bucket::Parameters;

const SLOTS: usize = 1 << 13;
/// A sum ends after this long without a denial, so that rare needless denials never add up.
const QUIET_NS: u64 = 5_000_000_000;

/// The sums of the latest buckets, in fixed memory. The first denial allocates the slots.
#[derive(Debug, Default)]
pub(crate) struct DeniedUsage(OnceLock<Box<[Mutex<DeniedSum>]>>);

/// A check, and how it has found its bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TestedCheck {
    pub(crate) hash: u64,
    pub(crate) at_ns: u64,
    pub(crate) cost: u64,
    /// The ticks by which the bucket is below full.
    pub(crate) missing: u64,
}

#[derive(Debug, Default)]
struct DeniedSum {
    hash: u64,
    ticks: i128,
    /// The size of a unit in `ticks`, which a reload can change.
    per_unit: u64,
    latest_ns: u64,
    /// Until then, none of the ticks would have come back. In a token bucket, that is the earliest
    /// time at which it can be full, because the refill goes to the admitted usage first.
    counts_until_ns: u64,
    /// In a sliding window: the current window at the latest denial, and the units in it.
    window_start_ms: u64,
    admitted: u64,
}

impl DeniedUsage {
    /// Adds a denied `check`, and returns the sum of its bucket in ticks.
    pub(crate) fn add(&self, parameters: &Parameters, check: TestedCheck) -> i128 {
        let mut sum = self.slot(check.hash);
        sum.advance(parameters, check);
        sum.ticks += parameters.ticks(check.cost);
        sum.ticks
    }

    /// Like [`Self::add`], for a sum that ends with the current window of `count`. Units that have
    /// passed since the last denial may be its retry, so they leave the sum.
    pub(crate) fn add_in_window(
        &self,
        parameters: &Parameters,
        hash: u64,
        count: WindowCount,
        cost: u64,
    ) -> i128 {
        let per_unit = parameters.per_unit();
        let mut sum = self.slot(hash);
        if sum.hash != hash || sum.per_unit != per_unit || sum.window_start_ms != count.start_ms {
            *sum = DeniedSum {
                hash,
                per_unit,
                window_start_ms: count.start_ms,
                ..DeniedSum::default()
            };
        }
        // Fewer units mean a return to the leader, which ends the sum like any other.
        let retried =
            count.current.checked_sub(sum.admitted).map_or(sum.ticks, |it| parameters.ticks(it));
        sum.ticks = (sum.ticks - retried).max(0) + parameters.ticks(cost);
        sum.admitted = count.current;
        sum.ticks
    }

    fn slot(&self, hash: u64) -> MutexGuard<'_, DeniedSum> {
        let slots = self.0.get_or_init(|| (0..SLOTS).map(|_| Mutex::default()).collect());
        slots[slot_of(hash)].lock()
    }

    /// Notes that a token bucket will be full only later, because it has the units for `check`.
    pub(crate) fn prolong(&self, parameters: &Parameters, check: TestedCheck) {
        let TestedCheck { hash, at_ns, cost, missing } = check;
        if let (Some(slots), Some(level), 1..) = (self.0.get(), parameters.level(), missing) {
            let mut sum = slots[slot_of(hash)].lock();
            if sum.hash == hash && at_ns < sum.counts_until_ns {
                let wait_ns =
                    level.wait(missing).to_ns().saturating_add(parameters.refill_ns(cost));
                sum.counts_until_ns = at_ns.saturating_add(wait_ns);
            }
        }
    }

    /// Ends the sum of the bucket `hash`. Call this when its level stops following from its checks,
    /// as in a reset, a block or a partition.
    pub(crate) fn forget(&self, hash: u64) {
        let sum = self.0.get().map(|slots| slots[slot_of(hash)].lock());
        if let Some(mut sum) = sum.filter(|it| it.hash == hash) {
            *sum = DeniedSum::default();
        }
    }
}

impl DeniedSum {
    /// Drops what no longer counts at the time of the denied `check`.
    fn advance(&mut self, parameters: &Parameters, check: TestedCheck) {
        let TestedCheck { hash, at_ns, missing, .. } = check;
        let (per_unit, passed_ns) = (parameters.per_unit(), at_ns.saturating_sub(self.latest_ns));
        if (self.hash, self.per_unit) != (hash, per_unit) || passed_ns > QUIET_NS {
            *self = Self { hash, per_unit, ..Self::default() };
        }
        let has_aged = at_ns >= self.counts_until_ns;
        if let Some(level) = parameters.level() {
            if has_aged {
                self.ticks = (self.ticks - parameters.flow(passed_ns)).max(0);
            }
            self.counts_until_ns = at_ns.saturating_add(level.wait(missing).to_ns());
        } else if let Some(counter) = parameters.counter().filter(|_| has_aged) {
            self.ticks = 0;
            self.counts_until_ns = at_ns.saturating_add(counter.period().to_ns());
        }
        self.latest_ns = at_ns;
    }
}

fn slot_of(hash: u64) -> usize {
    (hash >> 48) as usize % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::Allowance;
    use crate::model::{Quota, Rate};

    const MS: u64 = 1_000_000;

    /// Denies one unit at each hash and millisecond in an empty bucket. Returns the sums in units.
    fn sums<const N: usize>(quota: &Quota, denials: [(u64, u64); N]) -> [i128; N] {
        let allowance = Allowance::new(quota).unwrap();
        let (parameters, denied) = (allowance.parameters().unwrap(), DeniedUsage::default());
        let missing = parameters.full().try_into().unwrap();
        denials.map(|(hash, ms)| {
            let check = TestedCheck { hash, at_ns: ms * MS, cost: 1, missing };
            denied.add(parameters, check) / parameters.ticks(1)
        })
    }

    fn ten_a_second(burst: u64) -> Quota {
        Quota::TokenBucket { rate: Rate { count: 1, period_ns: 100 * MS }, burst }
    }

    #[test]
    fn a_sum_shrinks_once_its_units_could_have_come_back() {
        let denials = [0, 150, 300, 450, 750].map(|ms| (1, ms));
        assert_eq!(sums(&ten_a_second(2), denials), [1, 2, 3, 4, 2]);
        let log = Quota::SlidingLog { limit: 2, period_ns: 400 * MS };
        assert_eq!(sums(&log, denials), [1, 2, 3, 1, 2]);
    }

    #[test]
    fn a_quiet_time_or_another_bucket_in_the_slot_ends_a_sum() {
        let denials = [(1, 0), (1, 5_000), (1, 10_001), (2, 10_002), (1, 10_003)];
        assert_eq!(sums(&ten_a_second(1_000), denials), [1, 2, 1, 1, 1]);
    }
}
