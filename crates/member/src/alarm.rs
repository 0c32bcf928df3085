//! A timer with sub-millisecond resolution that wakes its thread only once.
//!
//! Tokio's timers round up to whole milliseconds. An early flush is due half a millisecond after a
//! deferred check requests it, so rounding would triple that check's wait. A tokio timer of 64 ms
//! or more also wakes the thread early, to move to a lower level of the timer wheel.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::sleep;

/// A timerfd. It must be used on the runtime that created it.
#[derive(Debug)]
pub(crate) struct Alarm {
    timer: AsyncFd<OwnedFd>,
    /// The deadline of a cancelled wait. Waiting for it again needs no system call.
    armed_ns: Option<u64>,
}

impl Alarm {
    pub(crate) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(deprecated, reason = "this is sound: the descriptor is owned and never exposed")]
        let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
        Ok(Self { timer, armed_ns: None })
    }

    /// Waits until `deadline_ns` on the clock that now reads `now_ns`. Other tasks run even if the
    /// deadline has passed. This is cancel safe.
    pub(crate) async fn wait(&mut self, now_ns: u64, deadline_ns: u64) {
        let pause = Duration::from_nanos(deadline_ns.saturating_sub(now_ns));
        if pause.is_zero() {
            return tokio::task::yield_now().await;
        }
        if self.armed_ns != Some(deadline_ns) {
            self.armed_ns = self.set(pause).is_ok().then_some(deadline_ns);
        }
        // If the timerfd fails, fall back to the coarser timer.
        if self.armed_ns.is_none() || self.ring().await.is_err() {
            sleep(pause).await;
        }
        self.armed_ns = None;
    }

    fn set(&self, pause: Duration) -> io::Result<()> {
        let it_value = Timespec::try_from(pause).map_err(io::Error::other)?;
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value };
        timerfd_settime(self.timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }

    async fn ring(&self) -> io::Result<()> {
        loop {
            // One read drains a one-shot timer.
            self.timer.readable().await?.clear_ready();
            match rustix::io::read(self.timer.get_ref(), &mut [0; 8]) {
                // A cancelled wait has left stale readiness behind.
                Err(rustix::io::Errno::AGAIN) => {}
                read => return read.map(drop).map_err(io::Error::from),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const LONG: Duration = Duration::from_secs(5);

    #[tokio::test]
    async fn rings_after_any_pause() {
        let mut alarm = Alarm::new().unwrap();
        for deadline_ns in [0, 300_000, 300_000, 3_000_000] {
            timeout(LONG, alarm.wait(0, deadline_ns)).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_cancelled_wait_does_not_break_the_next() {
        let mut alarm = Alarm::new().unwrap();
        for next_ns in [100_000, 2_000_000] {
            tokio::select! {
                biased;
                () = alarm.wait(0, 2_000_000) => {}
                () = std::future::ready(()) => {}
            }
            timeout(LONG, alarm.wait(0, next_ns)).await.unwrap();
        }
    }
}
