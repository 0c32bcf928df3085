//! The checks of the whole fleet in the last minutes, for the chart.
//!
//! Each member reports only its own steps, and loses them with its process. The asked node therefore
//! remembers them, so that the past does not shrink when a member dies, restarts or is silent. Where
//! it lacks some, as after its own restart, it says so.

use compact::SortedMap;
use parking_lot::Mutex;

use super::traffic::{FleetStep, TRAFFIC_STEP_S, TRAFFIC_STEPS_MAX, TrafficStep};

/// A step counts once it has ended this long ago, because its replies may be that old.
const STEP_SETTLED_S: u64 = 2;

/// What each member has reported for each step of the last quarter of an hour.
#[derive(Debug, Default)]
pub struct FleetTraffic(Mutex<SortedMap<u64, SortedMap<String, TrafficStep>>>);

impl FleetTraffic {
    /// Adds the steps that the members report at `unix_s`. Returns the sums that have settled, oldest
    /// first. `seen_ago_ms` has the other members, each with the time since it last was one.
    pub fn add_up<'s>(
        &self,
        reports: impl Iterator<Item = (&'s str, &'s [TrafficStep])>,
        seen_ago_ms: &SortedMap<String, u64>,
        unix_s: u64,
    ) -> Vec<FleetStep> {
        let last_s = unix_s.saturating_sub(TRAFFIC_STEP_S + STEP_SETTLED_S);
        let first_s = last_s.saturating_sub(TRAFFIC_STEP_S * (TRAFFIC_STEPS_MAX as u64 - 1));
        let seen =
            seen_ago_ms.iter().map(|(name, ms)| (&name[..], unix_s.saturating_sub(ms / 1_000)));
        let mut seen_s: SortedMap<_, _> = seen.collect();
        let mut known = self.0.lock();
        for (name, steps) in reports {
            seen_s.insert(name, unix_s);
            for step in steps {
                // Two processes of a member can each have a part of one step.
                let kept = known.entry(step.at_s).or_default().entry(name.to_owned()).or_default();
                kept.admitted = kept.admitted.max(step.admitted);
                kept.denied = kept.denied.max(step.denied);
            }
        }
        // A step that has not settled stays too, because its member may not report again.
        known.retain(|at_s, _| (first_s..=unix_s).contains(at_s));
        let add_up = |(&at_s, parts): (&u64, &SortedMap<String, TrafficStep>)| {
            let total = |count: fn(&TrafficStep) -> u64| {
                parts.values().map(count).fold(0, u64::saturating_add)
            };
            let lacking =
                seen_s.iter().filter(|(name, s)| **s >= at_s && !parts.contains_key(**name));
            let sum = TrafficStep {
                at_s,
                admitted: total(|it| it.admitted),
                denied: total(|it| it.denied),
            };
            FleetStep { sum, lacking: lacking.count() as u64 }
        };
        known.range(..=last_s).map(add_up).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn step(at_s: u64, admitted: u64) -> TrafficStep {
        TrafficStep { at_s, admitted, denied: 2 * admitted }
    }

    fn sum(at_s: u64, admitted: u64, lacking: u64) -> FleetStep {
        FleetStep { sum: step(at_s, admitted), lacking }
    }

    /// The second member `b` was one until `ago_s` ago.
    fn add_up(
        traffic: &FleetTraffic,
        steps: &[&[TrafficStep]],
        ago_s: u64,
        unix_s: u64,
    ) -> Vec<FleetStep> {
        let reports = ["a", "b"].into_iter().zip(steps.iter().copied());
        traffic.add_up(reports, &[("b".to_owned(), ago_s * 1_000)].into(), unix_s)
    }

    #[test]
    fn the_steps_of_members_add_up_once_they_have_settled_and_a_restart_leaves_a_mark() {
        let restarted = [step(1_005, 2), step(1_010, 8)];
        let other = [step(5, 9), step(1_000, 4), step(1_005, 1)];
        let sums = add_up(&FleetTraffic::default(), &[&restarted, &other], 0, 1_016);
        assert_eq!(sums, [sum(1_000, 4, 1), sum(1_005, 3, 0)]);
    }

    /// The chart once showed a fleet whose traffic had always been that of the survivors.
    #[test]
    fn the_steps_of_a_dead_member_stay_until_they_are_too_old() {
        let traffic = FleetTraffic::default();
        let survivor = [step(1_000, 1), step(1_005, 1), step(1_010, 1), step(1_015, 1)];
        let dead = [step(1_000, 4), step(1_005, 8), step(9_000, 1)];
        add_up(&traffic, &[&survivor[..2], &dead], 0, 1_011);
        let sums = add_up(&traffic, &[&survivor], 13, 1_025);
        assert_eq!(sums, [sum(1_000, 5, 0), sum(1_005, 9, 0), sum(1_010, 1, 1), sum(1_015, 1, 0)]);
        assert_eq!(add_up(&traffic, &[], 903, 1_915), [sum(1_015, 1, 0)]);
        assert_eq!(traffic.0.lock().len(), 1);
    }
}
