//! Generates load on a cluster during fault injection, and evaluates the decisions.
//!
//! One client per node sends sequential checks over the unix socket. It reconnects when its node
//! restarts.

use std::fmt;
use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use lab::worst_window::{DecisionInterval, RateBound, WindowSearch};
use testkit::client::{frame_of, read_frame};
use testkit::fleet::{SYNC_DEADLINE, await_all_reachable, await_left, left};
use testkit::time::PATIENCE;
use testkit::{Fixture, Node, Stopwatch, check, pause, process, wait_until};
use wire::{ServerFrame, Status};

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
const IN_FLIGHT: Duration = Duration::from_millis(400);

/// Clients that send checks until they are stopped.
#[derive(Debug)]
pub(crate) struct Load {
    should_stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Results>>,
}

/// One decided check. Times are relative to the start of the load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sample {
    sent: Duration,
    answered: Duration,
    is_allowed: bool,
}

/// The results of one client.
#[derive(Clone, Debug, Default)]
struct Results {
    decided: Vec<Sample>,
    /// Checks refused because the node was starting.
    starting: u64,
    /// Checks left unanswered because the connection broke.
    broken: u64,
    /// Units admitted within [`IN_FLIGHT`] before a connection broke.
    in_flight: u64,
}

/// The results of all clients.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    clients: Vec<Results>,
    began_and_ended: (Duration, Duration),
}

impl Load {
    /// Starts one client per node, which pauses for `interval` after each answer. The nodes need
    /// not be running yet.
    pub(crate) fn start(fixtures: &[Arc<Fixture>], interval: Duration) -> Self {
        let should_stop = Arc::<AtomicBool>::default();
        let clock = Stopwatch::start();
        let clients = fixtures.iter().map(|fixture| {
            let mut client =
                Client { path: fixture.socket_path(), clock, answers: Results::default() };
            let should_stop = Arc::clone(&should_stop);
            std::thread::spawn(move || {
                while !should_stop.load(Ordering::SeqCst) {
                    client.run_connection(&should_stop, interval);
                    pause(interval);
                }
                client.answers
            })
        });
        let clients = clients.collect();
        Self { should_stop, clients }
    }

    /// Starts load on running nodes.
    pub(crate) fn on(nodes: &[Node], interval: Duration) -> Self {
        let fixtures: Vec<_> = nodes.iter().map(|node| Arc::clone(node.fixture())).collect();
        Self::start(&fixtures, interval)
    }

    /// Stops the clients and collects their results.
    #[track_caller]
    pub(crate) fn stop(self) -> Outcome {
        self.should_stop.store(true, Ordering::SeqCst);
        let clients = self.clients.into_iter();
        let clients: Vec<_> = clients.map(|it| it.join().expect("no client panics")).collect();
        let times = || clients.iter().flat_map(|it| &it.decided);
        let began = times().map(|it| it.sent).min().unwrap_or_default();
        let ended = times().map(|it| it.answered).max().unwrap_or_default();
        Outcome { clients, began_and_ended: (began, ended) }
    }
}

struct Client {
    path: PathBuf,
    clock: Stopwatch,
    answers: Results,
}

impl Client {
    /// Sends checks until the load stops or the connection breaks.
    fn run_connection(&mut self, should_stop: &AtomicBool, interval: Duration) {
        // The node may be down. The caller retries.
        let Ok(mut stream) = UnixStream::connect(&self.path) else { return };
        stream.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        stream.set_write_timeout(Some(PATIENCE)).expect("a timeout");
        while !should_stop.load(Ordering::SeqCst) {
            let sent = self.clock.elapsed();
            let frame = frame_of(1, &[check(HOT, KEY)]);
            let answer = stream.write_all(&frame).and_then(|()| read_frame(&mut stream));
            let Ok(bytes) = answer else {
                // A broken connection is expected, but a timeout means that the node hangs.
                assert!(self.clock.elapsed() < sent + PATIENCE, "a check was not answered");
                self.answers.broken += 1;
                let recent =
                    self.answers.decided.iter().filter(|it| it.answered + IN_FLIGHT > sent);
                self.answers.in_flight += count(recent.filter(|it| it.is_allowed));
                return;
            };
            self.record(sent, &bytes);
            pause(interval);
        }
    }

    fn record(&mut self, sent: Duration, bytes: &[u8]) {
        let answered = self.clock.elapsed();
        let Ok(ServerFrame::Reply(reply)) = wire::decode_reply(bytes) else {
            panic!("no reply: {bytes:?}");
        };
        for answer in reply.answers() {
            match answer {
                Ok(answer) => {
                    let is_allowed = answer.allowed;
                    self.answers.decided.push(Sample { sent, answered, is_allowed });
                }
                Err(Status::Starting) => self.answers.starting += 1,
                Err(other) => panic!("{other:?}"),
            }
        }
    }
}

