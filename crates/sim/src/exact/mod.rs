//! Reference models: an exact central limiter for each algorithm.
//!
//! Each model follows the definition of its algorithm, and shares no logic with the limiter under
//! test.

mod bucket;
mod log;
mod window;

pub use bucket::ExactBucket;
pub use log::ExactLog;
pub use window::ExactWindow;

use limiter::Rate;

/// The reference model of one bucket.
///
/// With [`Self::try_spend`] it acts as a limiter and never goes into debt. With [`Self::charge`] it
/// follows a cluster's admissions, and its deepest debt is the cluster's overshoot.
///
/// Amounts are in ticks. A tick is one unit for a fixed window or a log, and one unit-millisecond
/// for a sliding window. Time must not move backwards.
#[derive(Clone, Debug)]
pub enum Exact {
    /// A token bucket or leaky bucket, which refills continuously.
    Bucket(ExactBucket),
    /// A fixed or sliding window, which assigns usage to windows of the wall clock.
    Window(ExactWindow),
    /// A sliding log, in which usage counts for one period.
    Log(ExactLog),
}

impl Exact {
    /// A full bucket of `burst` units, refilled at `rate`.
    pub fn bucket(burst: u64, rate: Rate) -> Self {
        Self::Bucket(ExactBucket::new(burst, rate))
    }

    /// Admits `limit` units per window of `period_ns`, aligned to the Unix epoch. `unix_ns` is the
    /// Unix time at time 0.
    pub fn fixed_window(limit: u64, period_ns: u64, unix_ns: u64) -> Self {
        Self::Window(ExactWindow::fixed(limit, period_ns, unix_ns))
    }

    /// Like [`Self::fixed_window`], but the previous window also counts, weighted by its overlap
    /// with the last period.
    pub fn sliding_window(limit: u64, period_ns: u64, unix_ns: u64) -> Self {
        Self::Window(ExactWindow::sliding(limit, period_ns, unix_ns))
    }

    /// At most `limit` units in any period of `period_ns`.
    pub fn sliding_log(limit: u64, period_ns: u64) -> Self {
        Self::Log(ExactLog::new(limit, period_ns))
    }

    /// Ticks in a unit.
    pub fn per_unit(&self) -> u64 {
        match self {
            Self::Bucket(bucket) => bucket.parameters().per_unit,
            Self::Window(window) => window.per_unit(),
            Self::Log(_) => 1,
        }
    }

    /// Capacity, in units.
    pub fn capacity(&self) -> u64 {
        match self {
            Self::Bucket(bucket) => bucket.parameters().burst,
            Self::Window(window) => window.limit(),
            Self::Log(log) => log.limit(),
        }
    }

    /// Converts `units` to ticks.
    pub fn ticks(&self, units: u64) -> i128 {
        i128::from(units) * i128::from(self.per_unit())
    }

    /// The capacity, in ticks.
    pub fn full(&self) -> i128 {
        self.ticks(self.capacity())
    }

    /// Ticks left at `now_ns`.
    pub fn level_at(&mut self, now_ns: u64) -> i128 {
        self.level_seen(now_ns, 0)
    }

    /// Ticks left at `now_ns`, for a wall clock that is `ahead_ns` ahead.
    pub fn level_seen(&mut self, now_ns: u64, ahead_ns: i64) -> i128 {
        match self {
            Self::Bucket(bucket) => bucket.level_at(now_ns),
            Self::Window(window) => window.level_seen(now_ns, ahead_ns),
            Self::Log(log) => log.level_at(now_ns),
        }
    }

    /// The last time at which the bucket was observed to be idle.
    pub fn full_at_ns(&self) -> u64 {
        match self {
            Self::Bucket(bucket) => bucket.full_at_ns(),
            Self::Window(window) => window.full_at_ns(),
            Self::Log(log) => log.full_at_ns(),
        }
    }

    /// Takes `cost` units if they are available.
    pub fn try_spend(&mut self, now_ns: u64, cost: u64) -> bool {
        match self {
            Self::Bucket(bucket) => bucket.try_spend(now_ns, cost),
            Self::Window(window) => window.try_spend(now_ns, cost),
            Self::Log(log) => log.try_spend(now_ns, cost),
        }
    }

    /// Takes `cost` units, going into debt if necessary.
    pub fn charge(&mut self, now_ns: u64, cost: u64) {
        self.charge_seen(now_ns, 0, cost);
    }

