//! Saved usage continues in another limiter, on another clock and under other parameters.

use limiter::internals::{
    LoadCounts, LoadMode, SaveScope, SavedBucket, SavedUsage, StorePart, Terms,
};
use limiter::{
    Limit, Limiter, Op, Operation, Plan, Quota, Rate, Request, StoreConfig, Unmatched, WhenFull,
    Window,
};
use proptest::prelude::*;

use crate::support::{DAY, HOUR, MS, SECOND, START, bounded, bucket, passes, per_key, submit};

const EVERYTHING: (StorePart, usize) = (StorePart::START, usize::MAX);
/// The clock of the limiter that loads, which has nothing to do with that of the one that saves.
const LATER: u64 = 1_234 * DAY + 5 * MS;

/// `limit` units per `period_ns`, by each algorithm.
fn quotas(limit: u64, period_ns: u64) -> [Quota; 5] {
    let rate = Rate { count: limit, period_ns };
    [
        bucket(limit, limit, period_ns),
        Quota::LeakyBucket { rate, burst: limit, queue: false },
        Quota::FixedWindow { limit, window: Window::Period(period_ns) },
        Quota::SlidingWindow { limit, period_ns },
        Quota::SlidingLog { limit, period_ns },
    ]
}

fn lasting(limiter: &Limiter, now_ns: u64) -> Vec<SavedBucket> {
    let mut buckets = Vec::new();
    assert_eq!(limiter.saver().save_lasting(now_ns, EVERYTHING, &mut buckets), None);
    buckets
}

fn changes(limiter: &Limiter, scope: SaveScope) -> Vec<SavedBucket> {
    let mut buckets = Vec::new();
    assert_eq!(limiter.saver().save_changes(START, scope, EVERYTHING, &mut buckets), None);
    buckets
}

fn left(limiter: &Limiter, now_ns: u64, key: &str) -> u64 {
    let peek = Request::check(b"", key.as_bytes()).with_op(Op::Peek);
    submit(limiter, now_ns, &peek).remaining.unwrap()
}

fn reset(limiter: &Limiter, key: &str) {
    let request = Request::check(b"", key.as_bytes());
    limiter.operate(START, &Operation::Reset { request, limit: None }).unwrap();
}

proptest! {
    #[test]
    fn a_loaded_bucket_behaves_like_one_that_never_stopped(
        steps in proptest::collection::vec((0..1_800_u64, 0..40_usize), 1..6),
        down_s in 0..9_000_u64,
    ) {
        for quota in quotas(100, HOUR) {
            let (old, new, mut now_ns) = (per_key(quota.clone()), per_key(quota), START);
            for (pause_s, calls) in &steps {
                now_ns += pause_s * SECOND;
                passes(&old, now_ns, "alice", *calls);
            }
            let (saved, age_ns) = (lasting(&old, now_ns), down_s * SECOND);
            new.set_wall(LATER, now_ns + age_ns);
            new.saver().load(LATER, age_ns, &saved, LoadMode::Replace);
            for after_ns in [0, 600 * SECOND, HOUR] {
                let want = left(&old, now_ns + age_ns + after_ns, "alice");
                prop_assert_eq!(left(&new, LATER + after_ns, "alice"), want);
            }
        }
    }
}

#[test]
fn a_wall_clock_that_went_back_gives_no_new_window() {
    for quota in quotas(100, HOUR) {
        let (old, new) = (per_key(quota.clone()), per_key(quota.clone()));
        passes(&old, START, "alice", 40);
        new.set_wall(LATER, START - 5 * HOUR);
        new.saver().load(LATER, 0, &lasting(&old, START), LoadMode::Replace);
        assert_eq!(left(&new, LATER, "alice"), 60, "{quota:?}");
    }
}

#[test]
fn usage_keeps_its_units_under_other_parameters() {
    for (before, after) in quotas(100, HOUR).into_iter().zip(quotas(700, 5 * HOUR)) {
        let (old, new) = (per_key(before), per_key(after.clone()));
        passes(&old, START, "alice", 40);
        new.saver().load(START, 0, &lasting(&old, START), LoadMode::Replace);
        // A fixed window of another length is another counter.
        let right = if matches!(after, Quota::FixedWindow { .. }) { 700 } else { 660 };
        assert_eq!(left(&new, START, "alice"), right, "{after:?}");
    }
}

#[test]
fn the_larger_usage_stays_and_nothing_counts_twice() {
    for quota in quotas(100, DAY) {
        let [small, large] = [30, 40].map(|calls| {
            let limiter = per_key(quota.clone());
            // Nodes record the same units at slightly different times.
            passes(&limiter, START + calls * MS, "alice", usize::try_from(calls).unwrap());
            limiter
        });
        let now_ns = START + SECOND;
        let saved = [&small, &large].map(|limiter| lasting(limiter, now_ns));
        for limiter in [&small, &large] {
            saved
                .iter()
                .for_each(|it| _ = limiter.saver().load(now_ns, 0, it, LoadMode::Published));
            assert_eq!(left(limiter, now_ns, "alice"), 60, "{quota:?}");
        }
    }
}

