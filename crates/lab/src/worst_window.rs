//! Finds the window in which a bucket's usage most exceeds `burst + rate * t`.
//!
//! The worst window starts and ends with usage. The worst one that ends now either extends its
//! predecessor or, if the refill has caught up with that one, starts now. One pass in time order
//! therefore suffices.
//!
//! All arithmetic uses integer ticks. At a rate of `count` per `period`, a nanosecond refills
//! `count` ticks and a unit costs `period` ticks. The simulator has an independent implementation.

use limiter::Rate;

/// The bound `burst + rate * t` on the units that an exact bucket admits in a time `t`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateBound {
    per_ns: i128,
    per_unit: i128,
    burst: u64,
}

impl RateBound {
    /// Creates the bound of a bucket. The period of `rate` must not be 0.
    pub fn new(rate: Rate, burst: u64) -> Self {
        let divisor = greatest_common_divisor(rate.count, rate.period_ns);
        Self {
            per_ns: i128::from(rate.count / divisor),
            per_unit: i128::from(rate.period_ns / divisor),
            burst,
        }
    }

    /// Creates the bound of a bucket that refills `count` units per second.
    pub fn per_second(count: u64, burst: u64) -> Self {
        Self::new(Rate { count, period_ns: 1_000_000_000 }, burst)
    }

    /// Converts units to ticks.
    pub fn ticks(&self, units: u64) -> i128 {
        i128::from(units).saturating_mul(self.per_unit)
    }

    /// Returns the ticks that the bucket refills in `ns` nanoseconds.
    pub fn refill(&self, ns: u64) -> i128 {
        i128::from(ns).saturating_mul(self.per_ns)
    }

    /// Returns the ticks by which `window` exceeds the bound. A negative value is headroom.
    pub fn overshoot(&self, window: &UsageWindow) -> i128 {
        window.ticks.saturating_sub(self.ticks(self.burst))
    }

    /// Converts ticks to whole units, rounding down unless `round_up` is set.
    pub fn units(&self, ticks: i128, round_up: bool) -> i128 {
        let down = ticks.div_euclid(self.per_unit);
        down + i128::from(round_up && ticks.rem_euclid(self.per_unit) != 0)
    }

    /// Converts ticks to thousandths of a unit, rounding down unless `round_up` is set.
    pub fn milliunits(&self, ticks: i128, round_up: bool) -> i128 {
        self.units(ticks.saturating_mul(1_000), round_up)
    }
}

fn greatest_common_divisor(a: u64, b: u64) -> u64 {
    if b == 0 { a.max(1) } else { greatest_common_divisor(b, a % b) }
}

/// The usage of one bucket between two times, both included.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UsageWindow {
    /// The start, in nanoseconds.
    pub from_ns: i64,
    /// The end, in nanoseconds.
    pub until_ns: i64,
    /// The units used, minus refunds.
    pub units: i64,
    /// The part of `units` that debits took.
    pub debited: i64,
    /// The nodes that contributed, one bit per index. Indices from 63 on share the last bit.
    pub nodes: u64,
    /// The units in ticks, minus the refill during the window.
    ticks: i128,
}

impl UsageWindow {
    /// Returns the length in nanoseconds.
    pub fn length_ns(&self) -> u64 {
        self.until_ns.abs_diff(self.from_ns)
    }

    fn empty_at(at_ns: i64) -> Self {
        Self { from_ns: at_ns, until_ns: at_ns, ..Self::default() }
    }

    fn extend_to(&mut self, bound: &RateBound, at_ns: i64) {
        if at_ns > self.until_ns {
            self.ticks = self.ticks.saturating_sub(bound.refill(at_ns.abs_diff(self.until_ns)));
            self.until_ns = at_ns;
        }
    }

    fn add(&mut self, bound: &RateBound, units: i64) {
        self.units = self.units.saturating_add(units);
        self.ticks = self.ticks.saturating_add(i128::from(units).saturating_mul(bound.per_unit));
    }
}

