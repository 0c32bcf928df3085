//! Parses and formats the values that are written as strings: durations, rates, sizes and modes.
//!
//! Each parser returns an exact integer value, or a message that says what to write instead. The
//! caller adds the position in the file.

use limiter::Rate;

use super::error::quoted;

const NS_PER_US: u64 = 1_000;
const NS_PER_MS: u64 = 1_000 * NS_PER_US;
const NS_PER_SEC: u64 = 1_000 * NS_PER_MS;
const NS_PER_MIN: u64 = 60 * NS_PER_SEC;
const NS_PER_HOUR: u64 = 60 * NS_PER_MIN;
const NS_PER_DAY: u64 = 24 * NS_PER_HOUR;
const NS_PER_WEEK: u64 = 7 * NS_PER_DAY;

/// Units of time and their nanoseconds, longest first. A day is 86,400 seconds.
const TIME_UNITS: [(&[&str], u64); 8] = [
    (&["w", "week", "weeks"], NS_PER_WEEK),
    (&["d", "day", "days"], NS_PER_DAY),
    (&["h", "hr", "hrs", "hour", "hours"], NS_PER_HOUR),
    (&["m", "min", "mins", "minute", "minutes"], NS_PER_MIN),
    (&["s", "sec", "secs", "second", "seconds"], NS_PER_SEC),
    (&["ms", "millisecond", "milliseconds"], NS_PER_MS),
    (&["us", "microsecond", "microseconds"], NS_PER_US),
    (&["ns", "nanosecond", "nanoseconds"], 1),
];
const TIME_UNIT_LIST: &str = "`ns`, `us`, `ms`, `s`, `m`, `h`, `d`, `w`";
/// Units without a fixed length, and the calendar window to suggest for each.
const CALENDAR_UNITS: [(&[&str], &str); 2] = [
    (&["mo", "mon", "month", "months"], "calendar-month"),
    (&["y", "year", "years"], "calendar-year"),
];

/// Words that may follow a count, as in nginx's `100r/m`. Any other word could be a multiplier or a
/// unit of cost, and ignoring it would change the limit.
const REQUEST_WORDS: [&str; 5] = ["r", "req", "reqs", "request", "requests"];
/// Abbreviations of "requests per", and their periods.
const RATE_WORDS: [(&str, &str); 3] = [("rps", "s"), ("qps", "s"), ("rpm", "m")];

const SIZE_UNITS: [(&str, u64); 8] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
];

/// The longest name of a node, cluster or region. It equals the longest host name on Linux.
pub const NODE_NAME_BYTES_MAX: usize = 64;

/// Permissions that the owner of a unix socket needs to use it.
const OWNER_READ_WRITE: u32 = 0o600;
const MODE_MAX: u32 = 0o777;

/// The kind of value that contains a time. A message gives its example as a whole value of this
/// kind, so that the user can copy it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notation {
    Duration,
    Rate,
    Window,
}

impl Notation {
    /// A value with the duration `time`, in backticks.
    pub(crate) fn example(self, time: &str) -> String {
        match self {
            Self::Duration => format!("`{time}`"),
            Self::Rate => format!("`10/{time}`"),
            Self::Window => format!("`10 per {time}`"),
        }
    }
}

/// Parses a duration such as `200ms`, `1h30m` or `15 minutes` into nanoseconds: 1 to 2^64 - 1 (584
/// years).
pub(crate) fn parse_duration(text: &str) -> Result<u64, String> {
    duration_ns(text.trim(), Notation::Duration)
        .map_err(|why| format!("the duration {} {why}", quoted(text)))
}

/// Parses a rate such as `10/s`, `10/5s`, `100 per minute` or `100r/m`. Neither count nor period
/// may be zero.
///
/// # Errors
/// The message says what is wrong and what to write instead.
pub fn parse_rate(text: &str) -> Result<Rate, String> {
    let refuse = |why| format!("the rate {} {why}", quoted(text));
    let (count, period) = split_count(text, Notation::Rate).map_err(refuse)?;
    Ok(Rate { count, period_ns: parse_period(period, Notation::Rate).map_err(refuse)? })
}

