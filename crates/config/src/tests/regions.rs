//! Tests of several clusters that divide the limits of one file.

use limiter::internals::Terms;
use limiter::{Limiter, Operation, Quota, Rate, Request, StoreConfig};

use super::{CLUSTER_LINES, ONE_LIMIT, accepted, explain, node, only_error, parse, refused};
use crate::OverrideParameters;

const SECOND: u64 = 1_000_000_000;

const LIMITS: &str = r#"
[[limit]]
name = "per-key"
rate = "100/s"
burst = 50

  [[limit.override]]
  name = "vip"
  keys = ["vip"]
  rate = "1000/s"

  [[limit.override]]
  name = "free"
  keys = ["free"]
  unlimited = true

[[limit]]
name = "daily"
algorithm = "fixed-window"
limit = "10 per day"

  [[limit.override]]
  name = "log"
  keys = ["log"]
  algorithm = "sliding-log"
  limit = "7 per 15m"

[[limit]]
name = "guesses"
share = "all"
algorithm = "sliding-window"
limit = "5 per 15m"

  [[limit.override]]
  name = "one"
  keys = ["one"]
  limit = "1 per 15m"
"#;

fn member(lines: &str, limits: &str) -> String {
    format!("[cluster]\n{}\n{lines}\n{limits}", CLUSTER_LINES.join("\n"))
}

fn of_share(share: &str, limits: &str) -> String {
    member(&format!("share = \"{share}\""), limits)
}

/// The capacity of every limit and override.
fn units(text: &str) -> Vec<u64> {
    let plan = accepted(text).plan;
    plan.rules()
        .iter()
        .map(|rule| rule.tick_parameters().map_or(0, |numbers| numbers.burst))
        .collect()
}

#[test]
fn the_parts_of_all_clusters_add_up_to_every_limit() {
    let whole = units(&member("", LIMITS));
    assert_eq!(whole, [50, 1_000, 0, 10, 7, 5, 1]);
    for shares in [&["1 of 3", "2 of 3", "3 of 3"][..], &["1-3 of 7", "4 of 7", "5-7 of 7"]] {
        let parts: Vec<_> = shares.iter().map(|share| units(&of_share(share, LIMITS))).collect();
        for (at, whole) in whole.iter().enumerate().take(5) {
            assert_eq!(parts.iter().map(|part| part[at]).sum::<u64>(), *whole, "{shares:?} {at}");
        }
        // `share = "all"` keeps the limit and its override whole.
        assert!(parts.iter().all(|part| part[5..] == [5, 1]), "{parts:?}");
    }
    assert_eq!(units(&of_share("1 of 1", LIMITS)), whole);
}

#[test]
fn a_third_of_a_rate_is_the_same_count_in_three_times_the_time() {
    let config = accepted(&of_share("2 of 3", LIMITS));
    let rate = Rate { count: 100, period_ns: 3 * SECOND };
    assert_eq!(*config.plan.limits()[0].quota(), Quota::TokenBucket { rate, burst: 17 });
}

#[test]
fn a_host_may_be_in_the_cluster_of_another_share() {
    let text = member("share = \"1 of 3\"\n[node.us-1.cluster]\nshare = \"2-3 of 3\"", ONE_LIMIT);
    let burst_on = |name: &str| {
        let config = parse(text.as_bytes(), std::path::Path::new("c.toml"), &node(name));
        let config = config.unwrap_or_else(|errors| panic!("{errors}"));
        config.plan.rules()[0].tick_parameters().expect("it counts").burst
    };
    assert_eq!([burst_on("eu-1"), burst_on("us-1")], [3, 7]);
}

