//! No edit ends usage: the buckets of a rule that is gone return with it.

use limiter::internals::{LoadMode, OPERATIONS_MAX, SaveScope, SavedBucket, StorePart};
use limiter::{
    Calendar, CalendarSpan, Limit, Limiter, Op, Operation, OperationError, Plan, Quota, Rate,
    Reason, Request, ReserveOptions, Settlement, StoreConfig, Unmatched, WhenFull, Window,
};
use proptest::prelude::*;

use crate::lockouts;
use crate::support::{
    DAY, HOUR, SECOND, START, bucket, check, keys, over, passes, per_key, submit,
};

const EVERYTHING: (StorePart, usize) = (StorePart::START, usize::MAX);

/// `limit` units by each algorithm: per `period_ns`, or per month.
fn quotas(limit: u64, period_ns: u64) -> [Quota; 6] {
    let month = Window::Calendar(Calendar::new(CalendarSpan::Month, "UTC").unwrap());
    [
        bucket(limit, limit, period_ns),
        Quota::LeakyBucket { rate: Rate { count: limit, period_ns }, burst: limit, queue: false },
        Quota::FixedWindow { limit, window: Window::Period(period_ns) },
        Quota::FixedWindow { limit, window: month },
        Quota::SlidingWindow { limit, period_ns },
        Quota::SlidingLog { limit, period_ns },
    ]
}

fn plan(limits: Vec<Limit>) -> Plan {
    Plan::compile(limits, Unmatched::Allow).unwrap()
}

fn only(quota: &Quota) -> Plan {
    plan(vec![Limit::new("l", quota.clone())])
}

/// Each edit that takes the buckets from the limit `l` with `quota`.
fn edits(quota: &Quota) -> Vec<Plan> {
    let limit = || Limit::new("l", quota.clone());
    let other = quotas(100, HOUR).into_iter().find(|it| it.algorithm() != quota.algorithm());
    vec![
        plan(vec![]),
        plan(vec![Limit::new("renamed", quota.clone())]),
        only(&Quota::Unlimited),
        only(&Quota::Deny),
        only(&other.unwrap()),
        plan(vec![limit().with_key("{endpoint}:{key}")]),
        plan(vec![limit().with_unit("tokens")]),
        plan(vec![limit().with_exact(true)]),
        plan(vec![limit().with_per_node(true)]),
    ]
}

fn request(key: &str) -> Request<'_> {
    Request::check(b"", key.as_bytes())
}

fn left(limiter: &Limiter, now_ns: u64, key: &str) -> u64 {
    submit(limiter, now_ns, &request(key).with_op(Op::Peek)).remaining.unwrap()
}

fn saved(limiter: &Limiter, now_ns: u64) -> Vec<SavedBucket> {
    let mut buckets = Vec::new();
    limiter.saver().save_lasting(now_ns, EVERYTHING, &mut buckets);
    buckets
}

/// Starts a limiter with `plan` and the usage of `old`.
fn restarted(old: &Limiter, now_ns: u64, plan: Plan) -> Limiter {
    let config = StoreConfig::new(1 << 20, [5; 16]).with_entries_max(Some(1_000));
    let new = Limiter::new(plan, config);
    new.saver().load(now_ns, 0, &saved(old, now_ns), LoadMode::Replace);
    new
}

fn small(plan: Plan) -> Limiter {
    Limiter::new(plan, StoreConfig::new(64 << 10, [5; 16]))
}

fn set_override(
    limiter: &Limiter,
    limit: &str,
    key: &str,
    quota: Quota,
) -> Result<(), OperationError> {
    let operation = Operation::Override { request: request(key), limit, quota, for_ns: None };
    limiter.operate(START, &operation).map(drop)
}

#[test]
fn each_edit_can_be_undone_with_or_without_restarts() {
    for quota in quotas(100, HOUR) {
        for (index, (edit, same)) in edits(&quota).into_iter().zip(edits(&quota)).enumerate() {
            let limiter = small(only(&quota));
            passes(&limiter, START, "ann", 90);
            let wrong_start = restarted(&limiter, START, same);
            limiter.replace(START, edit).unwrap();
            assert_eq!((limiter.usage().entries, limiter.retired().buckets), (0, 1));
            passes(&limiter, START, "ann", 5);
            for edited in [&limiter, &wrong_start] {
                let right_start = restarted(edited, START, only(&quota));
                assert_eq!(left(&right_start, START, "ann"), 10, "edit {index} of {quota:?}");
                edited.replace(START, only(&quota)).unwrap();
                assert_eq!(left(edited, START, "ann"), 10, "edit {index} of {quota:?}");
            }
        }
    }
}