/// Splits a rate or a count per window into its non-zero count and the text of its period. An error
/// has no subject, because the caller prefixes it with the whole value.
pub(crate) fn split_count(text: &str, notation: Notation) -> Result<(u64, &str), String> {
    let refuse = |why: &str| format!("{why}; write it like {}", notation.example("min"));
    let (digits, rest) = split_digits(text.trim());
    let (word, period) = split_at_per(rest).ok_or_else(|| refuse("is not a count and a time"))?;
    if digits.is_empty() || !word.chars().all(char::is_alphabetic) {
        return Err(refuse("does not begin with a whole number in plain digits"));
    }
    if !word.is_empty() && !is_one_of(word, &REQUEST_WORDS) {
        return Err(refuse(&format!("has the unknown word {} after its count", quoted(word))));
    }
    match digits.parse() {
        Ok(0) => Err("lets nothing through; write `deny = true`, or `unlimited = true`".into()),
        Ok(count) => Ok((count, period)),
        Err(_) => Err("has a count above 2^64 - 1; write a smaller one".into()),
    }
}

/// Splits the text after a count at `/` or `per`. Returns `None` if it has no period.
fn split_at_per(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start();
    if let Some((_, period)) = RATE_WORDS.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)) {
        return Some(("", period));
    }
    let (word, period) = text.split_once('/').or_else(|| {
        let at = text.to_ascii_lowercase().rfind("per")?;
        Some((&text[..at], text[at + "per".len()..].strip_prefix(char::is_whitespace)?))
    })?;
    (!period.is_empty()).then(|| (word.trim(), period.trim()))
}

/// Parses a period such as `15m` or `min` into nanoseconds. An error has no subject.
pub(crate) fn parse_period(text: &str, notation: Notation) -> Result<u64, String> {
    match text.starts_with(char::is_alphabetic) {
        true => time_unit_ns(text, notation),
        false => duration_ns(text, notation),
    }
}

/// Adds up the parts of a duration. Its examples are within the range of every setting.
fn duration_ns(text: &str, notation: Notation) -> Result<u64, String> {
    let subject = if notation == Notation::Duration { "" } else { "has a period that " };
    let refuse = |why: &str, time| format!("{subject}{why}, as in {}", notation.example(time));
    if text.is_empty() {
        return Err(refuse("is empty; write a number and a unit", "2s"));
    }
    if text.starts_with('-') {
        return Err(refuse("is negative; write it without a sign", "2s"));
    }
    if text.contains('.') {
        return Err(refuse("is not in whole numbers; write a smaller unit", "1500ms"));
    }
    let too_long = || format!("{subject}is longer than 584 years; write a shorter one");
    let mut total: u64 = 0;
    let mut shortest_unit_ns = u64::MAX;
    let mut rest = text;
    while !rest.is_empty() {
        let (digits, after) = split_digits(rest);
        if digits.is_empty() {
            return Err(refuse("does not begin with a number; write one", "2s"));
        }
        let unit_len = after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, next) = after.split_at(unit_len);
        let unit_ns = match unit.trim() {
            "" => return Err(refuse("has no unit; write one after each number", "2s")),
            unit => time_unit_ns(unit, notation)?,
        };
        if unit_ns >= shortest_unit_ns {
            return Err(refuse("is out of order; write longer units first, each once", "2s500ms"));
        }
        let count: u64 = digits.parse().map_err(|_| too_long())?;
        let part = count.checked_mul(unit_ns).ok_or_else(too_long)?;
        total = total.checked_add(part).ok_or_else(too_long)?;
        shortest_unit_ns = unit_ns;
        rest = next;
    }
    match total {
        0 => Err(refuse("is zero; write a longer one", "2s")),
        ns => Ok(ns),
    }
}

