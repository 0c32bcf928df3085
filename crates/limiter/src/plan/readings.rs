//! Knows which parts of a forwarded request the plan reads, and so which ambiguities matter.

use std::borrow::Cow;

use compact::SortedSet;

use super::compiled::Plan;
use super::matching::{matches_every_path, shared_spelling};
use super::rule::Rule;
use super::template::{ENDPOINT_FIELD, KeySource};
use crate::model::{Ambiguity, CountedEvent, KEY_FIELD, Objection, Readings, Selector, Unmatched};

/// What the rules of a plan read.
#[derive(Debug, Default)]
pub(super) struct Inputs {
    /// The names of the fields in keys and conditions.
    fields: SortedSet<String>,
    /// What the rules that read the path make of an [`Ambiguity::Path`].
    path_objection: Option<Objection>,
    has_path_fields: bool,
}

impl Plan {
    /// Returns the names of all attributes that keys and conditions read, in sorted order.
    #[doc(hidden)]
    pub fn attribute_names(&self) -> impl Iterator<Item = &str> {
        let names = self.inputs().fields.iter().map(String::as_str);
        names.filter(|name| ![KEY_FIELD, ENDPOINT_FIELD].contains(name))
    }

    /// The value of `{endpoint}`, which is equal for all spellings that the site treats alike.
    pub(crate) fn endpoint_in_keys<'r>(&self, readings: &'r Readings<'_>) -> Cow<'r, [u8]> {
        let endpoint = &readings.endpoints[0];
        if self.inputs().fields.contains(ENDPOINT_FIELD) {
            shared_spelling(endpoint, readings.is_case_sensitive).into()
        } else {
            endpoint.into()
        }
    }

    /// Whether the path fills a field of any key.
    pub(super) fn has_path_fields(&self) -> bool {
        self.inputs().has_path_fields
    }

    /// Judges a [`Readings::ambiguity`]. `None` means that no rule depends on it.
    pub(crate) fn objection_to(&self, ambiguity: Ambiguity) -> Option<Objection> {
        if self.unmatched() == Unmatched::Deny {
            return Some(Objection::Enforced(ambiguity));
        }
        if ambiguity == Ambiguity::Path {
            return self.inputs().path_objection;
        }
        self.limits().iter().map(|limit| Objection::new(ambiguity, limit.shadow)).max()
    }

    fn inputs(&self) -> &Inputs {
        self.inputs.get_or_init(|| {
            let mut inputs = Inputs::default();
            for rule in &self.rules {
                // The per-request limit is not among the configured limits.
                let Some(limit) = self.limits().get(rule.at.limit) else { continue };
                inputs.fields.extend(limit.plan_attribute().map(str::to_owned));
                inputs.has_path_fields |= rule.path_fields().next().is_some();
                match rule.at.override_index {
                    Some(index) => inputs.add_conditions(rule, &limit.overrides[index].selector),
                    None => inputs.add_limit(rule, &limit.selector),
                }
            }
            inputs
        })
    }
}

impl Inputs {
    fn add_limit(&mut self, rule: &Rule, selector: &Selector) {
        self.add_conditions(rule, selector);
        if let Some(CountedEvent::Response { selector, .. }) = rule.counted_event() {
            self.add_conditions(rule, selector);
        }
        self.fields.extend(rule.template.sources().map(KeySource::name).map(str::to_owned));
        if rule.template.reads(ENDPOINT_FIELD) {
            self.add_path_reader(rule);
        }
    }

    fn add_conditions(&mut self, rule: &Rule, selector: &Selector) {
        self.fields.extend(selector.attribute_names().into_iter().map(str::to_owned));
        if !selector.endpoints().all(matches_every_path) {
            self.add_path_reader(rule);
        }
    }

    fn add_path_reader(&mut self, rule: &Rule) {
        let objection = Objection::new(Ambiguity::Path, rule.shadow);
        self.path_objection = self.path_objection.max(Some(objection));
    }
}
