//! The last finished period of a calendar, unlimited plans, and lists that may lack usage.

use jiff::civil::date;
use jiff::tz::TimeZoneDatabase;
use limiter::internals::{
    KeyReport, KeyStanding, ListedPeriod, LoadMode, Omission, PeriodUsage, ReserveAnswer,
    StorePart, TakeOp,
};
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Limiter, Op, Operation,
    Plan, Quota, Request, ReservationId, ReserveOptions, Settlement, StoreConfig, Unmatched,
    Window,
};

use crate::exact::{Leader, UNIX_NS, member_with};
use crate::support::{DAY, HOUR, SECOND, bucket, check};

const ZONE: &str = "Europe/Berlin";
const UNITS: u64 = 100;

/// The midnight in [`ZONE`] that begins this day of 2028.
pub(super) fn on(month: i8, day: i8) -> u64 {
    let zone = TimeZoneDatabase::bundled().get(ZONE).unwrap();
    let time = zone.to_timestamp(date(2028, month, day).into()).unwrap();
    u64::try_from(time.as_nanosecond()).unwrap() - UNIX_NS
}

fn monthly(day: u8) -> Quota {
    let window = Window::Calendar(Calendar::new(CalendarSpan::Month, ZONE).unwrap());
    Quota::FixedWindow { limit: UNITS, window }.with_billing_day(BillingDay::new(1, day).unwrap())
}

/// `ann` is billed from `day` on, and so is `max`, who is unlimited. Other keys have the first.
pub(super) fn plan(day: u8, is_exact: bool, others: &[Limit]) -> Plan {
    let limit = Limit::new("l", monthly(1)).with_exact(is_exact);
    let mut table = CustomerTable::builder(&limit).unwrap();
    let billed = table.add_plan(CustomerPlan::new(None, monthly(day))).unwrap();
    let unlimited = table.add_plan(CustomerPlan::new(None, Quota::Unlimited)).unwrap();
    let unlimited = table.add_paused_plan(unlimited, billed).unwrap();
    table.add_row(b"ann", billed).unwrap();
    table.add_row(b"max", unlimited).unwrap();
    let limits = [std::slice::from_ref(&limit), others].concat();
    Plan::compile(limits, Unmatched::Allow).unwrap().with_customers("l", table.finish()).unwrap()
}

/// A standalone node, or a member with the leader of its exact limit.
pub(super) struct Host {
    pub(super) limiter: Limiter,
    leader: Leader,
    is_exact: bool,
    entries_max: Option<u64>,
}

impl Host {
    fn both() -> [Self; 2] {
        [false, true].map(|is_exact| Self::start(on(1, 1), is_exact, None))
    }

    pub(super) fn start(now_ns: u64, is_exact: bool, entries_max: Option<u64>) -> Self {
        let plan = plan(15, is_exact, &[]);
        let store = StoreConfig::new(1 << 20, [7; 16]).with_entries_max(entries_max);
        let limiter = if is_exact { member_with(plan) } else { Limiter::new(plan, store) };
        limiter.set_wall(0, UNIX_NS);
        limiter.sweep(now_ns, 0);
        Self { limiter, leader: Leader::default(), is_exact, entries_max }
    }

    /// Stops at `stop_ns`, and starts from its storage at `start_ns`.
    fn restart(&mut self, stop_ns: u64, start_ns: u64) {
        let mut saved = Vec::new();
        self.limiter.saver().save_lasting(stop_ns, (StorePart::START, usize::MAX), &mut saved);
        self.limiter = Self::start(start_ns, self.is_exact, self.entries_max).limiter;
        self.limiter.saver().load(start_ns, start_ns - stop_ns, &saved, LoadMode::Replace);
    }

    pub(super) fn send(&mut self, now_ns: u64, key: &str, op: Op, cost: u64) -> bool {
        let request = Request::check(b"", key.as_bytes()).with_op(op).with_cost(cost);
        self.leader.decide(&self.limiter, now_ns, &request).allowed
    }

