//! How long the windows of a grid can be.

use super::{DAY_NS, MS, WindowCounter, WindowGrid};
use crate::model::CalendarSpan;

impl WindowCounter {
    /// Whether the windows of this grid are longer than one of `length_ms`. The windows of one calendar
    /// differ a little, which does not count.
    pub(crate) fn is_longer_than(&self, length_ms: u64) -> bool {
        match &self.grid {
            WindowGrid::Period(period_ms) => *period_ms > length_ms,
            WindowGrid::Calendar(calendar, _) => {
                // No window of the span is shorter, even with a change of the clocks.
                let hours_min = match calendar.span() {
                    CalendarSpan::Day => 21,
                    CalendarSpan::Week(_) => 6 * 24,
                    CalendarSpan::Month => 27 * 24,
                    CalendarSpan::Year => 364 * 24,
                };
                hours_min * 3_600_000 > length_ms
            }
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
