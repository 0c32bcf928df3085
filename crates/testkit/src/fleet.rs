//! A cluster of real processes that share one configuration file. Each cluster has its own
//! certificates and loopback addresses.

use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use limiter::Request;
use relay::Relay;
use tempfile::TempDir;
use wire::RequestWriter;

use crate::Stopwatch;
use crate::address::{PEER_PORT, on_loopback};
use crate::time::PATIENCE;
use crate::{
    Answer, Fixture, Listener, Network, Node, NodeClient, check, pause, run_in, wait_until,
};

/// One limit: 100 an hour for each key. It is balanced, so that a test can count its units exactly.
pub const HUNDRED_PER_HOUR: &str =
    "[[limit]]\nname = \"per-key\"\nrate = \"100/h\"\noverdraft = 0\n";

/// The deadline for usage to reach every node. It is twice the documented time, because all tests
/// share the machine.
pub const SYNC_DEADLINE: Duration = Duration::from_secs(2);
/// Lines of `[cluster]` with which a stall of the machine causes no partition.
pub const STEADY_CLUSTER: &str = "name = \"test\"\nfailure_timeout = \"2s\"";

/// A directory with the configuration and certificates of a cluster.
#[derive(Debug)]
pub struct Fleet {
    folder: Arc<TempDir>,
    names: Vec<String>,
    /// Where each node listens for peers, and sends from.
    listen: Vec<SocketAddr>,
    /// Where peers dial each node: its `listen` address, or the relay's address for it.
    fronts: Vec<SocketAddr>,
    /// The process that owns each node's network namespace. Empty if the nodes share the test's.
    hosts: Vec<u32>,
}

impl Fleet {
    /// Prepares a cluster with these node names and limits.
    #[track_caller]
    pub fn new(names: &[&str], limits: &str) -> Self {
        Self::with(names, "name = \"test\"", limits)
    }

    /// Like [`Self::new`], for a test with a tight bound on concurrent checks. A busy machine makes
    /// nodes late, and only members that wait for those keep such a bound.
    #[track_caller]
    pub fn waiting(names: &[&str], limits: &str) -> Self {
        Self::with(names, "name = \"test\"\nwait_for_late_peers = true", limits)
    }

    /// Like [`Self::new`], with custom `[cluster]` settings, which must include `name`.
    #[track_caller]
    pub fn with(names: &[&str], lines: &str, limits: &str) -> Self {
        let listen = on_loopback(names.len());
        Self::build(names, lines, limits, &listen, &listen, Vec::new())
    }

    /// Like [`Self::with`], but routes all peer traffic through a relay. The relay identifies a
    /// node by its index in `names`.
    #[track_caller]
    pub fn behind_relay(names: &[&str], lines: &str, limits: &str, seed: u64) -> (Self, Relay) {
        let listen = on_loopback(names.len());
        let relay = Relay::start(seed, &listen).expect("a relay");
        let fronts: Vec<_> = (0..names.len()).map(|node| relay.front(node)).collect();
        (Self::build(names, lines, limits, &listen, &fronts, Vec::new()), relay)
    }

    /// Puts each node on its own host of `network`.
    #[track_caller]
    pub fn on_hosts(names: &[&str], limits: &str, network: &Network) -> Self {
        crate::node_limit::make_room(names.len());
        let listen: Vec<_> =
            (0..names.len()).map(|host| (network.address(host), PEER_PORT).into()).collect();
        let hosts = (0..names.len()).map(|host| network.host_process(host)).collect();
        Self::build(names, "name = \"test\"", limits, &listen, &listen, hosts)
    }

    #[track_caller]
    fn build(
        names: &[&str],
        lines: &str,
        limits: &str,
        listen: &[SocketAddr],
        fronts: &[SocketAddr],
        hosts: Vec<u32>,
    ) -> Self {
        let folder = Arc::new(tempfile::tempdir().expect("a temporary directory"));
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let (listen, fronts) = (listen.to_vec(), fronts.to_vec());
        let fleet = Self { folder, names, listen, fronts, hosts };
        fleet.write(lines, limits);
        fleet.run_cert(&["cert", "init"]);
        let named = fleet.names.iter().flat_map(|name| ["--node", name.as_str()]);
        fleet.run_cert(&["cert", "issue"].into_iter().chain(named).collect::<Vec<_>>());
        fleet
    }

