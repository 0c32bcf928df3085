//! A flood of made-up keys in one limit: what it leaves to the others, and what eviction keeps.

use limiter::internals::{LoadMode, SaveScope, SavedBucket, StorePart};
use limiter::{
    CustomerPlan, CustomerTable, Limit, Limiter, Op, Plan, Quota, Request, ReserveOptions,
    Settlement, StoreConfig, Unmatched, WhenFull,
};

use crate::algorithms::{each, each_to_flood};
use crate::support::{DAY, HOUR, SECOND, START, at, bucket, keys, over, submit};

const MEMORY: u64 = 1 << 20;
/// Several times as many keys as fit.
const FLOOD: u64 = 60_000;

/// A limit whose name is its endpoint, and which does not evict.
fn limit(name: &str, quota: &Quota) -> Limit {
    Limit::new(name, quota.clone()).with_selector(at(name)).with_eviction(false)
}

fn plan_of(limits: Vec<Limit>) -> Plan {
    Plan::compile(limits, Unmatched::Allow).unwrap()
}

/// The limits `flooded` and `other`.
fn plan(quota: &Quota) -> Plan {
    plan_of(vec![limit("flooded", quota), limit("other", quota)])
}

fn evicting(quota: &Quota) -> Plan {
    plan_of(vec![limit("flooded", quota).with_eviction(true), limit("other", quota)])
}

/// Lists the keys `customer0` and so on in `flooded`.
fn with_customers(plan: Plan, count: u64) -> Plan {
    let limit = plan.limits()[0].clone();
    let mut table = CustomerTable::builder(&limit).unwrap();
    let id = table.add_plan(CustomerPlan::new(None, limit.quota().clone())).unwrap();
    (0..count).for_each(|n| _ = table.add_row(format!("customer{n}").as_bytes(), id).unwrap());
    plan.with_customers("flooded", table.finish()).unwrap()
}

fn store(memory_bytes: u64) -> StoreConfig {
    StoreConfig::new(memory_bytes, [5; 16]).with_when_full(WhenFull::Deny)
}

fn start(plan: Plan) -> Limiter {
    Limiter::new(plan, store(MEMORY))
}

/// How many of the `count` keys that begin with `prefix` can spend `cost` in `limit`.
fn spend(limiter: &Limiter, limit: &str, (prefix, count): (&str, u64), cost: u64) -> u64 {
    let passes = |n: &u64| {
        let key = format!("{prefix}{n}");
        submit(limiter, START, &Request::check(limit.as_bytes(), key.as_bytes()).with_cost(cost))
            .allowed
    };
    (0..count).filter(passes).count() as u64
}

fn flood(limiter: &Limiter, cost: u64) -> u64 {
    spend(limiter, "flooded", ("flood", FLOOD), cost)
}

fn left(limiter: &Limiter, key: &str) -> u64 {
    let peek = Request::check(b"flooded", key.as_bytes()).with_op(Op::Peek);
    submit(limiter, START, &peek).remaining.unwrap()
}

/// How many keys fit if there is only one limit.
fn capacity(quota: &Quota) -> u64 {
    flood(&start(plan_of(vec![limit("flooded", quota)])), 1)
}

fn save(limiter: &Limiter) -> Vec<SavedBucket> {
    let mut saved = Vec::new();
    limiter.saver().save_lasting(START, (StorePart::START, usize::MAX), &mut saved);
    saved
}

/// Returns how many buckets found no room.
fn load(limiter: &Limiter, saved: &[SavedBucket]) -> u64 {
    limiter.saver().load(START, 0, saved, LoadMode::Replace).dropped
}

#[test]
fn a_flooded_limit_gets_nearly_all_memory_and_leaves_the_rest() {
    for (name, quota) in each_to_flood(10, DAY) {
        let (limiter, all) = (start(plan(&quota)), capacity(&quota));
        assert_eq!(flood(&limiter, 1) * 100 / all, 93, "{name}");
        let occupancy = limiter.occupancy();
        assert_eq!(occupancy.used_permille / 10, 93, "{name}");
        assert_eq!(occupancy.largest, Some(("flooded".into(), 1_000)), "{name}");
        assert_eq!(spend(&limiter, "other", ("user", all / 20), 1), all / 20, "{name}");
        assert_eq!(left(&limiter, "flood0"), 9, "{name}");
    }
}

