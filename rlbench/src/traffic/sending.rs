//! Tells how well the generator kept to its schedule, and which checks got no decision.

use load_test::clock::NS_PER_MS;
use load_test::histogram::TimeHistogram;
use load_test::units::{ms, percent};
use serde::Serialize;

use super::playback::{FrameRecord, ScheduledFrame};

/// A frame counts as late if it is sent more than this after its due time.
const LATE_NS: u64 = 5 * NS_PER_MS;

/// How well the generator kept to the schedule. Counts are in checks.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct SendFigures {
    /// Scheduled.
    pub(crate) asked: u64,
    /// Sent within 5 ms of when they were due.
    pub(crate) in_time: u64,
    /// Never sent.
    pub(crate) unsent: u64,
    /// Sent, and not answered.
    pub(crate) unanswered: u64,
    /// Answered with an error.
    pub(crate) failed: u64,
    /// The median send delay.
    pub(crate) late_p50_ms: f64,
    pub(crate) late_p99_ms: f64,
    pub(crate) late_max_ms: f64,
}

impl SendFigures {
    /// Summarises `seen`, which has one record per frame.
    pub(crate) fn of(frames: &[ScheduledFrame], seen: &[FrameRecord]) -> Self {
        let mut late = TimeHistogram::new();
        let mut sending = Self::default();
        for (frame, seen) in frames.iter().zip(seen) {
            sending.asked += frame.checks;
            sending.failed += seen.answered.failed;
            match seen.sent_ns {
                None => sending.unsent += frame.checks,
                Some(sent_ns) => {
                    let late_ns = sent_ns.saturating_sub(frame.at_ns);
                    late.record(late_ns);
                    sending.in_time += if late_ns <= LATE_NS { frame.checks } else { 0 };
                    sending.unanswered += if seen.received_ns.is_none() { frame.checks } else { 0 };
                }
            }
        }
        let [late_p50_ms, late_p99_ms, late_max_ms] = [0.5, 0.99, 1.0].map(|q| ms(late.at(q)));
        Self { late_p50_ms, late_p99_ms, late_max_ms, ..sending }
    }

    /// Checks that were neither admitted nor denied.
    pub(crate) fn undecided(&self) -> u64 {
        self.unsent + self.unanswered + self.failed
    }

    /// A remark for the report, if more than 5 % of the checks were late.
    pub(crate) fn delay_remark(&self) -> Option<String> {
        (self.in_time * 100 < self.asked * 95).then(|| {
            format!(
                "the machine was too slow for this load: {:.0} % of the checks were sent within \
                 5 ms of their due time",
                percent(self.in_time, self.asked)
            )
        })
    }
}
