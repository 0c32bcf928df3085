//! Limits that take the quotas of their keys from a table.

use limiter::internals::{
    CUSTOMER_KEY_BYTES_MAX, CUSTOMER_PLANS_MAX, CUSTOMERS_MAX, KeyStanding, LoadMode, StorePart,
};
use limiter::{
    CustomerError, CustomerPlan, CustomerTable, Limit, Limiter, Op, Operation, Override, Plan,
    Quota, Rate, Reason, Request, StoreConfig, Unmatched, Window,
};
use proptest::prelude::*;

use crate::support::{
    DAY, HOUR, SECOND, START, at, attributes, bucket, check, keys, limiter, over, passes, per_key,
    submit,
};

fn hourly(units: u64) -> Quota {
    bucket(units, units, HOUR)
}

fn unnamed(quota: Quota) -> CustomerPlan {
    CustomerPlan::new(None, quota)
}

fn plan(limit: &Limit, rows: &[(&str, Quota)]) -> Plan {
    let mut table = CustomerTable::builder(limit).unwrap();
    for (key, quota) in rows {
        let id = table.add_plan(unnamed(quota.clone())).unwrap();
        table.add_row(key.as_bytes(), id).unwrap();
    }
    let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
    plan.with_customers(limit.name(), table.finish()).unwrap()
}

fn start(plan: Plan) -> Limiter {
    Limiter::new(plan, StoreConfig::new(8 << 20, [5; 16]))
}

/// `limit` units an hour, by each algorithm.
fn quotas(limit: u64) -> [Quota; 5] {
    [
        hourly(limit),
        Quota::LeakyBucket { rate: Rate::per_hour(limit), burst: limit, queue: true },
        Quota::FixedWindow { limit, window: Window::Period(HOUR) },
        Quota::SlidingWindow { limit, period_ns: HOUR },
        Quota::SlidingLog { limit, period_ns: HOUR },
    ]
}

#[test]
fn a_customer_who_changes_plan_keeps_the_usage() {
    for ((own, pro), gold) in quotas(10).into_iter().zip(quotas(70)).zip(quotas(300)) {
        let limit = Limit::new("l", own);
        let limiter = per_key(limit.quota().clone());
        assert_eq!(passes(&limiter, START, "ann", 8), 8);
        limiter.replace(START, plan(&limit, &[("ann", pro.clone())])).unwrap();
        assert_eq!(passes(&limiter, START, "ann", 100), 62, "{pro:?}");
        assert_eq!(passes(&limiter, START, "bob", 100), 10, "{pro:?}");
        let replaced = limiter.replace(START, plan(&limit, &[("ann", gold)])).unwrap();
        assert_eq!((replaced.kept, replaced.changed), (0, 1));
        assert_eq!(passes(&limiter, START, "ann", 500), 230, "{pro:?}");
        limiter.replace(START, plan(&limit, &[])).unwrap();
        assert_eq!(passes(&limiter, START, "ann", 1), 0, "{pro:?}");
    }
}

/// The usage once aged by the limit's own quota, so a suspension refilled a large plan.
#[test]
fn a_customer_keeps_the_usage_while_a_row_denies_or_admits_everything() {
    let per_second = [
        bucket(200, 200, SECOND),
        Quota::LeakyBucket { rate: Rate::per_second(200), burst: 200, queue: true },
        Quota::FixedWindow { limit: 200, window: Window::Period(SECOND) },
        Quota::SlidingWindow { limit: 200, period_ns: SECOND },
        Quota::SlidingLog { limit: 200, period_ns: SECOND },
    ];
    for ((own, pro), gold) in per_second.into_iter().zip(quotas(70)).zip(quotas(130)) {
        for pause in [Quota::Deny, Quota::Unlimited] {
            let limit = Limit::new("l", own.clone());
            let with = |ann: &Quota, bob: &Quota| {
                plan(&limit, &[("ann", ann.clone()), ("bob", bob.clone())])
            };
            let (limiter, later) = (start(with(&pro, &pro)), START + 15 * SECOND);
            assert_eq!(passes(&limiter, START, "ann", 40), 40);
            limiter.replace(START, with(&pause, &pro)).unwrap();
            limiter.replace(START + SECOND, with(&pause, &gold)).unwrap();
            passes(&limiter, later, "ann", 9);
            limiter.sweep(later, limiter.sweep_round());
            limiter.replace(later, with(&pro, &gold)).unwrap();
            // A fixed window also counts what an unlimited plan admits, for the list of usage.
            let is_metered = pause == Quota::Unlimited && matches!(pro, Quota::FixedWindow { .. });
            let left = if is_metered { 21 } else { 30 };
            assert_eq!(passes(&limiter, later, "ann", 100), left, "{pro:?} after {pause:?}");
        }
    }
}

