//! Runs `rlbench load` and `storage` briefly on real nodes.

use std::process::Command;

use serde_json::Value;

use crate::{rlnode, without_partition};

fn report_of(arguments: &str) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench"));
    command.args(arguments.split(' ')).args(["--json", "--rlnode"]).arg(rlnode());
    without_partition(|| {
        let output = command.output().expect("rlbench starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        let is_whole = !errors.contains("lost a peer");
        is_whole.then(|| serde_json::from_slice(&output.stdout).expect(&errors))
    })
}

fn assert_positive(report: &Value, nodes: &[&str], figure: &str) {
    for node in nodes {
        assert!(report[node][figure].as_f64() > Some(0.0), "{node}, {figure}: {report:#}");
    }
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn compares_a_storing_node_with_a_plain_one() {
    let report = report_of("storage --keys 5000 --rate 1000 --runs 1 --duration 1100ms");
    let case = &report["cases"][0];
    assert_positive(case, &["plain", "storing"], "p99_us");
    assert_eq!(case["restored_keys"], 5_000);
    assert!(case["file_bytes"].as_u64() > Some(5_000 * 8), "{case:#}");
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn measures_a_member_beside_an_echo_server_and_another_build() {
    let load = "load --listener udp,seqpacket --keys 100 --runs 1 --duration 400ms --warmup 10ms";
    let report = report_of(&format!("{load} --member --echo --before {}", rlnode().display()));
    for cell in [&report["cells"][0], &report["cells"][1]] {
        let medians = cell["medians"].as_array().expect("a list");
        assert!(medians.iter().all(|it| it["errors"] == 0.0 && it["p50_us"] != 0.0), "{cell:#}");
        let others: Vec<_> = cell["node_to"].as_object().expect("ratios").keys().collect();
        assert_eq!(others, ["before", "echo", "standalone"]);
        assert!(medians[0]["peer_cpu_us"].is_number(), "{cell:#}");
    }
}

/// The node denies a check that lacks its address.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn every_protocol_meets_three_limits() {
    let report = report_of(
        "load --three-limits --listener unix,http,auth,redis --batch 2 --echo --keys 100 --runs 1 \
         --duration 400ms --warmup 0s --rate 200 --settle 0s",
    );
    for cell in report["cells"].as_array().expect("a list") {
        let node = &cell["medians"][0];
        assert!(node["checks_per_s"].as_f64() > Some(0.0), "{cell:#}");
        assert!(node["errors"] == 0.0 && node["denied"] == 0.0, "{cell:#}");
        assert!(cell["node_to"]["one-bucket"].is_object(), "{cell:#}");
        assert_eq!(cell["node_to"]["echo"].is_object(), cell["door"] == "unix", "{cell:#}");
    }
    for figure in ["empty_bytes", "peak_bytes", "settled_bytes"] {
        assert_positive(&report["subjects"][0], &["resident"], figure);
    }
}
