//! Requests a snapshot from one synced peer, and loads its chunks into the limiter.
//!
//! Each peer's resync says where its batches begin for this node. The request demands a snapshot
//! that includes all earlier batches.

use std::collections::{BTreeMap, HashMap};

use limiter::{Bucket, LoadMode, Members, Standing, Sum};
use wire::peer::{Cursor, Position, SnapshotHead, SnapshotRequest, write_snapshot_request};

use super::coverage::Coverage;
use super::serve::count_buckets;
use crate::config::MS;
use crate::context::NodeContext;
use crate::greeting::Greeting;
use crate::membership::Membership;
use crate::preamble::CreditNotice;
use crate::replication::BatchSender;
use crate::resync::Resyncs;

const REQUEST_EVERY_NS: u64 = 20 * MS;
/// Each transfer that stalls gives the next more time, up to this factor. A slow link would
/// otherwise never deliver a chunk in time.
const PATIENCE_MAX: u64 = 8;
/// The maximum number of chunks. It allows for one chunk per shard of the server's store.
const CHUNKS_MAX: usize = 65_536;

#[derive(Debug, Default)]
pub(crate) struct SnapshotDownload {
    /// Since when a synced peer has been linked, if any is.
    gather_since_ns: Option<u64>,
    first_request_ns: Option<u64>,
    /// If the node was synced before, the cursors of the peers that it reached then.
    former_group: Option<BTreeMap<u8, Cursor>>,
    transfer: Option<SnapshotTransfer>,
}

/// The attempt to get a snapshot from one peer.
#[derive(Debug, Default)]
pub(super) struct SnapshotTransfer {
    pub(super) server: u8,
    pub(super) coverage: Coverage,
    pub(super) buckets: u64,
    /// The server's credits that wait for late usage.
    pub(super) notices: Vec<CreditNotice>,
    /// Whether the snapshot may already include a part of `own_usage`.
    pub(super) may_double_count: bool,
    /// The usage that a rejoining node adds to the snapshot, once the first chunk has arrived.
    own_usage: Option<HashMap<Bucket, Vec<Sum>>>,
    /// When the transfer began, or its last chunk arrived.
    progress_ns: u64,
    /// The number of transfers that stalled before this one.
    stalls: u64,
    requested_ns: u64,
}

impl SnapshotDownload {
    pub(super) fn new(former_group: Option<BTreeMap<u8, Cursor>>) -> Self {
        Self { former_group, ..Self::default() }
    }

    pub(super) fn is_rejoin(&self) -> bool {
        self.former_group.is_some()
    }

    pub(super) fn take_former_group(&mut self) -> Option<BTreeMap<u8, Cursor>> {
        self.former_group.take()
    }

    /// Abandons the transfer, if any.
    pub(super) fn restart(&mut self, now_ns: u64) {
        self.gather_since_ns.get_or_insert(now_ns);
        self.transfer = None;
    }

    pub(super) fn remove_links(&mut self, now_ns: u64, peers: Members) {
        if self.transfer.as_ref().is_some_and(|transfer| peers.contains(transfer.server)) {
            self.restart(now_ns);
        }
    }