#[test]
fn a_small_quota_with_a_long_period_does_not_cut_the_usage_of_a_denied_row() {
    let (limit, pro) = (Limit::new("l", bucket(100, 100, 30 * DAY)), bucket(1_000, 1_000, DAY));
    let with = |ann: &Quota| plan(&limit, &[("ann", ann.clone()), ("bob", pro.clone())]);
    let limiter = start(with(&pro));
    assert_eq!(passes(&limiter, START, "ann", 900), 900);
    limiter.replace(START, with(&Quota::Deny)).unwrap();
    limiter.replace(START, with(&pro)).unwrap();
    assert_eq!(passes(&limiter, START, "ann", 1_000), 100);
}

#[test]
fn a_denied_row_that_names_its_plan_refills_at_the_pace_of_that_plan() {
    let limit = Limit::new("l", hourly(10));
    let with = |quota| {
        let mut table = CustomerTable::builder(&limit).unwrap();
        let plans = [("gold", hourly(6_000)), ("pro", hourly(60)), ("pro", quota)];
        let [.., ann] =
            plans.map(|(name, quota)| table.add_plan(CustomerPlan::new(Some(name.into()), quota)));
        table.add_row(b"ann", ann.unwrap()).unwrap();
        plan(&limit, &[]).with_customers("l", table.finish()).unwrap()
    };
    let limiter = start(with(hourly(60)));
    assert_eq!(passes(&limiter, START, "ann", 40), 40);
    limiter.replace(START, with(Quota::Deny)).unwrap();
    limiter.replace(START + HOUR / 6, with(hourly(60))).unwrap();
    assert_eq!(passes(&limiter, START + HOUR / 6, "ann", 100), 30);
}

proptest! {
    /// The model gives each key a limiter of its own, whose one limit has the key's quota.
    #[test]
    fn each_customer_behaves_like_a_limit_with_its_quota(
        algorithm in 0..5_usize,
        steps in proptest::collection::vec(
            (0..2_usize, [0..4_usize, 0..4, 0..4], 0..4_000_u64, 0..60_usize),
            1..12,
        ),
    ) {
        let quota = |size: usize| quotas([7, 24, 100][size])[algorithm].clone();
        let names = ["ann", "bob", "cy"];
        let (limiter, models) = (per_key(quota(0)), names.map(|_| per_key(quota(0))));
        let mut now_ns = START;
        for (own, sizes, pause_s, calls) in steps {
            let listed = names.into_iter().zip(sizes).filter(|(_, size)| *size < 3);
            let rows: Vec<_> = listed.map(|(key, size)| (key, quota(size))).collect();
            limiter.replace(now_ns, plan(&Limit::new("l", quota(own)), &rows)).unwrap();
            for (model, size) in models.iter().zip(sizes) {
                let limit = Limit::new("l", quota(if size < 3 { size } else { own }));
                model.replace(now_ns, Plan::compile(vec![limit], Unmatched::Allow).unwrap()).unwrap();
            }
            for (key, model) in names.into_iter().zip(&models) {
                for _ in 0..=calls {
                    prop_assert_eq!(check(&limiter, now_ns, key), check(model, now_ns, key));
                }
            }
            now_ns += pause_s * SECOND;
            limiter.sweep(now_ns, if pause_s % 8 == 0 { limiter.sweep_round() } else { 0 });
        }
    }
}

#[test]
fn a_reload_converts_customers_in_every_shard() {
    let (limit, names) = (Limit::new("l", hourly(10)), (0..5_000).map(|n| format!("k{n}")));
    let names: Vec<_> = names.collect();
    let rows = |units: fn(usize) -> u64| -> Vec<_> {
        names.iter().enumerate().map(|(n, key)| (key.as_str(), hourly(units(n)))).collect()
    };
    let limiter = start(plan(&limit, &rows(|_| 30)));
    names.iter().for_each(|key| assert_eq!(passes(&limiter, START, key, 3), 3));
    limiter.replace(START, plan(&limit, &rows(|n| 30 + 7 * (n as u64 % 3)))).unwrap();
    for (n, key) in (0..).zip(&names) {
        assert_eq!(check(&limiter, START, key).remaining, Some(26 + 7 * (n % 3)), "{key}");
    }
}

