//! Reloads while nodes are linked, and per-request limits.

use limiter::internals::Terms;
use limiter::{Limit, Op, Plan, Rate, Request, Unmatched};

use super::network::{Network, bucket, config, hourly, three};
use crate::config::{MS, SECOND};

fn plan(limits: Vec<Limit>) -> Plan {
    Plan::compile(limits, Unmatched::Allow).expect("the input is valid").with_carried()
}

#[track_caller]
fn replace(net: &mut Network, name: &str, limits: Vec<Limit>) {
    let now_ns = net.now_ns;
    net.node(name).limiter.replace(now_ns, plan(limits)).expect("there are slots");
}

/// Returns the remaining units of the key `k` under `limit` at `name`.
fn left(net: &mut Network, name: &str, limit: &str) -> Option<u64> {
    let now_ns = net.now_ns;
    let request = Request::check(b"", b"k").with_op(Op::Peek);
    let request = request.with_details(true);
    let decision = net.node(name).limiter.decide(now_ns, &request).expect("the input is valid");
    let verdict = decision.details.iter().find(|verdict| verdict.limit_name == limit);
    verdict.and_then(|verdict| verdict.remaining)
}

fn spend(net: &mut Network, name: &str, calls: usize) {
    let now_ns = net.now_ns;
    for _ in 0..calls {
        let decision = net.node(name).limiter.decide(now_ns, &Request::check(b"", b"k"));
        assert!(decision.expect("the input is valid").verdict.allowed);
    }
}

#[test]
fn a_limit_added_by_a_reload_is_shared() {
    let mut net = three();
    spend(&mut net, "a", 4);
    // The nodes reload at different times, and list the limits in different orders.
    replace(&mut net, "a", vec![bucket("new", 50, 50), hourly("l")]);
    net.run(300 * MS);
    spend(&mut net, "a", 3);
    net.run(300 * MS);
    replace(&mut net, "b", vec![hourly("l"), bucket("new", 50, 50)]);
    replace(&mut net, "c", vec![bucket("new", 50, 50), hourly("l")]);
    net.run(500 * MS);
    spend(&mut net, "b", 5);
    spend(&mut net, "c", 2);
    net.run(SECOND);
    for name in ["a", "b", "c"] {
        assert_eq!(left(&mut net, name, "l"), left(&mut net, "a", "l"), "{name}");
        assert!(
            net.status(name).peers.iter().all(|peer| peer.differing_limits.is_empty()),
            "{name}"
        );
    }
    assert_eq!(["a", "b", "c"].map(|name| left(&mut net, name, "new")), [Some(40); 3]);
}

#[test]
fn a_limit_that_is_removed_and_added_again_has_its_usage() {
    let mut net = three();
    spend(&mut net, "a", 30);
    net.run(SECOND);
    for name in ["a", "b", "c"] {
        replace(&mut net, name, vec![hourly("other")]);
        net.run(100 * MS);
    }
    spend(&mut net, "b", 10);
    net.run(SECOND);
    for name in ["c", "b", "a"] {
        replace(&mut net, name, vec![hourly("l")]);
        net.run(100 * MS);
    }
    spend(&mut net, "c", 7);
    net.run(SECOND);
    for name in ["a", "b", "c"] {
        let left = left(&mut net, name, "l").expect("it applies");
        assert!((63..=64).contains(&left), "{name}: {left}");
    }
}

#[test]
fn a_returning_peer_gets_the_reloaded_limits() {
    let mut net = three();
    net.partition("a", "b");
    net.partition("a", "c");
    net.run(2 * SECOND);
    replace(&mut net, "a", vec![bucket("new", 50, 50)]);
    net.run(100 * MS);
    for name in ["b", "c"] {
        replace(&mut net, name, vec![hourly("l"), bucket("new", 50, 50)]);
    }
    spend(&mut net, "a", 6);
    net.reconnect();
    net.run(5 * SECOND);
    for name in ["a", "b", "c"] {
        let left = left(&mut net, name, "new").expect("it applies");
        assert!((44..=45).contains(&left), "{name}: {left}");
    }
}

/// Requests with their own parameters share one bucket per key on all nodes.
#[test]
fn a_per_request_limit_is_shared() {
    let mut net = three();
    for name in ["a", "b", "c"] {
        replace(&mut net, name, vec![hourly("l")]);
    }
    net.run(500 * MS);
    let terms = |burst| Terms { rate: Rate { count: burst, period_ns: 3_600 * SECOND }, burst };
    let call = |net: &mut Network, name: &str, burst: u64, op: Op| {
        let request = Request::check(b"", b"k").with_terms(terms(burst)).with_op(op);
        let now_ns = net.now_ns;
        let decision = net.node(name).limiter.decide(now_ns, &request).expect("the input is valid");
        (decision.verdict.allowed, decision.verdict.remaining.unwrap_or(0))
    };
    for (name, calls) in [("a", 4), ("b", 5), ("c", 6)] {
        for _ in 0..calls {
            assert!(call(&mut net, name, 60, Op::Check).0, "{name}");
        }
        net.run(500 * MS);
    }
    for name in ["a", "b", "c"] {
        assert_eq!(call(&mut net, name, 60, Op::Peek).1, 45, "{name}");
    }
    // New parameters travel with their usage, and the earlier usage still counts.
    assert!(call(&mut net, "b", 100, Op::Check).0);
    net.run(SECOND);
    for name in ["a", "b", "c"] {
        assert_eq!(call(&mut net, name, 100, Op::Peek).1, 84, "{name}");
    }
    // They also survive a partition and a restart.
    net.partition("a", "c");
    net.partition("b", "c");
    net.run(2 * SECOND);
    assert!(call(&mut net, "c", 100, Op::Check).0);
    assert!(call(&mut net, "a", 100, Op::Check).0);
    net.reconnect();
    net.run(5 * SECOND);
    for name in ["a", "b", "c"] {
        let left = call(&mut net, name, 100, Op::Peek).1;
        assert!((82..=83).contains(&left), "{name}: {left}");
    }
    net.crash("c");
    net.run(3 * SECOND);
    net.start("c", config("c", 3), vec![hourly("l")]);
    replace(&mut net, "c", vec![hourly("l")]);
    net.run(5 * SECOND);
    let left = call(&mut net, "c", 100, Op::Peek).1;
    assert!((82..=83).contains(&left), "{left}");
}
