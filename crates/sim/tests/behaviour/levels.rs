//! After the faults end, all nodes agree on the true level.

use sim::clock::{MS, SECOND};
use sim::network::Cut;
use sim::workload::{Load, Spread, Workload};
use sim::{Act, Algorithm, Allowed, Record, Scenario};

use crate::hold;

const MONTH: u64 = 30 * 86_400 * SECOND;

/// 1000 units a month, and a reading of all levels at the end.
fn monthly(nodes: usize, seed: u64, end_s: u64) -> Scenario {
    let mut scenario = Scenario::new(nodes, Allowed::balanced(1_000, 1_000, MONTH), seed);
    scenario.end_ns = end_s * SECOND;
    scenario.settle_ns = 10 * SECOND;
    scenario.probes = vec![(end_s + 9) * SECOND];
    scenario
}

/// The true level and each node's level at the last probe, in units.
fn left(record: &Record) -> (i128, Vec<i128>) {
    let unit = i128::from(record.excess[0].per_unit);
    let probe = record.probes.last().unwrap();
    let nearest = |ticks: i128| (ticks + unit / 2).div_euclid(unit);
    (nearest(probe.truth), probe.levels.iter().map(|level| nearest(*level)).collect())
}

#[test]
fn a_node_that_joins_anew_beside_others_counts_nothing_twice() {
    // A node restarts while another is paused, so the paused node does not know it as a member.
    for seed in 0..8 {
        let mut scenario = monthly(5, seed, 12);
        let mut workload = Workload::new(seed);
        workload.poisson(&Spread::all(5), Load::of(90.0), 0, 9 * SECOND);
        scenario.arrivals = workload.done();
        let at = |ms: u64| ms * MS + seed * 13 * MS;
        scenario.script = vec![
            (at(780), Act::Leave(3)),
            (at(2_200), Act::Pause(0, at(5_270))),
            (at(2_410), Act::Boot(3, 0)),
        ];
        let (record, _) = hold(&scenario);
        let (truth, levels) = left(&record);
        assert_eq!(levels, vec![truth; 5], "seed {seed}");
    }
}

#[test]
fn what_a_snapshot_of_a_third_had_is_not_counted_twice() {
    // Nodes 0 and 1 are partitioned. Node 1 restarts and takes a snapshot from node 2, which
    // includes the usage of node 0 so far.
    for seed in 0..8 {
        let mut scenario = monthly(3, seed, 16);
        let mut workload = Workload::new(seed);
        workload.poisson(&Spread::one(0), Load::of(30.0), SECOND, 12 * SECOND);
        scenario.arrivals = workload.done();
        scenario.lines.cuts =
            vec![Cut { from_ns: 2 * SECOND, to_ns: 11 * SECOND, a: 1, b: 2, one_way: false }];
        let at_ns = 5 * SECOND + seed * 100 * MS;
        scenario.script = vec![(at_ns, Act::Crash(1)), (at_ns + SECOND, Act::Boot(1, 0))];
        let (record, _) = hold(&scenario);
        let (truth, levels) = left(&record);
        assert_eq!(levels, vec![truth; 3], "seed {seed}");
    }
}

#[test]
fn what_a_crash_left_with_one_node_alone_is_known_to_all() {
    // Node 0 admits a burst, and crashes before node 2 has received the usage.
    for algorithm in Algorithm::ALL {
        let mut scenario = monthly(3, 1, 12).by(algorithm);
        let (from_ns, to_ns) = (2 * SECOND, 3 * SECOND);
        scenario.lines.cuts = vec![Cut { from_ns, to_ns, a: 0b001, b: 0b100, one_way: false }];
        let mut workload = Workload::new(1);
        workload.burst(0, 0, 300, from_ns, MS / 10);
        scenario.arrivals = workload.done();
        scenario.script = vec![(from_ns + 60 * MS, Act::Crash(0)), (5 * SECOND, Act::Boot(0, 0))];
        assert_eq!(left(&hold(&scenario).0), (700, vec![700; 3]), "{algorithm:?}");
    }
}
