//! Reads times from the command line, and converts counts to the units of a report.

use std::time::Duration;

use crate::clock::NS_PER_MS;

/// Longest duration or warm-up.
const DURATION_MAX: Duration = Duration::from_secs(3600);

/// `part` in percent of `whole`, or 100 if `whole` is 0.
pub fn percent(part: u64, whole: u64) -> f64 {
    if whole == 0 { 100.0 } else { part as f64 * 100.0 / whole as f64 }
}

/// Converts nanoseconds to milliseconds.
pub fn ms(ns: u64) -> f64 {
    ns as f64 / NS_PER_MS as f64
}

/// Parses a duration such as `500ms`, `5s` or `2m`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    // The configuration has no use for zero, and refuses it.
    if ["0ms", "0s", "0m"].contains(&text) {
        return Ok(Duration::ZERO);
    }
    match Duration::from_nanos(config::parse_time(text)?) {
        duration if duration <= DURATION_MAX => Ok(duration),
        _ => Err(format!("`{text}` is too long; write at most {}s", DURATION_MAX.as_secs())),
    }
}

/// Parses a duration of at least a millisecond.
pub fn parse_nonzero_duration(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if duration < Duration::from_millis(1) {
        Err(format!("`{text}` is too short; write 1ms or more"))
    } else {
        Ok(duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_whole_numbers_with_a_unit() {
        assert_eq!(parse_duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_duration("3600s"), Ok(DURATION_MAX));
        assert_eq!(parse_duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(parse_duration("0s"), Ok(Duration::ZERO));
        assert!(parse_nonzero_duration("0s").unwrap_err().contains("`0s`"));
        for text in ["", "5", "s", "1.5s", "-1s", "3601s", "61m", "99999999999s"] {
            let error = parse_duration(text).unwrap_err();
            assert!(error.contains(&format!("`{text}`")), "{error}");
        }
    }
}
