//! Reads a customer's billing day: a day of the month, or a date as exports write it.

use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::tz::Offset;
use limiter::{BillingDay, Calendar, CalendarSpan};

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

const MONTHS: &str =
    "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";

/// When a subscription began, as far as its cell says.
#[derive(Clone, Copy, Debug)]
pub(super) enum BillingStart {
    DayOfMonth(BillingDay),
    Date(Date),
    /// Its date depends on the time zone of the plan.
    Moment(Timestamp),
}

impl BillingStart {
    pub(super) fn parse(cell: &str) -> Result<Self, &'static str> {
        let cell = cell.to_ascii_lowercase();
        let whole = cell.strip_suffix(".0").or(cell.strip_suffix(",0")).unwrap_or(&cell);
        if let Ok(number) = without_ordinal(whole).parse() {
            return Self::from_number(number);
        }
        let Some(colon) = cell.find(':') else { return parse_date(&cell).map(Self::Date) };
        let (date, _) = cell[..colon].rsplit_once([' ', 't']).ok_or(UNREADABLE)?;
        let day = parse_date(date)?;
        match parse_time(&cell[date.len() + 1..]).ok_or(UNKNOWN_TIME)? {
            (_, None) => Ok(Self::Date(day)),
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
            Self::Moment(time) => Ok(BillingDay::of(calendar.date_at(time))),
        }
    }
}

fn parse_date(text: &str) -> Result<Date, &'static str> {
    let words = text.split([' ', ',', '.', '/', '-']);
    let mut words = words.filter(|it| !it.is_empty() && position_in(WEEKDAYS, it).is_none());
    let [Some(first), Some(second), Some(third), None] = [(); 4].map(|()| words.next()) else {
        return Err(UNREADABLE);
    };
    let year = |word: &str| word.parse::<i16>().ok().filter(|it| *it >= 1000);
    let number = |word| without_ordinal(word).parse::<i8>().ok();
    let date = |year, month, day| {
        Date::new(year, position_in(MONTHS, month).or(number(month))?, number(day)?).ok()
    };
    if let Some(year) = year(first) {
        return date(year, second, third).ok_or(UNREADABLE);
    }
    let year = year(third).ok_or(number(third).map_or(UNREADABLE, |_| SHORT_YEAR))?;
    match (date(year, second, first), date(year, first, second)) {
        // Those who write dots put the day first.
        (Some(one), Some(other)) if one != other && !text.contains('.') => Err(AMBIGUOUS),
        (day_first, month_first) => day_first.or(month_first).ok_or(UNREADABLE),
    }
}

/// Parses a time of day to the minute, with its offset from UTC if it has one.
fn parse_time(text: &str) -> Option<(Time, Option<Offset>)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, ':' | '.'));
    let mut numbers = text[..text.len() - rest.len()].split(':').map(|it| it.parse::<i8>().ok());
    let hour = numbers.next()??;
    let (hour, zone) = match rest.trim_start().split_at_checked(2) {
        Some(("am", zone)) => (hour % 12, zone),
        Some(("pm", zone)) => (hour % 12 + 12, zone),
        _ => (hour, rest),
    };
    let time = Time::new(hour, numbers.next()??, 0, 0).ok()?;
    // A name may follow the offset, as in `+0100 CET`.
    match zone.split_whitespace().next() {
        None => Some((time, None)),
        Some(_) if !zone.contains(['+', '-']) => {
            ["z", "utc", "gmt"].contains(&zone.trim()).then_some((time, Some(Offset::UTC)))
        }
        Some(offset) => Some((time, Some(parse_offset(offset)?))),
    }
}

/// Parses `+01`, `+0100` or `+01:00`, which may follow `utc` or `gmt`.
fn parse_offset(text: &str) -> Option<Offset> {
    let text = text.trim_start_matches("utc").trim_start_matches("gmt");
    let digits = text.strip_prefix(['+', '-'])?.replace(':', "");
    let number = i32::from(digits.parse::<u16>().ok()?);
    let minutes = if digits.len() <= 2 { number * 60 } else { number / 100 * 60 + number % 100 };
    Offset::from_seconds(minutes * if text.starts_with('-') { -60 } else { 60 }).ok()
}

/// The number of the name among `names` that `word` spells or abbreviates, from 1.
fn position_in(names: &str, word: &str) -> Option<i8> {
    if word.len() < 3 || !word.starts_with(char::is_alphabetic) {
        return None;
    }
    (1..).zip(names.split(' ')).find(|(_, name)| name.starts_with(word)).map(|(number, _)| number)
}

fn without_ordinal(word: &str) -> &str {
    ["st", "nd", "rd", "th"].iter().find_map(|it| word.strip_suffix(it)).unwrap_or(word)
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
            "March 15th, 2024",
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
        for cell in ["31", "31.0", "31st"] {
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
        ] {
            assert_eq!(read(cell, CalendarSpan::Year), Err(why), "{cell}");
        }
    }
}
