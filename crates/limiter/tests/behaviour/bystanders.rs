//! A rule in which a check spends nothing lets the other limits sample, and answers as it does without a flood.

use limiter::internals::{CountedEvent, Members, SampledGroup, ShareConfig};
use limiter::{Limit, Limiter, Plan, Quota, Request, Selector, StoreConfig, Unmatched, Window};

use crate::key_overrides::bucket_of;
use crate::share::{INTERVAL, view};
use crate::support::{DAY, SECOND, START, bucket, submit};

const MEMBERS: u8 = 3;
const KEYS: u64 = 1_000;

fn window(limit: u64) -> Quota {
    Quota::FixedWindow { limit, window: Window::Period(DAY) }
}

fn bystanders() -> [Limit; 7] {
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
            let mut request = Request::check(b"/", key.as_bytes());
            request.details = true;
            let [calm, flooded] = [&calm, &flooded].map(|it| it.decide(START, &request).unwrap());
            assert!(flooded.verdict.allowed, "{other:?}");
            // In a partition, `remaining` is that of the whole limit, as for every new key of an overload.
            if reached == MEMBERS {
                assert_eq!(flooded.details[0], calm.details[0]);
            }
        }
        let entries = [calm, flooded].map(|it| it.usage().entries);
        assert!(entries[1] < KEYS / 10, "{entries:?} with {reached} members beside {other:?}");
    }
}

#[test]
fn a_rule_is_no_bystander_for_a_key_that_it_knows() {
    for other in bystanders().iter().filter(|it| *it.unlisted_quota() != Quota::Unlimited) {
        let limiter = member(other, MEMBERS, 16);
        limiter.set_bucket_quota(START, bucket_of(&limiter, "ann"), Some(&Quota::Deny)).unwrap();
        let is_allowed = |key: &[u8]| submit(&limiter, START, &Request::check(b"", key)).allowed;
        assert_eq!([is_allowed(b"ann"), is_allowed(b"bob")], [false, true], "{other:?}");
    }
}