    fn reserve(&mut self, now_ns: u64, request: Request<'_>) -> ReservationId {
        let answer =
            self.limiter.check_reserve(now_ns, &[request], &ReserveOptions::default(), true);
        self.leader.serve_at(&self.limiter, now_ns);
        let answer = match answer.unwrap() {
            ReserveAnswer::Deferred(ticket) => self.limiter.retry_reserve(now_ns, ticket, true),
            decided @ ReserveAnswer::Decided(_) => decided,
        };
        let ReserveAnswer::Decided(reserved) = answer else { panic!("it was the last try") };
        reserved.reservation.unwrap().id
    }

    /// Lets all that has expired go, and then reads `key`.
    pub(super) fn read(
        &mut self,
        now_ns: u64,
        key: &str,
        period: ListedPeriod,
    ) -> (PeriodUsage, Vec<Omission>) {
        self.limiter.sweep(now_ns, self.limiter.sweep_round());
        self.leader.sweep(now_ns);
        let reader = self.limiter.usage_reader("l").unwrap();
        let request = reader.form().to_request(&[key.as_bytes()]).unwrap();
        let _replies = self.limiter.ask_leader(TakeOp::Peek, 0, &[reader.bucket(key.as_bytes())]);
        self.leader.serve_at(&self.limiter, now_ns);
        let KeyReport { period, omissions, .. } = reader.report(now_ns, &request, period);
        (period.unwrap(), omissions)
    }

    /// The units of the previous and the current period.
    pub(super) fn used(&mut self, now_ns: u64, key: &str) -> [u64; 2] {
        [ListedPeriod::Previous, ListedPeriod::Current].map(|it| self.read(now_ns, key, it).0.used)
    }

    fn omissions(&mut self, now_ns: u64, key: &str) -> Vec<Omission> {
        self.read(now_ns, key, ListedPeriod::Previous).1
    }
}

#[test]
fn a_period_is_listed_until_the_next_one_ends() {
    for mut host in Host::both() {
        assert!(host.send(on(2, 15), "ann", Op::Check, 60));
        host.send(on(3, 15) - 1, "ann", Op::Debit, 5_000);
        assert_eq!(host.used(on(3, 15) - 1, "ann"), [0, 5_060]);
        assert_eq!(host.used(on(3, 15), "ann"), [5_060, 0]);
        let (period, _) = host.read(on(3, 20), "ann", ListedPeriod::Previous);
        assert_eq!(period.days, Some([date(2028, 2, 15), date(2028, 3, 14)]));
        let bounds_ms = [on(2, 15), on(3, 15)].map(|ns| (UNIX_NS + ns) / 1_000_000);
        assert_eq!([period.start_ms, period.end_ms], bounds_ms);
        // The next period is two days longer, and has a change to summer time.
        assert_eq!(host.used(on(4, 15) - 1, "ann"), [5_060, 0]);
        assert_eq!(host.used(on(4, 15), "ann"), [0, 0]);
        assert_eq!(host.limiter.usage().entries, 0);
    }
}

#[test]
fn a_finished_period_decides_nothing_and_no_return_changes_it() {
    for mut host in Host::both() {
        assert!(host.send(on(2, 1), "ann", Op::Check, UNITS));
        assert!(host.send(on(2, 15), "ann", Op::Check, UNITS));
        host.send(on(2, 16), "ann", Op::Refund, 3 * UNITS);
        assert!(host.send(on(2, 17), "ann", Op::Check, 7));
        host.send(on(2, 18), "ann", Op::Reset, 1);
        assert_eq!(host.used(on(2, 19), "ann"), [UNITS, 0]);
    }
}

#[test]
fn a_finished_period_outlasts_restarts_before_and_after_its_end() {
    for mut host in Host::both() {
        host.send(on(2, 1), "ann", Op::Check, 60);
        host.restart(on(2, 14), on(2, 16));
        host.restart(on(2, 17), on(3, 14));
        assert_eq!(host.used(on(3, 14), "ann"), [60, 0]);
        assert_eq!(host.omissions(on(3, 14), "ann"), []);
    }
}

