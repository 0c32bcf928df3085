//! Fault injection under load: partitions, one-way partitions, crashes, restarts, joins, pauses and
//! lossy links. The overshoot must stay within its documented bound, every node must keep
//! answering, and all nodes must finally agree on the usage.
//!
//! The load is about three times the limit, spread over all nodes. The tests measure the overshoot
//! in the worst window of any length. A second limit, which never runs out, counts every admitted
//! unit. Beside that load, [`Callers`] test the limits that `rlnode init` writes.

use std::time::Duration;

use relay::{LinkProfile, Relay};
use rustix::process::Signal;
use testkit::fleet::{await_connected, await_isolated};
use testkit::{Fleet, Node, Stopwatch, pause};

use super::callers::{self, BEAT, Callers};
use crate::load::{self, BASE_OVERSHOOT, CHECK_INTERVAL, IN_FLIGHT, Load, SHARE};

/// How long the load runs before, between and after faults.
const PHASE: Duration = Duration::from_millis(700);
/// Lines of `[cluster]`.
const CLUSTER: &str = "name = \"test\"";
const NAMES: [&str; 3] = ["a", "b", "c"];

/// The load's counter exempts the callers, or their answers would give the time of its refill.
pub(super) fn limits() -> String {
    let exemption = "[[limit.override]]\nname = 'init'\nendpoint = '/init/*'\nunlimited = true\n";
    load::limits() + exemption + &callers::limits()
}

#[track_caller]
fn three_behind_a_relay(seed: u64) -> (Relay, Vec<Node>) {
    let (fleet, relay) = Fleet::behind_relay(&NAMES, CLUSTER, &limits(), seed);
    (relay, fleet.start())
}

/// Both groups continue on their partition quotas, and agree on the usage after the resync.
#[test]
fn a_partition_under_load_costs_a_share_at_most() {
    partition_twice(1, |relay, _| relay.isolate(2), |relay, _| relay.rejoin(2));
}

/// One node first loses its outgoing packets, and later its incoming ones.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_one_way_partition_under_load_affects_both_sides() {
    let directions = |turn| [0, 1].map(|other| if turn == 0 { (2, other) } else { (other, 2) });
    partition_twice(
        2,
        |relay, turn| directions(turn).iter().for_each(|(from, to)| relay.block(*from, *to)),
        |relay, turn| directions(turn).iter().for_each(|(from, to)| relay.unblock(*from, *to)),
    );
}

/// Loads three nodes, and twice isolates and reconnects the third.
#[track_caller]
fn partition_twice(seed: u64, partition: impl Fn(&Relay, usize), restore: impl Fn(&Relay, usize)) {
    let (relay, nodes) = three_behind_a_relay(seed);
    let load = Load::on(&nodes, CHECK_INTERVAL);
    let callers = Callers::on(&nodes);
    pause(PHASE);
    for turn in 0..2 {
        partition(&relay, turn);
        await_isolated(&nodes, 2);
        pause(PHASE);
        restore(&relay, turn);
        await_connected(&nodes);
    }
    let outcome = load.stop();
    let record = callers.stop();
    outcome.assert_invariants(&nodes, SHARE + BASE_OVERSHOOT);
    record.assert_promises(&nodes);
}

/// Every link drops, duplicates, reorders and delays packets. QUIC streams turn that into latency.
#[test]
fn lossy_links_neither_lose_nor_duplicate_usage() {
    let (relay, nodes) = three_behind_a_relay(3);
    let faulty = LinkProfile {
        delay: Duration::from_millis(2),
        jitter: Duration::from_millis(3),
        loss_ppm: 50_000,
        duplicate_ppm: 50_000,
        reorder_ppm: 50_000,
    };
    relay.set_all_profiles(faulty);
    let load = Load::on(&nodes, CHECK_INTERVAL);
    let callers = Callers::on(&nodes);
    pause(5 * PHASE);
    let outcome = load.stop();
    let record = callers.stop();
    let pairs = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
    let injected = pairs.map(|(from, to)| relay.counts(from, to));
    let injected = injected
        .fold((0, 0, 0), |sum, it| (sum.0 + it.lost, sum.1 + it.duplicated, sum.2 + it.reordered));
    assert!(
        injected.0 > 0 && injected.1 > 0 && injected.2 > 0,
        "the relay injected no faults: {injected:?}"
    );
    relay.set_all_profiles(LinkProfile::default());
    // A run of losses may look like a partition.
    outcome.assert_invariants(&nodes, SHARE + BASE_OVERSHOOT);
    record.assert_promises(&nodes);
}

