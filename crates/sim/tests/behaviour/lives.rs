//! Usage counts once across restarts, handovers and partitions. `rlnode-sim lives` runs more seeds.

use sim::lives::{Judgements, LifeTally, run, search};

use crate::quick_or_all;

/// So many seeds reach every kind of event.
const TALLIED_SEEDS: u64 = 60;

#[test]
fn usage_counts_once_and_blocks_hold_whatever_restarts_returns_or_joins() {
    assert_usage_counts_once(0..8);
}

/// One pass over the seeds also shows that the runs test something, which would otherwise take as long again.
#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn usage_counts_once_in_seeds_that_reach_every_event() {
    let mut total = LifeTally::default();
    for seed in 0..TALLIED_SEEDS {
        let run = run(seed, false).unwrap();
        assert_eq!(run.violations, [""; 0], "see `rlnode-sim replay lives {seed}`");
        total.add(run.tally);
    }
    for (event, count) in total.events() {
        assert!(*count > 0, "the lives have no {event}");
    }
    for (judged, Judgements { all, in_doubt }) in total.judgements() {
        assert!(2 * *in_doubt < *all, "{in_doubt} of {all} {judged} are in doubt");
    }
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn usage_counts_once_in_more_seeds() {
    assert_usage_counts_once(TALLIED_SEEDS..500);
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

/// A cut of the unreplicated usage would free a quota or lose usage. So would a sum that no side remembers.
#[test]
fn a_smaller_plan_in_a_partition_frees_no_quota_and_loses_no_usage() {
    assert_each(&[100_523, 100_153, 300_086]);
}

/// The journal lacked the rows of a key that had only begun to remember usage in a comparison.
#[test]
fn a_start_from_an_old_folder_counts_the_rows_of_a_brief_quota_once() {
    assert_each(&[100_238]);
}

/// A second partition gave a group back units of a level that its overdrafts had left to nobody else.
#[test]
fn a_second_partition_frees_no_spent_units() {
    assert_each(&[200_111]);
}

/// A merge took rows for late that the wrong clock had dated long ago, or whose history it had ended.
#[test]
fn usage_counts_once_beside_a_wrong_clock() {
    assert_each(&[200_003, 200_036, 200_140]);
}

/// In each, an old folder or a peer's copy brought back usage that a grant or reset had returned.
#[test]
fn a_return_holds_while_quotas_change() {
    let with_a_small_quota = [2_000_325, 2_001_368, 2_001_548, 2_002_075, 3_051_130];
    let with_a_short_one =
        [2_001_029, 2_002_216, 2_007_098, 3_010_083, 3_010_359, 3_070_165, 3_100_558];
    let while_files_differ = [2_002_790, 2_003_396, 2_004_521, 3_021_752, 3_022_057];
    assert_each(&[&with_a_small_quota[..], &with_a_short_one, &while_files_differ].concat());
}

/// The grant's row expired under the shorter quota, since the reset had left nothing to remember.
#[test]
fn a_grant_before_a_reset_holds_when_the_quota_gets_shorter() {
    assert_each(&[3_110_169]);
}

/// A smaller quota cut the usage but not the reset beside it, or an old folder's usage outweighed a whole log.
#[test]
fn a_return_counts_once_under_a_smaller_quota() {
    assert_each(&[4_000_869, 4_010_866]);
}

/// Members had left, and returned on the other side of a cut. Each side took itself for the majority.
#[test]
fn a_majority_of_a_cluster_that_has_just_shrunk_keeps_its_history() {
    assert_each(&[4_000_535]);
}

#[test]
fn a_reset_cancels_no_usage_that_its_node_lacked() {
    assert_each(&[2_000_463, 2_004_042, 2_005_360, 2_007_980, 3_010_684, 3_050_000, 3_050_122]);
}

#[test]
fn a_reset_holds_at_every_member_when_it_crosses_other_changes() {
    assert_each(&[2_002_694, 3_061_606, 3_071_415]);
}

/// A counter was about to end, copies of a debt displaced it, a pause outlasted the short window, a row
/// counted twice, many starts had delayed its end, or a key's first unit crossed a reload.
#[test]
fn remembered_usage_counts_once() {
    assert_each(&[2_001_243, 2_003_849, 3_032_686, 3_030_937, 3_042_168, 3_070_355]);
}

/// The strangers of five limits had taken all hot rows of a shard.
#[test]
fn a_flood_leaves_a_key_on_a_plan_its_hot_row() {
    assert_each(&[6_000_411]);
}

/// A chunk with a remembered counter had waited behind a cut, and the month ended as much later.
#[test]
fn a_late_chunk_does_not_move_the_end_of_a_period() {
    assert_each(&[9_000_611]);
}

/// A flood had filled the shard when a check named a small plan, so the key could not remember its usage.
#[test]
fn a_flood_leaves_room_for_remembered_usage() {
    assert_each(&[10_000_066]);
}

/// The default run takes only the first of a behaviour's seeds.
fn assert_each(seeds: &[u64]) {
    let seeds = quick_or_all(&seeds[..1], seeds);
    seeds.iter().for_each(|&seed| assert_usage_counts_once(seed..seed + 1));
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
    assert_eq!(first.fingerprint.hash(), run(7, false).unwrap().fingerprint.hash());
}