#[test]
fn an_undone_change_of_the_billing_day_finds_the_finished_period_again() {
    for (mut host, current) in [0, 9].into_iter().flat_map(|it| Host::both().map(|host| (host, it)))
    {
        host.send(on(2, 1), "ann", Op::Check, 60);
        host.send(on(2, 16), "ann", Op::Check, current + 1);
        host.send(on(2, 16), "ann", Op::Refund, 1);
        host.limiter.replace(on(2, 17), plan(5, host.is_exact, &[])).unwrap();
        host.send(on(2, 17), "ann", Op::Check, 3);
        assert_eq!(host.used(on(2, 17), "ann"), [0, 3]);
        host.restart(on(2, 18), on(2, 19));
        assert_eq!(host.used(on(2, 20), "ann"), [60, current]);
    }
}

#[test]
fn an_unlimited_plan_is_counted_and_never_denied() {
    for mut host in Host::both() {
        for _ in 0..3 {
            assert!(host.send(on(2, 1), "max", Op::Check, 2 * UNITS));
        }
        host.send(on(2, 1), "max", Op::Peek, 50);
        host.send(on(2, 1), "max", Op::Debit, 30);
        host.send(on(2, 1), "max", Op::Refund, 10);
        assert_eq!(host.used(on(2, 14), "max"), [0, 620]);
        assert_eq!(host.used(on(2, 15), "max"), [620, 0]);
        assert_eq!(check(&host.limiter, on(2, 15), "max").remaining, None);
    }
}

#[test]
fn plans_that_checks_name_are_counted_and_keep_their_finished_period() {
    for mut host in Host::both() {
        let plans = [("pro", monthly(1)), ("partner", Quota::Unlimited)];
        let limit =
            Limit::new("l", monthly(1)).with_exact(host.is_exact).with_named_plans("plan", plans);
        let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
        host.limiter.replace(on(2, 1), plan).unwrap();
        let send = |host: &mut Host, now_ns, key: &str, plan: &str, cost| {
            let request = Request::check(b"", key.as_bytes()).with_cost(cost);
            let request = request.with_attribute(b"plan", plan.as_bytes());
            host.leader.decide(&host.limiter, now_ns, &request).allowed
        };
        assert!(send(&mut host, on(2, 2), "ann", "pro", 60));
        assert!(send(&mut host, on(2, 3), "ann", "partner", 500));
        assert!(send(&mut host, on(2, 3), "max", "partner", 700));
        assert_eq!(host.used(on(2, 4), "ann"), [0, 560]);
        assert!(!send(&mut host, on(2, 5), "ann", "pro", 1));
        assert!(send(&mut host, on(3, 2), "ann", "partner", 7));
        assert!(send(&mut host, on(3, 2), "max", "pro", 9));
        assert_eq!(["ann", "max"].map(|key| host.used(on(3, 3), key)), [[560, 7], [700, 9]]);
    }
}

#[test]
fn an_unlimited_plan_counts_no_check_that_another_limit_denies() {
    for mut host in Host::both() {
        let other = Limit::new("other", bucket(2, 1, DAY)).with_exact(host.is_exact);
        host.limiter.replace(on(2, 1), plan(15, host.is_exact, &[other])).unwrap();
        // The mirror's copy is stale each time, so only the leader can deny.
        let passed = (0..5).filter(|n| host.send(on(2, 1) + n * HOUR, "max", Op::Check, 1));
        assert_eq!(passed.count(), 2);
        assert_eq!(host.used(on(2, 2), "max"), [0, 2]);
    }
}

#[test]
fn a_commit_after_the_end_corrects_the_estimate_in_the_finished_period() {
    for (mut host, key) in
        ["ann", "max"].into_iter().flat_map(|it| Host::both().map(|host| (host, it)))
    {
        let now_ns = on(2, 15) - SECOND;
        let request = Request::check(b"", key.as_bytes());
        let id = host.reserve(now_ns, request.clone().with_cost(80));
        let now_ns = now_ns + 5 * SECOND;
        let commit = Settlement::Commit(request.with_cost(30).costs);
        host.limiter.settle_reservation(now_ns, id, &commit).unwrap();
        assert_eq!(host.used(now_ns, key), [30, 0], "{key}");
    }
}

#[test]
fn an_operators_exemption_counts_nothing_and_the_list_says_so() {
    let mut host = Host::start(on(1, 1), false, None);
    host.send(on(2, 1), "ann", Op::Check, 60);
    let request = Request::check(b"", b"ann");
    let exempt = Operation::Override { request, limit: "l", quota: Quota::Unlimited, for_ns: None };
    host.limiter.operate(on(2, 1), &exempt).unwrap();
    assert!(host.send(on(2, 1), "ann", Op::Check, 500));
    assert_eq!(host.used(on(2, 15), "ann"), [60, 0]);
    assert_eq!(host.omissions(on(2, 15), "ann"), [Omission::Exempt]);
}

