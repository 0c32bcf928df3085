//! Checks that name their plans, and what an operator sees of them.

use std::time::Duration;

use testkit::{Config, Node, run, wait_until};

const PATIENCE: Duration = Duration::from_secs(20);

const LIMITS: &str = r#"
[request]
key = "header:x-api-key"
attributes = { plan = "header:x-plan" }
[[limit]]
name = "api"
deny = true
plan_attribute = "plan"
plan = [{ name = "free", rate = "10/d" }, { name = "Básico", rate = "500/d" }]
"#;

/// Forwards a request of `ann` with these `plans`, and returns the status and the limit in the headers.
fn forward(node: &Node, plans: &[&str]) -> (u16, Option<String>) {
    let mut headers = vec![
        ("X-Forwarded-Method", "GET"),
        ("X-Forwarded-Uri", "/"),
        ("X-Forwarded-For", "192.0.2.1"),
        ("X-Api-Key", "ann"),
    ];
    headers.extend(plans.iter().map(|plan| ("X-Plan", *plan)));
    let response = node.connection().request("GET", "/v1/request", &headers, b"");
    (response.status, response.header("x-ratelimit-limit").map(str::to_owned))
}

fn output(node: &Node, arguments: &[&str]) -> String {
    let address = node.http_path().display().to_string();
    let ended = run(&[arguments, &["--addr", &address]].concat());
    format!("{}{}", ended.stdout, ended.stderr)
}

#[test]
fn headers_and_commands_show_the_plan_and_a_restart_keeps_it() {
    let mut node = Node::start(&Config::new(LIMITS));
    assert_eq!(forward(&node, &["free"]), (200, Some("10".into())));
    assert_eq!(forward(&node, &["Básico"]), (200, Some("500".into())));
    assert_eq!(forward(&node, &[]).0, 429);
    // A caller's own header must not win over the one that a proxy adds.
    assert_eq!(forward(&node, &["Básico", "free"]).0, 400);
    node.restart();

    let keys = node.fixture().folder().join("keys.txt");
    std::fs::write(&keys, "ann\n").unwrap();
    let keys = keys.display().to_string();
    for (arguments, words) in [
        (&["key", "peek", "ann"][..], "api: 498 of 500 left"),
        (&["key", "peek", "ann"], "last check had the plan `Básico`"),
        (&["key", "peek", "ann", "--attribute", "plan=free"], "api: 8 of 10 left"),
        (
            &["usage", "--limit", "api", "--keys", &keys, "--csv"],
            "ann,api,Básico,counted,500,2,498",
        ),
        (
            &["why", "/", "ann", "--attribute", "plan=free"],
            "`free`, as the attribute `plan` says: 10/",
        ),
        (&["why", "/", "ann", "--attribute", "plan=gold"], "names one that the limit lacks"),
        (&["why", "/", "ann"], "the request lacks the attribute `plan`"),
    ] {
        let output = output(&node, arguments);
        assert!(output.contains(words), "{arguments:?}: {output}");
    }
}

#[test]
fn the_status_reports_an_unknown_plan_and_only_the_log_names_it() {
    let limits = LIMITS.replace("deny = true", "rate = '3/d'\nmissing = 'deny'");
    let node = Node::start(&Config::new(&limits));
    let notices = || node.metrics().sum("rlnode_rule_notices", &[("kind", "unknown_plan")]);
    assert_eq!(notices(), 0);
    assert_eq!(forward(&node, &["secret-deal"]), (200, Some("3".into())));
    wait_until("the notice", PATIENCE, || notices() == 1);
    let status = output(&node, &["status"]);
    assert!(status.contains("checks name a plan that `api` lacks"), "{status}");
    for path in ["/v1/status", "/v1/fleet", "/metrics"] {
        assert!(!node.connection().get(path).text().contains("secret-deal"), "{path}");
    }
    assert!(node.log().wait_for("the plan `secret-deal`", PATIENCE));
}
