//! What the keys on named plans take, and when they are evicted.

use limiter::internals::{KeyStanding, LoadMode, StorePart};
use limiter::{
    BillingDay, Calendar, CalendarSpan, CustomerPlan, CustomerTable, Limit, Limiter, Op, Plan,
    Quota, StoreConfig, Unmatched, WhenFull, Window,
};

use super::{ALGORITHMS, api, daily, naming, passed};
use crate::support::{START, at, limiter, over, submit};

const TABLE: u64 = 2_000;
const PLANS: [&str; 3] = ["free", "pro", "gold"];

fn small(limits: Vec<Limit>) -> Limiter {
    let store = StoreConfig::new(16 << 20, [5; 16]).with_entries_max(Some(TABLE));
    Limiter::new(
        Plan::compile(limits, Unmatched::Allow).unwrap(),
        store.with_when_full(WhenFull::Deny),
    )
}

/// Lets each of these customers use one unit, which is less than any stranger uses.
fn serve(limiter: &Limiter, customers: std::ops::Range<u64>) {
    for number in customers {
        assert!(submit(limiter, START, &naming(&format!("customer {number}"), "gold")).allowed);
    }
}

fn flood(limiter: &Limiter, endpoint: &str, keys: std::ops::Range<u64>) {
    for number in keys {
        let key = format!("stranger {number}");
        let mut request = naming(&key, "").with_cost(4);
        request.endpoint = endpoint.as_bytes();
        assert!(submit(limiter, START, &request).allowed, "{key}");
    }
}

/// How many of the first `customers` have lost their unit.
fn forgotten(limiter: &Limiter, customers: u64) -> usize {
    let left = |number| {
        let key = format!("customer {number}");
        submit(limiter, START, &naming(&key, "gold").with_op(Op::Peek)).remaining
    };
    (0..customers).filter(|number| left(*number) != Some(99)).count()
}

#[test]
fn floods_evict_no_customer_who_came_before_or_after_them() {
    for algorithm in 0..ALGORITHMS {
        let other = Limit::new("other", daily(algorithm, 5)).with_selector(at("/other"));
        let limits = vec![api(algorithm).with_selector(at("/")), other];
        let limiter = small(limits.clone());
        serve(&limiter, 0..200);
        flood(&limiter, "/", 0..3 * TABLE);
        serve(&limiter, 200..1_400);
        flood(&limiter, "/other", 0..3 * TABLE);
        flood(&limiter, "/", 3 * TABLE..5 * TABLE);
        assert!(limiter.plan().rules()[0].evicted_count() > TABLE);
        assert_eq!(forgotten(&limiter, 1_400), 0, "{algorithm}");

        let mut saved = Vec::new();
        limiter.saver().save_lasting(START, (StorePart::START, usize::MAX), &mut saved);
        let restarted = small(limits);
        restarted.saver().load(START, 0, &saved, LoadMode::Replace);
        restarted.sweep(START, restarted.sweep_round());
        flood(&restarted, "/", 5 * TABLE..6 * TABLE);
        assert_eq!(forgotten(&restarted, 1_400), 0, "{algorithm} after a restart");
    }
}

/// Both kinds of buckets counted among those of strangers.
#[test]
fn floods_evict_no_customer_in_an_override_or_after_a_check_without_a_plan() {
    for (algorithm, endpoint) in (0..ALGORITHMS).flat_map(|it| [(it, "/"), (it, "/search")]) {
        let plain = Limit::new("api", daily(algorithm, 5));
        let search = over(at("/search"), daily(algorithm, 5));
        let limiter = small(vec![api(algorithm).with_override(search.clone())]);
        let send = |number: u64, plan, op| {
            let key = format!("customer {number}");
            let mut request = naming(&key, plan).with_op(op);
            request.endpoint = endpoint.as_bytes();
            submit(&limiter, START, &request).remaining
        };
        for number in 0..200 {
            send(number, "gold", Op::Check);
            assert_eq!(send(number, "", Op::Check), Some(3));
        }
        flood(&limiter, endpoint, 0..3 * TABLE);
        let kept = || (0..200).filter(|number| send(*number, "", Op::Peek) == Some(3)).count();
        assert_eq!(kept(), 200, "{algorithm}, {endpoint}");

        let roomy = crate::support::limiter(vec![api(algorithm).with_override(search.clone())]);
        let mut request = naming("ann", "gold");
        request.endpoint = endpoint.as_bytes();
        assert_eq!(passed(&roomy, START, &request, 2), 2);
        roomy.replace(START, super::compiled(plain.with_override(search))).unwrap();
        assert_eq!(passed(&roomy, START, &request, 9), 3, "{algorithm}, {endpoint} without plans");
    }
}

