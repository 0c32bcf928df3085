//! Limits that count responses, refusals or a gateway's slots, on a cluster.

use std::time::Duration;

use limiter::internals::{
    CountedEvent, Field, KEY_FIELD, Members, Readings, ReserveAnswer, Reserving, ResponsePart,
    SlotAnswer,
};
use limiter::{Limit, Limiter, Lockout, Plan, Quota, Selector, Settlement, Unmatched};

use super::{Group, INTERVAL, decided};
use crate::support::{DAY, HOUR, START, bucket, check};

/// Five members with the limit `pace`, and a lockout of a day after three of `event`.
fn counting(event: &CountedEvent, pace: u64) -> Group {
    let plan = || {
        let strikes = Limit::new("strikes", Quota::SlidingLog { limit: 3, period_ns: HOUR });
        let lockout = Lockout::new(vec![Duration::from_nanos(DAY)]).unwrap();
        let strikes = strikes.with_unit("strikes").with_lockout(lockout).with_count(event.clone());
        Plan::compile(vec![Limit::new("pace", bucket(pace, 1, HOUR)), strikes], Unmatched::Allow)
            .unwrap()
    };
    Group::with_plan(5, plan, 1 << 22)
}

fn failures() -> CountedEvent {
    CountedEvent::Response { selector: Selector::default(), statuses: vec![401], by_bytes: false }
}

/// Whether a wrong password is tested.
fn guess(node: &Limiter, now_ns: u64) -> bool {
    guess_as(node, now_ns, "guesser")
}

fn readings_of(name: &str) -> Readings<'_> {
    let mut key = Field::new(KEY_FIELD);
    key.add(name.as_bytes());
    Readings::new(Vec::new(), key)
}

fn guess_as(node: &Limiter, now_ns: u64, name: &str) -> bool {
    let checked = node.check_readings(now_ns, &readings_of(name), true).unwrap();
    let is_allowed = decided(checked.answer).verdict.allowed;
    if is_allowed {
        node.report(now_ns, &checked.report.token, 401, ResponsePart::Head).unwrap();
    }
    is_allowed
}

fn separate(group: &Group) {
    group.regroup(START, &[0, 1, 2, 3, 4].map(|at| Members::from_iter([at])));
}

#[test]
fn failures_at_several_members_add_up_to_one_block() {
    let group = counting(&failures(), 1_000);
    let mut now_ns = START;
    let tested = [0, 1, 2, 3].map(|at| {
        let is_tested = guess(&group.nodes[at], now_ns);
        now_ns += INTERVAL;
        group.sync_round(now_ns);
        is_tested
    });
    assert_eq!(tested, [true, true, true, false]);
    for node in &group.nodes {
        assert!(check(node, now_ns, "guesser").retry_after.to_ns() > 23 * HOUR);
        assert!(check(node, now_ns, "user").allowed);
    }
}

#[test]
fn a_partition_quota_below_one_unit_denies_nobody() {
    let group = counting(&failures(), 1_000);
    separate(&group);
    for (at, node) in group.nodes.iter().enumerate() {
        assert_eq!(group.passes(at, START, "user", 10), 10);
        assert_eq!((0..10).filter(|_| guess(node, START)).count(), 3);
    }
}

#[test]
fn the_refusals_of_a_share_or_a_partition_quota_do_not_count() {
    let group = counting(&CountedEvent::Refusal { limit: "pace".into() }, 100);
    let assert_is_only_paced = |key| {
        assert!(group.passes(0, START, key, 40) < 30);
        assert_eq!(check(&group.nodes[0], START, key).limit_name, "pace");
    };
    assert_is_only_paced("above a share");
    separate(&group);
    assert_is_only_paced("above a quota");
}

/// Such reports went to the overflow bucket, which no check read.
#[test]
fn a_member_without_hot_rows_still_counts_failures() {
    let strikes = Limit::new("strikes", Quota::SlidingLog { limit: 3, period_ns: HOUR });
    let strikes = strikes.with_unit("strikes").with_count(failures());
    let plan = || Plan::compile(vec![strikes.clone()], Unmatched::Allow).unwrap();
    let group = Group::with_plan(3, plan, 1 << 20);
    let node = &group.nodes[0];
    assert!((0..3_000).all(|n| guess_as(node, START, &n.to_string())));
    assert!(node.share_counts().rows_full > 0);
    assert_eq!((0..10).filter(|_| guess(node, START)).count(), 3);
}

/// In the overflow bucket, a flood of new keys would take the slots of all other new keys.
#[test]
fn a_member_without_hot_rows_still_gives_each_key_its_slots() {
    let slots = Limit::new("slots", Quota::Concurrency { limit: 6, lease_ns: HOUR });
    let plan = || Plan::compile(vec![slots.clone()], Unmatched::Allow).unwrap();
    let group = Group::with_plan(3, plan, 1 << 20);
    let node = &group.nodes[0];
    let take = |name: &str| {
        let answer = node
            .reserve_readings(START, &readings_of(name), Reserving::Slots, false)
            .unwrap()
            .answer;
        let SlotAnswer::Reserved(ReserveAnswer::Decided(reserved)) = answer else {
            panic!("{answer:?}")
        };
        reserved.reservation
    };
    assert!((0..2_000).all(|n| take(&n.to_string()).is_some()));
    assert!(node.share_counts().rows_full > 0);
    let taken = Vec::from_iter((0..10).filter_map(|_| take("ann")));
    assert_eq!(taken.len(), 6);
    node.settle_reservation(START, taken[1].id, &Settlement::Renew(None)).unwrap();
    node.settle_reservation(START, taken[0].id, &Settlement::Release).unwrap();
    assert_eq!([(); 2].map(|()| take("ann").is_some()), [true, false]);
}
