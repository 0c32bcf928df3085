//! A limit's parameters change node by node under load. The cluster admits no more than the larger
//! limit, and all nodes agree at the end.

use limiter::{Limit, Operation, Plan, Quota, Rate, Request, Unmatched, Window};

use super::disk::Disk;
use super::network::{Network, START_NS, config};
use crate::config::{MS, SECOND};

const HOUR: u64 = 3_600 * SECOND;
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Builds a quota from its units per hour.
type QuotaOf = fn(u64) -> Quota;

/// One quota for each algorithm.
const ALGORITHMS: [(&str, QuotaOf); 6] = [
    ("token bucket", |units| Quota::TokenBucket { rate: hourly(units), burst: units }),
    ("meter", |units| Quota::LeakyBucket { rate: hourly(units), burst: units, queue: false }),
    ("queue", |units| Quota::LeakyBucket { rate: hourly(units), burst: units, queue: true }),
    ("fixed window", |limit| Quota::FixedWindow { limit, window: Window::Period(HOUR) }),
    ("sliding window", |limit| Quota::SlidingWindow { limit, period_ns: HOUR }),
    ("sliding log", |limit| Quota::SlidingLog { limit, period_ns: HOUR }),
];

const fn hourly(count: u64) -> Rate {
    Rate { count, period_ns: HOUR }
}

/// A cluster with one limit and one key.
struct Rollout {
    net: Network,
    names: &'static [&'static str],
    quota: QuotaOf,
    passed: u64,
}

impl Rollout {
    fn of(size: usize, quota: QuotaOf, units: u64) -> Self {
        let (mut net, names) = (Network::new(), &NAMES[..size]);
        for name in names {
            net.walls.insert(name, 0);
            net.start(name, config(name, size), vec![Limit::new("l", quota(units))]);
        }
        net.run(1_500 * MS);
        Self { net, names, quota, passed: 0 }
    }

    /// Reloads the node `at` with `units` per hour.
    fn set(&mut self, at: usize, units: u64) {
        let limits = vec![Limit::new("l", (self.quota)(units))];
        let plan = Plan::compile(limits, Unmatched::Allow).expect("the input is valid");
        let now_ns = self.net.now_ns;
        self.net.node(self.names[at]).limiter.replace(now_ns, plan).expect("there are slots");
    }

    /// Reloads each node in turn, and exhausts the limit after each reload.
    fn roll(&mut self, units: u64) {
        for at in 0..self.names.len() {
            self.set(at, units);
            self.use_up(u64::MAX);
        }
    }

    /// Restarts the node `at` with `units` per hour.
    fn restart(&mut self, at: usize, units: u64) {
        let (name, size) = (self.names[at], self.names.len());
        self.net.crash(name);
        self.net.run(SECOND);
        self.net.start(name, config(name, size), vec![Limit::new("l", (self.quota)(units))]);
        self.net.run(3 * SECOND);
    }

    /// Spends as much as the nodes admit, up to `most` units in all.
    fn use_up(&mut self, most: u64) {
        let mut left = most;
        for _ in 0..25 {
            for name in self.names {
                while left > 0 && self.net.spend(name, 1) == 1 {
                    self.passed += 1;
                    left -= 1;
                }
            }
            self.net.run(20 * MS);
        }
        self.net.run(500 * MS);
    }

    /// Overrides the key at the node `at` with `units` per hour. `None` ends the override.
    fn override_key(&mut self, at: usize, units: Option<u64>) {
        let request = Request::check(b"", b"alice");
        let operation = match units {
            Some(units) => {
                let quota = (self.quota)(units);
                Operation::Override { request, limit: "l", quota, for_ns: None }
            }
            None => Operation::EndOverride { request, limit: "l" },
        };
        let now_ns = self.net.now_ns;
        self.net
            .node(self.names[at])
            .limiter
            .operate(now_ns, &operation)
            .expect("the table has capacity");
    }

    /// Asserts that no node makes the key wait much longer than for one burst of debt.
    #[track_caller]
    fn assert_waits_one_hour(&self, what: &str, names: &[&str]) {
        for name in names {
            let peek = Request::check(b"", b"alice").with_op(limiter::Op::Peek);
            let verdict =
                self.net.nodes[name].limiter.decide(self.net.now_ns, &peek).unwrap().verdict;
            let minutes = verdict.retry_after.to_ns() / (60 * SECOND);
            assert!((59..=61).contains(&minutes), "{what}: {minutes} minutes at {name}");
        }
    }

