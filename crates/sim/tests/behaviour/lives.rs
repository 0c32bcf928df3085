//! Usage counts once across restarts, handovers and partitions. `rlnode-sim lives` runs more seeds.

use sim::lives::{run, search};

#[test]
fn usage_counts_once_whatever_restarts_returns_or_joins() {
    let mut lines = Vec::new();
    let failed = search(0..120, |line| lines.push(line.to_owned())).unwrap();
    assert_eq!(failed, 0, "see `rlnode-sim replay lives SEED`: {lines:#?}");
}

#[test]
fn a_seed_names_one_run_that_judges_most_keys_exactly() {
    let [first, again] = [7; 2].map(|seed| run(seed, true).unwrap());
    assert_eq!((&first.story, first.tally), (&again.story, again.tally));
    assert!(first.tally.keys_in_doubt * 2 < first.tally.keys, "{}", first.tally);
}
