//! Runs `rlbench sync` briefly, with real members in two processes, and with scripted peers.

use std::process::Command;

use serde_json::Value;
use testkit::Turn;

use crate::{rlnode, without_partition};

#[test]
fn usage_reaches_every_peer() {
    let _turn = Turn::take();
    let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench"));
    command.args(["sync", "--peers", "2", "--keys", "200", "--interval", "100ms"]);
    let output = command.args(["--duration", "500ms", "--json"]).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    let exchange: Value = serde_json::from_slice(&output.stdout).expect(&errors);
    let [cell] = exchange["cells"].as_array().unwrap().as_slice() else {
        panic!("{exchange:#}");
    };
    assert_eq!(cell["peers"], 2);
    for figure in ["deltas_per_s", "bytes_per_s_and_peer", "sender_cpu_percent"] {
        assert!(cell[figure].as_f64().unwrap() > 0.0, "{figure}: {cell:#}");
    }
    for way in cell["delivery"].as_array().unwrap() {
        let deliveries = way["deliveries"].as_u64().unwrap();
        assert!(deliveries > 0, "{cell:#}");
    }
    // A busy machine may partition the members, so the test ignores `splits`.
    for fault in ["denied", "rows_full", "dropped"] {
        assert_eq!(cell["faults"][fault], 0, "{fault}: {cell:#}");
    }
}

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
