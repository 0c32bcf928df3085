//! `Limiter::why` reports the matching and the buckets of a request, and changes nothing.

use limiter::internals::{
    CONSIDERED_MAX, Counted, Fit, Lack, Members, ShareConfig, View, ViewMember, Why, member_id,
};
use limiter::{Limit, Limiter, Missing, Op, Reason, Request, StoreConfig, Unmatched, WhenFull};

use crate::support::{
    HOUR, MS, START, at, attributes, bounded, bucket, check, keys, limiter, over, passes, submit,
};

/// A limit with overrides of every kind, and one that matches nearly nothing.
fn limits() -> Vec<Limit> {
    let small = bucket(5, 5, HOUR);
    let all = Limit::new("all", bucket(100, 100, HOUR)).with_overrides([
        over(at("POST /search"), small.clone()),
        over(attributes(&[("plan", "pro")]), small.clone()),
        over(keys(&["vip"]), small.clone()),
    ]);
    let login = Limit::new("login", small).with_selector(at("POST /login")).with_key("{ip}");
    vec![all, login]
}

/// The name and match result of each reported rule of the limit at `index`.
fn reported_rules<'w>(why: &'w Why<'_>, index: usize) -> Vec<(&'w str, Fit)> {
    let rules = why.limits[index].rules.iter();
    rules.map(|it| (why.plan.rules()[usize::from(it.index)].name(), it.fit.clone())).collect()
}

#[test]
fn overrides_are_listed_by_specificity_with_their_mismatches() {
    let limiter = limiter(limits());
    let request = Request::check(b"POST /search", b"alice").with_attribute(b"plan", b"pro");
    let why = limiter.why(START, &request).unwrap();
    assert_eq!(
        reported_rules(&why, 0),
        [
            ("all/key=vip", Fit::Lacks(vec![Lack::Key])),
            ("all/plan=pro", Fit::Decides),
            ("all/POST /search", Fit::LessSpecific),
            ("all", Fit::LessSpecific),
        ]
    );
    // The limit `login` is omitted, because it names neither the endpoint nor the key.
    assert_eq!((why.limits.len(), why.others), (1, 1));
    assert_eq!(why.next.verdict.limit_name, "all/~2");
    let request = Request::check(b"GET /", b"bob").with_attribute(b"plan", b"free");
    let why = limiter.why(START, &request).unwrap();
    let lacks = Fit::Lacks(vec![Lack::Attribute("plan".into())]);
    assert_eq!(reported_rules(&why, 0)[1], ("all/plan=pro", lacks));
    assert_eq!(reported_rules(&why, 0)[3], ("all", Fit::Decides));
}

#[test]
fn a_limit_that_names_the_endpoint_and_does_not_apply_says_why() {
    let tenant = Limit::new("tenant", bucket(5, 5, HOUR))
        .with_selector(attributes(&[("t", "1")]).with_endpoints(["/a"]));
    let limiter = limiter(vec![tenant, Limit::new("all", bucket(5, 5, HOUR))]);
    let why = limiter.why(START, &Request::check(b"/a", b"k")).unwrap();
    let lacks = Fit::Lacks(vec![Lack::Attribute("t".into())]);
    assert_eq!(reported_rules(&why, 0), [("tenant", lacks)]);
    assert!(why.limits[0].applied.is_none() && why.limits[1].applied.is_some());
    let elsewhere = limiter.why(START, &Request::check(b"/b", b"k")).unwrap();
    assert_eq!((elsewhere.limits.len(), elsewhere.others), (1, 1));
}

#[test]
fn only_the_nearest_misses_of_many_overrides_are_listed() {
    let two = |n: usize| {
        let pairs = [("plan".to_owned(), n.to_string()), ("zone".to_owned(), n.to_string())];
        let selector = limiter::Selector::default().with_attributes(pairs);
        over(selector, bucket(1, 1, HOUR))
    };
    let mut overrides: Vec<_> = (0..40).map(two).collect();
    overrides.push(over(attributes(&[("plan", "pro")]), bucket(1, 1, HOUR)));
    let limit = Limit::new("l", bucket(9, 9, HOUR)).with_overrides(overrides);
    let limiter = limiter(vec![limit]);
    let why = limiter.why(START, &Request::check(b"", b"k")).unwrap();
    assert_eq!(why.limits[0].left_out, 41 - CONSIDERED_MAX);
    let reported = reported_rules(&why, 0);
    assert_eq!(reported.len(), CONSIDERED_MAX + 1);
    assert!(reported.iter().any(|(name, _)| *name == "l/plan=pro"), "{reported:?}");
    assert_eq!(reported.last(), Some(&("l", Fit::Decides)));
}

