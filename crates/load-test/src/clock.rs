//! The bench's only access to clocks: elapsed time, Unix time and CPU time.

use rustix::time::{ClockId, Timespec};

/// Nanoseconds in a second.
pub const NS_PER_S: u64 = 1_000_000_000;
/// Nanoseconds in a millisecond.
pub const NS_PER_MS: u64 = 1_000_000;

/// Monotonic time, in nanoseconds.
pub fn now_ns() -> u64 {
    read_ns(ClockId::Monotonic)
}

/// CPU time that the calling thread has used, in nanoseconds. A system call, unlike [`now_ns`].
pub fn thread_cpu_ns() -> u64 {
    read_ns(ClockId::ThreadCPUTime)
}

/// CPU time that all threads of this process have used, in nanoseconds.
pub fn process_cpu_ns() -> u64 {
    read_ns(ClockId::ProcessCPUTime)
}

/// Unix time in milliseconds. Not for measuring durations.
pub fn unix_ms() -> u64 {
    unix_ns() / NS_PER_MS
}

/// Unix time in nanoseconds, which aligns windows and lets members report clock skew. Not for
/// measuring durations.
pub fn unix_ns() -> u64 {
    read_ns(ClockId::Realtime)
}

/// Converts nanoseconds for a system call.
pub fn timespec(ns: u64) -> Timespec {
    let part = |n: u64| i64::try_from(n).expect("both parts are below 2^35");
    Timespec { tv_sec: part(ns / NS_PER_S), tv_nsec: part(ns % NS_PER_S) }
}

#[expect(clippy::disallowed_methods, reason = "the one place of the bench that reads a clock")]
fn read_ns(id: ClockId) -> u64 {
    let time = rustix::time::clock_gettime(id);
    // The wall clock can be set to a time before 1970.
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let ns = u64::try_from(time.tv_nsec).expect("`tv_nsec` is never negative");
    seconds.saturating_mul(NS_PER_S).saturating_add(ns)
}

/// Sleeps until [`now_ns`] reaches `due_ns`.
#[expect(clippy::disallowed_methods, reason = "a schedule waits for a time, not for an event")]
pub fn wait_until(due_ns: u64) {
    std::thread::sleep(std::time::Duration::from_nanos(due_ns.saturating_sub(now_ns())));
}
