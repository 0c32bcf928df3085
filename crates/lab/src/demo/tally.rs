//! The clients' statistics: calls per 100 ms bin, the worst window, and the decisions of an exact
//! central limiter for the same calls.
//!
//! The clients count decisions as they arrive. No figure relies on the nodes' own counters.

use std::collections::VecDeque;

use limiter::{Limiter, PlanError, Reason, Request, StoreConfig};

use super::{DemoLimit, ENDPOINT, KEY, MEMBERS_MAX, plan};
use crate::worst_window::{RateBound, WindowSearch};

/// Length of a bin in nanoseconds.
pub(super) const BIN_NS: u64 = 100_000_000;
/// Bins in a second.
pub(super) const BINS_PER_S: u64 = NS_PER_S / BIN_NS;
/// Bins that are kept: half a minute, more than the widest terminal shows.
pub(super) const BINS_MAX: usize = 300;
const NS_PER_S: u64 = 1_000_000_000;
const NS_PER_MS: u64 = 1_000_000;
/// Ample for the central limiter's single bucket.
const CENTRAL_BYTES: u64 = 1 << 20;

/// The counts of one bin, by node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BinCounts {
    pub(super) calls: [u64; MEMBERS_MAX],
    pub(super) admitted: [u64; MEMBERS_MAX],
}

/// The counts since the traffic started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct CallTotals {
    pub(super) calls: u64,
    pub(super) admitted: u64,
    /// Calls that were denied because the limit had too few units left.
    pub(super) denied_limit: u64,
    /// Calls that were denied because the node had used up its share.
    pub(super) denied_share: u64,
    /// Calls that waited for the peers' acknowledgement.
    pub(super) deferred: u64,
}

/// The counts of one burst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Burst {
    /// The size of the burst, or `u64::MAX` until it is known.
    pub(super) calls: u64,
    pub(super) answered: u64,
    pub(super) admitted: u64,
    /// Calls that the central limiter admitted.
    pub(super) central: u64,
}

/// The origin of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallOrigin {
    /// The regular traffic.
    Steady,
    /// A burst.
    Burst,
}

/// The statistics. The dashboard draws a copy while counting continues.
#[derive(Clone, Debug)]
pub(super) struct DemoFigures {
    limit: DemoLimit,
    began_ns: u64,
    bins: VecDeque<BinCounts>,
    /// Number of the first bin that is kept.
    first: u64,
    totals: CallTotals,
    bound: RateBound,
    windows: WindowSearch,
    central_admitted: u64,
    burst: Burst,
}

/// Records calls, and repeats each one on a central limiter.
#[derive(Debug)]
pub(super) struct CallTally {
    figures: DemoFigures,
    central: Limiter,
}

impl CallTally {
    /// Creates a tally for traffic that starts at `began_ns`.
    ///
    /// # Errors
    /// Fails if `limit` is invalid.
    pub(super) fn new(limit: DemoLimit, began_ns: u64) -> Result<Self, PlanError> {
        let store = StoreConfig::new(CENTRAL_BYTES, [0; 16]);
        let figures = DemoFigures {
            limit,
            began_ns,
            bins: VecDeque::with_capacity(BINS_MAX),
            first: 0,
            totals: CallTotals::default(),
            bound: RateBound::per_second(limit.per_s, limit.burst),
            windows: WindowSearch::default(),
            central_admitted: 0,
            burst: Burst::default(),
        };
        let central = Limiter::new(plan(limit, 1)?, store);
        Ok(Self { figures, central })
    }

    /// Returns the statistics so far.
    pub(super) fn figures(&self) -> &DemoFigures {
        &self.figures
    }

    /// Moves the start of the traffic to `now_ns`.
    pub(super) fn begin(&mut self, now_ns: u64) {
        self.figures.began_ns = now_ns;
    }

    /// Records a call to `node`.
    pub(super) fn record_call(&mut self, now_ns: u64, node: usize, kind: CallOrigin) {
        self.figures.totals.calls += 1;
        self.figures.bin(now_ns).calls[node] += 1;
        let decision = self.central.decide(now_ns, &Request::check(ENDPOINT, KEY));
        if decision.expect("the demo's request is valid").verdict.allowed {
            self.figures.central_admitted += 1;
            self.figures.burst.central += u64::from(kind == CallOrigin::Burst);
        }
    }

    /// Records a decision of `node`.
    pub(super) fn record_decision(
        &mut self,
        now_ns: u64,
        node: usize,
        kind: CallOrigin,
        reason: Reason,
        deferred: bool,
    ) {
        let is_admitted = reason == Reason::Ok;
        self.figures.totals.deferred += u64::from(deferred);
        match reason {
            Reason::Ok => {
                self.figures.totals.admitted += 1;
                self.figures.bin(now_ns).admitted[node] += 1;
                self.figures.windows.record(
                    &self.figures.bound,
                    now_ns.cast_signed(),
                    1,
                    true,
                    node,
                );
            }
            Reason::Share => self.figures.totals.denied_share += 1,
            _ => self.figures.totals.denied_limit += 1,
        }
        if kind == CallOrigin::Burst {
            self.figures.burst.answered += 1;
            self.figures.burst.admitted += u64::from(is_admitted);
        }
    }

