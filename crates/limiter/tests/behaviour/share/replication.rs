//! Replication between reachable nodes: usage counts once, and each node keeps to its share.

use limiter::internals::{BatchPlace, ChunkScope, Conditions, PARTS, Sender, Terms};
use limiter::{Limit, Op, Plan, Quota, Rate, Reason, Request, Unmatched};

use super::Group;
use crate::support::{HOUR, MS, SECOND, START, bucket, check};

#[test]
fn usage_reaches_every_node_in_one_sync_round() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    let mut passed = 0;
    for _ in 0..40 {
        passed += group.passes(0, START, "alice", 1);
        group.sync_round(START);
    }
    assert_eq!((passed, group.left(START, "alice")), (40, vec![60, 60, 60]));
}

#[test]
fn all_nodes_together_let_through_the_limit_and_no_more() {
    let group = Group::sharing(5, bucket(100, 100, HOUR));
    let mut passed = 0;
    for round in 0..40 {
        let now = START + round * MS;
        passed += (0..5).map(|at| group.passes(at, now, "alice", 20)).sum::<usize>();
        group.sync_round(now);
    }
    assert_eq!((passed, group.left(START, "alice")), (100, vec![0; 5]));
}

#[test]
fn the_cluster_stays_within_the_limit_between_sync_rounds() {
    let group = Group::sharing(3, bucket(10, 10, HOUR));
    let before: usize = (0..3).map(|at| group.passes(at, START, "alice", 30)).sum();
    assert!((1..=10).contains(&before), "{before} passed before any exchange");
    assert_eq!(check(&group.nodes[0], START, "alice").reason, Reason::Share);
}

/// This is the example in `bucket/replicated/retest.rs`.
#[test]
fn a_claim_forces_a_flush_only_of_usage_that_the_new_share_does_not_cover() {
    for (unpublished, must_publish) in [(10, false), (12, false), (13, true), (20, true)] {
        let group = Group::sharing(2, bucket(100, 1, 24 * HOUR));
        assert_eq!(group.passes(0, START, "alice", 30), 30);
        assert_eq!(group.passes(1, START, "alice", unpublished), unpublished);
        let deltas = group.due(0, START);
        assert_eq!((deltas[0].spent, deltas[0].demand), (30, 4 * 256));
        let mut publish = Vec::new();
        group.nodes[1].replica().receive(START, &deltas, super::sender(0), &mut publish);
        assert_eq!(!publish.is_empty(), must_publish, "{unpublished}");
        assert_eq!(group.left(START, "alice")[1], 70 - unpublished as u64);
    }
}

#[test]
fn a_node_alone_with_the_load_gets_the_whole_rate() {
    let group = Group::sharing(3, bucket(1_000, 1_000, SECOND));
    let mut passed = 0;
    for ms in 0..2_000 {
        let now = START + ms * MS;
        passed += group.passes(1, now, "alice", 2);
        if ms % 10 == 0 {
            group.sync_round(now);
        }
    }
    assert!((2_950..=3_000).contains(&passed), "{passed} of 3000");
}

#[test]
fn usage_is_collected_only_once() {
    // The cluster delivers each batch once, so the limiter must collect each unit once.
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    group.passes(0, START, "alice", 5);
    let deltas = group.due(0, START);
    assert_eq!(deltas.iter().map(|delta| delta.spent).sum::<i64>(), 5);
    assert!(group.due(0, START).is_empty(), "an open batch is not sent again");
    group.deliver(0, START, &deltas);
    assert_eq!(group.left(START, "alice"), [95, 95]);
}

