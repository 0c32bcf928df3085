//! A slow limit, and a node that has one or twenty outages of two seconds.

use sim::clock::SECOND;
use sim::outage::{OutageKind, outage};
use sim::{LimitSpec, Scenario};

use crate::run_checked;

const HOUR: u64 = 3_600 * SECOND;

/// Asserts that every level is within one unit of the truth a second after each return, and that
/// the cluster finally admits the whole limit plus at most `over` units.
fn assert_nothing_lost(scenario: &Scenario, over: f64, what: &str) {
    let (_, report) = run_checked(scenario);
    assert!(report.level_error() <= 1.0, "{what}: a level is {} units off", report.level_error());
    assert!(report.overshoot_units <= over, "{what}: {} units over", report.overshoot_units);
    assert!(report.utilisation_percent >= 99.0, "{what}: {} %", report.utilisation_percent);
}

#[test]
fn a_hundred_an_hour_survives_one_outage_of_every_kind() {
    for nodes in [2, 3, 10] {
        for kind in OutageKind::ALL {
            let scenario = outage(nodes, kind, 1, LimitSpec::balanced(100, 100, HOUR), 1);
            assert_nothing_lost(&scenario, 0.0, &format!("N = {nodes}, {kind:?}"));
        }
    }
}

#[test]
fn a_hundred_an_hour_survives_twenty_outages_of_every_kind() {
    for nodes in [2, 3] {
        for kind in OutageKind::ALL {
            let scenario = outage(nodes, kind, 20, LimitSpec::balanced(100, 100, HOUR), 2);
            assert_nothing_lost(&scenario, 0.0, &format!("N = {nodes}, {kind:?}, 20 times"));
        }
    }
}

#[test]
fn ten_thousand_a_day_survive_outages_with_a_thousandth_over_at_most() {
    for times in [1, 20] {
        for kind in OutageKind::ALL {
            let spec = LimitSpec::balanced(10_000, 10_000, 24 * HOUR);
            let scenario = outage(3, kind, times, spec, 3);
            assert_nothing_lost(&scenario, 10.0, &format!("{kind:?}, {times} times"));
        }
    }
}
