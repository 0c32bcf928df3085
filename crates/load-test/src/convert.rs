//! Integer conversions for values that the bench bounds itself.

use std::time::Duration;

/// Converts a count or an index.
///
/// # Panics
/// Panics if `count` does not fit. The command line and the frame size bound all counts below 2^32.
pub fn to_usize(count: u64) -> usize {
    usize::try_from(count).expect("counts are bounded below 2^32")
}

/// Converts a duration to nanoseconds.
///
/// # Panics
/// Panics above 584 years. The command line accepts at most an hour.
pub fn to_ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("durations are at most an hour")
}
