//! Clusters with missing or differently configured members: automatic and manual recovery.

use std::fs;
use std::time::Duration;

use testkit::fleet::{
    HUNDRED_PER_HOUR, await_all_reachable, await_cluster, await_heartbeats, await_left, left, spend,
};
use testkit::time::PATIENCE;
use testkit::{Fleet, Listener, Node, Refusal, check, process, run};

/// If the first node by name dies, the second reports that it is isolated, and keeps half the limit
/// until an operator removes the first.
#[test]
fn the_second_of_a_pair_waits_for_an_operator_to_forget_the_first() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    assert_eq!(spend(&nodes[0], "alice", 40), 40);
    await_left(&nodes[1], "alice", 60);
    await_heartbeats(&nodes);
    nodes.remove(0).crash();
    let b = &nodes[0];
    await_cluster(b, "is isolated", |cluster| cluster["isolated"] == true);
    // Half of sixty.
    assert_eq!(left(b, "alice"), 30);
    let address = b.stream_path().display().to_string();
    let status = run(&["status", "--addr", &address]);
    assert!(
        status.stdout.contains("isolated: this node stays at 1/2 of every limit"),
        "{status:?}"
    );
    assert!(status.stdout.contains("`rlnode node forget a`"), "{}", status.stdout);
    assert_eq!(b.metrics().sum("rlnode_cluster_isolated", &[]), 1);

    // The command is refused over TCP, for the node itself, and for an unknown name.
    let http = b.http().to_string();
    let refused = run(&["node", "forget", "a", "--addr", &http]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.stderr.contains("at its unix socket"), "{}", refused.stderr);
    let refused = run(&["node", "forget", "b", "--addr", &address]);
    assert!(refused.stderr.contains("this is the node itself"), "{}", refused.stderr);
    let refused = run(&["node", "forget", "z", "--addr", &address]);
    assert!(refused.stderr.contains("no member has this name"), "{}", refused.stderr);
    assert_eq!(left(b, "alice"), 30);

    let forgot = run(&["node", "forget", "a", "--addr", &address]);
    assert_eq!((forgot.code, forgot.stdout.as_str()), (Some(0), "forgot `a`: 1 member\n"));
    assert_eq!(left(b, "alice"), 60);
    assert_eq!(b.cluster()["isolated"], false);
    assert_eq!(b.cluster()["forgotten_members"], serde_json::json!([]));
    assert!(b.log().wait_for("forgot `a`: 1 member", PATIENCE));
    assert_eq!(b.log().count("1 members"), 0);
    // A forgotten node can rejoin, and loads the usage.
    let a = fleet.spawn("a").await_ready();
    await_all_reachable(&a, 2);
    await_left(&a, "alice", 60);
}

/// Access to the socket does not grant operator rights. Only the node's user and root have them.
#[test]
fn another_user_cannot_forget_a_member() {
    const UNPRIVILEGED_UID: u32 = 65_534;
    if !rustix::process::geteuid().is_root() {
        return process::skip("another user at the unix socket: only root can switch users");
    }
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let file = fleet.folder().join("cluster.toml");
    let text = fs::read_to_string(&file).expect("the file");
    fs::write(&file, text.replace("[listen]\n", "[listen]\nunix_mode = 0o666\n"))
        .expect("file I/O");
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(fleet.folder(), open).expect("a writable folder");
    let a = fleet.spawn("a").await_ready();
    let address = a.stream_path().display().to_string();
    let arguments = ["node", "forget", "b", "--addr", &address];
    let refused = process::finish(process::rlnode_as(UNPRIVILEGED_UID, fleet.folder(), &arguments));
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(
        refused.stderr.contains("restricted to the node's user and root"),
        "{}",
        refused.stderr
    );
    assert_eq!(a.cluster()["members"], 2);
}

