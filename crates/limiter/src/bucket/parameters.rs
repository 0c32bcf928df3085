//! The numbers of a bucket that nodes share, and the bounds that follow from them.

use std::sync::atomic::{AtomicU64, Ordering};

use super::demand::Scale;
use super::ticks::{divide, saturated};
use crate::algorithm::{Algorithm, Count, Counter, Now, TokenBucket};
use crate::model::{Accuracy, MEMBERS_MAX, Numbers, Quota, Rate, Terms};

/// Units that the first in the bucket's order may have in flight however small its share is.
pub(super) const SLACK: u64 = 1;
/// Units that it may have in flight of a bucket that nobody else asks for.
pub(super) const TRUST: u64 = 1;
/// The same on every node, for a limit whose accuracy is `fast`.
pub(super) const TRUST_FAST: u64 = 8;
/// See [`Parameters::hidden_max`].
const HIDDEN_PART: u64 = 8;
const HIDDEN_NS: u64 = 20_000_000;
/// See [`Parameters::brisk_intervals`].
const BRISK_INTERVALS: i128 = 30;

/// A compiled quota.
#[derive(Debug)]
// An explicit tag is cheaper to test than a niche.
#[repr(u8)]
pub(crate) enum Allowance {
    Deny,
    Unlimited,
    Counted(Parameters),
    /// Each request supplies the parameters.
    PerRequest,
}

impl Allowance {
    /// Compiles `quota`, or says what is wrong with it.
    pub(crate) fn new(quota: &Quota, accuracy: Accuracy) -> Result<Self, String> {
        Ok(match Algorithm::new(quota)? {
            Some(algorithm) => Self::Counted(Parameters::new(algorithm, accuracy)),
            None if *quota == Quota::Unlimited => Self::Unlimited,
            None => Self::Deny,
        })
    }

    #[inline]
    pub(crate) fn parameters(&self) -> Option<&Parameters> {
        match self {
            Self::Counted(parameters) => Some(parameters),
            Self::Deny | Self::Unlimited | Self::PerRequest => None,
        }
    }

    pub(crate) fn terms(&self) -> Option<Terms> {
        self.parameters()?.terms
    }
}

/// A bucket's parameters, whether they come from the configuration, an operator or a request.
#[derive(Clone, Debug)]
pub(crate) struct Parameters {
    pub(crate) algorithm: Algorithm,
    pub(crate) scale: Scale,
    pub(crate) accuracy: Accuracy,
    /// Capacity, in units.
    capacity: u64,
    /// Ticks in a unit.
    per_unit: u64,
    /// What a member can spend by larger numbers than these.
    pub(crate) larger: LargerUnits,
    /// What the request supplied, if the parameters come from one.
    pub(crate) terms: Option<Terms>,
}

impl Parameters {
    fn new(algorithm: Algorithm, accuracy: Accuracy) -> Self {
        let Rate { count, period_ns } = algorithm.rate();
        let (capacity, per_unit) = (algorithm.capacity(), algorithm.per_unit());
        let scale = Scale::new(count, period_ns.max(1));
        let larger = LargerUnits::default();
        Self { algorithm, scale, accuracy, capacity, per_unit, larger, terms: None }
    }

    /// Compiles the parameters of a request, which must pass [`Terms::make_a_bucket`].
    pub(crate) fn from_terms(terms: Terms) -> Self {
        let algorithm = Algorithm::Level(
            TokenBucket::nearest(terms.rate, terms.burst).expect("the terms are valid"),
        );
        Self { terms: Some(terms), ..Self::new(algorithm, Accuracy::Balanced) }
    }

    /// Its numbers, as nodes tell each other.
    pub(crate) fn numbers(&self) -> Numbers {
        let per_ns = match &self.algorithm {
            Algorithm::Level(bucket) => bucket.per_ns(),
            Algorithm::Count(counter) => counter.length_ms(),
        };
        Numbers { burst: self.capacity(), per_ns, per_unit: self.per_unit() }
    }

