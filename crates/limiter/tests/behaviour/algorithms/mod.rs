//! Tests all five algorithms through the public API of a standalone limiter.

mod agreement;
mod full;
mod memory;
mod model;
mod values;
mod wall_clock;

use limiter::internals::LOG_MAX;
use limiter::{Calendar, CalendarSpan, Limiter, Quota, Rate, Window};

use crate::support::SECOND;

/// 2026-12-01T12:00:00Z.
pub(crate) const NOON: u64 = 1_796_126_400 * SECOND;

/// A leaky bucket as a meter that holds `burst` units and drains `count` per `period_ns`.
pub(crate) fn meter(burst: u64, count: u64, period_ns: u64) -> Quota {
    Quota::LeakyBucket { rate: Rate { count, period_ns }, burst, queue: false }
}

/// Like `meter`, but as a queue.
pub(crate) fn queue(burst: u64, count: u64, period_ns: u64) -> Quota {
    Quota::LeakyBucket { rate: Rate { count, period_ns }, burst, queue: true }
}

/// `limit` units in each window of `period_ns`.
pub(crate) fn fixed(limit: u64, period_ns: u64) -> Quota {
    Quota::FixedWindow { limit, window: Window::Period(period_ns) }
}

/// `limit` units in each window of a calendar.
pub(crate) fn calendar(limit: u64, span: CalendarSpan, zone: &str) -> Quota {
    let calendar = Calendar::new(span, zone).unwrap();
    Quota::FixedWindow { limit, window: Window::Calendar(calendar) }
}

/// A sliding window counter of `limit` units per `period_ns`.
pub(crate) fn sliding(limit: u64, period_ns: u64) -> Quota {
    Quota::SlidingWindow { limit, period_ns }
}

/// A sliding log of `limit` units per `period_ns`.
pub(crate) fn log(limit: u64, period_ns: u64) -> Quota {
    Quota::SlidingLog { limit, period_ns }
}

/// Each algorithm by name, with a capacity of `limit` and a rate of `limit` per `period_ns`.
pub(crate) fn each(limit: u64, period_ns: u64) -> Vec<(&'static str, Quota)> {
    let rate = Rate { count: limit, period_ns };
    let mut all = vec![
        ("token-bucket", Quota::TokenBucket { rate, burst: limit }),
        ("leaky-bucket", meter(limit, limit, period_ns)),
        ("queue", queue(limit, limit, period_ns)),
        ("fixed-window", fixed(limit, period_ns)),
        ("sliding-window", sliding(limit, period_ns)),
    ];
    if limit <= LOG_MAX {
        all.push(("sliding-log", log(limit, period_ns)));
    }
    all
}

/// Like [`each`], for a test that floods the store. The default run takes one algorithm whose entries
/// have a fixed size, and one whose entries grow.
pub(crate) fn each_to_flood(limit: u64, period_ns: u64) -> Vec<(&'static str, Quota)> {
    let mut quick = each(limit, period_ns);
    quick.retain(|(name, _)| ["token-bucket", "sliding-log"].contains(name));
    crate::support::quick_or_all(quick, each(limit, period_ns))
}

/// Sets the wall clock at `now_ns`, relative to noon.
pub(crate) fn set_wall(limiter: &Limiter, now_ns: u64, after_noon_ns: u64) {
    limiter.set_wall(now_ns, NOON + after_noon_ns);
}
