//! Adding and removing peers by reloading the configuration.

use std::fs;
use std::time::Duration;

use rustix::process::Signal;
use testkit::fleet::{await_all_reachable, await_cluster, await_connected, await_left, spend};
use testkit::process::{self, memory_kib, open_files, threads};
use testkit::time::PATIENCE;
use testkit::{Fleet, Node, pause, wait_until};

/// No unit of this limit refills during the long run.
const LIMIT: &str = "[[limit]]\nname = \"per-key\"\noverdraft = 0\nrate = \"100/30d\"\n";

/// How long the nodes get to dial an absent peer. They dial an address five times a second.
const DIAL_TIME: Duration = Duration::from_millis(100);

/// The tolerance for the blocking thread pool, whose size varies. The node uses the pool to read
/// the file, activate limits and resolve peers.
const BLOCKING_THREADS: usize = 4;

/// Lists the first `count` nodes as `peers` in the configuration file.
fn set_peers(fleet: &Fleet, count: usize) {
    let path = fleet.folder().join("cluster.toml");
    let text = fs::read_to_string(&path).expect("the file");
    let line = text.lines().find(|line| line.starts_with("peers = ")).expect("the peers");
    let peers: Vec<_> = (0..count).map(|index| format!("\"{}\"", fleet.at(index))).collect();
    let text = text.replace(line, &format!("peers = [{}]", peers.join(", ")));
    let fresh = path.with_extension("new");
    fs::write(&fresh, text).expect("a writable file");
    fs::rename(&fresh, &path).expect("a writable file");
}

/// Sends SIGHUP, and waits for the reload to succeed.
#[track_caller]
fn reload(node: &Node) {
    let reloads = || {
        let file = &node.status()["file"];
        assert_eq!(file["failed_reloads"], 0, "{file}");
        file["reloads"].as_u64().expect("a number")
    };
    let before = reloads();
    node.signal(Signal::HUP);
    wait_until("the file was read", PATIENCE, || reloads() > before);
}

/// Adds and removes a third peer `times` times, and asserts that resource use does not grow after
/// the first round. In the middle round, the peer really joins and leaves.
#[track_caller]
fn change_peers(times: usize) {
    let fleet = Fleet::new(&["a", "b", "c"], LIMIT);
    set_peers(&fleet, 2);
    let nodes = ["a", "b"].map(|name| fleet.spawn(name)).map(Node::await_ready);
    await_connected(&nodes);
    assert_eq!(spend(&nodes[0], "alice", 40), 40);
    let a = &nodes[0];
    // The journal opens its file at the first write.
    crate::lifecycle::storage::await_saved(a);
    let resources = || (open_files(a.id()), threads(a.id()));
    let (mut before, mut grown_kib) = (None, 0);
    for time in 0..times {
        set_peers(&fleet, 3);
        nodes.iter().for_each(reload);
        if time == times / 2 {
            let c = fleet.spawn("c").await_ready();
            nodes.iter().chain([&c]).for_each(|node| await_all_reachable(node, 3));
            await_left(&c, "alice", 60);
            // A node that is removed from `peers` stays a member until it leaves.
            set_peers(&fleet, 2);
            nodes.iter().for_each(reload);
            pause(DIAL_TIME);
            assert!(nodes.iter().all(|node| node.cluster()["members"] == 3));
            c.stop();
        } else {
            pause(DIAL_TIME);
            set_peers(&fleet, 2);
            nodes.iter().for_each(reload);
        }
        await_connected(&nodes);
        let (before, memory_before_kib) = *before.get_or_insert((resources(), memory_kib(a.id())));
        // The node releases the resources of dials and connections asynchronously.
        wait_until("files and threads to be released", PATIENCE, || {
            let now = resources();
            now.0 <= before.0 && now.1 <= before.1 + BLOCKING_THREADS
        });
        grown_kib = memory_kib(a.id()).saturating_sub(memory_before_kib);
        assert!(grown_kib < 8 * 1024, "{grown_kib} KiB after {} changes of the peers", time + 1);
    }
    for node in &nodes {
        await_cluster(node, "counts two", |cluster| cluster["members"] == 2);
        await_left(node, "alice", 60);
    }
    process::report(&format!(
        "{grown_kib} KiB more after {times} changes of the peers than after one"
    ));
}

/// PE-21: changes to `peers` leak no files, threads or memory.
#[test]
fn peers_that_come_and_go_in_the_file_leave_nothing_behind() {
    change_peers(20);
}

#[test]
#[ignore = "some minutes: scripts/long peers"]
fn five_hundred_changes_of_the_peers_leave_nothing_behind() {
    change_peers(500);
}
