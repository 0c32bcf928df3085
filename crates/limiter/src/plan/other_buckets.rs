//! Finds the buckets of a key that one request does not reach. Only operator commands use this.

use compact::SortedMap;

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
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn rules_by_attribute<'a>(&'a self, request: &Request<'a>) -> Vec<&'a Rule> {
        let matched: Vec<_> =
            self.matched(request, &mut Matched::new()).map(|rule| rule.at.limit).collect();
        self.select_by_attribute(|rule| {
            let is_matched = matched.contains(&rule.at.limit);
            let mut attributes = rule.template.attributes();
            attributes.any(|name| !is_matched || !rule.template.finds(name, request))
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

    /// Returns the buckets that the key of `given` has in `rule`, and that `given` does not reach.
    /// `None` means that there are none. `is_matched` says that `given` meets the rule's conditions.
    ///
    /// 1. The key template shows whether the rule counts this key, and in one bucket or in several.
    /// 2. For one bucket, it builds an *example*: a request with that key, which should reach the bucket.
    /// 3. It matches the example like a check, because another rule of the limit may outrank this one.
    fn find_other<'a>(
        &'a self,
        rule: &'a Rule,
        given: &Request<'a>,
        is_matched: bool,
    ) -> Option<OtherBuckets<'a>> {
        let is_filled = fills_template(rule, given);
        // The request selects a bucket here itself, so a command leaves nothing out.
        if is_matched && is_filled {
            return None;
        }
        let mut example = Request::check(given.endpoint, given.key);
        example.attributes = given.attributes.clone();
        let has_key = rule.template.sources().any(|source| *source == KeySource::Key);
        match (has_key, is_filled) {
            // The key has one bucket, and only the rule's conditions keep the request from it.
            (true, true) => {}
            // Under `{key}:{endpoint}`, the key has a bucket for each value of the missing field.
            (true, false) => return Some(OtherBuckets { rule, request: None }),
            // The bucket belongs to the given endpoint or attributes, or under `*` to everybody.
            (false, true) => return None,
            // A limit by `{tenant}` counts this key only if its table says that it is a tenant.
            (false, false) => {
                let name = attribute_of_customer(rule, given.key)?;
                set_attribute(&mut example, name.as_bytes(), given.key);
            }
        }
        if !self.applies_to_key(rule, given.key) {
            return None;
        }
        // Another endpoint would name another bucket.
        if rule.path_fields().all(|name| example.attribute(name).is_some()) {
            example.endpoint = self.example_endpoint(rule, given.endpoint);
        }
        self.set_example_attributes(rule, &mut example);

        match self.deciding_in(rule.at.limit, &example) {
            Some(deciding) if deciding.id == rule.id => {
                Some(OtherBuckets { rule, request: Some(example) })
            }
            // An override that lists the key takes all of its requests from this rule.
            Some(deciding) if self.is_override_for_keys(deciding) => None,
            // The example has failed, but some other request may still reach the rule.
            Some(_) | None => Some(OtherBuckets { rule, request: None }),
        }
    }

    /// Returns whether `key` is in every list of keys that `rule` or its limit has.
    fn applies_to_key(&self, rule: &Rule, key: &[u8]) -> bool {
        self.selectors(rule).all(|selector| {
            selector.keys.is_empty() || selector.keys.iter().any(|listed| listed == key)
        })
    }

    /// Returns whether `rule` is an override with its own list of keys.
    fn is_override_for_keys(&self, rule: &Rule) -> bool {
        let Some(index) = rule.at.override_index else { return false };
        !self.limits()[rule.at.limit].overrides[index].selector.keys.is_empty()
    }

    /// Returns an endpoint that meets the conditions of `rule`.
    fn example_endpoint<'a>(&'a self, rule: &Rule, given: &'a [u8]) -> &'a [u8] {
        // A pattern matches its own text. An override's is usually narrower than its limit's.
        let pattern = self.selectors(rule).rev().find_map(Selector::endpoint);
        if let Some(pattern) = pattern {
            return pattern.as_bytes();
        }
        if rule.template.sources().any(|source| *source == KeySource::Endpoint) {
            return given;
        }
        // The rule does not read the endpoint, and the given one may select another override.
        b""
    }

    /// Gives `example` the attributes that meet the conditions of `rule`. Of its own attributes, it keeps
    /// only those that select the bucket.
    fn set_example_attributes<'a>(&'a self, rule: &Rule, example: &mut Request<'a>) {
        // An attribute that the operator gave may select another override of the same limit.
        let is_in_template =
            |name: &[u8]| rule.template.attributes().any(|counted| counted.as_bytes() == name);
        example.attributes.retain(|(name, _)| is_in_template(name));
        for (name, value) in self.example_attributes(rule) {
            set_attribute(example, name.as_bytes(), value.as_bytes());
        }
        // Where the address selects the bucket, a made-up one would name another caller's bucket.
        if is_in_template(ip::ATTRIBUTE.as_bytes()) {
            return;
        }
        // A network contains its first address. An override's are usually narrower than its limit's.
        if let Some(address) = self.selectors(rule).rev().find_map(|it| it.networks.first_address())
        {
            set_attribute(example, ip::ATTRIBUTE.as_bytes(), address.as_bytes());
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
    pub fn example_attributes(&self, rule: &Rule) -> SortedMap<&str, &str> {
        // Later values replace earlier ones, so the narrowest conditions come last.
        let present = self.selectors(rule).flat_map(Selector::present).map(|name| (name, "any"));
        let patterns = self.selectors(rule).flat_map(Selector::match_lists);
        // A pattern matches its own text.
        let made_up = present.chain(patterns.map(|(name, patterns)| (name, patterns[0].text)));
        let is_free =
            |name: &str| name != Selector::KEY && rule.template.attributes().all(|it| it != name);
        let exact = self.selectors(rule).flat_map(Selector::exact_attributes);
        let mut example: SortedMap<&str, &str> = SortedMap::new();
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

/// Returns whether `request` has a value for every field in the key template of `rule`.
fn fills_template(rule: &Rule, request: &Request<'_>) -> bool {
    rule.template.sources().all(|source| match source {
        KeySource::Key => true,
        KeySource::Endpoint => !request.endpoint.is_empty(),
        KeySource::Attribute(name) => rule.template.finds(name, request),
    })
}

/// Returns the one attribute by which `rule` counts, if its table of customers lists `key`.
fn attribute_of_customer<'r>(rule: &'r Rule, key: &[u8]) -> Option<&'r str> {
    let KeySource::Attribute(name) = rule.template.single_source()? else { return None };
    rule.customers()?.contains(key).then_some(name)
}

/// Sets an attribute. Without room for it the request stays as it is, and fails to match.
fn set_attribute<'a>(request: &mut Request<'a>, name: &'a [u8], value: &'a [u8]) {
    request.attributes.retain(|(other, _)| *other != name);
    if request.attributes.len() < ATTRIBUTES_MAX {
        request.attributes.push((name, value));
    }
}
