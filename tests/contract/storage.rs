//! Journals of format 1. Release 0.2.0 wrote `storage/0.2.0/usage`, which has every kind of record.

use std::fs;

use serde::Deserialize;
use serde_json::Value;
use testkit::time::{PATIENCE, unix_ms};
use testkit::{Node, run_in, wait_until};

use crate::http::Exchange;
use crate::issued::is_id;
use crate::node::{folder_with, spawn};
use crate::promise::{Promises, folder, text};
use crate::{metrics, redis};

/// The bytes of a frame before its payload.
pub(crate) const HEAD_BYTES: usize = 80;

#[test]
fn a_journal_of_format_1_is_read_completely() {
    let place = folder_with(&text("storage/cluster.toml"));
    fs::create_dir(place.path().join("usage")).expect("a folder");
    for file in fs::read_dir(folder().join("storage/usage")).expect("the journal") {
        let file = file.expect("a file");
        fs::copy(file.path(), place.path().join("usage").join(file.file_name())).expect("a copy");
    }
    let node = spawn(&place, "n1").await_ready();

    let mut promises = Promises::new("the quotas that callers have used, and their bans");
    for (endpoint, key, field, expected) in [
        ("bucket", "alice", "remaining", Value::from(6)),
        ("window", "alice", "remaining", 70.into()),
        ("log", "alice", "remaining", 80.into()),
        ("bucket", "bob", "remaining", 3.into()),
        ("bucket", "mallory", "reason", "banned".into()),
    ] {
        let peek = ["check", endpoint, key, "--op", "peek", "--json", "--addr", "./n1.sock"];
        let answer = run_in(place.path(), &peek).stdout;
        let is_right = serde_json::from_str::<Value>(&answer).is_ok_and(|it| it[field] == expected);
        let faults = if is_right { Vec::new() } else { vec![format!("it answers {answer}")] };
        promises.check(&format!("`{field}` of `{key}` in `{endpoint}` is {expected}"), &faults);
    }
    promises.assert_kept();
    assert_eq!(node.status()["storage"]["damaged_files"], 0);
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Usage {
    exchanges: Vec<Exchange>,
    commands: Vec<redis::Command>,
}

/// Checks that `node` has the usage with which the recorded node of release 0.2.0 ended.
fn check_usage(node: &Node, promises: &mut Promises) {
    check_usage_with(&[], node, promises);
}

/// The same for a node of a later release, which gave its reservations these `ids`.
pub(crate) fn check_usage_with(ids: &[&str], node: &Node, promises: &mut Promises) {
    let usage = text("storage/0.2.0/usage.toml");
    let renamed = usage.split('"').filter(|it| is_id(it)).zip(ids);
    let usage = renamed.fold(usage.clone(), |usage, (old, new)| usage.replace(old, new));
    let Usage { exchanges, commands } = toml::from_str(&usage).expect("the expected usage");
    Exchange::check_all(&exchanges, node, promises);
    redis::Connection { over_tcp: false, commands }.check(node, promises);
}

#[test]
fn every_kind_of_record_of_0_2_0_is_read() {
    const FILE: &str = "usage/counts-0000000000000001";
    let mut promises = Promises::new("quotas, bans, key overrides and open reservations");
    let place = folder_with(&text("storage/0.2.0/cluster.toml"));
    let mut journal = fs::read(folder().join("storage/0.2.0").join(FILE)).expect("the journal");
    journal.extend(idle_frame(&journal));
    fs::create_dir(place.path().join("usage")).expect("a folder");
    fs::write(place.path().join(FILE), journal).expect("a copy");
    let node = spawn(&place, "n1").await_ready();
    check_usage(&node, &mut promises);
    promises.assert_kept();
    metrics::assert_kept("metrics/storage.txt", node.metrics().text());
}

/// The sample has two writes, and every kind of denier.
#[test]
fn past_denials_of_format_1_are_found() {
    let place = folder_with(&text("storage/denials/cluster.toml"));
    fs::create_dir(place.path().join("usage")).expect("a folder");
    for entry in fs::read_dir(folder().join("storage/denials/usage")).expect("the sample") {
        let entry = entry.expect("a file");
        let mut file = fs::read(entry.path()).expect("a file");
        if entry.file_name() == "denials" {
            date_last_commit(&mut file);
        }
        fs::write(place.path().join("usage").join(entry.file_name()), file).expect("a copy");
    }
    let node = spawn(&place, "n1").await_ready();
    let found = |key: &str| {
        let answer = run_in(place.path(), &["why", "--key", key, "--json", "--addr", "./n1.sock"]);
        let answer: Value = serde_json::from_str(&answer.stdout).expect("JSON");
        let row =
            |it: &Value| ["limit_name", "by", "reason", "count"].map(|name| it[name].to_string());
        let rows = answer["denials"].as_array().expect("a list").iter().map(row);
        let mut rows: Vec<_> = rows.map(|it| it.join(" ").replace('"', "")).collect();
        rows.sort();
        rows
    };
    for (key, rows) in [
        ("alice", &["per-key {key} limit 2", "removed {key} limit 1"][..]),
        ("acme", &["closed {org} deny 1", "project {org} limit 2"]),
        ("web", &["project {project} limit 2"]),
        ("mallory", &[" {key} banned 1"]),
    ] {
        // The node loads the file while it serves.
        wait_until(&format!("the stored denials {rows:?}"), PATIENCE, || found(key) == rows);
    }
    node.stop();
}

/// Makes the last frame of a file `denials` look as if an unknown boot had just written it.
pub(crate) fn date_last_commit(file: &mut [u8]) {
    let end_of = |at: usize| {
        at + 8 + u32::from_le_bytes(*file[at..].first_chunk().expect("a length")) as usize
    };
    let starts =
        std::iter::successors(Some(8), |at| Some(end_of(*at)).filter(|it| *it < file.len()));
    let last = starts.last().expect("a frame");
    let (head, commit) = file[last..].split_at_mut(8);
    commit[17..25].fill(0);
    commit[33..41].copy_from_slice(&(unix_ms() * 1_000_000).to_le_bytes());
    head[4..].copy_from_slice(&crc32(commit).to_le_bytes());
}

/// A frame without records that dates the end of `journal` to now. Reservations last for a day at
/// most, so the recorded ones would be gone otherwise.
pub(crate) fn idle_frame(journal: &[u8]) -> Vec<u8> {
    let (mut rest, mut frame) = (journal, Vec::new());
    while let Some(head) = rest.first_chunk::<HEAD_BYTES>() {
        frame = head.to_vec();
        let length = u32::from_le_bytes([head[12], head[13], head[14], head[15]]);
        rest = &rest[HEAD_BYTES + length as usize..];
    }
    let journal_ns = u64::from_le_bytes(frame[16..24].try_into().expect("eight bytes"));
    // An empty list of buckets in format 1, from an unknown boot.
    let is_unshared = frame[11] & 1;
    frame[8..16].copy_from_slice(&[1, 0, 1, is_unshared, 0, 0, 0, 0]);
    let times = [journal_ns + 1, 0, 0, unix_ms() * 1_000_000];
    frame[16..48].copy_from_slice(times.map(u64::to_le_bytes).as_flattened());
    let checksum = crc32(&frame[8..]);
    frame[4..8].copy_from_slice(&checksum.to_le_bytes());
    frame
}

pub(crate) fn crc32(bytes: &[u8]) -> u32 {
    let shift = |crc: u32, _| (crc >> 1) ^ ((crc & 1) * 0xedb8_8320);
    !bytes.iter().fold(u32::MAX, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), shift))
}
