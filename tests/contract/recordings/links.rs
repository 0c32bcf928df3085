//! Recorded links between two members. All usage reaches `a` from `b`, which then leaves.

use serde_json::json;
use testkit::fleet::{await_cluster, await_left, await_reachable, left};
use testkit::process::rlnode;
use testkit::time::PATIENCE;
use testkit::{Node, run_in, wait_until};
use wire::exact::{read_message, write_message};
use wire::peer::{self, BatchWriter, PeerDecoded, PeerFrame, RefusalReason, decode_peer};

use super::Release;
use super::played_peer::{PlayedPeer, Query};
use super::scenario::await_answers;
use super::site::Site;
use super::transcript::{self, LEAVE, LIFETIMES, LOAD, Line, MERGE, RECEIPTS, REFUSED};
use crate::frames::{assert_goaway, hex_of, open_session};
use crate::node::spawn;
use crate::pattern;
use crate::promise::{Promises, text};

const LOSS: &str = "rolling upgrades: old and new members refuse each other, or count apart";
/// The step of a merge that asks for the usage of some limits.
const FETCH: u8 = 8;

#[test]
fn a_member_applies_the_batches_of_a_released_one() {
    assert_follows("batches");
}

#[test]
fn a_member_loads_the_snapshot_of_a_released_one() {
    assert_follows("snapshot");
}

#[test]
fn a_member_merges_with_a_released_one_after_a_partition() {
    assert_follows("partition");
}

/// The recorded reply says that `b` has only four clients.
#[test]
fn a_member_sends_clients_to_a_released_one_with_a_vacancy() {
    let release = Release::latest();
    let _promises = release.promises("rolling upgrades: the last member stays without clients");
    let site = Site::cluster(&release, "node.toml", &["b"]);
    let (_peer, node) = play_until_leave(&site, &release.text("batches/link.txt"));
    let mut clients = [(); 8].map(|()| open_session(&node));
    assert_goaway(&mut clients);
}

#[test]
fn a_member_fetches_the_usage_of_a_gained_limit_from_a_released_one() {
    let release = Release::latest();
    let _promises = release.promises(LOSS);
    let site = Site::cluster(&release, "fetch.toml", &["b"]);
    let lines = transcript::read(&release.text("fetch/link.txt"));
    let is_fetch = |it: &Line| it.frame.kind() == MERGE && it.frame.payload()[0] == FETCH;
    let fetch = lines.iter().position(is_fetch).expect("`a` fetches");
    let peer = PlayedPeer::start(&site, &lines);
    let node = site.spawn_without_gained(rlnode(&[]));
    peer.play(&lines[..fetch]);
    let node = node.await_ready();
    await_reachable(&node, 2);

    site.reload_with_shared_file(&node);
    assert_eq!(peer.receive(MERGE, &[FETCH]).0, lines[fetch].frame.0);
    assert_eq!(left(&node, "other"), 100, "only the fetch brings the usage");
    peer.play(&lines[fetch..]);
    await_left(&node, "other", 99);
}

/// The batch of `b` lasts for 10 ms under the quota of `a`. Only the answer to `a` has the usage for longer.
#[test]
fn a_member_with_a_shorter_quota_gets_the_lasting_usage_from_a_released_one() {
    let release = Release::latest();
    let _promises = release.promises(LOSS);
    let site = Site::cluster(&release, "quotas.toml", &["b"]);
    let lines = transcript::read(&release.text("quotas/link.txt"));
    let is_own = |it: &Line| it.from == "a" && it.frame.kind() == LIFETIMES;
    let own = lines.iter().position(is_own).expect("`a` sends lifetimes");
    let peer = PlayedPeer::start(&site, &lines);
    let node = site.spawn_with_short_quota(rlnode(&[]));
    peer.play(&lines[..own]);
    let node = node.await_ready();
    assert_eq!(peer.receive(LIFETIMES, &[]).0, lines[own].frame.0);
    await_left(&node, "other", 100);

    peer.play(&lines[own..]);
    site.reload_with_shared_file(&node);
    await_left(&node, "other", 99);
}

