//! Runs `rlbench abuse` briefly on every listener of a real node.

use std::process::{Command, Stdio};

use serde_json::Value;
use testkit::Turn;

use crate::rlnode;

const LISTENERS: [&str; 6] = ["udp", "stream", "seqpacket", "http", "redis", "envoy"];

/// The listeners run in parallel, because starting and stopping nodes takes most of the time.
#[test]
fn every_listener_answers_a_client_despite_garbage() {
    let _turn = Turn::take();
    let rlnode = rlnode();
    let runs = LISTENERS.map(|listener| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench"));
        command.args(["abuse", "--listener", listener, "--idle", "50", "--garbage", "8"]);
        command.args(["--messages", "400", "--rate", "200", "--rounds", "2", "--phase", "300ms"]);
        command.args(["--json", "--rlnode"]).arg(&rlnode);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for (name, run) in LISTENERS.into_iter().zip(runs) {
        let output = run.wait_with_output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        let abuse: Value = serde_json::from_slice(&output.stdout).expect(&errors);
        let [listener] = abuse["doors"].as_array().unwrap().as_slice() else { panic!("{abuse:#}") };
        assert_eq!(listener["door"], name);
        for side in ["without", "aside", "with"] {
            assert!(listener[side]["answered"].as_u64().unwrap() > 0, "{listener:#}");
            assert_eq!(listener[side]["errors"], 0, "{side}: {listener:#}");
        }
        assert!(listener["messages"].as_u64().unwrap() > 0, "{listener:#}");
        assert!(
            listener["node_errors"].as_u64().unwrap() > 0,
            "the node counts none: {listener:#}"
        );
        assert_eq!(listener["idle_closed"], 0, "{listener:#}");
        if listener["door"] != "udp" {
            assert!(listener["open_min"].as_u64().unwrap() >= 50, "{listener:#}");
            // Garbage cannot break the framing of seqpacket, so the node keeps the connection.
            let is_ended = listener["door"] != "seqpacket";
            assert_eq!(listener["reopened"].as_u64().unwrap() > 0, is_ended, "{listener:#}");
        }
    }
}
