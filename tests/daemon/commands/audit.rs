//! Audit files, and their analysis by `rlnode audit`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use testkit::fleet::{await_cluster, drain, spend, spend_batch};
use testkit::time::PATIENCE;
use testkit::{Config, Ended, Fleet, Listener, Node, check, pause, run_in, wait_until};

/// A hundred an hour for each key, every key recorded.
const RECORDED: &str = "[audit]\nsample = \"1/1\"\n\n\
                        [[limit]]\nname = \"per-key\"\nrate = \"100/h\"\n";
/// The audit treats a cluster as connected only a second after the nodes report it.
const SETTLED: Duration = Duration::from_millis(2_500);

fn audit(fleet: &Fleet, arguments: &[&str]) -> Ended {
    run_in(fleet.folder(), &[&["audit", "audit"], arguments].concat())
}

#[track_caller]
fn report(fleet: &Fleet, code: i32) -> Value {
    let ended = audit(fleet, &["--json", "--keys", "10"]);
    assert_eq!(ended.code, Some(code), "{ended:?}");
    serde_json::from_str(&ended.stdout).expect("a JSON object")
}

/// Loads all nodes concurrently, key by key, and returns the admitted units per key.
fn load(nodes: &[Node], keys: &[&str]) -> Vec<u64> {
    let passed = |key: &&str| {
        let counts: Vec<_> = std::thread::scope(|scope| {
            let threads = nodes.iter().map(|node| {
                scope.spawn(|| {
                    let mut client = node.client(Listener::Stream);
                    (0..50).map(|_| spend_batch(&mut client, key, 1) as u64).sum::<u64>()
                })
            });
            let threads: Vec<_> = threads.collect();
            threads.into_iter().map(|it| it.join().expect("a caller")).collect()
        });
        counts.iter().sum()
    };
    keys.iter().map(passed).collect()
}

/// The recorded usage is exact, and the worst window of each key contains all of it.
#[test]
fn the_audit_matches_the_decisions_that_clients_received() {
    let fleet = Fleet::waiting(&["a", "b", "c"], RECORDED);
    let nodes = fleet.start();
    pause(SETTLED);
    let mut passed = load(&nodes, &["alice", "bob", "carol"]);
    passed[0] += drain(&nodes.iter().collect::<Vec<_>>(), "alice") as u64;
    let admitted: u64 = passed.iter().sum();
    let metrics = nodes[0].metrics();
    assert_eq!(metrics.sum("rlnode_audit_missing_total", &[]), 0);
    for node in nodes {
        node.stop();
    }
    let report = report(&fleet, 0);
    assert_eq!((&report["within"], &report["damaged"]), (&true.into(), &Value::Array(vec![])));
    let cluster = &report["clusters"][0];
    assert_eq!((&cluster["cluster"], &cluster["members"]), (&"test".into(), &3.into()));
    assert_eq!(cluster["unrecorded"], Value::Array(vec![]));
    for node in cluster["nodes"].as_array().expect("the nodes") {
        assert_eq!((&node["ended"], &node["missing_spends"]), (&true.into(), &0.into()), "{node}");
    }
    let limit = &cluster["limits"][0];
    assert_eq!((&limit["limit"], &limit["keys"]), (&"per-key".into(), &3.into()));
    assert_eq!(limit["admitted"], admitted);
    assert_eq!((&limit["judgement"], &limit["debited"]), (&"within".into(), &0.into()));
    let mut windows: Vec<_> = limit["worst"].as_array().expect("three keys").iter().collect();
    windows.sort_by_key(|window| window["units"].as_u64());
    passed.sort_unstable();
    for (window, passed) in windows.iter().zip(&passed) {
        // A few seconds refill less than one unit, so no shorter window is worse.
        assert_eq!(window["units"], *passed, "{window}");
        assert_eq!(window["nodes"], serde_json::json!(["a", "b", "c"]));
        let below = window["excess_milliunits"].as_i64().expect("a number");
        let whole = (i64::try_from(*passed).expect("a hundred") - 100) * 1_000;
        assert!((whole - 999..=whole).contains(&below), "{window}");
    }
    // All processes on one machine share a clock.
    assert_eq!(cluster["clock_error_us"], 0);
    let text = audit(&fleet, &[]).stdout;
    assert!(text.ends_with("no limit is above its ceiling\n"), "{text}");
    let shown = audit(&fleet, &["--limit", "other"]);
    assert_eq!(shown.code, Some(2), "{shown:?}");
    assert!(shown.stderr.contains("`per-key`"), "{shown:?}");
}

