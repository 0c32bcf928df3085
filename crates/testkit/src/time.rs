//! Clock reads and sleeps, which `clippy.toml` bans in the other test modules.

use std::time::{Duration, Instant, SystemTime};

/// The timeout for a reply, a start or a stop. It is generous, because only a failing test reaches
/// it.
pub const PATIENCE: Duration = Duration::from_secs(9);

/// The polling intervals of [`wait_until`]. They grow with the wait, because a poll takes CPU time
/// from the very node that the test waits for.
const POLL_MIN: Duration = Duration::from_millis(5);
const POLL_MAX: Duration = Duration::from_millis(50);

/// Measures elapsed time.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch(Instant);

impl Stopwatch {
    #[expect(clippy::disallowed_methods, reason = "the tests read clocks only in this module")]
    pub fn start() -> Self {
        Self(Instant::now())
    }

    pub fn elapsed(&self) -> Duration {
        self.0.elapsed()
    }

    pub fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.elapsed().as_millis()).expect("a test ends within 64 bits of time")
    }

    /// Asserts that `left_ms` is the rest of a wait of `whole_ms` that began after this stopwatch.
    ///
    /// Even the checks of one batch need this allowance. A shard's time never goes back, so a sweep
    /// between two of them moves the second one's time forward.
    #[track_caller]
    pub fn assert_rest(&self, left_ms: Option<u64>, whole_ms: u64) {
        let left_ms = left_ms.expect("a finite wait");
        let least_ms = whole_ms.saturating_sub(self.elapsed_ms() + 1);
        assert!((least_ms..=whole_ms).contains(&left_ms), "{left_ms} of {whole_ms} ms are left");
    }
}

/// Sleeps. Use it only where the test needs time to pass, and [`wait_until`] otherwise.
#[expect(clippy::disallowed_methods, reason = "the tests sleep only here")]
pub fn pause(duration: Duration) {
    std::thread::sleep(duration);
}

/// Polls a condition, and panics if it is still false after `timeout`.
#[track_caller]
pub fn wait_until(what: &str, timeout: Duration, mut is_true: impl FnMut() -> bool) {
    let stopwatch = Stopwatch::start();
    while !is_true() {
        assert!(stopwatch.elapsed() < timeout, "timed out after {timeout:?} waiting for: {what}");
        pause((stopwatch.elapsed() / 4).clamp(POLL_MIN, POLL_MAX));
    }
}

/// The wall clock, as Unix time in milliseconds.
#[expect(clippy::disallowed_methods, reason = "the tests read clocks only in this module")]
pub fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("it is after 1970");
    u64::try_from(since.as_millis()).expect("it is before the year 500 million")
}
