//! Formats numbers and dates for reports and charts.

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

/// Formats a time as `2026-12-01 00:00:00.123`. An earlier time than 1970 becomes its start.
pub(crate) fn utc(unix_ns: impl Into<i128>) -> String {
    let unix_ms =
        u64::try_from(unix_ns.into().max(0) / 1_000_000).expect("it has fewer than 64 bits");
    format!("{}.{:03}", config::display::utc(unix_ms), unix_ms % 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_digits_in_threes() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
    }
}