/// The report also flags the unclean shutdown.
#[test]
fn a_killed_node_loses_only_unwritten_records() {
    let fleet = Fleet::new(&["a", "b", "c"], RECORDED);
    let mut nodes = fleet.start();
    let c = nodes.pop().expect("c");
    assert_eq!(spend(&c, "alice", 20), 20);
    wait_until("the record of 20 spends", PATIENCE, || {
        c.metrics().sum("rlnode_audit_spends_total", &[]) >= 20
    });
    assert_eq!(spend(&c, "alice", 10), 10);
    c.crash();
    await_cluster(&nodes[0], "has lost `c`", |cluster| cluster["reached"] == 2);
    assert_eq!(spend(&nodes[0], "alice", 10), 10);
    for node in nodes {
        node.stop();
    }
    let report = report(&fleet, 0);
    let cluster = &report["clusters"][0];
    let nodes = cluster["nodes"].as_array().expect("the nodes");
    let c = nodes.iter().find(|node| node["node"] == "c").expect("c");
    assert_eq!(c["ended"], false);
    let recorded = c["spends"].as_u64().expect("a number");
    assert!((20..=30).contains(&recorded), "{c}");
    assert_eq!(cluster["limits"][0]["admitted"], recorded + 10);
    assert!(cluster["split_ms"].as_u64().expect("a number") > 0);
    assert_eq!(report["damaged"], Value::Array(vec![]));
    let text = audit(&fleet, &[]).stdout;
    assert!(text.contains("did not shut down cleanly"), "{text}");
}

/// A restarted node has one file per incarnation. If the first file is missing, the node's name
/// still appears in the audit, so only its peers' records can reveal the gap.
#[test]
fn a_missing_incarnation_is_reported() {
    let fleet = Fleet::new(&["a", "b", "c"], RECORDED);
    let mut nodes = fleet.start();
    pause(SETTLED);
    assert_eq!(spend(&nodes[1], "alice", 40), 40);
    wait_until("the record of 40 spends", PATIENCE, || {
        nodes[1].metrics().sum("rlnode_audit_spends_total", &[]) >= 40
    });
    nodes.remove(1).crash();
    await_cluster(&nodes[0], "has lost `b`", |cluster| cluster["reached"] == 2);
    let folder = fleet.folder().join("audit");
    let of_b = fs::read_dir(&folder).expect("a folder").map(|file| file.expect("an entry").path());
    let of_b = of_b.filter(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("b."))
    });
    let first: Vec<_> = of_b.collect();
    assert_eq!(first.len(), 1, "{first:?}");
    let b = fleet.spawn("b").await_ready();
    await_cluster(&nodes[0], "has `b` again", |cluster| cluster["reached"] == 3);
    pause(SETTLED);
    assert_eq!(spend(&b, "alice", 20), 20);
    b.stop();
    nodes.into_iter().for_each(Node::stop);
    let whole = report(&fleet, 0);
    assert_eq!(whole["clusters"][0]["unrecorded"], Value::Array(vec![]));
    assert_eq!(whole["clusters"][0]["limits"][0]["admitted"], 60);
    fs::remove_file(&first[0]).expect("a writable file");
    let report = report(&fleet, 0);
    let cluster = &report["clusters"][0];
    assert_eq!((&cluster["spends"], &cluster["unmet"]), (&20.into(), &0.into()));
    let missing = cluster["unrecorded"].as_array().expect("a list");
    let [b] = missing.as_slice() else { panic!("expected one incarnation: {missing:?}") };
    assert_eq!(b["node"], "b");
    let incarnation = b["life"].as_str().expect("an incarnation");
    assert!(first[0].to_string_lossy().contains(incarnation), "{incarnation} {first:?}");
    assert!(b["from_unix_ms"].as_i64().unwrap() < b["until_unix_ms"].as_i64().unwrap(), "{b}");
    let text = audit(&fleet, &[]).stdout;
    let end = format!("in these records; MISSING: the records of b, incarnation {incarnation}\n");
    assert!(text.ends_with(&end), "{text}");
}

