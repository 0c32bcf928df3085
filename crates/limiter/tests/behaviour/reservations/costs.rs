//! Estimates, ranges, real costs and expiry on one node.

use limiter::internals::Terms;
use limiter::{
    Limit, Limiter, OnExpiry, Operation, Plan, Quota, Rate, Reason, Request, ReserveOptions,
    SettleOutcome, StoreConfig, Subject, Unmatched, Wait, Window,
};

use super::{
    call, commit, every_algorithm, in_tokens, lasting, left, release, reserve, reserve_many,
    reserve_with, spend,
};
use crate::support::{HOUR, MS, SECOND, START, at, bucket, limiter};

fn budget(quota: Quota) -> Limiter {
    limiter(vec![in_tokens("tokens", quota)])
}

fn daily(name: &str, units: u64) -> Limit {
    in_tokens(name, every_algorithm(units)[2].clone())
}

fn at_least(tokens: u64) -> ReserveOptions<'static> {
    ReserveOptions::default().with_min_costs(call(tokens).costs)
}

#[test]
fn parallel_calls_share_the_budget_and_get_back_what_they_did_not_use() {
    for quota in every_algorithm(10_000) {
        let limiter = budget(quota.clone());
        let first = reserve_many(&limiter, START, 1_000, 20);
        assert_eq!(first.len(), 10, "{quota:?}");
        for id in first {
            assert_eq!(commit(&limiter, START + SECOND, id, 400), SettleOutcome::Ok);
        }
        assert_eq!(left(&limiter, START + SECOND), [6_000], "{quota:?}");
        assert_eq!(reserve_many(&limiter, START + SECOND, 1_000, 20).len(), 6, "{quota:?}");
    }
}

#[test]
fn a_cost_above_the_estimate_is_charged_once_and_may_cause_debt() {
    for quota in every_algorithm(1_000) {
        let limiter = budget(quota.clone());
        let [small, large] = reserve_many(&limiter, START, 100, 2)[..] else { panic!() };
        assert_eq!(commit(&limiter, START, small, 300), SettleOutcome::Ok);
        assert_eq!(commit(&limiter, START, small, 300), SettleOutcome::Repeated);
        assert_eq!(release(&limiter, START, small), SettleOutcome::Repeated);
        assert_eq!(left(&limiter, START), [600], "{quota:?}");
        commit(&limiter, START, large, u64::MAX);
        assert_eq!(reserve(&limiter, START + HOUR, 1), None, "{quota:?}");
    }
}

#[test]
fn several_limits_reserve_all_or_nothing_and_settle_by_unit() {
    let requests = Limit::new("requests", bucket(5, 1, HOUR));
    let limiter = limiter(vec![requests, daily("day", 1_000), daily("small", 500)]);
    assert_eq!(reserve(&limiter, START, 600), None);
    assert_eq!(left(&limiter, START), [5, 1_000, 500]);
    commit(&limiter, START, reserve(&limiter, START, 400).unwrap(), 100);
    assert_eq!(left(&limiter, START), [4, 900, 400]);
    release(&limiter, START, reserve(&limiter, START, 400).unwrap());
    assert_eq!(left(&limiter, START), [4, 900, 400]);
    commit(&limiter, START, reserve(&limiter, START, 0).unwrap(), 50);
    assert_eq!(left(&limiter, START), [3, 850, 350]);
}

#[test]
fn a_range_grants_what_the_tightest_enforced_limit_has_left() {
    let shadow = daily("shadow", 10).with_shadow(true);
    let limiter = limiter(vec![daily("day", 9_000), daily("small", 700), shadow]);
    assert_eq!(reserve(&limiter, START, 5_000), None);
    let first = reserve_with(&limiter, START, 5_000, &at_least(100)).unwrap();
    assert_eq!(first.granted[..], [700]);
    assert_eq!(left(&limiter, START), [8_300, 0, 10]);
    commit(&limiter, START, first.id, 650);
    let denied = limiter.reserve(START, &[call(5_000)], &at_least(100)).unwrap().decision.verdict;
    assert_eq!((denied.reason, denied.retry_after.to_secs()), (Reason::Limit, Some(86_400)));
    assert_eq!(reserve_with(&limiter, START, 30, &at_least(100)).unwrap().granted[..], [30]);
}

#[test]
fn each_limit_charges_or_returns_an_expired_estimate_and_a_late_commit_corrects_both() {
    for quota in every_algorithm(1_000) {
        let limits = vec![
            in_tokens("charge", quota.clone()),
            in_tokens("return", quota.clone()).with_on_expiry(OnExpiry::Return),
        ];
        let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
        let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [1; 16]));
        let id = reserve_with(&limiter, START, 300, &lasting(10)).unwrap().id;
        let end = START + 10 * SECOND;
        assert_eq!(limiter.next_expiry_ns(), Some(end));
        limiter.sweep(end - 1, 0);
        assert_eq!(left(&limiter, end - 1), [700, 700], "{quota:?}");
        limiter.sweep(end, 0);
        assert_eq!(left(&limiter, end), [700, 1_000], "{quota:?}");
        assert_eq!(release(&limiter, end, id), SettleOutcome::Expired);
        assert_eq!(commit(&limiter, end, id, 120), SettleOutcome::Late);
        assert_eq!(commit(&limiter, end, id, 120), SettleOutcome::Repeated);
        assert_eq!(left(&limiter, end), [880, 880], "{quota:?}");
    }
}

