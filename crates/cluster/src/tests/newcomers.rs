//! Nodes that have a link, but serve no checks, and nodes that only the peers have a link with.

use limiter::Freshness;

use super::network::{Network, config, hourly};
use crate::NodeSettings;
use crate::config::{MS, SECOND};

/// The type of the frames that carry a snapshot.
const MERGE: u8 = 0x8c;
const RESYNC_ACK: u8 = 0x87;

fn forgetting_after_3_s(names: &[&'static str]) -> Network {
    let mut net = Network::new();
    for name in names {
        let settings = NodeSettings { forget_after_ns: 3 * SECOND, ..config(name, names.len()) };
        net.start(name, settings, vec![hourly("l")]);
    }
    net.run(3 * SECOND);
    net
}

/// Starts a node whose snapshot never arrives.
fn start_stuck(net: &mut Network, name: &'static str, ready_early: bool) {
    net.lost.push((name, MERGE));
    net.start(name, NodeSettings { ready_early, ..config(name, 3) }, vec![hourly("l")]);
    net.run(400 * MS);
    assert!(net.is_linked("a", name));
}

#[test]
fn nodes_join_without_a_moment_of_partition() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.spend("a", 10);
    net.run(SECOND);
    for name in ["d", "e"] {
        net.start(name, config(name, 3), vec![hourly("l")]);
    }
    for _ in 0..1_000 {
        net.run(MS);
        assert_eq!((net.status("a").freshness, net.remaining("a")), (Freshness::Synced, 90));
    }
    for name in ["a", "d", "e"] {
        assert_eq!((net.members(name), net.remaining(name)), ((5, 5), 90), "{name}");
    }
}

#[test]
fn a_node_counts_during_its_snapshot_only_if_it_serves() {
    for (ready_early, left) in [(false, 100), (true, 75)] {
        let mut net = Network::formed(&["a", "b", "c"]);
        start_stuck(&mut net, "d", ready_early);
        assert_eq!(net.remaining("a"), left);
        net.crash("d");
        net.run(5 * SECOND);
        assert_eq!(net.remaining("a"), left);
    }
}

/// Each of its links restarted `forget_after`, so the others kept 2/3 of the limit for good.
#[test]
fn a_member_that_crashes_whenever_it_joins_is_forgotten() {
    let mut net = forgetting_after_3_s(&["a", "b", "c"]);
    for round in 0..5 {
        net.crash("c");
        net.run(2_500 * MS);
        start_stuck(&mut net, "c", false);
        assert_eq!(net.remaining("a") == 100, round >= 1, "round {round}");
    }
}

#[test]
fn a_node_with_its_snapshot_counts_once_it_would_serve_without_its_peers() {
    for (lives_ns, members) in [(SECOND, 3), (3 * SECOND, 4)] {
        let mut net = Network::formed(&["a", "b", "c"]);
        net.lost.extend(["a", "b", "c", "d"].map(|name| (name, RESYNC_ACK)));
        net.start("d", config("d", 3), vec![hourly("l")]);
        net.run(lives_ns);
        assert_eq!(net.status("d").readiness == crate::Readiness::Ready, members == 4);
        net.crash("d");
        net.run(5 * SECOND);
        assert_eq!(net.status("a").members, members);
    }
}

/// The two ends forgot each other, and then said `synced` while a burst got its limit twice.
#[test]
fn the_ends_of_a_broken_link_are_never_synced_and_starve_no_key() {
    let mut net = forgetting_after_3_s(&["a", "b", "c", "d", "e"]);
    net.partition("a", "e");
    net.run(SECOND);
    for _ in 0..100 {
        net.run(100 * MS);
        assert_ne!(net.status("a").freshness, Freshness::Synced);
    }
    let states = |net: &Network| ["a", "b", "e"].map(|name| net.status(name).freshness);
    assert_eq!(states(&net), [Freshness::Stale, Freshness::Synced, Freshness::Stale]);
    assert_eq!((net.status("a").indirect, net.remaining("a")), (1, 100));
    net.spend("e", 10);
    net.run(3 * SECOND);
    assert_eq!(net.remaining("a"), 90, "the other members pass the usage on");
    net.reconnect();
    net.run(2 * SECOND);
    assert_eq!(states(&net), [Freshness::Synced; 3]);
}

/// `b` once counted `c` and `d` twice: as the unseen members of `a`, and as its own newcomers.
#[test]
fn starting_nodes_that_the_server_of_a_snapshot_has_not_met_count_once() {
    for expect in 1..=5 {
        let mut net = Network::new();
        net.dials = false;
        net.start("a", config("a", expect), vec![hourly("l")]);
        net.run(4 * SECOND);
        for name in ["b", "c", "d"] {
            net.start(name, config(name, 4), vec![hourly("l")]);
        }
        net.dial("b", "c");
        net.dial("b", "d");
        net.run(100 * MS);
        net.dial("b", "a");
        net.run(100 * MS);
        net.dials = true;
        net.run(2 * SECOND);
        for name in ["a", "b", "c", "d"] {
            assert_eq!(net.members(name), (4, expect.max(4)), "`a` expects {expect}: {name}");
        }
    }
}
