//! Generates load on a cluster during fault injection, and evaluates the decisions.
//!
//! One client per node sends sequential checks over the unix socket. It reconnects when its node
//! restarts.

use std::fmt;
use std::iter::repeat;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lab::worst_window::{DecisionInterval, RateBound, WindowSearch};
use limiter::Rate;
use sim::exact::Exact;
use testkit::fleet::{SYNC_DEADLINE, await_all_reachable, await_left, left};
use testkit::time::PATIENCE;
use testkit::traffic::{dial, exchange};
use testkit::{Fixture, Node, Refusal, Sample, Stopwatch, Traffic, check, process, wait_until};
use wire::Status;

/// The endpoint under load.
const HOT: &str = "GET /hot";
/// The key under load.
pub(crate) const KEY: &str = "alice";
/// The rate per second, and the burst, of the limit `hot`.
pub(crate) const RATE: u64 = 200;
/// The burst of the limit that serves as a usage counter. No test exhausts it, and it refills
/// nothing during a test.
pub(crate) const COUNTER_BURST: u64 = 1_000_000;

/// Two limits: `hot` denies most of the load, and `per-key` counts the admitted units exactly. A
/// peek at any endpoint but [`HOT`] reads only that counter.
pub(crate) fn limits() -> String {
    format!(
        "[[limit]]\nname = \"hot\"\nendpoint = \"/hot\"\nrate = \"{RATE}/s\"\n\
         [[limit]]\nname = \"per-key\"\nrate = \"1/h\"\nburst = {COUNTER_BURST}\n"
    )
}

/// The pause between two checks of one client. Three clients offer about three times the limit.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// One node's share of a full bucket when three nodes have equal demand, rounded up. It bounds the
/// overshoot of an undetected partition, and the usage lost in a crash.
pub(crate) const SHARE: i64 = 67;
/// The worst overshoot of three nodes without faults: 7.9 % of a burst (`rlnode-sim search`).
pub(crate) const BASE_OVERSHOOT: i64 = 16;
/// The minimum utilisation. It is low because all tests share the machine. A cluster that stalled,
/// or fell back to one node's partition quota, would still miss it.
const UTILISATION_PERCENT_MIN: u64 = 50;
/// How long usage may stay unknown to the peers: one sync round, doubled for a busy machine.
pub(crate) const IN_FLIGHT: Duration = Duration::from_millis(400);

/// Clients that send checks until they are stopped.
#[derive(Debug)]
pub(crate) struct Load(Traffic<Reply>);

/// What became of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    Allowed,
    Denied,
    /// The node refused it, because it was starting.
    Starting,
    /// The connection broke before the answer.
    Broken,
}

/// The results of all clients.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    clients: Vec<Vec<Sample<Reply>>>,
}

impl Load {
    /// Starts one client per node, which pauses for `interval` after each answer. The nodes need
    /// not be running yet.
    pub(crate) fn start(fixtures: &[Arc<Fixture>], interval: Duration) -> Self {
        let mut traffic = Traffic::new(Stopwatch::start());
        for fixture in fixtures {
            traffic.add_client(repeat(interval), client(fixture.socket_path()));
        }
        Self(traffic)
    }

    /// Starts load on running nodes.
    pub(crate) fn on(nodes: &[Node], interval: Duration) -> Self {
        let fixtures: Vec<_> = nodes.iter().map(|node| Arc::clone(node.fixture())).collect();
        Self::start(&fixtures, interval)
    }

    /// Stops the clients and collects their results.
    pub(crate) fn stop(self) -> Outcome {
        Outcome { clients: self.0.stop() }
    }
}

