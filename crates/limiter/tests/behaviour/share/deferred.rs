//! Deferred checks and earmarks.

use std::sync::Arc;

use limiter::internals::{Conditions, SpendKind, Witness};
use limiter::{Answer, Limit, Reason, Request};

use super::{Group, decided, deferred};
use crate::denials::{rows, search};
use crate::support::{HOUR, MS, SECOND, START, bucket};
use crate::witness::Recorder;

fn alice<'a>() -> Request<'a> {
    Request::check(b"", b"alice")
}

/// Spends at node 0 until a check is deferred. Returns the number admitted, and the ticket.
fn until_deferred(group: &Group) -> (u64, limiter::Ticket) {
    for passed in 0.. {
        match group.nodes[0].check(START, &alice(), true).unwrap() {
            Answer::Decided(decision) => assert!(decision.verdict.allowed, "{decision:?}"),
            Answer::Held(ticket) => return (passed, ticket),
        }
    }
    unreachable!("a share is finite")
}

#[test]
fn the_first_burst_of_an_idle_key_waits_for_its_peers_and_passes() {
    let group = Group::sharing(3, bucket(20, 1, SECOND));
    let (passed, ticket) = until_deferred(&group);
    assert!(passed < 8);
    assert!(group.nodes[0].flush_wanted() && !group.nodes[0].flush_wanted());
    let bucket = ticket.bucket();
    let ticket = deferred(group.nodes[0].retry(START, ticket, false));
    let mut deltas = Vec::new();
    group.nodes[0].replica().collect_early(START, usize::MAX, &mut deltas);
    let woken = group.deliver(0, START, &deltas);
    assert_eq!(woken, [bucket]);
    assert!(decided(group.nodes[0].retry(START, ticket, false)).verdict.allowed);
}

#[test]
fn a_check_without_a_share_is_denied_at_the_deadline_and_spends_nothing() {
    let group = Group::sharing(3, bucket(20, 1, SECOND));
    let (passed, ticket) = until_deferred(&group);
    let decision = decided(group.nodes[0].retry(START, ticket, true));
    assert_eq!((decision.verdict.allowed, decision.verdict.reason), (false, Reason::Share));
    assert!(decision.verdict.retry_after.to_ns() <= super::INTERVAL);
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), vec![20 - passed; 3]);
    assert_eq!(group.nodes[0].share_counts().share_denied, 1);
}

#[test]
fn a_check_that_cannot_wait_is_denied_at_once() {
    let group = Group::sharing(3, bucket(20, 1, SECOND));
    let (_, ticket) = until_deferred(&group);
    group.nodes[0].abandon(START, ticket);
    let decision = group.nodes[0].decide(START, &alice()).unwrap();
    assert_eq!(decision.verdict.reason, Reason::Share);
}

#[test]
fn a_cost_above_the_share_is_earmarked_and_kept_when_every_peer_knows() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    let large = alice().with_cost(80);
    let ticket = deferred(group.nodes[0].check(START, &large, true).unwrap());
    assert_eq!(group.left(START, "alice"), [100, 100, 100]);
    let ticket = deferred(group.nodes[0].retry(START, ticket, false));
    group.sync_round(START);
    assert!(decided(group.nodes[0].retry(START, ticket, false)).verdict.allowed);
    assert!(!group.nodes[1].decide(START, &alice().with_cost(21)).unwrap().verdict.allowed);
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [20, 20, 20]);
}

