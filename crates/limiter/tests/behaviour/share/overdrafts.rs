//! `overdraft` and `when_late`.

use std::time::Duration;

use limiter::internals::{Leeway, Loss, Members, View};
use limiter::{
    CustomerPlan, CustomerTable, Limit, Lockout, Op, Overdraft, Override, Plan, Quota, Reason,
    Request, ReserveOptions, Selector, Unmatched, Wait, WhenIsolated, WhenLate,
};

use super::{Group, decided, deferred, view};
use crate::support::{HOUR, MS, SECOND, START, bucket};

const MEMORY_BYTES: u64 = 1 << 20;
const LOG: Quota = Quota::SlidingLog { limit: 10, period_ns: HOUR };
const SLOTS: Quota = Quota::Concurrency { limit: 10, lease_ns: HOUR };

fn compiled(limit: &Limit) -> Plan {
    Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap()
}

fn five(limit: &Limit, overdraft: &Overdraft) -> Group {
    Group::with_plan(5, || compiled(&limit.clone().with_overdraft(overdraft.clone())), MEMORY_BYTES)
}

fn hourly(burst: u64) -> Limit {
    Limit::new("l", bucket(burst, burst, HOUR))
}

fn late(units: u32) -> Overdraft {
    Overdraft::new(units).with_when_late(WhenLate::Allow)
}

fn alice<'a>() -> Request<'a> {
    Request::check(b"", b"alice")
}

fn reason(group: &Group, at: usize, now_ns: u64, cost: u64) -> Reason {
    group.nodes[at].decide(now_ns, &alice().with_cost(cost)).unwrap().verdict.reason
}

fn isolate_all(group: &Group) {
    group.regroup(START, &[0, 1, 2, 3, 4].map(Members::only));
}

#[test]
fn every_member_admits_its_overdraft_without_a_message() {
    let window = Quota::SlidingWindow { limit: 10, period_ns: HOUR };
    for quota in [bucket(10, 10, HOUR), window, LOG] {
        let group = five(&Limit::new("l", quota), &Overdraft::new(4));
        for (at, node) in group.nodes.iter().enumerate() {
            assert_eq!(group.passes(at, START, "alice", 4), 4);
            assert!(!node.flush_wanted());
        }
        let [delta] = group.due(0, START).try_into().unwrap();
        assert_eq!((delta.spent, delta.demand, delta.earmarked), (4, 0, None));
        drop(deferred(group.nodes[1].check(START, &alice(), true).unwrap()));
    }
}

#[test]
fn the_known_level_must_cover_the_overdraft() {
    let group = five(&hourly(10), &Overdraft::new(8));
    assert_eq!(group.passes(0, START, "alice", 8), 8);
    group.sync_round(START);
    assert_eq!(group.passes(1, START, "alice", 8), 2);
}

#[test]
fn a_quiet_key_that_has_taken_its_last_unit_is_told_when_the_next_one_refills() {
    let group = five(&Limit::new("l", bucket(10, 10, SECOND)), &Overdraft::new(10));
    let (node, request) = (&group.nodes[0], alice().with_cost(10));
    let decision = node.decide(START, &request).unwrap();
    let [limit] = node.service_limits(START, &request, &decision).try_into().unwrap();
    assert_eq!((limit.remaining, limit.more_after), (0, Some(Wait::from_ns(100 * MS))));

    let peek = alice().with_op(Op::Peek);
    let denied = node.decide(START, &peek).unwrap();
    let [limit] = node.service_limits(START, &peek, &denied).try_into().unwrap();
    assert_eq!(limit.more_after, Some(denied.verdict.retry_after));

    group.sync_round(START);
    assert_eq!(reason(&group, 1, START + 100 * MS, 1), Reason::Ok);
}

#[test]
fn the_refill_repays_what_passed_above_the_limit() {
    let group = five(&Limit::new("l", bucket(2, 1, SECOND)), &Overdraft::new(2));
    (0..5).for_each(|at| assert_eq!(group.passes(at, START, "alice", 2), 2));
    group.sync_round(START);
    assert_eq!(reason(&group, 3, START + 9 * SECOND - 1, 1), Reason::Limit);
    assert_eq!(reason(&group, 4, START + 9 * SECOND, 1), Reason::Ok);
}

#[test]
fn a_denial_suspends_both_settings_on_every_member_for_two_seconds() {
    let group = five(&hourly(20), &late(8));
    assert_eq!(reason(&group, 0, START, 8), Reason::Ok);
    group.sync_round(START);
    assert_eq!(reason(&group, 0, START, 13), Reason::Limit);
    group.sync_round(START);
    assert!(group.passes(1, START + MS, "alice", 8) < 4);
    assert_eq!(group.passes(2, START + 3 * SECOND, "alice", 12), 12);
}

