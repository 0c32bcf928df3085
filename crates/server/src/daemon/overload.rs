//! Finds the seconds in which the node does not keep up with its checks.
//!
//! A check can wait for the node in two places, and can be lost in a third:
//!
//! | symptom | evidence |
//! |---|---|
//! | a starved process or worker | an empty task, started from outside the runtime, runs late |
//! | a backlog in a socket | the listener reports it: `listener/backlog.rs` |
//! | dropped datagrams | the kernel counts them |
//!
//! None of these measures a check, so one that waits for the peers or the leader is not late.

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::task::Poll;
use std::time::Duration;

use serving::host::drops::DropCounter;
use serving::host::log::Throttle;
use serving::host::shutdown::{Shutdown, ShutdownPhase};
use serving::node::counters::ListenerCounters;
use serving::node::labels::{CheckOutcome, ListenerKind};
use serving::node::overload::{STARVED_MS, Symptoms};
use serving::node::{Node, NodeReadiness};
use tokio::runtime::Handle;

use super::LOG_TARGET;
use crate::report::fleet::attention;

const NS_PER_MS: u64 = 1_000_000;
const NS_PER_S: u64 = 1_000_000_000;
/// The pause between two probes. A node without checks wakes only once a second.
const PROBE_INTERVAL_NS: u64 = 100 * NS_PER_MS;
/// A second has a symptom if the probes find it in this part of the time. One probe is too few.
const LATE_PERCENT_MIN: u64 = 25;
/// Fewer drops may be those of damaged datagrams, which the kernel counts too.
const DROPPED_PERCENT_MIN: u64 = 1;

/// Keeps the symptoms of `node` and its count of dropped datagrams up to date.
pub(super) async fn watch(node: Arc<Node>, drops: DropCounter, mut shutdown: Shutdown) {
    let (stop, stopped) = mpsc::channel();
    let watcher = Watcher { node, drops, runtime: Handle::current(), stopped };
    let thread = tokio::task::spawn_blocking(|| watcher.run());
    shutdown.reached(ShutdownPhase::Closing).await;
    drop(stop);
    if let Err(error) = thread.await {
        tracing::error!(target: LOG_TARGET, %error, "the watch for overloads failed");
    }
}

/// Runs on a thread of its own. A timer of the runtime would not do, because the task that a timer
/// wakes can overtake all those that wait.
struct Watcher {
    node: Arc<Node>,
    drops: DropCounter,
    runtime: Handle,
    /// Disconnects at the shutdown.
    stopped: Receiver<Infallible>,
}

impl Watcher {
    fn run(mut self) {
        let node = Arc::clone(&self.node);
        let throttle = Throttle::default();
        // The first poll only learns the counts.
        self.drops.poll();
        let mut before = Totals::of(node.counters());
        let mut step = Step::new(node.clock().now_ns());
        let mut interval_ns = NS_PER_S;
        let mut was_late = false;
        while let Some(probe) = self.probe(interval_ns) {
            step.add(&probe);
            // Sampling cannot wait for the symptoms of a whole second, but a single pause is no overload.
            let is_late = probe.is_starved() || probe.backlogs.contains(&true);
            if let Some(member) = node.member().filter(|_| was_late && is_late) {
                member.note_late_checks();
            }
            was_late = is_late;
            if step.length_ns < NS_PER_S {
                continue;
            }
            let totals = Totals::of(node.counters());
            let received = totals.datagrams - before.datagrams;
            // A socket that drops datagrams also delivers some, so an idle node reads no table.
            let dropped = if received > 0 { self.drops.poll() } else { 0 };
            node.counters().count_dropped(dropped);
            let traffic = Traffic { checks: totals.checks - before.checks, received, dropped };
            // A member that starts is busy with loading, and its status says so.
            let is_ready = node.readiness() == NodeReadiness::Ready;
            let symptoms = if is_ready { step.symptoms(traffic) } else { Symptoms::default() };
            node.record_symptoms(symptoms, step.seconds());
            warn_of_overload(&node, &throttle);
            interval_ns = if traffic.checks > 0 { PROBE_INTERVAL_NS } else { NS_PER_S };
            before = totals;
            step = Step::new(probe.ended_ns);
        }
    }

    /// Pauses, and then lets a worker run an empty task. Returns `None` at the shutdown.
    fn probe(&self, pause_ns: u64) -> Option<Probe> {
        let due_ns = self.node.clock().now_ns() + pause_ns;
        let paused = self.stopped.recv_timeout(Duration::from_nanos(pause_ns));
        if paused != Err(RecvTimeoutError::Timeout) {
            return None;
        }
        self.runtime.block_on(self.runtime.spawn(wait_in_line())).ok()?;
        let ended_ns = self.node.clock().now_ns();
        // No gateway asks at the listener for metrics.
        let has_backlog = |it| it != ListenerKind::Metrics && self.node.counters().has_backlog(it);
        Some(Probe {
            ended_ns,
            delay_ns: ended_ns.saturating_sub(due_ns),
            backlogs: ListenerKind::ALL.map(has_backlog),
        })
    }
}