    /// Asserts that `most` units passed, plus at most the refill, and that no node has any left.
    #[track_caller]
    fn check(&mut self, what: &str, most: u64) {
        let size = self.names.len();
        let refill = most * (self.net.now_ns - START_NS) / HOUR + 1;
        let left: Vec<_> = self.names.iter().map(|name| self.net.remaining(name)).collect();
        let message =
            format!("{what}, {size} nodes: {} of {most} passed, {left:?} left", self.passed);
        assert!((most * 99 / 100..=most + refill).contains(&self.passed), "{message}");
        assert!(left.iter().all(|left| *left <= 1 + refill), "{message}");
    }
}

#[test]
fn a_limit_that_is_raised_node_by_node_keeps_the_usage() {
    for (what, quota) in ALGORITHMS {
        for (size, from, to) in [(2, 10, 100), (2, 100, 1_000), (3, 100, 1_000), (5, 10, 1_000)] {
            let mut rollout = Rollout::of(size, quota, from);
            rollout.set(0, to);
            rollout.use_up(to * 6 / 10);
            rollout.roll(to);
            rollout.check(what, to);
        }
    }
}

#[test]
fn a_limit_that_is_lowered_node_by_node_keeps_the_usage() {
    for (what, quota) in ALGORITHMS {
        for (size, from, to) in [(2, 100, 10), (3, 1_000, 100), (5, 1_000, 10)] {
            let mut rollout = Rollout::of(size, quota, from);
            rollout.use_up(from / 2);
            rollout.roll(to);
            rollout.check(what, from);
        }
    }
}

#[test]
fn a_limit_that_is_lowered_and_raised_again_keeps_the_usage() {
    for (what, quota) in ALGORITHMS {
        for (size, high, low) in [(2, 100, 10), (3, 100, 10), (5, 1_000, 10)] {
            let mut rollout = Rollout::of(size, quota, high);
            rollout.use_up(high * 6 / 10);
            rollout.roll(low);
            rollout.roll(high);
            rollout.check(what, high);
        }
    }
}

/// A rolling update restarts each node.
#[test]
fn nodes_that_start_with_a_larger_limit_take_over_the_usage() {
    for (what, quota) in ALGORITHMS {
        for (size, from, to) in [(2, 10, 100), (3, 100, 1_000), (5, 10, 1_000)] {
            let mut rollout = Rollout::of(size, quota, from);
            for at in 0..size {
                rollout.restart(at, to);
                rollout.use_up(if at == 0 { to * 6 / 10 } else { u64::MAX });
            }
            rollout.check(what, to);
        }
    }
}

#[test]
fn a_node_that_starts_while_a_limit_is_lower_takes_over_the_usage() {
    for (what, quota) in ALGORITHMS {
        for (size, high, low) in [(2, 100, 10), (3, 100, 10), (5, 1_000, 10)] {
            let mut rollout = Rollout::of(size, quota, high);
            rollout.use_up(high * 6 / 10);
            rollout.roll(low);
            (0..size).for_each(|at| rollout.restart(at, low));
            rollout.roll(high);
            rollout.check(what, high);
        }
    }
}

/// The resync delivers the usage that one group admitted under the larger parameters.
#[test]
fn a_limit_that_is_raised_in_one_group_of_a_partition_keeps_the_usage() {
    for (what, quota) in ALGORITHMS {
        for (size, from, to) in [(2, 10, 100), (3, 100, 1_000), (5, 10, 1_000)] {
            for lowers in [false, true] {
                let mut rollout = Rollout::of(size, quota, from);
                for other in &rollout.names[1..] {
                    rollout.net.partition(rollout.names[0], other);
                }
                rollout.net.run(2 * SECOND);
                rollout.set(0, to);
                rollout.use_up(u64::MAX);
                if lowers {
                    rollout.set(0, from);
                    rollout.net.run(SECOND);
                }
                rollout.net.reconnect();
                rollout.net.run(3 * SECOND);
                rollout.roll(to);
                rollout.check(what, to);
            }
        }
    }
}

#[test]
fn a_larger_key_override_keeps_the_usage() {
    for (what, quota) in ALGORITHMS {
        for (size, from, to) in [(2, 10, 100), (3, 100, 1_000), (5, 10, 1_000)] {
            let mut rollout = Rollout::of(size, quota, from);
            rollout.override_key(0, Some(to));
            rollout.use_up(u64::MAX);
            rollout.check(what, to);
        }
    }
}

#[test]
fn a_temporary_smaller_key_override_keeps_the_usage() {
    for (what, quota) in ALGORITHMS {
        for (size, high, low) in [(2, 100, 10), (3, 100, 10), (5, 1_000, 10)] {
            let mut rollout = Rollout::of(size, quota, high);
            rollout.use_up(high * 6 / 10);
            rollout.override_key(0, Some(low));
            rollout.use_up(u64::MAX);
            rollout.override_key(size - 1, None);
            rollout.use_up(u64::MAX);
            rollout.check(what, high);
        }
    }
}

