//! The checks of the whole fleet in the last minutes, for the chart.
//!
//! Each member reports only its own steps, and loses them with its process. The asked node therefore
//! remembers the sums, so that the past does not shrink when a member dies, restarts or is silent.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::traffic::{TRAFFIC_STEP_S, TRAFFIC_STEPS_MAX, TrafficStep};

/// A step counts once it has ended this long ago, because its replies may be that old.
const STEP_SETTLED_S: u64 = 2;

/// The highest sum that the reports have had for each step of the last quarter of an hour.
#[derive(Debug, Default)]
pub(crate) struct FleetTraffic(Mutex<BTreeMap<u64, TrafficStep>>);

impl FleetTraffic {
    /// Adds up the `steps` of all members that report at `unix_s`. Returns the sums that have
    /// settled, oldest first.
    pub(crate) fn add_up<'s>(
        &self,
        steps: impl Iterator<Item = &'s TrafficStep>,
        unix_s: u64,
    ) -> Vec<TrafficStep> {
        let last_s = unix_s.saturating_sub(TRAFFIC_STEP_S + STEP_SETTLED_S);
        let first_s = last_s.saturating_sub(TRAFFIC_STEP_S * (TRAFFIC_STEPS_MAX as u64 - 1));
        let mut sums = BTreeMap::new();
        for step in steps {
            let sum =
                sums.entry(step.at_s).or_insert(TrafficStep { admitted: 0, denied: 0, ..*step });
            sum.admitted = sum.admitted.saturating_add(step.admitted);
            sum.denied = sum.denied.saturating_add(step.denied);
        }
        let mut highest = self.0.lock();
        for sum in sums.into_values() {
            let known = highest.entry(sum.at_s).or_insert(sum);
            known.admitted = known.admitted.max(sum.admitted);
            known.denied = known.denied.max(sum.denied);
        }
        // A step that has not settled stays too, because its member may not report again.
        highest.retain(|at_s, _| (first_s..=unix_s).contains(at_s));
        highest.range(..=last_s).map(|(_, sum)| *sum).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(at_s: u64, admitted: u64) -> TrafficStep {
        TrafficStep { at_s, admitted, denied: 2 * admitted }
    }

    #[test]
    fn the_steps_of_members_add_up_once_they_have_settled() {
        let steps = [step(5, 9), step(1_000, 1), step(1_005, 2), step(1_000, 4), step(1_010, 8)];
        let sums = FleetTraffic::default().add_up(steps.iter(), 1_016);
        assert_eq!(sums, [step(1_000, 5), step(1_005, 2)]);
    }

    /// The chart once showed a fleet whose traffic had always been that of the survivors.
    #[test]
    fn the_steps_of_a_dead_member_stay_until_they_are_too_old() {
        let traffic = FleetTraffic::default();
        let survivor = [step(1_000, 1), step(1_005, 1), step(1_010, 1)];
        let dead = [step(1_000, 4), step(1_005, 8), step(9_000, 1)];
        traffic.add_up(survivor[..2].iter().chain(&dead), 1_011);
        let sums = traffic.add_up(survivor.iter(), 1_020);
        assert_eq!(sums, [step(1_000, 5), step(1_005, 9), step(1_010, 1)]);
        assert_eq!(traffic.add_up([].iter(), 1_910), [step(1_010, 1)]);
        assert_eq!(traffic.0.lock().len(), 1);
    }
}
