//! A member that has let usage expire under a short quota, and gets the long one while the holder is away.

use limiter::{Limit, Operation, Plan, Quota, Rate, Request, Unmatched, Window};

use super::disk::{Disk, quotas};
use super::network::{Network, config};
use crate::config::SECOND;

struct Pair {
    net: Network,
    long: Quota,
}

/// For each algorithm, `a` has used 200 of 300 units a year. `b` has only ever had 30 a second.
fn pairs() -> impl Iterator<Item = Pair> {
    let short = [
        Quota::TokenBucket { rate: Rate { count: 30, period_ns: SECOND }, burst: 30 },
        Quota::FixedWindow { limit: 30, window: Window::Period(SECOND) },
        Quota::SlidingWindow { limit: 30, period_ns: SECOND },
        Quota::SlidingLog { limit: 30, period_ns: SECOND },
    ];
    quotas().into_iter().zip(short).map(|(long, short)| Pair::new(long, Limit::new("l", short)))
}

impl Pair {
    fn new(long: Quota, of_b: Limit) -> Self {
        let mut net = Network::new();
        net.start("a", config("a", 2), vec![Limit::new("l", long.clone())]);
        net.start("b", config("b", 2), vec![of_b]);
        // The first comparison would tell `b` for how long the usage counts.
        net.run(15 * SECOND);
        for _ in 0..10 {
            net.spend_all("a", 20);
            net.run(SECOND);
        }
        net.run(13 * SECOND);
        Self { net, long }
    }

    fn limits(&self) -> Vec<Limit> {
        vec![Limit::new("l", self.long.clone())]
    }

    fn stop(&mut self, name: &'static str) -> Disk {
        Disk::after_stop(&mut self.net, name)
    }

    fn start(&mut self, name: &'static str, disk: &Disk) {
        disk.start(&mut self.net, (name, config(name, 2)), &self.long);
    }

    fn reload_b(&mut self) {
        let (now_ns, plan) = (self.net.now_ns, Plan::compile(self.limits(), Unmatched::Allow));
        self.net.node("b").limiter.replace(now_ns, plan.unwrap()).unwrap();
        self.net.run(2 * SECOND);
    }

    /// Gives `name` a batch that it drops, so that only its state can be the base.
    fn move_on(&mut self, name: &str) {
        self.net.spend_key(name, b"bob", 1);
        self.net.run(15 * SECOND);
    }

    #[track_caller]
    fn assert_left(mut self, names: [&str; 2], units: u64) {
        self.net.reconnect();
        self.net.run(10 * SECOND);
        assert_eq!(names.map(|name| self.net.remaining(name)), [units; 2], "{:?}", self.long);
    }
}

#[test]
fn stored_usage_survives_a_peer_that_has_reloaded_the_long_quota() {
    for mut pair in pairs() {
        let disk = pair.stop("a");
        pair.reload_b();
        pair.move_on("b");
        pair.start("a", &disk);
        pair.assert_left(["a", "b"], 100);
    }
}

#[test]
fn stored_usage_survives_a_peer_that_has_restarted_with_the_long_quota() {
    for mut pair in pairs() {
        let disks = ["a", "b"].map(|name| pair.stop(name));
        pair.start("b", &disks[1]);
        pair.net.run(15 * SECOND);
        pair.move_on("b");
        pair.start("a", &disks[0]);
        pair.assert_left(["a", "b"], 100);
    }
}

#[test]
fn stored_usage_survives_a_member_that_has_joined_from_the_forgetful_one() {
    for mut pair in pairs() {
        let disk = pair.stop("a");
        pair.reload_b();
        pair.net.start("c", config("c", 2), pair.limits());
        pair.move_on("b");
        pair.stop("b");
        pair.move_on("c");
        pair.start("a", &disk);
        pair.assert_left(["a", "c"], 100);
    }
}

#[test]
fn usage_survives_a_peer_that_has_reloaded_behind_a_cut() {
    for mut pair in pairs() {
        pair.net.partition("a", "b");
        pair.net.run(70 * SECOND);
        pair.reload_b();
        pair.move_on("b");
        pair.assert_left(["a", "b"], 100);
    }
}

#[test]
fn stored_usage_survives_a_peer_that_has_gained_the_limit() {
    for long in quotas() {
        let mut pair = Pair::new(long.clone(), Limit::new("other", long));
        let disk = pair.stop("a");
        pair.reload_b();
        pair.move_on("b");
        pair.start("a", &disk);
        pair.assert_left(["a", "b"], 100);
    }
}

#[test]
fn a_reset_holds_although_the_larger_usage_stays() {
    for mut pair in pairs() {
        pair.reload_b();
        pair.net.run(SECOND);
        let disk = pair.stop("a");
        assert_eq!(pair.net.reset("b", b"alice"), 200);
        pair.move_on("b");
        pair.start("a", &disk);
        pair.assert_left(["a", "b"], 300);
    }
}

#[test]
fn a_grant_survives_a_restart_once_the_members_agree() {
    for mut pair in pairs() {
        pair.reload_b();
        pair.net.run(10 * SECOND);
        let disk = pair.stop("a");
        let request = Request::check(b"", b"alice");
        pair.net.operate("b", &Operation::Grant { request, limit: None, units: 50 }).unwrap();
        pair.move_on("b");
        pair.start("a", &disk);
        pair.assert_left(["a", "b"], 150);
    }
}
