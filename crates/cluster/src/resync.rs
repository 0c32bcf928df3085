//! Takes a peer from linked to reachable.
//!
//! Each side sends its backlog for the other, and acknowledges the other's. Peers that return
//! together then become reachable in one step.

use limiter::Members;
use wire::peer::{ResyncFrame, write_resync_ack};

use crate::context::NodeContext;
use crate::membership::{Membership, PerLink};
use crate::replication::Replication;

#[derive(Debug, Default)]
pub(crate) struct Resyncs {
    peers: PerLink<ResyncProgress>,
    /// The members whose usage this node last learned from a third node's snapshot.
    known_indirectly: Members,
    /// Since when resynced peers have waited to become reachable, if any wait.
    gathering_since_ns: Option<u64>,
}

#[derive(Debug, Default)]
struct ResyncProgress {
    /// When this node learned that the peer is synced.
    synced_ns: Option<u64>,
    /// The number after the peer's last batch at its resync, once its whole backlog has arrived.
    batches_start: Option<u64>,
    /// The number of this node's last resync frame, once it is sent.
    sent_seq: Option<u64>,
    is_acknowledged: bool,
    /// The acknowledgement to send when the peer's probation ends.
    withheld_ack: Option<u64>,
}

impl Resyncs {
    /// Returns when this node learned that `peer` has the cluster's usage, if it has.
    pub(crate) fn synced_ns(&self, peer: u8) -> Option<u64> {
        self.peers[peer].synced_ns
    }

    /// Returns the linked peers that have the cluster's usage.
    pub(crate) fn synced(&self) -> Members {
        self.peers.select(|progress| progress.synced_ns.is_some())
    }

    /// Returns where the batches of `peer` begin on this link, once its backlog has arrived.
    pub(crate) fn batches_start(&self, peer: u8) -> Option<u64> {
        self.peers[peer].batches_start
    }

    /// Returns the peers whose whole backlog has arrived.
    pub(crate) fn received(&self) -> Members {
        self.peers.select(|progress| progress.batches_start.is_some())
    }

    /// Returns the peers that have not been sent their backlog.
    pub(crate) fn unsent(&self) -> Members {
        self.peers.select(|progress| progress.sent_seq.is_none())
    }

    /// Returns the peers that have acknowledged this node's backlog.
    pub(crate) fn acknowledged(&self) -> Members {
        self.peers.select(|progress| progress.is_acknowledged)
    }

    pub(crate) fn add_link(&mut self, members: &Membership, peer: u8) {
        let link = members.link(peer);
        let synced_ns = link.greeting.is_synced.then_some(link.since_ns);
        self.peers.insert(peer, ResyncProgress { synced_ns, ..ResyncProgress::default() });
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.peers.remove(peers);
    }

    pub(crate) fn handle_removed(&mut self, removed: Members) {
        self.known_indirectly = self.known_indirectly.minus(removed);
    }

    /// Records that a snapshot has replaced this node's levels.
    pub(crate) fn handle_snapshot(&mut self, members: &Membership) {
        self.known_indirectly = members.select(|peer| peer.cursor.next > 0).minus(self.received());
    }

    /// Sends `peer` its backlog, which is often empty.
    pub(crate) fn begin(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
        peer: u8,
    ) {
        self.peers[peer].sent_seq = Some(replication.send_backlog(cx, members, peer));
    }

    /// Returns whether applying `frame` on a synced node would lose usage or count it twice.
    pub(crate) fn needs_snapshot(
        &self,
        cx: &NodeContext,
        members: &Membership,
        peer: u8,
        frame: &ResyncFrame<'_>,
        timed_len: usize,
    ) -> bool {
        // A peer keeps no backlog for a node that is not its member, so batches may be missing.
        let greeting = &members.link(peer).greeting;
        let kept_backlog = greeting.expects_more || greeting.members.contains(&cx.config.node);
        let has_gap = !kept_backlog
            && self.batches_start(peer).is_none()
            && frame.upto > members.peer(peer).cursor.next;
        // A third node's snapshot may have included an unknown part of these sums.
        let may_overlap =
            self.known_indirectly.contains(peer) && frame.sums().len() + timed_len > 0;
        has_gap || may_overlap
    }

    /// Records and acknowledges a resync frame.
    pub(crate) fn handle_frame(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        frame: &ResyncFrame<'_>,
    ) {
        self.known_indirectly = self.known_indirectly.without(peer);
        cx.counts.heals_received += 1;
        let (progress, link) = (&mut self.peers[peer], members.link(peer));
        if frame.last {
            cx.limiter.replica().free_stranded(cx.now_ns, peer);
            progress.batches_start = Some(frame.upto);
            progress.synced_ns.get_or_insert(cx.now_ns);
        }
        if frame.last && cx.now_ns < link.probation_until_ns {
            // If only the peer saw the other as reachable, their partition quotas would overlap.
            progress.withheld_ack = Some(frame.seq);
        } else {
            cx.outbox.send(link.id, |out| write_resync_ack(out, frame.seq));
        }
    }

    /// Returns whether this acknowledgement completes the delivery of the peer's backlog.
    pub(crate) fn handle_ack(&mut self, peer: u8, seq: u64) -> bool {
        let progress = &mut self.peers[peer];
        progress.sent_seq == Some(seq) && !std::mem::replace(&mut progress.is_acknowledged, true)
    }

    /// Ends probations, and returns the peers that become reachable now. `None` means that this
    /// node is not synced, or that resynced peers still wait for others.
    pub(crate) fn poll_reachable(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        is_synced: bool,
    ) -> Option<Members> {
        let mut resynced = Members::EMPTY;
        for (peer, link) in members.links().filter(|(_, it)| cx.now_ns >= it.probation_until_ns) {
            let progress = &mut self.peers[peer];
            if let Some(seq) = progress.withheld_ack.take() {
                cx.outbox.send(link.id, |out| write_resync_ack(out, seq));
            }
            if progress.batches_start.is_some() && progress.is_acknowledged {
                resynced = resynced.with(peer);
            }
        }
        let ready = resynced.minus(members.reachable());
        if is_synced && !ready.is_empty() && members.reached() + ready.len() < members.size() {
            let since_ns = *self.gathering_since_ns.get_or_insert(cx.now_ns);
            if cx.elapsed_ns(since_ns) < cx.timeouts.gather_resyncs_ns() {
                return None;
            }
        }
        self.gathering_since_ns = None;
        is_synced.then_some(ready)
    }

    pub(crate) fn due_ns(&self, cx: &NodeContext, members: &Membership) -> Option<u64> {
        let probations = members.links().map(|(_, link)| link.probation_until_ns);
        let gathered_ns =
            self.gathering_since_ns.map(|since_ns| since_ns + cx.timeouts.gather_resyncs_ns());
        probations.filter(|until_ns| *until_ns > cx.now_ns).chain(gathered_ns).min()
    }
}
