//! Records the hashes of a file with every setting.

use super::{Recorder, spawn_released};
use crate::recordings::plan::hashes_of;

#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn plan() {
    let recorder = Recorder::new("plan");
    recorder.write("hashes.txt", hashes_of(&recorder.release, |site| spawn_released(site, "a")));
}
