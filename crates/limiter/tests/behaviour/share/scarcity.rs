//! Nodes coordinate only where units are scarce.

use limiter::internals::{Conditions, Delta, RoundTrip, TogetherAnswer};
use limiter::{
    Answer, Limit, Op, Overdraft, Plan, Quota, Reason, Request, Ticket, Unmatched, WhenLate,
};

use super::{Group, decided, deferred, sender};
use crate::support::{HOUR, MS, SECOND, START, at, bucket};

fn alice<'a>() -> Request<'a> {
    Request::check(b"", b"alice")
}

/// Whether node `to` must publish before it acknowledges the `deltas` of node `from`.
fn forces_a_flush(group: &Group, (from, to): (usize, usize), deltas: &[Delta]) -> bool {
    let mut publish = Vec::new();
    group.nodes[to].replica().receive(START, deltas, sender(from), &mut publish);
    !publish.is_empty()
}

/// Spends the whole burst at node 0, whose checks may wait.
fn drain(group: &Group, burst: u64) {
    let ticket = deferred(group.nodes[0].check(START, &alice().with_cost(burst), true).unwrap());
    group.sync_round(START);
    assert!(decided(group.nodes[0].retry(START, ticket, false)).verdict.allowed);
    group.sync_round(START);
}

#[test]
fn a_key_far_from_its_limit_claims_nothing_forces_no_flush_and_cools_at_once() {
    let log = Quota::SlidingLog { limit: 100, period_ns: HOUR };
    for quota in [bucket(100, 100, HOUR), log] {
        let group = Group::sharing(3, quota);
        assert_eq!([0, 1].map(|at| group.passes(at, START, "alice", 5)), [5, 5]);
        let deltas = group.due(0, START);
        assert!(deltas.iter().all(|delta| delta.demand == 0), "{deltas:?}");
        assert!(!forces_a_flush(&group, (0, 1), &deltas));
        assert!(!forces_a_flush(&group, (0, 2), &deltas));
        assert_eq!(group.nodes[2].share_counts().hot_buckets, 0);
        group.nodes[0].replica().acknowledged(START, &deltas);
        assert_eq!(group.nodes[0].share_counts().hot_buckets, 0);
        assert_eq!(group.left(START, "alice"), [95, 90, 95]);
    }
}

#[test]
fn a_claim_forces_a_flush_only_if_the_new_share_is_too_small() {
    for (in_flight, is_forced) in [(5, false), (30, true)] {
        let group = Group::sharing(3, bucket(100, 100, HOUR));
        assert_eq!(group.passes(1, START, "alice", in_flight), in_flight);
        assert_eq!(group.passes(0, START, "alice", 20), 20);
        let deltas = group.due(0, START);
        assert!(deltas[0].demand > 0);
        assert_eq!(forces_a_flush(&group, (0, 1), &deltas), is_forced);
    }
}

/// A node that only denies checks sends a claim without usage, and its share grows all the same.
#[test]
fn a_claim_without_usage_forces_a_flush_too() {
    let group = Group::sharing(3, bucket(100, 1, SECOND));
    assert_eq!([0, 1].map(|at| group.passes(at, START, "alice", 30)), [30; 2]);
    let claim = Delta { spent: 0, ..group.due(0, START)[0] };
    assert!(!forces_a_flush(&group, (0, 1), &[Delta { demand: 0, ..claim }]));
    assert!(forces_a_flush(&group, (0, 1), &[claim]));
}

#[test]
fn the_last_units_of_an_honest_key_reach_every_node() {
    for at in 0..5 {
        let group = Group::sharing(5, bucket(100, 100, SECOND));
        drain(&group, 99);
        assert!(admits_all(&group, at, START, 1), "node {at}");
    }
}

