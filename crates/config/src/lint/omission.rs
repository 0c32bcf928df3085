//! Finds the limits that a caller skips by leaving out a value of their key, while no other limit
//! counts that request.
//!
//! A request that misses a limit's conditions is no such fault: there, the file has decided.

use compact::SortedSet;
use limiter::internals::{CountedEvent, DEFAULT_UNIT, Rule};
use limiter::{Quota, Request, Unmatched};

use super::conditions::{Conditions, split_method};
use super::escape::{
    Effect, MADE_UP, STRANGER, Search, Values, example_endpoint, example_values,
    meets_invented_keys, to_request,
};
use super::{Fault, LintedLimit, Policy};
use crate::syntax::error::quoted;

pub(super) fn faults<'p>(policy: &'p Policy<'p>) -> Vec<Fault<'p>> {
    let Some(search) = Search::new(policy) else { return Vec::new() };
    let conditions = policy.limits.iter().flat_map(LintedLimit::all_conditions);
    let optional =
        conditions.flat_map(|(_, it)| it.present.iter().chain(&it.absent)).copied().collect();
    let mut faults = Vec::new();
    for limit in search.enforced() {
        // It depends on the limit whose refusals it counts, and that one is searched.
        if matches!(limit.rule.counted_event(), Some(CountedEvent::Refusal { .. })) {
            continue;
        }
        let fields =
            Vec::from_iter(limit.key_fields.iter().copied().filter(|it| search.is_chosen(it)));
        let own = std::iter::once(&limit.conditions);
        let mut rules = own.chain(limit.overrides.iter().map(|(_, it)| it));
        let omitted = rules.find_map(|conditions| {
            fields
                .iter()
                .find(|field| can_omit(&search, limit, conditions, field, &optional) == Some(true))
        });
        if let Some(field) = omitted {
            faults.push(Fault { rule: limit.rule, predicate: describe(limit, field, &fields) });
        }
    }
    faults
}

/// Whether a request with `conditions`, but without `field`, skips `target` and is free.
/// `None` means that the search has given up.
fn can_omit<'p>(
    search: &Search<'p>,
    target: &'p LintedLimit<'p>,
    conditions: &'p Conditions<'p>,
    field: &str,
    optional: &SortedSet<&str>,
) -> Option<bool> {
    let both = [conditions, &target.conditions];
    let network = both.iter().flat_map(|it| it.networks.iter()).max_by_key(|it| it.prefix);
    let address = network.map_or(STRANGER.to_owned(), |it| it.address.to_string());
    // The other values that a caller chooses may be there or not. Those of the gateway are there,
    // unless the file treats them as optional.
    let all: Values<'_> = search.fields().map(|it| (it, MADE_UP)).collect();
    let mut unchosen = all.clone();
    unchosen.retain(|it, _| !search.is_chosen(it));
    let mut fewest = unchosen.clone();
    fewest.retain(|it, _| !optional.contains(it));
    let mut variants = [fewest, unchosen, all];
    for values in &mut variants {
        values.insert("ip", &address);
        values.extend(example_values(&target.conditions));
        values.extend(example_values(conditions));
        values.remove(field);
    }
    let patterns = Vec::from_iter(both.iter().flat_map(|it| it.endpoints.iter().copied()));
    let patterns = if patterns.is_empty() { vec!["*"] } else { patterns };
    for endpoint in patterns.into_iter().flat_map(example_endpoints) {
        for request in variants.iter().filter_map(|values| to_request(&endpoint, values)) {
            if search.effect(target, &request)? == Effect::Lacks
                && is_free(search, target, &request)?
            {
                return Some(true);
            }
        }
    }
    Some(false)
}

/// A pattern also selects the methods and the deeper paths that another limit leaves out.
fn example_endpoints(pattern: &str) -> Vec<String> {
    let mut endpoints = vec![example_endpoint(pattern)];
    if split_method(pattern).0.is_none() {
        endpoints.push(example_endpoint(&format!("PATCH {pattern}")));
    }
    if let Some(prefix) = pattern.strip_suffix('*') {
        endpoints.push(example_endpoint(&format!("{prefix}*/*")));
    }
    endpoints
}

fn is_free(search: &Search<'_>, target: &LintedLimit<'_>, request: &Request<'_>) -> Option<bool> {
    let mut is_matched = false;
    for limit in search.enforced() {
        let effect = search.effect(limit, request)?;
        // A site may serve a caller without a key, so a count of its rejections is no limit.
        let is_counted = effect >= Effect::Counts && meets_invented_keys(limit.rule, false);
        if (is_counted && can_stand_in(limit, target)) || effect == Effect::Denies {
            return Some(false);
        }
        is_matched |= effect > Effect::Skips;
    }
    Some(is_matched || search.unmatched() == Unmatched::Allow)
}

/// Whether `other` charges the requests that `target` would. Only a reservation takes a slot, and
/// a request costs nothing in a unit that it does not name.
fn can_stand_in(other: &LintedLimit<'_>, target: &LintedLimit<'_>) -> bool {
    if other.rule.has_slots() {
        return target.rule.has_slots();
    }
    other.counted.is_some() || [DEFAULT_UNIT, target.limit.unit()].contains(&other.limit.unit())
}

/// `fields` are all values of the limit's key that a caller chooses.
fn describe(limit: &LintedLimit<'_>, omitted: &str, fields: &[&str]) -> String {
    let mut present = limit.conditions.present.clone();
    present.extend(fields);
    // `present` would switch such an override off for these callers.
    let is_for_them = |(rule, conditions): &(&Rule, Conditions<'_>)| {
        *rule.quota() == Quota::Deny || fields.iter().any(|it| conditions.absent.contains(it))
    };
    let before_present = match limit.overrides.iter().any(is_for_them) {
        true => ", once its overrides with `deny` or `absent` are limits of their own",
        false => "",
    };
    // The file refuses `missing` in such a limit.
    let has_own_networks = !limit.conditions.networks.is_empty() && limit.key_fields.contains("ip");
    let before_missing = if has_own_networks { ", once its `ips` are in an override" } else { "" };
    format!(
        "is skipped by a caller who leaves out {}, and no other limit counts that caller; add a \
         limit with `key = \"{{ip}}\"` and without conditions, or let such callers pass with \
         `present = {:?}` in this limit{before_present}, or refuse them with \
         `missing = \"deny\"`{before_missing}",
        quoted(omitted),
        Vec::from_iter(present),
    )
}
