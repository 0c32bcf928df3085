//! Sample and hold beside other rules. One in which a check spends nothing answers as it does without a flood.

use limiter::internals::{CountedEvent, Members, SampledGroup, ShareConfig};
use limiter::{Limit, Limiter, Op, Plan, Quota, Request, Selector, StoreConfig, Unmatched, Window};

use crate::key_overrides::bucket_of;
use crate::share::{ALL, INTERVAL, view};
use crate::support::{DAY, HOUR, SECOND, START, bucket, submit};

const MEMBERS: u8 = 3;
const KEYS: u64 = 1_000;

fn window(limit: u64) -> Quota {
    Quota::FixedWindow { limit, window: Window::Period(DAY) }
}

fn bystanders() -> [Limit; 8] {
    let misses = CountedEvent::Response {
        selector: Selector::default(),
        statuses: vec![404],
        by_bytes: false,
    };
    [
        Limit::new("other", window(50))
            .with_named_plans("plan", [("pro", window(90))])
            .with_unlisted(true),
        Limit::new("other", Quota::Unlimited),
        Limit::new("other", window(50)).with_unit("tokens").with_per_node(true),
        Limit::new("other", bucket(50, 50, DAY)).with_unit("tokens"),
        Limit::new("other", window(50)).with_unit("tokens"),
        Limit::new("other", Quota::SlidingWindow { limit: 50, period_ns: DAY }).with_unit("tokens"),
        Limit::new("other", Quota::Concurrency { limit: 30, lease_ns: 60 * SECOND }),
        Limit::new("other", bucket(50, 50, DAY)).with_unit("events").with_count(misses),
    ]
}

/// A member that reaches so many members, and has a daily quota beside `other`.
fn member(other: &Limit, reached: u8, weight: u64) -> Limiter {
    let limits = vec![other.clone(), Limit::new("day", window(10_000))];
    let view = view(MEMBERS, 0, (0..reached).collect::<Members>());
    let limiter = Limiter::new_member(
        Plan::compile(limits, Unmatched::Allow).unwrap(),
        StoreConfig::new(16 << 20, [5; 16]),
        ShareConfig { sync_interval_ns: INTERVAL, view },
    );
    let group = SampledGroup {
        members: MEMBERS.into(),
        reached: reached.into(),
        is_whole: reached == MEMBERS,
        samples_plans: false,
    };
    limiter.replica().follow_weight(weight, group, INTERVAL);
    limiter
}

#[test]
fn made_up_keys_get_few_buckets_beside_a_bystander() {
    for (other, reached) in bystanders().iter().flat_map(|it| [(it, MEMBERS), (it, MEMBERS - 1)]) {
        let [calm, flooded] = [1, 16].map(|weight| member(other, reached, weight));
        for key in (0..KEYS).map(|it| it.to_string()) {
            let request = Request::check(b"/", key.as_bytes()).with_details(true);
            let [calm, flooded] = [&calm, &flooded].map(|it| it.decide(START, &request).unwrap());
            assert!(flooded.verdict.allowed, "{other:?}");
            assert_eq!(flooded.details[0], calm.details[0]);
        }
        let entries = [calm, flooded].map(|it| it.usage().entries);
        assert!(entries[1] < KEYS / 10, "{entries:?} with {reached} members beside {other:?}");
    }
}

#[test]
fn a_shared_bucket_stands_by_until_it_is_spent() {
    let tokens = Limit::new("other", window(90)).with_unit("tokens").with_key("*");
    let [calm, flooded] = [1, 16].map(|weight| member(&tokens, MEMBERS, weight));
    for (cost, is_allowed) in [(5, true), (500, false)] {
        let debit = Request::check(b"/", b"ann").with_op(Op::Debit).with_unit_cost(b"tokens", cost);
        for limiter in [&calm, &flooded] {
            submit(limiter, START, &debit);
        }
        for key in (0..KEYS).map(|it| format!("{is_allowed} {it}")) {
            let request = Request::check(b"/", key.as_bytes());
            let [calm, flooded] = [&calm, &flooded].map(|it| submit(it, START, &request));
            assert_eq!((flooded, flooded.allowed), (calm, is_allowed));
        }
    }
    assert!(flooded.usage().entries < KEYS / 10);
}

/// It asks until it has a bucket, and pauses until that is full again.
#[test]
fn a_key_cannot_draw_again_before_its_gain_has_refilled() {
    let limiter = member(&Limit::new("other", bucket(1_000, 1_000, HOUR)), MEMBERS, 16);
    let request = Request::check(b"/", b"ann").with_details(true);
    let mut passed = 0;
    for now_ns in (START..START + HOUR).step_by(20_000_000_000) {
        for _ in 0..2 {
            let mut deltas = Vec::new();
            limiter.replica().collect_due(now_ns, false, ALL, &mut deltas);
            limiter.replica().acknowledged(now_ns, &deltas);
            limiter.sweep(now_ns, limiter.sweep_round());
        }
        let is_counted =
            |_: &u64| limiter.decide(now_ns, &request).unwrap().details[0].remaining < Some(999);
        passed += (1..2_000).find(is_counted).unwrap();
    }
    assert!(passed < 1_000, "{passed}");
}

#[test]
fn an_operator_can_deny_a_key_beside_a_flood() {
    for other in bystanders().iter().filter(|it| *it.unlisted_quota() != Quota::Unlimited) {
        let limiter = member(other, MEMBERS, 16);
        limiter.set_bucket_quota(START, bucket_of(&limiter, "ann"), Some(&Quota::Deny)).unwrap();
        let is_allowed = |key: &[u8]| submit(&limiter, START, &Request::check(b"", key)).allowed;
        assert_eq!([is_allowed(b"ann"), is_allowed(b"bob")], [false, true], "{other:?}");
    }
}