#[test]
fn overload_is_reported_as_limit_and_defers_nothing() {
    let group = Group::sharing(5, bucket(100, 100, SECOND));
    group.nodes[0].decide(START, &alice().with_op(Op::Debit).with_cost(100)).unwrap();
    group.sync_round(START);
    assert_eq!(group.passes(0, START, "alice", 1), 0);
    group.sync_round(START);
    // One unit has refilled. The peers know of the denial only from the demand of node 0.
    let now_ns = START + 10 * MS;
    let verdict =
        |at: usize| decided(group.nodes[at].check(now_ns, &alice(), true).unwrap()).verdict;
    let denied: Vec<_> = (0..5).map(verdict).filter(|it| !it.allowed).collect();
    assert_eq!(denied.len(), 4);
    assert!(denied.iter().all(|it| (it.reason, it.remaining) == (Reason::Limit, Some(0))));
    assert!(group.nodes.iter().all(|node| node.share_counts().share_denied == 0));
}

/// The tickets and the reasons of `calls` checks of `cost` at `at`, which may wait.
fn ask(group: &Group, at: usize, now_ns: u64, cost: u64, calls: u64) -> (Vec<Ticket>, Vec<Reason>) {
    let (mut tickets, mut reasons) = (Vec::new(), Vec::new());
    for _ in 0..calls {
        match group.nodes[at].check(now_ns, &alice().with_cost(cost), true).unwrap() {
            Answer::Held(ticket) => tickets.push(ticket),
            Answer::Decided(decision) => reasons.push(decision.verdict.reason),
        }
    }
    (tickets, reasons)
}

#[test]
fn no_more_checks_wait_than_the_bucket_can_admit() {
    let log = Quota::SlidingLog { limit: 100, period_ns: HOUR };
    for (quota, cost) in [(bucket(100, 100, HOUR), 1), (bucket(100, 100, HOUR), 5), (log, 2)] {
        let group = Group::sharing(3, quota);
        let (mut tickets, mut reasons) = ask(&group, 0, START, cost, 50 / cost);
        // The first earmark is on its way, so that the flood must wait for the next delta.
        assert!(!group.due(0, START).is_empty());
        let (more_tickets, more_reasons) = ask(&group, 0, START, cost, 1_000);
        tickets.extend(more_tickets);
        reasons.extend(more_reasons);
        let admitted = reasons.iter().filter(|it| **it == Reason::Ok).count();
        assert_eq!((admitted + tickets.len()) as u64 * cost, 100);
        assert!(reasons[admitted..].iter().all(|it| *it == Reason::Limit));

        // A retry keeps its place, and is not counted twice.
        for ticket in tickets {
            drop(deferred(group.nodes[0].retry(START, ticket, false)));
        }
    }
}

#[test]
fn a_check_behind_waiting_ones_learns_when_its_units_return() {
    let quotas = [
        bucket(100, 100, HOUR),
        Quota::SlidingLog { limit: 100, period_ns: HOUR },
        Quota::SlidingWindow { limit: 100, period_ns: HOUR },
        Quota::FixedWindow { limit: 100, window: limiter::Window::Period(HOUR) },
    ];
    for quota in quotas {
        let (group, large) = (Group::sharing(3, quota), alice().with_cost(60));
        let node = &group.nodes[0];
        let ticket = deferred(node.check(START, &large, true).unwrap());
        let early = decided(node.check(START, &large, true).unwrap()).verdict;
        group.sync_round(START);
        assert!(decided(node.retry(START, ticket, false)).verdict.allowed);
        let exact = decided(node.check(START, &large, true).unwrap()).verdict;
        assert_eq!((early.reason, early.remaining), (Reason::Limit, exact.remaining));
        let longer_ns = early.retry_after.to_ns().checked_sub(exact.retry_after.to_ns());
        assert!(longer_ns.is_some_and(|ns| ns < 50 * MS), "{early:?} {exact:?}");
    }
}

/// Returns which `costs` pass at one node, if they come at once and wait as long as they need.
fn passing(limits: &[Limit], round_trip_ns: u64, costs: &[u64]) -> Vec<bool> {
    let group = Group::of_all(3, limits);
    let node = &group.nodes[0];
    node.sync_state().conditions.store(Conditions {
        round_trip: RoundTrip { least_ns: round_trip_ns, ..RoundTrip::default() },
        ..Conditions::default()
    });
    passing_in(&group, 0, costs)
}

