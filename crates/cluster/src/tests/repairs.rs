//! The queue of repairs for each peer: its pace, its window, and the turns of its causes.

use limiter::internals::ChunkScope;
use limiter::{Limit, Plan, Quota, Unmatched};
use wire::peer::{MergeStep, write_merge};

use super::network::{Network, bucket, config};
use crate::config::{MS, SECOND};
use crate::output::encode;

const KEYS: u64 = 10_000;
/// A step has 2,048 entries, and the rest of its last parts.
const STEP: u64 = 2_200;
const MERGE_FRAME: u8 = 0x8c;

fn limits(days: u64) -> Vec<Limit> {
    vec![Limit::new("l", Quota::SlidingWindow { limit: 100, period_ns: days * 86_400 * SECOND })]
}

/// Members that have [`KEYS`] buckets, and nothing to repair.
fn filled(names: &[&'static str]) -> Network {
    let mut net = Network::new();
    names.iter().for_each(|name| net.start(name, config(name, names.len()), limits(1)));
    net.run(4 * SECOND);
    (0..KEYS).for_each(|key| _ = net.spend_key("a", &key.to_le_bytes(), 1));
    net.run(3 * SECOND);
    assert_eq!(net.counts("a").buckets_given, 0);
    net
}

/// Lengthens the window, which lists every bucket. Returns right after the first step of `a`.
fn list_all(net: &mut Network) {
    for node in net.nodes.values() {
        let plan = Plan::compile(limits(2), Unmatched::Allow).unwrap();
        node.limiter.replace(net.now_ns, plan).unwrap();
    }
    assert!((0..2_000).any(|_| given_in(net, MS) > 0));
}

/// Asks `a` for a merge in the name of `b`.
fn request(net: &mut Network, scope: ChunkScope) {
    let frame = encode(|out| write_merge(out, net.now_ns, &MergeStep::Request(scope)));
    net.inject("a", net.link_of("a", "b"), &frame);
}

/// Runs for `ns`, and returns how many buckets `a` has sent meanwhile.
fn given_in(net: &mut Network, ns: u64) -> u64 {
    let before = net.counts("a").buckets_given;
    net.run(ns);
    net.counts("a").buckets_given - before
}

#[test]
fn a_comparison_and_listed_buckets_take_turns_at_one_pace() {
    let mut net = filled(&["a", "b"]);
    list_all(&mut net);
    request(&mut net, ChunkScope::AntiEntropy);
    let steps: Vec<_> =
        (0..4_000).map(|ms| (ms, given_in(&mut net, MS))).filter(|(_, given)| *given > 0).collect();
    assert!(steps.windows(2).all(|it| it[1].0 - it[0].0 >= 50 && it[0].1 <= STEP), "{steps:?}");
    // Most of the work for listed buckets is their search, so those steps send few.
    let is_comparison = steps[..8].iter().map(|(_, given)| *given > STEP / 2);
    assert!(is_comparison.eq([true, false].repeat(4)), "{steps:?}");
    assert_eq!(net.counts("a").buckets_given, 2 * KEYS);
}

#[test]
fn the_peers_share_the_pace_of_listed_buckets() {
    let [one, two] = [&["a", "b"][..], &["a", "b", "c"]].map(|names| {
        let mut net = filled(names);
        list_all(&mut net);
        given_in(&mut net, SECOND)
    });
    assert!(one.abs_diff(two) < one / 5, "{one} and {two}");
}

#[test]
fn an_urgent_merge_overtakes_listed_buckets_which_then_resume() {
    let mut net = filled(&["a", "b"]);
    list_all(&mut net);
    request(&mut net, ChunkScope::All);
    assert!(given_in(&mut net, 15 * MS) >= KEYS);
    net.run(4 * SECOND);
    assert_eq!(net.counts("a").buckets_given, 2 * KEYS);
}

#[test]
fn a_peer_that_confirms_no_chunk_gets_no_further_step_of_any_cause() {
    let mut net = filled(&["a", "b"]);
    list_all(&mut net);
    net.lost.push(("a", MERGE_FRAME));
    // The states that precede a chunk must go with it.
    net.lost.push(("a", 0x03));
    request(&mut net, ChunkScope::AntiEntropy);
    assert_eq!(given_in(&mut net, 2 * SECOND), 0);
    assert_eq!(net.members("a"), (2, 2));
}

/// The comparison waited for equal limits, so `a` lacked its ten units while the files differed.
#[test]
fn crossed_resets_are_compared_even_while_the_limits_differ() {
    for burst_at_b in [100, 101] {
        let mut net = Network::new();
        net.start("a", config("a", 2), vec![bucket("l", 100, 1)]);
        net.start("b", config("b", 2), vec![bucket("l", burst_at_b, 1)]);
        net.run(4 * SECOND);
        net.spend_all("b", 60);
        net.run(4 * SECOND);
        net.partition("a", "b");
        assert_eq!(["a", "b"].map(|name| net.reset(name, b"alice")), [60; 2]);
        assert_eq!(net.spend("a", 10), 10);
        net.run(250 * MS);
        net.reconnect();
        net.run(4 * SECOND);
        assert_eq!(["a", "b"].map(|name| net.remaining(name)), [90, burst_at_b - 10]);
    }
}
