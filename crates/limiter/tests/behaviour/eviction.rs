//! Limits with the default settings in a full table. `floods` tests how limits divide the memory.

use std::time::Duration;

use limiter::internals::{Counted, CountedEvent, LoadMode, StorePart};
use limiter::{
    CustomerPlan, CustomerTable, Limit, Limiter, Lockout, Op, Plan, Quota, Request, ReserveOptions,
    Selector, StoreConfig, Unmatched, WhenFull,
};

use crate::algorithms::{each, each_to_flood};
use crate::support::{DAY, HOUR, SECOND, START, at, bucket, keys, over, submit};

/// The entries of the table.
const TABLE: u64 = 2_000;
const MINUTE: u64 = 60 * SECOND;

/// A limit whose name is its endpoint.
fn limit(name: &str, quota: &Quota) -> Limit {
    Limit::new(name, quota.clone()).with_selector(at(name))
}

fn login(quota: &Quota) -> Limit {
    let steps = [15 * MINUTE, 2 * HOUR].map(Duration::from_nanos);
    limit("login", quota).with_lockout(Lockout::new(steps.into()).unwrap())
}

fn counting(quota: &Quota) -> Limit {
    let (selector, statuses) = (Selector::default(), vec![401]);
    let event = CountedEvent::Response { selector, statuses, by_bytes: false };
    limit("login", quota).with_unit("failures").with_count(event)
}

fn plan_of(limits: Vec<Limit>) -> Plan {
    Plan::compile(limits, Unmatched::Allow).unwrap()
}

fn start_with(plan: Plan, when_full: WhenFull) -> Limiter {
    let store = StoreConfig::new(1 << 20, [5; 16]);
    Limiter::new(plan, store.with_entries_max(Some(TABLE)).with_when_full(when_full))
}

/// It denies every key that finds no room.
fn start(limits: Vec<Limit>) -> Limiter {
    start_with(plan_of(limits), WhenFull::Deny)
}

fn request<'a>(limit: &'a str, key: &'a str) -> Request<'a> {
    Request::check(limit.as_bytes(), key.as_bytes())
}

/// How many of so many `calls` of `key` pass.
fn call(limiter: &Limiter, now_ns: u64, (limit, key): (&str, &str), calls: u64) -> u64 {
    (0..calls).filter(|_| submit(limiter, now_ns, &request(limit, key)).allowed).count() as u64
}

/// Lets `count` keys that begin with `prefix` send so many `calls` each. Returns how many pass.
fn flood(limiter: &Limiter, now_ns: u64, limit: &str, keys: (&str, u64), calls: u64) -> u64 {
    let (prefix, count) = keys;
    (0..count).map(|n| call(limiter, now_ns, (limit, &format!("{prefix}{n}")), calls)).sum()
}

fn left(limiter: &Limiter, limit: &str, key: &str) -> u64 {
    submit(limiter, START, &request(limit, key).with_op(Op::Peek)).remaining.unwrap()
}

fn is_blocked(limiter: &Limiter, now_ns: u64, key: &str) -> bool {
    let why = limiter.why(now_ns, &request("login", key)).unwrap();
    let (Counted::Bucket(id, _) | Counted::NoRoom(id)) =
        why.limits[0].applied.as_ref().unwrap().counted
    else {
        panic!("the limit counts");
    };
    limiter.lockout_standing(now_ns, id).unwrap().blocked_for.to_ns() > 0
}

/// Whether a wrong password is tested, in a limit that is [`counting`].
fn guess(limiter: &Limiter, key: &str) -> bool {
    let is_tested = submit(limiter, START, &request("login", key)).allowed;
    if is_tested {
        let mut failure = request("login", key).with_op(Op::Debit);
        failure.costs = [(&b"failures"[..], 1)].into_iter().collect();
        submit(limiter, START, &failure);
    }
    is_tested
}

fn guesses(limiter: &Limiter, key: &str) -> usize {
    (0..50).filter(|_| guess(limiter, key)).count()
}

