//! Explains why each limit and override does or does not match a request. Only diagnostics use this
//! module.

use std::cmp::Reverse;

use compact::CompactSort;

use super::index::Matches;
use super::matcher::{Conditions, Matcher, RuleIndex, address_of};
use super::values::MatchedLists;
use crate::model::{Request, Selector, ip};

/// The maximum number of overrides reported per limit. The rest are only counted.
pub const CONSIDERED_MAX: usize = 16;

/// Why a rule does not match a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lack {
    /// The endpoint differs.
    Endpoint,
    /// This attribute is missing, has another value, or must be absent. For `ip`, another value is
    /// one in none of the networks.
    Attribute(String),
    /// The key is not listed, or fails another condition on it.
    Key,
}

/// Whether a rule matches a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fit {
    /// The rule matches and decides for its limit.
    Decides,
    /// The rule matches, but a more specific one decides, or an equally specific one before it.
    LessSpecific,
    /// The rule does not match, for these reasons. There is at least one.
    Lacks(Vec<Lack>),
}

/// The result of matching one limit or override.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Considered {
    /// The rule's index in [`crate::Plan::rules`].
    pub index: u16,
    /// Whether the rule matches.
    pub fit: Fit,
}

/// A limit that applies to a request, or that names its endpoint or key without applying.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consideration {
    /// The limit's rules, from the most specific override to the limit itself. If the limit does
    /// not apply, its overrides are not evaluated or listed.
    pub rules: Vec<Considered>,
    /// The number of non-matching overrides omitted from `rules`. Beyond [`CONSIDERED_MAX`], those
    /// with the most mismatches are omitted.
    pub left_out: usize,
}

impl Consideration {
    /// Returns the index of the deciding rule, or `None` if the limit does not apply.
    pub fn decides(&self) -> Option<u16> {
        self.rules.iter().find(|rule| rule.fit == Fit::Decides).map(|rule| rule.index)
    }
}

impl Matcher {
    /// See [`crate::Plan::consider`].
    pub(crate) fn consider_all(&self, request: &Request<'_>) -> Vec<Consideration> {
        let endpoint = self.index.matches(request);
        let mut limits = self.consider_each(request, &endpoint);
        limits.retain(|it| {
            it.decides().is_some() || self.is_named(it.rules[0].index, request, &endpoint)
        });
        limits
    }

    /// Evaluates every limit, for a request whose endpoint matches the patterns `endpoint`.
    pub(crate) fn consider_each(
        &self,
        request: &Request<'_>,
        endpoint: &Matches,
    ) -> Vec<Consideration> {
        let lists = self.values.matches(request);
        let indices: Vec<_> = (0..=RuleIndex::MAX).take(self.rules.len()).collect();
        let limits = indices.chunk_by(|a, b| self.rule(*a).limit == self.rule(*b).limit);
        limits.map(|indices| self.consider(indices, request, endpoint, &lists)).collect()
    }

    /// See [`crate::Plan::matched_entries`].
    pub(crate) fn matched_entries(&self, index: RuleIndex, name: &str, value: &[u8]) -> Vec<&str> {
        // The per-request limit has no conditions.
        let Some(rule) = self.rules.get(usize::from(index)) else { return Vec::new() };
        let conditions = rule.values.iter().filter(|it| it.name == name);
        conditions.filter_map(|it| self.values.matched_entry(it, value)).collect()
    }

    /// Evaluates one limit, whose rule is the first of `indices`.
    fn consider(
        &self,
        indices: &[RuleIndex],
        request: &Request<'_>,
        endpoint: &Matches,
        lists: &MatchedLists,
    ) -> Consideration {
        let (&limit, overrides) = indices.split_first().expect("a limit has a rule");
        let lacks = self.lacks(limit, request, endpoint, lists);
        if !lacks.is_empty() {
            let rules = vec![Considered { index: limit, fit: Fit::Lacks(lacks) }];
            return Consideration { rules, left_out: 0 };
        }
        let mut considered: Vec<_> = overrides
            .iter()
            .map(|&index| (index, self.lacks(index, request, endpoint, lists)))
            .collect();
        // Keep the nearest misses, which the user most likely expected to match.
        considered.compact_sort_by_key(|(_, lacks)| lacks.len());
        let matching = considered.iter().filter(|(_, lacks)| lacks.is_empty()).count();
        let left_out = considered.len().saturating_sub(CONSIDERED_MAX.max(matching));
        considered.truncate(considered.len() - left_out);
        let address = address_of(request);
        considered.compact_sort_by_key(|(index, _)| {
            Reverse(self.rule(*index).rank_for(address, endpoint))
        });
        considered.push((limit, Vec::new()));
        let mut decides = Some(Fit::Decides);
        let rules = considered.into_iter().map(|(index, lacks)| {
            let fit = match lacks.is_empty() {
                true => decides.take().unwrap_or(Fit::LessSpecific),
                false => Fit::Lacks(lacks),
            };
            Considered { index, fit }
        });
        Consideration { rules: rules.collect(), left_out }
    }

    /// The conditions of the rule that `request` fails. `endpoint` lists the patterns that it
    /// matches.
    fn lacks(
        &self,
        index: RuleIndex,
        request: &Request<'_>,
        endpoint: &Matches,
        lists: &MatchedLists,
    ) -> Vec<Lack> {
        let rule = self.rule(index);
        let mut lacks = Vec::new();
        if !rule.patterns.iter().all(|pattern| endpoint.contains(pattern))
            || !rule.is_in_endpoint_lists(endpoint)
        {
            lacks.push(Lack::Endpoint);
        }
        let lacking = rule
            .attributes
            .iter()
            .filter(|(name, value)| request.attribute(name) != Some(value.as_slice()));
        lacks.extend(lacking.map(|(name, _)| Lack::Attribute(name.clone())));
        if !rule.covers(address_of(request)) {
            lacks.push(Lack::Attribute(ip::ATTRIBUTE.into()));
        }
        if !rule.keys.iter().all(|list| list.contains(request)) {
            lacks.push(Lack::Key);
        }
        for unmet in rule.values.iter().filter(|it| !it.holds(request, lists)) {
            let lack = match unmet.name.as_str() {
                Selector::KEY => Lack::Key,
                name => Lack::Attribute(name.to_owned()),
            };
            if !lacks.contains(&lack) {
                lacks.push(lack);
            }
        }
        lacks
    }

    /// Whether an endpoint pattern or key list of the rule matches `request`.
    fn is_named(&self, index: RuleIndex, request: &Request<'_>, endpoint: &Matches) -> bool {
        let rule = self.rule(index);
        rule.patterns.iter().any(|pattern| endpoint.contains(pattern))
            || (rule.limit_endpoints.is_some() && rule.is_in_endpoint_lists(endpoint))
            || rule.keys.iter().any(|list| list.contains(request))
    }

    fn rule(&self, index: RuleIndex) -> &Conditions {
        &self.rules[usize::from(index)]
    }
}
