//! Starts, restarts, crashes and rolling changes of the configuration.

use sim::clock::{MS, SECOND};
use sim::workload::{NodeSpread, PoissonLoad, WorkloadBuilder};
use sim::{LimitSpec, Scenario, ScriptAction};

use crate::{default_limit, flow, run_checked};

const HOUR: u64 = 3_600 * SECOND;

#[test]
fn nodes_that_start_together_form_a_cluster_within_two_seconds() {
    for nodes in [2, 3, 5, 10] {
        let scenario = Scenario::new(nodes, default_limit(), nodes as u64);
        let (record, _) = run_checked(&scenario);
        assert_eq!(record.ready_ns.len(), nodes);
        let last_ns = record.ready_ns.iter().map(|(_, at_ns)| *at_ns).max().unwrap();
        assert!(last_ns < 2 * SECOND, "N = {nodes}: the last was ready after {last_ns} ns");
    }
}

#[test]
fn a_rolling_restart_forgets_nothing() {
    // The cluster admits 4 of 10 units. After every node has restarted, it admits exactly 6 more.
    let mut scenario = Scenario::new(3, LimitSpec::balanced(10, 10, 24 * HOUR), 4);
    let mut workload = WorkloadBuilder::new(4);
    (0..4).for_each(|k| workload.one(SECOND + k * 200 * MS, 0, 0, 1));
    for node in 0..3 {
        let at_ns = (4 + 4 * node as u64) * SECOND;
        scenario.script.push((at_ns, ScriptAction::Leave(node)));
        scenario.script.push((at_ns + 2 * SECOND, ScriptAction::Boot(node, 0)));
    }
    for k in 0..10 {
        workload.one(18 * SECOND + k * SECOND, usize::try_from(k).unwrap() % 3, 0, 1);
    }
    scenario.arrivals = workload.done();
    let (record, _) = run_checked(&scenario);
    let admitted: Vec<bool> = record.outcomes.iter().map(|outcome| outcome.allowed).collect();
    assert_eq!(admitted.iter().filter(|allowed| **allowed).count(), 10, "{admitted:?}");
}

#[test]
fn rolling_restarts_under_load_stay_within_the_limit() {
    for (times, over) in [(0.9, 2.0), (1.5, 2.0), (20.0, 9.0)] {
        let mut scenario = flow(3, default_limit(), 1000.0 * times, 18, 8);
        for node in 0..3 {
            let at_ns = (5 + 4 * node as u64) * SECOND;
            scenario.script.push((at_ns, ScriptAction::Leave(node)));
            scenario.script.push((at_ns + 2 * SECOND, ScriptAction::Boot(node, 0)));
        }
        let (_, report) = run_checked(&scenario);
        assert!(report.overshoot_percent <= over, "{times}x: {} % over", report.overshoot_percent);
        assert!(report.utilisation_percent >= 99.0, "{times}x: {}", report.utilisation_percent);
    }
}

#[test]
fn survivors_of_a_crash_keep_to_their_partition_quota_until_the_node_is_back() {
    let mut scenario = flow(3, default_limit(), 1500.0, 25, 12);
    scenario.script =
        vec![(8 * SECOND, ScriptAction::Crash(1)), (16 * SECOND, ScriptAction::Boot(1, 0))];
    let (record, report) = run_checked(&scenario);
    assert!(report.overshoot_percent <= 2.0, "{} % over", report.overshoot_percent);
    let admitted = |from: u64, to: u64| {
        let all = scenario.arrivals.iter().zip(&record.outcomes);
        all.filter(|(a, o)| (from * SECOND..to * SECOND).contains(&a.at_ns) && o.allowed).count()
    };
    assert!((3_200..3_500).contains(&admitted(10, 15)), "{}", admitted(10, 15));
    assert!((3_900..4_150).contains(&admitted(18, 22)), "{}", admitted(18, 22));
}

