//! Lists of endpoints, wildcards, `match`, `present` and `absent`.

use limiter::internals::{PATTERN_BYTES_MAX, PATTERNS_MAX, VALUE_BYTES_MAX};
use limiter::{Limit, Plan, PlanError, Quota, Request, Selector, Unmatched};
use rng::Rng;

use crate::support::{HOUR, START, at, attributes, bucket, limiter, over, submit};

fn any() -> Selector {
    Selector::default()
}

fn agents(patterns: &[&str]) -> Selector {
    any().with_match("agent", patterns)
}

/// One call an hour, in the limit and in each override. An override is named after its position.
fn limit(selector: Selector, overrides: &[Selector]) -> Limit {
    let named = |(at, selector): (usize, &Selector)| {
        over(selector.clone(), bucket(1, 1, HOUR)).with_name(at.to_string())
    };
    let overrides = overrides.iter().enumerate().map(named);
    Limit::new("l", bucket(1, 1, HOUR)).with_selector(selector).with_overrides(overrides)
}

fn compile(limit: Limit) -> Result<Plan, PlanError> {
    Plan::compile(vec![limit], Unmatched::Allow)
}

fn request<'a>(endpoint: &'a str, agent: &'a str) -> Request<'a> {
    Request::check(endpoint.as_bytes(), b"k").with_attribute(b"agent", agent.as_bytes())
}

#[test]
fn entries_share_a_bucket_whose_usage_outlasts_a_longer_list() {
    let in_limit = |selector| limit(selector, &[]);
    let in_override = |selector| limit(any(), &[selector]);
    for place in [in_limit, in_override] {
        let limiter = limiter(vec![place(at("/b").with_match("agent", ["*bot"]))]);
        assert!(submit(&limiter, START, &request("/b", "Bot")).allowed);
        let longer = agents(&["*bot", "curl*"]).with_endpoints(["/b", "*.css"]);
        limiter.replace(START, compile(place(longer)).unwrap()).unwrap();
        assert!(!submit(&limiter, START, &request("/a.css", "curl/8")).allowed);
        assert!(submit(&limiter, START, &request("/a.js", "curl/8")).allowed);
    }
}

#[test]
fn the_order_of_equally_specific_overrides_decides_and_is_in_the_fingerprint() {
    let mut limit = limit(any(), &[agents(&["*bot*"]), agents(&["good*"])]);
    let one = compile(limit.clone()).unwrap();
    limit = limit.clone().with_overrides(limit.overrides().iter().rev().cloned());
    let other = compile(limit).unwrap();
    let names = [&one, &other].map(|it| it.deciding_in(0, &request("", "goodbot")).unwrap().name());
    assert_eq!(names, ["l/0", "l/1"]);
    assert_ne!(one.fingerprint(), other.fingerprint());
}

#[test]
fn exemptions_may_overlap_each_other_but_not_a_denial() {
    let compiles = |one, other| {
        let overrides = vec![
            over(attributes(&[("staff", "1")]), one),
            over(attributes(&[("monitor", "1")]), other),
        ];
        compile(limit(any(), &[]).with_overrides(overrides)).is_ok()
    };
    assert!(compiles(Quota::Unlimited, Quota::Unlimited));
    assert!(compiles(Quota::Deny, Quota::Deny));
    assert!(!compiles(Quota::Unlimited, Quota::Deny));
    assert!(!compiles(bucket(1, 1, HOUR), bucket(1, 1, HOUR)));
}

#[test]
fn a_derived_name_has_the_conditions_and_a_label_only_the_position() {
    let all = agents(&["b*", "a"]).with_endpoints(["/b", "/a"]).with_present("p").with_absent("q");
    let overrides = [all, any().with_match("key", ["sk_*"])].map(|it| over(it, Quota::Deny));
    let plan = compile(limit(any(), &[]).with_overrides(overrides)).unwrap();
    assert_eq!(plan.rules()[1].name(), "l//a,/b;agent~a,b*;present:p;absent:q");
    assert_eq!(plan.rules()[1].label(), "l/~1");
    assert_eq!(plan.rules()[2].label(), "l/~2");
}

#[test]
fn refuses_empty_lists_contradictions_and_lists_beyond_the_bounds() {
    let too_many = || (0..=PATTERNS_MAX).map(|it| it.to_string());
    for (selector, why) in [
        (any().with_endpoints([""; 0]), "is empty"),
        (agents(&[]), "empty pattern"),
        (agents(&["a"]).with_absent("agent"), "no request can match"),
        (attributes(&[("a", "1")]).with_absent("a"), "no request can match"),
        (agents(&[&"a".repeat(PATTERN_BYTES_MAX + 1)]), "longer than"),
        ((0..17).fold(any(), |it, name| it.with_present(&name.to_string())), "more than 16"),
        (any().with_endpoints(too_many()), "more than 65536 endpoints"),
        (any().with_match("a", too_many()), "more than 65536 patterns"),
    ] {
        let message = compile(limit(selector, &[])).expect_err(why).message;
        assert!(message.contains(why), "{message}");
    }
}

/// A matcher that backtracks, or tests a pattern at each occurrence, would not end in hours.
#[test]
fn the_longest_values_take_linear_time() {
    let overrides =
        [agents(&["*aa*aaa*aaaa*aaaaa*b*"]), at("*/a/{x}/{y}/b*"), at("/*a*a*a*a*/a/a*b*")];
    let plan = compile(limit(any(), &overrides)).unwrap();
    let path = "/a".repeat(VALUE_BYTES_MAX / 2);
    let agent = "a".repeat(VALUE_BYTES_MAX);
    assert_eq!(plan.deciding_in(0, &request(&path, &agent)).unwrap().name(), "l");
}

