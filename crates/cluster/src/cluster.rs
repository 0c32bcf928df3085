//! The public face of a node's state machine.

use std::net::SocketAddr;
use std::sync::Arc;

use limiter::{Bucket, Limiter, Operated, Operation, OperationError, View};

use crate::hold::Held;
use crate::member::Table;
use crate::node::Node;
use crate::output::{Effect, Output};
use crate::{Config, ForgetError, Identity, LinkId, Mismatch, Readiness, Status};

/// The state machine of one cluster node.
///
/// `W` is the waker of a deferred check, whose ticket stays with the caller. Times are nanoseconds
/// of one monotonic clock.
///
/// Call [`Cluster::poll`] after each input, or at the latest by the deadline that it last returned.
/// Also call it soon after the limiter requests an early flush. Then drain [`Cluster::output`].
#[derive(Debug)]
pub struct Cluster<W> {
    node: Node,
    held: Held<W>,
}

impl<W> Cluster<W> {
    /// Creates a node that starts at `now_ns`. `life` is the random, nonzero id of this
    /// incarnation. `limiter` must have been built with [`Cluster::initial_view`].
    pub fn new(config: Config, limiter: Arc<Limiter>, life: u64, now_ns: u64) -> Self {
        Self { node: Node::new(config, limiter, life.max(1), now_ns), held: Held::new() }
    }

    /// Returns a starting node's view: the node itself and `expect - 1` unseen members.
    pub fn initial_view(config: &Config) -> View {
        Table::new(&config.node, config.expect, 0).view()
    }

    /// Sets the wall clock, in Unix milliseconds. Peers use it only to report skew.
    ///
    /// With one call per second, a clock step shows within a few seconds. Without any call, no skew
    /// is reported.
    pub fn set_wall_clock(&mut self, now_ns: u64, unix_ms: u64) {
        self.node.wall = Some((now_ns, unix_ms));
    }

    /// Handles a new outgoing or incoming connection. `identity` comes from the peer's certificate.
    pub fn connected(&mut self, now_ns: u64, link: LinkId, dialed: bool, identity: Identity) {
        if !self.node.has_left {
            self.node.run(now_ns);
            self.node.handle_connected(now_ns, link, dialed, identity);
        }
    }

    /// Handles exactly one frame, with its header, from any stream of `link`.
    pub fn received(&mut self, now_ns: u64, link: LinkId, frame: &[u8]) {
        if !self.node.has_left {
            self.node.run(now_ns);
            self.node.handle_frame(now_ns, link, frame);
        }
    }

    /// Records that a ping or any other data arrived on `link` at `now_ns`.
    pub fn heard(&mut self, now_ns: u64, link: LinkId) {
        self.node.run(now_ns);
        self.node.handle_sign(now_ns, link);
    }

    /// Handles a closed connection. The call is optional after [`Output::Close`].
    pub fn closed(&mut self, now_ns: u64, link: LinkId) {
        if !self.node.has_left {
            self.node.run(now_ns);
            self.node.handle_closed(now_ns, link);
        }
    }

    /// Records that this node's trusted authority did not sign its own certificate. Unless a peer
    /// links anyway, the node considers itself misconfigured and does not form a cluster.
    pub fn doubt_own_files(&mut self) {
        self.node.strangers.is_own_fault = true;
    }

    /// Returns whether this node's own TLS files block its startup.
    pub fn is_kept_out_by_itself(&self, now_ns: u64) -> bool {
        self.node.strangers.is_own_fault && self.node.is_kept_out(now_ns)
    }

    /// Records a stranger: an incompatible node that answered a dial of the peer address `address`
    /// and calls itself `name`. Do not call this for one of this node's own addresses.
    pub fn found_stranger(
        &mut self,
        now_ns: u64,
        address: SocketAddr,
        name: Option<&str>,
        mismatch: Mismatch,
    ) {
        self.node.strangers.find(now_ns, address, name, mismatch);
    }

    /// Records that the node at `address` actively refused a connection. A timeout does not count.
    pub fn was_shunned(&mut self, now_ns: u64, address: SocketAddr) {
        self.node.strangers.cease(now_ns, address);
    }

    /// Forgets the strangers for which `is_stranger` returns `false`, because a peer is linked at
    /// their address or the address is no longer dialled.
    pub fn retain_strangers(&mut self, now_ns: u64, is_stranger: impl Fn(SocketAddr) -> bool) {
        self.node.strangers.retain(now_ns, is_stranger);
    }

