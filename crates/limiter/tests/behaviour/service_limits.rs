//! The values of the `RateLimit` headers, as a client that obeys them finds them.

use limiter::{Limit, Limiter, Op, Quota, Rate, Request, Wait, WhenFull, Window};

use crate::support::{HOUR, MS, SECOND, START, bounded, bucket, limiter, per_key, submit};

/// Fourteen units per 100 seconds, in every algorithm.
pub(crate) fn quotas() -> [Quota; 6] {
    let (limit, period_ns) = (14, 100 * SECOND);
    let rate = Rate { count: limit, period_ns };
    [
        Quota::TokenBucket { rate, burst: limit },
        Quota::LeakyBucket { rate, burst: limit, queue: false },
        Quota::LeakyBucket { rate, burst: limit, queue: true },
        Quota::FixedWindow { limit, window: Window::Period(period_ns) },
        Quota::SlidingWindow { limit, period_ns },
        Quota::SlidingLog { limit, period_ns },
    ]
}

fn alice() -> Request<'static> {
    Request::check(b"", b"alice")
}

/// Decides `request`, and returns the name, `r` and `t` of each limit.
fn told<'l>(
    limiter: &'l Limiter,
    now_ns: u64,
    request: &Request<'_>,
) -> Vec<(&'l str, u64, Option<u64>)> {
    let decision = limiter.decide(now_ns, request).unwrap();
    let limits = limiter.service_limits(now_ns, request, &decision).into_iter();
    limits.map(|it| (it.limit_name, it.remaining, it.more_after.and_then(Wait::to_secs))).collect()
}

/// Sends bursts of several costs, and waits for `t` after each. More quota must be there then, and
/// not a second earlier. `sync` runs after every check.
pub(crate) fn assert_t_is_exact(limiter: &Limiter, sync: impl Fn(u64)) {
    let left = |at_ns| submit(limiter, at_ns, &alice().with_cost(0)).remaining.unwrap();
    let (mut now_ns, mut waits) = (START, 0);
    for call in 0..600 {
        now_ns += call % 11 * 137 * MS;
        let request = alice().with_cost(1 + call % 3);
        let decision = limiter.decide(now_ns, &request).unwrap();
        let limit = limiter.service_limits(now_ns, &request, &decision).remove(0);
        sync(now_ns);
        let (verdict, t) = (decision.verdict, limit.more_after.and_then(Wait::to_secs).unwrap());
        let context = format!("call {call}: {limit:?} in {:?}", limiter.plan().rules()[0].quota());
        assert!(verdict.allowed || Some(t) <= verdict.retry_after.to_secs(), "{context}");
        let lacks_only_share = !verdict.allowed && limit.remaining > call % 3;
        if (call % 7 == 0 || call % 50 < 4) && !lacks_only_share {
            now_ns += t * SECOND;
            assert_eq!(left(now_ns - SECOND), limit.remaining, "{context}");
            assert!(left(now_ns) > limit.remaining, "{context}");
            waits += 1;
        }
    }
    assert!(waits > 50, "{waits}");
}

#[test]
fn more_quota_is_there_after_t_and_not_a_second_earlier() {
    for quota in quotas() {
        assert_t_is_exact(&per_key(quota), |_| {});
    }
}

#[test]
fn a_polite_client_is_never_denied_and_never_waits_too_long() {
    for quota in quotas() {
        let (limiter, mut now_ns) = (per_key(quota.clone()), START);
        let would_pass = |at_ns| submit(&limiter, at_ns, &alice().with_op(Op::Peek)).allowed;
        for _ in 0..200 {
            assert!(would_pass(now_ns), "{quota:?}");
            match told(&limiter, now_ns, &alice())[0] {
                (_, 0, t) => {
                    now_ns += t.unwrap() * SECOND;
                    assert!(!would_pass(now_ns - SECOND), "{quota:?}");
                }
                _ => now_ns += 1_300 * MS,
            }
        }
    }
}

#[test]
fn only_used_limits_are_listed() {
    let hourly = |name| Limit::new(name, bucket(100, 100, HOUR));
    let limiter = limiter(vec![
        hourly("calls"),
        hourly("tokens").with_unit("tokens"),
        hourly("watched").with_shadow(true),
        Limit::new("open", Quota::Unlimited),
    ]);
    let (tokens, t) = (alice().with_unit_cost(b"tokens", 60), Some(36));
    assert_eq!(told(&limiter, START, &tokens), [("tokens", 40, t), ("calls", 99, t)]);
    assert_eq!(told(&limiter, START, &alice()), [("calls", 98, t)]);
    assert_eq!(told(&limiter, START, &alice().with_cost(0)), [("tokens", 40, t), ("calls", 98, t)]);
    // A debt of 20 tokens denies even a request that costs none.
    submit(&limiter, START, &tokens.with_op(Op::Debit));
    assert_eq!(told(&limiter, START, &alice()), [("tokens", 0, Some(720)), ("calls", 97, t)]);
}

#[test]
fn no_time_is_later_than_the_retry() {
    let limiter = limiter(vec![
        Limit::new("slow", bucket(9, 1, HOUR)),
        Limit::new("fast", bucket(1, 1, SECOND)),
    ]);
    assert_eq!(told(&limiter, START, &alice()), [("fast", 0, Some(1)), ("slow", 8, Some(3_600))]);
    assert_eq!(told(&limiter, START, &alice()), [("fast", 0, Some(1)), ("slow", 8, None)]);
}

#[test]
fn keys_in_the_overflow_bucket_get_its_time_and_reading_counts_nothing() {
    let small = || bounded(vec![Limit::new("l", bucket(5, 5, HOUR))], 8, WhenFull::Overflow);
    let (read, unread) = (small(), small());
    for key in 0..200_u8 {
        let request = Request::check(b"", std::slice::from_ref(&key));
        let remaining = submit(&unread, START, &request).remaining.unwrap();
        assert_eq!(told(&read, START, &request), [("l", remaining, Some(720))]);
    }
    assert!(read.counts().full > 0);
    assert_eq!((read.counts(), read.usage()), (unread.counts(), unread.usage()));
}