#[test]
fn a_move_to_a_plan_whose_ticks_wrap_soon_keeps_the_usage() {
    let (limit, fine) = (Limit::new("l", bucket(100, 1, DAY)), bucket(100, 999_999_937, SECOND));
    let limiter = start(plan(&limit, &[]));
    assert_eq!(passes(&limiter, START, "ann", 60), 60);
    // No shard was locked for longer than the new ticks can tell.
    let later = START + 15 * SECOND;
    limiter.replace(later, plan(&limit, &[("ann", fine)])).unwrap();
    assert_eq!(passes(&limiter, later, "ann", 100), 40);
}

#[test]
fn a_timed_deny_promises_nothing_to_a_key_whose_row_denies_too() {
    let limit = Limit::new("l", hourly(10));
    let limiter = start(plan(&limit, &[("off", Quota::Deny), ("own", Quota::Unlimited)]));
    for (key, wait_s) in [("off", None), ("own", Some(3_600))] {
        let request = Request::check(b"", key.as_bytes());
        let deny =
            Operation::Override { request, limit: "l", quota: Quota::Deny, for_ns: Some(HOUR) };
        limiter.operate(START, &deny).unwrap();
        assert_eq!(check(&limiter, START, key).retry_after.to_secs(), wait_s, "{key}");
    }
}

#[test]
fn a_plan_may_deny_or_admit_everything_and_an_operator_comes_first() {
    let limit = Limit::new("l", hourly(10));
    let limiter = start(plan(&limit, &[("off", Quota::Deny), ("own", Quota::Unlimited)]));
    assert_eq!(check(&limiter, START, "off").reason, Reason::Deny);
    assert_eq!(passes(&limiter, START, "own", 50), 50);

    let request = Request::check(b"", b"off");
    let (quota, for_ns) = (hourly(5), None);
    limiter
        .operate(
            START,
            &Operation::Override { request: request.clone(), limit: "l", quota, for_ns },
        )
        .unwrap();
    assert_eq!(passes(&limiter, START, "off", 3), 3);
    limiter.replace(START, plan(&limit, &[("off", hourly(70))])).unwrap();
    assert_eq!(passes(&limiter, START, "off", 9), 2);
    limiter.operate(START, &Operation::EndOverride { request, limit: "l" }).unwrap();
    assert_eq!(passes(&limiter, START, "off", 100), 65);
}

#[test]
fn saved_usage_loads_under_another_table() {
    for ((own, pro), gold) in quotas(10).into_iter().zip(quotas(70)).zip(quotas(300)) {
        let limit = Limit::new("l", own);
        let [old, new] = [pro, gold].map(|quota| start(plan(&limit, &[("ann", quota)])));
        assert_eq!(passes(&old, START, "ann", 50), 50);
        let mut saved = Vec::new();
        old.saver().save_lasting(START, (StorePart::START, usize::MAX), &mut saved);
        new.saver().load(START, 0, &saved, LoadMode::Replace);
        assert_eq!(passes(&new, START, "ann", 500), 250, "{:?}", *limit.quota());
    }
}

#[test]
fn a_table_of_addresses_counts_their_networks() {
    let limit = Limit::new("l", hourly(10)).with_key("{ip}");
    let limiter = start(plan(&limit, &[("2001:db8::1", hourly(70))]));
    let capacity = |ip: &[u8]| {
        submit(&limiter, START, &Request::check(b"", b"k").with_attribute(b"ip", ip)).limit
    };
    assert_eq!([capacity(b"2001:db8::2"), capacity(b"2001:db9::1")], [Some(70), Some(10)]);

    let mut table = CustomerTable::builder(&limit).unwrap();
    let [one, other] = [1, 2].map(|units| table.add_plan(unnamed(hourly(units))).unwrap());
    assert_eq!(table.add_row(b"2001:db8::1", one), Ok(true));
    assert_eq!(table.add_row(b"2001:db8::2", one), Ok(false));
    assert_eq!(table.add_row(b"2001:db8::3", other), Err(CustomerError::Conflict { row: 0 }));
}

#[test]
fn the_digest_depends_on_the_rows_and_the_secret_but_not_on_their_order() {
    let limit = Limit::new("l", hourly(10));
    let digest = |secret, rows: &[(&str, u64)]| {
        let rows: Vec<_> = rows.iter().map(|(key, units)| (*key, hourly(*units))).collect();
        let limiter = Limiter::new(plan(&limit, &rows), StoreConfig::new(0, [secret; 16]));
        limiter.plan().rules()[0].customers_digest().unwrap()
    };
    let first = digest(1, &[("a", 1), ("b", 2)]);
    assert_eq!(first, digest(1, &[("b", 2), ("a", 1), ("b", 2)]));
    assert_ne!(first, digest(2, &[("a", 1), ("b", 2)]));
    assert_ne!(first, digest(1, &[("a", 2), ("b", 1)]));
    assert_ne!(first, digest(1, &[("a", 1)]));
}

