//! Wall clock skew is reported, but affects no decision.

use super::network::{Network, config, hourly};
use crate::config::{MS, SECOND};
use crate::{ClusterEvent, Counts};

/// The type of a clock frame.
const CLOCK: u8 = 0x04;

/// `a`, `b` and `c`, of which `b` is `off_ms` ahead.
fn three(off_ms: i64) -> Network {
    let mut net = Network::new();
    net.walls.extend([("a", 0), ("b", off_ms), ("c", 0)]);
    for name in ["a", "b", "c"] {
        net.start(name, config(name, 3), vec![hourly("l")]);
    }
    net.run(1_500 * MS);
    // The first batch measures the round trip.
    for name in ["a", "b", "c"] {
        net.spend_all(name, 1);
        net.run(300 * MS);
    }
    net
}

/// Returns the clock notes of `name`: the peer, its skew, and whether the warning is active.
fn clock_events(net: &mut Network, name: &str) -> Vec<(String, i64, bool)> {
    let events = net.node(name).events.iter().filter_map(|event| match event {
        ClusterEvent::Clock { peer, skew_ms, is_off } => Some((peer.clone(), *skew_ms, *is_off)),
        _ => None,
    });
    events.collect()
}

#[test]
fn a_correct_clock_shows_no_skew() {
    let mut net = three(0);
    net.run(3 * SECOND);
    for (name, peer) in [("a", "b"), ("b", "c"), ("c", "a")] {
        let status = net.peer(name, peer);
        assert_eq!((status.skew_ms, status.clock_off), (Some(0), false), "{name}: {peer}");
        assert!(clock_events(&mut net, name).is_empty());
    }
    // Each node sends a reading to both peers every second.
    let sent = net.arrived.iter().filter(|(to, frame)| (*to, *frame) == ("a", CLOCK)).count();
    assert!((9..=12).contains(&sent), "{sent} in five and a half seconds");
}

#[test]
fn a_clock_within_the_bound_is_shown_and_not_warned_of() {
    for off_ms in [250, -250] {
        let mut net = three(off_ms);
        net.run(3 * SECOND);
        let status = net.peer("a", "b");
        assert_eq!((status.skew_ms, status.clock_off), (Some(off_ms), false));
        assert_eq!(net.peer("b", "a").skew_ms, Some(-off_ms));
        assert_eq!(net.counts("a").clock_alarms, 0);
    }
}

#[test]
fn a_clock_that_steps_is_warned_of_while_it_is_off() {
    let mut net = three(0);
    net.walls.insert("b", 5_000);
    net.run(3 * SECOND);
    // No node knows which clock is wrong, so both sides warn.
    for (name, peer, skew_ms) in [("a", "b", 5_000), ("c", "b", 5_000)] {
        let status = net.peer(name, peer);
        assert_eq!((status.skew_ms, status.clock_off), (Some(skew_ms), true), "{name}");
        assert_eq!(clock_events(&mut net, name), [("b".to_owned(), skew_ms, true)]);
        assert_eq!(net.counts(name).clock_alarms, 1);
    }
    assert!(!net.peer("a", "c").clock_off);
    // A clock that seems behind may be a delayed frame, so that warning takes several readings.
    net.run(4 * SECOND);
    let mut of_b = clock_events(&mut net, "b");
    of_b.sort();
    assert_eq!(of_b, [("a".to_owned(), -5_000, true), ("c".to_owned(), -5_000, true)]);

    net.walls.insert("b", 100);
    net.run(6 * SECOND);
    assert_eq!(net.peer("a", "b").skew_ms, Some(100));
    assert_eq!(clock_events(&mut net, "a").last(), Some(&("b".to_owned(), 100, false)));
    assert_eq!((clock_events(&mut net, "a").len(), clock_events(&mut net, "b").len()), (2, 4));
    assert!(!net.peer("b", "a").clock_off);
    assert_eq!(net.counts("a").clock_alarms, 1);
}

/// A slow member warned of its peers' clocks, because their readings had waited behind batches.
#[test]
fn readings_that_wait_in_an_overload_cause_no_warning() {
    let mut net = three(0);
    net.node("c").ns_per_byte = 20_000;
    for key in 0..40_000_u32 {
        assert_eq!(net.spend_key("a", key.to_string().as_bytes(), 1), 1);
    }
    net.run(10 * SECOND);
    assert!(net.peer("c", "a").skew_ms < Some(-250), "the readings are late");
    assert_eq!(clock_events(&mut net, "c"), []);
}

#[test]
fn without_clock_frames_the_handshake_determines_the_skew() {
    let mut net = Network::new();
    net.lost.extend([("a", CLOCK), ("b", CLOCK)]);
    net.walls.extend([("a", 0), ("b", 400)]);
    for name in ["a", "b"] {
        net.start(name, config(name, 2), vec![hourly("l")]);
    }
    net.run(3 * SECOND);
    assert!(net.peer("a", "b").clock_off);
    assert_eq!(net.peer("a", "b").linked_skew_ms, Some(399), "late by a millisecond");
    net.walls.insert("b", 0);
    net.run(3 * SECOND);
    assert!(net.peer("a", "b").clock_off, "no later reading has arrived");
}

#[test]
fn clocks_that_differ_by_a_day_change_no_decision() {
    let decided = |off_ms: i64| {
        let mut net = three(off_ms);
        let mut spent = Vec::new();
        for _ in 0..100 {
            spent.push(["a", "b", "c"].map(|name| net.spend(name, 2)));
            net.run(20 * MS);
        }
        net.partition("a", "b");
        net.run(2 * SECOND);
        spent.push(["a", "b", "c"].map(|name| net.spend(name, 2)));
        net.reconnect();
        net.run(2 * SECOND);
        let left = ["a", "b", "c"].map(|name| net.remaining(name));
        let Counts { batches_sent, resyncs_sent, .. } = net.counts("a");
        (spent, left, batches_sent, resyncs_sent)
    };
    assert_eq!(decided(0), decided(86_400_000));
}
