//! Fixed windows, aligned to the Unix epoch or a calendar, and the sliding window counter.
//!
//! A fixed window is a counter, named by its start and length. It counts only the usage under that
//! name, and a unit is one tick. A sliding window adds the previous window, weighted by its overlap
//! with the last period. It admits a cost if `floor(previous * left / period) + current + cost <=
//! limit`. Here `left` is the rest of the window, rounded up. Both times are in milliseconds, and a unit
//! is `period` ticks.
//!
//! A window's end is fixed on the monotonic clock when it begins. The wall clock only positions the
//! next window, so a clock step never erases usage. A calendar later [follows](wrong_clock) a step that has lasted.

mod count;
mod finished;
mod former_periods;
mod span;
mod wrong_clock;

pub(crate) use self::count::{WindowCount, WindowPart};
use self::span::{CachedWindow, WindowSpan};
use super::now::Now;
use crate::model::{Calendar, CalendarSpan, Rate, Wait, When, Window};

const MS: u64 = 1_000_000;
const HOUR_NS: u64 = 3_600_000 * MS;
const DAY_NS: u64 = 24 * HOUR_NS;

/// The maximum capacity in ticks, as for the token bucket.
const FULL_TICKS_MAX: u64 = (1 << 62) - 1;

/// The parameters of a fixed or sliding window.
#[derive(Clone, Debug)]
pub(crate) struct WindowCounter {
    /// Units in a window.
    limit: u64,
    grid: WindowGrid,
    /// Whether the previous window counts too.
    sliding: bool,
    /// Ticks in a unit.
    per_unit: u64,
}

/// How time is divided into windows.
#[derive(Clone, Debug)]
enum WindowGrid {
    /// Periods of this many milliseconds since the Unix epoch.
    Period(u64),
    /// Calendar windows. Every check needs the current one, so it is cached.
    Calendar(Calendar, CachedWindow),
}

impl WindowCounter {
    /// Validates the parameters of a fixed window. The error says how to fix them.
    pub(crate) fn fixed(limit: u64, window: &Window) -> Result<Self, String> {
        let grid = match window {
            Window::Period(ns) => WindowGrid::Period(whole_ms(*ns)?),
            Window::Calendar(calendar) => {
                WindowGrid::Calendar(calendar.clone(), CachedWindow::default())
            }
        };
        Self::new(limit, grid, false, 1)
    }

    /// Like [`Self::fixed`], for a sliding window.
    pub(crate) fn sliding(limit: u64, period_ns: u64) -> Result<Self, String> {
        let period_ms = whole_ms(period_ns)?;
        Self::new(limit, WindowGrid::Period(period_ms), true, period_ms)
    }

    fn new(limit: u64, grid: WindowGrid, sliding: bool, per_unit: u64) -> Result<Self, String> {
        if limit == 0 {
            return Err("a limit of 0 lets nothing through; write `deny = true`".into());
        }
        let most = FULL_TICKS_MAX / per_unit;
        if limit > most {
            return Err(format!(
                "a limit of `{limit}` per window of this length cannot be counted exactly in 64 bits; \
                 lower it to {most} or less"
            ));
        }
        Ok(Self { limit, grid, sliding, per_unit })
    }

    pub(super) fn to_window(&self) -> Window {
        match &self.grid {
            WindowGrid::Period(period_ms) => Window::Period(period_ms * MS),
            WindowGrid::Calendar(calendar, _) => Window::Calendar(calendar.clone()),
        }
    }

    pub(crate) fn is_sliding(&self) -> bool {
        self.sliding
    }

    /// Units in a window.
    pub(crate) fn limit(&self) -> u64 {
        self.limit
    }

    /// Ticks in a unit.
    pub(crate) fn per_unit(&self) -> u64 {
        self.per_unit
    }

    /// The capacity in ticks, which is below 2^62.
    pub(crate) fn full(&self) -> u64 {
        self.limit * self.per_unit
    }

    /// The limit per window. For a calendar this uses the shortest window.
    pub(crate) fn rate(&self) -> Rate {
        let period_ns = match &self.grid {
            WindowGrid::Period(period_ms) => period_ms * MS,
            WindowGrid::Calendar(calendar, _) => match calendar.span() {
                CalendarSpan::Day => DAY_NS - HOUR_NS,
                CalendarSpan::Week(_) => 7 * DAY_NS - HOUR_NS,
                CalendarSpan::Month => 28 * DAY_NS,
                CalendarSpan::Year => 365 * DAY_NS,
            },
        };
        Rate { count: self.limit, period_ns }
    }

    /// The window length, or 0 for calendar windows, which vary.
    pub(crate) fn length_ms(&self) -> u64 {
        match self.grid {
            WindowGrid::Period(period_ms) => period_ms,
            WindowGrid::Calendar(..) => 0,
        }
    }

    /// Advances `count` to `now`. `None` gives an empty count.
    #[inline(always)]
    pub(crate) fn count_at(&self, count: Option<WindowCount>, now: Now) -> WindowCount {
        match count {
            Some(count) if now.ns < count.ends_ns => count,
            Some(count) => self.roll(count, now),
            None => {
                let window = self.current_window(now.unix_ns / MS);
                WindowCount {
                    start_ms: window.start_ms,
                    ends_ns: now.ns.saturating_add(until_end_ns(window, now)),
                    previous: 0,
                    current: 0,
                    next: 0,
                }
            }
        }
    }

