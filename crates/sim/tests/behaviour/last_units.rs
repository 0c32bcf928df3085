//! The last units of a limit, when fewer are left than there are nodes.

use sim::clock::{MS, SECOND};
use sim::workload::Workload;
use sim::{Algorithm, Allowed, Outcome, Scenario};

use crate::hold;

/// The client stops at this time.
const END_NS: u64 = 4 * SECOND;

/// The node on which a client retries after a denial.
#[derive(Clone, Copy, Debug)]
enum Then {
    Same,
    Next,
}

/// Simulates a client that moves to the next node 50 ms after each admission, and waits for
/// `retry_after` after each denial.
fn in_turn(scenario: &Scenario, then: Then) -> Vec<Outcome> {
    let key = scenario.keys.len() - 1;
    let (mut at_ns, mut node, mut asked) = (SECOND, 0, Vec::new());
    loop {
        asked.push((at_ns, node));
        let mut scenario = scenario.clone();
        let mut workload = Workload::new(1);
        asked.iter().for_each(|(at_ns, node)| workload.one(*at_ns, *node, key, 1));
        scenario.arrivals = workload.done();
        let (record, report) = hold(&scenario);
        assert!(report.excess_units <= 0.13, "{} units over", report.excess_units);
        let last = record.outcomes[asked.len() - 1];
        let decided_ns = last.at_ns - scenario.warm_up_ns;
        let next = (node + 1) % scenario.nodes;
        (at_ns, node) = match (last.allowed, then) {
            (true, _) => (decided_ns + 50 * MS, next),
            (false, Then::Same) => (decided_ns + last.retry_ns.max(1_000), node),
            (false, Then::Next) => (decided_ns + last.retry_ns.max(1_000), next),
        };
        if at_ns > END_NS {
            return record.outcomes;
        }
    }
}

struct Had {
    /// The units admitted before the first denial.
    at_once: u64,
    units: usize,
    /// The longest run of denials.
    denials: usize,
}

/// Requests every unit of small limits, for several algorithms and cluster sizes. Links have a
/// delay of `delay_ns`, and a check may wait for `max_wait_ns`.
fn for_each_limit(max_wait_ns: u64, delay_ns: u64, then: Then, check: impl Fn(&str, Allowed, Had)) {
    use Algorithm::{FixedWindow, SlidingLog, SlidingWindow, TokenBucket};
    for algorithm in [TokenBucket, FixedWindow, SlidingWindow, SlidingLog] {
        for (nodes, burst, period) in [(2, 10, 5), (3, 1, 5), (3, 10, 5), (10, 1, 5), (10, 5, 900)]
        {
            let allowed = Allowed::balanced(burst, burst, period * SECOND);
            let allowed = allowed.held(max_wait_ns).by(algorithm);
            let mut scenario = Scenario::new(nodes, allowed, burst + period);
            scenario.lines.delay_ns.iter_mut().flatten().for_each(|ns| *ns = delay_ns);
            let outcomes = in_turn(&scenario, then);
            let had = Had {
                at_once: outcomes.iter().take_while(|it| it.allowed).count() as u64,
                units: outcomes.iter().filter(|it| it.allowed).count(),
                denials: outcomes.split(|it| it.allowed).map(<[_]>::len).max().unwrap_or(0),
            };
            check(&format!("{algorithm:?}, N = {nodes}, {burst} per {period} s"), allowed, had);
        }
    }
}

#[test]
fn every_unit_can_be_had_at_once_from_any_node() {
    for_each_limit(5 * MS, MS, Then::Same, |limit, allowed, had| {
        assert!(had.at_once >= allowed.burst, "{limit}: {} units at once", had.at_once);
        assert_eq!(had.denials, 1, "{limit}: a client was denied after `retry_after`");
    });
}

#[test]
fn a_client_that_asks_another_node_after_a_denial_is_denied_once_more_at_most() {
    for_each_limit(5 * MS, MS, Then::Next, |limit, allowed, had| {
        assert!(had.at_once >= allowed.burst, "{limit}: {} units at once", had.at_once);
        assert!(had.denials <= 2, "{limit}: {} denials in a row", had.denials);
    });
}

#[test]
fn a_client_that_may_not_wait_has_every_unit_when_it_asks_again() {
    for_each_limit(0, MS, Then::Same, has_every_unit);
}

#[test]
fn where_peers_are_slow_a_client_has_every_unit_when_it_asks_again() {
    for_each_limit(25 * MS, 15 * MS, Then::Same, has_every_unit);
}

/// Allows two denials in a row: one until the limit has a unit, and one until this node may admit
/// it.
fn has_every_unit(limit: &str, allowed: Allowed, had: Had) {
    assert!(had.units as u64 >= allowed.burst, "{limit}: {} units", had.units);
    assert!(had.denials <= 2, "{limit}: {} denials in a row", had.denials);
}
