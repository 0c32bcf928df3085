//! Runs real nodes on this machine, as a cluster or as independent nodes, and injects faults into
//! them.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use relay::Relay;
use serde::{Deserialize, Serialize};
use sim::SimAlgorithm;

use super::faults::{FaultAction, FaultStep, InjectedFaults, name};
use super::schedule::LimitParameters;
use crate::certificates;
use crate::clock::{self, NS_PER_S};
use crate::driver::codec::Codec;
use crate::driver::{LoadTarget, ServerAddress};
use crate::error::BenchError;
use crate::http::http_get;
use crate::process::{Folder, Process, free_tcp_port, free_udp_port, ports};
use crate::server;

/// Memory of each node for its tables, in MiB: far more than the keys of a run take.
const MEMORY_MIB: u64 = 64;
/// How long all nodes may take until each reaches all others.
const FORMATION_TIMEOUT_NS: u64 = 20 * NS_PER_S;
const POLL_INTERVAL_NS: u64 = NS_PER_S / 50;
const MS_PER_S: u64 = 1000;
const FILE: &str = "cluster.toml";

/// The configuration of the nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodesConfig<'o> {
    /// The path of rlnode. `None` means the one next to this program.
    pub(super) program: Option<&'o Path>,
    /// The number of nodes.
    pub(super) members: usize,
    /// The limit's algorithm.
    pub(super) algorithm: SimAlgorithm,
    /// The limit across all nodes. A window admits the burst and lasts burst / rate.
    pub(super) limit: LimitParameters,
    /// The sync interval.
    pub(super) interval: Duration,
    /// The faults to inject.
    pub(super) faults: &'o InjectedFaults,
    /// The relay's seed.
    pub(super) seed: u64,
}

/// Nodes that were started here. Dropping it kills them.
#[derive(Debug)]
pub(super) struct OvershootNodes {
    /// Version of the program.
    pub(super) version: String,
    program: PathBuf,
    nodes: Vec<OvershootNode>,
    is_cluster: bool,
    relay: Option<Relay>,
    folder: Folder,
}

#[derive(Debug)]
struct OvershootNode {
    name: String,
    udp: SocketAddr,
    http: SocketAddr,
    /// The configuration file.
    file: PathBuf,
    /// `None` while the node is not running.
    process: Option<Process>,
}

/// The fields of `cluster` in `/v1/status` that this benchmark reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct ClusterCounters {
    #[serde(rename = "life")]
    incarnation: String,
    members: usize,
    reached: usize,
    splits: u64,
    #[serde(rename = "heals")]
    resyncs: u64,
    joins: u64,
    batches_sent: u64,
    bytes_sent: u64,
    held_total: u64,
    holds_refused: u64,
}

/// The counters of all nodes and the relay between two snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct ReplicationCounters {
    /// Batches sent to peers.
    pub(super) batches: u64,
    /// Bytes sent to peers, excluding the overhead of QUIC and UDP.
    pub(super) bytes: u64,
    /// Deferred checks.
    #[serde(rename = "held")]
    pub(super) deferred: u64,
    /// Checks that were not deferred because too many were waiting.
    pub(super) holds_refused: u64,
    /// Partitions, resyncs and joins.
    pub(super) splits: u64,
    /// Datagrams that the relay forwarded, if there is a relay.
    pub(super) datagrams: Option<u64>,
    /// Their bytes, including the overhead of QUIC.
    pub(super) datagram_bytes: Option<u64>,
}

/// The counters of the nodes and the relay at one moment.
#[derive(Clone, Debug)]
pub(super) struct CounterSnapshot {
    nodes: Vec<ClusterCounters>,
    relayed: Option<(u64, u64)>,
}