#[test]
fn every_limit_evicts_unless_it_is_exact_or_says_otherwise() {
    let limit = Limit::new("l", bucket(5, 5, HOUR));
    let limits = [limit.clone(), limit.clone().with_exact(true), limit.with_eviction(false)];
    assert_eq!(limits.map(|it| plan_of(vec![it]).rules()[0].evicts()), [true, false, false]);
}

#[test]
fn a_reload_reports_the_end_of_eviction() {
    let limit = Limit::new("l", bucket(5, 5, HOUR));
    let limiter = start(vec![limit.clone()]);
    assert_eq!(
        limiter.replace(START, plan_of(vec![limit.with_eviction(false)])).unwrap().changed,
        1
    );
}

#[test]
fn a_flood_that_spends_over_half_of_each_key_locks_nobody_out() {
    for (name, quota) in each_to_flood(5, DAY) {
        for calls in [3, 5] {
            let limiter = start(vec![limit("l", &quota)]);
            assert_eq!(flood(&limiter, START, "l", ("flood", 3 * TABLE), calls), 3 * TABLE * calls);
            assert_eq!(flood(&limiter, START, "l", ("user", 100), 6), 500, "{name}");
            assert_eq!(limiter.counts().full, 0, "{name}");
        }
    }
}

#[test]
fn a_silent_guesser_stays_denied_through_ten_tables_of_lighter_keys() {
    for (name, quota) in each_to_flood(5, DAY) {
        for calls in [1, 4] {
            let limiter = start(vec![limit("l", &quota)]);
            flood(&limiter, START, "l", ("guesser", 20), 5);
            flood(&limiter, START, "l", ("flood", 10 * TABLE), calls);
            assert_eq!(flood(&limiter, START, "l", ("guesser", 20), 1), 0, "{name}, {calls}");
        }
    }
}

#[test]
fn a_guesser_who_keeps_trying_stays_denied_among_spent_keys() {
    for (name, quota) in each_to_flood(2, DAY) {
        let limiter = start(vec![limit("l", &quota)]);
        // The buckets have ages only from the first eviction on.
        flood(&limiter, START, "l", ("flood", 2 * TABLE), 2);
        let turn = |turn| {
            flood(&limiter, START, "l", (&format!("{turn}-"), TABLE / 20), 2);
            flood(&limiter, START, "l", ("guesser", 20), 2)
        };
        assert_eq!((0..100).map(turn).sum::<u64>(), 40, "{name}");
    }
}

#[test]
fn a_block_outlasts_a_flood_of_ten_tables() {
    // The bucket has refilled when the flood comes, so only the block denies.
    for (name, quota) in each_to_flood(3, MINUTE) {
        let (limiter, now_ns) = (start(vec![login(&quota)]), START + 5 * MINUTE);
        flood(&limiter, START, "login", ("guesser", 20), 4);
        assert_eq!(flood(&limiter, now_ns, "login", ("flood", 10 * TABLE), 3), 30 * TABLE);
        assert_eq!(flood(&limiter, now_ns, "login", ("guesser", 20), 1), 0, "{name}");
    }
}

#[test]
fn a_flood_whose_keys_all_get_blocked_leaves_users_their_logins() {
    for (name, quota) in each_to_flood(2, HOUR) {
        let limiter = start(vec![login(&quota)]);
        for round in 0..10 {
            let now_ns = START + round * SECOND;
            let passed = flood(&limiter, now_ns, "login", (&format!("{round}-"), TABLE / 2), 3);
            assert_eq!(passed, TABLE, "{name}");
            assert_eq!(flood(&limiter, now_ns, "login", (&format!("user{round}-"), 50), 2), 100);
        }
        let blocked = |round: u64| {
            let keys = (0..TABLE / 2).map(|n| format!("{round}-{n}"));
            keys.filter(|key| is_blocked(&limiter, START + 10 * SECOND, key)).count() as u64
        };
        let all: u64 = (0..10).map(blocked).sum();
        assert!((TABLE / 8..TABLE * 7 / 8).contains(&all), "{name}: {all} blocks");
        assert_eq!(blocked(0), 0, "{name}: those blocks end soonest");
        assert_eq!(limiter.counts().full, 0, "{name}");
    }
}

