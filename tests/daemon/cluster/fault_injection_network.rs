//! Fault injection on kernel links, with each node in its own network namespace: pulled cables,
//! one-way loss and missing routes.

use std::time::Duration;

use testkit::fleet::{
    await_all_reachable, await_connected, await_heartbeats, await_isolated, await_left, drain,
    left, spend,
};
use testkit::{Fleet, Network, pause};

use super::callers::{Callers, limits_beside_hundred_per_hour};
use super::fault_injection::limits;
use super::fault_injection_exact::assert_overdrafts_within_quotas;
use crate::load::{BASE_OVERSHOOT, CHECK_INTERVAL, Load, SHARE};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// How long the load runs before and during a fault.
const PHASE: Duration = Duration::from_millis(700);

/// The pair gets 40 units and the isolated node gets 20. After the resync, no node has any left.
#[test]
fn a_pulled_cable_divides_the_limit_to_the_unit() {
    let Some(network) = Network::open(NAMES.len()) else { return };
    let fleet = Fleet::on_hosts(&NAMES, &limits_beside_hundred_per_hour(), &network);
    let nodes = fleet.start();
    assert_eq!(spend(&nodes[0], "alice", 25) + spend(&nodes[2], "alice", 15), 40);
    for node in &nodes {
        await_left(node, "alice", 60);
    }
    await_heartbeats(&nodes);
    network.pull_cable(2);
    await_isolated(&nodes, 2);
    assert_eq!([&nodes[0], &nodes[1], &nodes[2]].map(|node| left(node, "alice")), [40, 40, 20]);
    assert_eq!(drain(&[&nodes[0], &nodes[1]], "alice"), 40);
    assert_eq!(drain(&[&nodes[2]], "alice"), 20);
    assert_overdrafts_within_quotas(&nodes);
    network.plug_in(2);
    for node in &nodes {
        await_all_reachable(node, 3);
        await_left(node, "alice", 0);
    }
}

/// One host's outgoing packets are dropped silently, while its incoming packets arrive.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn frames_lost_one_way_under_load_cost_a_share_at_most() {
    let Some(network) = Network::open(NAMES.len()) else { return };
    under_load(
        &network,
        || [0, 1].iter().for_each(|other| network.blackhole(2, *other)),
        || [0, 1].iter().for_each(|other| network.end_blackhole(2, *other)),
    );
}

/// Two hosts have no route to the third, so their sends fail with an error.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_missing_route_under_load_costs_a_share_at_most() {
    let Some(network) = Network::open(NAMES.len()) else { return };
    under_load(
        &network,
        || [0, 1].iter().for_each(|other| network.break_route(*other, 2)),
        || [0, 1].iter().for_each(|other| network.restore_route(*other, 2)),
    );
}

/// Loads three nodes, isolates the third with `partition`, and reconnects it with `restore`.
#[track_caller]
fn under_load(network: &Network, partition: impl Fn(), restore: impl Fn()) {
    let fleet = Fleet::on_hosts(&NAMES, &limits(), network);
    let nodes = fleet.start();
    let load = Load::on(&nodes, CHECK_INTERVAL);
    let callers = Callers::on(&nodes);
    pause(PHASE);
    partition();
    await_isolated(&nodes, 2);
    pause(PHASE);
    restore();
    await_connected(&nodes);
    let outcome = load.stop();
    let record = callers.stop();
    outcome.assert_invariants(&nodes, SHARE + BASE_OVERSHOOT);
    record.assert_promises(&nodes);
}
