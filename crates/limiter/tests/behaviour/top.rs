//! The heavy hitters: who has the most checks and denials, and how exact the counts are.

use limiter::internals::{KeyRanking, MASK_BYTES, Top};
use limiter::{
    Limit, Limiter, Missing, Op, Operation, Override, Plan, Quota, Reason, Request, ReserveOptions,
    Selector, StoreConfig, Subject, Unmatched,
};

use crate::support::{HOUR, SECOND, START, at, bucket, check, keys, limiter, over, passes, submit};

const MINUTE: u64 = 60 * SECOND;

fn watched(limits: Vec<Limit>) -> Limiter {
    let limiter = limiter(limits);
    limiter.enable_top(START);
    limiter
}

fn five_per_hour(name: &str) -> Limit {
    Limit::new(name, bucket(5, 5, HOUR))
}

fn counts(ranking: &KeyRanking) -> Vec<(&str, u64)> {
    ranking.keys.iter().map(|it| (str::from_utf8(&it.key).unwrap(), it.count)).collect()
}

#[test]
fn a_limiter_keeps_no_keys_unless_it_is_asked_to() {
    let limiter = limiter(vec![five_per_hour("l")]);
    passes(&limiter, START, "alice", 9);
    assert_eq!(limiter.top(START, 5, 64), Top::default());
    limiter.enable_top(START);
    passes(&limiter, START, "alice", 2);
    assert_eq!(counts(&limiter.top(START, 5, 64).limits["l"].denials), [("alice", 2)]);
}

#[test]
fn few_checks_are_counted_exactly_and_other_operations_not_at_all() {
    let limiter = watched(vec![five_per_hour("l")]);
    for (key, calls) in [("alice", 9), ("bob", 30), ("carol", 2)] {
        passes(&limiter, START, key, calls);
    }
    for op in [Op::Peek, Op::Debit, Op::Refund] {
        submit(&limiter, START, &Request::check(b"", b"bob").with_op(op));
    }
    let top = limiter.top(START + SECOND, 5, 64);
    let limit = &top.limits["l"];
    assert_eq!(counts(&limit.checks), [("bob", 30), ("alice", 9), ("carol", 2)]);
    assert_eq!(counts(&limit.denials), [("bob", 25), ("alice", 4)]);
    let bob = &limit.denials.keys[0];
    assert_eq!((bob.reason, bob.missed_max, bob.sampling_error), (Reason::Limit, 0, 0));
    assert_eq!((limit.checks.total, limit.denials.total, top.window_ns), (41, 29, SECOND));
}

#[test]
fn each_limit_names_its_own_kind_of_key() {
    let keyed = |name, key: &str| five_per_hour(name).with_key(key);
    let strict = keyed("tenant", "t-{tenant}").with_missing(Missing::Deny).with_shadow(true);
    let limiter = watched(vec![
        keyed("ip", "{ip}"),
        keyed("both", "{key} at {endpoint}"),
        keyed("all", "*"),
        strict,
    ]);
    for ip in ["[2001:db8::1]:443", "2001:DB8::2", "::ffff:192.0.2.7"] {
        submit(&limiter, START, &Request::check(b"/a", b"k").with_attribute(b"ip", ip.as_bytes()));
    }
    let top = limiter.top(START, 5, 64);
    assert_eq!(counts(&top.limits["ip"].checks), [("2001:db8::/64", 2), ("192.0.2.7", 1)]);
    assert_eq!(counts(&top.limits["both"].checks), [("k at /a", 3)]);
    assert_eq!(counts(&top.limits["all"].checks), [("*", 3)]);
    assert_eq!(counts(&top.limits["tenant"].denials), [("t-{tenant}", 3)]);
}

#[test]
fn a_shadow_limit_and_an_override_report_their_denials() {
    let shadow = Limit::new("trial", bucket(1, 1, HOUR)).with_shadow(true);
    let overrides = vec![over(keys(&["mallory"]), Quota::Deny)];
    let limiter = watched(vec![shadow, five_per_hour("l").with_overrides(overrides)]);
    assert_eq!(
        (passes(&limiter, START, "alice", 3), passes(&limiter, START, "mallory", 2)),
        (3, 0)
    );
    let top = limiter.top(START, 5, 64);
    assert_eq!(counts(&top.limits["trial"].denials), [("alice", 2)]);
    assert_eq!((top.limits["trial"].is_shadow, top.limits["l"].is_shadow), (true, false));
    let mallory = &top.limits["l"].denials.keys[0];
    assert_eq!((&*mallory.rule, mallory.reason, mallory.count), ("l/~1", Reason::Deny, 2));
}

