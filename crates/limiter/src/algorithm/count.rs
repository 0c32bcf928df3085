//! The common interface of windows and logs, which record the time of their usage.
//!
//! Nodes replicate that time as a [`When`]. The receiver counts the usage in the sender's window,
//! or at the time of its admission.

use smallvec::{SmallVec, smallvec};

use super::log::{Log, SlidingLog};
use super::now::Now;
use super::window::{WindowCount, WindowCounter, WindowPart};
use crate::model::{Rate, Wait, When};

const MS: u64 = 1_000_000;
/// A log merges unpublished usage into this many time slices per period.
const DELTA_SLICES: u64 = 1_024;
/// The shortest time slice. The wire format encodes ages in whole milliseconds.
const SLICE_NS_MIN: u64 = 1_000_000;

/// Units, each with the time of its usage.
pub(crate) type TimedUnits = SmallVec<[(When, u64); 3]>;

/// The parameters of a window or log.
#[derive(Clone, Debug)]
pub(crate) enum Counter {
    /// Fixed and sliding windows.
    Window(WindowCounter),
    /// The sliding log.
    Log(SlidingLog),
}

/// The usage of one window or log bucket.
#[derive(Clone, Debug)]
pub(crate) enum Count {
    /// Units by window.
    Window(WindowCount),
    /// The time of each unit.
    Log(Log),
}

impl Count {
    pub(crate) fn window(&self) -> Option<WindowCount> {
        if let Self::Window(count) = self { Some(*count) } else { None }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        match self {
            Self::Window(_) => 0,
            Self::Log(log) => log.heap_bytes(),
        }
    }
}

impl Counter {
    /// The capacity, in units.
    pub(crate) fn limit(&self) -> u64 {
        match self {
            Self::Window(window) => window.limit(),
            Self::Log(log) => log.limit(),
        }
    }

    /// The ticks of one unit at full weight.
    pub(crate) fn per_unit(&self) -> u64 {
        match self {
            Self::Window(window) => window.per_unit(),
            Self::Log(_) => 1,
        }
    }

    /// The average refill rate.
    pub(crate) fn rate(&self) -> Rate {
        match self {
            Self::Window(window) => window.rate(),
            Self::Log(log) => log.rate(),
        }
    }

    /// The length of the window or period, or 0 for calendar windows.
    pub(crate) fn length_ms(&self) -> u64 {
        match self {
            Self::Window(window) => window.length_ms(),
            Self::Log(log) => log.length_ms(),
        }
    }

    /// The period. For calendar windows this is the shortest one.
    pub(crate) fn period(&self) -> Wait {
        Wait::from_ns(self.rate().period_ns)
    }

    /// Length of the window that `now` lies in.
    pub(crate) fn period_at(&self, count: Option<&Count>, now: Now) -> Wait {
        let Self::Window(window) = self else { return self.period() };
        let count = window.count_at(count.and_then(Count::window), now);
        let (_, length_ms) = window.window(&count, now);
        Wait::from_ns(length_ms.saturating_mul(1_000_000))
    }

    /// The heap bytes that adding `units` would allocate. `None` means an empty count.
    pub(crate) fn bytes_to_grow(&self, count: Option<&Count>, units: u64) -> usize {
        let units = usize::try_from(units).unwrap_or(usize::MAX);
        match (self, count) {
            (Self::Window(_), _) => 0,
            (Self::Log(it), Some(Count::Log(log))) => log.bytes_to_grow(units, it.limit()),
            (Self::Log(it), _) => Log::default().bytes_to_grow(units, it.limit()),
        }
    }

    /// An empty count.
    pub(crate) fn fresh(&self, now: Now) -> Count {
        match self {
            Self::Window(window) => Count::Window(window.count_at(None, now)),
            Self::Log(_) => Count::Log(Log::default()),
        }
    }

    /// An empty count whose windows end when those of `like` do.
    pub(crate) fn emptied(&self, like: Option<&Count>, now: Now) -> Count {
        let Self::Window(window) = self else { return self.fresh(now) };
        let like = window.count_at(like.and_then(Count::window), now);
        Count::Window(WindowCount { previous: 0, current: 0, next: 0, ..like })
    }

