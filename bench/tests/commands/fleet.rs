//! Runs `rlbench fleet` briefly on real clusters behind a relay.

use std::process::Command;

use serde_json::Value;

use crate::{rlnode, without_partition};

/// Three members 40 ms apart get honest bursts. Returns the report and the exit code.
fn bursts(arguments: &str) -> (Value, Option<i32>) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench"));
    command.args("fleet bursts --limit 100/min --round-trip 40ms --rate 20 --seconds 1".split(' '));
    command.args(arguments.split(' ')).args(["--json", "--rlnode"]).arg(rlnode());
    command.arg("--before").arg(rlnode());
    without_partition(|| {
        let output = command.output().expect("rlbench starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        let report: Value = serde_json::from_slice(&output.stdout).expect(&errors);
        let run = &report["programs"][0]["runs"][0];
        let is_whole = run["nodes"]["splits"] == 0 && run["clients"]["apart"] == 0;
        is_whole.then_some((report, output.status.code()))
    })
}

#[test]
fn finds_the_needless_denials_of_callers_that_cannot_wait() {
    let (report, code) = bursts("--max-wait 0ms");
    let [run, before] = [0, 1].map(|program| &report["programs"][program]["runs"][0]);
    // A large cost exceeds a node's share, so it needs a round trip.
    let large = &run["clients"]["honest_by_pattern"]["large_cost"];
    assert_eq!((&large["checks"], &large["denied"]), (&5.into(), &5.into()), "{run:#}");
    assert_eq!(code, Some(1));
    assert_eq!(run["clients"]["sending"]["asked"], before["clients"]["sending"]["asked"]);
}

#[test]
fn callers_that_wait_are_admitted_after_a_round_trip() {
    let (report, _) = bursts("--max-wait 1s");
    let run = &report["programs"][0]["runs"][0];
    let large = &run["clients"]["honest_by_pattern"]["large_cost"];
    assert_eq!((&large["checks"], &large["denied"]), (&5.into(), &0.into()), "{run:#}");
    assert!(run["clients"]["p99_ms"].as_f64() > Some(39.0), "{run:#}");
    for figure in ["batches_per_s", "datagrams_per_s", "hot_buckets", "cpu_percent"] {
        assert!(run["nodes"][figure].as_f64() > Some(0.0), "{figure}: {run:#}");
    }
}
