//! Finds an override that never decides, and a `count` that never counts or blocks too often.

use std::collections::HashMap;
use std::time::Duration;

use limiter::forwarded::CountedEvent;
use limiter::{Quota, Rule, Window};

use super::tiers::stays_below;
use super::{Budget, LintedLimit, Policy, about, has_bucket};
use crate::syntax::error::quoted;

pub(super) fn warnings(policy: &Policy<'_>) -> Vec<String> {
    let by_name: HashMap<_, _> = policy.limits.iter().map(|it| (&it.limit.name, it)).collect();
    let budget = Budget::new();
    let mut warnings = Vec::new();
    for limit in &policy.limits {
        let fault = match limit.rule.counted_event() {
            Some(CountedEvent::Refusal { limit: name }) => {
                of_refusals(limit, by_name[name], &budget)
            }
            _ => of_responses(limit, &budget),
        };
        warnings.extend(fault.map(|it| about(limit.rule, &it)));
        warnings.extend(of_lockout(limit.rule).map(|it| about(limit.rule, &it)));
        for (index, (rule, _)) in limit.overrides.iter().enumerate() {
            warnings.extend(of_override(limit, index, &budget).map(|it| about(rule, &it)));
        }
    }
    warnings
}

fn of_override(limit: &LintedLimit<'_>, index: usize, budget: &Budget) -> Option<String> {
    let (rule, conditions) = &limit.overrides[index];
    // The limiter has compared the networks already, however long their lists are.
    if conditions.excludes_at_any_address(&limit.conditions, budget) {
        return Some(OVERRIDE_OUTSIDE.into());
    }
    // The limiter has refused the ties among overrides without such conditions.
    conditions.fields().next()?;
    let mut earlier = limit.overrides[..index].iter().take_while(|_| budget.affords(1));
    let (winner, _) = earlier.find(|(other, wider)| {
        other.quota() != rule.quota()
            && wider.ranks_like(conditions)
            && wider.covers(conditions, budget)
    })?;
    Some(format!(
        "never decides: {} matches all its requests, is as specific, and comes first; put the \
         narrower override first",
        quoted(winner.label())
    ))
}

fn of_responses(limit: &LintedLimit<'_>, budget: &Budget) -> Option<String> {
    let counted = limit.counted.as_ref()?;
    if counted.excludes(&limit.conditions, budget) {
        return Some(COUNT_OUTSIDE.into());
    }
    let (exception, _) = limit.overrides.iter().find(|(_, it)| it.covers(counted, budget))?;
    // An override with buckets counts there, and may be the one that decides.
    (!limit.has_counting_override()).then(|| {
        format!(
            "never counts: {} takes all requests that `count` selects; narrow or drop that override",
            quoted(exception.label())
        )
    })
}

fn of_refusals(
    counter: &LintedLimit<'_>,
    watched: &LintedLimit<'_>,
    budget: &Budget,
) -> Option<String> {
    let has_one_quota = |it: &LintedLimit<'_>| !it.has_table && !it.has_counting_override();
    let blocks_too_soon = watched.rule.lockout().is_some_and(|lockout| {
        let period_ns = u64::try_from(lockout.steps()[0].as_nanos()).expect("a year fits");
        stays_below(&Quota::SlidingLog { limit: 1, period_ns }, counter.rule.quota())
    });
    let why = if watched.limit.shadow {
        "is a shadow limit, and refuses nobody; name an enforced limit, or drop `shadow` there"
    } else if has_one_quota(watched) && !has_bucket(watched.rule) {
        "has no quota to exceed, and `deny` does not count; name a limit with a `rate` or `limit`"
    } else if counter.conditions.excludes(&watched.conditions, budget) {
        "applies to other requests; add those to this limit, which then denies them too"
    } else if has_one_quota(watched) && has_one_quota(counter) && blocks_too_soon {
        "blocks a key at its first refusal, and a block's denials do not count; drop `lockout` there"
    } else {
        return None;
    };
    Some(format!("is never exceeded: {} {why}", quoted(&watched.limit.name)))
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

const OVERRIDE_OUTSIDE: &str = "never decides: its limit applies to none of its requests; make this \
                                override a limit of its own, or drop it";
const COUNT_OUTSIDE: &str = "never counts: it applies to none of the requests that `count` selects; \
                             add those to its own conditions, and it then denies them too";
