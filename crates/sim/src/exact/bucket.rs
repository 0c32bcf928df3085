//! An exact central token bucket.

use limiter::Rate;
use limiter::internals::TickParameters;

/// A bucket that counts ticks in true time.
///
/// With [`Self::try_spend`] it acts as a limiter and never goes into debt. With [`Self::charge`] it
/// follows a cluster's admissions, and its deepest debt is the cluster's overshoot.
#[derive(Clone, Debug)]
pub struct ExactBucket {
    parameters: TickParameters,
    /// Ticks left; negative in debt.
    level: i128,
    at_ns: u64,
    /// Deepest debt so far, in ticks, and when.
    debt_max: i128,
    debt_max_at_ns: u64,
    /// The lowest level so far.
    least: i128,
    /// When it was last full.
    full_at_ns: u64,
}

impl ExactBucket {
    /// A full bucket of `burst` units, refilled at `rate`.
    pub fn new(burst: u64, rate: Rate) -> Self {
        let divisor = gcd(rate.count, rate.period_ns).max(1);
        let parameters = TickParameters {
            burst,
            per_ns: rate.count / divisor,
            per_unit: rate.period_ns / divisor,
        };
        let level = i128::from(burst) * i128::from(parameters.per_unit);
        Self {
            parameters,
            level,
            at_ns: 0,
            debt_max: 0,
            debt_max_at_ns: 0,
            least: level,
            full_at_ns: 0,
        }
    }

    /// The parameters, in the limiter's representation.
    pub fn parameters(&self) -> TickParameters {
        self.parameters
    }

    /// Ticks of a full bucket.
    pub fn full(&self) -> i128 {
        i128::from(self.parameters.burst) * i128::from(self.parameters.per_unit)
    }

    /// Converts `units` to ticks.
    pub fn ticks(&self, units: u64) -> i128 {
        i128::from(units) * i128::from(self.parameters.per_unit)
    }

    /// The ticks refilled in `elapsed_ns`.
    pub fn refill(&self, elapsed_ns: u64) -> i128 {
        i128::from(elapsed_ns) * i128::from(self.parameters.per_ns)
    }

    /// Advances to `now_ns` and returns the level in ticks. Time never moves backwards.
    pub fn level_at(&mut self, now_ns: u64) -> i128 {
        self.level += self.refill(now_ns.saturating_sub(self.at_ns));
        self.at_ns = self.at_ns.max(now_ns);
        if self.level >= self.full() {
            self.level = self.full();
            self.full_at_ns = self.at_ns;
        }
        self.level
    }

    /// The last time at which the bucket was observed to be full.
    pub fn full_at_ns(&self) -> u64 {
        self.full_at_ns
    }

    /// Takes `cost` units if they are available.
    pub fn try_spend(&mut self, now_ns: u64, cost: u64) -> bool {
        let fits = self.level_at(now_ns) >= self.ticks(cost);
        if fits {
            self.level -= self.ticks(cost);
        }
        fits
    }

    /// Takes `cost` units, going into debt if necessary.
    pub fn charge(&mut self, now_ns: u64, cost: u64) {
        let left = self.level_at(now_ns) - self.ticks(cost);
        self.level = left;
        self.least = self.least.min(left);
        if -left > self.debt_max {
            self.debt_max = -left;
            self.debt_max_at_ns = now_ns;
        }
    }

    /// Refunds `units`, up to the capacity.
    pub fn refund(&mut self, now_ns: u64, units: u64) {
        self.level = self.level_at(now_ns) + self.ticks(units);
        self.level_at(now_ns);
    }

    /// The lowest level after any charge, in ticks, or the capacity if there was no charge.
    pub fn least(&self) -> i128 {
        self.least
    }

    /// The deepest debt in ticks, which is the overshoot, and its time.
    pub fn debt_max(&self) -> (i128, u64) {
        (self.debt_max, self.debt_max_at_ns)
    }
}

fn gcd(mut a: u64, mut b: u64) -> u64 {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SECOND;

    fn bucket() -> ExactBucket {
        ExactBucket::new(5, Rate { count: 2, period_ns: SECOND })
    }

    #[test]
    fn admits_the_capacity_and_what_is_refilled() {
        let mut bucket = bucket();
        assert_eq!((0..9).filter(|_| bucket.try_spend(0, 1)).count(), 5);
        assert!(!bucket.try_spend(SECOND / 2 - 1, 1));
        assert!(bucket.try_spend(SECOND / 2, 1));
        assert!(!bucket.try_spend(3 * SECOND, 6));
        assert!(bucket.try_spend(3 * SECOND, 5));
    }

    #[test]
    fn counts_the_overshoot_of_the_worst_window() {
        let mut bucket = bucket();
        bucket.charge(SECOND, 7);
        bucket.charge(2 * SECOND, 3);
        bucket.charge(60 * SECOND, 4);
        assert_eq!(bucket.debt_max(), (bucket.ticks(3), 2 * SECOND));
        assert_eq!(bucket.least(), -bucket.ticks(3));
    }

    #[test]
    fn never_holds_more_than_its_capacity_and_remembers_when_it_was_full() {
        let mut bucket = bucket();
        assert_eq!(bucket.level_at(100 * SECOND), bucket.full());
        assert!(bucket.try_spend(100 * SECOND, 2));
        assert_eq!(bucket.level_at(100 * SECOND + 1), bucket.full() - bucket.ticks(2) + 1);
        assert_eq!(bucket.full_at_ns(), 100 * SECOND);
    }
}
