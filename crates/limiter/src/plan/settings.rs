//! Says which settings of a limit exclude each other, or do not suit its quotas.

use super::compile::{LimitSetting, PlanError};
use super::rule::{Rule, RuleAt};
use crate::model::{Limit, Overdraft, Quota, WhenLate};

/// Checks the settings of `limit`, which has compiled to `rules`.
pub(super) fn check_settings(limit: &Limit, rules: &[Rule]) -> Result<(), PlanError> {
    let refuse = |setting, message: &str| Err(PlanError::of_setting(rules[0].at, setting, message));
    for rule in rules.iter().filter(|_| limit.is_exact) {
        let refuse = |why| PlanError::of_setting(rule.at, LimitSetting::Exact, why);
        rule.quota.check_exact().map_err(refuse)?;
    }
    if limit.is_exact && limit.is_per_node {
        return refuse(LimitSetting::PerNode, PER_NODE_EXACT);
    }
    if limit.is_exact && limit.evicts() {
        return refuse(LimitSetting::Eviction, EXACT_EVICTION);
    }
    if !(1..=32).contains(&limit.ipv4_prefix) {
        let message = format!("`ipv4_prefix` is `{}`; write 1 to 32", limit.ipv4_prefix);
        return refuse(LimitSetting::Ipv4Prefix, &message);
    }
    let mut selectors = limit.overrides.iter().map(|it| &it.selector).chain([&limit.selector]);
    if limit.ipv4_prefix < 32 && selectors.any(|it| !it.keys.is_empty()) {
        return refuse(LimitSetting::Ipv4Prefix, LISTED_IN_NETWORK);
    }
    if let Some(why) = limit.lockout.as_ref().and_then(|_| objection_to_lockout(limit, rules)) {
        return refuse(LimitSetting::Lockout, why);
    }
    let Some(overdraft) = limit.overdraft() else { return Ok(()) };
    check_overdraft(limit, overdraft, rules[0].at)?;
    match objection_to_late(limit, overdraft, rules) {
        Some(why) => refuse(LimitSetting::WhenLate, why),
        None => Ok(()),
    }
}

fn objection_to_lockout(limit: &Limit, rules: &[Rule]) -> Option<&'static str> {
    if rules.iter().any(Rule::has_slots) {
        return Some(
            "a slot is only reserved, so a concurrency limit is never exceeded; move `lockout` to a \
             limit that counts calls per time",
        );
    }
    if rules.iter().all(|rule| rule.parameters().is_none()) {
        return Some("a limit that counts nothing is never exceeded; drop `lockout`");
    }
    limit.is_per_node.then_some(PER_NODE_LOCKOUT)
}

fn check_overdraft(limit: &Limit, overdraft: &Overdraft, at: RuleAt) -> Result<(), PlanError> {
    let refuse = |message: &str| PlanError::of_setting(at, LimitSetting::Overdraft, message);
    let check = |quota: &Quota| quota.check_overdraft().map_err(|why| refuse(&why.to_string()));
    for index in overdraft.override_indices() {
        let Some(over) = limit.overrides.get(index) else {
            let name = &limit.name;
            return Err(refuse(&format!(
                "the limit `{name}` has no override at the index {index}"
            )));
        };
        check(&over.quota)?;
    }
    check(&limit.quota)?;
    if limit.is_exact {
        return Err(refuse(EXACT_OVERDRAFT));
    }
    if limit.is_per_node {
        return Err(refuse(PER_NODE_OVERDRAFT));
    }
    Ok(())
}

fn objection_to_late(limit: &Limit, overdraft: &Overdraft, rules: &[Rule]) -> Option<&'static str> {
    if overdraft.when_late() == WhenLate::Deny {
        return None;
    }
    if limit.lockout.is_some() {
        return Some(LATE_LOCKOUT);
    }
    if rules[0].parameters().is_some_and(|it| it.counter().is_some()) {
        return Some(LATE_WINDOW);
    }
    let has_effect = overdraft.has_plan_units()
        || overdraft.fitting().is_some_and(|it| !it.is_own_late)
        || rules.iter().any(|rule| {
            let stated = limit.stated_leeway(rule.at.override_index);
            rule.leeway().when_late.max(stated.when_late) == WhenLate::Allow
        });
    (!has_effect).then_some(LATE_WITHOUT_OVERDRAFT)
}

pub(super) const LISTED_IN_NETWORK: &str = "a limit with `ipv4_prefix` has no bucket for a single \
     address in `keys` or in a table; match addresses with `ips`";
const EXACT_EVICTION: &str =
    "an exact limit never forgets usage, so it cannot evict; drop `evict` or `exact`";
const EXACT_OVERDRAFT: &str = "an exact limit never overshoots, so it has no overdraft; drop \
     `overdraft` and `when_late`, or else `exact`";
const PER_NODE_EXACT: &str =
    "an exact limit holds for all nodes together; drop `per_node` or `exact`";
const PER_NODE_OVERDRAFT: &str = "a limit that each node keeps for itself never waits for its \
     peers; drop `overdraft` and `when_late`, or else `per_node`";
const PER_NODE_LOCKOUT: &str =
    "a block holds on all nodes, and this limit only on one; drop `lockout` or `per_node`";
const LATE_LOCKOUT: &str = "a guesser would get a burst on every member before the block; drop \
     `when_late`, or the `lockout`";
const LATE_WINDOW: &str =
    "a window or log never repays what passes late; drop `when_late`, or use a token bucket";
const LATE_WITHOUT_OVERDRAFT: &str = "`when_late` passes no cost above the overdraft, and no \
     bucket of this limit has one; write `overdraft = 8`";