fn passing_in(group: &Group, at: usize, costs: &[u64]) -> Vec<bool> {
    let node = &group.nodes[at];
    let check = |cost: &u64| node.check(START, &alice().with_cost(*cost), true).unwrap();
    let mut answers: Vec<_> = costs.iter().map(check).collect();
    for _ in 0..=2 * costs.len() {
        group.sync_round(START);
        let retry = |answer| match answer {
            Answer::Held(ticket) => node.retry(START, ticket, false),
            decided @ Answer::Decided(_) => decided,
        };
        answers = answers.into_iter().map(retry).collect();
    }
    answers.into_iter().map(|answer| decided(answer).verdict.allowed).collect()
}

/// The denial of one check overloaded the bucket, which then refused checks that fitted.
#[test]
fn a_check_that_does_not_fit_takes_nothing_from_those_before_or_after_it() {
    let quotas = [
        bucket(100, 100, SECOND),
        Quota::SlidingLog { limit: 100, period_ns: SECOND },
        Quota::SlidingWindow { limit: 100, period_ns: SECOND },
        Quota::FixedWindow { limit: 100, window: limiter::Window::Period(SECOND) },
    ];
    let singles: Vec<_> = [60, 60].into_iter().chain([1; 35]).collect();
    let batches: [&[u64]; 6] = [
        &[51, 20, 15, 10, 20],
        &[51, 60, 20, 15, 10],
        &[51, 100, 45],
        &[60, 60, 30],
        &[51, 20, 15, 100, 10],
        &singles,
    ];
    for (quota, costs) in quotas.iter().flat_map(|quota| batches.map(|costs| (quota, costs))) {
        let limits = ["a", "b"].map(|name| Limit::new(name, quota.clone()));
        let mut left = 100_u64;
        let fits = |cost: &u64| left.checked_sub(*cost).inspect(|rest| left = *rest).is_some();
        let exact: Vec<_> = costs.iter().map(fits).collect();
        for (count, round_trip_ns) in [(1, 0), (1, 150 * MS), (2, 0), (2, 150 * MS)] {
            let passed = passing(&limits[..count], round_trip_ns, costs);
            assert_eq!(passed, exact, "{count} of {quota:?}, {costs:?}, {round_trip_ns} ns");
        }
    }
}

/// Each of two checks held the earmark of one limit, and waited for that of the other.
#[test]
fn checks_of_different_costs_under_two_limits_never_wait_for_each_other() {
    let limits = [("a", 10_000), ("b", 12_000)]
        .map(|(name, burst)| Limit::new(name, bucket(burst, burst, HOUR)));
    for step in 0..300_u64 {
        let group = Group::of_all(3, &limits);
        group.nodes[0].decide(START, &alice().with_op(Op::Debit).with_cost(3_800)).unwrap();
        group.sync_round(START);
        let costs = [(742, 900), (346, 600), (2_512, 2_600), (597, 2_000)]
            .map(|(cost, end)| (cost + step * cost * 7) % end + 1);
        assert_eq!(passing_in(&group, 1, &costs), [true; 4], "{costs:?}");
    }
}

/// Each cost took a round trip of its own, until the wait of the last checks ended.
#[test]
fn checks_of_any_costs_wait_for_at_most_two_round_trips() {
    let limits = [("a", 10_000), ("b", 12_000), ("c", 60_000)]
        .map(|(name, burst)| Limit::new(name, bucket(burst, burst, HOUR)));
    for count in 1..=limits.len() {
        let group = Group::of_all(3, &limits[..count]);
        let node = &group.nodes[0];
        let check = |cost| deferred(node.check(START, &alice().with_cost(cost), true).unwrap());
        assert!(node.decide(START, &alice().with_cost(3_300)).unwrap().verdict.allowed);
        let mut tickets = vec![check(500)];
        let first = early(&group, 0);
        tickets.extend((190..210).map(check));
        let others = early(&group, 0);
        let is_new = |delta: &Delta| first.iter().all(|it| it.bucket != delta.bucket);
        assert!(others.iter().all(is_new), "the later checks share the next delta");
        group.deliver(0, START, &[first, others].concat());
        assert!(node.sync_state().flushes.is_early_awaited());
        group.deliver(0, START, &early(&group, 0));
        assert!(tickets.into_iter().all(|it| node.give_up(START, it).verdict.allowed), "{count}");
    }
}

