//! Reloads keep the usage, and one plan decides each request.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use limiter::internals::{Members, ShareConfig, View, ViewMember, member_id};
use limiter::{
    Limit, Limiter, Op, Plan, Quota, Rate, Replaced, Request, StoreConfig, Unmatched, WhenFull,
    Window,
};

use crate::share::{ALL, sender, view};
use crate::support::{
    HOUR, MS, SECOND, START, at, bounded, bucket, check, limiter, over, passes, per_key,
};

fn plan(limits: Vec<Limit>) -> Plan {
    Plan::compile(limits, Unmatched::Allow).unwrap()
}

fn one(quota: Quota) -> Plan {
    plan(vec![Limit::new("l", quota)])
}

fn fixed(limit: u64, period_ns: u64) -> Quota {
    Quota::FixedWindow { limit, window: Window::Period(period_ns) }
}

/// Returns how many rules were kept, changed, added and removed.
fn replace(limiter: &Limiter, now_ns: u64, plan: Plan) -> [usize; 4] {
    let Replaced { kept, changed, added, removed, .. } = limiter.replace(now_ns, plan).unwrap();
    [kept, changed, added, removed]
}

/// LM-02: reloading the same limits changes nothing.
#[test]
fn the_same_limits_again_change_nothing() {
    let quota = bucket(10, 1, 60 * SECOND);
    let limiter = per_key(quota.clone());
    assert_eq!(passes(&limiter, START, "k", 10), 10);
    for step in 0..100 {
        let now = START + step * 300 * MS;
        let replaced = replace(&limiter, now, one(quota.clone()));
        assert_eq!(replaced, [1, 0, 0, 0]);
        let verdict = check(&limiter, now, "k");
        assert!(!verdict.allowed);
        assert_eq!(verdict.retry_after.to_ms(), Some(60_000 - step * 300));
    }
}

/// Settings other than the parameters also count as a change.
#[test]
fn a_limit_with_changed_matching_keeps_its_usage() {
    let limit = || Limit::new("l", bucket(10, 1, HOUR));
    let limiter = limiter(vec![limit()]);
    assert_eq!(passes(&limiter, START, "k", 4), 4);
    let changed = [0, 1, 0, 0];
    let shadow = limit().with_shadow(true);
    assert_eq!(replace(&limiter, START, plan(vec![shadow])), changed);
    let mut matching = limit();
    matching = matching.with_selector(limiter::Selector::default().with_endpoints(["/*"]));
    assert_eq!(replace(&limiter, START, plan(vec![matching])), changed);
    assert_eq!(replace(&limiter, START, plan(vec![limit()])), changed);
    let kept = [1, 0, 0, 0];
    assert_eq!(replace(&limiter, START, plan(vec![limit()])), kept);
    assert_eq!(passes(&limiter, START, "k", 10), 6);
}

/// LM-03: a raised limit applies to active keys at once, and their usage still counts.
#[test]
fn a_raised_limit_reaches_keys_in_use() {
    let window = per_key(fixed(5, HOUR));
    assert_eq!(passes(&window, START, "k", 5), 5);
    let replaced = replace(&window, START, one(fixed(12, HOUR)));
    assert_eq!(replaced, [0, 1, 0, 0]);
    let verdict = check(&window, START, "k");
    assert_eq!((verdict.allowed, verdict.limit, verdict.remaining), (true, Some(12), Some(6)));

    let drained = per_key(bucket(10, 10, HOUR));
    assert_eq!(passes(&drained, START, "k", 10), 10);
    replace(&drained, START + SECOND, one(bucket(100, 100, HOUR)));
    let verdict = check(&drained, START + SECOND, "k");
    assert_eq!((verdict.allowed, verdict.limit, verdict.remaining), (true, Some(100), Some(89)));
}

