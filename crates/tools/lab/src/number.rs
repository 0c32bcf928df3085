//! Formats numbers and dates for reports and charts.

use time::OffsetDateTime;

/// Formats `number` with thousands separators, as in `12,345`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a time as `2026-12-01 00:00:00.123`. 64 bits of nanoseconds are always in range.
pub(crate) fn utc(unix_ns: impl Into<i128>) -> String {
    let at =
        OffsetDateTime::from_unix_timestamp_nanos(unix_ns.into()).expect("a year below 10,000");
    let (hour, minute, second, ms) = at.to_hms_milli();
    format!("{} {hour:02}:{minute:02}:{second:02}.{ms:03}", at.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_digits_in_threes() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
    }
}
