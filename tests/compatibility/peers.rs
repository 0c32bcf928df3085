//! The nodes of a cluster are updated one after another, so a node must understand one of an earlier release,
//! and be understood by it. No binary of that release runs here: [`old_node`] says what it would say, and
//! [`reader`] reads what it would read.

mod old_node;
pub(crate) mod reader;

use testkit::time::PATIENCE;
use testkit::{Node, wait_until};
use wire::peer::{PeerDecoded, PeerFrame, decode_peer, write_refused};

use crate::frames::bytes_of;
use crate::promise::{Promises, text};
use crate::saved::Records;
use old_node::{ACK, BATCH, HELLO, OldNode, RESERVATIONS, SNAPSHOT_CHUNK, STORED, number, written};
use reader::{Hello, additions, missing, spent};

const LOSS: &str =
    "fleets that are updated one node after another: their nodes refuse each other, or count apart";

/// The hash of the bucket of `alice` in the limit `per-key` of the cluster `shop`.
const ALICE: u64 = 0x55f7_c450_4aa8_b2e9;
/// The identity of that limit.
const PER_KEY: u64 = 0x9312_ade9_8f14_dfe2;
/// Ticks of a unit there: nanoseconds until one is back.
const UNIT: i64 = 36_000_000_000;

/// Units that `node` says are left to `alice`.
fn level(node: &Node) -> Option<i64> {
    let why = node.connection().get("/v1/why?key=alice").json();
    why["limits"][0]["applied"]["bucket"]["level"].as_i64()
}

#[test]
fn old_and_new_nodes_tell_each_other_what_they_let_through() {
    let mut promises = Promises::new(LOSS);
    let old = OldNode::start("peers/answer.hex");
    let new = old.start_new_node();
    let hello = Hello::read(&old.heard(HELLO)[0]);
    let expected = Hello {
        speaks_version_1: true,
        cluster: "shop".to_owned(),
        region: "eu".to_owned(),
        node: "a".to_owned(),
        has_life: true,
        limits: vec![[PER_KEY, 100, 1, UNIT.unsigned_abs()]],
    };
    let fault = (hello != expected).then(|| format!("it is {hello:?}, not {expected:?}"));
    promises.check("an old node can read the hello of a new one", fault.as_slice());

    old.say("peers/batch.hex");
    wait_until("the new node counts what the old one let through", PATIENCE, || {
        level(&new) == Some(90)
    });
    let is_acknowledged = || old.heard(ACK).last().is_some_and(|ack| number(ack) == 3);
    wait_until("the new node acknowledges it", PATIENCE, is_acknowledged);

    let body = b"{\"key\":\"alice\",\"cost\":5}";
    assert_eq!(new.connection().request("POST", "/v1/check", &[], body).json()["allowed"], true);
    wait_until("the new node tells what it let through", PATIENCE, || {
        old.heard(BATCH).iter().map(|batch| spent(batch, ALICE, 0b111)).sum::<i64>() == 5
    });

    old.say("peers/request.hex");
    let given = || old.heard(SNAPSHOT_CHUNK).iter().find_map(|chunk| missing(chunk, ALICE));
    wait_until("the new node gives its counts to an old one", PATIENCE, || given().is_some());
    let units = given().map(|ticks| (ticks + UNIT - 1) / UNIT);
    let fault = (units != Some(15)).then(|| format!("{units:?} units are missing, not 15"));
    promises.check("an old node takes over the counts of a new one", fault.as_slice());
    let cluster = &new.status()["cluster"];
    let is_whole = cluster["reached"] == 2 && cluster["refused"] == serde_json::json!({});
    let fault = (!is_whole).then(|| cluster.to_string());
    promises.check("old and new nodes are one cluster", fault.as_slice());
    promises.assert_kept();
}

/// The first node that is updated takes the counts from one that is not.
#[test]
fn a_new_node_takes_over_the_counts_of_an_old_one() {
    let promises = Promises::new(LOSS);
    let old = OldNode::start("peers/answer_synced.hex");
    let new = old.start_new_node();
    wait_until("the new node knows what was used", PATIENCE, || level(&new) == Some(60));
    promises.assert_kept();
}

