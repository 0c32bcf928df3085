//! What the fleet's status says about limits that skip checks.

use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fleet, Listener, Node, check, run, wait_until};

const LIMITS: &str = r#"
[request]
key = "header:x-api-key"
attributes = { usr = "gateway", tenant = "gateway" }
[[limit]]
name = "all"
key = "*"
rate = "1000/h"
[[limit]]
name = "login"
key = "{ip}:{usr}:{tenant}"
rate = "5/h"
[[limit]]
name = "monthly"
endpoint = "/api"
algorithm = "fixed-window"
limit = "1000 per calendar-month"
"#;

#[test]
fn each_way_to_check_counts_one_skip_and_a_look_counts_none() {
    let node = Node::start(&Config::new(LIMITS));
    let assert_skipped = |count: u64| {
        let fleet = node.connection().get("/v1/fleet").json();
        assert_eq!(fleet["idle_limits"][0]["skipped"], count, "{fleet}");
    };
    node.client(Listener::Stream).decide_all(&vec![check("/", "k"); 3]);
    assert_skipped(3);
    let json = [("Content-Type", "application/json")];
    for (method, target, body, count) in [
        ("POST", "/v1/check", r#"{"key": "k"}"#, 4),
        ("POST", "/v1/reserve", r#"{"key": "k"}"#, 5),
        ("GET", "/v1/auth?key=k", "", 6),
        ("POST", "/v1/check", r#"{"key": "k", "op": "peek"}"#, 6),
        ("GET", "/v1/why?key=k", "", 6),
        ("POST", "/v1/why", r#"{"method": "GET", "target": "/", "address": "192.0.2.1"}"#, 6),
    ] {
        let response = node.connection().request(method, target, &json, body.as_bytes());
        assert!(response.status < 300, "{target}: {}", response.text());
        assert_skipped(count);
    }
}

fn forward(node: &Node, count: usize, own: (&str, &str)) {
    let headers = [
        ("X-Forwarded-Method", "GET"),
        ("X-Forwarded-Uri", "/api"),
        ("X-Forwarded-For", "192.0.2.1"),
        own,
    ];
    let mut connection = node.connection();
    for _ in 0..count {
        let response = connection.request("GET", "/v1/request", &headers, b"");
        assert!(response.status < 300, "{}", response.text());
    }
}

fn fleet_status(node: &Node) -> Ended {
    run(&["status", "--fleet", "--addr", &node.http_path().display().to_string()])
}

fn missing_values(node: &Node) -> u64 {
    node.metrics().sum("rlnode_rule_notices", &[("kind", "missing_attribute")])
}

/// Such a limit once let everything pass, while the status said "nothing needs attention".
#[test]
fn a_value_that_never_comes_is_a_problem() {
    let node = Node::start(&Config::new(LIMITS));
    forward(&node, 100, ("Accept", "*/*"));
    wait_until("both problems", PATIENCE, || missing_values(&node) == 2);
    let status = fleet_status(&node);
    assert_eq!(status.code, Some(1), "{status:?}");
    for words in [
        "checks skip `login`, because no check has had `usr`",
        "checks skip `monthly`, because no check has had `key`",
        "takes it from `header:x-api-key`",
        "monthly        0       0      100  1000/month",
    ] {
        assert!(status.stdout.contains(words), "{words}: {}", status.stdout);
    }
    let own = run(&["status", "--addr", &node.http_path().display().to_string()]);
    assert!(own.stdout.contains("** checks skip `login`"), "{own:?}");
    assert!(node.log().wait_for("checks skip `login`", PATIENCE));
}

#[test]
fn a_value_under_present_is_a_problem_until_any_member_has_had_it() {
    let file = "[request]\nkey = 'header:X-Api-Kye'\n\
                [[limit]]\nname = 'per-key'\nrate = '100/h'\npresent = ['key']";
    let fleet = Fleet::new(&["a", "b"], file);
    let nodes = fleet.start();
    // Neither member has enough checks alone.
    nodes.iter().for_each(|node| forward(node, 200, ("X-Api-Key", "ann")));
    let problem = "a, b: checks skip `per-key`, because no check has had `key`";
    wait_until("one problem", 3 * PATIENCE, || fleet_status(&nodes[0]).stdout.contains(problem));
    forward(&nodes[1], 1, ("X-Api-Kye", "ann"));
    wait_until("its end", 3 * PATIENCE, || nodes.iter().all(|node| missing_values(node) == 0));
}
