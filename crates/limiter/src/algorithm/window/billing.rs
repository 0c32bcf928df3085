//! Billing periods: months and years that begin on a customer's own day.
//!
//! A [`Period`] carries its billing day, and only a change of the key's row gives it another. A table
//! that lacks the row, or has yet to change, leaves it alone. The period ends on the first such day
//! that leaves it a whole month or year, so a change that is undone restores the former end.
//! The calendar month of a key without a row has no day, and yields to any period that has one.
//!
//! An unused period keeps its start too, if the one before it was used. Otherwise the new day would
//! reach back into that one. A customer's count therefore outlasts its usage by one period.

use std::cmp::{Ordering, Reverse};

use super::period::{ADOPTED, MINUTE_MS, Period, UNLISTED_CODE, day_code, is_adopted};
use super::{
    CachedWindow, MS, WindowCount, WindowCounter, WindowGrid, WindowPart, WindowSpan, until_end_ns,
};
use crate::algorithm::Now;
use crate::model::{BillingDay, Calendar, When};

impl WindowCounter {
    /// Makes these the parameters of a row with `day`, or of the keys without a row. That affects
    /// only months and years.
    pub(crate) fn set_row_day(&mut self, day: Option<BillingDay>) {
        let Some(calendar) = self.calendar() else { return };
        let calendar = calendar.clone().with_billing_day(day.unwrap_or(BillingDay::FIRST));
        self.day_code = calendar.billing_day().map_or(0, |it| day_code(day.and(Some(it))));
        self.grid = WindowGrid::Calendar(calendar, CachedWindow::default());
    }

    pub(crate) fn calendar(&self) -> Option<&Calendar> {
        let WindowGrid::Calendar(calendar, _) = &self.grid else { return None };
        Some(calendar)
    }

    /// The day on which new periods begin. `None` means that the windows are no billing periods.
    pub(crate) fn billing_day(&self) -> Option<BillingDay> {
        self.calendar()?.billing_day()
    }

    /// The same, unless it only stands in for a missing row.
    pub(crate) fn row_day(&self) -> Option<BillingDay> {
        self.billing_day().filter(|_| !self.is_unlisted())
    }

    pub(crate) fn is_unlisted(&self) -> bool {
        self.day_code == UNLISTED_CODE
    }

    /// Whether the window `id` is the calendar month or year of a key without a row.
    pub(crate) fn is_unlisted_period(id: u64) -> bool {
        Period::from_id(id).is_some_and(|it| it.day.is_none())
    }

    /// Whether `when` is a billing period that began a whole month or year after `start_ms`.
    pub(crate) fn has_begun_after(&self, when: When, start_ms: u64) -> bool {
        self.period_at(when).is_some_and(|later| self.follows(later, Period { start_ms, ..later }))
    }

    /// The start of the billing period `when`, if a new day has lengthened it, and the former day has come.
    pub(crate) fn overdue_start_ms(&self, when: When, now: Now) -> Option<u64> {
        let period = self.period_at(when).filter(|period| period.revision > 0)?;
        let whole_ms = self.calendar()?.whole_period_ms(period.start_ms)?;
        (whole_ms < now.unix_ns / MS).then_some(period.start_ms)
    }

    fn period_at(&self, when: When) -> Option<Period> {
        let When::Window { start_ms, length_ms } = when else { return None };
        self.foreign_period(start_ms, length_ms)
    }

    /// The longest that a continued period lasts. `None` means that the grid has no billing day.
    pub(crate) fn billing_period_ns_max(&self) -> Option<u64> {
        self.billing_day().map(|_| 2 * self.length_max_ns())
    }

    /// The period with this `id`. One that names no day follows this grid.
    fn period(&self, id: u64) -> Period {
        Period::from_id(id).unwrap_or(Period { start_ms: id, day: self.row_day(), revision: 0 })
    }

    /// The same for a window from elsewhere, unless that is of another kind.
    fn foreign_period(&self, id: u64, length_ms: u64) -> Option<Period> {
        let calendar = self.calendar().filter(|it| it.continues(length_ms))?;
        // In UTC, one in 30 periods of release 0.4 begins where a window of its length would.
        let is_fixed = Period::from_id(id).is_none()
            && calendar.is_fixed_length(id, length_ms)
            && self.window_at(id).start_ms != id;
        (!is_fixed).then(|| self.period(id))
    }

