//! The only module of this crate that reads clocks or puts a thread to sleep.

use std::time::{Duration, SystemTime};

use rustix::time::ClockId;

#[cfg(any(target_os = "linux", target_os = "android"))]
const SINCE_BOOT: ClockId = ClockId::Boottime;
/// On macOS, this clock includes suspension.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// Returns the nanoseconds since boot, including suspension. The node uses the same clock.
#[expect(clippy::disallowed_methods, reason = "the client's only read of the host's clock")]
pub fn now_ns() -> u64 {
    let reading = rustix::time::clock_gettime(SINCE_BOOT);
    to_ns(Duration::try_from(reading).unwrap_or_default())
}

/// Returns the wall clock, which aligns windows and dates `reset_at`.
#[expect(clippy::disallowed_methods, reason = "the client's only read of the wall clock")]
pub fn wall() -> SystemTime {
    SystemTime::now()
}

/// Returns the clock of tokio's timers, which tests can pause.
#[expect(clippy::disallowed_methods, reason = "the client's only read of tokio's clock")]
pub(crate) fn timer_now() -> tokio::time::Instant {
    tokio::time::Instant::now()
}

/// Blocks the calling thread for at least `ns` nanoseconds.
#[expect(
    clippy::disallowed_methods,
    reason = "the blocking client must wait, and no event can end the wait early"
)]
pub(crate) fn sleep(ns: u64) {
    std::thread::sleep(Duration::from_nanos(ns));
}

/// Converts to nanoseconds of Unix time. A time before 1970 counts as 1970.
pub fn to_unix_ns(time: SystemTime) -> u64 {
    to_ns(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

/// Converts to nanoseconds, saturating at about 584 years.
pub fn to_ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
