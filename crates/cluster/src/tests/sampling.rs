//! Who samples, and what stays exact meanwhile. The simulator's `sampling.rs` judges the rates.

use std::time::Duration;

use limiter::internals::Counted;
use limiter::{
    CustomerPlan, CustomerTable, Limit, Lockout, Op, Overdraft, Override, Plan, Request,
    ReserveOptions, Selector, Unmatched, WhenIsolated, WhenLate,
};

use super::network::{Network, bucket, config};
use crate::config::{MS, SECOND};

const ALL: [&str; 3] = ["a", "b", "c"];
const STEP_NS: u64 = 50 * MS;

fn plan(per_minute: u64) -> Plan {
    Plan::compile(vec![late(bucket("l", per_minute.min(100), 60 * per_minute))], Unmatched::Allow)
        .unwrap()
}

fn late(limit: Limit) -> Limit {
    limit.with_overdraft(Overdraft::new(4).with_when_late(WhenLate::Allow))
}

fn formed(mut net: Network) -> Network {
    for name in ALL {
        net.start_within(name, config(name, 3), (plan(100), 1 << 24));
    }
    net.run(3 * SECOND);
    net
}

/// Sends 2,000 new keys a second to `a`, which takes `delta_ns` for each delta.
fn flood(net: &mut Network, seconds: u64, delta_ns: u64, has_late_checks: bool) {
    flood_costing(1, net, seconds, delta_ns, has_late_checks);
}

fn flood_costing(cost: u64, net: &mut Network, seconds: u64, delta_ns: u64, has_late_checks: bool) {
    for _ in 0..seconds * SECOND / STEP_NS {
        let now_ns = net.now_ns;
        check_new_keys(net, cost);
        let counts = net.counts("a");
        let busy_ns = (counts.deltas_sent + counts.deltas_received) * delta_ns;
        net.node("a").cluster.report_work(now_ns, busy_ns, has_late_checks);
        net.run(STEP_NS);
    }
}

fn check_new_keys(net: &mut Network, cost: u64) {
    let now_ns = net.now_ns;
    for key in (now_ns..now_ns + 100).map(u64::to_le_bytes) {
        net.node("a").limiter.decide(now_ns, &Request::check(b"", &key).with_cost(cost)).unwrap();
    }
}

/// Members that sample with a weight from 16 to 32.
fn sampling() -> Network {
    let mut net = formed(Network::new());
    flood(&mut net, 6, 2 * MS, true);
    assert!(weights(&net).iter().all(|it| (16..=32).contains(it)), "{:?}", weights(&net));
    net
}

fn weights(net: &Network) -> [u64; 3] {
    ALL.map(|name| net.status(name).sampling_weight)
}

/// The units that `a` tolerates in its first limit.
fn tolerated_debt(net: &Network) -> u64 {
    tolerated_debt_at(net, "a")
}

fn tolerated_debt_at(net: &Network, name: &str) -> u64 {
    let why = net.nodes[name].limiter.why(net.now_ns, &Request::check(b"", b"alice")).unwrap();
    match why.limits[0].applied.as_ref().unwrap().counted {
        Counted::Bucket(_, state) => state.tolerated_debt,
        other => panic!("{other:?}"),
    }
}

#[test]
fn neither_late_checks_nor_a_busy_thread_alone_begin_it() {
    for (delta_ns, has_late_checks) in [(MS / 20, true), (MS / 3, false)] {
        let mut net = formed(Network::new());
        flood(&mut net, 15, delta_ns, has_late_checks);
        assert_eq!(weights(&net), [1; 3], "{delta_ns} ns");
    }
}

#[test]
fn debits_refunds_and_reservations_count_exactly() {
    let mut net = sampling();
    let (now_ns, limiter) = (net.now_ns, net.node("b").limiter.clone());
    for key in (0..20_u8).map(|it| [it]) {
        let request = || Request::check(b"", &key);
        limiter.decide(now_ns, &request().with_op(Op::Debit).with_cost(3)).unwrap();
        limiter.decide(now_ns, &request().with_op(Op::Refund)).unwrap();
        limiter.reserve(now_ns, &[request()], &ReserveOptions::default()).unwrap();
        assert_eq!(net.level_key("b", &key), 97);
    }
}

