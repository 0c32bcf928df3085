//! In a cluster, a client can use exactly the remaining units of a limit, with every algorithm.

use std::fs;
use std::process::Command;

use limiter::{Op, Request};
use rustix::process::Signal;
use testkit::algorithm::Algorithm;
use testkit::fleet::{STEADY_CLUSTER, await_connected, await_reachable, await_retry};
use testkit::process::rlnode_path;
use testkit::time::PATIENCE;
use testkit::{Answer, Fleet, Listener, Node, check, process, wait_until};

const NAMES: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
/// A period so long that nothing refills, and no window ends, during a test.
const LONG: &str = "300d";

#[test]
fn every_node_gives_out_the_last_units() {
    last_units(3);
}

#[test]
fn large_costs_pass_under_two_limits() {
    large_costs(3);
}

#[test]
fn a_rolling_limit_increase_keeps_usage() {
    raising(3);
}

#[test]
fn levels_agree_after_a_pause_a_crash_and_restarts() {
    rejoining(3);
}

#[test]
#[ignore = "four minutes: scripts/long quota"]
fn all_scenarios_pass_ten_times_on_up_to_ten_nodes() {
    for size in [2, 3, 5, 10] {
        let mut retries = Vec::new();
        for _ in 0..10 {
            for scenario in [last_units, large_costs, raising, rejoining] {
                retries.extend(scenario(size).retries);
            }
        }
        let all = retries.len();
        let retried = retries.iter().filter(|it| **it).count();
        process::report(&format!("{size} nodes: of {all} requests {retried} had to retry"));
    }
}

fn last_units(size: usize) -> Client {
    let nodes =
        Fleet::with(&NAMES[..size], STEADY_CLUSTER, &Algorithm::limit_of_each(10, LONG)).start();
    let mut client = Client::default();
    for (key, first) in NAMES.into_iter().zip(0..size) {
        for turn in first..first + 10 {
            client.spend(&nodes[turn % size], key, 1);
        }
        assert_left(&nodes, key, 0);
    }
    client
}

fn large_costs(size: usize) -> Client {
    let second = format!(
        "[[limit]]\nname = \"second\"\noverdraft = 0\nkey = \"{{endpoint}} {{key}}\"\nrate = \"1000/{LONG}\"\n"
    );
    let nodes = Fleet::with(
        &NAMES[..size],
        STEADY_CLUSTER,
        &(Algorithm::limit_of_each(1_000, LONG) + &second),
    )
    .start();
    let mut client = Client::default();
    client.spend(&nodes[0], "at once", 990);
    assert_left(&nodes, "at once", 10);
    for (key, targets) in [("at one node", &nodes[..1]), ("in turn", &nodes[..])] {
        targets.iter().cycle().take(10).for_each(|node| client.spend(node, key, 100));
        assert_left(&nodes, key, 0);
    }
    client
}

fn raising(size: usize) -> Client {
    let fleet = Fleet::with(&NAMES[..size], STEADY_CLUSTER, &Algorithm::limit_of_each(10, LONG));
    let deploy = |name: &str| {
        let own = fleet.folder().join(format!("{name}.toml"));
        fs::copy(fleet.fixture(name).config_path(), &own).expect("the file is written");
        own
    };
    let spawn = |name: &&str| {
        let mut command = Command::new(rlnode_path());
        command
            .arg("--config")
            .arg(deploy(name))
            .args(["--node", name])
            .current_dir(fleet.folder());
        Node::spawn_unready(fleet.fixture(name), command)
    };
    let nodes: Vec<_> = NAMES[..size].iter().map(spawn).collect();
    let nodes: Vec<_> = nodes.into_iter().map(Node::await_ready).collect();
    await_connected(&nodes);
    fleet.write(STEADY_CLUSTER, &Algorithm::limit_of_each(1_000, LONG));
    let (mut client, cost) = (Client::default(), 900 / size as u64);
    for (name, node) in NAMES.into_iter().zip(&nodes) {
        deploy(name);
        node.signal(Signal::HUP);
        let is_raised = || peek(node, Algorithm::TokenBucket, "alice").limit == Some(1_000);
        wait_until("the limit is raised", PATIENCE, is_raised);
        client.spend(node, "alice", cost);
    }
    assert_left(&nodes, "alice", 100);
    client
}

/// The second node restarts while the first is paused, and then the last one crashes. The client
/// spends units between the steps.
fn rejoining(size: usize) -> Client {
    let fleet = Fleet::new(&NAMES[..size], &Algorithm::limit_of_each(1_000, LONG));
    let (mut nodes, mut client, mut left) = (fleet.start(), Client::default(), 1_000);
    let mut spend = |nodes: &[Node]| {
        nodes.iter().for_each(|node| client.spend(node, "alice", 15));
        left -= 15 * nodes.len() as u64;
        left
    };
    spend(&nodes);
    nodes.remove(1).stop();
    spend(&nodes);
    nodes[0].suspend();
    nodes.insert(1, fleet.spawn(NAMES[1]).await_ready());
    nodes[1..].iter().for_each(|node| await_reachable(node, size - 1));
    spend(&nodes[1..]);
    nodes[0].signal(Signal::CONT);
    await_connected(&nodes);
    assert_left(&nodes, "alice", spend(&nodes));
    nodes.pop().expect("two at least").crash();
    nodes.iter().for_each(|node| await_reachable(node, size - 1));
    let left = spend(&nodes);
    nodes.push(fleet.spawn(NAMES[size - 1]).await_ready());
    await_connected(&nodes);
    assert_left(&nodes, "alice", left);
    client
}

/// A client that waits for `retry_after`, and then retries at the same node.
#[derive(Debug, Default)]
struct Client {
    /// Whether each of its requests was denied before it passed.
    retries: Vec<bool>,
}

impl Client {
    /// Spends `cost` units of `key` with every algorithm.
    fn spend(&mut self, node: &Node, key: &str, cost: u64) {
        for algorithm in Algorithm::ALL {
            self.retries.push(needs_retry(node, &check(algorithm.name(), key).with_cost(cost)));
        }
    }
}

/// Asserts that `request` passes at once, or on the first retry after a denial that knew all usage.
fn needs_retry(node: &Node, request: &Request<'_>) -> bool {
    let mut client = node.client(Listener::Stream);
    let mut answer = client.decide(request);
    let is_denied = !answer.allowed;
    while !answer.allowed {
        await_retry(node, &answer);
        let retry = client.decide(request);
        // `retry_after` promises nothing if the client's usage at other nodes was still on its way.
        let has_lacked_usage = retry.remaining < answer.remaining;
        assert!(retry.allowed || has_lacked_usage, "{retry:?} after {answer:?}");
        answer = retry;
    }
    is_denied
}

fn peek(node: &Node, algorithm: Algorithm, key: &str) -> Answer {
    node.client(Listener::Stream).decide(&check(algorithm.name(), key).with_op(Op::Peek))
}

/// Waits until every node has `units` left with every algorithm.
#[track_caller]
fn assert_left(nodes: &[Node], key: &str, units: u64) {
    for node in nodes {
        for algorithm in Algorithm::ALL {
            let left = || peek(node, algorithm, key).remaining;
            let what = format!(
                "{units} left, not {:?}, by {algorithm:?} on `{}`",
                left(),
                node.fixture().node()
            );
            wait_until(&what, PATIENCE, || left() == Some(units));
        }
    }
}
