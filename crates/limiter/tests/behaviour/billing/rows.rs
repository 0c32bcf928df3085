//! Rows that come late, vanish, or differ between a member and the leader. All dates are in 2028.

use std::collections::BTreeSet;
use std::task::{Context, Poll, Waker};

use jiff::civil::date;
use jiff::tz::TimeZone;
use limiter::internals::{DaySweep, LoadMode, SavedUsage, StorePart, Take, TakeClock};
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

fn takes_of(member: &Limiter) -> Vec<Take> {
    let calls = member.uplink().poll_calls(&Context::from_waker(Waker::noop()), usize::MAX);
    let Poll::Ready(calls) = calls else { return Vec::new() };
    calls.iter().map(|it| it.take().clone()).collect()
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
            Way::Reload => drop(self.limiter.replace(now_ns, plan).unwrap()),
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
            Way::Exact => {
                self.limiter.replace(now_ns, plan).unwrap();
                // The leader serves whatever is queued.
                self.leader.decide(&self.limiter, now_ns, &Request::check(b"", b"other"));
            }
        }
    }

    /// Lets `member` load a table, and decides its announcements as a leader with another table.
    fn hear(&mut self, member: &Self, now_ns: u64, day: Option<u8>) {
        let plan = plan(&self.own, day.map(monthly).as_slice(), day.iter().len(), Way::Exact);
        member.limiter.replace(now_ns, plan).unwrap();
        self.limiter.replica().set_differing_rules([0].into_iter());
        let clock = TakeClock { own_ns: now_ns, sender_ns: now_ns, unix_ns: UNIX_NS + now_ns };
        for take in takes_of(&member.limiter) {
            self.limiter.decide_take(clock, &take, &mut self.leader).unwrap();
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
fn a_first_row_sets_the_calendar_at_once_and_keeps_the_usage() {
    for way in WAYS {
        for (day, end_ns, next_ns) in [(31, on(2, 29), on(3, 31)), (5, on(2, 5), on(3, 5))] {
            let mut host = Host::new(way, monthly(1));
            host.spend(on(2, 1), 90, on(3, 1));
            host.load(on(2, 2), Some(day));
            host.spend(on(2, 3), 80, end_ns);
            host.load(end_ns, Some(day));
            host.spend(end_ns, 90, next_ns);
        }
    }
}

#[test]
fn thirty_days_without_a_row_are_no_billing_period() {
    for way in WAYS {
        let mut host =
            Host::new(way, Quota::FixedWindow { limit: 100, window: Window::Period(30 * DAY) });
        host.spend(on(2, 1), 90, on(2, 26));
        host.load(on(2, 2), Some(5));
        host.spend(on(2, 3), 80, on(2, 5));
    }
}

/// The period from 21 December passed for a window of `31d`, so the new day opened a second quota.
#[test]
fn a_change_lengthens_a_period_that_release_0_4_has_saved() {
    let now_ns = on(1, 10);
    let mut host = Host::new(Way::Reload, monthly(1));
    host.load(now_ns, Some(21));
    host.spend(now_ns, 90, on(1, 21));
    let mut saved = Vec::new();
    host.limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
    let SavedUsage::Window { start_ms, .. } = &mut saved[0].usage else { panic!("{saved:?}") };
    *start_ms -= *start_ms % 60_000;
    host.limiter.saver().load(now_ns, 0, &saved, LoadMode::Replace);
    host.load(now_ns, Some(18));
    host.spend(on(1, 19), 80, on(2, 18));
}

/// No request comes between the change and the former day.
#[test]
fn a_change_from_the_first_lengthens_the_period_even_if_the_row_was_missing_in_between() {
    for way in WAYS {
        for between in [Some(1), None] {
            let mut host = Host::new(way, monthly(1));
            host.spend(on(1, 2), 90, on(2, 1));
            host.load(on(1, 3), Some(1));
            host.load(on(1, 4), between);
            host.load(on(1, 5), Some(15));
            host.spend(on(2, 2), 80, on(2, 15));
        }
    }
}

#[test]
fn a_row_that_is_missing_on_the_first_or_on_its_day_moves_no_period() {
    for way in WAYS {
        let mut host = Host::new(way, monthly(1));
        host.load(on(1, 20), Some(25));
        host.spend(on(1, 26), 90, on(2, 25));
        host.load(on(1, 31), None);
        host.spend(on(2, 2), 80, on(2, 25));
        host.spend(on(2, 25), 90, on(3, 1));
        host.load(on(2, 26), Some(25));
        host.spend(on(3, 2), 80, on(3, 25));
    }
}

#[test]
fn a_leader_with_the_former_day_follows_the_member_that_has_changed_it() {
    let [mut old, mut new] = [(); 2].map(|()| Host::new(Way::Exact, monthly(1)));
    let now_ns = on(1, 20);
    old.load(now_ns, Some(1));
    new.load(now_ns, Some(1));
    old.spend(now_ns, 90, on(2, 1));
    old.hear(&new, now_ns, Some(15));
    old.spend(on(2, 2), 80, on(2, 15));
    old.spend(on(2, 16), 90, on(3, 15));
    // All members have the former day again.
    old.limiter.replica().set_differing_rules([].into_iter());
    old.spend(on(2, 17), 80, on(4, 1));
}

/// The leader fell back to calendar months, so the first opened a second quota.
#[test]
fn a_leader_without_the_row_keeps_its_day_in_later_periods() {
    let [mut old, new] = [(); 2].map(|()| Host::new(Way::Exact, monthly(1)));
    old.spend(on(1, 10), 90, on(2, 1));
    old.hear(&new, on(1, 10), Some(20));
    old.spend(on(1, 21), 90, on(2, 20));
    old.spend(on(2, 2), 80, on(2, 20));
    // No member has the row any more.
    old.limiter.replica().set_differing_rules([].into_iter());
    old.spend(on(2, 21), 90, on(3, 1));
}

#[test]
fn a_row_that_returns_with_the_former_day_changes_no_exact_period() {
    let [old, mut new] = [(); 2].map(|()| Host::new(Way::Exact, monthly(1)));
    let now_ns = on(1, 10);
    new.load(now_ns, Some(5));
    new.hear(&old, now_ns, Some(5));
    new.spend(now_ns, 90, on(2, 5));
    new.load(now_ns, Some(20));
    new.hear(&old, now_ns, None);
    new.hear(&old, now_ns, Some(5));
    new.spend(on(2, 6), 80, on(2, 20));
}

#[test]
fn a_reload_announces_a_bounded_number_of_days() {
    let host = Host::new(Way::Exact, monthly(1));
    let many = plan(&monthly(1), &[monthly(15)], 5_000, Way::Exact);
    host.limiter.replace(on(1, 1), many).unwrap();
    assert_eq!(takes_of(&host.limiter).iter().map(|it| it.buckets.len()).sum::<usize>(), 4_096);
}

#[test]
fn the_sweep_reaches_every_customer_once_the_tables_agree_despite_reloads() {
    let table = |day| plan(&monthly(1), &[monthly(day)], 1_000, Way::Exact);
    let limiter = member_with(table(1));
    let now_ns = on(1, 1);
    let mut sweep = DaySweep::default();
    let mut swept = BTreeSet::new();
    for day in 2..6 {
        limiter.replace(now_ns, table(day)).unwrap();
        limiter.replica().set_differing_rules([0].into_iter());
        assert_eq!(sweep.poll_take(&limiter, now_ns), None);
        limiter.replica().set_differing_rules([].into_iter());
        swept.extend(sweep.poll_take(&limiter, now_ns).unwrap().buckets.iter().map(|it| it.hash));
    }
    assert_eq!(swept.len(), 1_000);
    assert_eq!((0..10).filter_map(|_| sweep.poll_take(&limiter, now_ns)).count(), 3);
}

fn set_override(limiter: &Limiter, now_ns: u64, quota: Quota) {
    let request = Request::check(b"", b"0");
    limiter
        .operate(now_ns, &Operation::Override { request, limit: "l", quota, for_ns: None })
        .unwrap();
}

#[test]
fn an_override_before_the_first_row_sets_no_billing_day() {
    let mut host = Host::new(Way::Reload, monthly(1));
    set_override(&host.limiter, on(2, 1), quota(CalendarSpan::Month, "UTC"));
    host.spend(on(2, 1), 90, on(3, 1));
    host.load(on(2, 2), Some(31));
    host.spend(on(2, 3), 80, on(2, 29));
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
