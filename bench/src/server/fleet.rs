//! Runs a cluster of node processes on loopback, with one configuration file and certificates from
//! `rlnode cert`. Each node can be paused and resumed, and a relay can delay their traffic.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use relay::{LinkProfile, Relay};
use rustix::process::Pid;

use super::node::{self, ClusterExcerpt, MetricsText, NodeListeners};
use super::{GivenNode, LoadListener, NodeConfig, Server, StatusExcerpt};
use crate::clock;
use crate::driver::LoadTarget;
use crate::error::BenchError;
use crate::pin::{CpuList, Pins};
use crate::process::{Folder, Process, reserve_udp_port};
use crate::procfs;

/// How long all nodes may take until each reaches all others.
const FORMATION_TIMEOUT_NS: u64 = 30 * clock::NS_PER_S;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const FILE: &str = "cluster.toml";

/// The configuration of a cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalClusterConfig<'c> {
    /// The path of rlnode. `None` means the one next to this program.
    pub(crate) program: Option<&'c Path>,
    /// The first node runs on the server's CPUs, and the others on the client's.
    pub(crate) pins: Option<&'c Pins>,
    /// Nodes, at least 1.
    pub(crate) nodes: usize,
    /// The round trip between any two nodes. If it is zero, they need no relay.
    pub(crate) round_trip: Duration,
    /// Each node's memory cap, in MiB.
    pub(crate) memory_mib: u64,
    /// Further lines of `[cluster]`.
    pub(crate) cluster: &'c str,
    /// The limits, as TOML.
    pub(crate) limits: &'c str,
}

/// A running cluster.
#[derive(Debug)]
pub(crate) struct LocalCluster {
    nodes: Vec<LocalNode>,
    program: PathBuf,
    relay: Option<Relay>,
    /// Declared after the nodes, so that it is removed after they exit.
    folder: Folder,
}

/// A running node.
#[derive(Debug)]
pub(crate) struct LocalNode {
    process: Process,
    listeners: NodeListeners,
}

impl LocalCluster {
    /// Starts the nodes, and waits until all are ready and each reaches all others.
    ///
    /// # Errors
    /// Fails if a node does not start, or they do not find each other in time.
    pub(crate) fn start(config: &LocalClusterConfig<'_>) -> Result<Self, BenchError> {
        let folder = Folder::new()?;
        let program = node::program(config.program)?;
        let names: Vec<String> = (1..=config.nodes).map(node_name).collect();
        certify(&program, folder.path(), &names)?;
        let (nodes, relay) = reserve_addresses(&folder, names, config.round_trip)?;
        folder.write(FILE, &file_text(config, &nodes))?;
        let start = |(index, node): (usize, NodeAddresses)| {
            let cpus = config.pins.map(|pins| if index == 0 { &pins.server } else { &pins.client });
            let process = spawn(&program, &folder, &node.name, cpus)?;
            Ok(LocalNode { process, listeners: node.listeners })
        };
        let nodes: Vec<_> =
            nodes.into_iter().enumerate().map(start).collect::<Result<_, BenchError>>()?;
        nodes.iter().try_for_each(LocalNode::wait_until_ready)?;
        let fleet = Self { nodes, program, relay, folder };
        fleet.wait_until_formed()?;
        Ok(fleet)
    }

    /// The nodes, in the order of their names.
    pub(crate) fn nodes(&self) -> &[LocalNode] {
        &self.nodes
    }

    /// The datagrams that the nodes have sent to each other, if a relay counts them.
    pub(crate) fn datagrams(&self) -> Option<u64> {
        let (relay, nodes) = (self.relay.as_ref()?, self.nodes.len());
        let sent_by = |from| (0..nodes).map(move |to| relay.counts(from, to).forwarded);
        Some((0..nodes).flat_map(sent_by).sum())
    }

