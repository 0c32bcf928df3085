//! How long the windows of a grid can be.

use super::{DAY_NS, MS, WindowCounter, WindowGrid};
use crate::model::CalendarSpan;

impl WindowCounter {
    /// Whether the windows of this grid are longer than one of `length_ms`. In a calendar, that takes
    /// another span, such as a month instead of a week.
    pub(crate) fn is_longer_than(&self, length_ms: u64) -> bool {
        match self.grid {
            WindowGrid::Period(period_ms) => period_ms > length_ms,
            WindowGrid::Calendar(..) => self.length_max_ns() / MS / 2 > length_ms,
        }
    }

    pub(super) fn length_max_ns(&self) -> u64 {
        match &self.grid {
            WindowGrid::Period(period_ms) => period_ms * MS,
            WindowGrid::Calendar(calendar, _) => match calendar.span() {
                CalendarSpan::Day => 2 * DAY_NS,
                CalendarSpan::Week(_) => 8 * DAY_NS,
                CalendarSpan::Month => 32 * DAY_NS,
                CalendarSpan::Year => 367 * DAY_NS,
            },
        }
    }
}
