//! Rows that come, go and change their day, and the periods of former releases. All dates are in 2028.

use jiff::civil::date;
use jiff::tz::TimeZone;
use limiter::internals::{LoadMode, SavedUsage, StorePart};
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Limiter, Op, Operation,
    Plan, Quota, Request, StoreConfig, Unmatched, Weekday, Window,
};

use crate::exact::{Leader, UNIX_NS, member_with};
use crate::support::DAY;

/// How a table arrives, and who counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Reload,
    Restart,
    Exact,
}

const WAYS: [Way; 3] = [Way::Reload, Way::Restart, Way::Exact];

fn on(month: i8, day: i8) -> u64 {
    let time = TimeZone::UTC.to_timestamp(date(2028, month, day).into()).unwrap();
    u64::try_from(time.as_nanosecond()).unwrap() - UNIX_NS
}

fn quota(span: CalendarSpan, zone: &str) -> Quota {
    Quota::FixedWindow { limit: 100, window: Window::Calendar(Calendar::new(span, zone).unwrap()) }
}

fn monthly(day: u8) -> Quota {
    quota(CalendarSpan::Month, "UTC").with_billing_day(BillingDay::new(1, day).unwrap())
}

/// The keys `0`, `1` and so on have the last of `quotas`, which all belong to one plan.
fn plan(own: &Quota, quotas: &[Quota], keys: usize, way: Way) -> Plan {
    let limit = Limit::new("l", own.clone()).with_exact(matches!(way, Way::Exact));
    let mut table = CustomerTable::builder(&limit).unwrap();
    let named = |it: &Quota| CustomerPlan::new(Some("paid".into()), it.clone());
    let ids: Vec<_> = quotas.iter().map(|it| table.add_plan(named(it)).unwrap()).collect();
    for key in 0..keys {
        table.add_row(key.to_string().as_bytes(), *ids.last().unwrap()).unwrap();
    }
    let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
    plan.with_customers("l", table.finish()).unwrap()
}

fn standalone(plan: Plan) -> Limiter {
    let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [7; 16]));
    limiter.set_wall(0, UNIX_NS);
    limiter
}

struct Host {
    way: Way,
    own: Quota,
    limiter: Limiter,
    leader: Leader,
}

impl Host {
    /// Starts without a row.
    fn new(way: Way, own: Quota) -> Self {
        let plan = plan(&own, &[], 0, way);
        let limiter = match way {
            Way::Exact => member_with(plan),
            Way::Reload | Way::Restart => standalone(plan),
        };
        Self { way, own, limiter, leader: Leader::default() }
    }

    /// Loads a table in which the key has `day`, or no row.
    fn load(&mut self, now_ns: u64, day: Option<u8>) {
        let plan = plan(&self.own, day.map(monthly).as_slice(), day.iter().len(), self.way);
        match self.way {
            Way::Reload | Way::Exact => drop(self.limiter.replace(now_ns, plan).unwrap()),
            Way::Restart => {
                let mut saved = Vec::new();
                self.limiter.saver().save_lasting(
                    now_ns,
                    (StorePart::START, usize::MAX),
                    &mut saved,
                );
                self.limiter = standalone(plan);
                self.limiter.saver().load(now_ns, 0, &saved, LoadMode::Replace);
            }
        }
    }

    /// Spends 10 units, and asserts what is left and when the period ends.
    #[track_caller]
    fn spend(&mut self, now_ns: u64, left: u64, end_ns: u64) {
        let verdict =
            self.leader.decide(&self.limiter, now_ns, &Request::check(b"", b"0").with_cost(10));
        let found = (verdict.remaining, now_ns + verdict.reset_after.to_ns());
        assert_eq!(found, (Some(left), end_ns), "{:?}", self.way);
    }
}

#[test]
fn another_day_begins_another_counter_and_the_former_day_finds_its_own() {
    for way in WAYS {
        let mut host = Host::new(way, monthly(1));
        for (left, date) in [(90, 2), (80, 3)] {
            for (day, end_ns) in [(None, on(3, 1)), (Some(31), on(2, 29)), (Some(5), on(2, 5))] {
                host.load(on(2, date), day);
                host.spend(on(2, date), left, end_ns);
            }
        }
        host.spend(on(2, 5), 90, on(3, 5));
        host.load(on(2, 6), Some(1));
        host.spend(on(2, 6), 70, on(3, 1));
    }
}

/// The month's usage once moved into the week, and denied a customer who had not called for weeks.
#[test]
fn usage_under_another_period_does_not_count_in_the_month() {
    let mondays = quota(CalendarSpan::Week(Weekday::Monday), "UTC");
    let thirty_days = Quota::FixedWindow { limit: 100, window: Window::Period(30 * DAY) };
    for (own, end_ns) in [(mondays, on(2, 7)), (thirty_days, on(2, 26))] {
        for way in WAYS {
            let mut host = Host::new(way, own.clone());
            for (left, date) in [(90, 1), (80, 2)] {
                host.load(on(2, date), Some(26));
                host.spend(on(2, date), left, on(2, 26));
                host.load(on(2, date), None);
                host.spend(on(2, date), left, end_ns);
            }
        }
    }
}

