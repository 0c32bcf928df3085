//! Finds the rules that name a path as it is sent, although a gateway's check counts as another.
//!
//! Such a rule still works for an application that names its own endpoints. The file cannot show who
//! asks, so it must say what it means with `paths`.

use std::borrow::Cow;
use std::collections::HashSet;

use limiter::Quota;
use limiter::internals::Rule;
use wire::forwarded::{RequestReader, Source, Spellings};
use wire::path::{Paths, normal_pattern};

use super::conditions::{Conditions, covers_endpoint};
use super::{Budget, Fault, LintedLimit, Policy};

/// Ends each message about such a path.
pub(crate) const WRITE_PATHS: &str = "or write `paths = \"as-sent\"` at the top of the file if \
    `/v1/auth` or Envoy's descriptors must match it as it is, and otherwise \
    `paths = \"normal\"`";

/// What a gateway's check of the path `sent` has in its key and its attributes.
pub(crate) fn as_counted(sent: &[u8]) -> Cow<'_, [u8]> {
    let normal = Paths::Normal.endpoint(sent);
    Spellings::of(&normal).map_or(normal, |mut it| it.endpoints.swap_remove(0).into())
}

/// Whether Envoy's descriptors would give `field` a path. Under another name, `/O=Shop/CN=ann` may
/// be a caller, which stays as it is sent.
pub(crate) fn is_sent_path(request: Option<&RequestReader>, field: &str) -> bool {
    let mut sources = request.into_iter().flat_map(RequestReader::sources);
    field.ends_with("path")
        && !sources.any(|(name, source)| name == field && *source != Source::Gateway)
}

/// With `has_descriptors`, Envoy may also send a path as an attribute.
pub(super) fn faults<'p>(policy: &Policy<'p>, has_descriptors: bool) -> Vec<Fault<'p>> {
    let budget = Budget::new();
    let may_be_path = |field: &str| has_descriptors && is_sent_path(policy.request, field);
    let mut faults = Vec::new();
    for limit in &policy.limits {
        let lists_paths =
            limit.key_fields.first().is_some_and(|it| *it == "endpoint" || may_be_path(it));
        for (rule, conditions) in limit.all_conditions() {
            let fault = of_keys(conditions)
                .filter(|_| lists_paths)
                .or_else(|| of_attributes(conditions, may_be_path));
            faults.extend(fault.map(|setting| {
                let predicate = format!(
                    "has a path in `{setting}` that is not in normal form, or has `;`, `%2F` or \
                     `%5C`; match its normal form, without the parameters and with `/` for \
                     those escapes, {WRITE_PATHS}"
                );
                Fault { rule, predicate }
            }));
            if lists_odd_endpoint(conditions) {
                let predicate = format!(
                    "lists an `endpoint` that is not in normal form, as `//login` and `/café` are; \
                     add its normal form, as in `/login` and `/caf%C3%A9`, {WRITE_PATHS}"
                );
                faults.push(Fault { rule, predicate });
            }
        }
        for (rule, conditions) in &limit.overrides {
            if misses_a_reading(limit, rule, conditions, &budget) {
                let predicate = format!(
                    "has an endpoint with `;`, `%2F` or `%5C`, whose requests also count as the \
                     path without the parameters and with `/` for those escapes; match that path \
                     too, {WRITE_PATHS}"
                );
                faults.push(Fault { rule, predicate });
            }
        }
    }
    faults
}

/// A single endpoint gets a more exact message from `table/paths.rs`.
fn lists_odd_endpoint(conditions: &Conditions<'_>) -> bool {
    let endpoints: HashSet<&[u8]> = conditions.endpoints.iter().map(|it| it.as_bytes()).collect();
    endpoints.len() > 1
        && conditions.endpoints.iter().any(|it| !endpoints.contains(&*normal_pattern(it)))
}

fn of_keys(conditions: &Conditions<'_>) -> Option<&'static str> {
    let keys: HashSet<&[u8]> = conditions.keys.iter().map(Vec::as_slice).collect();
    keys.iter().any(|key| !keys.contains(&*as_counted(key))).then_some("keys")
}

fn of_attributes(
    conditions: &Conditions<'_>,
    may_be_path: impl Fn(&str) -> bool,
) -> Option<&'static str> {
    let is_changed = |it: &str| it.starts_with('/') && *as_counted(it.as_bytes()) != *it.as_bytes();
    if conditions.exact.iter().any(|(name, value)| may_be_path(name) && is_changed(value)) {
        return Some("attributes");
    }
    let mut lists = conditions.patterns.iter().filter(|(name, _)| may_be_path(name));
    let has_delimiter = |pattern: &String| DELIMITERS.iter().any(|it| pattern.contains(it));
    let has_lost_delimiter = lists.any(|(_, patterns)| patterns.iter().any(has_delimiter));
    has_lost_delimiter.then_some("match")
}

/// Whether a path of the override `rule` has a reading that its limit decides in another way.
fn misses_a_reading(
    limit: &LintedLimit<'_>,
    rule: &Rule,
    conditions: &Conditions<'_>,
    budget: &Budget,
) -> bool {
    // A further reading cannot make a denial stricter.
    if *rule.quota() == Quota::Deny {
        return false;
    }
    let is_covered = |reading: &str| {
        let mut alike = limit.overrides.iter().filter(|(it, _)| it.quota() == rule.quota());
        !budget.affords(limit.overrides.len())
            || !limit.conditions.affords_a_pass(budget)
            || !limit.conditions.may_match_endpoint(reading)
            || alike.any(|(_, it)| {
                !it.affords_a_pass(budget)
                    || it.endpoints.iter().any(|wide| covers_endpoint(wide, reading))
            })
    };
    conditions.endpoints.iter().any(|endpoint| {
        let path = with_leading_slash(endpoint);
        let sent = normal_pattern(&path);
        let readings = Spellings::of(&sent).unwrap_or_default().endpoints;
        let mut others = readings.iter().filter(|it| **it != *sent);
        others.any(|it| !is_covered(&String::from_utf8_lossy(it)))
    })
}

/// Only a path has readings, and the first `*` of `GET *.css` stands for the start of one.
fn with_leading_slash(endpoint: &str) -> String {
    let (method, path) = endpoint.split_at(endpoint.find(' ').map_or(0, |at| at + 1));
    format!("{method}{}{path}", if path.starts_with('*') { "/" } else { "" })
}

/// What the most reduced reading of a path lacks, in lower case as the patterns are.
const DELIMITERS: [&str; 4] = [";", "%2f", "%3b", "%5c"];
