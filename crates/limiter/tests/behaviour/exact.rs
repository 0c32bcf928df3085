//! A member's exact limits, with a leader that has its table in memory.

use std::collections::BTreeMap;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use limiter::internals::{
    BucketOwner, ExactTable, ExactUsage, LateGrants, LeaderTime, Members, ReserveAnswer,
    ShareConfig, Take, TakeClock, TakeNote, TakeOp, View, ViewMember,
};
use limiter::{
    Answer, Calendar, CalendarSpan, Limit, Limiter, Lockout, Op, Operation, Plan, Quota, Reason,
    Request, ReservationId, ReserveOptions, Settlement, StoreConfig, Ticket, Unmatched, Verdict,
    WhenFull, WhenIsolated, Window,
};
use proptest::prelude::*;

use crate::support::{DAY, MS, SECOND, START, bucket};

pub(crate) const UNIX_NS: u64 = 20_000 * DAY;

#[derive(Default)]
pub(crate) struct Leader {
    now_ns: u64,
    rows: BTreeMap<u64, (ExactUsage, u64)>,
    ends_ns: BTreeMap<u64, u64>,
    takes: Vec<Take>,
    is_full: bool,
}

impl ExactTable for Leader {
    fn read(&self, hash: u64) -> Option<(&ExactUsage, i64)> {
        self.rows.get(&hash).map(|(usage, at_ns)| (usage, (self.now_ns - at_ns).cast_signed()))
    }

    fn age_ns_max(&self, time: LeaderTime) -> Option<u64> {
        self.clock().unix_ns.checked_sub(time.unix_ns)
    }

    fn is_misdated(&self, _: u64, _: u64) -> bool {
        false
    }

    fn has_room(&mut self, _: u64, _: BucketOwner) -> bool {
        !self.is_full
    }

    fn has_room_for_mark(&mut self, _: u64, _: bool) -> bool {
        true
    }

    fn life_ns(&self, hash: u64) -> u64 {
        self.ends_ns[&hash].saturating_sub(self.now_ns)
    }

    fn write(&mut self, hash: u64, usage: ExactUsage, life_ns: u64) {
        self.ends_ns.insert(hash, self.now_ns + life_ns);
        self.rows.insert(hash, (usage, self.now_ns));
    }
}

impl Leader {
    fn clock(&self) -> TakeClock {
        TakeClock { own_ns: self.now_ns, sender_ns: self.now_ns, unix_ns: UNIX_NS + self.now_ns }
    }

    fn serve(&mut self, member: &Limiter) {
        let calls = member.uplink().poll_calls(&Context::from_waker(Waker::noop()), usize::MAX);
        let Poll::Ready(calls) = calls else { return };
        let mut late =
            LateGrants::new(Some(LeaderTime { epoch: 1, unix_ns: self.clock().unix_ns }));
        for call in calls {
            self.takes.push(call.take().clone());
            let taken = member.decide_take(self.clock(), call.take(), self);
            member.finish_call(self.now_ns, call, taken.unwrap(), &mut late);
        }
        late.withdraw(member.uplink());
    }

    /// Drops the rows whose life has ended.
    pub(crate) fn sweep(&mut self, now_ns: u64) {
        self.rows.retain(|hash, _| self.ends_ns[hash] > now_ns);
    }

    pub(crate) fn serve_at(&mut self, member: &Limiter, now_ns: u64) {
        self.now_ns = now_ns;
        self.serve(member);
    }

    pub(crate) fn decide<'l>(
        &mut self,
        member: &'l Limiter,
        now_ns: u64,
        request: &Request<'_>,
    ) -> Verdict<'l> {
        self.now_ns = now_ns;
        let answer = member.check(now_ns, request, true).unwrap();
        self.serve(member);
        match answer {
            Answer::Decided(decision) => decision.verdict,
            Answer::Held(ticket) => member.give_up(now_ns, ticket).verdict,
        }
    }
}

