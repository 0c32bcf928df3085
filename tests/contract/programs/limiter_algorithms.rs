//! A program that chooses an algorithm for each of its limits.

use limiter::{
    Calendar, CalendarSpan, Limit, Limiter, Plan, Quota, Rate, Request, StoreConfig, Unmatched,
    WhenFull, Window,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that choose an algorithm for their limits";

const SECOND_NS: u64 = 1_000_000_000;
/// 2026-01-05 00:00:00 UTC, a Monday.
const MONDAY_NS: u64 = 1_767_571_200 * SECOND_NS;

fn limiter(quota: Quota) -> Limiter {
    let plan = Plan::compile(vec![Limit::new("l", quota)], Unmatched::Allow).expect("a limit");
    let store = StoreConfig::new(1 << 20, [0; 16]).with_when_full(WhenFull::Deny);
    let limiter = Limiter::new(plan, store);
    limiter.set_wall(SECOND_NS, MONDAY_NS);
    limiter
}

/// Of ten calls at each of these seconds after midnight, how many pass.
fn passed(quota: Quota, seconds: &[u64]) -> Vec<usize> {
    let limiter = limiter(quota);
    let call = Request::check(b"GET /", b"alice");
    let at = |second: &u64| {
        let now_ns = (second + 1) * SECOND_NS;
        (0..10).filter(|_| limiter.decide(now_ns, &call).expect("decided").verdict.allowed).count()
    };
    seconds.iter().map(at).collect()
}

#[test]
fn every_algorithm_lets_through_what_it_did() {
    let _promise = Promises::new(LOSS);
    const MINUTE_NS: u64 = 60 * SECOND_NS;
    let rate = Rate { count: 6, period_ns: MINUTE_NS };
    let calendar = |span| Window::Calendar(Calendar::new(span, "Europe/Berlin").expect("a zone"));
    let cases = [
        (Quota::TokenBucket { rate, burst: 6 }, [6, 2, 3, 6]),
        (Quota::LeakyBucket { rate, burst: 6, queue: false }, [6, 2, 3, 6]),
        (Quota::FixedWindow { limit: 6, window: Window::Period(MINUTE_NS) }, [6, 0, 6, 6]),
        (Quota::SlidingWindow { limit: 6, period_ns: MINUTE_NS }, [6, 0, 2, 6]),
        (Quota::SlidingLog { limit: 6, period_ns: MINUTE_NS }, [6, 0, 0, 6]),
        (Quota::FixedWindow { limit: 6, window: calendar(CalendarSpan::Day) }, [6, 0, 0, 0]),
        (Quota::Deny, [0; 4]),
        (Quota::Unlimited, [10; 4]),
    ];
    for (quota, expected) in cases {
        assert_eq!(passed(quota.clone(), &[30, 50, 80, 3_600]), expected, "{quota:?}");
    }
}

#[test]
fn calls_wait_their_turn_in_a_queue_as_they_did() {
    let _promise = Promises::new(LOSS);
    let rate = Rate { count: 10, period_ns: SECOND_NS };
    let limiter = limiter(Quota::LeakyBucket { rate, burst: 3, queue: true });
    let call = Request::check(b"", b"a");
    let turns = (0..4).map(|_| {
        let verdict = limiter.decide(SECOND_NS, &call).expect("decided").verdict;
        (verdict.allowed, verdict.delay.to_ms(), verdict.retry_after.to_ms())
    });
    let expected = [
        (true, Some(0), Some(0)),
        (true, Some(100), Some(0)),
        (true, Some(200), Some(0)),
        (false, Some(0), Some(100)),
    ];
    assert_eq!(turns.collect::<Vec<_>>(), expected);
}

#[test]
fn windows_of_the_calendar_end_when_they_did() {
    let _promise = Promises::new(LOSS);
    let ends_after_s = |span, zone: &str| {
        let window = Window::Calendar(Calendar::new(span, zone).expect("a zone"));
        let limiter = limiter(Quota::FixedWindow { limit: 5, window });
        let verdict =
            limiter.decide(SECOND_NS, &Request::check(b"", b"a")).expect("decided").verdict;
        verdict.reset_after.to_secs()
    };
    const DAY_S: u64 = 86_400;
    let sunday = CalendarSpan::Week(limiter::Weekday::Sunday);
    assert_eq!(ends_after_s(CalendarSpan::Day, "UTC"), Some(DAY_S));
    assert_eq!(ends_after_s(CalendarSpan::Day, "Europe/Berlin"), Some(DAY_S - 3_600));
    assert_eq!(ends_after_s(sunday, "UTC"), Some(6 * DAY_S));
    assert_eq!(ends_after_s(CalendarSpan::Month, "UTC"), Some(27 * DAY_S));
    assert_eq!(ends_after_s(CalendarSpan::Year, "UTC"), Some(361 * DAY_S));
    assert!(Calendar::new(CalendarSpan::Day, "Europe/Atlantis").is_err());
}
