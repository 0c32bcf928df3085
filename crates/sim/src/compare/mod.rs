//! Runs the same traffic through every algorithm on virtual time, and measures admissions and
//! memory.
//!
//! Each algorithm runs in the real limiter, as a single limit with the same parameters. This module
//! reads no files and draws no pictures.

mod exact_node;
mod fleet;
mod lane;
mod memory;
mod meter;
mod parameters;
mod series;
#[cfg(test)]
mod tests;
mod traffic;

use limiter::Rate;

pub use crate::scenario::SimAlgorithm;
use crate::workload::Arrival;
pub use exact_node::ExactNode;
pub use fleet::{ClusterMeasurements, DURATION_NS_MAX, NODES_MAX, run_on_cluster};
pub use lane::{AlgorithmRun, ComparedCall, MEASURED_KEYS_MAX};
pub use memory::TableMemory;
pub use meter::{AlgorithmMeasurements, Delays, PeakWindow};
pub use parameters::ComparedParameters;
pub use series::{BINS_MAX, Series, SeriesBin};
pub use traffic::{LIMIT_MAX, TrafficPattern};

/// The input of a comparison.
#[derive(Clone, Debug)]
pub struct ComparisonSetup {
    /// The parameters that all algorithms share.
    pub parameters: ComparedParameters,
    /// The traffic.
    pub traffic: TrafficPattern,
    /// The seed of the traffic.
    pub seed: u64,
    /// The algorithms, in the order of the results.
    pub algorithms: Vec<SimAlgorithm>,
}

/// The results of a comparison.
#[derive(Clone, Debug)]
pub struct AlgorithmComparison {
    /// Unix time at which the traffic begins, in nanoseconds: a whole number of periods.
    pub start_unix_ns: u64,
    /// The duration of the traffic, in nanoseconds.
    pub duration_ns: u64,
    /// The number of calls.
    pub calls: u64,
    /// Each algorithm's measurements, or the reason why it does not support the parameters.
    pub lanes: Vec<(SimAlgorithm, Result<AlgorithmMeasurements, String>)>,
}

/// The key of all generated calls.
const KEY: &[u8] = b"client-1";

/// Runs the traffic of `setup` through each of its algorithms, on a standalone node.
///
/// # Errors
/// Fails with a message for the user if no traffic can be generated for the parameters. If only one
/// algorithm rejects them, its entry in the results has the error.
pub fn compare(setup: &ComparisonSetup) -> Result<AlgorithmComparison, String> {
    let arrivals = setup.traffic.arrivals(&setup.parameters, setup.seed, 1)?;
    let start_unix_ns = start_unix_ns(setup.parameters.rate.period_ns);
    let parameters = &setup.parameters;
    let run = |algorithm: SimAlgorithm| {
        let mut measurements = run(algorithm, parameters, start_unix_ns, &arrivals)?;
        measurements.memory = memory::measure(algorithm, parameters, start_unix_ns, &arrivals)?;
        Ok(measurements)
    };
    let lanes = setup.algorithms.iter().map(|algorithm| (*algorithm, run(*algorithm)));
    Ok(AlgorithmComparison {
        start_unix_ns,
        duration_ns: setup.traffic.duration_ns(&setup.parameters),
        calls: arrivals.len() as u64,
        lanes: lanes.collect(),
    })
}

fn run(
    algorithm: SimAlgorithm,
    parameters: &ComparedParameters,
    start_unix_ns: u64,
    arrivals: &[Arrival],
) -> Result<AlgorithmMeasurements, String> {
    let bin_ns = bin_ns(parameters.rate);
    let mut lane = AlgorithmRun::new(algorithm, parameters, start_unix_ns, bin_ns)?;
    for arrival in arrivals {
        let unix_ns = start_unix_ns.saturating_add(arrival.at_ns);
        let call = ComparedCall { unix_ns, key: KEY, cost: arrival.cost };
        lane.handle_call(&call).map_err(|error| error.to_string())?;
    }
    Ok(lane.finish())
}

/// The first multiple of the period from Monday, 5 January 2026, 0:00 UTC. The traffic starts then,
/// so that it is aligned with the windows.
fn start_unix_ns(period_ns: u64) -> u64 {
    const BASE_NS: u64 = 1_767_571_200 * crate::clock::SECOND;
    // This cannot overflow: the result is either the period itself or below twice the base.
    BASE_NS.next_multiple_of(period_ns.max(1))
}

/// A period has 48 bins, so that a picture shows the detail within it.
fn bin_ns(rate: Rate) -> u64 {
    (rate.period_ns / 48).max(crate::clock::MS)
}
