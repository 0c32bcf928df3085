//! Replication, partitions and restarts with every algorithm.

use std::time::Duration;

use relay::LinkProfile;
use testkit::algorithm::Algorithm;
use testkit::fleet::{
    await_all_reachable, await_connected, await_isolated, await_left, drain, left, spend,
};
use testkit::time::unix_ms;
use testkit::{Fleet, Listener, Node, check, pause};

const NAMES: [&str; 3] = ["a", "b", "c"];
const CLUSTER: &str = "name = \"test\"";
/// A period so long that nothing refills, and no window ends, during a test.
const LONG: &str = "30d";
/// Twice [`LONG`].
const LONGEST_MS: u64 = 2 * 30 * 86_400_000;
/// Long enough for several idle sync rounds.
const QUIET: Duration = Duration::from_secs(2);

/// Spends `units` with every algorithm, spread over several sync rounds.
#[track_caller]
fn spend_by_each(node: &Node, units: usize) {
    for _ in 0..units {
        for algorithm in Algorithm::ALL {
            assert_eq!(spend(node, algorithm.name(), 1), 1, "{algorithm:?}");
        }
        pause(Duration::from_millis(40));
    }
}

#[track_caller]
fn await_left_by_each(nodes: &[Node], units: u64) {
    for node in nodes {
        for algorithm in Algorithm::ALL {
            await_left(node, algorithm.name(), units);
        }
    }
}

#[track_caller]
fn assert_left_by_each(nodes: &[Node], units: u64) {
    for node in nodes {
        let left = Algorithm::ALL.map(|it| (it, left(node, it.name())));
        assert_eq!(left, Algorithm::ALL.map(|it| (it, units)), "`{}`", node.fixture().node());
    }
}

/// PE-01: every node counts each call exactly once, even with a partition and with links that
/// duplicate and reorder a fifth of all packets.
#[test]
fn usage_is_counted_once_on_every_node() {
    let limits = Algorithm::key_of_each(100, LONG);
    let (fleet, relay) = Fleet::behind_relay(&NAMES, CLUSTER, &limits, 31);
    let nodes = fleet.start();
    spend_by_each(&nodes[0], 30);
    await_left_by_each(&nodes, 70);
    pause(QUIET);
    assert_left_by_each(&nodes, 70);

    let faulty = LinkProfile {
        delay: Duration::from_millis(1),
        jitter: Duration::from_millis(1),
        loss_ppm: 0,
        duplicate_ppm: 200_000,
        reorder_ppm: 200_000,
    };
    relay.set_all_profiles(faulty);
    spend_by_each(&nodes[0], 5);
    relay.isolate(0);
    await_isolated(&nodes, 0);
    spend_by_each(&nodes[0], 5);
    relay.rejoin(0);
    await_connected(&nodes);
    spend_by_each(&nodes[0], 5);
    await_left_by_each(&nodes, 55);
    let pairs = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
    let injected = pairs.map(|(from, to)| relay.counts(from, to));
    let injected = injected.fold((0, 0), |sum, it| (sum.0 + it.duplicated, sum.1 + it.reordered));
    assert!(injected.0 > 0 && injected.1 > 0, "the relay injected no faults: {injected:?}");
    relay.set_all_profiles(LinkProfile::default());
    pause(QUIET);
    assert_left_by_each(&nodes, 55);
}

/// PE-02: once one node has admitted the only unit, both deny, and the reported wait decreases.
#[test]
fn a_peer_denies_like_the_node_that_admitted() {
    let fleet = Fleet::new(&["a", "b"], &Algorithm::key_of_each(1, LONG));
    let nodes = fleet.start();
    for algorithm in Algorithm::ALL {
        // Only the member whose turn it is can admit the single unit.
        let at = usize::from(spend(&nodes[0], algorithm.name(), 1) == 0);
        assert!(at == 0 || spend(&nodes[1], algorithm.name(), 1) == 1, "{algorithm:?}");
    }
    await_left_by_each(&nodes, 0);
    let mut clients = [0, 1].map(|node| nodes[node].client(Listener::Http));
    for algorithm in Algorithm::ALL {
        let mut last_ms = u64::MAX;
        for call in 0..30 {
            let answer = clients[call % 2].decide(&check("GET /", algorithm.name()));
            assert!(!answer.allowed, "{algorithm:?}, call {call}: {answer:?}");
            let wait_ms = answer.retry_after_ms.expect("a finite retry time");
            // Each node times replicated usage by its own clock. A sliding window may need two
            // periods.
            assert!(wait_ms <= LONGEST_MS && wait_ms <= last_ms.saturating_add(250), "{answer:?}");
            last_ms = wait_ms;
        }
    }
}

