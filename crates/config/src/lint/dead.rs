//! Finds the rules that no client can make apply, and a `count` that can count nothing.
//!
//! Each finding is a proof. A value that looks wrong is none, because an application may send any
//! text. A limit that a lower one starves is none either: a debit or an overdraft can exceed it.

use std::collections::HashMap;

use compact::SortedSet;
use limiter::internals::{ATTRIBUTES_MAX, CountedEvent, Rule};
use limiter::{Missing, Selector};

use super::conditions::Conditions;
use super::{Budget, Fault, LintedLimit, Policy, has_bucket, listed};
use crate::syntax::error::quoted;
use crate::table::request::RESERVED_NAMES;

pub(super) fn faults<'p>(policy: &Policy<'p>) -> Vec<Fault<'p>> {
    let by_name: HashMap<_, _> = policy.limits.iter().map(|it| (it.limit.name(), it)).collect();
    let budget = Budget::new();
    // Long lists must not use up the steps of the other comparisons.
    let list_budget = Budget::new();
    let mut faults = Vec::new();
    let mut add = |rule, predicate: Option<String>| {
        faults.extend(predicate.map(|predicate| Fault { rule, predicate }));
    };
    for limit in &policy.limits {
        for (rule, conditions) in limit.all_conditions() {
            let fault = of_absence(policy, limit, rule, conditions)
                .or_else(|| of_room(limit, rule, conditions))
                .or_else(|| of_contradiction(conditions, &budget))
                .or_else(|| listed::fault(limit, conditions, &policy.allowed, &list_budget));
            add(rule, fault);
        }
        let fault = match limit.rule.counted_event() {
            Some(CountedEvent::Refusal { limit: name }) => {
                of_refusals(limit, by_name[name.as_str()], &budget)
            }
            _ => of_responses(limit, &budget),
        };
        add(limit.rule, fault);
        for (index, (rule, _)) in limit.overrides.iter().enumerate() {
            add(*rule, of_override(limit, index, &budget));
        }
    }
    faults
}

fn of_absence(
    policy: &Policy<'_>,
    limit: &LintedLimit<'_>,
    rule: &Rule,
    conditions: &Conditions<'_>,
) -> Option<String> {
    // The node refuses a plain check with an empty key.
    if conditions.absent.contains(Selector::KEY) && policy.source(Selector::KEY).is_none() {
        return Some(KEY_NEVER_ABSENT.into());
    }
    let name = conditions.absent.intersection(&limit.key_fields).next()?;
    skips_without_key(limit, rule).then(|| {
        format!(
            "never counts: it selects requests without {}, but counts by that value; give them a \
             limit with `key = \"{{ip}}\"`",
            quoted(name)
        )
    })
}

fn skips_without_key(limit: &LintedLimit<'_>, rule: &Rule) -> bool {
    has_bucket(rule) && limit.limit.missing() == Missing::Skip
}

fn of_room(limit: &LintedLimit<'_>, rule: &Rule, conditions: &Conditions<'_>) -> Option<String> {
    let mut needed: SortedSet<_> = limit.conditions.needed().chain(conditions.needed()).collect();
    if skips_without_key(limit, rule) {
        needed.extend(&limit.key_fields);
    }
    needed.retain(|it| !RESERVED_NAMES.contains(it));
    (needed.len() > ATTRIBUTES_MAX).then(|| {
        format!(
            "needs {} attributes, but a request has {ATTRIBUTES_MAX} at most; name fewer",
            needed.len()
        )
    })
}

/// Finds an attribute whose exact value misses its own patterns.
fn of_contradiction(conditions: &Conditions<'_>, budget: &Budget) -> Option<String> {
    let field = conditions.contradicted_field(budget)?;
    Some(format!(
        "selects no request: no value of {} meets all conditions on it; drop one of them",
        quoted(field)
    ))
}

fn of_override(limit: &LintedLimit<'_>, index: usize, budget: &Budget) -> Option<String> {
    let (rule, conditions) = &limit.overrides[index];
    // The limiter has compared the networks already, however long their lists are.
    if conditions.excludes_at_any_address(&limit.conditions, budget) {
        return Some(OVERRIDE_OUTSIDE.into());
    }
    // The limiter has refused the ties among overrides without such conditions.
    if conditions.fields().next().is_none() && conditions.endpoints.is_empty() {
        return None;
    }
    let mut earlier = limit.overrides[..index].iter().take_while(|_| budget.affords(1));
    let winner = earlier.position(|(other, wider)| {
        other.quota() != rule.quota() && wider.wins_by_order(conditions, budget)
    })?;
    Some(format!(
        "never decides: override {} matches all its requests, is as specific, and comes first; put \
         the narrower override first",
        winner + 1
    ))
}

fn of_responses(limit: &LintedLimit<'_>, budget: &Budget) -> Option<String> {
    let counted = limit.counted.as_ref()?;
    if counted.excludes(&limit.conditions, budget) {
        return Some(COUNT_OUTSIDE.into());
    }
    let exception = limit.overrides.iter().position(|(_, it)| it.covers(counted, budget))?;
    // An override with buckets counts there, and may be the one that decides.
    (!limit.has_counting_override()).then(|| {
        format!(
            "never counts: override {} takes all requests that `count` selects; narrow or drop that \
             override",
            exception + 1
        )
    })
}

fn of_refusals(
    counter: &LintedLimit<'_>,
    watched: &LintedLimit<'_>,
    budget: &Budget,
) -> Option<String> {
    // A whole policy in shadow mode is a trial, and not a fault.
    let why = if watched.limit.is_shadow() && !counter.limit.is_shadow() {
        "is a shadow limit, and refuses nobody; drop `shadow` there, or write `shadow = true` here too"
    } else if watched.has_one_quota() && !has_bucket(watched.rule) {
        "has no quota to exceed, and `deny` does not count; name a limit with a `rate` or `limit`"
    } else if counter.conditions.excludes(&watched.conditions, budget) {
        "applies to other requests; add those to this limit, which then denies them too"
    } else {
        return None;
    };
    Some(format!("never counts: {} {why}", quoted(watched.limit.name())))
}

const KEY_NEVER_ABSENT: &str = "selects requests without a key, but every check has one, and in a \
                                forwarded request the address stands in; name the source of `key` \
                                in `[request]`";
const OVERRIDE_OUTSIDE: &str = "never decides: its limit applies to none of its requests; make this \
                                override a limit of its own, or drop it";
const COUNT_OUTSIDE: &str = "never counts: it applies to none of the requests that `count` selects; \
                             add those to its own conditions, and it then denies them too";
