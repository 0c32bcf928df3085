//! Tells an application with a wrong credential from a person who has mistyped one.

use std::collections::VecDeque;

use parking_lot::Mutex;

/// This many refusals within [`SPAN_NS`] need an operator's attention.
const REFUSALS_MIN: usize = 20;
const SPAN_NS: u64 = 60_000_000_000;

/// The times of the latest refusals, oldest first.
#[derive(Debug, Default)]
pub(in crate::node) struct RecentRefusals(Mutex<VecDeque<u64>>);

impl RecentRefusals {
    pub(super) fn record(&self, now_ns: u64) {
        let mut times = self.0.lock();
        if times.len() == REFUSALS_MIN {
            times.pop_front();
        }
        times.push_back(now_ns);
    }

    pub(super) fn are_frequent(&self, now_ns: u64) -> bool {
        let times = self.0.lock();
        times.len() == REFUSALS_MIN && now_ns.saturating_sub(times[0]) < SPAN_NS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_recent_refusals_are_frequent() {
        let refusals = RecentRefusals::default();
        (0..19).for_each(|ns| refusals.record(ns));
        assert!(!refusals.are_frequent(19));
        (19..100).for_each(|ns| refusals.record(ns));
        assert!(refusals.are_frequent(SPAN_NS));
        assert!(!refusals.are_frequent(SPAN_NS + 80));
    }
}
