//! A program of release 0.2.0 that builds limits with the constructors, decides batches and reserves.

use std::ops::ControlFlow;
use std::time::Duration;

use limiter::internals::{
    DEFAULT_RESERVATIONS_MAX, DEFAULT_TTL, REMEMBERED_FOR, ReservationCounts, ReserveAnswer,
    ReserveTicket, ServiceLimit, TTL_MAX,
};
use limiter::{
    Answer, InvalidReservationId, Limit, Limiter, Network, OnExpiry, Plan, Quota, Rate, Reason,
    Request, Reservation, ReservationId, ReserveOptions, Reserved, SettleOutcome, Settled,
    Settlement, StoreConfig, Unmatched, WhenFull,
};

use crate::promise::Promises;

/// What users lose if it fails.
const LOSS: &str = "programs that reserve or decide batches in their own process";

const SECOND_NS: u64 = 1_000_000_000;
const NOW_NS: u64 = 1_000 * SECOND_NS;
const DAILY: Quota = Rate::per_day(1).with_burst(1_000);

fn limiter() -> Limiter {
    let tokens = Limit::new("tokens", DAILY).with_unit("tokens");
    let slots = Limit::new("slots", Quota::Concurrency { limit: 1, lease_ns: 30 * SECOND_NS });
    let plan =
        Plan::compile(vec![tokens.with_on_expiry(OnExpiry::Return), slots], Unmatched::Allow);
    Limiter::new(plan.expect("a limit"), StoreConfig::new(16 << 20, [7; 16]))
}

fn call(tokens: u64) -> Request<'static> {
    Request::check(b"POST /chat", b"alice").with_unit_cost(b"tokens", tokens)
}

#[test]
fn constructors_and_constants_mean_what_they_meant() {
    let _promise = Promises::new(LOSS);
    let rates = [Rate::per_second(5), Rate::per_minute(5), Rate::per_hour(5), Rate::per_day(5)];
    for (rate, seconds) in rates.into_iter().zip([1, 60, 3_600, 86_400]) {
        assert_eq!(rate, Rate { count: 5, period_ns: seconds * SECOND_NS });
        assert_eq!(rate, Rate::per(5, Duration::from_secs(seconds)));
        assert_eq!(Quota::from(rate), Quota::TokenBucket { rate, burst: 5 });
    }
    let StoreConfig { memory_bytes, entries_max, when_full, secret, .. } =
        StoreConfig::new(9, [7; 16]);
    assert_eq!(
        (memory_bytes, entries_max, when_full, secret),
        (9, None, WhenFull::Overflow, [7; 16])
    );
    assert_eq!([DEFAULT_TTL, REMEMBERED_FOR, TTL_MAX].map(|it| it.as_secs()), [60, 3_600, 86_400]);
    assert_eq!((DEFAULT_RESERVATIONS_MAX, OnExpiry::default()), (200_000, OnExpiry::Charge));
    assert_ne!(OnExpiry::default(), OnExpiry::Return);
    let network: Network = "192.0.2.0/24".parse().expect("a network");
    assert!(network.contains([192, 0, 2, 7].into()));

    let id = ReservationId::from_bytes([0xab; 16]);
    assert_eq!((id.to_string(), id.to_bytes()), ("ab".repeat(16), [0xab; 16]));
    assert_eq!(id.to_string().parse(), Ok(id));
    assert_eq!("ab".parse::<ReservationId>(), Err(InvalidReservationId));
    for outcome in SettleOutcome::ALL {
        let expected = match outcome {
            SettleOutcome::Ok => ("ok", true),
            SettleOutcome::Pending => ("pending", true),
            SettleOutcome::Late => ("late", true),
            SettleOutcome::Repeated => ("repeated", false),
            SettleOutcome::Expired => ("expired", false),
            SettleOutcome::Unknown => ("unknown", false),
            _ => unreachable!("a new variant"),
        };
        assert_eq!((outcome.as_str(), outcome.is_accepted()), expected);
    }
}

