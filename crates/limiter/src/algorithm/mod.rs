//! The algorithms: pure arithmetic on the state of one bucket, without keys, locks or clocks.
//!
//! An algorithm takes the state and the time. It returns a new state, a wait, or the *missing*
//! ticks, by which the bucket is below full. Token and leaky buckets store a *level*, which is one
//! integer. Windows and logs store a *count*, which also records the time of the usage.

mod count;
mod log;
mod now;
mod saved;
mod token_bucket;
mod window;

pub(crate) use count::{Count, Counter, later};
use log::SlidingLog;
pub(crate) use now::Now;
pub(crate) use token_bucket::{CostFit, TokenBucket};
pub(crate) use window::{WindowCount, WindowCounter};

use crate::model::{Quota, Rate};

/// An algorithm with its parameters.
#[derive(Clone, Debug)]
// An explicit tag is cheaper to test than a niche.
#[repr(u8)]
pub(crate) enum Algorithm {
    /// Token and leaky bucket.
    Level(TokenBucket),
    /// Windows and logs.
    Count(Counter),
}

impl Algorithm {
    /// Validates `quota`. Returns `None` for `Deny` and `Unlimited`, which count nothing.
    pub(crate) fn new(quota: &Quota) -> Result<Option<Self>, String> {
        Ok(Some(match quota {
            Quota::Deny | Quota::Unlimited => return Ok(None),
            Quota::Carried => {
                return Err("only the built-in per-request limit takes its parameters from \
                            requests; choose an algorithm"
                    .into());
            }
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                Self::Level(TokenBucket::new(*rate, *burst)?)
            }
            Quota::FixedWindow { limit, window } => {
                Self::Count(Counter::Window(WindowCounter::fixed(*limit, window)?))
            }
            Quota::SlidingWindow { limit, period_ns } => {
                Self::Count(Counter::Window(WindowCounter::sliding(*limit, *period_ns)?))
            }
            Quota::SlidingLog { limit, period_ns } => {
                Self::Count(Counter::Log(SlidingLog::new(*limit, *period_ns)?))
            }
            Quota::Concurrency { limit, lease_ns } => {
                Self::Count(Counter::Log(SlidingLog::of_slots(*limit, *lease_ns)?))
            }
        }))
    }

    /// A quota that counts like this algorithm, unless that has slots. A level may have a `queue`.
    pub(crate) fn to_quota(&self, queue: bool) -> Quota {
        let (rate @ Rate { period_ns, .. }, limit) = (self.rate(), self.capacity());
        match self {
            Self::Level(_) => Quota::LeakyBucket { rate, burst: limit, queue },
            Self::Count(Counter::Log(_)) => Quota::SlidingLog { limit, period_ns },
            Self::Count(Counter::Window(it)) if it.is_sliding() => {
                Quota::SlidingWindow { limit, period_ns }
            }
            Self::Count(Counter::Window(it)) => {
                Quota::FixedWindow { limit, window: it.to_window() }
            }
        }
    }

    /// Capacity, in units.
    pub(crate) fn capacity(&self) -> u64 {
        match self {
            Self::Level(bucket) => bucket.burst(),
            Self::Count(counter) => counter.limit(),
        }
    }

    /// Ticks in a unit.
    pub(crate) fn per_unit(&self) -> u64 {
        match self {
            Self::Level(bucket) => bucket.per_unit(),
            Self::Count(counter) => counter.per_unit(),
        }
    }

    /// The average refill rate.
    pub(crate) fn rate(&self) -> Rate {
        match self {
            Self::Level(bucket) => Rate { count: bucket.per_ns(), period_ns: bucket.per_unit() },
            Self::Count(counter) => counter.rate(),
        }
    }

    /// The ticks that refill in `elapsed_ns` on average.
    pub(crate) fn flow(&self, elapsed_ns: u64) -> u128 {
        match self {
            Self::Level(bucket) => bucket.elapsed(elapsed_ns),
            Self::Count(counter) => {
                let Rate { count, period_ns } = counter.rate();
                let units = u128::from(count) * u128::from(elapsed_ns);
                units.saturating_mul(counter.per_unit().into()) / u128::from(period_ns.max(1))
            }
        }
    }
}
