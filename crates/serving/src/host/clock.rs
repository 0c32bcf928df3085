//! The daemon's only clock: nanoseconds since boot, and their offset from Unix time.
//!
//! All other code receives its time from here.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use limiter::Wait;
pub use persist::HEAD_START_NS;
use rustix::time::ClockId;

/// How often [`BootClock::refresh`] must run, so that a step of the wall clock shows within a second.
pub const REFRESH: Duration = Duration::from_secs(1);

const NS_PER_S: u64 = 1_000_000_000;
const NS_PER_MS: u64 = 1_000_000;

/// Reads `CLOCK_BOOTTIME`, which is monotonic and keeps running while the machine is suspended.
#[derive(Debug)]
pub struct BootClock {
    /// Unix time minus the node's time, in nanoseconds. It may be negative, because a wall
    /// clock can be set to 1970.
    wall_offset_ns: AtomicI64,
}

impl BootClock {
    /// A clock whose wall offset is current.
    pub fn new() -> Self {
        let clock = Self { wall_offset_ns: AtomicI64::new(0) };
        clock.refresh();
        clock
    }

    /// See [`node_ns`].
    pub fn now_ns(&self) -> u64 {
        node_ns()
    }

    /// Updates the offset from the wall clock. Returns the current time in nanoseconds, both on
    /// this clock and as Unix time.
    ///
    /// The wall clock affects only reported times, and the alignment of windows and sync rounds.
    pub fn refresh(&self) -> (u64, u64) {
        let (now_ns, unix_ns) = (self.now_ns(), read_ns(ClockId::Realtime));
        let offset_ns = i128::from(unix_ns) - i128::from(now_ns);
        let offset_ns = i64::try_from(offset_ns).unwrap_or(i64::MAX);
        self.wall_offset_ns.store(offset_ns, Ordering::Relaxed);
        (now_ns, unix_ns)
    }

    /// Returns the Unix time at `wait` after `now_ns`, in milliseconds and rounded up. Returns
    /// `None` for [`Wait::NEVER`].
    pub fn unix_ms(&self, now_ns: u64, wait: Wait) -> Option<u64> {
        if wait == Wait::NEVER {
            return None;
        }
        let offset_ns = i128::from(self.wall_offset_ns.load(Ordering::Relaxed));
        let at_ns = i128::from(now_ns) + i128::from(wait.to_ns()) + offset_ns;
        // Every reply needs this division, which is a library call in 128 bits.
        if let Ok(at_ns) = u64::try_from(at_ns) {
            return Some(at_ns.div_ceil(NS_PER_MS));
        }
        let at_ms = u128::try_from(at_ns).unwrap_or(0).div_ceil(u128::from(NS_PER_MS));
        Some(u64::try_from(at_ms).expect("66 bits of nanoseconds fit 64 bits of milliseconds"))
    }
}

impl Default for BootClock {
    fn default() -> Self {
        Self::new()
    }
}

/// The time by which a node's limiter decides: [`boot_ns`] plus [`HEAD_START_NS`].
pub fn node_ns() -> u64 {
    boot_ns() + HEAD_START_NS
}

/// Nanoseconds since boot.
pub fn boot_ns() -> u64 {
    read_ns(ClockId::Boottime)
}

/// Unix time in milliseconds.
pub fn unix_ms() -> u64 {
    read_ns(ClockId::Realtime) / NS_PER_MS
}

/// Unix time in nanoseconds, for records that are merged with those of other machines.
pub fn unix_ns() -> u64 {
    read_ns(ClockId::Realtime)
}

/// Unix time in seconds, for dates such as a certificate's validity.
pub fn unix_s() -> i64 {
    i64::try_from(read_ns(ClockId::Realtime) / NS_PER_S).expect("the seconds fit 35 bits")
}

#[expect(clippy::disallowed_methods, reason = "the one place that reads a clock")]
fn read_ns(id: ClockId) -> u64 {
    let time = rustix::time::clock_gettime(id);
    // A wall clock before 1970 reads as 1970.
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let ns = u64::try_from(time.tv_nsec).expect("the kernel keeps tv_nsec within 0..10^9");
    seconds.saturating_mul(NS_PER_S).saturating_add(ns)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn clock_with_offset(wall_offset_ns: i64) -> BootClock {
        BootClock { wall_offset_ns: AtomicI64::new(wall_offset_ns) }
    }

    #[test]
    fn never_goes_back() {
        let clock = BootClock::new();
        let earlier_ns = clock.now_ns();
        assert!(clock.now_ns() >= earlier_ns);
    }

    #[test]
    fn unix_time_is_rounded_up_to_the_millisecond() {
        let clock = clock_with_offset(5_000_000_000);
        assert_eq!(clock.unix_ms(1_000_000_000, Wait::ZERO), Some(6_000));
        assert_eq!(clock.unix_ms(1_000_000_000, Wait::from_ns(1)), Some(6_001));
        assert_eq!(clock.unix_ms(1_000_000_000, Wait::from_ns(1_000_000)), Some(6_001));
    }

    #[test]
    fn refresh_returns_the_times_behind_its_offset() {
        let clock = clock_with_offset(0);
        let (now_ns, unix_ns) = clock.refresh();
        let want_ms = unix_ns.div_ceil(NS_PER_MS);
        assert_eq!(clock.unix_ms(now_ns, Wait::ZERO), Some(want_ms));
    }

    #[test]
    fn never_has_no_unix_time() {
        assert_eq!(clock_with_offset(0).unix_ms(1, Wait::NEVER), None);
    }

    #[test]
    fn a_wall_clock_before_1970_reads_as_1970() {
        assert_eq!(clock_with_offset(-2_000_000_000).unix_ms(1, Wait::ZERO), Some(0));
    }
}
