//! Reservations and concurrency limits under faults. `scripts/long gateways` runs 1,000 seeds.

use std::ops::Range;

use sim::gateway::search;

fn assert_hold(seeds: Range<u64>) {
    let mut lines = Vec::new();
    let failed = search(seeds, |line| lines.push(line.to_owned())).unwrap();
    assert_eq!(failed, 0, "see `rlnode-sim replay gateways SEED`: {lines:#?}");
}

fn assert_each_holds(seeds: &[u64]) {
    seeds.iter().for_each(|seed| assert_hold(*seed..seed + 1));
}

#[test]
fn no_unit_and_no_slot_is_lost_or_freed_twice() {
    assert_hold(0..132);
}

#[test]
#[ignore = "takes a minute; run `scripts/long gateways`"]
fn a_thousand_seeds_hold() {
    assert_hold(0..1_000);
}

/// On a busy key, a surplus slot passed for a new one until two seconds after the rush.
#[test]
fn a_surplus_slot_ends_soon_after_a_rush() {
    assert_each_holds(&[1_549, 1_570]);
}

/// A renewal that overtook its record kept the reservation open for a minute, without a slot.
#[test]
fn a_renewal_never_outlasts_the_lease() {
    assert_each_holds(&[33, 39]);
}

/// The keeper's expiry moved the record behind the transfer that had yet to pass on its commit.
#[test]
fn a_commit_during_a_partition_reaches_a_keeper_that_has_expired_it() {
    assert_each_holds(&[169, 213]);
}

/// A partition set another call's slot apart in place of a freed one, and gave it that one's time.
#[test]
fn a_partition_keeps_the_time_of_each_slot() {
    assert_each_holds(&[137, 334]);
}

/// Delayed releases freed neighbouring slots, and the log of a busy key stayed short of one.
#[test]
fn a_busy_key_keeps_the_slots_of_its_long_calls() {
    assert_each_holds(&[56, 173, 230]);
}

/// A slot counted twice, and a batch on an old link did.
#[test]
fn nothing_counts_twice_around_a_new_link() {
    assert_each_holds(&[697, 2_150]);
}

/// A slot with a wrong time outlasted the lease of its call, or ended before it.
#[test]
fn a_slot_ends_with_the_lease_of_its_call() {
    assert_each_holds(&[170, 340, 907]);
}

/// A pass compared the records with the slots while only a part of a peer's flush had arrived.
#[test]
fn slots_are_restored_only_between_flushes() {
    assert_each_holds(&[509, 1_855]);
}

/// A third node's copy of a record overtook the keeper's usage, and a pass added the slot.
#[test]
fn a_slot_is_restored_only_from_the_keepers_own_record() {
    assert_each_holds(&[309, 27_314_858]);
}

/// A merge brought a crashed node's earmark as usage, and the node then counted it again.
#[test]
fn the_share_reservation_of_a_crashed_peer_counts_once() {
    assert_each_holds(&[27_314_791, 27_315_319]);
}

/// A comparison under load left out the node's newest usage, and the difference stayed.
#[test]
fn the_nodes_agree_on_the_share_reservation_of_a_crashed_peer() {
    assert_each_holds(&[2_033]);
}