/// Admitted units as a client sees them: the node decided between the request and the response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecisionInterval {
    /// The earliest possible time of the decision, in nanoseconds.
    pub from_ns: u64,
    /// The latest possible time, from `from_ns` to `i64::MAX`.
    pub to_ns: u64,
    /// The units.
    pub units: u64,
}

/// The search for the worst window of one bucket.
///
/// The caller passes the same bound to every call, so that many buckets can share one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WindowSearch {
    /// The worst window that ends with the latest usage.
    open: UsageWindow,
    worst: Option<UsageWindow>,
}

impl WindowSearch {
    /// Records usage by the node with index `node`. Negative `units` are a refund.
    ///
    /// Usage that arrives out of order counts at the latest time seen. Only a check can end the
    /// worst window, because a node applies debits whatever the level is.
    pub fn record(
        &mut self,
        bound: &RateBound,
        at_ns: i64,
        units: i64,
        is_check: bool,
        node: usize,
    ) {
        let open = &mut self.open;
        if open.nodes == 0 {
            // This is the first usage, and its time may be negative.
            open.until_ns = at_ns;
        }
        open.extend_to(bound, at_ns);
        if open.ticks <= 0 {
            *open = UsageWindow::empty_at(open.until_ns);
        }
        open.add(bound, units);
        open.nodes |= 1 << node.min(63);
        if is_check {
            self.keep_if_worst();
        } else if units > 0 {
            open.debited = open.debited.saturating_add(units);
        }
    }

    /// Ends the open window, so that no window spans this point.
    pub fn restart(&mut self) {
        self.open = UsageWindow::default();
    }

    /// Returns the worst window so far, or `None` before the first check.
    pub fn worst(&self) -> Option<&UsageWindow> {
        self.worst.as_ref()
    }

    /// Finds the worst window when only an interval is known for each decision.
    ///
    /// A unit counts only in windows that contain its whole interval. After sorting, the time
    /// taken is at most proportional to the units times the units that start within one interval.
    /// Returns `None` if there are no units.
    pub fn of_intervals(bound: &RateBound, units: &[DecisionInterval]) -> Option<UsageWindow> {
        let mut by_end = units.to_vec();
        by_end.sort_unstable_by_key(|unit| unit.to_ns);
        let mut starts: Vec<_> = units.iter().map(|unit| unit.from_ns.cast_signed()).collect();
        starts.sort_unstable();
        let mut starts = starts.into_iter().peekable();
        let mut search = Self { open: UsageWindow::empty_at(starts.next()?), worst: None };
        let mut earlier = Vec::new();
        for unit in by_end {
            let (from_ns, to_ns) = (unit.from_ns.cast_signed(), unit.to_ns.cast_signed());
            let open = &mut search.open;
            while let Some(start_ns) = starts.next_if(|start_ns| *start_ns <= to_ns) {
                open.extend_to(bound, start_ns);
                if open.ticks < 0 {
                    earlier.push(EarlierStart { from_ns: open.from_ns, lag: -open.ticks });
                    *open = UsageWindow::empty_at(start_ns);
                }
            }
            open.extend_to(bound, to_ns);
            if from_ns >= open.from_ns {
                open.add(bound, unit.units.try_into().unwrap_or(i64::MAX));
            } else {
                search.add_to_earlier(bound, &mut earlier, unit);
            }
            search.keep_if_worst();
        }
        search.worst
    }

    /// Counts units whose interval starts before the open window.
    fn add_to_earlier(
        &mut self,
        bound: &RateBound,
        earlier: &mut Vec<EarlierStart>,
        unit: DecisionInterval,
    ) {
        let from_ns = unit.from_ns.cast_signed();
        // All starts up to `from_ns` gain the unit, so only the last of them changes its lag.
        // There is one, because the earliest start is never dropped.
        let last = earlier.partition_point(|start| start.from_ns <= from_ns) - 1;
        earlier[last].lag -= bound.ticks(unit.units);
        // A start that is overtaken never leads again: all earlier ones gain each unit it gains.
        while earlier[last].lag <= 0 && last + 1 < earlier.len() {
            earlier[last].lag += earlier.remove(last + 1).lag;
        }
        if let Some(start) = earlier.pop_if(|start| start.lag <= 0) {
            let open = &mut self.open;
            open.from_ns = start.from_ns;
            open.ticks -= start.lag;
            let units = bound.units(open.ticks + bound.refill(open.length_ns()), false);
            open.units = i64::try_from(units).unwrap_or(i64::MAX);
        }
    }

