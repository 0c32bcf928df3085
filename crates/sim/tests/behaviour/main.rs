//! Tests the guarantees of whole clusters under injected faults. A failure prints its seed.
#![expect(clippy::unwrap_used, reason = "an invalid scenario should fail the test")]

mod algorithms;
mod attacks;
mod earmarks;
mod flapping;
mod fleets;
mod found;
mod gateways;
mod last_units;
mod levels;
mod lives;
mod loads;
mod operations;
mod outages;
mod overdrafts;
mod partition_quotas;
mod partitions;
mod replay;
mod restarts;
mod seeds;
mod stragglers;
mod worst_case;

use sim::clock::SECOND;
use sim::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};
use sim::{LimitSpec, RunRecord, Scenario, SimReport, simulate};

/// Runs a scenario, and asserts that every invariant holds and that the cluster settles.
fn run_checked(scenario: &Scenario) -> (RunRecord, SimReport) {
    let (record, report) = simulate(scenario).unwrap();
    let what = format!("N = {}, seed {}", scenario.nodes, scenario.seed);
    assert!(record.violations.is_empty(), "{what}: {:#?}", record.violations);
    assert!(record.stuck.is_empty(), "{what}: {:#?}", record.stuck);
    (record, report)
}

/// Returns `all` under `scripts/long variants`, and `quick` in the default run.
#[expect(clippy::disallowed_methods, reason = "a test has no other way to take an argument")]
fn quick_or_all<T>(quick: T, all: T) -> T {
    if std::env::var_os("RLNODE_TEST_VARIANTS").is_some() { all } else { quick }
}

/// A burst of 1000 units, refilled at 1000 per second.
fn default_limit() -> LimitSpec {
    LimitSpec::balanced(1000, 1000, SECOND)
}

/// A Poisson load, spread evenly over all nodes.
fn flow(nodes: usize, spec: LimitSpec, per_s: f64, for_s: u64, seed: u64) -> Scenario {
    let mut scenario = Scenario::new(nodes, spec, seed);
    let mut workload = WorkloadBuilder::new(seed);
    workload.poisson(&NodeSpread::all(nodes), PoissonLoad::of(per_s), 0, for_s * SECOND);
    scenario.arrivals = workload.done();
    scenario
}
