//! Records each way in which ordinary usage leaves a process: journals, handovers and links.

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use testkit::fleet::{await_connected, await_left, await_reachable};
use testkit::resp::RespClient;
use testkit::time::PATIENCE;
use testkit::{Node, pause, wait_until};

use super::tap::Tap;
use super::{Recorder, make_calls, released, spawn_released};
use crate::frames::{hex_of, open_session};
use crate::handover::{Recorded, begin_restart, take_over};
use crate::node::{SHOP_TOKEN, write_private};
use crate::recordings::site::{NAMES, Site, copy_folder};
use crate::recordings::transcript::{LEAVE, LIFETIMES, MERGE, QUERY, RECEIPTS, STAMP};

/// In this time, a node sends and stores its usage, and the scenario's short reservation expires.
pub(super) const SETTLING: Duration = Duration::from_secs(2);
/// The step of a merge that has remembered usage.
const REMEMBERED: u8 = 7;

#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn standalone() {
    let recorder = Recorder::new("standalone");
    let site = Site::standalone(&recorder.release);
    let use_table = |file| write_private(&site.path("billing.csv"), &recorder.release.text(file));
    use_table("former-billing.csv");
    let node = spawn_released(&site, "n1").await_ready();
    // `handover::check_connections` completes these requests. The restart adds an HTTP connection.
    let redis =
        format!("AUTH {SHOP_TOKEN}\r\nHELLO 3\r\nCLIENT SETNAME app\r\nMULTI\r\nPING\r\nEX");
    let begun = [("sock", "RL\x01\x01"), ("redis", &redis), ("spoe", "\0\0")];
    let _clients = begun.map(|(extension, bytes)| {
        let mut client = UnixStream::connect(node.path(extension)).expect("the node listens");
        client.write_all(bytes.as_bytes()).expect("the node listens");
        client
    });
    make_calls(&recorder.release.scenario().standalone, &node);
    use_table("billing.csv");
    assert_eq!(node.connection().request("POST", "/v1/reload", &[], b"").status, 200);
    spend_all(&recorder, &node);
    record_handover(&recorder, node, &site.placeholders("n1"));
    record_journal(&recorder, &site, "n1");
}

#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn batches() {
    let recorder = Recorder::new("batches");
    let site = Site::behind_fronts(&recorder.release, "node.toml", &["b"]);
    let tap = Tap::start(&site);
    let nodes = ["b", "a"].map(|name| spawn_released(&site, name).await_ready());
    await_connected(&nodes);
    spend_all(&recorder, &nodes[0]);
    // With four clients, a member asks its peers for a vacancy.
    let _clients = nodes.each_ref().map(|node| [(); 4].map(|()| open_session(node)));
    for name in ["a", "b"] {
        wait_until("a vacancy", PATIENCE, || {
            let lines = tap.lines();
            let mut reports = lines.iter().filter(|it| it.from == name && it.frame.kind() == QUERY);
            reports.any(|it| it.frame.payload().ends_with(br#"{"connections":4}"#))
        });
    }
    record_link(&recorder, &tap, nodes);
    assert!(tap.lines().iter().any(|it| it.frame.kind() == STAMP), "the members send stamps");
}

#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn snapshot() {
    let recorder = Recorder::new("snapshot");
    let site = Site::behind_fronts(&recorder.release, "node.toml", &["b"]);
    let tap = Tap::start(&site);
    let b = spawn_released(&site, "b").await_ready();
    spend_all(&recorder, &b);
    record_link(&recorder, &tap, [b, spawn_released(&site, "a").await_ready()]);
    let mut steps = tap.lines().into_iter().filter(|it| it.frame.kind() == MERGE);
    assert!(steps.any(|it| it.frame.payload()[0] == REMEMBERED), "`b` sends remembered usage");
}

/// The members `a` and `b` end while they are apart. They then start from their journals, and merge.
#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn partition() {
    let recorder = Recorder::new("partition");
    let site = Site::behind_fronts(&recorder.release, "node.toml", &NAMES);
    let tap = Tap::start(&site);
    let nodes = NAMES.map(|name| spawn_released(&site, name)).map(Node::await_ready);
    await_connected(&nodes);
    let [a, b, c] = nodes;
    // Receipts are about the batches of a third member, which the recorded links lack.
    spend_one(&c);
    make_calls(&recorder.release.scenario().common, &a);
    pause(SETTLING);
    let mut receipts = tap.lines();
    receipts
        .retain(|it| it.frame.kind() == RECEIPTS && it.frame.payload().len() > size_of::<u64>());
    assert!(!receipts.is_empty(), "some acknowledgement has more than its number");
    recorder.write("receipts.txt", receipts);
    tap.cut("a", "b");
    tap.cut("a", "c");
    await_reachable(&a, 1);
    await_reachable(&b, 2);
    spend_apart(&recorder, &b, &a);
    a.stop();
    record_handover(&recorder, b, &site.placeholders("b"));

    let reunion = Site::behind_fronts(&recorder.release, "node.toml", &["b"]);
    let tap = Tap::start(&reunion);
    let nodes = ["b", "a"].map(|name| {
        record_journal(&recorder, &site, name);
        reunion.restore_journal(&recorder.folder, name);
        spawn_released(&reunion, name).await_ready()
    });
    record_link(&recorder, &tap, nodes);
}

