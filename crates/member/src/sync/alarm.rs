//! A timer with sub-millisecond resolution.
//!
//! Tokio's timers round up to whole milliseconds. An early flush is due half a millisecond after a
//! deferred check requests it, so rounding would triple that check's wait.

use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::unix::AsyncFd;
use tokio::time::sleep;

/// Longer waits use tokio's timer, which needs no system call.
const SHORT: Duration = Duration::from_millis(3);

/// A timerfd. It must be used on the runtime that created it.
#[derive(Debug)]
pub(super) struct Alarm(AsyncFd<OwnedFd>);

impl Alarm {
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(deprecated, reason = "this is sound: the descriptor is owned and never exposed")]
        AsyncFd::new(timer).map(Self)
    }

    /// Waits for `pause`. This is cancel safe.
    pub(super) async fn wait(&self, pause: Duration) {
        // If the timerfd fails, fall back to the coarser timer.
        if pause >= SHORT || self.set(pause).is_err() || self.ring().await.is_err() {
            sleep(pause).await;
        }
    }

    fn set(&self, pause: Duration) -> io::Result<()> {
        // Zero would disarm the timer.
        let pause = pause.max(Duration::from_nanos(1));
        let value = Timespec { tv_sec: 0, tv_nsec: pause.subsec_nanos().into() };
        let once = Itimerspec { it_interval: Timespec { tv_sec: 0, tv_nsec: 0 }, it_value: value };
        timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &once)?;
        Ok(())
    }

    async fn ring(&self) -> io::Result<()> {
        loop {
            let mut ready = self.0.readable().await?;
            let mut rings = [0; 8];
            let read = ready.try_io(|timer| {
                rustix::io::read(timer.get_ref(), &mut rings).map_err(io::Error::from)
            });
            // A cancelled wait can leave stale readiness behind, in which case the read would
            // block.
            if let Ok(read) = read {
                return read.map(drop);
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
        let alarm = Alarm::new().unwrap();
        for pause in [Duration::ZERO, Duration::from_micros(300), SHORT] {
            timeout(LONG, alarm.wait(pause)).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_cancelled_wait_does_not_break_the_next() {
        let alarm = Alarm::new().unwrap();
        tokio::select! {
            biased;
            () = alarm.wait(Duration::from_millis(2)) => {}
            () = std::future::ready(()) => {}
        }
        timeout(LONG, alarm.wait(Duration::from_micros(100))).await.unwrap();
    }
}
