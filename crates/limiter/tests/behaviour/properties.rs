//! Tests random limits and requests against the reference model, and for the properties P1 to P6.
//! `algorithms` tests P3, which concerns only one limit.

use crate::model::{Answer, Model};
use crate::support::{DAY, SECOND};
use limiter::{
    Decision, Limit, Limiter, Op, Override, Plan, Quota, Rate, Request, Selector, StoreConfig,
    Unmatched,
};
use proptest::prelude::*;

/// A limiter of some dozen shards.
fn limiter(limits: Vec<Limit>) -> Limiter {
    limiter_of(limits, None)
}

fn limiter_of(limits: Vec<Limit>, entries_max: Option<u64>) -> Limiter {
    let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
    let config = StoreConfig::new(4 << 20, [9; 16]).with_entries_max(entries_max);
    Limiter::new(plan, config)
}

fn answer(decision: &Decision<'_>) -> Answer {
    let verdict = &decision.verdict;
    let retry = verdict.retry_after.to_ns();
    Answer {
        allowed: verdict.allowed,
        limit_name: verdict.limit_name.into(),
        remaining: verdict.remaining,
        retry_after_ns: (retry != u64::MAX).then_some(retry),
        reset_after_ns: verdict.reset_after.to_ns(),
    }
}

/// Rates of every size: one a year to a billion a second, prime and round.
fn quota() -> impl Strategy<Value = Quota> {
    let count = prop_oneof![1_u64..12, Just(999_983), Just(999_999_937), Just(1_000_000_000)];
    let period = prop_oneof![
        Just(SECOND),
        Just(3 * SECOND),
        Just(60 * SECOND),
        Just(7_919_000_003),
        Just(DAY),
        Just(365 * DAY)
    ];
    let burst = prop_oneof![1_u64..6, Just(100), Just(1_000_000)];
    (count, period, burst).prop_filter_map("more than 64 bits", |(count, period_ns, burst)| {
        let quota = Quota::TokenBucket { rate: Rate { count, period_ns }, burst };
        Plan::compile(vec![Limit::new("probe", quota.clone())], Unmatched::Allow)
            .ok()
            .map(|_| quota)
    })
}

fn limits() -> impl Strategy<Value = Vec<Limit>> {
    let key = prop_oneof![Just("{key}"), Just("{endpoint}"), Just("{tenant}"), Just("*")];
    let unit = prop_oneof![3 => Just("requests"), 1 => Just("bytes")];
    let endpoint = prop::option::of(prop_oneof![Just("/a"), Just("/b")]);
    let limit = (quota(), key, unit, endpoint, prop::collection::vec(quota(), 0..4)).prop_map(
        |(quota, key, unit, endpoint, overrides)| {
            let mut limit = Limit::new("", quota);
            limit = limit.with_key(key);
            limit = limit.with_unit(unit);
            limit = limit.with_selector(endpoint.map(crate::support::at).unwrap_or_default());
            limit = limit.with_overrides(with_quotas(key, endpoint.unwrap_or("/b"), overrides));
            limit
        },
    );
    prop::collection::vec(limit, 1..4).prop_map(|mut limits| {
        for (at, limit) in limits.iter_mut().enumerate() {
            *limit = limit.clone().with_name(format!("l{at}"));
        }
        limits
    })
}

/// Up to three overrides, one of each kind that the key allows.
fn with_quotas(key: &str, endpoint: &str, quotas: Vec<Quota>) -> Vec<Override> {
    let mut selectors = vec![
        Selector::default().with_attributes([("plan", "pro")]),
        Selector::default().with_endpoints([endpoint]),
    ];
    if key != "*" {
        selectors.push(Selector::default().with_keys(["k1"]));
    }
    let named = selectors.into_iter().zip(quotas).enumerate();
    named
        .map(|(o, (selector, quota))| Override::new(selector, quota).with_name(format!("o{o}")))
        .collect()
}

#[derive(Clone, Debug)]
struct Call {
    op: Op,
    key: &'static [u8],
    endpoint: &'static [u8],
    tenant: Option<&'static [u8]>,
    pro: bool,
    requests: Option<u64>,
    bytes: Option<u64>,
    /// The time since the last request. A negative step sets the clock back.
    step_ns: i64,
}

impl Call {
    fn request(&self) -> Request<'static> {
        let mut request = Request::check(self.endpoint, self.key).with_op(self.op);
        if let Some(tenant) = self.tenant {
            request = request.with_attribute(b"tenant", tenant);
        }
        if self.pro {
            request = request.with_attribute(b"plan", b"pro");
        }
        if let Some(cost) = self.requests {
            request = request.with_cost(cost);
        }
        if let Some(cost) = self.bytes {
            request = request.with_unit_cost(b"bytes", cost);
        }
        request
    }
}

