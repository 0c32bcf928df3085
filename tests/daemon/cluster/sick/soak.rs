//! Makes one of eight hosts sick at a time, under traffic. tests/README.md describes the test.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

use relay::{LinkProfile, Relay};
use rng::Rng;
use rustix::process::Signal;
use testkit::process::report;
use testkit::time::unix_ms;
use testkit::{Fleet, Node, Stopwatch, pause, wait_until};

use super::clients::{Caller, Clients, FLOOD_EVERY_MS, LIMITS};
use super::ledger::Ledger;
use super::table::{HEADER, Row};
use crate::cluster::callers::{self, Callers};

const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// A killed node is forgotten within its spell, so that it returns as a newcomer.
const SETTINGS: &str = "name = 'test'\nforget_after = '5s'";
/// A short soak has shorter spells, so that it still has a whole round.
const SPELL_MAX: Duration = Duration::from_secs(10);
/// Every spell has a flood.
const SPELL_MIN: Duration = Duration::from_millis(2 * FLOOD_EVERY_MS);
const RECOVERY_MAX: Duration = Duration::from_mins(2);
const SECOND: Duration = Duration::from_secs(1);

/// The state of the sick host during one spell.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Healthy,
    Stopping { stops_ms: u64, runs_ms: u64 },
    Lossy { loss_ppm: u32 },
    Killed,
    Joining,
}

const ROUND: [(&str, Condition); 7] = [
    ("healthy (control)", Condition::Healthy),
    ("throttled, 50 ms of 100", Condition::Stopping { stops_ms: 50, runs_ms: 50 }),
    ("paused, 300 ms a second", Condition::Stopping { stops_ms: 300, runs_ms: 700 }),
    ("frozen, 2 s of 5", Condition::Stopping { stops_ms: 2_000, runs_ms: 3_000 }),
    ("lossy, 10 % each way", Condition::Lossy { loss_ppm: 100_000 }),
    ("killed", Condition::Killed),
    ("joining", Condition::Joining),
];

#[test]
#[ignore = "takes half an hour: scripts/long sick"]
fn usage_counts_once_while_one_of_eight_hosts_is_sick() {
    let length = Duration::from_secs(setting("RLNODE_LONG_SECONDS", 1_800));
    let keys = setting("RLNODE_LONG_KEYS", 1_000_000);
    let mut rows = BTreeMap::new();
    let outcome = catch_unwind(AssertUnwindSafe(|| soak(length, keys, &mut rows)));
    let lines = ROUND.iter().filter_map(|(it, _)| Some(format!("| {it} | {}\n", rows.get(it)?)));
    report(&format!("\n{HEADER}\n{}", lines.collect::<String>()));
    outcome.unwrap_or_else(|failure| resume_unwind(failure));
}

#[expect(clippy::disallowed_methods, reason = "`scripts/long` or its user sets them")]
fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |it| it.parse().expect("a number"))
}

