//! Operator commands over HTTP and the command line, on one node and in a cluster.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};
use testkit::fleet::{HUNDRED_PER_HOUR, await_all_reachable, await_left, left, spend};
use testkit::time::PATIENCE;
use testkit::{
    Answer, Config, Ended, Fixture, Fleet, HttpConnection, Listener, Node, Response, check, run,
    wait_until,
};

pub(crate) const TOKEN: &str = "0123456789abcdef0123456789abcdef";

/// A node with two limits, whose admin token is [`TOKEN`].
pub(crate) fn node_with_token() -> Node {
    node_with_token_and_quota("rate = \"100/h\"")
}

/// The same, with this `quota` in the limit `per-key`.
pub(crate) fn node_with_token_and_quota(quota: &str) -> Node {
    let config = Config::new(&format!(
        "[[limit]]\nname = \"per-key\"\n{quota}\n\
         [[limit]]\nname = \"log\"\nalgorithm = \"sliding-log\"\nlimit = \"50 per 1h\"\n\
         [admin]\ntoken_file = \"token\"\n",
    ));
    let fixture = Fixture::new(&config);
    let file = fixture.folder().join("token");
    fs::write(&file, TOKEN).expect("a writable folder");
    fs::set_permissions(&file, Permissions::from_mode(0o600)).expect("file I/O");
    fixture.start()
}

#[track_caller]
fn post(connection: &mut HttpConnection, path: &str, token: &str, body: &Value) -> Response {
    let shown = format!("Bearer {token}");
    let headers: &[(&str, &str)] =
        if token.is_empty() { &[] } else { &[("Authorization", &shown)] };
    connection.request("POST", path, headers, body.to_string().as_bytes())
}

#[track_caller]
fn decide(node: &Node, key: &str) -> Answer {
    node.client(Listener::Http).decide(&check("GET /", key))
}

#[track_caller]
fn key_command(node: &Node, arguments: &[&str]) -> Ended {
    let address = node.stream_path().display().to_string();
    run(&[&["key"], arguments, &["--addr", &address]].concat())
}

/// Runs `rlnode key`, asserts success, and returns the output.
#[track_caller]
fn key_output(node: &Node, arguments: &[&str]) -> String {
    let ended = key_command(node, arguments);
    assert_eq!(ended.code, Some(0), "{arguments:?}: {ended:?}");
    ended.stdout
}

/// A refused command changes nothing, and counts as an error.
#[test]
fn commands_over_tcp_need_the_exact_token() {
    let node = node_with_token();
    assert_eq!(spend(&node, "alice", 10), 10);
    let mut tcp = HttpConnection::tcp(node.http()).expect("a connection");
    let body = json!({ "key": "alice" });
    for wrong in ["", "x", &TOKEN[1..], &format!("{TOKEN}0")] {
        let refused = post(&mut tcp, "/v1/keys/reset", wrong, &body);
        assert_eq!(refused.status, 401, "{wrong}: {}", refused.text());
        assert_eq!(refused.header("WWW-Authenticate"), Some("Bearer"));
        let refused = post(&mut tcp, "/v1/nodes/b/forget", wrong, &Value::Null);
        assert_eq!(refused.status, 401, "{wrong}: {}", refused.text());
    }
    assert_eq!(left(&node, "alice"), 40, "nothing was reset");
    let errors =
        node.metrics().sum("rlnode_errors_total", &[("door", "http"), ("kind", "forbidden")]);
    assert_eq!(errors, 8);
    let done = post(&mut tcp, "/v1/keys/reset", TOKEN, &body);
    assert_eq!((done.status, done.json()), (200, json!({ "changed": 2, "units": 20 })));
    assert_eq!(left(&node, "alice"), 100);
    let resets = node.metrics().sum("rlnode_operations_total", &[("operation", "reset")]);
    assert_eq!(resets, 1);
    // The command line works with the token file, and fails without it.
    let http = node.http().to_string();
    let file = node.fixture().folder().join("token").display().to_string();
    let peek = ["key", "peek", "alice", "--addr", &http];
    assert_eq!(run(&[&peek[..], &["--token-file", &file]].concat()).code, Some(0));
    assert_eq!(run(&peek).code, Some(1));
}