    fn keep_if_worst(&mut self) {
        if self.worst.is_none_or(|worst| self.open.ticks > worst.ticks) {
            self.worst = Some(self.open);
        }
    }
}

/// The start of a replaced window. Unfinished intervals may still make it the worst again.
struct EarlierStart {
    from_ns: i64,
    /// The ticks by which it trails the next start, or the open window if it is the last.
    lag: i128,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rng::Rng;

    use super::*;

    const MS: u64 = 1_000_000;

    fn limit(count: u64, period_ns: u64, burst: u64) -> RateBound {
        RateBound::new(Rate { count, period_ns }, burst)
    }

    fn worst(bound: &RateBound, spends: &[(i64, i64, bool)]) -> Option<UsageWindow> {
        let mut search = WindowSearch::default();
        for (index, (at_ns, units, is_check)) in spends.iter().enumerate() {
            search.record(bound, *at_ns, *units, *is_check, index % 3);
        }
        search.worst().copied()
    }

    #[test]
    fn overshoot_starts_above_burst_plus_refill() {
        let bound = limit(10, 1_000_000_000, 5);
        let spends: Vec<_> = (0..5).map(|_| (0, 1, true)).chain([(100_000_000, 1, true)]).collect();
        let window = worst(&bound, &spends).unwrap();
        assert_eq!(bound.overshoot(&window), 0);
        assert_eq!((window.from_ns, window.until_ns, window.units), (0, 0, 5));
        let more = [&spends[..], &[(100_000_000, 1, true)]].concat();
        assert_eq!(bound.units(bound.overshoot(&worst(&bound, &more).unwrap()), false), 1);
    }

    #[test]
    fn a_window_includes_debits_but_ends_with_a_check() {
        let bound = limit(1, 3_600_000_000_000, 5);
        let spends = [(0, 5, false), (1, 1, true), (2, 9, false)];
        let window = worst(&bound, &spends).unwrap();
        assert_eq!((window.units, window.debited, window.until_ns), (6, 5, 1));
        assert_eq!(worst(&bound, &spends[..1]), None);
    }

    #[test]
    fn refunded_units_may_be_used_again() {
        let bound = limit(1, 3_600_000_000_000, 5);
        let spends = [(0, 5, true), (1, -3, false), (2, 3, true)];
        assert_eq!(bound.overshoot(&worst(&bound, &spends).unwrap()), 0);
    }

    fn at(ms: u64) -> DecisionInterval {
        between(ms, ms)
    }

    fn between(from_ms: u64, to_ms: u64) -> DecisionInterval {
        DecisionInterval { from_ns: from_ms * MS, to_ns: to_ms * MS, units: 1 }
    }

    fn count_inside(units: &[DecisionInterval], from_ns: u64, to_ns: u64) -> u64 {
        units.iter().filter(|unit| unit.from_ns >= from_ns && unit.to_ns <= to_ns).count() as u64
    }

    /// Tries every start with every end.
    fn greatest_overshoot(bound: &RateBound, units: &[DecisionInterval]) -> Option<i128> {
        let windows =
            units.iter().flat_map(|first| units.iter().map(|last| (first.from_ns, last.to_ns)));
        let overshoot = |(from_ns, to_ns)| {
            let allowed = bound.ticks(bound.burst) + bound.refill(to_ns - from_ns);
            bound.ticks(count_inside(units, from_ns, to_ns)) - allowed
        };
        windows.filter(|(from_ns, to_ns)| from_ns <= to_ns).map(overshoot).max()
    }

