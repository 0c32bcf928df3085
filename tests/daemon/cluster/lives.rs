//! Real nodes stop, crash, hand over, freeze and split under traffic. Only the clients' answers say
//! what the right usage is.

use std::collections::BTreeMap;
use std::fs;
use std::iter::repeat;
use std::path::{Path, PathBuf};
use std::time::Duration;

use relay::Relay;
use rng::Rng;
use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::algorithm::Algorithm;
use testkit::fleet::await_connected;
use testkit::http::{HttpConnection, request_bytes};
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Fleet, Node, Sample, Stopwatch, Traffic, pause, process};

use super::callers::{self, BEAT, Callers};
use crate::lifecycle::storage::{STORAGE, files};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Each key has this many units a year, so that none refills during a test.
const UNITS: u64 = 1_000;
/// The new keys of each algorithm in a round.
const KEYS: usize = 20;
/// A kill may lose what the node has answered within this time. `docs/operate/storage.md` states
/// it.
const LOSS_MAX: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
/// A stopping node closes each connection after one answer, which leaves the next check in doubt.
/// This pause keeps such checks few.
const DIAL_PAUSE: Duration = Duration::from_millis(50);

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn usage_counts_once_in_two_rounds_of_faults() {
    live(3, 1, |round, _| round < 2);
}

#[test]
#[ignore = "takes half an hour: scripts/long lives"]
fn usage_counts_once_on_three_and_five_nodes() {
    #[expect(clippy::disallowed_methods, reason = "`scripts/long` sets it")]
    let seconds =
        std::env::var("RLNODE_LONG_SECONDS").map_or(1_800, |it| it.parse().expect("seconds"));
    let goes_on = |_, elapsed| elapsed < Duration::from_secs(seconds);
    std::thread::scope(|scope| {
        for size in [3, 5] {
            scope.spawn(move || live(size, unix_ms() + size as u64, goes_on));
        }
    });
}

