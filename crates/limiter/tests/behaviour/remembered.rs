//! Usage that a smaller or shorter quota cannot hold, and that counts again later.

use std::time::Duration;

use limiter::internals::{LoadMode, StorePart};
use limiter::{
    Limit, Limiter, Lockout, Op, Operation, Plan, Quota, Request, StoreConfig, Unmatched,
};

use crate::algorithms::each;
use crate::support::{DAY, HOUR, SECOND, START, at, bucket, submit};

fn plan(quota: &Quota) -> Plan {
    Plan::compile(vec![Limit::new("l", quota.clone())], Unmatched::Allow).unwrap()
}

fn start(quota: &Quota) -> Limiter {
    Limiter::new(plan(quota), StoreConfig::new(1 << 20, [5; 16]))
}

fn request(op: Op, cost: u64) -> Request<'static> {
    Request::check(b"/", b"ann").with_op(op).with_cost(cost)
}

/// A key that has spent 900 under `large`, and now has `small`.
fn lowered(large: &Quota, small: &Quota) -> Limiter {
    let limiter = start(large);
    assert!(submit(&limiter, START, &request(Op::Check, 900)).allowed);
    limiter.replace(START, plan(small)).unwrap();
    limiter
}

fn left_under(limiter: &Limiter, quota: &Quota, now_ns: u64) -> u64 {
    limiter.sweep(now_ns, limiter.sweep_round());
    limiter.replace(now_ns, plan(quota)).unwrap();
    submit(limiter, now_ns, &request(Op::Peek, 0)).remaining.unwrap()
}

#[test]
fn usage_outlasts_a_short_quota_and_a_restart_under_it() {
    for ((name, large), (_, small)) in each(1_000, 30 * DAY).into_iter().zip(each(10, SECOND)) {
        let (limiter, now_ns, mut saved) =
            (lowered(&large, &small), START + 5 * SECOND, Vec::new());
        assert!(submit(&limiter, now_ns, &request(Op::Check, 7)).allowed, "{name}");
        limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
        let restarted = [&small, &large].map(start);
        for it in &restarted {
            assert_eq!(it.saver().load(now_ns, 0, &saved, LoadMode::Replace).unknown, 0);
        }
        for it in restarted.iter().chain([&limiter]) {
            // Each fixed window is a counter of its own.
            let left = if matches!(large, Quota::FixedWindow { .. }) { 100 } else { 93 };
            assert_eq!(left_under(it, &large, now_ns + 5 * SECOND), left, "{name}");
        }
    }
}

#[test]
fn a_level_that_was_cut_goes_on_refilling_at_its_former_pace() {
    let (large, small) = (bucket(1_000, 100, HOUR), bucket(10, 1, HOUR));
    for (hours, left) in [(0, 100), (4, 500), (20, 1_000)] {
        let limiter = lowered(&large, &small);
        assert_eq!(submit(&limiter, START, &request(Op::Check, 1)).retry_after.to_ns(), 11 * HOUR);
        assert_eq!(left_under(&limiter, &large, START + hours * HOUR), left);
    }
}

#[test]
fn a_temporary_raise_leaves_no_debt_and_its_refunds_free_no_older_usage() {
    let (daily, now_ns) = (bucket(1_000, 1_000, DAY), START + SECOND);
    let (limiter, quota) = (lowered(&daily, &daily), bucket(10_000, 10_000, SECOND));
    let (key, limit) = (|| request(Op::Check, 1), "l");
    limiter
        .operate(START, &Operation::Override { request: key(), limit, quota, for_ns: None })
        .unwrap();
    assert!(submit(&limiter, now_ns, &request(Op::Check, 3_000)).allowed);
    submit(&limiter, now_ns, &request(Op::Refund, 500));
    limiter.operate(now_ns + SECOND, &Operation::EndOverride { request: key(), limit }).unwrap();
    assert_eq!(left_under(&limiter, &daily, now_ns + SECOND), 100);
}