#[test]
fn the_witness_sees_a_deferred_check_only_when_it_passes() {
    for is_gone in [false, true] {
        let recorder = Arc::new(Recorder::default());
        let mut group = Group::sharing(2, bucket(20, 1, HOUR));
        let first = group.nodes.remove(0).with_witness(Arc::clone(&recorder) as Arc<dyn Witness>);
        group.nodes.insert(0, first);
        // The cost exceeds any share, so the node earmarks it.
        let ticket = deferred(group.nodes[0].check(START, &alice().with_cost(19), true).unwrap());
        assert_eq!(recorder.take(), []);
        group.sync_round(START);
        if is_gone {
            group.nodes[0].abandon(START, ticket);
            assert_eq!(recorder.take(), []);
        } else {
            assert!(decided(group.nodes[0].retry(START, ticket, false)).verdict.allowed);
            assert_eq!(recorder.take(), [(SpendKind::Check, 0, 19)]);
        }
    }
}

#[test]
fn an_abandoned_check_releases_its_earmark() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    let large = alice().with_cost(80);
    let ticket = deferred(group.nodes[0].check(START, &large, true).unwrap());
    group.nodes[0].abandon(START, ticket);
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [100, 100, 100]);
    assert_eq!(group.nodes[0].share_counts().released, 1);
}

#[test]
fn a_earmark_outlasts_the_deadline_for_a_client_that_retries() {
    let large = alice().with_cost(80);
    for may_defer in [true, false] {
        for comes_back in [true, false] {
            let group = Group::sharing(3, bucket(100, 100, HOUR));
            let decision = match group.nodes[0].check(START, &large, may_defer).unwrap() {
                Answer::Held(ticket) => decided(group.nodes[0].retry(START, ticket, true)),
                Answer::Decided(decision) => decision,
            };
            let verdict = decision.verdict;
            assert_eq!(verdict.reason, Reason::Share);
            group.sync_round(START);
            group.sync_round(START);
            let back = START + verdict.retry_after.to_ns();
            // Meanwhile, other nodes deny checks that need these units.
            let other = group.nodes[1].decide(back, &large).unwrap().verdict;
            assert_eq!(other.reason, Reason::Share);
            if comes_back {
                assert!(group.nodes[0].decide(back, &large).unwrap().verdict.allowed);
            }
            let late = back + 2 * SECOND;
            group.sync_round(late);
            group.sync_round(late);
            let left = if comes_back { 20 } else { 100 };
            let ticket =
                deferred(group.nodes[2].check(late, &alice().with_cost(left), true).unwrap());
            group.sync_round(late);
            assert_eq!(group.left(late, "alice"), [left; 3]);
            assert!(group.nodes[2].give_up(late, ticket).verdict.allowed, "nothing stays reserved");
        }
    }
}

#[test]
fn one_of_two_conflicting_earmarks_passes() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    let large = alice().with_cost(80);
    let tickets: Vec<_> =
        (0..2).map(|at| deferred(group.nodes[at].check(START, &large, true).unwrap())).collect();
    group.sync_round(START);
    let allowed = tickets
        .into_iter()
        .enumerate()
        .map(|(at, ticket)| decided(group.nodes[at].retry(START, ticket, true)))
        .filter(|decision| decision.verdict.allowed)
        .count();
    assert_eq!(allowed, 1);
    group.sync_round(START);
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [20, 20]);
}

#[test]
fn an_abandoned_check_releases_an_acknowledged_earmark() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    let large = alice().with_cost(80);
    let ticket = deferred(group.nodes[0].check(START, &large, true).unwrap());
    group.sync_round(START);
    group.nodes[0].abandon(START, ticket);
    group.sync_round(START);
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [100, 100, 100]);
    let counts = group.nodes[0].counts().rules[0];
    assert_eq!((counts.units, counts.allowed, counts.denied), (0, 0, 0));
}

#[test]
fn an_overtaken_earmark_reports_the_wait_for_the_refill() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    let large = alice().with_cost(80);
    let ticket = deferred(group.nodes[0].check(START, &large, true).unwrap());
    let debit = alice().with_op(limiter::Op::Debit).with_cost(60);
    group.nodes[1].decide(START, &debit).unwrap();
    group.sync_round(START);
    let verdict = decided(group.nodes[0].retry(START, ticket, true)).verdict;
    assert_eq!((verdict.reason, verdict.retry_after.to_secs()), (Reason::Limit, Some(40 * 36)));
}

