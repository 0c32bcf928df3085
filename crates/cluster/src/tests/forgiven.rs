//! A reset stays done, counts once, and cancels only the usage that its node knew of.

use limiter::{Limit, Op, Operation, Quota, Request, Window};

use super::fleet::Fleet;
use super::network::{Network, config};
use crate::NodeSettings;
use crate::config::{MS, SECOND};

/// Fleets of three that count 60 units, and have just lost `c`.
fn cut_after_60() -> impl Iterator<Item = Fleet> {
    Fleet::with(3, config("", 3)).map(|mut fleet| {
        fleet.spend("a", 60);
        fleet.net.run(4 * SECOND);
        fleet.cut_off("c");
        fleet
    })
}

#[test]
fn two_resets_of_the_same_usage_cancel_no_later_usage() {
    for mut fleet in cut_after_60() {
        assert_eq!(["a", "c"].map(|name| fleet.net.reset(name, b"alice")), [60; 2]);
        fleet.spend("b", 20);
        fleet.spend("c", 7);
        fleet.assert_used(27);
    }
}

#[test]
fn resets_on_both_sides_also_cancel_what_only_each_side_knew() {
    for (by_a, by_c) in [(10, 4), (4, 10), (10, 10), (0, 10)] {
        for mut fleet in cut_after_60() {
            fleet.spend("a", by_a);
            fleet.spend("c", by_c);
            ["a", "c"].into_iter().for_each(|name| _ = fleet.net.reset(name, b"alice"));
            fleet.spend("b", 20);
            fleet.spend("c", 7);
            fleet.assert_used(27);
        }
    }
}

#[test]
fn a_refund_beyond_a_cut_cancels_no_usage_that_follows_a_reset() {
    for mut fleet in cut_after_60() {
        assert_eq!(fleet.net.reset("a", b"alice"), 60);
        fleet.net.run(SECOND);
        fleet.spend("b", 40);
        let refund = Request::check(b"", b"alice").with_op(Op::Refund).with_cost(50);
        let now_ns = fleet.net.now_ns;
        fleet.net.node("c").limiter.decide(now_ns, &refund).unwrap();
        fleet.net.run(SECOND);
        fleet.assert_used(40);
    }
}

#[test]
fn a_reset_on_one_side_and_later_usage_on_both_outlast_starts_from_storage() {
    for resetter in ["a", "c"] {
        for mut fleet in cut_after_60() {
            assert_eq!(fleet.net.reset(resetter, b"alice"), 60);
            fleet.spend("b", 20);
            fleet.spend("c", 7);
            for (name, disk) in ["a", "b", "c"].map(|name| (name, fleet.stop(name))) {
                fleet.start(name, &disk);
            }
            fleet.net.run(8 * SECOND);
            fleet.assert_used(27);
        }
    }
}

/// The larger usage stayed, which was that of the side without the reset.
#[test]
fn a_fork_undoes_no_reset() {
    let forget_isolated_after_ns = Some(2 * SECOND);
    let settings =
        NodeSettings { forget_after_ns: 2 * SECOND, forget_isolated_after_ns, ..config("", 3) };
    for mut fleet in Fleet::with(3, settings) {
        fleet.spend("a", 60);
        fleet.cut_off("c");
        fleet.net.run(6 * SECOND);
        assert_eq!(fleet.net.reset("a", b"alice"), 60);
        fleet.spend("b", 5);
        fleet.spend("c", 7);
        fleet.net.run(10 * SECOND);
        fleet.assert_used(7);
        assert!(fleet.forks() > 0);
    }
}

#[test]
fn grants_add_up_unless_they_leave_no_usage() {
    for (units, used) in [(10, 40 + 7), (100, 7)] {
        for mut fleet in cut_after_60() {
            let grant =
                Operation::Grant { request: Request::check(b"", b"alice"), limit: None, units };
            ["a", "c"].into_iter().for_each(|name| _ = fleet.net.operate(name, &grant).unwrap());
            fleet.spend("c", 7);
            fleet.assert_used(used);
        }
    }
}

#[test]
fn a_reset_on_a_sole_member_holds_when_its_peer_returns_with_another_quota() {
    for mut fleet in Fleet::with(2, config("", 2)) {
        fleet.spend("a", 60);
        let disk = fleet.stop("b");
        fleet.net.run(6 * SECOND);
        assert_eq!(fleet.net.reset("a", b"alice"), 60);
        shrink_to_200(&mut fleet);
        fleet.start("b", &disk);
        fleet.net.run(6 * SECOND);
        assert_eq!(["a", "b"].map(|name| fleet.net.remaining(name)), [300, 200]);
    }
}

