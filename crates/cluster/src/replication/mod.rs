//! Moves usage between the limiter and the peers, so that it counts exactly once on every node.
//!
//! Linked peers exchange numbered batches and acknowledge them. When a peer is lost, the usage that
//! it may lack enters its backlog, which it receives when it returns. `flush` decides when to send.

mod acks;
mod credit;
mod missed;
mod prepaid;
mod received;
mod sender;
mod sent;

use limiter::{Bucket, Delta, Loss, Members, Sender, Sum};
use wire::peer::{BatchFrame, Cursor, Position, write_ack};

use self::acks::PendingAcks;
use self::credit::{Credits, late_marks, resolve_marks};
use self::missed::{LossEvidence, MissedUsage, mark_replicated, unknown_units};
pub(crate) use self::received::BatchId;
use self::received::ReceivedLog;
pub(crate) use self::sender::BatchSender;
use crate::context::NodeContext;
use crate::limits::SlotMap;
use crate::membership::{LostPeers, Membership};
use crate::preamble::CreditNotice;
use crate::timeouts::PeerTimeouts;
use crate::{Cause, reservations};

#[derive(Debug, Default)]
pub(crate) struct Replication {
    sender: BatchSender,
    received: ReceivedLog,
    credits: Credits,
    pub(crate) acks: PendingAcks,
    /// The members for which this node may have a backlog.
    backlogged: Members,
    /// Whether the last snapshot may have counted some usage twice, so that levels are too low.
    may_double_count: bool,
}

/// A peer's new batch, translated to local buckets.
#[derive(Debug)]
pub(crate) struct IncomingBatch {
    pub(crate) id: BatchId,
    pub(crate) deltas: Vec<Delta>,
    pub(crate) notices: Vec<CreditNotice>,
}

impl Replication {
    pub(crate) fn new(timeouts: PeerTimeouts) -> Self {
        Self { received: ReceivedLog::new(timeouts), ..Self::default() }
    }

    pub(crate) fn sender(&self) -> &BatchSender {
        &self.sender
    }

    pub(crate) fn received(&self) -> &ReceivedLog {
        &self.received
    }

    pub(crate) fn credits(&self) -> &Credits {
        &self.credits
    }

    pub(crate) fn has_backlog(&self, peer: u8) -> bool {
        self.backlogged.contains(peer)
    }

    pub(crate) fn may_double_count(&self) -> bool {
        self.may_double_count
    }

