//! Usage counts once, whatever restarts, returns or joins.

use limiter::{Freshness, Limit, Operation, Quota, Request};

use super::fleet::{FIVE, Fleet, holding};
use super::network::{Network, config};
use crate::config::{MS, SECOND};
use crate::{ClusterEvent, NodeSettings, Readiness};

#[test]
fn restarts_while_most_hosts_are_down_count_nothing_twice() {
    for mut fleet in Fleet::each(5) {
        ["c", "d", "e"].into_iter().for_each(|name| fleet.net.crash(name));
        fleet.net.run(SECOND);
        fleet.spend("a", 40);
        for name in ["a", "b", "a"] {
            let disk = fleet.stop(name);
            fleet.start(name, &disk);
            fleet.net.run(2 * SECOND);
        }
        ["c", "d", "e"].into_iter().for_each(|name| fleet.start_empty(name));
        fleet.assert_used(40);
    }
}

#[test]
fn a_node_that_was_frozen_erases_no_stored_usage() {
    for mut fleet in Fleet::each(3) {
        fleet.spend("a", 10);
        fleet.net.node("c").paused = true;
        fleet.net.run(4 * SECOND);
        fleet.spend("b", 80);
        let disks = ["a", "b"].map(|name| (name, fleet.stop(name)));
        fleet.net.node("c").paused = false;
        fleet.net.run(2 * SECOND);
        disks.iter().for_each(|(name, disk)| fleet.start(name, disk));
        fleet.assert_used(90);
    }
}

#[test]
fn a_forgotten_node_keeps_its_own_usage_and_undoes_no_reset() {
    for mut fleet in Fleet::each(3) {
        fleet.spend("a", 50);
        fleet.cut_off("c");
        fleet.spend("c", 7);
        fleet.net.run(20 * SECOND);
        assert_eq!((fleet.net.members("a"), fleet.net.reset("a", b"alice")), ((2, 2), 50));
        fleet.net.run(20 * SECOND);
        fleet.assert_used(7);
        assert_eq!(fleet.forks(), 0);
    }
}

#[test]
fn the_same_folder_may_be_merged_any_number_of_times() {
    for mut fleet in Fleet::each(3) {
        fleet.cut_off("c");
        fleet.spend("c", 20);
        let disk = fleet.stop("c");
        for round in 1..=3 {
            fleet.spend("a", 5);
            fleet.start("c", &disk);
            fleet.assert_used(20 + 5 * round);
            fleet.stop("c");
        }
    }
}

/// The newcomer used to load a second snapshot, on top of usage that it had already.
#[test]
fn a_stall_at_any_moment_of_a_join_counts_nothing_twice() {
    for (after_ms, stalled) in (0..12).flat_map(|ms| ["a", "c"].map(|name| (ms, name))) {
        let mut fleet = Fleet::each(3).next().unwrap();
        fleet.spend("a", 30);
        fleet.stop("c");
        fleet.start_empty("c");
        fleet.net.dial("c", "a");
        fleet.net.dial("c", "b");
        let mut spent = 30;
        for pause_ms in [after_ms, 700, 3, 700, 50] {
            fleet.net.run(pause_ms * MS);
            let node = fleet.net.node(stalled);
            node.paused = !node.paused && pause_ms != 50;
            spent += fleet.net.spend("b", 3) as u64;
        }
        fleet.assert_used(spent);
    }
}

/// The dialler used to repeat such a batch, because the peer's answer did not include it.
#[test]
fn a_batch_that_arrives_on_the_old_link_during_a_handshake_counts_once() {
    for (stall_ms, steps) in [300, 550].into_iter().flat_map(|ms| (0..16).map(move |it| (ms, it))) {
        let mut fleet = Fleet::each(2).next().unwrap();
        (fleet.net.stalled, fleet.net.dials) = (Some(fleet.net.link_of("a", "b")), false);
        fleet.net.spend_all("a", 40);
        fleet.net.run(stall_ms * MS);
        fleet.net.dial("a", "b");
        fleet.net.run(steps * MS / 4);
        (fleet.net.stalled, fleet.net.dials) = (None, true);
        fleet.assert_used(40);
    }
}

