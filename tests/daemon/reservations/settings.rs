//! The settings for reservations on a running node, and what the commands say about them.

use std::fs;

use serde_json::{Value, json};
use testkit::fleet::SYNC_DEADLINE;
use testkit::resp::RespClient;
use testkit::time::PATIENCE;
use testkit::{Config, Fixture, Fleet, Node, run, run_in, wait_until};

const TWO_SLOTS: &str = "[[limit]]\nname = \"in-flight\"\nconcurrency = 2\nlease = \"10m\"\n";
const TEN_A_DAY: &str = "[[limit]]\nname = \"daily\"\nrate = \"10/d\"\n";

fn post(node: &Node, path: &str, body: &Value) -> Value {
    node.connection().request("POST", path, &[], body.to_string().as_bytes()).json()
}

fn reserve(node: &Node, key: &str) -> Value {
    post(node, "/v1/reserve", &json!({ "key": key }))
}

/// Reserves until the first denial, and returns the number of reservations.
fn take_all(node: &Node, key: &str) -> usize {
    (0..100).take_while(|_| reserve(node, key)["allowed"] == true).count()
}

/// Runs a command against `node`, asserts success, and returns the output.
#[track_caller]
fn output(node: &Node, arguments: &[&str]) -> String {
    let address = node.stream_path().display().to_string();
    let ended = run(&[arguments, &["--addr", &address]].concat());
    assert_eq!(ended.code, Some(0), "{arguments:?}: {ended:?}");
    ended.stdout
}

/// Replaces `old` in the node's file, reloads it, and returns the summary of the reload.
#[track_caller]
fn edit(node: &Node, old: &str, new: &str) -> String {
    let path = node.fixture().config_path();
    let text = fs::read_to_string(&path).expect("the file");
    assert!(text.contains(old), "{text}");
    fs::write(path, text.replace(old, new)).expect("a writable file");
    let summary = output(node, &["reload"]);
    assert_eq!(node.status()["file"]["needs_restart"], json!([]));
    summary
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing in:\n{text}");
    }
}

#[test]
fn an_override_in_the_file_has_its_own_slots_and_inherits_the_lease() {
    let file = format!("{TWO_SLOTS}[[limit.override]]\nkeys = [\"vip\"]\nconcurrency = 5\n");
    let node = Node::start(&Config::new(&file));
    assert_eq!(reserve(&node, "vip")["reservation"]["ttl_ms"], 600_000);
    assert_eq!((take_all(&node, "alice"), take_all(&node, "vip")), (2, 4));
}

#[test]
fn a_reload_changes_the_slots_and_keeps_those_that_are_taken() {
    let node = Node::start(&Config::new(TWO_SLOTS));
    let first = reserve(&node, "alice")["reservation"]["id"].clone();
    assert_eq!(take_all(&node, "alice"), 1);
    edit(&node, "concurrency = 2", "concurrency = 5");
    assert_eq!(take_all(&node, "alice"), 3);
    edit(&node, "lease = \"10m\"", "lease = \"20m\"");
    assert_eq!(take_all(&node, "alice"), 0);
    assert_eq!(post(&node, "/v1/release", &json!({ "id": first }))["outcome"], "ok");
    assert_eq!(reserve(&node, "alice")["reservation"]["ttl_ms"], 1_200_000);
    assert_eq!(take_all(&node, "alice"), 0);
}

#[test]
fn on_expiry_decides_about_the_estimate_and_changes_with_a_reload() {
    let node = Node::start(&Config::new(&format!("{TEN_A_DAY}on_expiry = \"charge\"\n")));
    let left_after_expiry = |key: &str, expired: u64| {
        let body = json!({ "key": key, "cost": 4, "ttl_ms": 1 });
        assert_eq!(post(&node, "/v1/reserve", &body)["remaining"], 6);
        wait_until("it expired", PATIENCE, || node.status()["reservations"]["expired"] == expired);
        output(&node, &["key", "peek", key])
    };
    assert_eq!(left_after_expiry("alice", 1), "daily: 6 of 10 left\n");
    let hash = node.status()["file"]["limits_hash"].clone();
    assert_contains(&edit(&node, "\"charge\"", "\"return\""), &["0 kept, 1 changed"]);
    assert_ne!(node.status()["file"]["limits_hash"], hash);
    assert_eq!(left_after_expiry("bob", 2), "daily: 10 of 10 left\n");
    assert_eq!(output(&node, &["key", "peek", "alice"]), "daily: 6 of 10 left\n");
    assert_contains(&output(&node, &["why", "", "bob"]), &["on expiry  returns the estimate"]);
}

#[test]
fn the_bound_on_reservations_applies_at_the_start_and_after_a_reload() {
    let node = Node::start(&Config::new(&format!("[memory]\nreservations = 3\n{TEN_A_DAY}")));
    assert_eq!(take_all(&node, "alice"), 3);
    assert_eq!(reserve(&node, "bob")["reason"], "full");
    assert_contains(
        &output(&node, &["status"]),
        &["reservations 3 open of 3, 0 ended; 3 granted here", "** 2 reservations denied"],
    );
    assert_contains(&edit(&node, "reservations = 3", "reservations = 5"), &["memory.reservations"]);
    assert_eq!(take_all(&node, "alice"), 2);
}

