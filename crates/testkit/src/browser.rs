//! Drives Chromium step by step, so that a test can stop and start nodes in between.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

use tempfile::TempDir;

use crate::process::skip;

const REMOTE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/daemon/integrations/remote.mjs");

/// One tab. Dropping it closes the browser.
#[derive(Debug)]
pub struct Browser {
    remote: Child,
    replies: BufReader<ChildStdout>,
    _profile: TempDir,
}

impl Browser {
    /// `None` means that Chromium or Node is missing, so that the test is left out.
    #[track_caller]
    pub fn start() -> Option<Self> {
        let is_missing = |name: &&str| Command::new(name).arg("--version").output().is_err();
        if let Some(name) = ["chromium", "node"].into_iter().find(is_missing) {
            skip(&format!("{name} is not installed"));
            return None;
        }
        let profile = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new("node");
        command.args([REMOTE, "chromium"]).arg(profile.path());
        let mut remote =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("node");
        let replies = BufReader::new(remote.stdout.take().expect("a pipe"));
        Some(Self { remote, replies, _profile: profile })
    }

    /// Loads `url`.
    #[track_caller]
    pub fn open(&mut self, url: &str) {
        self.run(&format!("await send('Page.navigate', {{ url: '{url}' }})"));
    }

    /// Waits until the text of `selector` matches the JavaScript regular expression `pattern`.
    #[track_caller]
    pub fn shows(&mut self, selector: &str, pattern: &str) {
        self.run(&format!("await shows('{selector}', /{pattern}/s)"));
    }

    /// Runs `statements`, which may use `assert` and what `browser.mjs` exports. Fails if they throw.
    #[track_caller]
    pub fn run(&mut self, statements: &str) {
        let input = self.remote.stdin.as_mut().expect("a pipe");
        writeln!(input, "{}", serde_json::Value::from(statements)).expect("the remote runs");
        let mut reply = String::new();
        self.replies.read_line(&mut reply).expect("a reply");
        assert_eq!(reply, "ok\n", "{statements}");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The remote ends with its input, and `wait` closes that.
        let _ = self.remote.wait();
    }
}
