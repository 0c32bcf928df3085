//! Notices when this machine keeps the test or its nodes from running.
//!
//! The evidence comes from the kernel and from a timer, and never from the nodes' answers. So a
//! cluster that is slow by itself causes no stall.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Pid, getpid};

use super::stalls::{self, Stall};
use crate::clock::{self, NS_PER_MS};

/// The time between two looks. It is well below the 50 ms that a deferred check has to spare.
const INTERVAL_NS: u64 = 20 * NS_PER_MS;
/// Many threads make the looks rarer, so that those take at most this part of one CPU.
const CPU_ONE_IN: u64 = 20;
/// A thread that runs or waits for this much of the time is not catching up. It is below 100,
/// because the kernel counts a wait only when that ends.
const BUSY_PERCENT: u64 = 85;
/// The unit of `/proc/stat`.
const TICK_NS: u64 = 10 * NS_PER_MS;

/// Watches this process and `nodes` until the sender of `has_ended` is dropped. The times of the
/// stalls count from `started_ns`.
pub(super) fn watch(
    nodes: &Mutex<Vec<Pid>>,
    started_ns: u64,
    has_ended: &Receiver<()>,
) -> Vec<Stall> {
    let look = || Look::at(&nodes.lock().expect("no holder of the lock panics"));
    let mut stalls = Vec::new();
    let mut before = look();
    loop {
        let interval_ns = INTERVAL_NS.max(before.cost_ns * CPU_ONE_IN);
        let woken = has_ended.recv_timeout(Duration::from_nanos(interval_ns));
        let mut now = look();
        let lost_ns = now.follow(&before, interval_ns);
        if let Some(to_ns) = now.at_ns.checked_sub(started_ns) {
            // The loss may have begun before the last look.
            let from_ns = before.at_ns.min(now.at_ns.saturating_sub(lost_ns));
            let from_ns = from_ns.saturating_sub(started_ns);
            stalls::add(&mut stalls, Stall { from_ns, to_ns, lost_ns });
        }
        if woken != Err(RecvTimeoutError::Timeout) {
            return stalls;
        }
        before = now;
    }
}

/// What the kernel reports at one moment. What it does not report is no evidence of a stall.
#[derive(Debug)]
struct Look {
    at_ns: u64,
    /// The CPU time that this look took.
    cost_ns: u64,
    threads: HashMap<PathBuf, ThreadTimes>,
    /// How long a hypervisor has withheld each CPU so far.
    stolen_ticks: Vec<u64>,
    /// If a node is stopped, for how long the looks have found one.
    stopped_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct ThreadTimes {
    ran_ns: u64,
    /// How long it has waited for a CPU.
    waited_ns: u64,
    /// The part of that since it last had time to spare.
    behind_ns: u64,
}

impl ThreadTimes {
    fn from_schedstat(text: &str) -> Option<Self> {
        let mut numbers = text.split(' ').map_while(|it| it.parse().ok());
        Some(Self { ran_ns: numbers.next()?, waited_ns: numbers.next()?, behind_ns: 0 })
    }
}

impl Look {
    fn at(nodes: &[Pid]) -> Self {
        let cpu_ns = clock::thread_cpu_ns();
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let processes = nodes.iter().copied().chain([getpid()]);
        let threads = processes.flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
        let threads = threads.flatten().flatten().filter_map(|thread| {
            let path = thread.path().join("schedstat");
            let times = ThreadTimes::from_schedstat(&fs::read_to_string(&path).ok()?)?;
            Some((path, times))
        });
        Self {
            threads: threads.collect(),
            stolen_ticks: stolen_ticks(&read("/proc/stat")),
            stopped_ns: nodes
                .iter()
                .any(|it| is_stopped(&read(&format!("/proc/{it}/stat"))))
                .then_some(0),
            cost_ns: clock::thread_cpu_ns() - cpu_ns,
            at_ns: clock::now_ns(),
        }
    }

