//! Runs the binary of a release through its scenario, and writes the recordings in `releases/`.
//!
//! Each recording is an ignored test, which needs that binary in `RLNODE_FORMER`. README.md has the
//! steps. [`crate::recordings`] plays the results.

mod bench;
mod plan;
mod sampling;
mod stop;
mod tap;
mod usage;
mod voters;

use std::fmt::Display;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use testkit::process::finish;
use testkit::{Node, pause};

use crate::node::spawn_by;
use crate::recordings::Release;
use crate::recordings::scenario::Call;
use crate::recordings::site::Site;

/// Writes one recording.
#[derive(Debug)]
struct Recorder {
    release: Release,
    folder: PathBuf,
}

impl Recorder {
    /// Creates the folder `recording` for the version that the binary reports. It replaces none.
    fn new(recording: &str) -> Self {
        let printed = finish(released(&["--version"])).stdout;
        let version = printed.trim().strip_prefix("rlnode ").expect("a version").to_owned();
        let release = Release { version };
        let folder = release.path(recording);
        fs::create_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
        Self { release, folder }
    }

    fn write(&self, file: &str, lines: impl IntoIterator<Item = impl Display>) {
        let text: String = lines.into_iter().map(|line| format!("{line}\n")).collect();
        fs::write(self.folder.join(file), text).expect("a file in the new folder");
    }
}

#[expect(clippy::disallowed_methods, reason = "a test takes no arguments")]
fn released(arguments: &[&str]) -> Command {
    let binary = std::env::var_os("RLNODE_FORMER").expect("`RLNODE_FORMER` names the binary");
    let mut command = Command::new(fs::canonicalize(binary).expect("the binary exists"));
    command.args(arguments).env_clear();
    command
}

/// Starts a node of the release. Its restart runs the file `successor`.
fn spawn_released(site: &Site, name: &str) -> Node {
    let mut command = released(&[]);
    command.arg0(site.path("successor"));
    spawn_by(command, Stdio::null(), &site.folder, name)
}

/// Makes `calls`, and returns the ids of their reservations.
fn make_calls(calls: &[Call], node: &Node) -> Vec<String> {
    let mut ids = Vec::new();
    for call in calls {
        if let Some(time) = call.pause() {
            pause(time);
            continue;
        }
        let response = call.ask(node, ids.last().map_or("", String::as_str));
        assert!(call.faults(&response).is_empty(), "{call:?} gets {response}");
        ids.extend(response["reservation"]["id"].as_str().map(str::to_owned));
    }
    ids
}