    /// Converts `count` from the parameters `from`. A fixed window takes nothing from another one.
    pub(crate) fn count_of(&self, from: &Self, count: &WindowCount, now: Now) -> WindowCount {
        let count = from.count_at(Some(*count), now);
        if self.window_at(count.start_ms) == from.window_at(count.start_ms) {
            return count;
        }
        let units = (from.missing(&count, now.ns) / from.per_unit).saturating_add(count.next);
        WindowCount {
            current: self.units_from(from.length_ms(), units),
            ..self.count_at(None, now)
        }
    }

    /// What becomes current of the `units` of another window of `length_ms`. Members that get a much shorter
    /// window one by one put them into different ones, which merges add up. So that takes at most its limit.
    pub(super) fn units_from(&self, length_ms: u64, units: u64) -> u64 {
        /// Nearly every rollout spans several windows of this length, and one more of them is no gain.
        const BRIEF_MS: u64 = 2_000;
        match self.is_much_shorter(length_ms) {
            true if self.length_ms() > BRIEF_MS => units.min(self.limit),
            false if self.sliding => units,
            _ => 0,
        }
    }

    /// Whether this is a sliding window of less than half of `length_ms`.
    pub(crate) fn is_much_shorter(&self, length_ms: u64) -> bool {
        self.sliding && self.length_ms() < length_ms / 2
    }

    /// The window under which usage of the named one counts at `unix_ms`. `None` means that it is
    /// another counter: a fixed window of another grid.
    #[inline]
    pub(crate) fn resolve(
        &self,
        start_ms: u64,
        length_ms: u64,
        unix_ms: u64,
    ) -> Option<(u64, u64)> {
        let named = WindowSpan { start_ms, end_ms: start_ms.saturating_add(length_ms) };
        if self.sliding || self.window_at(start_ms) == named {
            return Some((start_ms, length_ms));
        }
        let own = self.window_at(start_ms);
        let own = if own.is_row_of(named) { own } else { self.window_of_period(named, unix_ms)? };
        Some((own.start_ms, own.length_ms()))
    }

    /// Advances a count whose window has ended, possibly several windows ago.
    #[inline(never)]
    fn roll(&self, ended: WindowCount, now: Now) -> WindowCount {
        let mut window = self.current_window(now.unix_ns / MS);
        let mut ends_ns = now.ns.saturating_add(until_end_ns(window, now));
        // The two clocks can disagree, so skip a window of which less than half is usable.
        // Otherwise a few leftover microseconds on the wall clock would grant another full limit.
        let usable_ns = ends_ns.saturating_sub(ended.ends_ns);
        if usable_ns < window.length_ns() / 2 {
            window = self.window_at(window.end_ms);
            ends_ns = ends_ns.saturating_add(window.length_ns());
        }
        let length_ns = window.length_ns();
        let begins_ns = i128::from(ends_ns) - i128::from(length_ns);
        let between_ns = begins_ns - i128::from(ended.ends_ns);
        let since_ns = now.ns - ended.ends_ns;
        // The second condition expires usage one window after its own, whatever the wall clock
        // does. `is_idle` therefore needs no wall clock.
        let is_near = |windows: u64| {
            between_ns < i128::from(length_ns / 2) + i128::from(length_ns) * i128::from(windows)
                && since_ns < length_ns.saturating_mul(windows + 1)
        };
        let (previous, current) = if is_near(0) {
            (ended.current, self.next_if(ended, |next| next.start_ms == window.start_ms))
        } else if is_near(1) {
            (self.next_if(ended, |next| next.end_ms == window.start_ms), 0)
        } else {
            (0, 0)
        };
        WindowCount { start_ms: window.start_ms, ends_ns, previous, current, next: 0 }
    }

    /// The usage of the window after `ended`, or 0 if that window fails the predicate.
    fn next_if(&self, ended: WindowCount, is: impl Fn(WindowSpan) -> bool) -> u64 {
        if ended.next > 0 && is(self.window_after(ended.start_ms)) { ended.next } else { 0 }
    }

    /// The missing ticks. `count` must be advanced to `now_ns`.
    #[inline(always)]
    pub(crate) fn missing(&self, count: &WindowCount, now_ns: u64) -> u64 {
        if !self.sliding {
            return count.current;
        }
        let weighted = count.previous.saturating_mul(self.left_ms(count, now_ns));
        // A part of a unit would deny a steady caller who keeps within the limit.
        let previous = weighted - weighted % self.per_unit;
        count.current.saturating_mul(self.per_unit).saturating_add(previous)
    }

    /// The rest of a sliding window, rounded up. If a clock step has extended the window, the
    /// previous one keeps its full weight until one period is left.
    fn left_ms(&self, count: &WindowCount, now_ns: u64) -> u64 {
        count.ends_ns.saturating_sub(now_ns).div_ceil(MS).min(self.per_unit)
    }

    /// The shortest wait until at most `most` ticks are missing, without further usage. `count`
    /// must be advanced to `now_ns`.
    #[inline(always)]
    pub(crate) fn until(&self, count: &WindowCount, now_ns: u64, most: u64) -> Wait {
        if self.missing(count, now_ns) <= most {
            return Wait::ZERO;
        }
        let at_ns = if self.sliding {
            self.sliding_until(count, most)
        } else if count.next <= most {
            count.ends_ns
        } else {
            count.ends_ns.saturating_add(self.window_after(count.start_ms).length_ns())
        };
        Wait::from_ns(at_ns.saturating_sub(now_ns))
    }

