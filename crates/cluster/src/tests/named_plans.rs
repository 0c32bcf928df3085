//! Plans that checks name, on several members.

use limiter::internals::StorePart;
use limiter::{Limit, Op, Overdraft, Plan, Quota, Rate, Request, Unmatched, WhenLate, Window};

use super::disk::Disk;
use super::network::{Network, bucket, config};
use crate::config::{MS, SECOND};

const ALL: [&str; 3] = ["a", "b", "c"];
const YEAR_NS: u64 = 365 * 86_400 * SECOND;
const ALGORITHMS: usize = 4;

fn yearly(algorithm: usize, limit: u64) -> Quota {
    match algorithm {
        0 => Quota::TokenBucket { rate: Rate { count: limit, period_ns: YEAR_NS }, burst: limit },
        1 => Quota::FixedWindow { limit, window: Window::Period(YEAR_NS) },
        2 => Quota::SlidingWindow { limit, period_ns: YEAR_NS },
        _ => Quota::SlidingLog { limit, period_ns: YEAR_NS },
    }
}

/// It admits 5 by itself, 20 in `free` and 3,000 in `pro`.
fn api(algorithm: usize) -> Limit {
    let plans = [("free", yearly(algorithm, 20)), ("pro", yearly(algorithm, 3_000))];
    Limit::new("l", yearly(algorithm, 5)).with_named_plans("plan", plans)
}

fn formed(limit: &Limit) -> Network {
    let mut net = Network::new();
    for name in ALL {
        net.start(name, config(name, 3), vec![limit.clone()]);
    }
    net.run(3 * SECOND);
    net
}

fn naming(plan: &str) -> Request<'_> {
    Request::check(b"", b"alice").with_attribute(b"plan", plan.as_bytes())
}

fn check(net: &Network, name: &str, plan: &str, cost: u64) -> bool {
    let request = naming(plan).with_cost(cost);
    net.nodes[name].limiter.decide(net.now_ns, &request).unwrap().verdict.allowed
}

fn left(net: &Network, plan: &str) -> [u64; 3] {
    let peek = naming(plan).with_op(Op::Peek);
    ALL.map(|it| {
        net.nodes[it].limiter.decide(net.now_ns, &peek).unwrap().verdict.remaining.unwrap()
    })
}

/// The plan under which each member has the bucket.
fn plans(net: &Network) -> [String; 3] {
    ALL.map(|name| {
        let plans = net.nodes[name].limiter.last_plans(net.now_ns, &Request::check(b"", b"alice"));
        plans.into_iter().map(|(_, plan)| plan).collect()
    })
}

#[test]
fn every_member_learns_the_plan_and_keeps_the_usage() {
    for algorithm in 0..ALGORITHMS {
        let mut net = formed(&api(algorithm));
        assert!(check(&net, "a", "free", 3));
        net.run(SECOND);
        assert_eq!((left(&net, "free"), plans(&net)), ([17; 3], ["free"; 3].map(Into::into)));
        assert!(check(&net, "b", "pro", 300));
        net.run(SECOND);
        assert_eq!((left(&net, "pro"), plans(&net)), ([2_697; 3], ["pro"; 3].map(Into::into)));
        assert!(!check(&net, "c", "free", 1));
        net.run(10 * SECOND);
        assert_eq!((left(&net, "free"), left(&net, "pro")), ([0; 3], [2_697; 3]), "{algorithm}");
    }
}

/// The delta then names the small plan, which could never have admitted its units.
#[test]
fn a_downgrade_before_the_next_round_hides_no_usage_from_the_peers() {
    for algorithm in 0..ALGORITHMS {
        let mut net = formed(&api(algorithm));
        for name in ALL {
            assert!(check(&net, name, "pro", 200));
            assert!(!check(&net, name, "free", 1));
            net.run(SECOND);
        }
        assert_eq!(left(&net, "pro"), [2_400; 3], "{algorithm}");
    }
}

