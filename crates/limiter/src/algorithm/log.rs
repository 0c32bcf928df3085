//! The sliding log. It stores the time of every unit, so no period contains more than `limit`.
//!
//! A unit admitted at `s` counts at `t` if `s > t - period`, so it expires exactly at `s + period`.
//! One unit is one tick.
//!
//! A concurrency limit is a log too. A unit is then a slot, and the period is its lease.
//!
//! A unit has no identity but its time, and nodes date it differently by the transit of a message.
//! A return therefore names the time of its units, and removes the [nearest](SlidingLog::nearest).

use std::collections::VecDeque;
use std::time::Duration;

use crate::model::{LOG_MAX, Rate, TTL_MAX, Wait};

const TIME_BYTES: usize = size_of::<u64>();

/// The parameters of a sliding log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlidingLog {
    /// The capacity: 1 to [`LOG_MAX`] units.
    limit: u64,
    /// How long a unit counts, in nanoseconds.
    period_ns: u64,
    /// The units are the slots of a concurrency limit.
    has_slots: bool,
}

/// The admission times of one bucket's units, in nanoseconds and oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    times: VecDeque<u64>,
}

impl SlidingLog {
    /// Validates the parameters. The error says how to fix them.
    pub(crate) fn new(limit: u64, period_ns: u64) -> Result<Self, String> {
        if limit == 0 {
            return Err("a limit of 0 lets nothing through; write `deny = true`".into());
        }
        if limit > LOG_MAX {
            return Err(format!(
                "a sliding log stores the time of every unit, at most `log_max` = {LOG_MAX}, but \
                 the limit is `{limit}`; lower it, or write `algorithm = \"sliding-window\"`, \
                 which stores two counters for any limit"
            ));
        }
        if period_ns == 0 {
            return Err(
                "a period of 0 limits nothing; write a longer one, or `unlimited = true`".into()
            );
        }
        Ok(Self { limit, period_ns, has_slots: false })
    }

    /// Validates the parameters of a concurrency limit.
    pub(crate) fn of_slots(limit: u64, lease_ns: u64) -> Result<Self, String> {
        if limit > LOG_MAX {
            return Err(format!(
                "a concurrency limit has at most {LOG_MAX} slots, not `{limit}`; lower it"
            ));
        }
        if !(Duration::from_millis(1)..=TTL_MAX).contains(&Duration::from_nanos(lease_ns)) {
            return Err("a lease must be 1 ms to 24 hours; renew longer calls instead".into());
        }
        Ok(Self { has_slots: true, ..Self::new(limit, lease_ns)? })
    }