/// The recording ends with the report of an overloaded `b`.
#[test]
fn a_member_samples_when_a_released_one_is_overloaded() {
    let release = Release::latest();
    let _promises = release.promises("rolling upgrades: a flood overloads the cluster");
    let site = Site::cluster(&release, "sampling.toml", &["b"]);
    let link = release.text("sampling/link.txt");
    let (calm, report) = link.trim_end().rsplit_once('\n').expect("several lines");
    let (peer, node) = play_until_leave(&site, calm);
    assert_eq!(node.cluster()["sampling_weight"], 1, "only the report begins the sampling");

    peer.play(&transcript::read(report));
    await_cluster(&node, "`a` samples", |it| it["sampling_weight"].as_u64() > Some(1));
    let own = peer.receive(LOAD, &[]);
    assert_eq!(own.payload(), [0; 16], "`a` has no load, and does not need the sampling");
}

#[test]
fn a_member_refuses_one_of_0_8_0_and_says_how_to_upgrade() {
    let site = Site::cluster(&Release::latest(), "node.toml", &["b"]);
    let lines = transcript::read(&text("peers/handshake_0.8.0.txt"));
    let peer = PlayedPeer::start(&site, &lines);
    let node = spawn(&site.folder, "a");
    peer.play(&lines);

    let advice = "`b` runs a release before 0.9.0; upgrade it through 0.9.0";
    let refusal = peer.receive(REFUSED, &[RefusalReason::Protocol.to_u8()]);
    assert!(String::from_utf8_lossy(refusal.payload()).contains(advice), "{refusal:?}");
    wait_until("the advice in the log", PATIENCE, || node.log().text().contains(advice));
    wait_until("the advice in the status", PATIENCE, || {
        let status = run_in(site.folder.path(), &["status", "--addr", "./a.http"]).stdout;
        status.contains("for `protocol` (upgrade a release before 0.9.0 through 0.9.0)")
    });
}

/// Starts `a`, and plays the part of `b` in `link` to it.
pub(super) fn play_until_leave(site: &Site, link: &str) -> (PlayedPeer, Node) {
    let lines = transcript::read(link);
    let peer = PlayedPeer::start(site, &lines);
    let node = spawn(&site.folder, "a");
    peer.play(lines.iter().take_while(|it| it.frame.kind() != LEAVE));
    let node = node.await_ready();
    await_reachable(&node, 2);
    (peer, node)
}

fn assert_follows(recording: &str) {
    let release = Release::latest();
    let mut promises = release.promises(LOSS);
    let site = Site::cluster(&release, "node.toml", &["b"]);
    if release.path(recording).join("a.usage").exists() {
        site.restore_journal(&release.path(recording), "a");
    }
    let link = release.text(&format!("{recording}/link.txt"));
    let lines = transcript::read(&link);
    let leave = lines.iter().position(|it| it.frame.kind() == LEAVE).expect("`b` leaves");
    let (peer, node) = play_until_leave(&site, &link);
    check_reports(&release, &node, &mut promises);
    await_answers(&release.scenario().link_checks, "", &node, &mut promises);
    check_replies(&lines, &peer, &mut promises);
    peer.receive(RECEIPTS, &[]);

    peer.send(&lines[leave].frame);
    await_cluster(&node, "`b` has left", |it| it["members"] == 1);
    release.check_usage(recording, &node, &mut promises);
    promises.assert_kept();
}

fn check_reports(release: &Release, node: &Node, promises: &mut Promises) {
    let same = json!({ "peers": [{ "drift": [], "unknown_there": [], "unknown_here": 0 }] });
    promises.check("both have the same limits", &pattern::faults(&same, &node.cluster()));

    let fleet = node.connection().get("/v1/fleet").json();
    let own = &fleet["members"][0]["health"];
    let health = json!({
        "version": release.version,
        // The upgrade to 0.10.0 has named the file's overrides since. `plan.rs` compares the digests of equal files.
        "limits_digest": "<text>",
        "lists_digest": own["lists_digest"],
    });
    let faults = pattern::faults(&health, &fleet["members"][1]["health"]);
    promises.check("`GET /v1/fleet` has the released member's report", &faults);

    let top = node.connection().get("/v1/top").json();
    let faults = pattern::faults(&json!({ "nodes": ["a", "b"], "lacking": [] }), &top);
    promises.check("`GET /v1/top` has the released member's report", &faults);

    let top = node.connection().get("/v1/top?by=units").json();
    let faults = pattern::faults(&json!({ "nodes": ["a", "b"], "lacking": [] }), &top);
    promises.check("a ranking by units has the released member's report", &faults);
}