/// Only one peer has heard of the earmark.
#[test]
fn no_node_counts_the_earmark_of_a_crashed_peer_under_load() {
    for mut fleet in Fleet::with(3, config("", 3)) {
        fleet.net.partition("b", "c");
        let (now_ns, large) = (fleet.net.now_ns, Request::check(b"", b"alice").with_cost(120));
        assert!(!fleet.net.node("c").limiter.decide(now_ns, &large).unwrap().verdict.allowed);
        fleet.net.run(100 * MS);
        fleet.net.crash("c");
        fleet.net.run(SECOND);
        fleet.net.reconnect();
        fleet.start_empty("c");
        let mut spent = 0;
        for _ in 0..120 {
            fleet.net.run(25 * MS);
            spent += fleet.net.spend("b", 1) as u64;
        }
        fleet.assert_used(spent);
    }
}

#[test]
fn a_tail_that_overflows_on_both_sides_keeps_the_larger_usage() {
    for mut fleet in Fleet::each(2) {
        fleet.spend("a", 10);
        fleet.cut_off("b");
        for (name, units) in [("a", 20), ("b", 5)] {
            fleet.net.node(name).limiter.replica().bound_tail(0);
            fleet.spend(name, units);
            assert!(fleet.net.node(name).events.contains(&ClusterEvent::TailFull));
            assert_eq!(fleet.net.status(name).tail_bytes, 0);
        }
        fleet.assert_used(30);
        assert!(fleet.forks() > 0 && fleet.net.counts("a").tail_overflows > 0);
    }
}

#[test]
fn a_tail_that_overflows_on_one_side_loses_nothing() {
    for mut fleet in Fleet::each(2) {
        fleet.spend("a", 10);
        fleet.net.run(2 * SECOND);
        fleet.cut_off("b");
        fleet.net.node("a").limiter.replica().bound_tail(0);
        fleet.spend("a", 20);
        fleet.spend("b", 5);
        fleet.assert_used(35);
    }
}

#[test]
fn a_healthy_cluster_keeps_no_tail_of_settled_usage() {
    let mut fleet = Fleet::each(3).next().unwrap();
    (0..5_000_u32).for_each(|key| _ = fleet.net.spend_key("a", &key.to_le_bytes(), 1));
    fleet.net.run(400 * MS);
    assert!(fleet.net.status("b").tail_bytes >= 5_000 * 12);
    fleet.net.run(3 * SECOND);
    assert_eq!(["a", "b", "c"].map(|name| fleet.net.status(name).tail_bytes), [0; 3]);
}

#[test]
fn a_new_cluster_holds_its_tail_for_long_only_if_a_seed_is_silent() {
    for is_silent in [false, true] {
        let settings = NodeSettings { keep_for_ns: crate::DEFAULT_KEEP_FOR_NS, ..config("", 2) };
        let mut fleet = Fleet::with(2, settings).next().unwrap();
        ["a", "b"]
            .into_iter()
            .for_each(|name| fleet.net.node(name).cluster.set_silent_seeds(is_silent));
        fleet.spend("a", 5);
        assert!(fleet.net.status("b").tail_bytes > 0);
        fleet.net.run(10 * SECOND);
        let status = fleet.net.status("b");
        assert_eq!((status.retains_tail, status.tail_bytes > 0), (is_silent, is_silent));
    }
}

#[test]
fn a_newcomer_with_a_silent_seed_is_never_synced_with_a_fresh_budget() {
    let settings = NodeSettings { expect: 1, ..config("", 1) };
    for mut fleet in Fleet::with(1, settings) {
        fleet.spend("a", 300);
        fleet.net.node("a").paused = true;
        fleet.names = &FIVE[..3];
        for name in ["b", "c"] {
            fleet.start_empty(name);
            fleet.net.node(name).cluster.set_silent_seeds(true);
        }
        fleet.net.run(2_500 * MS);
        assert_eq!(fleet.net.status("b").readiness, Readiness::Starting);
        fleet.net.run(5 * SECOND);
        assert_eq!(
            (fleet.net.status("b").freshness, fleet.net.members("b")),
            (Freshness::Stale, (2, 2))
        );
        fleet.net.node("a").paused = false;
        fleet.assert_used(300);
        fleet.net.run(60 * SECOND);
        assert_eq!(fleet.net.status("b").freshness, Freshness::Synced);
    }
}

