//! Partitions and resyncs.

use limiter::internals::{BatchPlace, ChunkScope, Conditions, Delta, Members, PARTS, When};
use limiter::{Limit, Op, Quota, Request};
use proptest::prelude::*;

use super::{Group, sender, view};
use crate::service_limits::{assert_t_is_exact, quotas};
use crate::support::{HOUR, MS, SECOND, START, bucket, check};

/// Separates `first` from the other members.
fn partition(group: &Group, now_ns: u64, first: Members) {
    let n = u8::try_from(group.nodes.len()).unwrap();
    let everyone: Members = (0..n).collect();
    group.regroup(now_ns, &[first, everyone.minus(first)]);
}

/// Runs a sync round within each group.
fn sync_within(group: &Group, now_ns: u64, groups: &[Members]) {
    for from in 0..u8::try_from(group.nodes.len()).unwrap() {
        let (mine, origin) = (groups.iter().find(|it| it.contains(from)).unwrap(), u64::from(from));
        let (deltas, own) =
            (group.due(from.into(), now_ns), group.nodes[usize::from(from)].replica());
        let previous = own.version(origin).seen;
        let place = BatchPlace { origin, previous, positions: previous..previous + 1 };
        for to in mine.iter() {
            let replica = group.nodes[usize::from(to)].replica();
            replica.record(now_ns, &place, &deltas);
            if to != from {
                replica.receive(now_ns, &deltas, sender(0), &mut Vec::new());
            }
        }
        own.acknowledged(now_ns, &deltas);
    }
}

/// Merges the state of `from` into `to`.
fn merge(group: &Group, now_ns: u64, from: u8, to: u8) {
    let [from, to] = [from, to].map(|at| group.nodes[usize::from(at)].replica());
    let chunk = from.read_chunk(now_ns, (0..PARTS, usize::MAX), &to.vector(), ChunkScope::CatchUp);
    to.merge(now_ns, chunk, |_| true, Some);
}

/// Merges all states, then makes all members reachable.
fn resync(group: &Group, now_ns: u64) {
    let n = u8::try_from(group.nodes.len()).unwrap();
    let everyone: Members = (0..n).collect();
    for from in everyone.iter() {
        everyone.without(from).iter().for_each(|to| merge(group, now_ns, from, to));
    }
    for me in everyone.iter() {
        group.nodes[usize::from(me)].replica().regain(now_ns, &view(n, me, everyone));
    }
}

#[test]
fn each_group_spends_its_quota_and_a_resync_adds_up_the_usage() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    let sides = [Members::only(0), Members::EMPTY.with(1).with(2)];
    partition(&group, START, sides[0]);
    let alone = group.passes(0, START, "alice", 200);
    let mut pair = 0;
    for _ in 0..200 {
        pair += group.passes(1, START, "alice", 1) + group.passes(2, START, "alice", 1);
        sync_within(&group, START, &sides);
    }
    assert_eq!(alone + pair, 100);
    assert!((33..=34).contains(&alone), "{alone}");
    sync_within(&group, START, &sides);
    resync(&group, START);
    assert_eq!(group.left(START, "alice"), [0, 0, 0]);
    assert_eq!(group.nodes[0].share_counts().unreplicated_buckets, 0);
}

#[test]
fn short_partitions_neither_lose_usage_nor_refill() {
    let group = Group::sharing(3, bucket(100, 100, HOUR));
    for _ in 0..40 {
        group.passes(0, START, "alice", 1);
        group.sync_round(START);
    }
    let sides = [Members::only(2), Members::EMPTY.with(0).with(1)];
    for outage in 0..20 {
        let now = START + outage * MS;
        partition(&group, now, sides[0]);
        sync_within(&group, now, &sides);
        resync(&group, now);
    }
    assert_eq!(group.left(START + 20 * MS, "alice"), [60, 60, 60]);
}

#[test]
fn usage_that_is_unpublished_at_a_split_comes_off_the_quota_in_full() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    assert_eq!(group.passes(0, START, "alice", 20), 20);
    partition(&group, START, Members::only(0));
    assert_eq!(group.left(START, "alice"), [30, 50]);
}