    /// Whether `when` is the window before the previous one, which a slower clock still counts.
    pub(crate) fn has_just_expired(&self, count: &Count, when: When, now: Now) -> bool {
        let (Self::Window(window), Count::Window(count), When::Window { start_ms, length_ms }) =
            (self, count, when)
        else {
            return false;
        };
        window.resolve(start_ms, length_ms, now.unix_ns / MS).is_some_and(
            |(start_ms, length_ms)| {
                window.has_just_expired(&window.count_at(Some(*count), now), start_ms, length_ms)
            },
        )
    }

    /// The usage that counts at `now`, in ticks. `None` means an empty count.
    pub(crate) fn missing(&self, count: Option<&Count>, now: Now) -> u64 {
        match (self, count) {
            (Self::Window(window), Some(Count::Window(count))) => {
                window.missing(&window.count_at(Some(*count), now), now.ns)
            }
            (Self::Log(algorithm), Some(Count::Log(log))) => algorithm.missing(log, now.ns),
            _ => 0,
        }
    }

    /// The most ticks that may be missing for `cost` to fit, or `None` if it exceeds the limit.
    pub(crate) fn most_missing(&self, cost: u64) -> Option<u64> {
        Some(self.limit().checked_sub(cost)? * self.per_unit())
    }

    /// Whole units left when `missing` ticks are missing; 0 in debt.
    pub(crate) fn remaining(&self, missing: u64) -> u64 {
        (self.limit() * self.per_unit()).saturating_sub(missing) / self.per_unit()
    }

    /// The smallest wait after which at most `most` ticks are missing if nothing is added.
    pub(crate) fn until(&self, count: Option<&Count>, now: Now, most: u64) -> Wait {
        match (self, count) {
            (Self::Window(window), Some(Count::Window(count))) => {
                window.until(&window.count_at(Some(*count), now), now.ns, most)
            }
            (Self::Log(algorithm), Some(Count::Log(log))) => algorithm.until(log, now.ns, most),
            _ => Wait::ZERO,
        }
    }

    /// The wait that a verdict reports: until no usage counts. A fixed window names its end even if it
    /// is unused.
    pub(crate) fn until_reset(&self, count: Option<&Count>, now: Now) -> Wait {
        let Self::Window(window) = self else { return self.until(count, now, 0) };
        window.until_reset(&window.count_at(count.and_then(Count::window), now), now.ns)
    }

    /// The time until nothing of `count` is left, not even a part of a unit.
    pub(crate) fn life_ns(&self, count: Option<&Count>, now: Now) -> u64 {
        let (Self::Window(window), Some(Count::Window(count))) = (self, count) else {
            return self.until(count, now, 0).to_ns();
        };
        window.life_ns(&window.count_at(Some(*count), now), now.ns)
    }

    /// Like [`Self::life_ns`], but a calendar also keeps its finished period.
    pub(crate) fn kept_ns(&self, count: Option<&Count>, now: Now) -> u64 {
        let kept_ns = match (self, count) {
            (Self::Window(window), Some(Count::Window(count))) => window.kept_ns(count, now.ns),
            _ => None,
        };
        kept_ns.unwrap_or_else(|| self.life_ns(count, now))
    }

    /// The units of a calendar's finished period.
    #[inline]
    pub(crate) fn finished(&self, count: Option<&Count>, now: Now) -> u64 {
        match (self, count) {
            (Self::Window(window), Some(Count::Window(count))) if window.calendar().is_some() => {
                window.count_at(Some(*count), now).previous
            }
            _ => 0,
        }
    }

    pub(crate) fn is_idle(&self, count: &Count, now_ns: u64) -> bool {
        match (self, count) {
            (Self::Window(window), Count::Window(count)) => window.is_idle(count, now_ns),
            (Self::Log(algorithm), Count::Log(log)) => algorithm.is_idle(log, now_ns),
            _ => true,
        }
    }

