//! Describes how much a quota admits, and how its algorithm counts.

use limiter::internals::unknown_variant;
use limiter::{Quota, Window};

use crate::display::count;
use crate::syntax::error::quoted;
use crate::syntax::value::{show_rate, show_time};
use crate::syntax::window::show_calendar;

/// A sliding log stores one timestamp per unit, and a concurrency limit one per slot.
const LOG_UNIT_BYTES: u64 = 8;

#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn describe_quota(quota: &Quota) -> String {
    match quota {
        Quota::Deny => "nothing".into(),
        Quota::Unlimited => "everything".into(),
        Quota::Carried => "set per request".into(),
        Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
            format!("{}, burst {burst}", show_rate(*rate))
        }
        Quota::FixedWindow { limit, window } => match window {
            Window::Period(ns) => {
                format!("{limit} in each window of {}", show_time(u128::from(*ns), 1))
            }
            Window::Calendar(calendar) => {
                format!("{limit} in each {}", show_calendar(calendar.span()))
            }
            _ => unknown_variant(),
        },
        Quota::SlidingWindow { limit, period_ns } => {
            format!("{limit} in about any {}", show_time(u128::from(*period_ns), 1))
        }
        Quota::SlidingLog { limit, period_ns } => {
            format!("at most {limit} in any {}", show_time(u128::from(*period_ns), 1))
        }
        Quota::Concurrency { limit, lease_ns } => {
            let lease = show_time(u128::from(*lease_ns), 1);
            format!("{} at a time, each with a lease of {lease}", count(limit, "call"))
        }
        _ => unknown_variant(),
    }
}

/// Describes how fast a bucket refills. Other quotas return `None`.
pub(super) fn describe_refill(quota: &Quota) -> Option<String> {
    let (Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. }) = quota
    else {
        return None;
    };
    let period_ns = u128::from(rate.period_ns);
    let one = show_time(period_ns, rate.count.into());
    let full = show_time(period_ns * u128::from(*burst), rate.count.into());
    Some(format!("one per {one}; empty to full in {full}"))
}

/// Describes how the algorithm counts. Empty if [`describe_quota`] leaves nothing to add.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn describe_algorithm(quota: &Quota) -> String {
    let how = match quota {
        Quota::Deny | Quota::Unlimited | Quota::Carried | Quota::TokenBucket { .. } => {
            return String::new();
        }
        Quota::LeakyBucket { queue: false, .. } => {
            "a meter: a call that fits passes at once, as with a token bucket".into()
        }
        Quota::LeakyBucket { rate, burst, .. } => {
            let (period, count) = (u128::from(rate.period_ns), u128::from(rate.count));
            let last = show_time(period * u128::from(burst.saturating_sub(1)), count);
            format!(
                "a queue: a call that passes gets a time slot (`delay_ms`), one per {}, at most \
                 {last} ahead",
                show_time(period, count)
            )
        }
        Quota::FixedWindow { window, .. } => match window {
            Window::Period(ns) => {
                let time = show_time(u128::from(*ns), 1);
                format!("each window begins a whole number of {time} after 1970-01-01 00:00 UTC")
            }
            Window::Calendar(calendar) => {
                format!("each begins at a midnight of {}", quoted(calendar.zone()))
            }
            _ => unknown_variant(),
        },
        Quota::SlidingWindow { .. } => "counts the current window, plus the previous one \
                                        weighted by its overlap with the last period"
            .into(),
        Quota::SlidingLog { limit, .. } => {
            let bytes = u128::from(*limit) * u128::from(LOG_UNIT_BYTES);
            format!(
                "the time of each unit is kept, {LOG_UNIT_BYTES} B for each: {bytes} B for a \
                 bucket that is used up, in addition to its entry"
            )
        }
        Quota::Concurrency { limit, .. } => format!(
            "a slot is free again when its reservation is settled or expires; {} B for a bucket \
             with all slots taken, in addition to its entry and the reservations",
            u128::from(*limit) * u128::from(LOG_UNIT_BYTES)
        ),
        _ => unknown_variant(),
    };
    let algorithm = quota.algorithm().expect("a quota that counts has an algorithm");
    format!("{algorithm}: {how}")
}
