//! Repeats an attempt that a stall of the machine has spoiled.
//!
//! It is a last resort, for a timer of the product that a test cannot lengthen.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use crate::Stopwatch;
use crate::process::report;

/// The least stall that makes a client's first call miss its default time-out of 20 ms. Ordinary
/// load causes such stalls, so a test that needs this margin belongs to `scripts/gate timers`.
pub const FIRST_CALL_MARGIN: Duration = Duration::from_millis(10);

/// A machine that spoils this many attempts is too busy for the test.
const ATTEMPTS_MAX: usize = 3;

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
        let (result, stall) = watch(|| attempt(number));
        if let Some(result) = result {
            return result;
        }
        assert!(stall >= margin, "{what}: failed, and the longest stall was only {stall:?}");
        report(&format!("{what}: repeated after a stall of {stall:?}"));
    }
    panic!("{what}: failed in each of {ATTEMPTS_MAX} attempts");
}

/// Runs `work`, and returns the longest time by which a thread has meanwhile overslept one nap.
///
/// Sums of delays, such as the kernel's CPU pressure, grow with any load, and would excuse every
/// failure beside other tests.
pub fn watch<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    const NAP: Duration = Duration::from_millis(5);
    let (working, end) = mpsc::channel::<()>();
    let mut nap = Stopwatch::start();
    let watcher = thread::spawn(move || {
        let mut longest = Duration::ZERO;
        loop {
            let has_ended = end.recv_timeout(NAP) == Err(RecvTimeoutError::Disconnected);
            longest = longest.max(nap.elapsed().saturating_sub(NAP));
            if has_ended {
                return longest;
            }
            nap = Stopwatch::start();
        }
    });
    let result = work();
    drop(working);
    (result, watcher.join().expect("the watcher only sleeps"))
}