#[test]
fn a_group_that_splits_again_and_reunites_keeps_what_it_had_left() {
    let group = Group::sharing(4, bucket(120, 120, HOUR));
    let three: Members = (0..3).collect();
    partition(&group, START, three);
    assert_eq!(group.passes(0, START, "alice", 30), 30);
    sync_within(&group, START, &[three, Members::only(3)]);
    assert_eq!(group.left(START, "alice"), [60, 60, 60, 30]);
    group.regroup(START, &[three.without(2), Members::only(2), Members::only(3)]);
    assert_eq!(group.left(START, "alice"), [40, 40, 20, 30]);
    for me in three.iter() {
        group.nodes[usize::from(me)].replica().regain(START, &view(4, me, three));
    }
    assert_eq!(group.left(START, "alice"), [60, 60, 60, 30]);
}

/// The member that returns has never heard of the earmark, and may spend the same units.
#[test]
fn an_earmark_holds_only_in_the_group_that_has_acknowledged_it() {
    for has_returned in [false, true] {
        let group = Group::sharing(3, bucket(90, 90, HOUR));
        let sides = [Members::only(0).with(1), Members::only(2)];
        partition(&group, START, sides[0]);
        let large = Request::check(b"", b"alice").with_cost(55);
        let passes = || group.nodes[0].decide(START, &large).unwrap().verdict.allowed;
        assert!(!passes());
        sync_within(&group, START, &sides);
        if has_returned {
            resync(&group, START);
        }
        assert_eq!(passes(), !has_returned);
    }
}

#[test]
fn a_full_level_drains_unreplicated_usage_at_the_groups_rate() {
    let group = Group::sharing(2, bucket(100, 1, SECOND));
    partition(&group, START, Members::only(0));
    assert_eq!(group.passes(0, START, "alice", 200), 50);
    // The common level is full, so this node's quota refills at half the rate.
    assert_eq!(check(&group.nodes[0], START, "alice").retry_after.to_secs(), Some(2));
    assert_eq!(group.passes(0, START + 20 * SECOND, "alice", 200), 10);
    assert_eq!(group.passes(0, START + 1_000 * SECOND, "alice", 200), 50);
}

proptest! {
    /// Three nodes debit and refund their own units apart, and merge with each other at random.
    #[test]
    fn merging_twice_or_in_another_order_changes_nothing(
        algorithm in 0..4_usize,
        steps in proptest::collection::vec((0..3_u8, 0..3_u8, -9..9_i64), 1..60),
    ) {
        let window = limiter::Window::Period(HOUR);
        let quotas = [
            bucket(1_000, 1_000, HOUR),
            Quota::FixedWindow { limit: 1_000, window },
            Quota::SlidingWindow { limit: 1_000, period_ns: HOUR },
            Quota::SlidingLog { limit: 1_000, period_ns: HOUR },
        ];
        let (group, mut used) = (Group::sharing(3, quotas[algorithm].clone()), [0_i64; 3]);
        let apart = [0, 1, 2].map(Members::only);
        group.regroup(START, &apart);
        for (at, other, units) in steps {
            let units = units.max(-used[usize::from(at)]);
            let op = if units < 0 { Op::Refund } else { Op::Debit };
            let request = Request::check(b"", b"alice").with_op(op).with_cost(units.unsigned_abs());
            group.nodes[usize::from(at)].decide(START, &request).unwrap();
            used[usize::from(at)] += units;
            // The usage is still unpublished during this merge.
            merge(&group, START, other, at);
            sync_within(&group, START, &apart);
        }
        for _ in 0..2 {
            resync(&group, START);
            let left = 1_000 - used.iter().sum::<i64>().unsigned_abs();
            prop_assert_eq!(group.left(START, "alice"), [left; 3]);
        }
    }
}

#[test]
fn a_split_names_the_wait_for_the_whole_limit_if_that_is_shorter() {
    for quota in [bucket(100, 100, HOUR), Quota::SlidingLog { limit: 100, period_ns: HOUR }] {
        let group = Group::sharing(2, quota);
        let (node, alice) = (&group.nodes[0], Request::check(b"", b"alice"));
        node.decide(START, &alice.clone().with_op(Op::Debit).with_cost(30)).unwrap();
        group.sync_round(START);
        let wait =
            |cost| node.decide(START, &alice.clone().with_cost(cost)).unwrap().verdict.retry_after;
        let in_whole = wait(80);
        partition(&group, START, Members::only(0));
        node.sync_state()
            .conditions
            .store(Conditions { whole_at_ns: START + 20 * SECOND, ..Conditions::default() });
        assert_eq!([40, 60].map(|cost| wait(cost).to_ns()), [20 * SECOND; 2]);
        assert_eq!([wait(80), wait(101)], [in_whole, limiter::Wait::NEVER]);
    }
}

