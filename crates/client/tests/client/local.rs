//! The limiter that needs no node.

use std::time::{Duration, Instant, SystemTime};

use client::limiter::{Calendar, CalendarSpan, Quota, Settlement, Window};
use client::{LocalLimiter, Rate, Request, ReserveOptions};

#[test]
fn each_key_gets_its_quota() {
    let limiter = LocalLimiter::new(Rate::per_hour(3)).unwrap();
    let passes = |key| limiter.decide(&Request::check(b"GET /", key)).unwrap().verdict.allowed;
    assert_eq!([(); 4].map(|()| passes(b"alice")), [true, true, true, false]);
    assert!(passes(b"bob"));
    assert!(LocalLimiter::new(Rate::per_hour(0)).is_err());
}

#[test]
fn a_commit_returns_the_unused_estimate() {
    let limiter = LocalLimiter::new(Rate::per_day(10)).unwrap();
    let costing = |cost| Request::check(b"", b"alice").with_cost(cost);
    let reserved = limiter.reserve(&costing(8), &ReserveOptions::default()).unwrap();
    let commit = Settlement::Commit(costing(3).costs);
    limiter.settle_reservation(reserved.reservation.unwrap().id, &commit).unwrap();
    assert_eq!(limiter.decide(&costing(1)).unwrap().verdict.remaining, Some(6));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the limiter must follow the real clock")]
fn the_first_window_ends_by_the_wall_clock() {
    let window = Window::Calendar(Calendar::new(CalendarSpan::Day, "UTC").unwrap());
    let limiter = LocalLimiter::new(Quota::FixedWindow { limit: 5, window }).unwrap();
    let unix_s = || SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let before = unix_s();
    let verdict = limiter.decide(&Request::check(b"", b"alice")).unwrap().verdict;
    let left = verdict.reset_after.to_secs().unwrap();
    assert!((before - 1..=unix_s() + 1).any(|now| (now + left).is_multiple_of(86_400)), "{left}");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the limiter reads the real clock")]
fn checks_free_the_memory_of_idle_keys() {
    let limiter = LocalLimiter::new(Rate::per_second(1)).unwrap();
    for key in 0..1_000_u32 {
        limiter.decide(&Request::check(b"", &key.to_le_bytes())).unwrap();
    }
    assert!(limiter.limiter().usage().entries > 1);
    let deadline = Instant::now() + Duration::from_secs(30);
    while limiter.limiter().usage().entries > 1 {
        assert!(Instant::now() < deadline, "the idle keys stay");
        limiter.decide(&Request::check(b"", b"alice")).unwrap();
        std::thread::sleep(Duration::from_millis(10));
    }
}
