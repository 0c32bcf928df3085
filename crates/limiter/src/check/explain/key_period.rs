//! Reads what one key has used in a period of a fixed window, and what that number may lack.

use jiff::Timestamp;
use jiff::civil::Date;

use crate::algorithm::{Count, Now};
use crate::bucket::{BucketUsage, Parameters};
use crate::counters::Omission;
use crate::model::{BucketOwner, Calendar};
use crate::plan::Rule;

const MS: u64 = 1_000_000;

/// Which period of a fixed window to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListedPeriod {
    /// The one that is running.
    Current,
    /// The last finished one, which only a calendar keeps.
    Previous,
}

/// The usage of one key in one period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeriodUsage {
    /// The beginning of the period, in Unix milliseconds.
    pub start_ms: u64,
    /// The beginning of the next one.
    pub end_ms: u64,
    /// The first and the last day in its time zone, if it has one.
    pub days: Option<[Date; 2]>,
    /// The units, which nothing has clipped.
    pub used: u64,
}

impl PeriodUsage {
    /// `None` means that a bucket with `parameters` has no such `period`.
    pub(super) fn of(
        usage: &BucketUsage,
        parameters: &Parameters,
        period: ListedPeriod,
        now: Now,
    ) -> Option<Self> {
        let is_previous = period == ListedPeriod::Previous;
        let is_kept = if is_previous { parameters.has_calendar() } else { parameters.is_fixed() };
        let window = parameters.window().filter(|_| is_kept)?;
        let [common, apart] =
            [usage.spent.count(), usage.unreplicated.as_ref().and_then(|it| it.count())]
                .map(|count| window.count_at(count.and_then(Count::window), now));
        let units = [common, apart].map(|it| if is_previous { it.previous } else { it.current });
        let (start_ms, end_ms) = window.bounds_ms(&common, is_previous);
        let days = window.calendar().and_then(|calendar| {
            Some([date_at(calendar, start_ms)?, date_at(calendar, end_ms.checked_sub(1)?)?])
        });
        Some(Self { start_ms, end_ms, days, used: units[0].saturating_add(units[1]) })
    }
}

fn date_at(calendar: &Calendar, unix_ms: u64) -> Option<Date> {
    Some(calendar.date_at(Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()?))
}

/// What the past may have left out of the bucket `hash`: in `period`, or else in all usage that still counts.
pub(super) fn past_omissions(
    (rule, hash): (&Rule, u64),
    parameters: &Parameters,
    period: Option<PeriodUsage>,
    now: Now,
) -> Vec<Omission> {
    let oldest_ns = now.unix_ns.saturating_sub(parameters.lifetime_ns());
    let from_ns = period.map_or(oldest_ns, |it| it.start_ms.saturating_mul(MS));
    let applies = |omission: &Omission| match omission {
        Omission::Start => parameters.has_calendar(),
        // A listed key is neither evicted nor sampled. A flood under another table counts as a loss.
        Omission::Flood => rule.owner_of(hash) != BucketOwner::Listed,
        _ => true,
    };
    rule.coverage().omissions_from(from_ns).filter(applies).collect()
}
