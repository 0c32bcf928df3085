//! Says who owns the memory of each bucket, and which limits may evict. `store/accounts/` divides the
//! memory among those owners.

use super::compiled::Plan;
use super::rule::Rule;
use crate::bucket::{Footprint, Space};
use crate::model::{BucketId, BucketOwner, NO_KEY};

impl Plan {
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
        // The keys on the plans of one limit have an owner beside its other keys.
        let mut first = (usize::MAX, 0);
        for index in 0..self.plan_rules.len() {
            let rule = &self.plan_rules[index];
            if first.0 != rule.at.limit {
                first = (rule.at.limit, rule.rule_number);
            }
            self.plan_rules[index].owner = match self.limit_rule(rule).owner {
                BucketOwner::Limit(_) if rule.is_listed_plan() => BucketOwner::Listed,
                BucketOwner::Limit(_) => BucketOwner::Limit(first.1),
                other => other,
            };
        }
        // With a margin of its own, a block log has room while its limit is flooded.
        self.block_logs.iter_mut().for_each(|log| log.owner = BucketOwner::Limit(log.rule_number));
    }

    /// If `owner` has the keys on the plans that checks name, this is the owner of that limit's other keys.
    pub(crate) fn strangers_of(&self, owner: BucketOwner) -> Option<BucketOwner> {
        let BucketOwner::Limit(rule_number) = owner else { return None };
        let rule = self.rule(rule_number).filter(|it| it.named_plan().is_some())?;
        Some(BucketOwner::Limit(rule.limit_number()))
    }

    /// Whether `owner` has the keys that are no customers, in a limit with a table or named plans.
    pub(crate) fn has_strangers(&self, owner: BucketOwner) -> bool {
        let BucketOwner::Limit(rule_number) = owner else { return false };
        self.rule(rule_number).is_some_and(|it| it.named_plans.is_some() || it.customers.is_some())
    }

    /// Whether a crowded member may admit half of a key's capacity in `rule` without its peers. Eviction
    /// alone does not allow that: it gives a guesser one try for a whole table of keys, and this gives
    /// half a bucket on each member.
    pub(crate) fn is_lenient(&self, rule: &Rule) -> bool {
        let Some(limit) =
            self.limits().get(rule.at.limit).filter(|it| it.name == rule.limit_name())
        else {
            return false;
        };
        // A quick bucket with `when_late` may get more than that anyway. An endpoint may be a login.
        limit.evicts.unwrap_or_else(|| {
            let own = rule.at.override_index.map(|index| &limit.overrides[index].selector);
            let mut selectors = own.into_iter().chain([&limit.selector]);
            rule.can_be_sampled() && selectors.all(|it| it.endpoints().next().is_none())
        })
    }

    /// The keys of the only buckets that `rule` can have, or none if callers can add buckets. The key
    /// `-` has one for each address, and those must not fill the room that is set aside for customers.
    pub(crate) fn keys_of(&self, rule: &Rule) -> &[Vec<u8>] {
        let limit = self.limits().get(rule.at.limit).filter(|it| it.name == rule.limit_name());
        let Some(limit) = limit else { return &[] };
        let own = rule.at.override_index.map(|index| &limit.overrides[index].selector.keys);
        let keys = own.filter(|keys| !keys.is_empty()).unwrap_or(&limit.selector.keys);
        if rule.template.is_key() && keys.iter().any(|key| key == NO_KEY) { &[] } else { keys }
    }
}

/// The owners that compete for the shards, and the load below which none can be short.
#[derive(Debug, Default)]
pub(crate) struct MemoryBudget {
    /// Whether the capacity of the shards allows for buckets of the per-request limit.
    pub(crate) has_per_request: bool,
    /// The enforced limits whose keys the callers choose.
    pub(crate) limits: usize,
    /// Whether there are several owners, or an enforced limit evicts.
    pub(crate) is_contested: bool,
    /// Whether there are several owners, or a lenient limit. Otherwise the one owner may take all rows.
    pub(crate) shares_rows: bool,
    /// What each shard sets aside for listed keys. It is empty without any.
    pub(crate) listed: Box<[Space]>,
    /// A shard that holds no more than this needs no accounts.
    pub(crate) calm: Space,
    /// The same for its rows.
    pub(crate) calm_rows: usize,
}

impl MemoryBudget {
    /// What the shard at `index` sets aside.
    pub(crate) fn listed(&self, index: usize) -> Space {
        self.listed.get(index).copied().unwrap_or_default()
    }

    /// Whether every owner may have another row, in a shard that has `used` and `hot_rows`.
    #[inline(always)]
    pub(crate) fn has_calm_rows(&self, used: Footprint, hot_rows: usize) -> bool {
        hot_rows.max(used.unreplicated.into()) < self.calm_rows && used.has_few_hot_bytes()
    }
}
