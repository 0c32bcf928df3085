//! The validation of limits, and the names and identities of rules.

use limiter::internals::{RuleAt, VALUE_BYTES_MAX};
use limiter::{Limit, Plan, Selector, Unmatched};

use crate::support::{HOUR, SECOND, at, attributes, bucket, keys, over};

fn refusal(limits: Vec<Limit>) -> (RuleAt, Option<RuleAt>, String) {
    let error = Plan::compile(limits, Unmatched::Allow).unwrap_err();
    (error.at, error.with, error.message)
}

fn with_overrides(base: Selector, overrides: &[Selector]) -> Vec<Limit> {
    let mut limit = Limit::new("l", bucket(1, 1, HOUR));
    limit = limit.with_selector(base);
    limit = limit.with_overrides(
        overrides.iter().map(|selector| over(selector.clone(), bucket(1, 1, HOUR))),
    );
    vec![limit]
}

/// CF-02
#[test]
fn two_overrides_that_could_tie_are_refused_and_both_are_named() {
    let pro = || attributes(&[("plan", "pro")]);
    let ties = [
        [at("/a"), at("/a")],
        [at("/{a}/x"), at("/y/{b}")],
        [pro(), attributes(&[("region", "eu")])],
        [keys(&["a", "b"]), keys(&["b", "c"])],
        [pro().with_endpoints(["/a"]), attributes(&[("region", "eu")]).with_endpoints(["/a"])],
    ];
    for pair in &ties {
        let (at, with, message) = refusal(with_overrides(Selector::default(), pair));
        assert_eq!(at, RuleAt { limit: 0, override_index: Some(1) });
        assert_eq!(with, Some(RuleAt { limit: 0, override_index: Some(0) }), "{message}");
    }
    let fine = [
        [at("/a"), at("/b")],
        [at("/a"), at("GET /a")],
        [at("GET /a"), at("POST /a")],
        [at("/a/*"), at("/a/b*")],
        [pro(), attributes(&[("plan", "free")])],
        [keys(&["a"]), keys(&["b"])],
        [keys(&["a"]), pro().with_keys(["a"])],
    ];
    for pair in &fine {
        assert!(Plan::compile(with_overrides(Selector::default(), pair), Unmatched::Allow).is_ok());
    }
}

/// CF-06
#[test]
fn an_override_that_can_never_match_is_refused() {
    let pro = attributes(&[("plan", "pro")]);
    for (base, own) in [
        (at("/login"), at("/logout")),
        (at("/static/*"), at("/users/{id}")),
        (pro.clone(), attributes(&[("plan", "free")])),
        (keys(&["a"]), keys(&["b"])),
    ] {
        let (at, with, message) = refusal(with_overrides(base, &[own]));
        assert_eq!((at.override_index, with), (Some(0), None));
        assert!(message.contains("never match"), "{message}");
    }
    let narrower = with_overrides(at("/users/*"), &[at("/users/{id}")]);
    assert!(Plan::compile(narrower, Unmatched::Allow).is_ok());
}

#[test]
fn invalid_limits_are_rejected() {
    let named = |name: &str| Limit::new(name, bucket(1, 1, HOUR));
    let message = |limits| refusal(limits).2;
    for name in ["", "a/b", "a\"b", "a\\b", "a\nb", "\u{e9}", &"n".repeat(65)] {
        assert!(message(vec![named(name)]).contains("printable ASCII"), "{name:?}");
    }
    let (at, with, twice) = refusal(vec![named("a"), named("b"), named("a")]);
    assert!(twice.contains("given twice"));
    assert_eq!((at.limit, with.unwrap().limit), (2, 0));
    let mut all = named("l");
    all = all.with_overrides([over(Selector::default(), bucket(1, 1, HOUR))]);
    assert!(message(vec![all]).contains("matches everything"));
    let mut listed = named("l");
    listed = listed.with_key("{tenant}:{key}");
    listed = listed.with_overrides([over(keys(&["a"]), bucket(1, 1, HOUR))]);
    assert!(message(vec![listed]).contains("single `{name}`"));
    assert!(message(with_overrides(Selector::default(), &[keys(&[""])])).contains("1 to 262144"));
    let many: Vec<_> = (0..17).map(|n| (format!("a{n}"), "v")).collect();
    let many: Vec<_> = many.iter().map(|(name, value)| (name.as_str(), *value)).collect();
    assert!(
        message(with_overrides(Selector::default(), &[attributes(&many)])).contains("more than 16")
    );
    assert!(message(vec![Limit::new("l", bucket(0, 1, HOUR))]).contains("burst of 0"));
}

