//! Calendar windows: days, weeks, months and years of a time zone.

use jiff::civil::{Date, Weekday};
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};
use jiff::{Span, Timestamp};

/// Calendar windows in a time zone.
///
/// The time zone database is compiled in, so nodes of one version agree on every window regardless
/// of their hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Calendar {
    span: CalendarSpan,
    zone: TimeZone,
    billing_day: Option<BillingDay>,
}

/// The day on which a customer's months or years begin. A shorter month uses its last day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BillingDay {
    month: i8,
    day: i8,
}

impl BillingDay {
    /// The first of January, on which the calendar's own months and years begin.
    pub const FIRST: Self = Self { month: 1, day: 1 };

    /// Returns `None` if not even a leap year has that date. Only years depend on the `month`.
    pub fn new(month: u8, day: u8) -> Option<Self> {
        Date::new(2000, month.cast_signed(), day.cast_signed()).ok().map(Self::of)
    }

    #[doc(hidden)]
    pub fn of(date: Date) -> Self {
        Self { month: date.month(), day: date.day() }
    }

    /// Returns the month, from 1 to 12.
    pub fn month(self) -> u8 {
        self.month.cast_unsigned()
    }

    /// Returns the day of the month, from 1 to 31.
    pub fn day(self) -> u8 {
        self.day.cast_unsigned()
    }
}

/// The length of a calendar window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CalendarSpan {
    /// From midnight to midnight.
    Day,
    /// Seven days from the midnight that begins this day of the week.
    Week(Weekday),
    /// From the first of a month to the first of the next.
    Month,
    /// From the first of January to the next.
    Year,
}

#[doc(hidden)]
impl CalendarSpan {
    /// The number between nodes: 0 for a day, 1 to 7 for a week from Monday to Sunday on, 8 for a
    /// month and 9 for a year.
    pub fn to_number(self) -> u8 {
        match self {
            Self::Day => 0,
            Self::Week(first) => first.to_monday_one_offset().cast_unsigned(),
            Self::Month => 8,
            Self::Year => 9,
        }
    }

    /// The inverse of [`Self::to_number`].
    pub fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::Day),
            8 => Some(Self::Month),
            9 => Some(Self::Year),
            day => Weekday::from_monday_one_offset(day.cast_signed()).ok().map(Self::Week),
        }
    }
}

/// The IANA database has no time zone of this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there is no time zone `{0}`; write one such as `Europe/Berlin` or `UTC`")]
pub struct UnknownZone(String);

impl Calendar {
    /// Creates windows of `span` in the IANA time zone `zone`, such as `Europe/Berlin`.
    ///
    /// # Errors
    /// Fails if the zone is unknown.
    pub fn new(span: CalendarSpan, zone: &str) -> Result<Self, UnknownZone> {
        let zone = TimeZoneDatabase::bundled().get(zone).map_err(|_| UnknownZone(zone.into()))?;
        Ok(Self { span, zone, billing_day: None })
    }

    /// Lets months or years begin on `day`. Days and weeks stay as they are.
    ///
    /// Each window counts by itself. If a key gets another day, it has a fresh quota, and its former
    /// usage counts again if the former day returns in time.
    #[must_use]
    pub fn with_billing_day(self, day: BillingDay) -> Self {
        let billing_day = match self.span {
            CalendarSpan::Day | CalendarSpan::Week(_) => None,
            CalendarSpan::Month => Some(BillingDay { month: 1, ..day }),
            CalendarSpan::Year => Some(day),
        };
        Self { billing_day, ..self }
    }

    /// See [`Self::with_billing_day`].
    pub fn billing_day(&self) -> Option<BillingDay> {
        self.billing_day
    }

    /// Returns the date that the time zone has at `time`.
    #[doc(hidden)]
    pub fn date_at(&self, time: Timestamp) -> Date {
        self.zone.to_datetime(time).date()
    }

    /// Returns the length of a window.
    pub fn span(&self) -> CalendarSpan {
        self.span
    }

    /// The IANA name of the time zone.
    pub fn zone(&self) -> &str {
        self.zone.iana_name().unwrap_or("UTC")
    }

