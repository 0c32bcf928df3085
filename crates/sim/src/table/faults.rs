//! Table rows for partitions, crashes, restarts, pauses, loss and eviction.
#![expect(clippy::float_arithmetic, reason = "floats only summarise finished runs")]

use super::figure::{Figure, OVERSHOOT, UTILISATION};
use super::steady::{default_limit, flow};
use super::{Measured, RequirementRow, RowRunner, SIZES, higher, keep_max, keep_min};
use crate::clock::{MS, SECOND};
use crate::network::Partition;
use crate::report::percent;
use crate::scenario::{LimitSpec, Scenario, ScriptAction, all_nodes, halves};
use crate::workload::{NodeSpread, PoissonLoad, WorkloadBuilder, seconds};

const SOME: [usize; 4] = [2, 3, 5, 10];

pub(super) const ROWS: &[RequirementRow] = &[
    RequirementRow {
        number: 11,
        scenario: "two halves for 30 s at 1.5x",
        figures: &[OVERSHOOT.at_most(2.0).by_default_per_peer(30.0), UTILISATION.at_least(98.0)],
        sizes: &SIZES,
        measure: half_partition,
    },
    RequirementRow {
        number: 11,
        scenario: "20 partitions of 2 s at 1.5x",
        figures: &[OVERSHOOT.at_most(2.0).by_default_per_peer(30.0), UTILISATION.at_least(98.0)],
        sizes: &SOME,
        measure: twenty_partitions,
    },
    RequirementRow {
        number: 11,
        scenario: "load on one half, then on both, 5 s after the resync",
        figures: &[
            Figure::new("fraction that one half admits", 2),
            Figure::new("the other", 2),
            Figure::new("difference", 2).at_most(0.15),
        ],
        sizes: &SOME,
        measure: one_sided,
    },
    RequirementRow {
        number: 11,
        scenario: "1.5 B on all nodes, 0.1 to 2.5 s after a resync, rounds at random phases",
        figures: &[OVERSHOOT.at_most(10.0), UTILISATION.at_least(98.0)],
        sizes: &SOME,
        measure: |runner, nodes| burst_after_resync(runner, nodes, false),
    },
    // The first burst meets a round that brings the last usage of all peers, before any has refilled.
    RequirementRow {
        number: 11,
        scenario: "the same bursts, with sync rounds in step",
        figures: &[OVERSHOOT.at_most(10.0), UTILISATION.at_least(95.0)],
        sizes: &SOME,
        measure: |runner, nodes| burst_after_resync(runner, nodes, true),
    },
    RequirementRow {
        number: 11,
        scenario: "flaps of 0.6 s at 5x, B = 50",
        figures: &[OVERSHOOT.at_most(10.0).by_default_per_peer(70.0), UTILISATION.at_least(65.0)],
        sizes: &SOME,
        measure: flaps,
    },
    RequirementRow {
        number: 11,
        scenario: "a node earns a share and is cut off, then both sides get a burst",
        figures: &[
            Figure::new("overshoot at 1000/s", 1),
            Figure::new("at 100/s", 1),
            Figure::new("the larger plus the node's quota of 100/N", 1)
                .at_most(50.0)
                .by_default_at_most(100.0),
        ],
        sizes: &SOME,
        measure: earned_share,
    },
    RequirementRow {
        number: 12,
        scenario: "a crash at 1.5x, back after 10 s",
        figures: &[
            OVERSHOOT.at_most(2.0).by_default_per_peer(10.0),
            UTILISATION,
            Figure::new("% of their quota that the survivors use", 1).at_least(98.0).at_most(102.0),
        ],
        sizes: &SIZES,
        measure: crash,
    },
    RequirementRow {
        number: 12,
        scenario: "rolling restart",
        figures: &[
            Figure::new("overshoot at 0.9x", 1).at_most(2.0),
            UTILISATION.at_least(99.0),
            Figure::new("overshoot at 1.5x", 1).at_most(2.0).by_default_per_peer(10.0),
            UTILISATION.at_least(99.0),
            Figure::new("overshoot at 20x", 1).at_most(9.0).by_default_per_peer(25.0),
            UTILISATION.at_least(99.0),
        ],
        sizes: &SOME,
        measure: rolling_restart,
    },
    RequirementRow {
        number: 12,
        scenario: "nine crashes of 300 ms at 20x",
        figures: &[OVERSHOOT.at_most(50.0).by_default_per_peer(25.0)],
        sizes: &SOME,
        measure: nine_crashes,
    },
    RequirementRow {
        number: 12,
        scenario: "loss and pauses at 1.5x",
        figures: &[
            Figure::new("overshoot at 10 % loss", 1).at_most(2.0).by_default_per_peer(10.0),
            UTILISATION.at_least(98.0),
            Figure::new("overshoot at 30 % loss", 1).at_most(2.0).by_default_per_peer(10.0),
            UTILISATION.at_least(98.0),
            Figure::new("overshoot with pauses of 0.4 s", 1).at_most(2.0).by_default_per_peer(10.0),
            UTILISATION.at_least(98.0),
        ],
        sizes: &SOME,
        measure: loss_and_pauses,
    },
    RequirementRow {
        number: 18,
        scenario: "evicted on one side, drained on the other, then a resync and a burst",
        figures: &[OVERSHOOT.at_most(0.0)],
        sizes: &SOME,
        measure: evicted,
    },
    RequirementRow {
        number: 18,
        scenario: "one node isolated for 40 s, and the rest split for 10 s of that",
        figures: &[OVERSHOOT.at_most(2.0).by_default_per_peer(10.0), UTILISATION.at_least(98.0)],
        sizes: &[3, 5, 10],
        measure: nested,
    },
];

