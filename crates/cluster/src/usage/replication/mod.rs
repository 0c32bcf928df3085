//! Moves usage between the limiter and the linked peers, as numbered and acknowledged batches.
//!
//! Every batch enters the history. A peer that misses one gets it in a merge. `flush` decides when
//! to send.

mod acks;
mod lateness;
mod lifetimes;
mod missed;
mod receipts;
mod received;
mod returns;
mod sender;
mod sent;

use limiter::internals::{
    BatchPlace, BucketId, BucketLifetime, Delta, Loss, Members, PackedUsage, PartSet, Sender,
    segment_start,
};
use wire::peer::{LedgerStep, ReceiptsFrame};

use self::acks::PendingAcks;
use self::lifetimes::Lifetimes;
use self::missed::{LossEvidence, MissedUsage, mark_replicated};
use self::received::ReceivedLog;
use self::returns::ReturnOrder;
pub(crate) use self::sender::BatchSender;
use crate::context::NodeContext;
use crate::event::Cause;
use crate::ledger;
use crate::link::membership::{LostPeers, Membership};
use crate::link::vectors::VectorExchange;

#[derive(Debug, Default)]
pub(crate) struct Replication {
    pub(crate) sender: BatchSender,
    pub(crate) received: ReceivedLog,
    returns: ReturnOrder,
    pub(crate) vectors: VectorExchange,
    pub(crate) acks: PendingAcks,
    /// The members that may have missed usage of this node. Only the status needs them.
    pub(crate) missed_by: Members,
}

/// A peer's new batch, translated to local buckets.
#[derive(Debug)]
pub(crate) struct IncomingBatch {
    pub(crate) peer: u8,
    pub(crate) place: BatchPlace,
    pub(crate) deltas: Vec<Delta>,
}

impl Replication {
    pub(crate) fn sender(&self) -> &BatchSender {
        &self.sender
    }

    /// Returns whether this node's levels are comparable with those of its peers.
    pub(crate) fn is_stable(&self, cx: &NodeContext, members: &Membership) -> bool {
        cx.elapsed_ns(members.changed_ns()) > cx.timeouts().stable_ns()
    }

    /// Sends local usage to every linked peer. Returns whether there was any.
    pub(crate) fn publish(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        deltas: Vec<Delta>,
    ) -> bool {
        if deltas.is_empty() {
            return false;
        }
        if deltas.iter().any(|delta| delta.spent != 0) {
            self.missed_by = self.missed_by.union(members.unlinked());
        }
        ledger::send_changed(cx, members, LedgerStep::Changes);
        let seqs = self.sender.record(cx, &deltas);
        self.returns.send_causes(cx, members, &self.vectors, &deltas);
        let lifetimes = Lifetimes::of(cx, members.linked(), &deltas);
        self.sender.send(cx, members, &seqs, deltas);
        lifetimes.send(cx, members);
        true
    }

    /// Records that `buckets` have been reset, and tells every linked peer. Returns those for which
    /// there is no time now.
    pub(crate) fn publish_resets(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        buckets: &[BucketId],
    ) -> Vec<BucketId> {
        cx.limiter.replica().record_resets(cx.now_ns, buckets);
        self.missed_by = self.missed_by.union(members.unlinked());
        // A keeper must learn that its reservations return nothing, before it has the reset.
        ledger::send_changed(cx, members, LedgerStep::Changes);
        let unsent = self.returns.send_parts(cx, members, &self.vectors, buckets);
        // A node that misses the chunks then misses a batch too, and so merges before it is reachable.
        self.sender.send_empty(cx, members);
        unsent
    }

    /// Sends the buckets whose usage outlasts a peer's `lifetimes`. Returns those for which there is no
    /// time now.
    pub(crate) fn send_outlasting(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        lifetimes: &[BucketLifetime],
    ) -> Vec<BucketId> {
        let buckets = cx.limiter.replica().outlasting(cx.now_ns, lifetimes);
        self.returns.send_parts(cx, members, &self.vectors, &buckets)
    }

    /// Closes this node's segment, if that has any batch.
    pub(crate) fn close_segment(&mut self, cx: &NodeContext) {
        let position = cx.limiter.replica().version(cx.incarnation).seen;
        if position > segment_start(position) {
            self.sender.skip_segment(cx);
        }
    }

    /// Reports this node's vector, and takes in the latest reports of the peers.
    pub(crate) fn report(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        retain_until_ns: u64,
    ) {
        self.vectors.report(cx, members, retain_until_ns);
        self.returns.refresh(&self.vectors);
    }

    pub(crate) fn handle_receipts(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        frame: &ReceiptsFrame<'_>,
    ) {
        self.sender.receipts.handle_frame(peer, frame);
        self.sender.handle_ack(cx, members, peer, frame.next);
    }

    /// Schedules the acknowledgement of a peer's batch `seq`. Returns `false` for a duplicate.
    pub(crate) fn accept_batch(
        &mut self,
        cx: &mut NodeContext,
        members: &mut Membership,
        peer: u8,
        seq: u64,
    ) -> bool {
        self.acks.add(peer);
        cx.counts.batches_received += 1;
        if !members.advance_cursor(peer, seq) {
            cx.counts.duplicates += 1;
            return false;
        }
        self.sender.receipts.handle_batch(members, peer);
        true
    }

