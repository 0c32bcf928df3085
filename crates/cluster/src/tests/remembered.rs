//! Usage that the members remember of a former quota, while one of them is absent or new.

use std::sync::Arc;

use limiter::internals::{LoadMode, SaveScope, StorePart};
use limiter::{Limit, Op, Operation, Plan, Quota, Rate, Request, Unmatched, Window};

use super::disk::{Disk, quotas};
use super::network::{Network, config};
use crate::config::{MS, SECOND};

const NAMES: [&str; 3] = ["a", "b", "c"];

struct Fleet {
    net: Network,
    /// 300 units a year.
    long: Quota,
    /// 30 units a second.
    short: Quota,
}

/// For each algorithm, members at which the key has 100 units of the long quota left.
fn fleets() -> impl Iterator<Item = Fleet> {
    let short = [
        Quota::TokenBucket { rate: Rate { count: 30, period_ns: SECOND }, burst: 30 },
        Quota::FixedWindow { limit: 30, window: Window::Period(SECOND) },
        Quota::SlidingWindow { limit: 30, period_ns: SECOND },
        Quota::SlidingLog { limit: 30, period_ns: SECOND },
    ];
    quotas().into_iter().zip(short).map(|(long, short)| {
        let mut net = Network::new();
        for name in NAMES {
            net.start(name, config(name, 3), vec![Limit::new("l", long.clone())]);
        }
        net.run(1_500 * MS);
        net.spend_all("a", 200);
        // The tails that a cold start retains are gone after this.
        net.run(13 * SECOND);
        Fleet { net, long, short }
    })
}

impl Fleet {
    fn reload(&mut self, quota: &Quota) {
        for node in self.net.nodes.values() {
            let plan = Plan::compile(vec![Limit::new("l", quota.clone())], Unmatched::Allow);
            node.limiter.replace(self.net.now_ns, plan.unwrap()).unwrap();
        }
        self.net.run(10 * SECOND);
    }

    /// 10 units a year.
    fn small(&self) -> Quota {
        let mut quota = self.long.clone();
        match &mut quota {
            Quota::TokenBucket { rate, burst } => (rate.count, *burst) = (10, 10),
            Quota::FixedWindow { limit, .. }
            | Quota::SlidingWindow { limit, .. }
            | Quota::SlidingLog { limit, .. } => *limit = 10,
            other => panic!("no fleet has {other:?}"),
        }
        quota
    }

    /// What the long quota counts of `units` that the short one has admitted.
    fn carried(&self, units: u64) -> u64 {
        if matches!(self.long, Quota::FixedWindow { .. }) { 0 } else { units }
    }

    fn shorten(&mut self) {
        self.reload(&self.short.clone());
    }

    fn stop(&mut self, name: &'static str) -> Disk {
        Disk::after_stop(&mut self.net, name)
    }

    /// Starts a member with the short quota.
    fn start(&mut self, name: &'static str, disk: Option<&Disk>) {
        match disk {
            Some(disk) => disk.start(&mut self.net, (name, config(name, 3)), &self.short),
            None => {
                self.net.start(name, config(name, 3), vec![Limit::new("l", self.short.clone())]);
            }
        }
    }

    fn isolate_c(&mut self) {
        self.net.partition("a", "c");
        self.net.partition("b", "c");
        self.net.run(2 * SECOND);
    }

    /// Lets the members merge, and returns to the long quota.
    #[track_caller]
    fn assert_left(mut self, units: u64) {
        self.net.reconnect();
        self.net.run(8 * SECOND);
        self.reload(&self.long.clone());
        assert_eq!(NAMES.map(|name| self.net.remaining(name)), [units; 3], "{:?}", self.long);
    }
}

/// Snapshots lacked the usage, so the key got a second quota.
#[test]
fn a_rolling_stop_and_start_without_storage_keeps_each_unit_once() {
    for mut fleet in fleets() {
        fleet.shorten();
        let mut left = 100;
        for name in NAMES {
            fleet.stop(name);
            fleet.start(name, None);
            // Some usage is unpublished during the merges.
            for other in NAMES.into_iter().filter(|it| *it != name).cycle().take(30) {
                left -= fleet.net.spend(other, 1) as u64;
                fleet.net.run(90 * MS);
            }
        }
        assert!(left < 50);
        let left = 100 - fleet.carried(100 - left);
        fleet.assert_left(left);
    }
}

