//! Parses the override that an operator gives one key at run time. It uses the syntax of the file.

use limiter::internals::{LOG_MAX, unknown_variant};
use limiter::{Calendar, Quota, Window};

use super::reservations::DEFAULT_LEASE_NS;
use crate::syntax::value::{parse_duration, parse_rate, show_rate, show_time};
use crate::syntax::window::{WindowLimit, WindowPeriod, parse_window_limit, show_calendar};

const NEEDS_SLOTS: &str = "the limit is a concurrency limit; give `concurrency`, a number of slots";

/// The parameters of an operator's override. Exactly one of `rate`, `limit`, `concurrency`, `deny`
/// and `unlimited` must be set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OverrideParameters<'t> {
    /// A rate such as `10/s`, for a token or leaky bucket.
    pub rate: Option<&'t str>,
    /// The burst that goes with `rate`. `None` means the rate's count.
    pub burst: Option<u64>,
    /// A count per window such as `5 per 15m`, for a window or log.
    pub limit: Option<&'t str>,
    /// A number of slots, for a concurrency limit.
    pub concurrency: Option<u64>,
    /// Denies every request.
    pub deny: bool,
    /// Admits every request.
    pub unlimited: bool,
}

impl OverrideParameters<'_> {
    /// Builds the quota that replaces `base`, with the same algorithm. A `base` that counts nothing
    /// is treated as a token bucket.
    ///
    /// # Errors
    /// The message says what is wrong and what to give instead.
    pub fn quota(&self, base: &Quota) -> Result<Quota, String> {
        let given = [
            self.rate.is_some(),
            self.limit.is_some(),
            self.concurrency.is_some(),
            self.deny,
            self.unlimited,
        ];
        match given.iter().filter(|is_given| **is_given).count() {
            1 => {}
            0 => {
                return Err("the override has no quota; give a rate, a limit, `concurrency`, \
                            `deny` or `unlimited`"
                    .into());
            }
            _ => {
                return Err("only one of a rate, a limit, `concurrency`, `deny` and `unlimited` \
                            can be set"
                    .into());
            }
        }
        if self.burst.is_some() && self.rate.is_none() {
            return Err("`burst` has no effect without a rate".into());
        }
        match (self.rate, self.limit, self.concurrency) {
            (Some(rate), ..) => self.bucket(base, rate),
            (_, Some(limit), _) => window(base, limit),
            (.., Some(limit)) => slots(base, limit),
            _ if self.deny => Ok(Quota::Deny),
            _ => Ok(Quota::Unlimited),
        }
    }

    #[deny(clippy::wildcard_enum_match_arm)]
    fn bucket(&self, base: &Quota, rate: &str) -> Result<Quota, String> {
        let rate = parse_rate(rate)?;
        let burst = self.burst.unwrap_or(rate.count);
        if burst == 0 {
            return Err("a burst of 0 lets nothing through; say `deny` instead".into());
        }
        match base {
            Quota::LeakyBucket { queue, .. } => {
                Ok(Quota::LeakyBucket { rate, burst, queue: *queue })
            }
            Quota::TokenBucket { .. } | Quota::Deny | Quota::Unlimited | Quota::Carried => {
                Ok(Quota::TokenBucket { rate, burst })
            }
            Quota::FixedWindow { .. } | Quota::SlidingWindow { .. } | Quota::SlidingLog { .. } => {
                let word = base.algorithm().expect("windows and logs have an algorithm");
                let example =
                    if base.calendar().is_some() { "1000 per calendar-day" } else { "5 per 15m" };
                Err(format!("the limit is a `{word}`; give a count per window, as `{example}`"))
            }
            Quota::Concurrency { .. } => Err(NEEDS_SLOTS.into()),
            _ => unknown_variant(),
        }
    }
}

