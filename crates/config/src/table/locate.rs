//! Finds the value in the file that an error of the limiter is about.
//!
//! A [`PlanError`] names only the rule. This module compiles each value of that rule on its own,
//! until one gives the same error. It thus repeats none of the limiter's checks, and costs a valid
//! file nothing.

use limiter::{Limit, Override, Plan, PlanError, Quota, Selector, Unmatched};
use toml::de::DeTable;

use crate::syntax::error::SourceSpan;

/// A valid name for the rules that are compiled on trial.
const TRIAL: &str = "trial";

/// A rule that the limiter has refused.
pub(crate) struct RefusedRule<'r> {
    pub(crate) error: &'r PlanError,
    /// The rule itself, or the limit that it overrides.
    pub(crate) limit: &'r Limit,
    /// The rule's table in the file.
    pub(crate) table: &'r DeTable<'r>,
}

impl RefusedRule<'_> {
    /// The span of the value at fault. `None` means that no single value causes the error.
    pub(crate) fn faulty_value(&self) -> Option<SourceSpan> {
        let limit = self.limit;
        let (name, selector, quota) = match self.error.at.override_index {
            Some(index) => {
                let Override { name, selector, quota, .. } = &limit.overrides()[index];
                (name.as_deref().unwrap_or(TRIAL), selector, quota)
            }
            None => (limit.name(), limit.selector(), limit.quota()),
        };
        let valid = || Limit::new(TRIAL, Quota::Unlimited);
        let endpoint = selector
            .endpoint()
            .into_iter()
            .fold(Selector::default(), |it, first| it.with_endpoints([first]));
        let patterns = selector.match_lists().into_iter();
        let patterns = patterns.fold(Selector::default(), |it, (name, list)| {
            it.with_match(name, list.iter().map(|entry| entry.text))
        });
        let present =
            selector.present().into_iter().fold(Selector::default(), Selector::with_present);
        let absent = selector.absent().into_iter().fold(Selector::default(), Selector::with_absent);
        let trials = [
            (&["name"][..], valid().with_name(name)),
            (&["unit"], valid().with_unit(limit.unit())),
            (&["key"], valid().with_key(limit.key())),
            (&["endpoint"], self.selecting(endpoint)),
            (&["match"], self.selecting(patterns)),
            (&["present"], self.selecting(present)),
            (&["absent"], self.selecting(absent)),
            (&["rate", "limit"], valid().with_quota(with_smallest_burst(quota))),
            (&["burst", "rate"], valid().with_quota(quota.clone())),
        ];
        trials
            .into_iter()
            .find_map(|(names, trial)| value_span(self.table, names).filter(|_| self.recurs(trial)))
            .or_else(|| {
                self.faulty_attribute(&Vec::from_iter(selector.exact_attributes().cloned()))
            })
            .or_else(|| self.faulty_key(selector.keys()))
    }

    fn faulty_attribute(&self, attributes: &[(String, String)]) -> Option<SourceSpan> {
        let select =
            |attributes: Vec<(String, String)>| Selector::default().with_attributes(attributes);
        let (name, _) = &attributes[self.faulty_index(attributes, select)?];
        let written = self.table.get("attributes")?.get_ref().as_table()?;
        let (name, value) = written.get_key_value(name.as_str())?;
        Some(name.span().start..value.span().end)
    }

    fn faulty_key(&self, keys: &[Vec<u8>]) -> Option<SourceSpan> {
        let index = self.faulty_index(keys, |keys| Selector::default().with_keys(keys))?;
        let written = self.table.get("keys")?;
        let mut entries = written.get_ref().as_array().into_iter().flat_map(|list| list.iter());
        let entry =
            entries.find(|it| it.get_ref().as_str().map(str::as_bytes) == Some(&keys[index]));
        Some(entry.unwrap_or(written).span())
    }

    /// Bisects for the shortest start of `items` that gives the error, and returns its last index.
    fn faulty_index<T: Clone>(&self, items: &[T], select: fn(Vec<T>) -> Selector) -> Option<usize> {
        let starts: Vec<_> = (1..=items.len()).map(|len| &items[..len]).collect();
        let index = starts.partition_point(|it| !self.recurs(self.selecting(select(it.to_vec()))));
        (index < items.len()).then_some(index)
    }

    /// A limit that has `selector` in the place of the rule's own.
    fn selecting(&self, selector: Selector) -> Limit {
        let (selector, overrides) = match self.error.at.override_index {
            Some(_) => {
                let only = Override::new(selector, Quota::Unlimited);
                (self.limit.selector().clone(), vec![only])
            }
            None => (selector, Vec::new()),
        };
        Limit::new(TRIAL, Quota::Unlimited)
            .with_selector(selector)
            .with_overrides(overrides)
            .with_key(self.limit.key())
            .with_ipv6_prefix(self.limit.ipv6_prefix())
    }

    /// Whether compiling `trial` gives the rule's error.
    fn recurs(&self, trial: Limit) -> bool {
        let plan = Plan::compile(vec![trial], Unmatched::Allow);
        plan.is_err_and(|error| error.message == self.error.message)
    }
}

/// The span of the value of the first of `names` that `table` has.
pub(crate) fn value_span(table: &DeTable<'_>, names: &[&str]) -> Option<SourceSpan> {
    names.iter().find_map(|name| Some(table.get(*name)?.span()))
}

pub(super) fn with_smallest_burst(quota: &Quota) -> Quota {
    let mut quota = quota.clone();
    if let Quota::TokenBucket { burst, .. } | Quota::LeakyBucket { burst, .. } = &mut quota {
        *burst = 1;
    }
    quota
}
