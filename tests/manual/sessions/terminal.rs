//! A shell in which the manual's commands reach a test's node, and never the machine's own.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use testkit::process::{finish, rlnode_path};
use testkit::{Ended, Fixture, Node};

/// A working directory and an environment.
pub(super) struct Terminal {
    /// Has the settings of curl, and is the working directory if there is no node.
    home: TempDir,
    folder: PathBuf,
    node_name: String,
    socket: PathBuf,
    /// Words of the manual, such as addresses, each with what stands in for it.
    aliases: Vec<(&'static str, String)>,
}

impl Terminal {
    /// Opens a terminal in an empty folder.
    pub(super) fn without_node() -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        // Into a pipe, curl would print its progress, which a reader does not see.
        fs::write(home.path().join(".curlrc"), "silent\nshow-error\n").expect("a writable folder");
        let folder = home.path().to_owned();
        let socket = folder.join("absent.sock");
        Self { home, folder, node_name: "edge-1".to_owned(), socket, aliases: Vec::new() }
    }

    /// Opens a terminal in the folder of `node`, which stands in for the host's default node.
    pub(super) fn at(node: &Node) -> Self {
        Self::beside(node.fixture())
            .alias("127.0.0.1:7400", node.udp())
            .alias("127.0.0.1:7480", node.http())
            .alias("/run/rlnode/rlnode.http", node.http_path().display())
            // A busy machine may need more than the default second.
            .alias("rlnode check", "rlnode check --timeout 5s")
    }

    /// Like [`Self::at`], for a node that is not ready, or lacks the default listeners.
    pub(super) fn beside(fixture: &Fixture) -> Self {
        Self {
            folder: fixture.folder().to_owned(),
            node_name: fixture.node().to_owned(),
            socket: fixture.socket_path(),
            ..Self::without_node()
        }
    }

    /// Puts `real` in the place of `shown` in commands, and does the reverse in their output.
    pub(super) fn alias(mut self, shown: &'static str, real: impl ToString) -> Self {
        self.aliases.push((shown, real.to_string()));
        self
    }

    /// Runs a script, and returns all that it prints. A page does not show exit codes.
    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        let printed = self.finish(script).stdout;
        self.aliases.iter().fold(printed, |text, (shown, real)| text.replace(real, shown))
    }

    /// Runs a script of a set-up, which must succeed.
    #[track_caller]
    pub(super) fn prepare(&self, script: &str) {
        let ended = self.finish(&format!("set -e\n{script}"));
        assert_eq!(ended.code, Some(0), "{script}\n{}", ended.stdout);
    }

    pub(super) fn has_program(&self, program: &str) -> bool {
        self.finish(&format!("command -v {program}")).code == Some(0)
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.join(name), text).expect("a writable folder");
    }

    #[track_caller]
    fn finish(&self, script: &str) -> Ended {
        let mut script = script.to_owned();
        let mut unaliased = script.clone();
        for (shown, real) in &self.aliases {
            script = script.replace(shown, real);
            unaliased = unaliased.replace(shown, "");
        }
        let foreign = HOST_ADDRESSES.iter().find(|it| unaliased.contains(*it));
        assert_eq!(foreign, None, "give the terminal an alias for the address in: {script}");
        let programs = Path::new(rlnode_path()).parent().expect("a folder");
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("exec 2>&1\n{script}")]).current_dir(&self.folder);
        command.env_clear().env("PATH", format!("{}:/usr/bin:/bin", programs.display()));
        command.env("HOME", self.home.path()).env("TMPDIR", self.home.path());
        command.env("RLNODE_ADDR", &self.socket).env("RLNODE_NODE", &self.node_name);
        finish(command)
    }
}

/// How a command names a listener of this machine, which may belong to a real node.
const HOST_ADDRESSES: [&str; 3] = ["127.0.0.1:", "localhost:", "/run/"];
