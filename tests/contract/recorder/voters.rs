//! Records three voters. The voter `a` misses so much that the leader must send it a snapshot.

use std::fs;
use std::time::Duration;

use limiter::Op;
use serde_json::json;
use testkit::fleet::await_connected;
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Listener, Node, check, pause, wait_until};
use wire::{RequestWriter, ServerFrame};

use super::tap::Tap;
use super::usage::record_handover;
use super::{Recorder, make_calls, released, spawn_released};
use crate::recordings::site::{NAMES, Site, copy_folder};
use crate::recordings::transcript::{EXACT, INQUIRY, Line, RECORDED_TAKES, TAKEN};
use crate::recordings::voter_files::trimmed;

/// In this time, each voter applies the last entry, and says so in a beacon.
const SETTLING: Duration = Duration::from_secs(1);
/// The most checks that fit in a frame.
const FILLER_KEYS: usize = 256;
/// A snapshot is due after 16 MiB of rows, at 160 bytes each. These frames and their vouchers stay
/// just below that.
const FILLER_FRAMES: u64 = 355;

#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn voters() {
    let recorder = Recorder::new("voters");
    let scenario = recorder.release.scenario();
    let site = Site::behind_fronts(&recorder.release, "voter.toml", &NAMES);
    let record_folder =
        |from: &str, to: &str| copy_folder(&site.path(from), &recorder.folder.join(to), trimmed);
    let tap = Tap::start(&site);
    let nodes = NAMES.map(|name| spawn_released(&site, name)).map(Node::await_ready);
    await_connected(&nodes);
    let first = await_leader(&nodes[0], &NAMES);
    let follower = &nodes[usize::from(first == "a")];
    await_leader(follower, &NAMES);
    make_calls(&scenario.exact_early, follower);
    pause(SETTLING);
    recorder.write("founding.txt", tap.lines().iter().filter(|it| it.frame.kind() == EXACT));

    let [a, b, c] = nodes;
    a.stop();
    record_folder("a.exact", "a.behind");
    let leader = await_leader(&b, &["b", "c"]);
    let has_snapshot = |name: &str| {
        site.path(&format!("{name}.exact/snapshot")).metadata().is_ok_and(|it| it.len() > 0)
    };
    fill_log(&b, || has_snapshot("b") && has_snapshot("c"));
    pause(SETTLING);

    // The replay has only one link, so `a` must get everything from the leader.
    tap.cut("a", if leader == "b" { "c" } else { "b" });
    let a = site.spawn_with_added(&recorder.release, released(&[])).await_ready();
    wait_until("`a` gets the snapshot", PATIENCE, || has_snapshot("a"));
    await_leader(&a, &[&leader]);
    make_calls(&scenario.exact_late, &a);
    pause(SETTLING);
    recorder.write("link.txt", tap.link(["a", &leader]));
    let mut exact = a.status()["exact"].take();
    let fields = exact.as_object_mut().expect("the status of the voters");
    fields.retain(|name, _| ["group", "group_started_ms", "rows"].contains(&name.as_str()));
    recorder.write("end.json", [json!({ "unix_ms": unix_ms(), "exact": exact })]);
    [a, b, c].into_iter().for_each(Node::stop);
    for folder in NAMES.map(|name| format!("{name}.exact")) {
        record_folder(&folder, &folder);
    }
}

/// A single voter has no leader, so it still owes its takes when it restarts.
#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn owed() {
    let recorder = Recorder::new("owed");
    let site = Site::cluster(&recorder.release, "voter.toml", &["a"]);
    let a = spawn_released(&site, "a").await_ready();
    make_calls(&recorder.release.scenario().owed, &a);
    record_handover(&recorder, a, &site.placeholders("a"));
}

