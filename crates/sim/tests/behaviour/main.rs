//! Tests the guarantees of whole clusters under injected faults. A failure prints its seed.
#![expect(clippy::unwrap_used, reason = "an invalid scenario should fail the test")]

mod algorithms;
mod attacks;
mod blips;
mod cuts;
mod found;
mod last_units;
mod levels;
mod loads;
mod operations;
mod parts;
mod replay;
mod reservations;
mod restarts;
mod seeds;

use sim::clock::SECOND;
use sim::workload::{Load, Spread, Workload};
use sim::{Allowed, Record, Report, Scenario, simulate};

/// Runs a scenario, and asserts that every invariant holds and that the cluster settles.
fn hold(scenario: &Scenario) -> (Record, Report) {
    let (record, report) = simulate(scenario).unwrap();
    let what = format!("N = {}, seed {}", scenario.nodes, scenario.seed);
    assert!(record.broken.is_empty(), "{what}: {:#?}", record.broken);
    assert!(record.stuck.is_empty(), "{what}: {:#?}", record.stuck);
    (record, report)
}

/// A burst of 1000 units, refilled at 1000 per second.
fn usual() -> Allowed {
    Allowed::balanced(1000, 1000, SECOND)
}

/// A Poisson load, spread evenly over all nodes.
fn flow(nodes: usize, allowed: Allowed, per_s: f64, for_s: u64, seed: u64) -> Scenario {
    let mut scenario = Scenario::new(nodes, allowed, seed);
    let mut workload = Workload::new(seed);
    workload.poisson(&Spread::all(nodes), Load::of(per_s), 0, for_s * SECOND);
    scenario.arrivals = workload.done();
    scenario
}
