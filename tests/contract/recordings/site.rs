//! The folder, certificates and addresses of the members `a`, `b` and `c`, for a recording or its replay.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use member::internals::transport::{CONNECTIONS_MAX, EVENTS_MAX, Endpoint, EndpointConfig, Event};
use member::tls::{Credentials, TlsFiles};
use serde_json::json;
use tempfile::TempDir;
use testkit::address::on_loopback;
use testkit::{Fixture, Node, run_in};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;

use super::Release;
use crate::cluster::SECRET;
use crate::node::{folder_with, write_file, write_private};
use crate::storage::idle_frame;

pub(crate) const NAMES: [&str; 3] = ["a", "b", "c"];

/// A replay cannot follow a link that ends early, so the failure timeout allows for a busy machine.
const CLUSTER: &str = r#"
[cluster]
name = "shop"
secret = "secret.pem"
tls = { ca = "ca.pem", cert = "{node}.pem", key = "{node}.key" }
failure_timeout = "2s"
"#;

#[derive(Debug)]
pub(crate) struct Site {
    pub(crate) folder: Arc<TempDir>,
    listen: Vec<SocketAddr>,
    /// Where the peers dial each member.
    fronts: Vec<SocketAddr>,
}

impl Site {
    /// Prepares a node that is no member.
    pub(crate) fn standalone(release: &Release) -> Self {
        Self::alone(release, "node.toml")
    }

    /// The same with another `file` of the release.
    pub(crate) fn alone(release: &Release, file: &str) -> Self {
        let folder = folder_with(&release.text(file));
        for file in ["customers.csv", "billing.csv", "networks.txt"] {
            if release.path(file).exists() {
                write_private(&folder.path().join(file), &release.text(file));
            }
        }
        Self { folder, listen: Vec::new(), fronts: Vec::new() }
    }

    /// Prepares members with the release's `file`, which dial the members in `peers`.
    pub(crate) fn cluster(release: &Release, file: &str, peers: &[&str]) -> Self {
        let listen = on_loopback(NAMES.len());
        let site = Self { fronts: listen.clone(), listen, ..Self::standalone(release) };
        site.configured(&release.text(file), peers)
    }

    /// The same for members that are dialled at other addresses than they listen on.
    pub(crate) fn behind_fronts(release: &Release, file: &str, peers: &[&str]) -> Self {
        let listen = on_loopback(NAMES.len());
        let site = Self { listen, fronts: on_loopback(NAMES.len()), ..Self::standalone(release) };
        site.configured(&release.text(file), peers)
    }

