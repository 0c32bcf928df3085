//! The only module of this crate that reads clocks.

use std::time::{Duration, SystemTime};

use rustix::time::ClockId;

#[cfg(any(target_os = "linux", target_os = "android"))]
const SINCE_BOOT: ClockId = ClockId::Boottime;
/// On macOS, this clock includes suspension.
#[cfg(not(any(target_os = "linux", target_os = "android")))]
const SINCE_BOOT: ClockId = ClockId::Monotonic;

/// Returns the nanoseconds since boot, including suspension. A node uses the same clock.
#[expect(clippy::disallowed_methods, reason = "the layer's only read of the host's clock")]
pub(crate) fn now_ns() -> u64 {
    let reading = rustix::time::clock_gettime(SINCE_BOOT);
    to_ns(Duration::try_from(reading).expect("the time since boot is positive"))
}

/// Returns the wall clock, which aligns windows and dates `X-RateLimit-Reset`.
#[expect(clippy::disallowed_methods, reason = "the layer's only read of the wall clock")]
pub(crate) fn wall() -> SystemTime {
    SystemTime::now()
}

/// Converts to nanoseconds of Unix time. A time before 1970 counts as 1970.
pub(crate) fn to_unix_ns(time: SystemTime) -> u64 {
    to_ns(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

/// Converts to nanoseconds, saturating at about 584 years.
pub(crate) fn to_ns(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