#[test]
fn a_check_that_waits_earmarks_when_the_one_before_has_gone() {
    let group = Group::sharing(3, bucket(100, 100, SECOND));
    let large = alice().with_cost(40);
    let first = deferred(group.nodes[0].check(START, &large, true).unwrap());
    // The second fits only if the first has gone, or after the refill of a round trip.
    let round_trip = limiter::internals::RoundTrip { least_ns: 100 * MS, ..Default::default() };
    group.nodes[0]
        .sync_state()
        .conditions
        .store(Conditions { round_trip, ..Conditions::default() });
    let second = deferred(group.nodes[0].check(START, &alice().with_cost(65), true).unwrap());
    assert_eq!(group.nodes[0].share_counts().earmarked, 1);
    group.nodes[0].abandon(START, first);
    let second = deferred(group.nodes[0].retry(START, second, false));
    assert_eq!(group.nodes[0].share_counts().earmarked, 2);
    group.nodes[0].abandon(START, second);
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [100, 100, 100]);
}

#[test]
fn concurrent_checks_get_all_units_of_a_small_limit_in_one_sync_round() {
    for at in 0..5 {
        let group = Group::sharing(5, bucket(4, 4, HOUR));
        let node = &group.nodes[at];
        let answers: Vec<_> = (0..6).map(|_| node.check(START, &alice(), true).unwrap()).collect();
        group.sync_round(START);
        let decisions = answers.into_iter().map(|answer| match answer {
            Answer::Decided(decision) => decision,
            Answer::Held(ticket) => node.give_up(START, ticket),
        });
        assert_eq!(decisions.filter(|it| it.verdict.allowed).count(), 4, "node {at}");
    }
}

#[test]
fn a_large_cost_passes_under_two_limits() {
    let limits =
        [Limit::new("a", bucket(1000, 1000, HOUR)), Limit::new("b", bucket(1000, 500, HOUR))];
    let group = Group::of_all(3, &limits);
    let ticket = deferred(group.nodes[0].check(START, &alice().with_cost(990), true).unwrap());
    group.sync_round(START);
    assert!(group.nodes[0].give_up(START, ticket).verdict.allowed);
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [10; 3]);
}

#[test]
fn requests_that_are_decided_together_have_their_units_when_they_come_again() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    let requests = [alice().with_cost(100), Request::check(b"", b"bob").with_cost(100)];
    let reasons = || {
        let decisions = group.nodes[0].decide_together(START, &requests).unwrap();
        decisions.iter().map(|it| it.verdict.reason).collect::<Vec<_>>()
    };
    assert_eq!(reasons(), [Reason::Share; 2]);
    group.sync_round(START);
    assert_eq!(reasons(), [Reason::Ok; 2]);
}

#[test]
fn earmarked_units_count_against_the_capacity() {
    let group = Group::sharing(2, bucket(100, 100, SECOND));
    let all = alice().with_cost(100);
    assert!(!group.nodes[0].decide(START, &all).unwrap().verdict.allowed);
    group.sync_round(START);
    assert_eq!(group.passes(1, START + SECOND, "alice", 10), 0);
    assert!(group.nodes[0].decide(START + SECOND, &all).unwrap().verdict.allowed);
}

#[test]
fn kept_units_reach_an_objecting_peer_within_its_retry_after() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    assert!(!group.nodes[0].decide(START, &alice().with_cost(100)).unwrap().verdict.allowed);
    group.sync_round(START);
    let verdict = group.nodes[1].decide(START, &alice()).unwrap().verdict;
    assert_eq!((verdict.reason, verdict.retry_after.to_ns()), (Reason::Share, 256 * MS));
    group.sync_round(START + 49 * MS);
    assert_eq!(group.passes(1, START + 49 * MS, "alice", 1), 0, "the first client has its time");
    group.sync_round(START + 255 * MS);
    assert_eq!(group.passes(1, START + 256 * MS, "alice", 1), 1);
}

