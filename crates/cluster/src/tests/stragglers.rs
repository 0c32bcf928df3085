//! Late peers: when a node skips them, and how it reports them.

use super::network::{Network, bucket, config, hourly};
use crate::NodeSettings;
use crate::config::{MS, SECOND};

const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Sends `calls` checks that may wait to `name`, and returns how many have passed after 30 ms.
fn passed(net: &mut Network, name: &str, calls: usize) -> usize {
    net.check_deferring(name, calls);
    net.run(30 * MS);
    net.node(name).decided.iter().filter(|is_allowed| **is_allowed).count()
}

#[test]
fn a_node_skips_a_minority_which_still_gets_every_batch() {
    let mut net = Network::formed(&FIVE);
    ["d", "e"].into_iter().for_each(|name| net.node(name).paused = true);
    assert_eq!(passed(&mut net, "a", 80), 80);
    assert!(net.counts("a").skips > 0);
    ["d", "e"].into_iter().for_each(|name| net.node(name).paused = false);
    net.run(SECOND);
    assert_eq!(FIVE.map(|name| net.remaining(name)), [20; 5]);
    assert_eq!(net.counts("a").splits, 0);
}

#[test]
fn half_of_the_members_are_never_skipped() {
    let mut net = Network::formed(&FIVE[..4]);
    ["c", "d"].into_iter().for_each(|name| net.node(name).paused = true);
    assert_eq!(passed(&mut net, "a", 80), 25);
    assert_eq!(net.counts("a").skips, 0);
}

#[test]
fn two_nodes_that_are_slow_only_to_each_other_do_not_spend_the_same_units() {
    let mut net = Network::formed(&FIVE);
    net.stalled = Some(net.link_of("a", "b"));
    assert_eq!(passed(&mut net, "a", 80), 80);
    assert_eq!(passed(&mut net, "b", 80), 20, "`b` has only its share");
    assert_eq!(net.counts("b").skips, 0);
}

/// Only one peer gets a resync frame, so its number must not look like a batch that the others lack.
#[test]
fn a_member_that_has_sent_only_resync_frames_can_be_skipped_by_all() {
    for name in &FIVE[1..] {
        let mut net = Network::formed(&FIVE);
        net.node("a").paused = true;
        assert_eq!(passed(&mut net, name, 80), 80, "{name}");
    }
}

#[test]
fn a_denied_key_leaves_the_part_of_a_skipped_peer_alone() {
    let mut net = Network::new();
    let window = limiter::Window::Period(86_400 * SECOND);
    let daily = limiter::Limit::new("l", limiter::Quota::FixedWindow { limit: 100, window });
    FIVE.into_iter().for_each(|name| net.start(name, config(name, 5), vec![daily.clone()]));
    net.run(2 * SECOND);
    let flood = |net: &mut Network| {
        let mut passed = 0;
        for _ in 0..20 {
            passed += net.spend("a", 100);
            net.run(15 * MS);
        }
        passed
    };
    net.node("e").paused = true;
    assert_eq!(flood(&mut net), 80);
    net.node("e").paused = false;
    assert_eq!(flood(&mut net), 20);
}

/// The peer noticed the cut first, and spent its quota while the others spent the whole refill.
#[test]
fn only_denied_keys_pause_once_a_skipped_peer_may_have_begun_a_partition() {
    let mut net = Network::new();
    let limit = bucket("l", 50, 3_600_000);
    FIVE.into_iter().for_each(|name| net.start(name, config(name, 5), vec![limit.clone()]));
    net.run(2 * SECOND);
    net.node("e").paused = true;
    let flood_until_silent_for = |net: &mut Network, ms| {
        let mut passed = 0;
        while net.peer("a", "e").heard_ms.unwrap() < ms {
            passed += net.spend("a", 20);
            net.run(5 * MS);
        }
        passed
    };
    assert!(flood_until_silent_for(&mut net, 330) > 150);
    assert_eq!(flood_until_silent_for(&mut net, 490), 0);
    assert_eq!(net.spend_key("a", b"honest", 5), 5);
}

#[test]
fn a_node_can_be_told_to_wait_for_every_peer() {
    let mut net = Network::new();
    for name in FIVE {
        let settings = NodeSettings { waits_for_late_peers: true, ..config(name, 5) };
        net.start(name, settings, vec![hourly("l")]);
    }
    net.run(2 * SECOND);
    net.node("e").paused = true;
    assert_eq!(passed(&mut net, "a", 80), 20);
}

#[test]
fn the_status_says_how_often_each_peer_is_late() {
    let mut net = Network::new();
    for name in &FIVE[..3] {
        net.start(name, config(name, 3), vec![bucket("l", 1_000_000, 1)]);
    }
    net.run(2 * SECOND);
    for step in 0..100 {
        net.node("c").paused = step % 2 == 0;
        net.spend("a", 1);
        net.run(170 * MS);
    }
    assert_eq!(net.peer("a", "b").late_percent, Some(0));
    assert!(net.peer("a", "c").late_percent.is_some_and(|it| (35..=55).contains(&it)));
}