/// The first of `limits` is exact.
fn plan(limits: &[Limit]) -> Plan {
    let mut limits = limits.to_vec();
    limits[0] = limits[0].clone().with_exact(true);
    Plan::compile(limits, Unmatched::Allow).unwrap()
}

fn member(limits: &[Limit]) -> Limiter {
    member_with(plan(limits))
}

pub(crate) fn member_with(plan: Plan) -> Limiter {
    let members = vec![ViewMember { index: 0, id: None }];
    let view = View { members, me: 0, reachable: Members::only(0), isolated: false };
    let share = ShareConfig { sync_interval_ns: 200 * MS, view };
    let member = Limiter::new_member(plan, StoreConfig::new(16 << 20, [7; 16]), share);
    member.set_wall(0, UNIX_NS);
    member.uplink().set_isolated(false);
    member
}

fn exact(quota: Quota) -> Limit {
    Limit::new("exact", quota).with_when_isolated(WhenIsolated::Deny)
}

/// Five exact logins, and an ordinary limit of 1,000 bytes.
fn mixed() -> [Limit; 2] {
    [exact(bucket(5, 1, DAY)), Limit::new("bytes", bucket(1_000, 1, DAY)).with_unit("bytes")]
}

fn upload(bytes: u64) -> Request<'static> {
    Request::check(b"/", b"alice").with_cost(1).with_unit_cost(b"bytes", bytes)
}

fn held(member: &Limiter, request: &Request<'_>) -> Ticket {
    let Answer::Held(ticket) = member.check(START, request, true).unwrap() else {
        panic!("decided")
    };
    ticket
}

fn bytes_left(member: &Limiter) -> Option<u64> {
    let peek = upload(1).with_op(Op::Peek).with_details(true);
    let details = member.decide(START, &peek).unwrap().details;
    details.iter().find(|it| it.limit_name == "bytes").unwrap().remaining
}

proptest! {
    #[test]
    fn a_member_answers_like_a_standalone_node(
        quota in prop::sample::select(vec![
            bucket(7, 3, SECOND),
            Quota::LeakyBucket { rate: limiter::Rate::per_second(3), burst: 7, queue: true },
            Quota::FixedWindow { limit: 7, window: Window::Period(2 * SECOND) },
            Quota::SlidingWindow { limit: 7, period_ns: 2 * SECOND },
            Quota::SlidingLog { limit: 7, period_ns: 2 * SECOND },
        ]),
        steps in prop::collection::vec((0..700 * MS, 1..9_u64, 0..8_usize), 1..60),
    ) {
        let limits = [exact(quota)];
        let (member, mut leader) = (member(&limits), Leader::default());
        let alone = Limiter::new(plan(&limits), StoreConfig::new(16 << 20, [7; 16]));
        alone.set_wall(0, UNIX_NS);
        let mut now_ns = START;
        for (pause_ns, cost, op) in steps {
            now_ns += pause_ns;
            let op = [Op::Peek, Op::Debit, Op::Refund].get(op).copied().unwrap_or(Op::Check);
            let request = Request::check(b"/", b"alice").with_op(op).with_cost(cost);
            let told = |it: Verdict<'_>| (it.allowed, it.reason, it.remaining, it.retry_after, it.reset_after, it.delay);
            let expected = told(alone.decide(now_ns, &request).unwrap().verdict);
            let mut answered = told(leader.decide(&member, now_ns, &request));
            // A cost above the capacity is denied without the leader, so its level may be old.
            if cost > 7 && matches!(op, Op::Check | Op::Peek) {
                (answered.2, answered.4) = (expected.2, expected.4);
            }
            prop_assert_eq!(answered, expected);
        }
    }
}

