//! Finds the limits that apply to a request, and the deciding override of each. Unrelated limits
//! cost no time.
//!
//! Each rule is indexed by one *anchor*, a condition that every matching request satisfies. The
//! anchor is its networks, or else its key list, or else its rarest attribute or endpoint pattern.
//! The matcher looks up the request's values, and tests only the rules that it finds.

use std::net::IpAddr;
use std::sync::Arc;

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::index::{Matches, PatternId};
use super::networks::NetworkMap;
use super::pattern::{Pattern, PatternRank};
use super::spelling::EndpointPatterns;
use crate::model::{Network, Request, caller_network, ip};
use crate::plan::template::KeyTemplate;

/// A rule's position in configuration order.
pub(crate) type RuleIndex = u16;

/// The rules that apply to one request: one per limit, in configuration order.
pub(crate) type Matched = SmallVec<[RuleIndex; 16]>;

/// The specificity of a selector: by listed keys, then attributes, then endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) keys: bool,
    pub(crate) attributes: usize,
    pub(crate) endpoint: PatternRank,
}

/// The conditions under which a rule applies. Those of an override include its limit's.
#[derive(Clone, Debug)]
pub(crate) struct Conditions {
    /// Index of the limit that the rule belongs to.
    pub(crate) limit: u16,
    /// Among the matching rules of one limit, the highest [rank](Self::rank_at) decides.
    pub(crate) rank: Rank,
    /// Patterns that the endpoint must match: the override's first, then the limit's.
    pub(crate) patterns: SmallVec<[PatternId; 2]>,
    /// Required attributes: the override's first, then the limit's.
    pub(crate) attributes: Vec<(String, Vec<u8>)>,
    /// The bucket's key must be in each of these lists.
    pub(crate) keys: SmallVec<[ListedKeys; 1]>,
    /// The networks of an override, one of which must contain the address.
    pub(crate) networks: Option<Arc<NetworkMap<()>>>,
    /// The same for the limit. They do not affect the rank.
    pub(crate) limit_networks: Option<Arc<NetworkMap<()>>>,
}

/// An anchor that many rules may have in common.
#[derive(PartialEq, Eq, Hash)]
enum Anchor<'r> {
    Attribute(&'r (String, Vec<u8>)),
    Pattern(PatternId),
}

impl Conditions {
    fn anchors(&self) -> impl Iterator<Item = Anchor<'_>> {
        let patterns = self.patterns.iter().copied().map(Anchor::Pattern);
        self.attributes.iter().map(Anchor::Attribute).chain(patterns)
    }

    /// The specificity for a caller at `address`. The smallest network that contains it counts
    /// right after the listed keys.
    pub(super) fn rank_at(&self, address: Option<IpAddr>) -> (bool, Option<u8>, Rank) {
        let smallest = self.networks.as_ref().and_then(|it| it.containing(address?).next());
        (self.rank.keys, smallest.map(|(prefix, ())| prefix), self.rank)
    }

    pub(super) fn covers(&self, address: Option<IpAddr>) -> bool {
        let mut lists = self.networks.iter().chain(&self.limit_networks);
        lists.all(|list| address.is_some_and(|it| list.containing(it).next().is_some()))
    }
}

/// The address that networks match. As in a key, one that stands for an IPv4 address is that one.
pub(super) fn address_of(request: &Request<'_>) -> Option<IpAddr> {
    Some(caller_network(ip::parse(request.attribute(ip::ATTRIBUTE)?)?, 128).0)
}

/// The listed keys of a selector: the bucket's key must be one of them.
#[derive(Clone, Debug)]
pub(crate) struct ListedKeys {
    pub(crate) template: KeyTemplate,
    /// Normalised and sorted.
    pub(crate) values: Vec<Vec<u8>>,
}

impl ListedKeys {
    pub(super) fn contains(&self, request: &Request<'_>) -> bool {
        self.template.single_value(request).is_some_and(|value| {
            self.values.binary_search_by(|v| v.as_slice().cmp(value.as_slice())).is_ok()
        })
    }

    /// Whether some key is in both.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.values.iter().any(|value| other.values.binary_search(value).is_ok())
    }
}

