//! Reads a customer's billing day: a day of the month, or a date as exports write it.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::Offset;
use limiter::{BillingDay, Calendar, CalendarSpan};

use crate::date::{dates, time_of_day, with_plain_spaces};

const UNREADABLE: &str =
    "this is no billing day; write a day from 1 to 31, or a date such as `2026-03-15`";
const AMBIGUOUS: &str = "this date is ambiguous, because day and month could be swapped; export \
                         dates as `2026-03-15`";
const SHORT_YEAR: &str =
    "this date is ambiguous without a year of four digits; export dates as `2026-03-15`";
const SERIAL: &str =
    "a spreadsheet has turned this date into a number; format the column as `2026-03-15`";
const UNKNOWN_TIME: &str = "this time or its zone is ambiguous or invalid; write it as \
                            `2026-03-15 18:30:00+01:00`, or only the date";
const NO_MONTH: &str = "a yearly quota needs the month too; write a date such as `2026-03-15`";

/// Those who write dots put the day first.
const DATES: [&str; 19] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%Y.%m.%d",
    "%d.%m.%Y",
    "%d/%m/%Y",
    "%m/%d/%Y",
    "%d-%m-%Y",
    "%m-%d-%Y",
    "%d-%b-%Y",
    "%d/%b/%Y",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d, %Y",
    "%B %d, %Y",
    "%b %d %Y",
    "%B %d %Y",
    "%a, %d %b %Y",
    "%A, %d %B %Y",
    "%A, %B %d, %Y",
];
const TIMES: [&str; 2] = ["%H:%M:%S%.f", "%H:%M"];
const HALF_DAY_TIMES: [&str; 2] = ["%I:%M:%S%.f %p", "%I:%M %p"];

/// When a subscription began, as far as its cell says.
#[derive(Clone, Copy, Debug)]
pub(super) enum BillingStart {
    DayOfMonth(BillingDay),
    Date(Date),
    /// A time without a zone counts as one of the plan's.
    Local(DateTime),
    /// Its date depends on the time zone of the plan.
    Moment(Timestamp),
}

impl BillingStart {
    pub(super) fn parse(cell: &str) -> Result<Self, &'static str> {
        let cell = &*with_plain_spaces(cell);
        let whole = cell.strip_suffix(".0").or(cell.strip_suffix(",0")).unwrap_or(cell);
        if let Ok(number) = whole.parse() {
            return Self::from_number(number);
        }
        let (day, time) = only_date(cell)?;
        if time.is_empty() {
            return Ok(Self::Date(day));
        }
        let has_half = time.bytes().any(|byte| matches!(byte, b'A' | b'a' | b'P' | b'p'));
        let half_day = has_half.then(|| time_of_day(time, &HALF_DAY_TIMES)).flatten();
        match half_day.or_else(|| time_of_day(time, &TIMES)).ok_or(UNKNOWN_TIME)? {
            (time, None) => Ok(Self::Local(day.to_datetime(time))),
            (time, Some(offset)) => {
                offset.to_timestamp(day.to_datetime(time)).map(Self::Moment).or(Err(UNREADABLE))
            }
        }
    }

    fn from_number(number: i64) -> Result<Self, &'static str> {
        let start = match number {
            10_000..100_000 => return Err(SERIAL),
            19_000_101..30_000_000 => number.to_string().parse().ok().map(Self::Date),
            100_000_000..10_000_000_000 => Timestamp::from_second(number).ok().map(Self::Moment),
            1_000_000_000_000..10_000_000_000_000 => {
                Timestamp::from_millisecond(number).ok().map(Self::Moment)
            }
            day => {
                u8::try_from(day).ok().and_then(|it| BillingDay::new(1, it)).map(Self::DayOfMonth)
            }
        };
        start.ok_or(UNREADABLE)
    }

    /// The billing day under a plan with `calendar`.
    pub(super) fn day_in(self, calendar: &Calendar) -> Result<BillingDay, &'static str> {
        match self {
            Self::DayOfMonth(_) if calendar.span() == CalendarSpan::Year => Err(NO_MONTH),
            Self::DayOfMonth(day) => Ok(day),
            Self::Date(date) => Ok(BillingDay::of(date)),
            Self::Local(time) => Ok(BillingDay::of(time.date())),
            Self::Moment(time) => Ok(BillingDay::of(calendar.date_at(time))),
        }
    }

    /// Whether it lacks a zone, and would be on another day of `calendar` if it was written in UTC.
    pub(super) fn depends_on_zone(self, calendar: &Calendar) -> bool {
        let Self::Local(time) = self else { return false };
        Offset::UTC.to_timestamp(time).is_ok_and(|it| calendar.date_at(it) != time.date())
    }
}