    fn span(&self, Period { start_ms, day, .. }: Period) -> WindowSpan {
        let window = self.window_at(start_ms);
        if day == self.row_day() && window.start_ms == start_ms {
            return window;
        }
        let day = day.unwrap_or(BillingDay::FIRST);
        let end_ms = self.calendar().and_then(|it| it.period_end_ms(start_ms, day));
        end_ms.map_or(window, |end_ms| WindowSpan { start_ms, end_ms })
    }

    /// The window of a count that a new key would not get.
    #[cold]
    #[inline(never)]
    pub(super) fn continued_from(&self, id: u64) -> WindowSpan {
        self.span(self.period(id))
    }

    /// The id of the window that begins at `start_ms`, some time after the window `earlier`.
    pub(super) fn later_id(&self, earlier: u64, start_ms: u64) -> u64 {
        if self.day_code == 0 {
            return start_ms;
        }
        // A day that the key has not had so far must not outrank the one that the peers continue.
        let earlier = self.period(earlier);
        let revision = if earlier.day == self.row_day() { earlier.revision } else { 0 };
        Period { start_ms, day: self.row_day(), revision }.to_id()
    }

    /// The id of the window after the window `id`.
    pub(super) fn next_id(&self, id: u64) -> u64 {
        let end_ms = self.window_from(id).end_ms;
        let has_row = self.row_day().is_some();
        self.later_id(id, if has_row { end_ms } else { self.window_at(end_ms).start_ms })
    }

    /// Whether `count` has another billing day than this grid.
    pub(crate) fn has_other_day(&self, count: &WindowCount) -> bool {
        self.day_code != 0 && self.period(count.start_ms).day != self.row_day()
    }

    /// Whether the row of this grid has another billing day than the saved period `id`.
    pub(crate) fn is_new_day_for(&self, id: u64) -> bool {
        self.row_day().is_some() && self.period(id).day != self.row_day()
    }

    /// Leads a count whose period has `ended` on another day back to this grid.
    #[cold]
    pub(super) fn roll_from_other_day(&self, ended: WindowCount, now: Now) -> WindowCount {
        let next_id = self.next_id(ended.start_ms);
        let end_ms = self.window_from(ended.start_ms).end_ms;
        self.count_at(anchored(self.count_after(ended, end_ms, next_id)), now)
    }

    /// The count of the period `id`, which follows the one that has `ended` at `end_ms`.
    fn count_after(&self, ended: WindowCount, end_ms: u64, id: u64) -> WindowCount {
        WindowCount {
            start_ms: id,
            ends_ns: moved_ns(ended.ends_ns, end_ms, self.window_from(id).end_ms),
            previous: self.to_previous(ended.current),
            current: ended.next,
            next: 0,
        }
    }

    /// `count` with an id that names its day, if it is a billing period.
    pub(super) fn with_day(&self, count: WindowCount) -> WindowCount {
        if self.day_code == 0 || Period::from_id(count.start_ms).is_some() {
            return count;
        }
        WindowCount { start_ms: self.period(count.start_ms).to_id(), ..count }
    }

    /// The start under which `count` is saved.
    pub(crate) fn saved_id(&self, count: &WindowCount) -> u64 {
        let is_adopted = self.row_day().is_some() && self.has_other_day(count);
        count.start_ms.saturating_add(if is_adopted { ADOPTED } else { 0 })
    }

    /// The day of a saved period, if a change has given it that day or this grid has no row.
    pub(crate) fn prevailing_day(&self, id: u64, length_ms: u64) -> Option<BillingDay> {
        self.foreign_period(id, length_ms).filter(|it| it.revision > 0 || self.is_unlisted())?.day
    }

    /// What this grid makes of the period `id`. `None` means that the key has got its first row.
    fn apply_row(&self, id: u64) -> Option<Period> {
        let period = self.period(id);
        match self.row_day() {
            Some(_) if period.day.is_none() => None,
            Some(day) if !is_adopted(id) => Some(period.revised(day)),
            _ => Some(period),
        }
    }

