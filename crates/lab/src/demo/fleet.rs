//! The demo's nodes and the relay that can partition them.

use std::fs::Permissions;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use limiter::StoreConfig;
use member::{Clock, Member, Settings, StartError};
use relay::Relay;
use serving::host::clock;

use super::format::node_name;
use super::node::{DemoState, NodeThread};
use super::traffic::{CallGenerator, DemoTraffic};
use super::view::NodeView;
use super::{BURST_CALLS, DemoError, LIMIT, plan};
use crate::certificates::ThrowawayAuthority;

/// Ample for a node's single bucket.
const MEMORY_BYTES: u64 = 4 << 20;
/// This and `FORGET_AFTER` are the defaults of a real node.
const SYNC_INTERVAL: Duration = Duration::from_millis(200);
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// How often to try new ports if another process takes one before a node binds it.
const ATTEMPTS_MAX: usize = 5;
const CLOCK: Clock = Clock { now_ns: clock::boot_ns, unix_ns: clock::unix_ns };

/// The nodes and their network.
#[derive(Debug)]
pub(super) struct DemoFleet {
    shared: Arc<DemoState>,
    relay: Relay,
    authority: ThrowawayAuthority,
    traffic: DemoTraffic,
    /// The address that each node binds. Its peers dial the relay instead.
    real: Vec<SocketAddr>,
    nodes: Vec<FleetEntry>,
    isolated: Vec<bool>,
}

#[derive(Debug)]
enum FleetEntry {
    Running(NodeThread),
    /// Keeps the thread until it is joined.
    Killed(Option<JoinHandle<()>>),
}

impl DemoFleet {
    /// Starts `members` nodes, whose traffic derives from `seed`.
    ///
    /// # Errors
    /// Fails if ports, files or threads are unavailable.
    pub(super) fn start(
        members: usize,
        seed: u64,
        per_s: u64,
        shared: &Arc<DemoState>,
    ) -> Result<Self, DemoError> {
        let authority =
            ThrowawayAuthority::new().map_err(|error| DemoError::System("certificates", error))?;
        let mut fleet = Self {
            shared: Arc::clone(shared),
            relay: network(seed, &[])?,
            authority,
            traffic: DemoTraffic::new(seed, members, per_s),
            real: Vec::new(),
            nodes: Vec::new(),
            isolated: vec![false; members],
        };
        let mut attempt = 1;
        loop {
            fleet.nodes.clear();
            fleet.real = free_addresses(members)?;
            fleet.relay = network(seed, &fleet.real)?;
            fleet.nodes.resize_with(members, || FleetEntry::Killed(None));
            match (0..members).try_for_each(|index| fleet.start_node(index)) {
                Err(DemoError::Start(_, StartError::Bind(_))) if attempt < ATTEMPTS_MAX => {
                    fleet.end();
                }
                result => return result.map(|()| fleet),
            }
            attempt += 1;
        }
    }

    /// Returns the state shared with the nodes' threads.
    pub(super) fn shared(&self) -> &DemoState {
        &self.shared
    }

    /// Each node as it sees itself.
    pub(super) fn views(&self) -> Vec<NodeView> {
        let view = |(index, entry): (usize, &FleetEntry)| match entry {
            FleetEntry::Running(_) => self.shared.view(index),
            FleetEntry::Killed(_) => NodeView::dead(),
        };
        self.nodes.iter().enumerate().map(view).collect()
    }

    /// Returns whether each node is isolated.
    pub(super) fn isolated(&self) -> &[bool] {
        &self.isolated
    }

    /// Whether the node `index` runs.
    pub(super) fn is_running(&self, index: usize) -> bool {
        matches!(self.nodes[index], FleetEntry::Running(_))
    }

    /// Returns a node that stopped unexpectedly, if any.
    pub(super) fn failed(&self) -> Option<usize> {
        let has_failed =
            |entry: &FleetEntry| matches!(entry, FleetEntry::Running(node) if node.has_failed());
        self.nodes.iter().position(has_failed)
    }

    /// Sends a bucket's worth of calls to every running node, and returns the total number of
    /// calls.
    pub(super) fn burst(&self) -> u64 {
        let running = self.nodes.iter().filter_map(|entry| match entry {
            FleetEntry::Running(running) => Some(running),
            FleetEntry::Killed(_) => None,
        });
        running.map(|node| if node.burst(BURST_CALLS) { BURST_CALLS } else { 0 }).sum()
    }