#[test]
fn a_check_passes_late_only_after_its_wait_and_up_to_one_burst() {
    let group = five(&Limit::new("l", bucket(20, 20, SECOND)), &late(8));
    assert_eq!(group.passes(0, START, "alice", 8), 8);
    let ticket = deferred(group.nodes[0].check(START, &alice(), true).unwrap());
    let ticket = deferred(group.nodes[0].retry(START, ticket, false));
    assert!(decided(group.nodes[0].retry(START, ticket, true)).verdict.allowed);
    assert_eq!(group.passes(0, START, "alice", 11), 11);
    assert_eq!(group.nodes[0].share_counts().passed_late, 11, "the level alone gives the last");
    // The level has refilled, but no peer knows of the burst yet.
    assert_eq!(reason(&group, 0, START + SECOND, 1), Reason::Share);
}

#[test]
fn no_cost_above_the_overdraft_passes_late() {
    for (cost, want) in [(8, Reason::Ok), (9, Reason::Share)] {
        let group = five(&hourly(20), &late(8));
        assert_eq!(reason(&group, 0, START, 8), Reason::Ok);
        assert_eq!(reason(&group, 0, START, cost), want);
    }
}

#[test]
fn neither_setting_takes_units_that_a_peer_has_earmarked() {
    let group = five(&hourly(20), &late(8));
    let ticket = deferred(group.nodes[0].check(START, &alice().with_cost(17), true).unwrap());
    group.sync_round(START);
    assert_eq!(group.passes(1, START, "alice", 8), 3);
    assert!(decided(group.nodes[0].retry(START, ticket, false)).verdict.allowed);
}

#[test]
fn a_partition_gives_each_member_its_overdraft_once() {
    for overdraft in [Overdraft::new(8), late(8)] {
        let group = five(&Limit::new("l", bucket(10, 10, SECOND)), &overdraft);
        isolate_all(&group);
        assert_eq!(group.passes(0, START, "alice", 10), 8);
        let verdict = group.nodes[0].decide(START, &alice()).unwrap().verdict;
        assert_eq!((verdict.reason, verdict.retry_after.to_ns()), (Reason::Share, 500 * MS));
        let later = (1..=100).map(|tenth| group.passes(0, START + tenth * 100 * MS, "alice", 10));
        assert_eq!(later.sum::<usize>(), 20, "a fifth of the refill");
    }
}

#[test]
fn late_checks_lift_no_partition_quota() {
    let group = five(&hourly(100), &late(8));
    group.regroup(START, &[(0..2).collect(), (2..5).collect()]);
    let passed = |nodes: std::ops::Range<usize>| -> usize {
        nodes.map(|at| group.passes(at, START, "alice", 100)).sum()
    };
    assert_eq!((passed(0..2), passed(2..5)), (40, 60));
}

#[test]
fn a_partition_gives_a_spent_key_nothing_and_tells_it_the_right_wait() {
    let group = five(&Limit::new("l", bucket(5, 1, SECOND)), &Overdraft::new(5));
    assert_eq!(group.passes(0, START, "alice", 5), 5);
    group.sync_round(START);
    isolate_all(&group);
    for node in &group.nodes {
        let verdict = node.decide(START, &alice().with_cost(2)).unwrap().verdict;
        assert_eq!((verdict.allowed, verdict.retry_after.to_ns()), (false, 2 * SECOND));
    }
    (0..5).for_each(|at| assert_eq!(reason(&group, at, START + 2 * SECOND, 2), Reason::Ok));
}

#[test]
fn an_isolated_member_that_denies_has_no_overdraft() {
    let group = five(&hourly(10).with_when_isolated(WhenIsolated::Deny), &late(8));
    let view = View { isolated: true, ..view(5, 0, Members::only(0)) };
    let loss = Loss { view: &view, age_ns_max: u64::MAX, fold: &[], unknown: &[] };
    group.nodes[0].replica().lose(START, &loss);
    assert_eq!(reason(&group, 0, START, 1), Reason::Isolated);
}

#[test]
fn a_reservation_within_the_overdraft_needs_no_message_despite_a_lockout() {
    let lockout = Lockout::new(vec![Duration::from_mins(1)]).unwrap();
    let limit = hourly(3).with_lockout(lockout).with_overdraft(Overdraft::new(1));
    let plan = || compiled(&limit);
    for node in &Group::with_plan(5, plan, MEMORY_BYTES).nodes {
        let reserved = node.reserve(START, &[alice()], &ReserveOptions::default()).unwrap();
        assert!(reserved.reservation.is_some() && !node.flush_wanted());
    }
}

