//! The *finished period* of a calendar: its previous window, which is kept for reports until the current
//! one ends. It decides no check.

use super::{WindowCount, WindowCounter, WindowGrid, WindowPart, WindowSpan};
use crate::model::{Calendar, SavedUsage};

impl WindowCounter {
    /// The calendar, if the windows follow one. Only such a counter keeps its finished period.
    #[inline]
    pub(crate) fn calendar(&self) -> Option<&Calendar> {
        match &self.grid {
            WindowGrid::Period(_) => None,
            WindowGrid::Calendar(calendar, _) => Some(calendar),
        }
    }

    /// The most time until a calendar has nothing left to report of the stored `count`, whatever the wall
    /// clock says. `None` means that the windows follow no calendar.
    #[inline]
    pub(crate) fn kept_ns(&self, count: &WindowCount, now_ns: u64) -> Option<u64> {
        self.calendar()?;
        let later_windows = match *count {
            WindowCount { next: 1.., .. } => 2,
            WindowCount { current: 1.., .. } => 1,
            WindowCount { previous: 1.., .. } => 0,
            _ => return Some(0),
        };
        let end_ns = count.ends_ns.saturating_add(later_windows * self.length_max_ns());
        Some(end_ns.saturating_sub(now_ns))
    }

    /// Corrects `saved` if it has only a finished period, and is named with that period's length. A retired bucket
    /// advances like that, because it does not know the calendar.
    pub(crate) fn with_own_length(&self, saved: &SavedUsage) -> Option<SavedUsage> {
        let SavedUsage::Window { start_ms, length_ms, left_ns, units: units @ [(1..), 0, 0] } =
            *saved
        else {
            return None;
        };
        let finished = WindowSpan { start_ms: start_ms.checked_sub(length_ms)?, end_ms: start_ms };
        let own = self.window_at(start_ms);
        if own.length_ms() == length_ms || self.window_at(finished.start_ms) != finished {
            return None;
        }
        let left_ns = left_ns.saturating_add(own.length_ns()).saturating_sub(finished.length_ns());
        Some(SavedUsage::Window { start_ms, length_ms: own.length_ms(), left_ns, units })
    }

    /// The start and the end of the current or the previous window of `count`, in Unix milliseconds.
    pub(crate) fn bounds_ms(&self, count: &WindowCount, is_previous: bool) -> (u64, u64) {
        let part = if is_previous { WindowPart::Previous } else { WindowPart::Current };
        let window = self.part(count, part);
        (window.start_ms, window.end_ms)
    }
}