    /// Returns whether this node's levels are comparable with those of its peers.
    pub(crate) fn is_stable(&self, cx: &NodeContext, members: &Membership) -> bool {
        !self.may_double_count && cx.elapsed_ns(members.changed_ns()) > cx.timeouts.stable_ns()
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
            self.backlogged = self.backlogged.union(members.unlinked());
        }
        reservations::send_changed(cx, members);
        self.sender.send_usage(cx, members, &mut self.credits, deltas);
        true
    }

    /// Sends levels to every linked peer, for drift correction.
    pub(crate) fn publish_levels(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        levels: &[Delta],
    ) {
        self.sender.send_levels(cx, members, levels);
    }

    pub(crate) fn handle_ack(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        next: u64,
    ) {
        self.sender.handle_ack(cx, members, peer, next);
    }

    /// Decodes a peer's batch and schedules its acknowledgement. Returns `None` for a duplicate.
    pub(crate) fn accept_batch(
        &mut self,
        cx: &mut NodeContext,
        members: &mut Membership,
        slots: &SlotMap,
        peer: u8,
        frame: BatchFrame<'_>,
        notices: Vec<CreditNotice>,
    ) -> Option<IncomingBatch> {
        self.acks.add(peer);
        cx.counts.batches_received += 1;
        cx.counts.sections_skipped += u64::from(frame.skipped);
        if !members.advance_cursor(peer, frame.seq) {
            cx.counts.duplicates += 1;
            return None;
        }
        let theirs = frame.deltas(cx.now_ns);
        let len = theirs.len();
        let mut deltas = Vec::with_capacity(len);
        deltas.extend(theirs.filter_map(|delta| slots.delta(delta)));
        cx.counts.deltas_received += len as u64;
        cx.counts.unknown_limits += (len - deltas.len()) as u64;
        // A grant needs no bound, because it can at most fill its bucket.
        for usage in deltas.split_mut(|it| grant_notice(&notices, it.bucket, it.spent).is_some()) {
            let replica = cx.limiter.replica();
            usage.iter_mut().for_each(|delta| *delta = replica.bounded(*delta));
        }
        let incarnation = members.peer(peer).cursor.incarnation;
        let id = BatchId { index: peer, incarnation, seq: frame.seq };
        Some(IncomingBatch { id, deltas, notices })
    }

    /// Applies a peer's batch. Returns the buckets whose local usage must be published before the
    /// acknowledgement, because both nodes could otherwise use the same share.
    pub(crate) fn apply_batch(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        batch: IncomingBatch,
    ) -> Vec<Bucket> {
        let IncomingBatch { id, mut deltas, notices } = batch;
        let sender = Sender { index: id.index, is_calm: self.is_stable(cx, members) };
        let notice_of = |delta: &Delta| grant_notice(&notices, delta.bucket, delta.spent);
        let mut urgent = Vec::new();
        // Without a grant, the whole batch is one run.
        for run in deltas.chunk_by_mut(|a, b| notice_of(a).is_none() && notice_of(b).is_none()) {
            if let [grant] = run
                && let Some(notice) = notice_of(grant)
            {
                self.apply_grant(cx, members, grant.bucket, notice, |newer_units| {
                    cx.limiter.replica().receive_grant(
                        cx.now_ns,
                        grant,
                        sender,
                        newer_units,
                        &mut urgent,
                    )
                });
                // The log omits the grant, so that a partition leaves it in the common level.
                grant.spent = 0;
            } else {
                self.credits.absorb(cx.now_ns, id, run);
                cx.limiter.replica().receive(cx.now_ns, run, sender, &mut urgent);
            }
        }
        // A deferred check may be waiting for the end of a peer's reservation.
        let reserved = deltas.iter().filter(|delta| delta.reserved.is_some());
        cx.outbox.wake(reserved.map(|delta| delta.bucket).collect());
        self.received.push(cx.now_ns, id, &deltas, !members.is_whole());
        urgent
    }

    /// Sends one acknowledgement to each peer whose batches have arrived, unless it is withheld.
    pub(crate) fn send_acks(&mut self, cx: &mut NodeContext, members: &Membership) {
        for peer in self.acks.take_free().iter() {
            let next = members.peer(peer).cursor.next;
            cx.outbox.send(members.link(peer).id, |out| write_ack(out, next));
        }
    }

    /// Sends `peer` its backlog, and returns the number of the last resync frame.
    pub(crate) fn send_backlog(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
    ) -> u64 {
        self.sender.send_backlog(cx, members, &self.credits, peer)
    }

    /// Removes the usage before `received` from the backlog of a peer that has just linked.
    pub(crate) fn trim_backlog(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        peer: u8,
        received: Cursor,
        is_synced: bool,
    ) {
        if is_synced && !members.link(peer).greeting.is_synced {
            // The peer will load a snapshot, which includes the usage of every synced node.
            self.clear_backlog(cx, peer);
        } else if received.incarnation == cx.incarnation {
            cx.limiter.replica().trim_backlog(cx.now_ns, peer, received.next);
        }
    }

    pub(crate) fn clear_backlog(&mut self, cx: &NodeContext, peer: u8) {
        self.backlogged = self.backlogged.without(peer);
        cx.limiter.replica().discard_backlog(peer);
    }

    /// Applies the backlog that `peer` kept for this node.
    pub(crate) fn apply_backlog(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        sums: &[Sum],
        notices: &[CreditNotice],
    ) {
        cx.counts.sums_received += sums.len() as u64;
        if notices.is_empty() && self.credits.is_empty() {
            return cx.limiter.replica().receive_backlog(cx.now_ns, sums);
        }
        let origin = (peer, members.peer(peer).cursor.incarnation);
        for sum in sums {
            if let Some(notice) = grant_notice(notices, sum.bucket, sum.ticks) {
                self.apply_grant(cx, members, sum.bucket, notice, |newer_units| {
                    cx.limiter.replica().receive_backlog_grant(cx.now_ns, sum, newer_units)
                });
            } else {
                let credit = self.credits.credit_for(sum.bucket, origin, None);
                let sum =
                    credit.map_or(*sum, |credit| cx.limiter.replica().apply_credit(*sum, credit));
                cx.limiter.replica().receive_backlog(cx.now_ns, &[sum]);
            }
        }
    }

    /// Records that a local operator has reset `buckets` or granted units to them.
    pub(crate) fn record_grant(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        buckets: &[Bucket],
    ) {
        let mut positions = members.positions();
        // The next batch carries the grant, together with the local usage that it cancels.
        let next = self.sender.next_seq() + 1;
        positions.push(Position {
            name: cx.config.node.clone(),
            incarnation: cx.incarnation,
            next,
        });
        let known = resolve_marks(members, &positions, cx.incarnation);
        self.credits.record_grant(cx.now_ns, buckets, positions, known);
    }

    /// Applies a peer's grant through `refill`, which returns the units that become credit. If
    /// cancelled usage is still to arrive, `refill` gets the units that the grant must not cancel.
    fn apply_grant(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        bucket: Bucket,
        notice: &CreditNotice,
        refill: impl FnOnce(Option<i64>) -> u64,
    ) {
        let known = resolve_marks(members, &notice.positions, cx.incarnation);
        let late = late_marks(members, &known);
        let newer_units = (!late.is_empty()).then(|| {
            let was_known = |id| credit::covers(members, &known, id);
            unknown_units(self.sender.log(), &self.received, cx.incarnation, bucket, was_known)
        });
        self.credits.add(cx.now_ns, bucket, refill(newer_units), &known, &late);
    }

    /// Drops the credits, which the next snapshot replaces.
    pub(crate) fn prepare_for_snapshot(&mut self) {
        self.credits.clear();
    }

    /// Adopts the credits of a complete snapshot.
    pub(crate) fn adopt_snapshot(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        notices: &[CreditNotice],
        may_double_count: bool,
    ) {
        self.may_double_count = may_double_count;
        for notice in notices {
            // All marks count as late, because the batches buffered during the join are unapplied.
            let late = resolve_marks(members, &notice.positions, cx.incarnation);
            for (bucket, units) in &notice.credits {
                self.credits.add(cx.now_ns, *bucket, *units, &late, &late);
            }
        }
    }

    pub(crate) fn add_link(&mut self, members: &Membership, peer: u8, handshake_rtt_ns: u64) {
        self.sender.add_link(members, peer, handshake_rtt_ns);
    }

    /// Switches to the larger group after peers have become reachable.
    pub(crate) fn handle_reachable(&mut self, cx: &mut NodeContext, members: &Membership) {
        cx.limiter.replica().regain(cx.now_ns, &members.view());
        self.settle(cx, members);
    }

    /// Begins a partition: the usage that the `lost` peers may lack leaves the common level.
    /// `resynced` lists the peers, lost or not, that have acknowledged their backlog.
    pub(crate) fn handle_lost(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        lost: LostPeers,
        resynced: Members,
    ) {
        cx.limiter.replica().strand_reservations(cx.now_ns, lost.peers);
        // A peer that closes the link may have timed out on this whole group, and missed its
        // batches for that long. If it did receive them, the doubt only costs a little refill.
        let doubt_ns = if lost.cause == Cause::Closed { cx.timeouts.failure_ns() } else { 0 };
        let evidence = LossEvidence {
            incarnation: cx.incarnation,
            lost: &self.sender.acked_by(lost.peers).collect::<Vec<_>>(),
            resynced: &self.sender.acked_by(resynced).collect::<Vec<_>>(),
            silent_since_ns: lost.heard_ns,
            doubtful_since_ns: lost.heard_ns.saturating_sub(doubt_ns),
        };
        let is_cancelled = |bucket, id| self.credits.is_cancelled(members, bucket, id);
        let missed = MissedUsage::collect(
            self.sender.log_mut(),
            &mut self.received,
            &evidence,
            is_cancelled,
        );
        let behind = missed.tail.iter().map(|tail| tail.peers).fold(Members::EMPTY, Members::union);
        self.backlogged = self.backlogged.union(behind.minus(members.linked()));
        let loss = Loss {
            view: &members.view(),
            tail: &missed.tail,
            fold: &missed.fold,
            doubtful: &missed.doubtful,
            unknown: if lost.was_whole { &[] } else { &missed.all },
        };
        cx.limiter.replica().lose(cx.now_ns, &loss);
        self.remove_links(lost.peers);
        self.settle(cx, members);
    }

    /// Drops the backlogs of members that were removed, and switches to the smaller cluster.
    pub(crate) fn handle_removed(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        removed: Members,
    ) {
        self.remove_links(removed);
        self.backlogged = self.backlogged.minus(removed);
        self.credits.forget(removed);
        cx.limiter.replica().spend_stranded(cx.now_ns, removed);
        cx.limiter.replica().forget(cx.now_ns, &members.view(), removed);
        self.settle(cx, members);
    }

    pub(crate) fn expire_received(&mut self, now_ns: u64) {
        self.received.expire(now_ns);
    }

    pub(crate) fn expire_credits(&mut self, now_ns: u64, members: &Membership) {
        self.credits.expire(now_ns, members, self.sender.log().is_empty());
    }

    fn remove_links(&mut self, peers: Members) {
        self.sender.remove_links(peers);
        self.acks.remove(peers);
    }

    /// Updates the logs after a change of the group.
    fn settle(&mut self, cx: &mut NodeContext, members: &Membership) {
        if members.is_whole() {
            mark_replicated(self.sender.log_mut(), &mut self.received);
        }
        self.sender.settle(cx, members);
    }

    #[cfg(test)]
    pub(crate) fn bound_log(&mut self, bytes_max: usize) {
        self.sender.log_mut().set_bytes_max(bytes_max);
    }
}

/// Returns the notice that marks negative `usage` as an operator's grant rather than a refund.
fn grant_notice(notices: &[CreditNotice], bucket: Bucket, usage: i64) -> Option<&CreditNotice> {
    notices.iter().find(|notice| usage < 0 && notice.contains(bucket))
}