    /// Sends a request if one is due. Returns `false` if no linked peer could serve a snapshot.
    pub(super) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        resyncs: &Resyncs,
        sender: &BatchSender,
    ) -> bool {
        let synced = resyncs.synced();
        if synced.is_empty() {
            self.gather_since_ns = None;
            return false;
        }
        let since_ns = *self.gather_since_ns.get_or_insert(cx.now_ns);
        let has_gathered = cx.elapsed_ns(since_ns) >= cx.timeouts.gather_links_ns()
            || has_all_links(members, synced);
        if has_gathered
            && synced.minus(resyncs.received()).is_empty()
            && let Some(server) = self.next_request(cx, members, sender, synced)
        {
            self.first_request_ns.get_or_insert(cx.now_ns);
            let request = SnapshotRequest { positions: self.required(cx, members, resyncs) };
            cx.outbox.send(members.link(server).id, |out| {
                write_snapshot_request(out, &request).expect("the names come from valid hellos");
            });
        }
        true
    }

    /// Returns `None` if no linked peer could serve a snapshot.
    pub(super) fn due_ns(
        &self,
        cx: &NodeContext,
        members: &Membership,
        resyncs: &Resyncs,
    ) -> Option<u64> {
        let now_ns = cx.now_ns;
        let gathered_ns = self.gather_since_ns? + cx.timeouts.gather_links_ns();
        let mut due_ns =
            self.transfer.as_ref().map_or(now_ns, |it| it.requested_ns + REQUEST_EVERY_NS);
        if !has_all_links(members, resyncs.synced()) {
            due_ns = due_ns.max(gathered_ns);
        }
        // Past that time the node waits for a resync or a chunk, which may never arrive.
        Some(if due_ns > now_ns { due_ns } else { now_ns + REQUEST_EVERY_NS })
    }

    /// Returns whether a chunk from `peer` continues the transfer. It may instead belong to an
    /// earlier snapshot, which began before some peer was linked.
    pub(crate) fn expects(
        &self,
        cx: &NodeContext,
        members: &Membership,
        resyncs: &Resyncs,
        peer: u8,
        head: &SnapshotHead,
    ) -> bool {
        let is_next = self.transfer.as_ref().is_some_and(|transfer| {
            transfer.server == peer
                && transfer.coverage.next_first() == Some(head.first)
                && transfer.coverage.len() < CHUNKS_MAX
        });
        let server = &members.link(peer).greeting;
        is_next && self.required(cx, members, resyncs).iter().all(|it| includes(head, server, it))
    }

    /// Counts the buckets that an expected chunk lists.
    pub(crate) fn count(&mut self, entries: &[Standing]) {
        self.transfer.as_mut().expect("the chunk is expected").buckets += count_buckets(entries);
    }

    /// Loads an expected chunk. `next_seq` is the number of this node's next batch.
    pub(crate) fn load(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        head: &SnapshotHead,
        (entries, mode): (&[Standing], LoadMode),
        notices: Vec<CreditNotice>,
        next_seq: u64,
    ) {
        let transfer = self.transfer.as_mut().expect("the chunk is expected");
        transfer.progress_ns = cx.now_ns;
        transfer.notices.extend(notices);
        if let (Some(group), None) = (&self.former_group, &transfer.own_usage) {
            let included = cursors(members, transfer.server, head);
            transfer.may_double_count = !group.iter().all(|(peer, had)| {
                included
                    .get(peer)
                    .is_some_and(|at| at.incarnation == had.incarnation && at.next >= had.next)
            });
            transfer.save_own_usage(cx, next_seq);
        }
        cx.limiter.replica().restore(cx.now_ns, entries, mode);
        if let Some(own_usage) = &mut transfer.own_usage {
            let sums = entries.iter().filter_map(|entry| own_usage.remove(&entry.bucket));
            cx.limiter.replica().receive_backlog(cx.now_ns, &sums.flatten().collect::<Vec<_>>());
        }
    }

    /// Records which batches a loaded chunk includes. Returns the transfer if it is complete.
    pub(super) fn cover(
        &mut self,
        members: &Membership,
        head: &SnapshotHead,
    ) -> Option<SnapshotTransfer> {
        self.transfer.take_if(|transfer| {
            transfer.coverage.push(head.last, cursors(members, transfer.server, head));
            transfer.coverage.next_first().is_none()
        })
    }

    /// Returns the peer that gets a request now, if any. A silent server is replaced.
    fn next_request(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        sender: &BatchSender,
        synced: Members,
    ) -> Option<u8> {
        if let Some(transfer) = &mut self.transfer {
            if cx.elapsed_ns(transfer.requested_ns) < REQUEST_EVERY_NS {
                return None;
            }
            let chunk_ns = cx.timeouts.chunk_ns(sender.round_trip(transfer.server).smoothed_ns);
            let patience = (transfer.stalls + 1).min(PATIENCE_MAX);
            if cx.elapsed_ns(transfer.progress_ns) < patience * chunk_ns {
                if !transfer.coverage.is_empty() {
                    return None;
                }
                transfer.requested_ns = cx.now_ns;
                return Some(transfer.server);
            }
        }
        let server = self.next_server(cx, members, synced);
        self.transfer = Some(SnapshotTransfer {
            server,
            progress_ns: cx.now_ns,
            stalls: self.transfer.as_ref().map_or(0, |stalled| stalled.stalls + 1),
            requested_ns: cx.now_ns,
            ..SnapshotTransfer::default()
        });
        Some(server)
    }

    /// Returns the `synced` peers in turn, beginning with those of this node's region.
    fn next_server(&self, cx: &NodeContext, members: &Membership, synced: Members) -> u8 {
        // Prefer the former group, because this node knows exactly how much of its usage they have.
        // Any other peer may have received a part of it through a third node.
        let former = self.former_group.iter().flat_map(BTreeMap::keys).copied();
        let preferred: Members = former.filter(|peer| synced.contains(*peer)).collect();
        let candidates = if preferred.is_empty() { synced } else { preferred };
        let rank = |peer: u8| (members.link(peer).greeting.region != cx.config.region, peer);
        let previous = self.transfer.as_ref().map(|transfer| rank(transfer.server));
        let turns = candidates.iter().map(rank).map(|rank| (Some(rank) <= previous, rank));
        let (_, (_, server)) = turns.min().expect("a synced peer is linked");
        server
    }

    /// Returns the usage that the snapshot must include: each synced peer's, up to its link.
    fn required(&self, cx: &NodeContext, members: &Membership, resyncs: &Resyncs) -> Vec<Position> {
        if self
            .first_request_ns
            .is_some_and(|at_ns| cx.elapsed_ns(at_ns) >= cx.timeouts.insist_ns())
        {
            return Vec::new();
        }
        let position = |peer| Position {
            name: members.name(peer),
            incarnation: members.link(peer).greeting.incarnation,
            // A transfer starts after all resyncs, and each new link to a synced peer ends it.
            next: resyncs.batches_start(peer).expect("every synced peer has sent its resync"),
        };
        resyncs.synced().iter().map(position).collect()
    }
}

