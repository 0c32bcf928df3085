//! Replication of usage across a cluster, through starts, stops, crashes and pauses.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use testkit::fleet::{
    HUNDRED_PER_HOUR, await_all_reachable, await_cluster, await_left, drain, left, spend,
    spend_batch,
};
use testkit::time::PATIENCE;
use testkit::{Fixture, Fleet, Listener, Node, Stopwatch, check, pause, run, run_in};

/// Follows the tutorial: creates certificates, and starts three nodes from the example file.
#[test]
fn three_nodes_from_the_shipped_file_hold_one_limit() {
    let folder = Arc::new(tempfile::tempdir().expect("a temporary directory"));
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/three-nodes.toml");
    let mut text = fs::read_to_string(path).expect("the shipped file");
    // Move the example to addresses that no other test uses.
    let host = std::process::id() % 250 + 1;
    for (port, own) in [("7412", "1"), ("7422", "2"), ("7432", "3")] {
        let shipped = format!("127.0.0.1:{port}");
        assert_eq!(text.matches(&shipped).count(), 2, "{shipped}");
        text = text.replace(&shipped, &format!("127.{host}.255.{own}:{port}"));
    }
    for port in ["7410", "7411", "7420", "7421", "7430", "7431"] {
        let shipped = format!("127.0.0.1:{port}");
        assert_eq!(text.matches(&shipped).count(), 1, "{shipped}");
        text = text.replace(&shipped, "127.0.0.1:0");
    }
    fs::write(folder.path().join("cluster.toml"), text).expect("the file is written");
    for arguments in [
        &["cert", "init", "--dir", "certs"][..],
        &["cert", "issue", "--dir", "certs", "--node", "a", "--node", "b", "--node", "c"],
    ] {
        let ended = run_in(folder.path(), arguments);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let starting = ["a", "b", "c"].map(|name| {
        let fixture = Fixture::shared(&folder, name);
        let command = fixture.command();
        Node::spawn_unready(fixture, command)
    });
    let [a, b, c] = starting.map(Node::await_ready);

    let address = a.stream_path().display().to_string();
    for call in 0..40 {
        let ended = run(&["check", "GET /", "alice", "--addr", &address]);
        assert_eq!(ended.code, Some(0), "call {call}: {ended:?}");
    }
    for node in [&b, &c] {
        await_left(node, "alice", 60);
        let answer = node.client(Listener::Http).decide(&check("GET /", "bob"));
        assert_eq!(answer.freshness, "synced");
        let status = run(&["status", "--addr", &node.stream_path().display().to_string()]);
        assert!(status.stdout.contains("cluster laptop: reaches 3 of 3 members"), "{status:?}");
        assert!(status.stdout.contains("member a: reachable, heard "), "{}", status.stdout);
    }
    // Exactly the remaining units can be spent. The file has an overdraft, so the other nodes deny
    // only once the next sync round has brought them the last units.
    assert_eq!(spend(&b, "alice", 61), 60);
    for node in [&a, &b, &c] {
        await_left(node, "alice", 0);
        assert_eq!(spend(node, "alice", 1), 0);
    }
}

/// One node starts with a tenth of the limit, as during a rolling configuration change.
#[test]
fn a_rolling_limit_increase_keeps_usage() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let path = fleet.folder().join("cluster.toml");
    let whole = fs::read_to_string(&path).expect("the file");
    let of_b = "[node.b.cluster]\n";
    let tenth = whole.replace(of_b, &format!("{of_b}share = \"1 of 10\"\n"));
    assert_ne!(tenth, whole);
    fs::write(&path, tenth).expect("the file is written");
    let nodes = fleet.start();
    let [a, b] = &nodes[..] else { panic!("two nodes") };
    await_cluster(b, "reports drift", |cluster| cluster["peers"][0]["drift"][0] == "per-key");
    assert_eq!(spend(a, "alice", 60), 60);
    await_left(b, "alice", 0);
    let fresh = path.with_extension("new");
    fs::write(&fresh, whole).expect("the file is written");
    fs::rename(&fresh, &path).expect("the file is written");
    await_cluster(b, "reports no drift", |cluster| cluster["peers"][0]["drift"] == json!([]));
    for node in [a, b] {
        await_left(node, "alice", 40);
    }
    assert_eq!(drain(&[b, a], "alice"), 40);
}

/// The snapshot includes the units that the node itself admitted before the crash.
#[test]
fn a_crashed_node_recovers_usage_from_its_peers() {
    let fleet = Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    assert_eq!(spend(&nodes[0], "alice", 25) + spend(&nodes[2], "alice", 15), 40);
    await_left(&nodes[1], "alice", 60);
    nodes.pop().expect("c").crash();
    // Two of three members get two thirds of the remaining units.
    await_cluster(&nodes[0], "has lost `c`", |cluster| cluster["reached"] == 2);
    assert_eq!(spend(&nodes[0], "alice", 5), 5);
    let c = fleet.spawn("c").await_ready();
    for node in [&nodes[0], &nodes[1], &c] {
        await_left(node, "alice", 55);
    }
    assert_eq!(c.log().count("loaded a snapshot of 1 bucket from"), 1, "{}", c.log().text());
    assert_eq!(drain(&[&c, &nodes[0], &nodes[1]], "alice"), 55);
}

