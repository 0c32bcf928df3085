//! Finds the limits that apply to a request, and the deciding override of each. Unrelated limits
//! cost no time.
//!
//! Each rule is indexed by one *anchor*, a condition that every matching request satisfies. The
//! anchor is its networks, or else its key list, or else its list of endpoints, or else its rarest
//! attribute, `match` or endpoint pattern. The matcher looks up the request's values, and tests only
//! the rules that it finds. `present` and `absent` are no anchors, because most requests meet them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;
use std::sync::Arc;

use hashbrown::HashMap;
use smallvec::SmallVec;

use super::index::{Matches, PatternId};
use super::pattern::{Pattern, PatternRank};
use super::spelling::{EndpointPatterns, PATH_IGNORES};
use super::values::{ListId, ValueCondition, ValueIndex, ValueLists};
use crate::model::{
    Network, NetworkList, NetworkMap, Networks, Request, Selector, caller_network, ip,
};
use crate::plan::template::KeyTemplate;

/// A rule's position in configuration order.
pub(crate) type RuleIndex = u16;

/// The rules that apply to one request: one per limit, in configuration order.
pub(crate) type Matched = SmallVec<[RuleIndex; 16]>;

/// The specificity of a selector. An earlier field outweighs all later ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) keys: bool,
    pub(crate) attributes: usize,
    /// The number of names in `match`.
    pub(crate) value_patterns: u8,
    /// The number of names in `present` and `absent`.
    pub(crate) presences: u8,
    pub(crate) endpoint: PatternRank,
}

/// The conditions under which a rule applies. Those of an override include its limit's.
/// Unless both are [plain](Self::is_plain), two overrides may tie, and the first then decides.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conditions {
    /// Index of the limit that the rule belongs to.
    pub(crate) limit: u16,
    /// Among the matching rules of one limit, the highest [rank](Self::rank_for) decides.
    pub(crate) rank: Rank,
    /// Patterns that the endpoint must match: the override's first, then the limit's.
    pub(crate) patterns: SmallVec<[PatternId; 2]>,
    /// Required attributes: the override's first, then the limit's.
    pub(crate) attributes: Vec<(String, Vec<u8>)>,
    /// The bucket's key must be in each of these lists.
    pub(crate) keys: SmallVec<[ListedKeys; 1]>,
    /// The networks of an override, one of which must contain the address.
    pub(crate) networks: Option<Networks>,
    /// The same for the limit. They do not affect the rank.
    pub(crate) limit_networks: Option<Networks>,
    /// The endpoints of an override that has several, or a wildcard. They are not in `patterns`.
    pub(crate) endpoints: Option<Arc<EndpointList>>,
    /// The same for the limit. They do not affect the rank.
    pub(crate) limit_endpoints: Option<Arc<EndpointList>>,
    pub(crate) values: Vec<ValueCondition>,
    /// Whether this plain override loses an accepted tie to an earlier one.
    pub(crate) is_tied: bool,
}

/// Patterns of which the endpoint must match one, each with its rank.
pub(crate) type EndpointList = HashMap<PatternId, PatternRank>;

/// An anchor that many rules may have in common.
#[derive(PartialEq, Eq, Hash)]
enum Anchor<'r> {
    Attribute(&'r (String, Vec<u8>)),
    Pattern(PatternId),
    Values(ListId),
}