/// Usage above a lowered limit becomes debt, with the usual bound.
#[test]
fn a_lowered_limit_turns_excess_usage_into_debt() {
    let limiter = per_key(bucket(100, 1, SECOND));
    assert_eq!(passes(&limiter, START, "a", 15), 15);
    assert_eq!(passes(&limiter, START, "b", 90), 90);
    replace(&limiter, START, one(bucket(10, 1, SECOND)));
    // `a` waits for five units of debt and its cost. The debt of `b` is capped at one burst.
    assert_eq!(check(&limiter, START, "a").retry_after.to_ms(), Some(6_000));
    assert_eq!(check(&limiter, START, "b").retry_after.to_ms(), Some(11_000));
    let log = per_key(Quota::SlidingLog { limit: 9, period_ns: 60 * SECOND });
    (0..9).for_each(|n| assert!(check(&log, START + n * SECOND, "k").allowed));
    replace(&log, START + 9 * SECOND, one(Quota::SlidingLog { limit: 3, period_ns: 60 * SECOND }));
    // Seven of the nine units must expire first.
    assert_eq!(check(&log, START + 9 * SECOND, "k").retry_after.to_ms(), Some(57_000));
}

/// LM-06: a changed window keeps the usage, and so does a re-added limit.
#[test]
fn a_changed_window_begins_afresh() {
    let t = |seconds: u64| 24 * HOUR + seconds * SECOND;
    let limiter = per_key(fixed(5, HOUR));
    assert_eq!(passes(&limiter, t(100), "k", 5), 5);
    replace(&limiter, t(110), one(fixed(5, 60 * SECOND)));
    assert_eq!(passes(&limiter, t(119), "k", 6), 5);
    let denied = check(&limiter, t(119), "k");
    assert_eq!((denied.allowed, denied.retry_after.to_ms()), (false, Some(1_000)));
    assert_eq!(check(&limiter, t(120), "k").remaining, Some(4));

    let others = || vec![Limit::new("other", bucket(1, 1, SECOND))];
    let replaced = replace(&limiter, t(121), plan(others()));
    assert_eq!(replaced, [0, 0, 1, 1]);
    assert_eq!(limiter.usage().entries, 0);
    replace(&limiter, t(122), one(fixed(5, 60 * SECOND)));
    assert_eq!(check(&limiter, t(122), "k").remaining, Some(3));
    replace(&limiter, t(123), one(fixed(9, HOUR)));
    assert_eq!(check(&limiter, t(123), "k").remaining, Some(3));
}

/// The usage is converted in units, whatever the rate.
#[test]
fn used_units_are_kept_by_every_algorithm() {
    let rate = |count, period_ns| Rate { count, period_ns };
    let leaky = |count, burst| Quota::LeakyBucket { rate: rate(count, HOUR), burst, queue: false };
    let sliding = |limit, period_ns| Quota::SlidingWindow { limit, period_ns };
    let log = |limit, period_ns| Quota::SlidingLog { limit, period_ns };
    for (before, after) in [
        (bucket(10, 7, HOUR), bucket(20, 13, HOUR)),
        (leaky(7, 10), leaky(13, 20)),
        (fixed(10, HOUR), fixed(20, HOUR)),
        (sliding(10, HOUR), sliding(20, HOUR)),
        (sliding(10, HOUR), sliding(20, 3 * HOUR)),
        (log(10, HOUR), log(20, 2 * HOUR)),
    ] {
        let limiter = per_key(before.clone());
        assert_eq!(passes(&limiter, START, "k", 6), 6, "{before:?}");
        replace(&limiter, START, one(after.clone()));
        assert_eq!(passes(&limiter, START, "k", 20), 14, "{before:?} to {after:?}");
        replace(&limiter, START, one(before.clone()));
        assert_eq!(passes(&limiter, START, "k", 1), 0, "{after:?} to {before:?}");
        assert_eq!(passes(&limiter, START, "fresh", 20), 10);
    }
}

/// A thousand conversions between coprime rates round the usage up by less than one unit.
#[test]
fn rounding_hands_nothing_out() {
    let limiter = per_key(bucket(100, 7, HOUR));
    assert_eq!(passes(&limiter, START, "k", 50), 50);
    for _ in 0..500 {
        replace(&limiter, START, one(bucket(90, 11, HOUR)));
        replace(&limiter, START, one(bucket(100, 7, HOUR)));
    }
    let left = passes(&limiter, START, "k", 100);
    assert!((49..=50).contains(&left), "{left}");
}

