//! Measures the decisions of an algorithm: totals, peak windows, the longest denial and queue
//! delay.

use std::collections::VecDeque;

use compact::SortedMap;
use limiter::{Verdict, Wait};

use super::memory::TableMemory;
use super::series::Series;
use crate::clock::SECOND;

/// The maximum number of admissions kept for measuring windows. They take about 64 MB.
const ADMISSIONS_MAX: usize = 2_000_000;

/// The window of a given length in which one key had the most admitted units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeakWindow {
    /// The units admitted in the window.
    pub units: u64,
    /// The Unix time of the first admission, in nanoseconds.
    pub from_unix_ns: u64,
}

/// The delays that a queue added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delays {
    /// The calls that had to wait.
    pub delayed: u64,
    /// The sum of all waits, in nanoseconds.
    pub total_ns: u128,
    /// The longest wait, in nanoseconds.
    pub longest_ns: u64,
}

/// The measurements of one algorithm.
#[derive(Clone, Debug)]
pub struct AlgorithmMeasurements {
    /// The admitted calls.
    pub allowed: u64,
    /// The denied calls.
    pub denied: u64,
    /// The admitted units.
    pub units: u64,
    /// The peak second. Windows are half-open: calls exactly one second apart do not share one.
    pub worst_second: PeakWindow,
    /// The peak two seconds.
    pub worst_two_seconds: PeakWindow,
    /// The peak period of the limit.
    pub worst_period: PeakWindow,
    /// The longest run of denials of one key, in nanoseconds. A run lasts until the key's next
    /// admission, or else until its last denial.
    pub longest_denial_ns: u64,
    /// The longest `retry_after`, other than [`Wait::NEVER`].
    pub longest_wait: Wait,
    /// The calls denied with [`Wait::NEVER`].
    pub never: u64,
    /// The delays that a queue added.
    pub delays: Delays,
    /// Units over time.
    pub series: Series,
    /// Memory of the tables.
    pub memory: TableMemory,
    /// The calls left out of the window and denial figures, because there were too many to track.
    pub unmeasured: u64,
}

/// Accumulates the measurements of one algorithm.
#[derive(Clone, Debug)]
pub(super) struct DecisionMeter {
    measurements: AlgorithmMeasurements,
    lengths_ns: [u64; 3],
    keys: SortedMap<Box<[u8]>, KeyHistory>,
    keys_max: usize,
    admissions: usize,
    /// The earliest time of the next sweep for idle keys.
    sweep_at_ns: u64,
}

#[derive(Clone, Debug, Default)]
struct KeyHistory {
    /// The time and units of each admission within the longest window.
    admissions: VecDeque<(u64, u64)>,
    windows: [WindowCursor; 3],
    denied_since_ns: Option<u64>,
    seen_ns: u64,
}

/// The suffix of a key's admissions that lies within one window.
#[derive(Clone, Copy, Debug, Default)]
struct WindowCursor {
    first: usize,
    units: u128,
}

impl DecisionMeter {
    /// Measures windows of 1 s, 2 s and `period_ns`, for at most `keys_max` keys at a time.
    pub(super) fn new(period_ns: u64, keys_max: usize, series: Series) -> Self {
        let measurements = AlgorithmMeasurements {
            allowed: 0,
            denied: 0,
            units: 0,
            worst_second: PeakWindow::default(),
            worst_two_seconds: PeakWindow::default(),
            worst_period: PeakWindow::default(),
            longest_denial_ns: 0,
            longest_wait: Wait::ZERO,
            never: 0,
            delays: Delays::default(),
            series,
            memory: TableMemory::default(),
            unmeasured: 0,
        };
        let lengths_ns = [SECOND, 2 * SECOND, period_ns];
        Self {
            measurements,
            lengths_ns,
            keys: SortedMap::new(),
            keys_max,
            admissions: 0,
            sweep_at_ns: 0,
        }
    }

    /// Records the `verdict` on one call.
    pub(super) fn handle(&mut self, at_ns: u64, key: &[u8], cost: u64, verdict: &Verdict<'_>) {
        self.measurements.series.requested(at_ns, cost);
        if verdict.allowed {
            self.admit(at_ns, key, cost, verdict.delay.to_ns());
        } else {
            self.measurements.denied += 1;
            match verdict.retry_after {
                Wait::NEVER => self.measurements.never += 1,
                wait => self.measurements.longest_wait = self.measurements.longest_wait.max(wait),
            }
            self.measure(at_ns, key, None);
        }
    }

