//! Parses and formats a count per window, such as `5 per 15m` or `1000 per calendar-month`.
//!
//! The caller adds the time zone and the position in the file.

use limiter::internals::unknown_variant;
use limiter::{CalendarSpan, Weekday};

use super::error::quoted;
use super::value::{Notation, parse_period, split_count};

/// Periods are whole milliseconds, because nodes identify windows to each other in that unit.
const NS_PER_MS: u64 = 1_000_000;

const CALENDAR_WORDS: [(&str, CalendarUnit); 4] = [
    ("calendar-day", CalendarUnit::Day),
    ("calendar-week", CalendarUnit::Week),
    ("calendar-month", CalendarUnit::Month),
    ("calendar-year", CalendarUnit::Year),
];

/// The values of `week_start`.
pub(crate) const WEEKDAYS: [(&str, Weekday); 7] = [
    ("monday", Weekday::Monday),
    ("tuesday", Weekday::Tuesday),
    ("wednesday", Weekday::Wednesday),
    ("thursday", Weekday::Thursday),
    ("friday", Weekday::Friday),
    ("saturday", Weekday::Saturday),
    ("sunday", Weekday::Sunday),
];

/// A number of units per window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WindowLimit {
    /// At least 1.
    pub(crate) count: u64,
    pub(crate) per: WindowPeriod,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WindowPeriod {
    /// A length in nanoseconds: a positive whole number of milliseconds.
    Time(u64),
    Calendar(CalendarUnit),
}

/// A [`CalendarSpan`] without the first day of the week, which is a separate setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CalendarUnit {
    Day,
    Week,
    Month,
    Year,
}

impl CalendarUnit {
    pub(crate) fn as_str(self) -> &'static str {
        let word = CALENDAR_WORDS.into_iter().find(|(_, unit)| *unit == self);
        word.expect("CALENDAR_WORDS lists every unit").0
    }

    pub(crate) fn span(self, week_start: Weekday) -> CalendarSpan {
        match self {
            Self::Day => CalendarSpan::Day,
            Self::Week => CalendarSpan::Week(week_start),
            Self::Month => CalendarSpan::Month,
            Self::Year => CalendarSpan::Year,
        }
    }
}

/// Parses a count per window: any spelling of a rate, or one such as `1000 per calendar-day`.
pub(crate) fn parse_window_limit(text: &str) -> Result<WindowLimit, String> {
    let refuse = |why: &str| {
        let text = quoted(text);
        format!("the limit {text} {why}")
    };
    let notation = Notation::Window;
    let (count, period) = split_count(text, notation).map_err(|why| refuse(&why))?;
    let name = period.to_ascii_lowercase().replace(char::is_whitespace, "-");
    if let Some((_, unit)) = CALENDAR_WORDS.into_iter().find(|(word, _)| *word == name) {
        return Ok(WindowLimit { count, per: WindowPeriod::Calendar(unit) });
    }
    if name.starts_with("calendar") {
        let examples = CALENDAR_WORDS.map(|(word, _)| notation.example(word)).join(" or ");
        return Err(refuse(&format!("names no calendar window; write it like {examples}")));
    }
    let period_ns = parse_period(period, notation).map_err(|why| refuse(&why))?;
    if !period_ns.is_multiple_of(NS_PER_MS) {
        let why = "has a period that is not in whole milliseconds";
        return Err(refuse(&format!("{why}; write it like {}", notation.example("2ms"))));
    }
    Ok(WindowLimit { count, per: WindowPeriod::Time(period_ns) })
}