#[test]
fn a_denial_by_either_kind_of_limit_costs_nothing_in_the_other() {
    let (member, other, mut leader) = (member(&mixed()), member(&mixed()), Leader::default());
    assert_eq!(leader.decide(&member, START, &upload(1_001)).limit_name, "bytes");
    assert!(leader.takes.is_empty());
    assert!((0..5).all(|_| leader.decide(&other, START, &upload(1)).reason == Reason::Ok));
    let denied = leader.decide(&member, START, &upload(100));
    assert_eq!((denied.reason, denied.limit_name, leader.takes.len()), (Reason::Limit, "exact", 6));
    assert_eq!(bytes_left(&member), Some(1_000));
}

/// Such checks once waited each second, and other callers lacked the bytes that they held.
#[test]
fn a_flood_of_a_spent_key_never_waits_and_asks_the_leader_twice_a_second() {
    let (member, mut leader) = (member(&mixed()), Leader::default());
    assert!((0..5).all(|_| leader.decide(&member, START, &upload(1)).allowed));
    for ms in 1..=5_000 {
        leader.now_ns = START + ms * MS;
        let answer = member.check(leader.now_ns, &upload(100), true).unwrap();
        assert!(
            matches!(answer, Answer::Decided(it) if it.verdict.reason == Reason::Limit),
            "{ms}"
        );
        match ms {
            // The leader dies with the first refresh.
            600 => drop(member.uplink().poll_calls(&Context::from_waker(Waker::noop()), 1)),
            900.. if ms % 100 == 0 => leader.serve(&member),
            _ => {}
        }
    }
    assert_eq!(leader.takes[5..].iter().map(|it| it.op).collect::<Vec<_>>(), [TakeOp::Peek; 9]);
}

#[test]
fn a_check_that_ends_before_it_is_sent_costs_nothing() {
    let (member, mut leader) = (member(&mixed()), Leader::default());
    assert_eq!(member.decide(START, &upload(100)).unwrap().verdict.reason, Reason::Share);
    assert_eq!(member.give_up(START, held(&member, &upload(100))).verdict.reason, Reason::Share);
    member.abandon(START, held(&member, &upload(100)));
    leader.serve(&member);
    assert_eq!((leader.takes.len(), bytes_left(&member)), (0, Some(1_000)));
}

/// The leader grants one unit at `now_ns`, and the caller leaves. The withdrawal is not sent yet.
fn abandon_grant(leader: &mut Leader, member: &Limiter, now_ns: u64) {
    let Ok(Answer::Held(ticket)) = member.check(now_ns, &upload(1), true) else {
        panic!("decided")
    };
    leader.now_ns = now_ns;
    leader.serve(member);
    member.abandon(now_ns, ticket);
}

#[test]
fn a_withdrawal_leaves_a_bucket_as_if_its_grant_had_never_been() {
    let period_ns = 2 * SECOND;
    for quota in [
        bucket(7, 1, SECOND),
        Quota::FixedWindow { limit: 7, window: Window::Period(period_ns) },
        Quota::SlidingWindow { limit: 7, period_ns },
        Quota::SlidingLog { limit: 7, period_ns },
    ] {
        let limits = [exact(quota)];
        for late_ms in [1, 900, 1_999, 2_000, 2_500, 4_100] {
            let [withdrawn, control] = [true, false].map(|has_grant| {
                let [first, second] = [(); 2].map(|()| member(&limits));
                let mut leader = Leader::default();
                if has_grant {
                    abandon_grant(&mut leader, &first, START);
                }
                let now_ns = START + late_ms * MS;
                let check = |cost| Request::check(b"/", b"alice").with_cost(cost);
                assert!(leader.decide(&second, now_ns, &check(3)).allowed);
                leader.serve(&first);
                let peek = leader.decide(&first, now_ns, &check(7).with_op(Op::Peek));
                (peek.remaining, peek.retry_after)
            });
            assert_eq!(withdrawn, control, "{:?} after {late_ms} ms", *limits[0].quota());
        }
    }
}