/// PE-07: if a partition outlasts a window, each group gets its quota of the whole next window, and
/// the quotas sum to the limit.
#[test]
fn a_partition_divides_the_next_window() {
    const WINDOW_MS: u64 = 4_000;
    let limit = "[[limit]]\nname = \"per-key\"\noverdraft = 0\nalgorithm = \"fixed-window\"\n\
                 limit = \"90 per 4s\"\n";
    let (fleet, relay) = Fleet::behind_relay(&NAMES, CLUSTER, limit, 7);
    let nodes = fleet.start();
    relay.isolate(2);
    await_isolated(&nodes, 2);
    let freshness =
        |node: &Node| node.client(Listener::Http).decide(&check("GET /", "x")).freshness;
    assert_eq!([0, 1, 2].map(|node| freshness(&nodes[node])), ["split"; 3]);
    // Wait until just after the start of a fresh window.
    pause(Duration::from_millis(WINDOW_MS - unix_ms() % WINDOW_MS + 50));
    let began = unix_ms() / WINDOW_MS;
    let (rest, apart) = (drain(&[&nodes[0], &nodes[1]], "alice"), drain(&[&nodes[2]], "alice"));
    if unix_ms() / WINDOW_MS == began {
        assert_eq!((rest, apart), (60, 30));
    } else {
        // The machine was so slow that the test spanned two windows.
        assert!(rest + apart <= 180, "{rest} and {apart}");
    }
    relay.rejoin(2);
    await_connected(&nodes);
    assert_eq!([0, 1, 2].map(|node| freshness(&nodes[node])), ["synced"; 3]);
}

/// RS-01: restarting three nodes in turn loses no usage.
#[test]
fn a_rolling_restart_forgets_nothing_by_any_algorithm() {
    let fleet = Fleet::new(&NAMES, &Algorithm::key_of_each(10, LONG));
    let mut nodes = fleet.start();
    spend_by_each(&nodes[0], 4);
    for _ in 0..3 {
        let again = fleet.spawn_after(nodes.remove(0), Node::stop).await_ready();
        await_all_reachable(&again, 3);
        nodes.push(again);
    }
    await_left_by_each(&nodes, 6);
    let all: Vec<_> = nodes.iter().collect();
    for algorithm in Algorithm::ALL {
        assert_eq!(drain(&all, algorithm.name()), 6, "{algorithm:?}");
    }
}

/// RS-04: a node loads the usage of every algorithm before it becomes ready.
#[test]
fn a_joining_node_has_the_usage_from_its_first_answer() {
    let limits = Algorithm::key_of_each(10, LONG);
    let fleet = Fleet::with(&NAMES, &format!("{CLUSTER}\nexpect = 2"), &limits);
    let pair = ["a", "b"].map(|name| fleet.spawn(name)).map(Node::await_ready);
    await_connected(&pair);
    for algorithm in Algorithm::ALL {
        assert_eq!(drain(&[&pair[0], &pair[1]], algorithm.name()), 10, "{algorithm:?}");
    }
    let third = fleet.spawn("c").await_ready();
    let mut client = third.client(Listener::Stream);
    for algorithm in Algorithm::ALL {
        let answer = client.decide(&check("GET /", algorithm.name()));
        assert_eq!((answer.allowed, answer.remaining), (false, Some(0)), "{algorithm:?}");
    }
}