/// AR-03: a rate above the clock's resolution is an error, and does not disable the limit.
#[test]
fn a_rate_above_one_unit_per_nanosecond_is_refused() {
    let at = |count| vec![Limit::new("l", bucket(5, count, SECOND))];
    assert!(Plan::compile(at(SECOND), Unmatched::Allow).is_ok());
    for count in [1_000_000_001, 3_000_000_000, u64::MAX] {
        let message = refusal(at(count)).2;
        assert!(message.contains("above one unit per nanosecond"), "{count}: {message}");
    }
}

#[test]
fn there_are_bounds_on_overrides_and_on_rules() {
    let overrides = |count: usize| {
        let mut limit = Limit::new("l", bucket(1, 1, HOUR));
        let one = |n: usize| over(keys(&[&n.to_string()]), bucket(1, 1, HOUR));
        limit = limit.with_overrides((0..count).map(one));
        vec![limit]
    };
    assert!(Plan::compile(overrides(4_096), Unmatched::Allow).is_ok());
    assert!(refusal(overrides(4_097)).2.contains("more than 4096 overrides"));
    let limits = |count: usize| -> Vec<Limit> {
        (0..count).map(|n| Limit::new(n.to_string(), bucket(1, 1, HOUR))).collect()
    };
    let most = Plan::compile(limits(65_535), Unmatched::Allow).unwrap();
    assert_eq!(most.rules().len(), 65_535);
    assert!(refusal(limits(65_536)).2.contains("more than 65535"));
}

#[test]
fn a_listed_key_may_be_as_long_as_a_request_value() {
    let listed = |template: &str, bytes: usize| {
        let mut limits = with_overrides(Selector::default(), &[keys(&[&"a".repeat(bytes)])]);
        limits[0] = limits[0].clone().with_key(template);
        limits
    };
    for template in ["{key}", "{tenant}", "{ip}"] {
        let longest = listed(template, VALUE_BYTES_MAX);
        assert!(Plan::compile(longest, Unmatched::Allow).is_ok(), "{template}");
        assert!(refusal(listed(template, VALUE_BYTES_MAX + 1)).2.contains("1 to 262144 bytes"));
    }
}

#[test]
fn a_list_may_repeat_a_key_in_any_spelling() {
    let listed = |spellings: &[&str]| {
        let mut limits = with_overrides(Selector::default(), &[keys(spellings)]);
        limits[0] = limits[0].clone().with_key("{ip}");
        limits
    };
    let both = listed(&["2001:db8::1", "[2001:db8::1]", "192.0.2.7:80", "192.0.2.7"]);
    assert!(Plan::compile(both, Unmatched::Allow).is_ok());
    for twice in [["::ffff:192.0.2.7", "192.0.2.7"], ["[::1]", "[::1]"], ["name", "name"]] {
        assert!(Plan::compile(listed(&twice), Unmatched::Allow).is_ok(), "{twice:?}");
    }
}

/// The identity depends on the name, key template, counting and matching.
#[test]
fn the_identity_of_a_rule_does_not_depend_on_its_place_or_rate() {
    let ids = |limits: Vec<Limit>| {
        let plan = Plan::compile(limits, Unmatched::Allow).unwrap();
        let mut ids: Vec<_> = plan.rules().iter().map(|r| (r.name().to_owned(), r.id())).collect();
        ids.sort();
        ids
    };
    let mut limit = Limit::new("l", bucket(1, 1, HOUR));
    limit = limit.with_overrides([
        over(attributes(&[("b", "2"), ("a", "1")]), bucket(1, 1, HOUR)),
        over(keys(&["y", "x"]), bucket(1, 1, HOUR)),
    ]);
    let other = Limit::new("l", bucket(9, 7, SECOND)).with_overrides([
        over(keys(&["x", "y"]), bucket(1, 1, HOUR)),
        over(attributes(&[("a", "1"), ("b", "2")]), bucket(1, 1, HOUR)),
    ]);
    let first = Limit::new("first", bucket(1, 1, HOUR));
    assert_eq!(ids(vec![first.clone(), limit]), ids(vec![other, first]));
}