/// Only the owner can read the files, and they contain no keys. A truncated file is read up to the
/// damage.
#[test]
fn files_are_private_and_truncation_is_tolerated() {
    let fleet = Fleet::new(&["a"], RECORDED);
    let nodes = fleet.start();
    let key = "a-key-that-must-stay-private";
    assert_eq!(spend(&nodes[0], key, 30), 30);
    let answer = nodes[0].client(Listener::Http).decide(&check("GET /", key));
    assert!(answer.allowed);
    nodes.into_iter().for_each(Node::stop);
    let folder = fleet.folder().join("audit");
    let mode = |path: &std::path::Path| {
        fs::metadata(path).expect("it is there").permissions().mode() & 0o777
    };
    assert_eq!(mode(&folder), 0o700);
    let files = fs::read_dir(&folder).expect("a folder");
    let files: Vec<_> = files.map(|file| file.expect("an entry").path()).collect();
    let [file] = files.as_slice() else { panic!("one file: {files:?}") };
    assert_eq!(mode(file), 0o600);
    let bytes = fs::read(file).expect("a file");
    assert!(!bytes.windows(key.len()).any(|window| window == key.as_bytes()));
    assert_eq!(report(&fleet, 0)["clusters"][0]["limits"][0]["admitted"], 31);
    fs::write(file, &bytes[..bytes.len() - 1]).expect("a writable file");
    let report = report(&fleet, 0);
    let damage = report["damaged"][0]["at_byte"].as_u64().expect("where");
    assert!(damage > 8 && damage < bytes.len() as u64, "{report}");
    fs::write(file, b"something else").expect("a writable file");
    let ended = audit(&fleet, &[]);
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.stderr.contains("not an rlnode audit file"), "{ended:?}");
}

/// The audit judges only buckets. It lists the usage of other limits, and excludes them from its
/// verdict.
#[test]
fn an_unjudged_limit_is_flagged() {
    let node = Node::start(&Config::new(
        "[audit]\nsample = \"1/1\"\n\n[[limit]]\nname = \"login\"\nalgorithm = \"sliding-log\"\n\
         limit = \"5 per 15m\"\n",
    ));
    let fixture = Arc::clone(node.fixture());
    let mut client = node.client(Listener::Stream);
    let passed = (0..7).filter(|_| client.decide(&check("", "alice")).allowed).count();
    assert_eq!(passed, 5);
    node.stop();
    let ended = run_in(fixture.folder(), &["audit", "audit"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let line = "limit login: sliding-log; 5 records, 5 units admitted; NOT JUDGED: ";
    assert!(ended.stdout.contains(line), "{}", ended.stdout);
    let last = "in these records; MISSING: a judgement of login (sliding-log)\n";
    assert!(ended.stdout.ends_with(last), "{}", ended.stdout);
    let json = run_in(fixture.folder(), &["audit", "audit", "--json", "--limit", "login"]);
    let json: Value = serde_json::from_str(&json.stdout).expect("a JSON object");
    assert_eq!(
        json["clusters"][0]["unjudged"],
        serde_json::json!([
            { "limit": "login", "algorithm": "sliding-log", "spends": 5, "admitted": 5 }
        ])
    );
}

/// Every limit was called balanced.
#[test]
fn the_audit_names_the_overdraft_of_a_limit() {
    for (overdraft, accuracy) in [(8, "overdraft"), (0, "balanced")] {
        let node = Node::start(&Config::new(&format!("{RECORDED}overdraft = {overdraft}\n")));
        assert_eq!(spend(&node, "alice", 1), 1);
        let fixture = Arc::clone(node.fixture());
        node.stop();
        let text = run_in(fixture.folder(), &["audit", "audit"]).stdout;
        assert!(text.contains(&format!("burst 100, overdraft {overdraft}; ")), "{text}");
        let json = run_in(fixture.folder(), &["audit", "audit", "--json"]).stdout;
        assert!(json.contains(&format!("\"{accuracy}\"")), "{json}");
    }
}
