//! Looks whether a forwarded request would find a slot, before it is decided.

use crate::check::context::Stages;
use crate::check::intent::Intent;
use crate::handle::Limiter;
use crate::model::{Op, Readings, Reason, Request};

impl Limiter {
    /// Whether an enforced concurrency limit has no free slot for `readings`. This counts nothing.
    /// It may miss that during a reload, or while a member has no hot row for the key.
    #[doc(hidden)]
    pub fn lacks_slot(&self, now_ns: u64, readings: &Readings<'_>) -> bool {
        let plan = self.state.plan();
        let stages = Stages { state: &self.state, plan: &plan, now_ns };
        let endpoint = plan.endpoint_in_keys(readings);
        let combinations = stages.combinations(readings, &endpoint);
        let listing_of = |it: &Request<'_>| self.state.listing(now_ns, &plan, it).ok()?;
        let Ok(selection) = stages.select(readings, &combinations, listing_of, |_, _| {}) else {
            return false;
        };
        let mut matches = selection.matches;
        matches.retain(|it| it.rule.has_slots() && !it.rule.shadow && it.hash.is_some());
        let intent = Intent { op: Op::Peek, is_peek: true, ..Intent::CHECK };
        let tested = stages.with_locks(&intent, &matches, |locked, rule_checks| {
            for rule_check in &mut *rule_checks {
                rule_check.probe(locked, false);
                rule_check.test(locked);
                rule_check.close(locked);
            }
            rule_checks.iter().any(|it| matches!(it.denial, Some((Reason::Limit, _))))
        });
        tested.unwrap_or(false)
    }
}