#[test]
fn a_derived_name_is_printable_and_bounded() {
    let mut limit = Limit::new("l", bucket(1, 1, HOUR));
    let odd = Selector::default().with_keys([b"\xff \"=;"]);
    limit = limit.with_overrides([
        over(odd, bucket(1, 1, HOUR)),
        over(keys(&[&"a".repeat(200)]), bucket(1, 1, HOUR)),
        over(keys(&[&"b".repeat(200)]), bucket(1, 1, HOUR)),
    ]);
    let plan = Plan::compile(vec![limit], Unmatched::Allow).unwrap();
    let names: Vec<_> = plan.rules().iter().map(|rule| rule.name()).collect();
    assert_eq!(names[1], "l/key=%FF %22%3D%3B");
    assert!(names[2].starts_with("l/key=aaa") && names[2].len() == 2 + 64);
    assert_ne!(names[2], names[3]);
}

/// The compiler finds ties through indices. They must miss no pair, and invent none.
#[test]
fn overrides_tie_exactly_if_some_pair_of_them_does() {
    let paths =
        ["/a/b", "/a/c", "GET /a/b", "PUT /a/b", "/a/{x}", "/b/{x}", "/{x}/b", "/a/*", "/b/*"];
    let mut rng = rng::Rng::new(7);
    let mut ties = 0;
    for _ in 0..2_000 {
        let mut draw = || {
            let mut selector = at(rng.one_of(&paths));
            if rng.chance(500_000) {
                let pair = (rng.one_of(&["plan", "zone"]), rng.one_of(&["1", "2"]));
                selector = selector.with_attributes([pair]);
            }
            if rng.chance(500_000) {
                selector = selector.with_keys([rng.one_of(&["k", "l"]), rng.one_of(&["m", "n"])]);
            }
            for _ in 0..rng.below(3) {
                let network = rng.one_of(&["10.0.0.0/8", "10.0.0.0/9", "::1"]);
                selector = selector.with_networks([network.parse().unwrap()]);
            }
            selector
        };
        let selectors: Vec<_> = (0..8).map(|_| draw()).collect();
        let mut pairs = (1..8).flat_map(|later| (0..later).map(move |earlier| (later, earlier)));
        let want = pairs.find(|(later, earlier)| tie(&selectors[*later], &selectors[*earlier]));
        let error =
            Plan::compile(with_overrides(Selector::default(), &selectors), Unmatched::Allow).err();
        let found = error
            .map(|it| (it.at.override_index.unwrap(), it.with.unwrap().override_index.unwrap()));
        assert_eq!(found, want, "{selectors:?}");
        ties += usize::from(want.is_some());
    }
    assert!((200..1_800).contains(&ties), "{ties}");
}

/// The model, for the selectors of the test above.
fn tie(one: &Selector, other: &Selector) -> bool {
    let paths = [one, other].map(|it| it.endpoint().unwrap());
    let templates_meet = paths.contains(&"/{x}/b") && paths.iter().any(|it| it.ends_with("{x}"));
    let attributes_meet = match [one, other].map(|it| it.exact_attributes().next()) {
        [Some(a), Some(b)] => a.0 != b.0 || a.1 == b.1,
        [a, b] => a == b,
    };
    let keys_meet =
        one.keys() == other.keys() || one.keys().iter().any(|it| other.keys().contains(it));
    let networks_meet = one.networks().eq(other.networks())
        || one.networks().any(|a| other.networks().any(|b| a == b));
    (paths[0] == paths[1] || templates_meet) && attributes_meet && keys_meet && networks_meet
}

#[test]
fn a_plan_may_cross_a_caught_panic() {
    let plan =
        Plan::compile(vec![Limit::new("l", bucket(1, 1, SECOND))], Unmatched::Allow).unwrap();
    assert_eq!(std::panic::catch_unwind(|| plan.limits().len()).ok(), Some(1));
}