/// The other limit used to stop at its part of the margin, beside evictable keys.
#[test]
fn a_flooded_limit_that_evicts_gives_another_limit_nearly_half_of_the_memory() {
    for (name, quota) in each_to_flood(10, DAY) {
        let (limiter, tenth) = (start(evicting(&quota)), capacity(&quota) / 10);
        spend(&limiter, "flooded", ("spent", 1), 10);
        flood(&limiter, 1);
        for round in ["a", "b", "c", "d"] {
            assert_eq!(spend(&limiter, "other", (round, tenth), 1), tenth, "{name}");
            assert_eq!(spend(&limiter, "flooded", (round, tenth), 1), tenth, "{name}");
        }
        assert!(spend(&limiter, "other", ("e", 3 * tenth), 1) < 2 * tenth, "{name}");
        assert_eq!(left(&limiter, "spent0"), 0, "{name}");
    }
}

#[test]
fn a_large_limit_keeps_room_beside_smaller_floods_and_through_reloads() {
    let quota = bucket(10, 10, DAY);
    let plan = || plan_of(["flooded", "second", "other"].map(|it| limit(it, &quota)).into());
    let (limiter, all) = (start(plan()), capacity(&quota));
    spend(&limiter, "other", ("old", all * 2 / 3), 1);
    for _ in 0..3 {
        flood(&limiter, 1);
        spend(&limiter, "second", ("flood", FLOOD), 1);
        limiter.replace(START, plan()).unwrap();
        limiter.sweep(START, limiter.sweep_round());
    }
    assert_eq!(spend(&limiter, "other", ("user", all / 30), 1), all / 30);
}

#[test]
fn a_flood_leaves_a_limit_the_memory_that_it_has_recently_freed() {
    let daily = bucket(10, 1, DAY);
    for (idle_ns, is_kept) in [(HOUR / 2, true), (3 * HOUR, false)] {
        let limiter =
            start(plan_of(vec![limit("flooded", &daily), limit("other", &bucket(1, 1, SECOND))]));
        let users = ("user", capacity(&daily) * 2 / 5);
        spend(&limiter, "other", users, 1);
        flood(&limiter, 1);
        for after_ns in [2 * SECOND, 3 * SECOND, idle_ns] {
            limiter.sweep(START + after_ns, limiter.sweep_round());
        }
        flood(&limiter, 1);
        assert_eq!(spend(&limiter, "other", users, 1) == users.1, is_kept);
    }
}

#[test]
fn a_flood_that_has_expired_keeps_no_memory_from_the_others() {
    let daily = bucket(10, 1, DAY);
    let limiter =
        start(plan_of(vec![limit("flooded", &bucket(1, 1, SECOND)), limit("other", &daily)]));
    flood(&limiter, 1);
    (2..4).for_each(|seconds| limiter.sweep(START + seconds * SECOND, limiter.sweep_round()));
    assert_eq!(spend(&limiter, "other", ("user", FLOOD), 1) * 100 / capacity(&daily), 93);
}

#[test]
fn customers_that_are_added_after_a_flood_leave_the_other_limits_their_parts() {
    let quota = bucket(10, 10, DAY);
    let limiter = start(plan(&quota));
    flood(&limiter, 1);
    limiter.replace(START, with_customers(plan(&quota), 3_000)).unwrap();
    assert_eq!(spend(&limiter, "other", ("user", 500), 1), 500);
    limiter.replace(START, with_customers(evicting(&quota), 3_000)).unwrap();
    assert_eq!(spend(&limiter, "flooded", ("customer", 3_000), 1), 3_000);
}

#[test]
fn customers_that_are_added_during_a_flood_have_room() {
    let plan = |rows| with_customers(plan_of(vec![limit("flooded", &bucket(10, 10, DAY))]), rows);
    let limiter = start(plan(10));
    for rows in [100, 200] {
        flood(&limiter, 1);
        limiter.replace(START, plan(rows)).unwrap();
        assert_eq!(spend(&limiter, "flooded", ("customer", rows), 1), rows);
    }
}

/// Each load charged most of the flood's part to the largest limit, so the flood got another one.
#[test]
fn restarts_during_a_flood_leave_a_small_limit_its_part() {
    let quota = bucket(10, 10, DAY);
    let plan = || plan_of(["flooded", "large", "other"].map(|it| limit(it, &quota)).into());
    let (mut limiter, all) = (start(plan()), capacity(&quota));
    spend(&limiter, "large", ("old", all * 2 / 3), 1);
    for _ in 0..8 {
        let saved = save(&limiter);
        limiter = start(plan());
        assert_eq!(load(&limiter, &saved), 0);
        spend(&limiter, "flooded", (&format!("{}-", saved.len()), all / 2), 1);
    }
    assert_eq!(spend(&limiter, "other", ("user", all / 30), 1), all / 30);
}

