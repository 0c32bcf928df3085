//! Limits whose checks name their plans.

mod memory;
mod precedence;

use limiter::internals::{LoadMode, StorePart};
use limiter::{
    Calendar, CalendarSpan, Limit, Limiter, Op, Plan, Quota, Rate, Request, ReserveOptions,
    Settlement, Unmatched, Window,
};
use proptest::prelude::*;

use crate::exact::{Leader, member_with};
use crate::support::{DAY, HOUR, MS, SECOND, START, bucket, limiter, submit};

const ALGORITHMS: usize = 5;

/// `units` a day, by one of the [`ALGORITHMS`].
fn daily(algorithm: usize, limit: u64) -> Quota {
    match algorithm {
        0 => bucket(limit, limit, DAY),
        1 => Quota::LeakyBucket { rate: Rate::per_day(limit), burst: limit, queue: true },
        2 => Quota::FixedWindow { limit, window: Window::Period(DAY) },
        3 => Quota::SlidingWindow { limit, period_ns: DAY },
        _ => Quota::SlidingLog { limit, period_ns: DAY },
    }
}

/// It admits 5 by itself, 10 in `free`, 40 in `pro` and 100 in `gold`.
fn api(algorithm: usize) -> Limit {
    let plans = [("free", 10), ("pro", 40), ("gold", 100)]
        .map(|(name, units)| (name, daily(algorithm, units)));
    let uncounted = [("suspended", Quota::Deny), ("partner", Quota::Unlimited)];
    Limit::new("api", daily(algorithm, 5))
        .with_named_plans("plan", plans.into_iter().chain(uncounted))
}

fn compiled(limit: Limit) -> Plan {
    Plan::compile(vec![limit], Unmatched::Allow).unwrap()
}

/// A check of `key` that names `plan`, unless that is empty.
fn naming<'a>(key: &'a str, plan: &'a str) -> Request<'a> {
    let request = Request::check(b"/", key.as_bytes());
    if plan.is_empty() { request } else { request.with_attribute(b"plan", plan.as_bytes()) }
}

fn passed(limiter: &Limiter, now_ns: u64, request: &Request<'_>, calls: usize) -> usize {
    (0..calls).filter(|_| submit(limiter, now_ns, request).allowed).count()
}

/// How many of so many `calls` of `ann` pass under `plan`.
fn ann(limiter: &Limiter, plan: &str, calls: usize) -> usize {
    passed(limiter, START, &naming("ann", plan), calls)
}

fn left(limiter: &Limiter, plan: &str) -> u64 {
    submit(limiter, START, &naming("ann", plan).with_op(Op::Peek)).remaining.unwrap()
}

fn listed_plan(limiter: &Limiter, key: &str) -> Option<String> {
    limiter.usage_reader("api").unwrap().read(START, key.as_bytes()).plan.map(str::to_owned)
}

#[test]
fn the_usage_stays_when_the_plan_changes() {
    for algorithm in 0..ALGORITHMS {
        let limiter = limiter(vec![api(algorithm)]);
        assert_eq!(ann(&limiter, "", 3), 3);
        assert_eq!(ann(&limiter, "free", 20), 7, "{algorithm}");
        assert_eq!(ann(&limiter, "gold", 60), 60, "{algorithm}");
        // The debt of a small bucket ends at one burst, and the rest is remembered.
        assert_eq!(ann(&limiter, "free", 20), 0, "{algorithm}");
        assert_eq!(ann(&limiter, "suspended", 1), 0);
        assert_eq!(ann(&limiter, "PRO", 20), 0, "{algorithm}");
        assert_eq!(ann(&limiter, "gold", 200), 30, "{algorithm}");
        assert_eq!(ann(&limiter, "partner", 200), 200);
        assert_eq!(ann(&limiter, "gold", 1), 0, "{algorithm}");
    }
}

/// The small plan cut the level to two of its bursts, and usage of under two seconds was not remembered.
#[test]
fn alternating_plans_of_a_second_gains_nothing() {
    let pro = [("pro", bucket(100, 100, SECOND))];
    let limit = || Limit::new("api", bucket(10, 10, SECOND)).with_named_plans("plan", pro.clone());
    let admitted = |others: usize| {
        let limiter = limiter(vec![limit()]);
        let step = |now_ns| {
            passed(&limiter, now_ns, &naming("ann", "pro"), 100)
                + passed(&limiter, now_ns, &naming("ann", ""), others)
        };
        (0..100).map(|at| step(START + at * 30 * MS)).sum::<usize>()
    };
    let (steady, alternating) = (admitted(0), admitted(1));
    assert!(steady > 390 && (350..=steady).contains(&alternating), "{steady}, {alternating}");
}

