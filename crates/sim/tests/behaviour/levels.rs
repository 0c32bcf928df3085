//! After the faults end, all nodes agree on the true level.

use sim::clock::{MS, SECOND};
use sim::network::Partition;
use sim::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};
use sim::{LimitSpec, RunRecord, Scenario, ScriptAction, SimAlgorithm};

use crate::run_checked;

const MONTH: u64 = 30 * 86_400 * SECOND;

/// 1000 units a month, and a reading of all levels at the end.
fn monthly(nodes: usize, seed: u64, end_s: u64) -> Scenario {
    let mut scenario = Scenario::new(nodes, LimitSpec::balanced(1_000, 1_000, MONTH), seed);
    scenario.end_ns = end_s * SECOND;
    scenario.quiet_ns = 10 * SECOND;
    scenario.probes = vec![(end_s + 9) * SECOND];
    scenario
}

/// The true level and each node's level at the last probe, in units.
fn left(record: &RunRecord) -> (i128, Vec<i128>) {
    let unit = i128::from(record.overshoot[0].per_unit);
    let probe = record.probes.last().unwrap();
    let nearest = |ticks: i128| (ticks + unit / 2).div_euclid(unit);
    (nearest(probe.truth), probe.levels.iter().map(|level| nearest(*level)).collect())
}

#[test]
fn a_restart_during_a_pause_counts_nothing_twice() {
    // A node restarts while another is paused, so the paused node does not know it as a member.
    for seed in 0..8 {
        let mut scenario = monthly(5, seed, 12);
        let mut workload = WorkloadBuilder::new(seed);
        workload.poisson(&NodeSpread::all(5), PoissonLoad::of(90.0), 0, 9 * SECOND);
        scenario.arrivals = workload.done();
        let at = |ms: u64| ms * MS + seed * 13 * MS;
        scenario.script = vec![
            (at(780), ScriptAction::Leave(3)),
            (at(2_200), ScriptAction::Pause(0, at(5_270))),
            (at(2_410), ScriptAction::Boot(3, 0)),
        ];
        let (record, _) = run_checked(&scenario);
        let (truth, levels) = left(&record);
        assert_eq!(levels, vec![truth; 5], "seed {seed}");
    }
}

#[test]
fn usage_in_a_third_nodes_snapshot_is_not_counted_twice() {
    // Nodes 0 and 1 are partitioned. Node 1 restarts and takes a snapshot from node 2, which
    // includes the usage of node 0 so far.
    for seed in 0..8 {
        let mut scenario = monthly(3, seed, 16);
        let mut workload = WorkloadBuilder::new(seed);
        workload.poisson(&NodeSpread::one(0), PoissonLoad::of(30.0), SECOND, 12 * SECOND);
        scenario.arrivals = workload.done();
        scenario.links.partitions =
            vec![Partition { from_ns: 2 * SECOND, to_ns: 11 * SECOND, a: 1, b: 2, one_way: false }];
        let at_ns = 5 * SECOND + seed * 100 * MS;
        scenario.script =
            vec![(at_ns, ScriptAction::Crash(1)), (at_ns + SECOND, ScriptAction::Boot(1, 0))];
        let (record, _) = run_checked(&scenario);
        let (truth, levels) = left(&record);
        assert_eq!(levels, vec![truth; 3], "seed {seed}");
    }
}

#[test]
fn usage_that_one_peer_received_before_a_crash_reaches_all() {
    // Node 0 admits a burst, and crashes before node 2 has received the usage.
    for algorithm in SimAlgorithm::ALL {
        let mut scenario = monthly(3, 1, 12).by(algorithm);
        let (from_ns, to_ns) = (2 * SECOND, 3 * SECOND);
        scenario.links.partitions =
            vec![Partition { from_ns, to_ns, a: 0b001, b: 0b100, one_way: false }];
        let mut workload = WorkloadBuilder::new(1);
        workload.burst(0, 0, 300, from_ns, MS / 10);
        scenario.arrivals = workload.done();
        scenario.script = vec![
            (from_ns + 60 * MS, ScriptAction::Crash(0)),
            (5 * SECOND, ScriptAction::Boot(0, 0)),
        ];
        assert_eq!(left(&run_checked(&scenario).0), (700, vec![700; 3]), "{algorithm:?}");
    }
}