    /// Like [`Self::life_ns`], but a fixed window names its end even if it is unused.
    #[inline(always)]
    pub(crate) fn until_reset(&self, count: &WindowCount, now_ns: u64) -> Wait {
        if !self.sliding && count.next == 0 {
            return Wait::from_ns(count.ends_ns.saturating_sub(now_ns));
        }
        Wait::from_ns(self.life_ns(count, now_ns))
    }

    /// The time until no usage is left, not even a part of a unit. `count` must be advanced to `now_ns`.
    #[inline]
    pub(crate) fn life_ns(&self, count: &WindowCount, now_ns: u64) -> u64 {
        let after_ns = match *count {
            WindowCount { current: 0, next: 0, previous, .. } if previous == 0 || !self.sliding => {
                return 0;
            }
            WindowCount { next: 1.., .. } if !self.sliding => {
                self.window_after(count.start_ms).length_ns()
            }
            WindowCount { next: 1.., .. } => (self.per_unit * MS).saturating_mul(2),
            WindowCount { current: 1.., .. } if self.sliding => self.per_unit * MS,
            _ => 0,
        };
        count.ends_ns.saturating_add(after_ns).saturating_sub(now_ns)
    }

    /// The first time at which at most `most` ticks are missing. It searches three windows, because
    /// usage in the next window still has weight in the one after.
    fn sliding_until(&self, count: &WindowCount, most: u64) -> u64 {
        let period_ns = self.per_unit * MS;
        let next_ns = count.ends_ns;
        let after_ns = next_ns.saturating_add(period_ns);
        let end_ns = after_ns.saturating_add(period_ns);
        if let Some(at_ns) = self.first_time(count.previous, count.current, next_ns, most) {
            at_ns
        } else if let Some(at_ns) = self.first_time(count.current, count.next, after_ns, most) {
            at_ns.max(next_ns)
        } else if let Some(at_ns) = self.first_time(count.next, 0, end_ns, most) {
            at_ns.max(after_ns)
        } else {
            end_ns
        }
    }

    /// The first time at which at most `most` ticks are missing in a sliding window that ends at
    /// `ends_ns`, if there is one before its end. It may lie before the window.
    fn first_time(&self, previous: u64, current: u64, ends_ns: u64, most: u64) -> Option<u64> {
        let room = most.checked_sub(current.checked_mul(self.per_unit)?)?;
        let weighted_max = (room - room % self.per_unit).saturating_add(self.per_unit - 1);
        let Some(left_ms) = weighted_max.checked_div(previous) else {
            return Some(0);
        };
        (left_ms > 0).then(|| ends_ns.saturating_sub(left_ms.saturating_mul(MS)))
    }

    /// The start and length of the window at `now`, in Unix milliseconds.
    #[inline(always)]
    pub(crate) fn window(&self, count: &WindowCount, now: Now) -> (u64, u64) {
        let start_ms = self.count_at(Some(*count), now).start_ms;
        (start_ms, self.window_at(start_ms).length_ms())
    }

    /// Identifies one of the count's windows for a delta.
    pub(crate) fn when(&self, count: &WindowCount, part: WindowPart) -> When {
        let window = self.part(count, part);
        When::Window { start_ms: window.start_ms, length_ms: window.length_ms() }
    }

    /// Maps a [resolved](Self::resolve) window to an equal local one, or else to the first that overlaps it. The
    /// fallback is the current window, so a wrong clock loses no usage.
    pub(crate) fn part_of(&self, count: &WindowCount, start_ms: u64, length_ms: u64) -> WindowPart {
        let theirs = WindowSpan { start_ms, end_ms: start_ms.saturating_add(length_ms) };
        let order = [WindowPart::Current, WindowPart::Previous, WindowPart::Next];
        if self.part(count, WindowPart::Current) == theirs {
            return WindowPart::Current;
        }
        let mine = order.map(|part| (part, self.part(count, part)));
        let same = mine.iter().find(|(_, window)| *window == theirs);
        let overlapping = || mine.iter().find(|(_, window)| window.overlaps(theirs));
        same.or_else(overlapping).map_or(WindowPart::Current, |(part, _)| *part)
    }

    /// Whether a peer's window is the one before the previous. A refund for it has come too late.
    pub(crate) fn has_just_expired(
        &self,
        count: &WindowCount,
        start_ms: u64,
        length_ms: u64,
    ) -> bool {
        start_ms != count.start_ms
            && start_ms.saturating_add(length_ms) == self.previous_start_ms(count)
    }

    pub(super) fn previous_start_ms(&self, count: &WindowCount) -> u64 {
        self.part(count, WindowPart::Previous).start_ms
    }

    /// Adds `units` to one window, or removes them if they are negative. The count saturates at 0
    /// and `u64::MAX`. Returns the actual change.
    pub(crate) fn add(&self, count: &mut WindowCount, part: WindowPart, units: i64) -> i64 {
        let units_there = count.units_mut(part);
        let before = *units_there;
        *units_there = before.saturating_add_signed(units);
        let moved = i64::try_from(units_there.abs_diff(before)).unwrap_or(i64::MAX);
        if units < 0 { -moved } else { moved }
    }

    /// Whether all usage in the stored `count` has expired at `now_ns`, whatever the wall clock
    /// says. That of a calendar expires only with its [finished period](finished).
    pub(crate) fn is_idle(&self, count: &WindowCount, now_ns: u64) -> bool {
        if let Some(kept_ns) = self.kept_ns(count, now_ns) {
            return kept_ns == 0;
        }
        let Some(since_ns) = now_ns.checked_sub(count.ends_ns) else {
            return count.current == 0 && count.next == 0 && (count.previous == 0 || !self.sliding);
        };
        let length_ns = self.length_max_ns();
        let counts_ns = |windows: u64| length_ns.saturating_mul(windows);
        let (current_ns, next_ns) =
            if self.sliding { (counts_ns(1), counts_ns(2)) } else { (0, counts_ns(1)) };
        (count.current == 0 || since_ns >= current_ns) && (count.next == 0 || since_ns >= next_ns)
    }

