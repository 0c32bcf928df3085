//! Partitions: into halves, one-way and flapping.

use sim::clock::{MS, SECOND};
use sim::network::Partition;
use sim::scenario::{all_nodes, halves};
use sim::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};
use sim::{LimitSpec, Scenario};

use crate::{default_limit, flow, run_checked};

#[test]
fn two_halves_use_their_partition_quotas_and_resync_within_a_second() {
    for nodes in [2, 3, 10] {
        let mut scenario = flow(nodes, default_limit(), 1500.0, 22, nodes as u64);
        let (a, b) = halves(nodes);
        scenario.links.partitions =
            vec![Partition { from_ns: 5 * SECOND, to_ns: 15 * SECOND, a, b, one_way: false }];
        let (record, report) = run_checked(&scenario);
        assert!(
            report.overshoot_percent <= 2.0,
            "N = {nodes}: {} % over",
            report.overshoot_percent
        );
        assert!(report.utilisation_percent >= 98.0, "N = {nodes}: {report:?}");
        // One second after the partition ends, the cluster admits the full rate again.
        let mut admitted = 0;
        for (arrival, outcome) in scenario.arrivals.iter().zip(&record.outcomes) {
            let after = (16 * SECOND..20 * SECOND).contains(&arrival.at_ns);
            admitted += u64::from(after && outcome.allowed);
        }
        assert!(admitted >= 3_900, "N = {nodes}: {admitted} of 4000 after the resync");
    }
}

#[test]
fn a_one_way_partition_acts_like_a_full_one() {
    for nodes in [2, 3] {
        let mut scenario = flow(nodes, default_limit(), 1500.0, 14, 7);
        let (a, b) = (1, all_nodes(nodes) & !1);
        scenario.links.partitions =
            vec![Partition { from_ns: 4 * SECOND, to_ns: 9 * SECOND, a, b, one_way: true }];
        let (_, report) = run_checked(&scenario);
        assert!(
            report.overshoot_percent <= 2.0,
            "N = {nodes}: {} % over",
            report.overshoot_percent
        );
        assert!(report.utilisation_percent >= 97.0, "N = {nodes}: {report:?}");
    }
}

#[test]
fn a_link_that_flaps_admits_nothing_for_free() {
    for nodes in [2, 3] {
        let mut scenario = Scenario::new(nodes, LimitSpec::balanced(50, 1000, SECOND), 5);
        let mut workload = WorkloadBuilder::new(5);
        for turn in 0..8 {
            let from_ns = 4 * SECOND + turn * 1_160 * MS;
            let (a, b) = (1, all_nodes(nodes) & !1);
            let to_ns = from_ns + 600 * MS;
            scenario.links.partitions.push(Partition { from_ns, to_ns, a, b, one_way: false });
        }
        workload.poisson(&NodeSpread::all(nodes), PoissonLoad::of(5_000.0), SECOND, 13 * SECOND);
        scenario.arrivals = workload.done();
        scenario.quiet_ns = 15 * SECOND;
        let (_, report) = run_checked(&scenario);
        assert!(
            report.overshoot_percent <= 10.0,
            "N = {nodes}: {} % over",
            report.overshoot_percent
        );
    }
}

#[test]
fn a_slow_peer_whose_queue_is_full_is_lost_and_comes_back() {
    let mut scenario = flow(3, default_limit(), 1500.0, 12, 9);
    scenario.links.bytes_per_s[2] = Some(1_500);
    scenario.links.queue_bytes_max = 2_000;
    let (_, report) = run_checked(&scenario);
    assert!(report.overshoot_percent <= 10.0, "{} % over", report.overshoot_percent);
}
