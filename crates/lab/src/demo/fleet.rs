//! The demo's nodes and the relay that can partition them.

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use limiter::{StoreConfig, WhenFull};
use member::{Clock, Member, Settings, StartError};
use relay::Relay;
use server::clock;

use super::node::{Board, Running};
use super::papers::Papers;
use super::traffic::{Caller, Traffic};
use super::view::NodeView;
use super::words::node_name;
use super::{BURST_CALLS, DemoError, OFFER, plan};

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
pub(super) struct Fleet {
    board: Arc<Board>,
    relay: Relay,
    papers: Papers,
    traffic: Traffic,
    /// The address that each node binds. Its peers dial the relay instead.
    real: Vec<SocketAddr>,
    nodes: Vec<Place>,
    cut: Vec<bool>,
}

#[derive(Debug)]
enum Place {
    Running(Running),
    /// Keeps the thread until it is joined.
    Killed(Option<JoinHandle<()>>),
}

impl Fleet {
    /// Starts `members` nodes, whose traffic derives from `seed`.
    ///
    /// # Errors
    /// Fails if ports, files or threads are unavailable.
    pub(super) fn start(
        members: usize,
        seed: u64,
        per_s: u64,
        board: &Arc<Board>,
    ) -> Result<Self, DemoError> {
        let papers = Papers::new(members)?;
        let mut fleet = Self {
            board: Arc::clone(board),
            relay: network(seed, &[])?,
            papers,
            traffic: Traffic::new(seed, members, per_s),
            real: Vec::new(),
            nodes: Vec::new(),
            cut: vec![false; members],
        };
        let mut attempt = 1;
        loop {
            fleet.nodes.clear();
            fleet.real = free_addresses(members)?;
            fleet.relay = network(seed, &fleet.real)?;
            fleet.nodes.resize_with(members, || Place::Killed(None));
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
    pub(super) fn board(&self) -> &Board {
        &self.board
    }

    /// Each node as it sees itself.
    pub(super) fn views(&self) -> Vec<NodeView> {
        let view = |(index, place): (usize, &Place)| match place {
            Place::Running(_) => self.board.view(index),
            Place::Killed(_) => NodeView::dead(),
        };
        self.nodes.iter().enumerate().map(view).collect()
    }

    /// Returns whether each node is isolated.
    pub(super) fn cut_off(&self) -> &[bool] {
        &self.cut
    }

    /// Whether the node `index` runs.
    pub(super) fn is_running(&self, index: usize) -> bool {
        matches!(self.nodes[index], Place::Running(_))
    }

    /// Returns a node that stopped unexpectedly, if any.
    pub(super) fn failed(&self) -> Option<usize> {
        let has_failed =
            |place: &Place| matches!(place, Place::Running(running) if running.has_failed());
        self.nodes.iter().position(has_failed)
    }

    /// Sends a bucket's worth of calls to every running node, and returns the total number of
    /// calls.
    pub(super) fn burst(&self) -> u64 {
        let running = self.nodes.iter().filter_map(|place| match place {
            Place::Running(running) => Some(running),
            Place::Killed(_) => None,
        });
        running.map(|node| if node.burst(BURST_CALLS) { BURST_CALLS } else { 0 }).sum()
    }

    /// Drops all packets to and from node `index`.
    pub(super) fn cut(&mut self, index: usize) {
        self.relay.isolate(index);
        self.cut[index] = true;
    }

    /// Reconnects node `index` to the nodes that are running and not isolated.
    pub(super) fn heal(&mut self, index: usize) {
        self.cut[index] = false;
        self.relay.rejoin(index);
        let is_apart = |it: usize| it != index && (self.cut[it] || !self.is_running(it));
        (0..self.cut.len()).filter(|it| is_apart(*it)).for_each(|it| self.relay.isolate(it));
    }

    /// Simulates `kill -9` on node `index`. The relay drops anything it sends while it stops.
    pub(super) fn kill(&mut self, index: usize) {
        self.relay.isolate(index);
        self.board.set_alive(index, false);
        let place = std::mem::replace(&mut self.nodes[index], Place::Killed(None));
        self.nodes[index] = match place {
            Place::Running(running) => Place::Killed(Some(running.kill())),
            killed @ Place::Killed(_) => killed,
        };
    }

    /// Restarts node `index` with empty state and reconnects it.
    ///
    /// # Errors
    /// Fails if files or threads are unavailable, or if another process took the port.
    pub(super) fn join(&mut self, index: usize) -> Result<(), DemoError> {
        if let Place::Killed(thread) = &mut self.nodes[index]
            && let Some(thread) = thread.take()
        {
            // The panic hook has already printed any panic.
            let _ = thread.join();
        }
        self.heal(index);
        self.start_node(index)
    }

    fn start_node(&mut self, index: usize) -> Result<(), DemoError> {
        let papers = self.papers.lay_out(index)?;
        let fronts = (0..self.real.len()).map(|node| self.relay.front(node));
        let settings = Settings {
            node: node_name(index),
            cluster: "demo".to_owned(),
            region: String::new(),
            listen: self.real[index],
            // Peers must dial through the relay, or it could not isolate this node.
            advertise: Some(self.relay.front(index)),
            peers: fronts.map(|front| front.to_string()).collect(),
            sync_interval: SYNC_INTERVAL,
            // Behind the relay, a node does not recognise itself in the list of peers.
            expect: Some(self.real.len()),
            ready_early: false,
            tls: papers.files.clone(),
            forget_after: FORGET_AFTER,
        };
        let store = StoreConfig {
            memory_bytes: MEMORY_BYTES,
            entries_max: None,
            when_full: WhenFull::Overflow,
            // The member replaces this with the cluster's secret.
            secret: [0; 16],
        };
        let plan = plan(OFFER).map_err(DemoError::Plan)?;
        let member = Member::start(settings, plan, store, CLOCK)
            .map_err(|error| DemoError::Start(index, error))?;
        self.board.forget(index);
        self.board.set_alive(index, true);
        let caller = Caller::new(self.traffic, index);
        let running = Running::start(index, member, caller, Arc::clone(&self.board))
            .map_err(|error| DemoError::System("thread", error))?;
        self.nodes[index] = Place::Running(running);
        Ok(())
    }

    /// Stops all nodes and joins their threads.
    fn end(&mut self) {
        // Signal all nodes first, so that they stop in parallel.
        let threads: Vec<_> = self
            .nodes
            .drain(..)
            .filter_map(|place| match place {
                Place::Running(running) => Some(running.kill()),
                Place::Killed(thread) => thread,
            })
            .collect();
        for thread in threads {
            let _ = thread.join();
        }
    }
}

impl Drop for Fleet {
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