#[test]
fn an_answer_has_no_key() {
    let listing = |keys: &[&str]| {
        let keys = keys.iter().map(|key| key.as_bytes().to_vec());
        let selector = Selector::default().with_keys(keys);
        Override::new(selector, Quota::Unlimited)
    };
    let overrides = vec![listing(&["ann"]), listing(&["bob", "cy"])];
    let limiter = watched(vec![five_per_hour("l").with_overrides(overrides)]);
    let name = |key| limiter.decide(START, &Request::check(b"", key)).unwrap().verdict.limit_name;
    assert_eq!([name(b"ann"), name(b"bob")], ["l/~1", "l/~2"]);
    let plan = limiter.plan();
    assert_eq!(plan.rules().iter().map(|it| it.label()).collect::<Vec<_>>(), ["l", "l/~1", "l/~2"]);
}

#[test]
fn denials_without_a_limit_have_the_empty_name() {
    let limit = five_per_hour("l").with_selector(at("/a"));
    let plan = Plan::compile(vec![limit], Unmatched::Deny).unwrap();
    let limiter = Limiter::new(plan, StoreConfig::new(1 << 20, [1; 16]));
    limiter.enable_top(START);
    let ban = Operation::Ban { subject: Subject::Key(b"evil".to_vec()), for_ns: None };
    limiter.operate(START, &ban).unwrap();
    for (key, endpoint) in [("evil", "/a"), ("lost", "/b")] {
        let request = Request::check(endpoint.as_bytes(), key.as_bytes());
        let requests = [Request::check(b"/a", b"fine"), request.clone()];
        submit(&limiter, START, &request.clone().with_op(Op::Peek));
        submit(&limiter, START, &request);
        limiter.decide_together(START, &requests).unwrap();
        drop(limiter.check_reserve(START, &requests, &ReserveOptions::default(), false).unwrap());
    }
    let top = limiter.top(START, 5, 64);
    let denials = &top.limits[""].denials;
    assert_eq!(counts(denials), [("evil", 3), ("lost", 3)]);
    assert_eq!(
        [denials.keys[0].reason, denials.keys[1].reason],
        [Reason::Banned, Reason::Unmatched]
    );
}

#[test]
fn checks_that_are_decided_together_keep_their_own_keys() {
    let closed = Limit::new("closed", Quota::Deny).with_selector(at("/b"));
    let limiter = watched(vec![five_per_hour("l"), closed]);
    passes(&limiter, START, "bob", 5);
    let requests = [("/a", "alice"), ("/a", "bob"), ("/b", "carol")]
        .map(|(endpoint, key)| Request::check(endpoint.as_bytes(), key.as_bytes()));
    limiter.decide_together(START, &requests).unwrap();
    let top = limiter.top(START, 5, 64);
    assert_eq!(counts(&top.limits["l"].denials), [("bob", 1)]);
    assert_eq!(counts(&top.limits["closed"].denials), [("carol", 1)]);
}

#[test]
fn a_long_key_is_abbreviated_and_stays_distinct() {
    let limiter = watched(vec![five_per_hour("l"), five_per_hour("paths").with_key("{endpoint}")]);
    for last in ["a", "b"] {
        let long = format!("{}{last}", "x".repeat(5_000));
        submit(&limiter, START, &Request::check(long.as_bytes(), long.as_bytes()));
    }
    let top = limiter.top(START, 5, 64);
    let lengths = |name| Vec::from_iter(top.limits[name].checks.keys.iter().map(|it| it.key.len()));
    assert_eq!(lengths("paths"), [99, 99]);
    assert_eq!(lengths("l"), [MASK_BYTES; 2]);
}