proptest! {
    #[test]
    fn a_retired_bucket_ages_like_a_live_one(
        steps in proptest::collection::vec((0..1_800_u64, 0..40_usize), 1..6),
        pauses_s in [0..4_000_u64, 0..4_000_u64],
    ) {
        for quota in quotas(100, HOUR) {
            let (control, edited) = (small(only(&quota)), small(only(&quota)));
            let mut now_ns = START;
            for (pause_s, calls) in &steps {
                now_ns += pause_s * SECOND;
                passes(&control, now_ns, "ann", *calls);
                passes(&edited, now_ns, "ann", *calls);
            }
            edited.replace(now_ns, plan(vec![])).unwrap();
            now_ns += pauses_s[0] * SECOND;
            edited.sweep(now_ns, edited.sweep_round());
            let edited = restarted(&edited, now_ns, plan(vec![]));
            now_ns += pauses_s[1] * SECOND;
            edited.replace(now_ns, only(&quota)).unwrap();
            for now_ns in [now_ns, now_ns + 600 * SECOND, now_ns + HOUR] {
                prop_assert_eq!(left(&edited, now_ns, "ann"), left(&control, now_ns, "ann"));
            }
        }
    }
}

#[test]
fn retired_buckets_end_with_their_usage() {
    for quota in quotas(100, HOUR) {
        let limiter = small(only(&quota));
        passes(&limiter, START, "ann", 90);
        limiter.replace(START, plan(vec![])).unwrap();
        let now_ns = START + 63 * DAY;
        assert_eq!(saved(&limiter, now_ns), []);
        limiter.sweep(now_ns, limiter.sweep_round());
        assert_eq!((limiter.retired().buckets, limiter.usage().table_bytes), (0, 0), "{quota:?}");
    }
}

#[test]
fn a_reset_after_the_return_stays_done() {
    let quota = bucket(100, 100, DAY);
    let limiter = small(only(&quota));
    passes(&limiter, START, "ann", 90);
    for reset in [true, false] {
        limiter.replace(START, plan(vec![])).unwrap();
        limiter.replace(START, only(&quota)).unwrap();
        if reset {
            let reset = Operation::Reset { request: request("ann"), limit: None };
            limiter.operate(START, &reset).unwrap();
        }
    }
    assert_eq!(left(&limiter, START, "ann"), 100);
}

#[test]
fn an_override_of_the_file_returns_with_its_usage() {
    let limit = || Limit::new("l", bucket(5, 5, DAY));
    let with = || plan(vec![limit().with_override(over(keys(&["ann"]), bucket(100, 100, DAY)))]);
    let limiter = small(with());
    passes(&limiter, START, "ann", 90);
    limiter.replace(START, plan(vec![limit()])).unwrap();
    assert_eq!(passes(&limiter, START, "ann", 9), 5);
    limiter.replace(START, with()).unwrap();
    assert_eq!(left(&limiter, START, "ann"), 10);
}

#[test]
fn usage_of_a_former_quota_is_still_remembered() {
    let (long, short) = (bucket(1_000, 1_000, 30 * DAY), bucket(10, 10, SECOND));
    let limiter = small(only(&long));
    passes(&limiter, START, "ann", 900);
    limiter.replace(START, only(&short)).unwrap();
    let now_ns = START + 100 * SECOND;
    limiter.replace(now_ns, plan(vec![])).unwrap();
    let limiter = restarted(&limiter, now_ns, plan(vec![]));
    limiter.replace(now_ns, only(&long)).unwrap();
    assert_eq!(left(&limiter, now_ns, "ann"), 100);
}

#[test]
fn an_operators_override_is_unlisted_until_it_returns_with_its_usage() {
    let quota = bucket(10, 10, DAY);
    for edit in edits(&quota) {
        let limiter = small(only(&quota));
        set_override(&limiter, "l", "ann", bucket(1_000, 1_000, 30 * DAY)).unwrap();
        set_override(&limiter, "l", "eve", Quota::Deny).unwrap();
        passes(&limiter, START, "ann", 900);
        limiter.replace(START, edit).unwrap();
        assert_eq!(limiter.overridden(START), []);
        limiter.replace(START, only(&quota)).unwrap();
        assert_eq!((left(&limiter, START, "ann"), passes(&limiter, START, "eve", 1)), (100, 0));
    }
}