/// The id of a billing period lies up to a minute after its start, and was taken for the start.
#[test]
fn a_grant_from_the_start_of_a_billing_period_is_withdrawn() {
    let window = Window::Calendar(Calendar::new(CalendarSpan::Month, "UTC").unwrap());
    let limits = [exact(Quota::FixedWindow { limit: 7, window })];
    let new_year_ns = 20_454 * DAY - UNIX_NS;
    for later_ns in [0, SECOND, 3 * SECOND] {
        let member = member(&limits);
        let mut leader = Leader::default();
        abandon_grant(&mut leader, &member, new_year_ns);
        let check = Request::check(b"/", b"alice").with_cost(7);
        let verdict = leader.decide(&member, new_year_ns + later_ns, &check);
        assert!(verdict.allowed && verdict.remaining == Some(0), "after {later_ns} ns");
    }
}

/// The refill since the grant was deducted, so a bucket that was far from full kept the charge.
#[test]
fn a_withdrawal_from_an_unchanged_bucket_returns_the_whole_grant() {
    let member = member(&[exact(bucket(7, 1, SECOND))]);
    let mut leader = Leader::default();
    assert!(leader.decide(&member, START, &Request::check(b"/", b"alice").with_cost(6)).allowed);
    abandon_grant(&mut leader, &member, START);
    let peek = leader.decide(&member, START + 2 * SECOND, &upload(1).with_op(Op::Peek));
    assert_eq!(peek.remaining, Some(3));
}

#[test]
fn the_leader_ends_a_block_that_a_late_grant_has_caused_but_not_the_next() {
    let lockout = Lockout::new(vec![Duration::from_secs(900)]).unwrap();
    let limits =
        [exact(Quota::SlidingLog { limit: 1, period_ns: 60 * SECOND }).with_lockout(lockout)];
    for is_block_late in [false, true] {
        let [leading, other] = [(); 2].map(|()| member_with(plan(&limits)));
        let mut leader = Leader::default();
        let is_blocked = |it: Verdict<'_>| it.retry_after.to_ns() > 60 * SECOND;
        abandon_grant(&mut leader, &other, START - 5 * SECOND);
        leader.now_ns = START;
        let mut denied = Some(held(&leading, &upload(1)));
        leader.serve(&leading);
        let mut block =
            || assert!(is_blocked(leading.give_up(START, denied.take().unwrap()).verdict));
        if !is_block_late {
            block();
        }
        leading.uplink().inherit(other.uplink().take_owed());
        leader.serve(&leading);
        if is_block_late {
            block();
            leading.end_blocks_of_late_grants(START);
        }
        assert!(leader.decide(&leading, START + MS, &upload(1)).allowed);
        assert!(is_blocked(leader.decide(&leading, START + 2 * MS, &upload(1))));
        leading.end_blocks_of_late_grants(START + 3 * MS);
        assert!(is_blocked(leader.decide(&leading, START + 4 * MS, &upload(1))));
    }
}

#[test]
fn the_leader_awaits_late_blocks_in_a_bounded_number_of_buckets() {
    let lockout = Lockout::new(vec![Duration::from_secs(900)]).unwrap();
    let limits =
        [exact(Quota::SlidingLog { limit: 1, period_ns: 60 * SECOND }).with_lockout(lockout)];
    for (other_buckets, is_ended) in [(4_095, true), (4_096, false)] {
        let [leading, other] = [(); 2].map(|()| member_with(plan(&limits)));
        let mut leader = Leader::default();
        abandon_grant(&mut leader, &other, START - 5 * SECOND);
        let denied = held(&leading, &upload(1));
        leader.serve_at(&leading, START);
        let owed = other.uplink().take_owed();
        for hash in 0..other_buckets {
            let mut withdrawal = owed.unsent[0].clone();
            withdrawal.buckets[0].hash = hash;
            leading.decide_take(leader.clock(), &withdrawal, &mut leader).unwrap();
        }
        leading.uplink().inherit(owed);
        leader.serve(&leading);
        assert!(!leading.give_up(START, denied).verdict.allowed);
        leading.end_blocks_of_late_grants(START);
        assert_eq!(leader.decide(&leading, START + MS, &upload(1)).allowed, is_ended);
    }
}