    /// Waits until each node reaches all others.
    ///
    /// # Errors
    /// Fails if they do not in time, or one exits.
    pub(crate) fn wait_until_formed(&self) -> Result<(), BenchError> {
        let deadline_ns = clock::now_ns() + FORMATION_TIMEOUT_NS;
        let has_formed = |node: &LocalNode| {
            let cluster = node.cluster();
            cluster.is_ok_and(|cluster| cluster.reached == self.nodes.len())
        };
        for node in &self.nodes {
            while !has_formed(node) {
                if clock::now_ns() > deadline_ns {
                    let seconds = FORMATION_TIMEOUT_NS / clock::NS_PER_S;
                    return Err(node
                        .process
                        .failed(&format!("still lacks peers after {seconds} s")));
                }
                node.watch_for(POLL_INTERVAL)?;
            }
        }
        Ok(())
    }

    /// Stops the last node and starts it again, unpinned. Returns it without waiting for it.
    ///
    /// # Errors
    /// Fails if the process does not exit cleanly, or cannot start.
    pub(super) fn restart_last(&mut self) -> Result<&LocalNode, BenchError> {
        let name = node_name(self.nodes.len());
        let LocalNode { process, listeners } = self.nodes.pop().expect("a cluster has a node");
        process.stop()?;
        let process = spawn(&self.program, &self.folder, &name, None)?;
        Ok(self.nodes.push_mut(LocalNode { process, listeners }))
    }

    /// Stops all nodes.
    ///
    /// # Errors
    /// Fails if a node does not exit cleanly in time.
    pub(crate) fn stop(self) -> Result<(), BenchError> {
        self.nodes.into_iter().try_for_each(|node| node.process.stop())
    }
}

impl LocalNode {
    /// Starts a standalone node in `folder`, and does not wait for it.
    pub(super) fn spawn_alone(
        config: &NodeConfig<'_>,
        folder: &Folder,
    ) -> Result<Self, BenchError> {
        node::spawn(config, folder).map(|(process, listeners)| Self { process, listeners })
    }

    pub(super) fn wait_until_ready(&self) -> Result<(), BenchError> {
        self.process.wait_until(|| self.listeners.is_ready())
    }

    /// Returns the nanoseconds from the node's start to its first decision. Call it at once.
    pub(super) fn time_first_answer(&self) -> Result<u64, BenchError> {
        self.listeners.time_first_answer(&self.process)
    }

    /// One listener of the node as a server, which does not own the process.
    pub(crate) fn to_server(&self, listener: LoadListener) -> Server {
        let address = self.target(listener).address;
        Server::given_node(GivenNode { listener, address }, Some(self.pid()))
    }

    /// The address and protocol of a listener.
    pub(crate) fn target(&self, listener: LoadListener) -> LoadTarget {
        self.listeners.target(listener)
    }

    /// Reads the node's status.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) fn status(&self) -> Result<StatusExcerpt, BenchError> {
        self.listeners.status()
    }

    /// Reads the node's view of its cluster.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) fn cluster(&self) -> Result<ClusterExcerpt, BenchError> {
        let cluster = self.status()?.cluster;
        cluster.ok_or_else(|| BenchError::new("a node reports no cluster"))
    }

    /// The address of the Envoy listener.
    pub(crate) fn envoy(&self) -> SocketAddr {
        self.listeners.envoy
    }

    /// Counts the connections accepted since the start at the listener with this metric label. For
    /// HTTP, that includes this request's own.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) fn accepted(&self, listener: &str) -> Result<u64, BenchError> {
        self.metrics()?.value(&format!("rlnode_connections_accepted_total{{door=\"{listener}\"}}"))
    }

    /// Reads the node's metrics.
    ///
    /// # Errors
    /// Fails if the node does not answer.
    pub(crate) fn metrics(&self) -> Result<MetricsText, BenchError> {
        self.listeners.metrics()
    }

    /// CPU time used so far, in nanoseconds.
    ///
    /// # Errors
    /// Fails if the process has exited.
    pub(crate) fn cpu_ns(&self) -> Result<u64, BenchError> {
        procfs::cpu_ns(self.pid())
    }

    /// Its process id.
    pub(crate) fn pid(&self) -> Pid {
        self.process.pid()
    }

    /// Waits for `time`.
    ///
    /// # Errors
    /// Fails if the node exits meanwhile.
    pub(crate) fn watch_for(&self, time: Duration) -> Result<(), BenchError> {
        let has_ended = self.process.has_ended_within(time);
        if has_ended { Err(self.process.failed("exited during the measurement")) } else { Ok(()) }
    }

    /// Pauses the node.
    ///
    /// # Errors
    /// Fails if it has exited.
    pub(crate) fn pause(&self) -> Result<(), BenchError> {
        self.process.pause()
    }

    /// Resumes the node.
    ///
    /// # Errors
    /// Fails if it has exited.
    pub(crate) fn resume(&self) -> Result<(), BenchError> {
        self.process.resume()
    }
}