#[test]
fn a_client_that_cannot_wait_and_goes_from_node_to_node_has_the_last_unit_within_two_rounds() {
    for (size, pause) in [(2, SECOND), (4, SECOND), (5, SECOND), (4, 300 * MS)] {
        for first in 0..usize::from(size) {
            let group = Group::sharing(size, bucket(1, 1, HOUR));
            let turns = (0..group.nodes.len()).cycle().skip(first).zip(0..2 * u64::from(size));
            let passed = turns.map(|(at, turn)| {
                let now_ns = START + turn * pause;
                let passed = group.passes(at, now_ns, "alice", 1);
                group.sync_round(now_ns);
                group.sync_round(now_ns + super::INTERVAL);
                passed
            });
            assert_eq!(passed.sum::<usize>(), 1, "{size} nodes, from {first} on");
        }
    }
}

#[test]
fn a_peek_and_a_shadow_limit_see_the_last_unit_on_every_node() {
    for at in 0..5 {
        let group = Group::sharing(5, bucket(1, 1, HOUR));
        let peek = alice().with_op(limiter::Op::Peek);
        assert!(group.nodes[at].decide(START, &peek).unwrap().verdict.allowed);
        let group = Group::of(5, &Limit::new("l", bucket(5, 5, HOUR)).with_shadow(true));
        group.passes(at, START, "alice", 7);
        assert_eq!(group.nodes[at].counts().rules[0].units, 5);
    }
}

#[test]
fn a_earmark_expires_if_its_end_is_never_published() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    let all = alice().with_cost(100);
    assert!(!group.nodes[0].decide(START, &all).unwrap().verdict.allowed);
    group.sync_round(START);
    assert!(!group.nodes[0].decide(START + 2 * SECOND, &all).unwrap().verdict.allowed);
    assert_eq!(group.passes(1, START + 5_500 * MS - 1, "alice", 1), 0);
    assert_eq!(group.passes(1, START + 5_500 * MS, "alice", 1), 1);
}

#[test]
fn a_peek_sees_units_that_a_peer_only_keeps() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    assert!(!group.nodes[0].decide(START, &alice().with_cost(90)).unwrap().verdict.allowed);
    group.sync_round(START);
    let peek = alice().with_cost(20).with_op(limiter::Op::Peek);
    assert!(group.nodes[1].decide(START, &peek).unwrap().verdict.allowed);
}

#[test]
fn the_earmark_of_a_lost_peer_ends_with_its_fixed_window() {
    let window = limiter::Window::Period(HOUR);
    let group = Group::sharing(2, limiter::Quota::FixedWindow { limit: 100, window });
    let other = group.nodes[1].decide(START, &Request::check(b"", b"bob")).unwrap().verdict;
    let edge_ns = START + other.reset_after.to_ns();
    let lost_ns = edge_ns - 10 * SECOND;
    assert!(!group.nodes[0].decide(lost_ns, &alice().with_cost(100)).unwrap().verdict.allowed);
    group.sync_round(lost_ns);
    group.nodes[1].replica().strand_earmarks(lost_ns, limiter::internals::Members::only(0));
    assert_eq!([edge_ns - 1, edge_ns].map(|now_ns| group.passes(1, now_ns, "alice", 1)), [0, 1]);
}

#[test]
fn a_deferred_check_enters_the_history_only_with_its_denial() {
    let group = Group::sharing(3, bucket(20, 1, SECOND));
    let node = &group.nodes[0];
    node.enable_denials(START);
    let ticket = deferred(node.retry(START, until_deferred(&group).1, false));
    assert!(search(node, START, "alice").found.is_empty());
    assert!(!node.give_up(START, ticket).verdict.allowed);
    assert_eq!(rows(&search(node, START, "alice")), ["l {key} share 1"]);
}
