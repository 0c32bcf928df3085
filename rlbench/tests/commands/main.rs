//! Runs the commands of `rlbench` briefly on real nodes. They share one test program, because cargo
//! runs programs one after another.

mod busy;
mod overshoot;
mod pair;
mod sync;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use testkit::Turn;
use testkit::stall::repeat_after_stall;

/// Returns the daemon next to `rlbench`, building it if it is missing. `cargo test --workspace`
/// keeps it up to date; a run of only these tests uses the existing build.
fn rlnode() -> PathBuf {
    let rlbench = Path::new(env!("CARGO_BIN_EXE_rlbench"));
    let rlnode = rlbench.with_file_name("rlnode");
    if !rlnode.exists() {
        let mut build = Command::new(env!("CARGO"));
        build.args(["build", "--quiet", "--package", "rlnode", "--bin", "rlnode"]);
        build.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
        if rlbench.parent().is_some_and(|folder| folder.ends_with("release")) {
            build.arg("--release");
        }
        assert!(build.status().expect("cargo runs").success(), "the daemon does not build");
    }
    rlnode
}

/// Runs a benchmark in its turn. `run` returns `None` if a member has lost a peer, which only a stall
/// of the machine excuses.
#[track_caller]
fn without_partition<T>(mut run: impl FnMut() -> Option<T>) -> T {
    let _turn = Turn::take();
    // A member loses a peer after 500 ms of silence.
    let margin = Duration::from_millis(250);
    repeat_after_stall("a run without a partition", margin, |_| run())
}
