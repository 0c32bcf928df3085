//! What a settlement returns after a long call or a reset, and the wait while it is still to come.

use limiter::{Limiter, OnExpiry, Op, Operation, Quota, Reason, SettleOutcome, Wait};

use super::{
    call, commit, every_algorithm, in_tokens, lasting, left, release, reserve, reserve_with, spend,
};
use crate::support::{HOUR, SECOND, START, bucket, limiter, submit};

const MINUTE: u64 = 60 * SECOND;

fn budget(quota: Quota) -> Limiter {
    limiter(vec![in_tokens("tokens", quota)])
}

fn reset(limiter: &Limiter, now_ns: u64) {
    limiter.operate(now_ns, &Operation::Reset { request: call(0), limit: None }).unwrap();
}

/// Spends all that the only limit has left, and returns how much that was.
fn drain(limiter: &Limiter, now_ns: u64) -> u64 {
    let units = left(limiter, now_ns)[0];
    spend(limiter, now_ns, units);
    units
}

/// The estimate counted as refilled first, so the commit returned nothing.
#[test]
fn a_commit_returns_the_unused_estimate_however_long_the_call_was() {
    for end in [START + MINUTE / 2, START + 5 * MINUTE, START + 10 * HOUR] {
        let limiter = budget(bucket(1_000, 1_000, MINUTE));
        let id = reserve_with(&limiter, START, 600, &lasting(86_400)).unwrap().id;
        drain(&limiter, end);
        commit(&limiter, end, id, 10);
        assert_eq!(left(&limiter, end), [590]);
    }
}

#[test]
fn a_late_commit_returns_only_what_has_not_refilled() {
    let limiter = budget(bucket(1_000, 1_000, MINUTE));
    let id = reserve_with(&limiter, START, 600, &lasting(1)).unwrap().id;
    let end = START + MINUTE / 2;
    drain(&limiter, end);
    assert_eq!(commit(&limiter, end, id, 0), SettleOutcome::Late);
    assert_eq!(left(&limiter, end), [100]);
}

/// The caller spends each return at once, so a full bucket never cuts one off.
#[test]
fn staggered_reservations_that_are_released_at_once_free_one_burst() {
    for (count, estimate) in [(60, 1_000), (60, 300), (2_000, 10)] {
        for is_newest_first in [false, true] {
            let limiter = budget(bucket(1_000, 1_000, MINUTE));
            let at = |step| START + step * estimate * MINUTE / 1_000;
            let open = |step| reserve_with(&limiter, at(step), estimate, &lasting(86_400));
            let mut ids: Vec<_> = (0..count).map(|step| open(step).unwrap().id).collect();
            if is_newest_first {
                ids.reverse();
            }
            assert_eq!(drain(&limiter, at(count)), 1_000);
            let freed = ids.into_iter().map(|id| {
                release(&limiter, at(count), id);
                drain(&limiter, at(count))
            });
            assert_eq!(freed.sum::<u64>(), 1_000, "{count} of {estimate}");
        }
    }
}

/// Together they hold more than a burst, but less than that has refilled.
#[test]
fn the_calls_of_a_busy_key_all_get_their_estimates_back() {
    let limiter = budget(bucket(1_000, 1_000, MINUTE));
    let end = START + 48 * SECOND;
    let starts = [START; 10].into_iter().chain([end; 8]);
    let ids: Vec<_> = starts.map(|at| reserve(&limiter, at, 100).unwrap()).collect();
    for id in ids {
        commit(&limiter, end, id, 10);
        assert_eq!(drain(&limiter, end), 90);
    }
}

#[test]
fn a_settlement_after_a_reset_cancels_no_later_usage() {
    for quota in every_algorithm(1_000) {
        let limiter = budget(quota.clone());
        let open = |seconds| reserve_with(&limiter, START, 100, &lasting(seconds)).unwrap().id;
        let [released, smaller, larger, expired] = [60, 60, 60, 1].map(open);
        let now = START + 2 * SECOND;
        limiter.sweep(now, 0);
        reset(&limiter, now);
        spend(&limiter, now, 400);
        let later = reserve(&limiter, now, 200).unwrap();

        release(&limiter, now, released);
        commit(&limiter, now, smaller, 30);
        assert_eq!(commit(&limiter, now, expired, 0), SettleOutcome::Late);
        assert_eq!(left(&limiter, now), [400], "{quota:?}");
        commit(&limiter, now, larger, 150);
        release(&limiter, now, later);
        assert_eq!(left(&limiter, now), [550], "{quota:?}");
    }
}

#[test]
fn a_reset_ends_the_returns_only_in_its_own_limit() {
    let quota = every_algorithm(1_000)[2].clone();
    let returning = |name| in_tokens(name, quota.clone()).with_on_expiry(OnExpiry::Return);
    let limiter = limiter(vec![returning("reset"), returning("other")]);
    reserve(&limiter, START, 500).unwrap();
    limiter.operate(START, &Operation::Reset { request: call(0), limit: Some("reset") }).unwrap();
    spend(&limiter, START, 400);
    limiter.sweep(START + MINUTE, 0);
    assert_eq!(left(&limiter, START + MINUTE), [600, 600]);
}

/// Only a reset ended the returns, so the release cancelled the 400 later units.
#[test]
fn a_grant_ends_the_returns_only_if_it_leaves_no_usage() {
    for quota in every_algorithm(1_000) {
        for (units, left_in_the_end) in [(600, 600), (5_000, 600), (50, 550)] {
            let limiter = budget(quota.clone());
            spend(&limiter, START, 100);
            let id = reserve(&limiter, START, 500).unwrap();
            let grant = Operation::Grant { request: call(0), limit: None, units };
            limiter.operate(START, &grant).unwrap();
            spend(&limiter, START, 400);
            release(&limiter, START, id);
            assert_eq!(left(&limiter, START), [left_in_the_end], "{units} in {quota:?}");
        }
    }
}

#[test]
fn a_request_that_resets_ends_the_returns_too() {
    let limiter = budget(every_algorithm(1_000)[0].clone());
    let id = reserve(&limiter, START, 500).unwrap();
    submit(&limiter, START, &call(1).with_op(Op::Reset));
    spend(&limiter, START, 400);
    release(&limiter, START, id);
    assert_eq!(left(&limiter, START), [600]);
}

#[test]
fn a_denial_waits_a_second_only_while_open_reservations_hold_what_it_lacks() {
    for quota in every_algorithm(1_000) {
        let limiter = budget(quota.clone());
        let wait = |cost| {
            let verdict = submit(&limiter, START, &call(cost));
            assert_eq!(verdict.reason, Reason::Limit);
            verdict.retry_after
        };
        spend(&limiter, START, 300);
        let id = reserve(&limiter, START, 600).unwrap();
        assert_eq!(wait(700).to_ns(), SECOND, "{quota:?}");
        assert!(wait(701).to_ns() > HOUR, "{quota:?}");
        assert_eq!(wait(1_001), Wait::NEVER, "{quota:?}");
        commit(&limiter, START, id, 600);
        assert!(wait(700).to_ns() > HOUR, "{quota:?}");
    }
}