/// Buckets and counters do not depend on a limit's position.
#[test]
fn limits_that_move_in_the_file_keep_everything() {
    let (a, b) = (bucket(10, 1, HOUR), bucket(20, 1, HOUR));
    let limits = |names: &[(&str, &Quota)]| {
        let limit = |(name, quota): &(&str, &Quota)| Limit::new(*name, (*quota).clone());
        names.iter().map(limit).collect::<Vec<_>>()
    };
    let limiter = limiter(limits(&[("a", &a), ("b", &b)]));
    assert_eq!(passes(&limiter, START, "k", 4), 4);
    let c = bucket(3, 1, HOUR);
    replace(&limiter, START, plan(limits(&[("c", &c), ("b", &b), ("a", &a)])));
    let counts = || {
        let (plan, counts) = (limiter.plan(), limiter.counts());
        let rules = plan.rules().iter().map(|rule| rule.name().to_owned());
        rules.zip(counts.rules.iter().map(|it| (it.allowed, it.units))).collect::<Vec<_>>()
    };
    let named = |name: &str, count| (name.to_owned(), count);
    assert_eq!(counts(), [named("c", (0, 0)), named("b", (4, 4)), named("a", (4, 4))]);
    let mut request = Request::check(b"", b"k");
    request.details = true;
    let left = limiter.decide(START, &request).unwrap().details;
    let left: Vec<_> = left.iter().map(|it| (it.limit_name, it.remaining)).collect();
    assert_eq!(left, [("c", Some(2)), ("b", Some(15)), ("a", Some(5))]);
    // A new limit that reuses a slot starts without usage.
    replace(&limiter, START, plan(limits(&[("b", &b)])));
    replace(&limiter, START, plan(limits(&[("d", &a), ("b", &b), ("e", &a)])));
    assert_eq!(counts(), [named("d", (0, 0)), named("b", (5, 5)), named("e", (0, 0))]);
    assert_eq!(passes(&limiter, START, "k", 20), 10);
}

/// Another algorithm has other buckets.
#[test]
fn a_limit_that_stops_counting_keeps_its_usage() {
    let counted = bucket(5, 1, HOUR);
    let limiter = per_key(counted.clone());
    assert_eq!(passes(&limiter, START, "k", 5), 5);
    replace(&limiter, START, one(Quota::Deny));
    assert_eq!((passes(&limiter, START, "k", 1), limiter.usage().entries), (0, 0));
    replace(&limiter, START, one(Quota::Unlimited));
    assert_eq!(passes(&limiter, START, "k", 9), 9);
    replace(&limiter, START, one(counted));
    assert_eq!(passes(&limiter, START, "k", 9), 0);
    let replaced = replace(&limiter, START, one(fixed(5, HOUR)));
    assert_eq!(replaced, [0, 0, 1, 1]);
    assert_eq!(passes(&limiter, START, "k", 9), 5);
}

/// A reload treats overrides like limits.
#[test]
fn overrides_keep_their_own_counts() {
    let limit = |burst| {
        Limit::new("l", bucket(9, 1, HOUR)).with_overrides([over(at("/x"), bucket(burst, 1, HOUR))])
    };
    let limiter = limiter(vec![limit(4)]);
    let submit = |endpoint: &'static [u8]| {
        limiter.decide(START, &Request::check(endpoint, b"k")).unwrap().verdict.remaining
    };
    assert_eq!((submit(b"/x"), submit(b"/x"), submit(b"/y")), (Some(3), Some(2), Some(8)));
    replace(&limiter, START, plan(vec![limit(6)]));
    assert_eq!((submit(b"/x"), submit(b"/y")), (Some(3), Some(7)));
    replace(&limiter, START, one(bucket(9, 1, HOUR)));
    assert_eq!((submit(b"/x"), submit(b"/y")), (Some(6), Some(5)));
    replace(&limiter, START, plan(vec![limit(6)]));
    assert_eq!((submit(b"/x"), submit(b"/y")), (Some(2), Some(4)));
}

