//! All members get more deltas than they can apply.

use compact::SortedSet;
use limiter::internals::Counted;
use limiter::{Limit, Overdraft, Plan, Quota, Rate, Request, Unmatched, WhenLate, Window};

use super::disk::Disk;
use super::network::{Network, config};
use crate::Readiness;
use crate::config::{MS, SECOND};

const NAMES: [&str; 3] = ["a", "b", "c"];
const CUSTOMERS: u64 = 30_011;
const QUOTA: u64 = 1_000_000;
const STEP_NS: u64 = 10 * MS;
const STEPS: u64 = 6_000;
/// Each member then has 12,000 deltas a second for each peer, which applies about 16,000 in all.
const CHECKS_PER_STEP: u64 = 60;
const NS_PER_BYTE: u64 = 3_000;

fn plan() -> Plan {
    let rate = Rate { count: 100, period_ns: 60 * SECOND };
    let year = Window::Period(365 * 86_400 * SECOND);
    let limits = vec![
        Limit::new("rate", Quota::TokenBucket { rate, burst: 100 })
            .with_overdraft(Overdraft::new(8).with_when_late(WhenLate::Allow)),
        Limit::new("quota", Quota::FixedWindow { limit: QUOTA, window: year })
            .with_overdraft(Overdraft::new(8)),
    ];
    Plan::compile(limits, Unmatched::Allow).unwrap()
}

fn passes(net: &Network, name: &str, key: &str) -> bool {
    let request = Request::check(b"", key.as_bytes());
    net.nodes[name].limiter.decide(net.now_ns, &request).unwrap().verdict.allowed
}

fn quota_used(net: &Network, name: &str, key: &str) -> u64 {
    let why = net.nodes[name].limiter.why(net.now_ns, &Request::check(b"", key.as_bytes()));
    match why.unwrap().limits[1].applied.as_ref().unwrap().counted {
        Counted::Bucket(_, state) => QUOTA - state.remaining,
        other => panic!("{other:?}"),
    }
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn a_minute_of_too_much_traffic_costs_neither_service_nor_long_usage() {
    let mut net = Network::new();
    for name in NAMES {
        net.start_within(name, config(name, NAMES.len()), (plan(), 128 << 20));
    }
    net.run(1_500 * MS);
    NAMES.iter().for_each(|name| net.node(name).ns_per_byte = NS_PER_BYTE);

    let mut checks = 0;
    let mut flooded = 0;
    for step in 0..STEPS {
        for name in NAMES {
            for _ in 0..CHECKS_PER_STEP {
                assert!(passes(&net, name, &(checks % CUSTOMERS).to_string()), "step {step}");
                checks += 1;
            }
            flooded += u64::from(passes(&net, name, "flood"));
            if step % 100 == 0 {
                let visitor = format!("visitor {name} {step}");
                assert!((0..40).all(|_| passes(&net, name, &visitor)), "{visitor}");
            }
        }
        net.run(STEP_NS);
    }
    // A burst, and the refill of a minute.
    let due = 200;
    assert!((due * 9 / 10..=2 * due).contains(&flooded), "{flooded}");
    for name in NAMES {
        assert!(net.status(name).behind_ms > 1_000, "{name} was not behind");
    }

    net.run(15 * SECOND);
    for name in NAMES {
        assert_eq!(net.counts(name).peers_lost, 0);
        assert_eq!(net.status(name).behind_ms, 0);
        assert_eq!(quota_used(&net, name, "flood"), flooded);
        let used = (0..CUSTOMERS).map(|key| quota_used(&net, name, &key.to_string()));
        assert_eq!(used.sum::<u64>(), checks);
    }
}

#[test]
fn a_member_that_stops_while_it_is_behind_stores_all_its_usage() {
    let mut net = Network::new();
    net.walls.extend(NAMES.map(|name| (name, 0)));
    let start = |net: &mut Network, name| {
        net.start_within(name, config(name, NAMES.len()), (plan(), 128 << 20));
    };
    NAMES.into_iter().for_each(|name| start(&mut net, name));
    net.run(1_500 * MS);
    let [leaver, peers @ ..] = NAMES;
    peers.iter().for_each(|name| net.node(name).ns_per_byte = 2 * NS_PER_BYTE);
    // The peers need seconds for these keys, and the leaver has a hot bucket for each.
    let keys = 0..CUSTOMERS / 2;
    keys.clone().for_each(|key| assert!(passes(&net, leaver, &key.to_string())));
    net.run(300 * MS);
    // Some of these buckets hold the second unit back, because their first one is in flight.
    let watched: Vec<_> = keys.step_by(20).map(|key| key.to_string()).collect();
    assert!(watched.iter().all(|key| passes(&net, leaver, key)));
    let used_at = |net: &Network, name| -> SortedSet<u64> {
        watched.iter().map(|key| quota_used(net, name, key)).collect()
    };
    assert_eq!(used_at(&net, leaver), SortedSet::from([2]));

    let now_ns = net.now_ns;
    net.node(leaver).cluster.leave(now_ns);
    net.run(1_100 * MS);
    assert_eq!(net.status(leaver).readiness, Readiness::Left);
    let disk = Disk::save(&mut net, leaver);
    for peer in peers {
        assert!(used_at(&net, peer).contains(&0), "{peer} has caught up");
        net.sever(peer, leaver);
        net.node(peer).ns_per_byte = 0;
    }
    net.crash(leaver);
    net.run(2 * SECOND);

    start(&mut net, leaver);
    disk.load(&mut net, leaver);
    net.run(10 * SECOND);
    for name in NAMES {
        assert_eq!(
            (net.members(name), used_at(&net, name)),
            ((3, 3), SortedSet::from([2])),
            "{name}"
        );
    }
}

/// Only the member whose own round was behind used to show it.
#[test]
fn an_idle_member_reports_that_a_peer_has_saturated_the_cluster() {
    let mut net = Network::new();
    for name in NAMES {
        net.start_within(name, config(name, NAMES.len()), (plan(), 128 << 20));
    }
    net.run(1_500 * MS);
    let saturated = |net: &Network| NAMES.map(|name| net.status(name).is_saturated);
    assert!(!saturated(&net).contains(&true));

    NAMES.iter().for_each(|name| net.node(name).ns_per_byte = NS_PER_BYTE);
    (0..2 * CUSTOMERS).for_each(|key| _ = passes(&net, NAMES[0], &key.to_string()));
    net.run(3 * SECOND);
    assert!(!saturated(&net).contains(&false));
    assert_eq!(net.status(NAMES[1]).behind_ms, 0);

    net.run(30 * SECOND);
    assert!(!saturated(&net).contains(&true));
}