/// The member `b` starts from a damaged journal, and the newcomer `a` inherits its gap.
#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn gap() {
    let recorder = Recorder::new("gap");
    let site = Site::behind_fronts(&recorder.release, "gap.toml", &["b"]);
    let tap = Tap::start(&site);
    let b = spawn_released(&site, "b").await_ready();
    spend_one(&b);
    b.stop();
    let damage = |file: &[u8]| [b"damage", file].concat();
    copy_folder(&site.path("b.usage"), &site.path("b.usage"), damage);

    let [b, a] = ["b", "a"].map(|name| spawn_released(&site, name).await_ready());
    pause(SETTLING);
    b.stop();
    wait_until("`b` leaves", PATIENCE, || tap.lines().iter().any(|it| it.frame.kind() == LEAVE));
    recorder.write("link.txt", tap.link(["a", "b"]));
    record_handover(&recorder, a, &site.placeholders("a"));
    record_journal(&recorder, &site, "a");
}

/// The member `a` gains a limit in which `b` already has usage.
#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn fetch() {
    let recorder = Recorder::new("fetch");
    let site = Site::behind_fronts(&recorder.release, "fetch.toml", &["b"]);
    let tap = Tap::start(&site);
    let b = spawn_released(&site, "b").await_ready();
    spend_one(&b);
    let a = site.spawn_without_gained(released(&[])).await_ready();
    pause(SETTLING);
    site.reload_with_shared_file(&a);
    await_left(&a, "other", 99);
    pause(SETTLING);
    recorder.write("link.txt", tap.link(["a", "b"]));
}

/// The member `a` lets the usage of `b` expire under its shorter quota, and so gets it from `b` again.
#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn quotas() {
    let recorder = Recorder::new("quotas");
    let site = Site::behind_fronts(&recorder.release, "quotas.toml", &["b"]);
    let tap = Tap::start(&site);
    let b = spawn_released(&site, "b").await_ready();
    let a = site.spawn_with_short_quota(released(&[])).await_ready();
    await_reachable(&a, 2);
    pause(SETTLING);
    spend_one(&b);
    pause(SETTLING);
    let lines = tap.link(["a", "b"]);
    assert!(lines.iter().any(|it| it.from == "a" && it.frame.kind() == LIFETIMES));
    recorder.write("link.txt", lines);
    site.reload_with_shared_file(&a);
    await_left(&a, "other", 99);
}

fn spend_one(node: &Node) {
    let body = br#"{"key": "other", "endpoint": "token"}"#;
    assert_eq!(node.connection().request("POST", "/v1/check", &[], body).json()["allowed"], true);
}

fn spend_all(recorder: &Recorder, node: &Node) {
    make_calls(&recorder.release.scenario().common, node);
    spend_apart(recorder, node, node);
}

fn spend_apart(recorder: &Recorder, node: &Node, other_side: &Node) {
    let scenario = recorder.release.scenario();
    recorder.write("reservations.txt", make_calls(&scenario.usage, node));
    make_calls(&scenario.apart, other_side);
    // Only the Redis listener has the per-request limit. It waits only briefly for the peers.
    wait_until("the call is not limited", PATIENCE, || {
        RespClient::connect(node).line("CL.THROTTLE alice 15 1 86400 6").array()[0].integer() == 0
    });
    pause(SETTLING);
}

/// Leaves out the folder's other files, which [`super::stop`] records.
fn record_journal(recorder: &Recorder, site: &Site, name: &str) {
    let folder = format!("{name}.usage");
    for copy in copy_folder(&site.path(&folder), &recorder.folder.join(&folder), <[u8]>::to_vec) {
        if copy.ends_with("seal") || copy.ends_with("denials") {
            std::fs::remove_file(copy).expect("our own copy");
        }
    }
}

/// Writes the lines that `handover/messages.txt` explains.
pub(super) fn record_handover(
    recorder: &Recorder,
    mut node: Node,
    placeholders: &[(&str, String)],
) {
    let mut operator = node.connection();
    let (channel, _process) = begin_restart(&node, &mut operator);
    let lines = take_over(&channel).into_iter().map(|message| match message {
        Recorded::Step(step) => {
            placeholders.iter().fold(format!("0 {step}"), |line, (placeholder, value)| {
                line.replace(value, placeholder)
            })
        }
        Recorded::Usage(kind, list) => format!("{kind} {}", hex_of(&list)),
        Recorded::Reply(step) => format!("< {step}"),
    });
    recorder.write("handover.txt", lines);
    assert_eq!(node.wait(PATIENCE).code(), Some(0));
}

/// Lets the members query each other, and stops `b`, which is the first of `nodes`.
fn record_link(recorder: &Recorder, tap: &Tap, nodes: [Node; 2]) {
    await_connected(&nodes);
    let scenario = recorder.release.scenario();
    make_calls(&scenario.link, &nodes[0]);
    for node in &nodes {
        make_calls(&scenario.link_checks, node);
        for target in ["/v1/fleet", "/v1/top", "/v1/top?by=units"] {
            assert_eq!(node.connection().get(target).status, 200);
        }
    }
    let [b, _a] = nodes;
    b.stop();
    wait_until("`b` leaves", PATIENCE, || tap.lines().iter().any(|it| it.frame.kind() == LEAVE));
    recorder.write("link.txt", tap.link(["a", "b"]));
}
