//! Measures how busy the sync thread is. It applies every delta of the cluster, so it is the first
//! thing that a growing cluster saturates.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use super::LOG_TARGET;
use super::cpu_quota::CpuQuota;

/// A merge or a burst of keys fills the thread for a moment, which is no reason to warn.
const PERIOD_NS: u64 = 10_000_000_000;

/// Kubernetes and `systemctl set-property` change the CPU quota of a running process.
const QUOTA_EVERY_NS: u64 = 5_000_000_000;

/// A healthy member takes about 2 µs for a delta. With fifty times that, an overload needs 2,500 a second.
const DELTA_NS_MAX: u64 = 100_000;
/// The wait for a CPU counts up to this many times the work. Fewer deltas would not help a host that pauses.
const STRETCH_MAX: u64 = 8;

/// The part of the time in which the thread has work, whether or not it gets a CPU for that.
#[derive(Debug)]
pub(super) struct ThreadLoad {
    /// When the current period began, and the thread's busy time until then.
    since_ns: u64,
    busy_before: Duration,
    percent: u64,
}

impl ThreadLoad {
    pub(super) fn new(now_ns: u64) -> Self {
        Self { since_ns: now_ns, busy_before: Duration::ZERO, percent: 0 }
    }

    /// Takes the thread's `busy` time since its start. Returns the percentage of the last complete
    /// period, or 0 during the first.
    pub(super) fn update(&mut self, now_ns: u64, busy: Duration) -> u64 {
        let elapsed_ns = now_ns.saturating_sub(self.since_ns);
        if elapsed_ns >= PERIOD_NS {
            let busy_ns = busy.saturating_sub(self.busy_before).as_nanos();
            let percent = (100 * busy_ns / u128::from(elapsed_ns)).min(100);
            self.percent = u64::try_from(percent).expect("it is at most 100");
            self.since_ns = now_ns;
            self.busy_before = busy;
        }
        self.percent
    }
}

/// Adds up how long it has taken to replicate and to store usage, as far as the deltas explain that.
/// Sampling saves only that part, so neither a handshake nor a pause may begin it.
#[derive(Debug, Default)]
pub(super) struct WorkClock {
    quota: Option<CpuQuota>,
    quota_due_ns: u64,
    last: WorkTotals,
    sum_ns: u64,
}

/// What the sync thread and the storage thread have done since their start.
#[derive(Clone, Copy, Debug, Default)]
struct WorkTotals {
    cpu_ns: u64,
    /// It includes the sync thread's waits for a CPU.
    busy_ns: u64,
    deltas: u64,
}

impl WorkClock {
    /// Takes all `deltas` and all the storage's CPU time since the start, and returns the sum so far.
    pub(super) fn read_ns(&mut self, now_ns: u64, deltas: u64, storage_ns: u64) -> u64 {
        if now_ns >= self.quota_due_ns {
            self.quota_due_ns = now_ns + QUOTA_EVERY_NS;
            // A flood of connections can leave no file descriptor, and the quota still holds then.
            self.set_quota(CpuQuota::of_this_process().unwrap_or(self.quota));
        }
        let (cpu_ns, busy_ns) = (thread_cpu_ns() + storage_ns, to_ns(busy_time()) + storage_ns);
        self.add(WorkTotals { cpu_ns, busy_ns, deltas })
    }

    fn set_quota(&mut self, quota: Option<CpuQuota>) {
        if std::mem::replace(&mut self.quota, quota) == quota {
            return;
        }
        let percent =
            quota.map_or(100, |it| 100 * u64::from(it.quota_us) / u64::from(it.period_us));
        tracing::info!(target: LOG_TARGET, "the CPU quota lets replication use {percent} % of a CPU");
    }

    fn add(&mut self, totals: WorkTotals) -> u64 {
        let last = std::mem::replace(&mut self.last, totals);
        let cpu_ns = totals.cpu_ns.saturating_sub(last.cpu_ns);
        let taken_ns = match self.quota {
            // The thread also waits whenever others have used up the quota.
            Some(quota) => to_ns(quota.time_for(Duration::from_nanos(cpu_ns))),
            None => totals.busy_ns.saturating_sub(last.busy_ns).min(cpu_ns * STRETCH_MAX),
        };
        let most_ns = totals.deltas.saturating_sub(last.deltas).saturating_mul(DELTA_NS_MAX);
        self.sum_ns += taken_ns.min(most_ns);
        self.sum_ns
    }
}

/// Returns for how long the runtime of this thread has been awake.
pub(super) fn busy_time() -> Duration {
    tokio::runtime::Handle::current().metrics().worker_total_busy_duration(0)
}

#[expect(clippy::disallowed_methods, reason = "this is no time of day, and decides no check")]
pub(super) fn thread_cpu_ns() -> u64 {
    to_ns(Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default())
}

fn to_ns(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_the_last_complete_period() {
        let mut load = ThreadLoad::new(0);
        let readings = [(9, 8), (10, 8), (19, 9), (20, 9)];
        let percents = readings
            .map(|(now_s, busy_s)| load.update(now_s * 1_000_000_000, Duration::from_secs(busy_s)));
        assert_eq!(percents, [0, 80, 80, 10]);
    }

    const MS: u64 = 1_000_000;

    fn totals(cpu_ms: u64, busy_ms: u64, deltas: u64) -> WorkTotals {
        WorkTotals { cpu_ns: cpu_ms * MS, busy_ns: busy_ms * MS, deltas }
    }

    /// A join on a busy machine began 90 s of sampling, and every key got a tolerated debt.
    #[test]
    fn work_counts_only_as_far_as_deltas_explain_it() {
        let mut clock = WorkClock::default();
        assert_eq!(clock.add(totals(200, 200, 50)), 5 * MS, "a handshake");
        assert_eq!(clock.add(totals(230, 290, 10_050)), 95 * MS, "a flood");
        assert_eq!(clock.add(totals(430, 490, 10_050)), 95 * MS, "a merge after it");
    }

    #[test]
    fn a_pause_is_no_work() {
        assert_eq!(WorkClock::default().add(totals(4, 300, 10_000)), 32 * MS);
    }

    #[test]
    fn a_new_quota_stretches_only_the_work_that_follows_it() {
        let mut clock = WorkClock::default();
        assert_eq!(clock.add(totals(100, 100, 10_000)), 100 * MS);
        clock.set_quota(Some(CpuQuota { quota_us: 1, period_us: 4 }));
        assert_eq!(clock.add(totals(110, 110, 20_000)), 140 * MS);
        clock.set_quota(None);
        assert_eq!(clock.add(totals(120, 120, 30_000)), 150 * MS);
    }
}
