//! One member is slow or stopped, and the clients of the others should not notice.

mod clients;
mod ledger;
mod soak;
mod table;

use testkit::fleet::{await_heartbeats, spend_batch};
use testkit::{Fleet, Listener};

use super::callers::{self, PER_MINUTE};

/// More than a share, and more than the partition quota of two members in three. A split therefore
/// cannot let it pass.
const BURST: usize = 80;

#[test]
fn a_burst_above_a_share_passes_while_a_member_is_stopped() {
    assert_eq!(passed_beside_a_stopped_member(""), BURST);
}

#[test]
fn a_node_that_waits_for_late_peers_denies_a_burst_above_its_share() {
    let passed = passed_beside_a_stopped_member("wait_for_late_peers = true");
    assert!((1..BURST).contains(&passed), "{passed} passed");
}

fn passed_beside_a_stopped_member(setting: &str) -> usize {
    let settings = format!("name = 'test'\nfailure_timeout = '3s'\n{setting}");
    let nodes =
        Fleet::with(&["a", "b", "c"], &settings, &callers::limits_beside_hundred_per_hour())
            .start();
    await_heartbeats(&nodes);
    let mut client = nodes[0].client(Listener::Stream);
    nodes[2].suspend();
    let passed = spend_batch(&mut client, "key", BURST);
    // With `when_late`, a whole burst passes under either setting, and even without a wait.
    assert_eq!(PER_MINUTE.spend(&nodes[0], "key", callers::BURST), callers::BURST);
    passed
}
