//! Concurrency limits on one node.

use std::time::Duration;

use limiter::{
    Limit, Limiter, Op, Operation, Plan, Quota, Reason, Request, SettleOutcome, Settlement,
    Unmatched, Wait, WhenFull,
};

use super::{call, commit, in_tokens, lasting, left, release, reserve, reserve_many, reserve_with};
use crate::support::{DAY, SECOND, START, bounded, bucket, limiter, per_key, submit};

const LEASE: u64 = 30 * SECOND;

fn slots(limit: u64) -> Quota {
    Quota::Concurrency { limit, lease_ns: LEASE }
}

fn renew(limiter: &Limiter, now_ns: u64, id: limiter::ReservationId) -> (SettleOutcome, Wait) {
    let settled = limiter.settle_reservation(now_ns, id, &Settlement::Renew(None)).unwrap();
    (settled.outcome, settled.ttl)
}

#[test]
fn each_call_takes_one_slot_until_it_is_settled() {
    let limiter = per_key(slots(10));
    let ids = reserve_many(&limiter, START, 5_000, 12);
    assert_eq!(ids.len(), 10);
    commit(&limiter, START, ids[0], 9_000);
    release(&limiter, START, ids[1]);
    release(&limiter, START, ids[1]);
    assert_eq!(reserve_many(&limiter, START, 1, 12).len(), 2);
}

#[test]
fn the_slots_of_a_dead_caller_return_with_the_lease_and_its_late_release_frees_no_other() {
    for is_swept in [false, true] {
        let (limiter, end) = (per_key(slots(10)), START + LEASE);
        let dead = reserve_many(&limiter, START, 0, 10);
        let denied = limiter.reserve(end - 1, &[call(0)], &lasting(1)).unwrap().decision.verdict;
        assert_eq!((denied.reason, denied.retry_after), (Reason::Limit, Wait::from_ns(1)));
        if is_swept {
            limiter.sweep(end, 0);
        }
        assert_eq!(reserve_many(&limiter, end, 0, 12).len(), 10);
        assert_eq!(release(&limiter, end, dead[0]), SettleOutcome::Expired);
        assert_eq!(commit(&limiter, end, dead[1], 1), SettleOutcome::Late);
        assert_eq!(renew(&limiter, end, dead[2]), (SettleOutcome::Expired, Wait::ZERO));
        assert_eq!(left(&limiter, end), [0]);
    }
}

#[test]
fn a_release_frees_its_own_slot_and_not_a_newer_or_older_one() {
    let limiter = per_key(slots(3));
    let ids = [0, 10, 20].map(|second| reserve(&limiter, START + second * SECOND, 0).unwrap());
    release(&limiter, START + 25 * SECOND, ids[1]);
    let free = [29, 30, 49, 50].map(|second| left(&limiter, START + second * SECOND)[0]);
    assert_eq!(free, [1, 2, 2, 3]);
}

#[test]
fn renewals_keep_a_slot_beyond_its_lease() {
    let limiter = per_key(slots(1));
    let granted = reserve_with(&limiter, START, 0, &lasting(3_600)).unwrap();
    assert_eq!(granted.ttl, Wait::from_ns(LEASE));
    for step in 1..=10 {
        let now_ns = START + step * (LEASE - 1);
        assert_eq!(reserve(&limiter, now_ns, 0), None);
        assert_eq!(renew(&limiter, now_ns, granted.id), (SettleOutcome::Ok, Wait::from_ns(LEASE)));
    }
    let now_ns = START + 10 * LEASE;
    let shorter = Settlement::Renew(Some(Duration::from_secs(1)));
    let ttl = limiter.settle_reservation(now_ns, granted.id, &shorter).unwrap().ttl;
    assert_eq!(ttl, Wait::from_ns(LEASE - 10), "a renewal never shortens");
    release(&limiter, now_ns, granted.id);
    assert_eq!(left(&limiter, now_ns), [1]);
}

#[test]
fn a_short_time_to_live_frees_the_slot_before_its_lease_ends() {
    let limiter = per_key(slots(1));
    reserve_with(&limiter, START, 0, &lasting(2)).unwrap();
    assert_eq!(reserve(&limiter, START + 2 * SECOND - 1, 0), None);
    assert!(reserve(&limiter, START + 2 * SECOND, 0).is_some());
}

