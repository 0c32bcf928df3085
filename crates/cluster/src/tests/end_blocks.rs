//! One command ends all blocks of a limit, on every member.

use std::time::Duration;

use limiter::{Limit, Lockout, Op, Plan, Quota, Rate, Request, Unmatched};

use super::network::{Network, config};
use crate::config::{MS, SECOND};

const ALL: [&str; 3] = ["a", "b", "c"];

/// Starts three members, at which the `keys` have used their five units and reached the second step.
fn blocking(quota: &Quota, keys: &[[u8; 2]]) -> Network {
    let lockout = Lockout::new([1, 3_600, 7_200].map(Duration::from_secs).into()).unwrap();
    let mut net = Network::new();
    for name in ALL {
        let plan = Plan::compile(
            vec![Limit::new("l", quota.clone()).with_lockout(lockout.clone())],
            Unmatched::Allow,
        )
        .unwrap();
        net.start_within(name, config(name, 3), (plan, 1 << 20));
    }
    net.run(2 * SECOND);
    for some in keys.chunks(100) {
        for op in [Op::Debit, Op::Check, Op::Check] {
            let now_ns = net.now_ns;
            for key in some {
                let request = Request::check(b"", key).with_op(op).with_cost(5);
                net.node("b").limiter.decide(now_ns, &request).unwrap();
            }
            net.run(3 * SECOND);
        }
    }
    assert_standing(&mut net, keys, 2, 0);
    net
}

#[track_caller]
fn assert_standing(net: &mut Network, keys: &[[u8; 2]], step: usize, remaining: u64) {
    let now_ns = net.now_ns;
    for name in ALL {
        for key in keys {
            let limiter = &net.node(name).limiter;
            let bucket = limiter.usage_reader("l").unwrap().bucket(key);
            assert_eq!(limiter.lockout_standing(now_ns, bucket).unwrap().step, step, "{name}");
            assert_eq!(net.remaining_key(name, key), remaining, "{name}");
        }
    }
}

/// Ends the blocks of `count` keys at `a`, and returns how many batches that has taken.
fn end_blocks(net: &mut Network, count: usize) -> usize {
    let now_ns = net.now_ns;
    let mut keys = net.node("a").limiter.blocked_keys(now_ns, "l").unwrap();
    assert_eq!(keys.len(), count);
    for batches in 1..50 {
        let now_ns = net.now_ns;
        keys = net.node("a").cluster.end_blocks(now_ns, keys).unwrap();
        net.touch("a");
        net.run(100 * MS);
        if keys.is_empty() {
            return batches;
        }
    }
    panic!("{} keys find no room", keys.len());
}

#[test]
fn steps_and_usage_also_end_at_a_member_that_is_cut_off() {
    let period_ns = 3_600 * SECOND;
    let keys = [*b"k0", *b"k1"];
    for quota in [
        Quota::TokenBucket { rate: Rate { count: 5, period_ns }, burst: 5 },
        Quota::SlidingLog { limit: 5, period_ns },
        // This usage expires before the command.
        Quota::SlidingLog { limit: 5, period_ns: 8 * SECOND },
    ] {
        let mut net = blocking(&quota, &keys);
        net.partition("a", "c");
        net.partition("b", "c");
        net.run(2 * SECOND);
        end_blocks(&mut net, keys.len());
        net.reconnect();
        net.run(15 * SECOND);
        assert_standing(&mut net, &keys, 0, 5);
        end_blocks(&mut net, 0);
    }
}

#[test]
fn keys_beyond_the_room_for_hot_buckets_wait_for_a_later_batch() {
    let keys: Vec<_> = (0..300).map(u16::to_be_bytes).collect();
    let mut net = blocking(&Quota::SlidingLog { limit: 5, period_ns: 3_600 * SECOND }, &keys);
    assert!(end_blocks(&mut net, keys.len()) > 1);
    assert_standing(&mut net, &keys, 0, 5);
}
