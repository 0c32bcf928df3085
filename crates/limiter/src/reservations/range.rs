//! Cuts the estimate of a reservation to what its buckets can grant.

use smallvec::SmallVec;

use crate::check::rule_check::{Counting, LockedRequest, RuleCheck};

/// The locked buckets of a reservation that count a unit in which it has a minimum.
pub(super) struct RangeCut<'a, 'p> {
    /// A plain check, which only probes the buckets.
    pub(super) request: LockedRequest<'a, 'p>,
    pub(super) rule_checks: SmallVec<[&'a mut RuleCheck<'p>; 4]>,
}

impl<'p> RangeCut<'_, 'p> {
    /// Lowers the costs in the unit to what is left, but not below `minimum`. Returns that bound.
    pub(super) fn fit(&mut self, minimum: u64, may_defer: bool) -> u64 {
        self.rule_checks.iter_mut().for_each(|it| it.least = minimum);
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
        self.free_places_above(minimum);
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
        let enforced = self.rule_checks.iter().filter(|it| !it.matched.rule.shadow);
        let values = enforced.filter_map(|rule_check| {
            let mut twin = RuleCheck::new(rule_check.matched);
            twin.shard = rule_check.shard;
            twin.terms = rule_check.terms;
            twin.probe(&mut self.request, rule_check.terms.is_some());
            let value = read(&mut twin, &mut self.request);
            twin.close(&mut self.request);
            value
        });
        values.min().unwrap_or(u64::MAX)
    }

    fn cut(&mut self, most: u64) {
        self.free_places_above(most);
        self.rule_checks.iter_mut().for_each(|it| it.matched.cost = it.matched.cost.min(most));
    }

    /// Frees the places that a deferred reservation has for a cost above `most`.
    fn free_places_above(&mut self, most: u64) {
        for rule_check in self.rule_checks.iter_mut().filter(|it| it.matched.cost > most) {
            if let Some(place) = rule_check.matched.place.take() {
                let shard = &mut self.request.shards[rule_check.shard];
                shard.with_replicated(rule_check.bucket.id, |it| it.leave(place));
            }
        }
    }
}
