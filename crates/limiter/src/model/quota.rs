//! How much a limit admits: its algorithm and the parameters of that.

use std::time::Duration;

use super::calendar::{BillingDay, Calendar};
use super::take::EXACT_LOG_MAX;

/// How much a limit or override admits, and by which algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Quota {
    /// Denies every request.
    Deny,
    /// Admits every request.
    Unlimited,
    /// A token bucket that holds `burst` units and refills at `rate`.
    TokenBucket {
        /// The refill rate.
        rate: Rate,
        /// Capacity, in units; at least 1.
        burst: u64,
    },
    /// A leaky bucket that drains at `rate`.
    LeakyBucket {
        /// The rate at which it drains.
        rate: Rate,
        /// Capacity, in units; at least 1.
        burst: u64,
        /// Whether admitted requests get a [`Verdict::delay`](crate::Verdict::delay) that paces
        /// them at `rate`. Otherwise the bucket is a meter, and they proceed at once.
        queue: bool,
    },
    /// At most `limit` units in each window.
    FixedWindow {
        /// Units; at least 1.
        limit: u64,
        /// The windows.
        window: Window,
    },
    /// At most `limit` units in the current window plus the previous one, which is weighted by its
    /// overlap with the last period.
    SlidingWindow {
        /// Units; at least 1.
        limit: u64,
        /// Length of a window, in nanoseconds: whole milliseconds, at least one.
        period_ns: u64,
    },
    /// At most `limit` units in any period. This is exact, because it stores each unit's time.
    SlidingLog {
        /// Units: 1 to 10,000.
        limit: u64,
        /// Length of the period, in nanoseconds.
        period_ns: u64,
    },
    /// A token bucket whose parameters come with each request. Only the per-request limit
    /// ([`crate::internals::CARRIED`]) uses it.
    #[doc(hidden)]
    Carried,
    /// At most `limit` reservations are open at once. Each takes one slot, whatever its costs. A
    /// plain check takes none, and is denied while none is free.
    Concurrency {
        /// Slots: 1 to 10,000.
        limit: u64,
        /// How long a slot lasts without a renewal, in nanoseconds: one millisecond to
        /// 24 hours.
        lease_ns: u64,
    },
}

/// The highest limit of a sliding log. Each unit takes eight bytes until it expires.
pub const LOG_MAX: u64 = 10_000;

/// How time is divided into fixed windows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Window {
    /// Windows of this many nanoseconds, aligned to the Unix epoch. The length must be a positive
    /// whole number of milliseconds.
    Period(u64),
    /// Days, weeks, months or years of a time zone.
    Calendar(Calendar),
}

impl Quota {
    /// Returns the calendar of a fixed window that has one.
    pub fn calendar(&self) -> Option<&Calendar> {
        match self {
            Self::FixedWindow { window: Window::Calendar(calendar), .. } => Some(calendar),
            _ => None,
        }
    }

    /// Applies [`Calendar::with_billing_day`]. A quota without a calendar stays as it is.
    #[must_use]
    pub fn with_billing_day(self, day: BillingDay) -> Self {
        match self {
            Self::FixedWindow { limit, window: Window::Calendar(it) } => {
                Self::FixedWindow { limit, window: Window::Calendar(it.with_billing_day(day)) }
            }
            other => other,
        }
    }

    /// Returns the algorithm's name in the configuration, or `None` for `Deny` and `Unlimited`.
    pub fn algorithm(&self) -> Option<&'static str> {
        match self {
            Self::Deny | Self::Unlimited => None,
            Self::TokenBucket { .. } => Some("token-bucket"),
            Self::LeakyBucket { .. } => Some("leaky-bucket"),
            Self::FixedWindow { .. } => Some("fixed-window"),
            Self::SlidingWindow { .. } => Some("sliding-window"),
            Self::SlidingLog { .. } => Some("sliding-log"),
            Self::Carried => Some("carried"),
            Self::Concurrency { .. } => Some("concurrency"),
        }
    }
}

/// A rate: `count` units per `period_ns` nanoseconds, both at least 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Rate {
    /// Units.
    pub count: u64,
    /// Nanoseconds.
    pub period_ns: u64,
}

impl Rate {
    /// `count` units per `period`. A period above 584 years counts as 584 years.
    pub const fn per(count: u64, period: Duration) -> Self {
        let whole_ns = period.as_secs().saturating_mul(1_000_000_000);
        Self { count, period_ns: whole_ns.saturating_add(period.subsec_nanos() as u64) }
    }

    /// `count` units per second.
    pub const fn per_second(count: u64) -> Self {
        Self::per(count, Duration::from_secs(1))
    }

    /// `count` units per minute.
    pub const fn per_minute(count: u64) -> Self {
        Self::per(count, Duration::from_mins(1))
    }

    /// `count` units per hour.
    pub const fn per_hour(count: u64) -> Self {
        Self::per(count, Duration::from_hours(1))
    }

    /// `count` units per 24 hours.
    pub const fn per_day(count: u64) -> Self {
        Self::per(count, Duration::from_hours(24))
    }

    /// A token bucket that refills at this rate and holds `burst` units.
    pub const fn with_burst(self, burst: u64) -> Quota {
        Quota::TokenBucket { rate: self, burst }
    }
}

/// A token bucket whose burst is the count of the rate, as in a configuration file.
impl From<Rate> for Quota {
    fn from(rate: Rate) -> Self {
        rate.with_burst(rate.count)
    }
}

/// Why a quota does not suit a limit. The caller is at fault, and nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum QuotaError {
    /// An exact limit cannot have slots.
    #[error("a concurrency limit cannot be exact; drop `exact`, or count the calls per time")]
    ExactSlots,
    /// The log has this many units, which is too long for an exact limit.
    #[error(
        "an exact sliding log allows {EXACT_LOG_MAX} at most, not {0}; use a `sliding-window` or a \
         token bucket"
    )]
    ExactLog(u64),
    /// Slots cannot have an overdraft.
    #[error(
        "a concurrency limit has no refill that could repay an overdraft; drop `overdraft` and \
         `when_late`"
    )]
    OverdraftOfSlots,
    /// The limit does not exist.
    #[error("there is no such limit")]
    NoLimit,
    /// The limit of this name admits or denies everything.
    #[error("the limit `{0}` has no parameters to override; name a limit that counts")]
    Uncounted(String),
    /// The limit has another algorithm.
    #[error(
        "the limit `{limit}` is a {algorithm}; give the key {algorithm} parameters, `unlimited` or \
         `deny`"
    )]
    Algorithm {
        /// The limit's name.
        limit: String,
        /// The limit's algorithm.
        algorithm: &'static str,
    },
    /// A parameter is out of range. The message says which.
    #[error("{0}")]
    Parameters(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constructors_give_exact_periods() {
        let rates = [Rate::per_second, Rate::per_minute, Rate::per_hour, Rate::per_day];
        let seconds = rates.map(|rate| rate(7).period_ns / 1_000_000_000);
        assert_eq!(seconds, [1, 60, 3_600, 86_400]);
        assert_eq!(Rate::per(7, Duration::new(2, 5)), Rate { count: 7, period_ns: 2_000_000_005 });
        assert_eq!(Rate::per(7, Duration::MAX).period_ns, u64::MAX);
    }

    #[test]
    fn a_rate_alone_has_its_count_as_the_burst() {
        let rate = Rate::per_minute(100);
        assert_eq!(Quota::from(rate), Quota::TokenBucket { rate, burst: 100 });
    }
}