    pub(crate) fn has_slots(&self) -> bool {
        self.has_slots
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    pub(crate) fn rate(&self) -> Rate {
        Rate { count: self.limit, period_ns: self.period_ns }
    }

    pub(crate) fn period_ns(&self) -> u64 {
        self.period_ns
    }

    /// The period, rounded up.
    pub(crate) fn length_ms(&self) -> u64 {
        self.period_ns.div_ceil(1_000_000)
    }

    /// The number of unexpired units.
    pub(crate) fn missing(&self, log: &Log, now_ns: u64) -> u64 {
        (log.len() - self.first_unexpired(log, now_ns)) as u64
    }

    /// The smallest wait until at most `most` units count, if none is added.
    pub(crate) fn until(&self, log: &Log, now_ns: u64, most: u64) -> Wait {
        if self.missing(log, now_ns) <= most {
            return Wait::ZERO;
        }
        let last = log.len() - 1 - usize::try_from(most).expect("the log has more units");
        Wait::from_ns(log.times[last].saturating_add(self.period_ns) - now_ns)
    }

    /// Drops expired units and adds `units` at `at_ns`. The caller must bound `units`.
    pub(crate) fn add(&self, log: &mut Log, at_ns: u64, now_ns: u64, units: u64) {
        log.times.drain(..self.first_unexpired(log, now_ns));
        log.insert(at_ns, usize::try_from(units).unwrap_or(usize::MAX), self.limit);
        log.shrink();
    }

    /// Removes up to `units` of the [nearest](Self::nearest) to `at_ns`, and returns their number.
    /// It also drops the expired units.
    pub(crate) fn remove(&self, log: &mut Log, at_ns: u64, now_ns: u64, units: u64) -> u64 {
        log.times.drain(..self.first_unexpired(log, now_ns));
        let later = log.times.partition_point(|&at| at <= at_ns);
        let mut range = later..later;
        for ns in self.nearest(log, at_ns, now_ns, units) {
            if ns <= at_ns {
                range.start -= 1;
            } else {
                range.end += 1;
            }
        }
        log.remove(range)
    }

    /// The times of the units that a return of `units` from `at_ns` stands for, nearest first.
    ///
    /// They end where the start of the period is nearer than the next unit. The returned units have
    /// then probably expired, and no others may go in their place.
    pub(crate) fn nearest<'l>(
        &self,
        log: &'l Log,
        at_ns: u64,
        now_ns: u64,
        units: u64,
    ) -> impl Iterator<Item = u64> + use<'l> {
        let left_ns = self.period_ns.saturating_sub(now_ns.saturating_sub(at_ns));
        let later = log.times.partition_point(|&at| at <= at_ns);
        let mut older = log.times.range(..later).rev().copied().peekable();
        let mut newer = log.times.range(later..).copied().peekable();
        let by_distance = std::iter::from_fn(move || {
            let is_nearer = |ns: &u64| older.peek().is_none_or(|old| ns - at_ns < at_ns - old);
            newer.next_if(is_nearer).or_else(|| older.next())
        });
        by_distance
            .take_while(move |ns| ns.abs_diff(at_ns) < left_ns)
            .take(usize::try_from(units).unwrap_or(usize::MAX))
    }

    /// Groups the unexpired units into slices of `slice_ns`, oldest first. Yields each group's
    /// latest time and size.
    pub(crate) fn groups<'l>(
        &self,
        log: &'l Log,
        now_ns: u64,
        slice_ns: u64,
    ) -> impl Iterator<Item = (u64, u64)> + use<'l> {
        let slice_ns = slice_ns.max(1);
        let mut times = log.times.range(self.first_unexpired(log, now_ns)..).copied().peekable();
        std::iter::from_fn(move || {
            let mut latest = times.next()?;
            let slice = latest / slice_ns;
            let mut units = 1;
            while let Some(at) = times.next_if(|at| at / slice_ns == slice) {
                latest = at;
                units += 1;
            }
            Some((latest, units))
        })
    }

    pub(crate) fn is_idle(&self, log: &Log, now_ns: u64) -> bool {
        !log.times.back().is_some_and(|&at| self.counts(at, now_ns))
    }

    fn first_unexpired(&self, log: &Log, now_ns: u64) -> usize {
        // Most checks find nothing expired, and can skip the search.
        match log.times.front() {
            Some(&oldest) if self.counts(oldest, now_ns) => 0,
            _ => log.times.partition_point(|&at| !self.counts(at, now_ns)),
        }
    }

    fn counts(&self, at_ns: u64, now_ns: u64) -> bool {
        now_ns.saturating_sub(at_ns) < self.period_ns
    }
}

impl Log {
    /// The number of stored times, including expired ones.
    pub(crate) fn len(&self) -> usize {
        self.times.len()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.times.capacity() * TIME_BYTES
    }

    /// The number of stored times from `ns` on.
    pub(crate) fn units_since(&self, ns: u64) -> u64 {
        (self.len() - self.times.partition_point(|&at| at < ns)) as u64
    }

    /// The times of the newest `units`, oldest first.
    pub(crate) fn newest(&self, units: u64) -> impl Iterator<Item = u64> {
        let older = self.len().saturating_sub(usize::try_from(units).unwrap_or(usize::MAX));
        self.times.range(older..).copied()
    }

    /// Combines two logs that may record the same units at slightly different times. It pairs the
    /// units from the newest on, and keeps the later time of each pair.
    pub(super) fn larger(&self, other: Self) -> Self {
        let (mut long, short) =
            if other.len() >= self.len() { (other, self) } else { (self.clone(), &other) };
        for (kept, at_ns) in long.times.iter_mut().rev().zip(short.times.iter().rev()) {
            *kept = (*kept).max(*at_ns);
        }
        long
    }

    /// The bytes that adding `units` would allocate if none had expired.
    pub(crate) fn bytes_to_grow(&self, units: usize, limit: u64) -> usize {
        self.capacity_with(units, limit)
            .saturating_sub(self.times.capacity())
            .saturating_mul(TIME_BYTES)
    }

