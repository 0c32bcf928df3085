//! The admitted and denied checks of the last minutes, for the chart of the live page.

use std::collections::VecDeque;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::Node;
use super::labels::{CheckOutcome, ListenerKind};

/// The length of a step. Steps begin at its multiples in Unix time, so that nodes can add them up.
pub const TRAFFIC_STEP_S: u64 = 5;
/// A quarter of an hour.
pub(crate) const TRAFFIC_STEPS_MAX: usize = 180;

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

#[derive(Debug, Default)]
pub(super) struct TrafficLog(Mutex<Steps>);

#[derive(Debug, Default)]
struct Steps {
    /// The oldest comes first.
    ended: VecDeque<TrafficStep>,
    /// The admitted and denied checks since the start, at the end of the last step.
    totals: [u64; 2],
}

impl Node {
    /// Ends the step that began at `at_s`.
    pub(crate) fn end_traffic_step(&self, at_s: u64) {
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
    }

    /// The recent steps, oldest first.
    pub(crate) fn traffic(&self) -> Vec<TrafficStep> {
        self.traffic.0.lock().ended.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
