//! Fault injection with exact counts: partition quotas, resyncs, and usage lost in crashes. The
//! limit refills nothing during a test.

use relay::Relay;
use testkit::fleet::{
    HUNDRED_PER_HOUR, await_all_reachable, await_connected, await_heartbeats, await_left,
    await_reachable, drain, full_after_ms, left, spend, spend_batch, spend_without_waiting,
};
use testkit::{Fleet, Listener, Node, process, wait_until};

use super::callers::{BURST, PER_DAY, PER_MINUTE, SMALL, limits_beside_hundred_per_hour};

const CLUSTER: &str = "name = \"test\"";
const NAMES: [&str; 3] = ["a", "b", "c"];
/// The refill time of one unit at 100 per hour.
const UNIT_MS: u64 = 36_000;
/// One node's share of 100 units when none of three nodes has demand: a third, rounded up.
const SHARE: usize = 34;
/// No node has more than half of the burst in flight, whatever share it has earned.
const IN_FLIGHT_MAX: u64 = 50;
/// How far level correction may lower a level after partial replication: 4 % of the burst
/// (crates/sim/simulation.md). It never raises a level.
const LEVEL_CORRECTION_MAX: u64 = 4;

/// Starts three nodes behind a relay, and spends 40 of the 100 units of `alice`.
#[track_caller]
fn forty_spent(seed: u64) -> (Fleet, Relay, Vec<Node>) {
    let (fleet, relay) =
        Fleet::behind_relay(&NAMES, CLUSTER, &limits_beside_hundred_per_hour(), seed);
    let nodes = fleet.start();
    assert_eq!(spend(&nodes[0], "alice", 25) + spend(&nodes[2], "alice", 15), 40);
    for node in &nodes {
        await_left(node, "alice", 60);
    }
    await_heartbeats(&nodes);
    (fleet, relay, nodes)
}

/// Asserts that the isolated third node gets 20 of the 60 remaining units, and the others get 40.
#[track_caller]
fn assert_quotas(nodes: &[Node]) {
    await_reachable(&nodes[2], 1);
    await_reachable(&nodes[0], 2);
    await_reachable(&nodes[1], 2);
    assert_eq!([&nodes[0], &nodes[1], &nodes[2]].map(|node| left(node, "alice")), [40, 40, 20]);
    assert_eq!(drain(&[&nodes[0], &nodes[1]], "alice"), 40);
    assert_eq!(drain(&[&nodes[2]], "alice"), 20);
    assert_overdrafts_within_quotas(nodes);
}

/// Asserts that the limits of `rlnode init` give a new key its overdraft on each side of a
/// partition, and nothing late. The first and the last node must have lost each other.
#[track_caller]
pub(super) fn assert_overdrafts_within_quotas(nodes: &[Node]) {
    for node in [&nodes[0], &nodes[2]] {
        let reached = node.cluster()["reached"].as_u64().expect("a number");
        for limit in [&PER_MINUTE, &PER_DAY, &SMALL] {
            let part = (u64::from(limit.burst) * reached).div_ceil(3);
            let quota = part.max(u64::from(limit.leeway.overdraft) * reached);
            let passed = limit.spend(node, node.fixture().node(), limit.burst);
            assert!(passed >= limit.leeway.overdraft, "`{}`: {passed}", limit.name);
            assert!(u64::from(passed) <= quota, "`{}`: {passed} of {quota}", limit.name);
        }
        assert_eq!(node.metrics().sum("rlnode_cluster_passed_late_total", &[]), 0);
    }
}

/// Asserts that all nodes reconnect and agree that no units remain.
#[track_caller]
fn assert_resynced_and_empty(nodes: &[Node]) {
    for node in nodes {
        await_all_reachable(node, 3);
        await_left(node, "alice", 0);
    }
    assert_eq!(drain(&[&nodes[2], &nodes[1], &nodes[0]], "alice"), 0);
}

#[test]
fn both_sides_of_a_partition_spend_exactly_their_quotas() {
    let (_fleet, relay, nodes) = forty_spent(1);
    relay.isolate(2);
    assert_quotas(&nodes);
    relay.rejoin(2);
    assert_resynced_and_empty(&nodes);
}

/// Reachability is mutual, so a node is isolated if either direction fails.
#[test]
fn a_one_way_partition_divides_the_limit_like_a_full_one() {
    for is_unheard in [true, false] {
        let (_fleet, relay, nodes) = forty_spent(2);
        let directions = [0, 1].map(|other| if is_unheard { (2, other) } else { (other, 2) });
        directions.iter().for_each(|(from, to)| relay.block(*from, *to));
        assert_quotas(&nodes);
        directions.iter().for_each(|(from, to)| relay.unblock(*from, *to));
        assert_resynced_and_empty(&nodes);
    }
}