/// Remembered usage had whole units, so each change took back what had refilled since the last one.
#[test]
fn plans_that_alternate_faster_than_a_unit_refills_keep_that_refill() {
    for (period_ns, is_exact) in [(100 * SECOND, false), (SECOND, false), (HOUR, true)] {
        let pro = [("pro", bucket(100, 100, period_ns))];
        let limit = Limit::new("api", bucket(10, 10, period_ns)).with_named_plans("plan", pro);
        let limit = limit.with_exact(is_exact);
        let limiter = if is_exact { member_with(compiled(limit)) } else { limiter(vec![limit]) };
        let mut leader = Leader::default();
        let mut passes =
            |now_ns, plan| leader.decide(&limiter, now_ns, &naming("ann", plan)).allowed;
        assert!((0..100).all(|_| passes(START, "pro")));
        let times = (1..=905).map(|step| START + step * period_ns / 1_000);
        let refilled = times.filter(|now_ns| !passes(*now_ns, "") && passes(*now_ns, "pro"));
        assert_eq!(refilled.count(), 90, "{period_ns}, {is_exact}");
    }
}

#[test]
fn a_key_of_several_parts_has_plans_too() {
    let limiter = limiter(vec![api(2).with_key("{org}:{endpoint}")]);
    let of = |org: &'static str, plan| naming("any", plan).with_attribute(b"org", org.as_bytes());
    let calls = [("acme", "free"), ("acme", "pro"), ("other", "pro")];
    assert_eq!(calls.map(|(org, plan)| passed(&limiter, START, &of(org, plan), 99)), [10, 30, 40]);
}

#[test]
fn a_peek_answers_under_its_plan_and_changes_none() {
    for algorithm in 0..ALGORITHMS {
        let limiter = limiter(vec![api(algorithm)]);
        assert_eq!(ann(&limiter, "gold", 35), 35);
        assert_eq!(["", "free", "pro", "gold"].map(|it| left(&limiter, it)), [0, 0, 5, 65]);
        assert_eq!(listed_plan(&limiter, "ann").as_deref(), Some("gold"));
        assert_eq!(ann(&limiter, "free", 1), 0);
        assert_eq!(left(&limiter, "gold"), 65, "{algorithm}");
        assert_eq!(listed_plan(&limiter, "ann").as_deref(), Some("free"));
        assert_eq!(limiter.last_plans(START, &naming("ann", "")), [("plan".into(), "free".into())]);
        assert_eq!(limiter.last_plans(START, &naming("ann", "gold")), []);
    }
}

#[test]
fn a_bucket_refills_at_the_pace_of_its_last_check() {
    let limiter = limiter(vec![api(0)]);
    assert_eq!(ann(&limiter, "free", 10), 10);
    assert_eq!(ann(&limiter, "gold", 90), 90);
    // Neither a suspension nor a request that only settles makes it that of another plan.
    assert_eq!(ann(&limiter, "suspended", 1), 0);
    submit(&limiter, START, &naming("ann", "free").with_op(Op::Refund));
    submit(&limiter, START, &naming("ann", "").with_op(Op::Debit));
    assert_eq!(listed_plan(&limiter, "ann").as_deref(), Some("gold"));
    assert_eq!(passed(&limiter, START + 6 * HOUR, &naming("ann", "gold"), 99), 25);
}

#[test]
fn a_debit_counts_under_the_plan_that_it_names() {
    let limiter = limiter(vec![api(0)]);
    assert_eq!(ann(&limiter, "free", 1), 1);
    submit(&limiter, START, &naming("ann", "gold").with_op(Op::Debit).with_cost(80));
    assert_eq!(left(&limiter, "gold"), 19);
}

#[test]
fn an_unknown_plan_gets_the_limits_own_quota_and_is_noted() {
    let limiter = limiter(vec![api(0)]);
    let noted = || limiter.plan().rules()[0].unknown_plan();
    assert_eq!(ann(&limiter, "", 1) + ann(&limiter, "free", 1), 2);
    limiter.why(START, &naming("ann", "platinum")).unwrap();
    assert_eq!(noted(), None);
    assert_eq!(ann(&limiter, "platinum", 99), 3);
    assert_eq!(noted(), Some((START, b"platinum".into())));
}

