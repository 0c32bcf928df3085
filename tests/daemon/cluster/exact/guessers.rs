//! The keys of the [sequences](super::sequences) that meet a lockout, with their model.
//!
//! The first block is over by the next round, and the second outlasts the test. The limit does not
//! refill. So the model needs no clock.

use rng::Rng;
use serde_json::{Value, json};
use testkit::http::HttpConnection;
use testkit::time::PATIENCE;
use testkit::{Node, wait_until};

use super::answered;
use super::sequences::post;

pub(super) const LIMITS: [&str; 2] = ["lockout", "exact-lockout"];

/// The limits, whose second block lasts for `hours`.
pub(super) fn limits(hours: usize) -> String {
    let texts = LIMITS.map(|name| {
        let is_exact = name.starts_with("exact");
        format!(
            "[[limit]]\nname = '{name}'\nendpoint = '{name}'\nrate = '1/365d'\n\
             exact = {is_exact}\nlockout = ['1s', '{hours}h']\n"
        )
    });
    texts.concat()
}

/// One seed in one limit.
#[derive(Debug)]
pub(super) struct Guesser {
    seed: u64,
    limit: &'static str,
    rng: Rng,
    is_spent: bool,
    reservation: Option<Value>,
    step: u64,
    pub(super) blocks: u64,
    story: Vec<String>,
}

impl Guesser {
    pub(super) fn new(seed: u64, limit: &'static str) -> Self {
        let rng = Rng::new(seed);
        Self {
            seed,
            limit,
            rng,
            is_spent: false,
            reservation: None,
            step: 0,
            blocks: 0,
            story: Vec::new(),
        }
    }

    pub(super) fn act(&mut self, nodes: &[Node]) {
        self.await_standing(nodes);
        let node = &nodes[self.rng.index(3) % nodes.len()];
        let choice = self.rng.below(8);
        match (choice, self.reservation.take_if(|_| choice < 4)) {
            (_, Some(id)) => {
                self.is_spent = choice < 3;
                post(node, "commit", &json!({"id": id, "cost": u8::from(self.is_spent)}));
            }
            (0, _) => self.reset(node),
            (1, _) => {
                self.ask(node, "check", json!({"op": "refund", "max_wait_ms": 1_000}));
                self.is_spent = false;
            }
            (2, _) => drop(self.ask(node, "check", json!({"op": "peek", "max_wait_ms": 1_000}))),
            (3 | 4, _) => self.spend(node, "reserve"),
            _ => self.spend(node, "check"),
        }
    }

    fn spend(&mut self, node: &Node, route: &str) {
        let body = || match route {
            "reserve" => json!({"max_wait_ms": 1_000, "ttl_ms": 3_600_000}),
            _ => json!({"max_wait_ms": 1_000}),
        };
        let mut answer = if self.limit.starts_with("exact") {
            answered(|| self.ask(node, route, body()))
        } else {
            self.ask(node, route, body())
        };
        if self.is_spent || self.step == 2 {
            assert_eq!(answer["allowed"], false, "{self:#?}");
        } else if answer["reason"] == "share" {
            return;
        } else {
            assert_eq!(answer["allowed"], true, "{self:#?}");
            self.reservation = (route == "reserve").then(|| answer["reservation"]["id"].take());
            self.is_spent = true;
            return;
        }
        if self.step < 2 && self.reservation.is_some() {
            assert!(answer["retry_after_ms"].as_u64() <= Some(1_000), "{answer} for {self:#?}");
            self.settle_after_denial(node);
        } else if self.step < 2 {
            self.step += 1;
            self.blocks += 1;
            // No block starts just after the node has heard of a reservation's end.
            wait_until(&format!("a block of {self:#?}"), PATIENCE, || {
                let has_begun = self.why(node)["lockout"]["step"] == self.step;
                if !has_begun {
                    assert_eq!(self.ask(node, route, body())["allowed"], false, "{self:#?}");
                }
                has_begun
            });
        }
    }

    /// The denial becomes a block if the reservation turns out to be a failure.
    fn settle_after_denial(&mut self, node: &Node) {
        let cost = self.rng.below(2);
        post(node, "commit", &json!({"id": self.reservation.take(), "cost": cost}));
        self.story.push(format!("commit {cost}"));
        self.is_spent = cost > 0;
        self.step += cost;
        self.blocks += cost;
        wait_until(&format!("the verdict on {self:#?}"), PATIENCE, || {
            self.why(node)["lockout"]["step"] == self.step
        });
    }

    fn reset(&mut self, node: &Node) {
        self.ask(node, "keys/reset", json!({"limit_name": self.limit}));
        (self.is_spent, self.step) = (false, 0);
    }

    pub(super) fn await_standing(&self, nodes: &[Node]) {
        for (host, node) in nodes.iter().enumerate() {
            let expected = (Some(self.step), self.step == 2, self.is_spent);
            wait_until(&format!("host {host} to agree with {self:#?}"), 3 * PATIENCE, || {
                let why = self.why(node);
                let is_blocked = why["lockout"]["blocked_for_ms"] != 0;
                (why["lockout"]["step"].as_u64(), is_blocked, why["bucket"]["level"] == 0)
                    == expected
            });
        }
    }

    fn ask(&mut self, node: &Node, route: &str, mut body: Value) -> Value {
        (body["key"], body["endpoint"]) = (self.seed.to_string().into(), self.limit.into());
        let answer = post(node, route, &body);
        self.story.push(format!("{route} {}: {}", body["op"], answer["reason"]));
        answer
    }

    fn why(&self, node: &Node) -> Value {
        let mut connection = HttpConnection::unix(&node.http_path()).expect("the node listens");
        let path = format!("/v1/why?key={}&endpoint={}", self.seed, self.limit);
        connection.request("GET", &path, &[], b"").json()["limits"][0]["applied"].take()
    }
}
