//! Recorded journals and handovers: those of a standalone node, and those of the members `a` and `b`
//! on the two sides of a partition. Another handover has the takes that a voter owes to the leader.
//!
//! The member `c` was on the side of `b`. It starts empty here, so that it cannot supply lost usage.

use serde_json::json;
use testkit::Node;
use testkit::fleet::await_reachable;

use super::Release;
use super::scenario::await_answers;
use super::site::{NAMES, Site};
use crate::handover::{self, Recorded, hand_back, hand_over, recording};
use crate::node::spawn;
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
    Release::for_each(|release| {
        let mut promises = release.promises(handover::LOSS);
        let messages = recording(&release.text("standalone/handover.txt"));
        let (node, clients) = hand_over(&Site::standalone(&release).folder, "n1", &messages);
        handover::check_connections(clients, &mut promises);
        check_standalone(&release, &node, &mut promises);
        promises.assert_kept();
    });
}

#[test]
fn a_standalone_node_hands_over_to_a_released_one() {
    Release::for_each(|release| {
        let mut promises = release.promises(handover::LOSS);
        let messages = recording(&release.text("standalone/handover.txt"));
        let (mut node, _clients) = hand_over(&Site::standalone(&release).folder, "n1", &messages);
        handover::await_connections(&node);
        hand_back(&mut node, &messages, &mut promises);
        promises.assert_kept();
    });
}

#[test]
fn a_member_takes_over_the_history_of_a_released_one() {
    Release::for_each(|release| {
        let mut promises = release.promises(handover::LOSS);
        let site = Site::cluster(&release, "node.toml", &NAMES);
        site.restore_journal(&release.path("partition"), "a");
        let _others = ["a", "c"].map(|name| spawn(&site.folder, name));
        let (b, _) =
            hand_over(&site.folder, "b", &messages_of_member(&release, &site, "partition", "b"));
        await_reachable(&b, 3);
        release.check_usage("partition", &b, &mut promises);
        promises.assert_kept();
    });
}

/// The member `a` stays away, so `b` must keep its whole tail.
#[test]
fn a_member_hands_its_history_over_to_a_released_one() {
    Release::for_each(|release| {
        let mut promises = release.promises(handover::LOSS);
        let site = Site::cluster(&release, "node.toml", &NAMES);
        let messages = messages_of_member(&release, &site, "partition", "b");
        let _c = spawn(&site.folder, "c");
        let (mut b, _) = hand_over(&site.folder, "b", &messages);
        await_reachable(&b, 2);
        hand_back(&mut b, &messages, &mut promises);
        promises.assert_kept();
    });
}

#[test]
fn a_voter_tells_the_leader_what_a_released_one_owed() {
    for release in Release::since("0.4.0") {
        let mut promises = release.promises(handover::LOSS);
        let site = Site::cluster(&release, "voter.toml", &NAMES);
        let (a, _) =
            hand_over(&site.folder, "a", &messages_of_member(&release, &site, "owed", "a"));
        let _others = ["b", "c"].map(|name| spawn(&site.folder, name));
        await_answers(&release.scenario().owed_checks, "", &a, &mut promises);
        promises.assert_kept();
    }
}

#[test]
fn a_voter_hands_what_it_owes_over_to_a_released_one() {
    for release in Release::since("0.4.0") {
        let mut promises = release.promises(handover::LOSS);
        let site = Site::cluster(&release, "voter.toml", &["a"]);
        let messages = messages_of_member(&release, &site, "owed", "a");
        let (mut a, _) = hand_over(&site.folder, "a", &messages);
        hand_back(&mut a, &messages, &mut promises);
        promises.assert_kept();
    }
}

fn check_standalone(release: &Release, node: &Node, promises: &mut Promises) {
    release.check_usage("standalone", node, promises);
    await_answers(&release.scenario().standalone_checks, "", node, promises);
}

/// The handover of the member `name` in the recording `folder`.
pub(super) fn messages_of_member(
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
