//! Runs `rlbench abuse` briefly on every listener of a real node.

mod support;

use std::process::{Command, Stdio};

use serde_json::Value;
use support::rlnode;

const DOORS: [&str; 6] = ["udp", "stream", "seqpacket", "http", "redis", "envoy"];

/// The listeners run in parallel, because starting and stopping nodes takes most of the time.
#[test]
fn a_client_is_answered_beside_garbage_at_every_door() {
    let rlnode = rlnode();
    let runs = DOORS.map(|door| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rlbench"));
        command.args(["abuse", "--door", door, "--idle", "50", "--garbage", "8"]);
        command.args(["--messages", "400", "--rate", "200", "--rounds", "2", "--phase", "300ms"]);
        command.args(["--json", "--rlnode"]).arg(&rlnode);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    });
    for (name, run) in DOORS.into_iter().zip(runs) {
        let output = run.wait_with_output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        let abuse: Value = serde_json::from_slice(&output.stdout).expect(&errors);
        let [door] = abuse["doors"].as_array().unwrap().as_slice() else { panic!("{abuse:#}") };
        assert_eq!(door["door"], name);
        for side in ["without", "aside", "with"] {
            assert!(door[side]["answered"].as_u64().unwrap() > 0, "{door:#}");
            assert_eq!(door[side]["errors"], 0, "{side}: {door:#}");
        }
        assert!(door["messages"].as_u64().unwrap() > 0, "{door:#}");
        assert!(door["node_errors"].as_u64().unwrap() > 0, "the node counts none: {door:#}");
        assert_eq!(door["idle_closed"], 0, "{door:#}");
        if door["door"] != "udp" {
            assert!(door["open_min"].as_u64().unwrap() >= 50, "{door:#}");
            // Garbage cannot break the framing of seqpacket, so the node keeps the connection.
            let is_ended = door["door"] != "seqpacket";
            assert_eq!(door["reopened"].as_u64().unwrap() > 0, is_ended, "{door:#}");
        }
    }
}