#[test]
fn agrees_with_a_naive_matcher() {
    let mut decided_by_overrides = 0;
    for seed in 0..400 {
        let rng = &mut Rng::new(seed);
        let own = if seed % 2 == 0 { any() } else { random_selector(rng) };
        let overrides: Vec<_> = (0..5).map(|_| random_selector(rng)).collect();
        let Ok(plan) = compile(limit(own.clone(), &overrides)) else { continue };
        for _ in 0..40 {
            let endpoint = rng.one_of(&["", "G ", "P "]).to_owned()
                + &text(rng, &["/a", "/b", "/ab", "/", "/a.b"], 5);
            let agent = text(rng, &["a", "A", "b", "/", ""], 5);
            let mut request = request(&endpoint, &agent);
            request.key = rng.one_of(&["", "a", "Ba"]).as_bytes();
            for pair in [(&b"user"[..], &b"a"[..]), (b"ip", b"10.0.0.1")] {
                request.attributes.extend((rng.below(2) == 0).then_some(pair));
            }
            let ranks = overrides
                .iter()
                .zip(1..6)
                .filter_map(|(it, at)| Some((naive_rank(it, &request)?, at)));
            let best = ranks.rev().max_by_key(|(rank, _)| *rank).map_or(0, |(_, at)| at);
            let expected = naive_rank(&own, &request).map(|_| best);
            let found = plan.deciding_in(0, &request).map(|it| it.rule_number());
            let explained = plan.consider(&request).0.first().and_then(|it| it.decides());
            assert_eq!([found, explained], [expected; 2], "seed {seed}: {endpoint} {agent}");
            decided_by_overrides += usize::from(expected > Some(0));
        }
    }
    assert!(decided_by_overrides > 3000, "{decided_by_overrides}");
}

fn text(rng: &mut Rng, parts: &[&str], parts_max: u64) -> String {
    (0..=rng.below(parts_max)).map(|_| rng.one_of(parts)).collect()
}

fn random_selector(rng: &mut Rng) -> Selector {
    let endpoint = |rng: &mut Rng| {
        rng.one_of(&["", "", "*", "G ", "G *"]).to_owned()
            + &text(rng, &["/a", "/b", "/{x}", "/*", "/a*", "/*.b", "/"], 4)
    };
    let value = |rng: &mut Rng| text(rng, &["a", "B", "*", "*", "/"], 5);
    let mut selector = any();
    for _ in 0..rng.between(1, 2) {
        let name = rng.one_of(&["agent", "agent", "user", "key"]);
        let entries = 0..rng.between(1, 4);
        selector = match rng.below(14) {
            0 => selector.with_present(name),
            1 => selector.with_absent(name),
            2 => selector.with_networks(["10.0.0.0/8".parse().unwrap()]),
            3 => attributes(&[("user", "a")]),
            4..8 => selector.with_match(name, entries.map(|_| value(rng))),
            _ => selector.with_endpoints(entries.map(|_| endpoint(rng))),
        };
    }
    selector
}

/// The rank that the manual gives `selector`, if it matches.
fn naive_rank(
    selector: &Selector,
    request: &Request<'_>,
) -> Option<([usize; 4], Option<[usize; 3]>)> {
    let value = |name: &str| match request.attributes.iter().find(|it| it.0 == name.as_bytes()) {
        Some((_, value)) => *value,
        None if name == "key" => request.key,
        None => b"",
    };
    let endpoint = str::from_utf8(request.endpoint).unwrap();
    let of_endpoint = selector.endpoints().filter_map(|it| naive_endpoint_rank(it, endpoint)).max();
    let has_networks = selector.networks().next().is_some();
    let patterns = selector.value_patterns();
    let is_match = of_endpoint.is_some() == selector.endpoint().is_some()
        && !(has_networks && value("ip").is_empty())
        && selector.exact_attributes().all(|(name, wanted)| value(name) == wanted.as_bytes())
        && selector.present().iter().chain(patterns.keys()).all(|it| !value(it).is_empty())
        && selector.absent().iter().all(|it| value(it).is_empty())
        && patterns
            .iter()
            .all(|(name, list)| list.iter().any(|it| glob(it.as_bytes(), value(name))));
    let presences = selector.present().len() + selector.absent().len();
    let counts =
        [has_networks.into(), selector.exact_attributes().count(), patterns.len(), presences];
    is_match.then_some((counts, of_endpoint))
}

fn naive_endpoint_rank(pattern: &str, endpoint: &str) -> Option<[usize; 3]> {
    let (wanted, pattern) = pattern.split_once(' ').unwrap_or(("", pattern));
    let (method, path) = endpoint.split_once(' ').unwrap_or(("", endpoint));
    let (kind, literals) = match (pattern.contains('*'), pattern.contains('{')) {
        (true, _) => (1, pattern.replace("{x}", "").replace('*', "").len()),
        (false, true) => (2, pattern.split('/').filter(|it| *it != "{x}").count()),
        (false, false) => (3, 0),
    };
    let is_match = ["", method].contains(&wanted) && glob(pattern.as_bytes(), path.as_bytes());
    is_match.then_some([kind, literals, wanted.len()])
}

fn glob(pattern: &[u8], text: &[u8]) -> bool {
    match pattern {
        [] => text.is_empty(),
        [b'*', rest @ ..] => (0..=text.len()).any(|len| glob(rest, &text[len..])),
        [b'{', _, b'}', rest @ ..] => {
            (1..=text.len()).any(|len| !text[..len].contains(&b'/') && glob(rest, &text[len..]))
        }
        [byte, rest @ ..] => {
            text.first().is_some_and(|it| it.eq_ignore_ascii_case(byte)) && glob(rest, &text[1..])
        }
    }
}
