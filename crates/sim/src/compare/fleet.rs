//! Runs the traffic of a comparison on a simulated cluster. The seed picks the node of each call.

use super::meter::{DecisionMeter, PeakWindow};
use super::parameters::ComparedParameters;
use super::series::Series;
use super::{ComparisonSetup, KEY, bin_ns, start_unix_ns};
use crate::clock::SECOND;
use crate::scenario::{Mode, Scenario, SimAlgorithm};
use crate::simulation::Simulation;

/// The largest simulated cluster. The work grows with the square of the size.
pub const NODES_MAX: usize = 10;
/// The longest traffic for a cluster, in nanoseconds. Half an hour takes a few seconds to simulate.
pub const DURATION_NS_MAX: u64 = 1_800 * SECOND;

/// What a cluster admitted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterMeasurements {
    /// The admitted calls.
    pub allowed: u64,
    /// The admitted units.
    pub units: u64,
    /// The two seconds with the most admitted units.
    pub worst_two_seconds: PeakWindow,
    /// The period of the limit with the most admitted units.
    pub worst_period: PeakWindow,
}

/// Runs the traffic of `setup` through `algorithm` on `nodes` nodes, in the default mode, with 1 ms
/// links, a `max_wait` of 5 ms and exact clocks.
///
/// # Errors
/// Fails with a message for the user if the parameters cannot be simulated.
pub fn run_on_cluster(
    setup: &ComparisonSetup,
    algorithm: SimAlgorithm,
    nodes: usize,
) -> Result<ClusterMeasurements, String> {
    let parameters = &setup.parameters;
    if setup.traffic.duration_ns(parameters) > DURATION_NS_MAX {
        return Err(format!(
            "a cluster is simulated for {} s at most; use a shorter period, such as a tenth of \
             the period with a tenth of the limit",
            DURATION_NS_MAX / SECOND
        ));
    }
    // Reject invalid parameters with the same message as the standalone node.
    parameters.plan(algorithm)?;
    let mut scenario = scenario(algorithm, parameters, setup.seed, nodes);
    scenario.arrivals = setup.traffic.arrivals(parameters, setup.seed, nodes)?;
    let arrivals = scenario.arrivals.clone();
    let record = Simulation::run(scenario)?;
    let start_ns = start_unix_ns(parameters.rate.period_ns);
    // Deferred checks and queue delays change the order, so sort by the time at which calls
    // proceed.
    let mut admitted: Vec<(u64, u64)> = Vec::new();
    for (arrival, outcome) in arrivals.iter().zip(&record.outcomes).filter(|(_, it)| it.allowed) {
        let at_ns = u64::try_from(record.scenario_ns(outcome.at_ns))
            .expect("requests arrive after the warm-up");
        let at_ns = at_ns.saturating_add(outcome.delay_ns);
        admitted.push((start_ns.saturating_add(at_ns), arrival.cost));
    }
    admitted.sort_unstable();
    let series = Series::new(start_ns, bin_ns(parameters.rate));
    let mut meter = DecisionMeter::new(parameters.rate.period_ns, 1, series);
    for (at_ns, cost) in admitted {
        meter.admit(at_ns, KEY, cost, 0);
    }
    let measurements = meter.finish();
    Ok(ClusterMeasurements {
        allowed: measurements.allowed,
        units: measurements.units,
        worst_two_seconds: measurements.worst_two_seconds,
        worst_period: measurements.worst_period,
    })
}

/// A cluster without faults or requests.
fn scenario(
    algorithm: SimAlgorithm,
    parameters: &ComparedParameters,
    seed: u64,
    nodes: usize,
) -> Scenario {
    let mut scenario =
        Scenario::new(nodes, parameters.spec(algorithm), seed).in_mode(Mode::Default);
    scenario.unix_ns = start_unix_ns(parameters.rate.period_ns);
    // Inspect rarely: a comparison ignores the invariants, which the simulator's own runs check.
    scenario.inspect_every_ns = SECOND;
    scenario
}

#[cfg(test)]
mod tests {
    use limiter::Rate;

    use super::*;
    use crate::compare::TrafficPattern;

    fn setup(count: u64, period_ns: u64, traffic: TrafficPattern) -> ComparisonSetup {
        let parameters = ComparedParameters { rate: Rate { count, period_ns }, burst: count };
        ComparisonSetup { parameters, traffic, seed: 7, algorithms: SimAlgorithm::ALL.to_vec() }
    }

    #[test]
    fn a_cluster_admits_about_as_much_as_one_node_with_every_algorithm() {
        for traffic in [TrafficPattern::Steady, TrafficPattern::WindowEdge] {
            let setup = setup(200, 4 * SECOND, traffic);
            let alone = crate::compare::compare(&setup).unwrap();
            for (algorithm, alone) in alone.lanes {
                let alone = alone.unwrap();
                let fleet = run_on_cluster(&setup, algorithm, 3).unwrap();
                let what = format!("{} {}: {fleet:?}", traffic.name(), algorithm.as_str());
                assert!(fleet.units.abs_diff(alone.units) * 20 <= alone.units, "{what}");
                assert_eq!(fleet.allowed, fleet.units, "{what}");
                let (fullest, one) = (fleet.worst_two_seconds.units, alone.worst_two_seconds.units);
                // A node's queue learns of its peers' usage only after a delay.
                assert!(fullest.abs_diff(one) * 10 <= one, "{what}: {one}");
            }
        }
    }

    #[test]
    fn a_traffic_that_would_take_hours_is_refused() {
        let setup = setup(100, 600 * SECOND, TrafficPattern::Steady);
        let error = run_on_cluster(&setup, SimAlgorithm::TokenBucket, 3).unwrap_err();
        assert!(error.contains("1800 s at most"), "{error}");
    }
}
