//! The repairs that only a rolling upgrade needs: links to the releases before 0.3.0, which cannot
//! merge, and the usage that those have stored.
//!
//! Such an *old peer* keeps a backlog of its own usage for each member, and loads a snapshot when
//! that is not enough. This module speaks that protocol, and feeds what arrives into the history.
//!
//! | module | responsibility |
//! |---|---|
//! | this file | batches and backlogs |
//! | `download`, `serve` | snapshots from and to an old peer |
//! | `stored` | usage without a history |

mod download;
mod serve;
mod stored;

use limiter::replication::{BacklogEntry, BatchPlace, Members, MergeBase, SEGMENT_BITS, When};
use wire::peer::{Cursor, RESYNC_ENTRIES_MAX, ResyncFrame, write_resync, write_timed_backlog};

pub(crate) use self::download::OldSnapshot;
pub(crate) use self::serve::SnapshotServer;
pub use self::stored::Restored;
pub(crate) use self::stored::StoredUsage;
use crate::context::NodeContext;
use crate::link::limits::send_parameters;
use crate::link::membership::{Membership, PerLink};
use crate::output::{Channel, LinkRefusal};
use crate::usage::replication::{FIRST_POSITION, IncomingBatch, Replication};

/// The most bytes of batches that wait for a snapshot. Above it, the link starts again.
const BUFFER_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
pub(crate) struct OldPeers {
    links: PerLink<OldLink>,
    pub(crate) snapshot: Option<OldSnapshot>,
}

#[derive(Debug)]
struct OldLink {
    /// The peer's position after the frames that have arrived from it.
    position: u64,
    /// Its position at its resync, once that has arrived.
    resync_position: Option<u64>,
    /// Whether this node has applied any usage from its resync.
    has_backlog: bool,
    /// Present while this node may lack usage that the peer's backlog does not have.
    waiting: Option<WaitingBatches>,
}

#[derive(Debug, Default)]
struct WaitingBatches {
    batches: Vec<IncomingBatch>,
    bytes: usize,
    /// Whether any snapshot has arrived since the link began.
    has_snapshot: bool,
}

/// Returns the position of the sequence number `seq` of any release. Each batch of an old peer is a
/// segment of its own, because its cursors may point at any of them.
fn position_of(seq: u64) -> u64 {
    if seq < FIRST_POSITION { seq << SEGMENT_BITS } else { seq }
}

/// Returns the place of the frame `seq` of an old peer, which has delivered all before it.
pub(crate) fn place_of(origin: u64, seq: u64) -> BatchPlace {
    BatchPlace {
        origin,
        previous: 0,
        positions: position_of(seq)..position_of(seq.saturating_add(1)),
    }
}

impl OldPeers {
    /// Begins the link with the usage of this node that the peer has not `received`.
    pub(crate) fn add_link(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
        (peer, received): (u8, Cursor),
        is_synced: bool,
    ) {
        let greeting = &members.link(peer).greeting;
        let has_backlog =
            is_synced && members.was_reachable(peer) && greeting.members.contains(&cx.config.node);
        let waiting = (greeting.is_synced && !has_backlog).then(WaitingBatches::default);
        let position = position_of(members.peer(peer).cursor.next);
        self.links
            .insert(peer, OldLink { position, resync_position: None, has_backlog: false, waiting });
        // A starting peer will load a snapshot, which has the usage of every synced node.
        if greeting.is_synced || !is_synced {
            let from = if received.incarnation == cx.incarnation { received.next } else { 0 };
            let backlog_entries =
                cx.limiter.replica().collect_backlog(cx.now_ns, cx.incarnation, &(from..u64::MAX));
            send_backlog(cx, members, replication, peer, backlog_entries);
        }
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.links.remove(peers);
        self.snapshot.take_if(|snapshot| peers.contains(snapshot.server));
    }

    /// Returns the old peers whose usage this node may lack.
    pub(crate) fn behind(&self) -> Members {
        self.links.select(|link| link.waiting.is_some())
    }

    /// Returns `batch` unless it must wait for a snapshot.
    pub(crate) fn admit(
        &mut self,
        cx: &mut NodeContext,
        batch: IncomingBatch,
    ) -> Result<Option<IncomingBatch>, LinkRefusal> {
        let link = &mut self.links[batch.peer];
        link.position = batch.place.positions.end;
        let Some(waiting) = &mut link.waiting else { return Ok(Some(batch)) };
        waiting.bytes += size_of_val(&batch) + size_of_val(&batch.deltas[..]);
        waiting.batches.push(batch);
        if waiting.bytes > BUFFER_BYTES_MAX {
            cx.counts.join_overflows += 1;
            return Err(LinkRefusal::new(
                wire::peer::RefusalReason::Busy,
                "too many batches wait for a snapshot",
            ));
        }
        Ok(None)
    }