    /// The start and end of the window that contains `unix_ms`, in Unix milliseconds. Windows are
    /// contiguous. The first is truncated at 1970, and the last of the year 9999 never ends.
    #[doc(hidden)]
    pub fn window_at(&self, unix_ms: u64) -> (u64, u64) {
        let unix_ms = unix_ms.min(Timestamp::MAX.as_millisecond().unsigned_abs());
        let Some((mut first, mut start)) = self.window_of_date(unix_ms) else {
            return (0, u64::MAX);
        };
        // This repeats only if the zone sets its clocks back across midnight. The repeated hour
        // belongs to the new day, whose count would otherwise start twice.
        loop {
            let next = self.next_first_day(first).and_then(|day| Some((day, self.begin_ms(day)?)));
            match next {
                None => return (start, u64::MAX),
                Some((_, end)) if unix_ms < end => return (start, end),
                Some(next) => (first, start) = next,
            }
        }
    }

    /// The first day and the start time of the window that contains the local date at `unix_ms`.
    fn window_of_date(&self, unix_ms: u64) -> Option<(Date, u64)> {
        let time = Timestamp::from_millisecond(i64::try_from(unix_ms).ok()?).ok()?;
        let date = self.date_at(time);
        let first = match self.span {
            CalendarSpan::Day => date,
            CalendarSpan::Week(begins) => {
                date.checked_sub(days(date.weekday().since(begins))).ok()?
            }
            CalendarSpan::Month | CalendarSpan::Year => match self.billed_near(date)? {
                first if first <= date => first,
                _ => self.billed_near(date.checked_sub(self.length()).ok()?)?,
            },
        };
        Some((first, self.begin_ms(first)?))
    }

    fn next_first_day(&self, first: Date) -> Option<Date> {
        self.billed_near(first.checked_add(self.length()).ok()?)
    }

    /// The billing day in the month or year of `date`. For days and weeks, this is `date`.
    fn billed_near(&self, date: Date) -> Option<Date> {
        let BillingDay { month, day } = self.billing_day.unwrap_or(BillingDay::FIRST);
        let month = match self.span {
            CalendarSpan::Day | CalendarSpan::Week(_) => return Some(date),
            CalendarSpan::Month => date,
            CalendarSpan::Year => Date::new(date.year(), month, 1).ok()?,
        };
        Date::new(month.year(), month.month(), day.min(month.days_in_month())).ok()
    }

    fn length(&self) -> Span {
        match self.span {
            CalendarSpan::Day => days(1),
            CalendarSpan::Week(_) => days(7),
            CalendarSpan::Month => Span::new().months(1),
            CalendarSpan::Year => Span::new().years(1),
        }
    }

    /// The first instant of `day`, in Unix milliseconds. If midnight occurs twice, the earlier one
    /// counts. If the zone skips midnight, the day begins after the gap.
    fn begin_ms(&self, day: Date) -> Option<u64> {
        let midnight =
            self.zone.to_ambiguous_timestamp(day.to_datetime(jiff::civil::Time::midnight()));
        let in_gap = matches!(midnight.offset(), AmbiguousOffset::Gap { .. });
        let begin = if in_gap {
            // The gap ends at the last transition before `after`.
            let after = midnight.later().ok()?.checked_add(Span::new().nanoseconds(1)).ok()?;
            self.zone.preceding(after).next()?.timestamp()
        } else {
            midnight.earlier().ok()?
        };
        Some(u64::try_from(begin.as_millisecond()).unwrap_or(0))
    }
}

