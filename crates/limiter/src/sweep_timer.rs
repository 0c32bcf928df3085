//! Lets the requests of a program sweep its limiter, so that it needs no thread for that.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::handle::Limiter;

/// When the next sweep is due, in nanoseconds of the limiter's clock.
#[derive(Debug, Default)]
pub struct SweepTimer(AtomicU64);

impl SweepTimer {
    /// Sweeps a part of `limiter` if that is due, and returns whether it was.
    pub fn sweep(&self, limiter: &Limiter, now_ns: u64) -> bool {
        let is_due = self.is_due(now_ns);
        if is_due {
            limiter.sweep(now_ns, SWEEP_BUCKETS.min(limiter.sweep_round()));
        }
        is_due
    }

    /// Returns `true` to one caller in each interval.
    fn is_due(&self, now_ns: u64) -> bool {
        let next = |due_ns| (now_ns >= due_ns).then(|| now_ns.saturating_add(SWEEP_INTERVAL_NS));
        self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }
}

const SWEEP_INTERVAL_NS: u64 = 20_000_000;
/// A sweep of this many buckets takes some tens of microseconds. Under steady traffic, the sweeps
/// cover 64 MiB of tables in ten seconds.
const SWEEP_BUCKETS: usize = 8 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_request_in_each_interval_sweeps() {
        let timer = SweepTimer::default();
        let times_ns = [5, 5, SWEEP_INTERVAL_NS + 4, SWEEP_INTERVAL_NS + 5, SWEEP_INTERVAL_NS + 6];
        assert_eq!(times_ns.map(|now_ns| timer.is_due(now_ns)), [true, false, false, true, false]);
    }
}
