//! The memory cap for every algorithm: eviction, new keys in a full store, and releasing memory.

use limiter::internals::{LOG_MAX, LoadMode, StorePart};
use limiter::{Limit, Limiter, Op, Plan, Request, StoreConfig, Unmatched, WhenFull};

use super::{NOON, each, fixed, log, sliding};
use crate::support::{HOUR, SECOND, START, bounded, check, limiter, passes, per_key, submit};

const MINUTE: u64 = 60 * SECOND;

/// ME-02
#[test]
fn a_flood_of_new_keys_frees_no_drained_key() {
    for (name, quota) in super::each_to_flood(10, 600 * SECOND) {
        let limiter = bounded(vec![Limit::new("l", quota)], 1_000, WhenFull::Overflow);
        assert_eq!(passes(&limiter, START, "victim", 11), 10, "{name}");
        assert_eq!(passes(&limiter, START, "retrying", 11), 10, "{name}");
        let before = check(&limiter, START, "victim").retry_after.to_ns();
        for n in 0..100_000_u64 {
            let now = START + n * 4 * SECOND / 100_000;
            check(&limiter, now, &format!("flood-{n}"));
            if n % 10_000 == 0 {
                assert!(!check(&limiter, now, "retrying").allowed, "{name}");
            }
        }
        let after = check(&limiter, START + 5 * SECOND, "victim");
        assert!(!after.allowed, "{name}");
        assert_eq!(after.retry_after.to_ns(), before - 5 * SECOND, "{name}");
        assert!(limiter.usage().entries <= 1_000, "{name}");
    }
}

/// ME-02: a log that cannot grow must not be treated as a new key.
#[test]
fn a_flood_of_new_keys_frees_no_log_that_is_full_to_its_capacity() {
    for limit in 1..=24 {
        let limiter =
            bounded(vec![Limit::new("l", log(limit, 600 * SECOND))], 100, WhenFull::Overflow);
        let all = usize::try_from(limit).unwrap();
        assert_eq!(passes(&limiter, START, "victim", all + 1), all, "{limit}");
        for n in 0..1_000 {
            check(&limiter, START + SECOND, &format!("flood-{n}"));
        }
        let after = check(&limiter, START + 5 * SECOND, "victim");
        assert_eq!((after.allowed, after.retry_after.to_secs()), (false, Some(595)), "{limit}");
    }
}

/// ME-02: in a full store, a refund goes to the key's own log.
#[test]
fn a_refund_in_a_full_store_goes_to_its_own_bucket() {
    let limiter = bounded(vec![Limit::new("l", log(9, 600 * SECOND))], 100, WhenFull::Overflow);
    assert_eq!(passes(&limiter, START, "giver", 10), 9);
    for n in 0..1_000 {
        check(&limiter, START, &format!("flood-{n}"));
    }
    let giver = |op, cost| {
        let request = Request::check(b"", b"giver").with_op(op).with_cost(cost);
        submit(&limiter, START, &request).remaining
    };
    assert_eq!(giver(Op::Refund, 9), Some(9));
    // The overflow bucket is still empty.
    assert_eq!(passes(&limiter, START, "new", 1), 0);
    assert_eq!(passes(&limiter, START, "giver", 10), 9);
    assert_eq!(giver(Op::Reset, 1), Some(9));
}

/// ME-02: the bound on entries does not stop an existing log from growing.
#[test]
fn a_log_grows_at_the_entry_cap() {
    let limiter = bounded(vec![Limit::new("l", log(100, 600 * SECOND))], 100, WhenFull::Deny);
    for n in 0..100 {
        assert_eq!(passes(&limiter, START, &format!("k{n}"), 1), 1);
    }
    assert_eq!(limiter.usage().entries, 100);
    assert_eq!(passes(&limiter, START, "k7", 100), 99);
    assert_eq!(limiter.counts().full, 0);
}

/// ME-03
#[test]
fn new_keys_share_an_overflow_bucket_when_no_entry_is_idle() {
    for (name, quota) in each(2, HOUR) {
        let limiter = bounded(vec![Limit::new("l", quota)], 1_000, WhenFull::Overflow);
        for n in 0..1_000 {
            assert_eq!(passes(&limiter, START, &format!("old-{n}"), 2), 2, "{name}");
        }
        let new_keys = |now| -> usize {
            (0..500).map(|n| passes(&limiter, now, &format!("new-{n}"), 3)).sum()
        };
        assert_eq!(new_keys(START), 2, "{name}");
        let full = (limiter.usage().entries, limiter.counts().full);
        assert_eq!(full, (1_000, 1_500), "{name}");
        // The store recovers as entries become idle. A sliding window needs two periods for that.
        assert_eq!(new_keys(START + 2 * HOUR), 1_000, "{name}");
        assert!(limiter.usage().entries <= 1_000, "{name}");
        assert!(limiter.counts().evicted >= 500, "{name}");
    }
}

