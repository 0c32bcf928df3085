//! Shows that the invariants can fail: each test changes a node without the gateways' knowledge.

use std::time::Duration;

use limiter::internals::{Delta, SaveScope, Sender, When};
use limiter::{Op, ReserveOptions, Settlement};

use super::{CallAction, CallStep, GatewayCall, GatewayLoad, scenario};
use crate::clock::SECOND;
use crate::process::KeyRequest;
use crate::simulation::Simulation;

/// Runs one call that reserves 100 units after one second, and commits 40 two seconds later.
/// `tamper` acts in between. Returns the violations.
fn violations(tamper: impl FnOnce(&mut Simulation)) -> String {
    let mut scenario = scenario(0);
    let steps =
        vec![CallStep { after_ns: 2 * SECOND, node: Some(1), action: CallAction::Commit(40) }];
    let (minimum, ttl_ns) = (None, None);
    let call = GatewayCall {
        at_ns: SECOND,
        node: 0,
        key: 0,
        estimate: 100,
        minimum,
        ttl_ns,
        may_wait: true,
        steps,
    };
    scenario.gateways = scenario.gateways.map(|load| GatewayLoad {
        calls: vec![call],
        slots: 40,
        lease_ns: 3 * SECOND,
        ..load
    });
    let mut simulation = Simulation::new(scenario).unwrap();
    simulation.run_to(simulation.scenario.warm_up_ns + 3 * SECOND / 2);
    tamper(&mut simulation);
    format!("{:?}", simulation.run_to_end().violations)
}

#[test]
fn an_untouched_run_has_no_violation() {
    assert_eq!(violations(|_| ()), "[]");
}

#[test]
fn finds_one_unit_that_is_refunded_twice() {
    let found = violations(|simulation| simulation.apply(1, 0, Op::Refund, 1));
    assert!(found.contains("units are freed twice") && found.contains("540..=540"), "{found}");
}

#[test]
fn finds_one_unit_that_is_never_returned() {
    let found = violations(|simulation| simulation.apply(1, 0, Op::Debit, 1));
    assert!(found.contains("units are lost"), "{found}");
}

#[test]
fn finds_a_slot_that_is_freed_while_its_call_runs() {
    let found = violations(|simulation| {
        let ((process, local_ns), id) = (simulation.running(0), simulation.judge().account(0).id);
        process.limiter.settle_reservation(local_ns, id, &Settlement::Release).unwrap();
    });
    assert!(found.contains("a slot is freed too early"), "{found}");
}

#[test]
fn finds_a_slot_that_belongs_to_no_call() {
    let found = violations(|simulation| {
        let ((process, local_ns), key) = (simulation.running(0), KeyRequest::new(0, 0));
        let options = ReserveOptions::default().with_ttl(Duration::from_secs(3));
        process.limiter.reserve(local_ns, &[key.costing(1)], &options).unwrap();
    });
    assert!(found.contains("a slot is lost"), "{found}");
}

/// A slot that a delayed release had freed by mistake stayed missing.
#[test]
fn a_node_restores_a_slot_from_its_record() {
    violations(|simulation| {
        let bucket = add_slots(simulation, &[(-1, 0)]);
        assert_eq!(simulation.used(1, bucket, 40), 0);
        simulation.run_to(simulation.now_ns + SECOND);
        assert_eq!(simulation.used(1, bucket, 40), 1);
    });
}

/// A merge counted a slot twice, and it stayed until the end of its lease.
#[test]
fn a_node_frees_a_slot_that_no_record_has() {
    violations(|simulation| {
        let bucket = add_slots(simulation, &[(1, 6 * SECOND / 5)]);
        assert_eq!(simulation.used(1, bucket, 40), 2);
        simulation.run_to(simulation.now_ns + 5 * SECOND / 4);
        assert_eq!(simulation.used(1, bucket, 40), 1);
    });
}

/// Delayed releases left a slot with a later time, which outlasted the lease of its call.
#[test]
fn a_node_moves_a_slot_to_the_time_in_its_record() {
    violations(|simulation| {
        let bucket = add_slots(simulation, &[(-1, SECOND / 2), (1, 0)]);
        simulation.run_to(simulation.now_ns + SECOND);
        let (process, ns) = simulation.running(1);
        let mut saved = Vec::new();
        let all = (limiter::internals::StorePart::START, usize::MAX);
        let saver = process.limiter.saver();
        saver.track(ns, SaveScope::All, true);
        saver.save_changes(ns + 7 * SECOND / 4, SaveScope::All, all, &mut saved);
        assert!(saved.iter().all(|it| it.hash != bucket.hash), "the lease has ended: {saved:?}");
    });
}

/// Changes the slots of the call's key on node 1, each by a count and at an age.
fn add_slots(simulation: &mut Simulation, changes: &[(i64, u64)]) -> limiter::internals::BucketId {
    let ((process, ns), bucket) = (simulation.running(1), simulation.judge().slots_of(0));
    let sender = Sender { index: 1, is_calm: true, adds_usage: true };
    for &(spent, age_ns) in changes {
        let when = When::At { ns: ns - age_ns };
        let delta =
            Delta { bucket, spent, demand: 0, shift: 0, earmarked: None, level: None, when };
        process.limiter.replica().receive(ns, &[delta], sender, &mut Vec::new());
    }
    bucket
}

#[test]
fn a_seed_names_one_run() {
    let [first, again] = [7; 2].map(|seed| Simulation::run(scenario(seed)).unwrap());
    assert_eq!((first.fingerprint, first.gateways), (again.fingerprint, again.gateways));
}