    /// Writes or replaces the configuration file, without signalling running nodes.
    pub fn write(&self, lines: &str, limits: &str) {
        let peers: Vec<_> = self.fronts.iter().map(|front| format!("\"{front}\"")).collect();
        let mut text = format!(
            "[listen]\nudp = \"127.0.0.1:0\"\nhttp = \"127.0.0.1:0\"\nunix = \"{{node}}.sock\"\n\n\
             [cluster]\npeers = [{}]\n\
             tls = {{ ca = \"ca.pem\", cert = \"{{node}}.pem\", key = \"{{node}}.key\" }}\n{lines}\n",
            peers.join(", ")
        );
        for ((name, at), front) in self.names.iter().zip(&self.listen).zip(&self.fronts) {
            text.push_str(&format!("\n[node.{name}.cluster]\nlisten = \"{at}\"\n"));
            if front != at {
                text.push_str(&format!("advertise = \"{front}\"\n"));
            }
        }
        text.push_str(&format!("\n{limits}"));
        fs::write(self.folder.path().join("cluster.toml"), text).expect("the file is written");
    }

    /// Runs `rlnode cert …` in the folder.
    #[track_caller]
    pub fn run_cert(&self, arguments: &[&str]) {
        let ended = run_in(self.folder.path(), arguments);
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }

    pub fn folder(&self) -> &std::path::Path {
        self.folder.path()
    }

    /// The peer address of the node at `index`.
    pub fn at(&self, index: usize) -> SocketAddr {
        self.listen[index]
    }

    pub fn fixture(&self, name: &str) -> Arc<Fixture> {
        Fixture::shared(&self.folder, name)
    }

    /// Starts every node at once, and waits until all are ready and reach each other.
    #[track_caller]
    pub fn start(&self) -> Vec<Node> {
        let starting: Vec<_> = self.names.iter().map(|name| self.spawn(name)).collect();
        let nodes: Vec<_> = starting.into_iter().map(Node::await_ready).collect();
        for node in &nodes {
            await_all_reachable(node, nodes.len());
        }
        nodes
    }

    /// Starts the node `name` without waiting for it to become ready.
    #[track_caller]
    pub fn spawn(&self, name: &str) -> Node {
        let fixture = self.fixture(name);
        let index = self.names.iter().position(|it| it == name).expect("a name of the fleet");
        let command = match self.hosts.get(index) {
            Some(host) => fixture.command_on(*host),
            None => fixture.command(),
        };
        Node::spawn_unready(fixture, command)
    }

    /// Terminates `node` with `end`, and spawns a new node of the same name.
    #[track_caller]
    pub fn spawn_after(&self, node: Node, end: impl FnOnce(Node)) -> Node {
        let name = node.fixture().node().to_owned();
        end(node);
        self.spawn(&name)
    }
}

/// Waits until every node reaches all others. `nodes` must be the whole cluster.
#[track_caller]
pub fn await_connected(nodes: &[Node]) {
    for node in nodes {
        await_all_reachable(node, nodes.len());
    }
}

/// Waits until both sides have noticed that the node at index `isolated` is partitioned off.
#[track_caller]
pub fn await_isolated(nodes: &[Node], isolated: usize) {
    for (index, node) in nodes.iter().enumerate() {
        await_reachable(node, if index == isolated { 1 } else { nodes.len() - 1 });
    }
}

/// Waits until `node` counts `members` members, itself included, and reaches all of them.
#[track_caller]
pub fn await_all_reachable(node: &Node, members: usize) {
    await_cluster(node, &format!("reaches {members} of {members}"), |cluster| {
        cluster["members"] == members && cluster["reached"] == members
    });
}

/// Waits until `node` reaches exactly `members` members, itself included. Others may be missing.
#[track_caller]
pub fn await_reachable(node: &Node, members: usize) {
    await_cluster(node, &format!("reaches {members}"), |cluster| cluster["reached"] == members);
}

/// Waits until the cluster status of `node` satisfies `condition`.
#[track_caller]
pub fn await_cluster(node: &Node, what: &str, condition: impl Fn(&serde_json::Value) -> bool) {
    let name = node.fixture().node().to_owned();
    wait_until(&format!("`{name}` {what}"), PATIENCE, || condition(&node.cluster()));
}

/// Waits until each node has heard a heartbeat that each peer sent after this call. The last usage
/// before a partition counts as the other side's, unless a heartbeat follows it.
#[track_caller]
pub fn await_heartbeats(nodes: &[Node]) {
    /// Members send one every 100 ms. One that arrives three periods later is a new one.
    const MARGIN_MS: u64 = 300;
    let since = Stopwatch::start();
    for node in nodes {
        wait_until("a new heartbeat of each peer", PATIENCE, || {
            let (elapsed_ms, cluster) = (since.elapsed_ms(), node.cluster());
            let mut peers = cluster["peers"].as_array().expect("a list of peers").iter();
            peers.all(|peer| {
                peer["heard_ms"].as_u64().is_some_and(|ms| ms + MARGIN_MS <= elapsed_ms)
            })
        });
    }
}

