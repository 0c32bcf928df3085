//! Failure detection, partitions and resyncs.

use limiter::{Freshness, Limit, Reason, Request};

use super::network::{Network, config, hourly};
use crate::config::{MS, SECOND};
use crate::{Cause, ClusterEvent, PeerState};

const RESYNC_ACK: u8 = 0x87;

fn last_loss(net: &mut Network, name: &str) -> (Vec<String>, Cause) {
    let losses = net.node(name).events.iter().rev().find_map(|event| match event {
        ClusterEvent::Lost { peers, cause, .. } => Some((peers.clone(), *cause)),
        _ => None,
    });
    losses.unwrap()
}

#[test]
fn a_silent_peer_is_lost_after_half_a_second() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(400 * MS);
    assert_eq!(net.members("a"), (3, 3));
    net.run(250 * MS);
    assert_eq!(["a", "b", "c"].map(|name| net.members(name)), [(2, 3), (2, 3), (1, 3)]);
    assert_eq!(net.state("a", "c"), PeerState::Missing);
    assert_eq!(last_loss(&mut net, "a"), (vec!["c".to_owned()], Cause::Silent));
    // Two fell silent at once, and were lost in one step.
    let (both, _) = last_loss(&mut net, "c");
    assert_eq!(both, ["a", "b"]);
    assert_eq!(net.counts("c").splits, 1);
    assert_eq!((net.status("a").isolated, net.status("c").isolated), (false, true));
    assert_eq!(net.status("a").freshness, Freshness::Split);
}

#[test]
fn an_unacknowledged_batch_is_a_loss_although_pings_come() {
    let mut net = Network::formed(&["a", "b"]);
    // `a` hears pings of `b`, but no acknowledgement.
    net.lost.push(("a", 0x8d));
    net.spend("a", 1);
    net.run(1_500 * MS);
    assert_eq!(net.counts("a").peers_lost, 0);
    net.run(400 * MS);
    assert!(net.counts("a").peers_lost >= 1);
    assert_eq!(last_loss(&mut net, "a").1, Cause::Unacknowledged);
}

#[test]
fn a_closed_connection_is_a_loss_at_once() {
    let mut net = Network::formed(&["a", "b"]);
    net.sever("a", "b");
    assert_eq!(net.members("a"), (1, 2));
    net.run(SECOND);
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
}

#[test]
fn usage_in_a_partition_reaches_all_nodes_within_a_second_of_its_end() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.spend_all("a", 40);
    net.run(300 * MS);
    for _ in 0..3 {
        net.partition("a", "c");
        net.partition("b", "c");
        net.run(1_500 * MS);
        let spent = [net.spend("a", 1), net.spend("b", 1), net.spend("c", 1)];
        assert_eq!(spent, [1; 3]);
        net.run(500 * MS);
        net.reconnect();
        net.run(SECOND);
    }
    assert_eq!(["a", "b", "c"].map(|name| net.members(name)), [(3, 3); 3]);
    assert_eq!(["a", "b", "c"].map(|name| net.remaining(name)), [51; 3]);
    assert!(net.counts("c").entries_received >= 3);
}

#[test]
fn partition_quotas_sum_to_the_limit() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(SECOND);
    let mut spent = 0;
    for _ in 0..100 {
        spent += ["a", "b", "c"].map(|name| net.spend(name, 5)).iter().sum::<usize>();
        net.run(10 * MS);
    }
    assert!((99..=100).contains(&spent), "{spent}");
    net.reconnect();
    net.run(SECOND);
    assert_eq!(["a", "b", "c"].map(|name| net.remaining(name)), [0; 3]);
}

#[test]
fn a_backlog_whose_acknowledgement_was_lost_counts_once() {
    let mut net = Network::formed(&["a", "b"]);
    net.partition("a", "b");
    net.run(SECOND);
    assert_eq!(net.spend("a", 7), 7);
    net.run(300 * MS);
    net.reconnect();
    net.lost.push(("a", RESYNC_ACK));
    // The peer links, never becomes reachable, is lost, and links again.
    net.run(14 * SECOND);
    assert_eq!(net.members("a"), (1, 2));
    assert_eq!(last_loss(&mut net, "a").1, Cause::Uncounted);
    net.lost.clear();
    net.run(14 * SECOND);
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
    assert_eq!([net.remaining("a"), net.remaining("b")], [93; 2]);
}

#[test]
fn a_batch_whose_acknowledgement_was_lost_counts_once() {
    let mut net = Network::formed(&["a", "b"]);
    net.lost.push(("a", 0x8d));
    assert_eq!(net.spend("a", 9), 9);
    net.run(250 * MS);
    assert_eq!(net.remaining("b"), 91);
    net.lost.clear();
    net.partition("a", "b");
    net.run(SECOND);
    net.reconnect();
    net.run(SECOND);
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
    assert_eq!([net.remaining("a"), net.remaining("b")], [91; 2]);
}