    /// The time under which usage at `now` is recorded.
    pub(crate) fn when(&self, count: Option<&Count>, now: Now) -> When {
        let Self::Window(window) = self else { return When::At { ns: now.ns } };
        window.when(&window.count_at(count.and_then(Count::window), now), WindowPart::Current)
    }

    /// Adds `units` at `when`, or removes them if they are negative. Returns the actual change,
    /// which is 0 for [another counter](WindowCounter::resolve).
    pub(crate) fn add(&self, count: &mut Count, when: When, units: i64, now: Now) -> i64 {
        match (self, count) {
            (Self::Window(window), Count::Window(count)) => {
                *count = window.count_at(Some(*count), now);
                let part = match when {
                    When::Window { start_ms, length_ms } => {
                        let own = window.resolve(start_ms, length_ms, now.unix_ns / MS);
                        let Some((start_ms, length_ms)) = own else { return 0 };
                        if units < 0 && window.has_just_expired(count, start_ms, length_ms) {
                            return 0;
                        }
                        window.part_of(count, start_ms, length_ms)
                    }
                    When::Untimed | When::At { .. } => WindowPart::Current,
                };
                window.add(count, part, units)
            }
            (Self::Log(algorithm), Count::Log(log)) => {
                let at_ns = match when {
                    When::At { ns } => ns.min(now.ns),
                    When::Untimed | When::Window { .. } => now.ns,
                };
                match u64::try_from(units) {
                    Ok(units) => {
                        algorithm.add(log, at_ns, now.ns, units);
                        units.cast_signed()
                    }
                    Err(_) => {
                        -algorithm.remove(log, at_ns, now.ns, units.unsigned_abs()).cast_signed()
                    }
                }
            }
            _ => 0,
        }
    }

    /// Removes up to `units`, newest first, and returns them. `u64::MAX` also clears the peers'
    /// usage in a window that has not begun here.
    pub(crate) fn refund(&self, count: &mut Count, units: u64, now: Now) -> TimedUnits {
        let mut taken = TimedUnits::new();
        match (self, &mut *count) {
            (Self::Window(window), Count::Window(count)) => {
                *count = window.count_at(Some(*count), now);
                // A refund in the previous fixed window would free nothing, and falsify its total.
                let is_dead =
                    |part: &WindowPart| *part == WindowPart::Previous && !window.is_sliding();
                let is_early = |part: &WindowPart| *part == WindowPart::Next && units < u64::MAX;
                let mut left = units;
                let parts = [WindowPart::Current, WindowPart::Previous, WindowPart::Next];
                for part in parts.into_iter().filter(|part| !is_dead(part) && !is_early(part)) {
                    let wanted = i64::try_from(left).unwrap_or(i64::MAX);
                    let when = window.when(count, part);
                    let removed = window.add(count, part, -wanted).unsigned_abs();
                    left -= removed;
                    if removed > 0 {
                        taken.push((when, removed));
                    }
                }
            }
            (Self::Log(algorithm), Count::Log(log)) => {
                for ns in algorithm.nearest(log, now.ns, now.ns, units) {
                    // A peer may date the unit a slice later. No newer unit remains, so erring late
                    // is harmless, while erring early could remove an older unit there.
                    let when = When::At { ns: ns.saturating_add(slice_ns(algorithm)).min(now.ns) };
                    match taken.last_mut() {
                        Some((newer, sum)) if self.shares_delta(*newer, when) => *sum += 1,
                        _ => taken.push((when, 1)),
                    }
                }
                taken.reverse();
                algorithm.remove(log, now.ns, now.ns, units);
            }
            _ => {}
        }
        taken
    }

    /// Converts `count` from the parameters `from`. See [`WindowCounter::count_of`].
    pub(crate) fn count_of(&self, from: &Self, count: &Count, now: Now) -> Count {
        match (self, from, count) {
            (Self::Window(to), Self::Window(from), Count::Window(count)) => {
                Count::Window(to.count_of(from, count, now))
            }
            (Self::Log(_), Self::Log(_), Count::Log(log)) => Count::Log(log.clone()),
            _ => self.fresh(now),
        }
    }