    /// Drops all packets to and from node `index`.
    pub(super) fn isolate(&mut self, index: usize) {
        self.relay.isolate(index);
        self.isolated[index] = true;
    }

    /// Reconnects node `index` to the nodes that are running and not isolated.
    pub(super) fn reconnect(&mut self, index: usize) {
        self.isolated[index] = false;
        self.relay.rejoin(index);
        let is_apart = |it: usize| it != index && (self.isolated[it] || !self.is_running(it));
        (0..self.isolated.len()).filter(|it| is_apart(*it)).for_each(|it| self.relay.isolate(it));
    }

    /// Simulates `kill -9` on node `index`. The relay drops anything it sends while it stops.
    pub(super) fn kill(&mut self, index: usize) {
        self.relay.isolate(index);
        self.shared.set_alive(index, false);
        let entry = std::mem::replace(&mut self.nodes[index], FleetEntry::Killed(None));
        self.nodes[index] = match entry {
            FleetEntry::Running(running) => FleetEntry::Killed(Some(running.kill())),
            killed @ FleetEntry::Killed(_) => killed,
        };
    }

    /// Restarts node `index` with empty state and reconnects it.
    ///
    /// # Errors
    /// Fails if files or threads are unavailable, or if another process took the port.
    pub(super) fn join(&mut self, index: usize) -> Result<(), DemoError> {
        if let FleetEntry::Killed(thread) = &mut self.nodes[index]
            && let Some(thread) = thread.take()
        {
            // The panic hook has already printed any panic.
            let _ = thread.join();
        }
        self.reconnect(index);
        self.start_node(index)
    }

    fn start_node(&mut self, index: usize) -> Result<(), DemoError> {
        // The files exist only while the node loads them, so that a killed demo leaves none behind.
        let folder = tempfile::Builder::new()
            .prefix("rlnode-demo-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .map_err(|error| DemoError::System("temporary directory", error))?;
        let issued = self.authority.issue(folder.path(), &node_name(index));
        let tls = issued.map_err(|error| DemoError::System("certificates", error))?;
        let fronts = (0..self.real.len()).map(|node| self.relay.front(node));
        let mut settings = Settings::new(
            "demo",
            &node_name(index),
            self.real[index],
            fronts.map(|front| front.to_string()),
            tls,
        );
        // Peers must dial through the relay, or it could not isolate this node.
        settings.advertise = Some(self.relay.front(index));
        settings.sync_interval = SYNC_INTERVAL;
        // Behind the relay, a node does not recognise itself in the list of peers.
        settings.expect = Some(self.real.len());
        settings.forget_after = FORGET_AFTER;
        // The member replaces these zeros with the cluster's secret.
        let store = StoreConfig::new(MEMORY_BYTES, [0; 16]);
        let plan = plan(LIMIT, self.real.len()).map_err(DemoError::Plan)?;
        let member = Member::start(settings, plan, store, CLOCK)
            .map_err(|error| DemoError::Start(index, error))?;
        self.shared.forget(index);
        self.shared.set_alive(index, true);
        let generator = CallGenerator::new(self.traffic, index);
        let running = NodeThread::start(index, member, generator, Arc::clone(&self.shared))
            .map_err(|error| DemoError::System("thread", error))?;
        self.nodes[index] = FleetEntry::Running(running);
        Ok(())
    }

    /// Stops all nodes and joins their threads.
    fn end(&mut self) {
        // Signal all nodes first, so that they stop in parallel.
        let threads: Vec<_> = self
            .nodes
            .drain(..)
            .filter_map(|entry| match entry {
                FleetEntry::Running(running) => Some(running.kill()),
                FleetEntry::Killed(thread) => thread,
            })
            .collect();
        for thread in threads {
            let _ = thread.join();
        }
    }
}

impl Drop for DemoFleet {
    fn drop(&mut self) {
        self.end();
    }
}

fn network(seed: u64, real: &[SocketAddr]) -> Result<Relay, DemoError> {
    Relay::start(seed, real).map_err(|error| DemoError::System("relay", error))
}

/// Addresses on loopback that were free a moment ago, all different.
fn free_addresses(count: usize) -> Result<Vec<SocketAddr>, DemoError> {
    let sockets: Result<Vec<_>, _> =
        (0..count).map(|_| UdpSocket::bind(("127.0.0.1", 0))).collect();
    sockets
        .and_then(|sockets| sockets.iter().map(UdpSocket::local_addr).collect())
        .map_err(|error| DemoError::System("sockets", error))
}
