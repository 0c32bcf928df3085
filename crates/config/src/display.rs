//! Formats durations, counts, sizes and foreign text for the terminal.

use std::fmt::Display;
use std::time::Duration;

use jiff::Timestamp;

const MS_PER_S: u128 = 1_000;
const S_PER_MIN: u128 = 60;
const S_PER_H: u128 = 3_600;
const S_PER_DAY: u128 = 86_400;

/// Like [`duration`], but `None` gives `never`.
pub fn wait(wait: Option<Duration>) -> String {
    wait.map_or_else(|| "never".to_owned(), duration)
}

/// Like [`duration`], for a number of milliseconds.
pub fn duration_ms(ms: u64) -> String {
    duration(Duration::from_millis(ms))
}

/// Formats a duration, rounded up: `0 ms`, `800 ms`, `1.5 s`, `2 min 5 s`, `1 h`, `3 days 4 h`.
pub fn duration(duration: Duration) -> String {
    let ms = duration.as_nanos().div_ceil(1_000_000);
    if ms < MS_PER_S {
        return format!("{ms} ms");
    }
    if ms < 2 * S_PER_MIN * MS_PER_S {
        let fraction = format!("{:03}", ms % MS_PER_S);
        return match fraction.trim_end_matches('0') {
            "" => format!("{} s", ms / MS_PER_S),
            digits => format!("{}.{digits} s", ms / MS_PER_S),
        };
    }
    let seconds = ms.div_ceil(MS_PER_S);
    let (high, high_unit, low, low_unit) = if seconds < S_PER_H {
        (seconds / S_PER_MIN, "min", seconds % S_PER_MIN, "s")
    } else if seconds < 2 * S_PER_DAY {
        let seconds = seconds.next_multiple_of(S_PER_MIN);
        (seconds / S_PER_H, "h", seconds % S_PER_H / S_PER_MIN, "min")
    } else {
        let seconds = seconds.next_multiple_of(S_PER_H);
        (seconds / S_PER_DAY, "days", seconds % S_PER_DAY / S_PER_H, "h")
    };
    if low == 0 {
        format!("{high} {high_unit}")
    } else {
        format!("{high} {high_unit} {low} {low_unit}")
    }
}

/// Formats a duration in seconds with so many `decimals`, rounded down, for a column: `12.40 s`.
pub fn in_seconds(duration: Duration, decimals: u32) -> String {
    fixed_point(duration, 9, decimals, "s")
}

/// Like [`in_seconds`], in milliseconds.
pub fn in_millis(duration: Duration, decimals: u32) -> String {
    fixed_point(duration, 6, decimals, "ms")
}

/// `unit` has 10 to the power of `unit_digits` nanoseconds.
fn fixed_point(duration: Duration, unit_digits: u32, decimals: u32, unit: &str) -> String {
    let steps = duration.as_nanos() / 10_u128.pow(unit_digits - decimals);
    let (per_unit, width) = (10_u128.pow(decimals), decimals as usize);
    format!("{}.{:0width$} {unit}", steps / per_unit, steps % per_unit)
}

/// Formats a Unix time in milliseconds, rounded down: `2027-01-31 14:05:09`.
pub fn utc(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX).strftime("%F %T").to_string()
}

/// Formats a number with a noun whose plural is regular: `1 member`, `3 members`.
pub fn count(number: impl Display, noun: &str) -> String {
    match number.to_string().as_str() {
        "1" => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

/// Formats a size in the largest unit that fits, rounded down: `512 B`, `64 KiB`, `3 MiB`.
pub fn bytes(bytes: u64) -> String {
    const UNITS: [(&str, u32); 4] = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    UNITS
        .iter()
        .find(|(_, shift)| bytes >> shift >= 1)
        .map_or_else(|| format!("{bytes} B"), |(unit, shift)| format!("{} {unit}", bytes >> shift))
}

/// Escapes the control and invisible characters of `text`, which may come from a caller.
pub fn escaped(text: &str) -> String {
    printable(text, usize::MAX)
}

/// Like [`escaped`], for encoded JSON, whose value stays the same. An encoder escapes only the
/// controls below the space.
pub fn escaped_json(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        match (c > ' ' && c.is_control()) || is_invisible(c) {
            true => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => out.push(c),
        }
    }
    out
}

/// Writes `text` as a basic string of TOML.
pub fn toml_string(text: &str) -> String {
    let escaped = text.chars().map(|c| match c {
        '"' | '\\' => format!("\\{c}"),
        _ if c.is_control() => format!("\\u{:04X}", u32::from(c)),
        _ => c.to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// Truncates `text` to `chars_max` characters and escapes its control and invisible characters.
pub(crate) fn printable(text: &str, chars_max: usize) -> String {
    // A list of usage has millions of such cells.
    if text.len() <= chars_max && text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return text.to_owned();
    }
    let mut chars = text.chars();
    let mut out = String::new();
    for c in chars.by_ref().take(chars_max) {
        if c.is_control() {
            out.extend(c.escape_debug());
        } else if is_invisible(c) {
            out.extend(c.escape_unicode());
        } else {
            out.push(c);
        }
    }
    if chars.next().is_some() {
        out.push('…');
    }
    out
}

/// Whether `c` is outside ASCII, and looks like a plain space or like nothing.
pub(crate) fn is_invisible(c: char) -> bool {
    match c {
        // The soft hyphen, characters without width, and marks of the writing direction.
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' => true,
        '\u{2060}'..='\u{2069}' | '\u{feff}' => true,
        _ => !c.is_ascii() && c.is_whitespace(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_stays_unless_it_is_too_long() {
        assert_eq!([3, 2].map(|chars_max| printable("a ~", chars_max)), ["a ~", "a …"]);
        assert_eq!(["a\u{1f}", "a\u{7f}"].map(escaped), ["a\\u{1f}", "a\\u{7f}"]);
    }

    #[test]
    fn json_keeps_its_layout_and_loses_what_a_terminal_would_obey() {
        assert_eq!(escaped_json("[\n\"é\u{9b}\u{202e}\"]"), "[\n\"é\\u009b\\u202e\"]");
    }

    #[test]
    fn a_fixed_number_of_decimals_is_rounded_down() {
        let duration = Duration::from_nanos(12_049_999_999);
        assert_eq!(
            [1, 6].map(|decimals| in_seconds(duration, decimals)),
            ["12.0 s", "12.049999 s"]
        );
        assert_eq!(in_millis(Duration::from_micros(1_005), 3), "1.005 ms");
    }

    #[test]
    fn waits_are_rounded_up_and_short() {
        let cases = [
            (0, "0 ms"),
            (1, "1 ms"),
            (799_999_999, "800 ms"),
            (1_500_000_000, "1.5 s"),
            (36_000_000_000, "36 s"),
            (36_000_000_001, "36.001 s"),
            (125_000_000_000, "2 min 5 s"),
            (3_600_000_000_000, "1 h"),
            (3_600_000_000_001, "1 h 1 min"),
            (7_199_000_000_000, "2 h"),
            (259_199_000_000_000, "3 days"),
            (273_600_000_000_000, "3 days 4 h"),
        ];
        for (ns, words) in cases {
            assert_eq!(wait(Some(Duration::from_nanos(ns))), words);
        }
        assert_eq!(wait(None), "never");
    }

    #[test]
    fn bytes_have_the_largest_unit_that_fits() {
        assert_eq!(bytes(512), "512 B");
        assert_eq!(bytes(65_536), "64 KiB");
        assert_eq!(bytes(3 << 20), "3 MiB");
        assert_eq!(bytes((1 << 30) - 1), "1023 MiB");
    }
}
