//! The edge towards earlier releases. Every new link and every frame of a link passes it, so that
//! the rest of the crate has one protocol.
//!
//! | release | what it lacks | translation |
//! |---|---|---|
//! | 0.4.0 | remembered usage in merges | none: its chunks go without |
//! | 0.3.0 | also receipts | `outgoing` |
//! | 0.2.0 | also vectors and merges, which makes it an *old peer* | `backlog`, `download`, `serve`, `stored` |
//! | 0.1.0 | also earmarks | `outgoing` |
//!
//! What no frame can translate, [`ClusterNode::make_concessions`] switches off.

mod backlog;
mod download;
mod outgoing;
mod serve;
mod stored;

use limiter::replication::{ChunkScope, Members, MergeBase};
use wire::peer::{Cursor, PeerFrame};

use self::backlog::OldLink;
use self::download::OldSnapshot;
use self::outgoing::Dialects;
use self::serve::SnapshotServer;
use self::stored::StoredUsage;
use super::ClusterNode;
use crate::link::handshake::NewLink;
use crate::link::membership::PerLink;
use crate::output::LinkRefusal;

#[derive(Debug, Default)]
pub(super) struct Legacy {
    pub(super) dialects: Dialects,
    pub(super) stored: StoredUsage,
    links: PerLink<OldLink>,
    snapshot: Option<OldSnapshot>,
    server: SnapshotServer,
}

impl Legacy {
    /// Returns the old peers whose usage this node may lack.
    pub(super) fn behind(&self) -> Members {
        self.links.select(|link| link.waiting.is_some())
    }

    /// Returns when any transfer last advanced, or 0.
    pub(super) fn progress_ns(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |it| it.progress_ns).max(self.stored.progress_ns())
    }

    pub(super) fn due_ns(&self, now_ns: u64) -> Option<u64> {
        let request_ns = self.snapshot.as_ref().and_then(OldSnapshot::due_ns);
        [request_ns, self.stored.due_ns(now_ns), self.server.due_ns()].into_iter().flatten().min()
    }

    /// Asks `peer` for a snapshot, once its resync has arrived. No other may be under way.
    fn request(&mut self, peer: u8, base: MergeBase) {
        let position = self.links[peer].resync_position;
        self.snapshot = position.map(|position| OldSnapshot::new(peer, position, base));
    }
}

impl ClusterNode {
    /// Links a peer of any release, which has received this node's usage up to `received`.
    pub(super) fn open_link(&mut self, new: NewLink, received: Cursor) {
        let peer = self.add_link(new);
        self.make_concessions();
        self.legacy.dialects.add_link(self.members.link(peer));
        self.legacy.stored.version(&self.cx, &self.members);
        match self.members.link(peer).greeting.merges {
            true => self.begin_merging(peer),
            false => self.begin_old_link(peer, received),
        }
    }

    pub(super) fn remove_legacy_links(&mut self, peers: Members) {
        self.legacy.links.remove(peers);
        self.legacy.snapshot.take_if(|snapshot| peers.contains(snapshot.server));
        self.legacy.server.remove_links(peers);
        self.legacy.stored.remove_links(peers);
        self.make_concessions();
    }

    fn make_concessions(&mut self) {
        let Self { cx, members, .. } = self;
        // A peer without receipts would not say which batches this node lacks.
        let has_receipts = members.links().all(|(_, link)| link.greeting.sends_receipts);
        cx.skips_late_peers = has_receipts && !cx.config.waits_for_late_peers;
        // The backlog of an old peer may begin at any batch, so no two may share their rows.
        cx.has_segment_per_batch = members.peers().any(|(_, peer)| peer.is_old);
        // A peer that counts earmarks as usage misses their refund if its link is lost.
        cx.conditions.keeps_units = members.links().all(|(_, link)| link.greeting.reads_earmarks);
    }

    /// Handles what only an earlier release would say. Returns the frame if more is left to do.
    pub(super) fn translate_incoming<'b>(
        &mut self,
        peer: u8,
        frame: PeerFrame<'b>,
    ) -> Result<Option<PeerFrame<'b>>, LinkRefusal> {
        let Self { cx, members, replication, legacy, .. } = self;
        match frame {
            PeerFrame::Ack { next } => replication.sender.handle_ack(cx, members, peer, next),
            _ if members.link(peer).greeting.merges => return Ok(Some(frame)),
            PeerFrame::Batch(batch) => self.handle_old_batch(peer, batch)?,
            PeerFrame::TimedBacklog(timed) => {
                legacy.links[peer].backlog.add(timed.seq, timed.backlog_entries(cx.now_ns))?;
            }
            PeerFrame::Resync(resync) => {
                self.handle_backlog(peer, resync)?;
                return Ok(resync.last.then_some(frame));
            }
            PeerFrame::TimedSnapshot(timed) => {
                legacy.links[peer].states.add(timed.first, timed.snapshot_entries(cx.now_ns))?;
            }
            PeerFrame::SnapshotChunk(chunk) => self.handle_old_chunk(peer, chunk)?,
            PeerFrame::SnapshotRequest(request) => self.handle_old_request(peer, request.positions),
            PeerFrame::Stored(stored) => {
                legacy.stored.handle_frame(cx, members, peer, stored)?;
                if self.joining.is_synced() {
                    self.begin_resyncs();
                }
            }
            PeerFrame::Merge(_) => return Err(LinkRefusal::malformed("a merge of an old peer")),
            _ => return Ok(Some(frame)),
        }
        Ok(None)
    }

    /// Asks a `server` of any release for a starting node's snapshot.
    pub(super) fn request_first_snapshot(&mut self, server: u8) {
        let Self { cx, members, replication, legacy, .. } = self;
        if legacy.snapshot.is_none() {
            legacy.stored.version(cx, members);
            if members.link(server).greeting.merges {
                let base = legacy.stored.is_unversioned.then_some(MergeBase::Theirs);
                let vectors = &mut replication.vectors;
                self.merges.request(cx, members, vectors, server, ChunkScope::All, base);
            } else {
                legacy.request(server, legacy.stored.old_snapshot_base(members));
            }
        }
    }

    pub(super) fn poll_legacy(&mut self) {
        if self.joining.is_synced() {
            self.poll_waiting_batches();
        }
        let Self { cx, members, legacy, .. } = self;
        legacy.stored.poll(cx, members);
        legacy.server.poll(cx, members, self.replication.sender.next_seq());
        if let Some(snapshot) = &mut legacy.snapshot {
            snapshot.poll(cx, members);
        }
    }
}
