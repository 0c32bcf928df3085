//! Computes the smallest limit under which one bucket denies nothing.
//!
//! Running the real limiter for each candidate would take twenty replays. These few lines repeat its
//! arithmetic for the case that all calls pass, and a seeded test holds them to the real one.

use compact::SortedMap;
use config::describe_override;
use limiter::internals::unknown_variant;
use limiter::{BillingDay, Calendar, CalendarSpan, Quota, Rate, Window};

const MS: u64 = 1_000_000;

/// What one or more simultaneous calls ask of a bucket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) unix_ns: u64,
    /// The units that must be left.
    pub(super) needed: u64,
    /// The units that are then taken. A response can cost more than its check has needed.
    pub(super) spent: u64,
}

impl Demand {
    pub(super) fn followed_by(self, next: Self) -> Self {
        Self {
            unix_ns: next.unix_ns,
            needed: self.needed.max(self.spent.saturating_add(next.needed)),
            spent: self.spent.saturating_add(next.spent),
        }
    }
}

/// A quota whose number can vary, while its algorithm and its period stay.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape<'q> {
    /// The number in the file.
    pub(super) configured: u64,
    pub(super) kind: Kind<'q>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind<'q> {
    /// The burst keeps its ratio to the rate. With a fixed one, no rate spares a larger page load.
    Bucket {
        period_ns: u64,
        burst: u64,
    },
    Fixed {
        period_ns: u64,
    },
    Calendar(&'q Calendar),
    Sliding {
        period_ns: u64,
    },
    Log {
        period_ns: u64,
    },
}

impl<'q> Shape<'q> {
    /// Returns `None` for a quota without a period.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn of(quota: &'q Quota) -> Option<Self> {
        let (configured, kind) = match *quota {
            Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
                (rate.count, Kind::Bucket { period_ns: rate.period_ns, burst })
            }
            Quota::FixedWindow { limit, ref window } => match *window {
                Window::Period(period_ns) => (limit, Kind::Fixed { period_ns }),
                Window::Calendar(ref it) => (limit, Kind::Calendar(it)),
                _ => unknown_variant(),
            },
            Quota::SlidingWindow { limit, period_ns } => (limit, Kind::Sliding { period_ns }),
            Quota::SlidingLog { limit, period_ns } => (limit, Kind::Log { period_ns }),
            Quota::Deny | Quota::Unlimited | Quota::Carried | Quota::Concurrency { .. } => {
                return None;
            }
            _ => unknown_variant(),
        };
        Some(Self { configured, kind })
    }

    /// The length of the period, which for a calendar is that of the window at `unix_ns`.
    pub(super) fn period_ns(self, unix_ns: u64) -> u64 {
        match self.kind {
            Kind::Bucket { period_ns, .. }
            | Kind::Fixed { period_ns }
            | Kind::Sliding { period_ns }
            | Kind::Log { period_ns } => period_ns,
            Kind::Calendar(calendar) => {
                let (start_ms, end_ms) = calendar.window_at(unix_ns / MS);
                (end_ms - start_ms).saturating_mul(MS)
            }
        }
    }

    /// The units that can pass at once under `limit`.
    pub(super) fn burst_at(self, limit: u64) -> u64 {
        let Kind::Bucket { burst, .. } = self.kind else { return limit };
        saturated((u128::from(limit) * u128::from(burst)).div_ceil(self.configured.into()))
    }

    /// `limit` as a file has it, such as `100/min`.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(super) fn describe(self, limit: u64) -> String {
        let window = match self.kind {
            Kind::Bucket { period_ns, burst } => {
                let rate = Rate { count: limit, period_ns };
                if burst == self.configured {
                    return config::show_rate(rate);
                }
                return describe_override(&rate.with_burst(self.burst_at(limit)));
            }
            Kind::Fixed { period_ns } | Kind::Sliding { period_ns } | Kind::Log { period_ns } => {
                Window::Period(period_ns)
            }
            Kind::Calendar(calendar) => {
                let span = match calendar.span() {
                    CalendarSpan::Day => "day",
                    CalendarSpan::Week(_) => "week",
                    CalendarSpan::Month => "month",
                    CalendarSpan::Year => "year",
                    _ => unknown_variant(),
                };
                return format!("{limit} per calendar-{span}");
            }
        };
        describe_override(&Quota::FixedWindow { limit, window })
    }

    pub(super) fn peak(self, demands: &[Demand], windows: &mut CalendarWindows<'q>) -> u64 {
        match self.kind {
            Kind::Bucket { period_ns, .. } => smallest(|count| {
                bucket_admits(demands, Rate { count, period_ns }, self.burst_at(count))
            }),
            Kind::Sliding { period_ns } => {
                smallest(|limit| sliding_window_admits(demands, limit, period_ns / MS))
            }
            Kind::Fixed { period_ns } => fixed_window_peak(demands, |unix_ns| unix_ns / period_ns),
            Kind::Calendar(it) => fixed_window_peak(demands, |ns| windows.start_ms(it, ns / MS)),
            Kind::Log { period_ns } => log_peak(demands, period_ns),
        }
    }
}

