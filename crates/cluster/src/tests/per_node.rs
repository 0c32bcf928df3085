//! A limit per node stays on its member, whatever the cluster goes through.

use std::slice::from_ref;

use limiter::internals::SaveScope;
use limiter::{Limit, Plan, Quota, Request, Unmatched};

use super::network::{Network, config, hourly};
use crate::config::SECOND;

const ALL: [&str; 3] = ["a", "b", "c"];

/// Each allows 100 units in the time of a test.
fn limits() -> [Limit; 4] {
    let (limit, period_ns) = (100, 3_600 * SECOND);
    let window = limiter::Window::Period(period_ns);
    [
        hourly("own"),
        Limit::new("own", Quota::FixedWindow { limit, window }),
        Limit::new("own", Quota::SlidingWindow { limit, period_ns }),
        Limit::new("own", Quota::SlidingLog { limit, period_ns }),
    ]
}

/// The first limit is per node.
fn start(net: &mut Network, name: &'static str, limits: &[Limit]) {
    let limits = limits.iter().map(|it| it.clone().with_per_node(it.name() == "own"));
    let plan = Plan::compile(limits.collect(), Unmatched::Allow).unwrap();
    net.start_within(name, config(name, 3), (plan, 1 << 22));
}

fn formed(limits: &[Limit]) -> Network {
    let mut net = Network::new();
    for name in ALL {
        start(&mut net, name, limits);
    }
    net.run(2 * SECOND);
    net
}

#[test]
fn each_member_admits_the_whole_limit_at_once_and_tells_no_peer() {
    for limit in limits() {
        let mut net = formed(from_ref(&limit));
        for name in ALL {
            assert_eq!(net.spend(name, 150), 100, "{limit:?}");
            net.run(SECOND);
        }
        assert_eq!(ALL.map(|name| net.counts(name).deltas_sent), [0; 3], "{limit:?}");
    }
}

#[test]
fn a_partition_divides_nothing_and_its_merge_adds_nothing() {
    for limit in limits() {
        let mut net = formed(from_ref(&limit));
        assert_eq!(net.spend("a", 10), 10);
        net.partition("c", "a");
        net.partition("c", "b");
        net.run(3 * SECOND);
        assert_eq!(net.members("c"), (1, 3));
        assert_eq!([net.spend("b", 80), net.spend("c", 90)], [80, 90], "{limit:?}");
        net.reconnect();
        net.run(15 * SECOND);
        assert_eq!(ALL.map(|name| net.members(name)), [(3, 3); 3]);
        assert_eq!(ALL.map(|name| net.remaining(name)), [90, 20, 10], "{limit:?}");
    }
}

#[test]
fn a_new_process_copies_none_of_it_and_a_reset_stays_on_its_member() {
    for limit in limits() {
        let mut net = formed(from_ref(&limit));
        assert_eq!(ALL.map(|name| net.spend(name, 60)), [60; 3]);
        net.crash("c");
        start(&mut net, "c", from_ref(&limit));
        assert_eq!(net.reset("b", b"alice"), 60);
        net.run(5 * SECOND);
        assert_eq!(ALL.map(|name| net.remaining(name)), [40, 100, 100], "{limit:?}");
    }
}

#[test]
fn it_shields_a_limit_of_all_members() {
    let mut own = hourly("own");
    own = own.with_key("*");
    let mut net = formed(&[own, hourly("shared")]);
    let keys = (0..1_000_u32).map(u32::to_le_bytes);
    assert_eq!(keys.map(|key| net.spend_key("a", &key, 1)).sum::<usize>(), 100);
    net.run(SECOND);
    assert_eq!(net.counts("a").deltas_sent, 100);
    let (now_ns, key) = (net.now_ns, 0_u32.to_le_bytes());
    let decision = net.node("b").limiter.decide(now_ns, &Request::check(b"", &key)).unwrap();
    assert_eq!(decision.verdict.remaining, Some(98));
}

/// A peer that takes a reservation over cannot free its slot, which would then last for its lease.
#[test]
fn a_member_hands_its_slots_to_a_new_process_but_does_not_store_them() {
    let mut net =
        formed(&[Limit::new("own", Quota::Concurrency { limit: 2, lease_ns: 3_600 * SECOND })]);
    let now_ns = net.now_ns;
    net.node("a").reserve(now_ns, Request::check(b"", b"alice"));
    assert_eq!(ALL.map(|name| net.remaining(name)), [1, 2, 2]);
    let saver = net.nodes["a"].limiter.saver();
    let (mut stored, mut handed) = (Vec::new(), Vec::new());
    let all = (limiter::internals::StorePart::START, usize::MAX);
    saver.save_lasting(now_ns, all, &mut stored);
    saver.track(now_ns, SaveScope::All, true);
    saver.save_changes(now_ns, SaveScope::All, all, &mut handed);
    assert_eq!((stored.len(), handed.len()), (0, 1));
}