/// After a pause of two seconds, the resync neither duplicates nor loses usage.
#[test]
fn a_paused_node_catches_up_within_a_second() {
    let fleet = Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    let nodes = fleet.start();
    assert_eq!(spend(&nodes[2], "alice", 40), 40);
    await_left(&nodes[0], "alice", 60);
    nodes[2].suspend();
    let stopwatch = Stopwatch::start();
    await_cluster(&nodes[0], "has lost `c`", |cluster| cluster["reached"] == 2);
    let split = nodes[0].client(Listener::Http).decide(&check("GET /", "bob"));
    assert_eq!(split.freshness, "split");
    assert_eq!(spend(&nodes[0], "alice", 6) + spend(&nodes[1], "alice", 4), 10);
    pause(Duration::from_secs(2).saturating_sub(stopwatch.elapsed()));
    nodes[2].signal(rustix::process::Signal::CONT);
    for node in &nodes {
        await_left(node, "alice", 50);
        await_all_reachable(node, 3);
    }
    assert_eq!(drain(&[&nodes[1], &nodes[2], &nodes[0]], "alice"), 50);
}

/// A stopping node replicates its last usage and leaves within five seconds. The remaining members
/// get the whole limit at once.
#[test]
fn a_node_that_stops_leaves_at_once_and_loses_nothing() {
    let fleet = Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    let mut c = nodes.pop().expect("c");
    let mut client = c.client(Listener::Stream);
    c.signal(rustix::process::Signal::TERM);
    let stopwatch = Stopwatch::start();
    // The node still answers while it shuts down.
    let passed: usize = (0..40).map(|_| spend_batch(&mut client, "alice", 1)).sum();
    assert_eq!(passed, 40);
    let status = c.wait(PATIENCE);
    assert!(stopwatch.elapsed() < Duration::from_secs(5), "{:?}", stopwatch.elapsed());
    assert_eq!(status.code(), Some(0), "{}", c.log().text());
    for node in &nodes {
        await_all_reachable(node, 2);
        assert_eq!(left(node, "alice"), 60);
        let answer = node.client(Listener::Http).decide(&check("GET /", "bob"));
        assert_eq!((answer.freshness.as_str(), answer.limit), ("synced", Some(100)));
    }
}

/// Six of ten units remain after every node has restarted in turn.
#[test]
fn a_rolling_restart_forgets_nothing() {
    let fleet = Fleet::new(
        &["a", "b", "c"],
        "[[limit]]\nname = \"per-key\"\noverdraft = 0\nrate = \"10/h\"\n",
    );
    let mut nodes = fleet.start();
    assert_eq!(spend(&nodes[0], "alice", 4), 4);
    for _ in 0..3 {
        let node = nodes.remove(0);
        let name = node.fixture().node().to_owned();
        node.stop();
        let node = fleet.spawn(&name).await_ready();
        await_all_reachable(&node, 3);
        nodes.push(node);
    }
    for node in &nodes {
        await_left(node, "alice", 6);
    }
    assert_eq!(drain(&nodes.iter().collect::<Vec<_>>(), "alice"), 6);
}

/// One node can admit nearly the whole burst of an idle key. It defers the checks above its share
/// until the peers acknowledge, and replies once it has decided the whole frame. The last units may
/// be assigned to other members.
#[test]
fn a_burst_at_one_node_is_deferred_and_passes() {
    let limit = "[[limit]]\nname = \"per-key\"\noverdraft = 0\nrate = \"20/h\"\n";
    let fleet = Fleet::new(&["a", "b", "c"], limit);
    let nodes = fleet.start();
    for (key, listener) in
        [("s", Listener::Stream), ("q", Listener::Seqpacket), ("u", Listener::Udp)]
    {
        let mut client = nodes[0].client(listener);
        let passed = spend_batch(&mut client, key, 20);
        assert!((16..=20).contains(&passed), "{listener:?}: {passed}");
        await_left(&nodes[1], key, 20 - passed as u64);
    }
    let mut http = nodes[0].connection();
    let checks: Vec<_> =
        (0..20).map(|_| serde_json::json!({"key": "h", "max_wait_ms": 1_000})).collect();
    let body = serde_json::json!({ "checks": checks }).to_string();
    let answer = http.request("POST", "/v1/check", &[], body.as_bytes()).json();
    let decisions = answer["decisions"].as_array().expect("a list");
    let passed = decisions.iter().filter(|it| it["allowed"] == true).count();
    assert!((16..=20).contains(&passed), "{answer}");
    assert!(nodes[0].metrics().sum("rlnode_cluster_held_total", &[]) > 0);
    // A client that cannot wait gets the reason `share`: units remain, so it can retry.
    let denied =
        http.request("POST", "/v1/check", &[], br#"{"key":"n","cost":20,"max_wait_ms":0}"#);
    assert_eq!(denied.json()["reason"], "share", "{denied:?}");
}
