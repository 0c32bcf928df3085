//! A member gains a limit whose usage its peers have. It used to get that usage only after the next
//! change of the membership.

use limiter::{
    CustomerPlan, CustomerTable, Limit, Op, Operation, Plan, Quota, Rate, Request, ReserveOptions,
    Unmatched,
};

use super::disk::{Disk, quotas};
use super::network::{Network, bucket, config, hourly};
use super::reservations::release;
use crate::config::{MS, SECOND};

pub(super) const ALL: [&str; 3] = ["a", "b", "c"];

/// Three members with the limit `l`, whose comparisons have ended.
pub(super) fn stable(quota: &Quota) -> Network {
    let mut net = Network::new();
    start_all(&mut net, quota);
    net
}

fn start_all(net: &mut Network, quota: &Quota) {
    for name in ALL {
        net.start(name, config(name, 3), vec![Limit::new("l", quota.clone())]);
    }
    net.run(4 * SECOND);
}

fn reload(net: &Network, name: &str, limits: Vec<Limit>) {
    let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
    net.nodes[name].limiter.replace(net.now_ns, plan).unwrap();
}

pub(super) fn lose(net: &Network, name: &str) {
    reload(net, name, vec![hourly("other")]);
}

pub(super) fn gain(net: &Network, name: &str, quota: &Quota) {
    reload(net, name, vec![Limit::new("l", quota.clone())]);
}

pub(super) fn debit(net: &Network, name: &str, units: u64) {
    let request = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(units);
    net.nodes[name].limiter.decide(net.now_ns, &request).unwrap();
}

/// A stable cluster in which `b` and `c` count 60 units, and `a` lacks the limit.
fn lacking_at_a(quota: &Quota) -> Network {
    let mut net = stable(quota);
    lose(&net, "a");
    debit(&net, "b", 60);
    net.run(2 * SECOND);
    net
}

#[track_caller]
pub(super) fn assert_left(net: &Network, units: u64) {
    for (name, node) in &net.nodes {
        let plan = node.limiter.plan();
        assert_eq!(net.remaining(name), units, "{name}: {:?}", plan.rules()[0].quota());
        assert_eq!(net.status(name).fetching, [""; 0], "{name}");
    }
}

#[test]
fn usage_from_before_and_during_a_fetch_counts_once() {
    for quota in quotas() {
        let mut net = lacking_at_a(&quota);
        net.far.set_round_trip(&["a"], &["b"], 150 * MS);
        net.far.set_round_trip(&["c"], &["a", "b"], 60 * MS);
        gain(&net, "a", &quota);
        net.touch("a");
        assert_eq!(net.status("a").fetching, ["l"]);
        for name in ALL.repeat(10) {
            debit(&net, name, 3);
            net.refund(name, b"alice");
            net.run(20 * MS);
        }
        net.run(SECOND);
        assert_left(&net, 180);
    }
}

#[test]
fn a_limit_that_was_gone_only_between_two_polls_is_fetched() {
    let [quota, ..] = quotas();
    let mut net = stable(&quota);
    debit(&net, "b", 60);
    net.run(SECOND);
    for interim in [hourly("other"), Limit::new("l", Quota::Unlimited)] {
        reload(&net, "a", vec![interim]);
        gain(&net, "a", &quota);
        net.run(300 * MS);
        assert_left(&net, 240);
    }
}

#[test]
fn a_peer_that_lacks_the_limit_is_not_awaited_and_one_that_has_just_gained_it_is_not_enough() {
    let [quota, ..] = quotas();
    let mut net = lacking_at_a(&quota);
    lose(&net, "b");
    net.run(SECOND);
    gain(&net, "a", &quota);
    net.run(300 * MS);
    assert_eq!((net.remaining("a"), net.status("a").fetching), (240, vec![]));
    gain(&net, "b", &quota);
    net.run(300 * MS);
    for name in ["a", "b"] {
        lose(&net, name);
        gain(&net, name, &quota);
    }
    net.run(300 * MS);
    assert_left(&net, 240);
}

