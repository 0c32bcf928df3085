//! The distributed limiters under comparison, behind one interface.

use load_test::error::BenchError;
use load_test::local::FaultStep;

use super::fleet::{CounterSnapshot, NodesConfig, OvershootNodes, ReplicationCounters};
use super::options::{Comparator, OvershootOptions};
use super::schedule::WorkloadSpec;
use crate::server::{LoadListener, RedisConfig, Server};
use crate::traffic::LoadTarget;
use crate::traffic::codec::BucketScript;

/// A limiter of several nodes.
#[derive(Debug)]
pub(super) enum Contender {
    /// An rlnode cluster that the bench started.
    Cluster(OvershootNodes),
    /// Independent rlnode nodes of the given kind.
    Independent(OvershootNodes, Comparator),
    /// One Redis server, and the number of nodes that share it.
    Redis(Box<Server>, usize),
}

impl Contender {
    /// Starts a limiter for comparison.
    ///
    /// # Errors
    /// Fails if it is not installed or does not start.
    pub(super) fn comparator(
        kind: Comparator,
        options: &OvershootOptions,
        config: &NodesConfig<'_>,
        spec: &WorkloadSpec,
    ) -> Result<Self, BenchError> {
        let limit = spec.limit;
        match kind {
            Comparator::Static => Ok(Self::Independent(OvershootNodes::split(config)?, kind)),
            Comparator::Local => Ok(Self::Independent(OvershootNodes::local(config)?, kind)),
            Comparator::Redis => {
                let script =
                    |digest: &str| BucketScript::per_second(digest, limit.per_s, limit.burst);
                let server =
                    Server::start_redis_with(RedisConfig::plain(&options.redis_server), script)?;
                Ok(Self::Redis(Box::new(server), spec.members))
            }
        }
    }

    /// Its name in reports.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Cluster(_) => "rlnode",
            Self::Independent(_, kind) => kind.as_str(),
            Self::Redis(..) => Comparator::Redis.as_str(),
        }
    }

    /// Its version.
    pub(super) fn version(&self) -> &str {
        match self {
            Self::Cluster(fleet) | Self::Independent(fleet, _) => &fleet.version,
            Self::Redis(server, _) => &server.version,
        }
    }

    /// Whether its replies show when a node cannot reach all peers.
    pub(super) fn reports_partitions(&self) -> bool {
        matches!(self, Self::Cluster(_))
    }

    /// The address and protocol of each node.
    pub(super) fn targets(&self) -> Vec<LoadTarget> {
        match self {
            Self::Cluster(fleet) | Self::Independent(fleet, _) => fleet.targets(),
            Self::Redis(server, count) => {
                // Every node has a connection of its own to the one server.
                server.target(LoadListener::Udp).into_iter().cycle().take(*count).collect()
            }
        }
    }

    /// Waits until the nodes are ready and reach each other.
    ///
    /// # Errors
    /// Fails if they do not in time.
    pub(super) fn wait_until_steady(&self) -> Result<(), BenchError> {
        match self {
            Self::Cluster(fleet) | Self::Independent(fleet, _) => fleet.nodes.wait_until_formed(),
            Self::Redis(..) => Ok(()),
        }
    }

    /// Reads the counters of a cluster that the bench started. Returns `None` for other contenders.
    ///
    /// # Errors
    /// Fails if a node does not report its status.
    pub(super) fn snapshot(&self) -> Result<Option<CounterSnapshot>, BenchError> {
        match self {
            Self::Cluster(fleet) => fleet.snapshot().map(Some),
            _ => Ok(None),
        }
    }

    /// Injects the faults of a run. Only an rlnode cluster that the bench started gets faults.
    ///
    /// # Errors
    /// Fails if a step fails.
    pub(super) fn perform(
        &mut self,
        steps: &[FaultStep],
        started_ns: u64,
    ) -> Result<(), BenchError> {
        match self {
            Self::Cluster(fleet) => fleet.perform(steps, started_ns),
            _ => Ok(()),
        }
    }

    /// Stops the processes that the bench started.
    ///
    /// # Errors
    /// Fails if one does not exit cleanly in time.
    pub(super) fn stop(self) -> Result<(), BenchError> {
        match self {
            Self::Cluster(fleet) | Self::Independent(fleet, _) => fleet.nodes.stop(),
            Self::Redis(server, _) => server.stop(),
        }
    }
}

impl Comparator {
    /// Its name in reports.
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Static => "static split",
            Self::Local => "whole limit per node",
            Self::Redis => "redis",
        }
    }
}

/// The difference between two snapshots, if both exist.
pub(super) fn exchange(
    before: Option<&CounterSnapshot>,
    after: Option<&CounterSnapshot>,
) -> Option<ReplicationCounters> {
    Some(before?.until(after?))
}