fn days(count: i8) -> Span {
    Span::new().days(i64::from(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const DAY: u64 = 24 * HOUR;

    fn ms(time: &str) -> u64 {
        u64::try_from(time.parse::<Timestamp>().unwrap().as_millisecond()).unwrap()
    }

    /// Asserts the bounds of the window at `at`, and that its neighbours adjoin it.
    #[track_caller]
    fn assert_window(span: CalendarSpan, zone: &str, at: &str, start: &str, end: &str) {
        let calendar = Calendar::new(span, zone).unwrap();
        let window = calendar.window_at(ms(at));
        assert_eq!(window, (ms(start), ms(end)), "{span:?} {zone} {at}");
        assert_eq!(calendar.window_at(window.0), window, "its first millisecond");
        assert_eq!(calendar.window_at(window.1 - 1), window, "its last millisecond");
        assert_eq!(calendar.window_at(window.1).0, window.1, "the next begins where it ends");
        assert_eq!(
            calendar.window_at(window.0 - 1).1,
            window.0,
            "the one before ends where it begins"
        );
    }

    #[test]
    fn a_day_of_a_change_to_winter_time_has_25_hours() {
        assert_window(
            CalendarSpan::Day,
            "Europe/Berlin",
            "2026-10-24T22:30:00Z",
            "2026-10-24T22:00:00Z",
            "2026-10-25T23:00:00Z",
        );
        let berlin = Calendar::new(CalendarSpan::Day, "Europe/Berlin").unwrap();
        let at = ms("2026-10-24T22:30:00Z");
        assert_eq!(berlin.window_at(at).1 - at, 88_200_000);
    }

    #[test]
    fn a_day_of_a_change_to_summer_time_has_23_hours() {
        assert_window(
            CalendarSpan::Day,
            "Europe/Berlin",
            "2027-03-27T23:30:00Z",
            "2027-03-27T23:00:00Z",
            "2027-03-28T22:00:00Z",
        );
        let berlin = Calendar::new(CalendarSpan::Day, "Europe/Berlin").unwrap();
        let at = ms("2027-03-27T23:30:00Z");
        assert_eq!(berlin.window_at(at).1 - at, 81_000_000);
    }

    #[test]
    fn a_month_begins_on_the_first_whatever_the_day() {
        let month = |at, start, end| assert_window(CalendarSpan::Month, "UTC", at, start, end);
        month("2027-03-31T12:00:00Z", "2027-03-01T00:00:00Z", "2027-04-01T00:00:00Z");
        month("2028-02-29T12:00:00Z", "2028-02-01T00:00:00Z", "2028-03-01T00:00:00Z");
        month("2027-02-28T23:59:59Z", "2027-02-01T00:00:00Z", "2027-03-01T00:00:00Z");
        month("2027-12-31T23:59:59Z", "2027-12-01T00:00:00Z", "2028-01-01T00:00:00Z");
    }

    #[test]
    fn a_month_of_a_zone_begins_at_its_midnight() {
        assert_window(
            CalendarSpan::Month,
            "Europe/Berlin",
            "2026-10-31T23:30:00Z",
            "2026-10-31T23:00:00Z",
            "2026-11-30T23:00:00Z",
        );
    }

    #[test]
    fn a_week_begins_on_the_day_that_is_named() {
        // 2026-12-02 is a Wednesday.
        let week = |begins, start, end| {
            let at = "2026-12-02T10:00:00Z";
            assert_window(CalendarSpan::Week(begins), "UTC", at, start, end);
        };
        week(Weekday::Monday, "2026-11-30T00:00:00Z", "2026-12-07T00:00:00Z");
        week(Weekday::Sunday, "2026-11-29T00:00:00Z", "2026-12-06T00:00:00Z");
        week(Weekday::Wednesday, "2026-12-02T00:00:00Z", "2026-12-09T00:00:00Z");
        week(Weekday::Thursday, "2026-11-26T00:00:00Z", "2026-12-03T00:00:00Z");
    }

    #[test]
    fn a_week_of_a_change_of_time_is_an_hour_shorter_or_longer() {
        let week = Calendar::new(CalendarSpan::Week(Weekday::Monday), "Europe/Berlin").unwrap();
        let (start, end) = week.window_at(ms("2027-03-28T12:00:00Z"));
        assert_eq!(end - start, 7 * DAY - HOUR);
        let (start, end) = week.window_at(ms("2026-10-25T12:00:00Z"));
        assert_eq!(end - start, 7 * DAY + HOUR);
    }

    #[test]
    fn a_year_begins_on_the_first_of_january_and_a_leap_year_has_366_days() {
        assert_window(
            CalendarSpan::Year,
            "Asia/Tokyo",
            "2028-06-01T00:00:00Z",
            "2027-12-31T15:00:00Z",
            "2028-12-31T15:00:00Z",
        );
        let tokyo = Calendar::new(CalendarSpan::Year, "Asia/Tokyo").unwrap();
        let (start, end) = tokyo.window_at(ms("2028-06-01T00:00:00Z"));
        assert_eq!(end - start, 366 * DAY);
    }

    #[test]
    fn a_day_without_midnight_begins_at_the_first_time_that_exists() {
        // The clocks went from 2018-11-03 23:59:59 to 2018-11-04 01:00:00.
        assert_window(
            CalendarSpan::Day,
            "America/Sao_Paulo",
            "2018-11-04T12:00:00Z",
            "2018-11-04T03:00:00Z",
            "2018-11-05T02:00:00Z",
        );
        // And from 2027-04-29 23:59:59 to 2027-04-30 01:00:00.
        assert_window(
            CalendarSpan::Day,
            "Africa/Cairo",
            "2027-04-29T23:00:00Z",
            "2027-04-29T22:00:00Z",
            "2027-04-30T21:00:00Z",
        );
    }

    #[test]
    fn a_day_that_begins_at_one_in_havana_has_its_own_window() {
        assert_window(
            CalendarSpan::Day,
            "America/Havana",
            "2026-03-08T12:00:00-04:00",
            "2026-03-08T01:00:00-04:00",
            "2026-03-09T00:00:00-04:00",
        );
    }

    /// In tzdata 2026f, Cuba stays at -04:00 through this winter. Older releases skip this midnight.
    #[test]
    fn windows_follow_the_bundled_database() {
        assert_window(
            CalendarSpan::Day,
            "America/Havana",
            "2027-03-14T12:00:00-04:00",
            "2027-03-14T00:00:00-04:00",
            "2027-03-15T00:00:00-04:00",
        );
    }

    /// Finds the first instant of `day` by reading the zone's clock. Unlike [`Calendar`], it never
    /// resolves a local time or looks up a transition.
    fn observed_begin_ms(zone: &TimeZone, day: Date, day_before_ms: u64) -> u64 {
        const STEP: u64 = HOUR / 4;
        let has_begun = |at: u64| {
            zone.to_datetime(Timestamp::from_millisecond(at.cast_signed()).unwrap()).date() >= day
        };
        let mut at = day_before_ms + DAY;
        while !has_begun(at) {
            at += STEP;
        }
        while has_begun(at - 1) {
            at -= STEP;
        }
        assert!(has_begun(at), "{day} does not begin at a quarter of an hour");
        at
    }

    /// Asserts the bounds of each window within `begins`, as seen from its first millisecond. If
    /// `is_thorough`, it also looks from the last.
    fn assert_windows(span: CalendarSpan, zone: &str, begins: &[(Date, u64)], is_thorough: bool) {
        let is_first = |(day, _): &&(Date, u64)| match span {
            CalendarSpan::Day => true,
            CalendarSpan::Week(first) => day.weekday() == first,
            CalendarSpan::Month => day.day() == 1,
            CalendarSpan::Year => (day.month(), day.day()) == (1, 1),
        };
        let calendar = Calendar::new(span, zone).unwrap();
        let firsts: Vec<_> = begins.iter().filter(is_first).collect();
        for &[&(day, start), &(_, end)] in firsts.array_windows() {
            for at in std::iter::once(start).chain(is_thorough.then_some(end - 1)) {
                assert_eq!(calendar.window_at(at), (start, end), "{span:?} {zone} {day}");
            }
        }
    }

    #[test]
    fn every_window_of_every_zone_in_a_leap_year_follows_the_local_date() {
        assert_every_zone(2028, 2028);
    }

    #[test]
    #[ignore = "slow; run `scripts/long variants`"]
    fn every_window_of_every_zone_from_2025_to_2040_follows_the_local_date() {
        assert_every_zone(2025, 2040);
    }

    fn assert_every_zone(first_year: i16, last_year: i16) {
        // A week more at each end completes the first and the last week.
        let dates = jiff::civil::date(first_year - 1, 12, 25).series(days(1));
        let dates: Vec<_> =
            dates.take_while(|day| *day <= jiff::civil::date(last_year + 1, 1, 7)).collect();
        let mut seen = Vec::new();
        let database = TimeZoneDatabase::bundled();
        assert!(database.available().count() > 500);
        for name in database.available() {
            let zone = database.get(name.as_str()).unwrap();
            let mut begin_ms = ms(&format!("{}-12-24T00:00:00Z", first_year - 1));
            let observe = |&day| {
                begin_ms = observed_begin_ms(&zone, day, begin_ms);
                (day, begin_ms)
            };
            let begins: Vec<_> = dates.iter().map(observe).collect();
            // Most zones have the same days as another. To save time, only the first of them tries
            // every start of the week and both ends of each window.
            let is_new = !seen.contains(&begins);
            let weeks = Weekday::Monday.cycle_forward().take(if is_new { 7 } else { 1 });
            let others = [CalendarSpan::Day, CalendarSpan::Month, CalendarSpan::Year];
            for span in weeks.map(CalendarSpan::Week).chain(others) {
                assert_windows(span, name.as_str(), &begins, is_new);
            }
            seen.extend(is_new.then_some(begins));
        }
    }

    #[test]
    fn a_skipped_day_has_no_window() {
        // Samoa went from the end of 2011-12-29 to the beginning of 2011-12-31.
        assert_window(
            CalendarSpan::Day,
            "Pacific/Apia",
            "2011-12-30T09:59:59Z",
            "2011-12-29T10:00:00Z",
            "2011-12-30T10:00:00Z",
        );
        assert_window(
            CalendarSpan::Day,
            "Pacific/Apia",
            "2011-12-30T10:00:00Z",
            "2011-12-30T10:00:00Z",
            "2011-12-31T10:00:00Z",
        );
    }

    #[test]
    fn a_repeated_hour_before_midnight_belongs_to_the_new_day() {
        // In Newfoundland at 2010-11-07 00:01 (02:31Z) it was 2010-11-06 23:01 again.
        assert_window(
            CalendarSpan::Day,
            "America/St_Johns",
            "2010-11-07T03:00:00Z",
            "2010-11-07T02:30:00Z",
            "2010-11-08T03:30:00Z",
        );
    }

    #[test]
    fn a_repeated_midnight_begins_only_one_day() {
        // In Cuba at 2020-11-01 01:00 it was 00:00 again.
        assert_window(
            CalendarSpan::Day,
            "America/Havana",
            "2020-11-01T05:30:00Z",
            "2020-11-01T04:00:00Z",
            "2020-11-02T05:00:00Z",
        );
    }

    #[test]
    fn no_time_is_out_of_range() {
        let week = CalendarSpan::Week(Weekday::Sunday);
        for span in [CalendarSpan::Day, week, CalendarSpan::Month, CalendarSpan::Year] {
            for zone in ["UTC", "Pacific/Kiritimati", "Pacific/Pago_Pago", "America/New_York"] {
                let calendar = Calendar::new(span, zone).unwrap();
                let (start, end) = calendar.window_at(0);
                assert_eq!(start, 0, "{span:?} {zone}");
                assert!(end > 0, "{span:?} {zone}");
                let last = Timestamp::MAX.as_millisecond().unsigned_abs();
                let (start, end) = calendar.window_at(last);
                assert_eq!((start <= last, end), (true, u64::MAX), "{span:?} {zone}");
                assert_eq!(calendar.window_at(u64::MAX), (start, end), "{span:?} {zone}");
                assert_eq!(calendar.window_at(last + 1), (start, end), "{span:?} {zone}");
            }
        }
    }

    #[test]
    fn refuses_a_zone_that_does_not_exist() {
        let refusal = Calendar::new(CalendarSpan::Day, "Europe/Atlantis").unwrap_err().to_string();
        assert!(refusal.contains("`Europe/Atlantis`"), "{refusal}");
        assert!(refusal.contains("`Europe/Berlin`"), "{refusal}");
        assert_eq!(Calendar::new(CalendarSpan::Day, "Asia/Tokyo").unwrap().zone(), "Asia/Tokyo");
    }
}
