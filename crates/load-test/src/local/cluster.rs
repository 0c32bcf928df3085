//! Runs several nodes on loopback, usually as a cluster. A relay can disturb their traffic.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use relay::{LinkProfile, Relay};

use super::certificates;
use super::faults::{FaultAction, FaultStep, node_name};
use super::listeners::NodeListeners;
use super::node::{Launch, LocalNode, NodeSpec, OptionalListener};
use crate::clock;
use crate::error::BenchError;
use crate::pin::Pins;
use crate::process::{Folder, Process, reserve_udp_port};

/// How long all nodes may take until each reaches all others.
const FORMATION_TIMEOUT_NS: u64 = 30 * clock::NS_PER_S;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The configuration of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct LocalClusterConfig<'c> {
    /// The path of rlnode. `None` means the one next to this program.
    pub program: Option<&'c Path>,
    /// The first node runs on the server's CPUs, and the others on the client's.
    pub pins: Option<&'c Pins>,
    /// Nodes, at least 1.
    pub nodes: usize,
    /// The seed of a relay between the nodes, and the profile of each direction. `None` means that
    /// they talk directly.
    pub relay: Option<(u64, LinkProfile)>,
    /// Each node's memory cap, in MiB.
    pub memory_mib: u64,
    /// The listeners besides UDP, HTTP and the unix sockets.
    pub optional: &'c [OptionalListener],
    /// Further lines of `[cluster]`, and then further tables.
    pub cluster: &'c str,
    /// The limits, as TOML.
    pub limits: &'c str,
}

/// Running nodes. Dropping them kills them.
#[derive(Debug)]
pub struct LocalCluster {
    nodes: Vec<LocalNode>,
    relay: Option<Relay>,
    /// Whether the nodes know nothing of each other.
    is_independent: bool,
}

impl LocalCluster {
    /// Starts the nodes, and waits until all are ready and each reaches all others.
    ///
    /// # Errors
    /// Fails if a node does not start, or they do not find each other in time.
    pub fn start(config: &LocalClusterConfig<'_>) -> Result<Self, BenchError> {
        Self::start_in(Folder::new()?, config, |it| Command::new(it))
    }

    /// Like [`Self::start`], in a `folder` that may have files for the nodes.
    pub(crate) fn start_in(
        folder: Folder,
        config: &LocalClusterConfig<'_>,
        launch: Launch,
    ) -> Result<Self, BenchError> {
        let folder = Arc::new(folder);
        let names: Vec<String> = (0..config.nodes).map(node_name).collect();
        certificates::issue(&folder, &names)?;
        // The sockets stay open until all addresses are chosen, or some port would come twice.
        let reserved = (0..2 * config.nodes).map(|_| reserve_udp_port());
        let (sockets, addresses): (Vec<_>, Vec<_>) = reserved.collect::<Result<_, _>>()?;
        let (udp, peers) = addresses.split_at(config.nodes);
        let relay = config.relay.map(|(seed, link)| start_relay(seed, peers, link)).transpose()?;
        let front = |index| relay.as_ref().map_or(peers[index], |relay| relay.front(index));
        let fronts: Vec<_> = (0..config.nodes).map(front).collect();
        drop(sockets);
        let LocalClusterConfig { program, memory_mib, optional, .. } = *config;
        let spawn = |(index, name): (usize, String)| {
            let cpus = config.pins.map(|pins| if index == 0 { &pins.server } else { &pins.client });
            let tables = &cluster_text(config, peers[index], fronts[index], &fronts);
            let listeners =
                NodeListeners { udp: udp[index], ..NodeListeners::free(folder.path(), &name)? };
            let spec = NodeSpec { program, cpus, memory_mib, optional, tables };
            LocalNode::spawn_in(Arc::clone(&folder), name, listeners, &spec, launch)
        };
        let nodes = names.into_iter().enumerate().map(spawn).collect::<Result<_, _>>()?;
        let cluster = Self { nodes, relay, is_independent: false };
        cluster.wait_until_formed().map(|()| cluster)
    }

