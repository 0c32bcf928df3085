//! Finds the rules whose listed callers never reach them: another condition excludes each of their
//! `keys`, or `[allow]` decides first.
//!
//! `[ban]` makes no rule dead, because the debits and refunds of a banned caller still count.

use std::collections::HashSet;

use limiter::internals::{caller_network, forwarded_addresses};
use limiter::{Limit, Network, Selector, Subject};

use super::conditions::{Conditions, covers_network};
use super::{Budget, LintedLimit};

/// The callers that `[allow]` lets pass before any limit.
#[derive(Default)]
pub(super) struct Allowed<'p> {
    keys: HashSet<&'p [u8]>,
    networks: Vec<Network>,
}

impl<'p> Allowed<'p> {
    pub(super) fn new(subjects: &'p [Subject]) -> Self {
        let mut allowed = Self::default();
        for subject in subjects {
            if let Subject::Key(key) = subject {
                allowed.keys.insert(key);
            } else if let Subject::Network(network) = subject {
                allowed.networks.push(*network);
            }
        }
        allowed
    }

    fn covers(&self, network: Network, budget: &Budget) -> bool {
        budget.affords(self.networks.len().max(1))
            && self.networks.iter().any(|it| covers_network(it, &network))
    }

    fn has_key(&self, limit: &Limit, field: &str, key: &[u8], budget: &Budget) -> bool {
        match field {
            Selector::KEY => self.keys.contains(key),
            "ip" => network_of(limit, key).is_some_and(|it| self.covers(it, budget)),
            _ => false,
        }
    }
}

/// The fault of the `conditions` of `limit`, or of those of its `count` or of an override.
pub(super) fn fault(
    limit: &LintedLimit<'_>,
    conditions: &Conditions<'_>,
    allowed: &Allowed<'_>,
    budget: &Budget,
) -> Option<String> {
    let mut networks = conditions.networks.iter();
    if !conditions.networks.is_empty() && networks.all(|it| allowed.covers(it, budget)) {
        return Some(all_allowed("ips"));
    }
    // Only a key of one field can have `keys`.
    let field = *limit.key_fields.first()?;
    let own = &limit.conditions;
    let keys = if conditions.keys.is_empty() { own.keys } else { conditions.keys };
    let is_selected = |key: &&Vec<u8>| {
        [conditions, own].into_iter().all(|it| admits(limit.limit, it, field, key, budget))
    };
    let selected: Vec<_> = keys.iter().filter(is_selected).collect();
    if !keys.is_empty() && selected.is_empty() {
        return Some(format!(
            "selects no request: no value of `{field}` in `keys` meets all conditions on it; drop \
             one of them"
        ));
    }
    // Keys that only the limit lists are the limit's fault.
    let is_allowed = |key: &&Vec<u8>| allowed.has_key(limit.limit, field, key, budget);
    (!conditions.keys.is_empty() && selected.iter().all(is_allowed)).then(|| all_allowed("keys"))
}

/// Whether a request whose `field` is `key` may meet `conditions`. In doubt, it may.
fn admits(
    limit: &Limit,
    conditions: &Conditions<'_>,
    field: &str,
    key: &[u8],
    budget: &Budget,
) -> bool {
    if !conditions.affords_a_pass(budget) {
        return true;
    }
    let text = String::from_utf8_lossy(key);
    match field {
        // An address or an endpoint has several spellings. The limiter compares two lists of them.
        "ip" => network_of(limit, key).is_none_or(|it| conditions.may_match_network(it)),
        "endpoint" => conditions.may_match_endpoint(&text),
        _ => {
            conditions.may_match_value(field, &text)
                && (conditions.keys.is_empty() || conditions.keys.iter().any(|it| it == key))
        }
    }
}

/// The addresses that share the bucket of `key`, unless it is no address or they lie apart.
fn network_of(limit: &Limit, key: &[u8]) -> Option<Network> {
    let address = forwarded_addresses(key).next()??;
    let (first, prefix) = caller_network(address, limit.ipv6_prefix());
    Network::new(first, prefix).filter(|it| it.contains(address.to_canonical()))
}

fn all_allowed(setting: &str) -> String {
    format!(
        "never applies: `[allow]` has all callers in its `{setting}`, and comes first; take them \
         out of `[allow]`, or drop this rule"
    )
}