#[test]
fn a_stalled_node_keeps_to_its_own_part_until_it_knows_its_group() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.node("c").paused = true;
    net.run(2 * SECOND);
    assert_eq!((net.members("a"), net.members("b")), ((2, 3), (2, 3)));
    assert_eq!(net.members("c"), (3, 3), "it knows nothing yet");
    net.touch("c");
    assert!((33..=34).contains(&net.remaining("c")));
    net.node("c").paused = false;
    net.run(SECOND);
    assert_eq!(["a", "b", "c"].map(|name| net.members(name)), [(3, 3); 3]);
    assert_eq!(net.remaining("c"), 100);
}

/// The usage in flight must count too, or each round would free a third of the rest.
#[test]
fn a_node_that_listens_in_vain_spends_its_part_only_once() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.partition("a", "c");
    net.partition("b", "c");
    net.node("c").paused = true;
    net.run(2 * SECOND);
    net.node("c").paused = false;
    let mut passed = 0;
    for _ in 0..10 {
        net.run(100 * MS);
        passed += net.spend("c", 100);
    }
    assert!((33..=34).contains(&passed), "{passed}");
}

#[test]
fn members_that_stall_together_keep_each_other() {
    let names = ["a", "b", "c"];
    let mut net = Network::formed(&names);
    net.spend_all("a", 5);
    for is_paused in [true, false] {
        names.into_iter().for_each(|name| net.node(name).paused = is_paused);
        net.run(3 * SECOND);
    }
    for name in names {
        assert_eq!((net.counts(name).peers_lost, net.remaining(name)), (0, 95), "{name}");
    }
}

#[test]
fn a_node_that_keeps_stalling_still_notices_a_cut() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.partition("a", "c");
    net.partition("b", "c");
    for _ in 0..2 {
        net.node("c").paused = true;
        net.run(SECOND);
        net.node("c").paused = false;
        net.touch("c");
        net.run(10 * MS);
    }
    assert_eq!(net.members("c"), (1, 3));
    assert_eq!(last_loss(&mut net, "c").1, Cause::Stalled);
}

/// PE-15
#[test]
fn a_flapping_peer_is_unreachable_until_its_link_is_stable() {
    let mut net = Network::formed(&["a", "b"]);
    net.dials = false;
    for _ in 0..4 {
        net.sever("a", "b");
        net.dial("a", "b");
        net.run(300 * MS);
    }
    net.run(2 * SECOND);
    assert_eq!(net.state("a", "b"), PeerState::Linked);
    assert!(net.peer("a", "b").flapping);
    net.run(8 * SECOND);
    assert_eq!((net.members("a"), net.members("b")), ((2, 2), (2, 2)));
    assert!(!net.peer("a", "b").flapping);
}

#[test]
fn returning_peers_become_reachable_together() {
    let mut net = Network::formed(&["a", "b", "c", "d"]);
    for name in ["b", "c", "d"] {
        net.partition("a", name);
    }
    net.run(SECOND);
    assert_eq!(net.members("a"), (1, 4));
    net.reconnect();
    net.run(SECOND);
    assert_eq!(net.members("a"), (4, 4));
    let counted = net.node("a").events.iter().rev().find_map(|event| match event {
        ClusterEvent::Counted { peers, .. } => Some(peers.clone()),
        _ => None,
    });
    assert_eq!(counted.unwrap(), ["b", "c", "d"]);
}

#[test]
fn a_broken_link_separates_only_its_two_nodes() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.partition("b", "c");
    net.run(SECOND);
    assert_eq!(["a", "b", "c"].map(|name| net.members(name)), [(3, 3), (2, 3), (2, 3)]);
    net.spend_all("b", 5);
    net.run(SECOND);
    net.reconnect();
    net.run(SECOND);
    assert_eq!(["a", "b", "c"].map(|name| net.remaining(name)), [95; 3]);
}

#[test]
fn two_nodes_that_formed_apart_exchange_all_usage() {
    let mut net = Network::new();
    net.partition("a", "b");
    for name in ["a", "b"] {
        net.start(name, config(name, 2), vec![hourly("l")]);
    }
    net.run(4 * SECOND);
    assert_eq!([net.spend("a", 10), net.spend("b", 15)], [10, 15]);
    net.run(300 * MS);
    net.reconnect();
    net.run(SECOND);
    assert_eq!([net.members("a"), net.members("b")], [(2, 2); 2]);
    assert_eq!([net.remaining("a"), net.remaining("b")], [75; 2]);
}

/// A customer who had used nothing was denied with the reason `limit`.
#[test]
fn only_a_key_that_has_used_the_whole_limit_is_denied_for_the_limit() {
    for quota in super::resets::quotas() {
        let mut net = Network::new();
        for name in ["a", "b", "c"] {
            net.start(name, config(name, 3), vec![Limit::new("l", quota.clone())]);
        }
        net.run(2 * SECOND);
        net.spend_all("a", 70);
        net.run(SECOND);
        net.crash("c");
        net.run(2 * SECOND);
        let (now_ns, limiter) = (net.now_ns, &net.node("a").limiter);
        let reason = |cost| {
            let request = Request::check(b"", b"alice").with_cost(cost);
            limiter.decide(now_ns, &request).unwrap().verdict.reason
        };
        assert_eq!([30, 31].map(reason), [Reason::Share, Reason::Limit], "{quota:?}");
    }
}