    fn part(&self, count: &WindowCount, part: WindowPart) -> WindowSpan {
        match part {
            WindowPart::Previous => match self.window_at(count.start_ms).start_ms.checked_sub(1) {
                Some(before_ms) => self.window_at(before_ms),
                None => WindowSpan { start_ms: 0, end_ms: 0 },
            },
            WindowPart::Current => self.window_at(count.start_ms),
            WindowPart::Next => self.window_after(count.start_ms),
        }
    }

    fn window_after(&self, start_ms: u64) -> WindowSpan {
        self.window_at(self.window_at(start_ms).end_ms)
    }

    /// The longest that a window can be. Summer time moves no clock by more than two hours.
    pub(crate) fn length_max_ns(&self) -> u64 {
        match &self.grid {
            WindowGrid::Period(period_ms) => period_ms * MS,
            WindowGrid::Calendar(calendar, _) => match calendar.span() {
                CalendarSpan::Day => DAY_NS + 2 * HOUR_NS,
                CalendarSpan::Week(_) => 8 * DAY_NS,
                CalendarSpan::Month => 32 * DAY_NS,
                CalendarSpan::Year => 367 * DAY_NS,
            },
        }
    }

    /// Like [`Self::window_at`] for the present time, and caches the result.
    fn current_window(&self, unix_ms: u64) -> WindowSpan {
        let window = self.window_at(unix_ms);
        if let WindowGrid::Calendar(_, cache) = &self.grid {
            cache.set(window);
        }
        window
    }

    #[inline]
    fn window_at(&self, unix_ms: u64) -> WindowSpan {
        match &self.grid {
            WindowGrid::Period(period_ms) => {
                let start_ms = unix_ms - unix_ms % period_ms;
                WindowSpan { start_ms, end_ms: start_ms.saturating_add(*period_ms) }
            }
            WindowGrid::Calendar(calendar, cache) => {
                cache.get().filter(|window| window.contains(unix_ms)).unwrap_or_else(|| {
                    let (start_ms, end_ms) = calendar.window_at(unix_ms);
                    WindowSpan { start_ms, end_ms }
                })
            }
        }
    }
}

/// Nanoseconds from `now` to the end of the window by the wall clock.
fn until_end_ns(window: WindowSpan, now: Now) -> u64 {
    window.end_ms.saturating_mul(MS).saturating_sub(now.unix_ns)
}

