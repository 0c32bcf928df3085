//! The takes whose outcome the voter `a` did not know when it stopped, in its file `owed` and in a
//! handover. The voters' files have the vouchers for them.

use std::fs;

use testkit::time::unix_ms;
use wire::exact::{ExactMessage, TakesOutcome, read_owed, write_owed};

use super::Release;
use super::played_peer::PlayedPeer;
use super::restarts::handover_of;
use super::scenario::await_answers;
use super::site::{NAMES, Site};
use super::transcript::{self, EXACT, INQUIRY, RECORDED_TAKES};
use super::voters::{PlayedLeader, restore_voters, takes_in};
use crate::handover::{DOUBTS, Recorded, boot_ns, hand_back, hand_over};
use crate::node::spawn;
use crate::peers::reader::Fields;
use crate::storage::crc32;

const LOSS: &str = "exact limits: an upgrade loses a debit, or counts it twice";

/// Offsets in the file `owed`.
const BOOT_ID_AT: usize = 8;
const UNIX_NS_AT: usize = 24;
/// A limiter's clock is ten years ahead of the time since boot.
const HEAD_START_NS: u64 = 10 * 365 * 86_400 * 1_000_000_000;

#[test]
fn a_voter_settles_the_doubts_that_a_released_one_has_stored() {
    for release in Release::since("0.5.0") {
        let mut promises = release.promises(LOSS);
        let site = site_with_vouchers(&release);
        site.restore_owed(&redated_file(&release));
        let [a, _b, _c] = NAMES.map(|name| spawn(&site.folder, name));
        await_answers(&release.scenario().doubts_checks, "", &a.await_ready(), &mut promises);
        promises.assert_kept();
    }
}

#[test]
fn a_voter_settles_the_doubts_that_a_released_one_hands_over() {
    let release = Release::latest();
    let mut promises = release.promises(LOSS);
    let site = site_with_vouchers(&release);
    let (a, _) = hand_over(&site.folder, "a", &redated_handover(&release, &site));
    let _others = ["b", "c"].map(|name| spawn(&site.folder, name));
    await_answers(&release.scenario().doubts_checks, "", &a, &mut promises);
    promises.assert_kept();
}

#[test]
fn a_voter_hands_its_doubts_over_to_a_released_one() {
    let release = Release::latest();
    let mut promises = release.promises(LOSS);
    let site = Site::cluster(&release, "doubts.toml", &["a"]);
    let messages = redated_handover(&release, &site);
    let (mut a, _) = hand_over(&site.folder, "a", &messages);
    hand_back(&mut a, &messages, &mut promises);
    promises.assert_kept();
}

#[test]
fn a_voter_asks_a_released_leader_for_vouchers_and_follows_them() {
    let release = Release::latest();
    let _promises = release.promises(LOSS);
    let lines = transcript::read(&release.text("doubts/link.txt"));
    let site = Site::cluster(&release, "doubts.toml", &[&lines[0].to]);
    site.restore_owed(&redated_file(&release));
    let peer = PlayedPeer::start(&site, &lines);
    let node = spawn(&site.folder, "a");
    peer.play(lines.iter().filter(|it| it.frame.kind() != EXACT));
    let _node = node.await_ready();
    let leader = PlayedLeader::new(peer, &lines);

    let inquiry = leader.announce_until(INQUIRY);
    assert!(leader.messages.contains(&inquiry), "the release has not sent {inquiry:?}");
    for message in &leader.messages {
        if matches!(message, ExactMessage::Taken(_, TakesOutcome::Voucher(_))) {
            leader.send(message);
        }
    }

    let recorded = leader.messages.iter().filter_map(takes_in);
    let mut expected: Vec<_> = recorded.flat_map(|it| &it.takes).collect();
    assert_eq!(expected.len(), 2, "the release withdraws a grant, and repeats a debit");
    while !expected.is_empty() {
        for take in &takes_in(&leader.announce_until(RECORDED_TAKES)).expect("takes").takes {
            assert!(expected.contains(&take), "{take:?} is none of {expected:?}");
            expected.retain(|it| *it != take);
        }
    }
}

fn site_with_vouchers(release: &Release) -> Site {
    let site = Site::cluster(release, "doubts.toml", &NAMES);
    let stopped_ns = Fields::of(&recorded_file(release), UNIX_NS_AT).fixed(8);
    restore_voters(&site, &release.path("doubts"), stopped_ns / 1_000_000);
    site
}

fn recorded_file(release: &Release) -> Vec<u8> {
    fs::read(release.path("doubts/owed")).expect("the recording")
}

/// The file `owed`, as if an unknown boot had just written it. A node gives up a take after a week.
fn redated_file(release: &Release) -> Vec<u8> {
    let mut file = recorded_file(release);
    file.truncate(file.len() - size_of::<u32>());
    file[BOOT_ID_AT..][..8].fill(0);
    file[UNIX_NS_AT..][..8].copy_from_slice(&(unix_ms() * 1_000_000).to_le_bytes());
    file.extend(crc32(&file).to_le_bytes());
    file
}

/// The handover, as if its takes had just been sent.
fn redated_handover(release: &Release, site: &Site) -> Vec<Recorded> {
    let mut messages = handover_of(release, site, "doubts", "a");
    let Some(Recorded::Usage(DOUBTS, list)) = messages.last_mut() else {
        panic!("the doubts end the recording");
    };
    let mut owed = read_owed(list).expect("owed takes");
    let mut rewritten = Vec::new();
    write_owed(&mut rewritten, &owed);
    assert_eq!(rewritten, *list, "the takes are written as they were read");
    owed.doubted.iter_mut().for_each(|it| it.sent_ns = HEAD_START_NS + boot_ns());
    list.clear();
    write_owed(list, &owed);
    messages
}