#[test]
fn a_shadow_limit_counts_at_the_leader_but_never_denies() {
    let (member, mut leader) =
        (member(&[exact(bucket(2, 1, DAY)).with_shadow(true)]), Leader::default());
    let check = Request::check(b"/", b"alice");
    assert!((0..5).all(|_| leader.decide(&member, START, &check).allowed));
    assert_eq!(leader.rows.len(), 1);
}

#[test]
fn a_return_that_arrives_twice_counts_once() {
    let (member, mut leader) = (member(&mixed()[..1]), Leader::default());
    leader.decide(&member, START, &Request::check(b"/", b"alice").with_cost(2));
    let spend = leader.takes[0].clone();
    let when = member.decide_take(leader.clock(), &spend, &mut leader).unwrap()[0].when;
    let back = Take { op: TakeOp::Return { when, mark: 1, mark_ns: DAY }, ..spend };
    let left = [(); 2]
        .map(|()| member.decide_take(leader.clock(), &back, &mut leader).unwrap()[0].remaining);
    assert_eq!(left, [3, 3]);
}

/// Taking back a return that the mark had dropped charged its units twice.
#[test]
fn the_returns_of_two_keepers_and_their_correction_count_once_in_any_order() {
    for steps in [[-20, -15, 20], [-15, -20, 20], [-20, 20, -15_i64]] {
        let (member, mut leader) = (member(&[exact(bucket(100, 1, DAY))]), Leader::default());
        leader.decide(&member, START, &Request::check(b"/", b"alice").with_cost(20));
        let mut take = leader.takes[0].clone();
        let when = member.decide_take(leader.clock(), &take, &mut leader).unwrap()[0].when;
        let left = steps.map(|units| {
            take.buckets[0].cost = units.unsigned_abs();
            (take.op, take.notes) = match units {
                ..0 => (TakeOp::Return { when, mark: 1, mark_ns: DAY }, Vec::new()),
                _ => (TakeOp::Debit, vec![TakeNote::Undoes(1)]),
            };
            member.decide_take(leader.clock(), &take, &mut leader).unwrap()[0].remaining
        });
        assert!(left[2] == 75 && left.iter().all(|it| *it <= 80), "{steps:?}: {left:?}");
    }
}

#[test]
fn a_shadow_limit_does_not_wait_for_the_leader() {
    let member = member(&[exact(bucket(2, 1, DAY)).with_shadow(true)]);
    let is_decided = |_| matches!(member.check(START, &upload(1), true), Ok(Answer::Decided(_)));
    assert!((0..1_000).all(is_decided));
    assert_eq!((member.uplink().prune(), member.uplink().counts().unanswered), (256, 744));
}

/// The denial went with its rule, so the check passed uncounted.
#[test]
fn a_denial_stands_if_a_reload_replaces_its_limit_meanwhile() {
    let (member, mut leader) = (member(&[exact(bucket(1, 1, DAY))]), Leader::default());
    let tickets = [(); 2].map(|()| held(&member, &upload(1)));
    leader.serve(&member);
    member.replace(START, plan(&[exact(Quota::SlidingLog { limit: 1, period_ns: DAY })])).unwrap();
    assert_eq!(tickets.map(|it| member.give_up(START, it).verdict.allowed), [true, false]);
}

#[test]
fn a_leader_without_the_limit_decides_nothing() {
    let (member, other, mut leader) = (member(&mixed()), member(&mixed()[1..]), Leader::default());
    leader.decide(&member, START, &upload(1));
    let take = leader.takes[0].clone();
    assert_eq!(other.decide_take(leader.clock(), &take, &mut leader), None);
}

#[test]
fn allow_applies_only_without_a_leader() {
    let member = member(&[exact(bucket(5, 1, DAY)).with_when_isolated(WhenIsolated::Allow)]);
    let passes = || member.decide(START, &Request::check(b"/", b"alice")).unwrap().verdict.allowed;
    assert!(!passes());
    member.uplink().set_isolated(true);
    assert!(passes());
}

