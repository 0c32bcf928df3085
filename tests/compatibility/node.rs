//! A node as a process of its own, found and asked only by what the first release promises.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Ended, HttpConnection, PATIENCE, finish, rlnode, wait_until};

/// The name of a node that is alone.
const NAME: &str = "n1";

/// What a file needs for a node that no other test meets. It stands for `{listen}` in a file.
const LISTEN: &str =
    "[listen]\nudp = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nunix = \"{node}.sock\"\n";

/// A running node. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Node {
    child: Child,
    folder: Arc<TempDir>,
    name: String,
    /// Where each listener is, by its word.
    addresses: BTreeMap<String, Vec<String>>,
}

/// A new folder with a configuration file: see [`write_file`].
#[track_caller]
pub(crate) fn folder_with(file: &str) -> Arc<TempDir> {
    let folder = tempfile::tempdir().expect("a folder for temporary files");
    write_file(folder.path(), file);
    Arc::new(folder)
}

/// Writes the configuration file of `folder`, in which `{listen}` stands for addresses of its own.
#[track_caller]
pub(crate) fn write_file(folder: &Path, file: &str) {
    let text = file.replace("{listen}", LISTEN);
    fs::write(folder.join("cluster.toml"), text).expect("a file in our own folder");
}

/// Writes a file that only its owner may read.
pub(crate) fn write_private(path: &Path, text: &str) {
    fs::write(path, text).expect("a file in our own folder");
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).expect("it is ours");
}

impl Node {
    /// Starts a node with this file and waits until it is ready.
    #[track_caller]
    pub(crate) fn start(file: &str) -> Self {
        Self::start_beside(file, &BTreeMap::new())
    }

    /// The same with other files in its folder, which the node's user alone may read.
    #[track_caller]
    pub(crate) fn start_beside(file: &str, beside: &BTreeMap<String, String>) -> Self {
        let folder = folder_with(file);
        for (name, text) in beside {
            write_private(&folder.path().join(name), text);
        }
        let mut node = Self::spawn(&folder, NAME);
        node.await_ready();
        node
    }

    /// Starts the node `name` with the file in `folder`.
    #[track_caller]
    pub(crate) fn spawn(folder: &Arc<TempDir>, name: &str) -> Self {
        Self::spawn_by(rlnode(&[]), folder, name)
    }

    /// The same by a command that becomes the program.
    #[track_caller]
    pub(crate) fn spawn_by(command: Command, folder: &Arc<TempDir>, name: &str) -> Self {
        Self::spawn_with_input(command, Stdio::null(), folder, name)
    }

    /// The same with a standard input.
    #[track_caller]
    pub(crate) fn spawn_with_input(
        mut command: Command,
        input: Stdio,
        folder: &Arc<TempDir>,
        name: &str,
    ) -> Self {
        command.args(["--config", "cluster.toml", "--node", name]);
        Self::spawn_as_given(command, input, folder, name)
    }

    /// The same without further arguments.
    #[track_caller]
    pub(crate) fn spawn_as_given(
        mut command: Command,
        input: Stdio,
        folder: &Arc<TempDir>,
        name: &str,
    ) -> Self {
        command.current_dir(folder.path()).env("TMPDIR", folder.path());
        let log = fs::File::create(folder.path().join(format!("{name}.log"))).expect("a file");
        command.stdin(input).stdout(Stdio::null()).stderr(log);
        let child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let (folder, name) = (Arc::clone(folder), name.to_owned());
        Self { child, folder, name, addresses: BTreeMap::new() }
    }

    /// Waits until `GET /readyz` says so, and learns where the node listens.
    #[track_caller]
    pub(crate) fn await_ready(&mut self) {
        let path = self.path("http");
        let mut has_ended = false;
        wait_until("the node is ready", PATIENCE, || {
            has_ended = self.child.try_wait().expect("a child can be waited for").is_some();
            let answer = HttpConnection::unix(&path).ok().map(|mut node| {
                node.send(b"GET /readyz HTTP/1.1\r\nHost: a\r\n\r\n").and_then(|()| node.receive())
            });
            has_ended || matches!(answer, Some(Ok(response)) if response.status == 200)
        });
        assert!(!has_ended, "the node does not start:\n{}", self.log());
        let status = self.status();
        for listener in status["doors"].as_array().expect("`doors` is a list") {
            let word = listener["door"].as_str().expect("`door` is text").to_owned();
            let addresses = listener["addresses"].as_array().expect("`addresses` is a list");
            let texts = addresses.iter().map(|it| it.as_str().expect("an address").to_owned());
            self.addresses.entry(word).or_default().extend(texts);
        }
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The unix socket with this extension: `sock`, `seq`, `http`, `redis`, `envoy`.
    pub(crate) fn path(&self, extension: &str) -> PathBuf {
        self.folder().join(format!("{}.{extension}", self.name))
    }

    /// Where the listener `word` is reached over IP.
    #[track_caller]
    pub(crate) fn address(&self, word: &str) -> SocketAddr {
        let addresses = self.addresses.get(word).into_iter().flatten();
        let mut over_ip = addresses.filter_map(|address| address.parse().ok());
        over_ip.next().unwrap_or_else(|| panic!("no `{word}` in {:?}", self.addresses))
    }

    /// A connection for HTTP, as the node's own user.
    #[track_caller]
    pub(crate) fn http(&self) -> HttpConnection {
        HttpConnection::unix(&self.path("http")).expect("the node listens")
    }

    /// `GET /v1/status`.
    #[track_caller]
    pub(crate) fn status(&self) -> Value {
        let response = self.http().get("/v1/status");
        assert_eq!(response.status, 200, "{response:?}");
        response.json()
    }

    /// `GET /metrics`.
    #[track_caller]
    pub(crate) fn metrics(&self) -> String {
        let response = self.http().get("/metrics");
        assert_eq!(response.status, 200, "{response:?}");
        response.text()
    }

    /// `text` with the addresses of this node in place of `{udp}`, `{http}`, `{redis}`, `{envoy}`, `{sock}`, `{seq}`.
    #[track_caller]
    pub(crate) fn fill_in(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for word in ["udp", "http", "redis", "envoy"] {
            if text.contains(&format!("{{{word}}}")) {
                text = text.replace(&format!("{{{word}}}"), &self.address(word).to_string());
            }
        }
        for extension in ["sock", "seq"] {
            let path = self.path(extension).display().to_string();
            text = text.replace(&format!("{{{extension}}}"), &path);
        }
        text
    }

    /// Sends a signal to the process.
    #[track_caller]
    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the process is ours");
    }

    /// Waits for the end of the process and gives its exit code.
    #[track_caller]
    pub(crate) fn wait(&mut self) -> Option<i32> {
        let mut status = None;
        wait_until("the end of the node", PATIENCE, || {
            status = self.child.try_wait().expect("a child can be waited for");
            status.is_some()
        });
        status.and_then(|status| status.code())
    }

    /// What the node has logged.
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.folder().join(format!("{}.log", self.name))).unwrap_or_default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // Errors say that it has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The program with these arguments in `folder`, which also takes its temporary files.
pub(crate) fn command(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = rlnode(arguments);
    command.current_dir(folder).env("TMPDIR", folder);
    command
}

/// Runs the program with these arguments in `folder` to its end.
#[track_caller]
pub(crate) fn run(folder: &Path, arguments: &[&str]) -> Ended {
    finish(command(folder, arguments))
}