#[test]
fn two_plans_at_once_on_two_members_count_together() {
    for algorithm in 0..ALGORITHMS {
        let mut net = formed(&api(algorithm));
        assert!(check(&net, "a", "pro", 200) && check(&net, "b", "free", 2));
        net.run(10 * SECOND);
        assert_eq!(left(&net, "pro"), [2_798; 3], "{algorithm}");
    }
}

#[test]
fn an_upgrade_during_a_partition_keeps_the_usage_of_both_sides() {
    for algorithm in 0..ALGORITHMS {
        let mut net = formed(&api(algorithm));
        assert!(check(&net, "a", "free", 2));
        net.run(SECOND);
        net.partition("a", "c");
        net.partition("b", "c");
        net.run(5 * SECOND);
        assert!(check(&net, "c", "free", 3) && check(&net, "a", "pro", 300));
        net.run(SECOND);
        net.reconnect();
        net.run(10 * SECOND);
        assert_eq!(left(&net, "pro"), [2_695; 3], "{algorithm}");
        assert_eq!(plans(&net), ["pro"; 3]);
    }
}

#[test]
fn a_downgrade_during_a_partition_keeps_the_usage_that_a_member_lacks() {
    for algorithm in 0..ALGORITHMS {
        let mut net = formed(&api(algorithm));
        assert!(check(&net, "a", "pro", 300));
        net.run(SECOND);
        net.partition("a", "c");
        net.partition("b", "c");
        net.run(5 * SECOND);
        assert!(check(&net, "a", "pro", 5));
        net.run(SECOND);
        assert!(!check(&net, "a", "free", 1));
        net.run(SECOND);
        net.reconnect();
        net.run(10 * SECOND);
        assert_eq!(left(&net, "pro"), [2_695; 3], "{algorithm}");
    }
}

#[test]
fn a_member_that_returns_gets_the_usage_and_the_newer_plan() {
    for algorithm in 0..ALGORITHMS {
        let mut net = formed(&api(algorithm));
        assert!(check(&net, "a", "pro", 4));
        net.run(SECOND);
        let disk = Disk::after_stop(&mut net, "c");
        net.run(5 * SECOND);
        assert!(check(&net, "a", "free", 3));
        net.run(SECOND);
        net.start("c", config("c", 3), vec![api(algorithm)]);
        disk.load(&mut net, "c");
        net.run(10 * SECOND);
        assert_eq!(left(&net, "pro"), [2_993; 3], "{algorithm}");
        assert_eq!(plans(&net), ["free"; 3], "{algorithm}");
    }
}

#[test]
fn usage_counts_everywhere_while_only_one_member_has_the_plans() {
    for algorithm in 0..ALGORITHMS {
        let mut net = formed(&Limit::new("l", yearly(algorithm, 5)));
        let reload = |net: &mut Network, name| {
            let plan = Plan::compile(vec![api(algorithm)], Unmatched::Allow).unwrap();
            net.nodes[name].limiter.replace(net.now_ns, plan).unwrap();
            net.run(SECOND);
        };
        assert!(check(&net, "b", "pro", 1));
        reload(&mut net, "a");
        for (name, other) in [("a", "b"), ("b", "a")] {
            let peer = net.peer(name, other);
            assert_eq!(peer.differing_limits, ["l"]);
            assert_eq!((peer.unknown_there.len(), peer.unknown_here), (0, 0));
        }
        assert!(check(&net, "a", "pro", 300));
        net.run(SECOND);
        assert_eq!(left(&net, "pro"), [2_699, 0, 0], "{algorithm}");
        reload(&mut net, "b");
        reload(&mut net, "c");
        net.run(10 * SECOND);
        assert_eq!(left(&net, "pro"), [2_699; 3], "{algorithm}");
        assert_eq!(net.peer("a", "b").differing_limits, [""; 0]);
    }
}

