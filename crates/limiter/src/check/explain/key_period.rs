//! Reads what one key has used in a period of a fixed window, and what that number may lack.

use compact::CompactSort;
use jiff::Timestamp;
use jiff::civil::Date;

use crate::algorithm::{Count, Now};
use crate::bucket::{BucketUsage, Parameters};
use crate::counters::Omission;
use crate::model::{BillingDay, BucketOwner, Calendar};
use crate::plan::Rule;
use crate::remembered::{Remembered, RememberedUsage};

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
        let bounds_ms = window.bounds_ms(&common, is_previous);
        Some(Self::new(bounds_ms, window.calendar(), units[0].saturating_add(units[1])))
    }

    /// The periods with usage that a bucket of `rule` remembers beside those of its `parameters`, oldest first.
    pub(super) fn former(
        remembered: &Remembered,
        (rule, parameters): (&Rule, &Parameters),
        now: Now,
    ) -> Vec<Self> {
        let grids = [Some(parameters), rule.parameters()].into_iter().flatten();
        let calendars: Vec<_> = grids.filter_map(|it| it.window()?.calendar()).collect();
        let running = remembered.iter().filter(|it| it.life_ns(now.ns) > 0);
        let mut periods = Vec::new();
        for (bounds_ms, [before, used]) in running.filter_map(RememberedUsage::to_counter) {
            let earlier_ms = calendars.iter().find_map(|it| period_before(it, bounds_ms));
            let both = earlier_ms.map(|it| (it, before)).into_iter().chain([(bounds_ms, used)]);
            let to_period =
                |(bounds_ms, used)| Self::new(bounds_ms, calendars.first().copied(), used);
            periods.extend(both.filter(|(_, used)| *used > 0).map(to_period));
        }
        periods.compact_sort_by_key(|it| it.start_ms);
        periods
    }

    fn new((start_ms, end_ms): (u64, u64), calendar: Option<&Calendar>, used: u64) -> Self {
        let days = calendar.and_then(|calendar| {
            Some([date_at(calendar, start_ms)?, date_at(calendar, end_ms.checked_sub(1)?)?])
        });
        Self { start_ms, end_ms, days, used }
    }
}

/// The period before one with `bounds_ms`, if `calendar` has that under some billing day.
fn period_before(calendar: &Calendar, bounds_ms: (u64, u64)) -> Option<(u64, u64)> {
    let (start_ms, end_ms) = bounds_ms;
    // A short month moves at most one of the bounds off the billing day.
    [start_ms, end_ms].into_iter().find_map(|unix_ms| {
        let billed = calendar.clone().with_billing_day(BillingDay::of(date_at(calendar, unix_ms)?));
        let before_ms = start_ms.checked_sub(1)?;
        (billed.window_at(start_ms) == bounds_ms).then(|| billed.window_at(before_ms))
    })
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
    let to_ns = |it: PeriodUsage| it.start_ms.saturating_mul(MS)..it.end_ms.saturating_mul(MS);
    let period_ns = period.map_or(oldest_ns..u64::MAX, to_ns);
    let applies = |omission: &Omission| {
        !matches!(omission, Omission::Start | Omission::Moved) || parameters.has_calendar()
    };
    let is_listed = rule.owner_of(hash) == BucketOwner::Listed;
    rule.coverage().omissions(hash, is_listed, &period_ns).filter(applies).collect()
}
