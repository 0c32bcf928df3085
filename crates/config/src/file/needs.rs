//! Lists what the limits need from their checks, so that the status can name those that go without.

use compact::{SortedMap, SortedSet};
use limiter::internals::{CountedEvent, Lists, Rule};
use limiter::{Plan, Selector, Subject};
use wire::forwarded::{RequestReader, Source};

use crate::lint::{Conditions, endpoints_may_meet, has_bucket, lacks_source};
use crate::table::count::counted_selector;
use crate::table::selector::key_fields;

/// The names of the limits with each need, in the order of the file.
#[derive(Clone, Debug, Default)]
pub struct LimitNeeds {
    /// They read a value that `[request]` names, or have a `status`.
    pub forwarding: Vec<String>,
    /// They count responses.
    pub responses: Vec<String>,
    /// They or their overrides select requests by a path.
    pub path: Vec<String>,
    /// They read `ip`. `[allow]` and `[ban]` are among them if they list networks.
    pub address: Vec<String>,
    /// They count by the key, which is the address unless the gateway adds one.
    pub address_as_key: Vec<String>,
    /// The key and the attributes without which a rule cannot apply. Each has the rules that need it
    /// for a condition, and none if only key templates need it.
    pub values: SortedMap<String, Vec<TestingRule>>,
    /// The attributes without which a rule cannot apply, and for which the file names no source.
    /// Each has the first limit that needs it.
    pub undeclared: SortedMap<String, String>,
}

/// A rule with a condition on some value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TestingRule {
    /// See [`Rule::label`].
    pub label: String,
    /// Its first patterns. Without any, it applies to every endpoint.
    endpoints: Vec<String>,
    is_override: bool,
}

/// The patterns that are compared with each sampled check.
const ENDPOINTS_MAX: usize = 64;

impl TestingRule {
    /// Whether a check may have been meant for the rule, had it brought the value. An application
    /// sends the attribute of an override only with the few checks that need the exception.
    pub fn concerns(&self, endpoint: &str, is_forwarded: bool) -> bool {
        let is_matched = self.endpoints.iter().any(|pattern| endpoints_may_meet(pattern, endpoint));
        (is_forwarded || !self.is_override) && (is_matched || self.endpoints.is_empty())
    }
}

impl LimitNeeds {
    /// `request` is the table `[request]` as the file has it.
    pub(super) fn of(
        plan: &Plan,
        lists: &Lists,
        request: &RequestReader,
        denial_statuses: &SortedMap<String, u16>,
    ) -> Self {
        let mut needs = Self::default();
        let rules = plan.rules().chunk_by(|a, b| a.at().limit == b.at().limit);
        for (limit, rules) in plan.limits().iter().zip(rules) {
            if rules.iter().any(Rule::is_carried) {
                continue;
            }
            let mut selectors = vec![(limit.name(), limit.selector())];
            for rule in rules {
                let Some(index) = rule.at().override_index else { continue };
                selectors.push((rule.label(), &limit.overrides()[index].selector));
            }
            selectors.extend(counted_selector(&rules[0]).map(|it| (limit.name(), it)));
            let mut fields = SortedSet::new();
            let mut needed = SortedSet::new();
            for (label, selector) in &selectors {
                fields.extend(selector.attribute_names());
                let conditions = Conditions::new(selector);
                fields.extend(conditions.fields());
                for name in conditions.needed() {
                    needed.insert(name);
                    let is_override = *label != limit.name();
                    // An exception may be rare, so it is suspect only if nothing can supply its value.
                    if is_override && !lacks_source(Some(request), name) {
                        continue;
                    }
                    let narrowest =
                        if selector.endpoint().is_some() { selector } else { limit.selector() };
                    let endpoints = narrowest.endpoints().take(ENDPOINTS_MAX).map(str::to_owned);
                    let rules = needs.values.entry(name.to_owned()).or_default();
                    if rules.last().is_none_or(|rule| rule.label != *label) {
                        let label = (*label).to_owned();
                        rules.push(TestingRule {
                            label,
                            endpoints: endpoints.collect(),
                            is_override,
                        });
                    }
                }
            }
            if rules.iter().any(has_bucket) {
                fields.extend(key_fields(limit.key()));
                let in_path: SortedSet<_> = rules.iter().flat_map(Rule::path_fields).collect();
                needed.extend(key_fields(limit.key()).filter(|it| !in_path.contains(it)));
            }
            // Every check has an endpoint, even if that is empty.
            for name in needed.into_iter().filter(|it| *it != "endpoint") {
                needs.values.entry(name.to_owned()).or_default();
                if lacks_source(Some(request), name) {
                    let first = || limit.name().to_owned();
                    needs.undeclared.entry(name.to_owned()).or_insert_with(first);
                }
            }

            let mut read = request.sources().filter(|(_, source)| **source != Source::Gateway);
            if read.any(|it| fields.contains(it.0)) || denial_statuses.contains_key(limit.name()) {
                needs.forwarding.push(limit.name().to_owned());
            }
            if matches!(rules[0].counted_event(), Some(CountedEvent::Response { .. })) {
                needs.responses.push(limit.name().to_owned());
            }
            // A name such as `export` is sent only with the checks that mean it, which may be rare.
            if selectors.iter().flat_map(|(_, it)| it.endpoints()).any(|it| it.contains('/')) {
                needs.path.push(limit.name().to_owned());
            }
            if fields.contains("ip") {
                needs.address.push(limit.name().to_owned());
            } else if fields.contains(Selector::KEY) && request.key.is_none() {
                needs.address_as_key.push(limit.name().to_owned());
            }
        }
        for (name, subjects) in [("[allow]", &lists.allow), ("[ban]", &lists.ban)] {
            if subjects.iter().any(|it| matches!(it, Subject::Network(_))) {
                needs.address.push(name.to_owned());
            }
        }
        needs
    }
}
