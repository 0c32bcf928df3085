//! Table rows for slow limits: short outages and long partitions.
#![expect(clippy::float_arithmetic, reason = "floats only summarise finished runs")]

use super::faults::partition;
use super::figure::{Figure, OVERSHOOT, UTILISATION};
use super::{Measured, RequirementRow, RowRunner, SIZES, keep_max, keep_min};
use crate::clock::{MS, SECOND};
use crate::outage::{OutageKind, outage};
use crate::scenario::{LimitSpec, Scenario, halves};
use crate::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};

const HOUR: u64 = 3_600 * SECOND;
const DAY: u64 = 24 * HOUR;
const SOME: [usize; 4] = [2, 3, 5, 10];

const UNITS_OVER: Figure = Figure::new("units over", 1);
const LEVEL_ERROR: Figure = Figure::new("level error", 2).at_most(1.0);
const LOWEST_ERROR: Figure = Figure::new("lowest level error", 1);
const HIGHEST_ERROR: Figure = Figure::new("highest", 1).at_most(0.0);

pub(super) const ROWS: &[RequirementRow] = &[
    RequirementRow {
        number: 13,
        scenario: "100/h, a pause, partition or crash of 2 s",
        figures: &[
            UTILISATION.at_least(99.0),
            UNITS_OVER.at_most(0.0).by_default_per_peer(2.0),
            LEVEL_ERROR,
        ],
        sizes: &SIZES,
        measure: |runner, nodes| outages(runner, nodes, LimitSpec::balanced(100, 100, HOUR), 1),
    },
    RequirementRow {
        number: 13,
        scenario: "100/h, 20 such outages",
        figures: &[
            UTILISATION.at_least(99.0),
            UNITS_OVER.at_most(0.0).by_default_per_peer(2.0),
            LEVEL_ERROR,
        ],
        sizes: &SOME,
        measure: |runner, nodes| outages(runner, nodes, LimitSpec::balanced(100, 100, HOUR), 20),
    },
    RequirementRow {
        number: 13,
        scenario: "10,000/day, a pause, partition or crash of 2 s",
        figures: &[UTILISATION.at_least(99.0), UNITS_OVER.at_most(10.0), LEVEL_ERROR],
        sizes: &SIZES,
        measure: |runner, nodes| {
            outages(runner, nodes, LimitSpec::balanced(10_000, 10_000, DAY), 1)
        },
    },
    RequirementRow {
        number: 13,
        scenario: "10,000/day, 20 such outages",
        figures: &[UTILISATION.at_least(99.0), UNITS_OVER.at_most(10.0), LEVEL_ERROR],
        sizes: &SOME,
        measure: |runner, nodes| {
            outages(runner, nodes, LimitSpec::balanced(10_000, 10_000, DAY), 20)
        },
    },
    RequirementRow {
        number: 13,
        scenario: "1000/s, a pause, partition or crash of 2 s",
        figures: &[UTILISATION.at_least(99.0), UNITS_OVER.at_most(0.0), LEVEL_ERROR],
        sizes: &SIZES,
        measure: |runner, nodes| outages(runner, nodes, LimitSpec::balanced(1000, 1000, SECOND), 1),
    },
    RequirementRow {
        number: 13,
        scenario: "1000/s, 20 such outages",
        figures: &[UTILISATION.at_least(99.0), UNITS_OVER.at_most(0.0), LEVEL_ERROR],
        sizes: &SOME,
        measure: |runner, nodes| {
            outages(runner, nodes, LimitSpec::balanced(1000, 1000, SECOND), 20)
        },
    },
    RequirementRow {
        number: 13,
        scenario: "100/h, two halves for 2 h, 0.4x on both",
        figures: &[
            OVERSHOOT.at_most(0.0),
            UTILISATION.at_least(99.0),
            LOWEST_ERROR.at_least(-1.0),
            HIGHEST_ERROR,
        ],
        sizes: &SOME,
        measure: |runner, nodes| long_partition(runner, nodes, false, 0.4),
    },
    RequirementRow {
        number: 13,
        scenario: "100/h, two halves for 2 h, 1.5x on both",
        figures: &[
            OVERSHOOT.at_most(0.0),
            UTILISATION.at_least(95.0),
            LOWEST_ERROR.at_least(-5.0),
            HIGHEST_ERROR,
        ],
        sizes: &SOME,
        measure: |runner, nodes| long_partition(runner, nodes, false, 1.5),
    },
    RequirementRow {
        number: 13,
        scenario: "100/h, two halves for 2 h, 0.4x on one",
        figures: &[
            OVERSHOOT.at_most(0.0),
            UTILISATION.at_least(99.0),
            LOWEST_ERROR.at_least(-50.0),
            HIGHEST_ERROR,
        ],
        sizes: &SOME,
        measure: |runner, nodes| long_partition(runner, nodes, true, 0.4),
    },
    RequirementRow {
        number: 13,
        scenario: "100/h, two halves for 2 h, 1.5x on one",
        figures: &[
            OVERSHOOT.at_most(0.0),
            UTILISATION.at_least(33.0),
            LOWEST_ERROR.at_least(-50.0),
            HIGHEST_ERROR,
        ],
        sizes: &SOME,
        measure: |runner, nodes| long_partition(runner, nodes, true, 1.5),
    },
];

fn outages(runner: &mut RowRunner, nodes: usize, spec: LimitSpec, times: u64) -> Measured {
    let (mut used, mut over, mut error) = (f64::INFINITY, 0.0, 0.0);
    let seeds = if nodes > 10 || spec.burst > 1_000 { 1 } else { runner.extent(3, 1) };
    for kind in OutageKind::ALL {
        for seed in 1..=seeds {
            let report = runner.simulate(&outage(nodes, kind, times, spec, seed))?;
            keep_min(&mut used, report.utilisation_percent);
            keep_max(&mut over, report.overshoot_units);
            keep_max(&mut error, report.level_error());
        }
    }
    Ok(vec![used, over, error])
}

/// Splits the cluster in half for two hours, without forgetting members. One side or both get
/// `times` the rate of a limit of 100/h.
fn long_partition(runner: &mut RowRunner, nodes: usize, one_side: bool, times: f64) -> Measured {
    // A brief run has as many requests and as much refill in less time.
    let period_ns = runner.extent(HOUR, HOUR / 20);
    let for_ns = 2 * period_ns;
    let mut scenario = Scenario::new(nodes, LimitSpec::balanced(100, 100, period_ns), 3);
    scenario.forget_after_ns = DAY;
    scenario.links.partitions = vec![partition(10 * SECOND, 10 * SECOND + for_ns, halves(nodes))];
    let mut workload = WorkloadBuilder::new(5);
    let side = if one_side { (nodes / 2).max(1) } else { nodes };
    let load = PoissonLoad::of(100.0 / (period_ns / SECOND) as f64 * times);
    workload.poisson(&NodeSpread::all(side), load, 0, for_ns + 10 * SECOND);
    scenario.arrivals = workload.done();
    scenario.probes.push(for_ns + 11_500 * MS);
    scenario.end_ns = for_ns + 20 * SECOND;
    scenario.inspect_every_ns = 5 * SECOND;
    let report = runner.simulate(&scenario)?;
    let highest = if report.probes_missed > 0 { f64::INFINITY } else { report.level_high };
    Ok(vec![report.overshoot_percent, report.utilisation_percent, report.level_low, highest])
}
