//! Table rows for steady loads: rejections, utilisation, fairness, messages and drift.
#![expect(clippy::float_arithmetic, reason = "floats only summarise finished runs")]

use super::figure::{Figure, OVERSHOOT, UTILISATION};
use super::{Measured, RequirementRow, RowRunner, SIZES, higher, keep_max, keep_min, lower};
use crate::clock::SECOND;
use crate::report::percent;
use crate::scenario::{LimitSpec, Scenario};
use crate::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};

pub(super) const ROWS: &[RequirementRow] = &[
    RequirementRow {
        number: 1,
        scenario: "0.95x, spread evenly, skewed, or on one node",
        figures: &[Figure::new("denials", 0).at_most(0.0), OVERSHOOT.at_most(0.0)],
        sizes: &SIZES,
        measure: within,
    },
    RequirementRow {
        number: 2,
        scenario: "1.5x, with those spreads or a rotating one",
        figures: &[UTILISATION.at_least(99.0), OVERSHOOT.at_most(2.0).by_default_per_peer(10.0)],
        sizes: &SIZES,
        measure: above,
    },
    RequirementRow {
        number: 3,
        scenario: "20x",
        figures: &[
            OVERSHOOT.at_most(9.0).by_default_per_peer(25.0),
            Figure::new("% over in any 10 s", 2).at_most(1.0).by_default_per_peer(0.25),
            UTILISATION.at_least(99.0),
        ],
        sizes: &SIZES,
        measure: flood,
    },
    RequirementRow {
        number: 6,
        scenario: "fairness between nodes",
        figures: &[
            Figure::new("Jain's index at 1.5x", 3).at_least(0.95).by_default_at_least(0.85),
            Figure::new("at 20x", 3).at_least(0.95),
        ],
        sizes: &SIZES,
        measure: fairness,
    },
    RequirementRow {
        number: 7,
        scenario: "quiet nodes beside one at 20x",
        figures: &[Figure::new("least % admitted", 2).at_least(98.5).by_default_at_least(85.0)],
        sizes: &SIZES,
        measure: quiet_during_flood,
    },
    RequirementRow {
        number: 14,
        scenario: "batches per node in the worst second",
        figures: &[
            Figure::new("at 0.95x", 0).at_most(24.0),
            Figure::new("at 1.5x with B = 50", 0).at_most(125.0).by_default_at_most(505.0),
            Figure::new("at 20x", 0).at_most(125.0),
        ],
        sizes: &SIZES,
        measure: messages,
    },
    RequirementRow {
        number: 16,
        scenario: "clocks 100 ppm apart, after 1500 s at 1.5x",
        figures: &[
            Figure::new("least fraction that a node admits", 2)
                .at_least(0.4)
                .by_default_at_least(0.1),
            Figure::new("most", 2),
            OVERSHOOT.at_most(2.0).by_default_per_peer(10.0),
        ],
        sizes: &[2, 3, 5],
        measure: drift,
    },
    RequirementRow {
        number: 18,
        scenario: "B = 10^7, 115/s, after 600 s at 0.9x",
        figures: &[Figure::new("least level / B", 5).at_least(0.999)],
        sizes: &[2, 10],
        measure: large_bucket,
    },
];

/// A burst of 1000 units, refilled at 1000 per second.
pub(super) fn default_limit() -> LimitSpec {
    LimitSpec::balanced(1000, 1000, SECOND)
}

/// A Poisson load of `per_s` requests per second, for `for_s` seconds.
pub(super) fn flow(
    nodes: usize,
    spec: LimitSpec,
    seed: u64,
    (spread, per_s, for_s): (&NodeSpread, f64, u64),
) -> Scenario {
    let mut scenario = Scenario::new(nodes, spec, seed);
    let mut workload = WorkloadBuilder::new(seed * 77 + 1);
    workload.poisson(spread, PoissonLoad::of(per_s), 0, for_s * SECOND);
    scenario.arrivals = workload.done();
    scenario
}

fn within(runner: &mut RowRunner, nodes: usize) -> Measured {
    let (mut rejected, mut overshoot) = (0, 0.0);
    for seed in 1..=runner.extent(3, 1) {
        for spread in [NodeSpread::all(nodes), NodeSpread::Zipf(nodes), NodeSpread::one(0)] {
            let report =
                runner.simulate(&flow(nodes, default_limit(), seed, (&spread, 950.0, 20)))?;
            rejected += report.rejected;
            keep_max(&mut overshoot, report.overshoot_percent);
        }
    }
    Ok(vec![rejected as f64, overshoot])
}

