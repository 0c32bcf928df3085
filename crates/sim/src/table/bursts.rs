//! Table rows for bursts, small buckets, large costs and waits.
#![expect(clippy::float_arithmetic, reason = "floats only summarise finished runs")]

use super::figure::{Figure, OVERSHOOT, UTILISATION};
use super::steady::{default_limit, flow};
use super::{Measured, RequirementRow, RowRunner, SIZES, keep_max};
use crate::clock::{MS, SECOND};
use crate::fleet::LAN_NS;
use crate::network::LinkMatrix;
use crate::report::percent;
use crate::scenario::{LimitSpec, Scenario};
use crate::workload::{NodeSpread, PoissonLoad, WorkloadBuilder, seconds};

const HOUR: u64 = 3_600 * SECOND;

pub(super) const ROWS: &[RequirementRow] = &[
    RequirementRow {
        number: 4,
        scenario: "B on every node at once",
        figures: &[
            Figure::new("overshoot if within 5 ms", 1).at_most(5.0),
            Figure::new("within 100 ms", 1).at_most(5.0).by_default_per_peer(10.0),
            Figure::new("within 3 ms after two nodes at 0.95x", 1).at_most(5.0),
        ],
        sizes: &SIZES,
        measure: everywhere_at_once,
    },
    RequirementRow {
        number: 4,
        scenario: "one caller, each request at the next node and 1 ms later",
        figures: &[
            Figure::new("units over with B = 10, 5/s", 1)
                .at_most(2.0)
                .by_default_per_peer(1.0)
                .up_to_nodes(10),
            Figure::new("with 100/min", 1).at_most(2.0).by_default_per_peer(1.0).up_to_nodes(10),
        ],
        sizes: &[2, 3, 5, 10],
        measure: round_robin,
    },
    RequirementRow {
        number: 5,
        scenario: "usage just under the flush threshold, then a burst",
        figures: &[
            OVERSHOOT.at_most(20.0).by_default_per_peer(10.0),
            Figure::new("beside a key that uses up the flush budget", 1)
                .at_most(20.0)
                .by_default_per_peer(10.0),
        ],
        sizes: &[2, 3, 5, 10],
        measure: under_flush_threshold,
    },
    RequirementRow {
        number: 8,
        scenario: "8 calls in 1 ms, B = 20, 1/s",
        figures: &[
            UTILISATION.at_least(99.0),
            Figure::new("% deferred", 0),
            Figure::new("p50 in ms", 1),
            Figure::new("p99 in ms", 1).at_most(5.0),
        ],
        sizes: &SIZES,
        measure: |runner, nodes| page_loads(runner, nodes, 8),
    },
    RequirementRow {
        number: 8,
        scenario: "16 calls in 1 ms, B = 20, 1/s",
        figures: &[
            UTILISATION.at_least(99.0),
            Figure::new("% deferred", 0),
            Figure::new("p50 in ms", 1),
            Figure::new("p99 in ms", 1).at_most(5.0),
        ],
        sizes: &SIZES,
        measure: |runner, nodes| page_loads(runner, nodes, 16),
    },
    RequirementRow {
        number: 8,
        scenario: "20 calls in 1 ms, B = 20, 1/s",
        figures: &[
            UTILISATION.at_least(80.0),
            Figure::new("% deferred", 0),
            Figure::new("p50 in ms", 1),
            Figure::new("p99 in ms", 1).at_most(5.0),
        ],
        sizes: &SIZES,
        measure: |runner, nodes| page_loads(runner, nodes, 20),
    },
    RequirementRow {
        number: 8,
        scenario: "30 calls each minute, 100/min",
        figures: &[UTILISATION.at_least(99.0)],
        sizes: &SIZES,
        measure: minute_bursts,
    },
    RequirementRow {
        number: 9,
        scenario: "B = 50, 1000/s",
        figures: &[
            Figure::new("utilisation at 0.9x", 1).at_least(98.0).up_to_nodes(10),
            Figure::new("at 1.5x", 1).at_least(98.0).up_to_nodes(10),
            Figure::new("overshoot at 20x", 1).at_most(10.0).by_default_per_peer(60.0),
            Figure::new("units over after 3 calls per node in 1 ms", 1).at_most(0.0),
        ],
        sizes: &SIZES,
        measure: |runner, nodes| small(runner, nodes, LimitSpec::balanced(50, 1000, SECOND)),
    },
    RequirementRow {
        number: 9,
        scenario: "B = 20, 20/s",
        figures: &[
            Figure::new("utilisation at 0.9x", 1).at_least(98.0).up_to_nodes(10),
            Figure::new("at 1.5x", 1).at_least(98.0).up_to_nodes(10),
            Figure::new("overshoot at 20x", 1).at_most(12.0).by_default_per_peer(10.0),
            Figure::new("units over after 3 calls per node in 1 ms", 1)
                .at_most(0.0)
                .by_default_per_peer(2.0),
        ],
        sizes: &SIZES,
        measure: |runner, nodes| small(runner, nodes, LimitSpec::balanced(20, 20, SECOND)),
    },
    RequirementRow {
        number: 9,
        scenario: "B = 5, 5/s",
        figures: &[
            Figure::new("utilisation at 0.9x", 1).at_least(95.0).up_to_nodes(10),
            Figure::new("at 1.5x", 1).at_least(95.0).up_to_nodes(10),
            Figure::new("overshoot at 20x", 1).at_most(0.0).by_default_per_peer(20.0),
            Figure::new("units over after 3 calls per node in 1 ms", 1)
                .at_most(0.0)
                .by_default_per_peer(3.0),
        ],
        sizes: &[3, 5, 10, 50],
        measure: |runner, nodes| small(runner, nodes, LimitSpec::balanced(5, 5, SECOND)),
    },
    // A burst of 2 N or more has shares beside the ranks, so a flood can get one unit too early.
    RequirementRow {
        number: 9,
        scenario: "B = 5, 5/s, on a pair",
        figures: &[
            Figure::new("utilisation at 0.9x", 1).at_least(95.0),
            Figure::new("at 1.5x", 1).at_least(95.0),
            Figure::new("overshoot at 20x", 1).at_most(20.0).by_default_per_peer(20.0),
            Figure::new("units over after 3 calls per node in 1 ms", 1)
                .at_most(0.0)
                .by_default_per_peer(3.0),
        ],
        sizes: &[2],
        measure: |runner, nodes| small(runner, nodes, LimitSpec::balanced(5, 5, SECOND)),
    },
    RequirementRow {
        number: 9,
        scenario: "B = 5, 5 per 15 min",
        figures: &[
            Figure::new("utilisation at 0.9x", 1).at_least(95.0),
            Figure::new("at 1.5x", 1).at_least(95.0),
            Figure::new("overshoot at 20x", 1).at_most(0.0).by_default_per_peer(20.0),
            Figure::new("units over after 3 calls per node in 1 ms", 1).at_most(0.0),
        ],
        sizes: &[2, 3, 5, 10],
        measure: |runner, nodes| small(runner, nodes, LimitSpec::balanced(5, 5, HOUR / 4)),
    },
    RequirementRow {
        number: 10,
        scenario: "logins, 5 per 15 min",
        figures: &[
            Figure::new("units over with guesses on all nodes", 1)
                .at_most(0.0)
                .by_default_per_peer(1.0),
            Figure::new("% of honest logins admitted", 1).at_least(99.9),
        ],
        sizes: &[2, 3, 5, 10],
        measure: logins,
    },
    RequirementRow {
        number: 15,
        scenario: "large costs among single units",
        figures: &[
            Figure::new("costs of 200 denied at 0.5x", 0).at_most(0.0),
            OVERSHOOT.at_most(0.0),
            UTILISATION.at_least(99.0),
            Figure::new("costs of 400 denied at 0.3x", 0).at_most(0.0),
            OVERSHOOT.at_most(0.0),
            UTILISATION.at_least(99.0),
        ],
        sizes: &SIZES,
        measure: large_costs,
    },
    RequirementRow {
        number: 17,
        scenario: "8 calls in 1 ms, with one peer 22 ms away",
        figures: &[
            Figure::new("utilisation with a wait of 5 ms", 1),
            // Above ten nodes this limit has no shares, and most checks wait for a second round trip.
            Figure::new("of 40 ms", 1).at_least(99.0).up_to_nodes(10),
            Figure::new("of 50 ms", 1).at_least(99.0),
        ],
        sizes: &[3, 5, 10, 50],
        measure: far_peer,
    },
];

