//! The distributed limiters under comparison, behind one interface.

use std::path::{Path, PathBuf};
use std::process::Command;

use bench::clock::{self, NS_PER_S};
use bench::error::BenchError;
use bench::generator::ServerAddress;
use bench::local::FaultStep;
use bench::process::{Folder, Process, free_udp_port, ports};

use super::fleet::{CounterSnapshot, NodesConfig, OvershootNodes, ReplicationCounters, loopback};
use super::options::{Comparator, OvershootOptions};
use super::schedule::WorkloadSpec;
use crate::server::{LoadListener, RedisConfig, Server};
use crate::traffic::LoadTarget;
use crate::traffic::codec::BucketScript;

/// The file name of the rateguard adapter, by default next to this program.
const RATEGUARD: &str = "rateguard-node";
/// The version of rateguard that the program is built with.
const RATEGUARD_VERSION: &str = "0.7";
/// The adapter prints this once it is ready.
const READY: &str = "ready";
/// Extra time for rateguard's nodes to discover each other.
const DISCOVERY_NS: u64 = 2 * NS_PER_S;

/// A limiter of several nodes.
#[derive(Debug)]
pub(super) enum Contender {
    /// An rlnode cluster that the bench started.
    Cluster(OvershootNodes),
    /// The running cluster of `--nodes`.
    Given(Vec<LoadTarget>),
    /// Independent rlnode nodes of the given kind.
    Independent(OvershootNodes, Comparator),
    /// One Redis server, and the number of nodes that share it.
    Redis(Box<Server>, usize),
    /// A rateguard cluster.
    Rateguard(RateguardNodes),
}

/// Nodes of rateguard.
#[derive(Debug)]
pub(super) struct RateguardNodes {
    targets: Vec<LoadTarget>,
    /// Dropping them kills them.
    _processes: Vec<Process>,
    _folder: Folder,
}

impl Contender {
    /// Starts the cluster under test, or uses that of `--nodes`.
    ///
    /// # Errors
    /// Fails if the cluster does not start.
    pub(super) fn subject(
        options: &OvershootOptions,
        config: &NodesConfig<'_>,
    ) -> Result<Self, BenchError> {
        if options.nodes.is_empty() {
            return OvershootNodes::cluster(config).map(Self::Cluster);
        }
        let target = |to: &std::net::SocketAddr| LoadTarget::frames(ServerAddress::Udp(*to));
        Ok(Self::Given(options.nodes.iter().map(target).collect()))
    }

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
            Comparator::Rateguard => {
                RateguardNodes::start(options.rateguard.as_deref(), spec).map(Self::Rateguard)
            }
        }
    }

    /// Its name in reports.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Cluster(_) => "rlnode",
            Self::Given(_) => "the given nodes",
            Self::Independent(_, kind) => kind.as_str(),
            Self::Redis(..) => Comparator::Redis.as_str(),
            Self::Rateguard(_) => Comparator::Rateguard.as_str(),
        }
    }

    /// Its version.
    pub(super) fn version(&self) -> &str {
        match self {
            Self::Cluster(fleet) | Self::Independent(fleet, _) => &fleet.version,
            Self::Given(_) => "unknown",
            Self::Redis(server, _) => &server.version,
            Self::Rateguard(_) => RATEGUARD_VERSION,
        }
    }

    /// Whether its replies show when a node cannot reach all peers.
    pub(super) fn reports_partitions(&self) -> bool {
        matches!(self, Self::Cluster(_) | Self::Given(_))
    }

    /// The address and protocol of each node.
    pub(super) fn targets(&self) -> Vec<LoadTarget> {
        match self {
            Self::Cluster(fleet) | Self::Independent(fleet, _) => fleet.targets(),
            Self::Given(targets) => targets.clone(),
            Self::Redis(server, count) => {
                // Every node has a connection of its own to the one server.
                server.target(LoadListener::Udp).into_iter().cycle().take(*count).collect()
            }
            Self::Rateguard(guards) => guards.targets.clone(),
        }
    }

    /// Waits until the nodes are ready and reach each other.
    ///
    /// # Errors
    /// Fails if they do not in time.
    pub(super) fn wait_until_steady(&self) -> Result<(), BenchError> {
        match self {
            Self::Cluster(fleet) | Self::Independent(fleet, _) => fleet.nodes.wait_until_formed(),
            Self::Given(_) | Self::Redis(..) | Self::Rateguard(_) => Ok(()),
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
            // Given nodes keep running. Dropping rateguard's nodes kills them.
            Self::Given(_) | Self::Rateguard(_) => Ok(()),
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
            Self::Rateguard => "rateguard",
        }
    }
}

impl RateguardNodes {
    fn start(program: Option<&Path>, spec: &WorkloadSpec) -> Result<Self, BenchError> {
        let program = rateguard(program)?;
        let folder = Folder::new()?;
        let all = loopback(&ports(2 * spec.members, free_udp_port)?);
        let (listeners, gossip) = all.split_at(spec.members);
        let peers: Vec<_> = gossip.iter().map(ToString::to_string).collect();
        let mut processes = Vec::new();
        for (node, (listener, own)) in listeners.iter().zip(gossip).enumerate() {
            let others: Vec<_> =
                peers.iter().filter(|peer| **peer != own.to_string()).cloned().collect();
            let name = format!("guard-{node}");
            let mut command = Command::new(&program);
            command
                .args(["--udp", &listener.to_string(), "--gossip", &own.to_string()])
                .args(["--peers", &others.join(",")])
                .args(["--rate", &spec.limit.per_s.to_string()])
                .args(["--burst", &spec.limit.burst.to_string(), "--name", &name]);
            processes.push(Process::start(&name, &mut command, &folder, None)?);
        }
        for process in &processes {
            process.wait_until(|| process.has_logged(READY))?;
        }
        clock::wait_until(clock::now_ns() + DISCOVERY_NS);
        let target =
            |listener: &std::net::SocketAddr| LoadTarget::frames(ServerAddress::Udp(*listener));
        let targets = listeners.iter().map(target).collect();
        Ok(Self { targets, _processes: processes, _folder: folder })
    }
}

fn rateguard(named: Option<&Path>) -> Result<PathBuf, BenchError> {
    let fail = |cause: String| {
        let tried = format!(
            "cannot find {RATEGUARD}; build it in bench/rateguard, or name it with --rateguard"
        );
        BenchError::because(tried, cause)
    };
    let path = match named {
        Some(path) => std::path::absolute(path),
        None => std::env::current_exe().map(|own| own.with_file_name(RATEGUARD)),
    };
    let path = path.map_err(|error| fail(error.to_string()))?;
    if path.is_file() { Ok(path) } else { Err(fail(format!("there is no `{}`", path.display()))) }
}

/// The difference between two snapshots, if both exist.
pub(super) fn exchange(
    before: Option<&CounterSnapshot>,
    after: Option<&CounterSnapshot>,
) -> Option<ReplicationCounters> {
    Some(before?.until(after?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_is_not_there_is_named() {
        let error = rateguard(Some(Path::new("/nonexistent/guard"))).unwrap_err().to_string();
        assert!(error.contains("`/nonexistent/guard`") && error.contains("--rateguard"), "{error}");
    }
}