fn above(runner: &mut RowRunner, nodes: usize) -> Measured {
    let (mut used, mut overshoot) = (f64::INFINITY, 0.0);
    let spreads = [
        NodeSpread::all(nodes),
        NodeSpread::Zipf(nodes),
        NodeSpread::one(0),
        NodeSpread::Rotating(nodes),
    ];
    for seed in 1..=runner.extent(2, 1) {
        for spread in &spreads {
            let report =
                runner.simulate(&flow(nodes, default_limit(), seed, (spread, 1500.0, 30)))?;
            keep_min(&mut used, report.utilisation_percent);
            keep_max(&mut overshoot, report.overshoot_percent);
        }
    }
    Ok(vec![used, overshoot])
}

fn flood(runner: &mut RowRunner, nodes: usize) -> Measured {
    let (mut used, mut overshoot, mut ten_s) = (f64::INFINITY, 0.0, 0.0);
    for seed in 1..=runner.extent(3, 1) {
        let spread = NodeSpread::all(nodes);
        let report =
            runner.simulate(&flow(nodes, default_limit(), seed, (&spread, 20_000.0, 20)))?;
        keep_min(&mut used, report.utilisation_percent);
        keep_max(&mut overshoot, report.overshoot_percent);
        keep_max(&mut ten_s, report.ten_s_percent);
    }
    Ok(vec![overshoot, ten_s, used])
}

fn fairness(runner: &mut RowRunner, nodes: usize) -> Measured {
    let spread = NodeSpread::all(nodes);
    let some = runner.simulate(&flow(nodes, default_limit(), 1, (&spread, 1500.0, 30)))?;
    let much = runner.simulate(&flow(nodes, default_limit(), 1, (&spread, 20_000.0, 20)))?;
    Ok(vec![some.jain, much.jain])
}

fn quiet_during_flood(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut scenario = Scenario::new(nodes, default_limit(), 1);
    let mut workload = WorkloadBuilder::new(13);
    workload.poisson(&NodeSpread::one(0), PoissonLoad::of(20_000.0), 5 * SECOND, 20 * SECOND);
    let each = f64::min(30.0, 500.0 / (nodes - 1) as f64);
    for node in 1..nodes {
        workload.poisson(&NodeSpread::one(node), PoissonLoad::of(each), 0, 20 * SECOND);
    }
    scenario.arrivals = workload.done();
    let report = runner.simulate(&scenario)?;
    let admitted = |node: usize| percent(report.admitted[node] as f64, report.offered[node] as f64);
    Ok(vec![(1..nodes).map(admitted).fold(f64::INFINITY, lower)])
}

fn messages(runner: &mut RowRunner, nodes: usize) -> Measured {
    let spread = NodeSpread::all(nodes);
    let small = LimitSpec::balanced(50, 1000, SECOND);
    let within = runner.simulate(&flow(nodes, default_limit(), 1, (&spread, 950.0, 20)))?;
    let above = runner.simulate(&flow(nodes, small, 1, (&spread, 1500.0, 20)))?;
    let flood = runner.simulate(&flow(nodes, default_limit(), 1, (&spread, 20_000.0, 10)))?;
    Ok([within, above, flood].map(|report| report.batches_max as f64).to_vec())
}

fn drift(runner: &mut RowRunner, nodes: usize) -> Measured {
    // A brief run lets the clocks drift as far apart in less time.
    let speed = runner.extent(1, 5);
    let for_s = 1500 / speed;
    let mut scenario = flow(nodes, default_limit(), 1, (&NodeSpread::all(nodes), 1500.0, for_s));
    for node in 0..nodes {
        let rate_ppm = i32::try_from(100 * node / (nodes - 1)).expect("it is at most 100") - 50;
        scenario.drift(node, rate_ppm * i32::try_from(speed).expect("it is at most 5"));
    }
    scenario.inspect_every_ns = SECOND;
    let (record, report) = runner.record(&scenario)?;
    let mut shares = vec![(0.0, 0.0); nodes];
    for (arrival, outcome) in scenario.arrivals.iter().zip(&record.outcomes) {
        if arrival.at_ns > (for_s - 30) * SECOND {
            let (admitted, requested) = &mut shares[arrival.node];
            *requested += 1.0;
            *admitted += if outcome.allowed { 1.0 } else { 0.0 };
        }
    }
    let shares = shares.iter().map(|(admitted, requested)| admitted / requested);
    let least = shares.clone().fold(f64::INFINITY, lower);
    let most = shares.fold(0.0, higher);
    Ok(vec![least, most, report.overshoot_percent])
}

fn large_bucket(runner: &mut RowRunner, nodes: usize) -> Measured {
    let spec = LimitSpec::balanced(10_000_000, 115, SECOND);
    let mut scenario = flow(nodes, spec, 1, (&NodeSpread::all(nodes), 115.0 * 0.9, 600));
    scenario.probes.push(602 * SECOND);
    let (record, _) = runner.record(&scenario)?;
    let full = spec.burst as f64 * record.overshoot[0].per_unit as f64;
    let levels = record.probes.iter().flat_map(|probe| &probe.levels);
    let least = levels.map(|level| *level as f64 / full).fold(f64::INFINITY, lower);
    Ok(vec![least])
}
