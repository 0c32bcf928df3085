//! Finds out from the beacons whether this voter's log keeps up with the leader's.
//!
//! A busy leader is always some entries ahead, so the measure is time: how long ago the leader had
//! no more than this voter has now.

use wire::exact::LogPosition;

#[derive(Debug, Default)]
pub(crate) struct LogProgress {
    /// The end of a leader's log that this voter has yet to reach, and when it was announced.
    goal: Option<(LogPosition, u64)>,
    /// When the last goal that it has reached was announced.
    reached_ns: Option<u64>,
}

impl LogProgress {
    pub(crate) fn handle_leader_log(&mut self, now_ns: u64, last: Option<LogPosition>) {
        // A later leader may lack the entry of the goal.
        if self.goal.is_none_or(|(goal, _)| last < Some(goal)) {
            self.goal = last.map(|last| (last, now_ns));
        }
    }

    pub(crate) fn handle_own_log(&mut self, last: Option<LogPosition>) {
        if let Some((_, at_ns)) = self.goal.take_if(|(goal, _)| last >= Some(*goal)) {
            self.reached_ns = Some(at_ns);
        }
    }

    /// `None` means that this process has never caught up.
    pub(crate) fn lag_ns(&self, now_ns: u64) -> Option<u64> {
        self.reached_ns.map(|at_ns| now_ns.saturating_sub(at_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_leaders_entries_that_have_arrived() {
        let (mut progress, at) =
            (LogProgress::default(), |index| Some(LogPosition { term: 1, leader: 1, index }));
        progress.handle_leader_log(10, at(1_000));
        progress.handle_own_log(at(999));
        assert_eq!(progress.lag_ns(15), None);
        progress.handle_leader_log(20, at(2_000));
        progress.handle_own_log(at(1_000));
        assert_eq!(progress.lag_ns(25), Some(15));
    }
}
