//! The values of an explained request, and the entries of `match` that they meet.

use limiter::forwarded::KEY_FIELD;
use limiter::{Plan, Request};
use serde::{Deserialize, Serialize};

use super::Audience;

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

/// The entries that `values` meet in the rule at `index`.
pub(super) fn matched_entries(
    plan: &Plan,
    index: u16,
    values: &FieldValues<'_>,
    audience: Audience,
) -> Vec<MatchedWhy> {
    let limit = plan.limits().get(plan.rules()[usize::from(index)].at().limit);
    let mut matched = Vec::new();
    for &(field, value) in values {
        // A pattern for keys tells what the keys of other callers look like.
        if audience != Audience::Operator && limit.is_some_and(|it| it.may_be_key(field)) {
            continue;
        }
        let entries = plan.matched_entries(index, field, value).into_iter();
        matched.extend(entries.map(|it| MatchedWhy { field: field.into(), entry: it.into() }));
    }
    matched
}