/// A key once had one row, under the rule that had decided last.
#[test]
fn a_key_has_a_row_for_each_rule_over_minutes_and_nodes() {
    let overrides = [over(at("/search"), Quota::Deny), over(at("/health"), Quota::Unlimited)];
    let mut top = Top::default();
    for endpoints in [["/search", "/health"], ["/health", "/search"]] {
        let limiter = watched(vec![five_per_hour("l").with_overrides(overrides.clone())]);
        for (now_ns, endpoint) in [START, START + MINUTE].into_iter().zip(endpoints) {
            limiter.sweep(now_ns, 0);
            passes(&limiter, now_ns, "alice", 15);
            submit(&limiter, now_ns, &Request::check(endpoint.as_bytes(), b"alice"));
        }
        top.add(limiter.top(START + MINUTE, 5, 64));
    }
    let rows = |it: &KeyRanking| {
        Vec::from_iter(it.keys.iter().map(|it| format!("{} {}", it.rule, it.count)))
    };
    assert_eq!(rows(&top.limits["l"].denials), ["l 50", "l/~1 2"]);
    assert_eq!(rows(&top.limits["l"].checks), ["l 60", "l/~1 2", "l/~2 2"]);
}

#[test]
fn each_long_value_that_is_no_address_or_place_has_a_mask() {
    let limiter = watched(vec![
        five_per_hour("key"),
        five_per_hour("joined").with_key("{host} {tenant}:{key} {endpoint}"),
        five_per_hour("path").with_key("{route} {hook}").with_selector(at("/long/enough/{hook}")),
    ]);
    let mask = |it: &str| String::from_utf8(limiter.mask_if(true, it.as_bytes()).into()).unwrap();
    let (key, tenant, hook) = ("sixteen-bytes-ab", "ann@shop.example.com", "0123456789abcdef0");
    let endpoint = format!("/long/enough/{hook}");
    let request = Request::check(endpoint.as_bytes(), key.as_bytes())
        .with_attribute(b"tenant", tenant.as_bytes())
        .with_attribute(b"host", b"www.shop.example.com");
    submit(&limiter, START, &request);
    let plain = ["2001:db8:1234:5678::/64", "[2001:db8::1]:4430", "fifteen-bytes-a"];
    for key in plain {
        check(&limiter, START, key);
    }

    let mut top = limiter.top(START, 5, 64);
    assert!(counts(&top.limits["key"].checks).contains(&(key, 1)));
    top.mask_keys();
    let keys = |name| Vec::from_iter(counts(&top.limits[name].checks).into_iter().map(|it| it.0));
    assert_eq!(keys("key"), [plain[0], plain[1], plain[2], &mask(key)]);
    let joined = format!("www.shop.example.com {}:{} {endpoint}", mask(tenant), mask(key));
    assert_eq!(keys("joined"), [joined]);
    assert_eq!(keys("path"), [format!("/long/enough/{{hook}} {}", mask(hook))]);
}

#[test]
fn counts_leave_after_their_minutes_and_survive_a_reload() {
    let limiter = watched(vec![five_per_hour("l")]);
    for minute in 0..8 {
        limiter.sweep(START + minute * MINUTE, 0);
        check(&limiter, START + minute * MINUTE, &format!("minute-{minute}"));
    }
    let now_ns = START + 7 * MINUTE + SECOND;
    let plan = Plan::compile(vec![five_per_hour("new"), five_per_hour("l")], Unmatched::Allow);
    limiter.replace(now_ns, plan.unwrap()).unwrap();
    let top = limiter.top(now_ns, 1, 64);
    assert_eq!(counts(&top.limits["l"].checks), [("minute-6", 1), ("minute-7", 1)]);
    assert_eq!(top.window_ns, MINUTE + SECOND);
    assert_eq!(limiter.top(now_ns, u8::MAX, 64).limits["l"].checks.total, 6);
    // No sweep runs while a host is suspended.
    assert!(limiter.top(now_ns + HOUR, 5, 64).limits.is_empty());
}

#[test]
fn a_flood_costs_neither_another_limit_nor_the_next_minute_its_exactness() {
    let at = |name, endpoint| five_per_hour(name).with_selector(at(endpoint));
    let limiter = watched(vec![at("api", "/api"), at("login", "/login")]);
    let send = |now_ns, endpoint: &str, calls| {
        for _ in 0..calls {
            submit(&limiter, now_ns, &Request::check(endpoint.as_bytes(), b"k"));
        }
    };
    send(START, "/api", 100_000);
    send(START, "/login", 7);
    let top = limiter.top(START, 5, 64);
    let flood = &top.limits["api"].checks.keys[0];
    assert!(flood.sampling_error > 0 && flood.count.abs_diff(100_000) <= flood.sampling_error);
    assert_eq!(counts(&top.limits["login"].denials), [("k", 2)]);
    limiter.sweep(START + MINUTE, 0);
    send(START + MINUTE, "/api", 7);
    assert_eq!(counts(&limiter.top(START + MINUTE, 0, 64).limits["api"].denials), [("k", 7)]);
}

