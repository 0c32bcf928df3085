//! Finds the fields of a check that a new file derives from the same request in another way.

use compact::{SortedMap, SortedSet};
use limiter::internals::Rule;
use limiter::{Plan, Selector};
use wire::forwarded::Source;

use super::selector_of;
use crate::descriptor::{DescriptorMapping, MappedRequest};
use crate::file::LiveSettings;
use crate::lint::{Budget, Conditions, has_bucket};
use crate::table::selector::key_fields;

const ENDPOINT: &str = "endpoint";

/// The names of the changed fields, each with the old endpoints of the checks that it affects.
/// `None` stands for any endpoint.
#[derive(Default)]
pub(super) struct ChangedFields(SortedMap<String, SortedSet<Option<String>>>);

impl ChangedFields {
    pub(super) fn between(old: &LiveSettings, new: &LiveSettings) -> Self {
        let mut changed = Self::default();
        if old.request.key != new.request.key {
            changed.add(Selector::KEY, None);
        }
        for (name, source) in &old.request.attributes {
            if new.request.attributes.get(name).unwrap_or(&Source::Gateway) != source {
                changed.add(name, None);
            }
        }
        if old.paths != new.paths
            || old.request.has_case_sensitive_paths != new.request.has_case_sensitive_paths
        {
            changed.add(ENDPOINT, None);
        }
        if old.envoy != new.envoy {
            for mapping in old.envoy.iter().chain(new.envoy.iter()) {
                changed.compare(&map_sample(old, mapping), &map_sample(new, mapping));
            }
        }
        changed
    }

    /// A changed field that selects a bucket of the limit with these `rules`.
    pub(super) fn read_by<'p>(
        &self,
        plan: &'p Plan,
        rules: &[Rule],
        budget: &Budget,
    ) -> Option<&'p str> {
        let limit = &plan.limits()[rules[0].at().limit];
        let mut fields: SortedSet<_> = key_fields(limit.key()).collect();
        for rule in rules[1..].iter().filter(|rule| has_bucket(rule)) {
            let selector = selector_of(plan, rule);
            fields.extend(selector.attribute_names());
            fields.extend(Conditions::new(selector).fields());
            fields.extend(selector.endpoint().is_some().then_some(ENDPOINT));
        }
        let conditions = Conditions::new(limit.selector()).without_keys();
        let may_match = |endpoint: &Option<String>| {
            let checks =
                endpoint.iter().fold(Selector::default(), |it, text| it.with_endpoints([text]));
            !conditions.excludes(&Conditions::new(&checks), budget)
        };
        fields.into_iter().find(|it| self.0.get(*it).into_iter().flatten().any(may_match))
    }

    fn compare(&mut self, old: &MappedRequest, new: &MappedRequest) {
        let endpoint = String::from_utf8_lossy(&old.endpoint);
        let endpoint = (!endpoint.contains('*')).then_some(&*endpoint);
        if old.key != new.key {
            self.add(Selector::KEY, endpoint);
        }
        if old.endpoint != new.endpoint {
            self.add(ENDPOINT, endpoint);
        }
        for pair @ (name, _) in old.attributes.iter().chain(&new.attributes) {
            if old.attributes.contains(pair) != new.attributes.contains(pair) {
                self.add(&String::from_utf8_lossy(name), endpoint);
            }
        }
    }

    fn add(&mut self, field: &str, endpoint: Option<&str>) {
        self.0.entry(field.into()).or_default().insert(endpoint.map(Into::into));
    }
}

/// Maps a descriptor that `mapping` matches. Its free parts are `*` and the entry's name.
fn map_sample(live: &LiveSettings, mapping: &DescriptorMapping) -> MappedRequest {
    let entries = mapping.descriptor.iter().map(|(name, pattern)| {
        (name.as_str(), pattern.text().unwrap_or("*".into()).replace('*', &format!("*{name}")))
    });
    let entries: Vec<_> = entries.collect();
    let entries = entries.iter().map(|(name, value)| (*name, value.as_bytes()));
    live.envoy.map_descriptor(live.paths, mapping.domain.as_deref().unwrap_or("*"), entries)
}