impl OvershootNodes {
    /// Starts a cluster and waits until every node reaches every other.
    ///
    /// # Errors
    /// Fails if the cluster does not form.
    pub(super) fn cluster(config: &NodesConfig<'_>) -> Result<Self, BenchError> {
        let folder = Folder::new()?;
        let peers = loopback(&ports(config.members, free_udp_port)?);
        let relay = config
            .faults
            .needs_relay()
            .then(|| server::start_relay(config.seed, &peers, config.faults.link))
            .transpose()?;
        let fronts: Vec<_> = (0..config.members)
            .map(|node| relay.as_ref().map_or(peers[node], |relay| relay.front(node)))
            .collect();
        let names: Vec<_> = (0..config.members).map(name).collect();
        certificates::issue(&folder, &names)?;
        let listeners = listeners(config.members)?;
        let file = folder.write(FILE, &cluster_text(config, &fronts, &peers, &listeners))?;
        let nodes = nodes(listeners, |_| Ok(file.clone()))?;
        Self::start(config.program, nodes, true, relay, folder)
    }

    /// Starts independent nodes that split the limit evenly.
    ///
    /// # Errors
    /// Fails if a node does not start.
    pub(super) fn split(config: &NodesConfig<'_>) -> Result<Self, BenchError> {
        let folder = Folder::new()?;
        let listeners = listeners(config.members)?;
        let nodes = nodes(listeners.clone(), |node| {
            let text = standalone_text(config, node, listeners[node]);
            folder.write(&format!("{}.toml", name(node)), &text)
        })?;
        Self::start(config.program, nodes, false, None, folder)
    }

    fn start(
        program: Option<&Path>,
        nodes: Vec<OvershootNode>,
        is_cluster: bool,
        relay: Option<Relay>,
        folder: Folder,
    ) -> Result<Self, BenchError> {
        let program = server::program(program)?;
        let version = String::new();
        let mut fleet = Self { version, program, nodes, is_cluster, relay, folder };
        for node in 0..fleet.nodes.len() {
            fleet.start_node(node)?;
        }
        fleet.wait_until_formed()?;
        fleet.version = version_of(fleet.nodes[0].http)?;
        Ok(fleet)
    }

    fn start_node(&mut self, node: usize) -> Result<(), BenchError> {
        let Self { program, nodes, folder, is_cluster, .. } = self;
        let node = &mut nodes[node];
        let mut command = Command::new(program);
        command.arg("--config").arg(&node.file);
        if *is_cluster {
            command.args(["--node", &node.name]);
        }
        let log = format!("rlnode-{}", node.name);
        node.process = Some(Process::start(&log, &mut command, folder, None)?);
        Ok(())
    }