#[test]
fn a_limit_that_is_gained_in_a_partition_keeps_the_usage_of_both_sides() {
    for quota in quotas() {
        let mut net = stable(&quota);
        debit(&net, "b", 56);
        net.spend_key("b", b"bob", 7);
        net.run(2 * SECOND);
        // A missing member keeps the segments open, and prevents all comparisons.
        net.crash("c");
        net.run(SECOND);
        debit(&net, "a", 4);
        net.run(SECOND);
        net.partition("a", "b");
        net.run(SECOND);
        lose(&net, "a");
        gain(&net, "a", &quota);
        debit(&net, "a", 10);
        debit(&net, "b", 5);
        net.run(SECOND);
        net.reconnect();
        net.run(2 * SECOND);
        assert_eq!(net.remaining_key("a", b"bob"), net.remaining_key("b", b"bob"), "{quota:?}");
        net.start("c", config("c", 3), vec![Limit::new("l", quota.clone())]);
        net.run(SECOND);
        assert_left(&net, 225);
    }
}

/// `b` never hears of the gain, so it adds to the segment that has the fetched usage.
#[test]
fn usage_that_is_fetched_around_a_cut_link_counts_once() {
    for quota in quotas() {
        let mut net = stable(&quota);
        lose(&net, "a");
        net.partition("a", "b");
        net.run(2 * SECOND);
        debit(&net, "b", 60);
        net.run(3 * SECOND);
        gain(&net, "a", &quota);
        net.run(SECOND);
        debit(&net, "b", 1);
        net.run(3 * SECOND);
        net.reconnect();
        net.run(4 * SECOND);
        assert_left(&net, 239);
    }
}

#[test]
fn a_member_whose_snapshot_lacks_the_limit_fetches_it_from_another_peer() {
    let [quota, ..] = quotas();
    let mut net = lacking_at_a(&quota);
    net.crash("c");
    net.run(SECOND);
    net.far.set_round_trip(&["c"], &["b"], 40 * MS);
    net.start("c", config("c", 3), vec![Limit::new("l", quota)]);
    net.run(SECOND);
    assert_eq!(net.remaining("c"), 240);
}

#[test]
fn a_limit_that_is_gained_at_a_cold_start_is_fetched() {
    let [quota, ..] = quotas();
    let mut net = lacking_at_a(&quota);
    let disks = ALL.map(|name| (name, Disk::save(&mut net, name)));
    ALL.into_iter().for_each(|name| net.crash(name));
    for (name, disk) in disks {
        disk.start(&mut net, (name, config(name, 3)), &quota);
    }
    net.run(1_500 * MS);
    assert_left(&net, 240);
}

#[test]
fn only_the_gained_limit_travels_and_only_once() {
    let mut net = stable(hourly("l").quota());
    let both = || vec![hourly("new"), hourly("l")];
    reload(&net, "b", both());
    (0..100_u8).for_each(|key| _ = net.spend_key("b", &[key], 1));
    for _ in 0..3 {
        net.run(2 * SECOND);
        reload(&net, "a", both());
    }
    assert_eq!(ALL.map(|name| net.counts(name).buckets_given), [0, 100, 0]);
}

#[test]
fn a_key_with_an_override_is_fetched_once_its_ticks_are_sure() {
    let [quota, ..] = quotas();
    let mut net = lacking_at_a(&quota);
    let request = Request::check(b"", b"alice");
    let larger = bucket("", 1_000, 7).quota().clone();
    net.operate("b", &Operation::Override { request, limit: "l", quota: larger, for_ns: None })
        .unwrap();
    net.run(6 * SECOND);
    gain(&net, "a", &quota);
    net.run(SECOND);
    assert_eq!(net.status("a").fetching, ["l"]);
    net.run(2 * SECOND);
    assert_left(&net, 940);
}

#[test]
fn what_a_trial_has_refilled_counts_again_when_it_is_undone() {
    let quota = hourly("l").quota().clone();
    let mut net = stable(&quota);
    debit(&net, "b", 60);
    gain(&net, "a", bucket("", 100_000, 100_000).quota());
    net.run(3 * SECOND);
    gain(&net, "a", &quota);
    net.run(300 * MS);
    assert_left(&net, 40);
}

/// Gives `name` the limit `l` with a table. Each row has a key, the name of any plan, and a quota.
fn load_table(net: &Network, name: &str, rows: &[(&str, Option<&str>, &Quota)]) {
    load_table_in(net, name, &hourly("l"), rows);
}