#[test]
fn why_agrees_with_the_check() {
    let limiter = limiter(limits());
    let requests = [
        Request::check(b"POST /search", b"alice"),
        Request::check(b"POST /login", b"vip").with_attribute(b"ip", b"192.0.2.1"),
        Request::check(b"GET /", b"bob").with_attribute(b"plan", b"pro").with_cost(5),
        Request::check(b"POST /login", b"carol"),
    ];
    for round in 0..7 {
        for request in &requests {
            let why = limiter.why(START, request).unwrap();
            let peek = limiter.decide(START, &request.clone().with_op(Op::Peek)).unwrap();
            assert_eq!(why.next, peek, "{round}");
            assert!(!why.may_wait);
            let mut probed = request.clone();
            probed.details = true;
            let decided = limiter.decide(START, &probed).unwrap();
            let of_why: Vec<_> = why
                .limits
                .iter()
                .filter_map(|limit| limit.applied.as_ref()?.verdict.as_ref())
                .map(|verdict| (verdict.limit_name, verdict.allowed))
                .collect();
            let of_check: Vec<_> = decided
                .details
                .iter()
                .map(|verdict| (verdict.limit_name, verdict.allowed))
                .collect();
            assert_eq!(of_why, of_check);
            assert_eq!(why.next.verdict.allowed, decided.verdict.allowed);
        }
    }
}

#[test]
fn a_missing_attribute_is_reported() {
    let by_ip =
        |missing| Limit::new("l", bucket(5, 5, HOUR)).with_key("{ip}").with_missing(missing);
    let skips = limiter(vec![by_ip(Missing::Skip)]);
    let why = skips.why(START, &Request::check(b"", b"k")).unwrap();
    let applied = why.limits[0].applied.as_ref().unwrap();
    assert_eq!((applied.counted, applied.verdict.is_none()), (Counted::MissingAttribute, true));
    assert!(why.next.verdict.allowed);
    let denies = limiter(vec![by_ip(Missing::Deny)]);
    let why = denies.why(START, &Request::check(b"", b"k")).unwrap();
    assert_eq!(why.next.verdict.reason, Reason::Deny);
    assert_eq!((skips.counts().missing, denies.counts().missing), (0, 0));
}

#[test]
fn asking_why_changes_nothing() {
    let limiter = limiter(limits());
    passes(&limiter, START, "alice", 3);
    let before = (limiter.counts(), limiter.usage());
    for n in 0..100u32 {
        let key = n.to_le_bytes();
        let cost = u64::from(n % 7);
        let request = Request::check(b"POST /search", &key).with_cost(cost);
        limiter.why(START, &request).unwrap();
        limiter.why(START, &Request::check(b"", b"alice")).unwrap();
    }
    assert_eq!((limiter.counts(), limiter.usage()), before);
    assert_eq!(check(&limiter, START, "alice").remaining, Some(96));
    assert!(limiter.why(START, &Request::check(b"", b"")).is_err());
}

