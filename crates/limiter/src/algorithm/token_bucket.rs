//! The token bucket, which holds `burst` units and refills continuously at `rate`.
//!
//! Its state is one integer: the *ticks* by which it is below full. Ticks make every rate exact.
//! With the rate reduced to `count` units per `period` nanoseconds, a nanosecond has `count` ticks
//! and a unit has `period` ticks. This is GCRA, whose theoretical arrival time is now plus the
//! missing ticks.

use crate::model::{Rate, Wait};

/// The maximum capacity in ticks. With a debt of one more burst, a bucket is still full within 2^63
/// ticks, so wrapping differences stay unambiguous.
const FULL_TICKS_MAX: u128 = (1 << 62) - 1;

/// The finest tick for per-request parameters. Ticks wrap at 2^64, and the store must visit every
/// entry long before that.
const PER_NS_MAX: u64 = 1_000_000_000;

/// The parameters of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TokenBucket {
    /// Capacity, in units.
    burst: u64,
    /// Ticks in a nanosecond: the count of the reduced rate.
    per_ns: u64,
    /// Ticks in a unit: the period of the reduced rate, in ns.
    per_unit: u64,
    /// The capacity, in ticks.
    full: u64,
    /// The time that an empty bucket takes to fill, rounded up.
    window: Wait,
}

/// Whether a bucket covers a cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CostFit {
    Fits,
    /// The cost fits after this wait, which is [`Wait::NEVER`] if it exceeds the capacity.
    After(Wait),
}

impl TokenBucket {
    /// Validates the parameters. The error says how to fix them.
    pub(crate) fn new(rate: Rate, burst: u64) -> Result<Self, String> {
        if rate.count == 0 || rate.period_ns == 0 {
            return Err(
                "a rate of 0 lets nothing through; write `deny = true`, or `unlimited = true` \
                 for no limit"
                    .into(),
            );
        }
        if burst == 0 {
            return Err(
                "a burst of 0 lets nothing through; write `deny = true`, or omit `burst` to use \
                 the rate's count"
                    .into(),
            );
        }
        if rate.count > rate.period_ns {
            return Err("the rate is above one unit per nanosecond (1000000000/s); lower it, or \
                        write `unlimited = true`"
                .into());
        }
        let divisor = gcd(rate.count, rate.period_ns);
        let (per_ns, per_unit) = (rate.count / divisor, rate.period_ns / divisor);
        let full = u128::from(burst) * u128::from(per_unit);
        if full > FULL_TICKS_MAX {
            return Err(format!(
                "a burst of `{burst}` at this rate cannot be counted exactly in 64 bits; lower the \
                 burst to {} or less, or round the rate",
                FULL_TICKS_MAX / u128::from(per_unit)
            ));
        }
        let full = u64::try_from(full).expect("`FULL_TICKS_MAX` fits");
        let window = Wait::from_ns(full.div_ceil(per_ns));
        Ok(Self { burst, per_ns, per_unit, full, window })
    }

    /// Whether [`TokenBucket::nearest`] accepts the parameters: none is 0, at most one unit refills
    /// per nanosecond, and the burst refills within 2^62 ns. This costs one division.
    pub(crate) fn is_valid(rate: Rate, burst: u64) -> bool {
        let Rate { count, period_ns } = rate;
        let is_rate = (1..=period_ns).contains(&count);
        is_rate
            && burst > 0
            && u128::from(burst) * u128::from(period_ns.div_ceil(count)) <= FULL_TICKS_MAX
    }