/// The one date that `cell` can mean, with the text of its time.
fn only_date(cell: &str) -> Result<(Date, &str), &'static str> {
    let mut meanings = dates(cell, &DATES);
    let (date, time) = meanings.next().ok_or(UNREADABLE)?;
    if date.year() < 1000 {
        return Err(SHORT_YEAR);
    }
    if meanings.any(|(other, _)| other != date) { Err(AMBIGUOUS) } else { Ok((date, time)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(cell: &str, span: CalendarSpan) -> Result<(u8, u8), &'static str> {
        let day = BillingStart::parse(cell)?.day_in(&Calendar::new(span, "Asia/Tokyo").unwrap())?;
        Ok((day.month(), day.day()))
    }

    #[test]
    fn dates_are_read_as_exports_write_them() {
        for cell in [
            "2024-03-15",
            "2024/3/15",
            "20240315",
            "15.03.2024",
            "15/03/2024",
            "3/15/2024 11:30:00 PM",
            "3/15/2024 11:30:00\u{202f}PM",
            "15\u{a0}Mar\u{2009}2024",
            "March 15, 2024",
            "Mar 15 2024",
            "Friday, March 15, 2024",
            "Friday, 15 March 2024",
            "15 March 2024",
            "15 Mar 2024",
            "15.03.2024 23:30",
            "15-MAR-2024",
            "2024-03-15 23:59:59.123",
            // In Tokyo, these are on the next day.
            "2024-03-14T15:00:00.000Z",
            "2024-03-14 16:00:00+01",
            "2024-03-14 20:30:00 +0530 IST",
            "2024-03-14T10:00-05:00",
            "Thu, 14 Mar 2024 15:00:00 GMT",
            "Mar 14, 2024, 3:00 PM UTC",
            "1710428400",
            "1710428400000",
        ] {
            assert_eq!(read(cell, CalendarSpan::Year), Ok((3, 15)), "{cell}");
        }
        assert_eq!(read("2024-03-14 20:29:00+05:30", CalendarSpan::Year), Ok((3, 14)));
        assert_eq!(read("04.03.2024", CalendarSpan::Year), Ok((3, 4)));
        for cell in ["31", "31.0"] {
            assert_eq!(read(cell, CalendarSpan::Month), Ok((1, 31)), "{cell}");
        }
    }

    #[test]
    fn an_unclear_date_gets_its_cause() {
        for (cell, why) in [
            ("03/04/2024", AMBIGUOUS),
            ("03-04-2024 10:00", AMBIGUOUS),
            ("15/03/24", SHORT_YEAR),
            ("45366", SERIAL),
            ("2024-03-15 10:00 CST", UNKNOWN_TIME),
            ("15", NO_MONTH),
            ("0", UNREADABLE),
            ("32", UNREADABLE),
            ("2023-02-29", UNREADABLE),
            ("ä:ö", UNREADABLE),
            ("March 15th, 2024", UNREADABLE),
            ("2024-03-150", UNREADABLE),
            ("15.03.20245", UNREADABLE),
        ] {
            assert_eq!(read(cell, CalendarSpan::Year), Err(why), "{cell}");
        }
    }
}