proptest! {
    /// One plan has a large burst, and the other a fast refill. Each admits only what it would if
    /// all of the key's usage had been its own.
    #[test]
    fn alternating_plans_gains_nothing(
        steps in proptest::collection::vec((any::<bool>(), 0..3_000_u64, 1..150_usize), 1..60),
    ) {
        let plans = [("deep", bucket(100, 100, HOUR)), ("quick", bucket(10, 10, SECOND))];
        let limit = Limit::new("api", bucket(1, 1, HOUR)).with_named_plans("plan", plans);
        let limiter = limiter(vec![limit]);
        let mut now_ns = START;
        let mut admitted = [passed(&limiter, now_ns, &naming("ann", "deep"), 50), 0];
        for (is_quick, pause_ms, calls) in steps {
            now_ns += pause_ms * MS;
            limiter.sweep(now_ns, limiter.sweep_round());
            let request = naming("ann", if is_quick { "quick" } else { "deep" });
            let count = passed(&limiter, now_ns, &request, calls);
            admitted[usize::from(is_quick)] += count;
            let [deep, quick] = admitted.map(|it| it as u64);
            let elapsed_ns = now_ns - START;
            prop_assert!(quick <= 10 + 10 * elapsed_ns / SECOND);
            // What is spent under another plan is remembered in whole units.
            let deep_max = 101 + 100 * elapsed_ns / HOUR;
            prop_assert!(is_quick || count == 0 || deep + quick <= deep_max, "{admitted:?}");
        }
    }
}

#[test]
fn a_plan_that_could_give_a_fresh_quota_is_refused() {
    let monthly = |zone| {
        let window = Window::Calendar(Calendar::new(CalendarSpan::Month, zone).unwrap());
        Quota::FixedWindow { limit: 5, window }
    };
    let error = |limit: Limit, plan: Quota| {
        let limit = limit.with_named_plans("plan", [("pro", plan)]);
        Plan::compile(vec![limit], Unmatched::Allow).unwrap_err().message
    };
    for (own, plan) in [
        (monthly("UTC"), monthly("Europe/Berlin")),
        (monthly("UTC"), daily(2, 5)),
        (daily(3, 5), Quota::SlidingWindow { limit: 5, period_ns: HOUR }),
        (daily(4, 5), Quota::SlidingLog { limit: 5, period_ns: HOUR }),
    ] {
        assert!(error(Limit::new("l", own), plan).contains("the same period"));
    }
    let by_plan = Limit::new("l", daily(0, 5)).with_key("{key}:{plan}");
    assert!(error(by_plan, daily(0, 9)).contains("drop it from `key`"));
    assert!(error(Limit::new("l", daily(0, 5)), daily(2, 9)).contains("algorithm of its limit"));
}

#[test]
fn a_limit_has_at_most_256_plans() {
    let with = |count: u64| {
        let plans = (1..=count).map(|units| (format!("plan {units}"), daily(0, units)));
        Plan::compile(
            vec![Limit::new("api", daily(0, 1)).with_named_plans("plan", plans)],
            Unmatched::Allow,
        )
    };
    assert_eq!([0, 256, 257].map(|count| with(count).is_ok()), [false, true, false]);
}

#[test]
fn the_usage_and_the_plan_survive_a_restart() {
    for algorithm in 0..ALGORITHMS {
        for last in ["gold", "free"] {
            let before = limiter(vec![api(algorithm)]);
            assert_eq!(ann(&before, "gold", 70), 70);
            passed(&before, START, &naming("ann", last).with_cost(1_000), 1);
            let mut saved = Vec::new();
            before.saver().save_lasting(START, (StorePart::START, usize::MAX), &mut saved);
            let renamed =
                api(algorithm).with_named_plans("plan", [("golden", daily(algorithm, 100))]);
            for (limit, plan, listed) in
                [(api(algorithm), "gold", Some(last)), (renamed, "golden", None)]
            {
                let after = limiter(vec![limit]);
                let counts = after.saver().load(START, 0, &saved, LoadMode::Replace);
                assert_eq!((counts.unknown, counts.dropped), (0, 0));
                assert_eq!(listed_plan(&after, "ann").as_deref(), listed);
                assert_eq!(ann(&after, plan, 99), 30, "{algorithm}, from {last} to {plan}");
            }
        }
    }
}