#[test]
fn a_key_remembers_the_four_counters_that_are_worth_most() {
    for way in WAYS {
        let mut host = Host::new(way, monthly(1));
        for day in 11..=16 {
            host.load(on(2, 10), Some(day));
            host.spend(on(2, 10), 90, on(2, day.cast_signed()));
        }
        for (day, left) in [(12, 80), (11, 90)] {
            host.load(on(2, 10), Some(day));
            host.spend(on(2, 10), left, on(2, day.cast_signed()));
        }
    }
}

#[test]
fn a_reset_reaches_every_counter_and_a_refund_only_the_present_one() {
    for way in WAYS {
        for (op, left) in [(Op::Reset, 90), (Op::Refund, 80)] {
            let mut host = Host::new(way, monthly(1));
            host.spend(on(2, 2), 90, on(3, 1));
            host.load(on(2, 2), Some(5));
            let request = Request::check(b"", b"0").with_op(op).with_cost(10);
            host.leader.decide(&host.limiter, on(2, 2), &request);
            host.load(on(2, 2), None);
            host.spend(on(2, 2), left, on(3, 1));
        }
    }
}

#[test]
fn a_debit_counts_in_full_during_a_suspension_and_in_shadow_mode() {
    let large = Quota::FixedWindow { limit: 1_000, window: Window::Period(366 * DAY) };
    let small = Quota::FixedWindow { limit: 10, window: Window::Period(366 * DAY) };
    for way in [Way::Reload, Way::Exact] {
        for is_shadow in [false, true] {
            let mut host = Host::new(way, small.clone());
            let limit =
                Limit::new("l", small.clone()).with_exact(way == Way::Exact).with_shadow(is_shadow);
            let mut table = CustomerTable::builder(&limit).unwrap();
            let suspended = table.add_plan(CustomerPlan::new(None, Quota::Deny)).unwrap();
            table.add_row(b"0", suspended).unwrap();
            let denying = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
            host.limiter
                .replace(on(2, 2), denying.with_customers("l", table.finish()).unwrap())
                .unwrap();
            let debit = Request::check(b"", b"0").with_op(Op::Debit).with_cost(500);
            host.leader.decide(&host.limiter, on(2, 2), &debit);
            host.limiter.replace(on(2, 2), plan(&large, &[], 0, way)).unwrap();
            let left =
                host.leader.decide(&host.limiter, on(2, 2), &Request::check(b"", b"0")).remaining;
            assert_eq!(left, Some(499), "{way:?}, shadow {is_shadow}");
        }
    }
}

/// Release 0.4.0 stored the plain start. Later ones add the revision as seconds, and the day as milliseconds.
#[test]
fn a_period_that_a_former_release_has_stretched_counts_in_the_current_one() {
    for mark_ms in [0, 1_047, 1_547] {
        // The period runs from 1 January to 15 February.
        for (now_ns, end_ns) in [(on(1, 10), on(1, 15)), (on(2, 2), on(2, 15))] {
            let mut host = Host::new(Way::Reload, monthly(1));
            host.load(now_ns, Some(15));
            host.spend(now_ns, 90, end_ns);
            let mut saved = Vec::new();
            host.limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
            saved[0].usage = SavedUsage::Window {
                start_ms: (UNIX_NS + on(1, 1)) / 1_000_000 + mark_ms,
                length_ms: 45 * DAY / 1_000_000,
                left_ns: on(2, 15) - now_ns,
                units: [1, 70, 0],
            };
            host.limiter.saver().load(now_ns, 0, &saved, LoadMode::Replace);
            host.spend(now_ns, 20, end_ns);
        }
    }
}

fn set_override(limiter: &Limiter, now_ns: u64, quota: Quota) {
    let request = Request::check(b"", b"0");
    limiter
        .operate(now_ns, &Operation::Override { request, limit: "l", quota, for_ns: None })
        .unwrap();
}

#[test]
fn an_override_keeps_the_week_and_the_zone_of_the_plan_even_during_a_suspension() {
    let mondays = quota(CalendarSpan::Week(Weekday::Monday), "UTC");
    let sundays = quota(CalendarSpan::Week(Weekday::Sunday), "Asia/Tokyo");
    for row in [sundays.clone(), Quota::Deny] {
        let limiter = standalone(plan(&mondays, &[sundays.clone(), row], 1, Way::Reload));
        set_override(&limiter, on(2, 1), mondays.clone());
        let debit = Request::check(b"", b"0").with_op(Op::Debit);
        let verdict = limiter.decide(on(2, 1), &debit).unwrap().verdict;
        assert_eq!(on(2, 1) + verdict.reset_after.to_ns(), on(2, 6) - 9 * DAY / 24);
    }
}
