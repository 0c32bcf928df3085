//! What the fleet's status says about limits that skip checks.

use testkit::{Config, Listener, Node, check, run};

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

/// Such a limit once let everything pass, while the status said "nothing needs attention".
#[test]
fn the_status_names_the_value_that_always_lacks_and_keeps_its_exit_code() {
    let node = Node::start(&Config::new(LIMITS));
    let headers = [
        ("X-Forwarded-Method", "GET"),
        ("X-Forwarded-Uri", "/api"),
        ("X-Forwarded-For", "192.0.2.1"),
    ];
    let mut connection = node.connection();
    for _ in 0..100 {
        let response = connection.request("GET", "/v1/request", &headers, b"");
        assert!(response.status < 300, "{}", response.text());
    }
    let status = run(&["status", "--fleet", "--addr", &node.http_path().display().to_string()]);
    assert_eq!(status.code, Some(0), "{status:?}");
    for words in [
        "requests may pass unlimited",
        "`login` has counted nothing, and has skipped 100 checks that lacked `usr`",
        "`monthly` has counted nothing, and has skipped 100 checks that lacked `key`",
        "monthly        0       0      100  1000/month",
    ] {
        assert!(status.stdout.contains(words), "{words}: {}", status.stdout);
    }
    assert_eq!(node.metrics().sum("rlnode_rule_notices", &[("kind", "missing_attribute")]), 2);
    let own = run(&["status", "--addr", &node.http_path().display().to_string()]);
    assert!(own.stdout.contains("notice: the limit `login` has counted nothing"), "{own:?}");
}

/// Such a rule once let every crawler pass, and nothing said so.
#[test]
fn an_attribute_without_a_source_is_a_problem_until_the_file_declares_it() {
    let rule =
        "[[limit]]\nname = 'crawlers'\nmatch.agent = '*secretbot*'\nkey = '*'\nrate = '5/h'\n";
    let headers =
        [("X-Forwarded-Method", "GET"), ("X-Forwarded-Uri", "/"), ("X-Forwarded-For", "192.0.2.1")];
    for (top, code) in [("", 1), ("[request.attributes]\nagent = \"gateway\"\n", 0)] {
        let node = Node::start(&Config::new(&format!("{top}{rule}")));
        let mut connection = node.connection();
        for _ in 0..10 {
            assert!(connection.request("GET", "/v1/request", &headers, b"").status < 300);
        }
        let status = run(&["status", "--fleet", "--addr", &node.http_path().display().to_string()]);
        assert_eq!(status.code, Some(code), "{status:?}");
        assert_eq!(status.stdout.contains("`agent = \"gateway\"`"), code == 1, "{status:?}");
        assert!(!status.stdout.contains("secretbot"), "{status:?}");
    }
}
