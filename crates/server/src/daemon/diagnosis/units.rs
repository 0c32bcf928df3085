//! Finds the costs in a unit that no limit has, and the limits in whose unit no cost comes.

use compact::SortedMap;
use config::display::escaped;
use limiter::internals::DEFAULT_UNIT;
use serving::node::findings::FindingKind;

use super::alarm::{PATIENCE_NS, Run};
use super::{CHECKS_MIN, Found, NAMES_MAX, Observation};

#[derive(Default)]
pub(super) struct Units {
    /// The sampled costs in at most [`NAMES_MAX`] units.
    costs: SortedMap<String, Run>,
    /// When the log warns of each rule that has never been charged, by its id. `None` means that it has.
    due_ns: SortedMap<u64, Option<u64>>,
}

impl Units {
    pub(super) fn poll(&mut self, seen: &Observation<'_>, found: &mut Found) {
        let is_known = |unit: &str| seen.plan.limits().iter().any(|limit| limit.unit() == unit);
        self.costs.retain(|unit, run| run.is_going_on(seen.now_ns) && !is_known(unit));
        for unit in seen.sample.units.iter().map(|unit| String::from_utf8_lossy(unit)) {
            let has_room = self.costs.len() < NAMES_MAX || self.costs.contains_key(&*unit);
            if has_room && !is_known(&unit) {
                self.costs.entry(unit.into_owned()).or_default().add(seen.now_ns, 1);
            }
        }
        let frequent = self.costs.iter().filter(|(_, run)| run.len >= CHECKS_MIN);
        let units = Vec::from_iter(frequent.map(|(unit, _)| unit));
        let remedy = "send each cost with the `unit` of its limit; a cost without a unit is in \
                      `requests`";
        found.add(FindingKind::MissingAttribute, &units, remedy, |units| {
            format!("costs in {units} count nowhere, because no limit has that unit")
        });
        self.poll_uncharged(seen, found);
    }

    /// A unit may belong to a rare event, so only the log speaks of such a limit.
    fn poll_uncharged(&mut self, seen: &Observation<'_>, found: &mut Found) {
        let mut known = std::mem::take(&mut self.due_ns);
        for (rule, counts) in seen.plan.rules().iter().zip(seen.rules) {
            let has_costs = counts.units > 0 || counts.debits > 0;
            let takes_costs = rule.quota().algorithm().is_some() && rule.counted_event().is_none();
            if counts.allowed < CHECKS_MIN || has_costs || !takes_costs || rule.is_carried() {
                continue;
            }
            let unit = seen.plan.limits()[rule.at().limit].unit();
            // A caller may check first, and debit the units when its call has ended.
            let mut due_ns = known.remove(&rule.id()).unwrap_or(Some(seen.now_ns + PATIENCE_NS));
            if due_ns.take_if(|ns| *ns <= seen.now_ns).is_some() && unit != DEFAULT_UNIT {
                found.warnings.push(format!(
                    "the limit `{}` has counted nothing on this node: no check had a cost in `{}`; \
                     send that cost, or give the middleware the option `outcome`",
                    escaped(rule.label()),
                    escaped(unit)
                ));
            }
            self.due_ns.insert(rule.id(), due_ns);
        }
    }
}
