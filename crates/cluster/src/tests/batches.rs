//! Batches, acknowledgements, deferred checks, and nodes with different configurations.

use limiter::{Limit, Quota, Rate};

use super::network::{Network, bucket, config, hourly};
use crate::NodeSettings;
use crate::config::{MS, SECOND};

#[test]
fn usage_reaches_all_nodes_within_a_sync_interval() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.spend_all("a", 40);
    net.run(250 * MS);
    assert_eq!(["a", "b", "c"].map(|name| net.remaining(name)), [60; 3]);
    net.run(SECOND);
    assert_eq!(net.status("a").log_batches, 0);
    assert_eq!(net.peer("a", "b").lag_ms, 0);
    let rtt_us = net.peer("a", "b").rtt_us.unwrap();
    assert!((2_000..4_000).contains(&rtt_us), "{rtt_us}");
    assert_eq!(net.counts("b").duplicates, 0);
}

#[test]
fn an_early_flush_precedes_the_sync_round() {
    let mut net = Network::formed(&["a", "b"]);
    let spent = net.spend("a", 30);
    assert!(spent >= 10, "{spent}");
    // The flush coalesces for 0.5 ms and travels for 1 ms.
    net.run(3 * MS);
    assert_eq!(net.remaining("b"), 100 - spent as u64);
}

#[test]
fn a_deferred_check_is_retried_after_the_acknowledgement() {
    let mut net = Network::formed(&["a", "b", "c"]);
    net.check_deferring("a", 60);
    let at_once = net.node("a").decided.len();
    assert!(at_once < 60, "some are deferred");
    net.run(5 * MS);
    let decided = net.node("a").decided.clone();
    assert!(decided.len() > at_once && decided.iter().all(|allowed| *allowed), "{decided:?}");
    assert_eq!(net.status("a").deferred, 60 - decided.len());
}

/// PE-06
#[test]
fn one_key_on_all_nodes_at_once_stays_within_its_limit() {
    let mut net = Network::formed(&["a", "b", "c"]);
    let mut spent = 0;
    for _ in 0..400 {
        for name in ["a", "b", "c"] {
            spent += net.spend(name, 3);
        }
        net.run(5 * MS);
    }
    assert!((99..=100).contains(&spent), "{spent}");
    net.run(SECOND);
    assert_eq!(["a", "b", "c"].map(|name| net.remaining(name)), [0; 3]);
}

#[test]
fn a_lone_member_acknowledges_itself() {
    let mut net = Network::formed(&["a"]);
    assert_eq!(net.spend("a", 120), 100);
    net.run(SECOND);
    let status = net.status("a");
    assert_eq!((status.log_batches, status.members, status.isolated), (0, 1, false));
}

#[test]
fn nodes_with_different_configurations_share_usage() {
    let mut net = Network::new();
    // The nodes have one limit in common, at different slots and with different parameters.
    net.start("a", config("a", 2), vec![hourly("only-a"), bucket("l", 100, 100)]);
    net.start("b", config("b", 2), vec![bucket("l", 200, 50), hourly("only-b")]);
    net.run(SECOND);
    assert_eq!(net.members("a"), (2, 2));
    let (a, b) = (net.peer("a", "b"), net.peer("b", "a"));
    assert_eq!(
        (a.differing_limits, b.differing_limits),
        (vec!["l".to_owned()], vec!["l".to_owned()])
    );
    assert_eq!((a.unknown_there, a.unknown_here), (vec!["only-a".to_owned()], 1));
    assert_eq!((b.unknown_there, b.unknown_here), (vec!["only-b".to_owned()], 1));
    net.spend_all("a", 20);
    net.run(SECOND);
    // The burst is 200 on `b`. On `a` it is 100, and both limits have 80 left.
    assert_eq!([net.remaining("a"), net.remaining("b")], [80, 180]);
    assert!(net.counts("b").unknown_limits > 0);
}

#[test]
fn early_flushes_and_forced_ones_keep_within_their_budget() {
    let mut net = Network::formed(&["a", "b", "c"]);
    for name in ["a", "b", "c"] {
        assert!(net.counts(name).batches_sent < 10);
    }
    let before = net.counts("a").batches_sent;
    for _ in 0..200 {
        for name in ["a", "b", "c"] {
            let key = [u8::try_from(net.now_ns / MS % 50).unwrap()];
            net.spend_key(name, &key, 2);
        }
        net.run(5 * MS);
    }
    let sent = net.counts("a").batches_sent - before;
    assert!((5..=230).contains(&sent), "{sent} in a second");
    let forced = net.counts("a").forced;
    assert!(forced < sent, "{forced} of {sent}");
}

/// Sync rounds at the pace of the budget must leave it to the forced flushes.
#[test]
fn the_shortest_sync_interval_withholds_no_acknowledgement_for_long() {
    let (mut net, names) = (Network::new(), ["a", "b", "c"]);
    let rate = Rate { count: 1_000, period_ns: SECOND };
    let limit = Limit::new("l", Quota::TokenBucket { rate, burst: 100 });
    for name in names {
        let config = NodeSettings { sync_interval_ns: 10 * MS, ..config(name, 3) };
        net.start(name, config, vec![limit.clone()]);
    }
    net.run(1_500 * MS);
    for step in 0..2_000_u32 {
        for name in names {
            net.spend(name, 3);
            // Every sync round has a new key to publish.
            net.spend_key(name, &step.to_le_bytes(), 1);
        }
        net.run(MS);
        let lag_ms = net.peer("a", "b").lag_ms;
        assert!(lag_ms <= 20, "{lag_ms} ms");
    }
    assert!(net.counts("b").forced > 0);
    assert_eq!(net.members("a"), (3, 3));
}