/// Runs whole rounds for at least `length`. Wrong usage fails it only at the end, so that one
/// finding does not cost the other figures.
fn soak(length: Duration, known_keys: u64, rows: &mut BTreeMap<&str, Row>) {
    let seed = unix_ms();
    report(&format!("seed {seed}: loading {known_keys} keys"));
    let mut rng = Rng::new(seed);
    let limits = format!("{LIMITS}{}", callers::limits());
    let (fleet, relay) = Fleet::behind_relay(&NAMES, SETTINGS, &limits, seed);
    let fixtures = NAMES.map(|name| fleet.fixture(name));
    let spell = (length / u32::try_from(ROUND.len()).expect("a few")).clamp(SPELL_MIN, SPELL_MAX);
    let mut hosts = Hosts { nodes: fleet.start(), fleet, relay, sick: 0, spell };
    let mut ledgers = [(Caller::Known, known_keys), (Caller::Contended, 0)]
        .map(|(caller, keys)| Ledger::load(caller, keys, &hosts.nodes));
    hosts.await_recovery();
    let mut failures = Vec::new();
    let mut fail = |failure: String| {
        report(&format!("FAILED {failure}"));
        failures.push(failure);
    };
    let clock = Stopwatch::start();
    while clock.elapsed() < length {
        for (name, condition) in ROUND {
            let when = format!("{} s, `{}` {name}", clock.elapsed().as_secs(), NAMES[hosts.sick]);
            let mut clients = Clients::new(clock, known_keys);
            // They come with the other floods, which the logins and bursts avoid.
            let mut callers =
                Callers::start(&fixtures, clock, Duration::from_millis(FLOOD_EVERY_MS));
            hosts.run_spell(condition, &mut clients, &mut callers, &mut rng);
            let [healthy, sick] = clients.stop();
            let record = callers.stop();
            let row = rows.entry(name).or_default();
            row.add(&healthy, &sick);
            report(&format!("{when}, so far: {row}"));
            if healthy.iter().any(|it| it.passed.is_none()) {
                fail(format!("{when}: a healthy node did not answer"));
            }
            hosts.await_recovery();
            if catch_unwind(AssertUnwindSafe(|| record.assert_promises(&hosts.nodes))).is_err() {
                fail(format!("{when}: a limit of `rlnode init` broke a promise"));
            }
            for ledger in &mut ledgers {
                ledger.add(&healthy, false);
                ledger.add(&sick, condition == Condition::Killed);
                ledger
                    .audit_recent(&hosts.nodes)
                    .unwrap_or_else(|it| fail(format!("{when}: {it}")));
            }
        }
        hosts.sick = (hosts.sick + 1) % NAMES.len();
    }
    report("reading every key on every node");
    for ledger in &ledgers {
        ledger.audit_all(&hosts.nodes).unwrap_or_else(|it| fail(format!("at the end: {it}")));
    }
    assert!(failures.is_empty(), "seed {seed}: {failures:#?}");
}

struct Hosts {
    /// In the order of their names. The sick one is missing while it is dead.
    nodes: Vec<Node>,
    fleet: Fleet,
    relay: Relay,
    sick: usize,
    spell: Duration,
}

impl Hosts {
    /// Keeps the sick host in `condition` for one spell, or until it has joined and served.
    fn run_spell(
        &mut self,
        condition: Condition,
        clients: &mut Clients,
        callers: &mut Callers,
        rng: &mut Rng,
    ) {
        let mut start_clients = |node: &Node| {
            let is_sick = node.fixture().node() == NAMES[self.sick];
            clients.send_honestly(node, is_sick, Rng::new(rng.next_u64()));
            clients.flood(node, is_sick);
        };
        self.nodes.iter().for_each(&mut start_clients);
        let clock = Stopwatch::start();
        match condition {
            Condition::Healthy => {}
            Condition::Stopping { stops_ms, runs_ms } => {
                while clock.elapsed() < self.spell {
                    for (signal, ms) in [(Signal::STOP, stops_ms), (Signal::CONT, runs_ms)] {
                        self.nodes[self.sick].signal(signal);
                        pause(Duration::from_millis(ms));
                    }
                }
            }
            Condition::Lossy { loss_ppm } => {
                self.set_links(LinkProfile { loss_ppm, ..LinkProfile::default() });
                pause(self.spell);
                self.set_links(LinkProfile::default());
            }
            Condition::Killed => {
                // It should die with usage in flight.
                pause(SECOND);
                callers.crash(self.sick, self.nodes.remove(self.sick), SECOND);
            }
            Condition::Joining => {
                let node = self.fleet.spawn(NAMES[self.sick]);
                wait_until("the newcomer to serve", RECOVERY_MAX, || node.is_ready());
                start_clients(&node);
                self.nodes.insert(self.sick, node.await_ready());
                pause(SECOND);
            }
        }
        pause(self.spell.saturating_sub(clock.elapsed()));
    }

    fn set_links(&self, profile: LinkProfile) {
        for other in (0..NAMES.len()).filter(|it| *it != self.sick) {
            self.relay.set_profile(self.sick, other, profile);
            self.relay.set_profile(other, self.sick, profile);
        }
    }

    /// Waits until the running nodes reach each other, and miss no member.
    fn await_recovery(&self) {
        let size = self.nodes.len();
        wait_until("the cluster to be whole", RECOVERY_MAX, || {
            let mut views = self.nodes.iter().map(Node::cluster);
            views.all(|it| it["members"] == size && it["reached"] == size)
        });
    }
}