    /// Continues from `before`, after which the watcher slept for `interval_ns`. Returns the most
    /// time that one thread has lost without catching up.
    fn follow(&mut self, before: &Self, interval_ns: u64) -> u64 {
        let elapsed_ns = self.at_ns - before.at_ns;
        self.stopped_ns = self.stopped_ns.map(|_| before.stopped_ns.unwrap_or(0) + elapsed_ns);
        for (thread, now) in &mut self.threads {
            let Some(before) = before.threads.get(thread) else { continue };
            let waited_ns = now.waited_ns.saturating_sub(before.waited_ns);
            let busy_ns = waited_ns + now.ran_ns.saturating_sub(before.ran_ns);
            let has_caught_up = busy_ns * 100 < elapsed_ns * BUSY_PERCENT;
            now.behind_ns = waited_ns + if has_caught_up { 0 } else { before.behind_ns };
        }
        let waits = self.threads.values().map(|it| it.behind_ns).chain(self.stopped_ns);
        // The counter is rounded down, so a single tick may stand for almost nothing.
        let stolen = self.stolen_ticks.iter().zip(&before.stolen_ticks);
        let stolen = stolen.map(|(now, before)| now.saturating_sub(before + 1) * TICK_NS);
        let overslept_ns = elapsed_ns.saturating_sub(interval_ns + self.cost_ns);
        waits.chain(stolen).fold(overslept_ns, u64::max)
    }
}

/// Reads the column `steal` of each CPU from the text of `/proc/stat`.
fn stolen_ticks(stat: &str) -> Vec<u64> {
    let cpus = stat.lines().skip(1).take_while(|line| line.starts_with("cpu"));
    cpus.filter_map(|line| line.split(' ').nth(8)?.parse().ok()).collect()
}

/// Whether the text of `/proc/PID/stat` describes a process that a signal or a debugger has stopped.
fn is_stopped(stat: &str) -> bool {
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with(['T', 't']))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A look at one thread, which has run for 2 ms in every 20.
    fn look(at_ms: u64, waited_ms: u64, steal: u64, state: &str) -> Look {
        let schedstat = format!("{} {} 9\n", at_ms * NS_PER_MS / 10, waited_ms * NS_PER_MS);
        Look {
            at_ns: at_ms * NS_PER_MS,
            cost_ns: 0,
            threads: [("thread".into(), ThreadTimes::from_schedstat(&schedstat).unwrap())].into(),
            stolen_ticks: stolen_ticks(&format!("cpu  0\ncpu0 1 2 3 4 5 6 7 {steal} 0 0\nintr 1")),
            stopped_ns: is_stopped(&format!("7 (a) T (b) {state} 1")).then_some(0),
        }
    }

    #[test]
    fn losses_add_up_until_a_thread_has_time_to_spare() {
        let mut before = look(0, 0, 0, "R");
        let looks = [(20, 16, "R"), (40, 32, "R"), (60, 44, "R"), (80, 44, "T"), (100, 44, "T")];
        let lost_ms = looks.map(|(at_ms, waited_ms, state)| {
            let mut now = look(at_ms, waited_ms, 0, state);
            let lost_ns = now.follow(&before, INTERVAL_NS);
            before = now;
            lost_ns / NS_PER_MS
        });
        assert_eq!(lost_ms, [16, 32, 12, 20, 40]);
    }

    #[test]
    fn waiting_for_a_cpu_a_hypervisor_a_signal_or_the_timer_is_lost_time() {
        let before = look(0, 500, 40, "S");
        let lost_ms = |mut now: Look| now.follow(&before, INTERVAL_NS) / NS_PER_MS;
        assert_eq!(lost_ms(look(20, 500, 41, "R")), 0);
        assert_eq!(lost_ms(look(20, 507, 40, "R")), 7);
        assert_eq!(lost_ms(look(20, 500, 42, "R")), 10);
        assert_eq!(lost_ms(look(20, 500, 40, "T")), 20);
        assert_eq!(lost_ms(look(320, 500, 40, "R")), 300);
    }
}
