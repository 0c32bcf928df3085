//! Resets, and usage that arrives late.

use limiter::{Limit, Operation, OperationError, Quota, Rate, Request, ReserveOptions, Window};

use super::network::{Network, config};
use super::reservations::release;
use crate::config::{MS, SECOND};
use crate::{NodeSettings, PeerState, Readiness};

const HOUR: u64 = 3_600 * SECOND;
const ALL: [&str; 3] = ["a", "b", "c"];

/// Returns a quota of 100 units for each algorithm.
pub(super) fn quotas() -> [Quota; 5] {
    let (limit, burst, period_ns) = (100, 100, HOUR);
    let rate = Rate { count: 1, period_ns };
    [
        Quota::TokenBucket { rate, burst },
        Quota::LeakyBucket { rate, burst, queue: true },
        Quota::FixedWindow { limit, window: Window::Period(HOUR) },
        Quota::SlidingWindow { limit, period_ns },
        Quota::SlidingLog { limit, period_ns },
    ]
}

fn formed(quota: &Quota) -> Network {
    let mut net = Network::new();
    for name in ALL {
        net.start(name, config(name, 3), vec![Limit::new("l", quota.clone())]);
    }
    net.run(1_500 * MS);
    assert_eq!(ALL.map(|name| net.members(name)), [(3, 3); 3]);
    net
}

fn left(net: &Network) -> [u64; 3] {
    ALL.map(|name| net.remaining(name))
}

#[test]
fn a_reset_reaches_every_node_at_once() {
    for quota in quotas() {
        let mut net = formed(&quota);
        net.spend_all("b", 60);
        net.run(SECOND);
        assert_eq!((left(&net), net.reset("a", b"alice")), ([40; 3], 60), "{quota:?}");
        net.run(10 * MS);
        assert_eq!(left(&net), [100; 3], "{quota:?}");
        net.spend_all("c", 10);
        net.run(SECOND);
        assert_eq!(left(&net), [90; 3], "{quota:?}");
        net.run(60 * SECOND);
        assert_eq!(left(&net), [90; 3], "{quota:?}");
    }
}

/// The snapshot leaves out the full bucket, and the returning node kept its old level.
#[test]
fn a_forgotten_node_that_returns_does_not_undo_a_reset() {
    for quota in quotas() {
        let mut net = Network::new();
        for name in ALL {
            let config = NodeSettings { forget_after_ns: 2 * SECOND, ..config(name, 3) };
            net.start(name, config, vec![Limit::new("l", quota.clone())]);
        }
        net.run(1_500 * MS);
        net.spend_all("b", 60);
        net.run(10 * SECOND);
        net.node("c").paused = true;
        net.run(4 * SECOND);
        assert_eq!((net.members("a"), net.reset("a", b"alice")), ((2, 2), 60), "{quota:?}");
        net.node("c").paused = false;
        net.run(10 * SECOND);
        assert_eq!((net.members("a"), left(&net)), ((3, 3), [100; 3]), "{quota:?}");
    }
}

/// The usage of `b` reaches `c` after the reset that cancels it.
#[test]
fn late_usage_does_not_undo_a_reset() {
    for quota in quotas() {
        let mut net = formed(&quota);
        net.partition("b", "c");
        net.spend_all("b", 30);
        net.run(20 * MS);
        assert_eq!(left(&net), [70, 70, 100], "{quota:?}");
        assert_eq!(net.reset("a", b"alice"), 30);
        net.run(20 * MS);
        assert_eq!(left(&net), [100; 3], "{quota:?}");
        net.reconnect();
        net.run(SECOND);
        assert_eq!(left(&net), [100; 3], "{quota:?}");
        assert_eq!(net.counts("c").splits, 0, "{quota:?}: the delay caused no partition");
    }
}

/// `c` follows the batches of `a` again, but `a` does not count it as reachable yet.
#[test]
fn late_usage_does_not_undo_a_reset_on_a_node_that_is_returning() {
    const RESYNC_ACK: u8 = 0x87;
    for quota in quotas() {
        let mut net = formed(&quota);
        net.partition("a", "c");
        net.partition("b", "c");
        net.run(2 * SECOND);
        net.reconnect();
        net.partition("b", "c");
        net.lost.push(("a", RESYNC_ACK));
        while !net.is_linked("a", "c") {
            net.run(MS);
        }
        net.run(50 * MS);
        net.spend_all("b", 30);
        net.run(20 * MS);
        net.reconnect();
        net.partition("a", "b");
        assert_eq!((net.state("a", "c"), net.reset("a", b"alice")), (PeerState::Linked, 30));
        // `c` gets the reset, and then merges the usage from `b`, which lacks the reset.
        net.run(250 * MS);
        net.reconnect();
        // Only a new link repeats the lost frame.
        net.lost.clear();
        net.sever("a", "c");
        net.run(10 * SECOND);
        assert_eq!(left(&net), [100; 3], "{quota:?}");
    }
}

/// Usage of `b` that had not reached `a` before the reset counts on all nodes.
#[test]
fn a_reset_does_not_cancel_usage_that_its_node_lacked() {
    for quota in quotas() {
        let mut net = formed(&quota);
        net.spend_all("b", 20);
        net.run(SECOND);
        net.partition("a", "b");
        net.spend_all("b", 7);
        net.run(210 * MS);
        assert_eq!(left(&net), [80, 73, 73], "{quota:?}");
        assert_eq!(net.reset("a", b"alice"), 20);
        net.run(20 * MS);
        assert_eq!(left(&net), [100, 73, 93], "{quota:?}");
        net.reconnect();
        net.run(SECOND);
        assert_eq!(left(&net), [93; 3], "{quota:?}");
    }
}

