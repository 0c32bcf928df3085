//! Says who owns the memory of each bucket, and which limits may evict.

use super::compiled::Plan;
use super::identity::BucketHasher;
use super::rule::Rule;
use crate::bucket::{Footprint, Parameters, Spent};
use crate::model::{BucketId, BucketOwner};

impl Plan {
    /// Lets the limit `name` and its overrides evict. Without room for a new key, the limit then
    /// drops those of its buckets that have used the least.
    ///
    /// It keeps every bucket that has used more than half of its capacity, belongs to a listed key,
    /// has an operator's quota, or has an open reservation.
    ///
    /// # Errors
    /// Fails if there is no such limit, or if it is exact.
    pub fn with_eviction(mut self, name: &str) -> Result<Self, String> {
        let index = self.limit_index(name)?;
        for rule in self.rules_of_mut(index) {
            if rule.is_exact {
                return Err(EXACT_EVICTION.into());
            }
            rule.evicts = true;
        }
        Ok(self)
    }

    /// Returns the owner of the bucket `id`, once the plan is active.
    #[doc(hidden)]
    pub fn owner_of(&self, id: BucketId) -> BucketOwner {
        let rule = self.rule(id.rule_number);
        rule.map_or(BucketOwner::Limit(id.rule_number), |rule| rule.owner_of(id.hash))
    }

    /// Gives each rule its owner. The rule numbers must be final.
    pub(super) fn assign_owners(&mut self) {
        let mut limit = 0;
        for index in 0..self.rules().len() {
            let rule = &self.rules()[index];
            if rule.at.override_index.is_none() {
                limit = rule.rule_number;
            }
            self.rules[index].owner = match self.keys_of(rule) {
                _ if rule.shadow => BucketOwner::Shadow,
                [] => BucketOwner::Limit(limit),
                _ => BucketOwner::Listed,
            };
        }
        // With a margin of its own, a block log has room while its limit is flooded.
        self.block_logs.iter_mut().for_each(|log| log.owner = BucketOwner::Limit(log.rule_number));
    }

    /// The only keys that `rule` can match, or none if it matches any.
    pub(super) fn keys_of(&self, rule: &Rule) -> &[Vec<u8>] {
        let limit = self.limits().get(rule.at.limit).filter(|it| it.name == rule.limit_name());
        let Some(limit) = limit else { return &[] };
        let own = rule.at.override_index.map(|index| &limit.overrides[index].selector.keys);
        own.filter(|keys| !keys.is_empty()).unwrap_or(&limit.selector.keys)
    }

    /// The rules that may have buckets in this node's store.
    pub(crate) fn stored_rules(&self) -> impl Iterator<Item = &Rule> {
        self.all_rules().filter(|rule| match rule.is_carried() {
            true => self.uses_per_request(),
            false => rule.parameters().is_some() && !rule.is_remote,
        })
    }

    /// Passes the hash of each listed key's bucket to `visit`, with what it takes when it is spent.
    pub(crate) fn visit_listed(
        &self,
        hasher: &BucketHasher,
        mut visit: impl FnMut(u64, Footprint),
    ) {
        for rule in self.stored_rules().filter(|rule| !rule.shadow) {
            let hash_of = |key: &Vec<u8>| {
                let hashed = hasher.hash(rule.id, &rule.template, &rule.template.request_of(key));
                hashed.expect("the request has the key's only source").0
            };
            let in_table = rule.customers.iter().flat_map(|it| it.hashes());
            for hash in self.keys_of(rule).iter().map(hash_of).chain(in_table) {
                visit(hash, spent_footprint(rule.allowance_of(hash).parameters()));
            }
        }
    }

    /// The number of the listed buckets of `rule`, by what each takes when it is spent. The plan
    /// need not be active.
    pub(crate) fn listed_in(&self, rule: &Rule) -> Vec<(usize, Footprint)> {
        let in_table = rule.customers.iter().flat_map(|it| it.plan_sizes());
        let all = in_table.chain([(self.keys_of(rule).len(), rule.parameters())]);
        all.map(|(keys, parameters)| (keys, spent_footprint(parameters))).collect()
    }
}

fn spent_footprint(parameters: Option<&Parameters>) -> Footprint {
    parameters.map_or(Footprint::NONE, |it| Spent::Nothing.growth(it, it.capacity()))
}

pub(super) const EXACT_EVICTION: &str =
    "an exact limit never forgets usage, so it cannot evict; drop `evict` or `exact`";