#[test]
fn a_cost_that_can_never_pass_evicts_nothing() {
    let limiter = start(evicting(&Quota::SlidingLog { limit: 10_000, period_ns: DAY }));
    spend(&limiter, "flooded", ("user", 4_000), 1);
    assert_eq!(spend(&limiter, "flooded", ("greedy", 20), 20_000), 0);
    assert_eq!(limiter.usage().entries, 4_000);
}

#[test]
fn listed_keys_have_room_and_take_it_only_once() {
    for (name, quota) in each_to_flood(10, DAY) {
        let vip = over(keys(&["vip0"]), quota.clone());
        let flooded = limit("flooded", &quota).with_overrides([vip]);
        let [early, late] =
            [(); 2].map(|()| start(with_customers(plan_of(vec![flooded.clone()]), 1_000)));
        spend(&early, "flooded", ("customer", 1_000), 10);
        assert_eq!(flood(&early, 1), flood(&late, 1), "{name}");
        assert_eq!(spend(&late, "flooded", ("customer", 1_000), 10), 1_000, "{name}");
        assert_eq!(spend(&late, "flooded", ("vip", 1), 10), 1, "{name}");
    }
}

#[test]
fn a_table_that_needs_no_warning_fits() {
    let table = |count| with_customers(plan(&bucket(10, 10, DAY)), count);
    let percent = |count| store(MEMORY).listed_percent(&table(count), false);
    assert_eq!([percent(17_600), percent(18_500)], [100, 105]);
    let limiter = start(table(17_600));
    flood(&limiter, 1);
    spend(&limiter, "other", ("flood", FLOOD), 1);
    assert_eq!(spend(&limiter, "flooded", ("customer", 17_600), 1), 17_600);
}

#[test]
fn a_shadow_limit_gives_way_to_an_enforced_one() {
    for (name, quota) in each_to_flood(10, DAY) {
        let shadow = Limit::new("shadow", quota.clone()).with_shadow(true);
        let limiter = start(plan_of(vec![shadow, limit("flooded", &quota)]));
        spend(&limiter, "elsewhere", ("spent", FLOOD), 10);
        assert!(limiter.occupancy().used_permille > 800, "{name}");
        assert_eq!(flood(&limiter, 1), capacity(&quota), "{name}");
    }
}

#[test]
fn eviction_drops_the_keys_that_have_used_the_least() {
    for (name, quota) in each_to_flood(10, DAY) {
        let limiter = start(evicting(&quota));
        spend(&limiter, "flooded", ("user", 500), 2);
        spend(&limiter, "other", ("user", 500), 1);
        assert_eq!(flood(&limiter, 1), FLOOD, "{name}");
        assert_eq!(spend(&limiter, "flooded", ("user", 500), 9), 0, "{name}");
        assert_eq!(spend(&limiter, "other", ("user", 500), 10), 0, "{name}");
        let kept = limiter.usage().entries - 1_000;
        assert_eq!(limiter.plan().rules()[0].evicted_count(), FLOOD - kept, "{name}");
    }
}

/// Eviction by usage alone dropped such a key after each of its checks.
#[test]
fn a_flood_of_heavier_keys_does_not_hide_a_steady_key() {
    for (name, quota) in each_to_flood(20, DAY) {
        for cost in [1, 3, 10, 15] {
            let limiter = Limiter::new(evicting(&quota), store(MEMORY / 4));
            spend(&limiter, "flooded", ("flood", FLOOD / 8), cost);
            let tenth = limiter.usage().entries / 10;
            let turn = |turn| {
                assert_eq!(spend(&limiter, "flooded", (&format!("{turn}-"), tenth), cost), tenth);
                spend(&limiter, "flooded", ("steady", 5), 1)
            };
            assert_eq!((0..25).map(turn).sum::<u64>(), 5 * 20, "{name}, beside costs of {cost}");
        }
    }
}

