//! Parses the times of logs and spreadsheets. It refuses a date that could mean two days.

use std::cell::RefCell;
use std::str::FromStr;

use config::date::{dates, time_of_day, with_plain_spaces};
use jiff::civil::DateTime;
use jiff::fmt::strtime;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};

use super::decimal::Decimal;
use super::printable_excerpt;

/// What the user has said about the times of a trace.
#[derive(Clone, Debug, Default)]
pub struct TimeSyntax {
    zone: Option<TimeZone>,
    format: Option<String>,
    /// The last date that was read. An access log asks twice for each, and repeats it for a second.
    last: RefCell<Option<(String, LoggedTime)>>,
}

/// A time that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LoggedTime {
    pub(super) unix_ns: u64,
    pub(super) is_zone_assumed: bool,
}

impl TimeSyntax {
    /// Takes the IANA `zone` of times that have none, and a `strptime` `format` to try first.
    ///
    /// # Errors
    /// Fails if the zone is unknown.
    pub fn new(zone: Option<&str>, format: Option<String>) -> Result<Self, String> {
        let find = |zone| {
            TimeZoneDatabase::bundled().get(zone).map_err(|_| {
                format!("there is no time zone `{zone}`; write one such as `Europe/Berlin`")
            })
        };
        Ok(Self { zone: zone.map(find).transpose()?, format, last: RefCell::default() })
    }

    pub(super) fn zone_name(&self) -> &str {
        self.zone.as_ref().and_then(TimeZone::iana_name).unwrap_or("UTC")
    }

    pub(super) fn parse(&self, text: &str) -> Result<LoggedTime, String> {
        let text = text.trim();
        let time = self.parse_date(text).or_else(|| epoch(text));
        time.ok_or_else(|| format!("its time `{}` {}", printable_excerpt(text), self.advice(text)))
    }

    /// Like [`Self::parse`], but a bare number is not a time.
    pub(super) fn parse_date(&self, text: &str) -> Option<LoggedTime> {
        if let Some((known, time)) = &*self.last.borrow()
            && known == text
        {
            return Some(*time);
        }
        let (civil, offset) = self.formatted(text).or_else(|| date_and_time(text))?;
        let time = match (offset, &self.zone) {
            (Some(offset), _) => offset.to_timestamp(civil),
            (None, Some(zone)) => zone.to_timestamp(civil),
            (None, None) => Offset::UTC.to_timestamp(civil),
        };
        let unix_ns = time.ok()?.as_nanosecond().try_into().ok()?;
        let time = LoggedTime { unix_ns, is_zone_assumed: offset.is_none() };
        let mut known = self.last.take().map(|(known, _)| known).unwrap_or_default();
        text.clone_into(&mut known);
        self.last.replace(Some((known, time)));
        Some(time)
    }

    fn formatted(&self, text: &str) -> Option<(DateTime, Option<Offset>)> {
        let parts = strtime::parse(self.format.as_ref()?, text).ok()?;
        let offset = parts.to_zoned_datetime().ok().map(|time| time.offset());
        Some((parts.to_datetime().ok()?, offset))
    }

    fn advice(&self, text: &str) -> String {
        let is_short_number = |part: &str| part.len() <= 2 && number::<u8>(part).is_some();
        if let Some(format) = &self.format {
            format!("does not have the format `{format}`")
        } else if text.contains(['e', 'E']) && Decimal::parse(text).is_some() {
            "has lost digits or is out of range; save the column as text".to_owned()
        } else if text.split(['/', '-']).take(2).all(is_short_number) {
            "may begin with the day or the month; say which, as in \
             `--time-format '%m/%d/%Y %H:%M:%S'`"
                .to_owned()
        } else {
            "is neither RFC 3339 with seconds nor Unix time, from 1970 to 2554; \
             describe it with `--time-format`"
                .to_owned()
        }
    }
}

/// Whether `text` begins like `08:00`, without a date.
pub(super) fn is_time_of_day(text: &str) -> bool {
    text.split_once(':').is_some_and(|(hour, _)| number::<u8>(hour).is_some())
}

/// Parses Unix time. The size of the number tells its unit, for dates from 2002 to 2285.
fn epoch(text: &str) -> Option<LoggedTime> {
    let number = Decimal::parse(text)?;
    let places = match number.shifted(0)?.checked_ilog10() {
        None | Some(..=10) => 9,
        Some(12) => 6,
        Some(15) => 3,
        Some(18) => 0,
        Some(_) => return None,
    };
    // A spreadsheet rounds a long number to `1.79608E+12`, which merges the calls of three hours.
    let has_seconds = number.exponent + places <= 9;
    has_seconds.then_some(LoggedTime { unix_ns: number.shifted(places)?, is_zone_assumed: false })
}

