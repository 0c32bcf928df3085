//! Reports this node's version vector to the peers, and sends chunks relative to those reports.

use std::sync::Arc;

use compact::{CompactSort, SortedMap};
use limiter::internals::{
    BatchPlace, Members, MergeChunk, ORIGINS_MAX, TailRow, VersionVector, member_id,
};
use wire::peer::{
    MERGE_REMEMBERED_MAX, MergeStep, OriginVersions, write_merge, write_merge_rows,
    write_timed_snapshot,
};

use super::limits::send_parameters;
use super::membership::{Membership, PeerLink, PerLink};
use crate::config::LinkId;
use crate::context::NodeContext;
use crate::output::{Channel, LinkRefusal, encode};

/// The vectors of this node and of the linked peers.
#[derive(Debug, Default)]
pub(crate) struct VectorExchange {
    /// What this node has reported. Every link has the same reports.
    reported: VersionVector,
    reported_retention_ns: u64,
    reported_links: Vec<u64>,
    /// Since when each of the [indirect](Self::indirect) nodes has been that.
    indirect_since_ns: SortedMap<u64, u64>,
    reviewed_ns: u64,
    peers: PerLink<PeerVector>,
}

/// What a peer has reported.
#[derive(Debug, Default)]
pub(crate) struct PeerVector {
    pub(crate) vector: VersionVector,
    retain_until_ns: u64,
    /// The peer's own position after the frames that have arrived. `None` before its first report.
    pub(crate) position: Option<u64>,
    /// The member ids of the nodes with which it has a link.
    links: Vec<u64>,
}

impl VectorExchange {
    /// Returns the linked peers that have been sent the first report.
    pub(crate) fn merging(&self) -> Members {
        self.peers.members()
    }

    pub(crate) fn of(&self, peer: u8) -> &PeerVector {
        &self.peers[peer]
    }

    /// Returns until when `peer` retains its tail. A peer without a vector has none.
    pub(crate) fn retain_until_ns(&self, peer: u8) -> u64 {
        self.peers.get(peer).map_or(0, |it| it.retain_until_ns)
    }

    /// Returns whether `peer` lacks usage that it had no room for, once it has reported.
    pub(crate) fn has_gap(&self, cx: &NodeContext, peer: u8) -> Option<bool> {
        let PeerVector { vector, position, .. } = self.peers.get(peer)?;
        position.map(|_| cx.limiter.replica().is_gap_in(cx.now_ns, vector))
    }

    /// Returns the origin and the [position](PeerVector::position) of each peer.
    pub(crate) fn delivered(&self, members: &Membership) -> Vec<(u64, u64)> {
        let origin = |peer| members.link(peer).greeting.incarnation;
        self.peers.iter().filter_map(|(peer, it)| Some((origin(peer), it.position?))).collect()
    }

    /// Returns the member ids of the nodes that have a link with a peer, but none with this node.
    pub(crate) fn indirect(&self, cx: &NodeContext, members: &Membership) -> Vec<u64> {
        let (me, direct) = (member_id(&cx.config.node), linked_ids(members));
        let all = self.peers.iter().flat_map(|(_, peer)| peer.links.iter().copied());
        let mut ids: Vec<_> =
            all.filter(|id| *id != me && direct.binary_search(id).is_err()).collect();
        ids.compact_sort();
        ids.dedup();
        ids
    }

    /// Looks for indirect nodes again. Call this once per report.
    pub(crate) fn review_links(&mut self, cx: &NodeContext, members: &Membership) {
        let since = |id| (id, self.indirect_since_ns.get(&id).copied().unwrap_or(cx.now_ns));
        self.indirect_since_ns = self.indirect(cx, members).into_iter().map(since).collect();
        self.reviewed_ns = cx.now_ns;
    }

    /// Returns since when each indirect node has been that.
    pub(crate) fn indirect_since_ns(&self) -> impl Iterator<Item = u64> {
        self.indirect_since_ns.values().copied()
    }

    /// Returns for how long this node has missed each node that its peers reach. It leaves out times
    /// below the failure timeout, because links never begin or end everywhere at once.
    pub(crate) fn missed_for_ns(&self, cx: &NodeContext) -> impl Iterator<Item = u64> {
        let times = self.indirect_since_ns().map(|ns| self.reviewed_ns.saturating_sub(ns));
        times.filter(|ns| *ns >= cx.timeouts().failure_ns())
    }

    /// Returns what all of `peers` have seen, or this node's own vector if there are none.
    pub(crate) fn least(&self, peers: Members) -> VersionVector {
        let mut least = self.reported.clone();
        for (_, peer) in self.peers.iter().filter(|(index, _)| peers.contains(*index)) {
            least
                .0
                .iter_mut()
                .for_each(|(origin, it)| it.seen = it.seen.min(peer.vector.of(*origin).seen));
        }
        least
    }

    /// Begins the link with a full report, which precedes this node's batches.
    pub(crate) fn add_link(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        retain_until_ns: u64,
    ) {
        self.indirect_since_ns.remove(&member_id(&members.name(peer)));
        self.report(cx, members, retain_until_ns);
        let changes = self.reported.changes(&VersionVector::default());
        send_step(cx, members.link(peer).id, &MergeStep::Report { changes, retain_until_ns });
        send_step(cx, members.link(peer).id, &MergeStep::Links(self.reported_links.clone()));
        self.peers.insert(peer, PeerVector { retain_until_ns: u64::MAX, ..PeerVector::default() });
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.peers.remove(peers);
    }