    /// Applies the `backlog_entries` of a new resync frame, unless a merge may have brought some of
    /// them.
    pub(crate) fn handle_resync(
        &mut self,
        cx: &mut NodeContext,
        (peer, origin): (u8, u64),
        frame: &ResyncFrame<'_>,
        backlog_entries: &[BacklogEntry],
    ) {
        let (link, place) = (&mut self.links[peer], place_of(origin, frame.seq));
        link.resync_position = frame.last.then(|| position_of(frame.upto));
        cx.counts.entries_received += backlog_entries.len() as u64;
        if !backlog_entries.is_empty() && cx.limiter.replica().version(origin).seen > link.position
        {
            link.waiting.get_or_insert_default();
        }
        link.position = place.positions.end;
        if link.waiting.is_none() {
            let replica = cx.limiter.replica();
            replica.receive_backlog(cx.now_ns, backlog_entries);
            link.has_backlog |= !backlog_entries.is_empty();
            if let Some(end) = link.resync_position {
                // The backlog stands for the peer's batches so far, as if their rows were dropped.
                replica.record(
                    cx.now_ns,
                    &BatchPlace { origin, previous: 0, positions: 0..end },
                    &[],
                );
                replica.drop_tail(
                    |other, _| if other == origin && link.has_backlog { end } else { 0 },
                );
            }
        }
    }

    /// Records that a snapshot from any peer is complete.
    pub(crate) fn handle_snapshot(&mut self) {
        let waiting = self.links.iter_mut().filter_map(|(_, link)| link.waiting.as_mut());
        waiting.for_each(|waiting| waiting.has_snapshot = true);
    }

    /// Asks `peer` for a snapshot, once its resync has arrived.
    pub(crate) fn request(&mut self, peer: u8, base: MergeBase) {
        if let Some(position) = self.links[peer].resync_position.filter(|_| self.snapshot.is_none())
        {
            self.snapshot = Some(OldSnapshot::new(peer, position, base));
        }
    }

    /// Applies the batches that no longer have to wait. A synced node asks for a snapshot if any
    /// do.
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
        is_synced: bool,
    ) {
        for peer in self.behind().iter().filter(|_| is_synced) {
            let (link, origin) = (&mut self.links[peer], members.link(peer).greeting.incarnation);
            let has_all = link
                .resync_position
                .is_some_and(|it| cx.limiter.replica().version(origin).seen >= it);
            if let Some(waiting) = link.waiting.take_if(|it| it.has_snapshot && has_all) {
                // The batches are acknowledged already, so no bucket is urgent.
                waiting
                    .batches
                    .into_iter()
                    .for_each(|it| drop(replication.apply_batch(cx, members, it)));
            } else if self.snapshot.is_none() {
                // A peer that this node has reached before has its base. Any other may lack it.
                self.request(
                    peer,
                    if members.was_reachable(peer) { MergeBase::Theirs } else { MergeBase::Fork },
                );
                cx.counts.joins += u64::from(self.snapshot.is_some());
            }
        }
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.poll(cx, members);
        }
    }
}

/// Sends `backlog_entries` in resync frames, none of which is the last.
fn send_backlog(
    cx: &mut NodeContext,
    members: &Membership,
    replication: &mut Replication,
    peer: u8,
    mut backlog_entries: Vec<BacklogEntry>,
) {
    let (now_ns, link) = (cx.now_ns, members.link(peer).id);
    cx.counts.entries_sent += backlog_entries.len() as u64;
    backlog_entries.sort_by_key(|entry| entry.when != When::Untimed);
    for backlog_entries in backlog_entries.chunks(RESYNC_ENTRIES_MAX) {
        let (untimed, timed) = backlog_entries
            .split_at(backlog_entries.partition_point(|entry| entry.when == When::Untimed));
        let (seq, upto) = replication.number_resync();
        send_parameters(cx, [link], Channel::Ordered, untimed.iter().map(|entry| entry.bucket));
        cx.outbox.send_list(link, Channel::Ordered, timed, |out, backlog_entries| {
            write_timed_backlog(out, seq, now_ns, backlog_entries)
        });
        cx.outbox.send(link, |out| _ = write_resync(out, (seq, upto), false, untimed));
        cx.counts.resyncs_sent += 1;
    }
}