/// The debit was taken for the usage of a raise, and the large usage suited no quota.
#[test]
fn a_detour_through_a_short_quota_loses_neither_a_debit_nor_a_debt() {
    let (daily, brief) = (bucket(1_000, 1_000, DAY), bucket(10, 10, SECOND));
    let limiter = lowered(&daily, &brief);
    submit(&limiter, START, &request(Op::Debit, 60));
    assert_eq!(left_under(&limiter, &daily, START + 5 * SECOND), 40);
    let limiter = lowered(&daily, &brief);
    assert_eq!(left_under(&limiter, &bucket(400, 400, DAY), START + 5 * SECOND), 0);
    assert_eq!(left_under(&limiter, &daily, START + 6 * SECOND), 100);
}

/// The debt of the first throttle lasted longer, and took the place of the usage.
#[test]
fn a_second_throttle_is_remembered_like_the_first() {
    let (daily, slow) = (bucket(1_000, 1_000, DAY), bucket(10, 10, 30 * DAY));
    for second in [slow.clone(), bucket(10, 10, SECOND)] {
        let limiter = lowered(&daily, &slow);
        assert_eq!(left_under(&limiter, &daily, START), 100);
        submit(&limiter, START, &request(Op::Check, 5));
        limiter.replace(START, plan(&second)).unwrap();
        assert_eq!(left_under(&limiter, &daily, START + 5 * SECOND), 95);
    }
}

/// A key remembered only one former quota, so the hourly usage took the place of the monthly one.
#[test]
fn a_key_remembers_the_usage_of_several_former_quotas() {
    let (monthly, hourly) = (bucket(1_000, 1_000, 30 * DAY), bucket(10_000, 10_000, 2 * HOUR));
    let limiter = lowered(&monthly, &hourly);
    assert!(submit(&limiter, START + HOUR, &request(Op::Check, 50)).allowed);
    limiter.replace(START + HOUR, plan(&bucket(10, 10, SECOND))).unwrap();
    assert_eq!(left_under(&limiter, &hourly, START + HOUR + 18 * SECOND), 9_975);
    assert_eq!(left_under(&limiter, &monthly, START + HOUR + 18 * SECOND), 51);
}

#[test]
fn refunds_and_resets_reach_remembered_usage() {
    let large = bucket(1_000, 100, HOUR);
    for (op, left) in [(Op::Refund, 400), (Op::Reset, 1_000)] {
        let limiter = lowered(&large, &bucket(10, 1, HOUR));
        submit(&limiter, START, &request(op, 300));
        assert_eq!(left_under(&limiter, &large, START), left);
    }
}

#[test]
fn remembered_usage_takes_a_quarter_of_the_memory_at_most_and_gives_it_back() {
    let limiter = start(&bucket(10, 10, DAY));
    let all = limiter.usage().entries_max;
    for key in (0..all / 4).map(|it| it.to_string()) {
        submit(&limiter, START, &Request::check(b"/", key.as_bytes()));
    }
    limiter.replace(START, plan(&bucket(10, 10, SECOND))).unwrap();
    assert_eq!(limiter.plan().rules()[0].evicted_count(), all / 4 - all / 16);
    let used = [HOUR, DAY].map(|after_ns| {
        limiter.sweep(START + after_ns, limiter.sweep_round());
        limiter.occupancy().used_permille
    });
    assert_eq!(used, [250, 0]);
}

#[test]
fn a_flood_of_light_keys_gives_way_to_remembered_usage() {
    let (long, brief) = (bucket(1_000, 1_000, DAY), bucket(10, 10, SECOND));
    let limiter = start(&long);
    assert!(submit(&limiter, START, &request(Op::Check, 900)).allowed);
    for key in (0..2 * limiter.usage().entries_max).map(|it| it.to_string()) {
        submit(&limiter, START, &Request::check(b"/", key.as_bytes()));
    }
    limiter.replace(START, plan(&brief)).unwrap();
    assert_eq!(left_under(&limiter, &long, START), 100);
}

