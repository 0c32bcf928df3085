//! Logs and windows in a full store.

use limiter::{Limit, Limiter, Op, Plan, Request, StoreConfig, Unmatched};

use super::{fixed, log, meter};
use crate::support::{HOUR, START, at, passes, submit};

const MEMORY: u64 = 1 << 20;

fn store(limits: Vec<Limit>, memory_bytes: u64) -> Limiter {
    let config = StoreConfig::new(memory_bytes, [3; 16]);
    Limiter::new(Plan::compile(limits, Unmatched::Allow).unwrap(), config)
}

/// A full store, in which the key `victim` has used up its limit and its log's allocation.
fn full() -> Limiter {
    // A log of 96 units must reallocate for the next one.
    let limiter = store(vec![Limit::new("l", log(96, HOUR)).with_eviction(false)], MEMORY);
    assert_eq!(passes(&limiter, START, "victim", 97), 96);
    let mut n = 0;
    while limiter.counts().full == 0 {
        passes(&limiter, START, &format!("flood-{n}"), 1);
        n += 1;
    }
    limiter
}

#[test]
fn a_drained_log_still_denies_in_a_full_store() {
    let limiter = full();
    let full_before = limiter.counts().full;
    // Try many checks, because the flood may have left units in the overflow bucket.
    assert_eq!(passes(&limiter, START, "victim", 100), 0);
    assert_eq!(limiter.counts().full, full_before);
}

#[test]
fn refunds_and_resets_reach_a_log_that_cannot_grow() {
    for op in [Op::Refund, Op::Reset] {
        let limiter = full();
        let request = Request::check(b"", b"victim").with_op(op);
        let verdict = submit(&limiter, START, &request.with_cost(30));
        let left = if op == Op::Reset { 96 } else { 30 };
        assert_eq!(verdict.remaining, Some(left), "{op:?}");
    }
}

/// Levels and counts share a shard. The cap must hold for every mix and every order of filling.
#[test]
fn tables_of_levels_and_of_counts_are_within_the_memory() {
    for memory_bytes in [100_000, 1_080_000] {
        for part in [30, 60, 100] {
            let of = |name: &str, endpoint: &str, quota| {
                Limit::new(name, quota).with_selector(at(endpoint))
            };
            let limits = vec![
                of("level", "/level", meter(10, 10, HOUR)),
                of("window", "/window", fixed(10, 3 * HOUR)),
                of("log", "/log", log(1_000, 3 * HOUR)),
            ];
            let limiter = store(limits, memory_bytes);
            let most = limiter.usage().entries_max;
            let fill = |now, endpoint: &str, keys: std::ops::Range<u64>, cost| {
                for n in keys {
                    let key = format!("k{n}");
                    let request = Request::check(endpoint.as_bytes(), key.as_bytes());
                    submit(&limiter, now, &request.with_cost(cost));
                }
                let usage = limiter.usage();
                assert!(usage.table_bytes <= memory_bytes, "{part} % of levels: {usage:?}");
            };
            fill(START, "/level", 0..most * part / 100, 1);
            fill(START, "/window", 0..most / 4, 1);
            // The levels become idle, and free their memory gradually.
            fill(START + HOUR, "/window", most..most * 2, 1);
            fill(START + 2 * HOUR, "/log", 0..most / 10, 100);
            fill(START + 6 * HOUR, "/log", most..most * 2, 50);
            fill(START + 12 * HOUR, "/level", 0..most, 1);
        }
    }
}