/// Finds the rules that apply to a request.
#[derive(Debug, Default)]
pub(crate) struct Matcher {
    pub(super) rules: Vec<Conditions>,
    pub(super) index: EndpointPatterns,
    /// Rules without an anchor have no conditions: they apply to every request.
    always: Vec<RuleIndex>,
    by_pattern: Vec<Vec<RuleIndex>>,
    /// By name, then by value.
    by_attribute: HashMap<String, HashMap<Vec<u8>, Vec<RuleIndex>>>,
    by_key: Vec<KeyAnchors>,
    /// `None` if no rule has networks.
    by_network: Option<Box<NetworkMap<Vec<RuleIndex>>>>,
}

/// The rules whose anchor is a key list, for one key source.
#[derive(Debug)]
struct KeyAnchors {
    template: KeyTemplate,
    values: HashMap<Vec<u8>, Vec<RuleIndex>>,
}

impl KeyAnchors {
    #[inline]
    fn find(&self, request: &Request<'_>) -> &[RuleIndex] {
        let value = self.template.single_value(request);
        value.and_then(|value| self.values.get(value.as_slice())).map_or(&[], Vec::as_slice)
    }
}

impl Matcher {
    /// Indexes `rules`, which must be in configuration order.
    pub(crate) fn new(rules: Vec<Conditions>, patterns: Vec<Pattern>) -> Self {
        let mut matcher = Self { by_pattern: vec![Vec::new(); patterns.len()], ..Self::default() };
        let mut popularity = HashMap::<_, usize>::new();
        for anchor in rules.iter().flat_map(Conditions::anchors) {
            *popularity.entry(anchor).or_default() += 1;
        }
        let mut by_network = HashMap::<Network, Vec<RuleIndex>>::new();
        for (index, rule) in (0..=RuleIndex::MAX).zip(&rules) {
            // Overrides have other anchors, so the index has the networks of a limit only once.
            let of_limit = rule.limit_networks.as_ref().filter(|_| rule.rank == Rank::default());
            if let Some(list) = rule.networks.as_ref().or(of_limit) {
                for network in list.entries().keys() {
                    by_network.entry(*network).or_default().push(index);
                }
            } else if let Some(list) = rule.keys.first() {
                matcher.insert_by_key(index, list);
            } else {
                matcher.insert(index, rule.anchors().min_by_key(|anchor| popularity[anchor]));
            }
        }
        drop(popularity);
        let by_network =
            (!by_network.is_empty()).then(|| Box::new(by_network.into_iter().collect()));
        Self { rules, index: EndpointPatterns::new(patterns), by_network, ..matcher }
    }

    fn insert(&mut self, index: RuleIndex, anchor: Option<Anchor<'_>>) {
        match anchor {
            Some(Anchor::Attribute((name, value))) => {
                let values = self.by_attribute.entry(name.clone()).or_default();
                values.entry(value.clone()).or_default().push(index);
            }
            Some(Anchor::Pattern(id)) => self.by_pattern[usize::from(id)].push(index),
            None => self.always.push(index),
        }
    }

    fn insert_by_key(&mut self, index: RuleIndex, list: &ListedKeys) {
        let template = &list.template;
        let at = self.by_key.iter().position(|anchors| anchors.template == *template);
        let at = at.unwrap_or_else(|| {
            self.by_key.push(KeyAnchors { template: template.clone(), values: HashMap::new() });
            self.by_key.len() - 1
        });
        for value in &list.values {
            self.by_key[at].values.entry(value.clone()).or_default().push(index);
        }
    }

