//! Warns about limits that admit checks but are never charged, and so limit nothing.
//!
//! It reads the counters of the metrics, so a check pays nothing for it.

use std::collections::HashMap;

use config::display::escaped;
use limiter::Plan;
use limiter::internals::{DEFAULT_UNIT, RuleCounts};

use super::{CHECKS_MIN, Found, Observation};

/// A caller may check first, and debit the units when its call has ended.
const DEBIT_WAIT_NS: u64 = 60_000_000_000;

#[derive(Default)]
pub(super) struct Uncharged {
    /// When the warning about an active rule is due, by the rule's id. `None` means that it is logged.
    due_ns: HashMap<u64, Option<u64>>,
}

impl Uncharged {
    /// A unit may belong to a rare event, so only the log speaks of it.
    pub(super) fn poll(&mut self, seen: &Observation<'_>, found: &mut Found) {
        found.warnings.extend(self.warnings(seen.now_ns, seen.plan, seen.rules));
    }

    fn warnings(&mut self, now_ns: u64, plan: &Plan, counts: &[RuleCounts]) -> Vec<String> {
        let (known, mut warnings) = (std::mem::take(&mut self.due_ns), Vec::new());
        for (rule, counts) in plan.rules().iter().zip(counts) {
            let is_uncharged =
                counts.allowed >= CHECKS_MIN && counts.units == 0 && counts.debits == 0;
            if !is_uncharged || rule.is_carried() || rule.quota().algorithm().is_none() {
                continue;
            }
            let unit = plan.limits()[rule.at().limit].unit();
            let wait_ns = match rule.has_slots() {
                true => 0,
                // Only a caller that names this unit can make it cost nothing.
                false if unit == DEFAULT_UNIT => continue,
                // Perhaps no response has failed, and nobody was refused.
                false if rule.counted_event().is_some() => continue,
                false => DEBIT_WAIT_NS,
            };
            let mut due_ns =
                known.get(&rule.id()).copied().unwrap_or(Some(now_ns.saturating_add(wait_ns)));
            if due_ns.take_if(|due_ns| *due_ns <= now_ns).is_some() {
                let (lack, remedy) = match rule.has_slots() {
                    true => ("has taken a slot".to_owned(), "reserve instead of checking"),
                    false => (format!("had a cost in `{}`", escaped(unit)), "send that cost"),
                };
                warnings.push(format!(
                    "the limit `{}` has counted nothing on this node: none of its {} checks {lack}; \
                     {remedy}, or give the middleware the option `outcome`",
                    escaped(rule.label()),
                    counts.allowed
                ));
            }
            self.due_ns.insert(rule.id(), due_ns);
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use limiter::internals::CountedEvent;
    use limiter::{Limit, Quota, Unmatched};

    use super::*;

    #[test]
    fn warns_once_of_a_unit_that_no_debit_has_named_either() {
        let quota = Quota::SlidingLog { limit: 5, period_ns: DEBIT_WAIT_NS };
        let limit = |unit: &str| Limit::new(unit, quota.clone()).with_unit(unit);
        let plan =
            Plan::compile(vec![limit("failures"), limit("tokens")], Unmatched::Allow).unwrap();
        let checked = RuleCounts { allowed: CHECKS_MIN, ..RuleCounts::default() };
        let later = [checked, RuleCounts { debits: 1, units: 9, ..checked }];
        let mut uncharged = Uncharged::default();
        assert!(uncharged.warnings(0, &plan, &[checked; 2]).is_empty());
        let [warning] = uncharged.warnings(DEBIT_WAIT_NS, &plan, &later).try_into().unwrap();
        assert!(warning.contains("had a cost in `failures`"), "{warning}");
        assert!(uncharged.warnings(9 * DEBIT_WAIT_NS, &plan, &later).is_empty());

        let event = CountedEvent::Refusal { limit: "tokens".into() };
        let counting = |limit: &Limit| match limit.name() {
            "failures" => limit.clone().with_count(event.clone()),
            _ => limit.clone(),
        };
        let plan =
            Plan::compile(plan.limits().iter().map(counting).collect(), plan.unmatched()).unwrap();
        let mut uncharged = Uncharged::default();
        assert!(
            [0, DEBIT_WAIT_NS].iter().all(|ns| uncharged.warnings(*ns, &plan, &later).is_empty())
        );
    }
}
