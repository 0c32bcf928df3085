//! A program that limits its own calls, without a node: limits, overrides, costs, and a limiter.

use limiter::{
    Decision, Freshness, Limit, Limiter, Missing, Op, Override, Plan, PlanError, Quota, Rate,
    Reason, Request, RequestError, Selector, StoreConfig, Unmatched, Verdict, Wait, WhenIsolated,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that limit calls in their own process";

const SECOND_NS: u64 = 1_000_000_000;
const HOUR: u64 = 3_600 * SECOND_NS;

fn bucket(count: u64, period_ns: u64, burst: u64) -> Quota {
    Quota::TokenBucket { rate: Rate { count, period_ns }, burst }
}

/// Filled in field by field: a field more would break this program.
fn limits() -> Vec<Limit> {
    let pro = Override::new(
        Selector::default().with_attributes([("plan", "pro")]),
        bucket(1_000, HOUR, 1_000),
    )
    .with_name("pro");
    let vip = Override::new(Selector::default().with_keys(["vip"]), Quota::Unlimited);
    let per_key = Limit::new("per-key", bucket(100, HOUR, 100))
        .with_selector(Selector::default())
        .with_key("{key}")
        .with_unit(limiter::internals::DEFAULT_UNIT)
        .with_missing(Missing::Skip)
        .with_ipv6_prefix(64)
        .with_shadow(false)
        .with_when_isolated(WhenIsolated::Split)
        .with_overrides([pro, vip]);
    let mut login = Limit::new("login", bucket(5, HOUR, 5));
    login = login.with_selector(Selector::default().with_endpoints(["POST /login"]));
    login = login.with_key("{ip}");
    login = login.with_missing(Missing::Deny);
    let mut bytes = Limit::new("bytes", bucket(1, SECOND_NS, 1_000));
    bytes = bytes.with_unit("bytes");
    bytes = bytes.with_when_isolated(WhenIsolated::Deny);
    let mut watched = Limit::new("watched", Quota::Deny);
    watched = watched.with_shadow(true);
    vec![per_key, login, bytes, watched]
}

fn limiter(limits: Vec<Limit>, unmatched: Unmatched) -> Result<Limiter, PlanError> {
    let store = StoreConfig::new(1 << 20, [7; 16]).with_entries_max(Some(10_000));
    Ok(Limiter::new(Plan::compile(limits, unmatched)?, store))
}

#[test]
fn an_answer_has_every_field_that_it_had() {
    let _promise = Promises::new(LOSS);
    let limiter = limiter(limits(), Unmatched::Allow).expect("limits");
    let mut request =
        Request::check(b"GET /", b"alice").with_cost(10).with_unit_cost(b"bytes", 900);
    request.details = true;
    let Decision { verdict, freshness, stale_ms, details, .. } =
        limiter.decide(SECOND_NS, &request).expect("a decision");
    assert_eq!((freshness, stale_ms), (Freshness::Alone, 0));
    let Verdict {
        limit_name,
        allowed,
        reason,
        shadow,
        limit,
        remaining,
        reset_after,
        retry_after,
        delay,
        window,
        ..
    } = verdict;
    assert_eq!((limit_name, allowed, reason, shadow), ("bytes", true, Reason::Ok, false));
    assert_eq!((limit, remaining), (Some(1_000), Some(100)));
    assert_eq!(reset_after, Wait::from_ns(900 * SECOND_NS));
    assert_eq!((retry_after, delay), (Wait::ZERO, Wait::ZERO));
    assert_eq!(window.to_secs(), Some(1_000));
    let told: Vec<_> = details.iter().map(|it| (it.limit_name, it.allowed, it.remaining)).collect();
    let expected =
        [("per-key", true, Some(90)), ("bytes", true, Some(100)), ("watched", false, Some(0))];
    assert_eq!(told, expected);
}

#[test]
fn calls_are_decided_as_they_were() {
    let _promise = Promises::new(LOSS);
    let limiter = limiter(limits(), Unmatched::Allow).expect("limits");
    let ask = |request: &Request<'_>| {
        let verdict = limiter.decide(SECOND_NS, request).expect("a decision").verdict;
        (verdict.limit_name.to_owned(), verdict.allowed, verdict.remaining, verdict.reason)
    };
    let told = |name: &str, allowed, left, reason| (name.to_owned(), allowed, left, reason);
    let call = Request::check(b"GET /", b"bob");
    assert_eq!(ask(&call), told("per-key", true, Some(99), Reason::Ok));
    assert_eq!(ask(&call.clone().with_op(Op::Peek)), told("per-key", true, Some(99), Reason::Ok));
    assert_eq!(
        ask(&call.clone().with_op(Op::Debit).with_cost(199)),
        told("per-key", true, Some(0), Reason::Ok)
    );
    assert_eq!(ask(&call), told("per-key", false, Some(0), Reason::Limit));
    assert_eq!(
        ask(&call.clone().with_op(Op::Refund).with_cost(150)),
        told("per-key", true, Some(50), Reason::Ok)
    );
    let pro = call.clone().with_attribute(b"plan", b"pro");
    assert_eq!(ask(&pro), told("per-key/pro", true, Some(999), Reason::Ok));
    let nobody = Request::check(b"POST /login", b"carol");
    assert_eq!(ask(&nobody), told("login", false, Some(0), Reason::Deny));
    let from = nobody.with_attribute(b"ip", b"192.0.2.7");
    assert_eq!(ask(&from), told("login", true, Some(4), Reason::Ok));
    assert!(
        limiter.decide(SECOND_NS, &Request::check(b"", b"vip")).expect("decided").verdict.allowed
    );
    let empty = Request::check(b"GET /", b"");
    assert_eq!(limiter.decide(SECOND_NS, &empty), Err(RequestError::KeyEmpty));
}