#[test]
fn survivors_get_the_whole_limit_back_only_with_the_setting() {
    for (forget_isolated_after_ns, left) in [(None, 120), (Some(10 * SECOND), 300)] {
        let settings =
            NodeSettings { forget_isolated_after_ns, forget_after_ns: SECOND, ..config("", 5) };
        let mut fleet = Fleet::with(5, settings).next().unwrap();
        ["c", "d", "e"].into_iter().for_each(|name| fleet.net.crash(name));
        fleet.net.run(9 * SECOND);
        assert_eq!(fleet.net.remaining("a"), 120);
        fleet.net.run(3 * SECOND);
        assert_eq!(["a", "b"].map(|name| fleet.net.remaining(name)), [left; 2]);
    }
}

/// Spends on both sides once they have forgotten each other, and asserts that all of it counts.
#[track_caller]
fn assert_both_sides_count(fleet: &mut Fleet, names: [&str; 2]) {
    fleet.net.run(12 * SECOND);
    for name in names {
        assert!(fleet.net.members(name).0 < fleet.names.len(), "{name}");
        fleet.spend(name, 50);
    }
    fleet.net.run(3 * SECOND);
    fleet.assert_used(100);
    assert_eq!(fleet.forks(), 0);
}

/// One side had two of three members, and the other two of four with the first. Neither held.
#[test]
fn a_join_at_the_start_of_an_even_split_loses_nothing() {
    let mut fleet = holding(4, None);
    fleet.net.run(10 * SECOND);
    fleet.stop("a");
    [("a", "b"), ("a", "d"), ("c", "b"), ("c", "d")]
        .into_iter()
        .for_each(|(x, y)| fleet.net.partition(x, y));
    fleet.start_empty("a");
    assert_both_sides_count(&mut fleet, ["c", "b"]);
}

/// The end of the first hold also ended the one that the isolation had begun.
#[test]
fn a_node_that_is_cut_off_soon_after_a_cold_start_loses_nothing() {
    let mut fleet = holding(3, Some(2 * SECOND));
    fleet.cut_off("c");
    assert_both_sides_count(&mut fleet, ["a", "c"]);
}

/// The side that had taken over dropped its tail after an hour, so only the larger usage stayed.
#[test]
fn both_sides_count_after_a_cut_of_hours() {
    let mut fleet = holding(3, Some(2 * SECOND));
    fleet.net.run(12 * SECOND);
    fleet.cut_off("c");
    fleet.net.run(12 * SECOND);
    fleet.spend("a", 60);
    fleet.spend("c", 40);
    let disk = fleet.stop("c");
    fleet.start("c", &disk);
    fleet.net.run(3_700 * SECOND);
    fleet.assert_used(100);
    assert_eq!(fleet.forks(), 0);
    assert!(fleet.names.iter().all(|name| !fleet.net.status(name).retains_tail));
}

#[test]
fn two_sides_that_have_both_taken_over_drop_their_tails_an_hour_after_they_meet() {
    let mut fleet = holding(2, Some(2 * SECOND));
    fleet.cut_off("b");
    assert_both_sides_count(&mut fleet, ["a", "b"]);
    assert!(fleet.net.status("a").retains_tail);
    fleet.net.run(3_610 * SECOND);
    assert_eq!(["a", "b"].map(|name| fleet.net.status(name).tail_bytes), [0; 2]);
}

/// Each side had two of three members, because both counted `b`.
#[test]
fn two_nodes_that_forget_each_other_beside_a_common_peer_lose_nothing() {
    let mut fleet = holding(3, None);
    fleet.net.run(10 * SECOND);
    fleet.net.partition("a", "c");
    fleet.net.run(5 * SECOND);
    fleet.stop("b");
    fleet.names = &["a", "c"];
    assert_both_sides_count(&mut fleet, ["a", "c"]);
}

#[test]
fn a_member_that_leaves_or_joins_begins_no_hold() {
    let mut fleet = holding(3, None);
    fleet.net.run(10 * SECOND);
    for name in ["a", "b", "c"] {
        fleet.stop(name);
        fleet.net.run(2 * SECOND);
        fleet.start_empty(name);
        fleet.net.run(2 * SECOND);
    }
    assert!(fleet.names.iter().all(|name| !fleet.net.status(name).retains_tail));
}