#[test]
fn an_exemption_that_has_ended_marks_only_the_periods_in_which_it_has_served() {
    let mut host = Host::start(on(1, 1), false, None);
    for key in [b"ann", b"bob"] {
        let (request, for_ns) = (Request::check(b"", key), Some(HOUR));
        let exempt = Operation::Override { request, limit: "l", quota: Quota::Unlimited, for_ns };
        host.limiter.operate(on(2, 2), &exempt).unwrap();
    }
    assert!(host.send(on(2, 2), "ann", Op::Check, 5 * UNITS));
    assert!(host.send(on(2, 3), "ann", Op::Check, UNITS), "the exempt usage causes no denial");
    host.restart(on(2, 4), on(2, 5));
    assert_eq!(host.omissions(on(2, 16), "ann"), [Omission::Exempt]);
    assert_eq!(host.omissions(on(3, 2), "bob"), []);
    assert_eq!(host.omissions(on(3, 16), "ann"), []);
}

#[test]
fn a_key_that_has_exceeded_a_shadow_quota_is_marked() {
    let mut host = Host::start(on(1, 1), false, None);
    let limits = vec![Limit::new("l", monthly(1)).with_shadow(true)];
    host.limiter.replace(on(1, 1), Plan::compile(limits, Unmatched::Allow).unwrap()).unwrap();
    for key in ["ann", "ann", "bob"] {
        assert!(host.send(on(2, 2), key, Op::Check, UNITS));
    }
    host.send(on(2, 2), "bob", Op::Peek, 1);
    let causes = ["ann", "bob"].map(|key| host.omissions(on(3, 2), key));
    assert_eq!(causes, [vec![Omission::Exempt], vec![]]);
}

#[test]
fn an_interruption_marks_only_the_periods_that_had_not_ended() {
    let mut host = Host::start(on(1, 1), false, None);
    host.restart(on(3, 5), on(3, 6));
    host.limiter.saver().note_interruption(UNIX_NS + on(3, 5));
    host.limiter.sweep(on(3, 6), 0);
    host.restart(on(3, 7), on(3, 8));
    assert_eq!(host.omissions(on(3, 9), "bob"), []);
    assert_eq!(host.omissions(on(4, 2), "bob"), [Omission::Start]);
    assert_eq!(host.omissions(on(5, 2), "bob"), []);
}

#[test]
fn a_limit_that_returns_in_the_next_period_has_the_finished_one() {
    let mut host = Host::start(on(1, 1), false, None);
    host.send(on(2, 2), "bob", Op::Check, 60);
    let renamed = Plan::compile(vec![Limit::new("typo", monthly(1))], Unmatched::Allow).unwrap();
    change(&mut host, on(2, 28), renamed, false);
    change(&mut host, on(3, 2), plan(15, false, &[]), false);
    assert_eq!(host.used(on(3, 3), "bob"), [60, 0]);
}

#[test]
fn a_period_that_began_before_the_counts_is_partial() {
    let mut host = Host::start(on(1, 15) + SECOND, false, None);
    host.restart(on(1, 20), on(1, 21));
    assert_eq!(host.omissions(on(2, 15), "ann"), [Omission::Start]);
    assert_eq!(host.omissions(on(3, 1), "bob"), []);
    assert_eq!(host.omissions(on(3, 15), "ann"), []);
    host.limiter.saver().note_incomplete();
    assert_eq!(host.omissions(on(3, 16), "ann"), [Omission::Start]);
}