/// The refusal over TCP names the setting that would allow the command.
#[test]
fn without_a_token_commands_need_the_unix_socket() {
    let node = Node::start(&Config::of_rate("100/h"));
    let mut tcp = HttpConnection::tcp(node.http()).expect("a connection");
    let refused = post(&mut tcp, "/v1/keys/reset", TOKEN, &json!({ "key": "alice" }));
    assert_eq!(refused.status, 403);
    assert!(refused.text().contains("token_file"), "{}", refused.text());
    let mut unix = HttpConnection::unix(&node.http_path()).expect("a connection");
    assert_eq!(post(&mut unix, "/v1/keys/reset", "", &json!({ "key": "alice" })).status, 200);
}

#[test]
fn a_missing_or_world_readable_token_prevents_startup() {
    let config =
        Config::new("[[limit]]\nname = \"a\"\nrate = \"1/s\"\n[admin]\ntoken_file = \"token\"\n");
    let fixture = Fixture::new(&config);
    let ended = fixture.start_failing();
    assert!(ended.stderr.contains("token` cannot be read"), "{ended:?}");
    let file = fixture.folder().join("token");
    fs::write(&file, TOKEN).expect("a writable folder");
    fs::set_permissions(&file, Permissions::from_mode(0o644)).expect("file I/O");
    let ended = fixture.start_failing();
    assert!(ended.stderr.contains("chmod 600"), "{ended:?}");
}

/// The error explains what to send, and nothing changes.
#[test]
fn invalid_command_bodies_are_refused() {
    let node = node_with_token();
    assert_eq!(spend(&node, "alice", 10), 10);
    let mut unix = HttpConnection::unix(&node.http_path()).expect("a connection");
    for (command, body, why) in [
        ("reset", json!({}), "there is no key"),
        ("reset", json!({ "key": "" }), "the key is empty"),
        ("reset", json!({ "key": "alice", "units": 1 }), "`units` does not apply to this command"),
        ("reset", json!([]), "an object"),
        ("grant", json!({ "key": "alice" }), "`units` is missing or 0"),
        ("grant", json!({ "key": "alice", "units": -1 }), "a whole number"),
        ("ban", json!({ "ip": "10.1.2.3/8" }), "write `10.0.0.0/8`"),
        ("ban", json!({ "ip": "10.0.0.0/8", "key": "alice" }), "send one of them"),
        ("ban", json!({ "key": "alice", "for_ms": 0 }), "`for_ms` must be 1 to"),
        ("ban", json!({ "key": "alice", "for": "1m" }), "unknown field `for`"),
        ("override", json!({ "key": "alice", "rate": "1/s" }), "there is no `limit_name`"),
        ("override", json!({ "key": "alice", "limit_name": "per-key" }), "has no quota"),
        (
            "override",
            json!({ "key": "alice", "limit_name": "per-key", "limit": "5 per 1m" }),
            "is a bucket",
        ),
        (
            "override",
            json!({ "key": "alice", "limit_name": "log", "rate": "5/s" }),
            "a count per window",
        ),
        ("peek", json!({ "key": "alice", "op": "debit" }), "send a single request"),
        ("refund", json!({ "checks": [] }), "`checks` is empty"),
    ] {
        let refused = post(&mut unix, &format!("/v1/keys/{command}"), "", &body);
        assert_eq!(refused.status, 400, "{command} {body}: {}", refused.text());
        assert!(refused.text().contains(why), "{command} {body}: {}", refused.text());
    }
    for command in ["reset", "end-override"] {
        let body = json!({ "key": "alice", "limit_name": "unknown" });
        assert_eq!(
            post(&mut unix, &format!("/v1/keys/{command}"), "", &body).status,
            404,
            "{command}"
        );
    }
    assert_eq!(unix.get("/v1/keys/reset").status, 405);
    assert_eq!(left(&node, "alice"), 40);
    assert_eq!(unix.get("/v1/keys/bans").json(), json!({ "bans": [] }));
}