fn load_table_in(net: &Network, name: &str, limit: &Limit, rows: &[(&str, Option<&str>, &Quota)]) {
    let mut table = CustomerTable::builder(limit).unwrap();
    for &(key, plan, quota) in rows {
        let id = table.add_plan(CustomerPlan::new(plan.map(Into::into), quota.clone()));
        table.add_row(key.as_bytes(), id.unwrap()).unwrap();
    }
    let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
    let plan = plan.with_customers("l", table.finish()).unwrap();
    net.nodes[name].limiter.replace(net.now_ns, plan).unwrap();
}

/// One new quota in a table made all members fetch every key of its limit.
#[test]
fn a_customer_with_a_new_quota_moves_no_other_bucket() {
    let usual = hourly("l").quota().clone();
    let slower = bucket("", 100, 7).quota().clone();
    for plan in [None, Some("pro"), Some("new")] {
        let rows = [("bob", Some("pro"), &usual), ("alice", plan, &slower)];
        let mut net = stable(&usual);
        ALL.into_iter().for_each(|name| load_table(&net, name, &rows[..1]));
        net.run(2 * SECOND);
        (0..100_u8).for_each(|key| _ = net.spend_key("b", &[key], 1));
        debit(&net, "b", 60);
        for name in ALL {
            net.run(SECOND);
            load_table(&net, name, &rows);
        }
        net.run(4 * SECOND);
        assert_left(&net, 40);
        let given = ALL.map(|name| net.counts(name).buckets_given);
        assert!(given.iter().all(|buckets| *buckets <= 2), "{plan:?}: {given:?}");
    }
}

/// A new rate for a plan with one customer made each member fetch every key of its limit.
#[test]
fn the_rollout_of_a_plan_moves_no_other_bucket() {
    let usual = hourly("l").quota().clone();
    let slow =
        Quota::TokenBucket { rate: Rate { count: 1, period_ns: 3_600 * SECOND }, burst: 100 };
    let larger = bucket("", 200, 200).quota().clone();
    let mut net = stable(&usual);
    ALL.into_iter().for_each(|name| load_table(&net, name, &[("alice", Some("pro"), &usual)]));
    net.run(2 * SECOND);
    (0..100_u8).for_each(|key| _ = net.spend_key("b", &[key], 1));
    debit(&net, "b", 60);
    for (quota, left) in [(&larger, 140), (&slow, 40), (&usual, 40)] {
        for name in ALL {
            net.run(SECOND);
            load_table(&net, name, &[("alice", Some("pro"), quota)]);
        }
        net.run(4 * SECOND);
        assert_left(&net, left);
        let given = ALL.map(|name| net.counts(name).buckets_given);
        assert!(given.iter().all(|buckets| *buckets <= 4), "{quota:?}: {given:?}");
    }
}

#[test]
fn the_rollout_of_a_higher_rate_moves_no_bucket() {
    let mut net = stable(hourly("l").quota());
    debit(&net, "b", 60);
    for name in ALL {
        net.run(SECOND);
        gain(&net, name, bucket("", 200, 200).quota());
    }
    net.run(4 * SECOND);
    assert_left(&net, 140);
    assert_eq!(ALL.map(|name| net.counts(name).buckets_given), [0; 3]);
}

/// A plan that was slower than the limit's former rate made the members send each other every key.
#[test]
fn a_higher_rate_beside_a_slower_plan_moves_only_the_new_rows() {
    let (quick, free) = (bucket("l", 36_000, 36_000), hourly("l").quota().clone());
    let rows = [("bob", Some("free"), &free), ("alice", Some("free"), &free)];
    let mut net = stable(quick.quota());
    ALL.into_iter().for_each(|name| load_table_in(&net, name, &quick, &rows[..1]));
    net.run(2 * SECOND);
    let given = |net: &Network| ALL.map(|name| net.counts(name).buckets_given);
    let before = given(&net);
    let quicker = bucket("l", 40_000, 40_000);
    load_table_in(&net, "a", &quicker, &rows);
    (0..100_u8).for_each(|key| _ = net.spend_key("a", &[key], 1_000));
    debit(&net, "a", 60);
    net.run(10 * SECOND);
    load_table_in(&net, "b", &quicker, &rows);
    load_table_in(&net, "c", &quicker, &rows);
    net.run(3 * SECOND);
    assert_left(&net, 40);
    let after = given(&net);
    assert!(after.iter().zip(before).all(|(now, then)| now - then <= 2), "{before:?} {after:?}");
}

