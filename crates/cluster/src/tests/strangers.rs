//! Strangers, and the nodes whose startup they block.

use super::network::{Network, address_of, config, hourly};
use crate::config::{MS, SECOND};
use crate::{Mismatch, NodeSettings, Readiness};

/// Longer than any node waits for a peer, and shorter than it waits for a stranger.
const LONG_NS: u64 = 6 * SECOND;

/// Nodes that start together, of which those in `wrong` have files of another authority.
fn started(names: &[&'static str], wrong: &[&'static str]) -> Network {
    let mut net = Network::new();
    net.authorities.extend(wrong.iter().map(|name| (*name, "other")));
    for name in names {
        start(&mut net, name, names.len());
    }
    net
}

fn start(net: &mut Network, name: &'static str, members: usize) {
    net.start(name, config(name, members), vec![hourly("l")]);
}

fn is_ready(net: &Network, name: &str) -> bool {
    net.status(name).readiness == Readiness::Ready
}

#[track_caller]
fn assert_ready(net: &Network, ready: &[&str], starting: &[&str]) {
    for name in ready {
        assert!(is_ready(net, name), "{name} is not ready");
    }
    for name in starting {
        assert!(!is_ready(net, name), "{name} is ready");
    }
}

#[test]
fn a_node_of_another_authority_stays_starting_beside_the_cluster() {
    let mut net = started(&["a", "b", "x"], &["x"]);
    net.run(3_500 * MS);
    assert_ready(&net, &["a", "b"], &["x"]);
    net.run(70 * SECOND);
    assert_ready(&net, &["a", "b"], &["x"]);
    let strangers = ["a", "b"].map(|name| (address_of(name), Mismatch::Authority));
    let now_ns = net.now_ns;
    assert_eq!(net.node("x").cluster.blocking_strangers(now_ns), strangers);
    assert_eq!(net.node("a").cluster.blocking_strangers(now_ns), []);
    // They have forgotten the third node, and use the whole limit.
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
}

#[test]
fn several_nodes_of_another_authority_stay_starting_together() {
    let mut net = started(&["a", "b", "c", "x", "y"], &["x", "y"]);
    net.run(70 * SECOND);
    assert_ready(&net, &["a", "b", "c"], &["x", "y"]);
    assert!(net.is_linked("x", "y"));
}

#[test]
fn two_clusters_may_have_one_list_of_peers() {
    let mut net = Network::new();
    for name in ["a", "b"] {
        start(&mut net, name, 4);
    }
    net.run(4 * SECOND);
    for name in ["x", "y"] {
        let other = NodeSettings { cluster: "other".into(), ..config(name, 4) };
        net.start(name, other, vec![hourly("l")]);
    }
    net.run(4 * SECOND);
    assert_ready(&net, &["a", "b", "x", "y"], &[]);
}

#[test]
fn a_stranger_keeps_no_node_from_starting_again() {
    let mut net = started(&["a", "b", "x"], &["x"]);
    net.run(5 * SECOND);
    net.spend_all("a", 30);
    net.run(SECOND);
    // `a` restarts first with a running peer, and then without one.
    net.crash("a");
    start(&mut net, "a", 3);
    net.run(SECOND);
    assert_ready(&net, &["a", "b"], &["x"]);
    assert_eq!(net.remaining("a"), net.remaining("b"));
    net.crash("b");
    net.crash("a");
    net.run(LONG_NS);
    assert_ready(&net, &[], &["x"]);
    start(&mut net, "a", 3);
    net.run(3_500 * MS);
    assert_ready(&net, &["a"], &["x"]);
    assert_eq!(net.members("a"), (1, 3));
    start(&mut net, "b", 3);
    net.run(LONG_NS);
    assert_ready(&net, &["a", "b"], &["x"]);
}

#[test]
fn of_two_strangers_the_one_that_was_there_first_goes_on() {
    for (first, second) in [("a", "x"), ("x", "a")] {
        let mut net = Network::new();
        net.authorities.insert("x", "other");
        start(&mut net, first, 2);
        net.run(4 * SECOND);
        assert_ready(&net, &[first], &[]);
        start(&mut net, second, 2);
        net.run(LONG_NS);
        assert_ready(&net, &[first], &[second]);
        net.crash(first);
        net.run(LONG_NS);
        start(&mut net, first, 2);
        net.run(LONG_NS);
        assert_ready(&net, &[first], &[second]);
    }
}

/// Neither node knows which is misconfigured, and the correct one must become ready.
#[test]
fn one_stranger_keeps_one_node_from_starting_for_half_a_minute() {
    let wrong = [
        config("x", 2),
        NodeSettings { cluster: "other".into(), ..config("x", 2) },
        NodeSettings { secret: [8; 16], ..config("x", 2) },
    ];
    for (at, config) in wrong.into_iter().enumerate() {
        let mut net = Network::new();
        if at == 0 {
            net.authorities.insert("x", "other");
        }
        net.start("x", config, vec![hourly("l")]);
        net.run(4 * SECOND);
        start(&mut net, "a", 2);
        net.run(29 * SECOND);
        assert_ready(&net, &["x"], &["a"]);
        net.run(4 * SECOND);
        assert_ready(&net, &["x", "a"], &[]);
    }
}

#[test]
fn strangers_that_are_switched_off_keep_a_node_from_starting_for_half_a_minute() {
    let mut net = started(&["a", "x", "y"], &["x", "y"]);
    net.run(60 * SECOND);
    assert_ready(&net, &["x", "y"], &["a"]);
    net.crash("x");
    net.run(60 * SECOND);
    assert_ready(&net, &["y"], &["a"]);
    net.crash("y");
    net.run(29 * SECOND);
    assert_ready(&net, &[], &["a"]);
    net.run(2 * SECOND);
    assert_ready(&net, &["a"], &[]);
}

