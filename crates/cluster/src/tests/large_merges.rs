//! What it costs to end a partition in which many keys were used.

use super::network::Network;
use crate::config::{MS, SECOND};

const EIGHT: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const KEYS: u64 = 3_000;

fn cut_off(net: &mut Network, names: &[&'static str]) {
    for name in names {
        EIGHT.iter().for_each(|other| net.partition(name, other));
    }
    net.run(SECOND);
}

/// Spends one unit of each key at each of `names`.
fn use_all_keys(net: &mut Network, names: &[&str]) {
    for name in names {
        for key in 0..KEYS {
            assert_eq!(net.spend_key(name, &key.to_le_bytes(), 1), 1);
        }
    }
    net.run(SECOND);
}

#[track_caller]
fn run_until_whole(net: &mut Network) {
    let deadline_ns = net.now_ns + 20 * SECOND;
    while EIGHT.iter().any(|name| net.members(name) != (8, 8)) {
        assert!(net.now_ns < deadline_ns, "the cluster stays split");
        net.run(50 * MS);
    }
}

/// It asked all its peers for the same rows, as soon as the first merge took half a second.
#[test]
fn a_slow_member_gets_what_it_has_missed_once() {
    let mut net = Network::formed(&EIGHT);
    cut_off(&mut net, &["h"]);
    use_all_keys(&mut net, &["a", "b"]);
    net.node("h").ns_per_byte = 10_000;
    net.reconnect();
    run_until_whole(&mut net);
    assert_eq!(net.counts("h").entries_received, 2 * KEYS);
    assert_eq!(net.remaining_key("h", &0_u64.to_le_bytes()), 98);
}

#[test]
fn members_that_were_all_apart_pass_on_what_they_have_merged() {
    let mut net = Network::formed(&EIGHT);
    cut_off(&mut net, &EIGHT);
    use_all_keys(&mut net, &EIGHT);
    net.nodes.values_mut().for_each(|node| node.ns_per_byte = 3_000);
    let taken = |net: &Network| EIGHT.iter().map(|it| net.counts(it).buckets_given).sum::<u64>();
    let before = taken(&net);
    net.reconnect();
    run_until_whole(&mut net);
    // A merge with each of seven peers would read every bucket seven times.
    let merges_each = (taken(&net) - before) / KEYS / 8;
    assert!(merges_each < 6, "{merges_each}");
    // Some rows arrive twice, because the merges of a member in the majority can overlap.
    let lacked = 8 * 7 * KEYS;
    let received: u64 = EIGHT.iter().map(|it| net.counts(it).entries_received).sum();
    assert!(received <= lacked * 3 / 2, "{received} rows for {lacked}");
    for name in EIGHT {
        assert_eq!(net.remaining_key(name, &0_u64.to_le_bytes()), 92);
    }
}