fn call() -> impl Strategy<Value = Call> {
    let op = prop_oneof![
        8 => Just(Op::Check), 2 => Just(Op::Peek), 1 => Just(Op::Debit), 1 => Just(Op::Refund),
        1 => Just(Op::Reset)
    ];
    let cost = prop_oneof![0_u64..4, Just(100), Just(u64::MAX), Just(1 << 63)];
    let step = prop_oneof![
        4 => Just(0_i64), 4 => 1_i64..2_000_000_000, 1 => -3_000_000_000_i64..0,
        1 => Just(3_600_000_000_000), 1 => Just(10 * 365 * 86_400 * 1_000_000_000)
    ];
    let key = prop_oneof![Just(&b"k1"[..]), Just(&b"k2"[..])];
    let endpoint = prop_oneof![Just(&b"/a"[..]), Just(&b"/b"[..])];
    let tenant = prop::option::of(prop_oneof![Just(&b"t1"[..]), Just(&b"k1"[..])]);
    let costs = (prop::option::of(cost.clone()), prop::option::of(cost));
    (op, key, endpoint, tenant, any::<bool>(), costs, step).prop_map(
        |(op, key, endpoint, tenant, pro, (requests, bytes), step_ns)| Call {
            op,
            key,
            endpoint,
            tenant,
            pro,
            requests,
            bytes,
            step_ns,
        },
    )
}

/// Steps the clock, but never to before its start.
fn clock(now_ns: u64, step_ns: i64) -> u64 {
    now_ns.saturating_add_signed(step_ns).max(DAY)
}

proptest! {
    #[test]
    fn agrees_with_the_reference_model(
        limits in limits(), calls in prop::collection::vec(call(), 1..80), one_shard in any::<bool>(),
    ) {
        // Each shard clamps a backward step separately, but the model has only one clock.
        let real = limiter_of(limits.clone(), one_shard.then_some(1000));
        let mut model = Model::new(limits);
        let mut now = DAY;
        for (at, call) in calls.iter().enumerate() {
            now = clock(now, if one_shard { call.step_ns } else { call.step_ns.max(0) });
            let request = call.request();
            let decision = real.decide(now, &request).unwrap();
            prop_assert_eq!(answer(&decision), model.decide(now, &request), "call {}: {:?}", at, call);
            let verdict = decision.verdict;
            // P2
            prop_assert!(verdict.remaining.unwrap_or(0) <= verdict.limit.unwrap_or(0));
            if at % 7 == 3 {
                // P6: dropping idle entries changes no later decision. The old timestamp keeps the
                // sweep from advancing a shard's clock beyond the model's.
                real.sweep(0, real.sweep_round());
            }
        }
    }

    /// P1: no interval admits more than the capacity plus its refill.
    #[test]
    fn no_interval_lets_through_more_than_capacity_and_refill(
        quota in quota(), steps in prop::collection::vec((0_u64..3 * SECOND, 1_u64..4), 1..200),
    ) {
        let Quota::TokenBucket { rate, burst } = quota else { unreachable!() };
        let real = limiter(vec![Limit::new("l", quota)]);
        let mut now = DAY;
        let mut passed: Vec<(u64, u64)> = Vec::new();
        for (step, cost) in steps {
            now += step;
            let decision = real.decide(now, &Request::check(b"", b"k").with_cost(cost)).unwrap();
            if decision.verdict.allowed {
                passed.push((now, cost));
            }
        }
        for (from, (start, _)) in passed.iter().enumerate() {
            let mut total: u128 = 0;
            for (end, cost) in &passed[from..] {
                total += u128::from(*cost);
                // total <= burst + count * (end - start) / period, without dividing.
                let room = u128::from(burst) * u128::from(rate.period_ns)
                    + u128::from(rate.count) * u128::from(end - start);
                prop_assert!(total * u128::from(rate.period_ns) <= room);
            }
        }
    }

    /// P4: denials and peeks change no later decision. P5: a stale timestamp creates no units.
    #[test]
    fn denied_calls_peeks_and_stale_readings_change_nothing(
        limits in limits(), calls in prop::collection::vec(call(), 1..60), extra in prop::collection::vec(call(), 60),
    ) {
        let (plain, disturbed) = (limiter(limits.clone()), limiter(limits));
        let mut now = DAY;
        for (call, extra) in calls.iter().zip(&extra) {
            now = clock(now, call.step_ns.max(0));
            let stale = now - u64::from(extra.pro) * (now - DAY).min(SECOND);
            // One limiter first gets requests that must have no effect, some with a stale
            // timestamp.
            disturbed.decide(now, &extra.request().with_op(Op::Peek)).unwrap();
            let would = disturbed.decide(stale, &extra.request().with_op(Op::Peek)).unwrap();
            if !would.verdict.allowed {
                disturbed.decide(stale, &extra.request().with_op(Op::Check)).unwrap();
            }
            let request = call.request();
            prop_assert_eq!(plain.decide(now, &request).unwrap(), disturbed.decide(now, &request).unwrap());
        }
    }
}
