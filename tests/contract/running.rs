//! A node that runs: what signals do, what it logs for machines, and what load balancers hear
//! before it is ready.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde_json::{Value, json};
use testkit::process::{rlnode, rlnode_in};
use testkit::time::PATIENCE;
use testkit::{Fixture, HttpConnection, Node, run_in, wait_until};

use crate::cluster::{SECRET, file_of, free_address};
use crate::node::{folder_with, spawn, spawn_by, write_file, write_private};
use crate::pattern;
use crate::promise::{Promises, data};

/// A file with one limit of so many calls an hour.
fn file(rate: u32) -> String {
    format!("{{listen}}\n[[limit]]\nname = \"per-key\"\nrate = \"{rate}/h\"\n")
}

#[test]
fn signals_and_an_edited_file_do_what_they_did() {
    let mut promises = Promises::new("service managers, and programs that read the log");
    let folder = folder_with(&file(5));
    let mut node =
        spawn_by(rlnode(&["--log-format", "json"]), Stdio::null(), &folder, "n1").await_ready();
    let reloads = || node.status()["file"]["reloads"].as_u64();
    let limit = || {
        node.connection().get("/v1/why?key=alice").json()["limits"][0]["applied"]["limit"].clone()
    };

    write_file(folder.path(), &file(7));
    wait_until("an edited file is active without a signal", PATIENCE, || limit() == 7);
    let before = reloads();
    node.signal(Signal::HUP);
    wait_until("SIGHUP reads the file again", PATIENCE, || reloads() > before);

    node.signal(Signal::TERM);
    let code = json!(node.wait(PATIENCE).code());
    promises.check("SIGTERM ends with exit code 0", &pattern::faults(&json!(0), &code));
    let log = node.log().whole_text();
    let lines: Result<Vec<Value>, _> = log.lines().map(serde_json::from_str).collect();
    let lines = lines.unwrap_or_else(|error| panic!("a line is no JSON ({error}):\n{log}"));
    let text = "<text>";
    let line = json!({ "timestamp": text, "level": text, "message": text, "target": text });
    let every = json!(["<each>", line]);
    promises.check("each line of the log is an object", &pattern::faults(&every, &json!(lines)));
    let ready = lines.iter().find(|line| line["message"] == "ready").unwrap_or(&Value::Null);
    let fields = json!({ "level": "INFO", "node": "n1", "limits": 1, "version": "<text>" });
    promises.check("fields stand beside the message", &pattern::faults(&fields, ready));
    promises.assert_kept();
}