#[test]
fn a_member_that_has_started_empty_can_reset_the_usage() {
    for mut fleet in fleets() {
        fleet.shorten();
        fleet.stop("c");
        fleet.start("c", None);
        fleet.net.run(3 * SECOND);
        assert_eq!(fleet.net.reset("c", b"alice"), 200);
        fleet.assert_left(300);
    }
}

/// The stopped member brought the usage back to all.
#[test]
fn a_reset_holds_when_a_stopped_member_returns() {
    for resets_first in [false, true] {
        for mut fleet in fleets() {
            if !resets_first {
                fleet.shorten();
            }
            let disk = fleet.stop("c");
            fleet.net.reset("a", b"alice");
            fleet.net.run(SECOND);
            fleet.shorten();
            fleet.start("c", Some(&disk));
            fleet.assert_left(300);
        }
    }
}

/// The rows of the tail expired with the short quota. The longer time makes the others forget `c`.
#[test]
fn a_reset_and_the_usage_of_both_sides_outlast_a_partition() {
    for apart_ns in [35 * SECOND, 70 * SECOND] {
        for mut fleet in fleets() {
            fleet.shorten();
            fleet.isolate_c();
            fleet.net.reset("a", b"alice");
            fleet.net.run(SECOND);
            fleet.net.spend_all("b", 5);
            fleet.net.spend_all("c", 3);
            fleet.net.run(apart_ns);
            let left = 300 - fleet.carried(8);
            fleet.assert_left(left);
        }
    }
}

#[test]
fn resets_on_both_sides_hold_if_the_quota_shortens_before_they_meet() {
    for (by_a, by_c) in [(0, 0), (7, 5)] {
        for mut fleet in fleets() {
            fleet.isolate_c();
            for (name, before, after) in [("a", 20, by_a), ("c", 12, by_c)] {
                fleet.net.spend_all(name, before);
                fleet.net.run(SECOND);
                fleet.net.reset(name, b"alice");
                fleet.net.run(SECOND);
                fleet.net.spend_all(name, after);
            }
            fleet.net.run(SECOND);
            fleet.shorten();
            fleet.assert_left(300 - (by_a + by_c) as u64);
        }
    }
}

#[test]
fn a_reset_reaches_a_crashed_member_from_the_storage_of_the_others() {
    for mut fleet in fleets() {
        fleet.shorten();
        fleet.isolate_c();
        fleet.net.reset("a", b"alice");
        fleet.net.run(5 * SECOND);
        let disks = NAMES.map(|name| (name, Disk::save(&mut fleet.net, name)));
        for (name, disk) in disks {
            fleet.net.crash(name);
            fleet.start(name, Some(&disk));
        }
        fleet.assert_left(300);
    }
}

#[test]
fn a_member_that_starts_with_the_long_quota_counts_the_usage_at_once() {
    for mut fleet in fleets() {
        fleet.shorten();
        fleet.stop("c");
        fleet.net.start("c", config("c", 3), vec![Limit::new("l", fleet.long.clone())]);
        fleet.net.run(3 * SECOND);
        assert_eq!(fleet.net.remaining("c"), 100, "{:?}", fleet.long);
        fleet.assert_left(100);
    }
}

#[test]
fn a_snapshot_erases_nothing_that_its_sender_has_in_its_bucket() {
    let mut fleet = fleets().next().unwrap();
    let disk = fleet.stop("c");
    fleet.net.spend_key("a", b"bob", 1);
    fleet.net.run(5 * SECOND);
    fleet.start("c", Some(&disk));
    fleet.net.run(3 * SECOND);
    for name in ["a", "b"] {
        fleet.stop(name);
        fleet.start(name, None);
        fleet.net.run(3 * SECOND);
    }
    fleet.assert_left(100);
}

