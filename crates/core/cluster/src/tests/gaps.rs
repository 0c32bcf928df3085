//! A member that had no room for some usage does not pass its gap on.

use limiter::{Limit, Plan, Unmatched};

use super::disk::{Disk, quotas};
use super::network::{Network, config, hourly};
use crate::config::{MS, SECOND};
use crate::{ClusterEvent, Readiness};

const SMALL: u64 = 4_000;
const LARGE: u64 = 1 << 20;
/// More keys than a small member holds.
const KEYS: usize = 150;

fn start(net: &mut Network, name: &'static str, memory_bytes: u64) {
    let plan = Plan::compile(vec![Limit::new("l", quotas()[0].clone())], Unmatched::Allow).unwrap();
    net.start_within(name, config(name, 3), (plan, memory_bytes));
}

/// Three members, at which each key has used one unit. Their tails are gone.
fn used(memory_bytes: [u64; 3]) -> Network {
    let (mut net, names) = (Network::new(), ["a", "b", "c"]);
    names.into_iter().zip(memory_bytes).for_each(|(name, bytes)| start(&mut net, name, bytes));
    net.run(5 * SECOND);
    for key in 0..KEYS {
        assert_eq!(net.spend_key(names[key % 3], key.to_string().as_bytes(), 1), 1);
    }
    net.run(3 * SECOND);
    net
}

fn entries(net: &Network, name: &str) -> usize {
    net.nodes[name].limiter.usage().entries.try_into().unwrap()
}

fn await_ready(net: &mut Network, name: &str) {
    for _ in 0..2_000 {
        net.run(MS);
        if net.status(name).readiness == Readiness::Ready {
            return;
        }
    }
    panic!("`{name}` does not become ready");
}

#[test]
fn a_joiner_waits_for_a_complete_peer() {
    let mut net = used([SMALL, LARGE, LARGE]);
    assert_eq!(["a", "b"].map(|it| net.status(it).has_gap), [true, false]);
    net.crash("c");
    net.run(SECOND);
    net.partition("b", "c");
    start(&mut net, "c", LARGE);
    net.run(250 * MS);
    net.reconnect();
    await_ready(&mut net, "c");
    assert_eq!((entries(&net, "c"), net.status("c").has_gap), (KEYS, false));
}

#[test]
fn without_one_it_merges_what_there_is_and_warns() {
    let mut net = used([SMALL; 3]);
    assert!(entries(&net, "a") < KEYS);
    start(&mut net, "d", LARGE);
    await_ready(&mut net, "d");
    assert_eq!((entries(&net, "d"), net.status("d").has_gap), (KEYS, true));
    assert!(net.node("d").events.contains(&ClusterEvent::JoinedWithGap));
}

#[test]
fn a_newer_journal_with_a_gap_erases_no_usage() {
    let mut net = used([SMALL, LARGE, LARGE]);
    let older = Disk::save(&mut net, "b");
    net.spend_key("a", b"0", 1);
    net.run(3 * SECOND);
    let newer = Disk::save(&mut net, "a");
    ["a", "b", "c"].into_iter().for_each(|name| net.crash(name));
    newer.start(&mut net, ("a", config("a", 2)), &quotas()[0]);
    older.start(&mut net, ("b", config("b", 2)), &quotas()[0]);
    await_ready(&mut net, "b");
    assert_eq!((entries(&net, "b"), net.remaining_key("b", b"0")), (KEYS, 298));
}

#[test]
fn a_restart_with_more_memory_closes_the_gap() {
    let mut net = used([SMALL, LARGE, LARGE]);
    let disk = Disk::save(&mut net, "a");
    net.crash("a");
    disk.start(&mut net, ("a", config("a", 3)), &quotas()[0]);
    assert!(net.status("a").has_gap);
    await_ready(&mut net, "a");
    assert_eq!((entries(&net, "a"), net.status("a").has_gap), (KEYS, false));
}

#[test]
fn a_gap_ends_when_its_usage_has_expired() {
    let mut net = Network::new();
    for (name, bytes) in [("a", SMALL), ("b", LARGE)] {
        let plan = Plan::compile(vec![hourly("l")], Unmatched::Allow).unwrap();
        net.start_within(name, config(name, 2), (plan, bytes));
    }
    net.run(2 * SECOND);
    (0..KEYS).for_each(|key| _ = net.spend_key("b", key.to_string().as_bytes(), 1));
    net.run(SECOND);
    let has_gap =
        |minutes: u64| net.nodes["a"].limiter.replica().has_gap(net.now_ns + minutes * 60 * SECOND);
    assert_eq!([119, 121].map(has_gap), [true, false]);
}

#[test]
fn eviction_makes_a_gap_and_a_shadow_limit_does_not() {
    for shadow in [false, true] {
        let mut net = Network::new();
        for (name, bytes) in [("a", SMALL), ("b", LARGE)] {
            let plan = Plan::compile(
                vec![hourly("l").with_shadow(shadow).with_eviction(true)],
                Unmatched::Allow,
            );
            net.start_within(name, config(name, 2), (plan.unwrap(), bytes));
        }
        net.run(2 * SECOND);
        (0..KEYS).for_each(|key| _ = net.spend_key("b", key.to_string().as_bytes(), 1));
        net.run(SECOND);
        assert!(entries(&net, "a") < KEYS);
        assert_eq!(net.status("a").has_gap, !shadow);
    }
}
