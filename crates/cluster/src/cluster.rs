//! The public API of a node's state machine.

use std::net::SocketAddr;
use std::sync::Arc;

use limiter::internals::{BlockedKey, BucketId, View};
use limiter::{Limiter, Operated, Operation, OperationError};

use crate::config::{CertifiedNames, LinkId, NodeSettings, Restored};
use crate::link::membership::{ForgetError, Membership};
use crate::node::ClusterNode;
use crate::output::{Effect, Output};
use crate::repair::formation::Mismatch;
use crate::status::{LinkedPeer, Readiness, Status};
use crate::usage::deferred::WaiterQueue;

/// The state machine of one cluster node.
///
/// `W` is the waker of a deferred check, whose ticket stays with the caller. Times are nanoseconds
/// of one monotonic clock.
///
/// Call [`Cluster::poll`] after each input, or at the latest by the deadline that it last returned.
/// Also call it soon after the limiter requests an early flush. Then drain [`Cluster::output`].
#[derive(Debug)]
pub struct Cluster<W> {
    node: ClusterNode,
    waiters: WaiterQueue<W>,
    /// Whether the last poll found an inherited view.
    had_inherited_view: bool,
}

impl<W> Cluster<W> {
    /// Creates a node that starts at `now_ns`. `incarnation` is the random, nonzero id of this
    /// run. `limiter` must have been built with [`Cluster::initial_view`].
    pub fn new(config: NodeSettings, limiter: Arc<Limiter>, incarnation: u64, now_ns: u64) -> Self {
        Self {
            node: ClusterNode::new(config, limiter, incarnation.max(1), now_ns),
            waiters: WaiterQueue::new(),
            had_inherited_view: false,
        }
    }

    /// Records what the node brings from an earlier process, and restarts its startup waits. Call
    /// this before any connection.
    pub fn restore(&mut self, now_ns: u64, restored: Restored) {
        self.node.advance(now_ns);
        self.node.restore(restored);
    }

    /// Returns whether the rest of the cluster may lack usage that this node has. That is so while
    /// it starts, while it is isolated, and after it formed a cluster without some members.
    pub fn has_unshared_usage(&self) -> bool {
        let ClusterNode { joining, members, .. } = &self.node;
        !joining.is_synced() || joining.has_formed_alone() || members.is_isolated()
    }

    /// Returns a starting node's view: the node itself and `expect - 1` unseen members.
    pub fn initial_view(config: &NodeSettings) -> View {
        Membership::new(&config.node, config.expect, 0).view()
    }

    /// Sets the wall clock, in Unix nanoseconds. It puts sync rounds in step, and peers report its skew.
    ///
    /// With one call per second, a clock step shows within a few seconds. Without any call, no skew
    /// is reported, and the rounds have a random phase.
    pub fn set_wall_clock(&mut self, now_ns: u64, unix_ns: u64) {
        self.node.set_wall_clock(now_ns, unix_ns);
    }

    /// Reports for how long the thread that runs this node has had work since its start, with or without
    /// a CPU, and whether the node has fallen behind its checks since the last call. Call this every 100 ms
    /// or more often. Without it, this node never asks the members to sample.
    pub fn report_work(&mut self, now_ns: u64, busy_ns: u64, has_late_checks: bool) {
        if self.node.advance(now_ns) {
            self.node.report_work(busy_ns, has_late_checks);
        }
    }

    /// Handles a new outgoing or incoming connection. `names` come from the peer's certificate.
    pub fn connected(
        &mut self,
        now_ns: u64,
        link: LinkId,
        dialed: bool,
        names: impl Into<CertifiedNames>,
    ) {
        if self.node.advance(now_ns) {
            self.node.handle_connected(link, dialed, names.into());
        }
    }

    /// Handles exactly one frame, with its header, from any stream of `link`.
    pub fn received(&mut self, now_ns: u64, link: LinkId, frame: &[u8]) {
        self.step(now_ns, |node| node.handle_frame(link, frame));
    }

    /// Records that a ping or any other data arrived on `link` at `now_ns`.
    pub fn heard(&mut self, now_ns: u64, link: LinkId) {
        self.node.advance(now_ns);
        self.node.members.record_activity(now_ns, link);
    }

    /// Handles a closed connection. The call is optional after [`Output::Close`].
    pub fn closed(&mut self, now_ns: u64, link: LinkId) {
        if self.node.advance(now_ns) {
            self.node.handle_closed(link);
        }
    }

    /// Returns the counters of [`Self::status`], which is much slower.
    pub fn counts(&self) -> &crate::status::Counts {
        &self.node.cx.counts
    }