fn early(group: &Group, at: usize) -> Vec<Delta> {
    let mut deltas = Vec::new();
    group.nodes[at].replica().collect_early(START, usize::MAX, &mut deltas);
    deltas
}

#[test]
fn a_flood_that_waits_in_a_shared_limit_is_bounded_by_its_own() {
    let of_all = Limit::new("all", bucket(1_000, 1_000, HOUR)).with_key("*");
    let each = Limit::new("each", bucket(30, 30, HOUR))
        .with_selector(limiter::Selector::default().with_endpoints(["/each"]));
    let group = Group::of_all(3, &[each, of_all]);
    assert!(!group.nodes[1].decide(START, &alice().with_cost(1_000)).unwrap().verdict.allowed);
    group.sync_round(START);
    let (node, flood) = (&group.nodes[0], Request::check(b"/each", b"bob"));
    let answers: Vec<_> = (0..3_000).map(|_| node.check(START, &flood, true).unwrap()).collect();
    assert_eq!(answers.iter().filter(|it| matches!(it, Answer::Held(_))).count(), 60);
    drop(deferred(node.check(START, &alice().with_cost(900), true).unwrap()));
}

/// The wait for the share was the longer one, so plain overload read `share`.
#[test]
fn a_check_that_one_limit_denies_does_not_read_share_in_another() {
    let limits =
        [Limit::new("a", bucket(110, 110, HOUR)), Limit::new("b", bucket(100, 1_000, SECOND))];
    let group = Group::of_all(3, &limits);
    let node = &group.nodes[0];
    node.decide(START, &alice().with_op(Op::Debit).with_cost(50)).unwrap();
    let verdict = node.decide(START, &alice().with_cost(51)).unwrap().verdict;
    assert_eq!((verdict.limit_name, verdict.reason), ("b", Reason::Limit));
    assert_eq!(node.share_counts().share_denied, 0);
}

#[test]
fn a_flood_with_several_limits_defers_a_bounded_number_of_checks() {
    let limits = ["a", "b"].map(|name| Limit::new(name, bucket(100, 100, HOUR)));
    let (tickets, _) = ask(&Group::of_all(3, &limits), 0, START, 5, 1_000);
    assert!((14..=40).contains(&tickets.len()), "{}", tickets.len());
}

#[test]
fn under_overload_only_the_large_checks_wait_that_the_level_covers() {
    let group = Group::sharing(3, bucket(100, 100, SECOND));
    group.nodes[0].decide(START, &alice().with_op(Op::Debit).with_cost(100)).unwrap();
    group.sync_round(START);
    assert_eq!(group.passes(0, START, "alice", 1), 0);
    group.sync_round(START);
    let now_ns = START + 300 * MS;
    let (waiting, _) = ask(&group, 1, now_ns, 10, 100);
    assert_eq!(waiting.len(), 3, "30 units have refilled");
    assert!(!group.due(1, now_ns).is_empty());
    let verdict =
        decided(group.nodes[1].check(now_ns, &alice().with_cost(10), true).unwrap()).verdict;
    assert_eq!((verdict.reason, verdict.remaining), (Reason::Limit, Some(0)));
}

/// Whether `at` admits `calls` checks of one unit, which may wait.
fn admits_all(group: &Group, at: usize, now_ns: u64, calls: usize) -> bool {
    (0..calls).all(|_| {
        let mut answer = group.nodes[at].check(now_ns, &alice(), true).unwrap();
        if let Answer::Held(ticket) = answer {
            group.sync_round(now_ns);
            answer = group.nodes[at].retry(now_ns, ticket, false);
        }
        decided(answer).verdict.allowed
    })
}

#[test]
fn a_refund_of_published_units_does_not_look_like_a_denial() {
    let group = Group::sharing(3, bucket(100, 100, SECOND));
    for (op, cost) in [(Op::Debit, 80), (Op::Refund, 10)] {
        group.sync_round(START);
        group.nodes[0].decide(START, &alice().with_op(op).with_cost(cost)).unwrap();
    }
    assert_eq!(group.passes(0, START, "alice", 6), 6);
    group.sync_round(START);
    assert!(admits_all(&group, 1, START, 24));
}

