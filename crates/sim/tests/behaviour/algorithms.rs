//! Runs every algorithm under the same loads and faults as the token bucket.
//!
//! All usage must count once, at the time of the admitting node, and the overshoot must stay within
//! the token bucket's bounds.

use std::ops::Range;

use sim::clock::{MS, SECOND};
use sim::network::Partition;
use sim::scenario::halves;
use sim::search::{Class, SearchOptions};
use sim::workload::WorkloadBuilder;
use sim::{LimitSpec, Mode, Scenario, ScriptAction, SimAlgorithm};

use crate::{default_limit, flow, run_checked};

/// All algorithms but the token bucket, which the other tests cover.
const OTHERS: [SimAlgorithm; 5] = [
    SimAlgorithm::LeakyBucket,
    SimAlgorithm::LeakyQueue,
    SimAlgorithm::FixedWindow,
    SimAlgorithm::SlidingWindow,
    SimAlgorithm::SlidingLog,
];

#[test]
fn usage_counts_once_under_mixed_faults() {
    assert_usage_counts_once(&[(3, 0..1)]);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn usage_counts_once_under_mixed_faults_on_two_to_five_nodes() {
    assert_usage_counts_once(&[(2, 0..4), (3, 0..4), (5, 0..2)]);
}

#[expect(clippy::float_arithmetic, reason = "floats only judge a finished run")]
fn assert_usage_counts_once(seeds_by_size: &[(usize, Range<u64>)]) {
    for algorithm in OTHERS {
        for (nodes, seeds) in seeds_by_size.iter().cloned() {
            for class in Class::ALL {
                for (seed, mode) in seeds.clone().flat_map(|it| Mode::ALL.map(|mode| (it, mode))) {
                    let options = SearchOptions::of(algorithm).in_mode(mode);
                    let finding = options.run(nodes, class, seed).unwrap();
                    let flags =
                        format!("--algorithm {} --mode {}", algorithm.as_str(), mode.as_str());
                    let replay = format!("replay {nodes} {} {seed} {flags}", class.as_str());
                    assert!(finding.violations.is_empty(), "{replay}: {:#?}", finding.violations);
                    let overshoot = finding.report.overshoot_percent;
                    assert!(
                        overshoot <= 25.0 + finding.price_percent,
                        "{replay}: {overshoot} % over"
                    );
                }
            }
        }
    }
}

#[test]
fn usage_counts_once_under_wall_clock_skew() {
    assert_usage_counts_once_under_skew(0..1);
}

#[test]
#[ignore = "slow; run `scripts/long variants`"]
fn usage_counts_once_under_wall_clock_skew_in_more_seeds() {
    assert_usage_counts_once_under_skew(1..3);
}

fn assert_usage_counts_once_under_skew(seeds: Range<u64>) {
    for algorithm in [SimAlgorithm::FixedWindow, SimAlgorithm::SlidingWindow] {
        for class in Class::ALL {
            for seed in seeds.clone() {
                let options = SearchOptions { skew_ms: 250, ..SearchOptions::of(algorithm) };
                let finding = options.run(3, class, seed).unwrap();
                let replay = format!(
                    "replay 3 {} {seed} --algorithm {} --skew 250",
                    class.as_str(),
                    algorithm.as_str()
                );
                assert!(finding.violations.is_empty(), "{replay}: {:#?}", finding.violations);
            }
        }
    }
}

#[test]
fn an_even_flood_is_let_through_at_the_limit() {
    for algorithm in OTHERS {
        for nodes in [2, 3] {
            let (_, report) =
                run_checked(&flow(nodes, default_limit(), 20_000.0, 4, 1).by(algorithm));
            let what = format!("N = {nodes}, {algorithm:?}: {report:?}");
            assert!(report.overshoot_percent <= 9.0, "{what}");
            assert!(report.utilisation_percent >= 95.0, "{what}");
        }
    }
}

#[test]
fn halves_keep_to_their_partition_quotas() {
    for algorithm in OTHERS {
        let mut scenario = flow(3, default_limit(), 1500.0, 16, 3).by(algorithm);
        let (a, b) = halves(3);
        let partition = Partition { from_ns: 4 * SECOND, to_ns: 10 * SECOND, a, b, one_way: false };
        scenario.links.partitions = vec![partition];
        let (_, report) = run_checked(&scenario);
        assert!(report.overshoot_percent <= 3.0, "{algorithm:?}: {report:?}");
    }
}

#[test]
fn replicated_usage_survives_a_crash() {
    for algorithm in OTHERS {
        // A node admits and replicates 40 of 100 units. After a crash it gets requests for all 100.
        let mut scenario = Scenario::new(3, LimitSpec::balanced(100, 100, 3_600 * SECOND), 1);
        scenario = scenario.by(algorithm);
        let mut workload = WorkloadBuilder::new(1);
        workload.burst(0, 0, 40, SECOND, SECOND);
        workload.burst(0, 0, 100, 12 * SECOND, 2 * SECOND);
        scenario.arrivals = workload.done();
        scenario.script =
            vec![(5 * SECOND, ScriptAction::Crash(0)), (7 * SECOND, ScriptAction::Boot(0, 0))];
        let (_, report) = run_checked(&scenario);
        assert!(report.overshoot_units.abs() < 1e-9, "{algorithm:?}: {report:?}");
        let admitted: u64 = report.admitted.iter().sum();
        assert!((98..=100).contains(&admitted), "{algorithm:?}: {admitted}");
    }
}

#[test]
fn a_window_that_begins_is_shared_at_once() {
    let around = |at_ns| {
        let mut workload = WorkloadBuilder::new(7);
        for node in 0..3 {
            workload.burst(node, 0, 1000, at_ns - 20 * MS, 20 * MS);
            workload.burst(node, 0, 1000, at_ns, 20 * MS);
        }
        workload.done()
    };
    let mut scenario = Scenario::new(3, default_limit(), 7).by(SimAlgorithm::FixedWindow);
    scenario.arrivals = around(3 * SECOND);
    let (_, report) = run_checked(&scenario);
    let admitted: u64 = report.admitted.iter().sum();
    assert!((1980..=2200).contains(&admitted), "{admitted} of twice a thousand: {report:?}");
    let (_, report) = run_checked(&scenario.by(SimAlgorithm::SlidingLog));
    let admitted: u64 = report.admitted.iter().sum();
    assert!((980..=1050).contains(&admitted), "{admitted} of a thousand: {report:?}");
}

#[test]
fn calls_of_a_burst_leave_a_queue_on_one_node_evenly_and_in_order() {
    let mut scenario = Scenario::new(3, LimitSpec::balanced(100, 50, SECOND), 2);
    scenario = scenario.by(SimAlgorithm::LeakyQueue);
    let mut workload = WorkloadBuilder::new(2);
    workload.burst(1, 0, 100, 3 * SECOND, 400 * MS);
    scenario.arrivals = workload.done();
    let (record, report) = run_checked(&scenario);
    assert_eq!(report.rejected, 0, "{report:?}");
    assert_eq!(report.overtakes, 0);
    assert!(report.departures_units < 0.001, "{report:?}");
    let longest = record.outcomes.iter().map(|outcome| outcome.delay_ns).max().unwrap();
    // The last of 100 calls leaves 1980 ms after the first, and arrived up to 400 ms after it.
    assert!((1_570 * MS..=1_980 * MS).contains(&longest), "{longest}");
}