#[test]
fn ended_blocks_go_first_and_then_those_that_end_soonest() {
    let limiter = start(vec![login(&bucket(1, 1, MINUTE))]);
    let block = |minute: u64, keys| flood(&limiter, START + minute * MINUTE, "login", keys, 2);
    let blocked = |prefix: &str| {
        let keys = (0..50).map(|n| format!("{prefix}{n}"));
        keys.filter(|key| is_blocked(&limiter, START + 41 * MINUTE, key)).count()
    };
    // These are the oldest blocks, but their second step lasts longest.
    block(0, ("long", 50));
    block(16, ("long", 50));
    block(20, ("ended", TABLE));
    block(36, ("soon", 50));
    let evicted = || limiter.plan().rules()[0].evicted_count();
    let evicted_before = evicted();
    block(40, ("few", 80));
    assert!(evicted() > evicted_before);
    assert_eq!(["long", "soon"].map(blocked), [50, 50]);
    block(41, ("many", 3 * TABLE));
    assert_eq!(["long", "soon"].map(blocked), [50, 0]);
}

#[test]
fn listed_keys_overrides_slots_and_open_reservations_stay() {
    let quota = bucket(10, 10, DAY);
    let slots = Quota::Concurrency { limit: 10, lease_ns: HOUR };
    let overrides = [over(keys(&["vip"]), quota.clone()), over(at("l/slots"), slots)];
    let flooded = Limit::new("l", quota.clone()).with_overrides(overrides);
    let mut table = CustomerTable::builder(&flooded).unwrap();
    let plan = table.add_plan(CustomerPlan::new(None, quota)).unwrap();
    table.add_row(b"customer", plan).unwrap();
    let plan = plan_of(vec![flooded.clone()]).with_customers("l", table.finish()).unwrap();
    let limiter = start_with(plan, WhenFull::Deny);

    let why = limiter.why(START, &request("l", "raised")).unwrap();
    let Counted::Bucket(id, _) = why.limits[0].applied.as_ref().unwrap().counted else { panic!() };
    limiter.set_bucket_quota(START, id, Some(&bucket(100, 100, DAY))).unwrap();
    for key in ["vip", "customer", "raised", "other"] {
        call(&limiter, START, ("l", key), 1);
    }
    for (endpoint, key) in [("l", "reserved"), ("l/slots", "slot")] {
        let options = ReserveOptions::default();
        limiter.reserve(START, &[request(endpoint, key)], &options).unwrap().reservation.unwrap();
    }
    assert_eq!(flood(&limiter, START, "l", ("flood", 3 * TABLE), 10), 30 * TABLE);
    let kept = ["vip", "customer", "raised", "reserved", "other"].map(|it| left(&limiter, "l", it));
    assert_eq!((kept, left(&limiter, "l/slots", "slot")), ([9, 9, 99, 9, 10], 9));
}

/// The small limit used to evict its own keys, in its part of the margin.
#[test]
fn the_junk_of_a_flood_gives_way_to_another_limit_after_days_and_after_a_restart() {
    let quota = bucket(10, 1, 30 * DAY);
    let limits = || vec![limit("month", &quota), limit("l", &quota)];
    let (limiter, restarted, now_ns) = (start(limits()), start(limits()), START + 3 * DAY);
    flood(&limiter, START, "month", ("junk", 3 * TABLE), 2);
    limiter.sweep(now_ns, limiter.sweep_round());
    let mut saved = Vec::new();
    limiter.saver().save_lasting(now_ns, (StorePart::START, usize::MAX), &mut saved);
    restarted.saver().load(now_ns, 0, &saved, LoadMode::Replace);
    for limiter in [limiter, restarted] {
        assert_eq!(flood(&limiter, now_ns, "l", ("user", TABLE / 3), 1), TABLE / 3);
        assert_eq!(limiter.plan().rules()[1].evicted_count(), 0);
    }
}