#[test]
fn callers_that_take_turns_are_all_sampled() {
    let limiter = watched(vec![Limit::new("l", Quota::Unlimited)]);
    for turn in 0..400_000 {
        check(&limiter, START, ["a", "b", "c", "d"][turn % 4]);
    }
    for key in &limiter.top(START, 5, 64).limits["l"].checks.keys {
        assert!(key.count.abs_diff(100_000) <= key.sampling_error, "{key:?}");
    }
}

#[test]
fn limits_beyond_the_bound_are_counted_as_untracked() {
    let own = |n| five_per_hour(&format!("l{n}")).with_selector(at(&format!("/{n}")));
    let limiter = watched((0..130).map(own).collect());
    for n in (0..130).chain([129; 5]) {
        submit(&limiter, START, &Request::check(format!("/{n}").as_bytes(), b"k"));
    }
    let top = limiter.top(START, 5, 64);
    assert_eq!((top.untracked_checks, top.untracked_denials), (7, 0));
    assert_eq!(counts(&top.limits["l129"].denials), [("k", 1)]);
}

/// Each abuser has one check in 500, spread over five nodes. With `Quota::Deny`, the flood fills
/// the summary of denials too.
#[test]
fn ten_abusers_stand_out_among_a_million_keys_on_five_nodes() {
    for quota in [bucket(5, 5, HOUR), Quota::Deny] {
        let nodes = [(); 5].map(|()| watched(vec![Limit::new("l", quota.clone())]));
        for number in 0..1_000_000_usize {
            check(&nodes[number % 5], START, &format!("key-{number}"));
            if number % 50 == 0 {
                let turn = number / 50;
                check(&nodes[turn / 10 % 5], START, &format!("abuser-{}", turn % 10));
            }
        }
        let mut top = Top::default();
        nodes.iter().for_each(|node| top.add(node.top(START, 5, 64)));
        top.truncate(10);
        let limit = &top.limits["l"];
        assert!(limit.checks.total.abs_diff(1_020_000) < 2_000, "{}", limit.checks.total);
        for key in limit.checks.keys.iter().chain(&limit.denials.keys) {
            assert!(key.key.starts_with(b"abuser-"), "{limit:?}");
        }
        assert_eq!([limit.checks.keys.len(), limit.denials.keys.len()], [10, 10]);
        let is_in_range = |it: &&limiter::internals::KeyCount| {
            let most = it.count + it.missed_max + it.sampling_error;
            (it.count - it.sampling_error..=most).contains(&2_000)
        };
        // The range has two standard deviations, so one key in twenty may be outside.
        assert!(limit.checks.keys.iter().filter(is_in_range).count() >= 9, "{limit:?}");
    }
}

#[test]
fn sampled_units_stay_within_their_error_and_huge_ones_saturate() {
    let limiter = watched(vec![Limit::new("l", Quota::Unlimited)]);
    let spend = |key: &'static [u8], op, cost| {
        let mut request = Request::check(b"", key).with_op(op);
        request.costs.push((b"requests", cost));
        submit(&limiter, START, &request);
    };
    for _ in 0..20_000 {
        spend(b"small", Op::Check, 2);
        spend(b"large", Op::Check, 1 << 32);
        spend(b"late", Op::Debit, 1 << 31);
    }
    let keys = || limiter.top(START, 5, 64).limits["l"].units.keys.clone();
    assert_eq!(keys().len(), 3);
    for (key, cost) in keys().iter().zip([1 << 32, 1 << 31, 2]) {
        assert!(key.count.abs_diff(20_000 * cost) <= key.sampling_error, "{key:?}");
    }
    (0..100).for_each(|_| spend(b"huge", Op::Check, u64::MAX));
    assert_eq!(keys()[0].count, u64::MAX);
}