    /// The capacity after adding `units`. It grows by a quarter, so a growing log is at most a
    /// quarter empty.
    fn capacity_with(&self, units: usize, limit: u64) -> usize {
        let wanted = self.len().saturating_add(units);
        if wanted <= self.times.capacity() {
            return self.times.capacity();
        }
        // Only debt exceeds the limit, so reserve no spare capacity beyond it.
        let limit = usize::try_from(limit).unwrap_or(usize::MAX).max(self.len());
        wanted.max(padded_capacity(self.len()).min(limit))
    }

    /// Inserts `units` copies of `at_ns` in order. They go at the end, unless a peer's clock or a
    /// slow message dates them earlier.
    fn insert(&mut self, at_ns: u64, units: usize, limit: u64) {
        let capacity = self.capacity_with(units, limit);
        self.times.reserve_exact(capacity - self.len());
        let place = match self.times.back() {
            Some(&newest) if newest > at_ns => self.times.partition_point(|&at| at <= at_ns),
            _ => self.len(),
        };
        self.times.resize(self.len() + units, at_ns);
        if place < self.len() - units {
            self.times.make_contiguous()[place..].rotate_right(units);
        }
    }

    /// Returns the number of removed units.
    fn remove(&mut self, range: std::ops::Range<usize>) -> u64 {
        let removed = range.len() as u64;
        self.times.drain(range);
        self.shrink();
        removed
    }

    /// Releases memory once three quarters of it are unused.
    fn shrink(&mut self) {
        if self.len() <= self.times.capacity() / 4 {
            self.times.shrink_to(padded_capacity(self.len()));
        }
    }
}