#[test]
fn a_debit_and_a_refund_reach_the_others() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    let submit = |op, cost| {
        let request = Request::check(b"", b"alice").with_op(op).with_cost(cost);
        group.nodes[0].decide(START, &request).unwrap();
        group.sync_round(START);
    };
    submit(Op::Debit, 70);
    assert_eq!(group.left(START, "alice"), [30, 30]);
    submit(Op::Refund, 20);
    assert_eq!(group.left(START, "alice"), [50, 50]);
    submit(Op::Debit, 10_000);
    let wait = check(&group.nodes[1], START, "alice").retry_after;
    assert_eq!(wait.to_secs(), Some(101 * 36), "in debt by one burst");
    submit(Op::Reset, 0);
    assert_eq!(group.left(START, "alice"), [100, 100]);
}

#[test]
fn a_receiver_records_the_deepest_debt_of_each_limit() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(70);
    for node in &group.nodes {
        node.decide(START, &debit).unwrap();
    }
    assert_eq!(group.nodes[0].deepest_debts(&group.nodes[0].plan()), [0]);
    group.sync_round(START);
    assert_eq!(group.nodes[0].deepest_debts(&group.nodes[0].plan()), [40]);
    // The metric keeps the deepest debt, not the latest, and rounds up.
    group.nodes[1].decide(START + HOUR, &debit.clone().with_op(Op::Refund)).unwrap();
    group.nodes[1].decide(START + HOUR, &debit).unwrap();
    group.sync_round(START + HOUR);
    assert_eq!(group.nodes[0].deepest_debts(&group.nodes[0].plan()), [40]);
    assert_eq!(group.nodes[0].share_counts().debt_permille, 400);
}

#[test]
fn peeks_and_denied_calls_spend_nothing_anywhere() {
    let group = Group::sharing(2, bucket(2, 2, HOUR));
    for _ in 0..50 {
        group.left(START, "alice");
        let too_much = Request::check(b"", b"alice").with_cost(3);
        assert_eq!(group.nodes[0].decide(START, &too_much).unwrap().verdict.reason, Reason::Limit);
    }
    group.sync_round(START);
    assert_eq!(group.left(START, "alice"), [2, 2]);
    assert_eq!(group.nodes[1].usage().entries, 0);
}

#[test]
fn a_sole_member_behaves_like_a_standalone_node() {
    let group = Group::sharing(1, bucket(10, 10, HOUR));
    assert_eq!(group.passes(0, START, "alice", 30), 10);
    assert_eq!(group.nodes[0].share_counts().hot_buckets, 0);
}

#[test]
fn a_node_with_an_expired_lease_keeps_to_its_partition_quota() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    group.nodes[0]
        .sync_state()
        .conditions
        .store(Conditions { alive_until_ns: START, ..Conditions::default() });
    assert_eq!(group.passes(0, START + 1, "alice", 200), 50);
    group.nodes[0]
        .sync_state()
        .conditions
        .store(Conditions { alive_until_ns: START + SECOND, ..Conditions::default() });
    group.sync_round(START + 1);
    assert_eq!(group.left(START + 1, "alice"), [50, 50]);
}

#[test]
fn idle_buckets_lose_their_hot_state() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    for key in 0..50 {
        group.passes(0, START, &format!("key-{key}"), 20);
    }
    group.sync_round(START);
    assert!(group.nodes[1].share_counts().hot_buckets > 0);
    let later = START + 30 * SECOND;
    let mut nothing = Vec::new();
    for node in &group.nodes {
        node.replica().collect_due(later, false, super::ALL, &mut nothing);
        for _ in 0..3 {
            node.sweep(later, node.sweep_round());
        }
        assert_eq!(node.share_counts().hot_buckets, 0);
    }
}

