//! Carries a running billing period over to another billing day.
//!
//! The period keeps its start, and ends on the first new billing day that leaves it a whole month
//! or year. Its end thus depends on nothing but its start and the present day. A change that is
//! undone leaves no trace, and nodes agree in whichever order they learn of it.
//!
//! An unused period keeps its start too, if the one before it was used. Otherwise the new day would
//! reach back into that one. A customer's count therefore outlasts its usage by one period.

use super::{MS, WindowCount, WindowCounter, WindowGrid, WindowPart, WindowSpan, until_end_ns};
use crate::algorithm::Now;
use crate::model::BillingDay;

impl WindowCounter {
    /// The window of a count that did not begin on a boundary of this grid.
    #[cold]
    #[inline(never)]
    pub(super) fn continued_from(&self, start_ms: u64) -> WindowSpan {
        match &self.grid {
            WindowGrid::Calendar(it, _) if let Some(end_ms) = it.period_end_ms(start_ms) => {
                WindowSpan { start_ms, end_ms }
            }
            _ => self.window_at(start_ms),
        }
    }

    #[inline]
    fn continues(&self, length_ms: u64) -> bool {
        matches!(&self.grid, WindowGrid::Calendar(it, _) if it.continues(length_ms))
    }

    /// The longest that a continued period lasts. `None` means that the grid has no billing day.
    pub(crate) fn billing_period_ns_max(&self) -> Option<u64> {
        self.billing_day().map(|_| 2 * self.length_max_ns())
    }

    pub(crate) fn billing_day(&self) -> Option<BillingDay> {
        let WindowGrid::Calendar(calendar, _) = &self.grid else { return None };
        calendar.billing_day()
    }

    /// Moves `end_ns`, the end of a running window, to where this grid continues that window.
    pub(crate) fn continued_end_ns(&self, start_ms: u64, length_ms: u64, end_ns: u64) -> u64 {
        if !self.continues(length_ms) {
            return end_ns;
        }
        end_ns.saturating_add(self.window_from(start_ms).length_ns()).saturating_sub(length_ms * MS)
    }

    /// Converts a `count` of another grid, if this one continues its window of `length_ms`.
    pub(crate) fn continue_period(
        &self,
        count: WindowCount,
        length_ms: u64,
        now: Now,
    ) -> Option<WindowCount> {
        if !self.continues(length_ms) {
            return None;
        }
        let continued = if now.ns < count.ends_ns {
            let ends_ns = self.continued_end_ns(count.start_ms, length_ms, count.ends_ns);
            WindowCount { ends_ns, ..count }
        } else {
            // The count was stored, and the next period has begun on the former day.
            let start_ms = count.start_ms.saturating_add(length_ms);
            let ends_ns = count.ends_ns.saturating_add(self.window_from(start_ms).length_ns());
            let previous = self.to_previous(count.current);
            WindowCount { start_ms, ends_ns, previous, current: count.next, next: 0 }
        };
        let is_anchored = continued.current > 0 || continued.previous > 0;
        is_anchored.then(|| self.count_at(Some(continued), now))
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

    /// Like [`Self::part_of`], for a peer whose billing day may differ. If its period lasts longer
    /// here than that of `count` and `has_usage`, then `count` joins it.
    #[inline]
    pub(crate) fn join_window(
        &self,
        count: &mut WindowCount,
        (start_ms, length_ms): (u64, u64),
        has_usage: bool,
        now: Now,
    ) -> WindowPart {
        if start_ms == count.start_ms || !self.continues(length_ms) {
            return self.part_of(count, start_ms, length_ms);
        }
        let own = self.window_from(count.start_ms);
        let theirs = self.window_from(start_ms);
        let now_ms = now.unix_ns / MS;
        if theirs.start_ms >= own.end_ms {
            return self.part_of(count, start_ms, theirs.length_ms());
        } else if theirs.end_ms <= own.start_ms
            || theirs.end_ms.min(start_ms.saturating_add(length_ms)) <= now_ms
            || self.is_overtaken(theirs, own)
        {
            return WindowPart::Previous;
        }
        let is_longer = theirs.end_ms > own.end_ms
            || (theirs.end_ms == own.end_ms && theirs.start_ms < own.start_ms);
        if has_usage && is_longer {
            if self.is_overtaken(own, theirs) {
                count.current = 0;
            }
            count.start_ms = start_ms;
            count.ends_ns = now.ns.saturating_add(until_end_ns(theirs, now));
        }
        WindowPart::Current
    }

    /// Whether some node has begun the period `next` during the `continued` one, because its
    /// table had a billing day that ended `continued` earlier.
    fn is_overtaken(&self, continued: WindowSpan, next: WindowSpan) -> bool {
        let WindowGrid::Calendar(calendar, _) = &self.grid else { return false };
        next.end_ms > continued.end_ms
            && calendar.whole_period_ms(continued.start_ms).is_some_and(|ms| next.start_ms > ms)
    }
}