#[test]
fn batches_are_decided_as_they_were() {
    let _promise = Promises::new(LOSS);
    let (limiter, calls, mut allowed) = (limiter(), [call(600), call(600), call(1)], Vec::new());
    limiter.decide_batch(NOW_NS, &calls, |it| allowed.push(it.expect("valid").verdict.allowed));
    limiter.check_batch(
        NOW_NS,
        &calls,
        |_: usize| true,
        |index: usize, answer| {
            let Ok(Answer::Decided(decision)) = answer else {
                panic!("one process defers nothing")
            };
            allowed.push(decision.verdict.allowed);
            if index == 1 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        },
    );
    assert_eq!(allowed, [true, false, true, false, false]);

    let request = call(9).with_details(true);
    let decision = limiter.decide(NOW_NS, &request).expect("valid");
    let ServiceLimit { limit_name, unit, limit, window, remaining, more_after } =
        limiter.service_limits(NOW_NS, &request, &decision).remove(0);
    assert_eq!((limit_name, unit.as_str(), limit, remaining), ("tokens", "tokens", 1_000, 390));
    assert_eq!(window.to_secs(), Some(1_000 * 86_400));
    assert_eq!(more_after.and_then(|it| it.to_secs()), Some(86_400));
}

#[test]
fn reservations_are_settled_as_they_were() {
    let _promise = Promises::new(LOSS);
    let limiter = limiter();
    let min_costs = [(&b"tokens"[..], 100)].into_iter().collect();
    let range =
        ReserveOptions::default().with_ttl(Duration::from_secs(10)).with_min_costs(min_costs);
    let reserve = |now_ns| limiter.reserve(now_ns, &[call(4_000)], &range).expect("valid");
    let Reserved { decision, reservation, .. } = reserve(NOW_NS);
    let Reservation { id, ttl, granted, .. } = reservation.expect("allowed");
    assert_eq!(
        (decision.verdict.allowed, ttl.to_secs(), &granted[..]),
        (true, Some(10), &[1_000][..])
    );
    let commit = Settlement::Commit([(&b"tokens"[..], 400)].into_iter().collect());
    for settlement in
        [Settlement::Renew(Some(Duration::from_secs(20))), commit, Settlement::Release]
    {
        let Settled { outcome, ttl, .. } =
            limiter.settle_reservation(NOW_NS, id, &settlement).expect("valid");
        let expected = match settlement {
            Settlement::Renew(_) => (SettleOutcome::Ok, Some(20)),
            Settlement::Commit(_) => (SettleOutcome::Ok, Some(0)),
            Settlement::Release => (SettleOutcome::Repeated, Some(0)),
            _ => unreachable!("a new variant"),
        };
        assert_eq!((outcome, ttl.to_secs()), expected);
    }

    assert_eq!(reserve(NOW_NS).reservation.expect("allowed").granted[..], [600]);
    let drop_or_retry = |ticket: ReserveTicket, is_wanted| match is_wanted {
        true => drop::<ReserveAnswer<'_>>(limiter.retry_reserve(NOW_NS, ticket, true)),
        false => limiter.abandon_reserve(NOW_NS, ticket),
    };
    match limiter
        .check_reserve(NOW_NS, &[call(0)], &ReserveOptions::default(), true)
        .expect("valid")
    {
        ReserveAnswer::Decided(reserved) => {
            assert_eq!(reserved.decision.verdict.reason, Reason::Limit);
        }
        ReserveAnswer::Deferred(ticket) => {
            drop_or_retry(ticket, false);
            panic!("one process defers nothing");
        }
    }
    limiter.set_reservations_max(5);
    let ReservationCounts { open, max, granted, .. } = limiter.reservation_counts();
    assert_eq!((open, max, granted), (1, 5, 2));

    let later_ns = NOW_NS + 11 * SECOND_NS;
    limiter.sweep(later_ns, limiter.sweep_round());
    assert_eq!(reserve(later_ns).reservation.expect("the expiry frees all").granted[..], [600]);
}