#[test]
fn a_debit_that_a_full_table_drops_is_counted_and_not_denied() {
    let (member, mut leader) = (member(&mixed()), Leader { is_full: true, ..Leader::default() });
    assert!(leader.decide(&member, START, &upload(1).with_op(Op::Debit)).allowed);
    assert_eq!(member.uplink().counts().lost, 1);
}

#[test]
fn a_standalone_node_without_room_denies_whatever_when_full_says() {
    for when_full in [WhenFull::Overflow, WhenFull::Allow] {
        let store =
            StoreConfig::new(16 << 20, [7; 16]).with_entries_max(Some(1)).with_when_full(when_full);
        let alone = Limiter::new(plan(&mixed()[..1]), store);
        let reason = |key| alone.decide(START, &Request::check(b"/", key)).unwrap().verdict.reason;
        assert_eq!([reason(b"alice"), reason(b"bob")], [Reason::Ok, Reason::Full]);
    }
}

fn reserve(leader: &mut Leader, member: &Limiter, request: Request<'_>) -> ReservationId {
    let options = ReserveOptions::default().with_ttl(Duration::from_hours(1));
    let answer = member.check_reserve(START, &[request], &options, true).unwrap();
    let ReserveAnswer::Deferred(ticket) = answer else { panic!("the leader decides") };
    leader.serve_at(member, START);
    let ReserveAnswer::Decided(reserved) = member.retry_reserve(START, ticket, true) else {
        panic!("the leader has answered");
    };
    reserved.reservation.unwrap().id
}

#[test]
fn a_release_returns_refilled_units_but_none_that_a_reset_has_cleared() {
    for (is_reset, left) in [(false, 1_000), (true, 600)] {
        let (member, mut leader) =
            (member(&[exact(bucket(1_000, 1_000, SECOND))]), Leader::default());
        let request = |cost| Request::check(b"/", b"alice").with_cost(cost);
        let id = reserve(&mut leader, &member, request(500));
        let later = START + 60 * SECOND;
        if is_reset {
            // The bucket is full again, so the leader's part of the reset would change nothing.
            member.operate(later, &Operation::Reset { request: request(1), limit: None }).unwrap();
        }
        assert!(leader.decide(&member, later, &request(400)).allowed);
        member.settle_reservation(later, id, &Settlement::Release).unwrap();
        leader.serve_at(&member, later);
        let peek = request(1).with_op(Op::Peek);
        assert_eq!(leader.decide(&member, later, &peek).remaining, Some(left));
    }
}

/// The release cancelled the 400 later units.
#[test]
fn a_grant_ends_the_returns_only_if_the_leader_has_no_usage_left() {
    let window = Quota::FixedWindow { limit: 1_000, window: Window::Period(DAY) };
    for quota in [bucket(1_000, 1_000, DAY), window] {
        for (units, left) in [(600, 600), (5_000, 600), (50, 550)] {
            let (member, mut leader) = (member(&[exact(quota.clone())]), Leader::default());
            let request = |cost| Request::check(b"/", b"alice").with_cost(cost);
            assert!(leader.decide(&member, START, &request(100)).allowed);
            let id = reserve(&mut leader, &member, request(500));
            let buckets = member.exact_buckets(&request(1), None);
            let replies = member.ask_leader(TakeOp::Refund, units, &buckets);
            leader.serve_at(&member, START);
            member.handle_exact_grant(START, &buckets, &replies[0].take().unwrap());
            assert!(leader.decide(&member, START, &request(400)).allowed);
            member.settle_reservation(START, id, &Settlement::Release).unwrap();
            leader.serve_at(&member, START);
            let peeked = leader.decide(&member, START, &request(1).with_op(Op::Peek));
            assert_eq!(peeked.remaining, Some(left), "{units} in {quota:?}");
        }
    }
}