/// Each node crashes and restarts twice under load.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn repeated_crashes_lose_only_usage_in_flight() {
    let fleet = Fleet::new(&NAMES, &limits());
    let mut nodes = fleet.start();
    let load = Load::on(&nodes, CHECK_INTERVAL);
    let mut callers = Callers::on(&nodes);
    for _ in 0..2 {
        for index in 0..nodes.len() {
            pause(PHASE / 2);
            nodes = replace(&fleet, nodes, index, |it| callers.crash(index, it, IN_FLIGHT));
            await_connected(&nodes);
        }
    }
    let outcome = load.stop();
    let record = callers.stop();
    // Only the first crash finds a high level, so all six together cost less than one share.
    outcome.assert_accuracy(SHARE);
    outcome.assert_lost_only_in_flight(&nodes);
    record.assert_promises(&nodes);
}

/// A node that stops cleanly first replicates all its usage.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn rolling_restarts_under_load_forget_nothing() {
    let fleet = Fleet::new(&NAMES, &limits());
    let mut nodes = fleet.start();
    let load = Load::on(&nodes, CHECK_INTERVAL);
    let callers = Callers::on(&nodes);
    for index in 0..nodes.len() {
        pause(PHASE / 2);
        nodes = replace(&fleet, nodes, index, Node::stop);
        await_connected(&nodes);
    }
    pause(PHASE / 2);
    let outcome = load.stop();
    let record = callers.stop();
    outcome.assert_accuracy(BASE_OVERSHOOT + SHARE);
    outcome.assert_usage_agrees(&nodes);
    record.assert_promises(&nodes);
}

/// A third node loads a snapshot from a busy pair, and then all three enforce the limit.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_join_under_load_hands_out_nothing_twice() {
    let fleet = Fleet::with(&NAMES, &format!("{CLUSTER}\nexpect = 2"), &limits());
    let mut nodes: Vec<_> = ["a", "b"].map(|name| fleet.spawn(name)).into();
    nodes = nodes.into_iter().map(Node::await_ready).collect();
    await_connected(&nodes);
    let fixtures = NAMES.map(|name| fleet.fixture(name));
    let load = Load::start(&fixtures, CHECK_INTERVAL);
    let callers = Callers::start(&fixtures, Stopwatch::start(), BEAT);
    pause(PHASE);
    nodes.push(fleet.spawn("c").await_ready());
    await_connected(&nodes);
    pause(2 * PHASE);
    let outcome = load.stop();
    let record = callers.stop();
    outcome.assert_accuracy(BASE_OVERSHOOT + SHARE);
    outcome.assert_answered();
    outcome.assert_usage_agrees(&nodes);
    record.assert_promises(&nodes);
}

/// Pauses of 0.4 s are too short for the peers to declare the node unreachable. Every check gets an
/// answer. Shares overlap briefly even without a fault, so the bound is that of a healthy cluster.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_node_that_is_paused_again_and_again_costs_nothing_if_its_peers_wait() {
    pause_again_and_again("wait_for_late_peers = true", BASE_OVERSHOOT);
}

#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_paused_node_that_is_skipped_costs_a_share_at_most() {
    pause_again_and_again("", SHARE + BASE_OVERSHOOT);
}