/// A key of one algorithm.
type CountedKey = (&'static str, String);
/// The least and the most units that each key has used.
type RightUsage = BTreeMap<CountedKey, (u64, u64)>;

/// A unit that a node has admitted, or may have admitted without an answer.
struct Admission {
    key: CountedKey,
    node: usize,
    is_answered: bool,
}

struct LivingFleet {
    fleet: Fleet,
    relay: Relay,
    nodes: Vec<Option<Node>>,
    rng: Rng,
    clock: Stopwatch,
    /// The kills of this round.
    kills: Vec<(usize, Duration)>,
    faults: BTreeMap<&'static str, u64>,
}

/// Runs rounds while `goes_on` says so, given the round and the time.
fn live(size: usize, seed: u64, goes_on: impl Fn(usize, Duration) -> bool) {
    process::report(&format!("{size} nodes, seed {seed}"));
    let (lines, limits) =
        ("name = \"test\"\nforget_after = \"2s\"", Algorithm::limit_of_each(UNITS, "365d"));
    let limits = limits + &callers::limits();
    let (fleet, relay) =
        Fleet::behind_relay(&NAMES[..size], lines, &format!("{STORAGE}{limits}"), seed);
    let (nodes, rng, clock) =
        (fleet.start().into_iter().map(Some).collect(), Rng::new(seed), Stopwatch::start());
    let mut it =
        LivingFleet { fleet, relay, nodes, rng, clock, kills: Vec::new(), faults: BTreeMap::new() };
    let (mut right, mut bans) = (RightUsage::new(), BTreeMap::new());
    let (mut admitted, mut in_doubt, mut round) = (0, 0, 0);
    while goes_on(round, clock.elapsed()) {
        it.replace_a_folder();
        let operator = it.rng.index(size);
        let mut traffic = Traffic::new(clock);
        for (index, node) in it.nodes.iter().flatten().enumerate() {
            traffic.add_client(repeat(CHECK_INTERVAL), client(index, node.http_path(), round));
        }
        let mut callers = Callers::start(it.nodes.iter().flatten().map(Node::fixture), clock, BEAT);
        it.relay.isolate(it.rng.index(size));
        pause(Duration::from_millis(it.rng.below(3_000)));
        it.operate(operator, round, (&mut right, &mut bans));
        (0..6).for_each(|_| it.inject_fault(operator, &mut callers));
        let mut record = callers.stop();
        record.note_reliance_on_storage();
        for Sample { ended: at, result, .. } in traffic.stop().into_iter().flatten() {
            let Admission { key, node, is_answered } = result;
            let is_sure = is_answered
                && !it
                    .kills
                    .iter()
                    .any(|kill| kill.0 == node && (at..at + LOSS_MAX).contains(&kill.1));
            let (least, most) = right.entry(key).or_default();
            (*least, *most) = (*least + u64::from(is_sure), *most + 1);
            (admitted, in_doubt) = (admitted + 1, in_doubt + u64::from(!is_sure));
        }
        let nodes = it.recover();
        judge(&nodes, &mut right, &bans, &format!("seed {seed}, round {round}"));
        // No overshoot is promised for so many faults at once.
        record.assert_honest_checks_passed();
        record.assert_usage_counts_once(&nodes);
        it.nodes = nodes.into_iter().map(Some).collect();
        round += 1;
        // Older keys only slow the judgement down.
        right.retain(|(_, key), _| {
            (round.saturating_sub(4)..round).any(|it| key.starts_with(&format!("{it}-")))
        });
    }
    let faults = &it.faults;
    process::report(&format!(
        "{size} nodes, seed {seed}: {round} rounds, {admitted} units, {in_doubt} in doubt, {faults:?}"
    ));
    assert!(admitted > 100 * round as u64);
}

impl LivingFleet {
    /// Restarts a node from an empty folder, or from the copy that an earlier round has made.
    fn replace_a_folder(&mut self) {
        let node = self.rng.index(self.nodes.len());
        let [folder, copy] =
            ["usage", "copy"].map(|it| self.fleet.folder().join(format!("{it}-{}", NAMES[node])));
        self.nodes[node].take().expect("all nodes run").end(Signal::TERM);
        if copy.exists() || self.rng.chance(300_000) {
            *self
                .faults
                .entry(if copy.exists() { "old folder" } else { "empty folder" })
                .or_default() += 1;
            fs::remove_dir_all(&folder).expect("the folder exists");
            let _ = fs::rename(&copy, &folder);
        } else {
            copy_folder(&folder, &copy);
        }
        self.nodes = self.recover().into_iter().map(Some).collect();
        // The node must not be the only one with that usage when the faults begin.
        pause(Duration::from_millis(1_200));
    }

    /// Resets some keys of the last round, lifts its ban, and bans another key.
    fn operate(
        &self,
        node: usize,
        round: usize,
        (right, bans): (&mut RightUsage, &mut BTreeMap<String, bool>),
    ) {
        let mut connection = self.nodes[node].as_ref().expect("all nodes run").connection();
        let mut command = |name: &str, body| {
            assert!(post(&mut connection, &format!("/v1/keys/{name}"), &body).is_some());
        };
        let is_due = |key: &str| round > 0 && key.starts_with(&format!("{}-1", round - 1));
        for ((endpoint, key), used) in right.iter_mut().filter(|((_, key), _)| is_due(key)) {
            command("reset", json!({"endpoint": endpoint, "key": key}));
            *used = (0, 0);
        }
        for (key, is_banned) in bans.iter_mut().filter(|(_, is_banned)| **is_banned) {
            command("unban", json!({"key": key}));
            *is_banned = false;
        }
        command("ban", json!({"key": format!("banned-{round}")}));
        bans.insert(format!("banned-{round}"), true);
    }

    /// The node `operator` is never killed, so that no command is in doubt.
    fn inject_fault(&mut self, operator: usize, callers: &mut Callers) {
        let (index, other) = (self.rng.index(self.nodes.len()), self.rng.index(self.nodes.len()));
        let name = match (self.nodes[index].take(), self.rng.below(8)) {
            (None, _) => {
                self.nodes[index] = Some(self.fleet.spawn(NAMES[index]).await_ready());
                "start"
            }
            (Some(node), 0 | 1) => {
                node.end(Signal::TERM);
                "stop"
            }
            (Some(node), 2) if index != operator => {
                callers.crash(index, node, LOSS_MAX);
                self.kills.push((index, self.clock.elapsed()));
                "kill"
            }
            (Some(node), kind) => {
                let node = self.nodes[index].insert(node);
                match kind {
                    3 => {
                        node.suspend();
                        pause(Duration::from_millis(self.rng.below(3_500)));
                        node.signal(Signal::CONT);
                        // Its journal must catch up before a kill.
                        pause(Duration::from_millis(1_200));
                        "freeze"
                    }
                    4 => {
                        self.relay.rejoin(other);
                        self.relay.isolate(index);
                        "partition"
                    }
                    _ => {
                        node.restart();
                        "handover"
                    }
                }
            }
        };
        *self.faults.entry(name).or_default() += 1;
        pause(Duration::from_millis(self.rng.below(1_200)));
    }

    /// Starts the missing nodes, ends the partitions, and returns the whole cluster.
    fn recover(&mut self) -> Vec<Node> {
        self.kills.clear();
        let nodes = std::mem::take(&mut self.nodes).into_iter().enumerate();
        let nodes: Vec<_> = nodes
            .map(|(index, node)| node.unwrap_or_else(|| self.fleet.spawn(NAMES[index])))
            .collect();
        (0..nodes.len()).for_each(|node| self.relay.rejoin(node));
        let nodes: Vec<_> = nodes.into_iter().map(Node::await_ready).collect();
        await_connected(&nodes);
        nodes
    }
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir(to).expect("a new folder");
    for file in files(from) {
        fs::copy(&file, to.join(file.file_name().expect("a name"))).expect("a copy");
    }
}

/// Sends checks to one node, and connects again whenever it must.
fn client(node: usize, path: PathBuf, round: usize) -> impl FnMut() -> Option<Admission> {
    let mut rng = Rng::new(round as u64).fork(node as u64);
    let mut connection = None;
    move || {
        let mut open = connection.take().or_else(|| {
            pause(DIAL_PAUSE);
            HttpConnection::unix(&path).ok()
        })?;
        let key = (rng.one_of(&Algorithm::ALL).name(), format!("{round}-{}", rng.index(KEYS)));
        let answer = post(&mut open, "/v1/check", &json!({"endpoint": key.0, "key": key.1}));
        let is_answered = answer.is_some();
        connection = is_answered.then_some(open);
        let may_count = answer.is_none_or(|it| it["allowed"] == true);
        may_count.then_some(Admission { key, node, is_answered })
    }
}

/// Returns `None` if the connection breaks.
fn post(connection: &mut HttpConnection, path: &str, body: &Value) -> Option<Value> {
    connection.send(&request_bytes("POST", path, &[], body.to_string().as_bytes())).ok()?;
    let response = connection.receive().ok()?;
    assert!(response.status == 200 || path == "/v1/check", "{response:?}");
    Some(response.json())
}

/// Waits until all nodes agree on a right usage of every key, and on the bans. That usage is the
/// right one from then on.
fn judge(nodes: &[Node], right: &mut RightUsage, bans: &BTreeMap<String, bool>, when: &str) {
    let (clock, mut connections) =
        (Stopwatch::start(), nodes.iter().map(Node::connection).collect::<Vec<_>>());
    let mut peek = |endpoint: &str, key: &str| {
        let body = json!({"endpoint": endpoint, "key": key, "op": "peek"});
        connections
            .iter_mut()
            .map(|it| post(it, "/v1/check", &body).expect("an answer"))
            .collect::<Vec<_>>()
    };
    // Usage that is in doubt may still be on its way.
    pause(Duration::from_millis(1_500));
    for ((endpoint, key), (least, most)) in right {
        loop {
            let used: Vec<_> = peek(endpoint, key)
                .iter()
                .map(|it| UNITS - it["remaining"].as_u64().expect("a count"))
                .collect();
            if used.iter().all(|it| *it == used[0] && (*least..=*most).contains(it)) {
                (*least, *most) = (used[0], used[0]);
                break;
            }
            assert!(
                clock.elapsed() < 2 * PATIENCE,
                "{when}: {endpoint} {key}: {used:?} used, right is {least} to {most}"
            );
            pause(Duration::from_millis(100));
        }
    }
    for (key, is_banned) in bans {
        let answers = peek(Algorithm::TokenBucket.name(), key);
        assert!(answers.iter().all(|it| it["allowed"] != *is_banned), "{when}: {key}: {answers:?}");
    }
}