    /// Like [`Self::new`], but rounds the rate down until the ticks fit and take several seconds to
    /// wrap. Returns `None` if the parameters are invalid.
    pub(crate) fn nearest(rate: Rate, burst: u64) -> Option<Self> {
        if !Self::is_valid(rate, burst) {
            return None;
        }
        let exact = Self::new(rate, burst).ok().filter(|exact| exact.per_ns <= PER_NS_MAX);
        exact.or_else(|| {
            let (count, period) = (u128::from(rate.count), u128::from(rate.period_ns));
            let per_unit_max = FULL_TICKS_MAX / u128::from(burst);
            // Finer ticks approximate the rate better.
            let per_ns = (per_unit_max * count / period).min(PER_NS_MAX.into()).max(1);
            let per_unit = u64::try_from((per_ns * period).div_ceil(count)).ok()?;
            Self::new(Rate { count: u64::try_from(per_ns).ok()?, period_ns: per_unit }, burst).ok()
        })
    }

    /// Capacity, in units.
    pub(crate) fn burst(&self) -> u64 {
        self.burst
    }

    /// Ticks in a nanosecond.
    pub(crate) fn per_ns(&self) -> u64 {
        self.per_ns
    }

    /// Ticks in a unit.
    pub(crate) fn per_unit(&self) -> u64 {
        self.per_unit
    }

    /// The tick at `now_ns`, modulo 2^64.
    pub(crate) fn tick(&self, now_ns: u64) -> u64 {
        now_ns.wrapping_mul(self.per_ns)
    }

    /// How long a bucket may go unread before [`TokenBucket::missing`] could mistake full for
    /// empty. This is a quarter of the range of the wrapping tick.
    pub(crate) fn horizon_ns(&self) -> u64 {
        (1 << 62) / self.per_ns
    }

    /// Ticks missing at tick `now` from a bucket that is full at tick `full_at`.
    pub(crate) fn missing(full_at: u64, now: u64) -> u64 {
        u64::try_from(full_at.wrapping_sub(now).cast_signed()).unwrap_or(0)
    }

    /// Ticks that pass in `elapsed_ns`, exact for any span.
    pub(crate) fn elapsed(&self, elapsed_ns: u64) -> u128 {
        u128::from(elapsed_ns) * u128::from(self.per_ns)
    }

    /// Whether `cost` units fit when `missing` ticks are missing.
    #[inline(always)]
    pub(crate) fn fit(&self, missing: u64, cost: u64) -> CostFit {
        if cost > self.burst {
            return CostFit::After(Wait::NEVER);
        }
        // At most 2^63 + 2^62: no level lacks 2^63 ticks, and the cost is at most one burst.
        let wanted = missing + cost * self.per_unit;
        if wanted <= self.full {
            CostFit::Fits
        } else {
            CostFit::After(self.wait(wanted - self.full))
        }
    }

    /// Spends `cost` unconditionally. Returns the missing ticks, and whether the debt was clamped
    /// to one burst.
    #[inline]
    pub(crate) fn debit(&self, missing: u64, cost: u64) -> (u64, bool) {
        let bound = self.full * 2;
        let wanted = u128::from(missing) + u128::from(cost) * u128::from(self.per_unit);
        match u64::try_from(wanted) {
            Ok(wanted) if wanted <= bound => (wanted, false),
            // A queue may have booked a turn beyond the bound.
            _ => (bound.max(missing), true),
        }
    }

    /// The missing ticks after a refund of `cost`.
    pub(crate) fn refund(&self, missing: u64, cost: u64) -> u64 {
        missing.saturating_sub(cost.saturating_mul(self.per_unit))
    }

    /// Whole units left when `missing` ticks are missing; 0 in debt.
    #[inline]
    pub(crate) fn remaining(&self, missing: u64) -> u64 {
        self.full.saturating_sub(missing) / self.per_unit
    }

    /// Time in which `ticks` pass, rounded up to the nanosecond.
    #[inline]
    pub(crate) fn wait(&self, ticks: u64) -> Wait {
        // For most limits a tick is a nanosecond, and a division costs as much as a lookup.
        Wait::from_ns(if self.per_ns == 1 { ticks } else { ticks.div_ceil(self.per_ns) })
    }