fn everywhere_at_once(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut worst = [0.0; 3];
    let count = if nodes > 10 { 200 } else { 1000 };
    for seed in 1..=runner.extent(20, 1) {
        for (index, within_ns) in [5 * MS, 100 * MS, 3 * MS].into_iter().enumerate() {
            let mut scenario = Scenario::new(nodes, default_limit(), seed);
            let mut workload = WorkloadBuilder::new(seed * 31 + index as u64);
            let at_ns = 3 * SECOND + SECOND / 2;
            if index == 2 {
                let two = NodeSpread::Even(vec![0, nodes - 1]);
                workload.poisson(&two, PoissonLoad::of(950.0), SECOND / 2, at_ns);
            }
            for node in 0..nodes {
                workload.burst(node, 0, count, at_ns, within_ns);
            }
            scenario.arrivals = workload.done();
            scenario.quiet_ns = 2 * SECOND;
            keep_max(&mut worst[index], runner.simulate(&scenario)?.overshoot_percent);
        }
    }
    Ok(worst.to_vec())
}

fn round_robin(runner: &mut RowRunner, nodes: usize) -> Measured {
    let limits = [LimitSpec::balanced(10, 5, SECOND), LimitSpec::balanced(100, 100, 60 * SECOND)];
    let mut worst = [0.0; 2];
    for seed in 0..runner.extent(10, 2) {
        for (limit, worst) in limits.iter().zip(&mut worst) {
            let mut scenario = Scenario::new(nodes, *limit, seed);
            scenario.links = LinkMatrix::even(nodes, LAN_NS / 2);
            let mut workload = WorkloadBuilder::new(seed);
            let from_ns = SECOND + workload.rng().below(scenario.sync_interval_ns);
            for (turn, node) in (0..4 * limit.burst).zip((0..nodes).cycle()) {
                workload.one(from_ns + turn * MS, node, 0, 1);
            }
            scenario.arrivals = workload.done();
            keep_max(worst, runner.simulate(&scenario)?.overshoot_units);
        }
    }
    Ok(worst.to_vec())
}

