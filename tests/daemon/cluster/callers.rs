//! Honest and flooding callers of the limits that `rlnode init` writes. A test of faults runs them
//! beside its own load, and then compares their [`Record`] with the promises of the manual.
//!
//! Only a quiet key has an overdraft, and a steady overload is never quiet. The callers therefore
//! keep taking new keys, so that every phase of a fault meets full buckets.

mod record;

use std::iter::repeat_with;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use limiter::WhenLate;
use limiter::internals::Leeway;
use rustix::process::Signal;
use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::time::PATIENCE;
use testkit::traffic::{dial, exchange};
use testkit::{Answer, Fixture, Node, Refusal, Stopwatch, Traffic, check};
use wire::Status;

use self::record::Record;
use crate::recommended;

/// The burst of each limit but [`SMALL`].
pub(super) const BURST: u32 = 100;
/// The pause between the visits of the callers. It is below the time that detects a partition.
pub(super) const BEAT: Duration = Duration::from_millis(330);
/// More checks than any share covers.
const MANY: u32 = BURST * 6 / 10;

/// A flood outlasts several refills of this limit, so it must repay its debt as it goes.
static PER_SECOND: LazyLock<Limit> = LazyLock::new(|| Limit::new("secondly", BURST, 1));
/// The default of `init`. A flood's debt is still there at the end of a test.
pub(super) static PER_MINUTE: LazyLock<Limit> = LazyLock::new(|| Limit::new("minutely", BURST, 60));
/// `init` gives this limit no `when_late`. It refills nothing during a test, so every unit shows.
pub(super) static PER_DAY: LazyLock<Limit> = LazyLock::new(|| Limit::new("daily", BURST, 86_400));
/// Even on three nodes, only the overdraft lets a page pass this limit in a partition. It has the
/// settings of [`PER_MINUTE`], as `rlnode init` of 0.5.0 wrote them.
pub(super) static SMALL: LazyLock<Limit> = LazyLock::new(|| {
    let table = recommended::limit("small", "100/min").replace("100/min", "12/min");
    Limit::from_table("small", 12, 60, &table)
});

/// The tables of these limits. Each matches its own endpoint below `/init/`.
pub(super) fn limits() -> String {
    [&PER_SECOND, &PER_MINUTE, &PER_DAY, &SMALL].map(|it| it.table.as_str()).concat()
}

/// The same, beside a balanced limit of 100 an hour for the endpoint of [`testkit::fleet`].
pub(super) fn limits_beside_hundred_per_hour() -> String {
    format!("{HUNDRED_PER_HOUR}endpoint = \"/\"\n{}", limits())
}

pub(super) struct Limit {
    pub(super) name: &'static str,
    pub(super) leeway: Leeway,
    pub(super) burst: u32,
    /// The time in which the burst refills.
    period: Duration,
    endpoint: String,
    table: String,
}

impl Limit {
    fn new(name: &'static str, burst: u32, period_s: u64) -> Self {
        let table = recommended::limit(name, &format!("{burst}/{period_s}s"));
        Self::from_table(name, burst, period_s, &table)
    }

    fn from_table(name: &'static str, burst: u32, period_s: u64, table: &str) -> Self {
        let overdraft = table.lines().find_map(|it| it.strip_prefix("overdraft = ")?.parse().ok());
        let passes_late = table.contains("when_late = \"allow\"");
        let leeway = Leeway {
            overdraft: overdraft.expect("an overdraft"),
            when_late: if passes_late { WhenLate::Allow } else { WhenLate::Deny },
        };
        let endpoint = format!("/init/{name}");
        let table = format!("{table}endpoint = \"{endpoint}\"\n");
        Self { name, leeway, burst, period: Duration::from_secs(period_s), endpoint, table }
    }

    /// Sends `count` checks of `key` at once, which cannot wait. Returns how many passed.
    #[track_caller]
    pub(super) fn spend(&self, node: &Node, key: &str, count: u32) -> u32 {
        self.spend_at(&node.stream_path(), key, count)
    }

    /// Like [`Self::spend`], for the node with this stream `socket`.
    #[track_caller]
    pub(super) fn spend_at(&self, socket: &Path, key: &str, count: u32) -> u32 {
        let mut stream = dial(socket).expect("the node runs");
        let requests = vec![check(&self.endpoint, key); count as usize];
        let answers = exchange(&mut stream, &requests, Some(0)).expect("an answer");
        answers.into_iter().map(|it| u32::from(it.expect("a decision").allowed)).sum()
    }

    /// The time in which `units` refill.
    fn refill_time(&self, units: u32) -> Duration {
        self.period * units / self.burst
    }
}

/// One client per node. All send at the same moments, which is the worst case of an overdraft.
pub(super) struct Callers {
    clock: Stopwatch,
    traffic: Traffic<Vec<Frame>>,
    crashes: Vec<Crash>,
}

