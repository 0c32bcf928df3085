//! Handles parameters that differ between nodes or between the buckets of one rule.

use compact::SortedSet;
use hashbrown::HashSet;

use super::handle::Replica;
use crate::bucket::{BucketEvent, BucketObserver, Parameters, SyncEvent, saturated};
use crate::model::{BucketId, Delta, RuleNumber, Terms, TickParameters};
use crate::plan::Rule;

impl Replica<'_> {
    /// Returns the hash and parameters of each of `buckets` that belongs to the per-request limit.
    /// Peers need these before they can apply usage.
    pub fn request_parameters(
        &self,
        now_ns: u64,
        buckets: impl Iterator<Item = BucketId>,
    ) -> Vec<(u64, Terms)> {
        let Some(rule) = self.plan.per_request() else { return Vec::new() };
        let terms = |id: BucketId| {
            self.plan.lock(now_ns, id.hash).with(id, |_, bucket| Some((id.hash, bucket.terms()?)))
        };
        buckets.filter(|id| id.rule_number == rule.rule_number).filter_map(terms).collect()
    }

    /// Adopts a peer's parameters for buckets of the per-request limit, and keeps their usage in
    /// units. If parameters are invalid or cannot be stored, the peer's usage of that bucket is
    /// dropped.
    pub fn receive_request_parameters(&self, now_ns: u64, terms: &[(u64, Terms)]) {
        let Some(rule) = self.plan.per_request() else { return };
        let id = |hash| BucketId { rule_number: rule.rule_number, hash };
        self.visit(
            now_ns,
            terms,
            |(hash, _)| id(*hash),
            |shard, &(hash, terms)| {
                shard.with(id(hash), |shard, bucket| {
                    if bucket.terms() != Some(terms) && terms.make_a_bucket() {
                        shard.set_terms(bucket, terms);
                    }
                    if bucket.terms() != Some(terms) {
                        self.reactions.statistics.count(SyncEvent::Dropped);
                        if terms.make_a_bucket() {
                            let parameters = Parameters::from_terms(terms);
                            self.reactions.handle(
                                id(hash),
                                &parameters,
                                shard.now,
                                BucketEvent::Dropped,
                            );
                        }
                    }
                    shard.await_usage(bucket);
                });
            },
        );
    }

    /// Clamps a peer's `delta` to the most that one node can admit between two deltas. Only a
    /// faulty or malicious peer reports more.
    #[inline]
    pub fn bounded(&self, delta: Delta) -> Delta {
        let (id, spent) = (delta.bucket, delta.spent.unsigned_abs());
        let exceeded = self
            .plan
            .parameters_of(id)
            .filter(|it| spent > it.capacity() && spent > it.spent_max().max(it.debit_max()));
        let Some(of_rule) = exceeded else { return delta };
        // An operator may have given the key larger parameters.
        let own = self
            .plan
            .lock(0, id.hash)
            .with(id, |_, bucket| bucket.parameters().map_or(0, Parameters::spent_max));
        // The key may have had a larger plan just before.
        let widest = self.plan.rule(id.rule_number).map(|it| self.plan.widest_plan(it));
        let own = own.max(widest.and_then(Rule::parameters).map_or(0, Parameters::spent_max));
        // A reset also returns the samples that have taken the level below empty.
        let sampled = 2 * self.sync.sampler.of(of_rule).debt_units(of_rule);
        let most =
            saturated(own.max(of_rule.spent_max() + sampled).max(of_rule.debit_max()).into());
        Delta { spent: delta.spent.clamp(-most, most), ..delta }
    }

    /// Returns whether `bucket` has its own parameters instead of its rule's.
    pub fn has_own_parameters(&self, now_ns: u64, bucket: BucketId) -> bool {
        self.plan.lock(now_ns, bucket.hash).has_own_parameters(bucket)
    }

    /// Converts `ticks` of `bucket` to those of [`Rule::tick_parameters`], in which they travel. A
    /// peer can then read them even if its table gives the key another plan.
    pub(super) fn to_rule_ticks(&self, now_ns: u64, bucket: BucketId, ticks: i64) -> i64 {
        let scales = self.customer_scales(now_ns, bucket).filter(|_| ticks != 0);
        scales.map_or(ticks, |[own, widest]| saturated(widest.convert_ticks(own, ticks.into())))
    }

    /// The inverse of [`Self::to_rule_ticks`].
    pub(super) fn to_bucket_ticks(&self, now_ns: u64, bucket: BucketId, ticks: i64) -> i64 {
        let scales = self.customer_scales(now_ns, bucket).filter(|_| ticks != 0);
        scales.map_or(ticks, |[own, widest]| saturated(own.convert_ticks(widest, ticks.into())))
    }

    /// The parameters of `bucket` and the widest of its rule, if a table makes their ticks differ.
    fn customer_scales(&self, now_ns: u64, bucket: BucketId) -> Option<[&Parameters; 2]> {
        let rule = self.plan.rule(bucket.rule_number).filter(|rule| rule.customers.is_some())?;
        let (own, widest) = rule.parameters_of(bucket.hash).zip(rule.widest())?;
        let is_overridden = || self.plan.lock(now_ns, bucket.hash).has_own_parameters(bucket);
        (own.per_unit() != widest.per_unit() && !is_overridden()).then_some([own, widest])
    }

    /// Records the linked peers' parameters that differ from this node's, by local rule number.
    /// Call this when a peer links and whenever either side's limits change, before applying that
    /// peer's usage.
    pub fn set_peer_parameters(&self, now_ns: u64, others: &[(u16, TickParameters)]) {
        // Peers mostly agree with each other, and a table may have thousands of plans.
        let others: HashSet<_> = others.iter().copied().collect();
        let rules = others.into_iter().flat_map(|(rule_number, theirs)| {
            let local = self.plan.rule(rule_number).into_iter().flat_map(Rule::all_parameters);
            local.map(move |local| (rule_number, local, theirs))
        });
        self.sync.larger.handle_peers(now_ns, rules);
    }

    /// Records the rules for which a linked peer has other parameters or customers. For those that no longer
    /// differ, usage under the former ones may arrive until `arrived_ns`.
    pub fn set_differing_rules(
        &self,
        rule_numbers: impl Iterator<Item = RuleNumber>,
        arrived_ns: u64,
    ) {
        let differing: SortedSet<_> = rule_numbers.collect();
        let mut rollouts = self.reactions.rollouts.lock();
        rollouts.values_mut().for_each(|until_ns| *until_ns = arrived_ns.min(*until_ns));
        rollouts.extend(differing.iter().map(|rule_number| (*rule_number, u64::MAX)));
        *self.sync.differing_rules.lock() = differing;
    }

    /// Forgets expired larger parameters, of peers or of earlier limits, and clamps the debt that
    /// only they allowed. It forgets nothing while members are missing, because they may return
    /// with usage.
    pub fn expire_larger_parameters(&self, now_ns: u64) {
        if self.sync.larger.is_due(now_ns) {
            let is_regrouping = self.regrouping.lock().is_pending();
            let is_whole = !is_regrouping && self.plan.lock_at(now_ns, 0).peers().group.is_whole();
            let rule_numbers = self.sync.larger.expire(now_ns, is_whole);
            if !rule_numbers.is_empty() {
                self.clamp_debts(now_ns, &rule_numbers);
            }
        }
    }

    fn clamp_debts(&self, now_ns: u64, rule_numbers: &HashSet<RuleNumber>) {
        rule_numbers
            .iter()
            .filter_map(|rule_number| self.plan.rule(*rule_number))
            .flat_map(Rule::all_parameters)
            .for_each(|it| it.larger.set(0));
        for mut shard in self.plan.lock_each(now_ns) {
            let (members, now_ns) = (shard.members(), shard.now.ns);
            for id in
                shard.buckets().into_iter().filter(|id| rule_numbers.contains(&id.rule_number))
            {
                shard.with(id, |_, bucket| {
                    let Some((parameters, usage)) = bucket.split() else { return };
                    parameters.larger.set(0);
                    let most = parameters.missing_max(members);
                    if let Some(level) = parameters.level()
                        && usage.spent.missing_of_level(level, now_ns) > most
                    {
                        usage.spent.set_missing(level, now_ns, most);
                    }
                });
            }
        }
    }
}