    /// Starts counting a burst. Outstanding calls of an earlier burst count towards this one.
    pub(super) fn begin_burst(&mut self) {
        self.figures.burst = Burst { calls: u64::MAX, ..Burst::default() };
    }

    /// Sets the size of the current burst.
    pub(super) fn set_burst_size(&mut self, calls: u64) {
        self.figures.burst.calls = calls;
    }
}

impl DemoFigures {
    /// The last burst.
    pub(super) fn burst(&self) -> Burst {
        self.burst
    }

    /// Returns the limit's parameters.
    pub(super) fn limit(&self) -> DemoLimit {
        self.limit
    }

    /// Milliseconds since the calls began.
    pub(super) fn elapsed_ms(&self, now_ns: u64) -> u64 {
        now_ns.saturating_sub(self.began_ns) / NS_PER_MS
    }

    /// Returns the counts since the traffic started.
    pub(super) fn totals(&self) -> CallTotals {
        self.totals
    }

    /// Returns how many of the calls the central limiter admitted.
    pub(super) fn central_admitted(&self) -> u64 {
        self.central_admitted
    }

    /// `burst + rate * t` for the time since the calls began, in whole units.
    pub(super) fn allowance(&self, now_ns: u64) -> u64 {
        let elapsed_ns = u128::from(now_ns.saturating_sub(self.began_ns));
        let refilled = elapsed_ns * u128::from(self.limit.per_s) / u128::from(NS_PER_S);
        self.limit.burst.saturating_add(u64::try_from(refilled).unwrap_or(u64::MAX))
    }

    /// Returns the overshoot of the worst window in thousandths of a unit, rounded up, or 0.
    pub(super) fn worst_overshoot_milli(&self) -> u64 {
        let ticks = self.windows.worst().map_or(0, |window| self.bound.overshoot(window).max(0));
        u64::try_from(self.bound.milliunits(ticks, true)).expect("a demo admits few units")
    }

    /// Returns the last `count` bins completed at `now_ns`, oldest first.
    pub(super) fn latest(
        &self,
        now_ns: u64,
        count: usize,
    ) -> impl Iterator<Item = (u64, BinCounts)> {
        let current = self.number(now_ns);
        let from = current.saturating_sub(count as u64);
        (from..current).map(|number| (number, self.bin_at(number)))
    }

    /// Returns bin `number`. Dropped and future bins are empty.
    pub(super) fn bin_at(&self, number: u64) -> BinCounts {
        let position =
            number.checked_sub(self.first).and_then(|position| usize::try_from(position).ok());
        position.and_then(|position| self.bins.get(position)).copied().unwrap_or_default()
    }

    /// Number of the bin that `now_ns` lies in.
    pub(super) fn number(&self, now_ns: u64) -> u64 {
        now_ns.saturating_sub(self.began_ns) / BIN_NS
    }

    /// Sums the completed bins of the last second.
    pub(super) fn last_second(&self, now_ns: u64) -> BinCounts {
        let bins = usize::try_from(BINS_PER_S).expect("a small constant");
        let mut sum = BinCounts::default();
        for (_, bin) in self.latest(now_ns, bins) {
            for node in 0..MEMBERS_MAX {
                sum.calls[node] += bin.calls[node];
                sum.admitted[node] += bin.admitted[node];
            }
        }
        sum
    }

