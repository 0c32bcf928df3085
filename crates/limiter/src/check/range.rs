//! Cuts the estimate of a reservation to what its buckets can grant.

use super::context::Stages;
use super::intent::Intent;
use super::rule_check::{Counting, LockedRequest, RuleCheck};
use crate::store::LockedShard;

/// The locked buckets of a reservation that has a minimum in one unit.
pub(super) struct RangeCut<'a, 'l, 'p> {
    pub(super) stages: Stages<'l, 'p>,
    pub(super) rule_checks: &'a mut [RuleCheck<'p>],
    pub(super) shards: &'a mut [LockedShard<'p>],
    pub(super) unit: u64,
}

impl<'l: 'p, 'p> RangeCut<'_, 'l, 'p> {
    /// Lowers the costs in the unit to what is left, but not below `minimum`. Returns that bound.
    pub(super) fn fit(&mut self, minimum: u64, may_defer: bool) -> u64 {
        self.rule_checks
            .iter_mut()
            .filter(|it| counts(it, self.unit))
            .for_each(|it| it.least = minimum);
        let left = self.least(|probe, locked| probe.read(locked).map(|it| it.remaining));
        let most = left.max(minimum);
        self.cut(most);
        // A member that cannot wait for more grants what its share covers.
        let is_stuck = |probe: &mut RuleCheck<'p>, locked: &mut LockedRequest<'_, 'p>| {
            probe.test(locked);
            (probe.denial.is_some() && !(may_defer && probe.is_worth_waiting())).then_some(0)
        };
        if self.least(is_stuck) > 0 {
            return most;
        }
        self.release_shares(|cost| cost > minimum);
        let spendable = self.least(|probe, _| match (&probe.counting, probe.bucket.parameters()) {
            (Counting::Replicated(share), Some(parameters)) => Some(share.spendable(parameters)),
            _ => None,
        });
        let most = spendable.clamp(minimum, most);
        self.cut(most);
        most
    }

    /// The least value that `read` gives for an enforced limit of the unit. It changes no bucket.
    fn least(
        &mut self,
        read: impl Fn(&mut RuleCheck<'p>, &mut LockedRequest<'_, 'p>) -> Option<u64>,
    ) -> u64 {
        let (Stages { state, plan, .. }, intent) = (self.stages, &Intent::CHECK);
        let locked =
            &mut LockedRequest { state, plan, intent, shards: self.shards, overflow: None };
        let rule_checks =
            self.rule_checks.iter().filter(|it| counts(it, self.unit) && !it.matched.rule.shadow);
        let values = rule_checks.filter_map(|rule_check| {
            let mut probe = RuleCheck::new(rule_check.matched);
            (probe.shard, probe.terms) = (rule_check.shard, rule_check.terms);
            probe.probe(locked, rule_check.terms.is_some());
            let value = read(&mut probe, locked);
            probe.close(locked);
            value
        });
        values.min().unwrap_or(u64::MAX)
    }

    fn cut(&mut self, most: u64) {
        self.release_shares(|cost| cost > most);
        for rule_check in self.rule_checks.iter_mut().filter(|it| counts(it, self.unit)) {
            rule_check.matched.cost = rule_check.matched.cost.min(most);
        }
    }

    /// Frees the places of a deferred reservation for the costs that `will_change`.
    fn release_shares(&mut self, will_change: impl Fn(u64) -> bool) {
        for rule_check in self.rule_checks.iter_mut().filter(|it| counts(it, self.unit)) {
            if let Some(place) =
                rule_check.matched.place.take_if(|_| will_change(rule_check.matched.cost))
            {
                self.shards[rule_check.shard]
                    .with_replicated(rule_check.bucket.id, |it| it.leave(place));
            }
        }
    }
}

fn counts(rule_check: &RuleCheck<'_>, unit: u64) -> bool {
    rule_check.matched.rule.unit_id == unit && !rule_check.matched.rule.has_slots()
}