/// The name and addresses reserved for a node.
#[derive(Debug)]
struct NodeAddresses {
    name: String,
    listeners: NodeListeners,
    /// The address at which the node listens for its peers.
    peer: SocketAddr,
    /// The address that peers dial: `peer`, or the relay's front for it.
    front: SocketAddr,
}

/// Picks the addresses of the nodes, and starts the relay if they need one.
fn reserve_addresses(
    folder: &Folder,
    names: Vec<String>,
    round_trip: Duration,
) -> Result<(Vec<NodeAddresses>, Option<Relay>), BenchError> {
    // The sockets stay open until the end, or else a large cluster would get some port twice.
    let (mut sockets, mut nodes) = (Vec::new(), Vec::new());
    for name in names {
        let ((udp_socket, udp), (peer_socket, peer)) = (reserve_udp_port()?, reserve_udp_port()?);
        sockets.extend([udp_socket, peer_socket]);
        let listeners = NodeListeners { udp, ..NodeListeners::free(folder.path(), &name)? };
        nodes.push(NodeAddresses { name, listeners, peer, front: peer });
    }
    if round_trip.is_zero() {
        return Ok((nodes, None));
    }
    let peers: Vec<_> = nodes.iter().map(|node| node.peer).collect();
    let link = LinkProfile { delay: round_trip / 2, ..LinkProfile::default() };
    // A fixed delay draws no random numbers, so any seed will do.
    let relay = start_relay(0, &peers, link)?;
    for (index, node) in nodes.iter_mut().enumerate() {
        node.front = relay.front(index);
    }
    Ok((nodes, Some(relay)))
}

/// Starts a relay in front of the nodes at `peers`, with the profile `link` in every direction.
///
/// # Errors
/// Fails if the relay gets no socket or thread.
pub(crate) fn start_relay(
    seed: u64,
    peers: &[SocketAddr],
    link: LinkProfile,
) -> Result<Relay, BenchError> {
    let relay = Relay::start(seed, peers)
        .map_err(|error| BenchError::because("cannot start the relay", error))?;
    for from in 0..peers.len() {
        for to in (0..peers.len()).filter(|&to| to != from) {
            relay.set_profile(from, to, link);
        }
    }
    Ok(relay)
}

fn node_name(number: usize) -> String {
    format!("node-{number}")
}

/// Starts the member `name` with the configuration in `folder`.
fn spawn(
    program: &Path,
    folder: &Folder,
    name: &str,
    cpus: Option<&CpuList>,
) -> Result<Process, BenchError> {
    let mut command = Command::new(program);
    command.arg("--config").arg(folder.path().join(FILE)).arg("--node").arg(name);
    Process::start(name, &mut command, folder, cpus)
}

