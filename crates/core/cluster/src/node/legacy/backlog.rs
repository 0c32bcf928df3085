//! Exchanges batches and backlogs with old peers, and feeds what arrives into the history.
//!
//! An old peer keeps a backlog of its own usage for each member, and loads a snapshot when that is
//! not enough.

use limiter::replication::{
    BacklogEntry, BatchPlace, MergeBase, SEGMENT_BITS, SnapshotEntry, When,
};
use wire::peer::{
    BatchFrame, Cursor, RESYNC_ENTRIES_MAX, RefusalReason, ResyncFrame, write_resync,
    write_resync_ack, write_timed_backlog,
};

use super::{ClusterNode, Legacy};
use crate::link::limits::send_parameters;
use crate::output::{Channel, LinkRefusal};
use crate::repair::preamble::{CHUNK_ENTRIES_MAX, Preamble};
use crate::usage::replication::{FIRST_POSITION, IncomingBatch};

/// The most bytes of batches that wait for a snapshot. Above it, the link starts again.
const BUFFER_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct OldLink {
    /// The peer's position after the frames that have arrived from it.
    position: u64,
    /// Its position at its resync, once that has arrived.
    pub(super) resync_position: Option<u64>,
    /// Whether this node has applied any usage from its resync.
    has_backlog: bool,
    /// Present while this node may lack usage that the peer's backlog does not have.
    pub(super) waiting: Option<WaitingBatches>,
    pub(super) backlog: Preamble<BacklogEntry, RESYNC_ENTRIES_MAX>,
    pub(super) states: Preamble<SnapshotEntry, CHUNK_ENTRIES_MAX>,
}

#[derive(Debug, Default)]
pub(super) struct WaitingBatches {
    batches: Vec<IncomingBatch>,
    bytes: usize,
    /// Whether any snapshot has arrived since the link began.
    has_snapshot: bool,
}

impl Legacy {
    /// Records that a snapshot from any peer is complete.
    pub(crate) fn handle_snapshot(&mut self) {
        let waiting = self.links.iter_mut().filter_map(|(_, link)| link.waiting.as_mut());
        waiting.for_each(|waiting| waiting.has_snapshot = true);
    }
}

impl ClusterNode {
    /// Begins the link with the usage of this node that the peer has not `received`.
    pub(super) fn begin_old_link(&mut self, peer: u8, received: Cursor) {
        let Self { cx, members, legacy, .. } = self;
        self.retention.update(cx, members, &mut self.replication);
        legacy.stored.add_link(cx, members, peer);
        let is_synced = self.joining.is_synced();
        let greeting = &members.link(peer).greeting;
        let has_backlog =
            is_synced && members.was_reachable(peer) && greeting.members.contains(&cx.config.node);
        let waiting = (greeting.is_synced && !has_backlog).then(WaitingBatches::default);
        let position = position_of(members.peer(peer).cursor.next);
        legacy.links.insert(peer, OldLink { position, waiting, ..OldLink::default() });
        // A starting peer will load a snapshot, which has the usage of every synced node.
        if greeting.is_synced || !is_synced {
            let from = if received.incarnation == cx.incarnation { received.next } else { 0 };
            self.send_backlog(peer, from);
        }
        if is_synced && !self.legacy.stored.sending().contains(peer) {
            self.resyncs.begin(&mut self.cx, &self.members, &mut self.replication, peer);
        }
    }

    /// Sends this node's usage from the position `from` on, in resync frames before the last.
    fn send_backlog(&mut self, peer: u8, from: u64) {
        let cx = &mut self.cx;
        let link = self.members.link(peer).id;
        let positions = from..u64::MAX;
        let mut backlog =
            cx.limiter.replica().collect_backlog(cx.now_ns, cx.incarnation, &positions);
        cx.counts.entries_sent += backlog.len() as u64;
        backlog.sort_by_key(|entry| entry.when != When::Untimed);
        for entries in backlog.chunks(RESYNC_ENTRIES_MAX) {
            let untimed_len = entries.partition_point(|entry| entry.when == When::Untimed);
            let (untimed, timed) = entries.split_at(untimed_len);
            let (seq, upto) = self.replication.sender.number_resync();
            send_parameters(cx, [link], Channel::Ordered, untimed.iter().map(|entry| entry.bucket));
            cx.outbox.send_list(link, Channel::Ordered, timed, |out, entries| {
                write_timed_backlog(out, seq, cx.now_ns, entries)
            });
            cx.outbox.send(link, |out| _ = write_resync(out, (seq, upto), false, untimed));
            cx.counts.resyncs_sent += 1;
        }
    }

