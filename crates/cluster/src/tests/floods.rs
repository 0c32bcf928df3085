//! Ten times as many made-up keys as fit, while honest users call.

use limiter::{Limit, Op, Override, Plan, Quota, Rate, Request, Selector, Unmatched, Window};

use super::network::{Network, config};
use crate::NodeSettings;
use crate::config::{MS, SECOND};

const YEAR_NS: u64 = 365 * 86_400 * SECOND;
const NAMES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// One table of 1,536 cells.
const MEMORY_BYTES: u64 = 80_000;
const STEPS: usize = 400;
/// Honest users call once per this many steps.
const HONEST_EVERY: usize = 20;

#[derive(Clone, Debug)]
struct Flood {
    members: usize,
    quota: Quota,
    burst: u64,
    evicts: bool,
    is_at_all: bool,
    has_dead_member: bool,
}

fn quotas(limit: u64) -> [Quota; 4] {
    [
        Quota::TokenBucket { rate: Rate { count: limit, period_ns: YEAR_NS }, burst: limit },
        Quota::FixedWindow { limit, window: Window::Period(YEAR_NS) },
        Quota::SlidingWindow { limit, period_ns: YEAR_NS },
        Quota::SlidingLog { limit, period_ns: YEAR_NS },
    ]
}

/// Sends a check that may wait, and returns whether it passes.
fn passes(net: &mut Network, name: &'static str, limit: &str, key: &str) -> bool {
    let (now_ns, node) = (net.now_ns, net.node(name));
    let request = Request::check(limit.as_bytes(), key.as_bytes());
    let number = node.submit(now_ns, &request, u64::MAX);
    if let Some(reply) = node.replies.get(&number) {
        return reply.allowed;
    }
    net.touch(name);
    net.run(8 * MS);
    net.node(name).replies.get(&number).is_some_and(|reply| reply.allowed)
}

impl Flood {
    fn plan(&self) -> Plan {
        let limit = |name: &str, quota: &Quota| {
            Limit::new(name, quota.clone())
                .with_selector(Selector::default().with_endpoints([name]))
        };
        let keys = (0..STEPS).step_by(4 * HONEST_EVERY).map(|it| format!("customer{it}"));
        let selector = Selector::default().with_keys(keys);
        let overrides = vec![Override::new(selector, self.quota.clone())];
        let limits = vec![
            limit("flooded", &self.quota).with_overrides(overrides).with_eviction(self.evicts),
            limit("login", &quotas(5)[0]).with_eviction(false),
        ];
        Plan::compile(limits, Unmatched::Allow).unwrap()
    }

    fn run(&self) {
        let (mut net, mut names) = (Network::new(), &NAMES[..self.members]);
        for name in names {
            net.start_within(name, config(name, self.members), (self.plan(), MEMORY_BYTES));
        }
        net.run(1_500 * MS);
        let debit = Request::check(b"flooded", b"spent").with_op(Op::Debit).with_cost(self.burst);
        net.nodes["a"].limiter.decide(net.now_ns, &debit).unwrap();
        net.run(300 * MS);
        if self.has_dead_member {
            net.crash(names.split_off_last().unwrap());
            net.run(700 * MS);
        }
        let limiter = &net.nodes["a"].limiter;
        let keys = 10 * limiter.usage().entries_max / limiter.entries_for(0, 1);
        for step in 0..STEPS {
            let target = names[if self.is_at_all { step % names.len() } else { 0 }];
            for key in (0..keys.div_ceil(STEPS as u64)).map(|n| format!("{step}-{n}")) {
                let request = Request::check(b"flooded", key.as_bytes());
                // A debit takes its room even where the check would have to wait.
                let op = if step % 2 == 0 { Op::Check } else { Op::Debit };
                net.nodes[target].limiter.decide(net.now_ns, &request.with_op(op)).unwrap();
            }
            net.run(25 * MS);
            if step % HONEST_EVERY == 0 {
                self.call_honestly(&mut net, names[step / HONEST_EVERY % names.len()], step);
            }
        }
        assert!(net.nodes["b"].limiter.occupancy().used_permille > 850, "{self:?}");
        assert!(names.iter().all(|it| net.members(it).0 == names.len()), "{self:?}");
        let tries = names.iter().cycle().take(3 * usize::try_from(self.burst).unwrap());
        let abused =
            tries.filter(|name| passes(&mut net, name, "flooded", "abuser")).count() as u64;
        assert!(abused <= self.burst + 1, "{abused} in {self:?}");
    }

    fn call_honestly(&self, net: &mut Network, name: &'static str, step: usize) {
        let mut passes = |limit, key: &str| passes(net, name, limit, key);
        let user = format!("user{step}");
        assert!(passes("login", &user), "step {step} of {self:?}");
        assert!(!self.evicts || passes("flooded", &user), "step {step} of {self:?}");
        assert!(!passes("flooded", "spent"), "step {step} of {self:?}");
        if step.is_multiple_of(4 * HONEST_EVERY) {
            assert!(passes("flooded", &format!("customer{step}")), "step {step} of {self:?}");
        }
    }
}

fn flood_all(members: usize, burst: u64) {
    for quota in quotas(burst) {
        for flags in 0..8 {
            let [evicts, is_at_all, has_dead_member] = [1, 2, 4].map(|bit| flags & bit != 0);
            Flood { members, quota: quota.clone(), burst, evicts, is_at_all, has_dead_member }
                .run();
        }
    }
}

#[test]
fn a_flood_of_three_members_hurts_nobody_else() {
    flood_all(3, 40);
}

