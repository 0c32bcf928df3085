//! Runs real nodes on this machine, as a cluster or as independent nodes, and injects faults into
//! them.

use std::path::Path;
use std::time::Duration;

use load_test::clock;
use load_test::error::BenchError;
use load_test::local::{FaultStep, InjectedFaults, LocalCluster, LocalClusterConfig, NodeSpec};
use serde::{Deserialize, Serialize};
use sim::SimAlgorithm;

use super::schedule::LimitParameters;
use crate::server::LoadListener;
use crate::traffic::LoadTarget;

/// Memory of each node for its tables, in MiB: far more than the keys of a run take.
const MEMORY_MIB: u64 = 64;
const MS_PER_S: u64 = 1000;
const LIMIT: &str = "[[limit]]\nname = 'overshoot'\n";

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
    /// Whether the limit has no overdraft, instead of the default one.
    pub(super) is_balanced: bool,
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
    pub(super) nodes: LocalCluster,
}

#[derive(Deserialize)]
struct StatusBody {
    cluster: Option<ClusterCounters>,
}

/// The fields of `cluster` in `/v1/status` that this benchmark reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub(super) struct ClusterCounters {
    #[serde(rename = "life")]
    incarnation: String,
    splits: u64,
    #[serde(rename = "heals")]
    resyncs: u64,
    joins: u64,
    batches_sent: u64,
    bytes_sent: u64,
    #[serde(rename = "held_total")]
    deferred_total: u64,
    #[serde(rename = "holds_refused")]
    deferrals_refused: u64,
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
    #[serde(rename = "holds_refused")]
    pub(super) deferrals_refused: u64,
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
        let mode = if config.is_balanced { "overdraft = 0\n" } else { "" };
        Self::new(LocalCluster::start(&LocalClusterConfig {
            program: config.program,
            pins: None,
            nodes: config.members,
            relay: config.faults.needs_relay().then_some((config.seed, config.faults.link)),
            memory_mib: MEMORY_MIB,
            optional: &[],
            cluster: &format!("sync_interval = '{}ms'\n", config.interval.as_millis()),
            limits: &format!("{LIMIT}{mode}{}", quota_text(config.algorithm, config.limit)),
        })?)
    }

    /// Starts independent nodes that split the limit evenly.
    ///
    /// # Errors
    /// Fails if a node does not start.
    pub(super) fn split(config: &NodesConfig<'_>) -> Result<Self, BenchError> {
        let limits: Vec<_> =
            (0..config.members).map(|node| standalone_text(config, node)).collect();
        Self::independent(config.program, &limits)
    }

    /// Starts independent nodes that each allow the whole limit.
    ///
    /// # Errors
    /// Fails if a node does not start.
    pub(super) fn local(config: &NodesConfig<'_>) -> Result<Self, BenchError> {
        let limit = format!("{LIMIT}{}", quota_text(config.algorithm, config.limit));
        Self::independent(config.program, &vec![limit; config.members])
    }

    fn independent(program: Option<&Path>, limits: &[String]) -> Result<Self, BenchError> {
        let specs = limits.iter().map(|tables| NodeSpec {
            program,
            cpus: None,
            memory_mib: MEMORY_MIB,
            optional: &[],
            tables,
        });
        Self::new(LocalCluster::independent(&specs.collect::<Vec<_>>())?)
    }

    fn new(nodes: LocalCluster) -> Result<Self, BenchError> {
        Ok(Self { version: nodes.nodes()[0].status()?.version, nodes })
    }

    /// The UDP listener of each node.
    pub(super) fn targets(&self) -> Vec<LoadTarget> {
        self.nodes.nodes().iter().map(|node| LoadListener::Udp.of(node)).collect()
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
            self.nodes.perform(step)?;
        }
        Ok(())
    }

    /// Reads the current counters.
    ///
    /// # Errors
    /// Fails if a node does not report its status.
    pub(super) fn snapshot(&self) -> Result<CounterSnapshot, BenchError> {
        let statuses = self.nodes.nodes().iter().map(|node| node.status_as::<StatusBody>());
        let nodes = statuses.filter_map(|status| status.map(|it| it.cluster).transpose());
        Ok(CounterSnapshot {
            nodes: nodes.collect::<Result<_, _>>()?,
            relayed: self.nodes.relayed(),
        })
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
            sum.deferred += after.deferred_total.saturating_sub(before.deferred_total);
            sum.deferrals_refused +=
                after.deferrals_refused.saturating_sub(before.deferrals_refused);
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

/// The limit of an independent node, with 1/N of the rate and of the burst. The first nodes
/// get the remainder of the burst.
fn standalone_text(config: &NodesConfig<'_>, node: usize) -> String {
    let (place, members) = (node as u64, config.members as u64);
    let LimitParameters { per_s, burst } = config.limit;
    let part = burst / members + u64::from(place < burst % members);
    let quota = match part {
        0 => "deny = true".to_owned(),
        _ => format!("rate = '{per_s}/{members}s'\nburst = {part}"),
    };
    format!("{LIMIT}{quota}\n")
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
            is_balanced: false,
            interval: Duration::from_millis(200),
            faults,
            seed: 1,
        }
    }

    #[test]
    fn parts_of_a_split_limit_sum_to_it() {
        let faults = InjectedFaults::default();
        let text =
            |members, node| standalone_text(&NodesConfig { members, ..config(&faults) }, node);
        for (node, burst) in [(0, 2), (1, 2), (2, 1)] {
            assert!(text(3, node).ends_with(&format!("rate = '1000/3s'\nburst = {burst}\n")));
        }
        assert!(text(10, 4).ends_with("burst = 1\n"));
        assert!(text(10, 5).ends_with("name = 'overshoot'\ndeny = true\n"));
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
