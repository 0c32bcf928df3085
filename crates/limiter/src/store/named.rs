//! Finds the plan that a bucket has, and moves it to another [that a check names](crate::Limit::with_named_plans).

use super::locked::LockedShard;
use super::shard::{OpenBucket, Shard};
use crate::bucket::{Allowance, Footprint, Parameters};
use crate::model::{BucketId, RuleNumber};
use crate::plan::Rule;

impl<'s> LockedShard<'s> {
    /// The bucket `id` under the plan that it has now. It must not be open. A new bucket has that of `id`.
    #[inline(always)]
    pub(crate) fn current(&self, id: BucketId) -> BucketId {
        if self.plan.has_named_plans() { self.stored_plan(id).unwrap_or(id) } else { id }
    }

    /// Like [`Self::current`], unless the bucket is new, or no check can name its plan.
    #[inline(never)]
    pub(crate) fn stored_plan(&self, id: BucketId) -> Option<BucketId> {
        let rule = self.plan.rule(id.rule_number).filter(|it| it.has_named_plans)?;
        let rule_number = self.shard.stored_rule(id.hash)?;
        (self.plan.rule(rule_number)?.id == rule.id).then_some(BucketId { rule_number, ..id })
    }

    /// Like [`Self::open`], under the plan that the bucket has now.
    pub(crate) fn open_current(&mut self, bucket: &mut OpenBucket<'s>) {
        let id = self.current(bucket.id);
        if id != bucket.id {
            *bucket = OpenBucket::new(id, self.plan.parameters_of(id));
        }
        self.open(bucket);
    }

    /// Gives the bucket `id` the plan of its rule number.
    pub(crate) fn set_plan(&mut self, id: BucketId) {
        if self.current(id) != id {
            let rule = self.plan.rule(id.rule_number).expect("it is a plan of the bucket's limit");
            self.with(id, |shard, bucket| shard.change_plan(bucket, rule));
        }
    }

    /// Gives the bucket `id` the plan of its rule number, if that is larger than its present one. Usage that was
    /// admitted under either then fits. Returns the bucket as it is afterwards.
    pub(crate) fn raise_plan(&mut self, id: BucketId) -> BucketId {
        let current = self.current(id);
        let capacity = |id| self.plan.parameters_of(id).map(Parameters::capacity);
        // Members must agree on the larger of two equal plans, and their rule numbers differ.
        let size = |id: BucketId| (capacity(id), self.plan.rule(id.rule_number).map(Rule::id));
        if current == id || size(id) < size(current) {
            return current;
        }
        self.set_plan(id);
        id
    }

    /// Moves an open bucket to `rule`, which is its limit or one of the plans. It keeps its usage.
    pub(crate) fn change_plan(&mut self, bucket: &mut OpenBucket<'s>, rule: &'s Rule) {
        let former_id = bucket.id;
        let quotas = self.relabel(bucket, rule);
        self.shard.account(former_id, bucket.booked, Footprint::NONE);
        self.shard.account(bucket.id, Footprint::NONE, bucket.booked);
        self.shard.relabel_remembered(bucket.id);
        if let Some(quotas) = quotas {
            let usage = (bucket.id, &mut bucket.record.usage);
            let remembered = self.shard.change_quota(usage, quotas, (self.plan, self.now));
            self.remember(bucket.id, remembered);
        }
    }

    /// Like [`Self::change_plan`], for a detached bucket.
    pub(crate) fn assume_plan(&mut self, bucket: &mut OpenBucket<'s>, rule: &'s Rule) {
        let Some([from, to]) = self.relabel(bucket, rule) else { return };
        let usage = &mut bucket.record.usage;
        usage.convert(from, to, self.group(), self.now);
        let remembered = self.shard.remembered(bucket.id);
        let recalled = remembered.map(|it| it.clone().recall(to, true, self.now));
        if let Some(recalled) = recalled.filter(|it| !it.is_nothing()) {
            usage.include(recalled, to, self.now);
        }
    }

    /// Returns the former parameters of the bucket and the new ones, unless those of an operator stay.
    fn relabel(
        &mut self,
        bucket: &mut OpenBucket<'s>,
        rule: &'s Rule,
    ) -> Option<[&'s Parameters; 2]> {
        self.advance(bucket);
        bucket.id.rule_number = rule.rule_number;
        let from = std::mem::replace(&mut bucket.of_rule, rule.parameters_of(bucket.id.hash));
        let is_overridden = bucket.record.own.as_deref().and_then(Allowance::parameters).is_some();
        Some([from.filter(|_| !is_overridden)?, bucket.of_rule?])
    }
}

impl Shard {
    /// The rule under which the bucket `hash` has any state, unless it is open.
    pub(super) fn stored_rule(&self, hash: u64) -> Option<RuleNumber> {
        let tallied = || Some(self.peers.as_ref()?.find_tally(hash)?.1.id().rule_number);
        let remembering = || Some(self.own.as_ref()?.remembered.get(&hash)?.0);
        self.table.find(hash).map(|(id, _)| id.rule_number).or_else(tallied).or_else(remembering)
    }

    fn relabel_remembered(&mut self, id: BucketId) {
        if let Some(row) = self.own.as_mut().and_then(|it| it.remembered.get_mut(&id.hash)) {
            row.0 = id.rule_number;
        }
    }
}
