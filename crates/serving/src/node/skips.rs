//! The checks that the limits have skipped in the last minutes, because a value of their key was
//! absent. The limiter counts only totals.

use std::collections::{HashMap, VecDeque};

use limiter::Plan;
use limiter::internals::TOP_MINUTES_MAX;

/// The heavy hitters cover their whole minutes and the running one, and so does this log.
const KEPT_NS: u64 = (TOP_MINUTES_MAX as u64 + 1) * 60_000_000_000;

/// Skipped checks by the id of their rule. A rule without any has no entry.
pub(crate) type SkipCounts = HashMap<u64, u64>;

#[derive(Debug, Default)]
pub(super) struct SkipLog {
    /// Each step with the time of its end, oldest first.
    steps: VecDeque<(u64, SkipCounts)>,
    /// The totals at the end of the last step.
    totals: SkipCounts,
}

impl SkipLog {
    pub(super) fn end_step(&mut self, now_ns: u64, totals: SkipCounts) {
        self.steps.retain(|(ended_ns, _)| now_ns.saturating_sub(*ended_ns) < KEPT_NS);
        self.steps.push_back((now_ns, self.running_step(&totals)));
        self.totals = totals;
    }

    /// Adds up the running step and those that ended after `since_ns`.
    pub(super) fn since(&self, since_ns: u64, totals: &SkipCounts) -> SkipCounts {
        let mut sums = self.running_step(totals);
        let recent = self.steps.iter().filter(|(ended_ns, _)| *ended_ns > since_ns);
        for (id, count) in recent.flat_map(|(_, counts)| counts) {
            *sums.entry(*id).or_default() += count;
        }
        sums
    }

    fn running_step(&self, totals: &SkipCounts) -> SkipCounts {
        let growth = totals.iter().map(|(id, total)| {
            let before = self.totals.get(id).copied().unwrap_or(0);
            // A rule that one reload removes and the next restores begins at zero again.
            (*id, total.checked_sub(before).unwrap_or(*total))
        });
        growth.filter(|(_, count)| *count > 0).collect()
    }
}

pub(super) fn totals_of(plan: &Plan) -> SkipCounts {
    let totals = plan.rules().iter().map(|rule| (rule.id(), rule.skipped_count()));
    totals.filter(|(_, total)| *total > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_skips_leave_and_a_restored_rule_begins_anew() {
        let of_rule = |count| SkipCounts::from([(7, count)]);
        let mut log = SkipLog::default();
        log.end_step(1, of_rule(100));
        log.end_step(2, of_rule(120));
        assert_eq!(log.since(0, &of_rule(123)), of_rule(123));
        assert_eq!(log.since(1, &of_rule(123)), of_rule(23));
        assert_eq!(log.since(2, &of_rule(120)), SkipCounts::new());
        log.end_step(KEPT_NS + 1, of_rule(4));
        assert_eq!(log.since(0, &of_rule(4)), of_rule(24));
    }
}