impl Conditions {
    fn anchors(&self) -> impl Iterator<Item = Anchor<'_>> {
        let patterns = self.patterns.iter().copied().map(Anchor::Pattern);
        let values = self.values.iter().filter_map(ValueCondition::list).map(Anchor::Values);
        self.attributes.iter().map(Anchor::Attribute).chain(patterns).chain(values)
    }

    /// Whether the rule has no list of endpoints, no wildcard and no [`ValueCondition`].
    pub(crate) fn is_plain(&self) -> bool {
        self.endpoint_lists().next().is_none() && self.values.is_empty()
    }

    /// A name that must be absent, although another condition needs its value.
    pub(crate) fn contradiction(&self) -> Option<&str> {
        let has_networks = self.networks.is_some() || self.limit_networks.is_some();
        let is_needed = |name: &&str| {
            let is_exact =
                self.attributes.iter().any(|(it, value)| it == name && !value.is_empty());
            self.values.iter().any(|it| it.name == *name && it.needs_value())
                || (is_exact && *name != Selector::KEY)
                || (has_networks && *name == ip::ATTRIBUTE)
        };
        self.values.iter().filter(|it| !it.needs_value()).map(|it| it.name.as_str()).find(is_needed)
    }

    fn endpoint_lists(&self) -> impl Iterator<Item = &Arc<EndpointList>> {
        self.endpoints.iter().chain(&self.limit_endpoints)
    }

    pub(super) fn is_in_endpoint_lists(&self, endpoint: &Matches) -> bool {
        self.endpoint_lists().all(|list| endpoint.iter().any(|id| list.contains_key(id)))
    }

    /// Like [`Self::rank_at`]. A list of endpoints counts as its most specific entry that matches.
    pub(super) fn rank_for(
        &self,
        address: Option<IpAddr>,
        endpoint: &Matches,
    ) -> (bool, Option<u8>, Rank) {
        let (has_keys, prefix, mut rank) = self.rank_at(address);
        if let Some(list) = &self.endpoints {
            let matching = endpoint.iter().filter_map(|id| list.get(id).copied());
            rank.endpoint = matching.fold(rank.endpoint, PatternRank::max);
        }
        (has_keys, prefix, rank)
    }

    /// The specificity for a caller at `address`. The smallest network that contains it counts
    /// right after the listed keys.
    fn rank_at(&self, address: Option<IpAddr>) -> (bool, Option<u8>, Rank) {
        let prefix = self.networks.as_ref().and_then(|it| it.longest_prefix(address?));
        (self.rank.keys, prefix, self.rank)
    }

    pub(super) fn covers(&self, address: Option<IpAddr>) -> bool {
        let mut lists = self.networks.iter().chain(&self.limit_networks);
        lists.all(|list| address.is_some_and(|it| list.contains(it)))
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
    pub(crate) values: Arc<[Vec<u8>]>,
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
    pub(super) values: ValueIndex,
    /// Whether every rule is [plain](Conditions::is_plain).
    is_plain: bool,
    /// The rules without conditions, which apply to every request.
    pub(super) always: Vec<RuleIndex>,
    /// The rules with conditions, but without an anchor. Every request tests them.
    unanchored: Vec<RuleIndex>,
    by_values: HashMap<ListId, Vec<RuleIndex>>,
    pub(super) by_pattern: Vec<Vec<RuleIndex>>,
    /// By name, then by value.
    by_attribute: HashMap<String, HashMap<Vec<u8>, Vec<RuleIndex>>>,
    by_key: Vec<KeyAnchors>,
    /// `None` if no rule has networks.
    by_network: Option<Box<NetworkAnchors>>,
}

/// The rules whose anchor is a network. The networks of one list share their rules.
type NetworkAnchors = NetworkMap<Arc<[RuleIndex]>>;