    /// The usage in `count`, grouped by window or by millisecond.
    pub(crate) fn parts(&self, count: &Count, now: Now) -> Vec<(When, u64)> {
        match (self, count) {
            (Self::Window(window), Count::Window(count)) => {
                let count = window.count_at(Some(*count), now);
                let parts = count.parts().into_iter().filter(|(_, units)| *units > 0);
                parts.map(|(part, units)| (window.when(&count, part), units)).collect()
            }
            (Self::Log(algorithm), Count::Log(log)) => algorithm
                .groups(log, now.ns, SLICE_NS_MIN)
                .map(|(ns, units)| (When::At { ns }, units))
                .collect(),
            _ => Vec::new(),
        }
    }

    /// Whether usage from `when` can still count on some node.
    pub(crate) fn counts(&self, count: Option<&Count>, when: When, now: Now) -> bool {
        match (self, when) {
            (Self::Window(window), When::Window { start_ms, length_ms }) => {
                let own = window.resolve(start_ms, length_ms, now.unix_ns / MS);
                let Some((start_ms, length_ms)) = own else { return !when.has_ended(now.unix_ns) };
                let count = window.count_at(count.and_then(Count::window), now);
                start_ms == count.start_ms
                    || start_ms.saturating_add(length_ms) > window.previous_start_ms(&count)
            }
            (Self::Log(log), When::At { ns }) => now.ns.saturating_sub(ns) < log.period_ns(),
            _ => true,
        }
    }

    /// Whether the units are the slots of a concurrency limit.
    pub(crate) fn has_slots(&self) -> bool {
        matches!(self, Self::Log(log) if log.has_slots())
    }

    /// The times under which `count` has up to `units` of the time `when`. Only a log may have them
    /// under other times.
    pub(crate) fn locate(&self, count: &Count, when: When, units: u64, now: Now) -> TimedUnits {
        let (Self::Log(algorithm), Count::Log(log), When::At { ns }) = (self, count, when) else {
            return smallvec![(when, units)];
        };
        let times: Vec<_> = algorithm.nearest(log, ns, now.ns, units).collect();
        times.chunk_by(u64::eq).map(|same| (When::At { ns: same[0] }, same.len() as u64)).collect()
    }

    /// Removes up to `units` of the time `when` from a bucket whose usage is split between two
    /// counts, and returns how many. They come off `first`, unless the log `second` has nearer ones.
    pub(crate) fn remove_from_both(
        &self,
        first: &mut Count,
        second: Option<&mut Count>,
        when: When,
        units: i64,
        now: Now,
    ) -> i64 {
        let mut of_first = units;
        if let (Self::Log(algorithm), When::At { ns }) = (self, when)
            && let (Count::Log(first), Some(Count::Log(second))) = (&*first, second.as_deref())
        {
            let [mut first, mut second] = [first, second].map(|log| {
                let times = algorithm.nearest(log, ns, now.ns, u64::MAX);
                times.map(move |it| it.abs_diff(ns)).peekable()
            });
            for _ in 0..units {
                if second.next_if(|it| first.peek().is_none_or(|other| it < other)).is_some() {
                    of_first -= 1;
                } else if first.next().is_none() {
                    break;
                }
            }
        }
        let removed = -self.add(first, when, -of_first, now);
        let second = second.filter(|_| removed < units);
        removed - second.map_or(0, |it| self.add(it, when, removed - units, now))
    }

    /// Whether local usage at `a` and `b` may share a delta.
    pub(crate) fn shares_delta(&self, a: When, b: When) -> bool {
        match (self, a, b) {
            (Self::Log(log), When::At { ns: a }, When::At { ns: b }) => {
                let slice_ns = slice_ns(log);
                a / slice_ns == b / slice_ns
            }
            _ => a == b,
        }
    }
}

/// The length of the time slices within which the usage of `log` shares a delta.
fn slice_ns(log: &SlidingLog) -> u64 {
    (log.period_ns() / DELTA_SLICES).max(SLICE_NS_MIN)
}

/// The time of merged usage. It is the later one, so that no unit expires early.
pub(crate) fn later(a: When, b: When) -> When {
    a.max(b)
}
