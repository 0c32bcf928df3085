//! Lets a key count in the bucket that a rule lists for it under another name.
//!
//! Tables and `keys` may list a whole value of `Authorization`, such as `Bearer KEY`. Gateways and
//! middleware send only `KEY`, while other clients may send either. Both forms count in the bucket of
//! the entry, so its quota applies once, and its usage is reported under the listed name.

use hashbrown::{HashMap, HashSet};

use super::compiled::Plan;
use super::identity::BucketHasher;
use super::rule::Rule;
use crate::model::{NO_KEY, bare_key};

impl Plan {
    /// Gives each rule its aliases. The tables must be active.
    pub(super) fn assign_aliases(&mut self, hasher: &BucketHasher) {
        for index in 0..self.rules.len() {
            let aliases = self.aliases_of(&self.rules[index], hasher);
            self.rules[index].template.set_aliases(aliases);
        }
    }

    fn aliases_of(&self, rule: &Rule, hasher: &BucketHasher) -> HashMap<u64, u64> {
        let mut aliases = HashMap::new();
        if !rule.template.is_key() {
            return aliases;
        }
        let hash_of = |key: &[u8]| hasher.hash_listed(rule.id, &rule.template, key);
        let keys = self.listed_keys(rule).iter().map(Vec::as_slice);
        let written: HashSet<_> = keys.clone().collect();
        let rows = rule.customers().into_iter().flat_map(|table| table.keys_after(b""));
        for entry in rows.chain(keys) {
            let Some(key) = bare_key(entry) else { continue };
            let alias = hash_of(&key);
            if !written.contains(&*key) && rule.customer_plan(alias).is_none() {
                aliases.entry(alias).or_insert_with(|| hash_of(entry));
            }
        }
        // A row is the quota of one bucket, so the callers without a key share that of the row `-`.
        if rule.customers().is_some_and(|table| table.contains(NO_KEY)) {
            aliases.insert(hash_of(NO_KEY), hash_of(NO_KEY));
        }
        aliases
    }
}
