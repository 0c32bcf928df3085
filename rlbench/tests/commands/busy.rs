//! Runs `rlbench busy` briefly on real clusters.

use std::process::Command;

use serde_json::Value;

use crate::{rlnode, without_partition};

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn honest_checks_wait_only_under_balanced_limits() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench"));
    command.args("busy --members 6 --rate 10 --seconds 1 --no-flood --json --rlnode".split(' '));
    command.arg(rlnode());
    without_partition(|| {
        let output = command.output().expect("rlbench starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        let report: Value = serde_json::from_slice(&output.stdout).expect(&errors);
        let runs = report["honest"].as_array().expect("a list");
        runs.iter().all(|run| run["nodes"]["splits"] == 0).then(|| {
            let has_waited = runs.iter().map(|run| run["nodes"]["deferred_percent"] != 0.0);
            assert_eq!(Vec::from_iter(has_waited), [false, false, true, true], "{report:#}");
            assert!(runs[..2].iter().all(|run| run["denied_percent"] == 0.0), "{report:#}");
        })
    });
}