    /// The bucket that it is, if its algorithm keeps a level.
    pub(crate) fn level(&self) -> Option<&TokenBucket> {
        match &self.algorithm {
            Algorithm::Level(bucket) => Some(bucket),
            Algorithm::Count(_) => None,
        }
    }

    /// How it counts, if its algorithm does.
    pub(crate) fn counter(&self) -> Option<&Counter> {
        match &self.algorithm {
            Algorithm::Level(_) => None,
            Algorithm::Count(counter) => Some(counter),
        }
    }

    /// Capacity, in units.
    pub(crate) fn capacity(&self) -> u64 {
        self.capacity
    }

    /// The most units that one debit can charge: to the deepest debt that debits may make.
    pub(crate) fn debit_max(&self) -> u64 {
        self.capacity.saturating_mul(2)
    }

    /// Ticks in a unit.
    pub(crate) fn per_unit(&self) -> u64 {
        self.per_unit
    }

    /// Ticks that come back in `ns` on average; far more than any bucket holds, at most.
    pub(crate) fn flow(&self, ns: u64) -> i128 {
        self.algorithm.flow(ns).min(u128::MAX >> 32).cast_signed()
    }

    /// Time in which `units` come back on average, in nanoseconds.
    pub(crate) fn refill_ns(&self, units: u64) -> u64 {
        let Rate { count, period_ns } = self.algorithm.rate();
        let ns = u128::from(units) * u128::from(period_ns) / u128::from(count.max(1));
        u64::try_from(ns).unwrap_or(u64::MAX)
    }

    /// Whether nothing comes back before all does.
    pub(crate) fn is_fixed(&self) -> bool {
        matches!(&self.algorithm, Algorithm::Count(Counter::Window(window)) if !window.is_sliding())
    }

    /// A bucket whose units come back within so many intervals is worth its messages however low it is.
    /// What a level keeps because it lies with a node that does not need it is there later; in a window or
    /// a log it is lost when its time is over, so that more of them are.
    pub(super) fn brisk_intervals(&self) -> i128 {
        match &self.algorithm {
            Algorithm::Level(_) => 3,
            Algorithm::Count(_) => BRISK_INTERVALS,
        }
    }

    /// Ticks of all units.
    pub(crate) fn full(&self) -> i128 {
        self.ticks(self.capacity)
    }

    /// Ticks of `units`.
    pub(crate) fn ticks(&self, units: u64) -> i128 {
        i128::from(units) * i128::from(self.per_unit)
    }

    /// Ticks of `units`, which may be negative.
    pub(crate) fn signed_ticks(&self, units: i64) -> i128 {
        i128::from(units) * i128::from(self.per_unit)
    }

    /// The whole units in `ticks`, rounded towards zero.
    #[inline]
    pub(crate) fn units(&self, ticks: i128) -> i128 {
        divide(ticks, self.per_unit)
    }

    /// Whether a check may wait for an acknowledgement.
    pub(crate) fn may_wait(&self) -> bool {
        self.accuracy == Accuracy::Balanced
    }

    /// The most that may be missing in one bucket on `size` members, in ticks: twice what all of them
    /// can have in flight at once, and what they spend of the refill until they hear of each other, so
    /// that nothing is cut that honest members spend, by the largest numbers that any of them has.
    pub(crate) fn missing_max(&self, size: usize) -> u64 {
        let each = self.capacity.max(extra_units(self.accuracy, self.capacity));
        let ticks_of = |each: u64| u128::from(each) * 2 * size as u128 * u128::from(self.per_unit);
        let ticks = ticks_of(each).saturating_add(self.algorithm.flow(UNHEARD_NS));
        let ticks = match self.larger.get() {
            0 => ticks,
            larger => ticks.max(ticks_of(larger)),
        };
        u64::try_from(ticks).map_or(MISSING_TICKS_MAX, |ticks| ticks.min(MISSING_TICKS_MAX))
    }