    /// Enters a peer's batch into the history and the buckets.
    pub(crate) fn apply_batch(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        batch: IncomingBatch,
    ) {
        let IncomingBatch { peer, place, mut deltas } = batch;
        let earmarked = deltas.iter().filter(|delta| delta.earmarked.is_some());
        let earmarked: Vec<_> = earmarked.map(|delta| delta.bucket).collect();

        let replica = cx.limiter.replica();
        let sender = Sender { index: peer, is_calm: self.is_stable(cx, members), adds_usage: true };
        let mut urgent = Vec::new();
        let mut usage = PackedUsage::new(&deltas);
        let parts = replica.record_packed(cx.now_ns, &place, usage.clone());
        if parts != PartSet::ALL {
            // A merge brings the usage of the other parts. Their claims and earmarks still count.
            let others: Vec<_> = deltas.extract_if(.., |delta| !parts.has(delta.bucket)).collect();
            let without_usage = Sender { adds_usage: false, ..sender };
            replica.receive(cx.now_ns, &others, without_usage, &mut urgent);
            usage = PackedUsage::new(&deltas);
        }
        replica.receive(cx.now_ns, &deltas, sender, &mut urgent);
        drop(replica);
        Lifetimes::of(cx, Members::only(peer), &deltas).send(cx, members);
        self.received.push(cx.now_ns, peer, usage, !members.is_whole());
        self.received.expire(cx.now_ns, cx.timeouts());
        cx.spare_deltas.put(deltas);

        // The local usage of the urgent buckets must precede the acknowledgement, or both nodes
        // could use the same share. An earmark shows that a check at the peer is waiting for that.
        self.acks.withhold(peer, &urgent, !earmarked.is_empty());
        // A check at this node may be waiting for the end of the peer's earmark.
        cx.outbox.wake(earmarked);
    }

    /// Sends one acknowledgement to each peer whose batches have arrived, unless it is withheld.
    pub(crate) fn send_acks(&mut self, cx: &mut NodeContext, members: &Membership) {
        for peer in self.acks.take_free().iter() {
            self.sender.receipts.send_ack(cx, members, peer);
        }
    }

    pub(crate) fn add_link(&mut self, members: &Membership, peer: u8, handshake_rtt_ns: u64) {
        self.sender.add_link(members, peer, handshake_rtt_ns);
        self.returns.add_link();
    }

    /// Switches to the larger group after peers have become reachable.
    pub(crate) fn handle_reachable(&mut self, cx: &mut NodeContext, members: &Membership) {
        cx.limiter.replica().regain(cx.now_ns, &members.view());
        self.missed_by = self.missed_by.minus(members.reachable());
        self.returns.refresh(&self.vectors);
        self.free_acknowledged(cx, members);
    }

    /// Begins a partition: the usage that the `lost` peers may lack leaves the common level.
    pub(crate) fn handle_lost(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        lost: LostPeers,
    ) {
        cx.limiter.replica().strand_earmarks(cx.now_ns, lost.peers);
        // A peer that closes the link may have timed out on this whole group, and missed its
        // batches for that long. If it did receive them, the doubt only costs a little refill.
        let doubt_ns = if lost.cause == Cause::Closed { cx.timeouts().failure_ns() } else { 0 };
        let evidence = LossEvidence {
            lost: &self.sender.acked_by(lost.peers).collect::<Vec<_>>(),
            since_ns: lost.heard_ns.saturating_sub(doubt_ns),
        };
        let missed = MissedUsage::collect(self.sender.log_mut(), &mut self.received, &evidence);
        let is_behind = |peer: &u8| self.sender.unacknowledged(*peer).0 > 0;
        self.missed_by = self.missed_by.union(lost.peers.iter().filter(is_behind).collect());
        let loss = Loss {
            view: &members.view(),
            age_ns_max: cx.elapsed_ns(evidence.since_ns) + cx.timeouts().acknowledge_ns(),
            fold: &missed.fold,
            unknown: if lost.was_whole { &[] } else { &missed.all },
        };
        cx.limiter.replica().lose(cx.now_ns, &loss);
        // The lost peers may drop their part of the open segment before they return.
        self.close_segment(cx);
        self.remove_links(lost.peers);
        self.free_acknowledged(cx, members);
    }

    /// Switches to the smaller cluster.
    pub(crate) fn handle_removed(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        removed: Members,
    ) {
        self.remove_links(removed);
        self.missed_by = self.missed_by.minus(removed);
        cx.limiter.replica().free_stranded(cx.now_ns, removed);
        cx.limiter.replica().resize(cx.now_ns, &members.view());
        self.free_acknowledged(cx, members);
    }

    /// Forgets `newcomers`, of which the limiter has never heard.
    pub(crate) fn handle_dismissed(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        newcomers: Members,
    ) {
        // They may store their part of the open segment, and drop it before they return.
        self.close_segment(cx);
        self.remove_links(newcomers);
        self.sender.free_acknowledged(cx, members);
    }

    fn remove_links(&mut self, peers: Members) {
        self.sender.remove_links(peers);
        self.acks.remove(peers);
        self.vectors.remove_links(peers);
    }

    /// Updates the logs after a change of the group.
    fn free_acknowledged(&mut self, cx: &mut NodeContext, members: &Membership) {
        if members.is_whole() {
            mark_replicated(self.sender.log_mut(), &mut self.received);
        }
        self.sender.free_acknowledged(cx, members);
    }

    #[cfg(test)]
    pub(crate) fn bound_log(&mut self, bytes_max: usize) {
        self.sender.log_mut().set_bytes_max(bytes_max);
    }
}