#[test]
fn a_group_samples_within_its_quota_and_takes_no_new_debt() {
    let mut net = sampling();
    net.partition("c", "a");
    net.partition("c", "b");
    flood(&mut net, 2, 2 * MS, true);
    let before = tolerated_debt(&net);
    flood(&mut net, 5, 20 * MS, true);
    assert_eq!(net.members("a"), (2, 3));
    assert_eq!(weights(&net), [16, 16, 8], "a quarter of 66 and of 33");
    assert!((1..before).contains(&tolerated_debt(&net)), "{before}");
}

#[test]
fn a_new_member_loads_the_heavy_keys_without_the_single_samples() {
    let mut net = sampling();
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(100);
    let (now_ns, limiter) = (net.now_ns, net.node("b").limiter.clone());
    limiter.decide(now_ns, &debit).unwrap();
    net.crash("c");
    flood(&mut net, 1, 2 * MS, true);
    let entries = limiter.usage().entries;
    net.start_within("c", config("c", 3), (plan(100), 1 << 24));
    flood(&mut net, 1, 2 * MS, true);
    assert_eq!(net.members("c"), (3, 3));
    assert!(net.level_key("c", b"alice") <= 4);
    let taken = net.counts("c").buckets_taken;
    assert!(entries > 500 && taken * 10 < entries, "{taken} of {entries}");
}

#[test]
fn a_new_member_loads_a_drained_key_that_refills_quickly() {
    let mut net = sampling();
    net.crash("c");
    let now_ns = net.now_ns;
    for name in ["a", "b"] {
        net.node(name).limiter.replace(now_ns, plan(1_500)).unwrap();
    }
    flood(&mut net, 1, 2 * MS, true);
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(100);
    let now_ns = net.now_ns;
    net.node("b").limiter.decide(now_ns, &debit).unwrap();
    net.start_within("c", config("c", 3), (plan(1_500), 1 << 24));
    flood(&mut net, 1, 2 * MS, true);
    assert_eq!(net.members("c"), (3, 3));
    assert!(net.level_key("c", b"alice") <= 25, "a second refills 25");
}

fn cut_off_a(net: &mut Network) {
    net.partition("a", "b");
    net.partition("a", "c");
}

#[test]
fn the_end_of_a_partition_sends_the_heavy_keys_without_the_single_samples() {
    let mut net = sampling();
    cut_off_a(&mut net);
    flood(&mut net, 4, 2 * MS, true);
    assert_eq!(weights(&net)[0], 8, "so about 900 samples are held");
    assert!(net.spend("a", 100) >= 26, "its quota is 33, and a sample takes 8");
    let deltas = net.counts("a").deltas_sent;
    net.reconnect();
    net.run(2 * SECOND);
    assert_eq!(net.members("a"), (3, 3));
    let sent = net.counts("a").deltas_sent - deltas;
    assert!(sent < 100, "{sent}");
    assert!(net.level_key("b", b"alice") <= 71, "33 units, less the refill of two seconds");
}

/// The flood counted exactly once its samples had taken all rows. That hid its load, so the weight fell
/// to its minimum, and the overload lasted.
#[test]
fn a_flood_is_still_sampled_once_no_row_is_left() {
    let mut net = Network::new();
    for name in ALL {
        net.start_within(name, config(name, 3), (plan(100), 1 << 21));
    }
    net.run(3 * SECOND);
    flood(&mut net, 6, 2 * MS, true);
    let before = weights(&net)[0];
    cut_off_a(&mut net);
    flood(&mut net, 9, 2 * MS, true);
    assert!(net.node("a").limiter.share_counts().untracked > 0, "the rows have run out");
    net.reconnect();
    flood(&mut net, 3, 2 * MS, true);
    assert_eq!(net.members("a"), (3, 3));
    assert!(weights(&net).iter().all(|it| 4 * it >= 3 * before), "{before}, {:?}", weights(&net));
}

#[test]
fn a_larger_burst_takes_a_larger_weight_and_spares_the_smaller() {
    let debt_of_small = |large_burst| {
        let mut net = Network::new();
        for name in ALL {
            let large = bucket("large", large_burst, 60 * large_burst);
            let plan =
                Plan::compile(vec![late(bucket("l", 100, 6_000)), late(large)], Unmatched::Allow)
                    .unwrap();
            net.start_within(name, config(name, 3), (plan, 1 << 24));
        }
        net.run(3 * SECOND);
        flood(&mut net, 10, MS / 2, true);
        let deltas = net.counts("a").deltas_sent;
        flood(&mut net, 5, MS / 2, true);
        (tolerated_debt(&net), weights(&net)[0], net.counts("a").deltas_sent - deltas)
    };
    let (equal, unequal) = (debt_of_small(100), debt_of_small(900));
    assert!(unequal.0 < equal.0 && unequal.1 > equal.1, "{equal:?}, {unequal:?}");
    assert!(unequal.2.abs_diff(equal.2) * 5 < equal.2, "{equal:?}, {unequal:?}");
}