fn client(socket: PathBuf) -> impl FnMut() -> Option<Reply> {
    let mut connection = None;
    move || {
        let mut stream = connection.take().or_else(|| dial(&socket).ok())?;
        let clock = Stopwatch::start();
        let Ok(answers) = exchange(&mut stream, &[check(HOT, KEY)], None) else {
            // A broken connection is expected, but a timeout means that the node hangs.
            assert!(clock.elapsed() < PATIENCE, "a check was not answered");
            return Some(Reply::Broken);
        };
        connection = Some(stream);
        Some(match &answers[..] {
            [Ok(answer)] if answer.allowed => Reply::Allowed,
            [Ok(_)] => Reply::Denied,
            [Err(Refusal::Status(Status::Starting))] => Reply::Starting,
            other => panic!("{other:?}"),
        })
    }
}

impl Outcome {
    fn all(&self, reply: Reply) -> impl Iterator<Item = &Sample<Reply>> {
        self.clients.iter().flat_map(move |client| with_reply(client, reply))
    }

    /// The longest time that a client of each node went without a decision.
    pub(crate) fn longest_gaps(&self) -> Vec<Duration> {
        let longest = |client: &Vec<_>| {
            let pairs = decided(client).zip(decided(client).skip(1));
            pairs.map(|(last, next)| next.ended - last.ended).max()
        };
        self.clients.iter().filter_map(longest).collect()
    }

    /// Checks that passed.
    pub(crate) fn allowed(&self) -> u64 {
        self.all(Reply::Allowed).count() as u64
    }

    /// Asserts that the overshoot is at most `overshoot_max`, and that the utilisation is
    /// acceptable.
    #[track_caller]
    pub(crate) fn assert_accuracy(&self, overshoot_max: i64) {
        process::report(&format!("{self} the overshoot may be {overshoot_max} at most"));
        assert!(self.overshoot() <= overshoot_max, "{self}");
        assert!(self.utilisation_percent() >= UTILISATION_PERCENT_MIN, "{self}");
    }

    /// Asserts that every node counted each admitted unit exactly once, and has no deferred checks.
    #[track_caller]
    pub(crate) fn assert_usage_agrees(&self, nodes: &[Node]) {
        for node in nodes {
            await_all_reachable(node, nodes.len());
            await_left(node, KEY, COUNTER_BURST - self.allowed());
            // The gauge is up to 190 ms old, so it can still show the last checks of the load.
            wait_until("no check is deferred", SYNC_DEADLINE, || {
                node.metrics().sum("rlnode_cluster_holding", &[]) == 0
            });
        }
    }

    /// Asserts that crashes lost only what the crashed nodes had just admitted. A node charges a
    /// check before it replies, so an unanswered check may also have been counted.
    #[track_caller]
    pub(crate) fn assert_lost_only_in_flight(&self, nodes: &[Node]) {
        let in_flight: u64 = self.clients.iter().map(|client| in_flight(client)).sum();
        let exact = COUNTER_BURST - self.allowed();
        let known = exact - self.broken()..=exact + in_flight;
        for node in nodes {
            await_all_reachable(node, nodes.len());
            // Levels may differ permanently if a crashed node replicated to only some peers.
            wait_until(&format!("{known:?} left"), SYNC_DEADLINE, || {
                known.contains(&left(node, KEY))
            });
        }
    }

    /// Asserts that every node answered every check.
    #[track_caller]
    pub(crate) fn assert_answered(&self) {
        assert_eq!(self.broken(), 0, "{self}");
        assert!(self.clients.iter().all(|client| decided(client).next().is_some()), "{self}");
    }

    /// Asserts all invariants of a run in which no node exited.
    #[track_caller]
    pub(crate) fn assert_invariants(&self, nodes: &[Node], overshoot_max: i64) {
        self.assert_accuracy(overshoot_max);
        self.assert_answered();
        self.assert_usage_agrees(nodes);
    }

    /// The number of checks left unanswered because their node exited.
    pub(crate) fn broken(&self) -> u64 {
        self.all(Reply::Broken).count() as u64
    }

