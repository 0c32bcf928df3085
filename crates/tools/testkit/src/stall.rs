//! Repeats an attempt that a stall of the machine has spoiled.
//!
//! It is a last resort, for a timer of the product that a test cannot lengthen.

use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use crate::process::report;
use crate::{Stopwatch, pause};

/// The least stall that makes a client's first call miss its default time-out of 20 ms.
pub const FIRST_CALL_MARGIN: Duration = Duration::from_millis(10);

/// A machine that spoils this many attempts is too busy for the test.
const ATTEMPTS_MAX: usize = 10;

/// Runs `attempt`, which gets its number and returns `None` if it has missed a timer. That fails the
/// test, unless the machine has meanwhile stalled a thread for `margin`.
///
/// No stall excuses a wrong admission or a second spending, so `attempt` must panic at those.
#[track_caller]
pub fn repeat_after_stall<T>(
    what: &str,
    margin: Duration,
    mut attempt: impl FnMut(usize) -> Option<T>,
) -> T {
    for number in 0..ATTEMPTS_MAX {
        let (result, stall) = watch(margin, || attempt(number));
        if let Some(result) = result {
            return result;
        }
        assert!(stall >= margin, "{what}: failed, and the longest stall was only {stall:?}");
        report(&format!("{what}: repeated after a stall of {stall:?}"));
    }
    panic!("{what}: failed in each of {ATTEMPTS_MAX} attempts");
}

/// Runs `work`, and returns the longest stall within any two `span`s of it.
///
/// A watcher that oversleeps shows a paused machine. But the scheduler prefers such an idle thread
/// to the busy ones of the test, so the kernel's count of their waiting is a stall too.
fn watch<T>(span: Duration, work: impl FnOnce() -> T) -> (T, Duration) {
    const NAPS: u32 = 10;
    let (working, end) = mpsc::channel::<()>();
    let watcher = thread::spawn(move || {
        let mut longest = Duration::ZERO;
        while end.try_recv() == Err(TryRecvError::Empty) {
            let stopwatch = Stopwatch::start();
            let waited_before = cpu_pressure();
            // An exchange between processes also needs the CPU several times.
            (0..NAPS).for_each(|_| pause(2 * span / NAPS));
            let overslept = stopwatch.elapsed().saturating_sub(2 * span);
            let waited = cpu_pressure().saturating_sub(waited_before);
            longest = longest.max(overslept).max(waited);
        }
        longest
    });
    let result = work();
    drop(working);
    (result, watcher.join().expect("the watcher only sleeps"))
}

/// The time since boot in which threads have waited for a CPU, or zero if the kernel does not count it.
fn cpu_pressure() -> Duration {
    let text = std::fs::read_to_string("/proc/pressure/cpu").unwrap_or_default();
    let total_us = text.split_whitespace().find_map(|it| it.strip_prefix("total=")?.parse().ok());
    Duration::from_micros(total_us.unwrap_or(0))
}