/// Adding a log to a plan of levels lowers the number of entries that fit.
#[test]
fn limits_of_another_kind_stay_within_the_memory() {
    let limiter = bounded(vec![Limit::new("l", bucket(9, 1, HOUR))], u64::MAX, WhenFull::Deny);
    let most = limiter.usage().entries_max;
    let log = Quota::SlidingLog { limit: 100, period_ns: HOUR };
    let both = vec![Limit::new("l", bucket(9, 1, HOUR)), Limit::new("log", log)];
    replace(&limiter, START, plan(both));
    assert!(limiter.usage().entries_max < most, "a mixed plan fits fewer entries");
    assert_eq!(passes(&limiter, START, "k", 20), 9);
    replace(&limiter, START, one(bucket(9, 1, HOUR)));
    assert_eq!(limiter.usage().entries_max, most);
}

/// A reload converts a level exactly, even if its ticks have wrapped since the last access.
#[test]
fn a_long_idle_time_before_the_change_is_exact() {
    let limiter = per_key(bucket(1_000, 1_000_000_000, SECOND));
    assert_eq!(passes(&limiter, START, "k", 1_000), 1_000);
    let later = START + 400 * 24 * HOUR;
    replace(&limiter, later, one(bucket(2_000, 1, SECOND)));
    assert_eq!(limiter.usage().entries, 0, "it had filled long ago");
    assert_eq!(passes(&limiter, later, "k", 3_000), 2_000);
}

/// The overflow bucket keeps its usage too.
#[test]
fn the_overflow_bucket_is_kept_too() {
    let limiter = bounded(vec![Limit::new("l", bucket(10, 1, HOUR))], 64, WhenFull::Overflow);
    for n in 0..400 {
        check(&limiter, START, &format!("filler-{n}"));
    }
    assert!(limiter.counts().full > 0);
    assert_eq!(passes(&limiter, START, "late", 20), 0, "the fillers used the shared bucket up");
    replace(&limiter, START, plan(vec![Limit::new("l", bucket(15, 1, HOUR)).with_eviction(false)]));
    let late = passes(&limiter, START, "late", 20);
    assert!(late <= 5, "{late}");
    replace(&limiter, START, plan(vec![Limit::new("m", bucket(10, 1, HOUR))]));
    assert_eq!(passes(&limiter, START, "late", 20), 10);
}

/// A reload converts unreplicated usage and hot state in units.
#[test]
fn a_partitioned_member_keeps_its_usage() {
    let member = |index, name| ViewMember { index, id: Some(member_id(name)) };
    let view = View {
        members: vec![member(0, "a"), member(1, "b")],
        me: 0,
        reachable: Members::only(0),
        isolated: false,
    };
    let store = StoreConfig::new(1 << 20, [5; 16]);
    let share = ShareConfig { sync_interval_ns: 200 * MS, view };
    let limiter = Limiter::new_member(one(bucket(100, 1, HOUR)), store, share);
    assert_eq!(passes(&limiter, START, "k", 100), 50, "its partition quota");
    replace(&limiter, START, one(bucket(200, 7, HOUR)));
    // 50 of its 100 are used.
    assert_eq!(passes(&limiter, START, "k", 100), 50);
    replace(&limiter, START, one(bucket(100, 1, HOUR)));
    assert_eq!(passes(&limiter, START, "k", 100), 0);
}