/// The member with the short quota had let the usage refill, and its snapshot replaced the stored one.
#[test]
fn a_start_keeps_its_usage_beside_a_member_that_has_only_had_the_short_quota() {
    for fleet in fleets() {
        let mut net = Network::new();
        for (name, quota) in [("a", &fleet.long), ("b", &fleet.short)] {
            net.start(name, config(name, 2), vec![Limit::new("l", quota.clone())]);
        }
        net.run(1_500 * MS);
        net.spend_all("a", 100);
        net.run(13 * SECOND);
        let mut fleet = Fleet { net, ..fleet };
        let disk = fleet.stop("a");
        fleet.net.spend_key("b", b"bob", 1);
        fleet.net.run(5 * SECOND);
        disk.start(&mut fleet.net, ("a", config("a", 2)), &fleet.long);
        fleet.net.run(3 * SECOND);
        assert_eq!(fleet.net.remaining("a"), 200, "{:?}", fleet.long);
    }
}

/// Only the member's bucket got the missed units, and forgot them with its short quota.
#[test]
fn a_member_that_starts_with_the_short_quota_remembers_what_it_has_missed() {
    for mut fleet in fleets() {
        let disk = fleet.stop("c");
        fleet.net.spend_all("a", 4);
        fleet.net.run(5 * SECOND);
        fleet.start("c", Some(&disk));
        fleet.net.run(3 * SECOND);
        for name in ["a", "b"] {
            fleet.stop(name);
            fleet.start(name, None);
            fleet.net.run(3 * SECOND);
        }
        fleet.assert_left(96);
    }
}

/// A saved log did not name its period, so nothing said for how long to remember it.
#[test]
fn a_cold_start_with_the_short_quota_remembers_the_stored_usage() {
    for mut fleet in fleets() {
        let disks = NAMES.map(|name| (name, Disk::save(&mut fleet.net, name)));
        NAMES.into_iter().for_each(|name| fleet.net.crash(name));
        for (name, disk) in disks {
            fleet.start(name, Some(&disk));
        }
        fleet.assert_left(100);
    }
}

#[test]
fn a_start_with_the_short_quota_remembers_no_units_that_have_left_the_stored_log() {
    let log = |period_ns| Quota::SlidingLog { limit: 300, period_ns };
    let plan = |period_ns| Plan::compile(vec![Limit::new("l", log(period_ns))], Unmatched::Allow);
    let mut net = Network::new();
    net.start("a", config("a", 1), vec![Limit::new("l", log(100 * SECOND))]);
    for units in [200, 1] {
        net.run(45 * SECOND);
        net.spend_all("a", units);
    }
    net.run(SECOND);
    let limiter = Arc::clone(&net.node("a").limiter);
    let mut saved = Vec::new();
    limiter.saver().save_lasting(net.now_ns, (StorePart::START, usize::MAX), &mut saved);
    net.crash("a");
    net.run(60 * SECOND);
    net.start("a", config("a", 1), vec![Limit::new("l", log(SECOND))]);
    let limiter = Arc::clone(&net.node("a").limiter);
    limiter.saver().load(net.now_ns, 60 * SECOND, &saved, LoadMode::Replace);
    net.run(5 * SECOND);
    limiter.replace(net.now_ns, plan(100 * SECOND).unwrap()).unwrap();
    assert_eq!(net.remaining("a"), 299);
}

/// The peers' buckets had refilled under the short quota, and their snapshot replaced the debt.
#[test]
fn a_small_quota_keeps_its_debt_beside_peers_with_the_short_one() {
    for mut fleet in fleets() {
        let small = fleet.small();
        fleet.shorten();
        let disk = fleet.stop("c");
        fleet.net.spend_all("a", 1);
        fleet.net.run(5 * SECOND);
        disk.start(&mut fleet.net, ("c", config("c", 3)), &small);
        fleet.net.run(3 * SECOND);
        assert_eq!(fleet.net.remaining("c"), 0, "{small:?}");
        let left = 100 - fleet.carried(1);
        fleet.assert_left(left);
    }
}

