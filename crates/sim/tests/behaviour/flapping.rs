//! Links that come and go give a key the price of `when_late` once, and not each time.
//!
//! A member that is linked again lets a quiet key have the whole level before the merge. Each seed draws
//! dozens of faults, and keys that spend in different rhythms, so that some meet every such moment.

use limiter::WhenLate;
use rng::Rng;
use sim::clock::{MS, SECOND};
use sim::network::Partition;
use sim::scenario::all_nodes;
use sim::workload::WorkloadBuilder;
use sim::{KeyOvershoot, LimitSpec, Scenario, ScriptAction, Simulation};

const BURST: u64 = 40;
const REFILL_NS: u64 = 4 * SECOND;
const RUN_NS: u64 = 120 * SECOND;
const KEYS: usize = 6;

#[test]
fn flapping_links_give_no_lasting_gain() {
    (0..2).for_each(assert_no_lasting_gain);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn flapping_links_give_no_lasting_gain_with_many_seeds() {
    (2..300).for_each(assert_no_lasting_gain);
}

fn assert_no_lasting_gain(seed: u64) {
    let scenario = flapping(seed);
    let price = scenario.truth[0].price(scenario.nodes);
    let record = Simulation::run(scenario).unwrap();
    assert!(record.changes >= 10, "seed {seed}: the faults split the cluster");
    // That is the worst of any time span, and the run refills 30 bursts.
    let overshoots: Vec<_> = record.overshoot.iter().map(KeyOvershoot::units).collect();
    assert!(overshoots.iter().all(|it| *it <= price), "seed {seed}: {overshoots:?} for {price}");
}

fn flapping(seed: u64) -> Scenario {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[2, 3, 5, 8]);
    let limit = LimitSpec::balanced(BURST, BURST, REFILL_NS).with_overdraft(8, WhenLate::Allow);
    let mut scenario = Scenario::new(nodes, limit.with_max_wait(rng.one_of(&[0, 8 * MS])), seed);
    scenario.keys = vec![0; KEYS];
    scenario.inspect_every_ns = RUN_NS;
    add_faults(&mut scenario, &mut rng);
    let mut workload = WorkloadBuilder::new(seed);
    (0..KEYS).for_each(|key| add_rhythm(&mut workload, nodes, key));
    scenario.arrivals = workload.done();
    scenario
}

/// Cuts or pauses some members again and again. The links between two faults may last too briefly for a
/// merge, or for the probation of a flapping peer.
fn add_faults(scenario: &mut Scenario, rng: &mut Rng) {
    let all = all_nodes(scenario.nodes);
    let calm_ns_max = rng.one_of(&[SECOND, 4 * SECOND, 12 * SECOND]);
    let mut from_ns = SECOND;
    while from_ns < RUN_NS {
        let to_ns = from_ns + rng.between(300 * MS, 3 * SECOND);
        let a = rng.between(1, all - 1);
        if rng.chance(250_000) {
            let paused = (0..scenario.nodes).filter(|node| a & (1 << node) != 0);
            scenario.script.extend(paused.map(|node| (from_ns, ScriptAction::Pause(node, to_ns))));
        } else {
            let one_way = rng.chance(250_000);
            scenario.links.partitions.push(Partition { from_ns, to_ns, a, b: all & !a, one_way });
        }
        from_ns = to_ns + rng.between(50 * MS, calm_ns_max);
    }
}

/// Asks all members at once, at a steady interval. A key that takes little stays in held tallies, and
/// one that pauses for long is quiet again each time.
fn add_rhythm(workload: &mut WorkloadBuilder, nodes: usize, key: usize) {
    let units = [1, 3, 8, BURST / 4, BURST / 2, BURST][key];
    let every_ns = workload.rng().between(REFILL_NS / 2, 2 * REFILL_NS) * units / BURST;
    for at_ns in (1..RUN_NS / every_ns).map(|turn| turn * every_ns) {
        (0..nodes).for_each(|node| workload.burst(node, key, units, at_ns, MS));
    }
}
