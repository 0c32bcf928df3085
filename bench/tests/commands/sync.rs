//! Runs `rlbench sync` briefly, with real members in two processes.

use std::process::Command;

use serde_json::Value;

use crate::take_turn;

#[test]
fn usage_reaches_every_peer() {
    let _turn = take_turn();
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
