//! Takes a peer from linked to reachable.
//!
//! Each side sends a resync frame once it is synced, and acknowledges the other's once it has that
//! peer's usage. Peers that return together then become reachable in one step.

use limiter::internals::Members;
use wire::peer::{ResyncFrame, write_resync, write_resync_ack};

use crate::context::NodeContext;
use crate::link::membership::{Membership, PerLink};
use crate::usage::replication::Replication;

#[derive(Debug, Default)]
pub(crate) struct Resyncs {
    peers: PerLink<ResyncProgress>,
    /// Since when resynced peers have waited to become reachable, if any wait.
    gathering_since_ns: Option<u64>,
}

#[derive(Debug, Default)]
struct ResyncProgress {
    /// When this node learned that the peer is synced.
    synced_ns: Option<u64>,
    /// Whether this node has acknowledged the peer's resync frame.
    is_received: bool,
    /// The number of this node's resync frame, once it is sent.
    sent_seq: Option<u64>,
    is_acknowledged: bool,
    /// The acknowledgement to send once this node has the peer's usage, and its probation has
    /// ended.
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

    /// Returns the peers that have not been sent a resync.
    pub(crate) fn unsent(&self) -> Members {
        self.peers.select(|progress| progress.sent_seq.is_none())
    }

    pub(crate) fn add_link(&mut self, members: &Membership, peer: u8) {
        let link = members.link(peer);
        let synced_ns = link.greeting.is_synced.then_some(link.since_ns);
        self.peers.insert(peer, ResyncProgress { synced_ns, ..ResyncProgress::default() });
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.peers.remove(peers);
    }

    /// Tells `peer` that this node is synced.
    pub(crate) fn begin(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
        peer: u8,
    ) {
        let (seq, upto) = replication.sender.number_resync();
        let frame = ResyncFrame { seq, upto };
        cx.outbox.send(members.link(peer).id, |out| write_resync(out, frame));
        cx.counts.resyncs_sent += 1;
        self.peers[peer].sent_seq = Some(seq);
    }

    /// Records a resync frame. Returns whether it shows that the peer has become synced.
    pub(crate) fn handle_frame(&mut self, now_ns: u64, peer: u8, seq: u64) -> bool {
        let progress = &mut self.peers[peer];
        let is_new = progress.synced_ns.is_none();
        progress.synced_ns.get_or_insert(now_ns);
        progress.withheld_ack = Some(seq);
        is_new
    }

    /// Returns whether this acknowledgement is the one for this node's resync frame.
    pub(crate) fn handle_ack(&mut self, peer: u8, seq: u64) -> bool {
        let progress = &mut self.peers[peer];
        progress.sent_seq == Some(seq) && !std::mem::replace(&mut progress.is_acknowledged, true)
    }

    /// Returns the peers that become reachable now, unless this node is `behind` them. `None` means
    /// that this node is not synced, or that resynced peers still wait for others.
    pub(crate) fn poll_reachable(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        is_synced: bool,
        behind: Members,
    ) -> Option<Members> {
        let mut resynced = Members::EMPTY;
        // If only one side saw the other as reachable, their partition quotas would overlap.
        for (peer, link) in members.links().filter(|(_, it)| cx.now_ns >= it.probation_until_ns) {
            let progress = &mut self.peers[peer];
            if let Some(seq) =
                progress.withheld_ack.take_if(|_| is_synced && !behind.contains(peer))
            {
                cx.outbox.send(link.id, |out| write_resync_ack(out, seq));
                cx.limiter.replica().free_stranded(cx.now_ns, Members::only(peer));
                progress.is_received = true;
            }
            if progress.is_received && progress.is_acknowledged {
                resynced = resynced.with(peer);
            }
        }
        let ready = resynced.minus(members.reachable());
        if is_synced && !ready.is_empty() && !members.unreachable().minus(ready).is_empty() {
            let since_ns = *self.gathering_since_ns.get_or_insert(cx.now_ns);
            if cx.elapsed_ns(since_ns) < cx.timeouts().gather_resyncs_ns() {
                return None;
            }
        }
        self.gathering_since_ns = None;
        is_synced.then_some(ready)
    }

    pub(crate) fn due_ns(&self, cx: &NodeContext, members: &Membership) -> Option<u64> {
        let probations = members.links().map(|(_, link)| link.probation_until_ns);
        let gathered_ns =
            self.gathering_since_ns.map(|since_ns| since_ns + cx.timeouts().gather_resyncs_ns());
        probations.filter(|until_ns| *until_ns > cx.now_ns).chain(gathered_ns).min()
    }
}