#[test]
fn several_calls_are_spent_together_or_not_at_all() {
    let _promise = Promises::new(LOSS);
    let limiter = limiter(limits(), Unmatched::Allow).expect("limits");
    let calls = [Request::check(b"", b"a").with_cost(60), Request::check(b"", b"a").with_cost(60)];
    let allowed = |count: usize| {
        let decisions = limiter.decide_together(SECOND_NS, &calls[..count]).expect("decisions");
        decisions.iter().all(|decision| decision.verdict.allowed)
    };
    assert_eq!((allowed(2), allowed(1), allowed(1)), (false, true, false));
    // Who embeds it sweeps it, from time to time.
    assert_eq!(limiter.usage().entries, 1);
    limiter.sweep(3 * HOUR, limiter.sweep_round());
    assert_eq!(limiter.usage().entries, 0);
}

#[test]
fn limits_that_cannot_be_meant_are_refused_with_their_place() {
    let _promise = Promises::new(LOSS);
    let zero =
        limiter(vec![Limit::new("a", Quota::Deny), Limit::new("a", Quota::Deny)], Unmatched::Deny);
    let PlanError { at, with: _, message, .. } = zero.expect_err("one name, two limits");
    assert_eq!((at.limit, at.override_index), (1, None));
    assert!(!message.is_empty());
    let nothing = limiter(Vec::new(), Unmatched::Deny).expect("no limit");
    let verdict = nothing.decide(1, &Request::check(b"", b"a")).expect("decided").verdict;
    assert_eq!((verdict.allowed, verdict.reason), (false, Reason::Unmatched));
    assert_eq!(verdict.retry_after, Wait::NEVER);
}

#[test]
fn a_limit_matches_networks_and_counts_by_a_prefix() {
    let _promise = Promises::new(LOSS);
    let network: limiter::Network = "10.0.0.0/8".parse().expect("a network");
    let selector = Selector::default().with_networks([network]);
    assert!(selector.networks().eq([network]) && selector.exact_attributes().next().is_none());
    let limit = Limit::new("net", bucket(1, HOUR, 1)).with_selector(selector).with_key("{ip}");
    let plan = Plan::compile(vec![limit.with_ipv4_prefix(24)], Unmatched::Allow).expect("a limit");
    assert_eq!(plan.rules()[0].ipv4_prefix(), 24);
}
