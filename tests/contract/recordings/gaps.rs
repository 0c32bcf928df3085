//! The recorded gap of a member that has lost a part of its journal. A node that forgot the gap would
//! let its incomplete buckets overwrite those of its peers.

use testkit::time::PATIENCE;
use testkit::{Node, wait_until};

use super::Release;
use super::links::play_until_leave;
use super::restarts::handover_of;
use super::site::Site;
use crate::handover::{hand_back, hand_over};
use crate::node::spawn;

const LOSS: &str = "clusters in which a member lacks usage: it can erase that usage on the others";

#[test]
fn a_member_inherits_the_gap_of_a_released_one() {
    let release = Release::latest();
    let _promises = release.promises(LOSS);
    let site = Site::cluster(&release, "gap.toml", &["b"]);
    let (_peer, node) = play_until_leave(&site, &release.text("gap/link.txt"));
    await_gap(&node);
}

#[test]
fn a_member_finds_its_gap_in_a_released_journal() {
    for release in Release::since("0.4.0") {
        let _promises = release.promises(LOSS);
        let site = Site::cluster(&release, "gap.toml", &["a"]);
        site.restore_journal(&release.path("gap"), "a");
        let node = spawn(&site.folder, "a").await_ready();
        await_gap(&node);
        assert_eq!(node.status()["storage"]["damaged_files"], 0, "only the record causes the gap");
    }
}

#[test]
fn a_member_takes_over_the_gap_of_a_released_one_and_hands_it_back() {
    let release = Release::latest();
    let mut promises = release.promises(LOSS);
    let site = Site::cluster(&release, "gap.toml", &["a"]);
    let messages = handover_of(&release, &site, "gap", "a");
    let (mut node, _) = hand_over(&site.folder, "a", &messages);
    await_gap(&node);
    hand_back(&mut node, &messages, &mut promises);
    promises.assert_kept();
}

fn await_gap(node: &Node) {
    wait_until("a gap", PATIENCE, || node.metrics().get("rlnode_cluster_gap", &[]) == Some(1));
}
