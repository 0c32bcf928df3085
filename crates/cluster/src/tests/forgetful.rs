//! A member that has only had a brief quota, and gets the long one while the holder of the usage is away.

use limiter::{Limit, Operation, Plan, Quota, Rate, Request, Unmatched, Window};
use wire::peer::{LoadReport, write_load};

use super::disk::{Disk, quotas};
use super::network::{Network, config};
use crate::config::SECOND;
use crate::output::encode;

struct Pair {
    net: Network,
    long: Quota,
}

fn pairs() -> impl Iterator<Item = Pair> {
    pairs_used_at("a")
}

fn pairs_used_at(name: &str) -> impl Iterator<Item = Pair> {
    unused_pairs().map(move |mut pair| {
        pair.spend_at(name);
        pair
    })
}

/// For each algorithm, `a` has 300 units a year. `b` has only ever had 30 a second.
fn unused_pairs() -> impl Iterator<Item = Pair> {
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
        Self { net, long }
    }

    /// Spends 200 units, and waits until their rows are gone.
    fn spend_at(&mut self, name: &str) {
        for _ in 0..20 {
            self.net.spend_all(name, 10);
            self.net.run(SECOND);
        }
        self.net.run(13 * SECOND);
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
fn usage_survives_that_only_the_member_with_the_brief_quota_has_admitted() {
    // Fixed windows of two lengths are separate counters.
    for mut pair in pairs_used_at("b").filter(|it| !matches!(it.long, Quota::FixedWindow { .. })) {
        let disk = pair.stop("a");
        pair.reload_b();
        pair.move_on("b");
        pair.start("a", &disk);
        pair.assert_left(["a", "b"], 100);
    }
}

#[test]
fn usage_survives_a_holder_that_stops_at_once_and_never_returns() {
    for mut pair in unused_pairs() {
        pair.net.spend_all("a", 200);
        pair.stop("a");
        pair.net.run(15 * SECOND);
        pair.reload_b();
        assert_eq!(pair.net.remaining("b"), 100, "{:?}", pair.long);
    }
}

#[test]
fn a_key_with_the_same_period_on_both_members_costs_no_chunk() {
    let log = |limit| Quota::SlidingLog { limit, period_ns: 3_600 * SECOND };
    let mut pair = Pair::new(log(300), Limit::new("l", log(400)));
    let sent = pair.net.counts("a").entries_sent;
    pair.spend_at("a");
    assert_eq!(pair.net.counts("a").entries_sent, sent);
}

#[test]
fn a_member_that_samples_asks_for_no_bucket() {
    let gets_chunk = |capacity| {
        let Pair { mut net, .. } = unused_pairs().next().unwrap();
        let report = LoadReport { load: 1_000_000, capacity, samples_plans: false };
        net.inject("b", net.link_of("b", "a"), &encode(|out| write_load(out, report)));
        net.run(SECOND);
        let received = net.counts("b").entries_received;
        net.spend_all("a", 200);
        net.run(SECOND);
        net.counts("b").entries_received > received
    };
    assert_eq!([0, 100_000].map(gets_chunk), [true, false]);
}

#[test]
fn a_reset_survives_the_start_of_the_holder() {
    for mut pair in pairs() {
        let disk = pair.stop("a");
        pair.reload_b();
        assert_eq!(pair.net.reset("b", b"alice"), 200);
        pair.move_on("b");
        pair.start("a", &disk);
        pair.assert_left(["a", "b"], 300);
    }
}

#[test]
fn a_grant_survives_the_start_of_the_holder() {
    for mut pair in pairs() {
        let disk = pair.stop("a");
        pair.reload_b();
        let request = Request::check(b"", b"alice");
        pair.net.operate("b", &Operation::Grant { request, limit: None, units: 50 }).unwrap();
        pair.move_on("b");
        pair.start("a", &disk);
        pair.assert_left(["a", "b"], 150);
    }
}
