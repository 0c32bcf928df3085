//! Limits and their overrides, as configured and before compilation.

use std::time::Duration;

use super::calendar::{BillingDay, Calendar};
use super::selector::Selector;

/// The maximum total number of limits and overrides. Each has a 16-bit rule number.
pub const RULES_MAX: usize = 65_535;
/// The unit that limits count by default. A request costs one of it by default.
pub const DEFAULT_UNIT: &str = "requests";
/// The name of the per-request limit, whose parameters come with each request, as in `CL.THROTTLE`.
/// All such requests share this limit, and the key alone selects the bucket.
pub const CARRIED: &str = "cl.throttle";
/// Longest name of a limit or override, in bytes.
pub const NAME_BYTES_MAX: usize = 64;

/// A limit: which requests it matches, what it counts, and how much it admits.
#[derive(Clone, Debug)]
pub struct Limit {
    /// Name: 1 to [`NAME_BYTES_MAX`] printable ASCII characters without `"`, `\` and `/`.
    pub name: String,
    /// The requests that the limit applies to.
    pub selector: Selector,
    /// The key template that selects the bucket: `{key}`, `{ip}`, `{tenant}:{endpoint}` or `*`.
    pub key: String,
    /// The unit it counts.
    pub unit: String,
    /// How much the limit admits.
    pub quota: Quota,
    /// What happens to a request that lacks an attribute of the key.
    pub missing: Missing,
    /// The prefix length by which IPv6 addresses in the key are grouped: 1 to 128 bits.
    pub ipv6_prefix: u8,
    /// Whether the limit is only counted and reported, not enforced.
    pub shadow: bool,
    /// What happens on a node that reaches too few of the members.
    pub when_isolated: WhenIsolated,
    /// Exceptions. The most specific one that matches decides instead of the limit.
    pub overrides: Vec<Override>,
}

impl Limit {
    /// A limit of `quota` on every request, one bucket per key.
    pub fn new(name: impl Into<String>, quota: Quota) -> Self {
        Self {
            name: name.into(),
            selector: Selector::default(),
            key: "{key}".into(),
            unit: DEFAULT_UNIT.into(),
            quota,
            missing: Missing::Skip,
            ipv6_prefix: 64,
            shadow: false,
            when_isolated: WhenIsolated::Split,
            overrides: Vec::new(),
        }
    }
}

/// An exception to a limit, with its own buckets.
#[derive(Clone, Debug)]
pub struct Override {
    /// The name, restricted like [`Limit::name`]. `None` derives it from the selector.
    pub name: Option<String>,
    /// The subset of the limit's requests that the override applies to. It must have a condition.
    pub selector: Selector,
    /// How much the override admits.
    pub quota: Quota,
}

/// How much a limit or override admits, and by which algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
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
        /// Units: 1 to [`LOG_MAX`].
        limit: u64,
        /// Length of the period, in nanoseconds.
        period_ns: u64,
    },
    /// A token bucket whose parameters come with each request. Only the per-request limit
    /// ([`crate::CARRIED`]) uses it.
    Carried,
    /// At most `limit` reservations are open at once. Each takes one slot, whatever its costs. A
    /// plain check takes none, and is denied while none is free.
    Concurrency {
        /// Slots: 1 to [`LOG_MAX`].
        limit: u64,
        /// How long a slot lasts without a renewal, in nanoseconds: one millisecond to
        /// [`TTL_MAX`](crate::TTL_MAX).
        lease_ns: u64,
    },
}

/// The highest limit of a sliding log. Each unit takes eight bytes until it expires.
pub const LOG_MAX: u64 = 10_000;

/// How time is divided into fixed windows.
#[derive(Clone, Debug, PartialEq, Eq)]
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

/// What a limit does on a node whose group is isolated: it has less than half of the members, or
/// exactly half without the first of them by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenIsolated {
    /// The group uses its partition quota, like any other group.
    Split,
    /// Admits every request and records the usage as bounded debt.
    Allow,
    /// Denies every request.
    Deny,
}

/// What happens to a request that lacks an attribute of the limit's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missing {
    /// Skips the limit and counts the event.
    Skip,
    /// Denies the request with the reason `deny` and counts the event.
    Deny,
}

/// What happens to a request that no limit matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmatched {
    /// Admits the request and counts the event.
    Allow,
    /// Denies the request with the reason `unmatched` and counts the event.
    Deny,
}

/// What happens to a new key when the store is full and no entry is idle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenFull {
    /// All such keys share one bucket per limit.
    Overflow,
    /// Allowed without being counted in that limit.
    Allow,
    /// Denied, with reason `full`.
    Deny,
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