/// Without a missing batch, only the comparison after two seconds brought the reset.
#[test]
fn a_grant_holds_when_a_peer_returns_with_a_smaller_quota_of_the_same_period() {
    for mut fleet in Fleet::with(2, config("", 2)) {
        fleet.spend("a", 60);
        let disk = fleet.stop("b");
        let request = Request::check(b"", b"alice");
        fleet.net.operate("a", &Operation::Grant { request, limit: None, units: 59 }).unwrap();
        fleet.net.run(20 * SECOND);
        shrink_to_200(&mut fleet);
        if let Quota::TokenBucket { rate, .. } = &mut fleet.quota {
            rate.count = 120;
        }
        fleet.start("b", &disk);
        fleet.net.run(6 * SECOND);
        assert_eq!(["a", "b"].map(|name| fleet.net.remaining(name)), [299, 199]);
    }
}

/// Changes the quota with which members start.
fn shrink_to_200(fleet: &mut Fleet) {
    if let Quota::TokenBucket { burst: size, .. }
    | Quota::FixedWindow { limit: size, .. }
    | Quota::SlidingWindow { limit: size, .. }
    | Quota::SlidingLog { limit: size, .. } = &mut fleet.quota
    {
        *size = 200;
    }
}

#[test]
fn a_member_has_a_missed_reset_as_soon_as_it_is_back() {
    for mut fleet in cut_after_60() {
        fleet.net.reset("a", b"alice");
        fleet.net.run(SECOND);
        fleet.net.reconnect();
        while fleet.net.members("c") != (3, 3) {
            fleet.net.run(MS);
        }
        assert_eq!(fleet.net.level_key("c", b"alice"), 300);
    }
}

#[test]
fn a_member_that_has_missed_only_the_second_reset_applies_only_that() {
    for mut fleet in Fleet::with(3, config("", 3)) {
        fleet.spend("a", 60);
        fleet.net.reset("b", b"alice");
        fleet.spend("a", 10);
        fleet.cut_off("c");
        assert_eq!(fleet.net.reset("a", b"alice"), 10);
        fleet.spend("c", 7);
        fleet.assert_used(7);
    }
}

#[test]
fn a_reset_is_kept_no_longer_than_its_usage_and_hides_none_in_the_next_window() {
    let quota = Quota::FixedWindow { limit: 300, window: Window::Period(20 * SECOND) };
    let mut net = Network::new();
    for name in ["a", "b"] {
        net.walls.insert(name, 0);
        net.start(name, config(name, 2), vec![Limit::new("l", quota.clone())]);
    }
    net.run(4 * SECOND);
    for units in [60, 10] {
        net.spend_all("a", units);
        net.run(SECOND);
        net.reset("b", b"alice");
        net.run(10 * MS);
        assert_eq!(net.remaining("a"), 300);
        net.run(19 * SECOND);
    }
    net.run(60 * SECOND);
    assert_eq!(["a", "b"].map(|name| net.status(name).tail_bytes), [0; 2]);
}

/// Beyond 128 parts in half a second, a reset could overtake the usage that it cancels.
#[test]
fn a_thousand_resets_at_once_are_not_undone_by_late_usage() {
    let mut fleet = Fleet::with(3, config("", 3)).next().unwrap();
    let keys: Vec<_> = (0..1_000).map(|key| format!("key-{key}")).collect();
    fleet.net.partition("b", "c");
    keys.iter().for_each(|key| assert_eq!(fleet.net.spend_key("b", key.as_bytes(), 3), 3));
    fleet.net.run(250 * MS);
    let now_ns = fleet.net.now_ns;
    for key in &keys {
        let reset = Operation::Reset { request: Request::check(b"", key.as_bytes()), limit: None };
        assert_eq!(fleet.net.node("a").cluster.operate(now_ns, &reset).unwrap().units, 3);
    }
    fleet.net.run(20 * MS);
    fleet.net.reconnect();
    fleet.net.run(SECOND);
    for name in fleet.names {
        assert!(keys.iter().all(|key| fleet.net.level_key(name, key.as_bytes()) == 300), "{name}");
    }
}

#[test]
fn a_tail_that_overflows_keeps_its_resets_unless_they_fill_half_of_it() {
    for (bytes_max, keeps) in [(10_000, true), (100, false)] {
        let mut fleet = cut_after_60().next().unwrap();
        fleet.net.reset("a", b"alice");
        (0..1_000).for_each(|key| _ = fleet.net.spend_key("a", format!("{key}").as_bytes(), 1));
        fleet.net.run(4 * SECOND);
        fleet.net.node("a").limiter.replica().bound_tail(bytes_max);
        fleet.net.run(SECOND);
        assert_eq!(fleet.net.counts("a").tail_overflows, 1);
        assert_eq!(fleet.net.status("a").tail_bytes > 0, keeps);
    }
}
