//! A node fails at each stage of an earmark: before its peers know of it, before the node uses
//! it, and before the peers learn of the usage.

use sim::clock::{MS, SECOND};
use sim::network::Partition;
use sim::workload::WorkloadBuilder;
use sim::{LimitSpec, Scenario, ScriptAction, SimAlgorithm};

use crate::run_checked;

/// Node 0 of three gets a request for 90 of 100 units, and `fault` hits it shortly afterwards.
/// Node 1 gets requests for 20 units during the fault, and for the rest after it. Returns the
/// admitted units of each run.
fn passed(fault: impl Fn(&mut Scenario, u64)) -> Vec<u64> {
    let mut passed = Vec::new();
    for algorithm in SimAlgorithm::ALL {
        for step in 0..10 {
            let spec = LimitSpec::balanced(100, 100, 86_400 * SECOND).by(algorithm);
            let mut scenario = Scenario::new(3, spec, step);
            let mut workload = WorkloadBuilder::new(step);
            workload.one(0, 0, 0, 90);
            workload.costly_burst((1, 0), (20, 1), SECOND, SECOND / 2);
            workload.costly_burst((1, 0), (110, 1), 8 * SECOND, 4 * SECOND);
            scenario.arrivals = workload.done();
            fault(&mut scenario, MS / 4 + step * MS / 2);
            scenario.quiet_ns = 8 * SECOND;
            passed.push(run_checked(&scenario).1.admitted.iter().sum());
        }
    }
    passed
}

#[test]
fn a_partition_neither_loses_earmarked_units_nor_admits_them_twice() {
    let passed = passed(|scenario, from_ns| {
        scenario.links.partitions.push(Partition {
            from_ns,
            to_ns: 3 * SECOND,
            a: 0b001,
            b: 0b110,
            one_way: false,
        });
    });
    assert!(passed.iter().all(|units| *units == 100), "{passed:?}");
}

#[test]
fn a_crash_loses_only_the_earmarked_units_that_were_spent_and_not_yet_sent() {
    let mut passed = passed(|scenario, at_ns| {
        scenario.script =
            vec![(at_ns, ScriptAction::Crash(0)), (3 * SECOND, ScriptAction::Boot(0, 0))];
    });
    passed.sort_unstable();
    passed.dedup();
    assert_eq!(passed, [100, 190]);
}

#[test]
fn units_that_a_paused_node_kept_are_not_lost_with_a_snapshot() {
    let mut scenario =
        Scenario::new(3, LimitSpec::balanced(100, 100, 86_400 * SECOND).with_max_wait(0), 1);
    let mut workload = WorkloadBuilder::new(1);
    workload.one(0, 0, 0, 90);
    workload.costly_burst((2, 0), (90, 1), 12 * SECOND, 9 * SECOND);
    scenario.arrivals = workload.done();
    scenario.script = vec![
        (100 * MS, ScriptAction::Pause(0, 5 * SECOND)),
        (SECOND, ScriptAction::Leave(2)),
        (2 * SECOND, ScriptAction::Boot(2, 0)),
    ];
    assert_eq!(run_checked(&scenario).1.admitted, [0, 0, 90]);
}