    /// The rule of each limit that applies to `request`: its most specific override that matches,
    /// else the limit itself.
    #[inline]
    pub(crate) fn matched<'a>(
        &'a self,
        request: &Request<'_>,
        buffer: &'a mut Matched,
    ) -> &'a [RuleIndex] {
        if self.always.len() == self.rules.len() {
            return &self.always;
        }
        self.search(request, buffer);
        buffer
    }

    /// The rules that list a key of `request` and no networks, whatever their other conditions are.
    pub(crate) fn listing(&self, request: &Request<'_>) -> impl Iterator<Item = RuleIndex> {
        self.by_key.iter().flat_map(|anchors| anchors.find(request)).copied()
    }

    fn search(&self, request: &Request<'_>, found: &mut Matched) {
        let endpoint = self.index.matches(request);
        found.clear();
        self.always.iter().for_each(|index| found.push(*index));
        let mut add = |indices: &[RuleIndex]| {
            for index in indices {
                if self.applies(*index, request, &endpoint) {
                    found.push(*index);
                }
            }
        };
        for pattern in &endpoint {
            add(&self.by_pattern[usize::from(*pattern)]);
        }
        if !self.by_attribute.is_empty() {
            for (name, value) in &request.attributes {
                let values = std::str::from_utf8(name).ok().and_then(|n| self.by_attribute.get(n));
                if let Some(indices) = values.and_then(|values| values.get(*value)) {
                    add(indices);
                }
            }
        }
        for anchors in &self.by_key {
            add(anchors.find(request));
        }
        if let Some(anchors) = &self.by_network {
            self.search_networks(anchors, request, &endpoint, found);
        } else if found.len() > self.always.len() {
            self.keep_most_specific(found, |rule| rule.rank);
        }
    }

    /// Finishes a search in a plan with networks. Other plans do not pay for reading the address.
    #[inline(never)]
    fn search_networks(
        &self,
        anchors: &NetworkMap<Vec<RuleIndex>>,
        request: &Request<'_>,
        endpoint: &Matches,
        found: &mut Matched,
    ) {
        let address = address_of(request);
        for (_, indices) in address.into_iter().flat_map(|it| anchors.containing(it)) {
            found.extend(indices.iter().copied().filter(|it| self.applies(*it, request, endpoint)));
        }
        found.retain(|index| self.rules[usize::from(*index)].covers(address));
        self.keep_most_specific(found, |rule| rule.rank_at(address));
    }

    fn keep_most_specific<R: Ord>(&self, found: &mut Matched, rank: impl Fn(&Conditions) -> R) {
        if found.len() > 1 {
            let rule = |index: RuleIndex| &self.rules[usize::from(index)];
            found.sort_unstable_by(|a, b| {
                let (one, other) = (rule(*a), rule(*b));
                // Two overrides tie only if they match different spellings of the endpoint.
                one.limit.cmp(&other.limit).then_with(|| rank(other).cmp(&rank(one))).then(a.cmp(b))
            });
            found.dedup_by_key(|index| rule(*index).limit);
        }
    }

    /// Tests all conditions but the networks.
    #[inline]
    fn applies(&self, index: RuleIndex, request: &Request<'_>, endpoint: &Matches) -> bool {
        let rule = &self.rules[usize::from(index)];
        rule.patterns.iter().all(|pattern| endpoint.contains(pattern))
            && rule
                .attributes
                .iter()
                .all(|(name, value)| request.attribute(name) == Some(value.as_slice()))
            && rule.keys.iter().all(|list| list.contains(request))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn conditions(attributes: &[(&str, &str)], patterns: &[PatternId]) -> Conditions {
        let pair = |(name, value): &(&str, &str)| ((*name).to_owned(), value.as_bytes().to_vec());
        Conditions {
            limit: 0,
            rank: Rank::default(),
            patterns: patterns.iter().copied().collect(),
            attributes: attributes.iter().map(pair).collect(),
            keys: SmallVec::new(),
            networks: None,
            limit_networks: None,
        }
    }

    #[test]
    fn no_anchor_is_shared_by_rules_that_have_a_rarer_one() {
        let patterns = (0..100).map(|n| Pattern::parse(&format!("/p{n}")).unwrap()).collect();
        let by_zone =
            (0..100).map(|n| conditions(&[("plan", "pro"), ("zone", &n.to_string())], &[]));
        let by_path = (0..100).map(|n| conditions(&[("plan", "pro")], &[n]));
        let matcher = Matcher::new(by_zone.chain(by_path).collect(), patterns);
        let longest = matcher.by_attribute.values().flat_map(|values| values.values());
        assert_eq!(longest.map(Vec::len).max(), Some(1));
        assert_eq!(matcher.by_pattern.iter().map(Vec::len).max(), Some(1));
        assert!(matcher.always.is_empty());
    }
}