/// The voter `a` stops while it does not know what has become of its takes. One successor inquires
/// about them, and another hands them over.
#[test]
#[ignore = "records a release: see tests/contract/README.md"]
fn doubts() {
    let recorder = Recorder::new("doubts");
    let scenario = recorder.release.scenario();
    let site = Site::behind_fronts(&recorder.release, "doubts.toml", &NAMES);
    let tap = Tap::start(&site);
    let [a, b, _c] = NAMES.map(|name| spawn_released(&site, name)).map(Node::await_ready);
    await_leader(&a, &NAMES);
    pause(SETTLING);
    // A leader would answer its own takes.
    a.stop();
    let leader = await_leader(&b, &["b", "c"]);
    let a = spawn_released(&site, "a").await_ready();
    await_leader(&a, &[&leader]);
    tap.lose(&[TAKEN]);
    make_calls(&scenario.unanswered, &a);
    // The voter sends no further take until it doubts one of these.
    let is_inquiry =
        |it: &Line| it.frame.kind() == EXACT && it.frame.payload().starts_with(&INQUIRY);
    wait_until("an inquiry", PATIENCE, || tap.lines().iter().any(is_inquiry));
    tap.lose(&[TAKEN, RECORDED_TAKES]);
    make_calls(&scenario.undelivered, &a);
    a.stop();
    let owed = fs::read(site.path("a.usage/owed")).expect("the voter stores its doubts");
    fs::write(recorder.folder.join("owed"), &owed).expect("a file in the new folder");
    for folder in NAMES.map(|name| format!("{name}.exact")) {
        copy_folder(&site.path(&folder), &recorder.folder.join(&folder), trimmed);
    }

    // The replay has no journal, and only one link.
    fs::remove_dir_all(site.path("a.usage")).expect("our own folder");
    tap.cut("a", if leader == "b" { "c" } else { "b" });
    tap.lose(&[]);
    site.restore_owed(&owed);
    let a = spawn_released(&site, "a").await_ready();
    await_leader(&a, &[&leader]);
    pause(SETTLING);
    recorder.write("link.txt", tap.link(["a", &leader]));

    let alone = Site::cluster(&recorder.release, "doubts.toml", &["a"]);
    alone.restore_owed(&owed);
    record_handover(&recorder, spawn_released(&alone, "a").await_ready(), &alone.placeholders("a"));
}

fn await_leader(node: &Node, candidates: &[&str]) -> String {
    let mut leader = None;
    wait_until("a leader", 3 * PATIENCE, || {
        let status = node.status();
        leader = candidates.iter().find(|it| status["exact"]["leader"] == **it);
        leader.is_some()
    });
    (*leader.expect("the wait succeeded")).to_owned()
}

/// The files must stay small. So the many keys are refunded, and the entries that the log keeps
/// after the snapshot have one row each.
fn fill_log(node: &Node, has_snapshot: impl Fn() -> bool) {
    const WAIT_US: u32 = 1_000_000;
    let mut client = node.client(Listener::Stream);
    let mut ask = |keys: usize, op: Op, cost: u64| {
        let mut frame = Vec::new();
        let mut writer = RequestWriter::new(&mut frame, 1);
        for key in (0..keys).map(|it| it.to_string()) {
            let request = check("filler", &key).with_op(op).with_cost(cost);
            writer.check(&request, Some(WAIT_US)).expect("the checks fit in a frame");
        }
        writer.finish();
        let bytes = client.send(&frame).and_then(|()| client.receive()).expect("a reply");
        let Ok(ServerFrame::Reply(reply)) = wire::decode_reply(&bytes) else { panic!("{bytes:?}") };
        assert!(reply.answers().all(|it| it.is_ok_and(|it| it.allowed)), "the leader admits them");
    };
    (0..FILLER_FRAMES).for_each(|_| ask(FILLER_KEYS, Op::Check, 1));
    ask(FILLER_KEYS, Op::Refund, FILLER_FRAMES);
    assert!(!has_snapshot(), "the snapshot came early; lower `FILLER_FRAMES`");
    // The burst of the limit bounds this loop.
    while !has_snapshot() {
        ask(1, Op::Check, 1);
    }
}
