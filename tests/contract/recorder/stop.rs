//! Records the whole storage folder of a node that has stopped in order.

use super::{Recorder, make_calls, spawn_released};
use crate::node::write_file;
use crate::recordings::site::{Site, copy_folder};

#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn stop() {
    let recorder = Recorder::new("stop");
    let site = Site::alone(&recorder.release, "stop.toml");
    let node = spawn_released(&site, "n1").await_ready();
    make_calls(&recorder.release.scenario().stop, &node);
    let renamed = recorder.release.text("stop.toml").replace("\"removed\"", "\"renamed\"");
    write_file(site.folder.path(), &renamed);
    assert_eq!(node.connection().request("POST", "/v1/reload", &[], b"").status, 200);
    testkit::pause(super::usage::SETTLING);
    node.stop();

    let folder = recorder.folder.join("n1.usage");
    copy_folder(&site.path("n1.usage"), &folder, <[u8]>::to_vec);
    for file in ["seal", "bans", "denials"] {
        assert!(folder.join(file).exists(), "the node writes `{file}`");
    }
}
