//! Settles reservations in the retired buckets of removed limits, so that no estimate or slot is
//! left over if such a limit returns.

use compact::SortedSet;

use super::keeper::Bookkeeper;
use crate::bucket::saturated;
use crate::ledger::LedgerTable;
use crate::model::{Closing, ReservationRecord};
use crate::plan::Plan;
use crate::state::LimiterState;

/// Notes the units of the rules that a reload has removed, as long as reservations hold any.
pub(crate) fn handle_reload(state: &LimiterState, previous: &Plan) {
    let plan = state.pin();
    if plan.removed().next().is_none() {
        return;
    }
    let mut ledger = state.ledger.lock();
    let removed = plan.removed().filter_map(|rule_number| previous.rule(rule_number));
    let units = removed.map(|rule| (rule.id, (!rule.has_slots()).then_some(rule.unit_id)));
    ledger.retired_units.extend(units);
    let held: SortedSet<_> = ledger.holds().map(|hold| hold.rule).collect();
    ledger.retired_units.retain(|rule, _| held.contains(rule));
}

impl Bookkeeper<'_> {
    /// Applies the commit or release of `record` to its retired buckets.
    pub(super) fn close_retired(self, ledger: &LedgerTable, record: &ReservationRecord) {
        let holds = record.booking.holds.iter().filter(|hold| hold.overflow_weight == 0);
        for hold in holds.filter(|hold| self.plan.counting_rule(hold.rule).is_none()) {
            let cost = match (&record.closing, ledger.retired_units.get(&hold.rule)) {
                (Some(Closing::Commit(costs)), Some(Some(unit_id))) => {
                    let named = costs.iter().find(|(unit, _)| unit == unit_id);
                    named.map_or(hold.granted, |(_, cost)| *cost)
                }
                // This process has never had the rule, so it cannot tell which cost is meant.
                (Some(Closing::Commit(_)), None) => hold.granted,
                _ => 0,
            };
            let charged = if hold.is_charged { hold.granted } else { 0 };
            let units = saturated(i128::from(cost) - i128::from(charged));
            let units = if record.reset.contains(&hold.hash) { units.max(0) } else { units };
            self.plan.lock(self.now_ns, hold.hash).add_retired(hold.hash, units, hold.when);
        }
    }
}