/// A member counts all that a peer spends under the former limit, until the old bucket would have
/// refilled. The new parameters then bound the debt.
#[test]
fn a_member_keeps_excess_usage_until_it_would_have_refilled() {
    let store = StoreConfig::new(1 << 20, [5; 16]);
    let minute = 60 * SECOND;
    let [limiter, peer] = [0, 1].map(|me| {
        let share = ShareConfig { sync_interval_ns: 200 * MS, view: view(2, me, (0..2).collect()) };
        Limiter::new_member(one(bucket(1_000, 1_000, minute)), store, share)
    });
    let debit = Request::check(b"", b"k").with_op(Op::Debit).with_cost(900);
    replace(&limiter, START, one(bucket(10, 10, minute)));
    peer.decide(START, &debit).unwrap();
    let mut deltas = Vec::new();
    peer.replica().collect_due(START, false, ALL, &mut deltas);
    limiter.replica().receive(START, &deltas, sender(1), &mut Vec::new());
    let retry = |now_ns| {
        let peek = Request::check(b"", b"k").with_op(Op::Peek);
        limiter.decide(now_ns, &peek).unwrap().verdict.retry_after.to_secs()
    };
    let level = |now_ns| match limiter.why(now_ns, &debit).unwrap().limits[0]
        .applied
        .as_ref()
        .unwrap()
        .counted
    {
        limiter::internals::Counted::Bucket(_, it) => it.level / i128::from(it.per_unit),
        other => panic!("{other:?}"),
    };
    assert_eq!((level(START), retry(START)), (-890, Some(60 + (4 * 10 - 9) * 6 + 10)));
    limiter.replica().expire_larger_parameters(START + minute - 1);
    assert_eq!(level(START + minute), -880);
    limiter.replica().expire_larger_parameters(START + minute);
    // The bound is twice the usage that two nodes can have in flight, plus ten seconds of refill.
    assert_eq!(retry(START + minute), Some((4 * 10 - 9) * 6 + 10));
}

/// During concurrent reloads, no check fails or mixes two plans, and all usage counts once.
#[test]
fn no_check_meets_two_plans() {
    const CALLS: usize = 20_000;
    let limits = |prefix: &str| {
        let named = |name: &str| Limit::new(format!("{prefix}{name}"), bucket(1_000, 1, HOUR));
        let shared = Limit::new("total", bucket(30_000, 1, HOUR));
        plan(vec![named("1"), shared, named("2")])
    };
    let limiter = Limiter::new(limits("a"), StoreConfig::new(1 << 30, [5; 16]));
    let (allowed, is_over, start) = (AtomicUsize::new(0), AtomicBool::new(false), Barrier::new(5));
    let submit = |thread: usize| {
        let (limiter, allowed, start) = (&limiter, &allowed, &start);
        start.wait();
        for n in 0..CALLS {
            let key = format!("{}", (n * 7 + thread) % 50);
            let mut request = Request::check(b"", key.as_bytes());
            request.details = true;
            let decision = limiter.decide(START, &request).unwrap();
            let names: Vec<_> = decision.details.iter().map(|it| it.limit_name).collect();
            let is_a = names == ["a1", "total", "a2"];
            assert!(is_a || names == ["b1", "total", "b2"], "{names:?}");
            allowed.fetch_add(usize::from(decision.verdict.allowed), Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        let submit = &submit;
        let clients: Vec<_> = (0..4).map(|thread| scope.spawn(move || submit(thread))).collect();
        let replacer = scope.spawn(|| {
            start.wait();
            let mut replaced = 0;
            while !is_over.load(Ordering::Relaxed) || replaced < 100 {
                let prefix = if replaced % 2 == 0 { "b" } else { "a" };
                replace(&limiter, START, limits(prefix));
                replaced += 1;
            }
        });
        clients.into_iter().for_each(|client| client.join().unwrap());
        is_over.store(true, Ordering::Relaxed);
        replacer.join().unwrap();
    });
    let plan = limiter.plan();
    let names: BTreeSet<_> = plan.rules().iter().map(limiter::internals::Rule::name).collect();
    assert!(names.contains("total"));
    let total = plan.rules().iter().position(|rule| rule.name() == "total").unwrap();
    let allowed = allowed.into_inner();
    assert_eq!(limiter.counts().rules[total].allowed, allowed as u64);
    let left: usize = (0..50)
        .map(|key| {
            let mut peek = Request::check(b"", key.to_string().into_bytes().leak());
            (peek.op, peek.details) = (Op::Peek, true);
            let details = limiter.decide(START, &peek).unwrap().details;
            30_000 - usize::try_from(details[1].remaining.unwrap()).unwrap()
        })
        .sum();
    assert_eq!(left, allowed, "the unchanged limit counted every check");
}
