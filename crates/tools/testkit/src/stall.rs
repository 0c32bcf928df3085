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
/// test, unless the machine has meanwhile stalled an idle thread for `margin`.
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

/// Runs `work`, and returns the longest stall that another thread has suffered meanwhile.
///
/// That thread sleeps for `span` again and again, in several naps, because an exchange between
/// processes also needs the CPU several times. Its stall is the time by which it oversleeps.
fn watch<T>(span: Duration, work: impl FnOnce() -> T) -> (T, Duration) {
    const NAPS: u32 = 10;
    let (working, end) = mpsc::channel::<()>();
    let watcher = thread::spawn(move || {
        let mut longest = Duration::ZERO;
        while end.try_recv() == Err(TryRecvError::Empty) {
            let stopwatch = Stopwatch::start();
            (0..NAPS).for_each(|_| pause(span / NAPS));
            longest = longest.max(stopwatch.elapsed().saturating_sub(span));
        }
        longest
    });
    let result = work();
    drop(working);
    (result, watcher.join().expect("the watcher only sleeps"))
}