/// Only a bucket that the short quota had refilled entirely got the debt.
#[test]
fn a_successor_with_a_small_quota_owes_the_remembered_usage() {
    let mut fleet = fleets().next().unwrap();
    let small = fleet.small();
    fleet.shorten();
    fleet.net.spend_all("a", 1);
    let (now_ns, mut saved) = (fleet.net.now_ns, Vec::new());
    let old = Arc::clone(&fleet.net.node("a").limiter);
    old.saver().track(now_ns, SaveScope::All, true);
    old.saver().save_changes(now_ns, SaveScope::All, (StorePart::START, usize::MAX), &mut saved);
    fleet.net.crash("a");
    fleet.net.start("a", config("a", 1), vec![Limit::new("l", small)]);
    fleet.net.node("a").limiter.saver().load(now_ns, 0, &saved, LoadMode::Replace);
    assert_eq!(fleet.net.remaining("a"), 0);
}

/// The member's total lacks the grant, so its sum with the newer rows must not prevail.
#[test]
fn a_grant_holds_at_a_returning_member_if_more_usage_has_followed() {
    let mut fleet = fleets().nth(1).unwrap();
    fleet.short = fleet.small();
    let disk = fleet.stop("c");
    let request = Request::check(b"", b"alice");
    fleet.net.operate("a", &Operation::Grant { request, limit: None, units: 5 }).unwrap();
    fleet.net.run(5 * SECOND);
    // The others keep the rows of these units for the missing member, but not that of the grant.
    fleet.net.crash("b");
    fleet.net.run(2 * SECOND);
    fleet.net.spend_all("a", 9);
    fleet.shorten();
    fleet.start("c", Some(&disk));
    fleet.start("b", None);
    fleet.assert_left(96);
}

#[test]
fn a_reset_holds_if_the_long_quota_returns_before_the_partition_ends() {
    for mut fleet in fleets() {
        fleet.shorten();
        fleet.isolate_c();
        fleet.net.reset("a", b"alice");
        fleet.net.run(5 * SECOND);
        fleet.reload(&fleet.long.clone());
        fleet.assert_left(300);
    }
}

#[test]
fn the_usage_of_a_temporary_raise_does_not_hide_a_reset() {
    let mut fleet = fleets().next().unwrap();
    let quota = Quota::TokenBucket { rate: Rate { count: 1_000, period_ns: SECOND }, burst: 1_000 };
    let request = Request::check(b"", b"alice");
    let raise = Operation::Override { request, limit: "l", quota, for_ns: Some(20 * SECOND) };
    fleet.net.operate("a", &raise).unwrap();
    fleet.net.run(5 * SECOND);
    fleet.isolate_c();
    fleet.net.reset("a", b"alice");
    fleet.net.run(SECOND);
    fleet.net.spend_all("a", 250);
    fleet.net.run(5 * SECOND);
    fleet.net.reconnect();
    fleet.net.run(10 * SECOND);
    for node in fleet.net.nodes.values() {
        node.limiter.sweep(fleet.net.now_ns, 0);
    }
    fleet.assert_left(300);
}

/// The grant lowers only what the key has used under the raise, and none of the former usage.
#[test]
fn a_grant_during_a_raise_holds_when_a_stopped_member_returns() {
    let mut fleet = fleets().next().unwrap();
    let rate = Rate { count: 1_000, period_ns: 86_400 * SECOND };
    let quota = Quota::TokenBucket { rate, burst: 1_000 };
    let request = || Request::check(b"", b"alice");
    let raise = Operation::Override { request: request(), limit: "l", quota, for_ns: None };
    fleet.net.operate("a", &raise).unwrap();
    fleet.net.run(5 * SECOND);
    fleet.net.spend_all("a", 100);
    fleet.net.run(SECOND);
    fleet.net.partition("a", "c");
    fleet.net.partition("b", "c");
    // The others forget `c`, and then drop the rows that it lacks.
    fleet.net.run(70 * SECOND);
    let grant = Operation::Grant { request: request(), limit: None, units: 100 };
    fleet.net.operate("a", &grant).unwrap();
    fleet.net.run(10 * SECOND);
    fleet.net.reconnect();
    fleet.net.run(15 * SECOND);
    assert_eq!(NAMES.map(|name| fleet.net.remaining(name)), [801; 3]);
}