#[test]
fn overrides_inherit_in_proportion_unless_they_have_their_own() {
    let quotas =
        [bucket(1_000, 1, SECOND), bucket(50, 1, SECOND), bucket(2, 1, SECOND), LOG, SLOTS];
    let overrides = quotas.iter().chain(&quotas[..3]).enumerate().map(|(index, quota)| {
        Override::new(Selector::default().with_endpoints([format!("/{index}")]), quota.clone())
    });
    let limit = hourly(100).with_overrides(overrides);
    let overdraft = late(8).with_override(5, 0).with_override(6, 30).with_override(7, 30);
    let plan = compiled(&limit.with_overdraft(overdraft));
    let leeways = plan.rules().iter().map(limiter::internals::Rule::leeway);
    let (units, late): (Vec<_>, Vec<_>) =
        leeways.map(|it| (it.overdraft, u8::from(it.when_late == WhenLate::Allow))).unzip();
    assert_eq!(units, [8, 8, 4, 1, 1, 0, 0, 30, 2]);
    assert_eq!(late, [1, 1, 1, 1, 0, 0, 0, 1, 1]);
}

#[test]
fn a_rate_that_is_slow_and_below_the_limits_inherits_no_when_late() {
    let minute = 60 * SECOND;
    let quotas = [bucket(50, 50, minute), bucket(20, 20, 24 * HOUR), bucket(900, 200, minute)];
    let overrides = quotas.into_iter().enumerate().map(|(index, quota)| {
        Override::new(Selector::default().with_endpoints([format!("/{index}")]), quota)
    });
    let limit = Limit::new("l", bucket(100, 100, minute)).with_overrides(overrides);
    let plan = compiled(&limit.with_overdraft(late(8)));
    let late = plan.rules().iter().map(|it| it.leeway().when_late == WhenLate::Allow);
    assert_eq!(Vec::from_iter(late), [true, true, false, true]);
}

#[test]
fn customers_get_the_overdraft_of_their_plan_in_either_order_of_the_calls() {
    let limit = hourly(20);
    let table = || {
        let mut builder = CustomerTable::builder(&limit).unwrap();
        for (key, name, burst) in [("a", "small", 10), ("b", "pro", 30), ("c", "pro", 15)] {
            let plan = CustomerPlan::new(Some(name.into()), bucket(burst, 1, HOUR));
            let plan = builder.add_plan(plan).unwrap();
            builder.add_row(key.as_bytes(), plan).unwrap();
        }
        builder.finish()
    };
    let overdraft = Overdraft::new(8).with_plan("pro", 20);
    let plan =
        || compiled(&limit.clone().with_overdraft(overdraft.clone())).with_customers("l", table());
    let group = Group::with_plan(5, || plan().unwrap(), MEMORY_BYTES);
    assert_eq!(["a", "b", "c", "z"].map(|key| group.passes(0, START, key, 30)), [4, 20, 10, 8]);
}

#[test]
fn a_reload_changes_the_overdraft_and_keeps_the_usage() {
    let group = five(&hourly(20), &Overdraft::new(6));
    assert_eq!(group.passes(0, START, "alice", 6), 6);
    let raised = compiled(&hourly(20).with_overdraft(Overdraft::new(9)));
    assert_ne!(raised.fingerprint(), group.nodes[0].plan().fingerprint());
    assert_eq!(group.nodes[0].replace(START, raised).unwrap().changed, 1);
    assert_eq!(group.passes(0, START, "alice", 6), 3);
    group.nodes[0].replace(START, compiled(&hourly(20))).unwrap();
    assert_eq!(group.nodes[0].plan().rules()[0].leeway(), Leeway::default());
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [11; 5]);
}

#[test]
fn limits_that_cannot_repay_or_must_not_overshoot_refuse_the_settings() {
    let lockout = Lockout::new(vec![Duration::from_mins(1)]).unwrap();
    let of = |quota| Limit::new("l", quota);
    let plain = || hourly(10);
    let with = |limit: Limit, overdraft| {
        Plan::compile(vec![limit.with_overdraft(overdraft)], Unmatched::Allow)
            .map_err(|it| it.message)
    };
    for (result, want) in [
        (with(of(SLOTS), Overdraft::new(1)), "concurrency"),
        (with(plain().with_exact(true), Overdraft::new(1)), "exact"),
        (with(plain().with_per_node(true), Overdraft::new(1)), "per_node"),
        (with(of(LOG), late(1)), "never repays"),
        (with(plain().with_lockout(lockout), late(1)), "lockout"),
        (with(plain(), late(0)), "no cost above the overdraft"),
        (with(plain(), Overdraft::new(1).with_override(0, 1)), "no override"),
    ] {
        let message = result.unwrap_err();
        assert!(message.contains(want), "{message}");
    }
}