    /// Waits until every node is ready and reaches every other.
    ///
    /// # Errors
    /// Fails if they do not in time, or one exits.
    pub(super) fn wait_until_formed(&self) -> Result<(), BenchError> {
        let deadline_ns = clock::now_ns() + FORMATION_TIMEOUT_NS;
        while !self.nodes.iter().all(|node| self.has_formed(node)) {
            for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
                if process.has_ended_within(Duration::ZERO) {
                    return Err(process.failed("ended before it was ready"));
                }
            }
            if clock::now_ns() > deadline_ns {
                let seconds = FORMATION_TIMEOUT_NS / NS_PER_S;
                return Err(BenchError::new(format!("the nodes do not link within {seconds} s")));
            }
            clock::wait_until(clock::now_ns() + POLL_INTERVAL_NS);
        }
        Ok(())
    }

    fn has_formed(&self, node: &OvershootNode) -> bool {
        let is_ready = http_get(node.http, "/readyz").is_ok_and(|(code, _)| code == 200);
        is_ready
            && (!self.is_cluster
                || cluster_status(node.http).is_ok_and(|status| {
                    (status.members, status.reached) == (self.nodes.len(), self.nodes.len())
                }))
    }

    /// The UDP listener of each node.
    pub(super) fn targets(&self) -> Vec<LoadTarget> {
        let target = |node: &OvershootNode| LoadTarget {
            address: ServerAddress::Udp(node.udp),
            codec: Codec::Frame { is_padded: false },
        };
        self.nodes.iter().map(target).collect()
    }

    /// Performs each step at its time after `started_ns`.
    ///
    /// # Errors
    /// Fails if a node cannot be started or signalled.
    pub(super) fn perform(
        &mut self,
        steps: &[FaultStep],
        started_ns: u64,
    ) -> Result<(), BenchError> {
        for step in steps {
            clock::wait_until(started_ns + step.at_ns);
            self.perform_one(step)?;
        }
        Ok(())
    }

    fn perform_one(&mut self, step: &FaultStep) -> Result<(), BenchError> {
        let process = &mut self.nodes[step.node].process;
        match (step.action, process.as_ref(), &self.relay) {
            (FaultAction::Kill, Some(_), _) => {
                if let Some(process) = process.take() {
                    process.kill();
                }
                Ok(())
            }
            (FaultAction::Start, None, _) => self.start_node(step.node),
            (FaultAction::Pause, Some(process), _) => process.pause(),
            (FaultAction::Resume, Some(process), _) => process.resume(),
            (FaultAction::Isolate, _, Some(relay)) => {
                relay.isolate(step.node);
                Ok(())
            }
            (FaultAction::Rejoin, _, Some(relay)) => {
                relay.rejoin(step.node);
                Ok(())
            }
            // Faults may overlap, so a step can find its node already dead or restarted.
            _ => Ok(()),
        }
    }

    /// Reads the current counters.
    ///
    /// # Errors
    /// Fails if a node does not report its status.
    pub(super) fn snapshot(&self) -> Result<CounterSnapshot, BenchError> {
        let nodes = match self.is_cluster {
            true => self.nodes.iter().map(|node| cluster_status(node.http)).collect(),
            false => Ok(Vec::new()),
        };
        let count = self.nodes.len();
        let pairs = || (0..count).flat_map(move |a| (0..count).map(move |b| (a, b)));
        let relayed = self.relay.as_ref().map(|relay| {
            pairs().filter(|(from, to)| from != to).fold(
                (0, 0),
                |(datagrams, bytes), (from, to)| {
                    let counts = relay.counts(from, to);
                    (datagrams + counts.forwarded, bytes + counts.bytes)
                },
            )
        });
        Ok(CounterSnapshot { nodes: nodes?, relayed })
    }

    /// Stops every node.
    ///
    /// # Errors
    /// Fails if a node does not exit cleanly in time.
    pub(super) fn stop(self) -> Result<(), BenchError> {
        Process::stop_all(self.nodes.into_iter().filter_map(|node| node.process).collect())
    }
}

impl CounterSnapshot {
    /// Returns the increase up to `later`. A node that restarted in between counts from 0.
    pub(super) fn until(&self, later: &Self) -> ReplicationCounters {
        let mut sum = ReplicationCounters::default();
        for (before, after) in self.nodes.iter().zip(&later.nodes) {
            let none = ClusterCounters::default();
            let before = if before.incarnation == after.incarnation { before } else { &none };
            sum.batches += after.batches_sent.saturating_sub(before.batches_sent);
            sum.bytes += after.bytes_sent.saturating_sub(before.bytes_sent);
            sum.deferred += after.held_total.saturating_sub(before.held_total);
            sum.holds_refused += after.holds_refused.saturating_sub(before.holds_refused);
            let steps = |status: &ClusterCounters| status.splits + status.resyncs + status.joins;
            sum.splits += steps(after).saturating_sub(steps(before));
        }
        if let (Some(before), Some(after)) = (self.relayed, later.relayed) {
            sum.datagrams = Some(after.0.saturating_sub(before.0));
            sum.datagram_bytes = Some(after.1.saturating_sub(before.1));
        }
        sum
    }
}

/// Addresses on loopback with these ports.
pub(super) fn loopback(ports: &[u16]) -> Vec<SocketAddr> {
    ports.iter().map(|&port| SocketAddr::from(([127, 0, 0, 1], port))).collect()
}

/// Picks free UDP and HTTP addresses for each node.
fn listeners(members: usize) -> Result<Vec<(SocketAddr, SocketAddr)>, BenchError> {
    let udp = loopback(&ports(members, free_udp_port)?);
    let http = loopback(&ports(members, free_tcp_port)?);
    Ok(udp.into_iter().zip(http).collect())
}