impl Callers {
    /// Starts callers on running nodes.
    pub(super) fn on(nodes: &[Node]) -> Self {
        Self::start(nodes.iter().map(Node::fixture), Stopwatch::start(), BEAT)
    }

    /// Visits the nodes at each multiple of `beat`, whenever they run. `clock` also names the keys,
    /// so later callers with the same clock use new ones.
    pub(super) fn start<'a>(
        fixtures: impl IntoIterator<Item = &'a Arc<Fixture>>,
        clock: Stopwatch,
        beat: Duration,
    ) -> Self {
        let beat_ms = u64::try_from(beat.as_millis()).expect("a short beat");
        let started_ms = clock.elapsed_ms();
        let mut traffic = Traffic::new(clock);
        for (node, fixture) in fixtures.into_iter().enumerate() {
            let socket = fixture.socket_path();
            let pauses_ms = repeat_with(move || beat_ms - clock.elapsed_ms() % beat_ms);
            traffic.add_client(pauses_ms.map(Duration::from_millis), move || {
                let beat = clock.elapsed_ms() / beat_ms;
                let visit = Visit { socket: &socket, node, clock, started_ms, beat };
                Some(visit.send_all())
            });
        }
        Self { clock, traffic, crashes: Vec::new() }
    }

    /// Kills the `node` at `index`, which may lose the usage of its last `loss_max`.
    pub(super) fn crash(&mut self, index: usize, node: Node, loss_max: Duration) {
        let since = self.clock.elapsed().saturating_sub(loss_max);
        node.end(Signal::KILL);
        self.crashes.push(Crash { node: index, lost: since..self.clock.elapsed() });
    }

    pub(super) fn stop(self) -> Record {
        let clients = self.traffic.stop();
        let members = clients.len();
        let frames = clients.into_iter().flatten().flat_map(|it| it.result);
        Record::new(self.clock, members, frames, self.crashes)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Caller {
    /// A new key sends one overdraft to one node.
    Page,
    /// A new key sends more than a share to one node, but less than its burst.
    Job,
    /// One key sends a single check to every node, in every beat.
    Regular,
    /// A key sends more than a share to every node, for this many beats.
    Flood { beats: u64 },
}

/// Checks of one key that a node got at once.
struct Frame {
    caller: Caller,
    limit: &'static Limit,
    key: String,
    node: usize,
    checks: u32,
    sent: Duration,
    ended: Duration,
    /// `None` means that the connection broke.
    answers: Option<Vec<Answer>>,
}

struct Crash {
    node: usize,
    /// The peers may never learn what the node did in this time.
    lost: Range<Duration>,
}

/// One beat at one node.
struct Visit<'a> {
    socket: &'a Path,
    node: usize,
    clock: Stopwatch,
    started_ms: u64,
    beat: u64,
}

impl Visit<'_> {
    fn send_all(&self) -> Vec<Frame> {
        let calls: [(Caller, &'static Limit); 7] = [
            (Caller::Flood { beats: 3 }, &PER_MINUTE),
            (Caller::Flood { beats: 3 }, &PER_DAY),
            (Caller::Flood { beats: 15 }, &PER_SECOND),
            (Caller::Page, &SMALL),
            (Caller::Page, &PER_DAY),
            (Caller::Job, &PER_MINUTE),
            (Caller::Regular, &PER_SECOND),
        ];
        calls.into_iter().map_while(|(caller, limit)| self.send(caller, limit)).collect()
    }

    /// Returns `None` if the node is down.
    fn send(&self, caller: Caller, limit: &'static Limit) -> Option<Frame> {
        let Self { socket, node, clock, started_ms, beat } = *self;
        let (key, checks) = match caller {
            Caller::Page => (format!("page-{node}-{beat}"), limit.leeway.overdraft),
            Caller::Job => (format!("job-{node}-{beat}"), MANY),
            Caller::Regular => ("regular".to_owned(), 1),
            Caller::Flood { beats } => (format!("flood-{}", beat / beats), MANY),
        };
        let key = format!("{key}@{started_ms}");
        // A check is late if it cannot wait, or if its wait runs out. The beats try both in turn.
        let max_wait_us = (!beat.is_multiple_of(2)).then_some(0);
        let mut stream = dial(socket).ok()?;
        let sent = clock.elapsed();
        let request = check(&limit.endpoint, &key);
        let reply = exchange(&mut stream, &vec![request; checks as usize], max_wait_us).ok();
        let ended = clock.elapsed();
        assert!(ended - sent < PATIENCE, "node {node} did not answer");
        let answers = reply.map(|results| {
            let is_starting = |it: &Result<_, _>| *it == Err(Refusal::Status(Status::Starting));
            let decided = results.into_iter().filter(|it| !is_starting(it));
            decided.map(|it| it.expect("a decision")).collect()
        });
        Some(Frame { caller, limit, key, node, checks, sent, ended, answers })
    }
}