#[test]
fn only_buckets_that_take_over_a_minute_to_refill_are_lasting() {
    for (period_ns, count) in [(60 * SECOND, 0), (61 * SECOND, 1)] {
        for quota in quotas(100, period_ns) {
            let limiter = per_key(quota.clone());
            for scope in [SaveScope::Lasting, SaveScope::All] {
                limiter.saver().track(START, scope, false);
            }
            passes(&limiter, START, "alice", 2);
            assert_eq!(lasting(&limiter, START).len(), count, "{quota:?}");
            assert_eq!(changes(&limiter, SaveScope::Lasting).len(), count, "{quota:?}");
            assert_eq!(changes(&limiter, SaveScope::All).len(), 1, "{quota:?}");
        }
    }
}

#[test]
fn each_change_is_saved_once_and_a_reset_is_a_change() {
    for quota in quotas(100, HOUR) {
        let limiter = per_key(quota.clone());
        passes(&limiter, START, "bob", 1);
        limiter.saver().track(START, SaveScope::Lasting, false);
        left(&limiter, START, "carol");
        for _ in 0..2 {
            passes(&limiter, START, "alice", 1);
            assert_eq!(changes(&limiter, SaveScope::Lasting).len(), 1, "{quota:?}");
            assert_eq!(changes(&limiter, SaveScope::Lasting), []);
        }
        reset(&limiter, "alice");
        assert_eq!(changes(&limiter, SaveScope::Lasting)[0].usage, SavedUsage::Nothing);
    }
}

#[test]
fn a_shard_with_too_many_changes_is_saved_whole_with_its_resets() {
    let one_shard = || {
        let plan = Plan::compile(vec![Limit::new("l", bucket(9, 1, DAY))], Unmatched::Allow);
        Limiter::new(plan.unwrap(), StoreConfig::new(300_000, [7; 16]))
    };
    let (old, new) = (one_shard(), one_shard());
    passes(&old, START, "alice", 5);
    old.saver().track(START, SaveScope::Lasting, true);
    new.saver().load(START, 0, &changes(&old, SaveScope::Lasting), LoadMode::Replace);
    assert_eq!(left(&new, START, "alice"), 4);
    (0..5_000).for_each(|key| _ = passes(&old, START, &key.to_string(), 1));
    reset(&old, "alice");
    new.saver().load(START, 0, &changes(&old, SaveScope::Lasting), LoadMode::Replace);
    assert_eq!(left(&new, START, "alice"), 9);
    assert!((0..5_000).all(|key| left(&new, START, &key.to_string()) == 8));
}

#[test]
fn a_per_request_bucket_keeps_its_parameters() {
    let carrying = || {
        let plan = Plan::compile(vec![Limit::new("l", Quota::Unlimited)], Unmatched::Allow);
        Limiter::new(plan.unwrap().with_carried(), StoreConfig::new(1 << 20, [7; 16]))
    };
    let terms = Terms { rate: Rate { count: 10, period_ns: DAY }, burst: 10 };
    let request = Request::check(b"", b"alice").with_terms(terms);
    let (old, new) = (carrying(), carrying());
    assert_eq!(submit(&old, START, &request).remaining, Some(9));
    new.saver().load(LATER, 0, &lasting(&old, START), LoadMode::Replace);
    assert_eq!(submit(&new, LATER, &request).remaining, Some(8));
}

#[test]
fn a_load_counts_what_it_cannot_keep() {
    let limits = |name| vec![Limit::new(name, bucket(9, 1, DAY))];
    let old = bounded(limits("l"), 1_000, WhenFull::Deny);
    (0..100).for_each(|key| _ = passes(&old, START, &key.to_string(), 1));
    let load = |new: Limiter| new.saver().load(START, 0, &lasting(&old, START), LoadMode::Replace);
    let (small, other) = (limits("l"), limits("other"));
    assert_eq!(
        load(bounded(small, 60, WhenFull::Deny)),
        LoadCounts { dropped: 40, ..LoadCounts::default() }
    );
    assert_eq!(
        load(bounded(other, 60, WhenFull::Deny)),
        LoadCounts { unknown: 100, ..LoadCounts::default() }
    );
}

#[test]
fn absurd_usage_is_bounded() {
    const MAX: u64 = u64::MAX;
    let absurd = [
        SavedUsage::Level { missing: MAX, per_ns: 0, per_unit: 0 },
        SavedUsage::Level { missing: MAX, per_ns: MAX, per_unit: MAX },
        SavedUsage::Window { start_ms: MAX, length_ms: MAX, left_ns: MAX, units: [MAX; 3] },
        SavedUsage::Window { start_ms: 0, length_ms: HOUR / MS, left_ns: MAX, units: [MAX; 3] },
        SavedUsage::Log(vec![(0, MAX), (1, MAX), (MAX, MAX)]),
    ];
    for (quota, usage) in
        quotas(100, HOUR).iter().flat_map(|it| absurd.iter().map(move |u| (it, u)))
    {
        let limiter = per_key(quota.clone());
        passes(&limiter, START, "alice", 1);
        let saved = SavedBucket { usage: usage.clone(), ..lasting(&limiter, START).remove(0) };
        limiter.saver().load(START, 0, &[saved], LoadMode::Published);
        assert!(passes(&limiter, START, "alice", 100) < 100);
        assert!(limiter.usage().table_bytes < 1 << 20);
        assert_eq!(left(&limiter, START + 300 * HOUR, "alice"), 100, "{quota:?} {usage:?}");
    }
}