    /// The time that a saved window with `left_ns` has left after [`Self::resume`].
    pub(crate) fn continued_end_ns(&self, id: u64, length_ms: u64, left_ns: u64) -> u64 {
        let Some(saved) = self.foreign_period(id, length_ms) else { return left_ns };
        let end_ms = saved.start_ms.saturating_add(length_ms);
        let window = match self.apply_row(id) {
            Some(period) => self.span(period),
            None => self.window_at(end_ms.saturating_sub(left_ns.div_ceil(MS))),
        };
        moved_ns(left_ns, end_ms, window.end_ms)
    }

    /// Like [`Self::resume`], for a window that ends `after_id_ms` after its id.
    pub(crate) fn continue_period(
        &self,
        count: WindowCount,
        after_id_ms: u64,
        now: Now,
    ) -> Option<WindowCount> {
        let mark_ms = count.start_ms - self.period(count.start_ms).start_ms;
        self.resume(count, after_id_ms.saturating_add(mark_ms), now)
    }

    /// Converts a `count` of another grid, if its window of `length_ms` is a billing period that has
    /// usage or follows some.
    pub(crate) fn resume(
        &self,
        count: WindowCount,
        length_ms: u64,
        now: Now,
    ) -> Option<WindowCount> {
        let saved = self.foreign_period(count.start_ms, length_ms)?;
        let is_running = now.ns < count.ends_ns;
        let Some(mut period) = self.apply_row(count.start_ms) else {
            let current = if is_running { count.current.saturating_add(count.next) } else { 0 };
            return Some(WindowCount { current, ..self.count_at(None, now) });
        };
        let end_ms = saved.start_ms.saturating_add(length_ms);
        let new_end_ms = self.span(period).end_ms;
        let keeps_end = new_end_ms.abs_diff(end_ms) < MINUTE_MS;
        let is_plain = Period::from_id(count.start_ms).is_none();
        if is_plain && !keeps_end {
            // Only its end shows that the period has had another day.
            period.revision = period.day.map_or(0, |_| 1);
            period.day = self.billing_day();
        }
        let resumed = if is_plain && keeps_end && !self.is_unlisted() {
            // A rollback gets the period of release 0.4 as that has saved it.
            count
        } else if is_running || keeps_end {
            let ends_ns = moved_ns(count.ends_ns, end_ms, new_end_ms);
            let mark = if self.is_unlisted() && is_adopted(count.start_ms) { ADOPTED } else { 0 };
            WindowCount { start_ms: period.to_id().saturating_add(mark), ends_ns, ..count }
        } else {
            // The count was stored, and the next period has begun on the former day.
            self.count_after(count, end_ms, Period { start_ms: end_ms, ..period }.to_id())
        };
        anchored(resumed).map(|it| self.count_at(Some(it), now))
    }

    /// What is kept of the `units` of a window that has ended. A billing period only tells whether
    /// it had any, because a peer with other windows might take them for current.
    pub(super) fn to_previous(&self, units: u64) -> u64 {
        if self.billing_day().is_some() { units.min(1) } else { units }
    }

    /// Whether `count` has no usage left, and at most says when a billing period began.
    pub(crate) fn is_only_anchor(&self, count: &WindowCount, now_ns: u64) -> bool {
        self.billing_day().is_some()
            && count.next == 0
            && (count.current == 0 || count.ends_ns <= now_ns)
    }

    /// For how much longer `count` says when a billing period began.
    pub(crate) fn anchor_life_ns(&self, count: WindowCount, now: Now) -> u64 {
        let count = self.billing_day().map(|_| self.count_at(Some(count), now));
        let end_ns = match count {
            Some(WindowCount { current: 1.., ends_ns, .. }) => {
                ends_ns.saturating_add(self.length_max_ns())
            }
            Some(WindowCount { previous: 1.., ends_ns, .. }) => ends_ns,
            _ => 0,
        };
        end_ns.saturating_sub(now.ns)
    }

    /// Whether a peer that counts in the window `id` has yet to learn the period of `count`.
    pub(crate) fn is_unknown_to(&self, count: &WindowCount, id: u64) -> bool {
        self.day_code != 0 && id != count.start_ms && self.is_rival(count.start_ms, id)
    }

    #[cold]
    fn is_rival(&self, own_id: u64, their_id: u64) -> bool {
        let Some(theirs) = Period::from_id(their_id) else { return false };
        let own = self.period(own_id);
        // With the same day, the peer's period may also be the one before or after this node's.
        let (own_span, their_span) = (self.span(own), self.span(theirs));
        let overlaps = own.start_ms < their_span.end_ms && theirs.start_ms < own_span.end_ms;
        own.day != theirs.day || (overlaps && own.start_ms != theirs.start_ms)
    }

