//! Runs a third-party proxy in front of a node, with a configuration from the docs.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::distant::DistantCluster;
use testkit::fleet::HUNDRED_PER_HOUR;
use testkit::log::Log;
use testkit::process::{Background, skip};
use testkit::time::pause;
use testkit::{Config, Fixture, HttpConnection, Node, Response, Stopwatch, wait_until};

use super::{Application, flood, free_port};

/// The directory of the Lua modules.
pub(super) const LUA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/contrib/lua");

/// Applies each replacement to `text`. Panics if a pattern does not occur.
#[track_caller]
pub(super) fn replaced(text: &str, pairs: &[(&str, &str)]) -> String {
    let mut text = text.to_owned();
    for (old, new) in pairs {
        assert!(text.contains(old), "`{old}` is not in:\n{text}");
        text = text.replace(old, new);
    }
    text
}

/// The folder that has the gateways' `usr` and `etc`. `scripts/current-gateways` chooses another.
#[expect(clippy::disallowed_methods, reason = "whoever runs the tests sets it")]
pub(super) fn gateway_root() -> PathBuf {
    std::env::var_os("RLNODE_GATEWAYS").map_or("/".into(), PathBuf::from)
}

/// Finds an installed program. Reports a skip and returns `None` if it is missing.
#[track_caller]
pub(super) fn installed(name: &str) -> Option<PathBuf> {
    let folders = ["/usr/sbin", "/usr/bin", "/usr/local/sbin", "/usr/local/bin"];
    let folders = [gateway_root().join("wrappers")].into_iter().chain(folders.map(PathBuf::from));
    let found = folders.map(|folder| folder.join(name)).find(|it| it.exists());
    if found.is_none() {
        skip(&format!("{name} is not installed"));
    }
    found
}

/// The recipes' limit, lowered to five per hour to keep the tests short. The override shows that
/// the method and path reach the node.
pub(super) fn config() -> Config {
    Config::new(
        "[[limit]]\nname = \"per-key\"\nrate = \"5/h\"\n\
         [[limit.override]]\nname = \"search\"\nendpoint = \"POST /search\"\nrate = \"2/h\"\n",
    )
}

/// A running proxy.
pub(super) struct Proxy {
    process: Background,
    pub(super) log: Log,
    pub(super) address: SocketAddr,
    folder: TempDir,
}

impl Drop for Proxy {
    /// Lets the server stop its workers, which would outlive a killed master.
    fn drop(&mut self) {
        if !self.process.has_ended() {
            let _ = kill_process(Pid::from_child(&self.process.0), Signal::TERM);
        }
        for _ in 0..100 {
            if self.process.has_ended() {
                return;
            }
            pause(Duration::from_millis(10));
        }
    }
}

impl Proxy {
    /// Writes `files` to a temporary directory, runs `command` there, and waits for it to listen on
    /// `port`.
    #[track_caller]
    pub(super) fn start(
        port: u16,
        files: &[(&str, &str)],
        command: impl FnOnce(&Path) -> Command,
    ) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        for (name, text) in files {
            std::fs::write(folder.path().join(name), text).expect("a writable folder");
        }
        let mut command = command(folder.path());
        command.current_dir(folder.path()).env("HOME", folder.path());
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the server can be run");
        let log = Log::read(child.stderr.take().expect("it is piped"));
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let mut proxy = Self { process: Background(child), log, address, folder };
        wait_until("the server listening", Duration::from_secs(20), || {
            assert!(!proxy.process.has_ended(), "it ended:\n{}", proxy.log.text());
            HttpConnection::tcp(address).is_ok()
        });
        proxy
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process.0), signal).expect("the server runs");
    }

    /// The text of a file that the server has written.
    pub(super) fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(name)).unwrap_or_default()
    }

    pub(super) fn connection(&self) -> HttpConnection {
        HttpConnection::tcp(self.address).expect("the server listens")
    }

    /// Sends `count` requests. Returns the numbers of 200, 429 and 5xx responses, and the last
    /// response.
    #[track_caller]
    pub(super) fn flood(&self, count: usize) -> ([usize; 3], Response) {
        flood(self.address, "/page?key=another", count)
    }
}

/// A fixture whose HTTP address stays the same across restarts.
pub(super) fn fixture(config: &Config) -> (Arc<Fixture>, SocketAddr) {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    (Fixture::new(&config.clone().listen(&format!("http = \"{address}\""))), address)
}