    /// Like [`Self::charge`], for a wall clock that is `ahead_ns` ahead.
    pub fn charge_seen(&mut self, now_ns: u64, ahead_ns: i64, cost: u64) {
        match self {
            Self::Bucket(bucket) => bucket.charge(now_ns, cost),
            Self::Window(window) => window.charge_seen(now_ns, ahead_ns, cost),
            Self::Log(log) => log.charge(now_ns, cost),
        }
    }

    /// Refunds `units` to a bucket, up to its capacity. Windows and logs ignore refunds.
    pub fn refund(&mut self, now_ns: u64, units: u64) {
        if let Self::Bucket(bucket) = self {
            bucket.refund(now_ns, units);
        }
    }

    /// The most ticks refilled in the `elapsed_ns` before `now_ns`, for a wall clock that is
    /// `ahead_ns` ahead.
    pub fn refilled_before(&self, now_ns: u64, ahead_ns: i64, elapsed_ns: u64) -> i128 {
        match self {
            Self::Bucket(bucket) => bucket.refill(elapsed_ns),
            Self::Window(window) => window.refilled_before(now_ns, ahead_ns, elapsed_ns),
            Self::Log(log) => log.refilled_before(now_ns, elapsed_ns),
        }
    }

    /// The most ticks refilled in the `elapsed_ns` after `now_ns`, without further usage.
    pub fn refilled_after(&self, now_ns: u64, ahead_ns: i64, elapsed_ns: u64) -> i128 {
        match self {
            Self::Bucket(bucket) => bucket.refill(elapsed_ns),
            Self::Window(window) => window.refilled_after(now_ns, ahead_ns, elapsed_ns),
            Self::Log(log) => log.refilled_after(now_ns, elapsed_ns),
        }
    }

    /// The ticks refilled in `elapsed_ns` at the long-term rate.
    pub fn on_average(&self, elapsed_ns: u64) -> i128 {
        let per_ns = |period_ns: u64| {
            let ticks = self.full() * i128::from(elapsed_ns);
            (ticks + i128::from(period_ns) - 1) / i128::from(period_ns)
        };
        match self {
            Self::Bucket(bucket) => bucket.refill(elapsed_ns),
            Self::Window(window) => per_ns(window.period_ns()),
            Self::Log(log) => per_ns(log.period_ns()),
        }
    }

    /// The time after which usage expires, in ns. `None` for a bucket, where it depends on later
    /// usage.
    pub fn forgets_after_ns(&self) -> Option<u64> {
        match self {
            Self::Bucket(_) => None,
            Self::Window(window) => Some(window.forgets_after_ns()),
            Self::Log(log) => Some(log.period_ns()),
        }
    }

    /// The distance in ns to the nearest window edge, for a wall clock that is `ahead_ns` ahead.
    /// `None` means that the algorithm has no windows.
    pub fn from_edge_ns(&self, now_ns: u64, ahead_ns: i64) -> Option<u64> {
        match self {
            Self::Window(window) => Some(window.from_edge_ns(now_ns, ahead_ns)),
            Self::Bucket(_) | Self::Log(_) => None,
        }
    }

    /// The lowest level after any charge, in ticks, or the capacity if there was no charge.
    pub fn least(&self) -> i128 {
        match self {
            Self::Bucket(bucket) => bucket.least(),
            Self::Window(window) => window.worst().least(),
            Self::Log(log) => log.worst().least(),
        }
    }

    /// The deepest debt in ticks, and its time. For a bucket this is the usage above capacity plus
    /// refill in the worst window. For windows and logs it is the peak count above the limit.
    pub fn debt_max(&self) -> (i128, u64) {
        match self {
            Self::Bucket(bucket) => bucket.debt_max(),
            Self::Window(window) => window.worst().debt_max(),
            Self::Log(log) => log.worst().debt_max(),
        }
    }
}

/// The lowest level after any charge, and its time.
#[derive(Clone, Copy, Debug)]
pub struct LowWaterMark {
    least: i128,
    at_ns: u64,
}

impl LowWaterMark {
    fn new(full: i128) -> Self {
        Self { least: full, at_ns: 0 }
    }

    fn note(&mut self, level: i128, now_ns: u64) {
        if level < self.least {
            (self.least, self.at_ns) = (level, now_ns);
        }
    }

    /// The level, in ticks.
    pub fn least(&self) -> i128 {
        self.least
    }

    /// The deepest debt in ticks and its time, or zeros if there was no debt.
    pub fn debt_max(&self) -> (i128, u64) {
        if self.least < 0 { (-self.least, self.at_ns) } else { (0, 0) }
    }
}