/// The member had them among the strangers, whom a flood evicts first.
#[test]
fn a_member_that_lacks_a_plan_keeps_its_keys_among_the_customers() {
    for algorithm in 0..ALGORITHMS {
        let renamed = api(algorithm).with_named_plans("plan", [("gold", yearly(algorithm, 3_000))]);
        let mut net = Network::new();
        net.start("a", config("a", 3), vec![api(algorithm)]);
        net.start("b", config("b", 3), vec![renamed.clone()]);
        net.run(10 * SECOND);
        assert!(check(&net, "a", "pro", 2));
        net.run(SECOND);
        // One member gets a delta, and the other a snapshot.
        net.start("c", config("c", 3), vec![renamed]);
        net.run(10 * SECOND);
        for name in ["b", "c"] {
            let limiter = &net.nodes[name].limiter;
            let mut saved = Vec::new();
            limiter.saver().save_lasting(net.now_ns, (StorePart::START, usize::MAX), &mut saved);
            let plan = limiter.plan();
            let has_buckets = |id| saved.iter().any(|it| it.rule == id);
            let limit = &plan.rules()[0];
            let found = [limit, plan.bare_plan(limit)].map(|it| has_buckets(it.id()));
            assert_eq!(found, [false, true], "{algorithm}, {name}");
        }
        assert_eq!(left(&net, "gold")[1..], [2_998; 2], "{algorithm}");
        assert_eq!((left(&net, "pro")[0], plans(&net)[0].as_str()), (2_998, "pro"), "{algorithm}");
    }
}

/// Sends so many new `strangers` and `customers` to `a` every 50 ms. It takes 2 ms for each delta.
fn flood(net: &mut Network, seconds: u64, strangers: u64, customers: u64) {
    for _ in 0..20 * seconds {
        let now_ns = net.now_ns;
        for number in 0..strangers + customers {
            let key = (now_ns + number).to_le_bytes();
            let plan: &[u8] = if number < customers { b"pro" } else { b"" };
            let request = Request::check(b"", &key).with_attribute(b"plan", plan);
            net.node("a").limiter.decide(now_ns, &request).unwrap();
        }
        let counts = net.counts("a");
        let busy_ns = (counts.deltas_sent + counts.deltas_received) * 2 * MS;
        net.node("a").cluster.report_work(now_ns, busy_ns, true);
        net.run(50 * MS);
    }
}

/// Of 50 new keys under `plan`, those that have used exactly their one unit at each member.
fn exact_keys(net: &Network, plan: &str) -> [usize; 3] {
    ALL.map(|name| {
        let limiter = &net.nodes[name].limiter;
        let is_exact = |number: &u64| {
            let key = format!("{name} {plan} {number} {}", net.now_ns);
            let request =
                Request::check(b"", key.as_bytes()).with_attribute(b"plan", plan.as_bytes());
            limiter.decide(net.now_ns, &request).unwrap();
            let reader = limiter.usage_reader("l").unwrap();
            reader.read(net.now_ns, key.as_bytes()).used == 1
        };
        (0..50).filter(is_exact).count()
    })
}

#[test]
fn customers_are_sampled_only_if_they_alone_overload_the_members() {
    let quick = bucket("l", 100, 6_000);
    let plans = [("pro", quick.quota().clone())];
    let late = quick.with_overdraft(Overdraft::new(4).with_when_late(WhenLate::Allow));
    let lasting = Limit::new("l", yearly(1, 1_000));
    for limit in [
        late.with_named_plans("plan", plans),
        lasting.with_named_plans("plan", [("pro", yearly(1, 2_000))]),
    ] {
        let mut net = Network::new();
        for name in ALL {
            let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
            net.start_within(name, config(name, 3), (plan, 1 << 24));
        }
        net.run(3 * SECOND);
        flood(&mut net, 8, 100, 1);
        assert_eq!(exact_keys(&net, "pro"), [50; 3]);
        assert!(exact_keys(&net, "").iter().all(|it| *it < 25));
        flood(&mut net, 6, 0, 100);
        assert!(exact_keys(&net, "pro").iter().all(|it| *it < 25));
        // The strangers alone keep the sampling going.
        flood(&mut net, 80, 20, 0);
        assert_eq!(exact_keys(&net, "pro"), [50; 3]);
        assert!(net.status("a").sampling_weight > 1);
    }
}