    /// Reports what has changed since the last report, if anything.
    pub(crate) fn report(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        retain_until_ns: u64,
    ) {
        let vector = cx.limiter.replica().vector();
        let changes = vector.changes(&self.reported);
        self.reported = vector;
        let is_same_retention =
            std::mem::replace(&mut self.reported_retention_ns, retain_until_ns) == retain_until_ns;
        if !(changes.is_empty() && is_same_retention) {
            self.broadcast(cx, members, &MergeStep::Report { changes, retain_until_ns });
        }
        self.report_links(cx, members);
    }

    /// Reports this node's links, if they have changed.
    pub(crate) fn report_links(&mut self, cx: &mut NodeContext, members: &Membership) {
        let links = linked_ids(members);
        if links != self.reported_links {
            self.reported_links.clone_from(&links);
            self.broadcast(cx, members, &MergeStep::Links(links));
        }
    }

    fn broadcast(&self, cx: &mut NodeContext, members: &Membership, step: &MergeStep) {
        let frame = encode(|out| write_merge(out, cx.now_ns, step));
        for peer in self.merging().iter() {
            cx.outbox.send_frame(members.link(peer).id, Channel::Ordered, Arc::clone(&frame));
        }
    }

    pub(crate) fn handle_links(&mut self, peer: u8, links: Vec<u64>) {
        self.peers[peer].links = links;
    }

    /// Like [`Self::report`], without any change of the retention.
    pub(crate) fn report_vector(&mut self, cx: &mut NodeContext, members: &Membership) {
        self.report(cx, members, self.reported_retention_ns);
    }

    pub(crate) fn handle_report(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        peer: u8,
        (changes, retain_until_ns): (OriginVersions, u64),
    ) -> Result<(), LinkRefusal> {
        let (state, origin) = (&mut self.peers[peer], members.link(peer).greeting.incarnation);
        state.vector.0.extend(changes);
        state.retain_until_ns = retain_until_ns;
        if state.vector.0.len() > ORIGINS_MAX {
            let since_ns = cx.limiter.replica().horizon_ns(cx.now_ns);
            state.vector.0.retain(|_, it| it.active_ns >= since_ns);
        }
        if state.vector.0.len() > ORIGINS_MAX {
            return Err(LinkRefusal::malformed("too many origins"));
        }
        // A peer that closes a segment skips positions, like a batch without usage.
        let position = state.vector.of(origin).seen;
        if let Some(previous) = state.position.filter(|previous| *previous < position) {
            let place = BatchPlace { origin, previous, positions: previous..position };
            cx.limiter.replica().record(cx.now_ns, &place, &[]);
        }
        state.position = state.position.max(Some(position));
        Ok(())
    }

    /// Returns the place of the batch `seq` of `peer`, which is its next frame.
    pub(crate) fn place_batch(
        &mut self,
        members: &Membership,
        peer: u8,
        seq: u64,
    ) -> Result<BatchPlace, LinkRefusal> {
        let (position, end) = (&mut self.peers[peer].position, seq.saturating_add(1));
        let previous = position
            .replace(end)
            .ok_or_else(|| LinkRefusal::malformed("a batch before the report"))?;
        let origin = members.link(peer).greeting.incarnation;
        Ok(BatchPlace { origin, previous, positions: seq..end })
    }

    /// Sends `chunk` on the ordered stream, so that the peer can apply every batch that follows it.
    pub(crate) fn send_chunk(
        &self,
        cx: &mut NodeContext,
        peer: &PeerLink,
        chunk: &MergeChunk,
        is_requested: bool,
    ) {
        let link = peer.id;
        let (now_ns, first) = (cx.now_ns, chunk.parts.start.into());
        let buckets =
            chunk.states.iter().map(|it| it.bucket).chain(chunk.rows.iter().map(|it| it.bucket));
        send_parameters(cx, [link], Channel::Ordered, buckets);
        cx.outbox.send_list(link, Channel::Ordered, &chunk.states, |out, states| {
            write_timed_snapshot(out, first, now_ns, states)
        });
        send_rows(cx, link, &chunk.rows);
        send_rows(cx, link, &chunk.remembered_rows);
        let lists = [&chunk.remembered, &chunk.presents];
        for buckets in lists.into_iter().flat_map(|it| it.chunks(MERGE_REMEMBERED_MAX)) {
            send_step(cx, link, &MergeStep::Remembered(buckets.to_vec()));
        }
        let (parts, changes) = (chunk.parts.clone(), chunk.vector.changes(&self.reported));
        send_step(cx, link, &MergeStep::Chunk { parts, changes, scope: chunk.scope, is_requested });
    }
}

fn send_rows(cx: &mut NodeContext, link: LinkId, rows: &[TailRow]) {
    let now_ns = cx.now_ns;
    cx.outbox
        .send_list(link, Channel::Ordered, rows, |out, rows| write_merge_rows(out, now_ns, rows));
    cx.counts.entries_sent += rows.len() as u64;
}

/// Returns the sorted member ids of the linked peers.
fn linked_ids(members: &Membership) -> Vec<u64> {
    let mut ids: Vec<_> = members.links().map(|(_, it)| member_id(&it.greeting.node)).collect();
    ids.compact_sort();
    ids
}

pub(crate) fn send_step(cx: &mut NodeContext, link: LinkId, step: &MergeStep) {
    let now_ns = cx.now_ns;
    cx.outbox.send(link, |out| write_merge(out, now_ns, step));
}