/// Parses a non-zero size such as `64MiB` or `1GB` into bytes.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let refuse = |why: &str| {
        let text = quoted(text);
        format!("the size {text} {why}")
    };
    let (digits, unit) = split_digits(text.trim());
    let unit = unit.trim_start();
    if digits.is_empty() || unit.starts_with(['.', ',']) {
        return Err(refuse("does not begin with a whole number; write it like `1GiB`"));
    }
    let Some((_, unit_bytes)) = SIZE_UNITS.iter().find(|(name, _)| *name == unit) else {
        let letter = unit.chars().next().map(|c| c.to_ascii_uppercase());
        let units = match letter.filter(|c| "KMG".contains(*c)) {
            Some(c) => format!("`{c}iB` (powers of 1,024) or `{c}B` (powers of 1,000)"),
            None => "`KiB`, `MiB`, `GiB`, `KB`, `MB` or `GB`".into(),
        };
        return Err(refuse(&format!("has no known unit; write {units} after the number")));
    };
    let bytes = digits.parse::<u64>().ok().and_then(|count| count.checked_mul(*unit_bytes));
    match bytes {
        Some(0) => Err(refuse("is zero; write one of at least `1MiB`")),
        Some(bytes) => Ok(bytes),
        None => Err(refuse("does not fit in 64 bits; write a smaller one")),
    }
}

/// Validates the name of a node, cluster or region (`what`). These names appear in paths, metrics
/// and certificates.
pub(crate) fn check_name(name: &str, what: &str) -> Result<(), String> {
    if is_node_name(name) {
        return Ok(());
    }
    Err(format!(
        "{} is not a valid name for a {what}; use 1 to {NODE_NAME_BYTES_MAX} letters, digits, \
         `.`, `_` and `-`, beginning with a letter or digit",
        quoted(name)
    ))
}

/// Whether a node may be called `name`: 1 to [`NODE_NAME_BYTES_MAX`] letters, digits, `.`, `_` and
/// `-`, the first a letter or digit.
pub fn is_node_name(name: &str) -> bool {
    let has_valid_start = name.bytes().next().is_some_and(|b| b.is_ascii_alphanumeric());
    has_valid_start && name.len() <= NODE_NAME_BYTES_MAX && name.bytes().all(cluster::is_name_byte)
}

/// Parses socket permissions from three or four octal digits, such as `0660`.
pub(crate) fn parse_mode(text: &str) -> Result<u32, String> {
    let is_octal = text.bytes().all(|b| (b'0'..=b'7').contains(&b));
    if !is_octal || !(3..=4).contains(&text.len()) {
        return Err(format!("the mode {} is not octal; write it like \"0660\"", quoted(text)));
    }
    let mode = u32::from_str_radix(text, 8).expect("three or four octal digits fit");
    check_mode(mode)
}

/// Checks that `mode` is in range and lets the owner use the socket.
pub(crate) fn check_mode(mode: u32) -> Result<u32, String> {
    if mode > MODE_MAX {
        return Err(format!("the mode `0o{mode:o}` is above 0o777; write it like 0o660"));
    }
    if mode & OWNER_READ_WRITE != OWNER_READ_WRITE {
        return Err(format!(
            "the mode `0o{mode:03o}` keeps the socket's owner from using it; write 0o600 or more"
        ));
    }
    Ok(mode)
}

/// Formats `numerator_ns / denominator` nanoseconds in the largest unit that fits, with up to three
/// decimals. A truncated value is prefixed with `about`.
pub(crate) fn show_time(numerator_ns: u128, denominator: u128) -> String {
    const UNITS: [(&str, u64); 7] = [
        ("d", NS_PER_DAY),
        ("h", NS_PER_HOUR),
        ("min", NS_PER_MIN),
        ("s", NS_PER_SEC),
        ("ms", NS_PER_MS),
        ("us", NS_PER_US),
        ("ns", 1),
    ];
    let denominator = denominator.max(1);
    let has_one_of = |unit_ns: u64| numerator_ns / u128::from(unit_ns) >= denominator;
    let (unit, unit_ns) =
        UNITS.into_iter().find(|(_, unit_ns)| has_one_of(*unit_ns)).unwrap_or(("ns", 1));
    let divisor = denominator.saturating_mul(u128::from(unit_ns));
    let thousandths_exact = numerator_ns.saturating_mul(1_000);
    let thousandths = thousandths_exact / divisor;
    let about = if thousandths_exact.is_multiple_of(divisor) { "" } else { "about " };
    let decimals = format!("{:03}", thousandths % 1_000);
    let decimals = decimals.trim_end_matches('0');
    let point = if decimals.is_empty() { "" } else { "." };
    format!("{about}{}{point}{decimals} {unit}", thousandths / 1_000)
}