/// The members that followed later had refilled at the former rate, and kept those units.
#[test]
fn the_rollout_of_a_lower_rate_and_burst_keeps_what_the_first_member_has_counted() {
    let (usual, quick) = (hourly("l").quota().clone(), bucket("", 36_000, 36_000).quota().clone());
    for is_plan in [false, true] {
        let load = |net: &Network, name, quota| match is_plan {
            true => load_table(net, name, &[("alice", Some("pro"), quota)]),
            false => gain(net, name, quota),
        };
        let mut net = Network::new();
        start_all(&mut net, &usual);
        ALL.into_iter().for_each(|name| load(&net, name, &quick));
        net.run(2 * SECOND);
        load(&net, "a", &usual);
        net.run(SECOND);
        debit(&net, "a", 60);
        net.run(10 * SECOND);
        load(&net, "b", &usual);
        net.touch("b");
        assert_eq!(net.status("b").fetching, Vec::<String>::new());
        load(&net, "c", &usual);
        net.run(3 * SECOND);
        assert_left(&net, 40);
    }
}

#[test]
fn a_member_that_joins_a_rollout_after_a_trial_of_its_own_fetches() {
    let raised = bucket("", 200, 200).quota().clone();
    let mut net = stable(hourly("l").quota());
    debit(&net, "b", 60);
    net.run(SECOND);
    gain(&net, "b", &raised);
    gain(&net, "c", &raised);
    net.run(SECOND);
    gain(&net, "a", bucket("", 100_000, 100_000).quota());
    net.run(3 * SECOND);
    gain(&net, "a", &raised);
    net.run(300 * MS);
    assert_left(&net, 140);
}

#[test]
fn what_the_trial_of_a_plan_has_refilled_counts_again_when_it_is_undone() {
    let usual = hourly("l").quota().clone();
    let rows = [("alice", Some("pro"), &usual)];
    let mut net = stable(&usual);
    ALL.into_iter().for_each(|name| load_table(&net, name, &rows));
    net.run(2 * SECOND);
    debit(&net, "b", 60);
    load_table(&net, "a", &[("alice", Some("pro"), bucket("", 100_000, 100_000).quota())]);
    net.run(3 * SECOND);
    load_table(&net, "a", &rows);
    net.run(300 * MS);
    assert_left(&net, 40);
}

#[test]
fn a_customer_whose_plan_arrives_after_the_limit_is_fetched_again() {
    let [yearly, ..] = quotas();
    let short = Quota::TokenBucket { rate: Rate { count: 100, period_ns: SECOND }, burst: 100 };
    let subscribe = |net: &Network, name: &str, key: &[u8]| {
        let limit = Limit::new("l", short.clone());
        let mut table = CustomerTable::builder(&limit).unwrap();
        let id = table.add_plan(CustomerPlan::new(None, yearly.clone())).unwrap();
        table.add_row(key, id).unwrap();
        let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
        let plan = plan.with_customers("l", table.finish()).unwrap();
        net.nodes[name].limiter.replace(net.now_ns, plan).unwrap();
    };
    let mut net = stable(&short);
    ALL.into_iter().for_each(|name| subscribe(&net, name, b"alice"));
    debit(&net, "b", 60);
    net.run(2 * SECOND);
    lose(&net, "a");
    subscribe(&net, "a", b"bob");
    net.run(2 * SECOND);
    subscribe(&net, "a", b"alice");
    net.run(SECOND);
    assert_left(&net, 240);
}

#[test]
fn the_slots_of_a_gained_limit_are_restored_at_once_however_long_their_lease() {
    let quota = Quota::Concurrency { limit: 30, lease_ns: 600 * SECOND };
    let mut net = stable(&quota);
    let requests = [Request::check(b"", b"alice")];
    let reserved =
        net.nodes["b"].limiter.reserve(net.now_ns, &requests, &ReserveOptions::default());
    let id = reserved.unwrap().reservation.unwrap().id;
    net.run(2 * SECOND);
    lose(&net, "a");
    gain(&net, "a", &quota);
    net.run(SECOND);
    assert_left(&net, 29);
    release(&mut net, "b", id);
    net.run(SECOND);
    assert_left(&net, 30);
}