/// Asserts that five requests pass and the rest get 429, all with rate limit headers. Denied
/// requests must not reach the application, and spoofed keys must not reach the node.
#[track_caller]
pub(super) fn assert_limits(proxy: &Proxy, application: &Application) {
    application.take_request_count();
    let mut connection = proxy.connection();
    for sent in 0..12 {
        let own = [("X-RateLimit-Key", "another"), ("X-RateLimit-Endpoint", "POST /search")];
        let response = connection.request("GET", "/page?key=another&cost=0", &own, b"");
        let left = 4_u64.saturating_sub(sent);
        let denied = sent >= 5;
        assert_eq!(response.status, if denied { 429 } else { 200 }, "{}", proxy.log.text());
        assert_eq!(response.number("X-RateLimit-Limit"), 5, "{response:?}");
        assert_eq!(response.number("X-RateLimit-Remaining"), left);
        assert!(response.number("X-RateLimit-Reset") > 1_700_000_000);
        assert_eq!(response.header("RateLimit-Policy"), Some("\"per-key\";q=5;w=3600"));
        let state = response.header("RateLimit").expect("the header");
        let t = state.strip_prefix(&format!("\"per-key\";r={left};t=")).expect(state);
        assert!(t.parse().is_ok_and(|t: u64| (690..=720).contains(&t)), "the next unit: {state}");
        if denied {
            assert_eq!(response.header("Retry-After"), Some(t));
            assert!((690..=720).contains(&response.number("Retry-After")), "{response:?}");
            assert_eq!(response.header("Content-Type"), Some("application/problem+json"));
            assert_eq!(response.json()["status"], 429);
        } else {
            assert_eq!(response.text(), "application");
            assert_eq!(response.header("Retry-After"), None);
        }
        if response.header("Connection") == Some("close") {
            connection = proxy.connection();
        }
    }
    assert_eq!(application.take_request_count(), 5);
    assert_search_override(proxy);
}

/// Asserts that the node gets the method and the path of a request with a large body.
#[track_caller]
pub(super) fn assert_search_override(proxy: &Proxy) {
    // An odd spelling may count in the limit's own bucket too, so this caller must not have spent it.
    let post = |path| {
        let connection = HttpConnection::tcp_from([127, 0, 0, 3].into(), proxy.address);
        connection.expect("a proxy").request("POST", path, &[], &vec![b'x'; 100_000]).status
    };
    let statuses = ["/search?q=1", "//search", "/%73earch", "/SEARCH/"].map(post);
    assert_eq!(statuses, [200, 200, 429, 429], "{}", proxy.log.text());
}

/// Suspends, kills and restarts the node. `counts` has the expected statuses of ten requests while
/// it is suspended, and of ten while it is dead. Limiting must resume after the restart.
#[track_caller]
pub(super) fn assert_outage(
    proxy: &Proxy,
    fixture: &Arc<Fixture>,
    node: Node,
    counts: [[usize; 3]; 2],
) {
    node.suspend();
    assert_eq!(proxy.flood(10).0, counts[0], "silent:\n{}", proxy.log.text());
    node.signal(Signal::CONT);
    wait_until("the node answers again", Duration::from_secs(20), || {
        proxy.flood(1).1.header("X-RateLimit-Limit") == Some("5")
    });
    node.crash();
    assert_eq!(proxy.flood(10).0, counts[1], "gone:\n{}", proxy.log.text());
    let _node = fixture.start();
    // Each worker of the proxy detects the recovery separately.
    wait_until("limiting resumes", Duration::from_secs(20), || {
        let (statuses, last) = proxy.flood(10);
        statuses == [0, 10, 0] && last.header("X-RateLimit-Remaining") == Some("0")
    });
}

const ROUND_TRIP_MS: u64 = 150;

/// Three nodes that are far apart, with a limit of 100 per key.
#[track_caller]
pub(super) fn distant_cluster() -> DistantCluster {
    DistantCluster::with(ROUND_TRIP_MS, "", HUNDRED_PER_HOUR)
}

/// Makes an HTTP recipe charge more than one node's share.
pub(super) const LARGE_COST: (&str, &str) = ("max_wait_ms=500", "max_wait_ms=500&cost=80");

/// Asserts that `node` defers and admits the first request to a gateway with [`LARGE_COST`].
#[track_caller]
pub(super) fn assert_deferred_request_passes(proxy: &Proxy, node: &Node) {
    let stopwatch = Stopwatch::start();
    assert_eq!(proxy.connection().get("/page").status, 200);
    assert!(stopwatch.elapsed_ms() >= ROUND_TRIP_MS, "the check did not need the peers");
    assert_eq!(node.metrics().checks("http", "allowed"), 1);
}

/// Asserts that a gateway waits for a deferred check. It must charge more than one node's share.
#[track_caller]
pub(super) fn assert_large_cost_passes(proxy: &Proxy) {
    let response = proxy.connection().get("/first");
    assert_eq!(response.status, 200, "{response:?}");
    assert_eq!(response.header("X-RateLimit-Remaining"), Some("20"), "{}", proxy.log.text());
}