/// Formats a rate, such as `20/s`, `100/h` or `10 per 5 s`.
pub fn show_rate(rate: Rate) -> String {
    const NAMES: [(&str, u64); 8] = [
        ("week", NS_PER_WEEK),
        ("day", NS_PER_DAY),
        ("h", NS_PER_HOUR),
        ("min", NS_PER_MIN),
        ("s", NS_PER_SEC),
        ("ms", NS_PER_MS),
        ("us", NS_PER_US),
        ("ns", 1),
    ];
    match NAMES.into_iter().find(|(_, unit_ns)| *unit_ns == rate.period_ns) {
        Some((name, _)) => format!("{}/{name}", rate.count),
        None => format!("{} per {}", rate.count, show_time(rate.period_ns.into(), 1)),
    }
}

fn time_unit_ns(unit: &str, notation: Notation) -> Result<u64, String> {
    if unit == "M" {
        return Err(
            "has the unit `M`, which may mean minutes or months; write minutes in lower case"
                .into(),
        );
    }
    if let Some((_, ns)) = TIME_UNITS.iter().find(|(names, _)| is_one_of(unit, names)) {
        return Ok(*ns);
    }
    let calendar = CALENDAR_UNITS.iter().find(|(names, _)| is_one_of(unit, names));
    let unit = quoted(unit);
    Err(match calendar {
        Some(_) if notation == Notation::Duration => {
            format!("is in {unit}, whose length varies; write days or a smaller unit")
        }
        Some((_, window)) => format!(
            "is in {unit}, whose length varies; write days, as in {}, or `algorithm = \
             \"fixed-window\"` and `limit = \"1000 per {window}\"`",
            notation.example("30d")
        ),
        None => format!(
            "has the unknown unit {unit} instead of one of {TIME_UNIT_LIST}; write it like {}",
            notation.example("2s")
        ),
    })
}

fn is_one_of(word: &str, words: &[&str]) -> bool {
    words.iter().any(|known| known.eq_ignore_ascii_case(word))
}

