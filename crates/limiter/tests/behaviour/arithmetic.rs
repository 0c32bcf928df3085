//! Exact results of the token bucket: worked examples, and extreme rates. `algorithms` tests what
//! it has in common with the other algorithms.

use crate::support::{DAY, HOUR, MS, SECOND, START, bucket, check, passes, per_key, submit};
use limiter::{Op, Request, Wait};

#[test]
fn the_worked_bucket_of_five_refilled_one_a_second() {
    let limiter = per_key(bucket(5, 1, SECOND));
    assert_eq!(passes(&limiter, START, "k", 5), 5);
    let denied = check(&limiter, START + 200 * MS, "k");
    assert!(!denied.allowed);
    assert_eq!(denied.retry_after, Wait::from_ns(800 * MS));
    assert_eq!((denied.retry_after.to_ms(), denied.retry_after.to_secs()), (Some(800), Some(1)));
    let third = check(&limiter, START + 3 * SECOND, "k");
    assert_eq!((third.allowed, third.remaining), (true, Some(2)));
    let tenth = check(&limiter, START + 10 * SECOND, "k");
    assert_eq!((tenth.allowed, tenth.remaining), (true, Some(4)));
    let counts = limiter.counts().rules[0];
    assert_eq!((counts.allowed, counts.denied), (7, 1));
}

#[test]
fn the_worked_bucket_of_ten_refilled_two_a_second() {
    let limiter = per_key(bucket(10, 2, SECOND));
    assert_eq!(passes(&limiter, START, "k", 11), 10);
    assert_eq!(check(&limiter, START + 3 * SECOND, "k").remaining, Some(5));
}

/// AR-03
#[test]
fn a_rate_above_one_unit_per_millisecond_is_exact() {
    let limiter = per_key(bucket(6_000, 6_000, SECOND));
    assert_eq!(passes(&limiter, START, "k", 6_000), 6_000);
    let denied = check(&limiter, START, "k");
    assert_eq!(denied.retry_after, Wait::from_ns(166_667));
    assert_eq!((denied.retry_after.to_ms(), denied.retry_after.to_secs()), (Some(1), Some(1)));
    assert_eq!(passes(&limiter, START + MS, "k", 10), 6);
    // A flood of ten seconds from a full bucket, one call every 50 us.
    let flood = START + HOUR;
    let passed =
        (0..=200_000).filter(|step| check(&limiter, flood + step * 50_000, "f").allowed).count();
    assert_eq!(passed, 66_000);
}

/// AR-03
#[test]
fn a_unit_per_nanosecond_is_exact() {
    let limiter = per_key(bucket(5, SECOND, SECOND));
    assert_eq!(passes(&limiter, START, "k", 6), 5);
    assert_eq!(check(&limiter, START, "k").retry_after, Wait::from_ns(1));
    assert_eq!(passes(&limiter, START + 3, "k", 4), 3);
}

/// AR-04
#[test]
fn five_a_day_pass_at_once_and_the_sixth_waits_its_part_of_the_day() {
    let limiter = per_key(bucket(5, 5, DAY));
    assert_eq!(passes(&limiter, START, "k", 5), 5);
    assert_eq!(check(&limiter, START, "k").retry_after.to_secs(), Some(17_280));
}

/// AR-05: at this rate ticks wrap every 18 s.
#[test]
fn ten_idle_years_at_a_prime_rate_near_the_fastest_are_exact() {
    let years = 3_650 * DAY;
    for idle in [years, years + 4 * SECOND, years + 9 * SECOND, years + 14 * SECOND] {
        let limiter = per_key(bucket(1_000_000_000, 999_999_937, SECOND));
        let all = Request::check(b"", b"k").with_cost(1_000_000_000);
        assert!(submit(&limiter, START, &all).allowed);
        assert!(!submit(&limiter, START + SECOND, &all).allowed);
        assert_eq!(check(&limiter, START + idle, "k").remaining, Some(999_999_999));
    }
}

/// CF-04
#[test]
fn twenty_a_second_means_twenty_a_second() {
    let limiter = per_key(bucket(60, 20, SECOND));
    assert_eq!(passes(&limiter, START, "k", 100), 60);
    let passed = (1..=10_000).filter(|ms| check(&limiter, START + ms * MS, "k").allowed).count();
    assert_eq!(passed, 200);
}

#[test]
fn a_debit_always_charges_into_bounded_debt_that_is_paid_back_first() {
    let limiter = per_key(bucket(5, 1, SECOND));
    let debit = |cost| {
        submit(&limiter, START, &Request::check(b"", b"k").with_op(Op::Debit).with_cost(cost))
    };
    let first = debit(7);
    assert_eq!((first.allowed, first.remaining), (true, Some(0)));
    assert_eq!(first.reset_after.to_secs(), Some(7));
    let denied = check(&limiter, START, "k");
    assert_eq!((denied.allowed, denied.retry_after.to_secs()), (false, Some(3)));
    // A bucket in debt denies even a cost of 0.
    let nothing = submit(&limiter, START, &Request::check(b"", b"k").with_cost(0));
    assert_eq!((nothing.allowed, nothing.retry_after.to_secs()), (false, Some(2)));
    assert_eq!(debit(1_000_000).reset_after.to_secs(), Some(10));
    assert_eq!(limiter.counts().debits_clipped, 1);
    assert!(check(&limiter, START + 6 * SECOND, "k").allowed);
}