#[test]
fn a_client_that_obeys_a_denial_for_limit_passes_at_every_node() {
    for (at, rate) in (0..5).flat_map(|at| [(at, 10), (at, 100)]) {
        let group = Group::sharing(5, bucket(rate, rate, SECOND));
        drain(&group, rate);
        let wait_ns = group.nodes[at].decide(START, &alice()).unwrap().verdict.retry_after.to_ns();
        assert!(wait_ns <= 2 * super::INTERVAL);
        assert!(admits_all(&group, at, START + wait_ns, 1), "{rate}/s at node {at}");
    }
}

#[test]
fn a_denial_by_another_limit_does_not_overload_a_bucket() {
    let limits = [Limit::new("fast", bucket(100, 100, SECOND)), Limit::new("shut", Quota::Deny)];
    let group = Group::of_all(3, &limits);
    assert_eq!(group.passes(0, START, "alice", 50), 0);
    assert_eq!(group.due(0, START), []);
}

#[test]
fn every_deferred_check_is_counted_once() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    let node = &group.nodes[0];
    let large = deferred(node.check(START, &alice().with_cost(60), true).unwrap());
    let other = deferred(node.check(START, &alice().with_cost(35), true).unwrap());
    for ticket in [large, other] {
        node.abandon(START, deferred(node.retry(START, ticket, false)));
    }
    assert_eq!(node.share_counts().deferred, 2);
}

#[test]
fn checks_that_are_decided_together_wait_for_their_units() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    let (node, bob) = (&group.nodes[0], Request::check(b"", b"bob"));
    let requests = [alice().with_cost(60), bob.with_cost(70)];
    let TogetherAnswer::Deferred(ticket) = node.check_together(START, &requests, true).unwrap()
    else {
        panic!("the costs exceed the shares")
    };
    assert_eq!(group.left(START, "alice"), [100; 3]);
    group.sync_round(START);
    let TogetherAnswer::Decided(decisions) = node.retry_together(START, ticket, false) else {
        panic!("every peer has acknowledged")
    };
    let left: Vec<_> =
        decisions.iter().map(|it| (it.verdict.allowed, it.verdict.remaining)).collect();
    assert_eq!(left, [(true, Some(40)), (true, Some(30))]);
}

#[test]
fn a_reload_removes_a_limit_from_checks_that_wait_together() {
    let limit = |name: &str, burst| {
        Limit::new(name, bucket(burst, 1, HOUR))
            .with_selector(limiter::Selector::default().with_endpoints([name]))
    };
    let group = Group::of_all(3, &[limit("gone", 100), limit("kept", 2_000)]);
    let node = &group.nodes[0];
    let requests = [&b"gone"[..], b"kept"].map(|it| Request::check(it, b"alice").with_cost(60));
    let TogetherAnswer::Deferred(ticket) = node.check_together(START, &requests, true).unwrap()
    else {
        panic!("the first cost exceeds the share")
    };
    let plan = Plan::compile(vec![limit("kept", 2_000)], Unmatched::Allow);
    node.replace(START, plan.unwrap()).unwrap();
    let TogetherAnswer::Decided(decisions) = node.retry_together(START, ticket, false) else {
        panic!("the share covers the second cost")
    };
    let left: Vec<_> = decisions.iter().map(|it| it.verdict.remaining).collect();
    assert_eq!(left, [None, Some(1_940)]);
}

/// A reset without a cost left its bucket cold, and a cold bucket publishes nothing.
#[test]
fn a_reset_of_a_cold_bucket_reaches_the_peers() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    assert_eq!(group.passes(0, START, "alice", 3), 3);
    group.sync_round(START);
    group.nodes[1].decide(START, &alice().with_op(Op::Reset).with_cost(0)).unwrap();
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [100, 100]);
}

/// Such a node once flushed before it had enough usage for a claim, again and again. It kept the
/// least share, and sent three times as many batches as it needed.
#[test]
fn usage_that_needs_an_early_flush_claims_a_share_beside_a_busy_peer() {
    let group = Group::sharing(2, bucket(1000, 1000, SECOND));
    assert_eq!(group.passes(0, START, "alice", 200), 200);
    group.sync_round(START);
    // Node 1 is left with its guaranteed share of about 80 units, and flushes after a quarter.
    for (units, is_claimed) in [(10, false), (30, true)] {
        assert_eq!(group.passes(1, START, "alice", units), units);
        let deltas = group.due(1, START);
        assert_eq!(deltas[0].demand > 0, is_claimed, "{units} units");
        group.deliver(1, START, &deltas);
    }
}