#[test]
fn why_status_and_validate_speak_of_slots() {
    let node = Node::start(&Config::new(TWO_SLOTS));
    assert_contains(&output(&node, &["why", "", "alice"]), &["  slots      2 of 2 free\n"]);
    assert_eq!(take_all(&node, "alice"), 2);
    assert_contains(
        &output(&node, &["why", "", "alice"]),
        &[
            "denied by `in-flight` (limit): no slot is free; the oldest lease ends in ",
            "  counts     a slot for a reservation and none for a check, one bucket for each",
            "  lease      10 min, unless it is renewed\n",
            "  slots      0 of 2 free; the last lease ends in ",
        ],
    );
    let status = output(&node, &["status"]);
    assert_contains(&status, &["limit in-flight: 2 allowed, 1 denied, 2 slots taken in all\n"]);
    let file = node.fixture().config_path().display().to_string();
    let valid = run(&["validate", &file]).stdout;
    assert_contains(
        &valid,
        &["overrides: 1 (1 with slots, which reservations and some gateways take)"],
    );
}

#[test]
fn an_operator_gives_one_key_other_slots() {
    let node = Node::start(&Config::new(&format!("{TWO_SLOTS}{TEN_A_DAY}")).listen("redis = true"));
    assert_eq!(take_all(&node, "alice"), 2);
    output(&node, &["key", "override", "alice", "--limit", "in-flight", "--concurrency", "5"]);
    assert_eq!(reserve(&node, "alice")["reservation"]["ttl_ms"], 600_000);
    assert_eq!((take_all(&node, "alice"), take_all(&node, "bob")), (2, 2));
    let listed = output(&node, &["key", "overrides"]);
    assert_eq!(listed, "alice in in-flight: concurrency 5 until it is ended\n");

    let socket = node.stream_path().with_extension("redis");
    let socket = std::os::unix::net::UnixStream::connect(socket).expect("a connection");
    RespClient::over(socket).line("RL.OVERRIDE bob / in-flight CONCURRENCY 3").array();
    assert_eq!(take_all(&node, "bob"), 1);

    let address = node.stream_path().display().to_string();
    for (limit, flag, value, why) in [
        ("in-flight", "--rate", "5/s", "give `concurrency`"),
        ("in-flight", "--concurrency", "0", "say `deny`"),
        ("in-flight", "--concurrency", "10001", "10000 slots at most"),
        ("daily", "--concurrency", "5", "is a token-bucket"),
    ] {
        let ended =
            run(&["key", "override", "eve", "--limit", limit, flag, value, "--addr", &address]);
        assert_eq!(ended.code, Some(1), "{ended:?}");
        assert_contains(&ended.stderr, &[why]);
    }
}

/// The rule that matches the key decides, also if its limit has no slots.
#[test]
fn an_operator_keeps_the_lease_of_an_override_in_the_file() {
    let limit = "[[limit]]\nname = \"in-flight\"\nunlimited = true\n";
    let own = "[[limit.override]]\nkeys = [\"vip\"]\nconcurrency = 1\nlease = \"1h\"\n";
    let node = Node::start(&Config::new(&format!("{limit}{own}")));
    output(&node, &["key", "override", "vip", "--limit", "in-flight", "--concurrency", "3"]);
    assert_eq!(reserve(&node, "vip")["reservation"]["ttl_ms"], 3_600_000);
    assert_eq!(take_all(&node, "vip"), 2);
}

#[test]
fn the_slots_of_an_operator_reach_every_member() {
    let fleet = Fleet::new(&["a", "b"], TWO_SLOTS);
    let nodes = fleet.start();
    output(&nodes[0], &["key", "override", "alice", "--limit", "in-flight", "--concurrency", "7"]);
    wait_until("the override arrived", SYNC_DEADLINE, || {
        output(&nodes[1], &["key", "peek", "alice"]) == "in-flight: 7 of 7 left\n"
    });
    let file = fleet.folder().join("cluster.toml").display().to_string();
    let explained = output(&nodes[0], &["explain", "--verbose", "--config", &file, "--node", "a"]);
    assert_contains(&explained, &["2 calls at a time", "a bound for the slots of a cluster"]);
}

/// Thirty reservations pass a burst of ten, because each returns its unit. That is no overshoot.
#[test]
fn the_audit_finds_no_overshoot_in_released_reservations() {
    let file = format!("[audit]\nsample = \"1/1\"\n{TWO_SLOTS}{TEN_A_DAY}");
    let node = Node::start(&Config::new(&file));
    for _ in 0..30 {
        let id = reserve(&node, "alice")["reservation"]["id"].clone();
        assert_eq!(post(&node, "/v1/release", &json!({ "id": id }))["outcome"], "ok");
    }
    let fixture = std::sync::Arc::clone(node.fixture());
    node.stop();
    let ended = run_in(fixture.folder(), &["audit", "audit"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let slots = "30 slots taken; NOT JUDGED: the records do not say how long a slot was held";
    assert_contains(&ended.stdout, &["limit in-flight: concurrency; ", slots]);
    assert!(!ended.stdout.contains("ABOVE"), "{}", ended.stdout);
}

#[test]
fn a_replay_says_that_it_leaves_out_concurrency_limits() {
    let fixture = Fixture::new(&Config::new(&format!("{TWO_SLOTS}{TEN_A_DAY}")));
    let trace = format!("time,key\n{}", "1780000000,alice\n".repeat(12));
    fs::write(fixture.folder().join("calls.csv"), trace).expect("a writable folder");
    let file = fixture.config_path().display().to_string();
    let ended = run_in(fixture.folder(), &["compare", "--config", &file, "--trace", "calls.csv"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let note = "concurrency limits such as `in-flight` are left out";
    assert_contains(&ended.stdout, &[note, "10 would have passed, 2 would have been", "\ndaily "]);
    assert!(!ended.stdout.contains("\nin-flight"), "{}", ended.stdout);
}
