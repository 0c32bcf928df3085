//! Peer authentication. A cluster refuses foreign nodes, counts the refusals, and keeps working.

use serving::host::certificate::Authority;
use testkit::fleet::{
    HUNDRED_PER_HOUR, await_all_reachable, await_cluster, await_reachable, drain, left, spend,
};
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Fleet, Listener, Node, Refusal, check, run, wait_until};

use super::fleet_views::await_attention;

/// A running pair `a` and `b`, with the configuration for a third node `x` that tries to join.
struct Pair {
    fleet: Fleet,
    nodes: Vec<Node>,
}

impl Pair {
    fn new() -> Self {
        let fleet = Fleet::new(&["a", "b", "x"], HUNDRED_PER_HOUR);
        let nodes = ["a", "b"].map(|name| fleet.spawn(name)).map(Node::await_ready);
        let nodes = Vec::from(nodes);
        assert_eq!(spend(&nodes[0], "alice", 10), 10);
        Self { fleet, nodes }
    }

    /// Waits until either node counts a refusal for `reason`, and asserts that `x` is not a peer.
    #[track_caller]
    fn assert_refuses(&self, reason: &str) {
        let refused =
            |node: &Node| node.metrics().sum("rlnode_cluster_refused_total", &[("reason", reason)]);
        wait_until(&format!("a refusal for `{reason}`"), PATIENCE, || {
            self.nodes.iter().any(|node| refused(node) > 0)
        });
        for node in &self.nodes {
            let peers = node.cluster()["peers"].clone();
            assert!(
                peers.as_array().expect("a list").iter().all(|peer| peer["name"] != "x"),
                "{peers}"
            );
        }
    }
}

/// A cluster whose last node has a different authority, as after a second `rlnode cert init`.
fn fleet_with_stranger(names: &[&str], lines: &str) -> Fleet {
    let fleet = Fleet::with(names, lines, HUNDRED_PER_HOUR);
    let folder = fleet.folder();
    let file = folder.join("cluster.toml");
    let text = std::fs::read_to_string(&file).expect("the file");
    std::fs::write(file, text.replace("\"ca.pem\"", "\"{node}-ca.pem\"")).expect("file I/O");
    for name in names {
        std::fs::copy(folder.join("ca.pem"), folder.join(format!("{name}-ca.pem")))
            .expect("file I/O");
    }
    let stranger = names.last().expect("a name");
    fleet.run_cert(&["cert", "init", "--dir", "other"]);
    fleet.run_cert(&["cert", "issue", "--node", stranger, "--dir", "other"]);
    let (certificate, key) = (format!("{stranger}.pem"), format!("{stranger}.key"));
    let authority = format!("{stranger}-ca.pem");
    for (from, to) in [("ca.pem", &authority), (&certificate, &certificate), (&key, &key)] {
        std::fs::copy(folder.join("other").join(from), folder.join(to)).expect("file I/O");
    }
    fleet
}

/// Waits until `node` logs that it stays `starting`, and asserts that it decides no checks.
#[track_caller]
fn assert_stays_starting(node: &Node) {
    assert!(node.log().wait_for("this node stays `starting`: ", PATIENCE), "{}", node.log().text());
    let answer = node.client(Listener::Stream).try_decide(&check("GET /", "alice"));
    assert_eq!(answer, Err(Refusal::Status(wire::Status::Starting)));
    let mut http = node.connection();
    assert_eq!((http.get("/readyz").status, http.get("/v1/auth?key=alice").status), (503, 503));
}

/// The node must not use a partition quota on top of the cluster's limit. It logs the reason, and
/// joins once it restarts with the right files.
#[test]
fn a_node_of_another_authority_stays_starting() {
    let lines = "name = \"test\"\nforget_after = \"2s\"";
    let fleet = fleet_with_stranger(&["a", "b", "x"], lines);
    let [a, b, x] = ["a", "b", "x"].map(|name| fleet.spawn(name));
    let [a, b] = [a, b].map(Node::await_ready);
    assert_stays_starting(&x);
    let log = x.log().text();
    let reason = log.lines().find(|line| line.contains("stays `starting`")).expect("it is there");
    for part in [&fleet.at(0).to_string(), &fleet.at(1).to_string(), "ca.pem", "rlnode", "restart"]
    {
        assert!(reason.contains(part), "`{part}` is missing: {reason}");
    }
    let status = run(&["status", "--addr", &x.stream_path().display().to_string()]);
    assert!(status.stdout.contains("** `"), "{status:?}");
    assert!(status.stdout.contains("do not have the same authority as"), "{status:?}");
    let status = run(&["status", "--fleet", "--addr", &x.stream_path().display().to_string()]);
    let first = "1 problem needs attention\n\nCRITICAL x: this node stays `starting`";
    assert!(status.stdout.contains(first), "{status:?}");

    for node in [&a, &b] {
        await_all_reachable(node, 2);
    }
    assert_eq!(drain(&[&a, &b], "alice"), 100);
    assert_stays_starting(&x);

    fleet.run_cert(&["cert", "issue", "--node", "x", "--force"]);
    std::fs::copy(fleet.folder().join("ca.pem"), fleet.folder().join("x-ca.pem"))
        .expect("file I/O");
    let x = fleet.spawn_after(x, Node::crash).await_ready();
    await_all_reachable(&x, 3);
    assert_eq!(left(&x, "alice"), 0);
}