#[test]
fn the_usage_stays_when_a_reload_adds_edits_renames_or_removes_the_plans() {
    for algorithm in 0..ALGORITHMS {
        let plain = Limit::new("api", daily(algorithm, 5));
        let with =
            |name, units| plain.clone().with_named_plans("plan", [(name, daily(algorithm, units))]);
        let limiter = limiter(vec![plain.clone()]);
        assert_eq!(ann(&limiter, "pro", 9), 5);
        for (limit, plan, admitted) in [
            (with("pro", 40), "pro", 35),
            (with("pro", 50), "pro", 10),
            (with("business", 70), "business", 20),
            (plain.clone(), "business", 0),
            (with("pro", 90), "pro", 20),
        ] {
            let replaced = limiter.replace(START, compiled(limit)).unwrap();
            assert_eq!((replaced.changed, replaced.added, replaced.removed), (1, 0, 0));
            assert_eq!(ann(&limiter, plan, 99), admitted, "{algorithm}, {plan}");
            assert_eq!(limiter.retired().buckets, 0);
        }
    }
}

#[test]
fn slots_stay_taken_when_the_plan_changes() {
    let slots = |limit| Quota::Concurrency { limit, lease_ns: HOUR };
    let limit = Limit::new("api", slots(1))
        .with_named_plans("plan", [("free", slots(2)), ("pro", slots(9))]);
    let limiter = limiter(vec![limit]);
    let reserve = |plan| -> Vec<_> {
        let reserved =
            |_| limiter.reserve(START, &[naming("ann", plan)], &ReserveOptions::default());
        (0..20).filter_map(|at| Some(reserved(at).unwrap().reservation?.id)).collect()
    };
    let mut held = reserve("free");
    held.extend(reserve("pro"));
    assert_eq!((held.len(), reserve("free").len(), reserve("pro").len()), (9, 0, 0));
    for id in &held[1..] {
        limiter.settle_reservation(START, *id, &Settlement::Release).unwrap();
    }
    assert_eq!((reserve("free").len(), reserve("pro").len()), (1, 7));
}

#[test]
fn a_commit_settles_under_the_plan_that_the_key_has_by_then() {
    for algorithm in 0..ALGORITHMS {
        for (used, expected) in [(3, 96), (60, 39)] {
            let limiter = limiter(vec![api(algorithm)]);
            let estimate = naming("ann", "free").with_cost(8);
            let reserved = limiter.reserve(START, &[estimate], &ReserveOptions::default());
            let id = reserved.unwrap().reservation.unwrap().id;
            assert_eq!(ann(&limiter, "gold", 1), 1);
            let costs = naming("ann", "").with_cost(used).costs;
            limiter.settle_reservation(START, id, &Settlement::Commit(costs)).unwrap();
            assert_eq!(listed_plan(&limiter, "ann").as_deref(), Some("gold"));
            assert_eq!(left(&limiter, "gold"), expected, "{algorithm}");
        }
    }
}

#[test]
fn the_leader_of_an_exact_limit_decides_by_the_plan() {
    for algorithm in 0..ALGORITHMS {
        let member = member_with(compiled(api(algorithm).with_exact(true)));
        let mut leader = Leader::default();
        let steps = [("free", 20), ("gold", 60), ("free", 20), ("", 20), ("pro", 20), ("gold", 99)];
        let admitted = steps.map(|(plan, calls)| {
            (0..calls)
                .filter(|_| leader.decide(&member, START, &naming("ann", plan)).allowed)
                .count()
        });
        assert_eq!(admitted, [10, 60, 0, 0, 0, 30], "{algorithm}");
    }
}

#[test]
fn the_fingerprint_has_the_plans_but_not_their_order() {
    let of = |attribute, plans: &[(&'static str, u64)]| {
        let plans = plans.iter().map(|(name, units)| (*name, daily(0, *units)));
        compiled(api(0).with_named_plans(attribute, plans)).fingerprint()
    };
    let usual = of("plan", &[("a", 1), ("b", 2)]);
    assert_eq!(usual, of("plan", &[("b", 2), ("a", 1)]));
    assert_ne!(usual, of("tier", &[("a", 1), ("b", 2)]));
    assert_ne!(usual, of("plan", &[("a", 1), ("b", 3)]));
    assert_ne!(usual, of("plan", &[("a", 1), ("c", 2)]));
}
