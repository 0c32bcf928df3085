//! One cluster over regions that are 150 ms apart, and the failure timeout.

use super::network::{Network, bucket, config};
use crate::config::{MS, SECOND};
use crate::{ClusterEvent, DEFAULT_FAILURE_TIMEOUT_NS, NodeSettings, Readiness};

/// A name begins with its region.
const SIX: [&str; 6] = ["a1", "a2", "b1", "b2", "c1", "c2"];
const BURST: u64 = 100_000;
const LONG_TIMEOUT_NS: u64 = 1_500 * MS;

fn start(net: &mut Network, name: &'static str, expect: usize, failure_timeout_ns: u64) {
    let region = name[..1].to_owned();
    let config = NodeSettings { region, failure_timeout_ns, ..config(name, expect) };
    net.start(name, config, vec![bucket("l", BURST, 1)]);
}

fn formed(names: &[&'static str], failure_timeout_ns: impl Fn(&str) -> u64) -> Network {
    let mut net = Network::new();
    for name in names {
        start(&mut net, name, names.len(), failure_timeout_ns(name));
    }
    net.run(3 * SECOND);
    for name in names {
        assert_eq!(net.members(name), (names.len(), names.len()), "{name}");
    }
    net
}

/// Uses the key on every node for `seconds`, and returns the admitted units.
fn load(net: &mut Network, seconds: u64) -> u64 {
    let names: Vec<_> = net.nodes.keys().copied().collect();
    let mut spent = 0;
    for _ in 0..seconds * 10 {
        spent += names.iter().map(|name| net.spend(name, 1) as u64).sum::<u64>();
        net.run(100 * MS);
    }
    spent
}

fn snapshot_servers(net: &mut Network, name: &str) -> Vec<String> {
    let from = |event: &ClusterEvent| match event {
        ClusterEvent::Joined { from, .. } => Some(from.clone()),
        _ => None,
    };
    net.node(name).events.iter().filter_map(from).collect()
}

fn restart(net: &mut Network, name: &'static str) {
    net.crash(name);
    net.run(SECOND);
    let expect = net.nodes.len() + 1;
    start(net, name, expect, DEFAULT_FAILURE_TIMEOUT_NS);
}

#[test]
fn a_longer_failure_timeout_survives_packet_loss() {
    let peers_lost = |failure_timeout_ns| {
        let mut net = formed(&SIX, |_| failure_timeout_ns);
        net.far.loss_percent = 1;
        load(&mut net, 120);
        SIX.iter().map(|name| net.counts(name).peers_lost).sum::<u64>()
    };
    assert!(peers_lost(DEFAULT_FAILURE_TIMEOUT_NS) > 0);
    assert_eq!(peers_lost(LONG_TIMEOUT_NS), 0);
}

#[test]
fn a_silent_peer_is_lost_after_the_failure_timeout() {
    let mut net = formed(&["a1", "b1"], |_| LONG_TIMEOUT_NS);
    net.partition("a1", "b1");
    net.run(LONG_TIMEOUT_NS - 150 * MS);
    assert_eq!(net.members("a1"), (2, 2));
    net.run(200 * MS);
    assert_eq!(net.members("a1"), (1, 2));
}

#[test]
fn a_pause_within_the_failure_timeout_loses_no_peer() {
    let mut net = formed(&["a1", "b1"], |_| LONG_TIMEOUT_NS);
    net.node("b1").paused = true;
    net.run(SECOND);
    net.node("b1").paused = false;
    net.run(SECOND);
    assert_eq!(["a1", "b1"].map(|name| net.counts(name).peers_lost), [0, 0]);
}

#[test]
fn peers_with_different_failure_timeouts_count_all_usage_once() {
    // In the short partition, only the nodes with the default give up.
    for cut_s in [1, 5] {
        let timeout_ns = |name: &str| if name.ends_with('1') { 3 * SECOND } else { 500 * MS };
        let mut net = formed(&SIX, timeout_ns);
        let mut spent = load(&mut net, 1);
        for (inside, outside) in SIX[..2].iter().flat_map(|a| SIX[2..].iter().map(move |b| (a, b)))
        {
            net.partition(inside, outside);
        }
        spent += load(&mut net, cut_s);
        assert_eq!(net.members("a2"), (2, 6));
        net.reconnect();
        spent += load(&mut net, 2);
        net.run(20 * SECOND);
        for name in SIX {
            assert_eq!((net.members(name), net.remaining(name)), ((6, 6), BURST - spent), "{name}");
        }
    }
}

#[test]
fn a_joining_node_takes_its_snapshot_from_its_own_region() {
    let mut net = formed(&SIX, |_| DEFAULT_FAILURE_TIMEOUT_NS);
    let spent = load(&mut net, 1);
    net.run(SECOND);
    for (name, neighbour) in [("c2", "c1"), ("b1", "b2"), ("a2", "a1")] {
        restart(&mut net, name);
        net.run(2 * SECOND);
        assert_eq!(snapshot_servers(&mut net, name), [neighbour]);
        assert_eq!((net.members(name), net.remaining(name)), ((6, 6), BURST - spent));
    }
}

#[test]
fn another_region_serves_the_snapshot_if_the_own_does_not() {
    let mut net = formed(&["a1", "b1", "b2"], |_| DEFAULT_FAILURE_TIMEOUT_NS);
    net.partition("b1", "b2");
    restart(&mut net, "b2");
    net.run(2 * SECOND);
    assert_eq!(snapshot_servers(&mut net, "b2"), ["a1"]);
}

#[test]
fn a_node_without_a_neighbour_loads_one_distant_snapshot() {
    let mut net = formed(&["a1", "b1", "c1"], |_| DEFAULT_FAILURE_TIMEOUT_NS);
    restart(&mut net, "c1");
    net.run(10 * SECOND);
    assert_eq!((net.status("c1").readiness, net.members("c1")), (Readiness::Ready, (3, 3)));
    assert_eq!(snapshot_servers(&mut net, "c1").len(), 1);
}
