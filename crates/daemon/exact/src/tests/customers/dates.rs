//! The few dates on which billing periods can begin, and the manual's rules for those periods.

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

    fn first_on(self, day: u8) -> Self {
        (self.0..).map(Self).find(|date| date.day() == day).expect("every month has the day")
    }

    fn latest_on(self, day: u8) -> Self {
        (0..=self.0).map(Self).rfind(|date| date.day() == day).expect("a run begins in January")
    }
}

/// A customer's billing period. The quotations are from "Billing days" in `docs/operate/customers.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Period {
    start: Date,
    pub(super) end: Date,
    /// Otherwise it is the calendar month of a key without a row.
    has_day: bool,
}

impl Period {
    /// The period of a new key, whose row has `day`, just after the midnight `today`.
    pub(super) fn new(today: Date, day: Option<u8>) -> Self {
        let start = today.latest_on(day.unwrap_or(1));
        Self { start, end: start.month_later(), has_day: day.is_some() }
    }

    /// What a table in which the key has `day` makes of this period, if the key has usage.
    pub(super) fn under(self, today: Date, day: Option<u8>) -> Self {
        // "A customer whose row vanishes or is suspended keeps the running period."
        let Some(day) = day else { return self };
        // "A billing day applies at once, without a longer period, if the key had no row before."
        if !self.has_day {
            return Self::new(today, Some(day));
        }
        // "The period runs for its full month or year, and then on to the new billing day."
        Self { end: self.start.month_later().first_on(day), ..self }
    }
}

#[test]
fn a_new_day_lengthens_the_period_as_in_the_manual() {
    let january = Period::new(Date::BEFORE_START, Some(1));
    let lengthened = january.under(Date::BEFORE_START, Some(16));
    // That is 16 February 2027.
    assert_eq!(lengthened.end.unix_ns() / DAY, 20_865);
    assert_eq!(lengthened.under(Date::BEFORE_START, Some(1)), january);
}