#[test]
fn eviction_weighs_both_periods_and_makes_the_list_partial_except_for_listed_keys() {
    let mut host = Host::start(on(1, 1), false, Some(64));
    let customers = || (0..8).map(|n| format!("customer-{n}"));
    customers().for_each(|key| assert!(host.send(on(1, 20), &key, Op::Check, 40)));
    assert_eq!(host.omissions(on(2, 1), "customer-0"), []);
    for n in 0..2_000 {
        assert!(host.send(on(2, 2) + n * SECOND, &format!("junk-{n}"), Op::Check, 2));
    }
    assert!(host.limiter.plan().rules()[0].evicted_count() > 1_000);
    host.restart(on(2, 3), on(2, 4));
    customers().for_each(|key| assert_eq!(host.used(on(2, 4), &key), [40, 0], "{key}"));
    assert_eq!(host.omissions(on(2, 20), "customer-0"), [Omission::Flood]);
    assert_eq!(host.omissions(on(2, 20), "ann"), []);
    assert_eq!(host.omissions(on(3, 31), "customer-0"), [Omission::Flood]);
    assert_eq!(host.omissions(on(4, 1), "customer-0"), []);
}

#[test]
fn usage_in_the_overflow_bucket_makes_the_list_partial() {
    let mut host = Host::start(on(1, 1), false, Some(8));
    let limits = vec![Limit::new("l", monthly(1)).with_eviction(false)];
    host.limiter.replace(on(1, 1), Plan::compile(limits, Unmatched::Allow).unwrap()).unwrap();
    (0..20).for_each(|n| assert!(host.send(on(1, 20), &format!("key-{n}"), Op::Check, 1)));
    assert_eq!(host.used(on(2, 1), "key-19"), [0, 0]);
    assert_eq!(host.omissions(on(2, 1), "key-19"), [Omission::Flood]);
}

#[test]
fn unlimited_keys_leave_the_leader_to_the_others_and_the_list_says_so() {
    let mut host = Host::start(on(1, 1), true, None);
    (0..10_000).for_each(|_| assert!(check(&host.limiter, on(2, 1), "max").allowed));
    assert!(host.send(on(2, 1), "ann", Op::Check, 1));
    assert_eq!(host.used(on(2, 2), "max"), [0, 8_192]);
    assert_eq!(host.omissions(on(2, 15), "max"), [Omission::Loss]);
}

/// Gives `host` the `plan` at `now_ns`, by a reload or by a start from its storage.
fn change(host: &mut Host, now_ns: u64, plan: Plan, is_restart: bool) {
    let mut saved = Vec::new();
    if is_restart {
        host.limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
        let store = StoreConfig::new(1 << 20, [7; 16]).with_entries_max(host.entries_max);
        host.limiter = Limiter::new(plan, store);
        host.limiter.set_wall(0, UNIX_NS);
        host.limiter.saver().load(now_ns, 0, &saved, LoadMode::Replace);
    } else {
        host.limiter.replace(now_ns, plan).unwrap();
    }
    host.limiter.sweep(now_ns, 0);
}

#[test]
fn another_time_zone_or_span_begins_the_counts_anew() {
    let calendars = [
        (CalendarSpan::Month, ZONE, &[][..]),
        (CalendarSpan::Month, "UTC", &[Omission::Start, Omission::Moved][..]),
        (CalendarSpan::Day, ZONE, &[Omission::Start, Omission::Moved][..]),
    ];
    for (span, zone, omissions) in calendars {
        for is_restart in [false, true] {
            let mut host = Host::start(on(1, 1), false, None);
            host.send(on(2, 2), "bob", Op::Check, 60);
            let window = Window::Calendar(Calendar::new(span, zone).unwrap());
            let limit = Limit::new("l", Quota::FixedWindow { limit: 2 * UNITS, window });
            let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
            change(&mut host, on(3, 2), plan, is_restart);
            assert_eq!(host.omissions(on(3, 2), "bob"), omissions, "{zone}, {is_restart}");
            assert_eq!(host.omissions(on(5, 2), "bob"), []);
        }
    }
}