    /// Records an admitted call that proceeds after `delay_ns`.
    pub(super) fn admit(&mut self, at_ns: u64, key: &[u8], cost: u64, delay_ns: u64) {
        let leaves_ns = at_ns.saturating_add(delay_ns);
        self.measurements.allowed += 1;
        self.measurements.units = self.measurements.units.saturating_add(cost);
        self.measurements.series.admitted(leaves_ns, cost);
        let delays = &mut self.measurements.delays;
        delays.delayed += u64::from(delay_ns > 0);
        delays.total_ns += u128::from(delay_ns);
        delays.longest_ns = delays.longest_ns.max(delay_ns);
        self.measure(at_ns, key, Some((leaves_ns, cost)));
    }

    pub(super) fn memory(&mut self) -> &mut TableMemory {
        &mut self.measurements.memory
    }

    pub(super) fn finish(self) -> AlgorithmMeasurements {
        self.measurements
    }

    /// Updates the windows of `key`. `admission` has the time and units, or is `None` for a denial.
    fn measure(&mut self, at_ns: u64, key: &[u8], admission: Option<(u64, u64)>) {
        let is_new = !self.keys.contains_key(key);
        if !self.has_capacity(is_new) && at_ns >= self.sweep_at_ns {
            self.drop_idle(at_ns);
        }
        if !self.has_capacity(is_new) {
            self.measurements.unmeasured += 1;
            return;
        }
        if is_new {
            self.keys.insert(key.into(), KeyHistory::default());
        }
        let key = self.keys.get_mut(key).expect("a new key was just inserted");
        key.seen_ns = key.seen_ns.max(at_ns);
        let denied_ns = at_ns.saturating_sub(*key.denied_since_ns.get_or_insert(at_ns));
        let longest_ns = &mut self.measurements.longest_denial_ns;
        *longest_ns = (*longest_ns).max(denied_ns);
        let Some((leaves_ns, units)) = admission else { return };
        key.denied_since_ns = None;
        let before = key.admissions.len();
        key.admit(leaves_ns, units, &self.lengths_ns);
        self.admissions = self.admissions + key.admissions.len() - before;
        let AlgorithmMeasurements { worst_second, worst_two_seconds, worst_period, .. } =
            &mut self.measurements;
        for (worst, window) in
            [worst_second, worst_two_seconds, worst_period].into_iter().zip(key.windows)
        {
            let units = u64::try_from(window.units).unwrap_or(u64::MAX);
            if units > worst.units {
                let from_unix_ns = key.admissions[window.first].0;
                *worst = PeakWindow { units, from_unix_ns };
            }
        }
    }

    fn has_capacity(&self, for_new_key: bool) -> bool {
        self.admissions < ADMISSIONS_MAX && (!for_new_key || self.keys.len() < self.keys_max)
    }

    /// Drops the keys that were idle for the longest window. This visits every key, so it runs
    /// rarely.
    fn drop_idle(&mut self, now_ns: u64) {
        let longest_ns = self.lengths_ns.iter().copied().max().expect("there are three windows");
        self.sweep_at_ns = now_ns.saturating_add(longest_ns / 16);
        let is_idle = |key: &KeyHistory| {
            let last_ns = key.admissions.back().map_or(0, |admission| admission.0).max(key.seen_ns);
            now_ns.saturating_sub(last_ns) >= longest_ns
        };
        let admissions = &mut self.admissions;
        self.keys.retain(|_, key| {
            let is_idle = is_idle(key);
            if is_idle {
                *admissions -= key.admissions.len();
            }
            !is_idle
        });
    }
}

impl KeyHistory {
    fn admit(&mut self, at_ns: u64, units: u64, lengths_ns: &[u64; 3]) {
        // Queued calls leave in arrival order.
        let at_ns = at_ns.max(self.admissions.back().map_or(0, |last| last.0));
        match self.admissions.back_mut() {
            Some(last) if last.0 == at_ns => last.1 = last.1.saturating_add(units),
            _ => self.admissions.push_back((at_ns, units)),
        }
        for (window, length_ns) in self.windows.iter_mut().zip(lengths_ns) {
            window.units += u128::from(units);
            while let Some((first_ns, first_units)) = self.admissions.get(window.first)
                && at_ns - first_ns >= *length_ns
            {
                window.units -= u128::from(*first_units);
                window.first += 1;
            }
        }
        let gone =
            self.windows.iter().map(|window| window.first).min().expect("there are three windows");
        self.admissions.drain(..gone);
        self.windows.iter_mut().for_each(|window| window.first -= gone);
    }
}