#[test]
fn every_key_command_takes_effect() {
    let node = node_with_token();
    assert_eq!(spend(&node, "alice", 10), 10);
    assert_eq!(
        key_output(&node, &["peek", "alice"]),
        "per-key: 90 of 100 left\nlog: 40 of 50 left\n"
    );
    assert_eq!(
        key_output(&node, &["grant", "alice", "--units", "4", "--limit", "log"]),
        "1 bucket, 4 units given back\n"
    );
    assert_eq!(
        key_output(&node, &["peek", "alice"]),
        "per-key: 90 of 100 left\nlog: 44 of 50 left\n"
    );
    key_output(&node, &["refund", "alice", "--cost", "2"]);
    assert_eq!(
        key_output(&node, &["peek", "alice"]),
        "per-key: 92 of 100 left\nlog: 46 of 50 left\n"
    );
    // A grant stops at the capacity.
    assert_eq!(
        key_output(&node, &["grant", "alice", "--units", "1000"]),
        "2 buckets, 12 units given back\n"
    );
    assert_eq!(key_output(&node, &["reset", "alice"]), "2 buckets, 0 units given back\n");

    key_output(
        &node,
        &["override", "alice", "--limit", "log", "--count", "3 per 1h", "--for", "1h"],
    );
    assert_eq!(spend(&node, "alice", 5), 3);
    let listed = key_output(&node, &["overrides"]);
    assert!(listed.starts_with("alice in log: 3 per 1h for "), "{listed}");
    assert_eq!(key_output(&node, &["end-override", "alice", "--limit", "log"]), "done\n");
    assert_eq!(key_output(&node, &["overrides"]), "no overrides\n");
    assert_eq!(
        key_output(&node, &["peek", "alice"]),
        "per-key: 97 of 100 left\nlog: 47 of 50 left\n"
    );

    key_output(&node, &["ban", "alice", "--for", "1h"]);
    let denied = decide(&node, "alice");
    assert_eq!((denied.allowed, denied.reason.as_str()), (false, "banned"));
    let retry_ms = denied.retry_after_ms.expect("it ends");
    assert!((3_590_000..=3_600_000).contains(&retry_ms), "{retry_ms}");
    assert!(key_output(&node, &["bans"]).starts_with("alice for "));
    key_output(&node, &["ban", "--ip", "203.0.113.0/24"]);
    assert!(key_output(&node, &["bans"]).contains("203.0.113.0/24 until it is ended\n"));
    assert_eq!(key_output(&node, &["unban", "alice"]), "done\n");
    assert_eq!(key_output(&node, &["unban", "alice"]), "nothing to change\n");
    assert!(decide(&node, "alice").allowed);
    let refused = key_command(&node, &["reset", "alice", "--limit", "unknown"]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
}

/// It also reaches a node that starts later.
#[test]
fn a_command_on_one_node_applies_to_all() {
    let fleet = Fleet::new(&["a", "b", "c"], HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    assert_eq!(spend(&nodes[1], "alice", 60), 60);
    nodes.iter().for_each(|node| await_left(node, "alice", 40));
    assert_eq!(key_output(&nodes[0], &["reset", "alice"]), "1 bucket, 60 units given back\n");
    nodes.iter().for_each(|node| await_left(node, "alice", 100));
    assert_eq!(spend(&nodes[2], "alice", 10), 10);
    nodes.iter().for_each(|node| await_left(node, "alice", 90));

    key_output(&nodes[0], &["ban", "mallory"]);
    key_output(&nodes[1], &["override", "carol", "--limit", "per-key", "--rate", "5/h"]);
    let is_banned = |node: &Node| decide(node, "mallory").reason == "banned";
    for node in &nodes {
        wait_until("the ban holds", PATIENCE, || is_banned(node));
        wait_until("the override holds", PATIENCE, || left(node, "carol") == 5);
    }
    let c = fleet.spawn_after(nodes.remove(2), Node::crash).await_ready();
    await_all_reachable(&c, 3);
    assert!(is_banned(&c), "the snapshot includes bans");
    assert_eq!(left(&c, "carol"), 5);
    key_output(&c, &["unban", "mallory"]);
    key_output(&c, &["end-override", "carol", "--limit", "per-key"]);
    for node in &nodes {
        wait_until("the ban ends", PATIENCE, || !is_banned(node));
        wait_until("the override ends", PATIENCE, || left(node, "carol") == 100);
    }
}

/// After a reset, a limit by address still denied the user, and no command had named it.
#[test]
fn a_command_names_the_limits_by_attribute_that_it_does_not_reach() {
    let login =
        "[[limit]]\nname = \"login\"\nendpoint = \"/login\"\nkey = \"{ip}\"\nrate = \"5/h\"\n";
    let node = Node::start(&Config::new(&format!("{HUNDRED_PER_HOUR}{login}")));
    for (line, is_named) in [
        ("peek alice", true),
        ("reset alice --all", true),
        ("reset alice --endpoint /login", true),
        ("peek alice --attribute ip=192.0.2.1", true),
        ("reset alice --endpoint /login --attribute ip=192.0.2.1", false),
        ("reset alice --limit per-key", false),
    ] {
        let ended = key_command(&node, &Vec::from_iter(line.split(' ')));
        let has_note =
            ended.stderr.contains("`login` can deny this caller too: it counts by `{ip}`");
        assert_eq!((ended.code, has_note), (Some(0), is_named), "{line}: {ended:?}");
    }
}
