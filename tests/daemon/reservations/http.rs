//! Reserve, commit, release and renew over HTTP.

use std::time::Duration;

use serde_json::{Value, json};
use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::{Config, Fleet, HttpConnection, Node, Response, pause};

/// Limits of tokens and of calls in flight. No token comes back during a test.
pub(crate) const TOKENS_AND_SLOTS: &str = r#"
[[limit]]
name = "tokens"
unit = "tokens"
rate = "1/30d"
burst = 1000

[[limit]]
name = "in-flight"
endpoint = "POST /chat"
concurrency = 2
lease = "2m"
"#;

/// An id of the right form that no node has issued.
pub(crate) const UNKNOWN_ID: &str = "0123456789abcdef0123456789abcdef";

fn node() -> Node {
    Node::start(&Config::new(TOKENS_AND_SLOTS))
}

/// Posts over a new TCP connection, which has no privileges.
#[track_caller]
fn post(node: &Node, route: &str, body: &str) -> Response {
    let mut connection = HttpConnection::tcp(node.http()).expect("the node listens");
    connection.request("POST", &format!("/v1/{route}"), &[], body.as_bytes())
}

#[track_caller]
fn call(node: &Node, route: &str, body: Value) -> Value {
    let response = post(node, route, &body.to_string());
    assert_eq!(response.status, 200, "{}", response.text());
    response.json()
}

#[track_caller]
fn reserve_tokens(node: &Node, tokens: u64) -> Value {
    let body = json!({"key": "alice", "costs": {"tokens": tokens}});
    call(node, "reserve", body)["reservation"]["id"].take()
}

/// The tokens that `alice` has left under [`TOKENS_AND_SLOTS`].
#[track_caller]
pub(crate) fn tokens_left(node: &Node) -> Value {
    let body = json!({"op": "peek", "key": "alice", "costs": {"tokens": 0}});
    call(node, "check", body)["remaining"].take()
}

fn settled(outcome: &str, accepted: bool, ttl_ms: u64) -> Value {
    json!({"outcome": outcome, "accepted": accepted, "ttl_ms": ttl_ms})
}

#[test]
fn a_commit_charges_the_real_cost_once() {
    let node = node();
    for (real, left) in
        [(json!({"tokens": 40}), 960), (json!({"tokens": 160}), 800), (json!({}), 700)]
    {
        let body = json!({"id": reserve_tokens(&node, 100), "costs": real});
        assert_eq!(call(&node, "commit", body.clone()), settled("ok", true, 0));
        assert_eq!(call(&node, "commit", body), settled("repeated", false, 0));
        assert_eq!(tokens_left(&node), left);
    }
}

#[test]
fn a_range_gets_what_is_left_and_a_denial_gets_no_reservation() {
    let node = node();
    reserve_tokens(&node, 700);
    let range = |minimum: u64| {
        let body =
            json!({"key": "alice", "costs": {"tokens": 4_000}, "min_costs": {"tokens": minimum}});
        call(&node, "reserve", body)
    };
    let denied = range(301);
    assert_eq!(
        (&denied["allowed"], denied.get("reservation")),
        (&json!(false), Some(&Value::Null))
    );
    assert_eq!(range(300)["reservation"]["granted"], json!({"tokens": 300}));
}

#[test]
fn a_release_returns_the_units_and_the_slot() {
    let node = node();
    let body = json!({"endpoint": "POST /chat", "key": "alice", "costs": {"tokens": 100}});
    let [first, _, third] = [(); 3].map(|()| call(&node, "reserve", body.clone()));
    assert_eq!((&third["allowed"], &third["limit_name"]), (&json!(false), &json!("in-flight")));
    assert_eq!(tokens_left(&node), 800);
    let id = &first["reservation"]["id"];
    assert_eq!(call(&node, "release", json!({"id": id})), settled("ok", true, 0));
    assert_eq!(tokens_left(&node), 900);
    assert_eq!(call(&node, "reserve", body)["allowed"], true);
}

#[test]
fn the_answers_name_the_time_to_live_that_applies() {
    let node = node();
    for (endpoint, most_ms) in [("POST /chat", 120_000), ("", 86_400_000)] {
        let reserve = |ttl_ms: u64| {
            let body = json!({"endpoint": endpoint, "key": "alice", "ttl_ms": ttl_ms});
            call(&node, "reserve", body)["reservation"].take()
        };
        assert_eq!(reserve(u64::MAX)["ttl_ms"], most_ms);
        let id = reserve(20_000)["id"].take();
        for (asked, ttl_ms) in
            [(Some(30_000), 30_000), (Some(0), 30_000), (None, 30_000), (Some(u64::MAX), most_ms)]
        {
            let renewed = call(&node, "renew", json!({"id": id, "ttl_ms": asked}));
            assert_eq!(renewed, settled("ok", true, ttl_ms), "{asked:?}");
        }
    }
}