#[test]
fn a_row_that_comes_after_a_flood_does_not_vouch_for_its_key() {
    for is_restart in [false, true] {
        let mut host = Host::start(on(1, 1), false, Some(64));
        host.send(on(2, 2), "bob", Op::Check, 1);
        for n in 0..2_000 {
            host.send(on(2, 3) + n * SECOND, &format!("junk-{n}"), Op::Check, 9);
        }
        change(&mut host, on(2, 4), plan(15, false, &[]), is_restart);
        assert_eq!(host.omissions(on(3, 2), "bob"), [Omission::Flood]);

        let limit = Limit::new("l", monthly(1));
        let mut table = CustomerTable::builder(&limit).unwrap();
        let billed = table.add_plan(CustomerPlan::new(None, monthly(1))).unwrap();
        table.add_row(b"bob", billed).unwrap();
        let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
        change(&mut host, on(3, 3), plan.with_customers("l", table.finish()).unwrap(), is_restart);
        // A start cannot tell which rows are new.
        let cause = if is_restart { Omission::Loss } else { Omission::Flood };
        assert_eq!(host.omissions(on(3, 4), "bob"), [cause]);
        assert_eq!(host.omissions(on(4, 1), "bob"), []);
    }
}

/// Each row has a key and its billing day.
fn with_rows(rows: &[(&str, u8)], is_exact: bool) -> Plan {
    let limit = Limit::new("l", monthly(1)).with_exact(is_exact);
    let mut table = CustomerTable::builder(&limit).unwrap();
    for (key, day) in rows {
        let billed = table.add_plan(CustomerPlan::new(None, monthly(*day))).unwrap();
        table.add_row(key.as_bytes(), billed).unwrap();
    }
    let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
    plan.with_customers("l", table.finish()).unwrap()
}

/// After a flood, each export of the table made the totals of all its customers partial.
#[test]
fn a_new_row_casts_no_doubt_on_the_others_even_after_a_restart() {
    let mut host = Host::start(on(1, 1), false, Some(64));
    for n in 0..2_000 {
        host.send(on(2, 3) + n * SECOND, &format!("junk-{n}"), Op::Check, 9);
    }
    let later = || with_rows(&[("ann", 15), ("bob", 1)], false);
    let mut journal = Vec::new();
    let mut save = |host: &Host| {
        host.limiter.saver().save_lasting(on(2, 5), (StorePart::START, usize::MAX), &mut journal);
    };
    save(&host);
    change(&mut host, on(2, 5), later(), false);
    save(&host);
    let causes = |host: &mut Host| ["ann", "bob"].map(|key| host.omissions(on(3, 2), key));
    assert_eq!(causes(&mut host), [Vec::new(), vec![Omission::Flood]]);

    host.limiter = Limiter::new(later(), StoreConfig::new(1 << 20, [7; 16]));
    host.limiter.set_wall(0, UNIX_NS);
    host.limiter.saver().load(on(2, 5), 0, &journal, LoadMode::Replace);
    assert_eq!(causes(&mut host), [Vec::new(), vec![Omission::Flood]]);
}

/// The usage under the former billing day vanished from the list without a word.
#[test]
fn a_key_whose_row_comes_or_goes_is_partial_for_longer_than_its_former_period() {
    for (is_exact, is_restart) in [(false, false), (false, true), (true, false)] {
        let mut host = Host::start(on(1, 1), is_exact, None);
        for key in ["ann", "bob", "max"] {
            host.send(on(3, 16), key, Op::Check, 60);
        }
        let rows = with_rows(&[("bob", 20), ("max", 15)], is_exact);
        change(&mut host, on(3, 21), rows, is_restart);
        if !is_exact {
            // Both former periods have ended, so only the doubts are left to store.
            change(&mut host, on(4, 25), with_rows(&[("bob", 20), ("max", 15)], false), true);
        }
        let causes = ["ann", "bob", "max", "zoe"].map(|key| host.omissions(on(4, 26), key));
        let moved = vec![Omission::Moved];
        assert_eq!(causes, [moved.clone(), moved, vec![], vec![]], "{is_exact}, {is_restart}");
        assert_eq!(["ann", "bob"].map(|key| host.omissions(on(5, 21), key)), [[]; 2]);
    }
}

#[test]
fn the_periods_of_a_former_billing_day_are_listed_with_the_previous_ones() {
    for (day, [first, second]) in [(15, [14, 14]), (31, [28, 30])] {
        let mut host = Host::start(on(1, 1), false, None);
        change(&mut host, on(1, 2), with_rows(&[("ann", day)], false), false);
        host.send(on(2, 2), "ann", Op::Check, 60);
        host.send(on(3, 2), "ann", Op::Check, 7);
        change(&mut host, on(3, 3), with_rows(&[], false), false);
        let reader = host.limiter.usage_reader("l").unwrap();
        let former = |period| {
            let report = reader.report(on(3, 4), &Request::check(b"", b"ann"), period);
            Vec::from_iter(report.former.iter().map(|it| (it.days.unwrap()[1], it.used)))
        };
        let expected = [(date(2028, 2, first), 60), (date(2028, 3, second), 7)];
        assert_eq!(former(ListedPeriod::Previous), expected);
        assert_eq!(former(ListedPeriod::Current), []);
    }
}