/// The partition took only the maximum debt of the smaller cluster off.
#[test]
fn a_reset_in_a_partition_ends_the_debt_from_a_larger_cluster() {
    let mut fleet = fleets().next().unwrap();
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(300);
    // Each member takes the key as deep into debt as it may.
    for name in NAMES {
        for _ in 0..2 {
            let now_ns = fleet.net.now_ns;
            fleet.net.node(name).limiter.decide(now_ns, &debit).unwrap();
        }
    }
    fleet.net.run(SECOND);
    fleet.stop("c");
    fleet.net.partition("a", "b");
    fleet.net.run(2 * SECOND);
    fleet.net.reset("a", b"alice");
    assert_eq!(fleet.net.level_key("a", b"alice"), 300);
}

/// The absent member kept the debt in its bucket, and passed it on with the long quota.
#[test]
fn a_reset_also_ends_the_debt_that_a_level_has_from_the_long_quota() {
    for stops in [true, false] {
        let mut fleet = fleets().next().unwrap();
        let rate = Rate { count: 1, period_ns: 2 * SECOND };
        fleet.short = Quota::TokenBucket { rate, burst: 2 };
        fleet.shorten();
        let disk = stops.then(|| fleet.stop("c"));
        fleet.isolate_c();
        fleet.net.reset("a", b"alice");
        fleet.net.run(10 * SECOND);
        if stops {
            fleet.net.reconnect();
            fleet.start("c", disk.as_ref());
        }
        fleet.assert_left(300);
    }
}

/// The emptied bucket remembered nothing, so the reset left the tail with the short quota.
#[test]
fn a_reset_holds_if_the_quota_shrinks_later_in_the_same_partition() {
    for apart_ns in [0, 35 * SECOND, 70 * SECOND] {
        for mut fleet in fleets() {
            fleet.isolate_c();
            fleet.net.reset("a", b"alice");
            fleet.net.run(SECOND);
            fleet.shorten();
            fleet.net.run(apart_ns);
            fleet.assert_left(300);
        }
    }
}

/// The small log took only its maximum debt of the remembered usage, and the rest was forgotten.
#[test]
fn a_log_keeps_its_usage_on_the_way_through_a_short_and_a_small_quota() {
    let mut fleet = fleets().last().unwrap();
    let Quota::SlidingLog { period_ns, .. } = fleet.long else { panic!("the last one is a log") };
    fleet.shorten();
    fleet.reload(&Quota::SlidingLog { limit: 10, period_ns });
    fleet.assert_left(100);
}

/// A merge put a peer's whole usage into the current window, beside the same units in the previous
/// one. The long quota then added the two up.
#[test]
fn a_short_sliding_window_on_one_member_counts_no_unit_twice() {
    for starts_empty in [false, true] {
        for tenths in (5..40).step_by(3) {
            let mut fleet = fleets().nth(2).unwrap();
            if starts_empty {
                fleet.stop("a");
                fleet.start("a", None);
            } else {
                let plan =
                    Plan::compile(vec![Limit::new("l", fleet.short.clone())], Unmatched::Allow);
                let now_ns = fleet.net.now_ns;
                fleet.net.node("a").limiter.replace(now_ns, plan.unwrap()).unwrap();
                // Any change of the members makes them compare their buckets.
                fleet.stop("c");
                fleet.net.start("c", config("c", 3), vec![Limit::new("l", fleet.long.clone())]);
            }
            let mut left = 100;
            for _ in 0..tenths {
                left -= fleet.net.spend("b", 1) as u64;
                fleet.net.run(100 * MS);
            }
            fleet.reload(&fleet.long.clone());
            fleet.assert_left(left);
        }
    }
}

