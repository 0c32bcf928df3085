//! Records a short load test with one part for each of two members.

use std::thread;

use serde_json::Value;
use testkit::Node;
use testkit::fleet::await_connected;
use testkit::process::finish;
use testkit::time::unix_ms;

use super::{Recorder, released, spawn_released};
use crate::recordings::site::Site;

#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn bench() {
    let recorder = Recorder::new("bench");
    let site = Site::cluster(&recorder.release, "bench.toml", &["a", "b"]);
    let nodes = ["a", "b"].map(|name| spawn_released(&site, name)).map(Node::await_ready);
    await_connected(&nodes);
    let start = (unix_ms() / 1_000 + 3).to_string();
    let parts = nodes.each_ref().map(|node| {
        let mut command = released(&["bench", "--yes", "--start", &start]);
        command.args(["--duration", "2s", "--rate", "5", "--nodes"]).arg(node.http_path());
        command.arg("--save").arg(recorder.folder.join(format!("{}.json", node.fixture().node())));
        command.current_dir(&recorder.folder);
        thread::spawn(|| finish(command))
    });
    let parts = parts.map(|part| part.join().expect("the part ends"));

    let mut merge = released(&["bench", "--merge", "a.json", "b.json", "--json"]);
    merge.current_dir(&recorder.folder);
    let merged = finish(merge);
    assert_eq!(merged.code, Some(0), "{merged:?} after {parts:?}");
    recorder.write("report.json", [serde_json::from_str::<Value>(&merged.stdout).expect("JSON")]);
}