#[test]
#[ignore = "takes a minute; `scripts/long variants` runs it"]
fn nor_does_a_flood_of_a_small_limit_or_of_eight_members() {
    flood_all(3, 2);
    flood_all(8, 60);
    flood_all(8, 5);
}

/// Sends two waves of 5,000 new keys to `a` while `paused` do not run. Returns how many have gone out.
fn keys_sent_past(paused: &[&str], burst: u64) -> u64 {
    let quota = quotas(burst)[0].clone();
    let (evicts, is_at_all, has_dead_member) = (true, false, false);
    let flood = Flood { members: 3, quota, burst, evicts, is_at_all, has_dead_member };
    let mut net = Network::new();
    for name in &NAMES[..3] {
        // Two sync intervals of silence must not lose a peer.
        let settings = NodeSettings { failure_timeout_ns: SECOND, ..config(name, 3) };
        net.start_within(name, settings, (flood.plan(), 64 << 20));
    }
    net.run(1_500 * MS);
    paused.iter().for_each(|name| net.node(name).paused = true);
    for wave in 0..2 {
        net.touch("a");
        net.run(MS);
        for key in (0..5_000).map(|n| format!("{wave}-{n}")) {
            let debit = Request::check(b"flooded", key.as_bytes()).with_op(Op::Debit);
            net.nodes["a"].limiter.decide(net.now_ns, &debit).unwrap();
        }
        net.touch("a");
        net.run(205 * MS);
    }
    let sent = net.counts("a").deltas_sent;
    let is_skipping = paused.len() == 1;
    assert!(!is_skipping || (0..5).all(|_| passes(&mut net, "a", "login", "ann")), "burst {burst}");
    paused.iter().for_each(|name| net.node(name).paused = false);
    net.run(SECOND);
    assert_eq!(
        net.nodes["c"].limiter.usage().entries,
        10_000 + u64::from(is_skipping),
        "burst {burst}"
    );
    assert_eq!(net.counts("a").splits, 0);
    sent
}

/// A flood queued batches faster than the peers applied them, until those counted as lost.
#[test]
fn new_keys_wait_while_any_peer_is_behind() {
    for burst in [100, 2] {
        assert!(keys_sent_past(&["b", "c"], burst) <= 5_000, "burst {burst}");
        assert!(keys_sent_past(&["c"], burst) <= 5_000, "burst {burst}");
    }
}

/// Three members, of which `b` and `c` need these nanoseconds for each byte that they receive.
fn with_peers_at(ns_per_byte: [u64; 2]) -> Network {
    let (evicts, is_at_all, has_dead_member) = (false, false, false);
    let quota = quotas(100)[0].clone();
    let flood = Flood { members: 3, quota, burst: 100, evicts, is_at_all, has_dead_member };
    let mut net = Network::new();
    for name in &NAMES[..3] {
        net.start_within(name, config(name, 3), (flood.plan(), 256 << 20));
    }
    net.run(1_500 * MS);
    [net.node("b").ns_per_byte, net.node("c").ns_per_byte] = ns_per_byte;
    net
}

fn send_new_keys(net: &mut Network, count: usize) {
    for n in 0..count {
        let key = format!("{}-{n}", net.now_ns);
        let check = Request::check(b"flooded", key.as_bytes());
        assert!(net.nodes["a"].limiter.decide(net.now_ns, &check).unwrap().verdict.allowed);
    }
}

/// Only the faster peer set the pace, so the queue of the other grew until it was lost.
#[test]
fn a_flood_does_not_lose_the_slowest_member() {
    let mut net = with_peers_at([50, 600]);
    for _ in 0..200 {
        send_new_keys(&mut net, 1_200);
        net.run(10 * MS);
    }
    net.run(4 * SECOND);
    assert_eq!((net.counts("a").splits, net.nodes["c"].limiter.usage().entries), (0, 240_000));
}

/// A deferred check waited behind the whole sync round.
#[test]
fn deferred_checks_pass_between_the_steps_of_a_large_round() {
    let mut net = with_peers_at([100, 100]);
    for user in 0..100 {
        send_new_keys(&mut net, 600);
        let key = user.to_string();
        assert!((0..2).all(|_| passes(&mut net, "b", "login", &key)), "user {user}");
        net.run(MS);
    }
}

/// Full members sent each other their keys of a flood at full speed, and evicted for each.
#[test]
fn members_with_a_gap_compare_their_buckets_in_small_steps() {
    let (evicts, is_at_all, has_dead_member) = (true, false, false);
    let quota = quotas(100)[0].clone();
    let flood = Flood { members: 2, quota, burst: 100, evicts, is_at_all, has_dead_member };
    let mut net = Network::new();
    for name in &NAMES[..2] {
        net.start_within(name, config(name, 2), (flood.plan(), MEMORY_BYTES));
    }
    net.run(1_500 * MS);
    for _ in 0..200 {
        send_new_keys(&mut net, 20);
        net.run(25 * MS);
    }
    net.crash("b");
    net.start_within("b", config("b", 2), (flood.plan(), MEMORY_BYTES));
    net.run(1_500 * MS);
    let mut given = vec![net.counts("a").buckets_given];
    for _ in 0..250 {
        net.run(40 * MS);
        given.push(net.counts("a").buckets_given);
    }
    assert!(given[250] - given[0] > 1_000, "{given:?}");
    // A chunk ends with the parts that take it past 256 entries.
    assert!(given.windows(2).all(|it| it[1] - it[0] < 2 * 256), "{given:?}");
}