#[test]
fn a_node_starts_from_flags_or_from_the_file_that_it_finds() {
    let mut promises = Promises::new("people and containers that start a node without `--config`");
    let flags = "--limit 5/h --burst 7 --unix n1.sock --udp 127.0.0.1:0 --http 127.0.0.1:0 \
                 --redis 127.0.0.1:0 --envoy 127.0.0.1:0";
    for (flags, listeners, limit) in [(flags, &["redis", "envoy"][..], 7), ("", &[], 5)] {
        let folder = folder_with(&file(5));
        let mut command = rlnode_in(folder.path(), &["--node", "n1"]);
        command.args(flags.split_whitespace());
        let node = Node::spawn(Fixture::shared(&folder, "n1"), command);
        assert!(listeners.iter().all(|listener| node.address(listener).port() != 0));
        let found = node.connection().request("POST", "/v1/check", &[], br#"{"key": "a"}"#).json();
        let expected =
            json!({ "limit_name": "per-key", "limit": limit, "reset_after_ms": 720_000 });
        promises.check(&format!("`rlnode {flags}`"), &pattern::faults(&expected, &found));
    }
    promises.assert_kept();
}

#[test]
fn a_node_tells_systemd_that_it_has_started() {
    let _promise = Promises::new("units with `Type=notify`, whose start would time out");
    let folder = folder_with(&file(5));
    let path = folder.path().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("a socket");
    systemd.set_nonblocking(true).expect("a socket");
    let mut command = rlnode(&[]);
    command.env("NOTIFY_SOCKET", path);
    let _node = spawn_by(command, Stdio::null(), &folder, "n1").await_ready();
    let mut message = [0; 256];
    wait_until("the node sends `READY=1`", PATIENCE, || {
        let length = systemd.recv(&mut message).unwrap_or(0);
        String::from_utf8_lossy(&message[..length]).lines().any(|line| line == "READY=1")
    });
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Log {
    loss: String,
    file: String,
    /// Commands for the node, in their order.
    commands: Vec<String>,
    /// Each is a pattern for some line of the log.
    lines: Vec<String>,
}

#[test]
fn the_log_has_the_targets_and_fields_that_it_had() {
    let Log { loss, file, commands, lines } = data("logs/node.toml");
    let mut promises = Promises::new(&loss);
    let folder = folder_with(&file);
    let command = rlnode(&["--log-format", "json", "--log", "info,rlnode::node=debug"]);
    let mut node = spawn_by(command, Stdio::null(), &folder, "n1").await_ready();
    for command in commands {
        let words: Vec<_> = command.split(' ').chain(["--addr", "./n1.sock"]).collect();
        assert_ne!(run_in(folder.path(), &words).code, Some(2), "{command}");
    }
    // The node logs the requests that it refuses.
    node.connection().get("/v1/auth?unknown=1");
    for listener in ["redis", "envoy"] {
        HttpConnection::unix(&node.path(listener))
            .and_then(|mut stranger| {
                stranger.send(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
                stranger.receive()
            })
            .expect_err("the listener does not speak HTTP/1.1");
    }
    let restart = run_in(folder.path(), &["restart", "--addr", "./n1.sock"]);
    assert_eq!(restart.code, Some(0), "{restart:?}");
    let successor = node.status()["process"]["id"].as_i64().and_then(|id| id.try_into().ok());
    let successor = successor.and_then(Pid::from_raw).expect("the id of a process");
    let code = node.wait(PATIENCE).code();
    kill_process(successor, Signal::KILL).expect("the node started it");
    promises.check("a replaced process exits with 0", &pattern::faults(&json!(0), &json!(code)));

    let log = node.log().whole_text();
    let found: Vec<Value> = log.lines().filter_map(|it| serde_json::from_str(it).ok()).collect();
    for line in lines {
        let expected = serde_json::from_str(&line).expect("a pattern of JSON");
        let is_logged = found.iter().any(|it| pattern::faults(&expected, it).is_empty());
        promises.check(&line, (!is_logged).then(|| format!("the log is\n{log}")).as_slice());
    }
    promises.assert_kept();
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Targets {
    loss: String,
    targets: BTreeSet<String>,
}

/// Many targets log only faults that a test cannot cause, so this reads the sources. The rules in tests/repo
/// make every log call name a `LOG_TARGET`, and the compiler reports one that no call uses.
#[test]
fn every_log_target_is_listed_and_still_in_use() {
    let Targets { loss, targets } = data("logs/targets.toml");
    let _promises = Promises::new(&loss);
    let mut declared = BTreeSet::new();
    let mut paths =
        Vec::from(["crates", "src"].map(|it| Path::new(env!("CARGO_MANIFEST_DIR")).join(it)));
    while let Some(path) = paths.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            paths.extend(entries.map(|entry| entry.expect("a readable folder").path()));
        } else if path.extension().is_some_and(|it| it == "rs") {
            let source = fs::read_to_string(&path).expect("a source file");
            let rests = source.split("const LOG_TARGET: &str = \"").skip(1);
            declared.extend(rests.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
        }
    }
    assert_eq!(declared, targets);
}

/// A node whose certificate is of another authority than its peer's never joins it.
#[test]
fn a_member_that_waits_for_its_peers_is_not_ready() {
    let mut promises = Promises::new("load balancers that would send calls to a node too early");
    let at = [free_address(), free_address()];
    let stranger = |name: &str| {
        let folder = folder_with(&file_of(&at));
        write_private(&folder.path().join("secret.pem"), SECRET);
        for arguments in [&["cert", "init"][..], &["cert", "issue", "--node", name]] {
            assert_eq!(run_in(folder.path(), arguments).code, Some(0), "{arguments:?}");
        }
        spawn(&folder, name)
    };
    let _a = stranger("a").await_ready();
    let b = stranger("b");
    let path = b.path("http");
    wait_until("`b` listens", PATIENCE, || HttpConnection::unix(&path).is_ok());
    let answer = b.connection().get("/readyz");
    let found = json!([answer.status, answer.text()]);
    let expected = json!([503, "starting\n"]);
    promises.check("`GET /readyz`", &pattern::faults(&expected, &found));
    promises.assert_kept();
}