    /// Like [`Self::part_of`], for a peer whose table may differ. If its period `has_usage` and
    /// prevails, then `count` joins it.
    #[inline]
    pub(crate) fn join_window(
        &self,
        count: &mut WindowCount,
        (id, length_ms): (u64, u64),
        has_usage: bool,
        now: Now,
    ) -> WindowPart {
        if self.day_code == 0 {
            self.part_of(count, id, length_ms)
        } else if id == count.start_ms || id == self.period(count.start_ms).start_ms {
            WindowPart::Current
        } else if let Some(theirs) = self.foreign_period(id, length_ms) {
            self.join_period(count, theirs, length_ms, has_usage, now)
        } else {
            self.part_of(count, id, length_ms)
        }
    }

    #[cold]
    fn join_period(
        &self,
        count: &mut WindowCount,
        theirs: Period,
        length_ms: u64,
        has_usage: bool,
        now: Now,
    ) -> WindowPart {
        *count = self.with_day(*count);
        let own = self.period(count.start_ms);
        let own_span = self.span(own);
        let their_span = self.span(theirs);
        let end_ms = their_span.end_ms.min(theirs.start_ms.saturating_add(length_ms));
        if theirs.start_ms >= own_span.end_ms {
            return self.part_of(count, theirs.start_ms, their_span.length_ms());
        } else if end_ms <= own.start_ms.max(now.unix_ns / MS) {
            let is_same = theirs.start_ms == own.start_ms;
            return if is_same { WindowPart::Current } else { WindowPart::Previous };
        }
        if !self.prevails(theirs, own, count.current > 0) {
            return if self.follows(own, theirs) {
                WindowPart::Previous
            } else {
                WindowPart::Current
            };
        }
        if has_usage {
            if self.follows(theirs, own) {
                count.current = 0;
            }
            count.start_ms = theirs.to_id();
            count.ends_ns = now.ns.saturating_add(until_end_ns(their_span, now));
        }
        WindowPart::Current
    }

    /// Which of two running periods all nodes keep. The latest change decides, if there is one.
    fn prevails(&self, theirs: Period, own: Period, is_own_used: bool) -> bool {
        let rank = |it: Period| it.day.map(|_| it.revision);
        let end_ms = |it: Period| self.span(it).end_ms;
        // A change and its undoing have ended the peer's period here. Without usage, this node would
        // never tell the peer of the next one.
        if !is_own_used && theirs.day == own.day && self.follows(own, theirs) {
            return true;
        }
        match rank(theirs).cmp(&rank(own)) {
            Ordering::Greater => true,
            Ordering::Less => false,
            // No period may begin while another one runs.
            _ if self.follows(own, theirs) => true,
            _ if self.follows(theirs, own) => false,
            // One node has lengthened the period, and the other had no usage then.
            _ if theirs.day == own.day => {
                (end_ms(theirs), Reverse(theirs.start_ms)) > (end_ms(own), Reverse(own.start_ms))
            }
            // Nothing says whose table is newer, so the period that was used first stays.
            _ if !is_own_used && theirs.start_ms != own.start_ms => true,
            _ => {
                let order = |it: Period| (it.start_ms, end_ms(it), day_code(it.day));
                order(theirs) < order(own)
            }
        }
    }

    /// Whether `later` began a whole month or year after `earlier`, and so has a quota of its own.
    fn follows(&self, later: Period, earlier: Period) -> bool {
        let whole_ms = self.calendar().and_then(|it| it.whole_period_ms(earlier.start_ms));
        whole_ms.is_some_and(|ms| later.start_ms > ms)
    }
}

/// `count`, if any usage ties the key to its period.
fn anchored(count: WindowCount) -> Option<WindowCount> {
    count.parts().iter().any(|(_, units)| *units > 0).then_some(count)
}

/// Moves the time `ns` as far as an end has moved in Unix time.
fn moved_ns(ns: u64, from_ms: u64, to_ms: u64) -> u64 {
    let distance_ns = to_ms.abs_diff(from_ms).saturating_mul(MS);
    if to_ms > from_ms { ns.saturating_add(distance_ns) } else { ns.saturating_sub(distance_ns) }
}