/// Splits `text` after its leading ASCII digits.
pub(crate) fn split_digits(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    text.split_at(end)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_equal_their_plain_meaning() {
        let cases = [
            ("1ns", 1),
            ("250us", 250_000),
            ("200ms", 200_000_000),
            ("10s", 10_000_000_000),
            ("10sec", 10_000_000_000),
            ("1m", 60_000_000_000),
            ("1min", 60_000_000_000),
            ("15m", 900_000_000_000),
            ("1h", 3_600_000_000_000),
            ("1hour", 3_600_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1w2d3h4m5s6ms7us8ns", 788_645_006_007_008),
            ("30d", 2_592_000_000_000_000),
            ("1day", 86_400_000_000_000),
            ("1w", 604_800_000_000_000),
            ("60 s", NS_PER_MIN),
            ("2hours", 2 * NS_PER_HOUR),
            (" 1 Hour 5 minutes ", 65 * NS_PER_MIN),
            ("0h5m", 300_000_000_000),
            ("18446744073709551615ns", u64::MAX),
        ];
        for (text, ns) in cases {
            assert_eq!(parse_duration(text), Ok(ns), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_durations_with_a_hint() {
        let cases = [
            ("10", "has no unit; write one after each number, as in `2s`"),
            ("1 000s", "has no unit"),
            ("1h30", "has no unit; write one after each number"),
            ("", "is empty"),
            ("1M", "minutes or months"),
            ("-1s", "is negative"),
            ("0s", "is zero"),
            ("0h0m", "is zero"),
            ("inf", "does not begin with a number"),
            ("s", "does not begin with a number"),
            ("nan", "does not begin with a number"),
            ("1e3s", "unknown unit `e`"),
            ("1.5h", "whole numbers"),
            ("99999999999d", "longer than 584 years"),
            ("99999999999999999999999s", "longer than 584 years"),
            ("18446744073709551615ns1ns", "out of order"),
            ("30500w30500d", "longer than 584 years"),
            ("30m1h", "out of order"),
            ("1h1h", "out of order"),
            ("1month", "whose length varies"),
            ("1y", "whose length varies"),
            ("1µs", "unknown unit `µs`"),
            ("١s", "does not begin with a number"),
        ];
        for (text, want) in cases {
            let message = parse_duration(text).expect_err(text);
            assert!(message.contains(want), "{text}: {message}");
        }
    }

    #[test]
    fn rates_equal_their_plain_meaning() {
        let cases = [
            ("10/s", 10, NS_PER_SEC),
            ("10/sec", 10, NS_PER_SEC),
            ("100/min", 100, NS_PER_MIN),
            ("100/m", 100, NS_PER_MIN),
            ("100/h", 100, NS_PER_HOUR),
            ("100/hour", 100, NS_PER_HOUR),
            ("10000/day", 10_000, NS_PER_DAY),
            ("7/week", 7, NS_PER_WEEK),
            ("100 per minute", 100, NS_PER_MIN),
            ("100/minute", 100, NS_PER_MIN),
            ("100r/m", 100, NS_PER_MIN),
            ("100 RPM", 100, NS_PER_MIN),
            ("10/second", 10, NS_PER_SEC),
            (" 10 / S ", 10, NS_PER_SEC),
            ("10rps", 10, NS_PER_SEC),
            ("10 req/s", 10, NS_PER_SEC),
            ("5/Day", 5, NS_PER_DAY),
            ("5 per 15m", 5, 15 * NS_PER_MIN),
            ("5 Requests Per 15 Minutes", 5, 15 * NS_PER_MIN),
            ("5\u{a0}per\u{a0}hr", 5, NS_PER_HOUR),
            ("10/5s", 10, 5 * NS_PER_SEC),
            ("5/15m", 5, 15 * NS_PER_MIN),
            ("1/1h30m", 1, 90 * NS_PER_MIN),
            ("1/30d", 1, 30 * NS_PER_DAY),
            ("1/365d", 1, 365 * NS_PER_DAY),
            ("1000000000/s", 1_000_000_000, NS_PER_SEC),
            ("18446744073709551615/ns", u64::MAX, 1),
        ];
        for (text, count, period_ns) in cases {
            assert_eq!(parse_rate(text), Ok(Rate { count, period_ns }), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_rates_with_a_hint() {
        let cases = [
            ("", "not a count and a time"),
            ("10", "not a count and a time"),
            ("s/10", "does not begin with a whole number"),
            ("-10/s", "does not begin with a whole number"),
            ("1.5/s", "does not begin with a whole number"),
            ("1e3/s", "does not begin with a whole number"),
            ("inf/s", "does not begin with a whole number"),
            ("nan/s", "does not begin with a whole number"),
            ("/s", "does not begin with a whole number"),
            ("0/s", "write `deny = true`, or `unlimited = true`"),
            ("5/0s", "is zero"),
            ("10/60", "has no unit; write one after each number, as in `10/2s`"),
            ("10/", "not a count and a time"),
            ("10/M", "minutes or months"),
            ("10k/s", "unknown word `k`"),
            ("10 MB per second", "unknown word `MB`"),
            ("1,000/s", "in plain digits"),
            ("1 000/s", "in plain digits"),
            ("10/s;100/h", "unknown unit"),
            ("10 per second, 100/h", "in plain digits"),
            ("10/-1s", "is negative"),
            ("10/s/s", "unknown unit `s/s`"),
            ("10/month", "whose length varies"),
            ("10/month", "`limit = \"1000 per calendar-month\"`"),
            ("10/year", "`limit = \"1000 per calendar-year\"`"),
            ("10/inf", "unknown unit `inf`"),
            ("18446744073709551616/s", "above 2^64 - 1"),
            ("1/99999999999d", "longer than 584 years"),
        ];
        for (text, want) in cases {
            let message = parse_rate(text).expect_err(text);
            assert!(message.contains(want), "{text}: {message}");
        }
    }

    #[test]
    fn sizes_equal_their_plain_meaning() {
        let cases = [
            ("1KiB", 1_024),
            ("64MiB", 67_108_864),
            ("1GiB", 1_073_741_824),
            ("2TiB", 2_199_023_255_552),
            ("1 GiB", 1_073_741_824),
            ("1KB", 1_000),
            ("3MB", 3_000_000),
            ("1GB", 1_000_000_000),
            ("1TB", 1_000_000_000_000),
        ];
        for (text, bytes) in cases {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_sizes_with_a_hint() {
        let cases = [
            ("1G", "`GiB` (powers of 1,024) or `GB`"),
            ("1gib", "`GiB` (powers of 1,024) or `GB`"),
            ("1024", "no known unit"),
            ("", "does not begin with a whole number"),
            ("-1GiB", "does not begin with a whole number"),
            ("1.5GiB", "does not begin with a whole number"),
            ("0MiB", "is zero"),
            ("99999999TiB", "does not fit in 64 bits"),
            ("99999999999999999999KB", "does not fit in 64 bits"),
        ];
        for (text, want) in cases {
            let message = parse_size(text).expect_err(text);
            assert!(message.contains(want), "{text}: {message}");
        }
    }

    #[test]
    fn modes_are_octal_and_leave_the_owner_in() {
        assert_eq!(parse_mode("0660"), Ok(0o660));
        assert_eq!(parse_mode("600"), Ok(0o600));
        assert_eq!(parse_mode("0777"), Ok(0o777));
        let refused = ["", "60", "0o660", "0680", "rw-rw----", "1777", "0060", "+660", "00660"];
        for text in refused {
            assert!(parse_mode(text).is_err(), "{text}");
        }
    }

    #[test]
    fn times_are_shown_in_one_form() {
        let cases = [
            (50_000_000, 1, "50 ms"),
            (1_000_000_000, 20, "50 ms"),
            (3_600_000_000_000, 100, "36 s"),
            (5_400_000_000_000, 1, "1.5 h"),
            (86_400_000_000_000, 10_000, "8.64 s"),
            (1_000_000_000, 3, "about 333.333 ms"),
            (1_000_000_000, 1_000_000_000, "1 ns"),
            (1, 2, "0.5 ns"),
            (1, 3_000, "about 0 ns"),
            (2_592_000_000_000_000, 1, "30 d"),
            (60_000_000_000, 1, "1 min"),
            (1_001_000, 1, "1.001 ms"),
        ];
        for (numerator, denominator, want) in cases {
            assert_eq!(show_time(numerator, denominator), want);
        }
    }

    #[test]
    fn rates_are_shown_by_their_unit_or_their_time() {
        let shown = |text| show_rate(parse_rate(text).expect(text));
        assert_eq!(shown("20/s"), "20/s");
        assert_eq!(shown("100/60m"), "100/h");
        assert_eq!(shown("10000/day"), "10000/day");
        assert_eq!(shown("10/5s"), "10 per 5 s");
        assert_eq!(shown("1/30d"), "1 per 30 d");
    }

    proptest! {
        #[test]
        fn no_text_makes_a_reader_panic_or_give_zero(
            text in "\\PC{0,12}|[0-9]{0,22}[a-zA-Z/ .-]{0,4}[0-9]{0,3}[a-z]{0,3}",
        ) {
            if let Ok(ns) = parse_duration(&text) {
                prop_assert!(ns > 0);
            }
            if let Ok(rate) = parse_rate(&text) {
                prop_assert!(rate.count > 0 && rate.period_ns > 0);
                let _ = show_rate(rate);
            }
            if let Ok(bytes) = parse_size(&text) {
                prop_assert!(bytes > 0);
            }
            let _ = parse_mode(&text);
        }

        #[test]
        fn a_compound_duration_is_the_sum_of_its_parts(
            h in 0_u64..1_000, m in 0_u64..1_000, s in 1_u64..1_000,
        ) {
            let ns = parse_duration(&format!("{h}h{m}m{s}s"));
            prop_assert_eq!(ns, Ok(h * NS_PER_HOUR + m * NS_PER_MIN + s * NS_PER_SEC));
        }

        #[test]
        fn any_time_can_be_shown(numerator: u128, denominator: u128) {
            prop_assert!(!show_time(numerator, denominator).is_empty());
        }
    }
}
