//! Reads the billing periods of releases up to 0.8.0, which are no windows of any grid. Journals and
//! voters' files keep them, so this module outlasts the peers of those releases.
//!
//! Those releases *stretch* the running period to a new billing day. From 0.5.0 on they also *mark* each
//! period: they add a revision and the day to its start, as seconds and milliseconds. They take a plain
//! start for their own period, so nothing is translated on the way to them.

use jiff::Timestamp;

use super::{DAY_NS, MS, WindowCount, WindowCounter, WindowGrid, WindowSpan};
use crate::model::{BillingDay, Calendar, CalendarSpan};

/// A window of a calendar begins on a whole minute.
const MINUTE_MS: u64 = 60_000;

impl WindowCounter {
    /// The own window in which a former release's `period` counts at `unix_ms`, if it is such a period.
    #[cold]
    pub(super) fn window_of_period(&self, period: WindowSpan, unix_ms: u64) -> Option<WindowSpan> {
        let WindowGrid::Calendar(calendar, _) = &self.grid else { return None };
        let days = match calendar.span() {
            CalendarSpan::Month => 27..=62,
            CalendarSpan::Year => 364..=732,
            CalendarSpan::Day | CalendarSpan::Week(_) => return None,
        };
        if !days.contains(&(period.length_ns() / DAY_NS)) {
            return None;
        }
        let mark_ms = period.start_ms % MINUTE_MS;
        let period =
            WindowSpan { start_ms: period.start_ms - mark_ms, end_ms: period.end_ms - mark_ms };
        let last = self.window_at(period.end_ms - 1);
        let ends_with_own = last.end_ms == period.end_ms;
        if mark_ms == 0 && !(ends_with_own && is_stretched(calendar, period)) {
            return None;
        }
        if unix_ms >= period.end_ms {
            return ends_with_own.then_some(last);
        }
        Some(self.window_at(unix_ms.max(period.start_ms)))
    }

    /// Moves a stored `count` to the own window, if its window of `length_ms` is such a period.
    #[cold]
    pub(in crate::algorithm) fn count_of_period(
        &self,
        count: WindowCount,
        length_ms: u64,
        now_ns: u64,
    ) -> Option<WindowCount> {
        let WindowCount { start_ms, ends_ns, .. } = count;
        let period = WindowSpan { start_ms, end_ms: start_ms.saturating_add(length_ms) };
        let end_ms = period.end_ms - start_ms % MINUTE_MS;
        // The time that is left says where the period stands, whatever the wall clock does.
        let unix_ms = end_ms.saturating_sub(ends_ns.saturating_sub(now_ns).div_ceil(MS));
        let own = self.window_of_period(period, unix_ms)?;
        let ends_ns = ends_ns.saturating_add(own.end_ms.saturating_sub(end_ms).saturating_mul(MS));
        let ends_ns = ends_ns.saturating_sub(end_ms.saturating_sub(own.end_ms).saturating_mul(MS));
        // Such a period only notes whether the previous one had any usage.
        Some(WindowCount { start_ms: own.start_ms, ends_ns, previous: 0, ..count })
    }
}

/// Whether `period` runs from one billing day of `calendar` to another.
fn is_stretched(calendar: &Calendar, period: WindowSpan) -> bool {
    let WindowSpan { start_ms, end_ms } = period;
    let windows = [start_ms, end_ms].map(|edge_ms| {
        let edge = Timestamp::from_nanosecond(i128::from(edge_ms) * i128::from(MS)).ok()?;
        let day = BillingDay::of(calendar.date_at(edge));
        Some(calendar.clone().with_billing_day(day).window_at(start_ms))
    });
    // A window such as that of `100 per 30d` begins at a multiple of its length.
    !start_ms.is_multiple_of(period.length_ms()) && !windows.contains(&Some((start_ms, end_ms)))
}