/// Ends after the tasks that are ready on its worker. A task from outside the runtime overtakes them
/// at first, and `yield_now` promises no place in the queue.
async fn wait_in_line() {
    let mut has_waited = false;
    poll_fn(|cx| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Warns at most once a minute while the node is overloaded.
fn warn_of_overload(node: &Node, throttle: &Throttle) {
    if let Some(problem) = attention::of_overload(node.name(), &node.overload())
        && throttle.pass(node.clock().now_ns()).is_some()
    {
        tracing::warn!(target: LOG_TARGET, "the node {}; {}", problem.problem, problem.remedy);
    }
}

struct Probe {
    ended_ns: u64,
    /// How much later it ended than it was due.
    delay_ns: u64,
    backlogs: [bool; ListenerKind::ALL.len()],
}

impl Probe {
    fn is_starved(&self) -> bool {
        self.delay_ns > STARVED_MS * NS_PER_MS
    }
}

/// The counts since the start.
struct Totals {
    checks: u64,
    datagrams: u64,
}

impl Totals {
    fn of(counters: &ListenerCounters) -> Self {
        let checks = |listener| CheckOutcome::ALL.map(|it| counters.checks(listener, it));
        Self {
            checks: ListenerKind::ALL.into_iter().flat_map(checks).sum(),
            datagrams: counters.frames(ListenerKind::Udp),
        }
    }
}

/// The checks and the datagrams of one step.
#[derive(Clone, Copy)]
struct Traffic {
    checks: u64,
    received: u64,
    dropped: u64,
}

/// The probes of a second, or of a longer stall. Each stands for the time since the previous one.
#[derive(Default)]
struct Step {
    began_ns: u64,
    length_ns: u64,
    starved_ns: u64,
    backlogs_ns: [u64; ListenerKind::ALL.len()],
}

impl Step {
    fn new(began_ns: u64) -> Self {
        Self { began_ns, ..Self::default() }
    }

    fn add(&mut self, probe: &Probe) {
        let covered_ns = probe.ended_ns - self.began_ns - self.length_ns;
        self.length_ns += covered_ns;
        if probe.is_starved() {
            self.starved_ns += covered_ns;
        }
        for (sum_ns, _) in self.backlogs_ns.iter_mut().zip(probe.backlogs).filter(|(_, has)| *has) {
            *sum_ns += covered_ns;
        }
    }

    /// The seconds that ended in this step. Rounding its length would lose a part of each step.
    fn seconds(&self) -> u64 {
        (self.began_ns + self.length_ns) / NS_PER_S - self.began_ns / NS_PER_S
    }

    fn symptoms(&self, Traffic { checks, received, dropped }: Traffic) -> Symptoms {
        let is_much = |ns| ns >= self.length_ns / 100 * LATE_PERCENT_MIN;
        Symptoms {
            is_dropping: dropped > 0 && dropped * 100 >= (received + dropped) * DROPPED_PERCENT_MIN,
            // Without checks, a pause makes nothing late.
            is_starved: checks > 0 && is_much(self.starved_ns),
            backlogs: self.backlogs_ns.map(is_much),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Traffic = Traffic { checks: 1, received: 99, dropped: 0 };

    /// The probes of one step, which has `late` ones with a delay of `delay_ms` and a backlog.
    fn step(late: u64, delay_ms: u64) -> Step {
        let mut step = Step::new(7);
        let mut ended_ns = 7;
        for number in 0.. {
            let delay_ns = if number < late { delay_ms * NS_PER_MS } else { 0 };
            ended_ns += PROBE_INTERVAL_NS + delay_ns;
            let backlogs = ListenerKind::ALL.map(|it| it == ListenerKind::Http && number < late);
            step.add(&Probe { ended_ns, delay_ns, backlogs });
            if step.length_ns >= NS_PER_S {
                break;
            }
        }
        step
    }

    #[test]
    fn a_node_is_starved_if_its_checks_meet_long_or_frequent_delays() {
        let is_starved = |late, delay_ms| step(late, delay_ms).symptoms(BUSY).is_starved;
        assert!(!is_starved(10, STARVED_MS) && !is_starved(1, 100));
        assert!(is_starved(2, STARVED_MS + 1) && is_starved(1, 200));
        assert!(!step(1, 9_000).symptoms(Traffic { checks: 0, ..BUSY }).is_starved);
    }

    #[test]
    fn a_backlog_counts_for_its_listener_from_a_quarter_of_the_time() {
        assert_eq!(step(2, 0).symptoms(BUSY), Symptoms::default());
        let backlogs = ListenerKind::ALL.map(|it| it == ListenerKind::Http);
        assert_eq!(step(3, 0).symptoms(BUSY), Symptoms { backlogs, ..Symptoms::default() });
    }

    #[test]
    fn the_seconds_of_long_steps_add_up() {
        let length_ns = 1_500 * NS_PER_MS;
        let seconds = |number| Step { length_ns, ..Step::new(number * length_ns) }.seconds();
        assert_eq!((0..10).map(seconds).sum::<u64>(), 15);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_probe_waits_for_all_tasks_that_are_ready() {
        let probe = tokio::spawn(async {
            let ready = Vec::from_iter((0..200).map(|_| tokio::spawn(async {})));
            wait_in_line().await;
            ready.iter().all(tokio::task::JoinHandle::is_finished)
        });
        assert!(probe.await.expect("no panic"));
    }

    #[test]
    fn drops_count_from_one_datagram_in_a_hundred() {
        let is_dropping = |received, dropped| {
            step(0, 0).symptoms(Traffic { received, dropped, ..BUSY }).is_dropping
        };
        assert!(!is_dropping(0, 0) && !is_dropping(100, 1) && is_dropping(99, 1));
    }
}