#[track_caller]
fn pause_again_and_again(setting: &str, overshoot_max: i64) {
    const PAUSES: usize = 4;
    // A busy machine prolongs the pauses, and they must not become partitions.
    let cluster = format!("{CLUSTER}\nfailure_timeout = \"3s\"\n{setting}");
    let fleet = Fleet::with(&NAMES, &cluster, &limits());
    let nodes = fleet.start();
    let load = Load::on(&nodes, CHECK_INTERVAL);
    let callers = Callers::on(&nodes);
    for _ in 0..PAUSES {
        pause(PHASE);
        nodes[2].suspend();
        pause(Duration::from_millis(400));
        nodes[2].signal(Signal::CONT);
    }
    pause(PHASE);
    let outcome = load.stop();
    let record = callers.stop();
    outcome.assert_invariants(&nodes, overshoot_max);
    assert!(outcome.utilisation_percent() >= 85, "{outcome}");
    record.assert_promises(&nodes);
}

/// Every six seconds, a different fault hits a different node. Run this test alone, in a release
/// build, on an idle machine.
#[test]
#[ignore = "five minutes: scripts/long faults"]
fn ten_nodes_survive_five_minutes_of_faults() {
    const NODES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    const SEED: u64 = 10;
    const FAULTS: usize = 45;
    /// One node's share of the burst, and the overshoot without faults: 6.7 % of a burst
    /// (`rlnode-sim search`).
    const TEN_NODE_SHARE: i64 = 20;
    const TEN_NODE_OVERSHOOT: i64 = 14;
    let (fleet, relay) = Fleet::behind_relay(&NODES, CLUSTER, &limits(), SEED);
    let mut nodes = fleet.start();
    let load = Load::on(&nodes, 3 * CHECK_INTERVAL);
    let mut callers = Callers::start(nodes.iter().map(Node::fixture), Stopwatch::start(), 3 * BEAT);
    let mut crashes = 0;
    for fault in 0..FAULTS {
        pause(6 * PHASE);
        let victim = (7 * fault + 3) % NODES.len();
        match fault % 6 {
            0 => {
                partition_briefly(
                    &nodes,
                    victim,
                    || relay.isolate(victim),
                    || relay.rejoin(victim),
                );
            }
            1 => one_way(&relay, &nodes, victim, |other| (victim, other)),
            2 => one_way(&relay, &nodes, victim, |other| (other, victim)),
            3 => {
                nodes[victim].suspend();
                pause(2 * PHASE);
                nodes[victim].signal(Signal::CONT);
            }
            4 => nodes = replace(&fleet, nodes, victim, Node::stop),
            _ => {
                nodes = replace(&fleet, nodes, victim, |it| callers.crash(victim, it, IN_FLIGHT));
                crashes += 1;
            }
        }
        await_connected(&nodes);
    }
    let outcome = load.stop();
    let record = callers.stop();
    // A partition's overshoot is repaid as debt, but the usage lost in crashes accumulates.
    outcome.assert_accuracy((1 + crashes) * TEN_NODE_SHARE + TEN_NODE_OVERSHOOT);
    outcome.assert_lost_only_in_flight(&nodes);
    record.assert_promises(&nodes);
}

/// Starts a partition, and ends it a few seconds later.
#[track_caller]
fn partition_briefly(
    nodes: &[Node],
    victim: usize,
    partition: impl FnOnce(),
    restore: impl FnOnce(),
) {
    partition();
    await_isolated(nodes, victim);
    pause(2 * PHASE);
    restore();
}

/// Blocks one direction between the victim and every other node.
#[track_caller]
fn one_way(relay: &Relay, nodes: &[Node], victim: usize, to: impl Fn(usize) -> (usize, usize)) {
    let others = || (0..nodes.len()).filter(|other| *other != victim).map(&to);
    partition_briefly(
        nodes,
        victim,
        || others().for_each(|(from, to)| relay.block(from, to)),
        || others().for_each(|(from, to)| relay.unblock(from, to)),
    );
}

/// Restarts the node at `index`.
#[track_caller]
fn replace(fleet: &Fleet, mut nodes: Vec<Node>, index: usize, end: impl FnOnce(Node)) -> Vec<Node> {
    let again = fleet.spawn_after(nodes.remove(index), end);
    nodes.insert(index, again.await_ready());
    nodes
}