/// ME-04, ME-01
#[test]
fn the_sweep_drops_idle_entries_and_releases_memory() {
    for (name, quota) in each(1, SECOND) {
        let limiter = limiter(vec![Limit::new("l", quota)]);
        for n in 0..100_000 {
            check(&limiter, START, &format!("k{n}"));
        }
        let grown = limiter.usage();
        assert_eq!(grown.entries, 100_000, "{name}");
        let now = START + 10 * SECOND;
        assert!(check(&limiter, now, "busy").allowed, "{name}");
        let mut left = limiter.sweep_round();
        while left > 0 {
            assert!(!check(&limiter, now, "busy").allowed, "{name}");
            limiter.sweep(now, left.min(1_000));
            left = left.saturating_sub(1_000);
        }
        let swept = limiter.usage();
        assert_eq!(swept.entries, 1, "{name}");
        assert!(swept.table_bytes * 2 < grown.table_bytes, "{name}: {swept:?}");
        assert_eq!(limiter.counts().expired, 100_000, "{name}");
    }
}

/// ME-08
#[test]
fn a_log_allocates_for_its_usage_and_not_for_its_limit() {
    let limiter = per_key(log(LOG_MAX, HOUR));
    for n in 0..10_000 {
        assert!(check(&limiter, START, &format!("k{n}")).allowed);
    }
    assert!(limiter.usage().table_bytes < 2_000_000, "{:?}", limiter.usage());

    let limiter = per_key(log(LOG_MAX, HOUR));
    assert_eq!(passes(&limiter, START, "k", 20_000), 10_000);
    let full = limiter.usage().table_bytes;
    assert!((80_000..=80_000 * 5 / 4 + 1_000).contains(&full), "{full}");
    limiter.sweep(START + HOUR, limiter.sweep_round());
    assert_eq!((limiter.usage().entries, limiter.usage().table_bytes), (0, 0));
}

/// ME-08: an active key releases the memory of its expired units.
#[test]
fn a_log_shrinks_while_it_is_in_use() {
    let limiter = per_key(log(LOG_MAX, HOUR));
    assert_eq!(passes(&limiter, START, "k", 10_000), 10_000);
    assert!(check(&limiter, START + HOUR, "k").allowed);
    assert!(limiter.usage().table_bytes < 1_000, "{:?}", limiter.usage());
}

/// ME-08
#[test]
fn logs_stay_within_the_memory_at_any_cost() {
    let plan = Plan::compile(vec![Limit::new("l", log(LOG_MAX, HOUR))], Unmatched::Allow).unwrap();
    let memory_bytes = 1 << 20;
    let config = StoreConfig::new(memory_bytes, [3; 16]);
    let limiter = Limiter::new(plan, config);
    for n in 0..1_000 {
        let key = format!("k{n}");
        let all = Request::check(b"", key.as_bytes()).with_cost(LOG_MAX / 10);
        for _ in 0..10 {
            submit(&limiter, START, &all);
        }
        let usage = limiter.usage();
        assert!(usage.table_bytes <= memory_bytes, "{usage:?}");
    }
    assert!(limiter.usage().entries > 5, "{:?}", limiter.usage());
    assert!(limiter.plan().rules()[0].evicted_count() > 0);
}

/// Each key needs one entry per limit, and the full store denies further keys.
#[test]
fn many_keys_of_two_algorithms_share_the_memory() {
    let limits =
        vec![Limit::new("log", log(100, MINUTE)), Limit::new("window", sliding(100, MINUTE))];
    let limiter = bounded(limits, 500, WhenFull::Deny);
    let passed: usize = (0..1_000).map(|n| passes(&limiter, START, &format!("k{n}"), 1)).sum();
    // One limit may use up its part of the margin a few keys before the other.
    let is_full_with =
        |keys: usize| (240..=250).contains(&keys) && limiter.usage().entries == 2 * keys as u64;
    assert!(is_full_with(passed), "{passed}");
    // The logs become idle after one minute, and the windows after two.
    let later: usize =
        (0..1_000).map(|n| passes(&limiter, START + 2 * MINUTE, &format!("n{n}"), 1)).sum();
    assert!(is_full_with(later), "{later}, {:?}", limiter.usage());
}

/// No two readings of a real clock agree, and no two saves date a window alike.
#[test]
fn windows_stay_small_under_a_jittering_clock_and_after_a_load() {
    const KEYS: u64 = 20_000;
    let [first, second] = [(); 2].map(|()| per_key(fixed(5, HOUR)));
    for n in 0..KEYS {
        first.follow_wall(START + n, NOON + n + n * 7 % 20_000);
        check(&first, START + n, &format!("k{n}"));
    }
    let mut saved = Vec::new();
    first.saver().save_lasting(START + SECOND, (StorePart::START, usize::MAX), &mut saved);
    second.follow_wall(START, NOON);
    for (late_ns, bucket) in (0..).zip(saved.chunks(1)) {
        second.saver().load(START + SECOND, late_ns, bucket, LoadMode::Replace);
    }
    for usage in [first.usage(), second.usage()] {
        assert!(usage.entries == KEYS && usage.table_bytes <= KEYS * 44, "{usage:?}");
    }
}
