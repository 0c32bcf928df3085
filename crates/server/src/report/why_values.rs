//! The values of an explained request, and what an operator learns about the conditions that they meet.

use limiter::internals::{KEY_FIELD, Rule};
use limiter::{Plan, Request};
use serde::{Deserialize, Serialize};
use serving::node::access::Audience;

/// An entry of a list in `match`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MatchedWhy {
    /// The attribute, or `key`.
    pub field: String,
    /// The pattern or word.
    pub entry: String,
}

/// The name and the value of the key and of each attribute.
pub(super) type FieldValues<'a> = [(&'a str, &'a [u8])];

pub(super) fn values_of<'r>(request: &Request<'r>) -> Vec<(&'r str, &'r [u8])> {
    let attributes = request.attributes.iter();
    let attributes = attributes.filter_map(|(name, it)| Some((str::from_utf8(name).ok()?, *it)));
    attributes.chain([(KEY_FIELD, request.key)]).collect()
}

/// The entries that `values` meet in the rule at `index`, if the reader is an operator.
pub(super) fn matched_entries(
    plan: &Plan,
    index: u16,
    values: &FieldValues<'_>,
    audience: Audience,
) -> Vec<MatchedWhy> {
    if audience != Audience::Operator {
        return Vec::new();
    }
    let mut matched = Vec::new();
    for &(field, value) in values {
        let entries = plan.matched_entries(index, field, value).into_iter();
        matched.extend(entries.map(|it| MatchedWhy { field: field.into(), entry: it.into() }));
    }
    matched
}

/// The name that an override has from its conditions, for an operator. No explanation shows a
/// credential.
pub(super) fn derived_name(plan: &Plan, rule: &Rule, audience: Audience) -> Option<String> {
    if audience != Audience::Operator || rule.name() == rule.label() {
        return None;
    }
    let selector = plan.selectors(rule).next_back().expect("a rule has a selector");
    let exact = selector.exact_attributes().map(|(name, _)| name.as_str());
    let mut fields = exact.chain(selector.match_lists().into_keys());
    let has_credential = fields.any(|it| plan.is_secret(it))
        || (!selector.keys().is_empty() && plan.counts_by_secret(rule));
    (!has_credential).then(|| rule.name().to_owned())
}
