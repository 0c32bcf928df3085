//! Usage counts once across restarts, handovers and partitions. `rlnode-sim lives` runs more seeds.

use sim::lives::{run, search};

#[test]
fn usage_counts_once_whatever_restarts_returns_or_joins() {
    assert_usage_counts_once(0..60);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn usage_counts_once_in_more_seeds() {
    assert_usage_counts_once(60..120);
}

#[test]
fn a_reset_counts_when_it_overtakes_the_snapshot_of_a_joining_node() {
    assert_usage_counts_once(701_084..701_085);
}

#[test]
fn a_reset_counts_after_two_crashes_in_a_row() {
    assert_usage_counts_once(901_439..901_440);
}

/// A check during the handover from an unused node was taken for usage without a history.
#[test]
fn a_check_during_the_first_handover_causes_no_fork() {
    assert_usage_counts_once(4_100_272..4_100_273);
}

fn assert_usage_counts_once(seeds: std::ops::Range<u64>) {
    let mut lines = Vec::new();
    let failed = search(seeds, |line| lines.push(line.to_owned())).unwrap();
    assert_eq!(failed, 0, "see `rlnode-sim replay lives SEED`: {lines:#?}");
}

#[test]
fn a_seed_names_one_run() {
    let [first, again] = [7; 2].map(|seed| run(seed, true).unwrap());
    assert_eq!((&first.story, first.tally), (&again.story, again.tally));
}

#[test]
fn the_oracle_judges_most_keys_exactly() {
    let tallies: Vec<_> = (0..20).map(|seed| run(seed, false).unwrap().tally).collect();
    let in_doubt: u64 = tallies.iter().map(|it| it.keys_in_doubt).sum();
    assert!(in_doubt * 2 < tallies.iter().map(|it| it.keys).sum(), "{tallies:?}");
}