    #[test]
    fn intervals_agree_with_trying_every_window() {
        for seed in 0..300 {
            let mut rng = Rng::new(seed);
            let bound = RateBound::per_second(rng.between(1, 400), rng.between(1, 5));
            let longest_ms = rng.one_of(&[1, 3, 30, 300]);
            let units: Vec<_> = (0..rng.between(1, 60))
                .map(|_| {
                    let from_ms = rng.below(200);
                    between(from_ms, from_ms + rng.below(longest_ms))
                })
                .collect();
            let window = WindowSearch::of_intervals(&bound, &units).unwrap();
            assert_eq!(
                Some(bound.overshoot(&window)),
                greatest_overshoot(&bound, &units),
                "{seed}"
            );
            let (from_ns, to_ns) =
                (window.from_ns.cast_unsigned(), window.until_ns.cast_unsigned());
            assert_eq!(
                window.units.cast_unsigned(),
                count_inside(&units, from_ns, to_ns),
                "{seed}"
            );
        }
    }

    #[test]
    fn intervals_overshoot_with_one_unit_more_than_a_bucket_admits() {
        let bound = RateBound::per_second(100, 3);
        let mut units = vec![at(0), at(0), at(0), at(10), at(20), at(500), at(500)];
        let full = WindowSearch::of_intervals(&bound, &units).unwrap();
        assert_eq!(bound.overshoot(&full), 0);
        units.push(at(21));
        let over = WindowSearch::of_intervals(&bound, &units).unwrap();
        assert_eq!((over.from_ns, over.length_ns(), over.units), (0, 21 * MS, 6));
        assert_eq!(bound.overshoot(&over), bound.ticks(9) / 10);
    }

    #[test]
    fn a_unit_counts_only_in_windows_that_contain_its_interval() {
        let bound = RateBound::per_second(100, 1);
        let overshoot =
            |units: &[_]| bound.overshoot(&WindowSearch::of_intervals(&bound, units).unwrap());
        // The responses are 2 ms apart, but the decisions may have been 10 ms apart.
        assert!(overshoot(&[between(0, 10), between(5, 12)]) <= 0);
        assert_eq!(overshoot(&[at(10), at(12)]), bound.ticks(8) / 10);
    }

    #[test]
    fn there_is_no_window_without_usage() {
        assert_eq!(WindowSearch::of_intervals(&RateBound::per_second(1, 1), &[]), None);
    }

    proptest! {
        #[test]
        fn it_is_the_largest_of_all_windows(
            count in 1_u64..50, period_ns in 1_u64..50, burst in 1_u64..20,
            steps in prop::collection::vec((0_i64..30, -3_i64..6, any::<bool>()), 1..40),
        ) {
            let bound = limit(count, period_ns, burst);
            let mut at_ns = -100;
            let spends: Vec<_> = steps.iter().map(|(step, units, is_check)| {
                at_ns += step;
                let units = if *units == 0 { 1 } else { *units };
                (at_ns, units, *is_check && units > 0)
            }).collect();
            let mut largest: Option<i128> = None;
            for first in 0..spends.len() {
                for last in first..spends.len() {
                    if spends[last].2 {
                        let units: i64 = spends[first..=last].iter().map(|spend| spend.1).sum();
                        let time = spends[last].0 - spends[first].0;
                        let refill = i128::from(time) * bound.per_ns;
                        let ticks = i128::from(units) * bound.per_unit - refill;
                        largest = largest.max(Some(ticks - i128::from(burst) * bound.per_unit));
                    }
                }
            }
            let found = worst(&bound, &spends).map(|window| bound.overshoot(&window));
            prop_assert_eq!(found, largest);
        }
    }

    proptest::proptest! {
        #[test]
        fn several_units_count_like_as_many_single_ones(
            drawn in proptest::collection::vec((0..300_u64, 0..60_u64, 1..5_usize), 1..30),
        ) {
            let bound = RateBound::per_second(100, 5);
            let single = |&(from, length, _): &(u64, u64, usize)| between(from, from + length);
            let whole = drawn.iter().map(|it| DecisionInterval { units: it.2 as u64, ..single(it) });
            let apart = drawn.iter().flat_map(|it| std::iter::repeat_n(single(it), it.2));
            let [whole, apart] = [whole.collect::<Vec<_>>(), apart.collect()]
                .map(|it| WindowSearch::of_intervals(&bound, &it).map(|it| bound.overshoot(&it)));
            assert_eq!(whole, apart);
        }
    }
}