fn check_replies(lines: &[Line], peer: &PlayedPeer, promises: &mut Promises) {
    let queries = Query::all_of("b", lines);
    assert!(!queries.is_empty(), "the recording has queries");
    for query in queries {
        let shape = pattern::shape_of(&serde_json::from_slice(&query.reply).expect("JSON"));
        let found = serde_json::from_slice(&peer.reply_to(&query)).unwrap_or_default();
        promises.check("a report has the released fields", &pattern::faults(&shape, &found));
    }
}

/// Equal bytes show that the reader drops nothing, and that the release can read what the writer writes.
#[test]
fn every_recorded_frame_is_written_as_it_was_read() {
    let release = Release::latest();
    let mut promises = release.promises(LOSS);
    let links =
        ["batches", "snapshot", "partition", "voters", "doubts", "fetch", "quotas", "sampling"];
    let links = links.map(|it| format!("{it}/link.txt"));
    let others = ["voters/founding.txt", "partition/receipts.txt"];
    for file in links.iter().map(String::as_str).chain(others) {
        for (number, line) in (1..).zip(transcript::read(&release.text(file))) {
            let fault = match decode_peer(&line.frame.0) {
                Ok(PeerDecoded::Frame(frame)) => {
                    let changed = rewritten(frame).filter(|it| *it != line.frame.0);
                    changed.map(|it| format!("it becomes {}", hex_of(&it)))
                }
                unread => Some(format!("it is not read: {unread:?}")),
            };
            promises.check(&format!("line {number} of {file}"), fault.as_slice());
        }
    }
    promises.assert_kept();
}

/// Encodes a frame with usage, receipts, a resync, a load, a stamp, lifetimes or a message of the voters. The vectors pin the other frames.
fn rewritten(frame: PeerFrame<'_>) -> Option<Vec<u8>> {
    /// No recorded age reaches back to the start of this clock.
    const NOW_NS: u64 = 1_000_000_000_000_000_000;
    let mut out = Vec::new();
    match frame {
        PeerFrame::Batch(batch) => {
            let mut writer = BatchWriter::new(&mut out, batch.seq, NOW_NS);
            writer.spends(&batch.deltas(NOW_NS).collect::<Vec<_>>());
            writer.finish();
        }
        PeerFrame::TimedSnapshot(part) => {
            let states: Vec<_> = part.snapshot_entries(NOW_NS).collect();
            peer::write_timed_snapshot(&mut out, part.first, NOW_NS, &states);
        }
        PeerFrame::Merge(merge) => peer::write_merge(&mut out, NOW_NS, &merge.step(NOW_NS)),
        PeerFrame::Reservations(part) => {
            peer::write_ledger_step(&mut out, part.step, NOW_NS, &part.records(NOW_NS));
        }
        PeerFrame::Commands(commands) => {
            peer::write_commands(&mut out, &commands);
        }
        PeerFrame::Receipts(frame) => peer::write_receipts(&mut out, frame.next, frame.receipts()),
        PeerFrame::Resync(resync) => peer::write_resync(&mut out, resync),
        PeerFrame::Load(report) => peer::write_load(&mut out, report),
        PeerFrame::Stamp { ns } => peer::write_stamp(&mut out, ns),
        PeerFrame::Lifetimes(lifetimes) => {
            peer::write_lifetimes(&mut out, &lifetimes);
        }
        PeerFrame::Exact(bytes) => {
            let mut message = Vec::new();
            write_message(&mut message, &read_message(bytes).expect("a message of the voters"));
            peer::write_exact(&mut out, &message).expect("a short message");
        }
        _ => return None,
    }
    Some(out)
}