fn under_flush_threshold(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut worst = [0.0; 2];
    for seed in 0..runner.extent(40, 2) {
        for (index, worst) in worst.iter_mut().enumerate() {
            let mut scenario = Scenario::new(nodes, default_limit(), seed);
            scenario.add_limit(LimitSpec::balanced(50, 1000, SECOND));
            let mut workload = WorkloadBuilder::new(130 + seed);
            let late_ns = workload.rng().below(4 * MS);
            let at_ns = 3 * SECOND;
            if index == 1 {
                let hot = PoissonLoad { key: 1, per_s: 3000.0, cost: 1 };
                let others = NodeSpread::Even((1..nodes).collect());
                workload.poisson(&others, hot, 0, at_ns + SECOND / 5);
            }
            for node in 1..nodes {
                workload.burst(node, 0, 1000 / nodes as u64 * 24 / 100, at_ns, 2 * MS);
                workload.burst(node, 0, 1000, at_ns + 6 * MS, 20 * MS);
            }
            workload.burst(0, 0, 1000, at_ns + late_ns, 20 * MS);
            scenario.arrivals = workload.done();
            scenario.quiet_ns = 2 * SECOND;
            let (record, _) = runner.record(&scenario)?;
            let of_first = &record.overshoot[0];
            let full = of_first.burst as f64 * of_first.per_unit as f64;
            keep_max(worst, of_first.ticks as f64 / full * 100.0);
        }
    }
    Ok(worst.to_vec())
}

fn page_loads(runner: &mut RowRunner, nodes: usize, size: u64) -> Measured {
    let mut scenario = Scenario::new(nodes, LimitSpec::balanced(20, 1, SECOND), 1);
    let loads = if nodes > 10 { 20 } else { runner.extent(100, 10) };
    scenario.arrivals =
        WorkloadBuilder::new(9).page_loads(nodes, size, 30 * SECOND, loads * 30 * SECOND).done();
    scenario.inspect_every_ns = SECOND;
    let report = runner.simulate(&scenario)?;
    Ok(vec![
        report.utilisation_percent,
        report.deferred_percent,
        report.wait_p50_ms,
        report.wait_p99_ms,
    ])
}

fn minute_bursts(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut scenario = Scenario::new(nodes, LimitSpec::balanced(100, 100, 60 * SECOND), 1);
    let loads = if nodes > 10 { 10 } else { runner.extent(60, 5) };
    scenario.arrivals =
        WorkloadBuilder::new(9).page_loads(nodes, 30, 60 * SECOND, loads * 60 * SECOND).done();
    scenario.inspect_every_ns = SECOND;
    Ok(vec![runner.simulate(&scenario)?.utilisation_percent])
}

