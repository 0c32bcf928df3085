//! The neutral names of overrides without a name, and what a reload that moves them does.

use limiter::{Limit, Plan, Quota, Request, Unmatched};

use crate::denials::{rows, search};
use crate::support::{DAY, START, bucket, keys, limiter, over, passes, submit};

/// An override for each key, in this order. Each admits two checks.
fn limits(listed: &[&str]) -> Vec<Limit> {
    let overrides = listed.iter().map(|key| over(keys(&[key]), bucket(2, 1, DAY)));
    vec![Limit::new("l", bucket(9, 1, DAY)).with_overrides(overrides)]
}

fn plan(limits: Vec<Limit>) -> Plan {
    Plan::compile(limits, Unmatched::Allow).unwrap()
}

#[test]
fn an_override_that_moves_keeps_its_usage_and_begins_its_counters_anew() {
    let limiter = limiter(limits(&["ann", "bob", "cy"]));
    for key in ["ann", "bob", "cy"] {
        assert_eq!(passes(&limiter, START, key, 3), 2);
    }
    limiter.replace(START, plan(limits(&["bob", "ann", "cy"]))).unwrap();
    let allowed: Vec<_> = limiter.counts().rules.iter().map(|it| it.allowed).collect();
    assert_eq!(allowed, [0, 0, 0, 2]);
    let verdict = submit(&limiter, START, &Request::check(b"", b"ann"));
    assert_eq!((verdict.allowed, verdict.limit_name), (false, "l/~2"));
}

#[test]
fn a_neutral_name_avoids_a_name_that_the_file_gives() {
    let mut limits = limits(&["ann"]);
    let named = over(keys(&["bob"]), Quota::Deny).with_name("~1");
    limits[0] = limits[0].clone().with_override(named);
    let plan = plan(limits);
    let labels: Vec<_> = plan.rules().iter().map(limiter::internals::Rule::label).collect();
    assert_eq!(labels, ["l", "l/~1~", "l/~1"]);
}

#[test]
fn an_earlier_denial_never_gets_the_name_of_another_override() {
    let limiter = limiter(limits(&["ann", "bob"]));
    limiter.enable_denials(START);
    for key in ["ann", "bob"] {
        assert_eq!(passes(&limiter, START, key, 3), 2);
    }
    limiter.replace(START, plan(limits(&["bob"]))).unwrap();
    assert_eq!(rows(&search(&limiter, START, "bob")), ["l/~1 {key} limit 1"]);
    assert_eq!(rows(&search(&limiter, START, "ann")), ["l/~removed {key} limit 1"]);
}
