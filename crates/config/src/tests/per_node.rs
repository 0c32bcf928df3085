//! `per_node`, what a file cannot combine with it, and what the tools say of it.

use super::diff::compare;
use super::fit_limits::file;
use super::*;

fn limit(lines: &str) -> String {
    format!("[[limit]]\nname = 'a'\nrate = '100/min'\n{lines}")
}

#[test]
fn it_is_written_back_and_a_switch_resets_the_usage() {
    let [shared, own] = ["per_node = false", "per_node = true"].map(|it| accepted(&limit(it)));
    assert_eq!(shared.plan.fingerprint(), accepted(&limit("")).plan.fingerprint());
    assert_ne!(own.plan.fingerprint(), shared.plan.fingerprint());
    assert_eq!(accepted(&write_limits(&own.plan)).plan.fingerprint(), own.plan.fingerprint());
    let (changes, losses) = compare(&shared, &own);
    assert!(changes.concat().contains("per_node"), "{changes:?}");
    assert_eq!(losses.len(), 1, "{losses:?}");
}

#[test]
fn the_settings_of_a_shared_limit_are_refused_beside_it() {
    for line in [
        "exact = true",
        "overdraft = 8",
        "when_late = 'deny'",
        "when_isolated = 'allow'",
        "lockout = '1m'",
        "share = 'all'",
        "[[limit.override]]\nkeys = ['ann']\nrate = '9/min'\noverdraft = 2",
    ] {
        let (at, message) = only_error(&limit(&format!("per_node = true\n{line}")));
        assert!(at.is_some() && message.contains("`per_node`"), "{line}: {message}");
    }
}

#[test]
fn it_is_fitted_with_eviction_only_and_explained_for_each_host() {
    let config = accepted(&file(5, "", "rate = '100/min';per_node = true"));
    let plan = accepted(&limit("per_node = true")).plan;
    let rule = &plan.rules()[0];
    assert!(rule.evicts() && rule.leeway() == limiter::internals::Leeway::default());
    let text = explain(&config, Some("a")).unwrap();
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    for words in [
        "100 at once, then 100/min, per key on each node",
        "500 at once, then 500/min, on all 5 nodes together",
        "an isolated node keeps its whole limit",
    ] {
        assert!(text.contains(words), "{text}");
    }
}

#[test]
fn a_key_with_the_name_of_the_node_gets_the_advice() {
    let warnings = accepted(&limit("key = '{node}'")).warnings;
    assert!(warnings.iter().any(|it| it.contains("`per_node = true`")), "{warnings:?}");
    assert_eq!(accepted(&limit("key = '*'\nper_node = true")).warnings, [""; 0]);
}