    /// Time in which an empty bucket fills.
    pub(crate) fn window(&self) -> Wait {
        self.window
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

    const SECOND: u64 = 1_000_000_000;

    fn bucket(count: u64, period_ns: u64, burst: u64) -> TokenBucket {
        TokenBucket::new(Rate { count, period_ns }, burst).unwrap()
    }

    #[test]
    fn reduces_the_rate_to_lowest_terms() {
        let b = bucket(100, 3_600 * SECOND, 100);
        assert_eq!((b.per_ns, b.per_unit), (1, 36 * SECOND));
        let b = bucket(999_999_937, SECOND, 1);
        assert_eq!((b.per_ns, b.per_unit), (999_999_937, SECOND));
    }

    #[test]
    fn rejects_invalid_parameters() {
        let new = |count, period_ns, burst| TokenBucket::new(Rate { count, period_ns }, burst);
        assert!(new(0, SECOND, 1).unwrap_err().contains("deny = true"));
        assert!(new(5, 0, 1).unwrap_err().contains("unlimited = true"));
        assert!(new(1, SECOND, 0).unwrap_err().contains("burst of 0"));
        assert!(new(3 * SECOND, SECOND, 1).unwrap_err().contains("per nanosecond"));
    }

    #[test]
    fn accepts_the_largest_capacity_that_fits_and_refuses_one_more() {
        // 2^62 - 1 = 3 * 715827883 * 2147483647: with 715827883 ns a unit the division is exact.
        let per_unit = 715_827_883;
        let most = u64::try_from(FULL_TICKS_MAX).unwrap() / per_unit;
        let rate = Rate { count: 1, period_ns: per_unit };
        let b = TokenBucket::new(rate, most).unwrap();
        assert_eq!(u128::from(b.full), FULL_TICKS_MAX);
        assert_eq!(b.debit(b.full, u64::MAX), (b.full * 2, true));
        assert_eq!(b.fit(b.full * 2, most), CostFit::After(b.wait(b.full * 2)));
        let refusal = TokenBucket::new(rate, most + 1).unwrap_err();
        assert!(refusal.contains(&format!("lower the burst to {most}")), "{refusal}");
    }

    #[test]
    fn never_has_room_for_more_than_the_capacity() {
        let b = bucket(1, 86_400 * SECOND, 1);
        for cost in [2, 1 << 31, 1 << 32, u64::MAX >> 1, u64::MAX] {
            assert_eq!(b.fit(0, cost), CostFit::After(Wait::NEVER));
        }
        assert_eq!(b.fit(0, 1), CostFit::Fits);
    }

    #[test]
    fn waits_are_rounded_up_to_the_nanosecond() {
        let b = bucket(3, 2 * SECOND, 3);
        assert_eq!((b.per_ns, b.per_unit), (3, 2 * SECOND));
        let missing = b.debit(0, 3).0;
        assert_eq!(b.fit(missing, 1), CostFit::After(Wait::from_ns(666_666_667)));
    }

    #[test]
    fn a_refund_never_fills_above_full() {
        let b = bucket(1, SECOND, 5);
        assert_eq!(b.refund(b.debit(0, 2).0, 1), b.debit(0, 1).0);
        assert_eq!(b.refund(b.debit(0, 2).0, u64::MAX), 0);
    }

    #[test]
    fn a_debt_is_bounded_by_one_burst_and_leaves_nothing() {
        let b = bucket(1, SECOND, 5);
        let (missing, clipped) = b.debit(0, 8);
        assert_eq!((b.remaining(missing), clipped), (0, false));
        assert_eq!(b.fit(missing, 0), CostFit::After(Wait::from_ns(3 * SECOND)));
        assert_eq!(b.debit(missing, 2), (b.full * 2, false));
        assert_eq!(b.debit(missing, 3), (b.full * 2, true));
    }

    #[test]
    fn missing_is_right_when_the_tick_wraps() {
        assert_eq!(TokenBucket::missing(5, u64::MAX - 4), 10);
        assert_eq!(TokenBucket::missing(u64::MAX - 4, 5), 0);
        assert_eq!(TokenBucket::missing(7, 7), 0);
    }
}