#[test]
fn remembered_usage_displaces_no_bucket_that_is_in_use() {
    let limiter = start(&bucket(1_000, 1_000, DAY));
    let keys: Vec<_> = (0..limiter.usage().entries_max * 4 / 5).map(|it| it.to_string()).collect();
    for (key, cost) in keys.iter().zip([150, 900].into_iter().cycle()) {
        submit(&limiter, START, &Request::check(b"/", key.as_bytes()).with_cost(cost));
    }
    limiter.replace(START, plan(&bucket(100, 100, DAY))).unwrap();
    let passes =
        |key: &&String| submit(&limiter, START, &Request::check(b"/", key.as_bytes())).allowed;
    assert_eq!(keys.iter().filter(passes).count(), 0);
}

#[test]
fn a_start_under_a_lowered_quota_sheds_no_bucket_of_another_limit() {
    let start = |units| {
        let api = Limit::new("api", bucket(units, units, DAY)).with_selector(at("/api"));
        let login = Limit::new("login", bucket(5, 5, DAY)).with_selector(at("/login"));
        let plan = Plan::compile(vec![api, login.with_eviction(false)], Unmatched::Allow).unwrap();
        Limiter::new(plan, StoreConfig::new(1 << 20, [5; 16]))
    };
    let (limiter, mut saved) = (start(1_000), Vec::new());
    let keys: Vec<_> = (0..limiter.usage().entries_max * 3 / 4).map(|it| it.to_string()).collect();
    let passes = |limiter: &Limiter, endpoint: &[u8], key: &String, cost| {
        submit(limiter, START, &Request::check(endpoint, key.as_bytes()).with_cost(cost)).allowed
    };
    assert!(keys.iter().step_by(9).all(|key| passes(&limiter, b"/api", key, 900)));
    assert!(keys.iter().all(|key| passes(&limiter, b"/login", key, 5)));
    limiter.saver().save_lasting(START, (StorePart::START, usize::MAX), &mut saved);
    let restarted = start(100);
    restarted.saver().load(START, 0, &saved, LoadMode::Replace);
    assert_eq!(keys.iter().filter(|key| passes(&restarted, b"/login", key, 1)).count(), 0);
}

#[test]
fn remembered_usage_ends_no_block() {
    let plan = |units| {
        let api = Limit::new("api", bucket(units, units, DAY)).with_selector(at("/api"));
        let lockout = Lockout::new(vec![Duration::from_secs(3_600)]).unwrap();
        let login = Limit::new("login", bucket(1, 1, SECOND)).with_selector(at("/login"));
        Plan::compile(vec![api, login.with_lockout(lockout)], Unmatched::Allow).unwrap()
    };
    let limiter = Limiter::new(plan(1_000), StoreConfig::new(1 << 20, [5; 16]));
    let passes = |now_ns, endpoint: &[u8], key: u64, cost| {
        let key = key.to_string();
        submit(&limiter, now_ns, &Request::check(endpoint, key.as_bytes()).with_cost(cost)).allowed
    };
    assert!((0..1_000).all(|key| passes(START, b"/api", key, 900)));
    // The blocks fill the rest of the memory, and the oldest ones make room for the last.
    let keys = 0..limiter.usage().entries_max;
    for key in keys.clone().flat_map(|it| [it, it]) {
        passes(START + key * SECOND / 100, b"/login", key, 1);
    }
    let now_ns = START + HOUR / 2;
    limiter.sweep(now_ns, limiter.sweep_round());
    let blocked = || {
        let keys = keys.clone().map(|it| it.to_string());
        let peek = |key: &String| {
            !submit(&limiter, now_ns, &Request::check(b"/login", key.as_bytes()).with_op(Op::Peek))
                .allowed
        };
        keys.filter(peek).count()
    };
    let before = blocked();
    limiter.replace(now_ns, plan(100)).unwrap();
    assert!(before > 100 && limiter.plan().rules()[0].evicted_count() > 0, "{before}");
    assert_eq!(blocked(), before);
}