#[test]
fn a_missing_node_is_forgotten_and_the_others_have_all() {
    let mut scenario = flow(3, default_limit(), 1500.0, 20, 13);
    scenario.forget_after_ns = 5 * SECOND;
    scenario.script =
        vec![(4 * SECOND, ScriptAction::Crash(2)), (19 * SECOND, ScriptAction::Boot(2, 0))];
    let (record, report) = run_checked(&scenario);
    assert!(report.overshoot_percent <= 2.0, "{} % over", report.overshoot_percent);
    let after = scenario.arrivals.iter().zip(&record.outcomes);
    let after = after.filter(|(a, o)| (12 * SECOND..16 * SECOND).contains(&a.at_ns) && o.allowed);
    let admitted = after.count();
    assert!((3_900..4_100).contains(&admitted), "{admitted} of 4000");
}

/// The units that a pair admits in the four seconds from `from_s`. Node `gone` crashes at 4 s and
/// may be forgotten 5 s later. With `by_hand`, an operator removes it at 14 s.
fn admitted_by_the_rest(gone: usize, from_s: u64, by_hand: bool) -> usize {
    let rest = 1 - gone;
    let mut scenario = flow(2, default_limit(), 1500.0, 20, 14);
    scenario.forget_after_ns = 5 * SECOND;
    scenario.script = vec![(4 * SECOND, ScriptAction::Crash(gone))];
    if by_hand {
        scenario.script.push((14 * SECOND, ScriptAction::Forget(rest, gone)));
    }
    let (record, report) = run_checked(&scenario);
    assert!(report.overshoot_percent <= 2.0, "{} % over", report.overshoot_percent);
    let all = scenario.arrivals.iter().zip(&record.outcomes);
    let within = from_s * SECOND..(from_s + 4) * SECOND;
    all.filter(|(a, o)| within.contains(&a.at_ns) && o.allowed).count()
}

#[test]
fn the_first_of_a_pair_forgets_the_other_and_has_the_whole_limit() {
    let admitted = admitted_by_the_rest(1, 10, false);
    // The survivor gets the full rate, plus the other half of the bucket.
    assert!((3_900..4_500).contains(&admitted), "{admitted} of 4000");
}

#[test]
fn the_second_of_a_pair_keeps_to_its_half_until_an_operator_removes_the_first() {
    let half = admitted_by_the_rest(0, 10, true);
    assert!((1_900..2_100).contains(&half), "{half} of 2000");
    let whole = admitted_by_the_rest(0, 16, true);
    assert!((3_900..4_500).contains(&whole), "{whole} of 4000");
}

/// Restarts each host in turn with new parameters, under load.
fn host_by_host(from: LimitSpec, to: LimitSpec, truth: LimitSpec) {
    let mut scenario = Scenario::new(3, from, 21);
    scenario.versions.push(vec![to]);
    scenario.truth = vec![truth];
    let mut workload = WorkloadBuilder::new(21);
    workload.poisson(&NodeSpread::all(3), PoissonLoad::of(3_000.0), 0, 20 * SECOND);
    scenario.arrivals = workload.done();
    for node in 0..3 {
        let at_ns = (4 + 4 * node as u64) * SECOND;
        scenario.script.push((at_ns, ScriptAction::Leave(node)));
        scenario.script.push((at_ns + SECOND, ScriptAction::Boot(node, 1)));
    }
    let (_, report) = run_checked(&scenario);
    assert!(
        report.overshoot_percent <= 2.0,
        "{from:?} to {to:?}: {} % over",
        report.overshoot_percent
    );
}

#[test]
fn a_limit_raised_host_by_host_stays_within_the_larger() {
    let larger = LimitSpec::balanced(2000, 1500, SECOND);
    host_by_host(default_limit(), larger, larger);
}

#[test]
fn a_limit_lowered_host_by_host_stays_within_the_larger() {
    host_by_host(default_limit(), LimitSpec::balanced(300, 400, SECOND), default_limit());
}