/// A two-way partition between two sets of nodes.
pub(super) fn partition(from_ns: u64, to_ns: u64, (a, b): (u64, u64)) -> Partition {
    Partition { from_ns, to_ns, a, b, one_way: false }
}

/// The bit masks of the first node and of all others.
pub(super) fn first(nodes: usize) -> (u64, u64) {
    (1, all_nodes(nodes) & !1)
}

fn half_partition(runner: &mut RowRunner, nodes: usize) -> Measured {
    let (mut used, mut overshoot) = (f64::INFINITY, 0.0);
    for seed in 1..=runner.extent(2, 1) {
        let mut scenario =
            flow(nodes, default_limit(), seed, (&NodeSpread::all(nodes), 1500.0, 60));
        scenario.links.partitions = vec![partition(20 * SECOND, 50 * SECOND, halves(nodes))];
        let report = runner.simulate(&scenario)?;
        keep_min(&mut used, report.utilisation_percent);
        keep_max(&mut overshoot, report.overshoot_percent);
    }
    Ok(vec![overshoot, used])
}

fn twenty_partitions(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut scenario = flow(nodes, default_limit(), 1, (&NodeSpread::all(nodes), 1500.0, 90));
    for turn in 0..20 {
        let from_ns = (5 + 4 * turn) * SECOND;
        scenario.links.partitions.push(partition(from_ns, from_ns + 2 * SECOND, first(nodes)));
    }
    let report = runner.simulate(&scenario)?;
    Ok(vec![report.overshoot_percent, report.utilisation_percent])
}

fn one_sided(runner: &mut RowRunner, nodes: usize) -> Measured {
    let half = nodes / 2;
    let mut scenario = Scenario::new(nodes, default_limit(), 1);
    let mut workload = WorkloadBuilder::new(3);
    let (ours, others) =
        (NodeSpread::Even((0..half).collect()), NodeSpread::Even((half..nodes).collect()));
    workload.poisson(&ours, PoissonLoad::of(1500.0), 0, 50 * SECOND);
    workload.poisson(&others, PoissonLoad::of(100.0), 0, 50 * SECOND);
    workload.poisson(&NodeSpread::all(nodes), PoissonLoad::of(1500.0), 50 * SECOND, 62 * SECOND);
    scenario.arrivals = workload.done();
    scenario.links.partitions = vec![partition(20 * SECOND, 50 * SECOND, halves(nodes))];
    let (record, _) = runner.record(&scenario)?;
    let mut sides = [(0.0, 0.0); 2];
    for (arrival, outcome) in scenario.arrivals.iter().zip(&record.outcomes) {
        if (55 * SECOND..60 * SECOND).contains(&arrival.at_ns) {
            let (requested, admitted) = &mut sides[usize::from(arrival.node >= half)];
            *requested += 1.0;
            *admitted += if outcome.allowed { 1.0 } else { 0.0 };
        }
    }
    let [one, other] = sides.map(|(requested, admitted)| admitted / requested);
    Ok(vec![one, other, f64::abs(one - other)])
}