#[test]
fn refunds_do_not_overfill_partition_quotas() {
    let group = Group::sharing(4, bucket(100, 100, HOUR));
    let request = Request::check(b"", b"alice").with_cost(80);
    group.nodes[0].decide(START, &request.clone().with_op(Op::Debit)).unwrap();
    group.sync_round(START);
    let sides = [Members::EMPTY.with(0).with(1), Members::EMPTY.with(2).with(3)];
    partition(&group, START, sides[0]);
    for node in &group.nodes {
        node.decide(START, &request.clone().with_op(Op::Refund)).unwrap();
        sync_within(&group, START, &sides);
    }
    let left = group.left(START, "alice");
    assert!(left[0] + left[2] <= 100, "{left:?}");
}

#[test]
fn an_impossible_delta_is_clamped() {
    let group = Group::sharing(2, bucket(100, 100, HOUR));
    group.passes(0, START, "alice", 1);
    let delta = group.due(0, START)[0];
    for spent in [i64::MAX, i64::MIN] {
        let bounded = group.nodes[1].replica().bounded(Delta { spent, ..delta });
        assert_eq!(bounded.spent.unsigned_abs(), 200);
    }
}

#[test]
fn the_in_flight_usage_of_all_members_counts_exactly() {
    let group = Group::sharing(5, bucket(100, 100, HOUR));
    group.passes(0, START, "alice", 1);
    let delta = group.due(0, START)[0];
    for _ in 0..4 {
        let all = Delta { spent: 100, ..delta };
        group.nodes[4].replica().receive(START, &[all], sender(0), &mut Vec::new());
    }
    let state = group.nodes[4].bucket_state(START, delta.bucket).unwrap();
    assert_eq!(state.level, -300 * 36 * 1_000_000_000);
    assert_eq!(group.nodes[4].share_counts().clipped, 0);
}

/// Spends one unit each of `keys` keys on the first node, which is cut off.
fn spend_alone(group: &Group, keys: u64) {
    for key in 0..keys {
        assert_eq!(group.passes(0, START, &format!("key-{key}"), 1), 1, "key {key}");
        group.nodes[0].replica().acknowledged(START, &group.due(0, START));
    }
}

/// Such keys shared the overflow bucket, so a partition denied all of them.
#[test]
fn keys_beyond_the_bound_on_unreplicated_usage_get_at_most_the_whole_limit() {
    for quota in [bucket(100, 100, HOUR), Quota::SlidingLog { limit: 100, period_ns: HOUR }] {
        let group = Group::sharing(2, quota);
        partition(&group, START, Members::only(0));
        assert_eq!(group.passes(0, START, "early", 200), 50);
        let rows_max = group.nodes[0].share_counts().rows_max;
        spend_alone(&group, rows_max * 3 / 2);
        let counts = group.nodes[0].share_counts();
        assert_eq!(counts.unreplicated_buckets, rows_max);
        assert_eq!(counts.untracked, rows_max / 2 + 1);
        assert!((99..=100).contains(&group.passes(0, START, "late", 200)));
        assert_eq!(group.nodes[0].counts().full, 0);
    }
}

/// A change locked all shards until it had visited every bucket.
#[test]
fn overlapping_changes_go_in_bounded_steps_and_keep_all_usage() {
    const KEYS: u64 = 8_000;
    let limits = [Limit::new("l", bucket(100, 100, HOUR))];
    let group = Group::with_memory(2, &limits, 16 << 20);
    let node = &group.nodes[0];
    let whole = view(2, 0, Members::only(0).with(1));
    partition(&group, START, Members::only(0));
    spend_alone(&group, KEYS);

    node.replica().regain(START, &whole);
    let merged = KEYS - node.share_counts().unreplicated_buckets;
    assert!((1..2_000).contains(&merged), "the first step has merged {merged} buckets");
    partition(&group, START, Members::only(0));
    spend_alone(&group, KEYS);
    node.replica().regain(START, &whole);
    spend_alone(&group, KEYS);
    assert!(node.is_regrouping());

    (0..100).for_each(|_| node.replica().regroup(START));
    assert!(!node.is_regrouping());
    assert_eq!(node.share_counts().unreplicated_buckets, 0);
    assert!((0..KEYS).all(|key| group.left(START, &format!("key-{key}"))[0] == 97));
}