    /// Sets whether some host in `peers` has yet to answer. A newcomer waits for it. If it then
    /// forms a cluster, its decisions are stale until that host answers, or for `forget_after`.
    pub fn set_silent_seeds(&mut self, has_any: bool) {
        self.node.joining.set_silent_seeds(has_any);
    }

    /// Replaces [`NodeSettings::forget_isolated_after_ns`], also for a partition that has begun.
    pub fn set_forget_isolated_after_ns(&mut self, after_ns: Option<u64>) {
        self.node.cx.config.forget_isolated_after_ns = after_ns;
    }

    /// Lowers `expect` to `members`, because it has counted several addresses of one node. Only
    /// members that were never seen are removed.
    pub fn correct_expect(&mut self, now_ns: u64, members: usize) {
        if members < self.node.members.expected().members && self.node.advance(now_ns) {
            self.node.correct_expect(members);
        }
    }

    /// Records that this node's trusted authority did not sign its own certificate. Unless a peer
    /// links anyway, the node considers itself misconfigured and does not form a cluster.
    pub fn mark_files_inconsistent(&mut self) {
        self.node.formation.mark_files_inconsistent();
    }

    /// Returns whether this node's own TLS files block its startup.
    pub fn is_blocked_by_own_files(&self, now_ns: u64) -> bool {
        self.node.startup().is_some_and(|(it, group)| it.is_blocked_by_own_files(now_ns, group))
    }

    /// Returns whether this node stays in its startup because a full cluster refuses it.
    pub fn is_turned_away(&self, now_ns: u64) -> bool {
        self.node.startup().is_some_and(|(it, group)| it.is_turned_away(now_ns, group))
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
        self.node.formation.record_stranger(now_ns, address, name, mismatch);
    }

    /// Records that the node at `address` actively refused a connection. A timeout does not count.
    pub fn was_shunned(&mut self, now_ns: u64, address: SocketAddr) {
        self.node.formation.record_shunned(now_ns, address);
    }

    /// Forgets the strangers for which `is_stranger` returns `false`, because a peer is linked at
    /// their address or the address is no longer dialled.
    pub fn retain_strangers(&mut self, now_ns: u64, is_stranger: impl Fn(SocketAddr) -> bool) {
        self.node.formation.retain_strangers(now_ns, is_stranger);
    }

    /// Returns the addresses whose connections the caller must refuse, so that this node does not
    /// in turn block the strangers that block its startup.
    pub fn shunned(&self, now_ns: u64) -> Vec<SocketAddr> {
        self.node.startup().map_or_else(Vec::new, |(it, group)| it.shunned(now_ns, group))
    }

    /// Returns the strangers that still block this node after its startup wait. The list is empty
    /// if none does or the node has started.
    pub fn blocking_strangers(&self, now_ns: u64) -> Vec<(SocketAddr, Mismatch)> {
        self.node
            .startup()
            .map_or_else(Vec::new, |(it, group)| it.blocking_strangers(now_ns, group))
    }

    /// Runs the due work and returns the deadline for the next call.
    pub fn poll(&mut self, now_ns: u64) -> u64 {
        let due_ns = self.step(now_ns, ClusterNode::poll).unwrap_or(u64::MAX);
        let has_inherited_view = self.node.cx.has_inherited_view();
        if self.had_inherited_view && !has_inherited_view {
            // These checks had no peer to ask, so no acknowledgement will wake them.
            self.node.cx.outbox.wake(self.waiters.buckets());
        }
        self.had_inherited_view = has_inherited_view;
        due_ns
    }

    /// Keeps `waiter` until every awaited peer has acknowledged the bucket, then emits
    /// [`Output::Wake`].
    ///
    /// # Errors
    /// Returns `waiter` if [`crate::DEFERRED_CHECKS_MAX`] checks are already deferred. The caller
    /// must deny the check.
    pub fn defer(&mut self, bucket: BucketId, waiter: W) -> Result<(), W> {
        self.waiters
            .push(bucket, waiter)
            .inspect_err(|_| self.node.cx.counts.deferrals_refused += 1)
    }

    /// Leaves the cluster: flushes usage for at most a second, notifies the peers and emits
    /// [`Output::Left`]. The caller must have decided its deferred checks and must send no new
    /// ones.
    pub fn leave(&mut self, now_ns: u64) {
        self.step(now_ns, ClusterNode::leave);
    }

