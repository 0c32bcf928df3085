//! The keys of the [sequences](super::sequences) that reserve in a sliding log, with their model.
//!
//! A key adds at most one entry per round, so the time of a unit shows which entry it belongs to.

use rng::Rng;
use serde_json::{Value, json};
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Node, wait_until};

use super::answered;
use super::sequences::post;

pub(super) const LIMITS: [&str; 2] = ["log", "exact-log"];
const UNITS: u64 = 100;
/// Peers get the times of a log in 1/1024 of its period, which must be less than a round.
const PERIOD_MS: u64 = 900_000;
/// Each transfer of a log moves its times a little. Rounds are further apart than this.
const DRIFT_MS: u64 = 900;

pub(super) fn limits() -> String {
    let texts = LIMITS.map(|name| {
        let is_exact = name.starts_with("exact");
        format!(
            "[[limit]]\nname = '{name}'\nendpoint = '{name}'\nalgorithm = 'sliding-log'\n\
             limit = '{UNITS} per 15m'\nexact = {is_exact}\n"
        )
    });
    texts.concat()
}

/// One seed in one limit.
#[derive(Debug)]
pub(super) struct Typist {
    seed: u64,
    limit: &'static str,
    rng: Rng,
    /// The oldest first.
    entries: Vec<LogEntry>,
    story: Vec<String>,
}

#[derive(Debug)]
struct LogEntry {
    units: u64,
    sent_ms: u64,
    /// When all nodes had it.
    known_ms: Option<u64>,
    reservation: Option<Value>,
}

impl Typist {
    pub(super) fn new(seed: u64, limit: &'static str) -> Self {
        Self { seed, limit, rng: Rng::new(seed), entries: Vec::new(), story: Vec::new() }
    }

    pub(super) fn act(&mut self, nodes: &[Node]) {
        let node = &nodes[self.rng.index(3) % nodes.len()];
        if self.rng.below(2) == 0 || !self.settle_any(node) {
            self.spend(node, 1_000);
        }
    }

    /// Calls an exact limit whose leader is frozen. The leader grants the call when it thaws.
    pub(super) fn give_up(&mut self, follower: &Node) {
        if self.is_exact() {
            self.spend(follower, 10);
        }
    }

    fn spend(&mut self, node: &Node, max_wait_ms: u64) {
        let units = 1 + self.rng.below(3);
        let route = self.rng.one_of(&["check", "reserve", "reserve"]);
        let mut body = json!({"cost": units, "max_wait_ms": max_wait_ms});
        if route == "reserve" {
            body["ttl_ms"] = PERIOD_MS.into();
        }
        let sent_ms = unix_ms();
        let answer = self.ask(node, route, body);
        self.story.push(format!("{route} {units} at {sent_ms}: {}", answer["reason"]));
        if answer["allowed"] == true {
            let reservation = answer["reservation"].get("id").cloned();
            self.entries.push(LogEntry { units, sent_ms, known_ms: None, reservation });
        }
    }

    /// Releases or commits one of the open reservations, and returns whether there was one.
    pub(super) fn settle_any(&mut self, node: &Node) -> bool {
        let mut open: Vec<_> =
            self.entries.iter_mut().filter(|it| it.reservation.is_some()).collect();
        if open.is_empty() {
            return false;
        }
        let entry = open.swap_remove(self.rng.index(open.len()));
        let id = entry.reservation.take();
        entry.units = self.rng.below(entry.units + 1);
        match entry.units {
            0 => post(node, "release", &json!({"id": id})),
            cost => post(node, "commit", &json!({"id": id, "cost": cost})),
        };
        self.story.push(format!("keep {} of {}", entry.units, entry.sent_ms));
        self.entries.retain(|it| it.units > 0);
        true
    }

    pub(super) fn await_usage(&mut self, nodes: &[Node]) {
        for (host, node) in nodes.iter().enumerate() {
            wait_until(&format!("host {host} to agree with {self:#?}"), 3 * PATIENCE, || {
                self.peek(node, 1)["remaining"] == self.left()
            });
        }
        self.entries.iter_mut().for_each(|it| _ = it.known_ms.get_or_insert_with(unix_ms));
    }

    /// Compares the time of every unit. A peek that lacks n units must wait for the nth oldest.
    pub(super) fn assert_times(&self, nodes: &[Node]) {
        // Each new leader dates an exact log later, in case its clock is ahead. Returns then remove
        // older units than their own, so only a unit that expires early is wrong.
        let may_be_late = self.is_exact() && nodes.len() > 1;
        let units = self.entries.iter().flat_map(|it| (0..it.units).map(move |_| it));
        for (cost, entry) in (self.left() + 1..).zip(units) {
            let known_ms = entry.known_ms.expect("the nodes agree on the usage");
            for (host, node) in nodes.iter().enumerate() {
                let before_ms = unix_ms();
                let answer = answered(|| self.peek(node, cost));
                let wait_ms = answer["retry_after_ms"].as_u64().expect("a wait");
                let [earliest, latest] = [before_ms, unix_ms()].map(|it| it + wait_ms - PERIOD_MS);
                assert!(
                    entry.sent_ms <= latest + DRIFT_MS
                        && (may_be_late || earliest <= known_ms + DRIFT_MS),
                    "host {host} has a unit of {earliest} in place of {entry:?} for {self:#?}"
                );
            }
        }
    }

    fn is_exact(&self) -> bool {
        self.limit.starts_with("exact")
    }

    fn left(&self) -> u64 {
        UNITS - self.entries.iter().map(|it| it.units).sum::<u64>()
    }

    fn peek(&self, node: &Node, cost: u64) -> Value {
        self.ask(node, "check", json!({"op": "peek", "cost": cost, "max_wait_ms": 1_000}))
    }

    fn ask(&self, node: &Node, route: &str, mut body: Value) -> Value {
        body["key"] = self.seed.to_string().into();
        body["endpoint"] = self.limit.into();
        post(node, route, &body)
    }
}
