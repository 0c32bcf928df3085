//! `share`: divides every limit between several clusters.
//!
//! The units of all shares add up to the limit, and rates are divided exactly.

use std::fmt;

use limiter::internals::unknown_variant;
use limiter::{Quota, Rate};

use crate::syntax::error::quoted;

/// The most parts that a limit can have. It far exceeds any number of regions, so more is a typo.
pub const PARTS_MAX: u64 = 1_000;

/// A consecutive range of the equal parts of a limit, such as `1-3 of 6`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RegionPart {
    /// From 1.
    first: u64,
    /// At least `first`.
    last: u64,
    /// At least `last`, at most [`PARTS_MAX`].
    of: u64,
}

impl fmt::Display for RegionPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, of } = self;
        match first == last {
            true => write!(f, "{first} of {of}"),
            false => write!(f, "{first}-{last} of {of}"),
        }
    }
}

impl RegionPart {
    /// Parses `1 of 3`, or a range such as `1-3 of 6`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let refuse = |why: &str| {
            let text = quoted(text);
            Err(format!("the share {text} {why}"))
        };
        let number = |text: &str| match text.bytes().all(|byte| byte.is_ascii_digit()) {
            true => text.parse::<u64>().ok(),
            false => None,
        };
        let read = text.split_once(" of ").and_then(|(parts, of)| {
            let (first, last) = parts.split_once('-').unwrap_or((parts, parts));
            Some((number(first)?, number(last)?, number(of)?))
        });
        let Some((first, last, of)) = read else {
            return match text.split_once('/').map(|(part, of)| (number(part), number(of))) {
                Some((Some(part), Some(of))) if (1..=of).contains(&part) && of <= PARTS_MAX => {
                    refuse(&format!("is written with ` of `: `{part} of {of}`"))
                }
                _ => refuse("is not valid; write it like `1 of 3`, or `1-3 of 6`"),
            };
        };
        match (first, last, of) {
            (_, _, 0) => refuse("has zero parts; write how many clusters there are: `1 of 3`"),
            (_, _, of) if of > PARTS_MAX => {
                refuse(&format!("has more than {PARTS_MAX} parts; write fewer"))
            }
            (0, ..) | (_, 0, _) => refuse(&format!("begins at 0; the first part is `1 of {of}`")),
            (first, last, of) if first.max(last) > of => {
                refuse(&format!("goes beyond the last part, which is `{of} of {of}`"))
            }
            (first, last, _) if first > last => {
                refuse(&format!("is written backwards; write `{last}-{first} of {of}`"))
            }
            _ => Ok(Self { first, last, of }),
        }
    }

    fn parts(self) -> u64 {
        self.last - self.first + 1
    }

    /// The smallest limit that is sure to give this share one unit.
    pub(crate) fn units_min(self) -> u64 {
        self.of.div_ceil(self.parts())
    }

    /// This share's units of `whole`. Rounding the boundaries makes all shares add up to `whole`.
    fn units(self, whole: u64) -> u64 {
        let upto = |part: u64| u128::from(whole) * u128::from(part) / u128::from(self.of);
        u64::try_from(upto(self.last) - upto(self.first - 1)).expect("a share is at most the whole")
    }

    /// This share of `whole`, exactly. It keeps the count and stretches the period if that gives
    /// whole nanoseconds. Returns `None` if the result does not fit in 64 bits.
    fn rate(self, whole: Rate) -> Option<Rate> {
        let (parts, of) = (u128::from(self.parts()), u128::from(self.of));
        let (count, period) = (u128::from(whole.count), u128::from(whole.period_ns) * of);
        let (count, period) = match period.is_multiple_of(parts) {
            true => (count, period / parts),
            false => (count * parts, period),
        };
        let divisor = if u64::try_from(period.max(count)).is_ok() { 1 } else { gcd(count, period) };
        let narrow = |wide: u128| u64::try_from(wide / divisor).ok();
        Some(Rate { count: narrow(count)?, period_ns: narrow(period)? })
    }

    /// Returns this share of the quota `whole`.
    #[deny(clippy::wildcard_enum_match_arm)]
    pub(crate) fn divide(self, whole: &Quota) -> Result<Quota, DivideError> {
        let units = |whole| match self.units(whole) {
            0 => Err(DivideError::NoUnits(whole)),
            units => Ok(units),
        };
        let rate = |whole| self.rate(whole).ok_or(DivideError::Rate);
        Ok(match whole {
            Quota::Deny | Quota::Unlimited | Quota::Carried => whole.clone(),
            Quota::TokenBucket { rate: whole, burst } => {
                Quota::TokenBucket { rate: rate(*whole)?, burst: units(*burst)? }
            }
            Quota::LeakyBucket { rate: whole, burst, queue } => {
                Quota::LeakyBucket { rate: rate(*whole)?, burst: units(*burst)?, queue: *queue }
            }
            Quota::FixedWindow { limit, window } => {
                Quota::FixedWindow { limit: units(*limit)?, window: window.clone() }
            }
            Quota::SlidingWindow { limit, period_ns } => {
                Quota::SlidingWindow { limit: units(*limit)?, period_ns: *period_ns }
            }
            Quota::SlidingLog { limit, period_ns } => {
                Quota::SlidingLog { limit: units(*limit)?, period_ns: *period_ns }
            }
            Quota::Concurrency { limit, lease_ns } => {
                Quota::Concurrency { limit: units(*limit)?, lease_ns: *lease_ns }
            }
            _ => unknown_variant(),
        })
    }
}

