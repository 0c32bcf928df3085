//! Recorded journals and handovers: those of a standalone node, and those of the members `a` and `b`
//! on the two sides of a partition. Another handover has the takes that a voter owes to the leader.
//!
//! The member `c` was on the side of `b`. It starts empty here, so that it cannot supply lost usage.

use serde_json::json;
use testkit::Node;
use testkit::fleet::await_reachable;

use super::Release;
use super::scenario::await_answers;
use super::site::{NAMES, Site, copy_folder};
use crate::handover::{self, Recorded, hand_back, hand_over, recording};
use crate::node::{spawn, write_file};
use crate::pattern;
use crate::promise::Promises;

const JOURNAL_LOSS: &str = "stored quotas, bans, key overrides and open reservations";

#[test]
fn a_standalone_node_loads_a_released_journal() {
    Release::for_each(|release| {
        let mut promises = release.promises(JOURNAL_LOSS);
        let site = Site::standalone(&release);
        site.restore_journal(&release.path("standalone"), "n1");
        check_standalone(&release, &spawn(&site.folder, "n1").await_ready(), &mut promises);
        promises.assert_kept();
    });
}

/// The flags of the second file say that it needs the first, and the marker names the second.
#[test]
fn a_node_notices_that_a_released_journal_lacks_a_file() {
    for release in Release::since("0.5.0") {
        let _promises = release.promises("the warning that stored usage is lost");
        for missing in 0..2 {
            let site = Site::standalone(&release);
            let recorded = release.path("standalone/n1.usage");
            let mut files = copy_folder(&recorded, &site.path("n1.usage"), <[u8]>::to_vec);
            files.sort();
            assert_eq!(files.len(), 3, "the recording has two files and the marker");
            std::fs::remove_file(&files[missing]).expect("our own copy");
            let node = spawn(&site.folder, "n1").await_ready();
            assert_eq!(node.status()["storage"]["damaged_files"], 1, "{:?}", files[missing]);
        }
    }
}

/// The units are older than the new period, so only the stored period says that they still count.
#[test]
fn a_released_log_keeps_its_usage_through_a_start_with_a_shorter_period() {
    for release in Release::since("0.8.0") {
        let _promises = release.promises(JOURNAL_LOSS);
        let site = Site::standalone(&release);
        let file = release.text("node.toml");
        write_file(site.folder.path(), &file.replace("100 per 1d", "100 per 1s"));
        site.restore_journal(&release.path("standalone"), "n1");
        let node = spawn(&site.folder, "n1").await_ready();
        let peek = br#"{"op": "peek", "key": "alice", "endpoint": "log"}"#;
        let answer = || node.connection().request("POST", "/v1/check", &[], peek).json();
        assert_eq!(answer()["remaining"], 100);

        write_file(site.folder.path(), &file);
        assert_eq!(node.connection().request("POST", "/v1/reload", &[], b"").status, 200);
        assert_eq!(answer()["remaining"], 50);
    }
}

#[test]
fn members_add_up_the_released_journals_of_a_partition() {
    Release::for_each(|release| {
        let mut promises = release.promises(JOURNAL_LOSS);
        let site = Site::cluster(&release, "node.toml", &["a", "b"]);
        let start = |name| {
            site.restore_journal(&release.path("partition"), name);
            spawn(&site.folder, name)
        };
        let [a, b] = ["a", "b"].map(start).map(Node::await_ready);
        await_reachable(&b, 2);
        release.check_usage("partition", &b, &mut promises);
        let whole = json!({ "storage": { "damaged_files": 0, "dropped": 0 } });
        promises.check("`a` reads its whole journal too", &pattern::faults(&whole, &a.status()));
        promises.assert_kept();
    });
}

#[test]
fn a_standalone_node_takes_over_from_a_released_one() {
    let release = Release::latest();
    let mut promises = release.promises(handover::LOSS);
    let site = Site::standalone(&release);
    let messages = handover_of(&release, &site, "standalone", "n1");
    let (node, clients) = hand_over(&site.folder, "n1", &messages);
    handover::check_connections(clients, &mut promises);
    check_standalone(&release, &node, &mut promises);
    promises.assert_kept();
}

#[test]
fn a_standalone_node_hands_over_to_a_released_one() {
    let release = Release::latest();
    let mut promises = release.promises(handover::LOSS);
    let site = Site::standalone(&release);
    let messages = handover_of(&release, &site, "standalone", "n1");
    let (mut node, clients) = hand_over(&site.folder, "n1", &messages);
    handover::await_connections(&node, &clients);
    hand_back(&mut node, &messages, &mut promises);
    promises.assert_kept();
}

#[test]
fn a_member_takes_over_the_history_of_a_released_one() {
    let release = Release::latest();
    let mut promises = release.promises(handover::LOSS);
    let site = Site::cluster(&release, "node.toml", &NAMES);
    site.restore_journal(&release.path("partition"), "a");
    let _others = ["a", "c"].map(|name| spawn(&site.folder, name));
    let (b, _) = hand_over(&site.folder, "b", &handover_of(&release, &site, "partition", "b"));
    await_reachable(&b, 3);
    release.check_usage("partition", &b, &mut promises);
    promises.assert_kept();
}

/// The member `a` stays away, so `b` must keep its whole tail.
#[test]
fn a_member_hands_its_history_over_to_a_released_one() {
    let release = Release::latest();
    let mut promises = release.promises(handover::LOSS);
    let site = Site::cluster(&release, "node.toml", &NAMES);
    let messages = handover_of(&release, &site, "partition", "b");
    let _c = spawn(&site.folder, "c");
    let (mut b, _) = hand_over(&site.folder, "b", &messages);
    await_reachable(&b, 2);
    hand_back(&mut b, &messages, &mut promises);
    promises.assert_kept();
}

#[test]
fn a_voter_tells_the_leader_what_a_released_one_owed() {
    let release = Release::latest();
    let mut promises = release.promises(handover::LOSS);
    let site = Site::cluster(&release, "voter.toml", &NAMES);
    let (a, _) = hand_over(&site.folder, "a", &handover_of(&release, &site, "owed", "a"));
    let _others = ["b", "c"].map(|name| spawn(&site.folder, name));
    await_answers(&release.scenario().owed_checks, "", &a, &mut promises);
    promises.assert_kept();
}

#[test]
fn a_voter_hands_what_it_owes_over_to_a_released_one() {
    let release = Release::latest();
    let mut promises = release.promises(handover::LOSS);
    let site = Site::cluster(&release, "voter.toml", &["a"]);
    let messages = handover_of(&release, &site, "owed", "a");
    let (mut a, _) = hand_over(&site.folder, "a", &messages);
    hand_back(&mut a, &messages, &mut promises);
    promises.assert_kept();
}

fn check_standalone(release: &Release, node: &Node, promises: &mut Promises) {
    release.check_usage("standalone", node, promises);
    await_answers(&release.scenario().standalone_checks, "", node, promises);
}

/// The handover of the node `name` in the recording `folder`.
pub(super) fn handover_of(
    release: &Release,
    site: &Site,
    folder: &str,
    name: &str,
) -> Vec<Recorded> {
    let mut text = release.text(&format!("{folder}/handover.txt"));
    for (placeholder, value) in site.placeholders(name) {
        text = text.replace(placeholder, &value);
    }
    recording(&text)
}