#[test]
fn the_overrides_of_a_removed_limit_give_way_to_new_ones() {
    let limiter = per_key(bucket(10, 10, DAY));
    for key in 0..OPERATIONS_MAX {
        set_override(&limiter, "l", &key.to_string(), Quota::Deny).unwrap();
    }
    assert_eq!(set_override(&limiter, "l", "eve", Quota::Deny), Err(OperationError::Full));
    limiter.replace(START, plan(vec![Limit::new("new", bucket(10, 10, DAY))])).unwrap();
    set_override(&limiter, "new", "eve", Quota::Deny).unwrap();
    assert_eq!(passes(&limiter, START, "eve", 1), 0);
}

#[test]
fn a_block_returns_with_its_lockout() {
    let quota = bucket(1, 1, SECOND);
    let login = || lockouts::plan(Limit::new("l", quota.clone()));
    let shadow = lockouts::plan(Limit::new("l", quota.clone()).with_shadow(true));
    for edit in edits(&quota).into_iter().chain([only(&quota), shadow]) {
        let limiter = lockouts::start(login(), WhenFull::Overflow);
        passes(&limiter, START, "eve", 2);
        limiter.replace(START + SECOND, edit).unwrap();
        limiter.replace(START + 30 * SECOND, login()).unwrap();
        assert_eq!(check(&limiter, START + 59 * SECOND, "eve").reason, Reason::Limit);
        assert!(check(&limiter, START + 61 * SECOND, "eve").allowed);
    }
}

#[test]
fn the_lightest_retired_buckets_give_way_and_cost_no_live_key_its_room() {
    let quota = bucket(100, 100, DAY);
    let other = || plan(vec![Limit::new("other", quota.clone())]);
    let (control, limiter) = (small(other()), small(only(&quota)));
    let keys_max = limiter.usage().entries_max;
    passes(&limiter, START, "ann", 90);
    (1..keys_max).for_each(|key| _ = check(&limiter, START, &key.to_string()));
    limiter.replace(START, other()).unwrap();
    let first = limiter.retired();
    assert!(first.buckets > 0 && first.dropped > 0 && first.buckets + first.dropped == keys_max);

    for key in 0..2 * keys_max {
        let key = key.to_string();
        assert_eq!(check(&limiter, START, &key), check(&control, START, &key));
        assert!(limiter.usage().table_bytes <= 64 << 10);
    }
    assert!(limiter.retired().buckets < first.buckets);
    let limiter = restarted(&limiter, START, only(&quota));
    assert_eq!(left(&limiter, START, "ann"), 10);
}

#[test]
fn reservations_are_settled_while_their_limit_is_gone() {
    let slots = Quota::Concurrency { limit: 100, lease_ns: HOUR };
    for quota in quotas(100, DAY).into_iter().chain([slots.clone()]) {
        let limiter = small(only(&quota));
        let calls = [request("ann").with_cost(20)];
        let [committed, released, later] = [(); 3].map(|()| {
            let reserved = limiter.reserve(START, &calls, &ReserveOptions::default());
            reserved.unwrap().reservation.unwrap().id
        });
        limiter.replace(START, plan(vec![])).unwrap();
        limiter.saver().track(START, SaveScope::Lasting, false);
        let real = request("ann").with_cost(7);
        limiter.settle_reservation(START, committed, &Settlement::Commit(real.costs)).unwrap();
        limiter.settle_reservation(START, released, &Settlement::Release).unwrap();
        let mut changes = Vec::new();
        limiter.saver().save_changes(START, SaveScope::Lasting, EVERYTHING, &mut changes);
        assert_eq!(changes, saved(&limiter, START));

        limiter.replace(START, only(&quota)).unwrap();
        let before = left(&limiter, START, "ann");
        limiter.settle_reservation(START, later, &Settlement::Release).unwrap();
        let right = if quota == slots { [99, 100] } else { [73, 93] };
        assert_eq!([before, left(&limiter, START, "ann")], right, "{quota:?}");
    }
}