#[test]
fn a_table_has_bounds() {
    let limit = Limit::new("l", hourly(10));
    let mut table = CustomerTable::builder(&limit).unwrap();
    let mut add = |units| table.add_plan(unnamed(hourly(units)));
    let plan = (1..=CUSTOMER_PLANS_MAX as u64).map(|units| add(units).unwrap()).last().unwrap();
    assert_eq!(add(1 << 20), Err(CustomerError::TooManyPlans));
    assert!(add(1).is_ok());
    for key in [&[][..], &[b'k'; CUSTOMER_KEY_BYTES_MAX + 1]] {
        assert_eq!(table.add_row(key, plan), Err(CustomerError::KeyLength));
    }
    (0..CUSTOMERS_MAX).for_each(|n| assert_eq!(table.add_row(&n.to_be_bytes(), plan), Ok(true)));
    assert_eq!(table.add_row(b"more", plan), Err(CustomerError::TooManyRows));
}

#[test]
fn reading_usage_follows_what_decides_the_key_and_counts_nothing() {
    let vip = Override::new(keys(&["vip"]), hourly(500)).with_name("vip");
    let limit = Limit::new("l", hourly(10)).with_overrides([vip]);
    let rows = [("ann", hourly(60)), ("off", Quota::Deny), ("vip", hourly(60))];
    let limiter = start(plan(&limit, &rows));
    passes(&limiter, START, "vip", 4);
    submit(&limiter, START, &Request::check(b"", b"ann").with_cost(90).with_op(Op::Debit));
    let (counts, reader) = (limiter.counts(), limiter.usage_reader("l").unwrap());
    let read = |key: &str| {
        let it = reader.read(START, key.as_bytes());
        (it.limit_name, it.used, it.remaining, it.limit, it.reset_after.to_ns())
    };
    assert_eq!(read("ann"), ("l", 90, 0, 60, HOUR * 3 / 2));
    assert_eq!(read("vip"), ("l/vip", 4, 496, 500, HOUR * 4 / 500));
    assert_eq!(read("new"), ("l", 0, 10, 10, 0));
    assert_eq!(reader.read(START, b"off").standing, KeyStanding::Denied);
    assert_eq!((limiter.counts(), limiter.usage().entries), (counts, 2));
}

#[test]
fn checks_above_four_fifths_of_the_capacity_are_near_the_limit() {
    for quota in quotas(100) {
        for limits in 1..=2 {
            let limiter =
                limiter((0..limits).map(|n| Limit::new(format!("l{n}"), quota.clone())).collect());
            let near = || limiter.plan().rules()[0].near_limit_count();
            passes(&limiter, START, "ann", 80);
            assert_eq!(near(), 0, "{quota:?}");
            submit(&limiter, START, &Request::check(b"", b"ann").with_cost(5));
            passes(&limiter, START, "ann", 40);
            let counts = limiter.counts().rules[0];
            assert_eq!((near(), counts.allowed, counts.units), (16, 96, 100), "{quota:?}");
        }
    }
}

#[test]
fn other_buckets_of_a_key_are_named_with_a_request_that_reaches_them() {
    let limit = |name, key: &str| Limit::new(name, hourly(10)).with_key(key);
    let overrides = vec![
        over(attributes(&[("plan", "pro")]), hourly(50)),
        over(attributes(&[("plan", "own")]), Quota::Unlimited),
        over(keys(&["vip"]), hourly(90)),
    ];
    let limits = vec![
        limit("api", "{key}").with_overrides(overrides),
        limit("users", "{key}").with_selector(at("GET /users/{id}")),
        limit("each", "{key}:{endpoint}"),
        limit("ip", "{ip}"),
        limit("all", "*"),
    ];
    let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
    let others = |request: &Request<'static>, limit| -> Vec<_> {
        let found = plan.other_buckets(request, limit);
        found.map(|it| (it.rule.name(), it.request.is_some())).collect()
    };
    let ann = Request::check(b"", b"ann");
    assert_eq!(others(&ann, None), [("api/plan=pro", true), ("users", true), ("each", false)]);
    assert_eq!(others(&ann, Some("users")), [("users", true)]);
    assert_eq!(others(&ann.with_attribute(b"plan", b"pro"), Some("api")), [("api", true)]);
    assert_eq!(others(&Request::check(b"", b"vip"), Some("api")), []);
}
