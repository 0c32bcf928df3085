//! The last units of a limit, when fewer are left than there are nodes.

use sim::clock::{MS, SECOND};
use sim::workload::WorkloadBuilder;
use sim::{LimitSpec, Scenario, SimAlgorithm, SimOutcome};

use crate::{quick_or_all, run_checked};

/// The client stops at this time.
const END_NS: u64 = 4 * SECOND;

/// The nodes, the burst, and the period in seconds.
const CASES: [(usize, u64, u64); 5] = [(2, 10, 5), (3, 1, 5), (3, 10, 5), (10, 1, 5), (10, 5, 900)];

/// The node on which a client retries after a denial.
#[derive(Clone, Copy, Debug)]
enum RetryOn {
    Same,
    Next,
}

/// Simulates a client that moves to the next node 50 ms after each admission, and waits for
/// `retry_after` after each denial.
fn in_turn(scenario: &Scenario, retry_on: RetryOn) -> Vec<SimOutcome> {
    let key = scenario.keys.len() - 1;
    let (mut at_ns, mut node, mut requests) = (SECOND, 0, Vec::new());
    loop {
        requests.push((at_ns, node));
        let mut scenario = scenario.clone();
        let mut workload = WorkloadBuilder::new(1);
        requests.iter().for_each(|(at_ns, node)| workload.one(*at_ns, *node, key, 1));
        scenario.arrivals = workload.done();
        let (record, report) = run_checked(&scenario);
        assert!(report.overshoot_units <= 0.13, "{} units over", report.overshoot_units);
        let last = record.outcomes[requests.len() - 1];
        let decided_ns = last.at_ns - scenario.warm_up_ns;
        let next = (node + 1) % scenario.nodes;
        (at_ns, node) = match (last.allowed, retry_on) {
            (true, _) => (decided_ns + 50 * MS, next),
            (false, RetryOn::Same) => (decided_ns + last.retry_ns.max(1_000), node),
            (false, RetryOn::Next) => (decided_ns + last.retry_ns.max(1_000), next),
        };
        if at_ns > END_NS {
            return record.outcomes;
        }
    }
}

struct ClientTally {
    /// The units admitted before the first denial.
    at_once: u64,
    units: usize,
    /// The longest run of denials.
    denials: usize,
}

/// Requests every unit of small limits, for several algorithms and cluster sizes. Links have a
/// delay of `delay_ns`, and a check may wait for `max_wait_ns`.
fn for_each_limit(
    max_wait_ns: u64,
    delay_ns: u64,
    retry_on: RetryOn,
    check: impl Fn(&str, LimitSpec, ClientTally),
) {
    use SimAlgorithm::{FixedWindow, SlidingLog, SlidingWindow, TokenBucket};
    for algorithm in [TokenBucket, FixedWindow, SlidingWindow, SlidingLog] {
        for &(nodes, burst, period) in quick_or_all(&CASES[..3], &CASES) {
            let spec = LimitSpec::balanced(burst, burst, period * SECOND);
            let spec = spec.with_max_wait(max_wait_ns).by(algorithm);
            let mut scenario = Scenario::new(nodes, spec, burst + period);
            scenario.links.delay_ns.iter_mut().flatten().for_each(|ns| *ns = delay_ns);
            let outcomes = in_turn(&scenario, retry_on);
            let tally = ClientTally {
                at_once: outcomes.iter().take_while(|it| it.allowed).count() as u64,
                units: outcomes.iter().filter(|it| it.allowed).count(),
                denials: outcomes.split(|it| it.allowed).map(<[_]>::len).max().unwrap_or(0),
            };
            check(&format!("{algorithm:?}, N = {nodes}, {burst} per {period} s"), spec, tally);
        }
    }
}

#[test]
fn every_unit_is_available_at_once_on_any_node() {
    for_each_limit(5 * MS, MS, RetryOn::Same, |limit, spec, tally| {
        assert!(tally.at_once >= spec.burst, "{limit}: {} units at once", tally.at_once);
        assert_eq!(tally.denials, 1, "{limit}: a client was denied after `retry_after`");
    });
}

#[test]
fn a_client_that_retries_on_another_node_is_denied_once_more_at_most() {
    for_each_limit(5 * MS, MS, RetryOn::Next, |limit, spec, tally| {
        assert!(tally.at_once >= spec.burst, "{limit}: {} units at once", tally.at_once);
        assert!(tally.denials <= 2, "{limit}: {} denials in a row", tally.denials);
    });
}

#[test]
fn without_deferral_a_retrying_client_gets_every_unit() {
    for_each_limit(0, MS, RetryOn::Same, has_every_unit);
}

#[test]
fn with_slow_peers_a_retrying_client_gets_every_unit() {
    for_each_limit(25 * MS, 15 * MS, RetryOn::Same, has_every_unit);
}

/// Allows two denials in a row: one until the limit has a unit, and one until this node may admit
/// it.
fn has_every_unit(limit: &str, spec: LimitSpec, tally: ClientTally) {
    assert!(tally.units as u64 >= spec.burst, "{limit}: {} units", tally.units);
    assert!(tally.denials <= 2, "{limit}: {} denials in a row", tally.denials);
}
