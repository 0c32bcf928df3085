//! Runs `rlbench overshoot` briefly on real clusters, with and without faults.

#![expect(clippy::unwrap_used, reason = "a test that fails to run the bench has failed")]

use std::process::Command;

use serde_json::Value;
use testkit::Turn;

use crate::rlnode;

/// Runs the benchmark and returns its JSON report.
fn overshoot(arguments: &[&str]) -> Value {
    let _turn = Turn::take();
    let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench"));
    command.arg("overshoot").args(arguments).arg("--json").arg("--rlnode").arg(rlnode());
    let output = command.output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).expect(&errors);
    // A busy machine may partition the nodes. The tests accept that if the exit code is 1.
    let counts = report["contenders"][0]["runs"][0]["counts"].as_bool().unwrap();
    assert_eq!(output.status.code(), Some(i32::from(!counts)), "{report:#}");
    report
}

#[test]
fn two_nodes_hold_a_limit_that_each_alone_would_break() {
    let picture = std::env::temp_dir().join(format!("overshoot-{}.svg", std::process::id()));
    let svg = picture.to_str().unwrap();
    // One second has 300 checks, and the limit admits 50 + 100.
    let common = ["steady", "--members", "2", "--rate", "100", "--burst", "50", "--load", "3"];
    let report =
        overshoot(&[&common[..], &["--seconds", "1", "--beside", "static", "--svg", svg]].concat());
    let contenders = report["contenders"].as_array().unwrap();
    assert_eq!(contenders.len(), 2, "{report:#}");
    for contender in contenders {
        let run = &contender["runs"][0];
        assert_eq!(run["sending"]["asked"], 300);
        let usage = &run["usage"];
        let count = |name: &str| usage[name].as_u64().unwrap();
        let unsure = ["unsent", "unanswered", "failed"];
        let unsure: u64 = unsure.iter().map(|name| run["sending"][name].as_u64().unwrap()).sum();
        assert_eq!(count("allowed") + count("denied") + unsure, 300, "{run:#}");
        assert!(count("allowed") > 0 && count("central_allowed") > 100, "{run:#}");
        // Two nodes with a full limit each would admit all 300, an overshoot of 150.
        let excess = run["excess"]["certain"]["units"].as_f64().unwrap();
        assert!(excess < 50.0, "{run:#}");
    }
    let drawn = std::fs::read_to_string(&picture).unwrap();
    std::fs::remove_file(&picture).unwrap();
    assert!(drawn.starts_with("<svg ") && drawn.contains("static split"));
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn nodes_with_the_whole_limit_each_exceed_it_together() {
    let common = ["steady", "--members", "2", "--rate", "10", "--burst", "50", "--load", "20"];
    let report = overshoot(&[&common[..], &["--seconds", "1", "--beside", "local"]].concat());
    let run = &report["contenders"][1]["runs"][0];
    assert!(run["usage"]["percent"].as_f64().unwrap() > 150.0, "{run:#}");
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_node_is_killed_and_comes_back_and_the_relay_counts() {
    let common = ["rotating", "--members", "2", "--rate", "100", "--burst", "50", "--seconds", "2"];
    let report = overshoot(&[&common[..], &["--kill", "b@500ms..1s", "--delay", "1ms"]].concat());
    let run = &report["contenders"][0]["runs"][0];
    assert!(run["counts"].as_bool().unwrap(), "the split was planned: {run:#}");
    assert!(run["exchange"]["datagrams"].as_u64().unwrap() > 0, "{run:#}");
    assert!(run["exchange"]["splits"].as_u64().unwrap() > 0, "{run:#}");
    assert!(run["remarks"][0].as_str().unwrap().starts_with("as expected with these faults"));
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn reports_missing_limiters_as_skipped() {
    let common = ["steady", "--members", "2", "--seconds", "1", "--beside", "redis"];
    let missing = ["--redis-server", "/nonexistent/redis"];
    let report = overshoot(&[&common[..], &missing].concat());
    let skipped = report["skipped"].as_array().unwrap();
    assert_eq!((skipped.len(), report["contenders"].as_array().unwrap().len()), (1, 1));
    assert!(skipped[0]["why"].as_str().unwrap().contains("/nonexistent/redis"));
}

#[test]
fn options_that_do_not_go_together_are_refused_before_anything_starts() {
    let output = Command::new(env!("CARGO_BIN_EXE_rlbench"))
        .args(["overshoot", "--members", "2", "--kill", "c@1s..2s", "--rlnode", "/nonexistent"])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8(output.stderr).unwrap().contains("there is no node `c`"));
}
