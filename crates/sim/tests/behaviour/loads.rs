//! Loads without faults: steady loads, floods, many hot keys, large costs and bursts.

use sim::clock::{MS, SECOND};
use sim::network::LinkMatrix;
use sim::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};
use sim::{LimitSpec, Scenario, SimAlgorithm};

use crate::{default_limit, flow, run_checked};

#[test]
fn a_load_within_the_limit_is_never_refused() {
    for nodes in [2, 3, 5] {
        for spread in [NodeSpread::all(nodes), NodeSpread::Zipf(nodes), NodeSpread::one(0)] {
            let mut scenario = Scenario::new(nodes, default_limit(), 1);
            let mut workload = WorkloadBuilder::new(nodes as u64);
            workload.poisson(&spread, PoissonLoad::of(950.0), 0, 8 * SECOND);
            scenario.arrivals = workload.done();
            let (_, report) = run_checked(&scenario);
            assert_eq!(report.rejected, 0, "N = {nodes}, {spread:?}");
        }
    }
}

#[test]
fn an_even_flood_is_let_through_at_the_limit_and_evenly() {
    for nodes in [2, 3, 5] {
        let (_, report) = run_checked(&flow(nodes, default_limit(), 20_000.0, 6, nodes as u64));
        assert!(
            report.overshoot_percent <= 9.0,
            "N = {nodes}: {} % over",
            report.overshoot_percent
        );
        assert!(report.utilisation_percent >= 99.0, "N = {nodes}: {report:?}");
        assert!(report.jain >= 0.95, "N = {nodes}: {}", report.jain);
    }
}

#[test]
fn many_hot_keys_share_the_budget_of_early_flushes() {
    let mut scenario = Scenario::new(3, LimitSpec::balanced(50, 100, SECOND), 6);
    scenario.keys = vec![0; 60];
    let mut workload = WorkloadBuilder::new(6);
    for key in 0..scenario.keys.len() {
        let load = PoissonLoad { key, per_s: 300.0, cost: 1 };
        workload.poisson(&NodeSpread::all(3), load, 0, 4 * SECOND);
    }
    scenario.arrivals = workload.done();
    let (_, report) = run_checked(&scenario);
    assert!(report.overshoot_percent <= 10.0, "{} % over", report.overshoot_percent);
    assert!(report.utilisation_percent >= 97.0, "{} %", report.utilisation_percent);
    // The flush budget is 100 batches per second. It excludes the batches that a node must publish
    // before it acknowledges a peer's claim: at most one per batch received.
    assert!(report.batches_max <= 300, "{} batches in a second", report.batches_max);
}

#[test]
fn large_costs_are_admitted_among_small_ones() {
    let mut scenario = Scenario::new(3, default_limit(), 10);
    let mut workload = WorkloadBuilder::new(10);
    workload.poisson(&NodeSpread::all(3), PoissonLoad::of(500.0), 0, 16 * SECOND);
    for turn in 0..7 {
        let node = workload.rng().index(3);
        workload.one((2 + 2 * turn) * SECOND, node, 0, 200);
    }
    scenario.arrivals = workload.done();
    let (record, report) = run_checked(&scenario);
    let costly = scenario.arrivals.iter().zip(&record.outcomes).filter(|(a, _)| a.cost > 1);
    assert_eq!(costly.filter(|(_, outcome)| outcome.allowed).count(), 7);
    assert!(report.overshoot_percent <= 5.0, "{} % over", report.overshoot_percent);
}

#[test]
fn a_burst_on_an_idle_key_waits_for_an_acknowledgement_and_passes() {
    let mut scenario = Scenario::new(5, LimitSpec::balanced(20, 1, SECOND), 9);
    let mut workload = WorkloadBuilder::new(9);
    (0..4).for_each(|turn| workload.burst(turn, 0, 8, (1 + 30 * turn as u64) * SECOND, MS));
    scenario.arrivals = workload.done();
    let (_, report) = run_checked(&scenario);
    assert_eq!(report.rejected, 0, "{report:?}");
    assert!(report.deferred_percent > 0.0 && report.wait_p99_ms <= 5.0, "{report:?}");
}

/// No check can wait, and no client retries. Each node's next check comes just after the units that
/// it kept have become free for its peers, so it must still be able to spend them.
#[test]
fn a_flood_of_costs_above_the_share_uses_up_each_window() {
    let limit = LimitSpec::balanced(100, 100, SECOND).with_max_wait(5 * MS);
    let mut scenario = Scenario::new(9, limit.by(SimAlgorithm::FixedWindow), 1);
    scenario.links = LinkMatrix::even(9, 20 * MS);
    let mut workload = WorkloadBuilder::new(1);
    (0..780).for_each(|k| workload.one(k as u64 * 12_800_000, k % 9, 0, 5));
    scenario.arrivals = workload.done();
    let (_, report) = run_checked(&scenario);
    assert!(report.utilisation_percent >= 98.0, "{report:?}");
}
