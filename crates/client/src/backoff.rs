//! Exponential backoff with seeded jitter.
//!
//! A delay is a pure function of the seed and the attempt. This module neither sleeps nor reads a
//! clock.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use rng::Rng;

use crate::clock;

/// Random delays from a range that doubles with each attempt ("full jitter"), so that callers that
/// failed together do not retry together.
///
/// The same seed gives the same delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    seed: u64,
}

impl Backoff {
    /// Creates delays between `min` and `max` with a random seed. A smaller `max` is raised to
    /// `min`.
    pub fn new(min: Duration, max: Duration) -> Self {
        Self::with_seed(min, max, RandomState::new().hash_one(0_u64))
    }

    /// Creates delays between `min` and `max` from `seed`. A smaller `max` is raised to `min`.
    pub fn with_seed(min: Duration, max: Duration, seed: u64) -> Self {
        Self { min, max: max.max(min), seed }
    }

    /// Returns the upper bound of [`Backoff::delay`].
    pub fn max(&self) -> Duration {
        self.max
    }

    /// Returns the delay before `attempt`, counted from 0. It lies between `min` and
    /// `min * 2^(attempt + 1)`, and never exceeds `max`.
    pub fn delay(&self, attempt: u32) -> Duration {
        let spread = self.ceiling(attempt) - self.min;
        self.min + self.random_up_to(spread, attempt)
    }

    /// Returns the delay after a denial: `retry_after` plus jitter, up to the upper end of
    /// [`Backoff::delay`]'s range. Jitter only adds, because an earlier retry could not pass.
    pub fn delay_after(&self, attempt: u32, retry_after: Duration) -> Duration {
        let jitter = self.random_up_to(self.ceiling(attempt), attempt);
        retry_after.saturating_add(jitter)
    }

    fn ceiling(&self, attempt: u32) -> Duration {
        let doubled = attempt.checked_add(1).and_then(|exponent| 2_u32.checked_pow(exponent));
        doubled.and_then(|factor| self.min.checked_mul(factor)).unwrap_or(self.max).min(self.max)
    }

    /// Draws a duration from zero to `bound` inclusive. The same attempt gives the same draw.
    fn random_up_to(&self, bound: Duration, attempt: u32) -> Duration {
        // The seed is an offset into one fixed stream. Users may rely on the delays of a seed.
        let draw = Rng::new(0).at(self.seed.wrapping_add(u64::from(attempt)));
        Duration::from_nanos(rng::scale(draw, clock::to_ns(bound)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: Duration = Duration::from_millis(10);
    const MAX: Duration = Duration::from_secs(1);

    #[test]
    fn delay_stays_between_the_bounds_and_its_range_doubles() {
        for seed in 0..500 {
            let backoff = Backoff::with_seed(MIN, MAX, seed);
            for attempt in 0..40 {
                let ceiling = MAX.min(MIN * 2_u32.saturating_pow(attempt + 1).min(1_000));
                let delay = backoff.delay(attempt);
                assert!((MIN..=ceiling).contains(&delay), "{seed} {attempt} {delay:?}");
            }
        }
    }

    #[test]
    fn delay_is_spread_over_the_whole_range() {
        let delays = (0..1_000).map(|seed| Backoff::with_seed(MIN, MAX, seed).delay(20));
        let in_each_quarter = delays.fold([0; 4], |mut count, delay| {
            let quarter = (delay - MIN).as_nanos() * 4 / ((MAX - MIN).as_nanos() + 1);
            count[usize::try_from(quarter).expect("below 4")] += 1;
            count
        });
        assert!(in_each_quarter.iter().all(|n| (200..300).contains(n)), "{in_each_quarter:?}");
    }

    #[test]
    fn delay_after_a_denial_only_lengthens_retry_after() {
        let retry_after = Duration::from_millis(800);
        let delays: Vec<_> = (0..500)
            .map(|seed| Backoff::with_seed(MIN, MAX, seed).delay_after(0, retry_after))
            .collect();
        assert!(delays.iter().all(|d| (retry_after..=retry_after + MIN * 2).contains(d)));
        assert!(delays.iter().any(|d| *d != delays[0]));
    }

    #[test]
    fn same_seed_gives_the_same_delays_and_another_seed_others() {
        let delays = |seed| (0..8).map(|n| Backoff::with_seed(MIN, MAX, seed).delay(n)).collect();
        let first: Vec<_> = delays(1);
        assert_eq!(first, delays(1));
        assert_ne!(first, delays(2));
    }

    #[test]
    fn delays_of_a_seed_are_stable() {
        let delays_ns =
            |seed| [0, 1, 2].map(|n| Backoff::with_seed(MIN, MAX, seed).delay(n).as_nanos());
        assert_eq!(delays_ns(7), [17_715_466, 17_370_668, 76_642_149]);
        assert_eq!(delays_ns(u64::MAX), [10_000_000, 36_499_325, 40_206_960]);
    }

    #[test]
    fn extreme_bounds_neither_overflow_nor_panic() {
        let backoff = Backoff::with_seed(Duration::MAX, Duration::ZERO, 7);
        assert_eq!(backoff.delay(u32::MAX), Duration::MAX);
        assert_eq!(backoff.delay_after(u32::MAX, Duration::MAX), Duration::MAX);
        assert_eq!(Backoff::with_seed(Duration::ZERO, Duration::ZERO, 7).delay(9), Duration::ZERO);
    }
}