#[test]
fn why_reports_a_full_store_and_evicts_nothing() {
    for (when_full, reason) in [
        (WhenFull::Overflow, Reason::Ok),
        (WhenFull::Allow, Reason::Ok),
        (WhenFull::Deny, Reason::Full),
    ] {
        let limiter = bounded(vec![Limit::new("l", bucket(9, 9, HOUR))], 2, when_full);
        for key in ["a", "b"] {
            check(&limiter, START, key);
        }
        let request = Request::check(b"", b"c");
        let why = limiter.why(START, &request).unwrap();
        let counted = why.limits[0].applied.as_ref().unwrap().counted;
        assert_eq!(matches!(counted, Counted::Overflow(_)), when_full == WhenFull::Overflow);
        assert_eq!(why.next.verdict.reason, reason);
        assert_eq!((limiter.usage().entries, limiter.counts().full), (2, 0));
        // A check would evict an idle entry, but `why` must not.
        let later = START + HOUR;
        let why = limiter.why(later, &request).unwrap();
        let counted = why.limits[0].applied.as_ref().unwrap().counted;
        assert!(matches!(counted, Counted::Bucket(..)), "{counted:?}");
        assert_eq!(limiter.usage().entries, 2);
        assert!(submit(&limiter, later, &request).allowed);
    }
}

/// One of three members, with 30 units.
fn member() -> Limiter {
    let limit = Limit::new("l", bucket(30, 30, HOUR));
    let plan = limiter::Plan::compile(vec![limit], Unmatched::Allow).unwrap();
    let store = StoreConfig::new(1 << 20, [5; 16]);
    let of = |(index, name): (u8, &str)| ViewMember { index, id: Some(member_id(name)) };
    let members: Vec<_> = [(0, "a"), (1, "b"), (2, "c")].map(of).into();
    let reachable = (0..3).collect::<Members>();
    let view = View { members, me: 0, reachable, isolated: false };
    Limiter::new_member(plan, store, ShareConfig { sync_interval_ns: 200 * MS, view })
}

#[test]
fn a_member_reports_its_share_its_usage_in_flight_and_whether_waiting_helps() {
    let limiter = member();
    let passed = passes(&limiter, START, "alice", 100);
    let spent = i64::try_from(passed).unwrap();
    let request = Request::check(b"", b"alice");
    let states: Vec<_> = (0..2)
        .map(|_| {
            let why = limiter.why(START, &request).unwrap();
            assert_eq!(why.next.verdict.reason, Reason::Share);
            assert!(why.may_wait);
            let counted = why.limits[0].applied.as_ref().unwrap().counted;
            let Counted::Bucket(bucket, state) = counted else { panic!("{counted:?}") };
            assert_eq!(limiter.bucket_state(START, bucket), Some(state));
            state
        })
        .collect();
    let state = states[1];
    assert_eq!((state.allowance, state.unpublished, state.in_flight), (spent, spent, 0));
    assert_eq!((state.part, state.remaining), (30, 30 - u64::try_from(passed).unwrap()));
    let mut deltas = Vec::new();
    limiter.replica().collect_early(START, usize::MAX, &mut deltas);
    let why = limiter.why(START, &request).unwrap();
    let counted = why.limits[0].applied.as_ref().unwrap().counted;
    let Counted::Bucket(_, state) = counted else { panic!("{counted:?}") };
    assert_eq!((state.unpublished, state.in_flight, state.open_batches), (0, spent, 1));
    assert_eq!(limiter.counts().rules[0].share_denied, 100 - passed as u64);
    assert_eq!(limiter.share_counts().share_denied, 100 - passed as u64);
}

#[test]
fn why_changes_no_hot_state() {
    let (probed, left_alone) = (member(), member());
    for limiter in [&probed, &left_alone] {
        passes(limiter, START, "alice", 5);
        let mut deltas = Vec::new();
        limiter.replica().collect_due(
            START,
            false,
            (limiter::internals::StorePart::START, usize::MAX),
            &mut deltas,
        );
        limiter.replica().acknowledged(START, &deltas);
    }
    for ms in 0..900 {
        let now = START + ms * MS;
        probed.why(now, &Request::check(b"", b"alice")).unwrap();
        probed.why(now, &Request::check(b"", b"unseen")).unwrap();
    }
    let counts = probed.share_counts();
    assert_eq!((counts, probed.usage().entries), (left_alone.share_counts(), 1));
    let later = START + 950 * MS;
    let states = [&probed, &left_alone].map(|limiter| {
        let why = limiter.why(later, &Request::check(b"", b"alice")).unwrap();
        why.limits[0].applied.as_ref().unwrap().counted
    });
    assert_eq!(states[0], states[1]);
}
