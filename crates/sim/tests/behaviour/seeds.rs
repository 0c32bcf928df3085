//! A fixed set of seeds of the random search. To run more:
//! `cargo run --release -p rlnode-sim -- search 1000`.

use sim::search::{Class, SearchOptions};
use sim::{Mode, SimAlgorithm};

/// Runs `seeds` of every class on `nodes` nodes, in both modes. Every invariant must hold, the cluster must
/// settle, and the overshoot must stay within the bound of the class and the price of the overdraft.
#[expect(clippy::float_arithmetic, reason = "floats only judge a finished run")]
fn search(nodes: usize, seeds: std::ops::Range<u64>) {
    for class in Class::ALL {
        for (seed, mode) in seeds.clone().flat_map(|seed| Mode::ALL.map(|mode| (seed, mode))) {
            let options = SearchOptions::of(SimAlgorithm::TokenBucket).in_mode(mode);
            let finding = options.run(nodes, class, seed).unwrap();
            let replay =
                format!("replay {nodes} {} {seed} --mode {}", class.as_str(), mode.as_str());
            assert!(finding.violations.is_empty(), "{replay}: {:#?}", finding.violations);
            let overshoot = finding.report.overshoot_percent;
            let most = overshoot_percent_max(class) + finding.price_percent;
            assert!(overshoot <= most, "{replay}: {overshoot} % over");
        }
    }
}

/// The allowed overshoot, as a percentage of the capacity. Partitions cost most: until a node
/// notices one, it may use the share that its demand earned, while the others use their partition
/// quota.
fn overshoot_percent_max(class: Class) -> f64 {
    match class {
        Class::FaultFree => 10.0,
        Class::Delays | Class::LargeCosts => 15.0,
        Class::Faults | Class::Clients => 25.0,
    }
}

#[test]
fn clients_get_every_unit_and_accurate_waits_with_every_algorithm() {
    assert_clients_are_served(&[(2, 3), (3, 2)]);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn clients_get_every_unit_and_accurate_waits_in_more_seeds() {
    assert_clients_are_served(&[(2, 30), (3, 20), (10, 5)]);
}

fn assert_clients_are_served(seeds_by_size: &[(usize, u64)]) {
    for algorithm in SimAlgorithm::ALL {
        for &(nodes, seeds) in seeds_by_size {
            for (seed, mode) in (0..seeds).flat_map(|seed| Mode::ALL.map(|mode| (seed, mode))) {
                let options = SearchOptions::of(algorithm).in_mode(mode);
                let faults = options.run(nodes, Class::Clients, seed).unwrap().violations;
                let flags = format!("--algorithm {} --mode {}", algorithm.as_str(), mode.as_str());
                assert!(faults.is_empty(), "replay {nodes} clients {seed} {flags}: {faults:#?}");
            }
        }
    }
}

#[test]
fn two_nodes_under_mixed_faults() {
    search(2, 0..2);
}

#[test]
fn three_nodes_under_mixed_faults() {
    search(3, 0..2);
}

#[test]
fn five_nodes_under_mixed_faults() {
    search(5, 0..1);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn more_seeds_under_mixed_faults() {
    for (nodes, seeds) in [(2, 2..12), (3, 2..10), (5, 1..6), (10, 0..2)] {
        search(nodes, seeds);
    }
}