/// Such claims earn nothing, and made a denied flood send nearly three times the deltas.
#[test]
fn a_spent_key_of_a_small_limit_claims_nothing() {
    let group = Group::sharing(3, bucket(1, 1, HOUR));
    let at = (0..3).find(|at| group.passes(*at, START, "k", 1) == 1).unwrap();
    (0..10).for_each(|second| group.sync_round(START + second * SECOND));
    assert_eq!(group.passes(at, START + 10 * SECOND, "k", 5), 0);
    assert_eq!(group.due(at, START + 10 * SECOND), []);
}

#[test]
fn a_check_without_a_place_passes_only_if_its_key_is_light_and_its_limit_lenient() {
    for (evicts, cost, passes) in [
        (Some(true), 50, true),
        (Some(true), 51, false),
        (Some(false), 50, false),
        (None, 50, false),
    ] {
        let limit = Limit::new("l", bucket(100, 100, HOUR));
        let group = Group::of(3, &limit);
        let limit = evicts.into_iter().fold(limit, Limit::with_eviction);
        let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
        let node = &group.nodes[0];
        node.replace(START, plan).unwrap();
        let mut ticket = deferred(node.check(START, &alice().with_cost(cost), true).unwrap());
        ticket.refuse_place();
        assert_eq!(node.give_up(START, ticket).verdict.allowed, passes);
        group.sync_round(START);
        assert_eq!(group.left(START, "alice"), [if passes { 50 } else { 100 }; 3]);
    }
}

/// Eviction is the default, but only a limit for pages may pass a key of which its peers never hear.
#[test]
fn without_hot_rows_only_a_lenient_limit_passes_new_keys() {
    let late = Overdraft::new(8).with_when_late(WhenLate::Allow);
    let pages = Limit::new("l", bucket(100, 100, 60 * SECOND)).with_overdraft(late);
    let slow = Limit::new("l", bucket(100, 100, HOUR));
    for (limit, is_lenient) in [
        (pages.clone(), true),
        (pages.clone().with_eviction(false), false),
        (pages.with_selector(at("/login")), false),
        (slow.clone().with_eviction(true), true),
        (slow, false),
    ] {
        let plan = || Plan::compile(vec![limit.clone()], Unmatched::Allow).unwrap();
        let group = Group::with_plan(3, plan, 1 << 20);
        let passes = |n: u32| {
            let key = n.to_string();
            let request = Request::check(b"/login", key.as_bytes());
            group.nodes[0].decide(START, &request).unwrap().verdict.allowed
        };
        assert_eq!((0..5_000).all(passes), is_lenient, "{limit:?}");
    }
}

/// Hot states borrow free memory. A full table once left them too little, and new users of a login
/// then shared the overflow bucket.
#[test]
fn a_full_table_evicts_for_the_hot_states_of_a_strict_limit() {
    let group = Group::sharing(3, Quota::SlidingLog { limit: 5, period_ns: HOUR });
    for round in 0..200 {
        let now_ns = START + round * 200 * MS;
        let ask = |n: usize| {
            let key = format!("{round}-{n}");
            let request = Request::check(b"", key.as_bytes()).with_cost(5);
            (n % 3, group.nodes[n % 3].check(now_ns, &request, true).unwrap())
        };
        let answers: Vec<_> = (0..40).map(ask).collect();
        assert_eq!(group.nodes.iter().map(|it| it.counts().full).max(), Some(0), "round {round}");
        group.sync_round(now_ns);
        for (at, answer) in answers {
            assert!(group.nodes[at].give_up(now_ns, deferred(answer)).verdict.allowed);
        }
        group.sync_round(now_ns);
        group.nodes.iter().for_each(|it| it.sweep(now_ns, it.sweep_round() / 50));
    }
    assert!(group.nodes[0].plan().rules()[0].evicted_count() > 1_000);
}
