//! The memory cap: the size of the tables, and `when_full`. `algorithms` tests floods and sweeps.

use limiter::{Limit, Limiter, Plan, Reason, StoreConfig, Unmatched, WhenFull};

use crate::support::{HOUR, MS, START, bounded, bucket, check, passes};

/// A limiter of one unit per key and `period_ns` within `memory_bytes`.
fn within(memory_bytes: u64, period_ns: u64) -> Limiter {
    let plan =
        Plan::compile(vec![Limit::new("l", bucket(1, 1, period_ns))], Unmatched::Allow).unwrap();
    let when_full = WhenFull::Overflow;
    Limiter::new(plan, StoreConfig::new(memory_bytes, [2; 16]).with_when_full(when_full))
}

#[test]
fn tables_stay_within_their_memory_while_keys_come_and_go() {
    for memory_bytes in [10_000, 1 << 20] {
        let limiter = within(memory_bytes, 100 * MS);
        let most = limiter.usage().entries_max;
        assert!(most * 27 <= memory_bytes && most * 60 >= memory_bytes, "{most} in {memory_bytes}");
        // Cycle through four times as many keys as fit. Each becomes idle before the store fills,
        // so every entry is evicted a dozen times.
        for n in 0..most * 60 {
            let now = START + n * 400 * MS / most;
            check(&limiter, now, &format!("k{}", n % (4 * most)));
            if n % 1_000 == 0 {
                let usage = limiter.usage();
                assert!(usage.table_bytes <= memory_bytes && usage.entries <= most, "{usage:?}");
            }
        }
        assert!(limiter.counts().evicted > most * 12);
    }
}

#[test]
fn the_smallest_memory_still_holds_a_table() {
    for memory_bytes in [0, 1, 500] {
        let limiter = within(memory_bytes, HOUR);
        assert!(limiter.usage().entries_max >= 1);
        assert_eq!(passes(&limiter, START, "k", 5), 1);
    }
}

/// ME-03
#[test]
fn a_full_store_can_allow_or_deny_new_keys() {
    let full = |when_full| {
        let limiter = bounded(vec![Limit::new("l", bucket(2, 2, HOUR))], 1_000, when_full);
        for n in 0..1_000 {
            assert_eq!(passes(&limiter, START, &format!("old-{n}"), 2), 2);
        }
        limiter
    };
    let new_keys = |limiter: &Limiter| -> usize {
        (0..500).map(|n| passes(limiter, START, &format!("new-{n}"), 3)).sum()
    };
    assert_eq!(new_keys(&full(WhenFull::Allow)), 1_500);
    let denying = full(WhenFull::Deny);
    assert_eq!(new_keys(&denying), 0);
    let verdict = check(&denying, START, "new");
    assert_eq!((verdict.reason, verdict.retry_after.to_secs()), (Reason::Full, Some(1)));
    assert_eq!((verdict.limit, verdict.remaining), (Some(2), Some(0)));
}
