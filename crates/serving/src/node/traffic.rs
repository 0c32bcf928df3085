//! The admitted and denied checks of the last minutes, for the fleet's status and its chart.

use std::collections::VecDeque;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Node;
use super::labels::{CheckOutcome, ListenerKind};
use super::skips::{self, SkipCounts, SkipLog};

/// The length of a step. Steps begin at its multiples in Unix time, so that nodes can add them up.
pub const TRAFFIC_STEP_S: u64 = 5;
/// A quarter of an hour.
pub(crate) const TRAFFIC_STEPS_MAX: usize = 180;
const STEPS_PER_MINUTE: usize = 12;
/// From this many checks a minute on, a minute without any is no chance.
const BUSY_CHECKS_MIN: u64 = 60;
/// Traffic is steady after this many busy minutes in a row. Most load tests end sooner.
const STEADY_MINUTES: usize = 3;
/// Fewer checks a minute may be the trials of an operator who looks for the fault.
const RESUMED_CHECKS_MIN: u64 = 10;

/// The checks of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficStep {
    /// When the step began, in Unix seconds.
    pub at_s: u64,
    /// Checks admitted.
    pub admitted: u64,
    /// Checks denied.
    pub denied: u64,
}

/// The checks of all members in one step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FleetStep {
    /// The sums.
    #[serde(flatten)]
    pub sum: TrafficStep,
    /// The number of members whose checks they lack.
    pub lacking: u64,
}

/// The checks of one member in one minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficMinute {
    /// Checks admitted or denied.
    pub checks: u64,
    /// Checks denied.
    pub denied: u64,
}

impl TrafficMinute {
    /// Adds up the minute that ended `ago` minutes before the last of `steps`.
    pub fn of(steps: &[TrafficStep], ago: usize) -> Self {
        let steps = steps.rchunks(STEPS_PER_MINUTE).nth(ago).unwrap_or_default();
        steps.iter().fold(Self::default(), |sum, step| Self {
            checks: sum.checks.saturating_add(step.admitted).saturating_add(step.denied),
            denied: sum.denied.saturating_add(step.denied),
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct TrafficLog(Mutex<Steps>);

#[derive(Debug, Default)]
struct Steps {
    /// The oldest comes first.
    ended: VecDeque<TrafficStep>,
    /// The admitted and denied checks since the start, at the end of the last step.
    totals: [u64; 2],
    /// See [`Node::traffic_stopped_s`].
    stopped_s: Option<u64>,
    skips: SkipLog,
}

impl Steps {
    /// Only a sudden end counts, because traffic that fades is a quiet night.
    fn look_for_stop(&mut self) {
        let steps = &*self.ended.make_contiguous();
        let checks = |ago| TrafficMinute::of(steps, ago).checks;
        let was_steady = (1..=STEADY_MINUTES).all(|ago| checks(ago) >= BUSY_CHECKS_MIN);
        let idle_steps = steps.iter().rev().take_while(|it| it.admitted + it.denied == 0).count();
        if checks(0) >= RESUMED_CHECKS_MIN {
            self.stopped_s = None;
        } else if was_steady && idle_steps == STEPS_PER_MINUTE {
            self.stopped_s = Some(steps[steps.len() - idle_steps].at_s);
        }
    }
}

impl Node {
    /// Ends the step that began at `at_s`.
    pub fn end_traffic_step(&self, at_s: u64) {
        if let Some(member) = self.member() {
            self.note_members(&member.status());
        }
        let totals = [CheckOutcome::Allowed, CheckOutcome::Denied].map(|outcome| {
            ListenerKind::ALL.iter().map(|it| self.counters().checks(*it, outcome)).sum::<u64>()
        });
        let mut steps = self.traffic.0.lock();
        let before = std::mem::replace(&mut steps.totals, totals);
        if steps.ended.len() == TRAFFIC_STEPS_MAX {
            steps.ended.pop_front();
        }
        let [admitted, denied] = [totals[0] - before[0], totals[1] - before[1]];
        steps.ended.push_back(TrafficStep { at_s, admitted, denied });
        steps.look_for_stop();
        steps.skips.end_step(self.clock().now_ns(), skips::totals_of(&self.limiter().plan()));
    }

    /// When steady traffic suddenly ended, in Unix seconds, unless it has resumed.
    pub fn traffic_stopped_s(&self) -> Option<u64> {
        self.traffic.0.lock().stopped_s
    }

    /// The checks that the rules have skipped since the step that contains `since_ns` began.
    pub fn skips_since(&self, since_ns: u64) -> SkipCounts {
        // The lock comes first, so that no step ends with higher totals than these.
        let steps = self.traffic.0.lock();
        steps.skips.since(since_ns, &skips::totals_of(&self.limiter().plan()))
    }

    /// The recent steps, oldest first.
    pub fn traffic(&self) -> Vec<TrafficStep> {
        self.traffic.0.lock().ended.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// When the traffic has stopped, after `minutes` with so many checks each.
    fn stopped_s(minutes: &[u64]) -> Option<u64> {
        let node = Node::with_burst(1);
        for (minute, checks) in (0..).zip(minutes) {
            for step in 0..12 {
                for _ in 0..(checks + step) / 12 {
                    node.counters().count_check(ListenerKind::Udp, CheckOutcome::Allowed);
                }
                node.end_traffic_step(60 * minute + TRAFFIC_STEP_S * step);
            }
        }
        node.traffic_stopped_s()
    }

    #[test]
    fn a_sudden_stop_outlasts_the_steps_and_some_trials_until_the_traffic_resumes() {
        assert_eq!(stopped_s(&[60, 60, 60, 0]), Some(180));
        assert_eq!(stopped_s(&[&[900; 3][..], &[0; 30], &[9]].concat()), Some(180));
        assert_eq!(stopped_s(&[60, 60, 60, 0, 10]), None);
    }

    #[test]
    fn an_idle_node_a_quiet_night_and_a_load_test_are_no_stop() {
        assert_eq!(stopped_s(&[0; 5]), None);
        assert_eq!(stopped_s(&[900, 900, 900, 200, 40, 0, 0]), None);
        assert_eq!(stopped_s(&[0, 0, 900, 900, 0, 0]), None);
    }

    #[test]
    fn a_step_has_its_own_checks_and_the_oldest_step_leaves() {
        let node = Node::with_burst(1);
        for at_s in 0..200 {
            node.counters().count_check(ListenerKind::Udp, CheckOutcome::Allowed);
            node.counters().count_check(ListenerKind::Http, CheckOutcome::Denied);
            node.counters().count_check(ListenerKind::Redis, CheckOutcome::Denied);
            node.end_traffic_step(at_s);
        }
        let want = (20..200).map(|at_s| TrafficStep { at_s, admitted: 1, denied: 2 });
        assert_eq!(node.traffic(), want.collect::<Vec<_>>());
    }
}