/// Release 0.2.0 added stored usage, reserved units in a delta, and reservations.
#[test]
fn a_node_of_0_2_0_shares_stored_usage_and_reservations() {
    let mut promises = Promises::new(LOSS);
    let old = OldNode::start_with(
        "peers/answer_0.2.0.hex",
        &["peers/stored_part.hex", "peers/stored_end.hex"],
    );
    let new = old.start_new_node();
    let found = additions(&old.heard(HELLO)[0]);
    let fault = (found != Some((true, 0, false))).then(|| format!("its additions are {found:?}"));
    promises.check("the hello has the capability and the fields of 0.2.0", fault.as_slice());

    let is_taken = || old.heard(STORED).iter().any(|frame| frame[8..] == [2]);
    wait_until("the new node confirms the stored usage", PATIENCE, is_taken);
    // The snapshot of the old node has 40 units, and the larger usage stays.
    assert_eq!(level(&new), Some(50), "the new node starts with the stored usage");
    old.say("peers/batch_reserved.hex");
    wait_until("the new node reads a delta with reserved units", PATIENCE, || {
        level(&new) == Some(47)
    });

    let body = br#"{"key": "alice", "cost": 5, "max_wait_ms": 1000}"#;
    let answer = new.connection().request("POST", "/v1/reserve", &[], body).json();
    let id = answer["reservation"]["id"].as_str().unwrap_or_else(|| panic!("denied: {answer}"));
    let told = || {
        let mut records = Records::default();
        old.heard(RESERVATIONS).iter().for_each(|frame| records.read(3, frame));
        records.0.remove(&format!("the reservation {id}")).unwrap_or_default()
    };
    wait_until("the new node tells of its reservation", PATIENCE, || !told().is_empty());
    let open =
        format!("stage 1, 60000000000 ns, 5 in {ALICE:016x} of {PER_KEY:016x} with the flags 6");
    let fault = (told() != open).then(told);
    promises.check("an old node reads the record of a reservation", fault.as_slice());

    old.send(bytes_of(&text("peers/release.hex").replace("{id}", id)).into());
    wait_until("the new node applies a release that the old one got", PATIENCE, || {
        let spent = old.heard(BATCH).into_iter().map(|batch| spent(&batch, ALICE, 0b1111));
        told().starts_with("stage 3") && level(&new) == Some(47) && spent.sum::<i64>() == 0
    });
    promises.assert_kept();
}

/// The vectors are those of the tests of the codec, which read and write each of them.
#[test]
fn frames_of_nodes_are_as_they_were() {
    let mut promises = Promises::new(LOSS);
    for line in text("peers/vectors.txt").lines() {
        let (name, expected) = line.split_once(' ').expect("a name, a length and a hash");
        let frame = written(&format!("../../crates/core/wire/tests/peer/vectors/{name}"));
        let found = format!("{} {:016x}", frame.len(), fnv(&frame));
        let other = (found != expected).then(|| "its bytes are others".to_owned());
        let unread = decode_peer(&frame).err().map(|error| format!("{error:?}"));
        let faults: Vec<_> = other.into_iter().chain(unread).collect();
        promises.check(&format!("the frame `{name}`"), &faults);
    }
    promises.assert_kept();
}

#[test]
fn a_refusal_names_its_sender_as_it_did() {
    let _promise = Promises::new(LOSS);
    let frame = written("peers/refused_named.hex");
    let Ok(PeerDecoded::Frame(PeerFrame::Refused(read))) = decode_peer(&frame) else {
        panic!("the frame is not read as a refusal");
    };
    let mut rewritten = Vec::new();
    write_refused(&mut rewritten, read.refusal, &read.text, read.node.as_deref());
    assert_eq!(rewritten, frame);
}

/// FNV-1a of 64 bits, which names bytes in a few lines.
fn fnv(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
