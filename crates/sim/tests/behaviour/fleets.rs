//! A healthy fleet with many keys denies no honest client, and its messages stay bounded.

use sim::clock::{MS, SECOND};
use sim::fleet::{CallerWait, FleetFigures, FleetKeys, FleetRun, LAN_NS};
use sim::{LimitSpec, SimAlgorithm};

use crate::quick_or_all;

pub(crate) fn limits() -> [LimitSpec; 4] {
    [(5, 900), (10, 1), (100, 60), (100, 1)]
        .map(|(count, period_s)| LimitSpec::balanced(count, count, period_s * SECOND))
}

pub(crate) fn on_a_lan(nodes: usize, limit: LimitSpec, keys: FleetKeys, per_s: u64) -> FleetRun {
    let (round_trip_ns, wait) = (LAN_NS, CallerWait::Fixed);
    FleetRun {
        nodes,
        limit,
        round_trip_ns,
        wait,
        keys,
        per_s,
        for_s: 2,
        fault: None,
        waits_for_late_peers: false,
        seed: 1,
    }
}

/// Asserts the bounds on both errors, and on the batches.
fn assert_holds(run: &FleetRun, needless_percent_max: f64) -> FleetFigures {
    let figures = run.measure().unwrap();
    let overshoot_max = if run.limit.burst >= 100 { run.limit.burst / 20 } else { 2 };
    let holds = figures.violations.is_empty()
        && figures.needless_percent <= needless_percent_max
        && figures.bursts_denied_percent <= needless_percent_max
        && figures.overshoot_units <= overshoot_max
        && figures.utilisation_percent >= 98.0
        && figures.batches_per_s <= 510.0;
    assert!(holds, "{run:?}\n{figures:#?}");
    figures
}

#[test]
fn zipf_load_denies_no_honest_key() {
    for limit in limits() {
        for &nodes in quick_or_all(&[3][..], &[3, 8]) {
            let figures = assert_holds(&on_a_lan(nodes, limit, FleetKeys::Zipf, 2_000), 0.1);
            assert!(figures.share_percent <= 1.0, "overload must read `limit`: {figures:#?}");
        }
    }
}

/// Checks that waited for the flush budget were denied when their wait ended.
#[test]
fn every_new_key_of_a_small_limit_passes() {
    assert_new_keys_pass(8, 300);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn every_new_key_passes_on_sixteen_and_sixty_four_members() {
    assert_new_keys_pass(16, 100);
    assert_new_keys_pass(64, 5);
}

fn assert_new_keys_pass(nodes: usize, per_s: u64) {
    let figures = assert_holds(&on_a_lan(nodes, limits()[0], FleetKeys::New, per_s), 0.0);
    assert!(figures.deferred_percent > 30.0, "{figures:#?}");
}

#[test]
fn distant_members_deny_no_honest_key_whose_callers_wait() {
    let limits = limits().into_iter().take(quick_or_all(1, usize::MAX));
    for (limit, round_trip_ms) in limits.flat_map(|it| [(it, 10), (it, 150)]) {
        let run = on_a_lan(9, limit, FleetKeys::Zipf, 500);
        let (round_trip_ns, wait) = (round_trip_ms * MS, CallerWait::Needed);
        assert_holds(&FleetRun { round_trip_ns, wait, ..run }, 0.5);
    }
}

/// The checks of keys above their limit waited too, and left no place for those of honest keys.
#[test]
fn busy_keys_at_a_distance_leave_room_for_honest_ones() {
    let limit = limits()[1].by(SimAlgorithm::SlidingWindow);
    let (round_trip_ns, wait) = (150 * MS, CallerWait::Needed);
    let run = FleetRun { round_trip_ns, wait, ..on_a_lan(3, limit, FleetKeys::Zipf, 10_000) };
    let figures = assert_holds(&run, 0.5);
    assert!(figures.share_percent <= 1.0, "overload must read `limit`: {figures:#?}");
}

#[test]
fn a_wait_below_the_round_trip_denies_honest_bursts_at_once() {
    let run = on_a_lan(3, limits()[2], FleetKeys::New, 100);
    let figures = FleetRun { round_trip_ns: 40 * MS, ..run }.measure().unwrap();
    assert!(
        figures.bursts_denied_percent > 20.0 && figures.deferred_percent == 0.0,
        "{figures:#?}"
    );
}

#[test]
fn no_algorithm_denies_an_honest_key() {
    assert_every_algorithm_holds(150);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn no_algorithm_denies_an_honest_key_under_more_load() {
    assert_every_algorithm_holds(500);
}

fn assert_every_algorithm_holds(per_s: u64) {
    for algorithm in SimAlgorithm::ALL {
        for limit in [limits()[0], limits()[2]] {
            assert_holds(&on_a_lan(8, limit.by(algorithm), FleetKeys::Zipf, per_s), 0.1);
        }
    }
}

/// Forced flushes caused more forced flushes, outside the budget.
#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn batches_hardly_grow_with_the_cluster() {
    let run = |nodes| assert_holds(&on_a_lan(nodes, limits()[3], FleetKeys::Zipf, 1_000), 0.1);
    let [few, many] = [3, 32].map(|nodes| run(nodes).batches_per_s);
    assert!(many <= 3.0 * few, "{many} and {few} batches per second");
}