/// The usage of an overridden key follows its own parameters, whatever the limit has on each side.
#[test]
fn an_overridden_key_keeps_its_parameters_while_the_limit_changes() {
    for (what, quota) in ALGORITHMS {
        for (size, knows) in [(2, true), (3, true), (2, false), (3, false)] {
            let mut rollout = Rollout::of(size, quota, 10);
            if knows {
                rollout.override_key(0, Some(100));
                rollout.net.run(SECOND);
            }
            rollout.set(0, 1_000);
            for other in &rollout.names[1..] {
                rollout.net.partition(rollout.names[0], other);
            }
            rollout.net.run(2 * SECOND);
            let last = if knows { size - 1 } else { 0 };
            rollout.override_key(0, Some(100));
            for name in [rollout.names[0], rollout.names[last]] {
                assert_eq!(rollout.net.spend(name, 15), 15, "{what}, {size} nodes: {name}");
                rollout.passed += 15;
            }
            rollout.net.reconnect();
            rollout.net.run(3 * SECOND);
            rollout.use_up(u64::MAX);
            rollout.check(what, 100);
            for at in 1..size {
                rollout.restart(at, 10);
                rollout.use_up(u64::MAX);
            }
            rollout.check(what, 100);
        }
    }
}

/// The wait was that for the whole debt, although most of it ends with the larger parameters.
#[test]
fn after_a_move_to_a_small_quota_the_stated_wait_is_the_real_one() {
    let mut rollout = Rollout::of(3, |units| Rate::per_second(units).with_burst(units), 100_000);
    let debit = Request::check(b"", b"alice").with_op(limiter::Op::Debit).with_cost(200_000);
    for node in rollout.net.nodes.values() {
        node.limiter.decide(rollout.net.now_ns, &debit).unwrap();
    }
    rollout.net.run(300 * MS);
    (0..3).for_each(|at| rollout.set(at, 100));
    let net = &mut rollout.net;
    net.run(300 * MS);
    // The debits together are overshoot, which the reload has not cut.
    let denied = net.nodes["b"].limiter.decide(net.now_ns, &Request::check(b"", b"alice")).unwrap();
    let wait_ns = denied.verdict.retry_after.to_ns();
    assert!((2 * SECOND..20 * SECOND).contains(&wait_ns), "{wait_ns}");
    net.run(wait_ns - SECOND);
    assert_eq!(net.spend("b", 1), 0);
    net.run(SECOND + 300 * MS);
    assert_eq!(net.spend("b", 1), 1);
}

/// Three members, of which the first `raised` have had 1,000 an hour, and have admitted 900.
fn after_a_raise(raised: usize) -> Rollout {
    let (_, token_bucket) = ALGORITHMS[0];
    let mut rollout = Rollout::of(3, token_bucket, 100);
    (0..raised).for_each(|at| rollout.set(at, 1_000));
    rollout.net.run(3 * SECOND);
    rollout.net.spend_all("a", 900);
    rollout.passed = 900;
    rollout.net.run(3 * SECOND);
    rollout
}

/// That host kept the debt of eight bursts, and a merge gave it to the others.
#[test]
fn a_host_that_has_missed_the_raise_does_not_lengthen_the_wait_after_the_undo() {
    let mut rollout = after_a_raise(2);
    rollout.assert_waits_one_hour("during the raise", &["c"]);
    for at in 0..2 {
        rollout.set(at, 100);
        rollout.net.run(4 * SECOND);
    }
    rollout.assert_waits_one_hour("after the undo", &NAMES[..3]);
    rollout.roll(1_000);
    rollout.check("after another raise", 1_000);
}

#[test]
fn a_host_that_has_missed_the_undo_does_not_lengthen_the_wait_at_the_others() {
    let mut rollout = after_a_raise(3);
    (0..2).for_each(|at| rollout.set(at, 100));
    rollout.net.run(4 * SECOND);
    rollout.net.spend_all("c", 50);
    rollout.net.sever("a", "c");
    rollout.net.run(8 * SECOND);
    rollout.assert_waits_one_hour("beside that host", &["a", "b"]);
    rollout.set(2, 100);
    rollout.net.run(4 * SECOND);
    rollout.assert_waits_one_hour("after its reload", &NAMES[..3]);
}

#[test]
fn a_host_that_was_cut_off_with_the_larger_quota_does_not_lengthen_the_wait() {
    let mut rollout = Rollout::of(3, ALGORITHMS[0].1, 1_000);
    rollout.net.partition("a", "c");
    rollout.net.partition("b", "c");
    rollout.net.run(2 * SECOND);
    (0..2).for_each(|at| rollout.set(at, 100));
    rollout.net.spend_all("c", 300);
    rollout.net.reconnect();
    rollout.net.run(8 * SECOND);
    rollout.assert_waits_one_hour("after its return", &["a", "b"]);
}