impl Outcome {
    fn decided(&self) -> impl Iterator<Item = &Sample> {
        self.clients.iter().flat_map(|client| &client.decided)
    }

    /// The longest time that a client of each node went without a decision.
    pub(crate) fn longest_gaps(&self) -> Vec<Duration> {
        let gap = |pair: &[Sample]| pair[1].answered - pair[0].answered;
        self.clients.iter().filter_map(|client| client.decided.windows(2).map(gap).max()).collect()
    }

    /// Checks that passed.
    pub(crate) fn allowed(&self) -> u64 {
        count(self.decided().filter(|it| it.is_allowed))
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
            assert_eq!(node.metrics().sum("rlnode_cluster_holding", &[]), 0);
        }
    }

    /// Asserts that crashes lost only what the crashed nodes had just admitted. A node charges a
    /// check before it replies, so an unanswered check may also have been counted.
    #[track_caller]
    pub(crate) fn assert_lost_only_in_flight(&self, nodes: &[Node]) {
        let in_flight: u64 = self.clients.iter().map(|client| client.in_flight).sum();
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
        assert!(self.clients.iter().all(|client| !client.decided.is_empty()), "{self}");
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
        self.clients.iter().map(|client| client.broken).sum()
    }

    /// A lower bound of the units admitted above burst + rate * t in the worst window of length t.
    /// The exact time of a decision is unknown, so a check counts only in windows that contain both
    /// its request and its reply.
    pub(crate) fn overshoot(&self) -> i64 {
        let ns = |time: Duration| u64::try_from(time.as_nanos()).expect("a test is short");
        let allowed = self.decided().filter(|it| it.is_allowed);
        let units: Vec<_> = allowed
            .map(|it| DecisionInterval { from_ns: ns(it.sent), to_ns: ns(it.answered), units: 1 })
            .collect();
        let bound = RateBound::per_second(RATE, RATE);
        let window = WindowSearch::of_intervals(&bound, &units).unwrap_or_default();
        i64::try_from(bound.units(bound.overshoot(&window), false)).expect("few units")
    }

    /// The units that one exact central bucket admits for the same requests.
    pub(crate) fn central_admitted(&self) -> u64 {
        let mut sent: Vec<_> = self.decided().map(|it| it.sent).collect();
        sent.sort_unstable();
        let full = signed(RATE) * UNIT;
        let (mut level, mut last, mut passed) = (full, Duration::ZERO, 0);
        for now in sent {
            level = (level + refilled(now - last)).min(full);
            last = now;
            if level >= UNIT {
                level -= UNIT;
                passed += 1;
            }
        }
        passed
    }

    /// The admitted units, as a percentage of [`Self::central_admitted`].
    pub(crate) fn utilisation_percent(&self) -> u64 {
        self.allowed() * 100 / self.central_admitted().max(1)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (began, ended) = self.began_and_ended;
        write!(
            f,
            "{} of {} passed in {:?}: overshoot {} of a burst of {RATE}, {} % of {} used;",
            self.allowed(),
            self.decided().count(),
            ended - began,
            self.overshoot(),
            self.utilisation_percent(),
            self.central_admitted(),
        )?;
        for (index, client) in self.clients.iter().enumerate() {
            let allowed = client.decided.iter().filter(|it| it.is_allowed).count();
            let Results { decided, starting, broken, .. } = client;
            let sent = decided.len();
            write!(f, " {index}: {allowed}/{sent}, {starting} starting, {broken} broken;")?;
        }
        Ok(())
    }
}

/// One unit in fixed point. The scale makes the refill per nanosecond an integer.
const UNIT: i64 = 1_000_000_000;

/// The refill of the limit `hot` over `time`, scaled by [`UNIT`].
fn refilled(time: Duration) -> i64 {
    let ns = i64::try_from(time.as_nanos()).expect("a test ends within 64 bits of time");
    ns * signed(RATE)
}

fn signed(units: u64) -> i64 {
    i64::try_from(units).expect("few units")
}

fn count<T>(items: impl Iterator<Item = T>) -> u64 {
    u64::try_from(items.count()).expect("few items")
}

/// Builds an outcome from the request and reply times of admitted checks.
fn passed_at(times_ms: impl Iterator<Item = (u64, u64)>) -> Outcome {
    let ms = Duration::from_millis;
    let decided = times_ms
        .map(|(sent, answered)| Sample { sent: ms(sent), answered: ms(answered), is_allowed: true })
        .collect();
    let client = Results { decided, ..Results::default() };
    Outcome { clients: vec![client], began_and_ended: (ms(0), ms(0)) }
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