    /// Returns the addresses whose connections the caller must refuse, so that this node does not
    /// in turn block the strangers that block its startup.
    pub fn shunned(&self, now_ns: u64) -> Vec<SocketAddr> {
        self.node.shunned(now_ns)
    }

    /// Returns the strangers that still block this node after its startup wait. The list is empty
    /// if none does or the node has started.
    pub fn kept_out_by(&self, now_ns: u64) -> Vec<(SocketAddr, Mismatch)> {
        self.node.kept_out_by(now_ns)
    }

    /// Runs the due work and returns the deadline for the next call.
    pub fn poll(&mut self, now_ns: u64) -> u64 {
        if self.node.has_left {
            return u64::MAX;
        }
        self.node.run(now_ns);
        self.node.poll(now_ns)
    }

    /// Keeps `waiter` until every reachable peer has acknowledged the bucket, then emits
    /// [`Output::Wake`].
    ///
    /// # Errors
    /// Returns `waiter` if [`crate::HELD_MAX`] checks are already deferred. The caller must deny
    /// the check.
    pub fn hold(&mut self, bucket: Bucket, waiter: W) -> Result<(), W> {
        let kept = self.held.keep(bucket, waiter);
        self.node.counts.holds_refused += u64::from(kept.is_err());
        kept
    }

    /// Leaves the cluster: flushes usage for at most a second, notifies the peers and emits
    /// [`Output::Left`]. The caller must have decided its deferred checks and must send no new
    /// ones.
    pub fn leave(&mut self, now_ns: u64) {
        if !self.node.has_left {
            self.node.run(now_ns);
            self.node.begin_leaving(now_ns);
        }
    }

    /// Removes the missing member `name` for an operator and notifies the peers. An unknown name
    /// removes a member that was expected but never seen.
    ///
    /// # Errors
    /// Fails without changing anything if the member does not exist or is not missing.
    pub fn forget(&mut self, now_ns: u64, name: &str) -> Result<(), ForgetError> {
        self.node.run(now_ns);
        self.node.forget_by_name(now_ns, name)
    }

    /// Applies an operator command here and replicates it to every node.
    ///
    /// # Errors
    /// See [`OperationError`]. Nothing has changed.
    pub fn operate(
        &mut self,
        now_ns: u64,
        operation: &Operation<'_>,
    ) -> Result<Operated, OperationError> {
        self.node.run(now_ns);
        self.node.operate(now_ns, operation)
    }

    /// Returns the next action for the caller, if any.
    pub fn output(&mut self) -> Option<Output<W>> {
        loop {
            if let Some(waiter) = self.held.next_woken() {
                return Some(Output::Wake(waiter));
            }
            return Some(match self.node.poll_effect()? {
                Effect::Woken(bucket) => {
                    self.held.wake(bucket);
                    continue;
                }
                Effect::Send { link, channel, frame } => Output::Send { link, channel, frame },
                Effect::Close { link, refusal } => Output::Close { link, refusal },
                Effect::Ready => Output::Ready,
                Effect::Left => Output::Left,
                Effect::Note(note) => Output::Note(note),
            });
        }
    }

    /// Returns the status of the node and its peers.
    pub fn status(&self, now_ns: u64) -> Status {
        self.node.status(now_ns, self.held.len())
    }

    /// Returns the numbers of all members and of reachable members. Both include this node.
    pub fn members_and_reached(&self) -> (usize, usize) {
        (self.node.table.size(), self.node.table.reached())
    }

    /// Returns whether the node is ready for checks.
    pub fn readiness(&self) -> Readiness {
        self.node.readiness()
    }
}

#[cfg(test)]
impl<W> Cluster<W> {
    /// Bounds the log of batches, so that a test can meet the bound.
    pub(crate) fn bound_log(&mut self, bytes_max: usize) {
        self.node.log.bytes_max = bytes_max;
    }

    /// Gives every member that was never met a name.
    pub(crate) fn fill_table(&mut self) {
        while self.node.table.some_unmet().is_some() {
            let name = format!("peer-{}", self.node.table.names().len());
            assert!(self.node.table.admit(&name, 0).is_ok());
        }
    }

    /// The connection to the peer `name`, if it is linked.
    pub(crate) fn link_to(&self, name: &str) -> Option<LinkId> {
        let index = self.node.table.index_of(name)?;
        self.node.table.link(index).map(|link| link.id)
    }
}