#[test]
fn a_denied_call_holds_neither_slot_nor_units() {
    let limiter = limiter(vec![Limit::new("slots", slots(1)), in_tokens("t", bucket(100, 1, DAY))]);
    assert_eq!(reserve(&limiter, START, 101), None);
    reserve(&limiter, START, 10).unwrap();
    assert_eq!(reserve(&limiter, START, 10), None);
    assert_eq!(left(&limiter, START), [0, 90]);
}

#[test]
fn no_other_operation_takes_or_frees_a_slot() {
    let limiter = per_key(slots(2));
    reserve(&limiter, START, 0).unwrap();
    for op in [Op::Check, Op::Debit, Op::Refund, Op::Reset] {
        assert!(submit(&limiter, START, &call(5).with_cost(2).with_op(op)).allowed);
        assert_eq!(left(&limiter, START), [1], "{op:?}");
    }
    limiter.operate(START, &Operation::Reset { request: call(0), limit: None }).unwrap();
    let named = limiter.operate(START, &Operation::Reset { request: call(0), limit: Some("l") });
    assert!(named.unwrap_err().to_string().contains("is a concurrency limit"));
    reserve(&limiter, START, 0).unwrap();
    assert_eq!(submit(&limiter, START, &call(0)).reason, Reason::Limit);
}

#[test]
fn an_operator_gives_one_key_more_slots() {
    let limiter = per_key(slots(1));
    let first = reserve(&limiter, START, 0).unwrap();
    let more = Operation::Override { request: call(0), limit: "l", quota: slots(3), for_ns: None };
    limiter.operate(START, &more).unwrap();
    assert_eq!(reserve_many(&limiter, START, 0, 5).len(), 2);
    release(&limiter, START, first);
    assert_eq!(left(&limiter, START), [1]);
}

#[test]
fn refuses_invalid_concurrency_limits() {
    let error = |limit| Plan::compile(vec![limit], Unmatched::Allow).unwrap_err().message;
    let leased = |lease_ns| Limit::new("l", Quota::Concurrency { limit: 1, lease_ns });
    assert!(error(Limit::new("l", slots(0))).contains("deny = true"));
    assert!(error(Limit::new("l", slots(10_001))).contains("at most 10000 slots"));
    assert!(error(leased(999_999)).contains("lease"));
    assert!(error(leased(DAY + 1)).contains("lease"));
    assert!(error(in_tokens("l", slots(1))).contains("counts calls"));
}

#[test]
fn a_renewal_follows_the_lease_of_a_reload() {
    let limiter = per_key(slots(1));
    let id = reserve(&limiter, START, 0).unwrap();
    let shorter = Limit::new("l", Quota::Concurrency { limit: 1, lease_ns: SECOND });
    limiter.replace(START, Plan::compile(vec![shorter], Unmatched::Allow).unwrap()).unwrap();
    assert_eq!(renew(&limiter, START + 1, id), (SettleOutcome::Ok, Wait::from_ns(SECOND)));
    assert_eq!(reserve(&limiter, START + SECOND, 0), None);
    assert_eq!(renew(&limiter, START + SECOND + 1, id).0, SettleOutcome::Expired);
}

#[test]
fn a_limit_that_was_removed_and_added_again_still_has_its_slots() {
    let limiter = per_key(slots(1));
    let old = reserve(&limiter, START, 0).unwrap();
    for limits in [vec![], vec![Limit::new("l", slots(1))]] {
        limiter.replace(START, Plan::compile(limits, Unmatched::Allow).unwrap()).unwrap();
    }
    assert_eq!(reserve(&limiter, START + 1, 0), None);
    release(&limiter, START + 2, old);
    assert_eq!(left(&limiter, START + 2), [1]);
}

#[test]
fn slots_and_units_return_to_the_overflow_bucket() {
    for quota in super::every_algorithm(1_000) {
        let limits = vec![Limit::new("slots", slots(2)), in_tokens("t", quota.clone())];
        let limiter = bounded(limits, 2, WhenFull::Overflow);
        let other = Request::check(b"", b"bob").with_unit_cost(b"tokens", 1);
        limiter.reserve(START, &[other], &lasting(30)).unwrap();
        let ids = reserve_many(&limiter, START, 400, 3);
        assert_eq!((ids.len(), limiter.usage().entries), (2, 2));
        renew(&limiter, START + 1, ids[0]);
        commit(&limiter, START + 2, ids[0], 10);
        release(&limiter, START + 2, ids[1]);
        assert_eq!(left(&limiter, START + 2), [2, 990], "{quota:?}");
    }
}