    /// A lower bound of the units admitted above burst + rate * t in the worst window of length t.
    /// The exact time of a decision is unknown, so a check counts only in windows that contain both
    /// its request and its reply.
    pub(crate) fn overshoot(&self) -> i64 {
        let units: Vec<_> = self
            .all(Reply::Allowed)
            .map(|it| DecisionInterval { from_ns: ns(it.sent), to_ns: ns(it.ended), units: 1 })
            .collect();
        let bound = RateBound::per_second(RATE, RATE);
        let window = WindowSearch::of_intervals(&bound, &units).unwrap_or_default();
        i64::try_from(bound.units(bound.overshoot(&window), false)).expect("few units")
    }

    /// The units that one exact central bucket admits for the same requests.
    pub(crate) fn central_admitted(&self) -> u64 {
        let checks = self.clients.iter().flat_map(|client| decided(client));
        let mut sent_ns: Vec<_> = checks.map(|it| ns(it.sent)).collect();
        sent_ns.sort_unstable();
        let mut exact = Exact::bucket(RATE, Rate { count: RATE, period_ns: 1_000_000_000 });
        sent_ns.into_iter().filter(|at_ns| exact.try_spend(*at_ns, 1)).count() as u64
    }

    /// The admitted units, as a percentage of [`Self::central_admitted`].
    pub(crate) fn utilisation_percent(&self) -> u64 {
        self.allowed() * 100 / self.central_admitted().max(1)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} passed in {:?}: overshoot {} of a burst of {RATE}, {} % of {} used;",
            self.allowed(),
            self.clients.iter().flatten().map(|it| it.ended).max().unwrap_or_default(),
            self.overshoot(),
            self.utilisation_percent(),
            self.central_admitted(),
        )?;
        for (index, client) in self.clients.iter().enumerate() {
            let [allowed, starting, broken] = [Reply::Allowed, Reply::Starting, Reply::Broken]
                .map(|reply| with_reply(client, reply).count());
            let sent = decided(client).count();
            write!(f, " {index}: {allowed}/{sent}, {starting} starting, {broken} broken;")?;
        }
        Ok(())
    }
}

fn with_reply(client: &[Sample<Reply>], reply: Reply) -> impl Iterator<Item = &Sample<Reply>> {
    client.iter().filter(move |it| it.result == reply)
}

fn decided(client: &[Sample<Reply>]) -> impl Iterator<Item = &Sample<Reply>> {
    client.iter().filter(|it| matches!(it.result, Reply::Allowed | Reply::Denied))
}

/// The units that a client got within [`IN_FLIGHT`] before its connection broke.
fn in_flight(client: &[Sample<Reply>]) -> u64 {
    let recent = |broken: &Sample<Reply>| {
        let is_recent = |at: Duration| (at..at + IN_FLIGHT).contains(&broken.sent);
        with_reply(client, Reply::Allowed).filter(|it| is_recent(it.ended)).count() as u64
    };
    with_reply(client, Reply::Broken).map(recent).sum()
}

pub(crate) fn ns(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("a test is short")
}

/// Builds an outcome from the request and reply times of admitted checks.
fn passed_at(times_ms: impl Iterator<Item = (u64, u64)>) -> Outcome {
    let ms = Duration::from_millis;
    let sample =
        |(sent, ended)| Sample { sent: ms(sent), ended: ms(ended), result: Reply::Allowed };
    Outcome { clients: vec![times_ms.map(sample).collect()] }
}

/// Tests the measurement itself. Slow replies excuse only the refill during their latency.
#[test]
fn overshoot_is_measured_in_the_worst_window() {
    let even = |times: u64| (0..times).map(|it| (it * 5, it * 5));
    assert_eq!(passed_at(even(1_000)).overshoot(), 1 - 200);
    let burst = (0..200).map(|_| (0, 0));
    let with_burst = passed_at(burst.clone().chain(even(400)));
    assert_eq!((with_burst.overshoot(), with_burst.central_admitted()), (1, 599));
    let late_burst = passed_at(even(400).chain((0..230).map(|_| (1_000, 1_000))));
    assert_eq!(late_burst.overshoot(), 31);
    let slow = passed_at((0..230).map(|_| (0, 100)));
    assert_eq!(slow.overshoot(), 10);
}
