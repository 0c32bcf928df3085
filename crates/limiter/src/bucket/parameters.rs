//! The parameters of a bucket, and the bounds on replication that follow from them.

use std::sync::atomic::{AtomicU64, Ordering};

use super::demand::Scale;
use super::sampling::SampledAs;
use super::ticks::{divide, saturated};
use crate::algorithm::{Algorithm, Count, Counter, Now, TokenBucket, WindowCounter};
use crate::model::{
    Leeway, MEMBERS_MAX, Quota, Rate, SaveScope, Terms, TickParameters, When, WhenLate,
};

/// The units that a bucket's first-ranked node may have in flight, however small its share is.
pub(super) const SLACK: u64 = 1;
/// See [`Parameters::unpublished_max`].
const UNPUBLISHED_PART: u64 = 8;
/// See [`Parameters::fast_refill_intervals`].
const FAST_REFILL_INTERVALS: i128 = 30;
/// A bucket that refills within this time would be nearly full after a restart anyway.
const LASTING_NS: u128 = 60_000_000_000;

/// A compiled quota.
#[derive(Debug)]
// An explicit tag is cheaper to test than a niche.
#[repr(u8)]
pub(crate) enum Allowance {
    /// Only an operator's override can have an end, which is a time of the monotonic clock.
    Deny {
        until_ns: Option<u64>,
    },
    Unlimited,
    Counted(Parameters),
    /// Each request supplies the parameters.
    PerRequest,
}

impl Allowance {
    /// Compiles `quota`, or says what is wrong with it.
    pub(crate) fn new(quota: &Quota) -> Result<Self, String> {
        Ok(match Algorithm::new(quota)? {
            Some(algorithm) => Self::Counted(Parameters::new(algorithm)),
            None if *quota == Quota::Unlimited => Self::Unlimited,
            None => Self::Deny { until_ns: None },
        })
    }

    #[inline]
    pub(crate) fn parameters(&self) -> Option<&Parameters> {
        match self {
            Self::Counted(parameters) => Some(parameters),
            Self::Deny { .. } | Self::Unlimited | Self::PerRequest => None,
        }
    }

    pub(crate) fn set_leeway(&mut self, leeway: Leeway) {
        if let Self::Counted(parameters) = self {
            parameters.leeway = leeway;
        }
    }