/// Scenarios that split the cluster in half for 6 s, and then request 1.5 bursts from every node at
/// various times after the partition ends.
pub(super) fn resync_and_burst(nodes: usize, seeds: u64) -> Vec<Scenario> {
    let mut scenarios = Vec::new();
    for seed in 0..seeds {
        for after_ms in [100, 300, 1_000, 2_500] {
            let mut scenario = Scenario::new(nodes, default_limit(), seed);
            scenario.links.partitions = vec![partition(4 * SECOND, 10 * SECOND, halves(nodes))];
            let mut workload = WorkloadBuilder::new(31 + seed);
            workload.poisson(
                &NodeSpread::all(nodes),
                PoissonLoad::of(950.0),
                5 * SECOND,
                10 * SECOND,
            );
            for node in 0..nodes {
                workload.burst(node, 0, 1500, 10 * SECOND + after_ms * MS, 3 * MS);
            }
            scenario.arrivals = workload.done();
            scenarios.push(scenario);
        }
    }
    scenarios
}

fn burst_after_resync(runner: &mut RowRunner, nodes: usize, is_in_step: bool) -> Measured {
    let mut scenarios = resync_and_burst(nodes, runner.extent(10, 1));
    for scenario in &mut scenarios {
        scenario.has_rounds_in_step = is_in_step;
    }
    worst_of(runner, scenarios)
}

/// The highest overshoot and the lowest utilisation of `scenarios`.
fn worst_of(runner: &mut RowRunner, scenarios: Vec<Scenario>) -> Measured {
    let mut overshoot = 0.0;
    let mut used = f64::INFINITY;
    for scenario in scenarios {
        let report = runner.simulate(&scenario)?;
        keep_max(&mut overshoot, report.overshoot_percent);
        keep_min(&mut used, report.utilisation_percent);
    }
    Ok(vec![overshoot, used])
}

fn flaps(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut scenarios = Vec::new();
    for seed in 0..runner.extent(20, 1) {
        let mut scenario = Scenario::new(nodes, LimitSpec::balanced(50, 1000, SECOND), seed);
        let mut workload = WorkloadBuilder::new(32 + seed);
        for turn in 0..11 {
            let from_ns = 4 * SECOND + turn * 1_160 * MS;
            scenario.links.partitions.push(partition(from_ns, from_ns + 600 * MS, first(nodes)));
        }
        workload.poisson(&NodeSpread::one(0), PoissonLoad::of(950.0), SECOND, 16 * SECOND);
        let others = NodeSpread::Even((1..nodes).collect());
        workload.poisson(&others, PoissonLoad::of(5000.0), 4_050 * MS, 16 * SECOND);
        scenario.arrivals = workload.done();
        // A flapping peer becomes reachable only after its link has been stable for ten seconds.
        scenario.quiet_ns = 15 * SECOND;
        scenarios.push(scenario);
    }
    worst_of(runner, scenarios)
}

fn earned_share(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut figures = Vec::new();
    for count in [1000, 100] {
        let mut worst = 0.0;
        for seed in 0..runner.extent(10, 1) {
            let mut scenario = Scenario::new(nodes, LimitSpec::balanced(1000, count, SECOND), seed);
            scenario.links.partitions = vec![partition(4 * SECOND, 6 * SECOND, first(nodes))];
            let mut workload = WorkloadBuilder::new(41 + seed);
            let load = PoissonLoad::of(0.95 * count as f64);
            workload.poisson(&NodeSpread::one(0), load, SECOND, 4 * SECOND);
            workload.burst(0, 0, 1500, 4_010 * MS, 300 * MS);
            for node in 1..nodes {
                workload.burst(node, 0, 1500, 4_700 * MS, 100 * MS);
            }
            scenario.arrivals = workload.done();
            keep_max(&mut worst, runner.simulate(&scenario)?.overshoot_percent);
        }
        figures.push(worst);
    }
    // The node hides at most half of the burst, of which the others leave its quota alone.
    figures.push(higher(figures[0], figures[1]) + 100.0 / nodes as f64);
    Ok(figures)
}