    fn configured(self, file: &str, peers: &[&str]) -> Self {
        let peers: Vec<_> = peers.iter().map(|name| self.front(name)).collect();
        let mut file = format!("{file}{CLUSTER}peers = {}\n", json!(peers));
        for name in NAMES {
            file += &format!("[node.{name}.cluster]\nlisten = \"{}\"\n", self.listen(name));
            file += &format!("advertise = \"{}\"\n", self.front(name));
        }
        write_file(self.folder.path(), &file);
        write_private(&self.path("secret.pem"), SECRET);
        let issue = ["cert", "issue", "--node", "a", "--node", "b", "--node", "c"];
        for arguments in [&["cert", "init"][..], &issue] {
            assert_eq!(run_in(self.folder.path(), arguments).code, Some(0), "{arguments:?}");
        }
        self
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    /// Starts the voter `a` by `command`, from a file that also has the limits of `added.toml`.
    pub(crate) fn spawn_with_added(&self, release: &Release, command: Command) -> Node {
        let mut file = fs::read_to_string(self.path("cluster.toml")).expect("our own file");
        file += &release.text("added.toml");
        self.spawn_with_own_file(&file, command)
    }

    /// Starts the member `a` by `command`, without the limit `gained` of `fetch.toml`.
    pub(crate) fn spawn_without_gained(&self, command: Command) -> Node {
        let file = fs::read_to_string(self.path("cluster.toml")).expect("our own file");
        self.spawn_with_own_file(&file.replace("gained", "former"), command)
    }

    /// Starts the member `a` by `command`, with a shorter quota than `quotas.toml` has.
    pub(crate) fn spawn_with_short_quota(&self, command: Command) -> Node {
        let file = fs::read_to_string(self.path("cluster.toml")).expect("our own file");
        self.spawn_with_own_file(&file.replace("1/d", "100/s"), command)
    }

    /// Gives the member `a` the file of the others.
    pub(crate) fn reload_with_shared_file(&self, a: &Node) {
        fs::copy(self.path("cluster.toml"), self.path("a.toml")).expect("our own files");
        assert_eq!(a.connection().request("POST", "/v1/reload", &[], b"").status, 200);
    }

    fn spawn_with_own_file(&self, file: &str, mut command: Command) -> Node {
        write_private(&self.path("a.toml"), file);
        command.args(["--config", "a.toml", "--node", "a"]).current_dir(self.folder.path());
        Node::spawn_unready(Fixture::shared(&self.folder, "a"), command)
    }

    pub(crate) fn listen(&self, name: &str) -> SocketAddr {
        self.listen[index_of(name)]
    }

    fn front(&self, name: &str) -> SocketAddr {
        self.fronts[index_of(name)]
    }

    /// Accepts connections in place of the member `name`.
    pub(crate) fn bind(&self, name: &str, runtime: &Runtime) -> (Endpoint, mpsc::Receiver<Event>) {
        let secret = Some(self.path("secret.pem"));
        let files = TlsFiles::in_folder(self.folder.path(), name).with_secret(secret);
        let config = EndpointConfig {
            listen: self.front(name),
            credentials: &Credentials::load(&files).expect("certificates"),
            connections_max: CONNECTIONS_MAX,
            now: testkit::members::now_ns,
        };
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let _context = runtime.enter();
        (Endpoint::bind(&config, sender).expect("a port"), events)
    }

    /// Gives the node `name` its journal from `recording`, as if it had only just stopped.
    pub(crate) fn restore_journal(&self, recording: &Path, name: &str) {
        let folder = format!("{name}.usage");
        let files = copy_folder(&recording.join(&folder), &self.path(&folder), <[u8]>::to_vec);
        let last = files.iter().filter(|file| file.extension().is_none()).max().expect("a file");
        let mut journal = fs::read(last).expect("our own copy");
        journal.extend(idle_frame(&journal));
        fs::write(last, journal).expect("our own copy");
    }

    /// Gives the voter `a` a storage folder that has only the file `owed`.
    pub(crate) fn restore_owed(&self, file: &[u8]) {
        fs::create_dir(self.path("a.usage")).expect("a new folder");
        fs::write(self.path("a.usage/owed"), file).expect("a file in our own folder");
    }

    /// The placeholders in a handover of the node `name`, with their values here. Recorded
    /// certificates would expire.
    pub(crate) fn placeholders(&self, name: &str) -> Vec<(&'static str, String)> {
        let certificate = |file: &str| {
            let pem = fs::read_to_string(self.path(file)).expect("a certificate");
            let body = pem.split("-----").nth(2).expect("PEM").replace('\n', "");
            json!(STANDARD.decode(body).expect("Base64")).to_string()
        };
        let mut placeholders = Vec::new();
        if NAMES.contains(&name) {
            placeholders.push(("{listen}", self.listen(name).to_string()));
            placeholders.push(("{authority}", certificate("ca.pem")));
            placeholders.push(("{certificate}", certificate(&format!("{name}.pem"))));
        }
        if self.path("server.crt").exists() {
            placeholders.push(("{server}", certificate("server.crt")));
        }
        placeholders
    }
}

fn index_of(name: &str) -> usize {
    NAMES.iter().position(|it| *it == name).expect("the name of a member")
}

/// A runtime for [`Site::bind`].
pub(crate) fn runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime")
}

/// Copies each file through `convert`, and returns the paths of the copies.
pub(crate) fn copy_folder(
    from: &Path,
    to: &Path,
    convert: impl Fn(&[u8]) -> Vec<u8>,
) -> Vec<PathBuf> {
    fs::create_dir_all(to).expect("a folder");
    let mut copies = Vec::new();
    for file in fs::read_dir(from).unwrap_or_else(|error| panic!("{}: {error}", from.display())) {
        let file = file.expect("a file");
        let copy = to.join(file.file_name());
        fs::write(&copy, convert(&fs::read(file.path()).expect("a file"))).expect("a copy");
        copies.push(copy);
    }
    copies
}
