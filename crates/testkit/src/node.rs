//! Starts, inspects and stops a node process.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::log::Log;
use crate::process::{finish, rlnode, rlnode_path};
use crate::time::PATIENCE;
use crate::{
    Config, Ended, HttpConnection, Listener, Metrics, NodeClient, node_limit, process, wait_until,
};

/// A node logs one of these when it is ready, as text or as JSON.
const READY: [&str; 2] = ["ready node=", r#""message":"ready""#];
/// The unix socket of a standalone node, relative to its directory.
pub const SOCKET_FILE: &str = "n.sock";
/// The name of a standalone node.
pub const NODE_NAME: &str = "n1";
const CONFIG_FILE: &str = "cluster.toml";
/// Each start gets an empty one, unless the test sets this variable. A node thus stores as by default,
/// but only `[storage]` or its peers bring back the usage of an earlier process.
pub const STATE_DIRECTORY: &str = "STATE_DIRECTORY";

/// A temporary directory with a configuration file. A node can start in it repeatedly.
#[derive(Debug)]
pub struct Fixture {
    folder: Arc<TempDir>,
    node: String,
    socket_file: String,
}

impl Fixture {
    #[track_caller]
    pub fn new(config: &Config) -> Arc<Self> {
        Self::with_text(&config.text())
    }

    /// Creates a fixture from the full text of a configuration file.
    #[track_caller]
    pub fn with_text(text: &str) -> Arc<Self> {
        let folder = tempfile::tempdir().expect("a temporary directory");
        fs::write(folder.path().join(CONFIG_FILE), text).expect("the file is written");
        let (folder, socket_file) = (Arc::new(folder), SOCKET_FILE.to_owned());
        Arc::new(Self { folder, node: NODE_NAME.to_owned(), socket_file })
    }

    /// Creates a fixture that shares its directory and file with other nodes. Its sockets are named
    /// after the node.
    pub fn shared(folder: &Arc<TempDir>, node: &str) -> Arc<Self> {
        let (folder, socket_file) = (Arc::clone(folder), format!("{node}.sock"));
        Arc::new(Self { folder, node: node.to_owned(), socket_file })
    }

    /// The name of its node.
    pub fn node(&self) -> &str {
        &self.node
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub fn config_path(&self) -> PathBuf {
        self.folder().join(CONFIG_FILE)
    }

    pub fn socket_path(&self) -> PathBuf {
        self.folder().join(&self.socket_file)
    }

    /// The command that starts a node here.
    pub fn command(&self) -> Command {
        let mut command = rlnode(&[]);
        self.prepare(&mut command);
        command
    }

    /// The command that starts a node here from a shell, after `preparation`.
    pub fn command_after(&self, preparation: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.args(["-c", &format!("{preparation}; exec \"$0\" \"$@\""), rlnode_path()]);
        self.prepare(&mut command);
        command
    }

    /// The command that starts a node here in the network namespace of the process `host`.
    pub fn command_on(&self, host: u32) -> Command {
        let mut command = crate::network::command_on(host, rlnode_path());
        self.prepare(&mut command);
        command
    }

    /// Makes a command that runs `rlnode` start a node here.
    pub fn prepare(&self, command: &mut Command) {
        command.arg("--config").arg(self.config_path()).args(["--node", &self.node]);
        command.current_dir(self.folder()).env("TMPDIR", self.folder());
    }

    /// Starts a node without the file, with `--limit RATE` and free ports.
    #[track_caller]
    pub fn start_with_limit(rate: &str, flags: &[&str]) -> Node {
        let folder = Arc::new(tempfile::tempdir().expect("a temporary directory"));
        let (node, socket_file) = (NODE_NAME.to_owned(), "rlnode.sock".to_owned());
        let fixture = Self { folder, node, socket_file };
        let mut command =
            rlnode(&["--udp", "127.0.0.1:0", "--http", "127.0.0.1:0", "--limit", rate]);
        command.args(flags).env("RUNTIME_DIRECTORY", fixture.folder());
        Node::spawn(Arc::new(fixture), command)
    }

    /// Starts a node and waits until it is ready.
    #[track_caller]
    pub fn start(self: &Arc<Self>) -> Node {
        Node::spawn(Arc::clone(self), self.command())
    }

    /// Starts a node that is expected to fail, and waits for it to exit.
    #[track_caller]
    pub fn start_failing(&self) -> Ended {
        finish(self.command())
    }
}

/// A running node. Dropping it kills the process.
#[derive(Debug)]
pub struct Node {
    child: Child,
    /// The process that has replaced `child` in a restart.
    successor: Option<Pid>,
    log: Log,
    fixture: Arc<Fixture>,
    /// `doors` of the status, once the node is ready.
    listeners: Value,
    _counted: Arc<()>,
}

impl Node {
    /// Starts a node in a new fixture.
    #[track_caller]
    pub fn start(config: &Config) -> Self {
        Fixture::new(config).start()
    }

    /// Runs `command`, and waits until the node is ready.
    #[track_caller]
    pub fn spawn(fixture: Arc<Fixture>, command: Command) -> Self {
        Self::spawn_unready(fixture, command).await_ready()
    }

    /// Waits until the node is ready, and reads its listen addresses.
    #[track_caller]
    pub fn await_ready(mut self) -> Self {
        assert!(
            self.is_ready(),
            "the node did not become ready:
{}",
            self.log.text()
        );
        self.listeners = self.status()["doors"].take();
        self
    }

    /// Runs `command` without waiting. The addresses are unknown until
    /// [`Self::await_ready`].
    #[track_caller]
    pub fn spawn_unready(fixture: Arc<Fixture>, command: Command) -> Self {
        Self::spawn_with_input(fixture, command, Stdio::null())
    }

    /// Like [`Self::spawn_unready`], with a standard input.
    #[track_caller]
    pub fn spawn_with_input(fixture: Arc<Fixture>, mut command: Command, input: Stdio) -> Self {
        let counted = node_limit::add_node();
        if command.get_envs().all(|(name, _)| name != STATE_DIRECTORY) {
            static STARTS: AtomicU64 = AtomicU64::new(0);
            let own = format!("state-{}", STARTS.fetch_add(1, Ordering::Relaxed));
            command.env(STATE_DIRECTORY, fixture.folder().join(own));
        }
        command.stdin(input).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let log = Log::read(child.stderr.take().expect("it is piped"));
        Self { child, successor: None, log, fixture, listeners: Value::Null, _counted: counted }
    }

    /// Waits until the node is ready. Returns false if it exits or the wait times out.
    pub fn is_ready(&self) -> bool {
        self.log.wait_for_any(&READY, PATIENCE)
    }

    pub fn udp(&self) -> SocketAddr {
        self.address("udp")
    }

    pub fn tcp(&self) -> SocketAddr {
        self.address("tcp")
    }

    pub fn http(&self) -> SocketAddr {
        self.address("http")
    }

    /// The first IP socket address of a listener.
    #[track_caller]
    pub fn address(&self, listener: &str) -> SocketAddr {
        let listeners = self.listeners.as_array().expect("the node was not awaited");
        listeners
            .iter()
            .filter(|it| it["door"] == listener)
            .flat_map(|it| it["addresses"].as_array().expect("a list of addresses"))
            .find_map(|address| address.as_str()?.parse().ok())
            .unwrap_or_else(|| panic!("no address of `{listener}` in {}", self.listeners))
    }

    /// The first address of a listener that serves TLS.
    #[track_caller]
    pub fn tls_address(&self, listener: &str) -> SocketAddr {
        let found =
            self.listeners.as_array().into_iter().flatten().find(|it| it["door"] == listener);
        found
            .and_then(|it| it["tls_addresses"][0].as_str()?.parse().ok())
            .expect("an address with TLS")
    }

    /// The unix socket with this extension: `sock`, `seq`, `http`, `redis` or `envoy`.
    pub fn path(&self, extension: &str) -> PathBuf {
        self.fixture.socket_path().with_extension(extension)
    }

    /// `text` with the addresses of this node in place of `{udp}`, `{http}`, `{redis}`, `{envoy}`, `{sock}`
    /// and `{seq}`.
    #[track_caller]
    pub fn fill_in(&self, text: &str) -> String {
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

    pub fn stream_path(&self) -> PathBuf {
        self.fixture.socket_path()
    }

    pub fn seqpacket_path(&self) -> PathBuf {
        self.path("seq")
    }

    pub fn http_path(&self) -> PathBuf {
        self.path("http")
    }

    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.pid().as_raw_pid().cast_unsigned()
    }

    fn pid(&self) -> Pid {
        self.successor.unwrap_or(Pid::from_child(&self.child))
    }

    /// Runs `rlnode restart`, and follows the node to its new process if there is one.
    #[track_caller]
    pub fn try_restart(&mut self) -> Ended {
        let ended = process::run(&["restart", "--addr", &self.http_path().to_string_lossy()]);
        if ended.code == Some(0) || ended.stderr.contains("so restart no other") {
            let (old, new) = (self.id(), self.status()["process"]["id"].as_i64());
            self.successor = new.and_then(|id| Pid::from_raw(id.try_into().ok()?));
            wait_until("the old process to exit", PATIENCE, || process::has_exited(old));
            assert_eq!(self.wait(PATIENCE).code(), Some(0));
        }
        ended
    }

    #[track_caller]
    pub fn restart(&mut self) {
        let ended = self.try_restart();
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }

    /// Sends `signal` and waits for the exit. This also works after a restart, when the process is
    /// not the test's child.
    #[track_caller]
    pub fn end(self, signal: Signal) {
        self.signal(signal);
        wait_until("the node to exit", PATIENCE, || process::has_exited(self.id()));
    }

    /// Connects to one of the node's listeners.
    #[track_caller]
    pub fn client(&self, listener: Listener) -> NodeClient {
        NodeClient::connect(self, listener)
    }

    /// Opens an HTTP connection over the unix socket.
    #[track_caller]
    pub fn connection(&self) -> HttpConnection {
        HttpConnection::unix(&self.http_path()).expect("the node listens")
    }

    /// `GET /v1/status`.
    #[track_caller]
    pub fn status(&self) -> Value {
        let response = self.connection().get("/v1/status");
        assert_eq!(response.status, 200, "{response:?}");
        response.json()
    }

    /// `GET /metrics`.
    #[track_caller]
    pub fn metrics(&self) -> Metrics {
        let response = self.connection().get("/metrics");
        assert_eq!(response.status, 200, "{response:?}");
        Metrics::parse(&response.text())
    }

    /// The `cluster` object of `GET /v1/status`.
    #[track_caller]
    pub fn cluster(&self) -> Value {
        let cluster = self.status()["cluster"].take();
        assert!(cluster.is_object(), "the node is in no cluster");
        cluster
    }

    pub fn fixture(&self) -> &Arc<Fixture> {
        &self.fixture
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("the process is ours");
    }

    /// Suspends the process until it gets SIGCONT.
    #[track_caller]
    pub fn suspend(&self) {
        self.signal(Signal::STOP);
        // Signal delivery is asynchronous, and each thread stops separately.
        wait_until("every thread stopped", PATIENCE, || process::is_suspended(self.id()));
    }

    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("a child can be waited for").is_some()
    }

    /// Waits for the process to exit.
    #[track_caller]
    pub fn wait(&mut self, timeout: Duration) -> ExitStatus {
        let mut status = None;
        wait_until("the node to exit", timeout, || {
            status = self.child.try_wait().expect("a child can be waited for");
            status.is_some()
        });
        status.expect("the wait succeeded")
    }

    /// Sends SIGTERM, and asserts a clean exit.
    #[track_caller]
    pub fn stop(mut self) {
        self.signal(Signal::TERM);
        let status = self.wait(PATIENCE);
        assert_eq!(status.code(), Some(0), "{status:?}:\n{}", self.log.text());
        // After a restart, that was the status of the first process.
        wait_until("the node to exit", PATIENCE, || process::has_exited(self.id()));
    }

    /// Kills the process with SIGKILL.
    #[track_caller]
    pub fn crash(mut self) {
        self.signal(Signal::KILL);
        assert_eq!(self.wait(PATIENCE).signal(), Some(Signal::KILL.as_raw()));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // An error means that the process has already exited.
        if self.successor.is_some() && !process::has_exited(self.id()) {
            let _ = kill_process(self.pid(), Signal::KILL);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            show(&format!("log of the node `{}`:\n{}", self.fixture.node, self.log.text()));
        }
    }
}

#[expect(clippy::print_stderr, reason = "the test harness shows it with the test that failed")]
fn show(text: &str) {
    eprintln!("{text}");
}
