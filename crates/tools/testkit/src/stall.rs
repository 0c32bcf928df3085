//! Repeats an attempt that a stall of the machine has spoiled.
//!
//! It is a last resort, for a timer of the product that a test cannot lengthen.

use std::fs;
use std::time::Duration;

use crate::process::report;

/// The least stall that makes a client's first call miss its default time-out of 20 ms.
pub const FIRST_CALL_MARGIN: Duration = Duration::from_millis(10);

/// A machine that spoils this many attempts is too busy for the test.
const ATTEMPTS_MAX: usize = 10;

/// Runs `attempt`, which gets its number and returns `None` if it has missed a timer. That fails the
/// test, unless the kernel has meanwhile kept tasks waiting for `margin`.
///
/// No stall excuses a wrong admission or a second spending, so `attempt` must panic at those.
#[track_caller]
pub fn repeat_after_stall<T>(
    what: &str,
    margin: Duration,
    mut attempt: impl FnMut(usize) -> Option<T>,
) -> T {
    for number in 0..ATTEMPTS_MAX {
        let before = stalled_time();
        if let Some(result) = attempt(number) {
            return result;
        }
        let stall = stalled_time().saturating_sub(before);
        assert!(
            stall >= margin,
            "{what}: failed, and /proc/pressure shows a stall of only {stall:?}"
        );
        report(&format!("{what}: repeated after a stall of {stall:?}"));
    }
    panic!("{what}: failed in each of {ATTEMPTS_MAX} attempts");
}

/// How long tasks have waited for a CPU, a disk or memory since the boot. A kernel without pressure
/// stall information reports nothing, and so excuses nothing.
fn stalled_time() -> Duration {
    let waited_us = |resource: &str| -> Option<u64> {
        let text = fs::read_to_string(format!("/proc/pressure/{resource}")).ok()?;
        text.split_whitespace().find_map(|field| field.strip_prefix("total="))?.parse().ok()
    };
    Duration::from_micros(["cpu", "io", "memory"].into_iter().filter_map(waited_us).sum())
}
