//! Turns the [`Readings`] of a request into what the plan's matcher takes.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use super::compiled::Plan;
use super::matching::{RuleIndex, shared_spelling};
use super::rule::Rule;
use super::template::{ENDPOINT_FIELD, KeySource};
use crate::model::{Ambiguity, CountedEvent, KEY_FIELD, Readings, Request};

/// The rules that read each field, by its name. An override is listed only for its own conditions.
pub(super) type FieldReaders = BTreeMap<String, BTreeSet<RuleIndex>>;

impl Plan {
    /// Returns the names of all attributes that keys and conditions read, in sorted order.
    #[doc(hidden)]
    pub fn attribute_names(&self) -> impl Iterator<Item = &str> {
        let names = self.field_readers().keys().map(String::as_str);
        names.filter(|name| ![KEY_FIELD, ENDPOINT_FIELD].contains(name))
    }

    /// The value of `{endpoint}`, which is equal for all spellings that the site treats alike.
    pub(crate) fn endpoint_in_keys<'r>(&self, readings: &'r Readings<'_>) -> Cow<'r, [u8]> {
        let endpoint = &readings.endpoints[0];
        if self.field_readers().contains_key(ENDPOINT_FIELD) {
            shared_spelling(endpoint, readings.is_case_sensitive).into()
        } else {
            endpoint.into()
        }
    }

    /// A request for each combination of the values in `readings`.
    pub(crate) fn combinations<'r>(
        &self,
        readings: &'r Readings<'_>,
        endpoint: &'r [u8],
        has_listings: bool,
    ) -> Result<Vec<Request<'r>>, Ambiguity> {
        readings.combinations(endpoint, |_| true).or_else(|_| {
            // An honest page may repeat a parameter that only other pages are limited by.
            let routes = self.matcher.routes(readings);
            let may_deny = |index: &RuleIndex| {
                !self.rule_at(*index).shadow
                    && routes.iter().any(|route| self.matcher.takes_route(*index, route))
            };
            readings.combinations(endpoint, |field| match field.name {
                // Bans and any condition can read the key.
                KEY_FIELD => {
                    has_listings
                        || (0..=RuleIndex::MAX)
                            .take(self.matcher.rules_len())
                            .any(|it| may_deny(&it))
                }
                name => self.field_readers().get(name).into_iter().flatten().any(may_deny),
            })
        })
    }

    fn field_readers(&self) -> &FieldReaders {
        self.field_readers.get_or_init(|| {
            let mut readers = FieldReaders::new();
            for (index, rule) in (0..=RuleIndex::MAX).zip(&self.rules) {
                for name in self.own_fields(rule) {
                    readers.entry(name.into()).or_default().insert(index);
                }
            }
            readers
        })
    }

    fn own_fields<'p>(&'p self, rule: &'p Rule) -> BTreeSet<&'p str> {
        let mut names = BTreeSet::new();
        // The per-request limit is not among the configured limits.
        let Some(limit) = self.limits().get(rule.at.limit) else { return names };
        if let Some(index) = rule.at.override_index {
            names.extend(limit.overrides[index].selector.attribute_names());
            return names;
        }
        names.extend(limit.selector.attribute_names());
        names.extend(rule.template.sources().map(KeySource::name));
        if let Some(CountedEvent::Response { selector, .. }) = rule.counted_event() {
            names.extend(selector.attribute_names());
        }
        names
    }
}
