//! Turns the [`Readings`] of a request into the plain requests that the matcher takes.
//!
//! Usually, each combination of values becomes one. A form with several ticked boxes has too many
//! for that. Combinations with the same [`Effect`] select the same buckets, so one of them then stands
//! for all.

use std::mem::{Discriminant, discriminant};

use compact::SortedSet;

use super::compiled::Plan;
use super::lists::Listing;
use super::matching::RuleIndex;
use crate::model::{
    Ambiguity, Field, KEY_FIELD, Objection, READINGS_MAX, Readings, Request, Unmatched, ip,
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
        let mut found = match readings.combinations(endpoint) {
            Some(requests) => Combinations { requests, objection: None },
            None => Reduction { plan: self, readings, endpoint, lookup }.run(),
        };
        // Each spelling may have other segments, and take another route.
        if readings.endpoints.len() > 1 && self.has_path_fields() {
            let first = found.requests.clone();
            for spelling in (1..=u8::MAX).take(readings.endpoints.len() - 1) {
                found.requests.extend(first.iter().map(|it| Request { spelling, ..it.clone() }));
            }
        }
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

    /// One request for each effect that a combination can have on `rules`.
    fn combine_for(&self, rules: &[RuleIndex]) -> Result<Vec<Request<'r>>, Ambiguity> {
        let mut combined = vec![(Effect::default(), self.readings.bare_request(self.endpoint))];
        let mut unread = Vec::new();
        for field in self.readings.fields() {
            let readers = self.readers_of(field.name, rules);
            // Bans and lists read the key and the address.
            if readers.is_empty() && ![KEY_FIELD, ip::ATTRIBUTE].contains(&field.name) {
                unread.push(field);
                continue;
            }
            let values = self.distinct_values(field, &readers)?;
            for (effect, request) in std::mem::take(&mut combined) {
                for (further, value) in &values {
                    let mut request = request.clone();
                    request.set_field(field.name, value)?;
                    add_distinct(&mut combined, effect.with(further), request)?;
                }
            }
        }
        let mut requests: Vec<_> = combined.into_iter().map(|(_, request)| request).collect();
        for request in &mut requests {
            for field in &unread {
                // None of `rules` misses a value that finds no room.
                let _ = request.set_field(field.name, field.first());
            }
        }
        Ok(requests)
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

    /// One value of `field` for each effect that it can have.
    fn distinct_values(
        &self,
        field: &'r Field<'_>,
        readers: &[RuleIndex],
    ) -> Result<Vec<(Effect<'r>, &'r [u8])>, Ambiguity> {
        let names_bucket =
            readers.iter().any(|it| self.plan.rule_at(*it).template.reads(field.name));
        let keeps_all = names_bucket || field.values().len() * readers.len() > TESTS_MAX;
        // A value that fails all readers selects no further bucket, so it can be left out. But
        // `unmatched` may deny it, and such a key may be banned or be the one without an exemption.
        let keeps_misses = field.name == KEY_FIELD || self.plan.unmatched() == Unmatched::Deny;
        let mut values = Vec::new();
        for value in field.values() {
            let effect = if keeps_all {
                Effect { kept_values: vec![value], ..Effect::default() }
            } else {
                self.effect_of(field.name, value, readers)
            };
            if keeps_misses || effect.failed_rules.len() < readers.len() {
                add_distinct(&mut values, effect, value)?;
            }
        }
        if values.is_empty() {
            values.push((self.effect_of(field.name, field.first(), readers), field.first()));
        }
        Ok(values)
    }

    fn effect_of(&self, name: &str, value: &[u8], readers: &[RuleIndex]) -> Effect<'r> {
        let failed_rules = self.plan.matcher.failed_by(readers, name, value);
        let mut effect = Effect { failed_rules, ..Effect::default() };
        for index in readers {
            if let Some(count) = self.plan.rule_at(*index).response_matcher()
                && !count.failed_by(COUNT_RULES, name, value).is_empty()
            {
                effect.failed_counts.insert(*index);
            }
        }
        if name == KEY_FIELD {
            effect.listing = (self.lookup)(&Request::check(b"", value)).as_ref().map(discriminant);
        }
        effect
    }
}

/// All that the rules and the lists can tell about some values of a request.
#[derive(Default, PartialEq)]
struct Effect<'r> {
    /// The rules whose conditions any of the values fails.
    failed_rules: SortedSet<RuleIndex>,
    /// The same for the conditions of their `count`.
    failed_counts: SortedSet<RuleIndex>,
    /// The values for which no other can stand, such as those that name a bucket.
    kept_values: Vec<&'r [u8]>,
    /// Whether the key is banned or allowed.
    listing: Option<Discriminant<Listing>>,
}

impl Effect<'_> {
    fn with(&self, further: &Self) -> Self {
        Self {
            failed_rules: &self.failed_rules | &further.failed_rules,
            failed_counts: &self.failed_counts | &further.failed_counts,
            kept_values: [&self.kept_values[..], &further.kept_values].concat(),
            listing: self.listing.or(further.listing),
        }
    }
}

/// Adds `item`, unless another one has its `effect`.
fn add_distinct<'r, T>(
    known: &mut Vec<(Effect<'r>, T)>,
    effect: Effect<'r>,
    item: T,
) -> Result<(), Ambiguity> {
    if known.iter().any(|(other, _)| *other == effect) {
        return Ok(());
    }
    if known.len() == READINGS_MAX {
        return Err(Ambiguity::TooManyValues);
    }
    known.push((effect, item));
    Ok(())
}