#[test]
fn a_reload_keeps_the_tolerated_debt() {
    let mut net = sampling();
    let (now_ns, limiter) = (net.now_ns, net.node("b").limiter.clone());
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(100);
    limiter.decide(now_ns, &debit).unwrap();
    let before = net.remaining("b");
    limiter.replace(now_ns, plan(120)).unwrap();
    assert!(before >= 20 && net.remaining("b").abs_diff(before) <= 1, "{before}");
}

#[test]
fn a_lowered_limit_tolerates_only_its_own_most() {
    let mut net = sampling();
    let now_ns = net.now_ns;
    for name in ALL {
        net.node(name).limiter.replace(now_ns, plan(10)).unwrap();
    }
    flood(&mut net, 1, 2 * MS, true);
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(10);
    let (now_ns, limiter) = (net.now_ns, net.node("b").limiter.clone());
    limiter.decide(now_ns, &debit).unwrap();
    let why = limiter.why(now_ns, &Request::check(b"", b"alice")).unwrap();
    let Counted::Bucket(_, state) = why.limits[0].applied.as_ref().unwrap().counted else {
        panic!("{why:?}");
    };
    assert_eq!(state.tolerated_debt, 16, "two more members have a price of 20");
}

#[test]
fn the_weight_outgrows_the_cost_of_a_flood() {
    let mut net = formed(Network::new());
    flood_costing(3, &mut net, 10, MS, true);
    let before = net.counts("a").deltas_sent;
    flood_costing(3, &mut net, 5, MS, true);
    let deltas = net.counts("a").deltas_sent - before;
    assert!(deltas < 5 * 300, "{deltas} deltas with {:?}", weights(&net));
}

#[test]
fn a_reset_clears_a_deep_debt_on_all_members() {
    let mut net = sampling();
    flood(&mut net, 120, 4 * MS, true);
    for _ in 0..20 {
        for name in ALL {
            net.spend(name, 30);
        }
        flood(&mut net, 1, 4 * MS, true);
    }
    assert!(net.reset("a", b"alice") > 220, "no delta of usage is that large");
    net.run(SECOND);
    assert_eq!(ALL.map(|name| net.level_key(name, b"alice")), [100; 3]);
}

#[test]
fn a_member_that_starts_tolerates_the_debt_of_its_peers() {
    let mut net = sampling();
    flood(&mut net, 60, 2 * MS, true);
    net.crash("c");
    net.start_within("c", config("c", 3), (plan(100), 1 << 24));
    net.run(SECOND);
    let [old, new] = ["a", "c"].map(|name| tolerated_debt_at(&net, name));
    assert!(old > 70 && new.abs_diff(old) <= 1, "{old} and {new}");
}

#[test]
fn a_steady_flood_keeps_its_weight_while_checks_stay_late() {
    let mut net = sampling();
    let before = weights(&net)[0];
    // The thread has other work for a third of its time, however few deltas there are.
    let counts = net.counts("a");
    let mut busy_ns = (counts.deltas_sent + counts.deltas_received) * 2 * MS;
    for _ in 0..30 * SECOND / STEP_NS {
        let now_ns = net.now_ns;
        check_new_keys(&mut net, 1);
        busy_ns += STEP_NS / 3;
        net.node("a").cluster.report_work(now_ns, busy_ns, true);
        net.run(STEP_NS);
    }
    assert!(weights(&net)[0] * 4 <= before * 5, "{before}, then {:?}", weights(&net));
}

#[test]
fn the_weight_outlasts_the_pause_between_two_pulses() {
    let mut net = sampling();
    let before = weights(&net)[0];
    net.run(3 * SECOND);
    assert!(weights(&net)[0] * 2 > before, "{before}, then {:?}", weights(&net));
}

