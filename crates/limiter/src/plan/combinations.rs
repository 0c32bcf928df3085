//! Turns the [`Readings`] of a request into the plain requests that the matcher takes.
//!
//! Usually, each combination of values becomes one. A form with several ticked boxes has too many
//! for that. Values that the rules do not tell apart select the same buckets, so one of them then
//! stands for all.

use std::mem::discriminant;

use super::compiled::Plan;
use super::lists::Listing;
use super::matching::RuleIndex;
use crate::model::{
    ATTRIBUTES_MAX, Ambiguity, Field, KEY_FIELD, Objection, READINGS_MAX, Readings, Request,
    Unmatched, ip,
};

/// The most pairs of a value and a rule to test for one field, because the caller chooses the number
/// of values. Beyond it, they all count as different.
const TESTS_MAX: usize = 1 << 14;
/// The matcher of a `count` has one rule.
const COUNT_RULES: &[RuleIndex] = &[0];

/// The result of [`Plan::combinations`].
pub(crate) struct Combinations<'r> {
    /// At least one. If any key of the caller is banned, one of these has such a key.
    pub(crate) requests: Vec<Request<'r>>,
    /// Set if a rule may miss a reading among them.
    pub(crate) objection: Option<Objection>,
}

/// Looks a request up in the bans and lists.
type Lookup<'a> = &'a dyn Fn(&Request<'_>) -> Option<Listing>;

impl Plan {
    /// Combines the values of `readings`. Each request has `endpoint`, for keys that read it.
    pub(crate) fn combinations<'r>(
        &self,
        readings: &'r Readings<'_>,
        endpoint: &'r [u8],
        lookup: Lookup<'_>,
    ) -> Combinations<'r> {
        let attributes = readings.attributes.iter().map(|field| (field.name, field.values()));
        let mut found = match readings.combine(endpoint, readings.key.values(), attributes) {
            Ok(requests) => Combinations { requests, objection: None },
            Err(_) => Reduction { plan: self, readings, endpoint, lookup }.run(),
        };
        if let Some(ambiguity) = readings.ambiguity {
            found.objection = found.objection.max(self.objection_to(ambiguity));
        }
        found
    }
}

/// Finds fewer combinations that select the same buckets as all would.
struct Reduction<'p, 'r, 'a> {
    plan: &'p Plan,
    readings: &'r Readings<'a>,
    endpoint: &'r [u8],
    lookup: Lookup<'p>,
}

impl<'r> Reduction<'_, 'r, '_> {
    /// Serves all rules of the endpoint, or else the enforced ones, or else only the bans and lists.
    #[cold]
    fn run(&self) -> Combinations<'r> {
        let mut rules = self.plan.matcher.rules_on_routes(self.readings);
        let objection = match self.combine_for(&rules) {
            Ok(requests) => return Combinations { requests, objection: None },
            Err(ambiguity) => Some(Objection::Shadow(ambiguity)),
        };
        rules.retain(|index| !self.plan.rule_at(*index).shadow);
        let objection = match self.combine_for(&rules) {
            Ok(requests) => return Combinations { requests, objection },
            Err(ambiguity) => Some(Objection::Enforced(ambiguity)),
        };
        let requests = self.combine_for(&[]).expect("a key is banned, allowed or neither");
        Combinations { requests, objection }
    }

    fn combine_for(&self, rules: &[RuleIndex]) -> Result<Vec<Request<'r>>, Ambiguity> {
        let Readings { key, attributes, .. } = self.readings;
        let keys = self.distinct_values(key, &self.readers_of(KEY_FIELD, rules))?;
        let mut read = Vec::new();
        let mut unread = Vec::new();
        for field in attributes.iter().filter(|it| !it.values().all(<[u8]>::is_empty)) {
            let readers = self.readers_of(field.name, rules);
            // Bans, lists and networks read the address.
            if readers.is_empty() && field.name != ip::ATTRIBUTE {
                unread.push((field.name, vec![field.first()].into_iter()));
            } else {
                read.push((field.name, self.distinct_values(field, &readers)?.into_iter()));
            }
        }
        unread.truncate(ATTRIBUTES_MAX.saturating_sub(read.len()));
        self.readings.combine(self.endpoint, keys.into_iter(), read.into_iter().chain(unread))
    }

    /// Those of `rules` whose limit reads the field `name` anywhere. The limit's own rule belongs
    /// to them even if only an override reads the field, because it takes the other values.
    fn readers_of(&self, name: &str, rules: &[RuleIndex]) -> Vec<RuleIndex> {
        let limit_of = |index: &RuleIndex| self.plan.rule_at(*index).at.limit;
        let mut readers = Vec::new();
        for limit in rules.chunk_by(|a, b| limit_of(a) == limit_of(b)) {
            let own = self.plan.rule_at(limit[0]);
            if own.template.reads(name)
                || self.plan.matcher.tests_field(limit, name)
                || own.response_matcher().is_some_and(|count| count.tests_field(COUNT_RULES, name))
            {
                readers.extend(limit);
            }
        }
        readers
    }

    /// One value of `field` for each way in which its `readers` and the lists can treat it.
    fn distinct_values(
        &self,
        field: &'r Field<'_>,
        readers: &[RuleIndex],
    ) -> Result<Vec<&'r [u8]>, Ambiguity> {
        let names_bucket =
            readers.iter().any(|it| self.plan.rule_at(*it).template.reads(field.name));
        if names_bucket || field.values().len() * readers.len() > TESTS_MAX {
            return Ok(field.values().collect());
        }
        // A value that fails all readers selects no further bucket, so it can be left out. But
        // `unmatched` may deny it, and such a key may be banned or be the one without an exemption.
        let is_key = field.name == KEY_FIELD;
        let keeps_misses = is_key || self.plan.unmatched() == Unmatched::Deny;
        let mut treatments = Vec::new();
        let mut values = Vec::new();
        for value in field.values() {
            let accepted = self.accepted_by(readers, field.name, value);
            if !keeps_misses && !accepted.contains(&true) {
                continue;
            }
            let listing = if is_key { (self.lookup)(&Request::check(b"", value)) } else { None };
            let treatment = (accepted, listing.as_ref().map(discriminant));
            if treatments.contains(&treatment) {
                continue;
            }
            if values.len() == READINGS_MAX {
                return Err(Ambiguity::TooManyValues);
            }
            treatments.push(treatment);
            values.push(value);
        }
        if values.is_empty() {
            values.push(field.first());
        }
        Ok(values)
    }

    /// For each of `readers`, and for each `count` of theirs that tests the field `name`: whether
    /// `value` meets its conditions on that field.
    fn accepted_by(&self, readers: &[RuleIndex], name: &str, value: &[u8]) -> Vec<bool> {
        let mut accepted = self.plan.matcher.accept_value(readers, name, value);
        for index in readers {
            if let Some(count) = self.plan.rule_at(*index).response_matcher()
                && count.tests_field(COUNT_RULES, name)
            {
                accepted.extend(count.accept_value(COUNT_RULES, name, value));
            }
        }
        accepted
    }
}
