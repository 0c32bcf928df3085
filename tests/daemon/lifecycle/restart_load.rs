//! Restarts under load, with clients that never retry.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use testkit::config::PLENTY;
use testkit::fleet::{await_connected, left};
use testkit::time::PATIENCE;
use testkit::{Config, Fleet, Node, Sample, Stopwatch, Traffic, pause, process, wait_until};

use super::storage::STORAGE;
use crate::grpc::{Descriptor, GrpcClient, call, envoy_address};
use crate::listeners::all_protocols::{AnyListener, Client};

const LISTENERS: &str = "redis = \"127.0.0.1:0\"\nenvoy = \"127.0.0.1:0\"\n";
/// The clients run for this long before and after each step.
const PHASE: Duration = Duration::from_millis(300);

fn limit() -> String {
    format!("{STORAGE}[[limit]]\nname = \"l\"\nrate = \"1/h\"\nburst = {PLENTY}\n")
}

/// Three members with every listener.
pub(crate) fn start_fleet() -> (Fleet, Vec<Node>) {
    let fleet = Fleet::new(&["a", "b", "c"], &limit());
    let file = fleet.folder().join("cluster.toml");
    let text = fs::read_to_string(&file).expect("a file");
    fs::write(file, text.replacen("[listen]\n", &format!("[listen]\n{LISTENERS}"), 1))
        .expect("a file");
    let nodes = fleet.start();
    (fleet, nodes)
}

/// What one client has seen. A check without an answer, or a denial, is a panic.
#[derive(Debug)]
pub(crate) struct Seen {
    key: String,
    checks: Vec<Sample<()>>,
}

/// Runs `act` while a client for each listener of each node checks its own key. Together they send
/// `per_second` checks.
pub(crate) fn under_load(
    nodes: &mut [Node],
    per_second: u32,
    act: impl FnOnce(&mut [Node]),
) -> Vec<Seen> {
    let listeners = AnyListener::all();
    let interval = Duration::from_secs((nodes.len() * listeners.len()) as u64) / per_second;
    let mut traffic = Traffic::new(Stopwatch::start());
    let mut keys = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        let envoy = envoy_address(node);
        for &listener in &listeners {
            let key = format!("{index}-{listener:?}");
            keys.push(key.clone());
            let mut client = Client::connect(node, listener);
            let clock = Stopwatch::start();
            let pauses = (0..).map(move |sent| (interval * sent).saturating_sub(clock.elapsed()));
            traffic.add_client(pauses, move || {
                assert!(check(&mut client, &key, envoy), "`{key}` was denied");
                Some(())
            });
        }
    }
    pause(PHASE);
    act(nodes);
    pause(PHASE);
    keys.into_iter().zip(traffic.stop()).map(|(key, checks)| Seen { key, checks }).collect()
}

/// After GOAWAY, an HTTP/2 client opens a new connection for its next call.
fn check(client: &mut Client, key: &str, envoy: SocketAddr) -> bool {
    let Client::Envoy(grpc) = client else { return client.check(key, 1).0 };
    let call = call("edge", &[Descriptor::of(&[("user", key)])]);
    let reply = match grpc.check(&call) {
        Err(failure) if failure.is_unsent() => {
            **grpc = GrpcClient::at(envoy);
            grpc.check(&call)
        }
        reply => reply,
    };
    !reply.expect("an answer").is_over
}

/// Returns how many of the checks the nodes have not counted, once that has settled.
#[track_caller]
fn await_counted(nodes: &[Node], seen: &[Seen], missing_max: u64) -> u64 {
    let mut missing = 0;
    for node in nodes {
        wait_until("every check to be counted once", PATIENCE, || {
            let missing_of =
                |it: &Seen| (it.checks.len() as u64).checked_sub(PLENTY - left(node, &it.key));
            let sum = seen.iter().map(missing_of).sum::<Option<u64>>();
            missing = sum.unwrap_or(u64::MAX);
            missing <= missing_max
        });
    }
    missing
}

fn report(what: &str, seen: &[Seen], took: Duration) {
    let all = || seen.iter().flat_map(|it| &it.checks);
    let checks = all().count();
    let slowest = all().map(|it| it.ended - it.sent).max().unwrap_or_default();
    process::report(&format!(
        "{what}: {checks} checks in {took:?}, all answered within {slowest:?}"
    ));
}

/// Restarts each of three members `rounds` times.
fn restart_members(per_second: u32, rounds: usize) {
    let ((_fleet, mut nodes), clock) = (start_fleet(), Stopwatch::start());
    let seen = under_load(&mut nodes, per_second, |nodes| {
        for index in (0..nodes.len()).cycle().take(rounds * nodes.len()) {
            nodes[index].restart();
            await_connected(nodes);
            pause(PHASE);
        }
    });
    report("three members", &seen, clock.elapsed());
    await_counted(&nodes, &seen, 0);
}

/// A request that the old process answers after the switch may go uncounted. Each client has one
/// request in progress at most.
fn restart_standalone(per_second: u32, restarts: u64) {
    let mut nodes = [Node::start(&Config::new(&limit()).listen(LISTENERS))];
    let clock = Stopwatch::start();
    let seen = under_load(&mut nodes, per_second, |nodes| {
        for _ in 0..restarts {
            nodes[0].restart();
            pause(PHASE);
        }
    });
    report("one node", &seen, clock.elapsed());
    let missing = await_counted(&nodes, &seen, restarts * seen.len() as u64);
    process::report(&format!("{missing} checks were not counted in {restarts} restarts"));
    let pauses = nodes[0].log().lines().into_iter();
    let pauses = pauses.filter_map(|line| line.split_once("pause_us=")?.1.parse::<u64>().ok());
    process::report(&format!("the pauses in µs were {:?}", pauses.collect::<Vec<_>>()));
}

#[test]
fn a_rolling_restart_answers_and_counts_every_check() {
    restart_members(1_000, 1);
}

#[test]
fn a_standalone_node_answers_every_check_while_it_restarts() {
    restart_standalone(1_000, 3);
}

#[test]
#[ignore = "needs release builds: scripts/long handover"]
fn restarts_answer_ten_thousand_checks_a_second() {
    restart_members(10_000, 10);
    restart_standalone(10_000, 30);
}