/// Formats `quota` as an operator writes it: `100/s burst 500`, `3 per 1h`, `concurrency 5`.
#[deny(clippy::wildcard_enum_match_arm)]
pub fn describe_override(quota: &Quota) -> String {
    let time = |ns: u64| show_time(u128::from(ns), 1).replace(' ', "");
    let per = |limit: u64, ns: u64| format!("{limit} per {}", time(ns));
    match quota {
        Quota::Deny => "deny".into(),
        Quota::Unlimited => "unlimited".into(),
        Quota::Carried => "set per request".into(),
        Quota::TokenBucket { rate, burst } | Quota::LeakyBucket { rate, burst, .. } => {
            format!("{} burst {burst}", show_rate(*rate))
        }
        Quota::FixedWindow { limit, window } => match window {
            Window::Period(ns) => per(*limit, *ns),
            Window::Calendar(calendar) => {
                let from =
                    match calendar.billing_day().filter(|it| *it != limiter::BillingDay::FIRST) {
                        Some(it) if calendar.span() == limiter::CalendarSpan::Year => {
                            format!(" from day {} of month {}", it.day(), it.month())
                        }
                        Some(it) => format!(" from day {}", it.day()),
                        None => String::new(),
                    };
                format!("{limit} per {}{from}", show_calendar(calendar.span()))
            }
            _ => unknown_variant(),
        },
        Quota::SlidingWindow { limit, period_ns } | Quota::SlidingLog { limit, period_ns } => {
            per(*limit, *period_ns)
        }
        Quota::Concurrency { limit, .. } => format!("concurrency {limit}"),
        _ => unknown_variant(),
    }
}

#[deny(clippy::wildcard_enum_match_arm)]
fn window(base: &Quota, limit: &str) -> Result<Quota, String> {
    let WindowLimit { count: limit, per } = parse_window_limit(limit)?;
    let length_ns = || match per {
        WindowPeriod::Time(period_ns) => Ok(period_ns),
        WindowPeriod::Calendar(_) => {
            Err("a calendar window needs a limit that is a `fixed-window`")
        }
    };
    match base {
        Quota::FixedWindow { window, .. } => {
            Ok(Quota::FixedWindow { limit, window: window_like(window, per)? })
        }
        Quota::SlidingWindow { .. } => Ok(Quota::SlidingWindow { limit, period_ns: length_ns()? }),
        Quota::SlidingLog { .. } => {
            let period_ns = length_ns()?;
            if limit > LOG_MAX {
                return Err(format!("a sliding log allows {LOG_MAX} at most, not {limit}"));
            }
            Ok(Quota::SlidingLog { limit, period_ns })
        }
        Quota::Concurrency { .. } => Err(NEEDS_SLOTS.into()),
        Quota::TokenBucket { .. }
        | Quota::LeakyBucket { .. }
        | Quota::Deny
        | Quota::Unlimited
        | Quota::Carried => {
            Err("the limit is a bucket; give a rate, as `10/s`, and a burst".into())
        }
        _ => unknown_variant(),
    }
}

/// The windows of the length `per`, which must be of the same kind as `base`.
fn window_like(base: &Window, per: WindowPeriod) -> Result<Window, String> {
    match (base, per) {
        (Window::Calendar(calendar), WindowPeriod::Calendar(unit)) => {
            let week_start = if let limiter::CalendarSpan::Week(day) = calendar.span() {
                day
            } else {
                limiter::Weekday::Monday
            };
            let calendar = Calendar::new(unit.span(week_start), calendar.zone());
            calendar.map(Window::Calendar).map_err(|why| why.to_string())
        }
        (Window::Calendar(_), WindowPeriod::Time(_)) => {
            Err("the limit uses calendar windows; give one, such as `1000 per calendar-day`".into())
        }
        (_, WindowPeriod::Calendar(_)) => {
            Err("the limit uses fixed-length windows; give one, such as `5 per 15m`".into())
        }
        (_, WindowPeriod::Time(period_ns)) => Ok(Window::Period(period_ns)),
    }
}

/// Accepts any `base`, because an override in the file may have slots although its limit has none.
/// The limiter takes the lease from the rule that matches the key, and refuses one without slots.
fn slots(base: &Quota, limit: u64) -> Result<Quota, String> {
    let lease_ns = match *base {
        Quota::Concurrency { lease_ns, .. } => lease_ns,
        _ => DEFAULT_LEASE_NS,
    };
    match limit {
        0 => Err("a concurrency of 0 lets nothing through; say `deny` instead".into()),
        1..=LOG_MAX => Ok(Quota::Concurrency { limit, lease_ns }),
        _ => Err(format!("a key has {LOG_MAX} slots at most, not {limit}")),
    }
}

/// Parses the duration of a ban or override, such as `15m` or `30d`, into nanoseconds.
///
/// # Errors
/// The message says what is wrong and what to write instead.
pub fn parse_time(text: &str) -> Result<u64, String> {
    parse_duration(text)
}

#[cfg(test)]
mod tests {
    use limiter::{CalendarSpan, Rate, Weekday};

    use super::*;

    const RATE: Rate = Rate { count: 10, period_ns: 1_000_000_000 };
    const BUCKET: Quota = Quota::TokenBucket { rate: RATE, burst: 100 };
    const SLOTS: Quota = Quota::Concurrency { limit: 10, lease_ns: 7_000_000 };

