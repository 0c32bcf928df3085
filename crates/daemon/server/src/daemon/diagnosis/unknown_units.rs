//! Finds the costs that count nowhere, because no limit has their unit.

use compact::SortedMap;
use serving::node::findings::FindingKind;

use super::alarm::Run;
use super::{CHECKS_MIN, Found, NAMES_MAX, Observation};

#[derive(Default)]
pub(super) struct UnknownUnits {
    /// The sampled costs in at most [`NAMES_MAX`] units.
    costs: SortedMap<String, Run>,
}

impl UnknownUnits {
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
    }
}