#[deny(clippy::wildcard_enum_match_arm)]
pub(crate) fn show_calendar(span: CalendarSpan) -> String {
    match span {
        CalendarSpan::Day => "calendar day".into(),
        CalendarSpan::Week(start) => {
            let day = WEEKDAYS.into_iter().find(|(_, day)| *day == start);
            format!("calendar week from {} on", day.expect("WEEKDAYS lists every day").0)
        }
        CalendarSpan::Month => "calendar month".into(),
        CalendarSpan::Year => "calendar year".into(),
        _ => unknown_variant(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn limits_equal_their_plain_meaning() {
        let cases = [
            ("5 per 15m", 5, WindowPeriod::Time(900 * SECOND)),
            ("100 per min", 100, WindowPeriod::Time(60 * SECOND)),
            ("100 per 1min", 100, WindowPeriod::Time(60 * SECOND)),
            ("10 per s", 10, WindowPeriod::Time(SECOND)),
            ("10 Per s", 10, WindowPeriod::Time(SECOND)),
            ("100/min", 100, WindowPeriod::Time(60 * SECOND)),
            ("5 / 15m", 5, WindowPeriod::Time(900 * SECOND)),
            ("5 per  15 Min", 5, WindowPeriod::Time(900 * SECOND)),
            ("5/Calendar Day", 5, WindowPeriod::Calendar(CalendarUnit::Day)),
            ("10 per 200ms", 10, WindowPeriod::Time(200_000_000)),
            ("1 per 1ms", 1, WindowPeriod::Time(1_000_000)),
            ("1 per 1000000ns", 1, WindowPeriod::Time(1_000_000)),
            ("7 per 1h30m", 7, WindowPeriod::Time(5_400 * SECOND)),
            ("1000 per day", 1_000, WindowPeriod::Time(86_400 * SECOND)),
            ("1 per 30d", 1, WindowPeriod::Time(2_592_000 * SECOND)),
            ("1000 per calendar-day", 1_000, WindowPeriod::Calendar(CalendarUnit::Day)),
            ("1000 per calendar-week", 1_000, WindowPeriod::Calendar(CalendarUnit::Week)),
            ("1000 per calendar-month", 1_000, WindowPeriod::Calendar(CalendarUnit::Month)),
            ("1000 per calendar-year", 1_000, WindowPeriod::Calendar(CalendarUnit::Year)),
            ("18446744073709551615 per s", u64::MAX, WindowPeriod::Time(SECOND)),
        ];
        for (text, count, per) in cases {
            assert_eq!(parse_window_limit(text), Ok(WindowLimit { count, per }), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_limits_with_a_hint() {
        let cases = [
            ("", "not a count and a time"),
            ("10", "not a count and a time"),
            ("10 per", "not a count and a time"),
            ("10per1s", "not a count and a time"),
            (" per 1s", "does not begin with a whole number"),
            ("five per 1s", "does not begin with a whole number"),
            ("-5 per 1s", "does not begin with a whole number"),
            ("1.5 per 1s", "does not begin with a whole number"),
            ("1_000 per 1s", "does not begin with a whole number"),
            ("inf per 1s", "does not begin with a whole number"),
            ("1e3 per 1s", "does not begin with a whole number"),
            ("0 per 1s", "write `deny = true`, or `unlimited = true`"),
            ("18446744073709551616 per s", "above 2^64 - 1"),
            ("5 per 0s", "is zero"),
            ("5 per 60", "has no unit; write one after each number, as in `10 per 2s`"),
            ("5 per -1s", "is negative"),
            ("5 per 1.5h", "not in whole numbers"),
            ("5 per 1M", "minutes or months"),
            ("5 per 99999999999d", "longer than 584 years"),
            ("5 per 1500us", "not in whole milliseconds; write it like `10 per 2ms`"),
            ("5 per us", "not in whole milliseconds"),
            (
                "5 per month",
                "`algorithm = \"fixed-window\"` and `limit = \"1000 per \
                 calendar-month\"`",
            ),
            ("5 per 1year", "`limit = \"1000 per calendar-year\"`"),
            (
                "5 per calendar-hour",
                "names no calendar window; write it like `10 per calendar-day`",
            ),
            ("5 per calendar_day", "names no calendar window"),
            ("5 per calendar", "names no calendar window"),
        ];
        for (text, want) in cases {
            let message = parse_window_limit(text).expect_err(text);
            assert!(message.contains(want), "{text}: {message}");
        }
    }

    #[test]
    fn every_window_of_the_calendar_is_shown() {
        let shown = |unit: CalendarUnit| show_calendar(unit.span(Weekday::Sunday));
        assert_eq!(shown(CalendarUnit::Day), "calendar day");
        assert_eq!(shown(CalendarUnit::Week), "calendar week from sunday on");
        assert_eq!(shown(CalendarUnit::Month), "calendar month");
        assert_eq!(shown(CalendarUnit::Year), "calendar year");
    }

    proptest! {
        #[test]
        fn no_text_makes_the_reader_panic_or_give_zero(
            text in "\\PC{0,12}|[0-9]{0,22}( per |/)[a-z0-9 -]{0,14}",
        ) {
            if let Ok(limit) = parse_window_limit(&text) {
                prop_assert!(limit.count > 0);
                if let WindowPeriod::Time(ns) = limit.per {
                    prop_assert!(ns > 0 && ns % NS_PER_MS == 0);
                }
            }
        }
    }
}
