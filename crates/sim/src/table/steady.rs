//! Table rows for steady loads: rejections, utilisation, fairness, messages and drift.
#![expect(clippy::float_arithmetic, reason = "floats only summarise finished runs")]

use super::{RequirementRow, RowRunner, SIZES, keep_max, keep_min};
use crate::clock::SECOND;
use crate::report::percent;
use crate::scenario::{LimitSpec, Scenario};
use crate::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};

pub(super) const ROWS: &[RequirementRow] = &[
    RequirementRow {
        requirement: "1. at 0.95x, any spread: no rejection, overshoot 0",
        figures: "rejected of 3 x 57,000; overshoot",
        reference: ["0; 0.0", "0; 0.0", "0; 0.0", "0; 0.0", "0; 0.0"],
        sizes: &SIZES,
        make: within,
    },
    RequirementRow {
        requirement: "2. 1.5x: utilisation >= 99 %, overshoot <= 2",
        figures: "least utilisation; overshoot",
        reference: ["99.71 %; 0.0", "99.69 %; 0.0", "99.50 %; 0.0", "99.38 %; 0.0", "99.30 %; 0.0"],
        sizes: &SIZES,
        make: above,
    },
    RequirementRow {
        requirement: "3. 20x: overshoot <= 9 in all windows, <= 1 in any 10 s",
        figures: "overshoot; 10 s; utilisation",
        reference: [
            "0.8; 0.00; 100.0 %",
            "1.5; 0.00; 100.0 %",
            "1.4; 0.00; 100.0 %",
            "5.4; 0.20; 100.1 %",
            "5.3; 0.00; 99.9 %",
        ],
        sizes: &SIZES,
        make: flood,
    },
    RequirementRow {
        requirement: "6. Jain's fairness index >= 0.95 at 1.5x and 20x, B >= 3 r D",
        figures: "1.5x; 20x",
        reference: ["0.996; 0.999", "0.989; 0.981", "0.978; 0.964", "0.997; 0.999", "0.999; 1.000"],
        sizes: &SIZES,
        make: fairness,
    },
    RequirementRow {
        requirement: "7. quiet nodes next to a 20x flooder: >= 98.5 % admitted",
        figures: "lowest share admitted",
        reference: ["99.16 %", "99.49 %", "100.00 %", "100.00 %", "100.00 %"],
        sizes: &SIZES,
        make: quiet_during_flood,
    },
    RequirementRow {
        requirement: "14. batches per node in the worst second: <= 24 at 0.95x, <= 125 in all \
                      cases",
        figures: "0.95x; 1.5x B = 50; 20x",
        reference: ["11; 117; 26", "19; 115; 21", "21; 112; 22", "19; 104; 18", "10; 43; 13"],
        sizes: &SIZES,
        make: messages,
    },
    RequirementRow {
        requirement: "16. 100 ppm between clocks, 1.5x for 1500 s: least share >= 0.4 of 0.67",
        figures: "least / most; overshoot",
        reference: ["0.62 / 0.71", "0.55 / 0.76", "0.46 / 0.78", "", ""],
        sizes: &[2, 3, 5],
        make: drift,
    },
    RequirementRow {
        requirement: "18. B = 10^7, 115/s, 0.9x for 600 s: level >= 0.999 B",
        figures: "least level / B",
        reference: ["1.00000", "", "", "1.00000", ""],
        sizes: &[2, 10],
        make: large_bucket,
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

fn within(runner: &mut RowRunner, nodes: usize) -> Result<String, String> {
    let (mut rejected, mut overshoot) = (0, 0.0);
    for seed in 1..=3 {
        for spread in [NodeSpread::all(nodes), NodeSpread::Zipf(nodes), NodeSpread::one(0)] {
            let report =
                runner.simulate(&flow(nodes, default_limit(), seed, (&spread, 950.0, 20)))?;
            rejected += report.rejected;
            keep_max(&mut overshoot, report.overshoot_percent);
        }
    }
    Ok(format!("{rejected}; {overshoot:.1}"))
}

fn above(runner: &mut RowRunner, nodes: usize) -> Result<String, String> {
    let (mut used, mut overshoot) = (f64::INFINITY, 0.0);
    let spreads = [
        NodeSpread::all(nodes),
        NodeSpread::Zipf(nodes),
        NodeSpread::one(0),
        NodeSpread::Rotating(nodes),
    ];
    for seed in 1..=2 {
        for spread in &spreads {
            let report =
                runner.simulate(&flow(nodes, default_limit(), seed, (spread, 1500.0, 30)))?;
            keep_min(&mut used, report.utilisation_percent);
            keep_max(&mut overshoot, report.overshoot_percent);
        }
    }
    Ok(format!("{used:.2} %; {overshoot:.1}"))
}

fn flood(runner: &mut RowRunner, nodes: usize) -> Result<String, String> {
    let (mut used, mut overshoot, mut ten_s) = (f64::INFINITY, 0.0, 0.0);
    for seed in 1..=3 {
        let spread = NodeSpread::all(nodes);
        let report =
            runner.simulate(&flow(nodes, default_limit(), seed, (&spread, 20_000.0, 20)))?;
        keep_min(&mut used, report.utilisation_percent);
        keep_max(&mut overshoot, report.overshoot_percent);
        keep_max(&mut ten_s, report.ten_s_percent);
    }
    Ok(format!("{overshoot:.1}; {ten_s:.2}; {used:.1} %"))
}

fn fairness(runner: &mut RowRunner, nodes: usize) -> Result<String, String> {
    let spread = NodeSpread::all(nodes);
    let some = runner.simulate(&flow(nodes, default_limit(), 1, (&spread, 1500.0, 30)))?;
    let much = runner.simulate(&flow(nodes, default_limit(), 1, (&spread, 20_000.0, 20)))?;
    Ok(format!("{:.3}; {:.3}", some.jain, much.jain))
}

fn quiet_during_flood(runner: &mut RowRunner, nodes: usize) -> Result<String, String> {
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
    Ok(format!("{:.2} %", (1..nodes).map(admitted).fold(f64::INFINITY, f64::min)))
}

fn messages(runner: &mut RowRunner, nodes: usize) -> Result<String, String> {
    let spread = NodeSpread::all(nodes);
    let small = LimitSpec::balanced(50, 1000, SECOND);
    let within = runner.simulate(&flow(nodes, default_limit(), 1, (&spread, 950.0, 20)))?;
    let above = runner.simulate(&flow(nodes, small, 1, (&spread, 1500.0, 20)))?;
    let flood = runner.simulate(&flow(nodes, default_limit(), 1, (&spread, 20_000.0, 10)))?;
    Ok(format!("{}; {}; {}", within.batches_max, above.batches_max, flood.batches_max))
}

fn drift(runner: &mut RowRunner, nodes: usize) -> Result<String, String> {
    let mut scenario = flow(nodes, default_limit(), 1, (&NodeSpread::all(nodes), 1500.0, 1500));
    for node in 0..nodes {
        let rate_ppm = i32::try_from(100 * node / (nodes - 1)).expect("it is at most 100") - 50;
        scenario.drift(node, rate_ppm);
    }
    scenario.inspect_every_ns = SECOND;
    let (record, report) = runner.record(&scenario)?;
    let mut shares = vec![(0.0, 0.0); nodes];
    for (arrival, outcome) in scenario.arrivals.iter().zip(&record.outcomes) {
        if arrival.at_ns > 1470 * SECOND {
            let (admitted, requested) = &mut shares[arrival.node];
            *requested += 1.0;
            *admitted += if outcome.allowed { 1.0 } else { 0.0 };
        }
    }
    let shares = shares.iter().map(|(admitted, requested)| admitted / requested);
    let least = shares.clone().fold(f64::INFINITY, f64::min);
    let most = shares.fold(0.0, f64::max);
    Ok(format!("{least:.2} / {most:.2}; {:.1}", report.overshoot_percent))
}

fn large_bucket(runner: &mut RowRunner, nodes: usize) -> Result<String, String> {
    let spec = LimitSpec::balanced(10_000_000, 115, SECOND);
    let mut scenario = flow(nodes, spec, 1, (&NodeSpread::all(nodes), 115.0 * 0.9, 600));
    scenario.probes.push(602 * SECOND);
    let (record, _) = runner.record(&scenario)?;
    let full = spec.burst as f64 * record.overshoot[0].per_unit as f64;
    let levels = record.probes.iter().flat_map(|probe| &probe.levels);
    let least = levels.map(|level| *level as f64 / full).fold(f64::INFINITY, f64::min);
    Ok(format!("{least:.5}"))
}
