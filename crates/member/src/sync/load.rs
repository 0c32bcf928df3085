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

/// Adds up how long the thread's work has taken, under a CPU quota that may change.
#[derive(Debug, Default)]
pub(super) struct WorkClock {
    quota: Option<CpuQuota>,
    quota_due_ns: u64,
    /// The work under earlier quotas.
    earlier_ns: u64,
    /// What [`work_ns`] returned for `quota` when that began.
    start_ns: u64,
}

impl WorkClock {
    /// Returns the sum so far. It never jumps, so that a new quota does not look like an overload.
    pub(super) fn read_ns(&mut self, now_ns: u64) -> u64 {
        if now_ns >= self.quota_due_ns {
            self.quota_due_ns = now_ns + QUOTA_EVERY_NS;
            // A flood of connections can leave no file descriptor, and the quota still holds then.
            self.set_quota(CpuQuota::of_this_process().unwrap_or(self.quota), work_ns);
        }
        self.sum_ns(work_ns)
    }

    fn set_quota(&mut self, quota: Option<CpuQuota>, work_ns: impl Fn(Option<CpuQuota>) -> u64) {
        if quota == self.quota {
            return;
        }
        let percent =
            quota.map_or(100, |it| 100 * u64::from(it.quota_us) / u64::from(it.period_us));
        tracing::info!(target: LOG_TARGET, "the CPU quota lets replication use {percent} % of a CPU");
        self.earlier_ns = self.sum_ns(&work_ns);
        self.start_ns = work_ns(quota);
        self.quota = quota;
    }

    fn sum_ns(&self, work_ns: impl Fn(Option<CpuQuota>) -> u64) -> u64 {
        self.earlier_ns.saturating_add(work_ns(self.quota).saturating_sub(self.start_ns))
    }
}

/// Adds up the part of the thread's work that its deltas can explain. Sampling saves only that part, so
/// neither a handshake nor a wait for a CPU may begin it in a cluster with little traffic.
#[derive(Debug, Default)]
pub(super) struct DeltaWork {
    work_ns: u64,
    deltas: u64,
    sum_ns: u64,
}

impl DeltaWork {
    /// Takes all work and all deltas since the start, and returns the sum so far.
    pub(super) fn update(&mut self, work_ns: u64, deltas: u64) -> u64 {
        let most_ns = deltas.saturating_sub(self.deltas).saturating_mul(DELTA_NS_MAX);
        let sum_ns = self.sum_ns + work_ns.saturating_sub(self.work_ns).min(most_ns);
        *self = Self { work_ns, deltas, sum_ns };
        sum_ns
    }
}

/// Returns for how long the runtime of this thread has been awake.
pub(super) fn busy_time() -> Duration {
    tokio::runtime::Handle::current().metrics().worker_total_busy_duration(0)
}

/// Returns how long the work of this thread has taken. Under a `quota`, that is the time in which the
/// process earns its CPU time, because the thread also waits whenever others have used up the quota.
#[expect(clippy::disallowed_methods, reason = "this is no time of day, and decides no check")]
fn work_ns(quota: Option<CpuQuota>) -> u64 {
    let cpu = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let time = quota.map_or_else(busy_time, |quota| quota.time_for(cpu()));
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

    /// A join on a busy machine began 90 s of sampling, and every key got a tolerated debt.
    #[test]
    fn work_counts_only_as_far_as_deltas_explain_it() {
        const MS: u64 = 1_000_000;
        let mut work = DeltaWork::default();
        assert_eq!(work.update(200 * MS, 50), 5 * MS, "a handshake");
        assert_eq!(work.update(290 * MS, 10_050), 95 * MS, "a flood");
        assert_eq!(work.update(490 * MS, 10_050), 95 * MS, "a stall after it");
    }

    #[test]
    fn a_new_quota_stretches_only_the_work_that_follows_it() {
        let after = |cpu_ns: u64| {
            move |quota: Option<CpuQuota>| cpu_ns * quota.map_or(1, |it| u64::from(it.period_us))
        };
        let mut clock = WorkClock::default();
        clock.set_quota(Some(CpuQuota { quota_us: 1, period_us: 4 }), after(100));
        assert_eq!([100, 110].map(|ns| clock.sum_ns(after(ns))), [100, 140]);
        clock.set_quota(None, after(110));
        assert_eq!([110, 120].map(|ns| clock.sum_ns(after(ns))), [140, 150]);
    }
}
