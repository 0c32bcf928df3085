//! Builders and shorthands for the tests.

use limiter::{
    Limit, Limiter, Override, Plan, Quota, Rate, Request, Selector, StoreConfig, Unmatched,
    Verdict, WhenFull,
};

pub(crate) const MS: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1_000 * MS;
pub(crate) const HOUR: u64 = 3_600 * SECOND;
pub(crate) const DAY: u64 = 24 * HOUR;

/// The tests start well after the clock's zero.
pub(crate) const START: u64 = DAY;

/// Returns `all` under `scripts/long variants`, and `quick` in the default run.
#[expect(clippy::disallowed_methods, reason = "a test has no other way to take an argument")]
pub(crate) fn quick_or_all<T>(quick: T, all: T) -> T {
    if std::env::var_os("RLNODE_TEST_VARIANTS").is_some() { all } else { quick }
}

/// A token bucket of `burst` units that refills `count` per `period_ns`.
pub(crate) fn bucket(burst: u64, count: u64, period_ns: u64) -> Quota {
    Quota::TokenBucket { rate: Rate { count, period_ns }, burst }
}

/// One limit of `quota` per key.
pub(crate) fn per_key(quota: Quota) -> Limiter {
    limiter(vec![Limit::new("l", quota)])
}

/// A limiter whose store is large enough for any test.
pub(crate) fn limiter(limits: Vec<Limit>) -> Limiter {
    let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
    Limiter::new(plan, StoreConfig::new(1 << 30, [5; 16]).with_entries_max(Some(1 << 20)))
}

/// A limiter that holds at most `entries_max` entries, and evicts none.
pub(crate) fn bounded(limits: Vec<Limit>, entries_max: u64, when_full: WhenFull) -> Limiter {
    let limits = limits.into_iter().map(|it| it.with_eviction(false)).collect();
    let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
    let entries_max = Some(entries_max);
    Limiter::new(
        plan,
        StoreConfig::new(1 << 30, [5; 16]).with_entries_max(entries_max).with_when_full(when_full),
    )
}

pub(crate) fn check<'l>(limiter: &'l Limiter, now_ns: u64, key: &str) -> Verdict<'l> {
    submit(limiter, now_ns, &Request::check(b"", key.as_bytes()))
}

pub(crate) fn submit<'l>(limiter: &'l Limiter, now_ns: u64, request: &Request<'_>) -> Verdict<'l> {
    limiter.decide(now_ns, request).unwrap().verdict
}

/// How many of `calls` checks of `key` at `now_ns` pass.
pub(crate) fn passes(limiter: &Limiter, now_ns: u64, key: &str, calls: usize) -> usize {
    (0..calls).filter(|_| check(limiter, now_ns, key).allowed).count()
}

/// An unnamed override.
pub(crate) fn over(selector: Selector, quota: Quota) -> Override {
    Override::new(selector, quota)
}

/// Selects an endpoint.
pub(crate) fn at(endpoint: &str) -> Selector {
    Selector::default().with_endpoints([endpoint])
}

/// Selects listed keys.
pub(crate) fn keys(keys: &[&str]) -> Selector {
    Selector::default().with_keys(keys.iter().map(|key| key.as_bytes().to_vec()))
}

/// Selects attributes.
pub(crate) fn attributes(pairs: &[(&str, &str)]) -> Selector {
    Selector::default().with_attributes(pairs.iter().copied())
}
