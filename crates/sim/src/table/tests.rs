//! Asserts every requirement in a brief run, and tests that a wrong figure fails the table.

use super::figure::OVERSHOOT;
use super::steady::default_limit;
use super::*;
use crate::clock::SECOND;
use crate::scenario::ScriptAction;

fn assert_met(row: &RequirementRow, nodes: usize) {
    for mode in Mode::ALL {
        let cell = row.judge(RowRunner { is_brief: true, ..RowRunner::new(mode) }, nodes).unwrap();
        assert!(cell.failures.is_empty(), "{}", cell.failures.join("\n"));
    }
}

/// Runs each of `rows` on three nodes, where two of them can hide usage from a third.
fn assert_all_met(rows: &[RequirementRow]) {
    rows.iter().for_each(|row| assert_met(row, 3));
}

fn assert_met_by_ten_nodes(name: &str) {
    assert_met(&rows().find(|row| row.name().starts_with(name)).unwrap(), 10);
}

#[test]
fn steady_loads_meet_their_requirements() {
    assert_all_met(steady::ROWS);
}

#[test]
fn bursts_meet_their_requirements() {
    assert_all_met(bursts::ROWS);
}

#[test]
fn faults_meet_their_requirements() {
    assert_all_met(faults::ROWS);
}

#[test]
fn slow_limits_meet_their_requirements() {
    assert_all_met(slow::ROWS);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn ten_nodes_hold_the_limit_while_a_link_flaps() {
    assert_met_by_ten_nodes("11. flaps");
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn ten_nodes_recover_from_each_of_twenty_outages() {
    assert_met_by_ten_nodes("13. 100/h, 20 such outages");
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn ten_nodes_send_few_batches() {
    assert_met_by_ten_nodes("14. batches");
}

#[test]
fn every_requirement_has_a_row_that_can_miss_at_each_of_its_sizes() {
    assert!((1..=18).all(|number| rows().any(|row| row.number == number)));
    for row in rows() {
        for &nodes in row.sizes {
            for mode in Mode::ALL {
                let is_bounded = |it: &Figure| {
                    [f64::MIN, f64::MAX].iter().any(|far| !it.allows(*far, nodes, mode))
                };
                assert!(row.figures.iter().any(is_bounded), "{}, N = {nodes}", row.name());
            }
        }
    }
}

/// Prints a row whose only figure must not exceed 2, and returns the lines that count as failures.
fn failures(measure: fn(&mut RowRunner, usize) -> Measured) -> Vec<String> {
    const FIGURES: &[Figure] = &[OVERSHOOT.at_most(2.0)];
    let row =
        RequirementRow { number: 1, scenario: "load", figures: FIGURES, sizes: &SIZES, measure };
    let mut lines = Vec::new();
    let count =
        row.print(&[2, 3], &[Mode::Default], &mut |line| lines.push(line.to_owned())).unwrap();
    lines.retain(|line| !line.starts_with('|'));
    assert_eq!(count, lines.len());
    lines
}

#[test]
fn a_miss_names_its_row_size_bound_and_value() {
    let lines = failures(|_, nodes| Ok(vec![nodes as f64]));
    assert_eq!(lines, ["MISSED: 1. load: default: N = 3: overshoot <= 2, but it is 3"]);
}

#[test]
fn a_broken_run_fails_although_its_figures_are_within_their_bounds() {
    let lines = failures(|runner, nodes| {
        // The run ends before the nodes can reach each other again.
        let mut scenario = Scenario::new(nodes, default_limit(), 1);
        scenario.script = vec![(SECOND, ScriptAction::Pause(0, 3 * SECOND))];
        scenario.quiet_ns = 0;
        Ok(vec![runner.simulate(&scenario)?.overshoot_percent])
    });
    assert!(!lines.is_empty());
    assert!(
        lines.iter().all(|line| line.starts_with("BROKEN: 1. load: default: N = ")),
        "{lines:?}"
    );
}

#[test]
fn the_worst_of_several_runs_keeps_a_nan() {
    for worst in [higher, lower] {
        assert!([f64::NAN, 2.0].into_iter().fold(1.0, worst).is_nan());
    }
}

#[test]
fn a_selection_that_runs_nothing_is_an_error() {
    for (word, nodes) in [("19", 3), ("flaps", 3), ("11", 7), ("16", 10)] {
        assert!(
            print(&[word.to_owned()], &[nodes], &Mode::ALL, |_| ()).is_err(),
            "{word}, N = {nodes}"
        );
    }
}