#[test]
fn a_reserve_beyond_the_share_waits_for_the_peer_unless_it_may_not() {
    let nodes = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR).start();
    let reserve = |key: &str, max_wait_ms: u64| {
        call(&nodes[0], "reserve", json!({"key": key, "cost": 80, "max_wait_ms": max_wait_ms}))
    };
    let denied = reserve("alice", 0);
    assert_eq!((&denied["reason"], &denied["reservation"]), (&json!("share"), &Value::Null));
    let deferred = reserve("bob", 1_000);
    assert_eq!(deferred["reservation"]["granted"], json!({"requests": 80}), "{deferred}");
}

#[test]
fn an_expired_or_unknown_id_is_an_outcome_and_not_an_error() {
    let node = node();
    let body = json!({"key": "alice", "costs": {"tokens": 100}, "ttl_ms": 1});
    let id = call(&node, "reserve", body)["reservation"]["id"].take();
    pause(Duration::from_millis(20));
    assert_eq!(call(&node, "renew", json!({"id": id})), settled("expired", false, 0));
    let late = call(&node, "commit", json!({"id": id, "costs": {"tokens": 250}}));
    assert_eq!((late, tokens_left(&node)), (settled("late", true, 0), json!(750)));
    for route in ["commit", "release", "renew"] {
        assert_eq!(call(&node, route, json!({"id": UNKNOWN_ID})), settled("unknown", false, 0));
    }
}

#[test]
fn an_invalid_body_is_refused_and_changes_nothing() {
    let node = node();
    let id = reserve_tokens(&node, 100);
    let refusals = [
        ("reserve", json!({}), "there is no key"),
        ("reserve", json!({"key": ""}), "the key is empty"),
        ("reserve", json!(["POST /chat", "alice"]), "expected an object"),
        ("reserve", json!({"key": "alice", "op": "check"}), "unknown field `op`"),
        ("reserve", json!({"checks": [{"key": "alice"}]}), "unknown field `checks`"),
        ("reserve", json!({"key": "alice", "ttl_ms": -1}), "`ttl_ms`: "),
        ("reserve", json!({"key": "alice", "max_wait_ms": 60_001}), "above 60000"),
        ("reserve", json!({"key": "alice", "min_costs": {"tokens": 1}}), "a minimum but no cost"),
        ("commit", json!({}), "missing field `id`"),
        ("commit", json!({"id": "abc"}), "32 hexadecimal digits"),
        ("commit", json!({"id": id, "cost": 1, "costs": {}}), "both present"),
        ("commit", json!({"id": id, "costs": {"tokens": 0.5}}), "`costs.tokens`: "),
        ("commit", json!({"id": id, "costs": {"": 1, "requests": 1}}), "named twice"),
        (
            "commit",
            json!({"id": id, "costs": {"a": 1, "b": 1, "c": 1, "d": 1, "e": 1}}),
            "4 at most",
        ),
        ("commit", json!({"id": id, "ttl_ms": 1}), "unknown field `ttl_ms`"),
        ("release", json!({"id": id, "cost": 1}), "unknown field `cost`"),
        ("release", json!({"id": 7}), "`id`: "),
        ("renew", json!({"id": id, "ttl": 1}), "unknown field `ttl`"),
    ];
    for (route, body, want) in &refusals {
        let response = post(&node, route, &body.to_string());
        assert_eq!(response.status, 400, "{route} {body}");
        assert_eq!(response.header("content-type"), Some("application/problem+json"));
        assert!(response.text().contains(want), "{route} {body}: {}", response.text());
    }
    let errors = node.metrics().sum("rlnode_errors_total", &[("door", "http")]);
    assert_eq!(errors, refusals.len() as u64);
    assert_eq!(tokens_left(&node), 900);
    assert_eq!(call(&node, "release", json!({"id": id})), settled("ok", true, 0));
}

#[test]
fn a_body_that_is_too_long_is_refused() {
    let node = node();
    for route in ["reserve", "commit"] {
        assert_eq!(post(&node, route, &" ".repeat(65_537)).status, 413, "{route}");
    }
}