fn small(runner: &mut RowRunner, nodes: usize, spec: LimitSpec) -> Measured {
    let per_s = spec.rate.count as f64 * SECOND as f64 / spec.rate.period_ns as f64;
    let slow_s = runner.extent(20_000, 2_000) as f64;
    let for_s = if per_s < 1.0 { slow_s } else { (4000.0 / per_s).clamp(15.0, 200.0) };
    let spread = NodeSpread::all(nodes);
    let mut at = |times: f64, for_s: f64| {
        let for_s = seconds(for_s) / SECOND;
        let mut scenario = flow(nodes, spec, 3, (&spread, per_s * times, for_s));
        scenario.inspect_every_ns = SECOND / 5;
        runner.simulate(&scenario)
    };
    let (within, above, flood) = (at(0.9, for_s)?, at(1.5, for_s)?, at(20.0, for_s / 5.0)?);
    let mut over = 0.0;
    for seed in 0..runner.extent(40, 2) {
        let mut scenario = Scenario::new(nodes, spec, seed);
        let mut workload = WorkloadBuilder::new(seed);
        (0..nodes).for_each(|node| workload.burst(node, 0, 3, 5 * SECOND, MS));
        scenario.arrivals = workload.done();
        keep_max(&mut over, runner.simulate(&scenario)?.overshoot_units);
    }
    Ok(vec![within.utilisation_percent, above.utilisation_percent, flood.overshoot_percent, over])
}

fn logins(runner: &mut RowRunner, nodes: usize) -> Measured {
    let spec = LimitSpec::balanced(5, 5, HOUR / 4);
    let mut over = 0.0;
    for seed in 1..=runner.extent(10, 1) {
        let mut scenario = Scenario::new(nodes, spec, seed);
        let mut workload = WorkloadBuilder::new(seed * 13 + 10);
        for minute in 0..runner.extent(30, 10) {
            for node in 0..nodes {
                workload.burst(node, 0, 2, SECOND + minute * 60 * SECOND, MS);
            }
        }
        scenario.arrivals = workload.done();
        scenario.inspect_every_ns = SECOND;
        keep_max(&mut over, runner.simulate(&scenario)?.overshoot_units);
    }
    let (mut refused, mut requested) = (0, 0);
    for seed in 1..=runner.extent(4, 1) {
        let mut scenario = Scenario::new(nodes, spec, seed);
        let mut workload = WorkloadBuilder::new(seed * 13 + 11);
        // Honest logins are at least 185 s apart, and 485 s on average.
        let mut at_ns = SECOND;
        while at_ns < runner.extent(20_000, 2_000) * SECOND {
            at_ns += 185 * SECOND + workload.rng().below(600 * SECOND);
            let node = workload.rng().index(nodes);
            workload.one(at_ns, node, 0, 1);
        }
        scenario.arrivals = workload.done();
        scenario.inspect_every_ns = 10 * SECOND;
        requested += scenario.arrivals.len();
        refused += runner.simulate(&scenario)?.rejected;
    }
    Ok(vec![over, 100.0 - percent(refused as f64, requested as f64)])
}

fn large_costs(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut figures = Vec::new();
    for (cost, times) in [(200, 0.5), (400, 0.3)] {
        let mut scenario = Scenario::new(nodes, default_limit(), 1);
        let mut workload = WorkloadBuilder::new(10);
        workload.poisson(&NodeSpread::all(nodes), PoissonLoad::of(1000.0 * times), 0, 60 * SECOND);
        for turn in 0..28 {
            let node = workload.rng().index(nodes);
            workload.one((5 + 2 * turn) * SECOND, node, 0, cost);
        }
        scenario.arrivals = workload.done();
        let (record, report) = runner.record(&scenario)?;
        let costly = scenario.arrivals.iter().zip(&record.outcomes).filter(|(a, _)| a.cost > 1);
        let denied = costly.filter(|(_, outcome)| !outcome.allowed).count();
        figures.extend([denied as f64, report.overshoot_percent, report.utilisation_percent]);
    }
    Ok(figures)
}

fn far_peer(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut figures = Vec::new();
    for wait_ms in [5, 40, 50] {
        let spec = LimitSpec::balanced(20, 1, SECOND).with_max_wait(wait_ms * MS);
        let mut scenario = Scenario::new(nodes, spec, 1);
        let loads = if nodes > 10 { 20 } else { runner.extent(100, 10) };
        scenario.arrivals = WorkloadBuilder::new(9)
            .page_loads(nodes - 1, 8, 30 * SECOND, loads * 30 * SECOND)
            .done();
        for node in 0..nodes - 1 {
            scenario.links.delay_ns[node][nodes - 1] = 11 * MS;
            scenario.links.delay_ns[nodes - 1][node] = 11 * MS;
        }
        scenario.inspect_every_ns = SECOND;
        figures.push(runner.simulate(&scenario)?.utilisation_percent);
    }
    Ok(figures)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exact::Exact;

    #[test]
    fn a_login_bucket_refills_in_a_quarter_of_an_hour() {
        let spec = LimitSpec::balanced(5, 5, HOUR / 4);
        let bucket = Exact::bucket(spec.burst, spec.rate);
        assert_eq!(bucket.refilled_after(0, 0, spec.window_ns()), bucket.full());
    }
}