/// The journal had the unit, but not its batch, so the merge after a crash added it again.
#[test]
fn a_journal_has_remembered_usage_only_once_a_batch_has_carried_it() {
    for mut fleet in fleets() {
        fleet.shorten();
        let limiter = Arc::clone(&fleet.net.node("c").limiter);
        let has_changes = |now_ns| {
            let mut saved = Vec::new();
            limiter.saver().save_changes(
                now_ns,
                SaveScope::Lasting,
                (StorePart::START, usize::MAX),
                &mut saved,
            );
            !saved.is_empty()
        };
        limiter.saver().track(fleet.net.now_ns, SaveScope::Lasting, false);
        // The others keep their tails for the missing member, so that the batch is merged as a row.
        fleet.net.crash("b");
        fleet.net.run(2 * SECOND);
        fleet.net.spend_all("c", 1);
        let disk = Disk::save(&mut fleet.net, "c");
        assert!(has_changes(fleet.net.now_ns));
        assert!(!has_changes(fleet.net.now_ns), "the passes of one step converge");
        fleet.net.run(SECOND);
        assert!(has_changes(fleet.net.now_ns), "the next step saves the unit");
        fleet.net.crash("c");
        fleet.start("c", Some(&disk));
        fleet.start("b", None);
        let left = 100 - fleet.carried(1);
        fleet.assert_left(left);
    }
}

/// The last copy from the old process replaced the successor's own units, or did not reach the
/// remembered usage at all.
#[test]
fn a_successor_with_the_short_quota_remembers_the_usage_of_both_processes() {
    for old_is_short in [false, true] {
        for mut fleet in fleets() {
            // `a` stands for the old process, and `c` for its successor.
            let [old, successor] = ["a", "c"].map(|name| Arc::clone(&fleet.net.node(name).limiter));
            let plan = |quota: &Quota| {
                Plan::compile(vec![Limit::new("l", quota.clone())], Unmatched::Allow).unwrap()
            };
            successor.replace(fleet.net.now_ns, plan(&fleet.short)).unwrap();
            if old_is_short {
                old.replace(fleet.net.now_ns, plan(&fleet.short)).unwrap();
            }
            fleet.net.run(10 * SECOND);
            assert_eq!([fleet.net.spend("a", 5), fleet.net.spend("c", 2)], [5, 2]);
            let now_ns = fleet.net.now_ns;
            let mut saved = Vec::new();
            old.saver().track(now_ns, SaveScope::All, true);
            old.saver().save_changes(
                now_ns,
                SaveScope::All,
                (StorePart::START, usize::MAX),
                &mut saved,
            );
            successor.saver().load(now_ns, 0, &saved, LoadMode::Published);
            successor.replace(now_ns, plan(&fleet.long)).unwrap();
            let carried = if old_is_short { fleet.carried(7) } else { 5 + fleet.carried(2) };
            assert_eq!(fleet.net.remaining("c"), 100 - carried, "{old_is_short}, {:?}", fleet.long);
        }
    }
}

/// Only the units that the peer's long window repeats may come off the short one.
#[test]
fn a_short_sliding_window_keeps_the_units_that_a_peer_with_a_long_one_has_not_seen() {
    let sliding = |period_ns| Quota::SlidingWindow { limit: 600, period_ns };
    let mut net = Network::new();
    for (name, period_ns) in [("a", 60 * SECOND), ("b", 365 * 86_400 * SECOND)] {
        net.start(name, config(name, 2), vec![Limit::new("l", sliding(period_ns))]);
    }
    net.run(15 * SECOND);
    run_to_second(&mut net, 50);
    net.partition("a", "b");
    net.run(2 * SECOND);
    assert_eq!([net.spend("a", 100), net.spend("b", 60)], [100, 60]);
    run_to_second(&mut net, 1);
    net.reconnect();
    // At least nine tenths of the previous minute count, during the merges and after them.
    for _ in 0..50 {
        net.run(100 * MS);
        assert!(net.remaining("a") <= 600 - 150, "{}", net.remaining("a"));
    }
    assert!(net.remaining("a") >= 600 - 160, "no unit counts twice");
}