    fn concurrency(slots: u64) -> OverrideParameters<'static> {
        OverrideParameters { concurrency: Some(slots), ..OverrideParameters::default() }
    }

    fn rate(text: &str) -> OverrideParameters<'_> {
        OverrideParameters { rate: Some(text), ..OverrideParameters::default() }
    }

    fn limit(text: &str) -> OverrideParameters<'_> {
        OverrideParameters { limit: Some(text), ..OverrideParameters::default() }
    }

    #[test]
    fn an_override_keeps_the_algorithm_of_its_limit() {
        let leaky = Quota::LeakyBucket { rate: RATE, burst: 1, queue: true };
        let five = Rate { count: 5, ..RATE };
        assert_eq!(rate("5/s").quota(&BUCKET), Ok(Quota::TokenBucket { rate: five, burst: 5 }));
        assert_eq!(
            OverrideParameters { burst: Some(7), ..rate("5/s") }.quota(&leaky),
            Ok(Quota::LeakyBucket { rate: five, burst: 7, queue: true })
        );
        let log = Quota::SlidingLog { limit: 1, period_ns: 1 };
        assert_eq!(
            limit("5 per 1s").quota(&log),
            Ok(Quota::SlidingLog { limit: 5, period_ns: 1_000_000_000 })
        );
        let span = CalendarSpan::Week(Weekday::Sunday);
        let calendar = |span| Calendar::new(span, "Europe/Berlin").expect("a zone");
        let week = Quota::FixedWindow { limit: 1, window: Window::Calendar(calendar(span)) };
        assert_eq!(
            limit("5 per calendar-week").quota(&week),
            Ok(Quota::FixedWindow { limit: 5, window: Window::Calendar(calendar(span)) })
        );
        let deny = OverrideParameters { deny: true, ..OverrideParameters::default() };
        assert_eq!(deny.quota(&log), Ok(Quota::Deny));
        let unlimited = OverrideParameters { unlimited: true, ..OverrideParameters::default() };
        assert_eq!(unlimited.quota(&BUCKET), Ok(Quota::Unlimited));
    }

    #[test]
    fn an_override_of_slots_keeps_the_lease() {
        let quota = concurrency(LOG_MAX).quota(&SLOTS).expect("it is within the bound");
        assert_eq!(quota, Quota::Concurrency { limit: LOG_MAX, lease_ns: 7_000_000 });
        assert_eq!(describe_override(&quota), "concurrency 10000");
    }

    #[test]
    fn the_proposed_count_fits_the_window() {
        let day = Calendar::new(CalendarSpan::Day, "UTC").expect("a zone");
        for window in [Window::Calendar(day), Window::Period(1_000_000)] {
            let base = Quota::FixedWindow { limit: 1, window };
            let message = rate("5/s").quota(&base).expect_err("a window has no rate");
            let proposal = message.rsplit('`').nth(1).expect("a proposal");
            assert!(limit(proposal).quota(&base).is_ok(), "{message}");
        }
    }

    #[test]
    fn rejects_parameters_that_do_not_fit_the_limit() {
        let window = Quota::SlidingWindow { limit: 1, period_ns: 1_000_000 };
        let log = Quota::SlidingLog { limit: 1, period_ns: 1 };
        for (exception, base, why) in [
            (OverrideParameters::default(), &BUCKET, "has no quota"),
            (OverrideParameters { deny: true, ..rate("5/s") }, &BUCKET, "only one"),
            (OverrideParameters { burst: Some(1), ..limit("5 per 1s") }, &window, "without a rate"),
            (OverrideParameters { burst: Some(0), ..rate("5/s") }, &BUCKET, "burst of 0"),
            (rate("5/s"), &window, "is a `sliding-window`"),
            (rate("5"), &BUCKET, "write it like"),
            (limit("5 per 1s"), &BUCKET, "is a bucket"),
            (limit("10001 per 1s"), &log, "10000 at most"),
            (limit("5 per calendar-day"), &window, "is a `fixed-window`"),
            (rate("5/s"), &SLOTS, "give `concurrency`"),
            (limit("5 per 1s"), &SLOTS, "give `concurrency`"),
            (concurrency(0), &SLOTS, "say `deny`"),
            (concurrency(LOG_MAX + 1), &SLOTS, "10000 slots at most"),
            (OverrideParameters { deny: true, ..concurrency(5) }, &SLOTS, "only one"),
        ] {
            let error = exception.quota(base).expect_err(why);
            assert!(error.contains(why), "{error}");
        }
    }
}
