//! Many clients ask a few members by one name, over TLS.
//!
//! Each test runs itself again in its own namespaces, where that name has the members' addresses.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use client::{Client, Credentials, OnSilence, Options, Source};
use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use testkit::process::report;
use testkit::time::PATIENCE;
use testkit::tls::{TLS_TABLE, TestAuthority, write_private};
use testkit::{Fleet, Node, Stopwatch, check, pause, wait_until};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use crate::hosts;

const CLUSTER: &str = "name = 'test'\nwait_for_late_peers = true";
const TABLES: &str = r#"
[access]
open_udp = true

[[caller]]
name = "shop"
certificate = "shop"

[[limit]]
name = "scarce"
endpoint = "GET /scarce"
rate = "100/1000h"

[[limit]]
name = "plenty"
endpoint = "GET /"
rate = "1000000/s"
"#;

struct Scale {
    members: &'static [&'static str],
    clients: usize,
    /// Each client pauses this long between its checks.
    interval: Duration,
    timeout: Duration,
    /// How soon after a kill every client has an answer again.
    moved_within: Duration,
}

/// The times leave room for a busy machine.
#[test]
#[ignore = "slow: scripts/gate clusters"]
fn a_small_tier_checks_every_request() {
    let scale = Scale {
        members: &["a", "b", "c"],
        clients: 75,
        interval: Duration::from_millis(250),
        timeout: PATIENCE,
        moved_within: PATIENCE,
    };
    hosts::in_namespaces("a_small_tier_checks_every_request", |folder| verify(&scale, folder));
}

#[test]
#[ignore = "needs an idle machine: scripts/long tier"]
fn five_members_serve_a_thousand_connections() {
    let scale = Scale {
        members: &["a", "b", "c", "d", "e"],
        clients: 1_000,
        // A debug build on two CPUs cannot make hundreds of handshakes within a second beside
        // 10,000 checks a second.
        interval: Duration::from_millis(if cfg!(debug_assertions) { 1_000 } else { 100 }),
        // One machine runs all members and clients, and both sides of each handshake.
        timeout: Duration::from_millis(500),
        moved_within: Duration::from_secs(1),
    };
    hosts::in_namespaces("five_members_serve_a_thousand_connections", |folder| {
        verify(&scale, folder);
    });
}

fn verify(scale: &Scale, hosts_folder: &Path) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).expect("a soft limit");
    let fleet = prepare(scale.members, hosts_folder);
    let mut nodes = fleet.start();
    let runtime = Runtime::new().expect("a runtime");
    let _context = runtime.enter();
    let connect = |_| {
        let client = open(scale, fleet.folder(), "access-ca", "shop");
        assert!(runtime.block_on(is_answered(&client, "first")));
        client
    };
    let clients: Vec<_> = (0..scale.clients).map(connect).collect();

    let even = (scale.clients / nodes.len()) as u64;
    let is_even = |spread: &[u64]| spread.iter().all(|count| count.abs_diff(even) * 5 <= even);
    let spread = connections(&nodes);
    report(&format!("connections: {spread:?}"));
    assert!(is_even(&spread));

    let admitted = runtime.block_on(spend_scarce_key(&clients));
    report(&format!("admitted: {admitted} of 100"));
    assert!((100..=105).contains(&admitted));

    let mut phase = |name: &str, event: &dyn Fn(&mut Vec<Node>)| {
        let (checks, unchecked) =
            under_traffic(&runtime, &clients, scale.interval, || event(&mut nodes));
        report(&format!("{name}: {unchecked} of {checks} unchecked; {:?}", connections(&nodes)));
        assert_eq!(unchecked, 0);
    };
    let await_even_spread = |nodes: &[Node]| {
        wait_until("an even spread", PATIENCE * 6, || is_even(&connections(nodes)));
    };
    phase("rotation", &|nodes| rotate(scale, fleet.folder(), nodes, &runtime));
    phase("rolling stop and start", &|nodes| {
        for _ in scale.members {
            let next = fleet.spawn_after(nodes.remove(0), Node::stop);
            nodes.push(next.await_ready());
        }
        await_even_spread(nodes);
    });
    phase("rolling handover", &|nodes| {
        nodes.iter_mut().for_each(Node::restart);
        await_even_spread(nodes);
    });

    nodes.sort_by_cached_key(connections_of);
    let busiest = nodes.pop().expect("a member");
    let victims = connections_of(&busiest);
    let (_, unchecked) = under_traffic(&runtime, &clients, scale.interval, || {
        let since = Stopwatch::start();
        busiest.end(Signal::KILL);
        let answered = |client: Client| async move {
            while !is_answered(&client, "moved").await && since.elapsed() < PATIENCE {}
        };
        runtime.block_on(clients.iter().cloned().map(answered).collect::<JoinSet<_>>().join_all());
        report(&format!("kill: {victims} clients have moved after {} ms", since.elapsed_ms()));
        assert!(since.elapsed() < scale.moved_within);
    });
    report(&format!("kill: {unchecked} unchecked; {:?}", connections(&nodes)));
    assert!(unchecked <= victims, "a kill costs only the checks in flight");
}