/// Usage that is about to end is recalled into the previous window, where new units would fade too.
#[test]
fn a_recall_that_is_about_to_end_keeps_the_new_units_of_a_short_sliding_window() {
    let sliding = |period_ns| Quota::SlidingWindow { limit: 1_000, period_ns };
    let (long, short) = (sliding(60 * SECOND), sliding(10 * SECOND));
    let mut net = Network::new();
    for name in NAMES {
        net.start(name, config(name, 3), vec![Limit::new("l", long.clone())]);
    }
    let mut fleet = Fleet { net, long, short };
    run_to_second(&mut fleet.net, 59);
    run_to_second(&mut fleet.net, 5);
    fleet.net.spend_all("a", 10);
    fleet.shorten();
    run_to_second(&mut fleet.net, 1);
    run_to_second(&mut fleet.net, 41);
    fleet.net.spend_all("a", 800);
    fleet.net.run(SECOND);
    fleet.reload(&fleet.long.clone());
    let left = fleet.net.remaining("a");
    assert!(left <= 200, "{left}");
}

/// Runs until the wall clock next shows this second of a minute.
fn run_to_second(net: &mut Network, second: u64) {
    let wait_ms = (60_000 + second * 1_000 - net.unix_ms("a") % 60_000) % 60_000;
    net.run(wait_ms * MS);
}

#[test]
fn what_a_successor_admits_under_an_operators_raise_leaves_no_debt() {
    let mut fleet = fleets().next().unwrap();
    let quota = Quota::TokenBucket { rate: Rate { count: 1_000, period_ns: SECOND }, burst: 1_000 };
    let request = Request::check(b"", b"alice");
    let raise = Operation::Override { request, limit: "l", quota, for_ns: Some(20 * SECOND) };
    fleet.net.operate("a", &raise).unwrap();
    fleet.net.run(5 * SECOND);
    // `a` stands for the old process, and `c` for its successor.
    let [old, successor] = ["a", "c"].map(|name| Arc::clone(&fleet.net.node(name).limiter));
    assert_eq!(fleet.net.spend("c", 150), 150);
    let now_ns = fleet.net.now_ns;
    let mut saved = Vec::new();
    old.saver().track(now_ns, SaveScope::All, true);
    old.saver().save_changes(now_ns, SaveScope::All, (StorePart::START, usize::MAX), &mut saved);
    successor.saver().load(now_ns, 0, &saved, LoadMode::Published);
    fleet.net.run(30 * SECOND);
    successor.sweep(fleet.net.now_ns, 0);
    assert_eq!(fleet.net.remaining("c"), 100);
}

/// The member still had the usage in its previous window. Its peers took that for current usage of their
/// longer window, which undid the reset.
#[test]
fn a_reset_holds_if_only_its_member_has_a_short_fixed_window() {
    let window = |period_ns| Quota::FixedWindow { limit: 300, window: Window::Period(period_ns) };
    let mut fleet = fleets().nth(1).unwrap();
    fleet.short = window(60 * SECOND);
    let plan = Plan::compile(vec![Limit::new("l", fleet.short.clone())], Unmatched::Allow).unwrap();
    let now_ns = fleet.net.now_ns;
    fleet.net.node("a").limiter.replace(now_ns, plan).unwrap();
    run_to_second(&mut fleet.net, 59);
    fleet.net.run(2 * SECOND);
    assert_eq!(fleet.net.reset("a", b"alice"), 200);
    fleet.net.run(SECOND);
    // Any change of the members makes them compare their buckets.
    fleet.stop("c");
    fleet.net.start("c", config("c", 3), vec![Limit::new("l", fleet.long.clone())]);
    fleet.assert_left(300);
}

/// The usage left its member only after the last reload, and a peer then had nothing to add it to.
#[test]
fn the_first_usage_of_a_key_is_remembered_if_it_arrives_after_the_rollout() {
    for mut fleet in fleets() {
        let request = Request::check(b"", b"new").with_cost(4);
        let now_ns = fleet.net.now_ns;
        fleet.net.node("a").limiter.decide(now_ns, &request).unwrap();
        fleet.reload(&fleet.short.clone());
        let plan = Plan::compile(vec![Limit::new("l", fleet.long.clone())], Unmatched::Allow);
        let (now_ns, limiter) = (fleet.net.now_ns, &fleet.net.node("b").limiter);
        limiter.replace(now_ns, plan.unwrap()).unwrap();
        let peeked = limiter.decide(now_ns, &Request::check(b"", b"new").with_cost(0)).unwrap();
        assert_eq!(peeked.verdict.remaining, Some(296), "{:?}", fleet.long);
    }
}
