//! Floods a gateway or an application with wrk, beside an honest caller.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use testkit::distant::DistantCluster;
use testkit::time::{PATIENCE, pause};
use testkit::{Config, HttpConnection, Node, Stopwatch, process};

use super::proxy::installed;
use crate::recommended;

/// The limit of a standalone node in a flood.
pub(super) const LIMIT: &str = "[[limit]]\nname = \"per-key\"\nrate = \"100/min\"\n";
const LISTENERS: &str = "spoe = \"127.0.0.1:0\"\nenvoy = \"127.0.0.1:0\"\n";
const HONEST_ADDRESS: [u8; 4] = [127, 0, 0, 2];
const HONEST_REQUESTS: usize = 5;
const FLOOD_SECONDS: u64 = 4;

/// The paths differ, so that a remembered denial of one request cannot hide a fault.
const SCRIPT: &str = r#"
local requests, sent, threads = {}, 0, {}
passed, denied, failed = 0, 0, 0
function setup(thread) threads[#threads + 1] = thread end
function init()
    for n = 1, 20000 do requests[n] = wrk.format("GET", "/" .. n, { ["X-Api-Key"] = "flood" }) end
end
function request()
    sent = sent % #requests + 1
    return requests[sent]
end
function response(status)
    if status == 429 then denied = denied + 1
    elseif status >= 500 then failed = failed + 1
    else passed = passed + 1 end
end
function done()
    print("statuses", threads[1]:get("passed"), threads[1]:get("denied"), threads[1]:get("failed"))
end
"#;

/// The responses that a flood got.
#[derive(Debug)]
pub(super) struct Flooded {
    /// Any status below 500 except 429, so a 404 of the application counts too.
    pub(super) passed: u64,
    pub(super) denied: u64,
    pub(super) failed: u64,
}

/// Asserts that a flood passes at most 1.5 times its due, and that another caller is served meanwhile.
/// The two differ in their address and in `X-Api-Key`, and the second asks for `/`.
///
/// `start` starts a server in front of a node: first a standalone one, and then a member of the
/// [`recommended_cluster`]. It returns the server's address, and whatever keeps it running.
/// `RLNODE_FLOOD_CONNECTIONS` may list other sizes than `connections`, with commas between them.
#[track_caller]
pub(super) fn assert_flood_is_limited<T>(
    connections: u32,
    start: impl Fn(&Node) -> (SocketAddr, T),
) {
    assert_flood_passes_at_most(150, connections, start);
}

/// Like [`assert_flood_is_limited`], with another bound.
#[track_caller]
pub(super) fn assert_flood_passes_at_most<T>(
    percent_of_due: u64,
    connections: u32,
    start: impl Fn(&Node) -> (SocketAddr, T),
) {
    let Some(wrk) = installed("wrk") else { return };
    let _turn = await_turn();
    #[expect(clippy::disallowed_methods, reason = "whoever runs the tests sets it")]
    let sizes = std::env::var("RLNODE_FLOOD_CONNECTIONS").unwrap_or(connections.to_string());
    for connections in sizes.split(',').map(|it| it.parse().expect("a number of connections")) {
        let flood = |node: &Node, role: &str| {
            let (address, _running) = start(node);
            assert_one_flood(&wrk, address, connections, percent_of_due, role);
        };
        flood(&Node::start(&Config::new(LIMIT).listen(LISTENERS)), "standalone");
        flood(&recommended_cluster().nodes[0], "member");
    }
}

/// Floods a server whose node, which `role` describes, has the rate of [`LIMIT`].
#[track_caller]
#[expect(clippy::print_stdout, reason = "the nightly run shows the figures")]
pub(super) fn assert_one_flood(
    wrk: &Path,
    address: SocketAddr,
    connections: u32,
    percent_of_due: u64,
    role: &str,
) {
    let stopwatch = Stopwatch::start();
    let (flooded, honest) =
        flood_during(wrk, address, connections, FLOOD_SECONDS, || ask_honestly(address));
    let due = 100 + stopwatch.elapsed_ms() / 600;
    let result = format!("{role}, {connections} connections: {flooded:?}, {due} are due");
    println!("{result}");
    assert!(flooded.passed <= due * percent_of_due / 100, "{result}");
    assert!(flooded.denied > flooded.passed + flooded.failed, "{result}");
    assert_eq!(honest, [200; HONEST_REQUESTS], "{result}");
}

/// Three neighbours with the rate of [`LIMIT`], as `rlnode init` writes it.
#[track_caller]
pub(super) fn recommended_cluster() -> DistantCluster {
    DistantCluster::with(0, LISTENERS, &recommended::limit("per-key", "100/min"))
}

/// Waits until no other flood runs. Programs that start from now on may open many files.
pub(super) fn await_turn() -> MutexGuard<'static, ()> {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    allow_many_files();
    ONE_AT_A_TIME.lock()
}

/// Lets the programs that a test starts from now on open as many files as the system allows.
pub(super) fn allow_many_files() {
    let files = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files }).expect("the hard limit");
}

/// Floods `address` for `seconds`, and calls `meanwhile` after the first of them.
#[track_caller]
pub(super) fn flood_during<T>(
    wrk: &Path,
    address: SocketAddr,
    connections: u32,
    seconds: u64,
    meanwhile: impl FnOnce() -> T,
) -> (Flooded, T) {
    allow_many_files();
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("flood.lua"), SCRIPT).expect("a writable folder");
    let mut command = Command::new(wrk);
    command.current_dir(folder.path()).args(["-t1", "-s", "flood.lua", "--timeout", "60s"]);
    command.args([
        format!("-c{connections}"),
        format!("-d{seconds}s"),
        format!("http://{address}"),
    ]);
    let running = thread::spawn(move || {
        process::finish_within(command, PATIENCE + Duration::from_secs(seconds))
    });
    pause(Duration::from_secs(1));
    let result = meanwhile();
    let ended = running.join().expect("wrk ends");
    let (_, counts) = ended.stdout.split_once("statuses").unwrap_or_else(|| panic!("{ended:?}"));
    let mut counts = counts.split_whitespace().map(|it| it.parse().expect("a count"));
    let [passed, denied, failed] = [(); 3].map(|()| counts.next().expect("three counts"));
    (Flooded { passed, denied, failed }, result)
}

pub(super) fn ask_honestly(address: SocketAddr) -> [u16; HONEST_REQUESTS] {
    [(); HONEST_REQUESTS].map(|()| {
        pause(Duration::from_millis(200));
        let mut connection =
            HttpConnection::tcp_from(HONEST_ADDRESS.into(), address).expect("the server listens");
        connection.request("GET", "/", &[("X-Api-Key", "honest")], b"").status
    })
}