fn nodes(
    listeners: Vec<(SocketAddr, SocketAddr)>,
    file: impl Fn(usize) -> Result<PathBuf, BenchError>,
) -> Result<Vec<OvershootNode>, BenchError> {
    let node = |(node, (udp, http))| {
        Ok(OvershootNode { name: name(node), udp, http, file: file(node)?, process: None })
    };
    listeners.into_iter().enumerate().map(node).collect()
}

/// The configuration that all nodes share. Node i listens at `peers[i]` but advertises `fronts[i]`,
/// so that no peer bypasses the relay.
fn cluster_text(
    config: &NodesConfig<'_>,
    fronts: &[SocketAddr],
    peers: &[SocketAddr],
    listeners: &[(SocketAddr, SocketAddr)],
) -> String {
    let list: Vec<_> = fronts.iter().map(|front| format!("'{front}'")).collect();
    let mut text = format!(
        "[listen]\nunix = '{{node}}.sock'\n\n[memory]\nmax = '{MEMORY_MIB}MiB'\n\n\
         [cluster]\nname = 'overshoot'\npeers = [{}]\nsync_interval = '{}ms'\n\
         tls = {{ ca = 'ca.pem', cert = '{{node}}.pem', key = '{{node}}.key' }}\n",
        list.join(", "),
        config.interval.as_millis()
    );
    for (node, ((udp, http), (peer, front))) in
        listeners.iter().zip(peers.iter().zip(fronts)).enumerate()
    {
        let name = name(node);
        text += &format!(
            "\n[node.{name}.listen]\nudp = '{udp}'\nhttp = '{http}'\n\
             [node.{name}.cluster]\nlisten = '{peer}'\nadvertise = '{front}'\n"
        );
    }
    text + &format!(
        "\n[[limit]]\nname = 'overshoot'\n{}",
        quota_text(config.algorithm, config.limit)
    )
}

/// The algorithm and parameters of the limit, as TOML.
fn quota_text(
    algorithm: SimAlgorithm,
    LimitParameters { per_s, burst }: LimitParameters,
) -> String {
    let bucket = format!("rate = '{per_s}/s'\nburst = {burst}\n");
    let period_ms = burst.saturating_mul(MS_PER_S) / per_s.max(1);
    let windows = format!("limit = '{burst} per {period_ms}ms'\n");
    match algorithm {
        SimAlgorithm::TokenBucket => bucket,
        SimAlgorithm::LeakyBucket => format!("algorithm = 'leaky-bucket'\n{bucket}"),
        SimAlgorithm::LeakyQueue => format!("algorithm = 'leaky-bucket'\nqueue = true\n{bucket}"),
        SimAlgorithm::FixedWindow | SimAlgorithm::SlidingWindow | SimAlgorithm::SlidingLog => {
            format!("algorithm = '{}'\n{windows}", algorithm.as_str())
        }
    }
}

/// The configuration of an independent node, with 1/N of the rate and of the burst. The first nodes
/// get the remainder of the burst.
fn standalone_text(
    config: &NodesConfig<'_>,
    node: usize,
    (udp, http): (SocketAddr, SocketAddr),
) -> String {
    let (place, members) = (node as u64, config.members as u64);
    let LimitParameters { per_s, burst } = config.limit;
    let part = burst / members + u64::from(place < burst % members);
    let quota = match part {
        0 => "deny = true".to_owned(),
        _ => format!("rate = '{per_s}/{members}s'\nburst = {part}"),
    };
    format!(
        "[listen]\nunix = '{name}.sock'\nudp = '{udp}'\nhttp = '{http}'\n\n\
         [memory]\nmax = '{MEMORY_MIB}MiB'\n\n[[limit]]\nname = 'overshoot'\n{quota}\n",
        name = name(node)
    )
}

#[derive(Deserialize)]
struct StatusBody {
    version: String,
    cluster: Option<ClusterCounters>,
}

fn status(http: SocketAddr) -> Result<StatusBody, BenchError> {
    let fail = |cause: String| BenchError::because("cannot read a node's status", cause);
    let (code, body) = http_get(http, "/v1/status").map_err(|error| fail(error.to_string()))?;
    if code != 200 {
        return Err(fail(format!("HTTP status {code}")));
    }
    serde_json::from_str(&body).map_err(|error| fail(error.to_string()))
}