#[test]
fn a_host_that_has_missed_a_slow_raise_with_the_same_burst_owes_one_burst() {
    let quota = |count| Quota::TokenBucket { rate: Rate { count, period_ns: HOUR }, burst: 2 };
    let mut rollout = Rollout::of(3, quota, 2);
    (0..2).for_each(|at| rollout.set(at, 300));
    for _ in 0..8 {
        rollout.net.run(13 * SECOND);
        rollout.net.spend_all("a", 1);
    }
    rollout.net.run(SECOND);
    (0..2).for_each(|at| rollout.set(at, 2));
    rollout.net.run(SECOND);
    let peek = Request::check(b"", b"alice").with_op(limiter::Op::Peek);
    let verdict = rollout.net.nodes["c"].limiter.decide(rollout.net.now_ns, &peek).unwrap().verdict;
    assert_eq!(
        verdict.retry_after.to_ns().div_ceil(30 * 60 * SECOND),
        3,
        "two of debt, and one to pass"
    );
}

#[test]
fn a_host_that_was_missing_during_the_raise_and_the_undo_does_not_lengthen_the_wait() {
    for has_crashed in [false, true] {
        let mut rollout = Rollout::of(3, ALGORITHMS[0].1, 100);
        match has_crashed {
            true => rollout.net.crash("c"),
            false => ["a", "b"].into_iter().for_each(|name| rollout.net.partition(name, "c")),
        }
        rollout.net.run(SECOND);
        (0..2).for_each(|at| rollout.set(at, 1_000));
        rollout.net.run(SECOND);
        rollout.net.spend_all("a", 600);
        rollout.passed = 600;
        rollout.net.run(SECOND);
        (0..2).for_each(|at| rollout.set(at, 100));
        rollout.net.run(SECOND);
        if has_crashed {
            let limits = vec![Limit::new("l", (rollout.quota)(100))];
            rollout.net.start("c", config("c", 3), limits);
        }
        rollout.net.reconnect();
        rollout.net.run(8 * SECOND);
        rollout.assert_waits_one_hour(&format!("after a crash: {has_crashed}"), &NAMES[..3]);
        rollout.roll(1_000);
        rollout.check("after another raise", 1_000);
    }
}

#[test]
fn a_host_that_was_down_during_the_undo_does_not_lengthen_the_wait_with_either_file() {
    for units in [100, 1_000] {
        let mut rollout = after_a_raise(3);
        let disk = Disk::after_stop(&mut rollout.net, "c");
        (0..2).for_each(|at| rollout.set(at, 100));
        rollout.net.run(4 * SECOND);
        disk.start(&mut rollout.net, ("c", config("c", 3)), &(rollout.quota)(units));
        rollout.net.run(6 * SECOND);
        rollout.assert_waits_one_hour(&format!("after a start with {units}"), &["a", "b"]);
        rollout.set(2, 100);
        rollout.net.run(4 * SECOND);
        rollout.assert_waits_one_hour(&format!("after a reload from {units}"), &NAMES[..3]);
    }
}

#[test]
fn a_rollout_by_restarts_cuts_the_debt_like_one_by_reloads() {
    let mut rollout = after_a_raise(3);
    for name in &NAMES[..3] {
        let disk = Disk::after_stop(&mut rollout.net, name);
        disk.start(&mut rollout.net, (name, config(name, 3)), &(rollout.quota)(100));
        rollout.net.run(4 * SECOND);
    }
    rollout.assert_waits_one_hour("after the rollout", &NAMES[..3]);
    rollout.roll(1_000);
    rollout.check("after another raise", 1_000);
}

#[test]
fn debt_from_before_a_peer_got_the_larger_quota_stays() {
    let (_, token_bucket) = ALGORITHMS[0];
    let mut rollout = Rollout::of(3, token_bucket, 100);
    let debit = Request::check(b"", b"alice").with_op(limiter::Op::Debit).with_cost(150);
    for node in rollout.net.nodes.values() {
        node.limiter.decide(rollout.net.now_ns, &debit).unwrap();
    }
    rollout.net.run(SECOND);
    rollout.set(0, 1_000);
    rollout.net.run(SECOND);
    rollout.net.spend_all("a", 200);
    rollout.net.run(4 * SECOND);
    let peek = Request::check(b"", b"alice").with_op(limiter::Op::Peek);
    let verdict = rollout.net.nodes["c"].limiter.decide(rollout.net.now_ns, &peek).unwrap().verdict;
    // 350 of the 450 units are debt.
    assert_eq!(verdict.retry_after.to_ns() / (60 * SECOND), 210);
}
