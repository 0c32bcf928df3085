//! Moves the units of a calendar between the periods of two clocks that disagree.
//!
//! Clocks that are at most one period apart can both name each period, so its units stay with it. Between
//! other clocks, one's current period stands for the other's, and so does the finished one. Either way, no
//! unit is lost that a check counts, and the move back restores it.

use super::{WindowCount, WindowCounter, WindowPart, WindowSpan};
use crate::algorithm::Now;
use crate::model::{SavedUsage, When};

/// A period whose end is off by less than this stays as it is.
const TOLERANCE_NS: u64 = 1_000_000_000;

/// The outcome of [`WindowCounter::redated`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Redated {
    pub(crate) count: WindowCount,
    /// The totals of the periods that begin before this Unix time may be too low.
    pub(crate) doubted_ns: Option<u64>,
}

impl WindowCounter {
    /// Returns `count` in the period that the wall clock names, unless it is there already.
    pub(crate) fn redated(&self, count: &WindowCount, now: Now) -> Option<Redated> {
        let count = self.count_at(Some(*count), now);
        let fresh = self.count_at(None, now);
        if count.start_ms == fresh.start_ms && count.ends_ns.abs_diff(fresh.ends_ns) < TOLERANCE_NS
        {
            return None;
        }
        let WindowCount { previous, current, next, .. } = count;
        let (units, is_shifted) = match self.part_named(&count, self.window_at(fresh.start_ms)) {
            Some(WindowPart::Previous) => ([0, previous, current.saturating_add(next)], true),
            Some(WindowPart::Next) => ([current, next, 0], true),
            Some(WindowPart::Current) | None => ([previous, current, next], false),
        };
        // A shift lacks the finished period, and what the wrong clock has admitted is in another period.
        let start_ns = fresh.start_ms.saturating_mul(super::MS);
        let doubted_ns = is_shifted.then_some(if current > 0 { now.unix_ns } else { start_ns });
        let [previous, current, next] = units;
        Some(Redated { count: WindowCount { previous, current, next, ..fresh }, doubted_ns })
    }

    /// Returns the own window for which a peer's window `when` stands, if `their_current` is too far from
    /// those of `count` for a name to tell.
    pub(crate) fn counterpart(
        &self,
        count: &WindowCount,
        when: When,
        their_current: When,
    ) -> Option<When> {
        let When::Window { start_ms, .. } = their_current else { return None };
        if self.part_named(count, self.window_at(start_ms)).is_some() {
            return None;
        }
        let part = if when == their_current { WindowPart::Current } else { WindowPart::Previous };
        Some(self.when(count, part))
    }

    /// The age at which the `saved` period of a calendar ends when the wall clock says.
    pub(crate) fn age_by_name(&self, saved: &SavedUsage, now: Now) -> Option<u64> {
        self.calendar()?;
        let SavedUsage::Window { start_ms, length_ms, left_ns, .. } = *saved else { return None };
        let end_ns = start_ms.saturating_add(length_ms).saturating_mul(super::MS);
        Some(left_ns.saturating_add(now.unix_ns).saturating_sub(end_ns))
    }

    /// Whether the window that begins at `start_ms` is neither the current nor the finished one any more.
    pub(crate) fn has_outlived(&self, start_ms: u64, now: Now) -> bool {
        start_ms < self.previous_start_ms(&self.count_at(None, now))
    }

    fn part_named(&self, count: &WindowCount, window: WindowSpan) -> Option<WindowPart> {
        let parts = [WindowPart::Current, WindowPart::Previous, WindowPart::Next];
        parts.into_iter().find(|part| self.part(count, *part) == window)
    }
}
