//! A member that had no room for some usage does not pass its gap on.

use std::time::Duration;

use limiter::internals::segment_end;
use limiter::{Limit, Lockout, Op, Operation, Override, Plan, Quota, Request, Selector, Unmatched};

use super::disk::{Disk, quotas};
use super::network::{Network, config, hourly};
use crate::config::{MS, SECOND};
use crate::{ClusterEvent, Readiness};

const SMALL: u64 = 4_000;
const LARGE: u64 = 1 << 20;
/// More keys than a small member holds.
const KEYS: usize = 150;

fn start(net: &mut Network, name: &'static str, memory_bytes: u64) {
    let limit = Limit::new("l", quotas()[0].clone()).with_eviction(false);
    let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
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
        let plan = Plan::compile(vec![hourly("l").with_eviction(false)], Unmatched::Allow).unwrap();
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
fn eviction_makes_a_gap_without_a_warning_and_a_shadow_limit_makes_none() {
    for shadow in [false, true] {
        let mut net = Network::new();
        for (name, bytes) in [("a", SMALL), ("b", LARGE)] {
            let plan = Plan::compile(vec![hourly("l").with_shadow(shadow)], Unmatched::Allow);
            net.start_within(name, config(name, 2), (plan.unwrap(), bytes));
        }
        net.run(2 * SECOND);
        (0..KEYS).for_each(|key| _ = net.spend_key("b", key.to_string().as_bytes(), 1));
        net.run(SECOND);
        assert!(entries(&net, "a") < KEYS);
        assert_eq!(net.nodes["a"].limiter.replica().has_gap(net.now_ns), !shadow);
        assert!(!net.status("a").has_gap);
    }
}

/// Holds some hundred keys.
const MEDIUM: u64 = 20_000;

/// The limits `pages` and `api`, whose names are their endpoints. `pages` lists the key `vip`.
fn start_site(net: &mut Network, name: &'static str, evicts: bool, memory_bytes: u64) {
    let quota = &quotas()[0];
    let limit = |name: &str| {
        Limit::new(name, quota.clone()).with_selector(Selector::default().with_endpoints([name]))
    };
    let vip = Override::new(Selector::default().with_keys(["vip"]), quota.clone());
    let pages = limit("pages").with_overrides([vip]);
    let pages = if evicts { pages } else { pages.with_eviction(false) };
    let plan = Plan::compile(vec![pages, limit("api")], Unmatched::Allow).unwrap();
    net.start_within(name, config(name, 3), (plan, memory_bytes));
}

fn request<'a>(limit: &'a str, key: &'a str) -> Request<'a> {
    Request::check(limit.as_bytes(), key.as_bytes())
}

fn debit(net: &mut Network, name: &str, request: Request<'_>) {
    net.nodes[name].limiter.decide(net.now_ns, &request.with_op(Op::Debit)).unwrap();
}

fn left(net: &Network, name: &str, request: Request<'_>) -> u64 {
    let decision = net.nodes[name].limiter.decide(net.now_ns, &request.with_op(Op::Peek));
    decision.unwrap().verdict.remaining.unwrap()
}

/// Three members whose limit `pages` has had too many keys, after `ann` and `vip` have spent all.
fn flooded_site(evicts: bool, memory_bytes: [u64; 3]) -> Network {
    let (mut net, names) = (Network::new(), ["a", "b", "c"]);
    for (name, bytes) in names.into_iter().zip(memory_bytes) {
        start_site(&mut net, name, evicts, bytes);
    }
    net.run(5 * SECOND);
    debit(&mut net, "a", request("api", "ann").with_cost(300));
    debit(&mut net, "a", request("pages", "vip").with_cost(300));
    for key in 0..1_500 {
        debit(&mut net, names[key % 3], request("pages", &key.to_string()));
        net.run(if key % 30 == 0 { 200 * MS } else { 0 });
    }
    net.run(5 * SECOND);
    net
}

/// One gap stood for all limits, so the returning member kept its larger usage, and spread it.
#[test]
fn a_flood_undoes_no_reset_in_another_limit_or_of_a_listed_key() {
    for evicts in [true, false] {
        let mut net = flooded_site(evicts, [MEDIUM; 3]);
        assert!(net.nodes["a"].limiter.replica().has_gap(net.now_ns));
        let disk = Disk::save(&mut net, "c");
        net.crash("c");
        net.run(SECOND);
        let keys = [("api", "ann"), ("pages", "vip")];
        for (limit, key) in keys {
            let reset = Operation::Reset { request: request(limit, key), limit: None };
            assert_eq!(net.operate("a", &reset).unwrap().units, 300);
        }
        net.run(2 * SECOND);
        // Without the rows, only a snapshot can bring the member up to date.
        for name in ["a", "b"] {
            net.nodes[name].limiter.replica().drop_tail(|_, it| segment_end(it.seen));
        }
        start_site(&mut net, "c", evicts, MEDIUM);
        disk.load(&mut net, "c");
        net.run(15 * SECOND);
        for (name, (limit, key)) in
            ["a", "b", "c"].into_iter().flat_map(|it| keys.map(|key| (it, key)))
        {
            assert_eq!(left(&net, name, request(limit, key)), 300, "{key} at {name}, {evicts}");
        }
        assert_eq!(["a", "b", "c"].map(|it| net.status(it).has_gap), [!evicts; 3]);
        assert_eq!(net.node("c").events.contains(&ClusterEvent::JoinedWithGap), !evicts);
    }
}

#[test]
fn peers_that_have_evicted_erase_no_usage_of_a_larger_member() {
    let mut net = flooded_site(true, [MEDIUM, MEDIUM, LARGE]);
    let disk = Disk::save(&mut net, "c");
    net.crash("c");
    net.run(SECOND);
    debit(&mut net, "a", request("api", "bob"));
    net.run(2 * SECOND);
    for name in ["a", "b"] {
        net.nodes[name].limiter.replica().drop_tail(|_, it| segment_end(it.seen));
    }
    start_site(&mut net, "c", true, LARGE);
    disk.load(&mut net, "c");
    await_ready(&mut net, "c");
    assert!(entries(&net, "a") < 1_000);
    assert_eq!(entries(&net, "c"), 1_503);
}

#[test]
fn peers_that_have_only_evicted_end_the_warning_after_a_damaged_journal() {
    let mut net = flooded_site(true, [MEDIUM; 3]);
    let disk = Disk::save(&mut net, "c");
    net.crash("c");
    start_site(&mut net, "c", true, MEDIUM);
    disk.load(&mut net, "c");
    let unix_ns = net.unix_ms("c") * MS;
    net.nodes["c"].limiter.saver().note_loss(net.now_ns, unix_ns);
    assert!(net.status("c").has_gap);
    net.run(5 * SECOND);
    assert!(!net.status("c").has_gap && net.nodes["c"].limiter.replica().has_gap(net.now_ns));
}

/// The small member gets more blocks than it holds: in deltas, and again in snapshots and comparisons.
#[test]
fn blocks_that_a_peer_sends_back_displace_no_longer_one() {
    let start = |net: &mut Network, name, bytes| {
        let lockout = Lockout::new([2, 600].map(Duration::from_mins).into()).unwrap();
        let quota = Quota::SlidingLog { limit: 1, period_ns: 30 * SECOND };
        let limit = Limit::new("l", quota).with_lockout(lockout);
        net.start_within(
            name,
            config(name, 2),
            (Plan::compile(vec![limit], Unmatched::Allow).unwrap(), bytes),
        );
    };
    let exceed = |net: &mut Network, keys: &[String]| {
        for key in keys {
            debit(net, "b", request("", key).with_cost(2));
            net.spend_key("b", key.as_bytes(), 1);
        }
        net.run(200 * MS);
    };
    let mut net = Network::new();
    start(&mut net, "a", 4 * MEDIUM);
    start(&mut net, "b", 4 * LARGE);
    net.run(2 * SECOND);
    exceed(&mut net, &["guesser".into()]);
    net.run(121 * SECOND);
    exceed(&mut net, &["guesser".into()]);
    for round in 0..50 {
        exceed(&mut net, &Vec::from_iter((0..30).map(|n| format!("{round}-{n}"))));
    }
    net.run(35 * SECOND);
    for is_restarted in [false, true] {
        if is_restarted {
            net.crash("a");
            start(&mut net, "a", 4 * MEDIUM);
            net.run(20 * SECOND);
        }
        let is_blocked = |key| left(&net, "a", request("", key)) == 0;
        assert_eq!(["guesser", "49-0", "0-0", "user"].map(is_blocked), [true, true, false, false]);
        assert!(!net.status("a").has_gap);
    }
}

#[test]
fn a_reset_at_a_member_that_has_evicted_the_key_reaches_its_peers() {
    let mut net = Network::new();
    for (name, bytes) in [("a", SMALL), ("b", LARGE)] {
        let plan = Plan::compile(vec![Limit::new("l", quotas()[0].clone())], Unmatched::Allow);
        net.start_within(name, config(name, 2), (plan.unwrap(), bytes));
    }
    net.run(2 * SECOND);
    let keys = Vec::from_iter((0..KEYS).map(|key| key.to_string().into_bytes()));
    keys.iter().for_each(|key| assert_eq!(net.spend_key("b", key, 2), 2));
    net.run(SECOND);
    let evicted = keys.iter().find(|key| net.remaining_key("a", key) == 300).unwrap();
    assert_eq!(net.remaining_key("b", evicted), 298);
    net.reset("a", evicted);
    net.run(SECOND);
    assert_eq!(net.remaining_key("b", evicted), 300);
    net.spend_key("b", evicted, 5);
    net.run(3 * SECOND);
    assert_eq!(net.remaining_key("b", evicted), 295, "the reset cancels no later usage");
}
