//! When a peer is *late*, and how often it has been.

use crate::config::{MS, SECOND};

/// The time for the timers of one retransmission, or for a healthy host to react. With it, a check
/// that skips a late peer on a LAN still ends within the 8 ms that every caller waits.
pub(super) const REACTION_NS: u64 = 3 * MS;
/// The tally covers between one and two of these periods.
const PERIOD_NS: u64 = 30 * SECOND;
/// A younger link, or fewer batches, say too little about a host.
const LINK_NS_MIN: u64 = 10 * SECOND;
const BATCHES_MIN: u64 = 20;

/// Returns how long after it is due an acknowledgement may arrive from a peer at this distance.
///
/// That allows for one lost packet, which QUIC repairs in about two round trips. A peer that has
/// only missed a packet still serves, so skipping it would let it spend its share again.
pub(super) fn patience_ns(least_rtt_ns: u64) -> u64 {
    3 * least_rtt_ns + least_rtt_ns / 8 + REACTION_NS
}

/// Counts the recent batches that one peer has acknowledged, for operators.
#[derive(Debug)]
pub(super) struct LateTally {
    linked_ns: u64,
    /// The even and the odd period.
    periods: [PeriodTally; 2],
}

#[derive(Clone, Copy, Debug, Default)]
struct PeriodTally {
    number: u64,
    batches: u64,
    late: u64,
}

impl LateTally {
    pub(super) fn new(linked_ns: u64) -> Self {
        Self { linked_ns, periods: Default::default() }
    }

    pub(super) fn add(&mut self, now_ns: u64, is_late: bool) {
        let number = now_ns / PERIOD_NS;
        let period = &mut self.periods[usize::from(number % 2 == 1)];
        if period.number != number {
            *period = PeriodTally { number, batches: 0, late: 0 };
        }
        period.batches += 1;
        period.late += u64::from(is_late);
    }

    /// Returns the percentage that was late, if there were enough batches to tell.
    pub(super) fn percent(&self, now_ns: u64) -> Option<u64> {
        let recent = || self.periods.iter().filter(|it| it.number + 1 >= now_ns / PERIOD_NS);
        let batches: u64 = recent().map(|it| it.batches).sum();
        let late: u64 = recent().map(|it| it.late).sum();
        let is_enough = batches >= BATCHES_MIN && now_ns >= self.linked_ns + LINK_NS_MIN;
        is_enough.then(|| 100 * late / batches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tally_needs_enough_evidence_and_forgets_within_a_minute() {
        let mut tally = LateTally::new(0);
        (1..BATCHES_MIN).for_each(|_| tally.add(SECOND, true));
        assert_eq!(tally.percent(LINK_NS_MIN), None);
        tally.add(SECOND, true);
        assert_eq!([SECOND, LINK_NS_MIN].map(|ns| tally.percent(ns)), [None, Some(100)]);
        (0..3 * BATCHES_MIN).for_each(|_| tally.add(PERIOD_NS, false));
        assert_eq!([1, 2, 3].map(|it| tally.percent(it * PERIOD_NS)), [Some(25), Some(0), None]);
    }
}