/// The credit at `c` must not absorb usage that follows the reset.
#[test]
fn a_credit_absorbs_only_late_usage() {
    for quota in quotas() {
        let mut net = formed(&quota);
        net.partition("b", "c");
        net.spend_all("b", 30);
        net.run(20 * MS);
        net.reset("a", b"alice");
        net.run(20 * MS);
        // This usage follows the reset: at `c`, and in a later batch of `b`.
        net.spend_all("c", 5);
        net.spend_all("b", 4);
        net.run(20 * MS);
        net.reconnect();
        net.run(SECOND);
        assert_eq!(left(&net), [91; 3], "{quota:?}");
    }
}

/// When `c` returns, it receives both the reset and the usage that the reset cancels.
#[test]
fn a_partitioned_node_gets_the_reset_when_it_returns() {
    for quota in quotas() {
        for is_whole in [true, false] {
            let mut net = formed(&quota);
            net.spend_all("a", 10);
            net.run(SECOND);
            net.partition("a", "c");
            net.partition("b", "c");
            if is_whole {
                net.run(100 * MS);
            } else {
                net.run(2 * SECOND);
                assert_eq!(net.state("a", "c"), PeerState::Missing);
            }
            net.spend_all("b", 20);
            let by_c = net.spend("c", 3) as u64;
            net.run(SECOND);
            assert_eq!(net.reset("a", b"alice"), 30, "{quota:?}");
            net.run(SECOND);
            net.reconnect();
            net.run(5 * SECOND);
            assert_eq!(ALL.map(|name| net.members(name)), [(3, 3); 3]);
            assert_eq!(left(&net), [100 - by_c; 3], "{quota:?}, whole: {is_whole}");
            net.run(30 * SECOND);
            assert_eq!(left(&net), [100 - by_c; 3], "{quota:?}, whole: {is_whole}");
        }
    }
}

/// Only `a` and `c` are partitioned. For half a minute, `b` has the reset and `c` lacks it.
#[test]
fn a_node_that_lacks_the_reset_does_not_undo_it_on_another() {
    for quota in quotas() {
        let mut net = formed(&quota);
        net.spend_all("b", 40);
        net.run(SECOND);
        net.partition("a", "c");
        net.run(2 * SECOND);
        assert_eq!(net.reset("a", b"alice"), 40, "{quota:?}");
        net.run(30 * SECOND);
        assert_eq!(net.remaining("b"), 100, "{quota:?}");
        net.reconnect();
        net.run(5 * SECOND);
        assert_eq!(left(&net), [100; 3], "{quota:?}");
    }
}

/// A node loads a snapshot that has the reset but lacks the cancelled usage, which arrives later.
#[test]
fn a_reset_reaches_a_newcomer_that_lacks_the_usage_which_it_cancels() {
    const NAMES: [&str; 4] = ["a", "b", "c", "d"];
    for quota in quotas() {
        let mut net = Network::new();
        let start = |net: &mut Network, name| {
            net.start(name, config(name, 4), vec![Limit::new("l", quota.clone())]);
        };
        NAMES.into_iter().for_each(|name| start(&mut net, name));
        net.run(1_500 * MS);
        net.crash("d");
        net.partition("b", "c");
        net.run(SECOND);
        net.spend_all("b", 10);
        net.run(SECOND);
        assert_eq!((net.remaining("a"), net.reset("a", b"alice")), (65, 10), "{quota:?}");
        net.run(SECOND);
        net.partition("a", "d");
        net.partition("b", "d");
        start(&mut net, "d");
        net.run(3 * SECOND);
        assert_eq!(net.status("d").readiness, Readiness::Ready);
        net.reconnect();
        net.run(10 * SECOND);
        assert_eq!(NAMES.map(|name| net.members(name)), [(4, 4); 4], "{quota:?}");
        assert_eq!(NAMES.map(|name| net.remaining(name)), [100; 4], "{quota:?}");
    }
}

#[test]
fn a_starting_node_refuses_a_reset() {
    let mut net = Network::of(&ALL);
    let request = Request::check(b"", b"alice");
    let reset = Operation::Reset { request, limit: None };
    assert_eq!(net.operate("a", &reset), Err(OperationError::Starting));
    net.run(1_500 * MS);
    assert_eq!(net.operate("a", &reset).map(|operated| operated.units), Ok(0));
    let request = Request::check(b"", b"alice");
    let other = Operation::Reset { request, limit: Some("other") };
    assert_eq!(net.operate("a", &other), Err(OperationError::NoLimit));
}

/// A keeper that has restarted meanwhile learns of the reset with the record.
#[test]
fn a_release_after_a_reset_at_another_member_cancels_no_later_usage() {
    for quota in quotas() {
        for is_restarted in [false, true] {
            let mut net = formed(&quota);
            let (now_ns, requests) = (net.now_ns, [Request::check(b"", b"alice").with_cost(20)]);
            let reserved =
                net.node("a").limiter.reserve(now_ns, &requests, &ReserveOptions::default());
            let id = reserved.unwrap().reservation.unwrap().id;
            net.run(SECOND);
            assert_eq!(net.reset("b", b"alice"), 20);
            net.run(10 * MS);
            if is_restarted {
                net.crash("a");
                net.start("a", config("a", 3), vec![Limit::new("l", quota.clone())]);
                net.run(5 * SECOND);
            }
            net.spend_all("c", 30);
            net.run(SECOND);
            release(&mut net, "c", id);
            net.run(SECOND);
            assert_eq!(net.node("a").limiter.reservation_counts().open, 0);
            assert_eq!(left(&net), [70; 3], "{quota:?}");
        }
    }
}
