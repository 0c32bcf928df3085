//! Merges that cross with batches, with other merges, or with the end of a crashed peer.

use limiter::internals::{
    BatchPlace, ChunkScope, Delta, ListedPeriod, MergeBase, MergeChunk, PARTS, PartSet, part_of,
    segment_end,
};
use limiter::{Calendar, CalendarSpan, Limit, Op, Plan, Quota, Request, Unmatched, Window};

use super::{Group, sender};
use crate::support::{DAY, HOUR, SECOND, START, bucket, submit};

fn three() -> Group {
    Group::sharing(3, bucket(100, 1, DAY))
}

/// Spends `units` at the node `at`, and returns its batch, which no peer has yet.
fn publish(group: &Group, at: usize, units: u64) -> (BatchPlace, Vec<Delta>) {
    publish_op(group, at, Op::Debit, units)
}

fn publish_op(group: &Group, at: usize, op: Op, cost: u64) -> (BatchPlace, Vec<Delta>) {
    submit(&group.nodes[at], START, &Request::check(b"", b"alice").with_op(op).with_cost(cost));
    let deltas = group.due(at, START);
    let replica = group.nodes[at].replica();
    let origin = at as u64;
    let previous = replica.version(origin).seen;
    let place = BatchPlace { origin, previous, positions: previous..previous + 1 };
    replica.record(START, &place, &deltas);
    replica.acknowledged(START, &deltas);
    (place, deltas)
}

/// Reads what `from` sends to `to` in a merge.
fn read(group: &Group, from: usize, to: usize, scope: ChunkScope) -> MergeChunk {
    let theirs = group.nodes[to].replica().vector();
    group.nodes[from].replica().read_chunk(START, (0..PARTS, usize::MAX), &theirs, scope)
}

fn merge(group: &Group, from: usize, to: usize, scope: ChunkScope) {
    group.nodes[to].replica().merge(START, read(group, from, to, scope), |_| true, Some);
}

/// Two nodes each read a chunk for the other, and then merge the one that they get.
fn merge_both_ways(group: &Group, now_ns: u64) {
    let [a, b] = [0, 1].map(|at| group.nodes[at].replica());
    let everything = || (0..PARTS, usize::MAX);
    let for_a = b.read_chunk(now_ns, everything(), &a.vector(), ChunkScope::CatchUp);
    let for_b = a.read_chunk(now_ns, everything(), &b.vector(), ChunkScope::CatchUp);
    a.merge(now_ns, for_a, |_| true, Some);
    b.merge(now_ns, for_b, |_| true, Some);
}

/// A peer with another calendar has seen the batches of a finished period, but lists no usage of it.
#[test]
fn a_snapshot_without_the_finished_period_does_not_erase_it() {
    let window = Window::Calendar(Calendar::new(CalendarSpan::Day, "UTC").unwrap());
    let group = Group::sharing(2, Quota::FixedWindow { limit: 100, window });
    group.nodes.iter().for_each(|node| node.set_wall(START, 20_000 * DAY + HOUR));
    publish(&group, 0, 20);
    merge(&group, 0, 1, ChunkScope::CatchUp);
    let vector = group.nodes[1].replica().vector();
    let empty = MergeChunk::new(0..PARTS, vector, ChunkScope::All);
    group.nodes[0].replica().merge(START + DAY, empty, |_| true, |_| Some(MergeBase::Theirs));
    let reader = group.nodes[0].usage_reader("l").unwrap();
    let report = reader.report(START + DAY, &Request::check(b"", b"alice"), ListedPeriod::Previous);
    assert_eq!(report.period.unwrap().used, 20);
}

/// This is the example in `bucket/merge.rs`.
#[test]
fn a_healed_partition_adds_up_usage_unless_both_sides_have_dropped_their_rows() {
    let left_after = |op_of_b: Op, dropping: &[usize]| {
        let group = Group::sharing(2, bucket(100, 1, DAY));
        publish(&group, 0, 20);
        merge(&group, 0, 1, ChunkScope::CatchUp);
        publish(&group, 0, 10);
        publish_op(&group, 1, op_of_b, 5);
        for at in dropping {
            group.nodes[*at].replica().drop_tail(|_, version| segment_end(version.seen));
        }
        merge_both_ways(&group, START);
        group.left(START, "alice")
    };
    assert_eq!(left_after(Op::Debit, &[]), [65; 2]);
    assert_eq!(left_after(Op::Debit, &[0]), [65; 2]);
    assert_eq!(left_after(Op::Debit, &[0, 1]), [70; 2]);
    assert_eq!(left_after(Op::Reset, &[]), [90; 2]);
}