fn version_of(http: SocketAddr) -> Result<String, BenchError> {
    status(http).map(|status| status.version)
}

fn cluster_status(http: SocketAddr) -> Result<ClusterCounters, BenchError> {
    status(http)?.cluster.ok_or_else(|| BenchError::new("a node has no cluster"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(faults: &InjectedFaults) -> NodesConfig<'_> {
        NodesConfig {
            program: None,
            members: 3,
            algorithm: SimAlgorithm::TokenBucket,
            limit: LimitParameters { per_s: 1000, burst: 5 },
            interval: Duration::from_millis(200),
            faults,
            seed: 1,
        }
    }

    #[test]
    fn parts_of_a_split_limit_sum_to_it() {
        let faults = InjectedFaults::default();
        let listener = (loopback(&[1])[0], loopback(&[2])[0]);
        let text = |members, node| {
            standalone_text(&NodesConfig { members, ..config(&faults) }, node, listener)
        };
        for (node, burst) in [(0, 2), (1, 2), (2, 1)] {
            assert!(text(3, node).ends_with(&format!("rate = '1000/3s'\nburst = {burst}\n")));
        }
        assert!(text(10, 4).ends_with("burst = 1\n"));
        assert!(text(10, 5).ends_with("name = 'overshoot'\ndeny = true\n"));
    }

    #[test]
    fn peers_dial_the_relay_instead_of_the_node() {
        let faults = InjectedFaults::default();
        let (fronts, peers) = (loopback(&[1, 2, 3]), loopback(&[11, 12, 13]));
        let listeners: Vec<_> =
            loopback(&[21, 22, 23]).into_iter().zip(loopback(&[31, 32, 33])).collect();
        let text = cluster_text(&config(&faults), &fronts, &peers, &listeners);
        assert!(text.contains("peers = ['127.0.0.1:1', '127.0.0.1:2', '127.0.0.1:3']\n"));
        assert!(text.contains(
            "[node.b.listen]\nudp = '127.0.0.1:22'\nhttp = '127.0.0.1:32'\n\
             [node.b.cluster]\nlisten = '127.0.0.1:12'\nadvertise = '127.0.0.1:2'\n"
        ));
        assert!(text.ends_with("rate = '1000/s'\nburst = 5\n"));
    }

    #[test]
    fn a_limit_is_written_as_its_algorithm_takes_it() {
        let limit = LimitParameters { per_s: 1000, burst: 500 };
        let text = |algorithm| quota_text(algorithm, limit);
        assert_eq!(text(SimAlgorithm::TokenBucket), "rate = '1000/s'\nburst = 500\n");
        assert_eq!(
            text(SimAlgorithm::LeakyQueue),
            "algorithm = 'leaky-bucket'\nqueue = true\nrate = '1000/s'\nburst = 500\n"
        );
        assert_eq!(
            text(SimAlgorithm::SlidingLog),
            "algorithm = 'sliding-log'\nlimit = '500 per 500ms'\n"
        );
    }

    #[test]
    fn a_restarted_node_counts_from_zero() {
        let status = |incarnation: &str, batches_sent, splits| ClusterCounters {
            incarnation: incarnation.to_owned(),
            batches_sent,
            splits,
            ..ClusterCounters::default()
        };
        let before =
            CounterSnapshot { nodes: vec![status("1", 100, 1), status("2", 50, 0)], relayed: None };
        let after =
            CounterSnapshot { nodes: vec![status("1", 130, 2), status("3", 7, 0)], relayed: None };
        let exchange = before.until(&after);
        assert_eq!((exchange.batches, exchange.splits), (37, 1));
        assert_eq!(exchange.datagrams, None);
        let relayed = |n| CounterSnapshot { nodes: Vec::new(), relayed: Some((n, 10 * n)) };
        assert_eq!(relayed(3).until(&relayed(5)).datagram_bytes, Some(20));
    }
}