/// Peeks at the units that `key` has left on `node`.
#[track_caller]
pub fn left(node: &Node, key: &str) -> u64 {
    let peek: Request<'_> = check("GET /", key).with_op(limiter::Op::Peek);
    node.client(Listener::Stream).decide(&peek).remaining.expect("a number")
}

/// Peeks at the milliseconds until the bucket of `key` is full. Unlike [`left`], this reveals debt.
#[track_caller]
pub fn full_after_ms(node: &Node, key: &str) -> u64 {
    let peek: Request<'_> = check("GET /", key).with_op(limiter::Op::Peek);
    node.client(Listener::Stream).decide(&peek).reset_after_ms.expect("a time")
}

/// The `max_wait` of a check that should pass. Peers may be slow, because all tests share the
/// machine.
const LONG_WAIT: Duration = Duration::from_secs(1);
/// The `max_wait` of a check that is likely to be denied.
const SHORT_WAIT: Duration = Duration::from_millis(100);

/// Sends `units` checks one by one, and returns how many passed.
#[track_caller]
pub fn spend(node: &Node, key: &str, units: usize) -> usize {
    let mut client = node.client(Listener::Stream);
    (0..units).map(|_| spend_batch(&mut client, key, 1)).sum()
}

/// Sends `count` checks in one frame with a long `max_wait`, and returns how many passed.
#[track_caller]
pub fn spend_batch(client: &mut NodeClient, key: &str, count: usize) -> usize {
    check_batch(client, key, count, LONG_WAIT)
}

#[track_caller]
fn check_batch(client: &mut NodeClient, key: &str, count: usize, max_wait: Duration) -> usize {
    let max_wait_us = u32::try_from(max_wait.as_micros()).expect("a second at most");
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, 7);
    for _ in 0..count {
        writer.check(&check("GET /", key), Some(max_wait_us)).expect("the check fits in the frame");
    }
    writer.finish();
    client.send(&frame).expect("the frame is sent");
    let reply = client.receive().expect("the frame is answered");
    let Ok(wire::ServerFrame::Reply(reply)) = wire::decode_reply(&reply) else { panic!("a reply") };
    reply.answers().filter(|answer| answer.as_ref().is_ok_and(|answer| answer.allowed)).count()
}

/// Sends `count` checks in one frame that the node must not defer, and returns how many passed.
#[track_caller]
pub fn spend_without_waiting(node: &Node, key: &str, count: usize) -> usize {
    check_batch(&mut node.client(Listener::Stream), key, count, Duration::ZERO)
}

/// Spends all units that `key` has left, and returns their number.
#[track_caller]
pub fn drain(nodes: &[&Node], key: &str) -> usize {
    let mut passed = 0;
    loop {
        let before = passed;
        for node in nodes {
            nodes.iter().for_each(|sender| await_acknowledged(sender, node));
            let mut client = node.client(Listener::Stream);
            while check_batch(&mut client, key, 1, SHORT_WAIT) == 1 {
                passed += 1;
            }
        }
        if passed == before {
            return passed;
        }
        // Let the latest usage replicate before the next round.
        pause(SYNC_DEADLINE / 5);
    }
}

/// Waits until `peer` has all batches of `sender`. On a busy machine it may have been skipped, and
/// would then spend its share of units that are gone.
#[track_caller]
fn await_acknowledged(sender: &Node, peer: &Node) {
    await_cluster(sender, "has its batches acknowledged", |cluster| {
        let mut peers = cluster["peers"].as_array().into_iter().flatten();
        peers.all(|it| it["name"] != peer.fixture().node() || it["unacknowledged"] == 0)
    });
}

/// Waits until the retry after a `denial` for `share` must pass. That takes `retry_after`, and longer
/// only while a peer has not acknowledged, as on a busy machine.
#[track_caller]
pub fn await_retry(node: &Node, denial: &Answer) {
    assert_eq!(denial.reason, "share", "{denial:?}");
    pause(Duration::from_millis(denial.retry_after_ms.expect("a finite retry time")));
    await_cluster(node, "has its batches acknowledged", |cluster| {
        cluster["peers"].as_array().into_iter().flatten().all(|it| it["unacknowledged"] == 0)
    });
}

/// Waits until `key` has exactly `units` left on `node`.
#[track_caller]
pub fn await_left(node: &Node, key: &str, units: u64) {
    let name = node.fixture().node().to_owned();
    wait_until(&format!("{units} left of `{key}` on `{name}`"), SYNC_DEADLINE, || {
        left(node, key) == units
    });
}
