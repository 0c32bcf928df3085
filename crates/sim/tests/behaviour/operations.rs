//! Operator commands under network faults.

use sim::clock::{MS, SECOND};
use sim::network::Partition;
use sim::scenario::all_nodes;
use sim::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};
use sim::{LimitSpec, Scenario, ScriptAction};

use crate::{quick_or_all, run_checked};

const HOUR: u64 = 3_600 * SECOND;
const NODES: usize = 5;

/// A bucket of 10,000 units with almost no refill. All nodes get three bursts of two seconds, over
/// links with jitter and loss.
fn scenario(seed: u64) -> Scenario {
    let mut scenario = Scenario::new(NODES, LimitSpec::balanced(10_000, 1, HOUR), seed);
    scenario.links.jitter_ns = 60 * MS;
    scenario.links.loss_ppm = 100_000;
    let mut workload = WorkloadBuilder::new(seed);
    for from_s in [0, 6, 12] {
        let span = from_s * SECOND..(from_s + 2) * SECOND;
        workload.poisson(&NodeSpread::all(NODES), PoissonLoad::of(400.0), span.start, span.end);
    }
    scenario.arrivals = workload.done();
    scenario
}

/// Derives a number below `bound` from `seed` and `turn`.
fn draw(seed: u64, turn: u64, bound: u64) -> u64 {
    rng::Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ turn).below(bound)
}

fn node(seed: u64, turn: u64) -> usize {
    usize::try_from(draw(seed, turn, NODES as u64)).unwrap()
}

/// Asserts that every probed level is within one unit of the truth.
fn levels_are_true(scenario: &Scenario) {
    let (record, _) = run_checked(scenario);
    let unit = i128::from(HOUR);
    assert!(!record.probes.is_empty());
    for probe in &record.probes {
        assert_eq!(probe.levels.len(), NODES, "seed {}", scenario.seed);
        let is_true = |level: &i128| (level - probe.truth).abs() <= unit;
        let levels: Vec<_> = probe.levels.iter().map(|level| level / unit).collect();
        let (at_ns, truth) = (probe.at_ns, probe.truth / unit);
        assert!(
            probe.levels.iter().all(is_true),
            "seed {} at {at_ns} ns: {levels:?}, in truth {truth}",
            scenario.seed
        );
    }
}

/// Resets happen during each burst, while usage is in flight to and from the operator's node. One
/// second after the burst every node must have the true level, and late usage must not change it.
#[test]
fn a_reset_in_the_middle_of_load_holds_everywhere_within_a_second() {
    for seed in 0..quick_or_all(10, 40) {
        let mut scenario = scenario(seed);
        let operator = node(seed, 0);
        for burst in 0..3 {
            for turn in 0..2 {
                let at_ns = burst * 6 * SECOND + draw(seed, 1 + 2 * burst + turn, 2_000) * MS;
                scenario.script.push((at_ns, ScriptAction::Reset(operator, 0)));
            }
        }
        scenario.script.sort_by_key(|(at_ns, _)| *at_ns);
        scenario.probes = [3, 4, 5, 9, 10, 11, 15, 16, 17].map(|s| s * SECOND).to_vec();
        levels_are_true(&scenario);
    }
}

/// Resets happen during short and long partitions. Every node must have the true level afterwards.
#[test]
fn a_reset_in_a_partition_applies_everywhere_after_the_resync() {
    for seed in 0..quick_or_all(10, 40) {
        let mut scenario = scenario(seed);
        let operator = node(seed, 0);
        for turn in 0..3 {
            let at_ns = 200 * MS + draw(seed, 10 + turn, 13_800) * MS;
            scenario.script.push((at_ns, ScriptAction::Reset(operator, 0)));
            let from_ns = at_ns.saturating_sub(draw(seed, 20 + turn, 600) * MS);
            let to_ns = at_ns + (50 + draw(seed, 30 + turn, 1_500)) * MS;
            let a = 1 + draw(seed, 40 + turn, all_nodes(NODES) - 1);
            let b = match draw(seed, 50 + turn, 2) {
                0 => all_nodes(NODES) & !a,
                _ => 1 << node(seed, 60 + turn),
            };
            scenario.links.partitions.push(Partition {
                from_ns,
                to_ns,
                a: a & !b,
                b,
                one_way: false,
            });
        }
        scenario.script.sort_by_key(|(at_ns, _)| *at_ns);
        scenario.end_ns = 26 * SECOND;
        scenario.probes = vec![25 * SECOND, 26 * SECOND];
        levels_are_true(&scenario);
    }
}

/// The snapshot of a starting node includes the resets and their pending credits.
#[test]
fn a_reset_reaches_a_starting_node() {
    for seed in 0..quick_or_all(5, 20) {
        let mut scenario = scenario(seed);
        let operator = node(seed, 0);
        let joiner = (operator + 1 + node(seed, 1) % (NODES - 1)) % NODES;
        for turn in 0..2 {
            let back_ns = (3 + 6 * turn) * SECOND;
            scenario.script.push((back_ns - SECOND, ScriptAction::Leave(joiner)));
            scenario.script.push((back_ns, ScriptAction::Boot(joiner, 0)));
            let at_ns = back_ns + draw(seed, 10 + turn, 1_000) * MS;
            scenario.script.push((at_ns, ScriptAction::Reset(operator, 0)));
        }
        scenario.script.sort_by_key(|(at_ns, _)| *at_ns);
        scenario.probes = vec![17 * SECOND, 18 * SECOND];
        levels_are_true(&scenario);
    }
}
