//! The bounds and parsers that the options of several commands share.

use std::ops::RangeInclusive;
use std::time::Duration;

use load_test::units::parse_duration;
use sim::SimAlgorithm;

/// The highest rate of an open loop, in checks per second.
pub(crate) const RATE_MAX: u64 = 1_000_000_000;
/// The most repetitions of a measurement.
pub(crate) const RUNS_MAX: u64 = 99;
/// The most threads of a load.
pub(crate) const THREADS_MAX: u64 = 64;
/// The values that a node accepts for `sync_interval`.
const SYNC_INTERVAL: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_secs(10);

/// Parses the name of an algorithm.
pub(crate) fn parse_algorithm(text: &str) -> Result<SimAlgorithm, String> {
    SimAlgorithm::from_word(text).ok_or_else(|| {
        let all = SimAlgorithm::ALL.map(SimAlgorithm::as_str).join(", ");
        format!("there is no algorithm `{text}`; write one of {all}")
    })
}

/// Parses a sync interval.
pub(crate) fn parse_interval(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if SYNC_INTERVAL.contains(&duration) {
        Ok(duration)
    } else {
        Err(format!("`{text}` is not a valid sync interval; write 10ms to 10s"))
    }
}

/// Parses the options of one command.
#[cfg(test)]
pub(crate) fn parse<T: clap::Args>(arguments: &str) -> Result<T, String> {
    let command = T::augment_args(clap::Command::new("rlbench").no_binary_name(true));
    let matches = command.try_get_matches_from(arguments.split_whitespace());
    matches.and_then(|it| T::from_arg_matches(&it)).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_has_the_bounds_of_sync_interval() {
        assert_eq!(parse_interval("10ms"), Ok(Duration::from_millis(10)));
        assert_eq!(parse_interval("10s"), Ok(Duration::from_secs(10)));
        for text in ["9ms", "11s", "0s", "x"] {
            assert!(parse_interval(text).unwrap_err().contains(&format!("`{text}`")), "{text}");
        }
    }
}
