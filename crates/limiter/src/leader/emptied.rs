//! The row that a fixed window keeps if it is emptied just after its start.
//!
//! The window's first grant has replaced the row of the previous window. Without any row, a leader
//! whose clock is behind would open that one afresh. A sliding window needs no such row, because it
//! is not empty while the previous window has usage.

use crate::algorithm::Now;
use crate::bucket::{LocalBucket, Parameters, Spent};
use crate::model::{ExactUsage, SavedUsage, When};

const MS: u64 = 1_000_000;
/// The voters' clocks are at most this far apart, so an emptied row need not last longer.
pub(super) const CLOCK_SPREAD_NS: u64 = 2_000 * MS;
/// Marks an emptied row, as the units of the previous window. A fixed window never counts those.
const EMPTIED: u64 = u64::MAX;

/// A fixed window that some voter's clock may not have reached.
#[derive(Clone, Copy, Debug)]
pub(super) struct NewWindow {
    start_ms: u64,
    length_ms: u64,
    until_start_ns: u64,
    limit: u64,
}

impl NewWindow {
    /// The window in which `bucket` counts, if that is new.
    pub(super) fn of(bucket: &LocalBucket<'_>) -> Option<Self> {
        let window = bucket.parameters.window().filter(|it| !it.is_sliding())?;
        let When::Window { start_ms, length_ms } = bucket.when() else { return None };
        let start_ns = start_ms.saturating_mul(MS);
        (start_ns.abs_diff(bucket.now.unix_ns) <= CLOCK_SPREAD_NS).then(|| Self {
            start_ms,
            length_ms,
            until_start_ns: start_ns.saturating_sub(bucket.now.unix_ns),
            limit: window.limit(),
        })
    }

    /// The row to store once nothing counts any more.
    pub(super) fn to_emptied_row(self) -> ExactUsage {
        // The voters store this row as a spent window that ends when the new one begins.
        ExactUsage(SavedUsage::Window {
            start_ms: self.start_ms,
            length_ms: self.length_ms,
            left_ns: self.until_start_ns,
            units: [EMPTIED, self.limit, 0],
        })
    }
}

/// Loads a `stored` row with its age. After an emptied row, usage counts in that row's window, even
/// if this leader's clock has yet to reach it.
pub(super) fn load(stored: (&ExactUsage, i64), parameters: &Parameters, now: Now) -> Spent {
    let &ExactUsage(SavedUsage::Window { start_ms, units: [EMPTIED, ..], .. }) = stored.0 else {
        return Spent::from_exact(stored, parameters, now);
    };
    let start_ns = start_ms.saturating_mul(MS);
    match (parameters.counter(), start_ns.saturating_sub(now.unix_ns)) {
        (Some(counter), until_start_ns @ 1..=CLOCK_SPREAD_NS) => {
            let start = Now { ns: now.ns.saturating_add(until_start_ns), unix_ns: start_ns };
            Spent::Count(counter.fresh(start))
        }
        // The window has begun, or all clocks have been set back.
        _ => Spent::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bucket::Allowance;
    use crate::model::{Quota, Window};

    const START_MS: u64 = 600_000;

    type Loader = fn((&ExactUsage, i64), &Parameters, Now) -> Spent;

    /// Empties a window at its start. Returns the units left and the start of their window for a
    /// leader whose clock is `behind_ms`.
    fn read_emptied(loader: Loader, behind_ms: u64) -> (u64, u64) {
        let quota = Quota::FixedWindow { limit: 5, window: Window::Period(60_000 * MS) };
        let allowance = Allowance::new(&quota).unwrap();
        let parameters = allowance.parameters().unwrap();
        let now = Now { ns: MS, unix_ns: START_MS * MS };
        let window = NewWindow::of(&LocalBucket { parameters, spent: &mut Spent::Nothing, now });
        let row = window.unwrap().to_emptied_row();

        let now = Now { unix_ns: now.unix_ns - behind_ms * MS, ..now };
        let spent = &mut loader((&row, -(behind_ms * MS).cast_signed()), parameters, now);
        let bucket = LocalBucket { parameters, spent, now };
        let When::Window { start_ms, .. } = bucket.when() else { panic!("no window") };
        (bucket.read().remaining, start_ms)
    }

    #[test]
    fn an_emptied_row_binds_a_clock_that_is_behind_but_not_one_that_is_set_back() {
        assert_eq!(read_emptied(load, 0), (5, START_MS));
        assert_eq!(read_emptied(load, 2_000), (5, START_MS));
        assert_eq!(read_emptied(load, 60_000), (5, START_MS - 60_000));
    }

    #[test]
    fn a_leader_that_does_not_know_the_mark_admits_nothing_before_the_window() {
        assert_eq!(read_emptied(Spent::from_exact, 1).0, 0);
        assert_eq!(read_emptied(Spent::from_exact, 0), (5, START_MS));
    }
}