#[test]
fn a_stranger_with_two_addresses_counts_once() {
    let mut net = Network::new();
    net.authorities.insert("x", "other");
    start(&mut net, "x", 4);
    net.run(4 * SECOND);
    for name in ["a", "b"] {
        start(&mut net, name, 4);
        let now_ns = net.now_ns;
        let cluster = &mut net.node(name).cluster;
        cluster.found_stranger(now_ns, address_of("x2"), Some("x"), Mismatch::Authority);
    }
    net.run(4 * SECOND);
    assert_ready(&net, &["a", "b", "x"], &[]);
}

/// It blocks no other node either, whichever started first.
#[test]
fn a_node_with_inconsistent_files_forms_no_cluster() {
    let mut net = Network::new();
    net.authorities.insert("x", "other");
    start(&mut net, "x", 2);
    net.node("x").cluster.mark_files_inconsistent();
    net.run(70 * SECOND);
    assert_ready(&net, &[], &["x"]);
    start(&mut net, "a", 2);
    net.run(LONG_NS);
    assert_ready(&net, &["a"], &["x"]);
    net.run(70 * SECOND);
    assert_ready(&net, &["a"], &["x"]);
    let now_ns = net.now_ns;
    assert!(net.node("x").cluster.is_blocked_by_own_files(now_ns));
    assert!(!net.node("a").cluster.is_blocked_by_own_files(now_ns));
}

/// Authorities may trust each other, and a link proves that the files are usable.
#[test]
fn a_node_with_inconsistent_files_starts_with_a_peer() {
    let mut net = started(&["a", "b"], &[]);
    for name in ["a", "b"] {
        net.node(name).cluster.mark_files_inconsistent();
    }
    net.run(2 * SECOND);
    assert_ready(&net, &["a", "b"], &[]);
}

#[test]
fn of_two_strangers_that_start_together_one_goes_on() {
    let mut net = started(&["a", "x"], &["x"]);
    net.run(LONG_NS);
    assert!(is_ready(&net, "a") != is_ready(&net, "x"));
}

#[test]
fn a_node_with_the_right_files_again_joins_when_it_restarts() {
    let mut net = started(&["a", "b", "x"], &["x"]);
    net.run(LONG_NS);
    net.authorities.clear();
    net.crash("x");
    start(&mut net, "x", 3);
    net.run(SECOND);
    assert_ready(&net, &["a", "b", "x"], &[]);
    assert_eq!(net.members("x"), (3, 3));
}

#[test]
fn an_address_that_is_dialled_no_more_keeps_no_node_from_starting() {
    let mut net = Network::new();
    net.authorities.insert("x", "other");
    start(&mut net, "x", 2);
    net.run(4 * SECOND);
    start(&mut net, "a", 2);
    net.run(LONG_NS);
    assert_ready(&net, &["x"], &["a"]);
    net.partition("a", "x");
    let now_ns = net.now_ns;
    net.node("a").cluster.retain_strangers(now_ns, |_| false);
    net.touch("a");
    net.run(2_500 * MS);
    assert_ready(&net, &["x"], &["a"]);
    net.run(SECOND);
    assert_ready(&net, &["x", "a"], &[]);
}

#[test]
fn strangers_do_not_block_a_ready_node() {
    let mut net = Network::formed(&["a", "b"]);
    net.authorities.insert("x", "other");
    start(&mut net, "x", 3);
    net.run(SECOND);
    net.crash("b");
    net.run(LONG_NS);
    assert_ready(&net, &["a"], &["x"]);
    assert_eq!(net.spend("a", 10), 10);
}

#[test]
fn ready_early_serves_its_partition_quota_despite_strangers() {
    let mut net = Network::formed(&["a", "b"]);
    net.authorities.insert("x", "other");
    net.start("x", NodeSettings { ready_early: true, ..config("x", 3) }, vec![hourly("l")]);
    net.run(LONG_NS);
    assert!(is_ready(&net, "x"));
    assert!((33..=34).contains(&net.spend("x", 100)));
}

/// These mismatches act like another authority, also when the first node restarts.
#[test]
fn another_cluster_or_secret_is_a_stranger_too() {
    let wrong = [
        (NodeSettings { cluster: "other".into(), ..config("x", 2) }, Mismatch::Cluster),
        (NodeSettings { secret: [8; 16], ..config("x", 2) }, Mismatch::Secret),
    ];
    for (config, mismatch) in wrong {
        let mut net = Network::new();
        start(&mut net, "a", 2);
        net.run(4 * SECOND);
        net.start("x", config, vec![hourly("l")]);
        run_dialing(&mut net, "x", "a");
        assert_ready(&net, &["a"], &["x"]);
        let now_ns = net.now_ns;
        assert_eq!(net.node("x").cluster.blocking_strangers(now_ns), [(address_of("a"), mismatch)]);
        net.crash("a");
        net.run(LONG_NS);
        start(&mut net, "a", 2);
        run_dialing(&mut net, "x", "a");
        assert_ready(&net, &["a"], &["x"]);
    }
}

/// Lets `from` dial `to` every second for ten seconds. The network itself dials each pair in only
/// one direction.
fn run_dialing(net: &mut Network, from: &'static str, to: &'static str) {
    for _ in 0..10 {
        net.dial(from, to);
        net.run(SECOND);
    }
}