    /// Removes the missing member `name` for an operator and notifies the peers. An unknown name
    /// removes a member that was expected but never seen.
    ///
    /// # Errors
    /// Fails without changing anything if the member does not exist or is not missing.
    pub fn forget(&mut self, now_ns: u64, name: &str) -> Result<(), ForgetError> {
        self.node.advance(now_ns);
        self.node.forget(name)
    }

    /// Tells the peers that an operator has given up `name`, which this node has already forgotten.
    pub fn dismiss(&mut self, now_ns: u64, name: &str) {
        self.node.advance(now_ns);
        self.node.dismiss(name);
    }

    /// Applies an operator command here and replicates it to every node.
    ///
    /// # Errors
    /// See [`OperationError`].
    pub fn operate(
        &mut self,
        now_ns: u64,
        operation: &Operation<'_>,
    ) -> Result<Operated, OperationError> {
        let limiter = Arc::clone(&self.node.cx.limiter);
        let _history = limiter.lock_history();
        self.node.advance(now_ns);
        self.node.operate(operation)
    }

    /// Resets `keys` on every node. Returns those that must wait until this one has fewer hot buckets.
    ///
    /// # Errors
    /// Fails without changing anything if the node does not have the cluster's usage yet.
    pub fn end_blocks(
        &mut self,
        now_ns: u64,
        keys: Vec<BlockedKey>,
    ) -> Result<Vec<BlockedKey>, OperationError> {
        let limiter = Arc::clone(&self.node.cx.limiter);
        let _history = limiter.lock_history();
        self.node.advance(now_ns);
        self.node.end_blocks(keys)
    }

    /// Returns the next action for the caller, if any.
    pub fn output(&mut self) -> Option<Output<W>> {
        loop {
            if let Some(waiter) = self.waiters.next_woken() {
                return Some(Output::Wake(waiter));
            }
            return Some(match self.node.poll_effect()? {
                Effect::Wake(buckets) => {
                    self.waiters.wake(buckets);
                    continue;
                }
                Effect::Send { link, channel, frame } => Output::Send { link, channel, frame },
                Effect::Close { link, refusal } => Output::Close { link, refusal },
                Effect::Ready => Output::Ready,
                Effect::Left => Output::Left,
                Effect::Event(event) => Output::Event(event),
            });
        }
    }

    /// Returns the status of the node and its peers.
    pub fn status(&self, now_ns: u64) -> Status {
        self.node.status(now_ns, self.waiters.len())
    }

    /// Returns the peers whose handshake is complete.
    pub fn linked_peers(&self) -> impl Iterator<Item = LinkedPeer<'_>> {
        self.node.members.peers().filter_map(|(_, peer)| {
            let (name, link) = (peer.name.as_deref()?, peer.link.as_ref()?);
            Some(LinkedPeer { name, link: link.id })
        })
    }

    /// Returns the numbers of all members and of reachable members. Both include this node.
    pub fn members_and_reached(&self) -> (usize, usize) {
        (self.node.members.size(), self.node.members.reached())
    }

    /// Returns the units of `bucket` that are no longer in flight, but that a skipped peer may lack.
    /// This searches the log of sent batches.
    pub fn skipped_units(&self, bucket: BucketId) -> i64 {
        self.node.replication.sender.skipped_units(&self.node.members, bucket)
    }

    /// Returns whether the node is ready for checks.
    pub fn readiness(&self) -> Readiness {
        self.node.lifecycle.readiness()
    }

    /// Runs a step that may change published usage, unless the node has left. The storage sees all
    /// of the step or nothing.
    fn step<R>(&mut self, now_ns: u64, act: impl FnOnce(&mut ClusterNode) -> R) -> Option<R> {
        let limiter = Arc::clone(&self.node.cx.limiter);
        let _history = limiter.lock_history();
        self.node.advance(now_ns).then(|| act(&mut self.node))
    }
}

#[cfg(test)]
impl<W> Cluster<W> {
    /// Lowers the bound of the log of sent batches, so that a test can reach it.
    pub(crate) fn bound_log(&mut self, bytes_max: usize) {
        self.node.replication.bound_log(bytes_max);
    }

    /// Names every unseen member.
    pub(crate) fn fill_table(&mut self) {
        let members = &mut self.node.members;
        for number in members.names().len()..members.size() {
            assert!(members.admit(&format!("peer-{number}"), 0).is_ok());
        }
    }

    /// Returns the connection to the peer `name`, if it is linked.
    pub(crate) fn link_to(&self, name: &str) -> Option<LinkId> {
        self.node.members.link_to(name).map(|link| link.id)
    }
}
