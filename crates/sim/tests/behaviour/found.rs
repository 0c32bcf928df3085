//! Regression scenarios with narrow timing. Every invariant must hold in each.

use sim::clock::{MS, SECOND};
use sim::network::Partition;
use sim::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};
use sim::{LimitSpec, Scenario, ScriptAction};

use crate::{default_limit, run_checked};

/// Bursts on both nodes exhaust a bucket under load. Level correction must not raise a level that
/// is in debt to zero.
#[test]
fn a_debt_is_not_forgiven_when_levels_are_compared() {
    for seed in 0..8 {
        let mut scenario = Scenario::new(2, default_limit(), seed);
        let mut workload = WorkloadBuilder::new(seed);
        workload.poisson(&NodeSpread::one(0), PoissonLoad::of(950.0), SECOND, 6 * SECOND);
        for node in 0..2 {
            workload.burst(node, 0, 700, 4 * SECOND + seed * 25 * MS, 100 * MS);
        }
        workload.poisson(&NodeSpread::all(2), PoissonLoad::of(1500.0), 4_100 * MS, 6 * SECOND);
        scenario.arrivals = workload.done();
        scenario.inspect_every_ns = 2 * MS;
        run_checked(&scenario);
    }
}

/// Nodes start together and dial each other at the same time. They must keep one of the two
/// connections, and become ready within three seconds.
#[test]
fn nodes_that_dial_each_other_at_once_are_linked() {
    for seed in 0..60 {
        for nodes in [2, 3] {
            let mut scenario = Scenario::new(nodes, default_limit(), seed);
            scenario.links.jitter_ns = 200_000;
            let (record, _) = run_checked(&scenario);
            let last_ns = record.ready_ns.iter().map(|(_, at_ns)| *at_ns).max().unwrap();
            assert!(last_ns < 3 * SECOND, "N = {nodes}, seed {seed}: ready after {last_ns} ns");
        }
    }
}

/// Two of five nodes can receive but not send, while the load moves from their side to the other.
/// They must treat their usage as unreplicated, so that the two sides do not both refill it.
#[test]
fn a_one_way_partition_of_several_nodes_refills_nothing_twice() {
    for seed in 0..4 {
        let mut scenario = Scenario::new(5, default_limit(), seed);
        let mut workload = WorkloadBuilder::new(seed);
        workload.poisson(&NodeSpread::one(1), PoissonLoad::of(3_000.0), 0, 2_450 * MS);
        let others = NodeSpread::Even(vec![2, 3, 4]);
        workload.poisson(&others, PoissonLoad::of(5_000.0), 2_450 * MS, 3_300 * MS);
        workload.poisson(&NodeSpread::all(5), PoissonLoad::of(950.0), 3_300 * MS, 6 * SECOND);
        scenario.arrivals = workload.done();
        let (from_ns, to_ns) = (2 * SECOND, 3_300 * MS);
        scenario.links.partitions =
            vec![Partition { from_ns, to_ns, a: 0b11, b: 0b11100, one_way: true }];
        run_checked(&scenario);
    }
}

/// A busy node dials a peer just before that peer restarts. The stale connection must not lock out
/// the new incarnation, which must receive all of the busy node's usage.
#[test]
fn a_restarted_node_misses_no_usage() {
    for seed in 0..6 {
        let mut scenario = Scenario::new(4, default_limit(), seed);
        let mut workload = WorkloadBuilder::new(seed);
        workload.poisson(&NodeSpread::one(0), PoissonLoad::of(1_500.0), 0, 8 * SECOND);
        scenario.arrivals = workload.done();
        scenario.links.delay_ns.iter_mut().flatten().for_each(|delay_ns| *delay_ns = 20 * MS);
        let dialed_ns = 1_945 * MS + seed * 10 * MS;
        scenario.script = vec![
            (2 * SECOND, ScriptAction::Leave(3)),
            (dialed_ns, ScriptAction::Dial(0, 3)),
            (2_400 * MS, ScriptAction::Boot(3, 0)),
        ];
        run_checked(&scenario);
    }
}

/// One node is partitioned while reservations end. Another crashes and takes a snapshot from the
/// third. It must apply each update from the partitioned node once, so that its level does not
/// exceed the truth.
#[test]
fn a_restart_during_a_partition_creates_no_units() {
    for seed in 0..20 {
        let mut scenario =
            Scenario::new(3, LimitSpec::balanced(1_000, 1_000, 3_600 * SECOND), seed);
        scenario.links.delay_ns.iter_mut().flatten().for_each(|delay_ns| *delay_ns = 20 * MS);
        let mut workload = WorkloadBuilder::new(seed);
        // All nodes compete for the whole bucket. The seed shifts the partition across the time in
        // which they reserve and release it.
        let requested_ns = 2 * SECOND;
        (0..3).for_each(|node| workload.one(requested_ns, node, 0, 1_000));
        let from_ns = requested_ns + 5 * MS + seed * 10 * MS;
        let partition =
            Partition { from_ns, to_ns: from_ns + 3 * SECOND, a: 0b1, b: 0b110, one_way: false };
        scenario.links.partitions = vec![partition];
        scenario.script = vec![
            (from_ns + 100 * MS, ScriptAction::Crash(2)),
            (from_ns + 300 * MS, ScriptAction::Boot(2, 0)),
        ];
        workload.poisson(&NodeSpread::one(0), PoissonLoad::of(100.0), 3 * SECOND, 4 * SECOND);
        scenario.arrivals = workload.done();
        scenario.quiet_ns = 5 * SECOND;
        run_checked(&scenario);
    }
}
