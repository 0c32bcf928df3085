//! Tests that reach the bounds of queues, logs and frames.

use limiter::internals::MEMBERS_MAX;
use wire::peer::RefusalReason;

use super::network::{Network, config, hourly};
use crate::config::{MS, SECOND};
use crate::{Cause, ClusterEvent, DEFERRED_CHECKS_MAX, Readiness};

#[test]
fn deferred_checks_above_the_bound_are_refused() {
    let mut net = Network::formed(&["a", "b", "c"]);
    let now_ns = net.now_ns;
    let node = net.node("a");
    for key in 0..=DEFERRED_CHECKS_MAX {
        let key = key.to_string();
        let request = limiter::Request::check(b"", key.as_bytes()).with_cost(60);
        node.submit(now_ns, &request, u64::MAX);
    }
    assert_eq!(node.decided, [false]);
    assert_eq!(net.status("a").deferred, DEFERRED_CHECKS_MAX);
    assert_eq!(net.counts("a").deferrals_refused, 1);
    net.run(50 * MS);
    assert!(net.status("a").deferred < DEFERRED_CHECKS_MAX);
}

#[test]
fn the_slowest_peer_is_lost_when_the_log_is_full() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.node("a").cluster.bound_log(1_000);
    net.partition("a", "c");
    let mut lost = None;
    for key in 0..40u8 {
        // Enough for an early flush each.
        net.spend_key("a", &[key], 40);
        net.run(10 * MS);
        lost = net.node("a").events.iter().find_map(|event| match event {
            ClusterEvent::Lost { peers, cause, .. } => Some((peers.clone(), *cause)),
            _ => None,
        });
        if lost.is_some() {
            break;
        }
    }
    assert_eq!(lost, Some((vec!["c".to_owned()], Cause::Slow)));
    assert_eq!(net.counts("a").log_overflows, 1);
    assert_eq!(net.members("a"), (2, 3));
}

#[test]
fn a_full_cluster_refuses_a_new_member() {
    let mut net = Network::new();
    net.dials = false;
    net.start("a", config("a", MEMBERS_MAX), vec![hourly("l")]);
    net.node("a").cluster.fill_table();
    net.start("b", config("b", 2), vec![hourly("l")]);
    net.dial("b", "a");
    net.run(5 * MS);
    assert_eq!(net.node("b").refusals, [RefusalReason::TooManyMembers]);
}

/// Three such hosts once formed a second cluster, which gave every key a second limit.
#[test]
fn hosts_beside_a_full_cluster_form_none_of_their_own() {
    let newcomers = ["b", "c", "d"];
    let mut net = Network::new();
    net.start("a", config("a", MEMBERS_MAX), vec![hourly("l")]);
    net.node("a").cluster.fill_table();
    for name in newcomers {
        net.start(name, config(name, newcomers.len()), vec![hourly("l")]);
        net.node(name).cluster.set_silent_seeds(true);
    }
    net.run(SECOND);
    newcomers.iter().for_each(|name| net.node(name).cluster.set_silent_seeds(false));
    net.run(10 * SECOND);
    for name in newcomers {
        assert_eq!(net.status(name).readiness, Readiness::Starting);
        assert!(net.nodes[name].cluster.is_turned_away(net.now_ns));
    }

    net.crash("a");
    net.run(4 * SECOND);
    for name in newcomers {
        assert_eq!(net.status(name).readiness, Readiness::Ready);
    }
}

#[test]
fn starting_hosts_that_refuse_each_other_as_full_still_start() {
    let mut net = Network::new();
    for name in ["a", "b"] {
        net.start(name, config(name, MEMBERS_MAX), vec![hourly("l")]);
        net.node(name).cluster.fill_table();
    }
    net.start("peer-1", config("peer-1", MEMBERS_MAX), vec![hourly("l")]);
    net.run(5 * SECOND);
    assert!(net.node("a").refusals.contains(&RefusalReason::TooManyMembers));
    assert_eq!(net.status("a").readiness, Readiness::Ready);
    assert_eq!(net.status("b").readiness, Readiness::Ready);
}

#[test]
fn many_deltas_go_in_several_batches() {
    let mut net = Network::formed(&["a", "b"]);
    for key in 0..150_000u32 {
        assert_eq!(net.spend_key("a", &key.to_le_bytes(), 1), 1);
    }
    let before = net.counts("a").batches_sent;
    net.run(SECOND);
    assert!(net.counts("a").batches_sent - before >= 2);
    for key in (0..150_000u32).step_by(101) {
        assert_eq!(net.remaining_key("b", &key.to_le_bytes()), 99);
    }
    assert_eq!((net.status("a").log_batches, net.members("a")), (0, (2, 2)));
}

#[test]
fn a_merge_of_many_keys_sends_each_row_once() {
    let mut net = Network::formed(&["a", "b"]);
    net.partition("a", "b");
    net.run(SECOND);
    for key in 0..150_000u32 {
        assert_eq!(net.spend_key("a", &key.to_le_bytes(), 1), 1);
    }
    net.run(300 * MS);
    let before = net.counts("a").entries_sent;
    net.reconnect();
    net.run(SECOND);
    assert_eq!(net.counts("a").entries_sent - before, 150_000);
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
    for key in (0..150_000u32).step_by(101) {
        assert_eq!(net.remaining_key("b", &key.to_le_bytes()), 99);
    }
}