/// `c` adds its new usage before the two resets, and the others add it after them.
#[test]
fn nodes_agree_after_two_resets_at_once() {
    for mut fleet in Fleet::each(3) {
        fleet.spend("a", 60);
        fleet.net.run(4 * SECOND);
        assert_eq!(fleet.net.spend("c", 7), 7);
        let now_ns = fleet.net.now_ns;
        for name in ["a", "b"] {
            let reset = Operation::Reset { request: Request::check(b"", b"alice"), limit: None };
            assert_eq!(fleet.net.node(name).cluster.operate(now_ns, &reset).unwrap().units, 60);
        }
        fleet.assert_used(7);
    }
}

/// Its vector named the batches, so the missing bucket looked like a reset.
#[test]
fn a_folder_without_short_limits_erases_no_usage_of_a_peer() {
    let mut fleet = holding(2, None);
    fleet.quota = Quota::SlidingLog { limit: 300, period_ns: 60 * SECOND };
    for name in ["a", "b"] {
        fleet.stop(name);
    }
    fleet.settings.keep_for_ns = SECOND;
    ["a", "b"].into_iter().for_each(|name| fleet.start_empty(name));
    fleet.net.run(4 * SECOND);
    fleet.spend("a", 200);
    fleet.cut_off("b");
    fleet.net.run(5 * SECOND);
    let disk = fleet.stop("a");
    assert!(disk.buckets.is_empty());
    fleet.start("a", &disk);
    fleet.assert_used(200);
}

#[test]
fn a_reset_of_units_that_have_refilled_since_cancels_no_newer_usage() {
    let rate = limiter::Rate { count: 6, period_ns: SECOND };
    let mut fleet = Fleet::each(3).next().unwrap();
    fleet.quota = Quota::TokenBucket { rate, burst: 300 };
    for name in ["a", "b", "c"] {
        fleet.stop(name);
    }
    ["a", "b", "c"].into_iter().for_each(|name| fleet.start_empty(name));
    fleet.net.run(4 * SECOND);
    fleet.spend("a", 240);
    fleet.cut_off("c");
    fleet.net.reset("c", b"alice");
    for _ in 0..45 {
        fleet.net.spend_key("a", b"other", 1);
        fleet.net.run(SECOND);
    }
    assert_eq!(fleet.net.spend("c", 90), 90);
    fleet.net.reconnect();
    fleet.net.run(4 * SECOND);
    let used = ["a", "b", "c"].map(|name| 300 - fleet.net.level_key(name, b"alice"));
    assert!(used.iter().all(|used| (66..=72).contains(used)), "{used:?}");
}

#[test]
fn a_limit_that_both_sides_of_a_cut_have_lost_and_regained_keeps_the_larger_usage() {
    for mut fleet in Fleet::each(2) {
        fleet.cut_off("b");
        fleet.spend("a", 60);
        fleet.spend("b", 30);
        for (limit, name) in [("other", "a"), ("l", "a"), ("other", "b"), ("l", "b")] {
            let limits = vec![Limit::new(limit, fleet.quota.clone())];
            let (plan, now_ns) = (
                limiter::Plan::compile(limits, limiter::Unmatched::Allow).unwrap(),
                fleet.net.now_ns,
            );
            fleet.net.node(name).limiter.replace(now_ns, plan).unwrap();
            fleet.net.run(MS);
        }
        fleet.assert_used(60);
    }
}

/// The rows of `a` exceed the merged level of `b`, which `c` must not take for a new bucket.
#[test]
fn a_level_that_comes_through_a_third_member_counts_once_after_a_long_partition() {
    let rate = limiter::Rate { count: 300, period_ns: 100 * SECOND };
    let limit = Limit::new("l", Quota::TokenBucket { rate, burst: 300 });
    let mut net = Network::new();
    for name in ["a", "b", "c"] {
        net.start(name, config(name, 3), vec![limit.clone()]);
    }
    net.run(4 * SECOND);
    net.partition("a", "b");
    net.partition("a", "c");
    for _ in 0..150 {
        net.run(SECOND);
        net.spend("a", 100);
    }
    net.spend_all("b", 80);

    net.reconnect();
    net.partition("a", "c");
    net.run(3 * SECOND);
    net.reconnect();
    net.run(3 * SECOND);
    for name in ["a", "b", "c"] {
        // `a` owes its third of the burst and `b` 80 units, less the refill of a few seconds.
        let used = 300 - net.level_key(name, b"alice");
        assert!((150..=180).contains(&used), "{name}: {used}");
    }
}
