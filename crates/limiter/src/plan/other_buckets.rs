//! Finds the buckets of a key that one request does not reach. Only operator commands use this.

use std::collections::BTreeMap;

use super::compiled::Plan;
use super::matching::Matched;
use super::rule::Rule;
use super::template::KeySource;
use crate::model::{ATTRIBUTES_MAX, Request, Selector, ip};

/// A limit or override in which a key can have buckets that a request does not reach.
#[derive(Clone, Debug)]
pub struct OtherBuckets<'a> {
    /// The limit or override.
    pub rule: &'a Rule,
    /// A request that reaches the key's one bucket there. `None` means that the key may have
    /// several, or that no such request is known.
    pub request: Option<Request<'a>>,
}

impl Plan {
    /// Returns the rules that count the key of `request` under other endpoints or attributes, in
    /// configuration order. `limit` selects one limit or override. This evaluates every rule.
    pub fn other_buckets<'a>(
        &'a self,
        request: &Request<'a>,
        limit: Option<&'a str>,
    ) -> impl Iterator<Item = OtherBuckets<'a>> + use<'a> {
        let request = request.clone();
        let reached: Vec<_> =
            self.matched(&request, &mut Matched::new()).map(|rule| rule.rule_number).collect();
        let is_selected = move |rule: &&Rule| {
            rule.parameters().is_some() && limit.is_none_or(|name| self.has_name(rule, name))
        };
        self.rules().iter().filter(is_selected).filter_map(move |rule| {
            self.find_other(rule, &request, reached.contains(&rule.rule_number))
        })
    }

    /// Returns the rules that count by an attribute instead of the key, such as `{ip}`, and in which
    /// `request` selects no bucket. They can deny its caller too. Each limit has one at most.
    pub fn rules_by_attribute<'a>(&'a self, request: &Request<'a>) -> Vec<&'a Rule> {
        let matched: Vec<_> =
            self.matched(request, &mut Matched::new()).map(|rule| rule.at.limit).collect();
        self.select_by_attribute(|rule| {
            let is_matched = matched.contains(&rule.at.limit);
            let mut attributes = rule.template.attributes();
            attributes.any(|name| !is_matched || request.attribute(name).is_none())
                && self.find_other(rule, request, is_matched).is_none()
        })
    }

    /// Returns the first rule that `is_selected` in each enforced limit that counts by an attribute
    /// instead of the key.
    #[doc(hidden)]
    pub fn select_by_attribute(&self, is_selected: impl Fn(&Rule) -> bool) -> Vec<&Rule> {
        let is_by_attribute = |rule: &Rule| {
            rule.template.attributes().next().is_some()
                && rule.template.sources().all(|it| *it != KeySource::Key)
        };
        let counting = self.rules().iter().filter(|it| it.parameters().is_some() && !it.shadow);
        let mut rules: Vec<_> =
            counting.filter(|it| is_by_attribute(it) && is_selected(it)).collect();
        rules.dedup_by_key(|rule| rule.at.limit);
        rules
    }

    fn find_other<'a>(
        &'a self,
        rule: &'a Rule,
        given: &Request<'a>,
        is_matched: bool,
    ) -> Option<OtherBuckets<'a>> {
        let mut request = Request::check(given.endpoint, given.key);
        request.attributes = given.attributes.clone();
        let is_given = |source: &KeySource| match source {
            KeySource::Key => true,
            KeySource::Endpoint => !given.endpoint.is_empty(),
            KeySource::Attribute(name) => given.attribute(name).is_some(),
        };
        let is_complete = rule.template.sources().all(is_given);
        if is_matched && is_complete {
            return None;
        }
        match rule.template.single_source() {
            // A limit by `{tenant}` counts this key only if its table says that it is a tenant.
            Some(KeySource::Attribute(name)) if !is_complete => {
                rule.customers().filter(|table| table.contains(given.key))?;
                set_attribute(&mut request, name.as_bytes(), given.key);
            }
            _ if !rule.template.sources().any(|it| *it == KeySource::Key) => return None,
            _ if !is_complete => return Some(OtherBuckets { rule, request: None }),
            _ => {}
        }
        for selector in self.selectors(rule) {
            if !selector.keys.is_empty() && !selector.keys.iter().any(|key| key == given.key) {
                return None;
            }
            // A pattern matches its own text.
            request.endpoint =
                selector.endpoint.as_ref().map_or(request.endpoint, |it| it.as_bytes());
        }
        // An attribute that the operator gave may select another override of the same limit.
        let is_counted = |name: &[u8]| rule.template.attributes().any(|it| it.as_bytes() == name);
        request.attributes.retain(|(name, _)| is_counted(name));
        for (name, value) in self.example_attributes(rule) {
            set_attribute(&mut request, name.as_bytes(), value.as_bytes());
        }
        if let Some(network) = self.selectors(rule).rev().flat_map(Selector::network_texts).next()
            && !is_counted(ip::ATTRIBUTE.as_bytes())
        {
            let address = network.split_once('/').map_or(network, |(address, _)| address);
            set_attribute(&mut request, ip::ATTRIBUTE.as_bytes(), address.as_bytes());
        }
        if self.selectors(rule).all(|it| it.endpoint.is_none())
            && rule.template.sources().all(|it| *it != KeySource::Endpoint)
        {
            request.endpoint = b"";
        }
        match self.deciding_in(rule.at.limit, &request) {
            Some(it) if it.id == rule.id => Some(OtherBuckets { rule, request: Some(request) }),
            // An override that lists the key takes all of its requests from this rule.
            Some(it) if self.selectors(it).skip(1).any(|it| !it.keys.is_empty()) => None,
            _ => Some(OtherBuckets { rule, request: None }),
        }
    }

    /// The rule that decides `request` for the limit at the index `limit`.
    #[doc(hidden)]
    pub fn deciding_in(&self, limit: usize, request: &Request<'_>) -> Option<&Rule> {
        self.matched(request, &mut Matched::new()).find(|rule| rule.at.limit == limit)
    }

    /// Attributes that meet the conditions of `rule`, apart from its networks. This makes up no
    /// value that would select a bucket.
    #[doc(hidden)]
    pub fn example_attributes(&self, rule: &Rule) -> BTreeMap<&str, &str> {
        // Later values replace earlier ones, so the narrowest conditions come last.
        let present = self.selectors(rule).flat_map(Selector::present).map(|name| (name, "any"));
        let patterns = self.selectors(rule).flat_map(Selector::match_lists);
        // A pattern matches its own text.
        let made_up = present.chain(patterns.map(|(name, patterns)| (name, patterns[0].text)));
        let is_free =
            |name: &str| name != Selector::KEY && rule.template.attributes().all(|it| it != name);
        let exact = self.selectors(rule).flat_map(Selector::exact_attributes);
        let mut example: BTreeMap<&str, &str> = BTreeMap::new();
        example.extend(made_up.filter(|(name, _)| is_free(name)));
        example.extend(exact.map(|(name, value)| (name.as_str(), value.as_str())));
        example
    }

    /// The selector of the rule's limit, and then that of the override if it is one.
    #[doc(hidden)]
    pub fn selectors(&self, rule: &Rule) -> impl DoubleEndedIterator<Item = &Selector> + use<'_> {
        let limit = &self.limits()[rule.at.limit];
        let own = rule.at.override_index.map(|index| &limit.overrides[index].selector);
        std::iter::once(&limit.selector).chain(own)
    }
}

/// Sets an attribute. Without room for it the request stays as it is, and fails to match.
fn set_attribute<'a>(request: &mut Request<'a>, name: &'a [u8], value: &'a [u8]) {
    request.attributes.retain(|(other, _)| *other != name);
    if request.attributes.len() < ATTRIBUTES_MAX {
        request.attributes.push((name, value));
    }
}