    /// Lets a log hold as much as one with `capacity`, under which a check may have counted its units. A
    /// log remembers nothing beside itself, so it would lose what it cuts.
    pub(crate) fn share_log(&mut self, capacity: u64) {
        if let Self::Counted(parameters) = self
            && matches!(parameters.counter(), Some(Counter::Log(_)))
        {
            parameters.shared_log = u16::try_from(capacity).unwrap_or(u16::MAX);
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
    /// Its overdraft is at most the capacity.
    pub(crate) leeway: Leeway,
    /// Capacity, in units.
    capacity: u64,
    /// See [`Allowance::share_log`].
    shared_log: u16,
    /// Ticks in a unit.
    per_unit: u64,
    /// Whether the bucket belongs to [`SaveScope::Lasting`].
    is_lasting: bool,
    /// The most that a member can spend under larger parameters of the same rule.
    pub(crate) larger: LargerUnits,
    /// The request's values, if these parameters come from a request.
    pub(crate) terms: Option<Terms>,
    /// It is set when the plan becomes active.
    pub(crate) sampled_as: SampledAs,
}

impl Parameters {
    fn new(algorithm: Algorithm) -> Self {
        let Rate { count, period_ns } = algorithm.rate();
        let (capacity, per_unit) = (algorithm.capacity(), algorithm.per_unit());
        let scale = Scale::new(count, period_ns.max(1));
        let larger = LargerUnits::default();
        // Renewals keep a slot taken for longer than its lease.
        let is_lasting = matches!(&algorithm, Algorithm::Count(counter) if counter.has_slots())
            || u128::from(capacity) * u128::from(period_ns) > u128::from(count) * LASTING_NS;
        Self {
            algorithm,
            scale,
            leeway: Leeway::default(),
            capacity,
            shared_log: 0,
            per_unit,
            is_lasting,
            larger,
            terms: None,
            sampled_as: SampledAs::Never,
        }
    }

    /// Whether `scope` saves a bucket with these parameters.
    #[inline]
    pub(crate) fn is_in(&self, scope: SaveScope) -> bool {
        self.is_lasting || scope == SaveScope::All
    }

    /// Whether the light usage of such a bucket stays in its [tally](super::tally) during a partition.
    /// A journal has only published usage, so no bucket that is stored may wait like that.
    #[inline]
    pub(crate) fn holds_back_tallies(&self) -> bool {
        self.leeway.when_late == WhenLate::Allow && self.level().is_some() && !self.is_lasting
    }

    /// Compiles the parameters of a request, which must pass [`Terms::make_a_bucket`].
    pub(crate) fn from_terms(terms: Terms) -> Self {
        let algorithm = Algorithm::Level(
            TokenBucket::nearest(terms.rate, terms.burst).expect("the terms are valid"),
        );
        Self { terms: Some(terms), ..Self::new(algorithm) }
    }

    /// The parameters in the form that nodes exchange.
    pub(crate) fn tick_parameters(&self) -> TickParameters {
        let per_ns = match &self.algorithm {
            Algorithm::Level(bucket) => bucket.per_ns(),
            Algorithm::Count(counter) => counter.length_ms(),
        };
        TickParameters { burst: self.capacity(), per_ns, per_unit: self.per_unit() }
    }

    /// The algorithm, if it is a token or leaky bucket.
    pub(crate) fn level(&self) -> Option<&TokenBucket> {
        match &self.algorithm {
            Algorithm::Level(bucket) => Some(bucket),
            Algorithm::Count(_) => None,
        }
    }

    /// The algorithm, if it is a window or log.
    pub(crate) fn counter(&self) -> Option<&Counter> {
        match &self.algorithm {
            Algorithm::Level(_) => None,
            Algorithm::Count(counter) => Some(counter),
        }
    }

    /// The algorithm, if it is a fixed or sliding window.
    pub(crate) fn window(&self) -> Option<&WindowCounter> {
        let Algorithm::Count(Counter::Window(window)) = &self.algorithm else { return None };
        Some(window)
    }

    /// Whether this is a fixed window that follows a calendar, and so keeps its finished period.
    pub(crate) fn has_calendar(&self) -> bool {
        self.window().is_some_and(|it| it.calendar().is_some())
    }

    /// Whether `when` names a fixed window of another grid, which is a counter of its own.
    #[inline]
    pub(crate) fn is_other_counter(&self, when: When, now: Now) -> bool {
        let When::Window { start_ms, length_ms } = when else { return false };
        let unix_ms = now.unix_ns / 1_000_000;
        self.window().is_some_and(|it| it.resolve(start_ms, length_ms, unix_ms).is_none())
    }

    /// Capacity, in units.
    pub(crate) fn capacity(&self) -> u64 {
        self.capacity
    }

    /// Whether `cost` is more than nothing, and fits into a full bucket.
    #[inline(always)]
    pub(crate) fn can_admit(&self, cost: u64) -> bool {
        (1..=self.capacity).contains(&cost)
    }

    /// Whether it costs little to forget `ticks` of usage: they are at most half of the capacity, and
    /// no slots.
    pub(crate) fn is_light(&self, ticks: i128) -> bool {
        2 * ticks <= self.full() && !self.counter().is_some_and(Counter::has_slots)
    }

    /// The part of the capacity that `ticks` of usage are, in 2^-16.
    #[inline]
    pub(crate) fn used_part(&self, ticks: i128) -> u32 {
        // Dropping low bits keeps the division within 64 bits.
        let full = self.capacity * self.per_unit;
        let shift = full.ilog2().saturating_sub(32);
        u32::try_from(divide(ticks.max(0) >> shift << 16, full >> shift)).unwrap_or(u32::MAX)
    }

    /// The most units that a bucket counts. A window counts all, because its debt ends with it. A level
    /// would deny for ever longer, and a log needs memory for each unit, so they owe at most one quota.
    pub(crate) fn debit_max(&self) -> u64 {
        let with_debt = self.capacity.saturating_mul(2);
        if self.window().is_none() {
            with_debt
        } else {
            with_debt.max(WINDOW_TICKS_MAX / self.per_unit)
        }
    }

    /// Converts the `missing` ticks of a level of `from`, which keeps at most one burst of debt. What was beyond
    /// one burst already stays on top of that: it is the overshoot of the members, or a turn that a queue has booked.
    pub(super) fn convert_missing(&self, from: &Self, missing: i128) -> i128 {
        let beyond = self.convert_ticks(from, (missing - 2 * from.full()).max(0));
        self.convert_ticks(from, missing).min(2 * self.full() + beyond)
    }

    /// Ticks in a unit.
    pub(crate) fn per_unit(&self) -> u64 {
        self.per_unit
    }

    /// Whether a difference of `ticks` between two nodes is worth repairing. Slots are restored
    /// from their holders instead.
    pub(crate) fn would_last(&self, ticks: i128) -> bool {
        /// A difference that refills within this time is not.
        const SOON_NS: u64 = 5_000_000_000;
        match self.counter() {
            Some(counter) => {
                ticks > 0 && !counter.has_slots() && self.refill_ns(self.capacity()) > SOON_NS
            }
            None => ticks > self.flow(SOON_NS),
        }
    }

    /// The ticks that refill in `ns` on average, capped far above any capacity.
    pub(crate) fn flow(&self, ns: u64) -> i128 {
        self.algorithm.flow(ns).min(u128::MAX >> 32).cast_signed()
    }

    /// The average time in which `units` refill.
    pub(crate) fn refill_ns(&self, units: u64) -> u64 {
        let Rate { count, period_ns } = self.algorithm.rate();
        let ns = u128::from(units) * u128::from(period_ns) / u128::from(count.max(1));
        u64::try_from(ns).unwrap_or(u64::MAX)
    }

    /// How long usage can count. A window has weight in the next one or is reported there, and a level may be
    /// in debt.
    pub(crate) fn lifetime_ns(&self) -> u64 {
        match self.window() {
            Some(window) if self.has_calendar() => 2 * window.length_max_ns(),
            _ => self.refill_ns(self.capacity).saturating_mul(2),
        }
    }

    /// Whether usage lasts long under these parameters, and may last longer than under `other`.
    pub(crate) fn outlasts(&self, other: &Self) -> bool {
        // A lower rate usually comes with a lower burst, which leaves the lifetime as it was.
        let is_slower = self.counter().is_none()
            && self.refill_ns(self.capacity) > other.refill_ns(self.capacity);
        let lasts_longer = is_slower || self.lifetime_ns() > other.lifetime_ns();
        self.would_last(self.full()) && lasts_longer
    }

    /// How many of `units` a token or leaky bucket has not refilled at `now_ns`, rounded up. `when`
    /// is the time at which it has refilled them all.
    pub(crate) fn unrefilled(&self, units: u64, when: When, now_ns: u64) -> u64 {
        let When::At { ns } = when else { return 0 };
        let ticks = self.algorithm.flow(ns.saturating_sub(now_ns));
        u64::try_from(ticks.div_ceil(self.per_unit.into())).map_or(units, |left| left.min(units))
    }

    /// Whether this is a fixed window, which refills all at once.
    pub(crate) fn is_fixed(&self) -> bool {
        matches!(&self.algorithm, Algorithm::Count(Counter::Window(window)) if !window.is_sliding())
    }

    /// Whether units return at about the average rate. Those of a fixed window return all at once,
    /// and slots return when their calls end.
    pub(super) fn refills_steadily(&self) -> bool {
        !self.is_fixed() && !self.counter().is_some_and(Counter::has_slots)
    }

    /// A bucket that refills within this many sync intervals justifies early flushes at any level.
    /// Windows and logs get a higher bound, because their unused shares expire. A level keeps them
    /// for later.
    pub(super) fn fast_refill_intervals(&self) -> i128 {
        match &self.algorithm {
            Algorithm::Level(_) => 3,
            Algorithm::Count(_) => FAST_REFILL_INTERVALS,
        }
    }

    /// The capacity, in ticks.
    pub(crate) fn full(&self) -> i128 {
        self.ticks(self.capacity)
    }

    pub(crate) fn ticks(&self, units: u64) -> i128 {
        i128::from(units) * i128::from(self.per_unit)
    }

    pub(crate) fn signed_ticks(&self, units: i64) -> i128 {
        i128::from(units) * i128::from(self.per_unit)
    }

    /// The whole units in `ticks`, rounded towards zero.
    #[inline]
    pub(crate) fn units(&self, ticks: i128) -> i128 {
        divide(ticks, self.per_unit)
    }

    /// The most ticks that a bucket may be missing in a cluster of `size` members.
    ///
    /// This is twice the usage that all can have in flight, plus the refill between sync rounds. It
    /// uses the largest parameters of any member, so it never clamps legitimate usage.
    pub(crate) fn missing_max(&self, size: usize) -> u64 {
        self.missing_max_beside(size, self.larger.get())
    }

    /// The same, if the larger parameters allow `larger` units, or 0 without any.
    pub(super) fn missing_max_beside(&self, size: usize, larger: u64) -> u64 {
        if self.window().is_some() {
            return MISSING_TICKS_MAX;
        }
        let each = self.capacity.max(SLACK).max(self.shared_log.into());
        let ticks_of = |each: u64| u128::from(each) * 2 * size as u128 * u128::from(self.per_unit);
        let ticks = ticks_of(each).saturating_add(self.algorithm.flow(SYNC_INTERVAL_NS_MAX));
        let ticks = match larger {
            0 => ticks,
            larger => ticks.max(ticks_of(larger)),
        };
        u64::try_from(ticks).map_or(MISSING_TICKS_MAX, |ticks| ticks.min(MISSING_TICKS_MAX))
    }

    /// The whole units of `ticks` that fit between `missing` and `missing_max`.
    pub(super) fn within(&self, ticks: i128, missing_max: u64, missing: i64) -> i64 {
        let room = (i128::from(missing_max) - i128::from(missing)).max(0);
        saturated(self.units(ticks.min(room)))
    }

    /// The most units in a legitimate delta, under the largest parameters of any member. It is
    /// twice the usage that can be in flight, to allow for debits and an earmark.
    pub(crate) fn spent_max(&self) -> u64 {
        let units = self.capacity.max(SLACK * MEMBERS_MAX as u64);
        let units = units.max(self.larger.get());
        units.saturating_mul(2).min(MISSING_TICKS_MAX / self.per_unit)
    }

    /// With this many unpublished units, one of `n` nodes must publish before it acknowledges a
    /// peer's usage.
    pub(super) fn unpublished_max(&self, n: usize) -> i64 {
        saturated((self.capacity / UNPUBLISHED_PART / n as u64).into()).max(1)
    }

    /// Converts `ticks` of the parameters `from` to as many units here. It rounds up, so that a
    /// change of parameters gives nothing away.
    pub(crate) fn convert_ticks(&self, from: &Self, ticks: i128) -> i128 {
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
    /// use limiter::{Rate, internals::Terms};
    ///
    /// let terms = |burst, count, seconds: u64| {
    ///     Terms { burst, rate: Rate { count, period_ns: seconds * 1_000_000_000 } }
    /// };
    /// assert!(terms(16, 30, 60).make_a_bucket());
    /// assert!(!terms(0, 30, 60).make_a_bucket());
    /// assert!(!terms(16, 0, 60).make_a_bucket());
    /// ```
    pub fn make_a_bucket(&self) -> bool {
        TokenBucket::is_valid(self.rate, self.burst)
    }
}

/// The units that a member can spend under [larger parameters](super::peer_parameters), or 0 if
/// there are none.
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

/// The longest sync interval that the configuration allows.
pub(super) const SYNC_INTERVAL_NS_MAX: u64 = 10_000_000_000;
/// The debt of a window ends here. That is 146 million units in a sliding window of a year.
const WINDOW_TICKS_MAX: u64 = 1 << 62;
/// A debt must end within 2^63 ticks, so that wrapping differences stay unambiguous.
pub(crate) const MISSING_TICKS_MAX: u64 = (1 << 63) - 1;