fn crash(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut scenario = flow(nodes, default_limit(), 12, (&NodeSpread::all(nodes), 1500.0, 40));
    scenario.script =
        vec![(20 * SECOND, ScriptAction::Crash(1)), (30 * SECOND, ScriptAction::Boot(1, 0))];
    let (record, report) = runner.record(&scenario)?;
    // The survivors get two seconds to notice the crash and to use up what they saved meanwhile.
    let answers = scenario.arrivals.iter().zip(&record.outcomes);
    let meanwhile = answers.filter(|(it, _)| (22 * SECOND..30 * SECOND).contains(&it.at_ns));
    let admitted = meanwhile.filter(|(_, outcome)| outcome.allowed).count();
    let quota = 8.0 * 1000.0 * (nodes - 1) as f64 / nodes as f64;
    Ok(vec![report.overshoot_percent, report.utilisation_percent, percent(admitted as f64, quota)])
}

fn rolling_restart(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut figures = Vec::new();
    for times in [0.9, 1.5, 20.0] {
        let load = (&NodeSpread::all(nodes), 1000.0 * times, 10 + 4 * nodes as u64);
        let mut scenario = flow(nodes, default_limit(), 8, load);
        for node in 0..nodes {
            let at_ns = (5 + 4 * node as u64) * SECOND;
            scenario.script.push((at_ns, ScriptAction::Leave(node)));
            scenario.script.push((at_ns + 2 * SECOND, ScriptAction::Boot(node, 0)));
        }
        let report = runner.simulate(&scenario)?;
        figures.extend([report.overshoot_percent, report.utilisation_percent]);
    }
    Ok(figures)
}

fn nine_crashes(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut scenario = flow(nodes, default_limit(), 8, (&NodeSpread::all(nodes), 20_000.0, 35));
    for turn in 0..9 {
        let at_ns = (5 + 3 * turn as u64) * SECOND;
        scenario.script.push((at_ns, ScriptAction::Crash(turn % nodes)));
        scenario.script.push((at_ns + 300 * MS, ScriptAction::Boot(turn % nodes, 0)));
    }
    Ok(vec![runner.simulate(&scenario)?.overshoot_percent])
}

fn loss_and_pauses(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut figures = Vec::new();
    for loss_ppm in [100_000, 300_000, 0] {
        let mut scenario = flow(nodes, default_limit(), 8, (&NodeSpread::all(nodes), 1500.0, 30));
        scenario.links.loss_ppm = loss_ppm;
        if loss_ppm == 0 {
            for turn in 0..5 {
                let at_ns = (4 + 5 * turn) * SECOND;
                scenario.script.push((at_ns, ScriptAction::Pause(0, at_ns + 400 * MS)));
            }
        }
        let report = runner.simulate(&scenario)?;
        figures.extend([report.overshoot_percent, report.utilisation_percent]);
    }
    Ok(figures)
}

fn evicted(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut scenario = Scenario::new(nodes, LimitSpec::balanced(1000, 10, SECOND), 1);
    let mut workload = WorkloadBuilder::new(4);
    workload.burst(0, 0, 5, SECOND, MS);
    for node in nodes / 2..nodes {
        workload.burst(node, 0, 1000, 20 * SECOND, 100 * MS);
    }
    for node in 0..nodes / 2 {
        workload.burst(node, 0, 1000, 22 * SECOND, 100 * MS);
    }
    scenario.arrivals = workload.done();
    scenario.links.partitions = vec![partition(12 * SECOND, seconds(20.9), halves(nodes))];
    Ok(vec![runner.simulate(&scenario)?.overshoot_percent])
}

fn nested(runner: &mut RowRunner, nodes: usize) -> Measured {
    let mut scenario = flow(nodes, default_limit(), 4, (&NodeSpread::all(nodes), 1500.0, 60));
    let (_, rest) = first(nodes);
    scenario.links.partitions = vec![
        partition(10 * SECOND, 50 * SECOND, first(nodes)),
        partition(20 * SECOND, 30 * SECOND, (2, rest & !2)),
    ];
    let report = runner.simulate(&scenario)?;
    Ok(vec![report.overshoot_percent, report.utilisation_percent])
}
