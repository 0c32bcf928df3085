//! Reservations and concurrency limits under faults. `scripts/long gateways` runs 1,000 seeds.
//!
//! A change of the protocol changes what a seed does. If a seed finds a bug, script its case in the
//! tests of `limiter` or `cluster`.

use std::ops::Range;

use sim::gateway::search;

fn assert_hold(seeds: Range<u64>) {
    let mut lines = Vec::new();
    let failed = search(seeds, |line| lines.push(line.to_owned())).unwrap();
    assert_eq!(failed, 0, "see `rlnode-sim replay gateways SEED`: {lines:#?}");
}

#[test]
fn no_unit_and_no_slot_is_lost_or_freed_twice() {
    assert_hold(0..10);
}

#[test]
#[ignore = "takes a minute; run `scripts/long gateways`"]
fn a_thousand_seeds_hold() {
    assert_hold(0..1_000);
}

/// A paused node dated the frames that had waited for it by the end of its pause.
#[test]
fn a_node_that_keeps_pausing_misdates_no_slot() {
    for seed in [68, 104, 211, 280, 52_000_646] {
        assert_hold(seed..seed + 1);
    }
}