/// Converts a window length, which must be a positive whole number of milliseconds.
fn whole_ms(ns: u64) -> Result<u64, String> {
    if ns == 0 || !ns.is_multiple_of(MS) {
        return Err(
            "the window must be a whole number of milliseconds, at least one; write `1ms` or \
                    more, such as `60s`"
                .into(),
        );
    }
    Ok(ns / MS)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SECOND: u64 = 1_000 * MS;
    const MINUTE: u64 = 60 * SECOND;
    /// 2026-12-01T12:00:00Z.
    const NOON: u64 = 1_796_126_400 * SECOND;

    fn fixed(limit: u64, period_ns: u64) -> WindowCounter {
        WindowCounter::fixed(limit, &Window::Period(period_ns)).unwrap()
    }

    fn sliding(limit: u64, period_ns: u64) -> WindowCounter {
        WindowCounter::sliding(limit, period_ns).unwrap()
    }

    fn by_calendar(limit: u64, span: CalendarSpan, zone: &str) -> WindowCounter {
        let calendar = Calendar::new(span, zone).unwrap();
        WindowCounter::fixed(limit, &Window::Calendar(calendar)).unwrap()
    }

    /// The time `ns` after noon on both clocks. The monotonic clock starts at noon.
    fn at(ns: u64) -> Now {
        at_walls(ns, ns)
    }

    /// Like `at`, with a separate offset for the wall clock.
    fn at_walls(ns: u64, wall_ns: u64) -> Now {
        Now { ns, unix_ns: NOON + wall_ns }
    }

    fn unix_ns(time: &str) -> u64 {
        let time: jiff::Timestamp = time.parse().unwrap();
        u64::try_from(time.as_nanosecond()).unwrap()
    }

    /// Spends `cost` if it fits, and otherwise returns the wait.
    fn call(
        counter: &WindowCounter,
        count: &mut Option<WindowCount>,
        now: Now,
        cost: u64,
    ) -> Option<Wait> {
        let mut rolled = counter.count_at(*count, now);
        let most = counter.full() - cost * counter.per_unit();
        let wait = counter.until(&rolled, now.ns, most);
        if wait == Wait::ZERO {
            counter.add(&mut rolled, WindowPart::Current, i64::try_from(cost).unwrap());
        }
        *count = Some(rolled);
        (wait != Wait::ZERO).then_some(wait)
    }

    /// Makes `calls` checks of one unit, and returns how many pass.
    fn passed(
        counter: &WindowCounter,
        count: &mut Option<WindowCount>,
        now: Now,
        calls: usize,
    ) -> usize {
        (0..calls).filter(|_| call(counter, count, now, 1).is_none()).count()
    }

    #[test]
    fn rejects_invalid_parameters() {
        let fixed = |limit, ns| WindowCounter::fixed(limit, &Window::Period(ns)).unwrap_err();
        let sliding = |limit, ns| WindowCounter::sliding(limit, ns).unwrap_err();
        for refused in [fixed(0, SECOND), sliding(0, SECOND)] {
            assert!(refused.contains("deny = true"), "{refused}");
        }
        for refused in [fixed(1, 0), fixed(1, MS - 1), sliding(1, MS + 1), sliding(1, 0)] {
            assert!(refused.contains("whole number of milliseconds"), "{refused}");
            assert!(refused.contains("`1ms` or more"), "{refused}");
        }
    }

    #[test]
    fn accepts_the_largest_limit_that_fits_and_refuses_one_more() {
        let most = FULL_TICKS_MAX / 60_000;
        let counter = sliding(most, MINUTE);
        assert_eq!(counter.full(), most * 60_000);
        let refusal = WindowCounter::sliding(most + 1, MINUTE).unwrap_err();
        assert!(refusal.contains(&format!("lower it to {most} or less")), "{refusal}");
        assert_eq!(fixed(FULL_TICKS_MAX, MINUTE).full(), FULL_TICKS_MAX);
        assert!(WindowCounter::fixed(FULL_TICKS_MAX + 1, &Window::Period(MINUTE)).is_err());
    }

    #[test]
    fn reports_its_parameters() {
        let minute = fixed(100, MINUTE);
        assert_eq!((minute.limit(), minute.per_unit(), minute.full()), (100, 1, 100));
        assert_eq!((minute.length_ms(), minute.rate().period_ns), (60_000, MINUTE));
        let minute = sliding(100, MINUTE);
        assert_eq!((minute.limit(), minute.per_unit(), minute.full()), (100, 60_000, 6_000_000));
        let month = by_calendar(100, CalendarSpan::Month, "UTC");
        assert_eq!(
            (month.length_ms(), month.rate()),
            (0, Rate { count: 100, period_ns: 28 * DAY_NS })
        );
        let day = by_calendar(100, CalendarSpan::Day, "UTC");
        assert_eq!(day.rate().period_ns, 23 * HOUR_NS);
    }

    #[test]
    fn a_fixed_window_lets_two_limits_through_around_its_edge() {
        let (counter, mut count) = (fixed(100, MINUTE), None);
        assert_eq!(passed(&counter, &mut count, at(59 * SECOND), 101), 100);
        let denied = call(&counter, &mut count, at(59 * SECOND), 1);
        assert_eq!(denied, Some(Wait::from_ns(SECOND)));
        assert_eq!(call(&counter, &mut count, at(MINUTE - 1), 1), Some(Wait::from_ns(1)));
        assert_eq!(passed(&counter, &mut count, at(MINUTE), 101), 100);
    }

    #[test]
    fn the_wait_of_a_sliding_window_follows_from_its_decay() {
        let (counter, mut count) = (sliding(10, MINUTE), None);
        assert_eq!(passed(&counter, &mut count, at(59 * SECOND), 10), 10);
        let denied = call(&counter, &mut count, at(59 * SECOND), 1);
        assert_eq!(denied, Some(Wait::from_ns(SECOND + MS)));
        assert_eq!(passed(&counter, &mut count, at(MINUTE + MS), 2), 1);
        assert_eq!(call(&counter, &mut count, at(66 * SECOND), 1), Some(Wait::from_ns(MS)));
        assert_eq!(call(&counter, &mut count, at(66 * SECOND + MS), 1), None);
    }

    #[test]
    fn a_steady_caller_within_the_limit_of_a_sliding_window_passes() {
        for (limit, every_ms) in [(1, 1_300), (1, 1_001), (2, 510), (3, 340)] {
            let (counter, mut count) = (sliding(limit, SECOND), None);
            let denied =
                |n: &u64| call(&counter, &mut count, at((n * every_ms + 1) * MS + 1), 1).is_some();
            assert_eq!(
                (0..90).filter(denied).count(),
                0,
                "{limit} per second, every {every_ms} ms"
            );
        }
    }

    #[test]
    fn a_sliding_window_weights_the_previous_one_by_its_overlap() {
        let (counter, mut count) = (sliding(100, MINUTE), None);
        assert_eq!(passed(&counter, &mut count, at(30 * SECOND), 80), 80);
        assert_eq!(passed(&counter, &mut count, at(75 * SECOND), 30), 30);
        assert_eq!(counter.missing(&count.unwrap(), 75 * SECOND), 90 * 60_000);
        assert_eq!(passed(&counter, &mut count, at(75 * SECOND), 11), 10);
    }

    #[test]
    fn around_two_edges() {
        let bursts = [900 * MS, 1_100 * MS, 1_900 * MS];
        let all = |counter: &WindowCounter| {
            let mut count = None;
            bursts.map(|ns| passed(counter, &mut count, at(ns), 100))
        };
        assert_eq!(all(&fixed(100, SECOND)), [100, 100, 0]);
        assert_eq!(all(&sliding(100, SECOND)), [100, 10, 80]);
    }

    #[test]
    fn a_day_waits_for_the_next_midnight_of_its_zone() {
        let counter = by_calendar(3, CalendarSpan::Day, "Europe/Berlin");
        for (time, secs) in [("2026-10-24T22:30:00Z", 88_200), ("2027-03-27T23:30:00Z", 81_000)] {
            let now = Now { ns: 5, unix_ns: unix_ns(time) };
            let mut count = None;
            assert_eq!(passed(&counter, &mut count, now, 4), 3);
            let wait = Wait::from_ns(secs * SECOND);
            assert_eq!(call(&counter, &mut count, now, 1), Some(wait), "{time}");
            assert_eq!(counter.until(&count.unwrap(), now.ns, 0), wait, "{time}");
            let midnight = Now { ns: 5 + wait.to_ns(), unix_ns: now.unix_ns + wait.to_ns() };
            assert_eq!(passed(&counter, &mut count, midnight, 4), 3, "{time}");
        }
    }

    #[test]
    fn a_month_waits_for_the_next_first() {
        let counter = by_calendar(3, CalendarSpan::Month, "UTC");
        for (time, end) in [
            ("2027-03-31T12:00:00Z", "2027-04-01T00:00:00Z"),
            ("2028-02-29T12:00:00Z", "2028-03-01T00:00:00Z"),
        ] {
            let now = Now { ns: 0, unix_ns: unix_ns(time) };
            let mut count = None;
            assert_eq!(passed(&counter, &mut count, now, 4), 3);
            let wait = Wait::from_ns(unix_ns(end) - now.unix_ns);
            assert_eq!(call(&counter, &mut count, now, 1), Some(wait), "{time}");
        }
    }

    #[test]
    fn a_wall_clock_set_back_an_hour_gives_one_fresh_window_a_minute() {
        let (counter, mut count) = (fixed(5, MINUTE), None);
        assert_eq!(passed(&counter, &mut count, at(30 * SECOND), 5), 5);
        for second in 31..=120 {
            let now = Now { ns: second * SECOND, unix_ns: NOON + second * SECOND - HOUR_NS };
            let mut probe = count;
            match call(&counter, &mut probe, now, 1) {
                None => assert!([60, 120].contains(&second), "{second}"),
                Some(wait) => assert!(wait <= Wait::from_ns(MINUTE), "{second} {wait:?}"),
            }
            if second == 60 {
                assert_eq!(passed(&counter, &mut count, now, 6), 5);
            }
        }
    }

    #[test]
    fn a_wall_clock_set_back_half_a_window_cuts_the_next_to_a_half() {
        let (counter, mut count) = (fixed(5, MINUTE), None);
        assert_eq!(passed(&counter, &mut count, at(50 * SECOND), 5), 5);
        // The window in progress keeps its end.
        let now = at_walls(59 * SECOND, 29 * SECOND);
        assert_eq!(call(&counter, &mut count, now, 1), Some(Wait::from_ns(SECOND)));
        let now = at_walls(60 * SECOND, 30 * SECOND);
        assert_eq!(passed(&counter, &mut count, now, 6), 5);
        assert_eq!(call(&counter, &mut count, now, 1), Some(Wait::from_ns(30 * SECOND)));
        assert_eq!(count.unwrap().start_ms, NOON / MS);
    }

    #[test]
    fn a_window_that_the_wall_clock_has_not_quite_ended_is_not_begun_again() {
        for counter in [fixed(5, MINUTE), sliding(5, MINUTE)] {
            let mut count = None;
            assert_eq!(passed(&counter, &mut count, at(59 * SECOND), 5), 5);
            // The microsecond that is left on the wall clock must not become a window.
            let now = at_walls(MINUTE, MINUTE - 1_000);
            let rolled = counter.count_at(count, now);
            assert_eq!(rolled.start_ms, NOON / MS + 60_000);
            assert_eq!((rolled.ends_ns, rolled.previous), (2 * MINUTE + 1_000, 5));
            // The weight of the previous window is capped at 1.
            let missing = if counter.sliding { 5 * 60_000 } else { 0 };
            assert_eq!(counter.missing(&rolled, now.ns), missing);
        }
    }

    #[test]
    fn a_wall_clock_set_forward_ends_no_window_early() {
        let (counter, mut count) = (sliding(10, MINUTE), None);
        assert_eq!(passed(&counter, &mut count, at(50 * SECOND), 10), 10);
        let now = at_walls(55 * SECOND, 55 * SECOND + HOUR_NS);
        assert_eq!(call(&counter, &mut count, now, 1), Some(Wait::from_ns(5 * SECOND + MS)));
        // The wall clock has jumped an hour, but the ended window still counts as the previous one.
        let now = at_walls(66 * SECOND, 66 * SECOND + HOUR_NS);
        assert_eq!(call(&counter, &mut count, now, 1), None);
        let rolled = count.unwrap();
        assert_eq!((rolled.previous, rolled.current), (10, 1));
        assert_eq!(rolled.start_ms, (NOON + HOUR_NS + MINUTE) / MS);
    }

    #[test]
    fn a_window_that_a_step_forward_would_make_short_is_joined_to_the_next() {
        let (counter, mut count) = (fixed(5, MINUTE), None);
        assert_eq!(passed(&counter, &mut count, at(50 * SECOND), 5), 5);
        // On the wall clock, the new window has only a second left.
        let now = at_walls(MINUTE, MINUTE + 59 * SECOND);
        assert_eq!(passed(&counter, &mut count, now, 6), 5);
        assert_eq!(count.unwrap().start_ms, NOON / MS + 120_000);
        assert_eq!(call(&counter, &mut count, now, 1), Some(Wait::from_ns(61 * SECOND)));
    }

    #[test]
    fn some_milliseconds_between_the_clocks_leave_the_windows_adjacent() {
        let counter = sliding(10, MINUTE);
        for wall_ns in [MINUTE - 3 * MS, MINUTE + 3 * MS] {
            let mut count = None;
            assert_eq!(passed(&counter, &mut count, at(50 * SECOND), 10), 10);
            let rolled = counter.count_at(count, at_walls(MINUTE, wall_ns));
            assert_eq!((rolled.previous, rolled.current), (10, 0), "{wall_ns}");
            assert_eq!(rolled.start_ms, NOON / MS + 60_000, "{wall_ns}");
        }
    }

    #[test]
    fn a_window_becomes_the_one_before_and_then_counts_no_more() {
        let counter = sliding(10, MINUTE);
        let mut count = counter.count_at(None, at(0));
        for (part, units) in
            [(WindowPart::Previous, 1), (WindowPart::Current, 2), (WindowPart::Next, 3)]
        {
            assert_eq!(counter.add(&mut count, part, units), units);
        }
        let parts = |ns| {
            let rolled = counter.count_at(Some(count), at(ns));
            (rolled.previous, rolled.current, rolled.next)
        };
        assert_eq!(parts(MINUTE - 1), (1, 2, 3));
        assert_eq!(parts(MINUTE), (2, 3, 0));
        assert_eq!(parts(2 * MINUTE - 1), (2, 3, 0));
        assert_eq!(parts(2 * MINUTE), (3, 0, 0));
        assert_eq!(parts(3 * MINUTE - 1), (3, 0, 0));
        assert_eq!(parts(3 * MINUTE), (0, 0, 0));
    }

    #[test]
    fn adding_saturates_and_returns_the_actual_change() {
        let counter = fixed(10, MINUTE);
        let mut count = counter.count_at(None, at(0));
        assert_eq!(counter.add(&mut count, WindowPart::Current, 5), 5);
        assert_eq!(counter.add(&mut count, WindowPart::Current, -3), -3);
        assert_eq!(counter.add(&mut count, WindowPart::Current, i64::MIN), -2);
        assert_eq!(counter.add(&mut count, WindowPart::Previous, -1), 0);
        for _ in 0..3 {
            counter.add(&mut count, WindowPart::Next, i64::MAX);
        }
        assert_eq!((count.current, count.previous, count.next), (0, 0, u64::MAX));
    }

    #[test]
    fn a_peers_window_is_matched_exactly_or_by_overlap() {
        let counter = fixed(10, MINUTE);
        let count = counter.count_at(None, at(MINUTE));
        let noon_ms = NOON / MS;
        let part = |from_noon_ms: u64, length_ms| {
            counter.part_of(&count, noon_ms + from_noon_ms, length_ms)
        };
        assert_eq!(part(60_000, 60_000), WindowPart::Current);
        assert_eq!(part(0, 60_000), WindowPart::Previous);
        assert_eq!(part(120_000, 60_000), WindowPart::Next);
        // The lengths differ if only one node has reloaded the limit.
        assert_eq!(part(60_000, 3_600_000), WindowPart::Current);
        assert_eq!(part(119_000, 1_000), WindowPart::Current);
        assert_eq!(part(59_000, 1_000), WindowPart::Previous);
        assert_eq!(part(120_000, 1_000), WindowPart::Next);
        // A clock that is far off.
        assert_eq!(part(180_000, 60_000), WindowPart::Current);
        assert_eq!(counter.part_of(&count, 0, 60_000), WindowPart::Current);
        assert_eq!(counter.part_of(&count, u64::MAX, u64::MAX), WindowPart::Current);
        for part in [WindowPart::Previous, WindowPart::Current, WindowPart::Next] {
            let When::Window { start_ms, length_ms } = counter.when(&count, part) else {
                panic!("a window counter reports windows")
            };
            assert_eq!(counter.part_of(&count, start_ms, length_ms), part);
        }
    }

    /// Such rows counted nowhere, so a merge lost the usage of a partition.
    #[test]
    fn a_long_window_knows_its_length_as_a_row_of_the_tail_has_it() {
        let cut = [(36_500 * DAY_NS, (1 << 31) - 3), (30 * DAY_NS + 500 * MS, 30 * 86_400)];
        for (period_ns, row_s) in cut {
            assert_eq!(fixed(1, period_ns).resolve(0, row_s * 1_000, 0), Some((0, period_ns / MS)));
            assert_eq!(fixed(1, period_ns).resolve(0, 29 * DAY_NS / MS, 0), None);
        }
    }

    #[test]
    fn days_of_different_lengths_follow_each_other() {
        let counter = by_calendar(10, CalendarSpan::Day, "Europe/Berlin");
        let now = Now { ns: 0, unix_ns: unix_ns("2026-10-25T12:00:00Z") };
        let count = counter.count_at(None, now);
        let hours = |part| match counter.when(&count, part) {
            When::Window { length_ms, .. } => length_ms / 3_600_000,
            other => panic!("{other:?}"),
        };
        assert_eq!(
            [WindowPart::Previous, WindowPart::Current, WindowPart::Next].map(hours),
            [24, 25, 24]
        );
        assert_eq!(counter.window(&count, now).1, 25 * 3_600_000);
        let mut count = count;
        counter.add(&mut count, WindowPart::Current, 20);
        counter.add(&mut count, WindowPart::Next, 20);
        let wait = counter.until(&count, 0, 10);
        assert_eq!(wait, Wait::from_ns(11 * HOUR_NS + DAY_NS));
    }

    #[test]
    fn caches_the_calendar_window() {
        let counter = by_calendar(10, CalendarSpan::Year, "Europe/Berlin");
        let WindowGrid::Calendar(calendar, cache) = &counter.grid else { panic!("a calendar") };
        assert_eq!(cache.get(), None);
        counter.count_at(None, at(0));
        let (start_ms, end_ms) = calendar.window_at(NOON / MS);
        let year = WindowSpan { start_ms, end_ms };
        assert_eq!(cache.get(), Some(year));
        assert_eq!(cache.clone().get(), Some(year));
        // The cache ignores windows that it cannot represent.
        for window in [
            WindowSpan { start_ms: 500, end_ms: 1_000 },
            WindowSpan { start_ms: 0, end_ms: 1_500 },
            WindowSpan { start_ms: 0, end_ms: u64::MAX },
            WindowSpan {
                start_ms: u64::MAX / 1_000 * 1_000 - 1_000,
                end_ms: u64::MAX / 1_000 * 1_000,
            },
        ] {
            cache.set(window);
            assert_eq!(cache.get(), Some(year));
        }
    }

    #[test]
    fn extreme_times_do_not_panic() {
        let last = Now { ns: u64::MAX, unix_ns: u64::MAX };
        let week = CalendarSpan::Week(jiff::civil::Weekday::Monday);
        for counter in
            [fixed(1, u64::MAX / MS * MS), sliding(1, MS), by_calendar(1, week, "Asia/Tokyo")]
        {
            let mut count = Some(WindowCount {
                start_ms: u64::MAX,
                ends_ns: 0,
                previous: u64::MAX,
                current: u64::MAX,
                next: u64::MAX,
            });
            assert!(!counter.is_idle(&count.unwrap(), 0));
            counter.until(&count.unwrap(), 0, 0);
            counter.missing(&count.unwrap(), u64::MAX);
            counter.part_of(&count.unwrap(), u64::MAX, u64::MAX);
            counter.when(&count.unwrap(), WindowPart::Next);
            call(&counter, &mut count, last, 1);
            call(&counter, &mut None, last, 1);
            call(&counter, &mut count, Now { ns: 0, unix_ns: 0 }, 1);
        }
    }

    proptest! {
        /// Compares the wait with an exhaustive search, for small periods.
        #[test]
        fn the_wait_is_the_smallest(
            period_ms in 1_u64..6,
            is_sliding: bool,
            parts in prop::array::uniform3(0_u64..5),
            into_ns in 0..5 * MS,
            most in 0_u64..40,
        ) {
            let period_ns = period_ms * MS;
            let counter = if is_sliding { sliding(10, period_ns) } else { fixed(10, period_ns) };
            let start_ms = NOON / period_ns * period_ms;
            let now = Now { ns: into_ns % period_ns, unix_ns: start_ms * MS + into_ns % period_ns };
            let [previous, current, next] = parts;
            let count = WindowCount { start_ms, ends_ns: period_ns, previous, current, next };
            let missing_after = |ns: u64| {
                let now = Now { ns: now.ns + ns, unix_ns: now.unix_ns + ns };
                counter.missing(&counter.count_at(Some(count), now), now.ns)
            };
            // The missing ticks change only at whole milliseconds.
            let changes = (1..=4 * period_ms).map(|ms| ms * MS).filter(|ns| *ns > now.ns);
            let first = std::iter::once(0)
                .chain(changes.map(|ns| ns - now.ns))
                .find(|ns| missing_after(*ns) <= most);
            let wait = counter.until(&count, now.ns, most).to_ns();
            prop_assert_eq!(Some(wait), first);
            if wait > 0 {
                prop_assert!(missing_after(wait - 1) > most);
            }
        }

        /// No wall clock reading revives the usage of an idle count.
        #[test]
        fn an_idle_count_stays_empty(
            is_sliding: bool,
            parts in prop::array::uniform3(0_u64..2),
            now_ms in 0_u64..300_000,
            later_ms in 0_u64..100_000,
            wall_ms in 0_u64..400_000,
        ) {
            let counter = if is_sliding { sliding(10, MINUTE) } else { fixed(10, MINUTE) };
            let [previous, current, next] = parts;
            let start_ms = NOON / MS;
            let count = WindowCount { start_ms, ends_ns: MINUTE, previous, current, next };
            if counter.is_idle(&count, now_ms * MS) {
                let now = at_walls((now_ms + later_ms) * MS, wall_ms * MS);
                let rolled = counter.count_at(Some(count), now);
                prop_assert_eq!(counter.missing(&rolled, now.ns), 0);
                prop_assert_eq!(counter.until(&rolled, now.ns, 0), Wait::ZERO);
                prop_assert_eq!(rolled.next, 0);
            } else if wall_ms == now_ms {
                let rolled = counter.count_at(Some(count), at(now_ms * MS));
                prop_assert!(counter.missing(&rolled, now_ms * MS) > 0 || rolled.next > 0);
            }
        }

        /// Intermediate reads change nothing unless the wall clock steps.
        #[test]
        fn a_count_may_be_rolled_at_any_time_between(
            parts in prop::array::uniform3(0_u64..3),
            mut times in prop::collection::vec(0..4 * MINUTE, 1..5),
        ) {
            times.sort_unstable();
            let counter = sliding(10, MINUTE);
            let [previous, current, next] = parts;
            let start_ms = NOON / MS;
            let count = WindowCount { start_ms, ends_ns: MINUTE, previous, current, next };
            let stepwise =
                times.iter().fold(count, |count, &ns| counter.count_at(Some(count), at(ns)));
            let last = times[times.len() - 1];
            prop_assert_eq!(stepwise, counter.count_at(Some(count), at(last)));
        }
    }
}
