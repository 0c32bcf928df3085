//! Finds a `count` that is unlikely to be exceeded, or blocks too often.

use std::collections::HashMap;
use std::time::Duration;

use limiter::internals::{CountedEvent, Rule};
use limiter::{Quota, Window};

use super::tiers::stays_below;
use super::{LintedLimit, Policy, about};
use crate::syntax::error::quoted;

pub(super) fn warnings(policy: &Policy<'_>) -> Vec<String> {
    let by_name: HashMap<_, _> = policy.limits.iter().map(|it| (it.limit.name(), it)).collect();
    let mut warnings = Vec::new();
    for limit in &policy.limits {
        if let Some(CountedEvent::Refusal { limit: name }) = limit.rule.counted_event() {
            warnings.extend(
                of_refusals(limit, by_name[name.as_str()]).map(|it| about(limit.rule, &it)),
            );
        }
        warnings.extend(of_lockout(limit.rule).map(|it| about(limit.rule, &it)));
    }
    warnings
}

fn of_refusals(counter: &LintedLimit<'_>, watched: &LintedLimit<'_>) -> Option<String> {
    let blocks_too_soon = watched.rule.lockout().is_some_and(|lockout| {
        let period_ns = u64::try_from(lockout.steps()[0].as_nanos()).expect("a year fits");
        stays_below(&Quota::SlidingLog { limit: 1, period_ns }, counter.rule.quota())
    });
    let why = if watched.limit.is_shadow() && counter.limit.is_shadow() {
        "is a shadow limit, and refuses nobody; name an enforced limit, or drop `shadow` there"
    } else if watched.has_one_quota() && counter.has_one_quota() && blocks_too_soon {
        "blocks a key at its first refusal, and a block's denials do not count; drop `lockout` there"
    } else {
        return None;
    };
    Some(format!("is never exceeded: {} {why}", quoted(watched.limit.name())))
}

/// Any request finds such a limit spent, so an open tab would climb the steps of its lockout.
fn of_lockout(rule: &Rule) -> Option<String> {
    rule.counted_event()?;
    let [first, _, ..] = rule.lockout()?.steps() else { return None };
    let unit_ns = match *rule.quota() {
        Quota::TokenBucket { rate, .. } | Quota::LeakyBucket { rate, .. } => {
            rate.period_ns.div_ceil(rate.count)
        }
        Quota::SlidingLog { period_ns, .. }
        | Quota::FixedWindow { window: Window::Period(period_ns), .. } => period_ns,
        Quota::SlidingWindow { limit, period_ns } => {
            period_ns.saturating_add(period_ns.div_ceil(limit))
        }
        _ => rule.refill_ns(),
    };
    (*first < Duration::from_nanos(unit_ns)).then(|| {
        format!(
            "may have no unit back when its first block ends, so that a harmless request starts the \
             next; begin `lockout` with `{}s` or more",
            unit_ns.div_ceil(1_000_000_000)
        )
    })
}