    /// The units of `ticks` that may be added where `missing` ticks are missing of at most `missing_max`.
    pub(super) fn within(&self, ticks: i128, missing_max: u64, missing: i64) -> i64 {
        let room = (i128::from(missing_max) - i128::from(missing)).max(0);
        saturated(self.units(ticks.min(room)))
    }

    /// The most units of one bucket that a batch of an honest member names: twice what it can have in
    /// flight, for debits and a reservation, by the largest numbers that any member has.
    pub(crate) fn spent_max(&self) -> u64 {
        let units = self.capacity.max(extra_units(self.accuracy, u64::MAX) * MEMBERS_MAX as u64);
        let units = units.max(self.larger.get());
        units.saturating_mul(2).min(MISSING_TICKS_MAX / self.per_unit)
    }

    /// Units that one of `n` nodes may spend and not tell while it acknowledges what others spend.
    pub(super) fn hidden_max(&self, n: usize) -> i64 {
        let refilled = self.algorithm.flow(HIDDEN_NS) / u128::from(self.per_unit.max(1));
        let part = (self.capacity / HIDDEN_PART).max(u64::try_from(refilled).unwrap_or(u64::MAX));
        i64::try_from(part / n as u64).unwrap_or(i64::MAX).max(1)
    }

    /// Converts `ticks` of the parameters `from` to as many units here. It rounds up, so that a
    /// change of parameters gives nothing away.
    pub(super) fn convert_ticks(&self, from: &Self, ticks: i128) -> i128 {
        if from.per_unit == self.per_unit {
            return ticks;
        }
        -(-ticks.saturating_mul(self.per_unit.into())).div_euclid(from.per_unit.into())
    }

    /// Converts a window or log of the parameters `from`. Returns `None` if either is a level.
    pub(super) fn convert_count(&self, from: &Self, count: &Count, now: Now) -> Option<Count> {
        Some(self.counter()?.count_of(from.counter()?, count, now))
    }
}

impl Terms {
    /// Returns whether the parameters are valid: none is 0, the rate is at most one unit per
    /// nanosecond, and the burst refills within 2^62 nanoseconds (146 years).
    ///
    /// # Examples
    ///
    /// ```
    /// use limiter::{Rate, Terms};
    ///
    /// let terms = |burst, count, seconds: u64| {
    ///     Terms { burst, rate: Rate { count, period_ns: seconds * 1_000_000_000 } }
    /// };
    /// assert!(terms(16, 30, 60).make_a_bucket());
    /// assert!(!terms(0, 30, 60).make_a_bucket());
    /// assert!(!terms(16, 0, 60).make_a_bucket());
    /// ```
    pub fn make_a_bucket(&self) -> bool {
        TokenBucket::can_be(self.rate, self.burst)
    }
}

/// The units of the largest extent (see [`super::larger`]) that counts for a bucket; 0: its own numbers are the largest.
#[derive(Debug, Default)]
pub(crate) struct LargerUnits(AtomicU64);

impl LargerUnits {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, units: u64) {
        self.0.store(units, Ordering::Relaxed);
    }
}

impl Clone for LargerUnits {
    fn clone(&self) -> Self {
        Self(AtomicU64::new(self.get()))
    }
}

/// Units of a bucket of `burst` that a node may have in flight however small its share is.
pub(super) fn extra_units(accuracy: Accuracy, burst: u64) -> u64 {
    let trust = match accuracy {
        Accuracy::Balanced => TRUST,
        Accuracy::Fast => TRUST_FAST,
    };
    SLACK.max(trust.min(burst / 2))
}

/// Longest time between two exchanges that a cluster may be set to, in nanoseconds.
pub(super) const UNHEARD_NS: u64 = 10_000_000_000;
/// So that a debt lies less than 2^63 ticks ahead, where wrapping differences are unambiguous.
const MISSING_TICKS_MAX: u64 = (1 << 63) - 1;
