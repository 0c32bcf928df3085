//! Runs `rlbench sync` briefly, on a real member.

use std::process::Command;

use serde_json::Value;

use crate::{rlnode, without_partition};

/// Runs a member beside scripted peers. Returns its first run and the exit code.
fn beside_scripted_peers(arguments: &str) -> (Value, Option<i32>) {
    let (case, code) = first_case(arguments);
    (case["runs"][0].clone(), code)
}

fn first_case(arguments: &str) -> (Value, Option<i32>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench"));
    command.args(["sync", "--json", "--rlnode"]).arg(rlnode()).args(arguments.split(' '));
    let output = command.output().expect("rlbench starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    let report: Value = serde_json::from_slice(&output.stdout).expect(&errors);
    (report["cells"][0].clone(), output.status.code())
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_member_applies_the_deltas_of_scripted_peers() {
    let (run, code) = without_partition(|| {
        let arguments = "--hosts 5 --checks 100 --limits 3 --keys 5000 --duration 1s";
        let (run, code) = beside_scripted_peers(arguments);
        // A stall of the machine causes these faults, but never unapplied deltas.
        let stalls = ["partition", "behind", "peers_late", "own_checks", "machine_busy"];
        let may_have_stalled = stalls.iter().any(|fault| run["fault"] == *fault);
        (!may_have_stalled).then_some((run, code))
    });
    assert_eq!(code, Some(0), "{run:#}");
    let figure = |name: &str| run["figures"][name].as_f64().expect(name);
    // Four peers have 100 checks a second of three limits each.
    assert!((600.0..2400.0).contains(&figure("deltas_per_s")), "{run:#}");
    for name in ["sync_ns_per_delta", "mbit_per_s_in", "mbit_per_s_out", "packets_per_s"] {
        assert!(figure(name) > 0.0, "{name}: {run:#}");
    }
}

#[test]
fn a_standalone_node_gets_the_checks_of_one_host() {
    // So few keys leave out the member's run, and suffice for a single host.
    let percent = without_partition(|| {
        let (case, _) =
            first_case("--hosts 64 --checks 100 --keys 1000 --duration 1s --standalone");
        // It has no figure if a stall of the machine has left it behind.
        case["standalone_cpu_percent"].as_array().unwrap()[0].as_f64()
    });
    assert!(percent > 0.0);
}

#[test]
fn a_load_that_would_exhaust_its_keys_has_no_figures() {
    let (run, code) = beside_scripted_peers("--hosts 64 --checks 100 --keys 10");
    assert_eq!(run, serde_json::json!({ "fault": "too_few_keys" }));
    assert_eq!(code, Some(1));
}