/// The first node by name takes over the whole limit after `forget_after`.
#[test]
fn the_first_of_a_pair_forgets_the_second_by_itself() {
    let lines = "name = \"test\"\nforget_after = \"2s\"";
    let fleet = Fleet::with(&["a", "b"], lines, HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    nodes.pop().expect("b").crash();
    let a = &nodes[0];
    await_cluster(a, "has lost `b`", |cluster| cluster["reached"] == 1);
    assert_eq!(a.cluster()["isolated"], false);
    assert_eq!(left(a, "alice"), 50);
    let advice = a.cluster()["advice"].as_str().expect("advice").to_owned();
    assert!(advice.contains("`b`; missing members are forgotten in "), "{advice}");
    await_all_reachable(a, 1);
    assert_eq!(left(a, "alice"), 100);
}

/// The survivor is isolated. A reload adds and removes a limit that must stay shut in a cut.
#[test]
fn the_second_of_a_pair_takes_over_unless_a_limit_denies_in_a_cut() {
    let lines = "name = \"test\"\nforget_after = \"1s\"";
    let shut =
        "[[limit]]\nname = 'shut'\nendpoint = '/shut'\nrate = '9/h'\nwhen_isolated = 'deny'\n";
    let fleet = Fleet::with(&["a", "b"], lines, HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    let reload = |node: &Node, limits: &str| {
        fleet.write(lines, limits);
        let answer = node.connection().request("POST", "/v1/reload", &[], b"").json();
        assert_eq!(answer["needs_restart"], serde_json::json!([]), "{answer}");
    };
    reload(&nodes[1], &format!("{HUNDRED_PER_HOUR}{shut}"));
    nodes.remove(0).crash();
    let b = &nodes[0];
    await_cluster(b, "has missed `a` for thrice the time", |cluster| {
        cluster["peers"][0]["missing_ms"].as_u64() > Some(3_000)
    });
    assert!(b.cluster()["advice"].as_str().expect("advice").contains("until it reaches `a`"));
    assert_eq!(b.client(Listener::Http).decide(&check("/shut", "ann")).reason, "isolated");
    reload(b, HUNDRED_PER_HOUR);
    await_all_reachable(b, 1);
    assert_eq!(left(b, "alice"), 100);
}

/// A limit can replace the partition quota with allowing or denying everything.
#[test]
fn an_isolated_node_follows_when_isolated() {
    let limits = "[[limit]]\nname = \"open\"\nendpoint = \"/open\"\nrate = \"2/h\"\n\
                  when_isolated = \"allow\"\n\
                  [[limit]]\nname = \"closed\"\nendpoint = \"/closed\"\nrate = \"2/h\"\n\
                  when_isolated = \"deny\"\n";
    let fleet = Fleet::new(&["a", "b"], limits);
    let mut nodes = fleet.start();
    nodes.remove(0).crash();
    let b = &nodes[0];
    await_cluster(b, "is isolated", |cluster| cluster["isolated"] == true);
    let mut client = b.client(Listener::Http);
    for _ in 0..5 {
        assert!(client.decide(&check("/open", "alice")).allowed);
    }
    let denied = client.decide(&check("/closed", "alice"));
    assert_eq!((denied.allowed, denied.reason.as_str()), (false, "isolated"));
}

/// The node reports `starting` and decides nothing while it looks for its peers.
#[test]
fn a_node_that_starts_alone_waits_and_then_uses_its_quota() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let a = fleet.spawn("a");
    assert!(a.log().wait_for("listening for HTTP door=\"http\"", Duration::from_secs(9)));
    let mut stream = a.client(Listener::Stream);
    let answer = stream.try_decide(&check("GET /", "alice"));
    assert_eq!(answer, Err(Refusal::Status(wire::Status::Starting)));
    let mut http = a.connection();
    assert_eq!(http.get("/readyz").status, 503);
    assert_eq!(http.get("/livez").status, 200);
    assert_eq!(http.get("/v1/auth?key=alice").status, 503);
    let forwarded = [("X-Forwarded-Method", "GET"), ("X-Forwarded-Uri", "/")];
    assert_eq!(http.request("GET", "/v1/request?key=alice", &forwarded, b"").status, 502);
    let ended = run(&["check", "GET /", "alice", "--addr", &a.stream_path().display().to_string()]);
    assert_eq!(ended.code, Some(2), "{ended:?}");
    let a = a.await_ready();
    assert_eq!(http.get("/readyz").status, 200);
    assert_eq!(left(&a, "alice"), 50);
    assert_eq!(a.client(Listener::Http).decide(&check("GET /", "alice")).freshness, "split");
}

/// With `ready = "early"`, a node uses its partition quota before it has met its peers.
#[test]
fn an_early_node_answers_from_its_quota() {
    let lines = "name = \"test\"\nready = \"early\"";
    let fleet = Fleet::with(&["a", "b"], lines, HUNDRED_PER_HOUR);
    let a = fleet.spawn("a").await_ready();
    let answer = a.client(Listener::Stream).decide(&check("GET /", "alice"));
    assert_eq!((answer.allowed, answer.remaining), (true, Some(49)));
    assert!(["starting", "split"].contains(&answer.freshness.as_str()), "{answer:?}");
}

/// The nodes share usage, but each applies its own parameters and reports the difference.
#[test]
fn nodes_with_different_files_count_together_and_show_the_drift() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let a = fleet.spawn("a");
    let more = "[[limit]]\nname = \"per-key\"\nrate = \"200/h\"\n\
                [[limit]]\nname = \"login\"\nendpoint = \"/login\"\nrate = \"5/h\"\n";
    // `b` gets a file of its own, because `a` would reload a changed one.
    let text = fs::read_to_string(a.fixture().config_path()).unwrap();
    fs::write(fleet.folder().join("b.toml"), text.replace(HUNDRED_PER_HOUR, more)).unwrap();
    let command = process::rlnode_in(fleet.folder(), &["--config", "b.toml", "--node", "b"]);
    let b = Node::spawn(fleet.fixture("b"), command);
    let a = a.await_ready();
    for node in [&a, &b] {
        await_all_reachable(node, 2);
    }
    assert_eq!(spend(&a, "alice", 40), 40);
    await_left(&b, "alice", 160);
    assert_eq!(spend(&b, "alice", 20), 20);
    await_left(&a, "alice", 40);
    let seen_by = |node: &Node| node.cluster()["peers"][0].clone();
    assert_eq!(seen_by(&a)["drift"][0], "per-key");
    assert_eq!(seen_by(&a)["unknown_here"], 1);
    assert_eq!(seen_by(&b)["unknown_there"][0], "login");
    let drift = |node: &Node, peer| {
        node.metrics().sum("rlnode_cluster_peer_drift_limits", &[("peer", peer)])
    };
    assert_eq!((drift(&a, "b"), drift(&b, "a")), (2, 2));
    let status = run(&["status", "--addr", &a.stream_path().display().to_string()]);
    assert!(status.stdout.contains("different parameters for per-key"), "{}", status.stdout);
}
