//! The storage folder of a node that has stopped in order: the files `seal`, `bans` and `denials`, and
//! a journal with the usage of a removed limit.

use std::fs;

use serde_json::json;
use testkit::Node;
use testkit::time::unix_ms;

use super::Release;
use super::scenario::await_answers;
use super::site::{Site, copy_folder};
use crate::node::{spawn, write_private};
use crate::storage::{HEAD_BYTES, crc32, date_last_commit};

const MINUTE_MS: u64 = 60_000;
/// A Unix minute in 1973. Its varint has four bytes, like that of the present.
const LONG_AGO: u64 = 1 << 21;

#[test]
fn a_node_finds_the_denials_and_the_removed_limit_of_a_released_one() {
    for release in Release::since("0.9.0") {
        let mut promises = release.promises("past denials, and the usage of a limit that returns");
        let node = start(&restored(&release));
        await_answers(&release.scenario().stop_checks, "", &node, &mut promises);
        assert_eq!(node.status()["storage"]["damaged_files"], 0);
        promises.assert_kept();
    }
}

#[test]
fn the_released_file_of_bans_stands_in_for_a_blank_list() {
    let is_allowed = |site: &Site| {
        write_private(&site.path("networks.txt"), "");
        let check = br#"{"key": "ann", "endpoint": "daily", "attributes": {"ip": "198.18.0.1"}}"#;
        start(site).connection().request("POST", "/v1/check", &[], check).json()["allowed"].take()
    };
    for release in Release::since("0.9.0") {
        let _promises = release.promises("the bans of a list whose download has failed");
        assert_eq!(is_allowed(&restored(&release)), false);
        assert_eq!(is_allowed(&restored_without(&release, "bans")), true);
    }
}

#[test]
fn the_released_seal_vouches_for_the_stored_usage() {
    let omissions = |site: &Site| {
        // A recorded key would be listed for the day of the recording, which has ended since.
        let query = br#"{"limit_name": "daily", "keys": ["unseen"]}"#;
        start(site).connection().request("POST", "/v1/usage", &[], query).json()["partial"].take()
    };
    for release in Release::since("0.9.0") {
        let _promises = release.promises("lists of usage: they are partial after each upgrade");
        assert_eq!(omissions(&restored(&release)), json!([]));
        assert_eq!(omissions(&restored_without(&release, "seal")), json!(["start"]));
    }
}

fn start(site: &Site) -> Node {
    spawn(&site.folder, "n1").await_ready()
}

fn restored_without(release: &Release, file: &str) -> Site {
    let site = restored(release);
    fs::remove_file(site.path("n1.usage").join(file)).expect("our own copy");
    site
}

/// Gives a node the recorded folder, as if it had only just stopped after years of counting.
fn restored(release: &Release) -> Site {
    let site = Site::alone(release, "stop.toml");
    let seal = release.text("stop/n1.usage/seal");
    let (sealed_ms, journal_end) = seal.split_once(' ').expect("a time and a file");
    let sealed_ms = sealed_ms.parse().expect("milliseconds");
    let redated = |recorded: &[u8]| {
        let mut file = recorded.to_vec();
        if file.starts_with(b"RLNJ") {
            redate_journal(&mut file, sealed_ms);
        } else if file.starts_with(b"RLND") {
            date_last_commit(&mut file);
        }
        file
    };
    copy_folder(&release.path("stop/n1.usage"), &site.path("n1.usage"), redated);
    write_private(&site.path("n1.usage/seal"), &format!("{} {journal_end}", unix_ms()));
    site
}

/// Moves the frames from `sealed_ms` to the present, and the beginning of the counts to [`LONG_AGO`].
/// The size must stay, because the seal names it.
fn redate_journal(mut journal: &mut [u8], sealed_ms: u64) {
    let now_ms = unix_ms();
    let sealed_minute = sealed_ms / MINUTE_MS;
    while !journal.is_empty() {
        let length = u32::from_le_bytes(journal[12..16].try_into().expect("four bytes"));
        let (frame, rest) = journal.split_at_mut(HEAD_BYTES + length as usize);
        let written_ns = u64::from_le_bytes(frame[40..48].try_into().expect("eight bytes"));
        // The boot is unknown, so only the wall clock counts.
        let clocks = [0, 0, written_ns + now_ms * 1_000_000 - sealed_ms * 1_000_000];
        frame[24..48].copy_from_slice(clocks.map(u64::to_le_bytes).as_flattened());
        // The node rounds the beginning up, and has run for less than a minute.
        for minute in [sealed_minute, sealed_minute + 1] {
            let payload = &mut frame[HEAD_BYTES..];
            while let Some(at) = payload.windows(4).position(|it| it == varint(minute)) {
                payload[at..at + 4].copy_from_slice(&varint(LONG_AGO));
            }
        }
        let checksum = crc32(&frame[8..]);
        frame[4..8].copy_from_slice(&checksum.to_le_bytes());
        journal = rest;
    }
}

fn varint(minute: u64) -> [u8; 4] {
    let group = |index: u32| (minute >> (7 * index)).to_le_bytes()[0] & 0x7f;
    [group(0) | 0x80, group(1) | 0x80, group(2) | 0x80, group(3)]
}