#[test]
fn a_smaller_quota_applies_before_a_shard_has_had_its_turn() {
    let limits = [Limit::new("l", bucket(100, 100, HOUR))];
    let group = Group::with_memory(2, &limits, 16 << 20);
    let node = &group.nodes[0];
    (0..8_000).for_each(|key| _ = group.passes(0, START, &format!("hot-{key}"), 1));
    partition(&group, START, Members::only(0));
    assert!(node.is_regrouping());
    let flood = |key| group.passes(0, START, &format!("flood-{key}"), 100);
    assert!((0..50).all(|key| flood(key) == 50));
    node.replica().acknowledged(START, &group.due(0, START));
    assert!((0..50).all(|key| flood(key) == 0));
    assert!((50..100).all(|key| flood(key) == 50));

    node.replica().regain(START, &view(2, 0, Members::only(0).with(1)));
    (0..100).for_each(|_| node.replica().regroup(START));
    assert!((0..100).all(|key| group.left(START, &format!("flood-{key}"))[0] == 50));
}

/// Each of `spends` is a node, and the milliseconds before it is asked. After five seconds, the
/// nodes in the bit set `side` are cut off from the others.
fn assert_waits_are_exact(burst: u64, count: u64, spends: &[(usize, u64)], side: u64) {
    let group = Group::sharing(3, bucket(burst, count, 60 * SECOND));
    let first: Members = (0..3u8).filter(|i| side >> i & 1 == 1).collect();
    let sides = [first, Members::EMPTY.with(0).with(1).with(2).minus(first)];
    let mut now = START;
    for (at, passed_ms) in spends.iter().copied() {
        now += passed_ms * MS;
        group.passes(at, now, "alice", 1);
        sync_within(&group, now, &sides);
        if now > START + 5 * SECOND && group.nodes[0].share_counts().unreplicated_buckets == 0 {
            partition(&group, now, first);
        }
        let verdict = check(&group.nodes[at], now, "alice");
        sync_within(&group, now, &sides);
        let is_empty = |it: &limiter::Verdict<'_>| !it.allowed && it.remaining == Some(0);
        if is_empty(&verdict) && verdict.retry_after != limiter::Wait::NEVER {
            let wait = verdict.retry_after.to_ns();
            // A denial can overload a limit that refills more than a unit in two intervals. The
            // wait then lasts until every node has a unit, which takes at most that much
            // longer.
            let may_overload = count * 2 * super::INTERVAL > 60 * SECOND;
            let extra = if may_overload { 2 * super::INTERVAL } else { 0 };
            if wait > extra {
                let early = check(&group.nodes[at], now + wait - extra - 1, "alice");
                assert!(!early.allowed, "passed a nanosecond early");
            }
            now += wait;
            let late = check(&group.nodes[at], now, "alice");
            assert!(!is_empty(&late), "{late:?}");
            sync_within(&group, now, &sides);
        }
    }
}

#[test]
fn a_limit_that_is_too_slow_for_an_overload_waits_only_for_its_next_unit() {
    assert_waits_are_exact(3, 131, &[(1, 4_940), (1, 61)], 0b011);
}

/// The group's part of the low level is 1.004 units, and its quota has only whole ones.
#[test]
fn a_client_that_obeys_passes_where_the_low_level_is_just_above_a_unit() {
    assert_waits_are_exact(4, 226, &[(1, 5_001), (2, 0)], 0b110);
}

proptest! {
    #[test]
    fn retry_after_is_exact_in_every_group_of_a_partition(
        burst in 1..40u64,
        count in 1..1_000u64,
        spends in prop::collection::vec((0..3usize, 0..30_000u64), 1..60),
        side in 1..7u64,
    ) {
        assert_waits_are_exact(burst, count, &spends, side);
    }
}