    /// Starts standalone nodes, one after the other.
    ///
    /// # Errors
    /// Fails if a node does not start.
    pub fn independent(specs: &[NodeSpec<'_>]) -> Result<Self, BenchError> {
        let start = |spec| {
            let node = LocalNode::spawn(spec)?;
            node.wait_until_ready().map(|()| node)
        };
        let nodes = specs.iter().map(start).collect::<Result<_, _>>()?;
        Ok(Self { nodes, relay: None, is_independent: true })
    }

    /// The nodes, in the order of their names.
    pub fn nodes(&self) -> &[LocalNode] {
        &self.nodes
    }

    /// Begins or ends a fault.
    ///
    /// # Errors
    /// Fails if a node cannot be started or signalled.
    pub fn perform(&mut self, step: &FaultStep) -> Result<(), BenchError> {
        match (step.action, &self.relay) {
            (FaultAction::Isolate, Some(relay)) => relay.isolate(step.node),
            (FaultAction::Rejoin, Some(relay)) => relay.rejoin(step.node),
            _ => {}
        }
        let node = &mut self.nodes[step.node];
        match (step.action, node.is_killed()) {
            (FaultAction::Kill, false) => node.kill(),
            (FaultAction::Start, true) => node.start_again()?,
            (FaultAction::Pause, false) => node.pause()?,
            (FaultAction::Resume, false) => node.resume()?,
            // Faults may overlap, so a step can find its node already dead or restarted.
            _ => {}
        }
        Ok(())
    }

    /// The datagrams that the nodes have sent to each other and their bytes, if a relay counts them.
    pub fn relayed(&self) -> Option<(u64, u64)> {
        let (relay, nodes) = (self.relay.as_ref()?, self.nodes.len());
        let others = |from| (0..nodes).filter(move |to| *to != from);
        let counts = (0..nodes).flat_map(|from| others(from).map(move |to| relay.counts(from, to)));
        Some(
            counts.fold((0, 0), |(datagrams, bytes), it| {
                (datagrams + it.forwarded, bytes + it.bytes)
            }),
        )
    }

    /// Waits until each node is ready, reaches all others, and knows the leader of any exact limits.
    ///
    /// # Errors
    /// Fails if they do not in time, or one exits.
    pub fn wait_until_formed(&self) -> Result<(), BenchError> {
        let (deadline_ns, size) = (clock::now_ns() + FORMATION_TIMEOUT_NS, self.nodes.len());
        let has_formed = |node: &LocalNode| {
            let is_whole = || {
                node.status().is_ok_and(|it| {
                    it.cluster.is_some_and(|it| (it.members, it.reached) == (size, size))
                        && it.exact.is_none_or(|it| it.leader.is_some())
                })
            };
            node.listeners.is_ready() && (self.is_independent || is_whole())
        };
        while let Some(node) = self.nodes.iter().find(|node| !has_formed(node)) {
            if clock::now_ns() > deadline_ns {
                let seconds = FORMATION_TIMEOUT_NS / clock::NS_PER_S;
                let is_leaderless =
                    node.status().is_ok_and(|it| it.exact.is_some_and(|it| it.leader.is_none()));
                let lacked = if is_leaderless { "a leader of the voters" } else { "peers" };
                return Err(node
                    .process
                    .failed(&format!("still lacks {lacked} after {seconds} s")));
            }
            if let Some(ended) =
                self.nodes.iter().find(|it| it.process.has_ended_within(Duration::ZERO))
            {
                return Err(ended.process.failed("ended before it was ready"));
            }
            node.watch_for(POLL_INTERVAL)?;
        }
        Ok(())
    }

    /// Stops all nodes that run.
    ///
    /// # Errors
    /// Fails if a node does not exit cleanly in time.
    pub fn stop(mut self) -> Result<(), BenchError> {
        let running = self.nodes.iter_mut().filter(|node| !node.is_killed());
        Process::stop_all(running.map(|node| &mut node.process).collect())
    }
}

/// Starts a relay in front of the nodes at `peers`, with the profile `link` in every direction.
fn start_relay(seed: u64, peers: &[SocketAddr], link: LinkProfile) -> Result<Relay, BenchError> {
    let relay = Relay::start(seed, peers)
        .map_err(|error| BenchError::because("cannot start the relay", error))?;
    relay.set_all_profiles(link);
    Ok(relay)
}

/// The table `[exact]` that makes the first nodes the `voters`.
pub fn exact_table(voters: usize) -> String {
    let names: Vec<_> = (0..voters).map(|node| format!("'{}'", node_name(node))).collect();
    format!("\n[exact]\nvoters = [{}]\ndir = 'exact-{{node}}'\n", names.join(", "))
}

/// The tables of a member that listens at `listen`. Its peers dial `front`, so that none of them
/// bypasses a relay.
fn cluster_text(
    config: &LocalClusterConfig<'_>,
    listen: SocketAddr,
    front: SocketAddr,
    fronts: &[SocketAddr],
) -> String {
    let peers: Vec<String> = fronts.iter().map(|front| format!("'{front}'")).collect();
    format!(
        "{}\n[cluster]\nname = 'bench'\nlisten = '{listen}'\nadvertise = '{front}'\npeers = [{}]\n\
         tls = {{ ca = 'ca.pem', cert = '{{node}}.pem', key = '{{node}}.key' }}\n{}",
        config.limits,
        peers.join(", "),
        config.cluster,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_dial_the_relay_instead_of_the_node() {
        let [listen, front, other] = [1, 2, 3].map(|port| ([127, 0, 0, 1], port).into());
        let config = LocalClusterConfig {
            program: None,
            pins: None,
            nodes: 2,
            relay: None,
            memory_mib: 64,
            optional: &[],
            cluster: "forget_after = '1h'\n",
            limits: "[[limit]]\n",
        };
        assert_eq!(
            cluster_text(&config, listen, front, &[front, other]),
            "[[limit]]\n\n[cluster]\nname = 'bench'\nlisten = '127.0.0.1:1'\nadvertise = '127.0.0.1:2'\n\
             peers = ['127.0.0.1:2', '127.0.0.1:3']\n\
             tls = { ca = 'ca.pem', cert = '{node}.pem', key = '{node}.key' }\n\
             forget_after = '1h'\n"
        );
    }
}