#[cfg(test)]
mod tests {
    use limiter::Reason;

    use super::*;

    fn verdict(allowed: bool, wait_ns: u64, delay_ns: u64) -> Verdict<'static> {
        let mut verdict =
            Verdict::uncounted("compared", if allowed { Reason::Ok } else { Reason::Limit });
        verdict.allowed = allowed;
        verdict.retry_after = Wait::from_ns(wait_ns);
        verdict.delay = Wait::from_ns(delay_ns);
        verdict
    }

    fn meter() -> DecisionMeter {
        DecisionMeter::new(10 * SECOND, 2, Series::new(0, SECOND))
    }

    #[test]
    fn peak_windows_are_half_open_and_per_key() {
        let mut meter = meter();
        for (at_ns, key) in [
            (0, b"a"),
            (SECOND - 1, b"a"),
            (SECOND, b"a"),
            (2 * SECOND, b"a"),
            (2 * SECOND, b"b"),
            (9 * SECOND, b"a"),
            (10 * SECOND, b"a"),
        ] {
            meter.handle(at_ns, key, 1, &verdict(true, 0, 0));
        }
        let measurements = meter.finish();
        assert_eq!(measurements.worst_second, PeakWindow { units: 2, from_unix_ns: 0 });
        assert_eq!(measurements.worst_two_seconds, PeakWindow { units: 3, from_unix_ns: 0 });
        assert_eq!(measurements.worst_period, PeakWindow { units: 5, from_unix_ns: 0 });
        assert_eq!((measurements.allowed, measurements.denied, measurements.units), (7, 0, 7));
    }

    #[test]
    fn costs_count_as_units() {
        let mut meter = meter();
        meter.handle(SECOND, b"a", 5, &verdict(true, 0, 0));
        meter.handle(SECOND, b"a", 2, &verdict(true, 0, 0));
        meter.handle(4 * SECOND, b"a", 3, &verdict(true, 0, 0));
        let measurements = meter.finish();
        assert_eq!(measurements.worst_second.units, 7);
        assert_eq!(measurements.worst_period.units, 10);
        assert_eq!((measurements.allowed, measurements.units), (3, 10));
    }

    #[test]
    fn a_denial_lasts_until_the_key_passes_again() {
        let mut meter = meter();
        for (at_s, key, allowed) in
            [(1, b"a", false), (2, b"a", false), (3, b"b", true), (7, b"a", true), (9, b"b", false)]
        {
            meter.handle(at_s * SECOND, key, 1, &verdict(allowed, at_s * SECOND, 0));
        }
        meter.handle(11 * SECOND, b"b", 1, &verdict(false, u64::MAX, 0));
        let measurements = meter.finish();
        assert_eq!(measurements.longest_denial_ns, 6 * SECOND);
        assert_eq!(measurements.longest_wait, Wait::from_ns(9 * SECOND));
        assert_eq!((measurements.denied, measurements.never), (4, 1));
    }

    #[test]
    fn a_queued_call_counts_when_it_leaves() {
        let mut meter = meter();
        for call in 0..3 {
            meter.handle(0, b"a", 1, &verdict(true, 0, call * SECOND));
        }
        let measurements = meter.finish();
        assert_eq!(measurements.worst_second.units, 1);
        let Delays { delayed, total_ns, longest_ns } = measurements.delays;
        assert_eq!((delayed, total_ns, longest_ns), (2, 3_000_000_000, 2 * SECOND));
        let admitted: Vec<_> = measurements.series.bins().iter().map(|bin| bin.admitted).collect();
        assert_eq!(admitted, [1, 1, 1]);
    }

    #[test]
    fn too_many_keys_are_counted_and_idle_ones_make_room() {
        let mut meter = meter();
        for key in [b"a", b"b", b"c"] {
            meter.handle(SECOND, key, 1, &verdict(true, 0, 0));
        }
        assert_eq!(meter.measurements.unmeasured, 1);
        meter.handle(20 * SECOND, b"c", 1, &verdict(true, 0, 0));
        assert_eq!((meter.measurements.unmeasured, meter.keys.len(), meter.admissions), (1, 1, 1));
    }
}