/// Their buckets returned among those of strangers.
#[test]
fn floods_evict_no_customer_whose_plan_is_renamed_or_removed() {
    for algorithm in 0..ALGORITHMS {
        for (name, is_restart) in
            [("golden", false), ("golden", true), ("pro", false), ("pro", true)]
        {
            let edited = api(algorithm).with_named_plans("plan", [(name, daily(algorithm, 100))]);
            let mut limiter = small(vec![api(algorithm)]);
            serve(&limiter, 0..200);
            flood(&limiter, "/", 0..2 * TABLE);
            if is_restart {
                let mut saved = Vec::new();
                limiter.saver().save_lasting(START, (StorePart::START, usize::MAX), &mut saved);
                limiter = small(vec![edited]);
                limiter.saver().load(START, 0, &saved, LoadMode::Replace);
            } else {
                limiter.replace(START, super::compiled(edited)).unwrap();
            }
            flood(&limiter, "/", 2 * TABLE..5 * TABLE);
            let is_kept = |number: &u64| {
                let key = format!("customer {number}");
                submit(&limiter, START, &naming(&key, name).with_op(Op::Peek)).remaining == Some(99)
            };
            assert_eq!((0..200).filter(is_kept).count(), 200, "{algorithm}, {name}, {is_restart}");
        }
    }
}

/// A small quota cannot hold the usage, and the flood has left no room to remember it.
#[test]
fn a_small_plan_and_back_gives_no_fresh_quota_in_a_flood() {
    let customers: Vec<_> = (0..50).map(|number| format!("customer {number}")).collect();
    for is_reload in [false, true] {
        let limiter = small(vec![api(0)]);
        for key in &customers {
            assert!(submit(&limiter, START, &naming(key, "gold").with_cost(90)).allowed);
        }
        for key in (0..3 * TABLE).map(|it| it.to_string()) {
            assert!(submit(&limiter, START, &naming(&key, "").with_cost(2)).allowed);
        }
        if is_reload {
            let lowered = api(0).with_named_plans("plan", [("gold", daily(0, 10))]);
            limiter.replace(START, super::compiled(lowered)).unwrap();
        }
        let small_plan = if is_reload { "gold" } else { "free" };
        for key in &customers {
            assert!(!submit(&limiter, START, &naming(key, small_plan)).allowed);
        }
        flood(&limiter, "/", 3 * TABLE..4 * TABLE);
        limiter.replace(START, super::compiled(api(0))).unwrap();
        for key in &customers {
            assert_eq!(passed(&limiter, START, &naming(key, "gold"), 99), 10, "{key}, {is_reload}");
        }
    }
}

#[test]
fn a_lowered_plan_frees_no_spent_key_and_no_other_customer() {
    let limiter = small(vec![api(0)]);
    let light: Vec<_> = (0..TABLE / 20).map(|number| format!("light {number}")).collect();
    assert!(light.iter().all(|key| submit(&limiter, START, &naming(key, "gold")).allowed));
    let spent: Vec<_> = (0..TABLE * 3 / 4).map(|it| it.to_string()).collect();
    for key in &spent {
        assert!(submit(&limiter, START, &naming(key, "").with_cost(5)).allowed);
    }
    for key in (0..TABLE / 10).map(|number| format!("customer {number}")) {
        assert!(submit(&limiter, START, &naming(&key, "gold").with_cost(90)).allowed);
    }
    let lowered = api(0).with_named_plans("plan", [("gold", daily(0, 10))]);
    limiter.replace(START, super::compiled(lowered)).unwrap();
    assert!(spent.iter().all(|key| !submit(&limiter, START, &naming(key, "")).allowed));
    assert!(light.iter().all(|key| passed(&limiter, START, &naming(key, "gold"), 20) == 9));
}