#[test]
fn remembered_usage_gains_the_late_rows_that_have_expired_in_the_bucket() {
    let long = bucket(1_000, 1, DAY);
    let group = Group::sharing(2, long.clone());
    let reload = |now_ns, quota: &Quota| {
        for node in &group.nodes {
            let plan = Plan::compile(vec![Limit::new("l", quota.clone())], Unmatched::Allow);
            node.replace(now_ns, plan.unwrap()).unwrap();
        }
    };
    let debit = Request::check(b"", b"alice").with_op(Op::Debit).with_cost(900);
    submit(&group.nodes[0], START - HOUR, &debit);
    group.sync_round(START - HOUR);
    reload(START - HOUR, &bucket(100, 100, 60 * SECOND));
    publish(&group, 0, 10);
    publish(&group, 1, 5);
    merge_both_ways(&group, START + HOUR);
    assert_eq!(group.left(START + HOUR, "alice"), [100; 2]);
    reload(START + HOUR, &long);
    assert_eq!(group.left(START + HOUR, "alice"), [85; 2]);
}

/// A search that listed nothing counted as no work, so one step could take a tenth of a second.
#[test]
fn a_chunk_ends_after_much_searching_even_if_it_lists_nothing() {
    let group = Group::sharing(3, bucket(100, 1_000_000, DAY));
    let node = &group.nodes[0];
    let mut deltas = Vec::new();
    for key in 0..5_000_u32 {
        submit(node, START, &Request::check(b"", &key.to_le_bytes()));
        let round = group.due(0, START);
        node.replica().acknowledged(START, &round);
        deltas.extend(round);
    }
    let place = BatchPlace { origin: 0, previous: 0, positions: 0..segment_end(1) };
    node.replica().record(START, &place, &deltas);
    let theirs = node.replica().vector();
    // The first passes the rows that the peer has. The second also opens buckets that will soon be full.
    for (scope, max) in [(ChunkScope::CatchUp, 50), (ChunkScope::AntiEntropy, 500)] {
        let (chunk, work) =
            node.replica().read_selected(START, (0..PARTS, max), &theirs, (scope, &|_| true));
        assert_eq!(chunk.entries(), 0, "{scope:?}");
        assert!(work >= max && chunk.parts.end < PARTS, "{scope:?}: {work}, {:?}", chunk.parts);
    }
}

/// A batch that was still on an old link counted again, after the new link had brought its usage.
#[test]
fn a_batch_and_a_merge_with_the_same_usage_count_once_in_either_order() {
    let group = three();
    let (place, deltas) = publish(&group, 0, 10);
    merge(&group, 0, 1, ChunkScope::CatchUp);
    assert_eq!(group.nodes[1].replica().record(START, &place, &deltas), PartSet::EMPTY);

    let chunk = read(&group, 0, 2, ChunkScope::CatchUp);
    assert_eq!(chunk.rows.len(), 1);
    let replica = group.nodes[2].replica();
    assert_eq!(replica.record(START, &place, &deltas), PartSet::ALL);
    replica.receive(START, &deltas, sender(0), &mut Vec::new());
    replica.merge(START, chunk, |_| true, Some);
    assert_eq!(group.left(START, "alice"), [90; 3]);
}

#[test]
fn an_older_state_that_arrives_during_a_merge_lets_no_batch_count_again() {
    let group = three();
    publish(&group, 0, 10);
    let older = read(&group, 0, 1, ChunkScope::CatchUp);
    let (place, deltas) = publish(&group, 0, 5);
    let part = part_of(deltas[0].bucket.hash);
    let newer = MergeChunk { parts: part..part + 1, ..read(&group, 0, 1, ChunkScope::CatchUp) };
    let replica = group.nodes[1].replica();
    for chunk in [newer, older] {
        replica.merge(START, chunk, |_| true, Some);
        assert_eq!(group.left(START, "alice")[1], 85);
    }
    assert!(!replica.record(START, &place, &deltas).has(deltas[0].bucket));
}

/// The node in the middle has no rows for that usage, so its tail cannot serve the third node.
#[test]
fn usage_that_came_in_a_snapshot_is_passed_on_in_a_snapshot() {
    let group = three();
    publish(&group, 0, 10);
    group.nodes[0].replica().drop_tail(|_, version| segment_end(version.seen));
    merge(&group, 0, 1, ChunkScope::CatchUp);
    merge(&group, 1, 2, ChunkScope::CatchUp);
    assert_eq!(group.left(START, "alice"), [90; 3]);
}