/// Whether two quotas differ at most in their billing day.
pub(super) fn is_alike(one: &Quota, other: &Quota) -> bool {
    let plain = |quota: &Quota| quota.clone().with_billing_day(BillingDay::FIRST);
    plain(one) == plain(other)
}

/// Remembers the windows of each calendar, because computing one takes as long as reading a line.
/// Each is kept as its end and then its start, in Unix milliseconds.
#[derive(Default)]
pub(super) struct CalendarWindows<'q>(Vec<(&'q Calendar, SortedMap<u64, u64>)>);

impl<'q> CalendarWindows<'q> {
    fn start_ms(&mut self, calendar: &'q Calendar, unix_ms: u64) -> u64 {
        let index = self.0.iter().position(|(it, _)| *it == calendar).unwrap_or(self.0.len());
        if index == self.0.len() {
            self.0.push((calendar, SortedMap::new()));
        }
        let known = &mut self.0[index].1;
        if let Some((_, &start_ms)) = known.range(unix_ms + 1..).next()
            && start_ms <= unix_ms
        {
            return start_ms;
        }
        let (start_ms, end_ms) = calendar.window_at(unix_ms);
        known.insert(end_ms, start_ms);
        start_ms
    }
}

/// The smallest limit that `admits`. Most callers need very little, so the search starts at 1.
fn smallest(admits: impl Fn(u64) -> bool) -> u64 {
    let mut too_low = 0;
    let mut enough = 1;
    while enough < u64::MAX && !admits(enough) {
        too_low = enough;
        enough = enough.saturating_mul(2);
    }
    while enough - too_low > 1 {
        let middle = too_low.midpoint(enough);
        *(if admits(middle) { &mut enough } else { &mut too_low }) = middle;
    }
    enough
}

fn bucket_admits(demands: &[Demand], rate: Rate, burst: u64) -> bool {
    // With these ticks, each nanosecond refills a whole number of them.
    let ticks = |units: u64| u128::from(units) * u128::from(rate.period_ns);
    let mut used: u128 = 0;
    let mut last_ns = 0;
    for demand in demands {
        used = used.saturating_sub(u128::from(demand.unix_ns - last_ns) * u128::from(rate.count));
        last_ns = demand.unix_ns;
        if used.saturating_add(ticks(demand.needed)) > ticks(burst) {
            return false;
        }
        // The limiter drops any debt beyond one burst.
        used = used.saturating_add(ticks(demand.spent)).min(ticks(burst).saturating_mul(2));
    }
    true
}

fn sliding_window_admits(demands: &[Demand], limit: u64, period_ms: u64) -> bool {
    let mut window = 0;
    let mut previous: u64 = 0;
    let mut current: u64 = 0;
    for demand in demands {
        let unix_ms = demand.unix_ns / MS;
        if unix_ms / period_ms != window {
            previous = if unix_ms / period_ms == window + 1 { current } else { 0 };
            current = 0;
            window = unix_ms / period_ms;
        }
        let carried = u128::from(previous) * u128::from(period_ms - unix_ms % period_ms);
        let needed = u128::from(current) + u128::from(demand.needed);
        if carried / u128::from(period_ms) + needed > u128::from(limit) {
            return false;
        }
        current = current.saturating_add(demand.spent);
    }
    true
}

fn fixed_window_peak(demands: &[Demand], mut window_of: impl FnMut(u64) -> u64) -> u64 {
    let mut peak = 1;
    let mut window = None;
    let mut used: u64 = 0;
    for demand in demands {
        let now = window_of(demand.unix_ns);
        if window.replace(now) != Some(now) {
            used = 0;
        }
        peak = peak.max(used.saturating_add(demand.needed));
        used = used.saturating_add(demand.spent);
    }
    peak
}

fn log_peak(demands: &[Demand], period_ns: u64) -> u64 {
    let mut peak = 1;
    let mut used: u128 = 0;
    let mut counted = demands.iter().peekable();
    for demand in demands {
        while let Some(expired) = counted.next_if(|it| demand.unix_ns - it.unix_ns >= period_ns) {
            used -= u128::from(expired.spent);
        }
        peak = peak.max(used + u128::from(demand.needed));
        used += u128::from(demand.spent);
    }
    saturated(peak)
}

/// A trace may have any costs.
fn saturated(units: u128) -> u64 {
    units.try_into().unwrap_or(u64::MAX)
}