/// Capacity for `len` times and a quarter more.
fn padded_capacity(len: usize) -> usize {
    len + len / 4 + 4
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const MINUTE: u64 = 60 * SECOND;

    fn log_of(times: &[u64]) -> Log {
        Log { times: times.iter().copied().collect() }
    }

    fn times(log: &Log) -> Vec<u64> {
        log.times.iter().copied().collect()
    }

    #[test]
    fn rejects_invalid_parameters() {
        assert!(SlidingLog::new(0, SECOND).unwrap_err().contains("deny = true"));
        assert!(SlidingLog::new(1, 0).unwrap_err().contains("unlimited = true"));
        let refusal = SlidingLog::new(LOG_MAX + 1, SECOND).unwrap_err();
        for expected in ["`log_max` = 10000", "`10001`", "sliding-window"] {
            assert!(refusal.contains(expected), "{refusal}");
        }
        assert_eq!(SlidingLog::new(LOG_MAX, SECOND).unwrap().limit(), LOG_MAX);
    }

    #[test]
    fn a_unit_is_free_again_exactly_a_period_after_it_was_spent() {
        let five = SlidingLog::new(5, 15 * MINUTE).unwrap();
        let mut log = Log::default();
        for minute in 0..5 {
            five.add(&mut log, minute * MINUTE, minute * MINUTE, 1);
        }
        let free_at = 15 * MINUTE;
        assert_eq!(five.missing(&log, free_at - 1), 5);
        assert_eq!(five.until(&log, free_at - 1, 4), Wait::from_ns(1));
        assert_eq!(five.missing(&log, free_at), 4);
        assert_eq!(five.until(&log, free_at, 4), Wait::ZERO);
        assert_eq!(five.until(&log, free_at, 2), Wait::from_ns(2 * MINUTE));
        assert_eq!(five.until(&log, free_at, 0), Wait::from_ns(4 * MINUTE));
        assert!(!five.is_idle(&log, 19 * MINUTE - 1));
        assert!(five.is_idle(&log, 19 * MINUTE));
        assert!(five.is_idle(&Log::default(), 0));
    }

    #[test]
    fn all_count_when_the_period_is_longer_than_the_clock_has_run() {
        let log = SlidingLog::new(3, u64::MAX).unwrap();
        let mut kept = Log::default();
        log.add(&mut kept, 0, 0, 2);
        assert_eq!(log.missing(&kept, u64::MAX - 1), 2);
        assert_eq!(log.until(&kept, 5, 0), Wait::from_ns(u64::MAX - 5));
        log.add(&mut kept, 7, 7, 1);
        assert_eq!(log.until(&kept, 7, 0), Wait::from_ns(u64::MAX - 7));
    }

    #[test]
    fn adding_drops_expired_units() {
        let log = SlidingLog::new(10, SECOND).unwrap();
        let mut kept = log_of(&[0, 1, 2]);
        log.add(&mut kept, SECOND + 1, SECOND + 1, 1);
        assert_eq!(times(&kept), [2, SECOND + 1]);
    }

    #[test]
    fn late_usage_is_inserted_in_order() {
        let log = SlidingLog::new(10, SECOND).unwrap();
        let mut kept = log_of(&[10, 20, 30]);
        log.add(&mut kept, 20, 30, 2);
        log.add(&mut kept, 5, 30, 1);
        log.add(&mut kept, 40, 40, 1);
        assert_eq!(times(&kept), [5, 10, 20, 20, 20, 30, 40]);
    }

    #[test]
    fn removes_the_units_nearest_to_a_time() {
        let log = SlidingLog::new(10, SECOND).unwrap();
        let mut kept = log_of(&[10, 20, 20, 30, 40]);
        assert_eq!(log.remove(&mut kept, 29, 50, 1), 1);
        assert_eq!(times(&kept), [10, 20, 20, 40], "a unit may be dated after its return");
        assert_eq!(log.remove(&mut kept, 30, 50, 1), 1);
        assert_eq!(times(&kept), [10, 20, 40], "the older one goes in a tie");
        assert_eq!(log.remove(&mut kept, 28, 50, 2), 2);
        assert_eq!(times(&kept), [10]);
        assert_eq!(log.remove(&mut kept, 50, 50, u64::MAX), 1);
        assert_eq!(log.remove(&mut kept, 50, 50, 1), 0);
    }

    #[test]
    fn the_return_of_an_expired_unit_removes_no_other() {
        let log = SlidingLog::new(10, 100).unwrap();
        for at_ns in [8, 10, 12] {
            let mut kept = log_of(&[10, 20]);
            assert_eq!(log.remove(&mut kept, at_ns, 110, 1), 0, "{at_ns}");
            assert_eq!(times(&kept), [20], "{at_ns}");
        }
    }

    #[test]
    fn a_group_has_the_time_of_its_latest_unit() {
        let log = SlidingLog::new(10, 100).unwrap();
        let kept = log_of(&[0, 9, 10, 19, 19, 30, 105]);
        let groups = |now_ns, slice_ns| log.groups(&kept, now_ns, slice_ns).collect::<Vec<_>>();
        assert_eq!(groups(105, 10), [(9, 1), (19, 3), (30, 1), (105, 1)]);
        assert_eq!(groups(108, 1), [(9, 1), (10, 1), (19, 2), (30, 1), (105, 1)]);
        assert_eq!(groups(109, 0), [(10, 1), (19, 2), (30, 1), (105, 1)]);
        assert_eq!(groups(205, 10), []);
    }

    #[test]
    fn predicts_its_allocations() {
        let log = SlidingLog::new(1_000, SECOND).unwrap();
        let mut kept = Log::default();
        assert_eq!(kept.heap_bytes(), 0);
        for cost in [1, 3, 1, 40, 0, 7, 100, 848] {
            let predicted = kept.bytes_to_grow(cost, 1_000);
            let before = kept.heap_bytes();
            log.add(&mut kept, 1, 1, u64::try_from(cost).unwrap());
            assert_eq!(kept.heap_bytes(), before + predicted, "{cost}");
        }
        assert_eq!((kept.len(), kept.heap_bytes()), (1_000, 8_000));
    }

    #[test]
    fn is_at_most_a_quarter_empty_after_it_grew() {
        let log = SlidingLog::new(LOG_MAX, SECOND).unwrap();
        let mut kept = Log::default();
        for len in 1..=1_000 {
            log.add(&mut kept, 1, 1, 1);
            assert!(kept.heap_bytes() <= 8 * (len + len / 4 + 4), "{len}");
        }
    }

    #[test]
    fn gives_memory_back_once_three_quarters_are_unused() {
        let log = SlidingLog::new(1_000, SECOND).unwrap();
        let mut kept = Log::default();
        log.add(&mut kept, 1, 1, 1_000);
        log.remove(&mut kept, 1, 1, 749);
        assert_eq!((kept.len(), kept.heap_bytes()), (251, 8_000));
        log.remove(&mut kept, 1, 1, 1);
        assert_eq!((kept.len(), kept.heap_bytes()), (250, 8 * 316));
        log.add(&mut kept, SECOND + 1, SECOND + 1, 1);
        assert_eq!((kept.len(), kept.heap_bytes()), (1, 40));
    }
}