/// Each reload made all buckets look equally old, so the lightest went first again.
#[test]
fn reloads_during_a_flood_do_not_hide_a_steady_key() {
    let quota = bucket(20, 20, DAY);
    let limiter = Limiter::new(evicting(&quota), store(MEMORY / 4));
    spend(&limiter, "flooded", ("flood", FLOOD / 4), 10);
    let tenth = limiter.usage().entries / 10;
    let turn = |turn: u64| {
        limiter.replace(START, with_customers(evicting(&quota), 1 + turn % 2)).unwrap();
        spend(&limiter, "flooded", (&format!("{turn}-"), tenth), 10);
        spend(&limiter, "flooded", ("steady", 5), 1)
    };
    assert_eq!((0..25).map(turn).sum::<u64>(), 5 * 20);
}

#[test]
fn eviction_spares_heavier_listed_and_reserved_keys() {
    for (name, quota) in each_to_flood(10, DAY) {
        let limiter = start(with_customers(evicting(&quota), 1));
        for (prefix, cost) in [("heavy", 7), ("half", 5), ("customer", 1)] {
            spend(&limiter, "flooded", (prefix, 1), cost);
        }
        let [_, settled] = ["open", "settled"].map(|key| {
            let request = Request::check(b"flooded", key.as_bytes());
            limiter
                .reserve(START, &[request], &ReserveOptions::default())
                .unwrap()
                .reservation
                .unwrap()
        });
        let costs = Request::check(b"", b"").with_cost(1).costs;
        limiter.settle_reservation(START, settled.id, &Settlement::Commit(costs)).unwrap();
        assert_eq!(flood(&limiter, 6), FLOOD, "{name}");
        assert_eq!(
            ["heavy0", "customer0", "open", "half0", "settled"].map(|it| left(&limiter, it)),
            [3, 9, 9, 10, 10],
            "{name}"
        );
    }
}

/// The manual's sizes rest on this.
#[test]
fn a_window_takes_the_room_of_four_token_buckets() {
    let buckets = capacity(&bucket(10, 10, DAY));
    let windows = each(10, DAY).into_iter().filter(|(name, _)| name.ends_with("window"));
    assert_eq!(windows.map(|(_, quota)| capacity(&quota)).collect::<Vec<_>>(), [buckets / 4; 2]);
}

#[test]
fn an_exact_limit_cannot_evict() {
    let quota = bucket(10, 10, DAY);
    let both = limit("flooded", &quota).with_eviction(true).with_exact(true);
    assert!(
        Plan::compile(vec![both], Unmatched::Allow).unwrap_err().message.contains("cannot evict")
    );
}

#[test]
fn a_full_store_loads_whole_and_a_reload_with_eviction_ends_its_lockout() {
    for (name, quota) in each_to_flood(10, DAY) {
        let (alone, limiter) =
            (start(plan_of(vec![limit("flooded", &quota)])), start(plan(&quota)));
        let all = flood(&alone, 1);
        assert_eq!((load(&limiter, &save(&alone)), limiter.usage().entries), (0, all), "{name}");
        assert_eq!(spend(&limiter, "flooded", ("user", 100), 1), 0, "{name}");
        limiter.replace(START, evicting(&quota)).unwrap();
        for limit in ["other", "flooded"] {
            assert_eq!(spend(&limiter, limit, ("user", 100), 1), 100, "{name}: {limit}");
        }
    }
}

#[test]
fn a_load_that_does_not_fit_loses_the_lightest_keys_of_the_largest_limit() {
    for (name, quota) in each_to_flood(10, DAY) {
        let (large, small) = (Limiter::new(plan(&quota), store(16 * MEMORY)), start(plan(&quota)));
        spend(&large, "flooded", ("spent", 200), 10);
        spend(&large, "other", ("user", 1_000), 1);
        flood(&large, 1);
        assert_eq!(load(&small, &save(&large)) + small.usage().entries, FLOOD + 1_200, "{name}");
        assert_eq!(spend(&small, "flooded", ("spent", 200), 1), 0, "{name}");
        assert_eq!(spend(&small, "other", ("user", 1_000), 10), 0, "{name}");
        assert_eq!(spend(&small, "other", ("new", 100), 1), 100, "{name}");
    }
}

#[test]
fn a_journal_forgets_evicted_keys() {
    let [first, second] = [(); 2].map(|()| start(evicting(&bucket(10, 10, DAY))));
    first.saver().track(START, SaveScope::Lasting, true);
    let mut journal = Vec::new();
    for round in 0..100 {
        spend(&first, "flooded", (&format!("{round}-"), 500), 1);
        first.saver().save_changes(
            START,
            SaveScope::Lasting,
            (StorePart::START, usize::MAX),
            &mut journal,
        );
    }
    assert_eq!((load(&second, &journal), second.usage().entries), (0, first.usage().entries));
}