#[test]
fn a_flood_beside_a_large_limit_evicts_only_its_own_light_keys() {
    let quota = bucket(10, 10, DAY);
    let limiter = start(vec![limit("large", &quota), limit("l", &quota)]);
    flood(&limiter, START, "large", ("user", TABLE * 4 / 5), 1);
    flood(&limiter, START, "l", ("guesser", 20), 10);
    assert_eq!(flood(&limiter, START, "l", ("flood", 10 * TABLE), 1), 10 * TABLE);
    assert_eq!(limiter.plan().rules()[0].evicted_count(), 0);
    assert_eq!(flood(&limiter, START, "l", ("guesser", 20), 1), 0);
}

#[test]
fn a_load_that_does_not_fit_spares_the_smaller_limit() {
    let quota = bucket(10, 10, DAY);
    let limits = || vec![limit("large", &quota).with_eviction(false), limit("l", &quota)];
    let (large, small) =
        (Limiter::new(plan_of(limits()), StoreConfig::new(1 << 20, [5; 16])), start(limits()));
    flood(&large, START, "large", ("flood", 5 * TABLE), 1);
    flood(&large, START, "l", ("user", 200), 10);
    let mut saved = Vec::new();
    large.saver().save_lasting(START, (StorePart::START, usize::MAX), &mut saved);
    small.saver().load(START, 0, &saved, LoadMode::Replace);
    assert_eq!(flood(&small, START, "l", ("user", 200), 1), 0);
}

#[test]
fn a_limit_with_count_stops_new_guessers_in_a_full_table() {
    for (name, quota) in each(5, DAY).into_iter().filter(|it| it.0 != "queue") {
        let limiter = start(vec![counting(&quota), limit("month", &quota)]);
        flood(&limiter, START, "month", ("junk", 2 * TABLE), 1);
        assert!((0..2 * TABLE).all(|n| guess(&limiter, &n.to_string())), "{name}");
        assert_eq!(["ann", "bob"].map(|it| guesses(&limiter, it)), [5, 5], "{name}");
        assert_eq!(flood(&limiter, START, "login", ("user", 100), 1), 100, "{name}");
    }
}

/// The reports went to the overflow bucket, and the checks to the caller's own, unused one.
#[test]
fn a_limit_with_count_that_cannot_make_room_never_fails_open() {
    for (name, quota) in each(5, DAY).into_iter().filter(|it| it.0 != "queue") {
        for (when_full, passed) in
            [(WhenFull::Overflow, 5), (WhenFull::Allow, 5), (WhenFull::Deny, 0)]
        {
            // One may not evict, and the other has nothing to evict.
            let kept = limit("kept", &quota).with_eviction(false);
            let unwilling = counting(&quota).with_eviction(false);
            let [own, other] =
                [unwilling, kept.clone()].map(|it| start_with(plan_of(vec![it]), when_full));
            (0..TABLE)
                .take_while(|_| own.counts().full == 0)
                .for_each(|n| _ = guess(&own, &n.to_string()));
            flood(&other, START, "kept", ("junk", 2 * TABLE), 1);
            other.replace(START, plan_of(vec![kept, counting(&quota)])).unwrap();
            assert_eq!(guesses(&other, "ann"), passed, "{name}, {when_full:?}");
            assert!((0..50).all(|n| guesses(&own, &format!("guesser{n}")) <= 5), "{name}");
            assert!(own.counts().full > 0, "{name}");
        }
    }
}

#[test]
fn the_occupancy_tells_light_keys_from_those_that_matter() {
    let quota = bucket(10, 10, DAY);
    for (limit, calls, permille) in [
        (limit("l", &quota), 5, 1_000),
        (limit("l", &quota), 6, 0),
        (limit("l", &quota).with_eviction(false), 1, 0),
    ] {
        let limiter = start(vec![limit]);
        flood(&limiter, START, "l", ("flood", TABLE / 2), calls);
        assert_eq!(limiter.occupancy().evictable_permille, permille);
    }
}