/// Why a limit cannot be divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DivideError {
    /// This cluster would get none of the limit's units, whose total is given.
    NoUnits(u64),
    /// The exact rate does not fit in 64 bits.
    Rate,
}

fn gcd(mut a: u128, mut b: u128) -> u128 {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

#[cfg(test)]
mod tests {
    use limiter::Window;
    use proptest::prelude::*;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn share(text: &str) -> RegionPart {
        RegionPart::parse(text).expect(text)
    }

    #[test]
    fn a_share_is_shown_as_it_is_written() {
        for text in ["1 of 3", "3 of 3", "1-3 of 6", "1 of 1", "1-1000 of 1000"] {
            assert_eq!(share(text).to_string(), text);
        }
        assert_eq!(share("2-2 of 3").to_string(), "2 of 3");
    }

    #[test]
    fn rejects_invalid_shares_with_a_hint() {
        for (text, want) in [
            ("0 of 3", "begins at 0; the first part is `1 of 3`"),
            ("0-2 of 3", "begins at 0; the first part is `1 of 3`"),
            ("4 of 3", "goes beyond the last part, which is `3 of 3`"),
            ("2-4 of 3", "goes beyond the last part, which is `3 of 3`"),
            ("1 of 0", "has zero parts; write how many clusters there are: `1 of 3`"),
            ("3-1 of 6", "is written backwards; write `1-3 of 6`"),
            ("1/3", "is written with ` of `: `1 of 3`"),
            ("1 of 1001", "has more than 1000 parts"),
            ("", "write it like `1 of 3`, or `1-3 of 6`"),
            ("all", "write it like `1 of 3`"),
            ("33%", "write it like `1 of 3`"),
            ("-1 of 3", "write it like `1 of 3`"),
            ("+1 of 3", "write it like `1 of 3`"),
            ("1-2-3 of 4", "write it like `1 of 3`"),
            ("1  of 3", "write it like `1 of 3`"),
            ("1 of 99999999999999999999", "write it like `1 of 3`"),
        ] {
            let message = RegionPart::parse(text).expect_err(text);
            assert!(message.starts_with(&format!("the share `{text}` ")), "{message}");
            assert!(message.ends_with(want) || message.contains(want), "{text}: {message}");
        }
    }

    #[test]
    fn every_algorithm_is_divided() {
        let second = Rate { count: 100, period_ns: SECOND };
        let third = Rate { count: 100, period_ns: 3 * SECOND };
        let window = Window::Period(SECOND);
        let bucket = |rate, burst| Quota::TokenBucket { rate, burst };
        let leaky = |rate, burst| Quota::LeakyBucket { rate, burst, queue: true };
        let fixed = |limit| Quota::FixedWindow { limit, window: window.clone() };
        let sliding = |limit| Quota::SlidingWindow { limit, period_ns: SECOND };
        let log = |limit| Quota::SlidingLog { limit, period_ns: SECOND };
        for (whole, part) in [
            (bucket(second, 50), bucket(third, 17)),
            (leaky(second, 50), leaky(third, 17)),
            (fixed(50), fixed(17)),
            (sliding(50), sliding(17)),
            (log(50), log(17)),
            (Quota::Deny, Quota::Deny),
            (Quota::Unlimited, Quota::Unlimited),
        ] {
            assert_eq!(share("2 of 3").divide(&whole), Ok(part), "{whole:?}");
        }
        assert_eq!(share("1 of 3").divide(&fixed(2)), Err(DivideError::NoUnits(2)));
        assert_eq!(share("1 of 3").units_min(), 3);
        assert_eq!(share("1-2 of 3").units_min(), 2);
    }

    #[test]
    fn a_rate_is_divided_exactly_or_not_at_all() {
        let rate = |count, period_ns| Rate { count, period_ns };
        let of = |text: &str, whole| share(text).rate(whole);
        assert_eq!(of("1-2 of 3", rate(7, SECOND)), Some(rate(7, 1_500_000_000)));
        assert_eq!(of("1-3 of 7", rate(10, SECOND)), Some(rate(30, 7 * SECOND)));
        assert_eq!(of("1 of 2", rate(1, u64::MAX)), None);
        assert_eq!(of("1 of 2", rate(4, u64::MAX - 1)), Some(rate(1, u64::MAX / 2)));
    }

    proptest! {
        #[test]
        fn the_parts_add_up_to_the_limit(
            whole: u64,
            of in 1..=PARTS_MAX,
            cuts in prop::collection::btree_set(1..PARTS_MAX, 0..5),
        ) {
            let mut ends: Vec<_> = cuts.into_iter().filter(|cut| *cut < of).collect();
            ends.push(of);
            let (mut first, mut sum, mut parts) = (1, 0_u64, 0);
            for last in ends {
                let share = RegionPart { first, last, of };
                prop_assert_eq!(RegionPart::parse(&share.to_string()), Ok(share));
                sum += share.units(whole);
                parts += share.parts();
                first = last + 1;
            }
            prop_assert_eq!((sum, parts), (whole, of));
        }

        #[test]
        fn a_part_of_a_rate_is_exact(
            (count, period_ns, of) in (1..1_000_000_u64, 1..u64::MAX >> 20, 1..=PARTS_MAX),
            last in 1..=PARTS_MAX,
        ) {
            let share = RegionPart { first: 1, last: last.min(of), of };
            if let Some(part) = share.rate(Rate { count, period_ns }) {
                let cross = |a: u64, b: u64, c: u64| u128::from(a) * u128::from(b) * u128::from(c);
                prop_assert_eq!(
                    cross(part.count, period_ns, of),
                    cross(count, part.period_ns, share.parts())
                );
            }
        }

        #[test]
        fn no_text_makes_the_reader_panic(
            text in "\\PC{0,12}|[0-9]{0,21}-?[0-9]{0,3}( of |/)[0-9]{0,21}",
        ) {
            if let Ok(share) = RegionPart::parse(&text) {
                prop_assert!(share.first >= 1 && share.last <= share.of);
                prop_assert!(share.first <= share.last);
            }
        }
    }
}
