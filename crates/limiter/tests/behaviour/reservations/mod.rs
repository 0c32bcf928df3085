//! Reservations and concurrency limits.

mod costs;
mod ledger;
mod returns;
mod slots;

use std::time::Duration;

use limiter::{
    Limit, Limiter, Op, Quota, Request, Reservation, ReservationId, ReserveOptions, SettleOutcome,
    Settlement, Window,
};

use crate::support::{DAY, bucket, submit};

/// A budget of `units` a day in each algorithm.
fn every_algorithm(units: u64) -> [Quota; 5] {
    let rate = limiter::Rate::per_day(units);
    [
        bucket(units, units, DAY),
        Quota::LeakyBucket { rate, burst: units, queue: false },
        Quota::FixedWindow { limit: units, window: Window::Period(DAY) },
        Quota::SlidingWindow { limit: units, period_ns: DAY },
        Quota::SlidingLog { limit: units, period_ns: DAY },
    ]
}

fn in_tokens(name: &str, quota: Quota) -> Limit {
    Limit::new(name, quota).with_unit("tokens")
}

fn call(tokens: u64) -> Request<'static> {
    Request::check(b"", b"alice").with_unit_cost(b"tokens", tokens)
}

fn lasting(seconds: u64) -> ReserveOptions<'static> {
    ReserveOptions::default().with_ttl(Duration::from_secs(seconds))
}

fn reserve_with(
    limiter: &Limiter,
    now_ns: u64,
    tokens: u64,
    options: &ReserveOptions<'_>,
) -> Option<Reservation> {
    let reserved = limiter.reserve(now_ns, &[call(tokens)], options).unwrap();
    assert_eq!(reserved.decision.verdict.allowed, reserved.reservation.is_some());
    reserved.reservation
}

fn reserve(limiter: &Limiter, now_ns: u64, tokens: u64) -> Option<ReservationId> {
    reserve_with(limiter, now_ns, tokens, &ReserveOptions::default()).map(|it| it.id)
}

/// The reservations that `calls` attempts get.
fn reserve_many(limiter: &Limiter, now_ns: u64, tokens: u64, calls: usize) -> Vec<ReservationId> {
    (0..calls).filter_map(|_| reserve(limiter, now_ns, tokens)).collect()
}

fn commit(limiter: &Limiter, now_ns: u64, id: ReservationId, tokens: u64) -> SettleOutcome {
    settle(limiter, now_ns, id, &Settlement::Commit(call(tokens).costs))
}

fn release(limiter: &Limiter, now_ns: u64, id: ReservationId) -> SettleOutcome {
    settle(limiter, now_ns, id, &Settlement::Release)
}

fn settle(
    limiter: &Limiter,
    now_ns: u64,
    id: ReservationId,
    how: &Settlement<'_>,
) -> SettleOutcome {
    limiter.settle_reservation(now_ns, id, how).unwrap().outcome
}

/// What each limit has left.
fn left(limiter: &Limiter, now_ns: u64) -> Vec<u64> {
    let peek = call(0).with_op(Op::Peek).with_details(true);
    let details = limiter.decide(now_ns, &peek).unwrap().details;
    details.iter().map(|it| it.remaining.unwrap()).collect()
}

fn spend(limiter: &Limiter, now_ns: u64, tokens: u64) {
    assert!(submit(limiter, now_ns, &call(tokens)).allowed);
}