#[test]
fn rejects_an_invalid_share_at_its_line() {
    for (written, want) in [
        ("\"0 of 3\"", "begins at 0; the first part is `1 of 3`"),
        ("\"4 of 3\"", "goes beyond the last part, which is `3 of 3`"),
        ("\"1 of 0\"", "has zero parts"),
        ("\"3-1 of 6\"", "is written backwards; write `1-3 of 6`"),
        ("\"1/3\"", "is written with ` of `: `1 of 3`"),
        ("3", "`share` takes a string, not a whole number; write it like `share = \"1 of 3\"`"),
    ] {
        let (line, message) = only_error(&member(&format!("share = {written}"), ONE_LIMIT));
        assert!(message.contains(want), "{written}: {message}");
        assert_eq!(line, Some(6), "{written}");
    }
    let (line, message) = only_error(&format!("{ONE_LIMIT}share = \"1 of 3\"\n"));
    assert_eq!(line, Some(4));
    assert!(message.contains("`1 of 3`") && message.contains("`all`"), "{message}");
}

/// A share of zero units would deny everything, although the file does not say `deny`.
#[test]
fn a_limit_of_which_the_cluster_has_no_unit_is_refused() {
    let limits = "[[limit]]\nname = \"small\"\nrate = \"2/s\"\n\
                  [[limit.override]]\nkeys = [\"k\"]\nrate = \"1/s\"\n";
    let errors = refused(&of_share("1 of 3", limits));
    let reported: Vec<_> = errors.errors().iter().map(|it| (it.line(), it.message())).collect();
    assert_eq!(
        reported,
        [
            (
                Some(9),
                "the limit `small` would deny everything here: the share `1 of 3` of 2 rounds to \
                 zero; raise it to at least 3, or write `share = \"all\"` in the limit"
            ),
            (
                Some(12),
                "this override of the limit `small` would deny everything here: the share `1 of \
                 3` of 1 rounds to zero; raise it to at least 3, or write `share = \"all\"` in \
                 the limit"
            ),
        ]
    );
    assert_eq!(units(&of_share("2-3 of 3", limits)), [2, 1]);
}

#[test]
fn both_the_whole_limit_and_the_part_are_explained() {
    let config = accepted(&of_share("2 of 3", LIMITS));
    let words = explain(&config, None).expect("an explanation");
    for want in [
        "Several clusters divide the limits, and this one has the share `2 of 3`.",
        "  allows        17 at once, then 100 per 3 s, per key\n",
        "  share         `2 of 3` of 100/s, burst 50\n",
        "  share         `2 of 3` of 1000/s, burst 1000",
        "  share         `2 of 3` of 10 in each window of 1 d",
        "  share         all: each cluster enforces the whole limit",
    ] {
        assert!(words.contains(want), "{want}\n{words}");
    }
    let whole = explain(&accepted(&member("", LIMITS)), None).expect("an explanation");
    assert!(!whole.contains("  share  ") && !whole.contains("divide the limits"), "{whole}");
}

/// Parameters from outside the file apply to this cluster as given.
#[test]
fn operator_overrides_and_per_request_limits_are_not_divided() {
    let config = accepted(&of_share("1 of 3", &format!("{ONE_LIMIT}[listen]\nredis = true\n")));
    let store = StoreConfig::new(1 << 20, [7; 16]);
    let limiter = Limiter::new(config.plan, store);
    let limit_of =
        |request: &Request<'_>| limiter.decide(0, request).expect("a valid request").verdict.limit;
    let request = Request::check(b"", b"alice");
    assert_eq!(limit_of(&request), Some(3));
    let plan = limiter.plan();
    let exception = OverrideParameters { rate: Some("60/min"), ..OverrideParameters::default() };
    let quota = exception.quota(plan.rules()[0].quota()).expect("a quota");
    let given = Operation::Override { request: request.clone(), limit: "a", quota, for_ns: None };
    limiter.operate(0, &given).expect("the override fits");
    assert_eq!(limit_of(&request), Some(60));
    let terms = Terms { rate: Rate { count: 30, period_ns: 60 * SECOND }, burst: 16 };
    assert_eq!(limit_of(&request.with_terms(terms)), Some(16));
}