/// Parses a date, a time of day with seconds, and an optional offset.
fn date_and_time(text: &str) -> Option<(DateTime, Option<Offset>)> {
    let text = with_plain_spaces(text);
    let (date, time) = dates(&text, &DATES).next()?;
    let (time, offset) = time_of_day(time, &TIMES)?;
    Some((date.to_datetime(time), offset))
}

fn number<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

const DATES: [&str; 6] = ["%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d", "%d/%b/%Y", "%d-%b-%Y", "%d.%m.%Y"];
const TIMES: [&str; 2] = ["%H:%M:%S%.f", "%H:%M:%S,%f"];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const MIDNIGHT: u64 = 1_796_083_200_000_000_000;

    fn parse(text: &str) -> Result<u64, String> {
        TimeSyntax::default().parse(text).map(|time| time.unix_ns)
    }

    #[test]
    fn times_mean_the_same_however_they_are_written() {
        let tokyo = TimeSyntax::new(Some("Asia/Tokyo"), None).unwrap();
        for text in [
            "1796083200",
            "1796083200.0",
            "1796083200,0",
            "1796083200000",
            "1796083200000000",
            "1796083200000000000",
            "1.796083200e+09",
            "2026-12-01T00:00:00Z",
            "2026-12-01 00:00:00.000Z",
            "2026-12-01 00:00:00,000 UTC",
            "2026-12-01T00:00:00+0000",
            "2026-12-01T01:00:00+01:00",
            "2026-12-01 01:00:00+01",
            "2026-12-01 01:00:00 +0100 CET",
            "2026-11-30T18:30:00-05:30",
            "01/Dec/2026:01:00:00 +0100",
            "30/NOV/2026:18:30:00 -0530",
        ] {
            let expected = LoggedTime { unix_ns: MIDNIGHT, is_zone_assumed: false };
            assert_eq!(tokyo.parse(text), Ok(expected), "{text}");
        }
        assert_eq!(parse("1796083200.25"), Ok(MIDNIGHT + 250_000_000));
        assert_eq!(parse("2026-12-01T00:00:00.123456789Z"), Ok(MIDNIGHT + 123_456_789));
        assert_eq!(parse("2026-11-30T23:59:60Z"), Ok(MIDNIGHT - 1_000_000_000));
        assert_eq!(parse("01/Oct/1970:00:00:00 +0000"), Ok(273 * 86_400 * 1_000_000_000));
        assert_eq!(parse("1970-01-01T00:00:00Z"), Ok(0));
    }

    #[test]
    fn a_time_without_a_zone_takes_the_given_zone() {
        let format = "%m/%d/%Y %I:%M:%S %p".to_owned();
        let tokyo = TimeSyntax::new(Some("Asia/Tokyo"), Some(format)).unwrap();
        for text in [
            "2026-12-01T09:00:00",
            "2026/12/01 9:00:00",
            "1.12.2026 09:00:00",
            "01/Dec/2026:09:00:00.000",
            "12/1/2026 9:00:00 AM",
        ] {
            let expected = LoggedTime { unix_ns: MIDNIGHT, is_zone_assumed: true };
            assert_eq!(tokyo.parse(text), Ok(expected), "{text}");
        }
        assert_eq!(parse("2026-12-01 00:00:00"), Ok(MIDNIGHT));
    }

    #[test]
    fn rejects_invalid_and_ambiguous_times() {
        for text in [
            "",
            "-1",
            "1.x",
            ".5",
            "2026-12-01",
            "2026-12-01 08:00",
            "2026-12-01 08:00:00 PM",
            "2026-12-01 08:00:00 CST",
            "2026-02-30T00:00:00Z",
            "2026-13-01T00:00:00Z",
            "2026-12-01T24:00:00Z",
            "1969-12-31T23:59:59Z",
            "18446744074",
            "202612010800",
            "20261201080000",
            "+1796083200",
        ] {
            assert!(parse(text).unwrap_err().contains("`--time-format`"), "{text}");
        }
        assert!(parse("01/12/2026 08:00:00").unwrap_err().contains("the day or the month"));
        assert!(parse("1.79608E+12").unwrap_err().contains("lost digits"));
    }

    proptest! {
        #[test]
        fn no_text_panics(text in "(2026-12-01T)?(00:00:00)?[0-9eé:.,+/ -]{0,40}") {
            let _ = parse(&text);
        }

        #[test]
        fn unix_times_round_trip(seconds in 0_u64..18_000_000_000, ns in 0_u64..1_000_000_000) {
            prop_assert_eq!(parse(&format!("{seconds}.{ns:09}")), Ok(seconds * 1_000_000_000 + ns));
        }
    }
}