/// Unreplicated usage and received backlogs count against the memory cap.
#[test]
fn logs_stay_within_the_memory_while_members_are_missing() {
    let limit = 10_000;
    let group = Group::of(
        2,
        &Limit::new("l", Quota::SlidingLog { limit, period_ns: HOUR }).with_eviction(false),
    );
    group.regroup(START, &[Members::only(0), Members::only(1)]);
    let mut units = 0;
    let node = &group.nodes[0];
    let is_within = || {
        let usage = node.usage();
        assert!(usage.table_bytes <= 1 << 20, "{usage:?}");
    };
    let all = |n: u64| format!("k{n}");
    for n in 0..400 {
        let key = all(n);
        let request = Request::check(b"", key.as_bytes()).with_cost(limit / 4);
        for _ in 0..2 {
            units +=
                if node.decide(START, &request).unwrap().verdict.allowed { limit / 4 } else { 0 };
        }
        is_within();
    }
    assert!(units * 8 <= 1 << 20, "{units} units of 8 bytes");
    assert!(units > limit, "{units} units");
    let bucket = |hash| limiter::internals::BucketId { rule_number: 0, hash };
    for hash in 1..400_u64 {
        let bucket = bucket(hash.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let when = When::At { ns: START };
        let delta = Delta {
            bucket,
            spent: i64::MAX,
            demand: 0,
            shift: 0,
            earmarked: None,
            level: None,
            when,
        };
        node.replica().receive(START, &[delta], sender(1), &mut Vec::new());
        is_within();
    }
    assert!(node.share_counts().dropped > 0);
}

/// A key that has spent its partition quota must not fall back to the overflow bucket.
#[test]
fn a_drained_log_has_no_more_while_members_are_missing_and_memory_is_full() {
    let group = Group::sharing(2, Quota::SlidingLog { limit: 1_000, period_ns: HOUR });
    group.regroup(START, &[Members::only(0), Members::only(1)]);
    let node = &group.nodes[0];
    let spend = |key: &str, cost| {
        let request = Request::check(b"", key.as_bytes()).with_cost(cost);
        node.decide(START, &request).unwrap().verdict.allowed
    };
    assert!(spend("victim", 500));
    let mut n = 0;
    while node.counts().full == 0 {
        spend(&format!("k{n}"), 100);
        n += 1;
    }
    let full = node.counts().full;
    assert!(!spend("victim", 1));
    assert_eq!(node.counts().full, full, "the overflow bucket was not used");
}

/// Repeated denials do not move the time at which a check passes.
#[test]
fn the_wait_of_a_log_is_exact_after_two_partitions_despite_polling() {
    let group = Group::sharing(5, Quota::SlidingLog { limit: 100, period_ns: HOUR });
    let three: Members = (0..3).collect();
    group.regroup(START, &[three, (3..5).collect()]);
    for n in 0..20 {
        assert_eq!(group.passes(0, START + n * SECOND, "k", 1), 1);
        sync_within(&group, START + n * SECOND, &[three, (3..5).collect()]);
    }
    let now = START + 20 * SECOND;
    group.regroup(now, &[(0..2).collect(), Members::only(2), (3..5).collect()]);
    let pair: Members = (0..2).collect();
    let mut spent = 0;
    for n in 0..100 {
        let now = now + n * SECOND;
        spent += group.passes(0, now, "k", 1);
        sync_within(&group, now, &[pair, Members::only(2), (3..5).collect()]);
    }
    let now = now + 100 * SECOND;
    let denied = check(&group.nodes[0], now, "k");
    assert_eq!((denied.allowed, denied.reason), (false, limiter::Reason::Share), "{spent}");
    let free_at = now + denied.retry_after.to_ns();
    let mut at = now;
    while at < free_at {
        assert!(!check(&group.nodes[0], at, "k").allowed);
        at += SECOND / 2;
    }
    assert!(!check(&group.nodes[0], free_at - 1, "k").allowed);
    assert!(check(&group.nodes[0], free_at, "k").allowed);
}

#[test]
fn a_member_tells_when_its_group_has_more_quota() {
    for quota in quotas() {
        let group = Group::sharing(2, quota.clone());
        assert_t_is_exact(&group.nodes[0], |now_ns| group.sync_round(now_ns));
        let group = Group::sharing(2, quota);
        partition(&group, START, Members::only(0));
        assert_t_is_exact(&group.nodes[0], |_| {});
    }
}