#[test]
fn an_exact_limit_that_counts_only_named_plans_lists_their_keys_as_counted() {
    for (is_admitted, stranger) in [(false, KeyStanding::Denied), (true, KeyStanding::Unlimited)] {
        let mut host = Host::start(on(1, 1), true, None);
        let limit = Limit::new("l", monthly(1)).with_exact(true);
        let limit =
            limit.with_named_plans("plan", [("pro", monthly(1))]).with_unlisted(is_admitted);
        let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
        change(&mut host, on(1, 1) + HOUR, plan, false);
        let request = Request::check(b"", b"ann").with_cost(60).with_attribute(b"plan", b"pro");
        assert!(host.leader.decide(&host.limiter, on(3, 2), &request).allowed);
        let (period, omissions) = host.read(on(4, 2), "ann", ListedPeriod::Previous);
        assert_eq!((period.used, omissions), (60, Vec::new()));
        let reader = host.limiter.usage_reader("l").unwrap();
        let standings = ["ann", "bob"].map(|key| {
            let request = Request::check(b"", key.as_bytes());
            reader.report(on(4, 2), &request, ListedPeriod::Previous).usage.standing
        });
        assert_eq!(standings, [KeyStanding::Counted, stranger]);
    }
}

#[test]
fn a_finished_period_gives_way_to_new_keys_of_a_limit_that_does_not_evict() {
    let mut host = Host::start(on(1, 1), false, Some(8));
    let limits = vec![Limit::new("l", monthly(1)).with_eviction(false)];
    host.limiter.replace(on(1, 1), Plan::compile(limits, Unmatched::Allow).unwrap()).unwrap();
    (0..20).for_each(|n| assert!(host.send(on(1, 20), &format!("key-{n}"), Op::Check, 1)));
    assert_eq!(host.used(on(2, 2), "key-0"), [1, 0]);
    (0..20).for_each(|n| assert!(host.send(on(2, 2), &format!("new-{n}"), Op::Check, 1)));
    assert!((0..20).any(|n| host.used(on(2, 2), &format!("new-{n}")) == [0, 1]));
    assert_eq!(host.omissions(on(2, 2), "key-0"), [Omission::Flood]);
}

/// A bucket that stayed in its finished period would keep the shared bounds of that from the next one.
#[test]
fn a_finished_period_takes_no_memory_of_its_own() {
    const KEYS: u64 = 20_000;
    let limit = Limit::new("l", monthly(1));
    let plan = |days: std::ops::RangeInclusive<u8>| {
        let mut table = CustomerTable::builder(&limit).unwrap();
        let plans = days.map(|day| table.add_plan(CustomerPlan::new(None, monthly(day))).unwrap());
        let plans: Vec<_> = plans.collect();
        for (n, plan) in (0..KEYS).zip(plans.iter().cycle()) {
            table.add_row(n.to_string().as_bytes(), *plan).unwrap();
        }
        let plan = Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
        plan.with_customers("l", table.finish()).unwrap()
    };
    let limiter = Limiter::new(plan(1..=14), StoreConfig::new(8 << 20, [7; 16]));
    limiter.set_wall(0, UNIX_NS);
    (0..KEYS).for_each(|n| assert!(check(&limiter, on(1, 20), &n.to_string()).allowed));
    let before = limiter.usage();
    (1..=20).for_each(|day| limiter.sweep(on(2, day), 2 * limiter.sweep_round()));
    (0..KEYS / 2).for_each(|n| assert!(check(&limiter, on(2, 20), &n.to_string()).allowed));
    let after = limiter.usage();
    assert!(
        after.entries == KEYS && after.table_bytes <= before.table_bytes,
        "{before:?}, {after:?}"
    );
}