/// Two nodes lose each other while the third reaches both. Its quota belongs to both groups, so it
/// can be spent twice. The overshoot becomes debt on all three nodes.
#[test]
fn overlapping_groups_overshoot_by_at_most_the_shared_quota() {
    let (_fleet, relay, nodes) = forty_spent(3);
    relay.block(0, 2);
    for (node, reached) in [(0, 2), (1, 3), (2, 2)] {
        await_reachable(&nodes[node], reached);
    }
    assert_eq!([&nodes[0], &nodes[2]].map(|node| left(node, "alice")), [40, 40]);
    let passed = drain(&[&nodes[0]], "alice") + drain(&[&nodes[2]], "alice");
    let passed = passed + drain(&[&nodes[1]], "alice");
    process::report(&format!("{passed} of 60 units passed in a partial partition"));
    assert!((60..=60 + 20).contains(&passed), "{passed}");
    assert_overdrafts_within_quotas(&nodes);
    relay.unblock(0, 2);
    assert_resynced_and_empty(&nodes);
    let spent = 40 + u64::try_from(passed).expect("few units");
    for node in &nodes {
        let full_after_units = full_after_ms(node, "alice").div_ceil(UNIT_MS);
        let name = node.fixture().node();
        assert!(
            (spent..=spent + LEVEL_CORRECTION_MAX).contains(&full_after_units),
            "`{name}`: {full_after_units}"
        );
    }
}

/// No peer receives the node's last usage, so the crash loses all of it. Acknowledged usage
/// survives.
#[test]
fn a_crash_loses_exactly_the_usage_in_flight() {
    let (fleet, relay, mut nodes) = forty_spent(4);
    [0, 1].iter().for_each(|other| relay.block(2, *other));
    // The node's share is a third for `bob`. For `alice`, it depends on the recent demand.
    let [bob, alice] = ["bob", "alice"].map(|key| spend_without_waiting(&nodes[2], key, 100));
    let late = PER_MINUTE.spend(&nodes[2], "bob", 2 * BURST);
    nodes.pop().expect("c").crash();
    // `when_late` has one burst in flight at most, and ends once the node notices the cut.
    assert!((PER_MINUTE.leeway.overdraft..=BURST).contains(&late), "{late}");
    process::report(&format!("a crash forgot {bob} of 100, and {alice} of 60 after a demand"));
    assert!((1..=SHARE).contains(&bob), "{bob}");
    assert!((1..=IN_FLIGHT_MAX).contains(&(alice as u64)), "{alice}");
    [0, 1].iter().for_each(|other| relay.unblock(2, *other));
    nodes.push(fleet.spawn("c").await_ready());
    for node in &nodes {
        await_all_reachable(node, 3);
        await_left(node, "bob", 100);
        await_left(node, "alice", 60);
    }
}

/// On a healthy network, a node that spends more than its share first sends that share. Its peers may
/// lack the deferred checks that follow, but they count no unit that has not passed.
#[test]
fn a_crash_right_after_a_spend_keeps_the_first_share_and_invents_nothing() {
    let fleet = Fleet::new(&NAMES, HUNDRED_PER_HOUR);
    let mut nodes = fleet.start();
    // Crash a different node each time, because peers do not count a flapping node at once.
    for (index, key) in ["k0", "k1", "k2"].into_iter().enumerate() {
        let node = nodes.remove(index);
        let passed = spend_batch(&mut node.client(Listener::Stream), key, 90) as u64;
        let again = fleet.spawn_after(node, Node::crash);
        nodes.insert(index, again.await_ready());
        await_connected(&nodes);
        let known = [&nodes[0], &nodes[1], &nodes[2]].map(|node| left(node, key));
        process::report(&format!("{passed} passed; {known:?} of 100 are left after the crash"));
        assert!(passed > IN_FLIGHT_MAX, "so little has passed that no check was deferred");
        // A share may be rounded down.
        let allowed = 100 - passed..=100 - (SHARE as u64 - 1);
        assert!(known.iter().all(|left| allowed.contains(left)), "{passed} passed, {known:?} left");
    }
    wait_until("no check is deferred", testkit::time::PATIENCE, || {
        nodes.iter().all(|node| node.metrics().sum("rlnode_cluster_holding", &[]) == 0)
    });
}