    /// Applies a batch, unless it must wait for a snapshot.
    pub(super) fn handle_old_batch(
        &mut self,
        peer: u8,
        frame: BatchFrame<'_>,
    ) -> Result<(), LinkRefusal> {
        let Self { cx, members, limits, replication, .. } = self;
        if !replication.accept_batch(cx, members, peer, frame.seq) {
            return Ok(());
        }
        let link = &mut self.legacy.links[peer];
        link.position = position_of(frame.seq.saturating_add(1));
        let origin = members.link(peer).greeting.incarnation;
        let positions = position_of(frame.seq)..link.position;
        let place = BatchPlace { origin, previous: 0, positions };
        let batch = IncomingBatch { peer, place, deltas: limits.to_local_deltas(cx, peer, frame) };
        let Some(waiting) = &mut link.waiting else {
            replication.apply_batch(cx, members, batch);
            return Ok(());
        };
        waiting.bytes += size_of_val(&batch) + size_of_val(&batch.deltas[..]);
        waiting.batches.push(batch);
        if waiting.bytes > BUFFER_BYTES_MAX {
            cx.counts.join_overflows += 1;
            let text = "too many batches wait for a snapshot";
            return Err(LinkRefusal::new(RefusalReason::Busy, text));
        }
        Ok(())
    }

    /// Applies the backlog in a new resync frame, unless a merge may have brought some of it.
    pub(super) fn handle_backlog(
        &mut self,
        peer: u8,
        frame: ResyncFrame<'_>,
    ) -> Result<(), LinkRefusal> {
        let Self { cx, members, .. } = self;
        let link = &mut self.legacy.links[peer];
        let theirs = frame.backlog_entries().chain(link.backlog.take(frame.seq)?);
        if !frame.last {
            // The last frame goes on to `handle_resync`, which counts it.
            cx.counts.resyncs_received += 1;
            cx.outbox.send(members.link(peer).id, |out| write_resync_ack(out, frame.seq));
        }
        if !members.advance_cursor(peer, frame.seq) {
            return Ok(());
        }
        let states = self.limits.to_local_entries(cx, peer, theirs.map(to_state));
        let entries: Vec<_> = states.into_iter().map(from_state).collect();
        cx.counts.entries_received += entries.len() as u64;
        let origin = members.link(peer).greeting.incarnation;
        let replica = cx.limiter.replica();
        if !entries.is_empty() && replica.version(origin).seen > link.position {
            link.waiting.get_or_insert_default();
        }
        link.resync_position = frame.last.then(|| position_of(frame.upto));
        link.position = position_of(frame.seq.saturating_add(1));
        if link.waiting.is_none() {
            replica.receive_backlog(cx.now_ns, &entries);
            link.has_backlog |= !entries.is_empty();
            if let Some(end) = link.resync_position {
                // The backlog stands for the peer's batches so far, as if their rows were dropped.
                let place = BatchPlace { origin, previous: 0, positions: 0..end };
                replica.record(cx.now_ns, &place, &[]);
                replica.drop_tail(|it, _| if it == origin && link.has_backlog { end } else { 0 });
            }
        }
        Ok(())
    }

    /// Applies the batches that no longer have to wait, and asks for a snapshot if any do.
    pub(super) fn poll_waiting_batches(&mut self) {
        let Self { cx, members, legacy, .. } = self;
        for peer in legacy.behind().iter() {
            let link = &mut legacy.links[peer];
            let seen = cx.limiter.replica().version(members.link(peer).greeting.incarnation).seen;
            let has_all = link.resync_position.is_some_and(|position| seen >= position);
            if let Some(waiting) = link.waiting.take_if(|it| it.has_snapshot && has_all) {
                for batch in waiting.batches {
                    self.replication.apply_batch(cx, members, batch);
                }
            } else if legacy.snapshot.is_none() {
                // A peer that this node has reached before has its base. Any other may lack it.
                let has_base = members.was_reachable(peer);
                legacy.request(peer, if has_base { MergeBase::Theirs } else { MergeBase::Fork });
                cx.counts.joins += u64::from(legacy.snapshot.is_some());
            }
        }
    }
}

/// Returns the position of the sequence number `seq` of any release. Old peers count from 0. Each
/// of their batches is a segment of its own, because their cursors may point at any of them.
pub(super) fn position_of(seq: u64) -> u64 {
    if seq < FIRST_POSITION { seq << SEGMENT_BITS } else { seq }
}

/// Returns the state of a bucket that has only this usage, so that its ticks convert alike.
fn to_state(BacklogEntry { bucket, ticks, when }: BacklogEntry) -> SnapshotEntry {
    SnapshotEntry { bucket, missing: ticks, unreplicated: 0, others: 0, shift: 0, when }
}

fn from_state(state: SnapshotEntry) -> BacklogEntry {
    BacklogEntry { bucket: state.bucket, ticks: state.missing, when: state.when }
}