#[test]
fn a_key_whose_plan_is_gone_has_no_quota_in_a_limit_for_customers() {
    for algorithm in 0..ALGORITHMS {
        let with = |name| {
            let limit = api(algorithm).with_named_plans("plan", [(name, daily(algorithm, 100))]);
            limit.with_unlisted(false)
        };
        let limiter = small(vec![with("gold")]);
        assert_eq!(passed(&limiter, START, &naming("ann", "gold"), 3), 3);
        limiter.replace(START, super::compiled(with("golden"))).unwrap();
        let standing = limiter.usage_reader("api").unwrap().read(START, b"ann").standing;
        assert_eq!(standing, KeyStanding::Denied, "{algorithm}");
        let calls =
            ["", "gold", "golden"].map(|it| passed(&limiter, START, &naming("ann", it), 200));
        assert_eq!(calls, [0, 0, 97], "{algorithm}");
    }
}

/// A limit of 5 a month with the plan `name`. Its table bills the keys `listed` on the 15th.
fn billed(name: &str, listed: &[&str]) -> Plan {
    let window = Window::Calendar(Calendar::new(CalendarSpan::Month, "UTC").unwrap());
    let monthly = |limit| Quota::FixedWindow { limit, window: window.clone() };
    let limit = Limit::new("api", monthly(5)).with_named_plans("plan", [(name, monthly(100))]);
    let mut table = CustomerTable::builder(&limit).unwrap();
    let quota = monthly(5).with_billing_day(BillingDay::new(1, 15).unwrap());
    let id = table.add_plan(CustomerPlan::new(None, quota)).unwrap();
    for key in listed {
        table.add_row(key.as_bytes(), id).unwrap();
    }
    super::compiled(limit.clone()).with_customers("api", table.finish()).unwrap()
}

#[test]
fn a_listed_customer_keeps_the_billing_day_when_the_plan_is_renamed() {
    let limiter = small(vec![api(2)]);
    limiter.replace(START, billed("gold", &["ann"])).unwrap();
    assert_eq!(passed(&limiter, START, &naming("ann", "gold"), 3), 3);
    limiter.replace(START, billed("golden", &["ann"])).unwrap();
    let read = || limiter.usage_reader("api").unwrap().read(START, b"ann").used;
    assert_eq!(read(), 3);
    assert_eq!(passed(&limiter, START, &naming("ann", "golden"), 200), 97);
}

#[test]
fn customers_who_alone_overfill_the_memory_evict_each_other_and_leave_room() {
    let limiter = small(vec![api(0)]);
    serve(&limiter, 0..3 * TABLE);
    flood(&limiter, "/", 0..TABLE);
    assert_eq!(passed(&limiter, START, &naming("new", "pro"), 99), 40);
}

/// The bytes of `count` keys, with and without plans.
fn table_bytes(algorithm: usize, count: usize) -> [u64; 2] {
    [api(algorithm), Limit::new("api", daily(algorithm, 100))].map(|limit| {
        let limiter = limiter(vec![limit]);
        for number in 0..count {
            let key = format!("customer {number}");
            assert!(submit(&limiter, START, &naming(&key, PLANS[number % PLANS.len()])).allowed);
        }
        assert_eq!(limiter.usage().entries, count as u64);
        limiter.usage().table_bytes
    })
}

#[test]
fn a_plan_takes_no_memory() {
    for algorithm in 0..ALGORITHMS {
        let [with_plans, without] = table_bytes(algorithm, 5_000);
        assert_eq!(with_plans, without, "{algorithm}");
    }
}
