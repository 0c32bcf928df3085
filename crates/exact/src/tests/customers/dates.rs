//! The few dates on which billing periods can begin.

use crate::tests::host::{DAY, UNIX_START_NS};

/// The billing days that the tables use.
pub(super) const DAYS: [u8; 4] = [1, 8, 16, 24];
/// The lengths of the months from December 2026 on.
const MONTH_DAYS: [u64; 12] = [31, 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30];
/// The days from 1970 to 1 December 2026.
const FIRST_UNIX_DAY: u64 = 20_788;

/// A midnight on one of [`DAYS`]. They are numbered from 1 December 2026.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Date(usize);

impl Date {
    /// The last one before the start of a run: 8 January 2027.
    pub(super) const BEFORE_START: Self = Self(5);

    pub(super) fn after(self, dates: usize) -> Self {
        Self(self.0 + dates)
    }

    pub(super) fn before(self) -> Self {
        Self(self.0 - 1)
    }

    pub(super) fn day(self) -> u8 {
        DAYS[self.0 % DAYS.len()]
    }

    pub(super) fn unix_ns(self) -> u64 {
        let month_start: u64 = MONTH_DAYS[..self.0 / DAYS.len()].iter().sum();
        (FIRST_UNIX_DAY + month_start + u64::from(self.day()) - 1) * DAY
    }

    /// The true time since the start of the run.
    pub(super) fn run_ns(self) -> u64 {
        self.unix_ns().saturating_sub(UNIX_START_NS)
    }

    fn month_later(self) -> Self {
        self.after(DAYS.len())
    }

    fn latest_on(self, day: u8) -> Self {
        (0..=self.0).map(Self).rfind(|date| date.day() == day).expect("a run begins in January")
    }
}

/// A customer's billing period, which follows from the row and the date alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Period {
    pub(super) end: Date,
}

impl Period {
    /// The period of a key whose row has `day`, just after the midnight `today`.
    pub(super) fn new(today: Date, day: Option<u8>) -> Self {
        Self { end: today.latest_on(day.unwrap_or(1)).month_later() }
    }
}
