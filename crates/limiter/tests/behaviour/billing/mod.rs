//! Billing days against a model, over years with leap days and daylight saving.

mod clocks;
mod previous;
mod rows;

use std::collections::BTreeMap;

use jiff::civil::{Date, date};
use jiff::tz::TimeZoneDatabase;
use jiff::{Timestamp, ToSpan};
use limiter::internals::{LoadMode, StorePart};
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Limiter, Plan, Quota,
    Request, StoreConfig, Unmatched, Window,
};
use rng::Rng;

use crate::exact::{Leader, UNIX_NS, member_with};
use crate::support::{DAY, SECOND};

const UNITS: u64 = 100;
/// Santiago skips a midnight, and Lord Howe shifts by half an hour.
const ZONES: [&str; 4] = ["UTC", "Europe/Berlin", "America/Santiago", "Australia/Lord_Howe"];
const DAYS: [(u8, u8); 8] = [(1, 1), (9, 3), (6, 15), (3, 26), (2, 28), (2, 29), (10, 30), (3, 31)];

/// One customer. The model walks through the calendar day by day.
#[derive(Debug)]
struct Model {
    zone: &'static str,
    span: CalendarSpan,
    day: (u8, u8),
    is_exact: bool,
    /// The units of each period, by its first day and that of the next.
    used: BTreeMap<[Date; 2], u64>,
}

impl Model {
    fn is_billed(&self, date: Date) -> bool {
        let [month, day] = <[u8; 2]>::from(self.day).map(u8::cast_signed);
        (self.span == CalendarSpan::Month || date.month() == month)
            && date.day() == day.min(date.days_in_month())
    }

    fn period(&self, now_ns: u64) -> [Date; 2] {
        let now = Timestamp::from_nanosecond((UNIX_NS + now_ns).into()).unwrap();
        let today = TimeZoneDatabase::bundled().get(self.zone).unwrap().to_datetime(now).date();
        let days = [today.series(-1.day()), today.tomorrow().unwrap().series(1.day())];
        days.map(|mut days| days.find(|it| self.is_billed(*it)).unwrap())
    }

    fn midnight_ns(&self, date: Date) -> u64 {
        let time =
            TimeZoneDatabase::bundled().get(self.zone).unwrap().to_timestamp(date.into()).unwrap();
        u64::try_from(time.as_nanosecond()).unwrap() - UNIX_NS
    }

    fn plan(&self, has_row: bool) -> Plan {
        let limit =
            Limit::new("l", Quota::FixedWindow { limit: 1, window: Window::Period(SECOND) });
        let window = Window::Calendar(Calendar::new(self.span, self.zone).unwrap());
        let day = BillingDay::new(self.day.0, self.day.1).unwrap();
        let quota = Quota::FixedWindow { limit: UNITS, window }.with_billing_day(day);
        let mut table = CustomerTable::builder(&limit).unwrap();
        let id = table.add_plan(CustomerPlan::new(None, quota)).unwrap();
        table.add_row(if has_row { b"ann" } else { b"bob" }, id).unwrap();
        let plan =
            Plan::compile(vec![limit.clone().with_exact(self.is_exact)], Unmatched::Allow).unwrap();
        plan.with_customers("l", table.finish()).unwrap()
    }

    fn start(&self) -> Limiter {
        if self.is_exact {
            return member_with(self.plan(true));
        }
        let limiter = Limiter::new(self.plan(true), StoreConfig::new(1 << 20, [7; 16]));
        limiter.set_wall(0, UNIX_NS);
        limiter
    }
}

fn play(seed: u64, is_exact: bool) {
    let mut rng = Rng::new(seed);
    let span = rng.one_of(&[CalendarSpan::Month, CalendarSpan::Month, CalendarSpan::Year]);
    // A key remembers four periods beside its present one.
    let days = [(); 4].map(|()| rng.one_of(&DAYS));
    let mut model =
        Model { zone: rng.one_of(&ZONES), span, day: days[0], is_exact, used: BTreeMap::new() };
    let mut limiter = model.start();
    let mut leader = Leader::default();
    let mut now_ns = model.midnight_ns(date(2027, 11, 1));
    let check = Request::check(b"", b"ann");
    for step in 0..60 {
        // Many steps fall on the last minute of a period, or on the first moment of the next.
        let edge_ns = model.midnight_ns(model.period(now_ns)[1]) - rng.below(2) * 60 * SECOND;
        let later_ns = now_ns + (2 + rng.below(12 * DAY / SECOND)) * SECOND;
        now_ns = if rng.below(4) == 0 && edge_ns > now_ns { edge_ns } else { later_ns };
        if rng.below(6) == 0 {
            limiter.replace(now_ns, model.plan(false)).unwrap();
            leader.decide(&limiter, now_ns, &check);
            now_ns += 2 * SECOND;
        }
        if rng.below(4) == 0 {
            model.day = rng.one_of(&days);
        }
        if rng.below(4) == 0 {
            let mut saved = Vec::new();
            limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
            limiter = model.start();
            limiter.saver().load(now_ns, 0, &saved, LoadMode::Replace);
        }
        limiter.replace(now_ns, model.plan(true)).unwrap();

        let cost = 1 + rng.below(40);
        let verdict = leader.decide(&limiter, now_ns, &check.clone().with_cost(cost));
        let period = model.period(now_ns);
        let used = model.used.entry(period).or_default();
        let passes = *used + cost <= UNITS;
        *used += if passes { cost } else { 0 };
        assert_eq!(
            (verdict.allowed, verdict.remaining, verdict.reset_after.to_ns()),
            (passes, Some(UNITS - model.used[&period]), model.midnight_ns(period[1]) - now_ns),
            "seed {seed}, step {step}: {model:?}"
        );
    }
}

#[test]
fn an_ordinary_limit_follows_the_model() {
    (0..crate::support::quick_or_all(30, 200)).for_each(|seed| play(seed, false));
}

#[test]
fn an_exact_limit_follows_the_model() {
    (0..crate::support::quick_or_all(30, 200)).for_each(|seed| play(seed, true));
}
