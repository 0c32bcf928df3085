//! A seed determines every detail of a run.

use sim::search::{Class, SearchOptions, scenario};
use sim::{SimAlgorithm, simulate};

use crate::quick_or_all;

#[test]
fn a_run_replays_from_its_seed() {
    for class in Class::ALL {
        for &(nodes, seed) in quick_or_all(&[(3, 1)][..], &[(3, 1), (5, 2)]) {
            let options = SearchOptions::of(SimAlgorithm::TokenBucket);
            let [first, again] = [options; 2].map(|it| it.run(nodes, class, seed).unwrap());
            assert_eq!(first.fingerprint, again.fingerprint, "N = {nodes}, {class:?}, seed {seed}");
        }
    }
}

#[test]
fn another_seed_is_another_run() {
    let (first, other) = (scenario(3, Class::Faults, 1), scenario(3, Class::Faults, 2));
    let fingerprint = |scenario| simulate(scenario).unwrap().0.fingerprint.hash();
    assert_ne!(fingerprint(&first), fingerprint(&other));
}