/// Neither node knows whose files are wrong. The one that was serving continues, even after a
/// restart.
#[test]
fn a_node_can_restart_despite_a_peer_of_another_authority() {
    let fleet = fleet_with_stranger(&["a", "x"], "name = \"test\"");
    let a = fleet.spawn("a").await_ready();
    let x = fleet.spawn("x");
    assert_stays_starting(&x);
    let a = fleet.spawn_after(a, Node::crash).await_ready();
    await_reachable(&a, 1);
    assert_eq!(left(&a, "alice"), 50);
    assert_stays_starting(&x);
}

/// If its own `ca.pem` did not sign its certificate, a node knows that it is at fault. It does not
/// keep other nodes from starting.
#[test]
fn a_node_whose_certificate_does_not_fit_its_authority_stays_starting() {
    for is_certificate_wrong in [true, false] {
        let fleet = fleet_with_stranger(&["a", "x"], "name = \"test\"");
        if is_certificate_wrong {
            let folder = fleet.folder();
            std::fs::copy(folder.join("ca.pem"), folder.join("x-ca.pem")).expect("file I/O");
        } else {
            fleet.run_cert(&["cert", "issue", "--node", "x", "--force"]);
        }
        let x = fleet.spawn("x");
        assert_stays_starting(&x);
        let status = run(&["status", "--addr", &x.stream_path().display().to_string()]);
        for text in [x.log().text(), status.stdout] {
            for part in ["x.pem` was not signed by the authority in `", "x-ca.pem`", "restart"] {
                assert!(text.contains(part), "`{part}` is missing: {text}");
            }
        }
        let a = fleet.spawn("a").await_ready();
        assert_eq!(left(&a, "alice"), 50);
        assert_stays_starting(&x);
    }
}

/// All certificates of a cluster may expire on the same day. Each node then uses its partition
/// quota.
#[test]
fn nodes_with_expired_certificates_start() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    for name in ["a", "b"] {
        issue_expired(&fleet, name);
    }
    for node in ["a", "b"].map(|name| fleet.spawn(name)).map(Node::await_ready) {
        assert_eq!(left(&node, "alice"), 50);
        let status = run(&["status", "--addr", &node.stream_path().display().to_string()]);
        assert!(status.stdout.contains("the certificate of this node has expired"), "{status:?}");
    }
}

/// Replaces the certificate of `name` with one that expired ten days ago.
fn issue_expired(fleet: &Fleet, name: &str) {
    const DAY_S: i64 = 86_400;
    let folder = fleet.folder();
    let read = |file: &str| std::fs::read_to_string(folder.join(file)).expect("a readable file");
    let authority = Authority::read(&read("ca.pem"), &read("ca.key")).expect("our authority");
    let now_s = i64::try_from(unix_ms() / 1_000).expect("a date");
    let files = authority.issue(name, now_s - 40 * DAY_S, 30).expect("a certificate of last month");
    let write = |ending, text| std::fs::write(folder.join(format!("{name}.{ending}")), text);
    write("pem", files.certificate).expect("the file is written");
    write("key", files.key).expect("the file is written");
}

/// PE-19: the right authority and name do not excuse an expired certificate.
#[test]
fn an_expired_certificate_is_refused() {
    let pair = Pair::new();
    issue_expired(&pair.fleet, "x");
    let x = pair.fleet.spawn("x");
    pair.assert_refuses("authority");
    // The node starts as if partitioned: expiry alone does not cost it its quota.
    let x = x.await_ready();
    // It once listed each peer twice before the cause, and the peers blamed the authority.
    await_attention(&x, &["certificate x"]);
    await_cluster(&pair.nodes[0], "names the dates", |it| it["absent"][0]["refused"] == "expired");
    let report = await_attention(&pair.nodes[0], &[&format!("absent {}", pair.fleet.at(2))]);
    assert!(!report.to_string().contains("node forget"), "{report}");
}

/// The node's certificate is valid, but its cluster name differs. It logs the reason.
#[test]
fn another_cluster_is_refused() {
    let pair = Pair::new();
    pair.fleet.write("name = \"other\"", HUNDRED_PER_HOUR);
    let x = pair.fleet.spawn("x");
    pair.assert_refuses("cluster");
    assert!(x.log().wait_for("cluster `", PATIENCE), "{}", x.log().text());
    assert!(x.log().wait_for("refused by", PATIENCE), "{}", x.log().text());
    assert_stays_starting(&x);
}

#[test]
fn wrong_or_missing_tls_files_prevent_startup() {
    let fleet = Fleet::new(&["a", "b"], HUNDRED_PER_HOUR);
    let folder = fleet.folder();
    std::fs::copy(folder.join("a.pem"), folder.join("b.pem")).expect("a copy");
    std::fs::copy(folder.join("a.key"), folder.join("b.key")).expect("a copy");
    let ended = fleet.fixture("b").start_failing();
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(
        ended.stderr.contains("the certificate belongs to `a`, but this node is `b`"),
        "{ended:?}"
    );
    assert!(!fleet.fixture("b").socket_path().exists());

    std::fs::remove_file(folder.join("a.key")).expect("a writable file");
    let ended = fleet.fixture("a").start_failing();
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("a.key`: cannot be read"), "{}", ended.stderr);
    assert!(ended.stderr.contains("rlnode cert"), "{}", ended.stderr);
}
