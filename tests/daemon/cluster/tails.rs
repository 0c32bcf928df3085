//! What a member's tail costs, and how many snapshots a large cluster needs at its start.

use std::time::Duration;

use limiter::Op;
use testkit::fleet::{HUNDRED_PER_HOUR, await_connected, await_isolated, await_left, left};
use testkit::time::PATIENCE;
use testkit::{Fleet, Listener, Node, Stopwatch, check, pause, process, wait_until};

/// Debits one unit of each of `keys` keys, at no more than 100,000 a second.
pub(super) fn debit(node: &Node, keys: usize) {
    let (keys, mut client) =
        ((0..keys).map(|key| key.to_string()).collect::<Vec<_>>(), node.client(Listener::Stream));
    for keys in keys.chunks(200) {
        client.decide_all(
            &keys.iter().map(|key| check("GET /", key).with_op(Op::Debit)).collect::<Vec<_>>(),
        );
        pause(Duration::from_millis(2));
    }
    pause(Duration::from_secs(1));
}

#[test]
#[ignore = "measures: scripts/long tail"]
fn the_tail_grows_with_keys_and_origins_but_not_with_time() {
    const KEYS: usize = 100_000;
    let limits = "[memory]\nmax = \"128MiB\"\n[[limit]]\nname = \"l\"\nrate = \"100/30d\"\n";
    let (fleet, relay) = Fleet::behind_relay(&["a", "b", "c"], "name = \"test\"", limits, 1);
    let nodes = fleet.start();
    let metric = |name: &str| nodes[0].metrics().sum(&format!("rlnode_cluster_{name}"), &[]);
    let report = |when: &str| {
        process::report(&format!("{when}: {} bytes of tail for {KEYS} keys", metric("tail_bytes")));
    };
    debit(&nodes[0], KEYS);
    report("after a cold start, one origin");
    let clock = Stopwatch::start();
    wait_until("the hold to end", 2 * PATIENCE, || metric("tail_bytes") == 0);
    report(&format!("{:?} later", clock.elapsed()));
    relay.isolate(2);
    await_isolated(&nodes, 2);
    for pass in 1..=5 {
        nodes[..2].iter().for_each(|node| debit(node, KEYS));
        report(&format!("outage, two origins, pass {pass}"));
    }
    relay.rejoin(2);
    let clock = Stopwatch::start();
    await_connected(&nodes);
    process::report(&format!("whole again after {:?}", clock.elapsed()));
    await_left(&nodes[2], "7", 89);
    assert_eq!(metric("tail_overflows_total"), 0);
}

/// A log has a row for each batch. Levels would reach the bound on unreplicated buckets first.
#[test]
#[ignore = "takes half a minute: scripts/long tail"]
fn a_full_tail_is_dropped_and_no_usage_is_lost() {
    let limits = "[memory]\nmax = \"64MiB\"\n[[limit]]\nname = \"l\"\nlimit = \"100 per 30d\"\n\
                  algorithm = \"sliding-log\"\n";
    let (fleet, relay) = Fleet::behind_relay(&["a", "b", "c"], "name = \"test\"", limits, 1);
    let nodes = fleet.start();
    relay.isolate(2);
    await_isolated(&nodes, 2);
    let overflows = || nodes[0].metrics().sum("rlnode_cluster_tail_overflows_total", &[]);
    let passes = (1..=40).find(|_| {
        debit(&nodes[0], 20_000);
        overflows() > 0
    });
    let passes = passes.expect("the tail overflows");
    relay.rejoin(2);
    await_connected(&nodes);
    // The shards leave their partition quota one after another, just after the nodes have connected.
    for key in ["0", "7", "19999"] {
        nodes.iter().for_each(|node| await_left(node, key, 100 - passes));
    }
}

#[test]
#[ignore = "starts many processes: scripts/long tail"]
fn thirty_two_nodes_that_start_at_once_load_few_snapshots_and_stay_whole() {
    let names: Vec<_> = (0..32).map(|number| format!("n{number}")).collect();
    let fleet = Fleet::new(&names.iter().map(String::as_str).collect::<Vec<_>>(), HUNDRED_PER_HOUR);
    let nodes: Vec<_> = names.iter().map(|name| fleet.spawn(name)).collect();
    let nodes: Vec<_> = nodes.into_iter().map(Node::await_ready).collect();
    nodes.iter().for_each(|node| {
        _ = node.client(Listener::Stream).decide(&check("GET /", "k").with_op(Op::Debit));
    });
    await_connected(&nodes);
    let splits = || nodes.iter().map(|node| node.cluster()["splits"].as_u64()).collect::<Vec<_>>();
    pause(Duration::from_secs(3));
    let before = splits();
    pause(Duration::from_secs(20));
    assert_eq!(splits(), before);
    let snapshots =
        nodes.iter().map(|node| node.log().text().matches("loaded a snapshot").count()).max();
    process::report(&format!("a node loaded at most {snapshots:?} snapshots"));
    assert!(snapshots <= Some(3) && nodes.iter().all(|node| left(node, "k") == 68));
}