/// Members with `limit`, whose table lists `alice`, once a flood has made them sample.
fn holding(limit: &Limit) -> Network {
    let mut net = Network::new();
    for name in ALL {
        let mut table = CustomerTable::builder(limit).unwrap();
        let id = table.add_plan(CustomerPlan::new(None, limit.quota().clone())).unwrap();
        table.add_row(b"alice", id).unwrap();
        let plan =
            Plan::compile(vec![limit.clone(), late(bucket("l", 1_000, 60_000))], Unmatched::Allow);
        let plan = plan.unwrap().with_customers(limit.name(), table.finish()).unwrap();
        net.start_within(name, config(name, 3), (plan, 1 << 25));
    }
    net.run(3 * SECOND);
    flood(&mut net, 6, 2 * MS, true);
    assert!(weights(&net)[1] > 1, "{:?}", weights(&net));
    net
}

/// Sends `op` once for each of `keys` to `b`, and returns the units that its first limit has counted.
fn counted(net: &mut Network, op: Op, keys: &[Vec<u8>]) -> u64 {
    let (now_ns, limiter) = (net.now_ns, net.node("b").limiter.clone());
    let reader = limiter.usage_reader("long").unwrap();
    let count = |key: &Vec<u8>| {
        assert!(
            limiter.decide(now_ns, &Request::check(b"", key).with_op(op)).unwrap().verdict.allowed
        );
        reader.read(now_ns, key).used
    };
    keys.iter().map(count).sum()
}

fn strangers() -> Vec<Vec<u8>> {
    (0..1_000).map(|it| format!("stranger-{it}").into_bytes()).collect()
}

#[test]
fn few_new_keys_get_a_bucket_but_customers_and_debits_do() {
    let mut net = holding(&bucket("long", 1_000, 1_000));
    assert!((1..30).contains(&counted(&mut net, Op::Check, &strangers())));
    assert_eq!(counted(&mut net, Op::Check, &[b"alice".to_vec()]), 1);
    assert_eq!(counted(&mut net, Op::Debit, &[b"bob".to_vec()]), 1);
    assert_eq!(counted(&mut net, Op::Check, &[b"bob".to_vec()]), 2, "a bucket counts exactly");
}

/// An override has buckets of its own, which the table's index does not know.
#[test]
fn a_customer_counts_exactly_in_an_override_too() {
    let limit = bucket("long", 1_000, 1_000);
    let search = Selector::default().with_endpoints(["/search"]);
    let overrides = vec![Override::new(search, limit.quota().clone())];
    let mut net = holding(&limit.with_overrides(overrides));
    let (now_ns, limiter) = (net.now_ns, net.node("b").limiter.clone());
    let used = |key: &[u8]| {
        let request = Request::check(b"/search", key);
        limiter.decide(now_ns, &request).unwrap();
        let peeked = limiter.decide(now_ns, &request.with_cost(0).with_details(true)).unwrap();
        1_000 - peeked.details[0].remaining.unwrap()
    };
    assert_eq!(used(b"alice"), 1);
    assert!((1..30).contains(&strangers().iter().map(|it| used(it)).sum::<u64>()));
}

#[test]
fn a_small_limit_a_lockout_and_evict_false_count_every_new_key() {
    let long = |burst| bucket("long", burst, burst);
    let lockout = Lockout::new(vec![Duration::from_secs(60)]).unwrap();
    for limit in [long(99), long(1_000).with_lockout(lockout), long(1_000).with_eviction(false)] {
        let mut net = holding(&limit);
        assert_eq!(counted(&mut net, Op::Check, &strangers()), 1_000, "{limit:?}");
    }
}

#[test]
fn a_new_key_does_not_get_past_when_isolated() {
    let mut net = holding(&bucket("long", 1_000, 1_000).with_when_isolated(WhenIsolated::Deny));
    cut_off_a(&mut net);
    net.run(2 * SECOND);
    assert!(weights(&net)[0] > 1);
    let (now_ns, limiter) = (net.now_ns, net.node("a").limiter.clone());
    for key in strangers() {
        assert!(!limiter.decide(now_ns, &Request::check(b"", &key)).unwrap().verdict.allowed);
    }
}

#[test]
fn sampling_ends_once_a_slow_host_is_fast_again() {
    let mut net = sampling();
    let counts = net.counts("a");
    let slow = counts.deltas_sent + counts.deltas_received;
    for _ in 0..150 * SECOND / STEP_NS {
        check_new_keys(&mut net, 1);
        let (now_ns, counts) = (net.now_ns, net.counts("a"));
        let fast = counts.deltas_sent + counts.deltas_received - slow;
        net.node("a").cluster.report_work(now_ns, slow * 2 * MS + fast * MS / 50, false);
        net.run(STEP_NS);
    }
    assert_eq!(weights(&net), [1; 3]);
}