#[test]
fn level_correction_lowers_a_level_slowly_and_never_raises_it() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(170);
    group.nodes[0].decide(START, &debit).unwrap();
    group.sync_round(START);
    let one = 36 * SECOND;
    // Node 1 receives one unit from a peer whose level differs by `apart` units. This returns how
    // much its wait grows.
    let receive_at = |now_ns: u64, apart: i64| {
        let before = check(&group.nodes[1], now_ns, "alice").retry_after.to_ns();
        let unit = Request::check(b"", b"alice").with_op(Op::Debit);
        group.nodes[0].decide(now_ns, &unit).unwrap();
        let mut deltas = Vec::new();
        group.nodes[0].replica().collect_due(now_ns, true, super::ALL, &mut deltas);
        let level = deltas[0].level.unwrap();
        deltas[0].level = Some(level + apart * 36 * i64::try_from(SECOND).unwrap());
        group.nodes[1].replica().receive(
            now_ns,
            &deltas,
            Sender { index: 0, is_calm: true, adds_usage: true },
            &mut Vec::new(),
        );
        group.nodes[0].replica().acknowledged(now_ns, &deltas);
        check(&group.nodes[1], now_ns, "alice").retry_after.to_ns() - before
    };
    assert_eq!(receive_at(START, -10), one, "usage in flight explains a brief difference");
    assert_eq!(receive_at(START + SECOND, -3), one, "within the tolerance");
    assert_eq!(receive_at(START + 2 * SECOND, -10), one, "the difference starts again");
    assert_eq!(receive_at(START + 3 * SECOND, -10), one, "and must last");
    let receive = |apart| receive_at(START + 4 * SECOND, apart);
    // A twentieth of the seven units beyond the band of three.
    assert_eq!(receive(-10), one + one * 7 / 20);
    assert_eq!(receive(-60), one + one / 2, "half of one hundredth of the capacity at most");
    assert_eq!(receive(50), one, "a debt is not paid back");
    assert_eq!(group.nodes[1].share_counts().corrections, 2);
}

#[test]
fn a_window_has_no_level_to_correct() {
    let group = Group::sharing(
        2,
        Quota::FixedWindow { limit: 1_000, window: limiter::Window::Period(SECOND) },
    );
    assert_eq!(group.passes(0, START, "alice", 10), 10);
    let mut deltas = Vec::new();
    group.nodes[0].replica().collect_due(START, true, super::ALL, &mut deltas);
    assert_eq!((deltas[0].spent, deltas[0].level), (10, None));
}

/// An acknowledgement can arrive after its limit was removed and added again under another slot.
#[test]
fn a_delta_of_a_removed_rule_leaves_the_new_rules_bucket_alone() {
    let limit = |name| Limit::new(name, bucket(100, 1, HOUR));
    let plan = |name| Plan::compile(vec![limit(name)], Unmatched::Allow).unwrap();
    let group = Group::of_all(2, &[limit("other"), limit("l")]);
    let node = &group.nodes[0];
    assert_eq!(group.passes(0, START, "k", 1), 1);
    let deltas = group.due(0, START);
    node.replace(START, plan("interim")).unwrap();
    node.replace(START, plan("l")).unwrap();
    assert_eq!(group.passes(0, START, "k", 5), 5);
    node.replica().acknowledged(START, &deltas);
    node.sweep(START, node.sweep_round());
    assert_eq!(group.left(START, "k")[0], 94);
}

#[test]
fn a_delta_that_outlives_its_rule_leaves_the_share_unchanged_when_the_rule_returns() {
    let limit = Limit::new("l", bucket(100, 100, HOUR));
    let share_after = |op: Op, is_acknowledged: bool| {
        let group = Group::of(3, &limit);
        let node = &group.nodes[0];
        assert_eq!(group.passes(0, START, "alice", 9), 9);
        group.sync_round(START);
        node.decide(START, &Request::check(b"", b"alice").with_cost(9).with_op(op)).unwrap();
        let outdated = group.due(0, START);
        for limits in [vec![], vec![limit.clone()]] {
            node.replace(START, Plan::compile(limits, Unmatched::Allow).unwrap()).unwrap();
        }
        // Fewer units would get a tally, which ignores the amount of an acknowledged delta.
        assert!(group.passes(0, START, "alice", 30) > 25);
        let current = group.due(0, START);
        if is_acknowledged {
            node.replica().acknowledged(START, &outdated);
        }
        node.replica().acknowledged(START, &current);
        group.passes(0, START, "alice", 100)
    };
    for op in [Op::Debit, Op::Refund] {
        assert_eq!(share_after(op, true), share_after(op, false), "{op:?}");
    }
}