    /// Returns the bin of `now_ns`, creating it if needed. If it was already dropped, returns the
    /// oldest bin.
    fn bin(&mut self, now_ns: u64) -> &mut BinCounts {
        let number = self.number(now_ns).max(self.first);
        let mut position = usize::try_from(number - self.first).unwrap_or(usize::MAX);
        if position >= 2 * BINS_MAX {
            // Every stored bin would be dropped anyway.
            self.bins.clear();
            self.first = number;
            position = 0;
        }
        while self.bins.len() <= position {
            self.bins.push_back(BinCounts::default());
        }
        while self.bins.len() > BINS_MAX {
            self.bins.pop_front();
            self.first += 1;
            position -= 1;
        }
        &mut self.bins[position]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: DemoLimit = DemoLimit { per_s: 10, burst: 5 };
    const BEGAN_NS: u64 = 7_000_000_000;

    fn tally() -> CallTally {
        CallTally::new(LIMIT, BEGAN_NS).expect("a limit")
    }

    fn at(ms: u64) -> u64 {
        BEGAN_NS + ms * NS_PER_MS
    }

    fn admit(tally: &mut CallTally, ms: u64, node: usize) {
        tally.record_call(at(ms), node, CallOrigin::Steady);
        tally.record_decision(at(ms), node, CallOrigin::Steady, Reason::Ok, false);
    }

    /// Finds the worst window of `times` by brute force.
    fn worst_milli_of(times: &[u64], per_s: u64, burst: u64) -> u64 {
        let mut worst = 0;
        for (first, from) in times.iter().enumerate() {
            for (last, to) in times.iter().enumerate().skip(first) {
                let count = u64::try_from(last - first + 1).expect("few") * NS_PER_S;
                let allowed = burst * NS_PER_S + (to - from) * per_s;
                worst = worst.max(count.saturating_sub(allowed).div_ceil(NS_PER_S / 1_000));
            }
        }
        worst
    }

    #[test]
    fn the_worst_window_is_the_worst_of_all_windows() {
        let mut rng = rng::Rng::new(1);
        for round in 0..50 {
            let mut times = Vec::new();
            let mut now_ns = BEGAN_NS;
            for _ in 0..60 {
                now_ns += rng.below(150_000_000);
                times.push(now_ns);
            }
            let mut tally = tally();
            times.iter().for_each(|time| {
                tally.record_decision(*time, 0, CallOrigin::Steady, Reason::Ok, false);
            });
            let worst = worst_milli_of(&times, LIMIT.per_s, LIMIT.burst);
            assert_eq!(tally.figures.worst_overshoot_milli(), worst, "round {round}");
        }
    }

    #[test]
    fn overshoot_starts_above_the_burst() {
        let mut tally = tally();
        for _ in 0..5 {
            admit(&mut tally, 0, 0);
        }
        assert_eq!(tally.figures.worst_overshoot_milli(), 0);
        admit(&mut tally, 0, 1);
        assert_eq!(tally.figures.worst_overshoot_milli(), 1_000);
        // The worst window is remembered after the bucket has refilled.
        admit(&mut tally, 60_000, 1);
        assert_eq!(tally.figures.worst_overshoot_milli(), 1_000);
    }

    #[test]
    fn the_central_limiter_gets_the_same_calls() {
        let mut tally = tally();
        for node in [0, 1, 2, 0, 1, 2, 0] {
            tally.record_call(at(0), node, CallOrigin::Steady);
            tally.record_decision(at(0), node, CallOrigin::Steady, Reason::Share, true);
        }
        tally.record_call(at(100), 0, CallOrigin::Steady);
        assert_eq!(tally.figures.central_admitted(), 6, "the bucket, and one unit that came back");
        let totals = tally.figures.totals();
        assert_eq!((totals.calls, totals.admitted), (8, 0));
        assert_eq!((totals.denied_share, totals.denied_limit, totals.deferred), (7, 0, 7));
    }

    #[test]
    fn the_allowance_grows_with_the_time() {
        let tally = tally();
        assert_eq!([0, 99, 100, 2_000].map(|ms| tally.figures.allowance(at(ms))), [5, 5, 6, 25]);
        assert_eq!(tally.figures.allowance(0), 5, "the calls have not begun");
    }

    #[test]
    fn the_last_second_sums_ten_completed_bins_by_node() {
        let mut tally = tally();
        admit(&mut tally, 0, 0);
        admit(&mut tally, 99, 1);
        admit(&mut tally, 950, 1);
        tally.record_call(at(1_000), 2, CallOrigin::Steady);
        assert_eq!(tally.figures.bin_at(0).admitted, [1, 1, 0, 0, 0]);
        assert_eq!(tally.figures.last_second(at(1_000)).admitted, [1, 2, 0, 0, 0]);
        assert_eq!(tally.figures.last_second(at(1_000)).calls[2], 0, "its slot is not over");
        assert_eq!(tally.figures.last_second(at(1_100)).admitted, [0, 1, 0, 0, 0]);
        assert_eq!(tally.figures.last_second(at(1_100)).calls[2], 1);
        assert_eq!(
            tally.figures.latest(at(250), 9).map(|(number, _)| number).collect::<Vec<_>>(),
            [0, 1]
        );
    }

    #[test]
    fn old_bins_are_dropped_one_by_one_or_all_at_once() {
        let mut tally = tally();
        let max = u64::try_from(BINS_MAX).expect("few");
        admit(&mut tally, 0, 0);
        admit(&mut tally, max * 100, 0);
        assert_eq!((tally.figures.bins.len(), tally.figures.first), (BINS_MAX, 1));
        assert_eq!(tally.figures.bin_at(max).admitted[0], 1);
        admit(&mut tally, max * 500, 1);
        assert_eq!((tally.figures.bins.len(), tally.figures.first), (1, max * 5));
        admit(&mut tally, 0, 2);
        assert_eq!(tally.figures.bin_at(max * 5).admitted, [0, 1, 1, 0, 0], "recorded late");
        assert_eq!(tally.figures.bin_at(3), BinCounts::default());
    }

    #[test]
    fn a_burst_is_counted_by_itself() {
        let mut tally = tally();
        tally.begin_burst();
        for reason in [Reason::Ok, Reason::Limit, Reason::Ok] {
            tally.record_call(at(0), 0, CallOrigin::Burst);
            admit(&mut tally, 0, 1);
            tally.record_decision(at(1), 0, CallOrigin::Burst, reason, false);
        }
        tally.set_burst_size(3);
        assert_eq!(tally.figures.burst(), Burst { calls: 3, answered: 3, admitted: 2, central: 3 });
        tally.begin_burst();
        assert_eq!(tally.figures.burst().answered, 0);
    }
}