impl SnapshotTransfer {
    /// Saves the usage that the server lacks, before the snapshot overwrites the levels. That is
    /// its backlog, or all unreplicated usage if it also lacks batches of the former group.
    fn save_own_usage(&mut self, cx: &NodeContext, next_seq: u64) {
        let mut sums = Vec::new();
        if self.may_double_count {
            cx.limiter.replica().collect_unreplicated(cx.now_ns, &mut sums);
        } else {
            cx.limiter.replica().collect_backlog(
                cx.now_ns,
                self.server,
                next_seq,
                usize::MAX,
                &mut sums,
            );
        }
        let own_usage = self.own_usage.insert(HashMap::new());
        for sum in sums {
            own_usage.entry(sum.bucket).or_default().push(sum);
        }
    }
}

/// Returns whether this node is linked to every member that the `synced` peers list.
fn has_all_links(members: &Membership, synced: Members) -> bool {
    let mut listed = synced.iter().flat_map(|peer| &members.link(peer).greeting.members);
    listed.all(|name| members.is_me(name) || members.link_to(name).is_some())
}

/// Returns how much of each member's usage a chunk from `server` includes.
fn cursors(members: &Membership, server: u8, head: &SnapshotHead) -> BTreeMap<u8, Cursor> {
    let others = head.cursors.iter().filter_map(|at| {
        Some((members.index_of(&at.name)?, Cursor { incarnation: at.incarnation, next: at.next }))
    });
    let incarnation = members.link(server).greeting.incarnation;
    others.chain([(server, Cursor { incarnation, next: head.own_next })]).collect()
}

/// Returns whether a chunk from `server` includes every batch before `position`.
fn includes(head: &SnapshotHead, server: &Greeting, position: &Position) -> bool {
    if position.name == server.node {
        return position.incarnation == server.incarnation && head.own_next >= position.next;
    }
    let mut cursors = head.cursors.iter().filter(|cursor| cursor.name == position.name);
    cursors.any(|cursor| cursor.incarnation == position.incarnation && cursor.next >= position.next)
}
