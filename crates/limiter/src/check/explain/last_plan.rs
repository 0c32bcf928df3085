//! Finds the plan that a key's last check has named, for an operator who does not know it.

use crate::check::context::Stages;
use crate::handle::Limiter;
use crate::model::{BucketId, Request};
use crate::plan::{Matched, Rule};

/// # Keys from the path
impl Limiter {
    /// Returns the attributes of a valid `request` that a path spells otherwise, each with that spelling,
    /// if the key has a bucket under it.
    #[doc(hidden)]
    pub fn segments_in_use(&self, now_ns: u64, request: &Request<'_>) -> Vec<(String, Vec<u8>)> {
        let plan = self.state.pin();
        let hasher = &self.state.hasher;
        let is_used = |hash| plan.lock(now_ns, hash).has_record(hash);
        let mut found = Vec::new();
        for rule in plan.matched(request, &mut Matched::new()) {
            let hash_of = |it: &[_]| hasher.hash_spelling(rule.id, &rule.template, request, it);
            let mut spellings = rule.template.spellings_of(request).into_iter();
            let used = spellings.find(|it| hash_of(it).is_some_and(is_used)).into_iter().flatten();
            found.extend(used.map(|(name, segment)| (name.to_owned(), segment)));
        }
        found
    }
}

/// # Named plans
impl Limiter {
    /// Returns the plan attributes that a valid `request` lacks, each with the plan that its buckets have. A full bucket
    /// may have none, and that of an exact limit never has.
    #[doc(hidden)]
    pub fn last_plans(&self, now_ns: u64, request: &Request<'_>) -> Vec<(String, String)> {
        let plan = self.state.pin();
        let stages = Stages { state: &self.state, plan: &plan, now_ns };
        let mut found = Vec::<(String, String)>::new();
        for rule in plan.matched(request, &mut Matched::new()) {
            let Some(attribute) = plan.limits()[rule.at.limit].plan_attribute() else { continue };
            let is_known =
                request.attribute(attribute).is_some() || found.iter().any(|it| it.0 == attribute);
            // An override has no plans, but that of the key may deny in it.
            let limit = plan.limit_of(rule);
            let Ok((hash, _)) = self.state.hasher.hash(limit.id, &limit.template, request) else {
                continue;
            };
            let last = stages.last_plan(limit, hash).named_plan().filter(|_| !is_known);
            found.extend(last.and_then(|it| Some((attribute.to_owned(), it.name.clone()?))));
        }
        found
    }
}

impl<'p> Stages<'_, 'p> {
    /// The rule that would decide the bucket `hash` of `rule` under its present plan. It locks a shard, and the
    /// plan must be pinned.
    pub(super) fn last_plan(self, rule: &'p Rule, hash: u64) -> &'p Rule {
        let Some(plans) = rule.named_plans.as_deref().filter(|_| !rule.is_remote) else {
            return rule;
        };
        let store = &self.state.store;
        let shard =
            store.lock(store.shard_of(hash), self.now_ns, self.plan).expect("the plan is pinned");
        let current = shard.current(BucketId { rule_number: rule.rule_number, hash });
        let index = self.plan.rule(current.rule_number).and_then(Rule::plan_index);
        index.map_or(rule, |index| self.plan.rule_of_plan((rule, plans), index, hash))
    }
}
