//! The *finished period* of a calendar: its previous window, which is kept for reports until the current
//! one ends. It decides no check.

use super::{WindowCount, WindowCounter, WindowGrid, WindowPart};
use crate::model::Calendar;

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

    /// The start and the end of the current or the previous window of `count`, in Unix milliseconds.
    pub(crate) fn bounds_ms(&self, count: &WindowCount, is_previous: bool) -> (u64, u64) {
        let part = if is_previous { WindowPart::Previous } else { WindowPart::Current };
        let window = self.part(count, part);
        (window.start_ms, window.end_ms)
    }
}