#[test]
fn units_that_have_left_a_window_or_log_are_not_returned_again() {
    let minute = 60 * SECOND;
    for quota in [
        Quota::FixedWindow { limit: 1_000, window: Window::Period(minute) },
        Quota::SlidingWindow { limit: 1_000, period_ns: minute },
        Quota::SlidingLog { limit: 1_000, period_ns: minute },
    ] {
        for minutes in [2, 3] {
            let (limiter, later) = (budget(quota.clone()), START + minutes * minute);
            let id = reserve_with(&limiter, START, 1_000, &lasting(600)).unwrap().id;
            spend(&limiter, later, 1_000);
            assert_eq!(release(&limiter, later, id), SettleOutcome::Ok);
            assert_eq!(left(&limiter, later), [0], "{quota:?}");
        }
    }
}

#[test]
fn a_release_returns_units_to_the_time_that_counted_them() {
    let minute = 60 * SECOND;
    let left_after_release = |quota, later| {
        let limiter = budget(quota);
        let id = reserve_with(&limiter, START, 600, &lasting(600)).unwrap().id;
        spend(&limiter, later, 300);
        release(&limiter, later, id);
        [later, START + minute].map(|at| left(&limiter, at.max(later))[0])
    };
    let (window, half) = (Window::Period(minute), minute / 2);
    let fixed = Quota::FixedWindow { limit: 1_000, window };
    assert_eq!(left_after_release(fixed, START + minute + half), [700, 700]);
    let sliding = Quota::SlidingWindow { limit: 1_000, period_ns: minute };
    assert_eq!(left_after_release(sliding, START + minute + half), [700, 700]);
    let log = Quota::SlidingLog { limit: 1_000, period_ns: minute };
    assert_eq!(left_after_release(log, START + half), [700, 700]);
}

#[test]
fn requests_with_their_own_parameters_reserve_and_decide_together() {
    let plan = Plan::compile(vec![], Unmatched::Deny).unwrap().with_carried();
    let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [1; 16]));
    let request = |key: &'static [u8], burst| {
        Request::check(b"", key).with_cost(4).with_terms(Terms { burst, rate: Rate::per_hour(1) })
    };
    let requests = [request(b"a", 10), request(b"b", 6)];
    let id = limiter.reserve(START, &requests, &lasting(5)).unwrap().reservation.unwrap().id;
    let remaining = || {
        let decisions = limiter.decide_together(START, &requests).unwrap();
        decisions.iter().map(|it| it.verdict.remaining.unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(remaining(), [6, 2]);
    let cost = Request::check(b"", b"a").with_cost(1).costs;
    limiter.settle_reservation(START + MS, id, &limiter::Settlement::Commit(cost)).unwrap();
    assert_eq!(remaining(), [5, 1]);
}

#[test]
fn a_ban_denies_a_reservation_but_not_its_commit() {
    let limiter = limiter(vec![daily("day", 1_000)]);
    let id = reserve(&limiter, START, 100).unwrap();
    let subject = Subject::Key(b"alice".to_vec());
    limiter.operate(START, &Operation::Ban { subject, for_ns: Some(SECOND) }).unwrap();
    let denied = limiter.reserve(START, &[call(1)], &lasting(1)).unwrap();
    assert_eq!((denied.decision.verdict.reason, denied.reservation), (Reason::Banned, None));
    commit(&limiter, START, id, 250);
    assert_eq!(left(&limiter, START + 2 * SECOND), [750]);
}

#[test]
fn a_reload_keeps_reservations_and_skips_removed_limits() {
    let limiter = limiter(vec![daily("gone", 1_000), daily("kept", 1_000)]);
    let reservation = reserve_with(&limiter, START, 500, &lasting(1 << 40)).unwrap();
    assert_eq!(reservation.ttl, Wait::from_ns(24 * HOUR));
    let plan = Plan::compile(vec![daily("new", 50), daily("kept", 2_000)], Unmatched::Allow);
    limiter.replace(START, plan.unwrap()).unwrap();
    commit(&limiter, START, reservation.id, 100);
    assert_eq!(left(&limiter, START), [50, 1_900]);
}

#[test]
fn a_key_that_an_operator_denies_still_pays_for_its_open_calls() {
    let limiter = limiter(vec![daily("day", 1_000)]);
    let id = reserve(&limiter, START, 10).unwrap();
    let (request, limit) = (call(0), "day");
    let deny = Operation::Override { request: call(0), limit, quota: Quota::Deny, for_ns: None };
    limiter.operate(START, &deny).unwrap();
    commit(&limiter, START, id, 100);
    limiter.operate(START, &Operation::EndOverride { request, limit }).unwrap();
    assert_eq!(left(&limiter, START), [900]);
}

#[test]
fn the_cost_of_one_request_does_not_reach_the_limits_of_another() {
    let on = |endpoint, limit: Limit| limit.with_selector(at(endpoint));
    let calls = |name| Limit::new(name, bucket(500, 1, HOUR));
    let limiter = limiter(vec![
        on("a", daily("tokens", 1_000)),
        on("a", calls("of-a")),
        on("b", calls("of-b")),
    ]);
    let requests = [
        Request::check(b"a", b"alice").with_unit_cost(b"tokens", 100).with_cost(0),
        Request::check(b"b", b"alice").with_cost(100),
    ];
    let id = limiter.reserve(START, &requests, &lasting(5)).unwrap().reservation.unwrap().id;
    let costs = call(40).with_cost(40).costs;
    limiter.settle_reservation(START, id, &limiter::Settlement::Commit(costs)).unwrap();
    let left = requests.map(|it| {
        let peek = it.with_op(limiter::Op::Peek).with_details(true);
        let details = limiter.decide(START, &peek).unwrap().details;
        details.iter().map(|it| it.remaining.unwrap()).collect::<Vec<_>>()
    });
    assert_eq!(left, [vec![960, 500], vec![460]]);
}