/// The configuration that all nodes share.
fn file_text(config: &LocalClusterConfig<'_>, nodes: &[NodeAddresses]) -> String {
    let peers: Vec<String> = nodes.iter().map(|node| format!("'{}'", node.front)).collect();
    // Single quotes make TOML literal strings, which need no escaping.
    let mut text = format!(
        "[listen]\nunix = '{{node}}.sock'\n\n[memory]\nmax = '{}MiB'\n\n[cluster]\nname = 'bench'\n\
         peers = [{}]\ntls = {{ ca = 'ca.pem', cert = '{{node}}.pem', key = '{{node}}.key' }}\n{}",
        config.memory_mib,
        peers.join(", "),
        config.cluster,
    );
    for NodeAddresses { name, listeners, peer, front } in nodes {
        let advertise =
            if front == peer { String::new() } else { format!(", advertise = '{front}'") };
        text += &format!(
            "\n[node.{name}]\nlisten = {{ udp = '{}', http = '{}', envoy = '{}' }}\n\
             cluster = {{ listen = '{peer}'{advertise} }}\n",
            listeners.udp, listeners.http, listeners.envoy
        );
    }
    text + "\n" + config.limits
}

/// Makes an authority and the certificates of `names` in `folder`.
fn certify(program: &PathBuf, folder: &Path, names: &[String]) -> Result<(), BenchError> {
    let mut init = Command::new(program);
    init.args(["cert", "init"]);
    let mut issue = Command::new(program);
    issue.args(["cert", "issue"]);
    for name in names {
        issue.arg("--node").arg(name);
    }
    for mut command in [init, issue] {
        let output = command.current_dir(folder).stdin(Stdio::null()).output();
        let output = output.map_err(|error| {
            BenchError::because(format!("cannot start `{}`", program.display()), error)
        })?;
        if !output.status.success() {
            let words = String::from_utf8_lossy(&output.stderr);
            return Err(BenchError::because(
                "`rlnode cert` made no certificates",
                words.trim_end(),
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_names_every_node_once_and_all_peers() {
        let node = |number: u16| NodeAddresses {
            name: format!("node-{number}"),
            listeners: NodeListeners {
                udp: SocketAddr::from(([127, 0, 0, 1], number)),
                http: SocketAddr::from(([127, 0, 0, 1], number + 10)),
                envoy: SocketAddr::from(([127, 0, 0, 1], number + 30)),
                unix: "unused".into(),
            },
            peer: SocketAddr::from(([127, 0, 0, 1], number + 20)),
            front: SocketAddr::from(([127, 0, 0, 1], if number == 1 { 41 } else { 22 })),
        };
        let config = LocalClusterConfig {
            program: None,
            pins: None,
            nodes: 2,
            round_trip: Duration::ZERO,
            memory_mib: 64,
            cluster: "forget_after = '1h'\n",
            limits: "[[limit]]\nname = 'l'\nrate = '1/h'\n",
        };
        assert_eq!(
            file_text(&config, &[node(1), node(2)]),
            "[listen]\nunix = '{node}.sock'\n\n[memory]\nmax = '64MiB'\n\n\
             [cluster]\nname = 'bench'\npeers = ['127.0.0.1:41', '127.0.0.1:22']\n\
             tls = { ca = 'ca.pem', cert = '{node}.pem', key = '{node}.key' }\n\
             forget_after = '1h'\n\n\
             [node.node-1]\n\
             listen = { udp = '127.0.0.1:1', http = '127.0.0.1:11', envoy = '127.0.0.1:31' }\n\
             cluster = { listen = '127.0.0.1:21', advertise = '127.0.0.1:41' }\n\n\
             [node.node-2]\n\
             listen = { udp = '127.0.0.1:2', http = '127.0.0.1:12', envoy = '127.0.0.1:32' }\n\
             cluster = { listen = '127.0.0.1:22' }\n\n\
             [[limit]]\nname = 'l'\nrate = '1/h'\n"
        );
    }

    #[test]
    fn reports_a_failure_to_create_certificates() {
        let folder = Folder::new().unwrap();
        let program = folder.write("program", "").unwrap();
        let failure = certify(&program, folder.path(), &["a".into()]).unwrap_err().to_string();
        assert!(failure.contains("cannot start"), "{failure}");
        let failure = certify(&"/bin/false".into(), folder.path(), &["a".into()]).unwrap_err();
        assert!(failure.to_string().contains("no certificates"), "{failure}");
    }
}