fn prepare(members: &[&str], hosts_folder: &Path) -> Fleet {
    let fleet = Fleet::new(members, "");
    let ips = (0..members.len()).map(|index| fleet.at(index).ip());
    let listen = |(name, ip)| format!("[node.{name}.listen]\ntcp = 'tls://{ip}:7400'\n");
    let listeners: String = members.iter().zip(ips.clone()).map(listen).collect();
    fleet.write(CLUSTER, &format!("{listeners}{TLS_TABLE}{TABLES}"));
    hosts::write(hosts_folder, ips);
    let authority = TestAuthority::new(fleet.folder(), "access-ca", None);
    authority.issue_server("server", &[hosts::NAME]);
    authority.issue_caller("shop", "shop");
    authority.issue_caller("old-shop", "shop");
    fleet
}

fn open(scale: &Scale, folder: &Path, authority: &str, caller: &str) -> Client {
    open_at(&format!("{}:7400", hosts::NAME), scale, credentials(folder, authority, caller))
}

fn open_at(address: &str, scale: &Scale, credentials: Credentials) -> Client {
    let addresses = format!("tls://{address}").parse().expect("an address");
    let options =
        Options { timeout: scale.timeout, on_silence: OnSilence::Closed, ..Options::default() };
    Client::with_credentials(addresses, options, credentials).expect("usable files")
}

fn credentials(folder: &Path, authority: &str, caller: &str) -> Credentials {
    Credentials::default()
        .with_ca_file(folder.join(format!("{authority}.crt")))
        .with_cert_file(folder.join(format!("{caller}.crt")))
        .with_key_file(folder.join(format!("{caller}.key")))
}

/// Replaces the authority and all its certificates: trust both, reissue, and distrust the old one.
fn rotate(scale: &Scale, folder: &Path, nodes: &[Node], runtime: &Runtime) {
    let await_members = |caller: &str, is_accepted: bool| {
        for node in nodes {
            wait_until("a member to read its files", PATIENCE, || {
                let shown = credentials(folder, "new-ca", caller).with_server_name(hosts::NAME);
                let probe = open_at(&node.tcp().to_string(), scale, shown);
                runtime.block_on(is_answered(&probe, "probe")) == is_accepted
            });
        }
    };
    let authority = TestAuthority::new(folder, "new-ca", None);
    let read = |file| fs::read_to_string(folder.join(file)).expect("a certificate");
    write_private(&folder.join("access-ca.crt"), &(read("access-ca.crt") + &read("new-ca.crt")));
    authority.issue_server("server", &[hosts::NAME]);
    authority.issue_caller("new-shop", "shop");
    await_members("new-shop", true);
    authority.issue_caller("shop", "shop");
    write_private(&folder.join("access-ca.crt"), &read("new-ca.crt"));
    await_members("old-shop", false);
}

/// All clients ask at once, 2,000 times in total. Returns how many checks have passed.
async fn spend_scarce_key(clients: &[Client]) -> usize {
    let turns = u32::try_from(2_000 / clients.len()).expect("at most 2,000");
    let spend = |client: Client| async move {
        let mut admitted = 0;
        for _ in 0..turns {
            let answer = client.check(&check("GET /scarce", "k")).await.expect("an answer");
            assert_eq!(answer.source, Source::Node);
            admitted += usize::from(answer.allowed);
            tokio::time::sleep(Duration::from_secs(1) / turns).await;
        }
        admitted
    };
    clients.iter().cloned().map(spend).collect::<JoinSet<_>>().join_all().await.into_iter().sum()
}

#[derive(Default)]
struct Traffic {
    has_ended: AtomicBool,
    checks: AtomicU64,
    unchecked: AtomicU64,
}

/// Lets every client check around `event`. Returns the number of checks, and of those that no node
/// has decided.
fn under_traffic(
    runtime: &Runtime,
    clients: &[Client],
    interval: Duration,
    event: impl FnOnce(),
) -> (u64, u64) {
    let (traffic, mut tasks) = (Arc::<Traffic>::default(), JoinSet::new());
    for (index, client) in (0..).zip(clients.iter().cloned()) {
        let (traffic, key) = (Arc::clone(&traffic), index.to_string());
        tasks.spawn(async move {
            tokio::time::sleep(interval * (index * 37 % 100) / 100).await;
            while !traffic.has_ended.load(Ordering::Relaxed) {
                let is_unchecked = !is_answered(&client, &key).await;
                traffic.unchecked.fetch_add(is_unchecked.into(), Ordering::Relaxed);
                traffic.checks.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(interval).await;
            }
        });
    }
    pause(interval);
    event();
    pause(interval * 2);
    traffic.has_ended.store(true, Ordering::Relaxed);
    runtime.block_on(tasks.join_all());
    (traffic.checks.load(Ordering::Relaxed), traffic.unchecked.load(Ordering::Relaxed))
}

async fn is_answered(client: &Client, key: &str) -> bool {
    let source = client.check(&check("GET /", key)).await.map(|answer| answer.source);
    if source != Ok(Source::Node) && key != "probe" {
        report(&format!("`{key}`: {source:?}"));
    }
    source == Ok(Source::Node)
}

fn connections(nodes: &[Node]) -> Vec<u64> {
    nodes.iter().map(connections_of).collect()
}

fn connections_of(node: &Node) -> u64 {
    node.metrics().sum("rlnode_connections", &[("door", "tcp")])
}