/// `by_list` has each list of networks under its id, with the rules that it anchors.
fn anchor_networks(
    by_list: HashMap<usize, (&NetworkList, Vec<RuleIndex>)>,
    rules_len: usize,
) -> NetworkAnchors {
    if rules_len == 1 {
        // Each `count` has such a matcher, and an index would be one more copy of its list.
        let all: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        return all
            .into_iter()
            .map(|address| (Network { address, prefix: 0 }, [0].into()))
            .collect();
    }
    let mut anchors = NetworkAnchors::default();
    for (list, rules) in by_list.into_values() {
        let rules: Arc<[RuleIndex]> = rules.into();
        // By the address of the earlier rules. Each entry keeps those alive, so that it stays theirs.
        let mut unions = HashMap::<usize, [Arc<[RuleIndex]>; 2]>::new();
        for network in list.as_slice() {
            let Some(earlier) = anchors.insert(*network, Arc::clone(&rules)) else { continue };
            let [_, both] = unions.entry(Arc::as_ptr(&earlier).addr()).or_insert_with(|| {
                let both = earlier.iter().chain(rules.iter()).copied().collect();
                [earlier, both]
            });
            anchors.insert(*network, Arc::clone(both));
        }
    }
    anchors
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
    pub(crate) fn new(rules: Vec<Conditions>, patterns: Vec<Pattern>, values: ValueLists) -> Self {
        let mut matcher = Self { by_pattern: vec![Vec::new(); patterns.len()], ..Self::default() };
        let mut popularity = HashMap::<_, usize>::new();
        for anchor in rules.iter().flat_map(Conditions::anchors) {
            *popularity.entry(anchor).or_default() += 1;
        }
        let mut by_list = HashMap::<usize, (&NetworkList, Vec<RuleIndex>)>::new();
        for (index, rule) in (0..=RuleIndex::MAX).zip(&rules) {
            // The index has the lists of a limit only once, and not again for each override.
            let is_limit = rule.rank == Rank::default();
            let of_limit = rule.limit_networks.as_ref().filter(|_| is_limit);
            let endpoints = if is_limit { &rule.limit_endpoints } else { &rule.endpoints };
            if let Some(networks) = rule.networks.as_ref().or(of_limit) {
                for list in networks.lists() {
                    by_list.entry(list.id()).or_insert((list, Vec::new())).1.push(index);
                }
            } else if let Some(list) = rule.keys.first() {
                matcher.insert_by_key(index, list);
            } else if let Some(list) = endpoints {
                list.keys().for_each(|id| matcher.insert(index, Anchor::Pattern(*id)));
            } else if let Some(anchor) = rule.anchors().min_by_key(|anchor| popularity[anchor]) {
                matcher.insert(index, anchor);
            } else if rule.is_plain() {
                matcher.always.push(index);
            } else {
                matcher.unanchored.push(index);
            }
        }
        matcher.is_plain = rules.iter().all(Conditions::is_plain);
        matcher.values = ValueIndex::new(values);
        drop(popularity);
        let by_network =
            (!by_list.is_empty()).then(|| Box::new(anchor_networks(by_list, rules.len())));
        Self { rules, index: EndpointPatterns::new(patterns), by_network, ..matcher }
    }

    fn insert(&mut self, index: RuleIndex, anchor: Anchor<'_>) {
        match anchor {
            Anchor::Attribute((name, value)) => {
                let values = self.by_attribute.entry(name.clone()).or_default();
                values.entry(value.clone()).or_default().push(index);
            }
            Anchor::Pattern(id) => self.by_pattern[usize::from(id)].push(index),
            Anchor::Values(id) => self.by_values.entry(id).or_default().push(index),
        }
    }

    fn insert_by_key(&mut self, index: RuleIndex, list: &ListedKeys) {
        let template = &list.template;
        let at = self.by_key.iter().position(|anchors| anchors.template == *template);
        let at = at.unwrap_or_else(|| {
            self.by_key.push(KeyAnchors { template: template.clone(), values: HashMap::new() });
            self.by_key.len() - 1
        });
        for value in list.values.iter() {
            self.by_key[at].values.entry(value.clone()).or_default().push(index);
        }
    }

    /// The rule of each limit that applies to `request`: its most specific override that matches,
    /// else the limit itself. With [further endpoints](PATH_IGNORES), each of those has its own rule.
    #[inline]
    pub(crate) fn matched<'a>(
        &'a self,
        request: &Request<'_>,
        buffer: &'a mut Matched,
    ) -> &'a [RuleIndex] {
        if !self.has_conditions() {
            return &self.always;
        }
        self.search(request, buffer);
        buffer
    }

    /// Whether any rule applies to only some requests.
    #[inline]
    pub(crate) fn has_conditions(&self) -> bool {
        self.always.len() != self.rules.len()
    }

    /// The rules that list a key of `request` and no networks, whatever their other conditions are.
    pub(crate) fn listing(&self, request: &Request<'_>) -> impl Iterator<Item = RuleIndex> {
        self.by_key.iter().flat_map(|anchors| anchors.find(request)).copied()
    }

    /// The overrides of each limit in which their order may decide, in that order.
    pub(crate) fn ordered_overrides(&self) -> Vec<Range<usize>> {
        let mut ordered = Vec::new();
        let mut start = 0;
        for rules in self.rules.chunk_by(|a, b| a.limit == b.limit) {
            if rules.iter().any(|rule| !rule.is_plain() || rule.is_tied) {
                ordered.push(start + 1..start + rules.len());
            }
            start += rules.len();
        }
        ordered
    }

    fn search(&self, request: &Request<'_>, found: &mut Matched) {
        let endpoint = match request.attribute(PATH_IGNORES) {
            None => self.index.as_written.matches(request.endpoint),
            Some(lines) if lines.contains(&b'\n') => return self.search_routes(request, found),
            Some(ignored) => self.index.matches_ignoring(request.endpoint, ignored),
        };
        self.search_with(request, &endpoint, found);
    }

    /// Like [`Self::matched`], for a request whose endpoint matches the patterns `endpoint`.
    #[inline]
    pub(crate) fn search_with(
        &self,
        request: &Request<'_>,
        endpoint: &Matches,
        found: &mut Matched,
    ) {
        found.clear();
        self.always.iter().for_each(|index| found.push(*index));
        let mut add = |indices: &[RuleIndex]| {
            for index in indices {
                if self.applies(*index, request, endpoint) {
                    found.push(*index);
                }
            }
        };
        for pattern in endpoint {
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
        if !self.is_plain {
            self.search_lists(request, endpoint, found);
        } else if let Some(anchors) = &self.by_network {
            self.search_networks(anchors, request, endpoint, found);
        } else if found.len() > self.always.len() {
            self.keep_most_specific(found, |rule| rule.rank);
        }
    }

    /// Finishes a search in a plan with networks. Other plans do not pay for reading the address.
    #[inline(never)]
    fn search_networks(
        &self,
        anchors: &NetworkAnchors,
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

    /// Finishes a search in a plan whose rules are not all plain. Other plans do not pay for this.
    #[inline(never)]
    fn search_lists(&self, request: &Request<'_>, endpoint: &Matches, found: &mut Matched) {
        let lists = self.values.matches(request);
        let address = self.by_network.as_ref().and_then(|_| address_of(request));
        let mut add = |indices: &[RuleIndex]| {
            found.extend(indices.iter().copied().filter(|it| self.applies(*it, request, endpoint)));
        };
        add(&self.unanchored);
        lists.iter().filter_map(|id| self.by_values.get(id)).for_each(|indices| add(indices));
        if let Some((anchors, address)) = self.by_network.as_ref().zip(address) {
            anchors.containing(address).for_each(|(_, indices)| add(indices));
        }
        // Each matching entry of a list has added its rule, and one test is enough.
        found.sort_unstable();
        found.dedup();
        found.retain(|index| {
            let rule = &self.rules[usize::from(*index)];
            rule.covers(address)
                && rule.is_in_endpoint_lists(endpoint)
                && rule.values.iter().all(|it| it.holds(request, &lists))
        });
        self.keep_most_specific(found, |rule| rule.rank_for(address, endpoint));
    }

    fn keep_most_specific<R: Ord>(&self, found: &mut Matched, rank: impl Fn(&Conditions) -> R) {
        if found.len() > 1 {
            let rule = |index: RuleIndex| &self.rules[usize::from(index)];
            found.sort_unstable_by(|a, b| {
                let (one, other) = (rule(*a), rule(*b));
                // Of two equally specific overrides, the first decides.
                one.limit.cmp(&other.limit).then_with(|| rank(other).cmp(&rank(one))).then(a.cmp(b))
            });
            found.dedup_by_key(|index| rule(*index).limit);
        }
    }

    /// Tests the single endpoints, the exact attributes and the keys.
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
            patterns: patterns.iter().copied().collect(),
            attributes: attributes.iter().map(pair).collect(),
            ..Conditions::default()
        }
    }

    #[test]
    fn no_anchor_is_shared_by_rules_that_have_a_rarer_one() {
        let patterns = (0..100).map(|n| Pattern::parse(&format!("/p{n}")).unwrap()).collect();
        let by_zone =
            (0..100).map(|n| conditions(&[("plan", "pro"), ("zone", &n.to_string())], &[]));
        let by_path = (0..100).map(|n| conditions(&[("plan", "pro")], &[n]));
        let matcher =
            Matcher::new(by_zone.chain(by_path).collect(), patterns, ValueLists::default());
        let longest = matcher.by_attribute.values().flat_map(|values| values.values());
        assert_eq!(longest.map(Vec::len).max(), Some(1));
        assert_eq!(matcher.by_pattern.iter().map(Vec::len).max(), Some(1));
        assert!(matcher.always.is_empty());
    }
}