/// The peer's sum of a segment was smaller than the node's own, because the peer had removed an
/// expired batch. The merge took the difference for a refund, and filled the bucket.
#[test]
fn a_batch_that_only_the_peer_has_expired_is_no_refund_in_a_merge() {
    let group = Group::sharing(2, bucket(100, 100, SECOND));
    let spend = |at: usize, now_ns: u64, units: usize| {
        assert_eq!(group.passes(at, now_ns, "alice", units), units);
        let deltas = group.due(at, now_ns);
        let replica = group.nodes[at].replica();
        let previous = replica.version(at as u64).seen;
        let place = BatchPlace { origin: at as u64, previous, positions: previous..previous + 1 };
        replica.record(now_ns, &place, &deltas);
        (place, deltas)
    };
    let now_ns = START + 30 * SECOND;
    for (at_ns, units) in [(START, 15), (now_ns, 1)] {
        let (place, deltas) = spend(0, at_ns, units);
        group.nodes[1].replica().record(at_ns, &place, &deltas);
        group.deliver(0, at_ns, &deltas);
    }
    // Each node misses the other's last batch.
    spend(0, now_ns, 1);
    spend(1, now_ns, 20);
    let [peer, own] = [0, 1].map(|at| group.nodes[at].replica());
    for _ in 0..PARTS {
        peer.tidy_history(now_ns);
    }
    let chunk = peer.read_chunk(now_ns, (0..PARTS, usize::MAX), &own.vector(), ChunkScope::CatchUp);
    assert_eq!(chunk.rows.iter().map(|row| row.units).collect::<Vec<_>>(), [2]);
    own.merge(now_ns, chunk, |_| true, Some);
    // The sums cannot show the peer's last unit.
    assert_eq!(group.left(now_ns, "alice")[1], 79);
}

/// The sweep took the bucket for idle and dropped its parameters, so the usage was lost.
#[test]
fn a_sweep_keeps_per_request_parameters_until_their_usage_arrives() {
    let group = Group::of_all(2, &[]);
    for node in &group.nodes {
        let plan = Plan::compile(Vec::new(), Unmatched::Allow).unwrap().with_carried();
        node.replace(START, plan).unwrap();
    }
    let [own, peer] = &group.nodes[..] else { unreachable!() };
    let terms = Terms { rate: Rate { count: 1, period_ns: HOUR }, burst: 16 };
    let request = Request::check(b"", b"k").with_terms(terms);
    // The second time, the peer still has the bucket, which has long been full.
    for now_ns in [START, START + 2 * HOUR] {
        own.decide(now_ns, &request).unwrap();
        let deltas = group.due(0, now_ns);
        let announced = own.replica().request_parameters(now_ns, deltas.iter().map(|it| it.bucket));
        peer.replica().receive_request_parameters(now_ns, &announced);
        peer.sweep(now_ns + SECOND, peer.sweep_round());
        group.deliver(0, now_ns + SECOND, &deltas);
        let peeked = peer.decide(now_ns + SECOND, &request.clone().with_op(Op::Peek)).unwrap();
        assert_eq!(peeked.verdict.remaining, Some(15));
    }
    peer.sweep(START + 4 * HOUR, peer.sweep_round());
    assert_eq!(peer.usage().entries, 0);
}

/// The refund was rounded down to whole units, so the key stayed spent for an hour.
#[test]
fn a_refund_returns_a_unit_that_has_begun_to_refill() {
    let group = Group::sharing(3, Rate::per_hour(1).with_burst(1));
    for (op, now_ns, left) in [(Op::Debit, START, 0), (Op::Refund, START + SECOND, 1)] {
        group.nodes[0].decide(now_ns, &Request::check(b"", b"k").with_op(op)).unwrap();
        group.sync_round(now_ns);
        assert_eq!(group.left(now_ns, "k"), [left; 3]);
    }
}
