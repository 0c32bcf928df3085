//! Loads a snapshot from an old peer, as if its chunks were those of a merge without any rows.

use limiter::replication::{
    ChunkScope, MergeBase, MergeChunk, OriginVersion, PARTS, SnapshotEntry, VersionVector, part_of,
    segment_end,
};
use wire::peer::{SnapshotChunk, SnapshotHead, SnapshotRequest, write_snapshot_request};

use super::ClusterNode;
use super::backlog::position_of;
use crate::config::MS;
use crate::context::NodeContext;
use crate::event::ClusterEvent;
use crate::link::limits::RuleMap;
use crate::link::membership::Membership;
use crate::output::LinkRefusal;
use crate::repair::merge::count_buckets;

/// A busy server ignores a request.
const REQUEST_EVERY_NS: u64 = 20 * MS;

#[derive(Debug)]
pub(super) struct OldSnapshot {
    pub(super) server: u8,
    /// The snapshot must have the server's batches before this position.
    required: u64,
    base: MergeBase,
    /// Whether this is the state from which the node starts. The first chunk decides that.
    is_first_state: Option<bool>,
    request_at_ns: u64,
    /// Where the next chunk starts, as a rotated hash.
    next_first: u64,
    /// A chunk may end within a part. These are the part's entries so far, and their vector.
    unfinished: Option<(Vec<SnapshotEntry>, VersionVector)>,
    buckets: u64,
    pub(super) progress_ns: u64,
}

impl ClusterNode {
    /// Merges a chunk, if it continues the snapshot that is under way.
    pub(super) fn handle_old_chunk(
        &mut self,
        peer: u8,
        chunk: SnapshotChunk<'_>,
    ) -> Result<(), LinkRefusal> {
        let Self { cx, members, limits, legacy, .. } = self;
        let head = &chunk.head;
        let timed = legacy.links[peer].states.take(head.first)?;
        let Some(snapshot) = legacy.snapshot.as_mut().filter(|it| it.expects(peer, head)) else {
            cx.counts.chunks_ignored += 1;
            return Ok(());
        };
        let entries = limits.to_local_entries(cx, peer, chunk.snapshot_entries().chain(timed));
        let vector = vector_of(cx, members.link(peer).greeting.incarnation, head);
        snapshot.load(cx, limits.rule_map(peer), head, vector, entries);
        if head.last == u64::MAX {
            let buckets = snapshot.buckets;
            cx.counts.buckets_taken += buckets;
            cx.outbox.event(ClusterEvent::Joined { from: members.name(peer), buckets });
            legacy.snapshot = None;
            self.finish_merge(peer, true, head.size as usize, &head.members);
        }
        Ok(())
    }
}

impl OldSnapshot {
    pub(super) fn new(server: u8, required: u64, base: MergeBase) -> Self {
        Self {
            server,
            required,
            base,
            is_first_state: None,
            request_at_ns: 0,
            next_first: 0,
            unfinished: None,
            buckets: 0,
            progress_ns: 0,
        }
    }

    /// Repeats the request until the first chunk arrives.
    pub(super) fn poll(&mut self, cx: &mut NodeContext, members: &Membership) {
        if self.due_ns().is_some_and(|due_ns| due_ns <= cx.now_ns) {
            self.request_at_ns = cx.now_ns + REQUEST_EVERY_NS;
            cx.outbox.send(members.link(self.server).id, |out| {
                write_snapshot_request(out, &SnapshotRequest::default()).expect("it has no names");
            });
        }
    }

    pub(super) fn due_ns(&self) -> Option<u64> {
        (self.next_first == 0).then_some(self.request_at_ns)
    }

    /// Returns whether a chunk from `peer` continues the snapshot.
    fn expects(&self, peer: u8, head: &SnapshotHead) -> bool {
        (peer, head.first) == (self.server, self.next_first)
            && position_of(head.own_next) >= self.required
    }

    /// Merges an expected chunk, which contains `vector`.
    fn load(
        &mut self,
        cx: &NodeContext,
        rule_map: &RuleMap,
        head: &SnapshotHead,
        vector: VersionVector,
        entries: Vec<SnapshotEntry>,
    ) {
        let shared = rule_map.shared();
        let part = |rotated: u64| part_of(rotated.rotate_right(32));
        let mut start = part(head.first);
        let end = head.last.checked_add(1).map_or(PARTS, part);
        self.buckets += count_buckets(&entries);
        let (mut states, first_vector) =
            self.unfinished.take().unwrap_or_else(|| (Vec::new(), vector.clone()));
        states.extend(entries);
        // With the earlier vector, a batch between two chunks counts twice in one part. None is
        // lost.
        for (vector, end) in [(&first_vector, end.min(start + 1)), (&vector, end)] {
            let (parts, scope) = (start..end.max(start), ChunkScope::All);
            let states =
                states.extract_if(.., |it| parts.contains(&part_of(it.bucket.hash))).collect();
            start = parts.end;
            let chunk = MergeChunk { states, ..MergeChunk::new(parts, vector.clone(), scope) };
            let replica = cx.limiter.replica();
            let is_first = *self.is_first_state.get_or_insert_with(|| replica.awaits_first_state());
            let replica = if is_first { replica.loading_whole() } else { replica };
            replica.merge(cx.now_ns, chunk, |it| shared.contains(&it), |_| Some(self.base));
        }
        self.progress_ns = cx.now_ns;
        self.unfinished =
            Some((states, if end == part(head.first) { first_vector } else { vector }));
        self.next_first = head.last.saturating_add(1);
    }
}

/// Returns what a chunk of the peer `server` contains. It names only the latest process of each
/// member, and presumably has all that this node has of the earlier ones.
fn vector_of(cx: &NodeContext, server: u64, head: &SnapshotHead) -> VersionVector {
    let mut vector = cx.limiter.replica().vector();
    let sent = vector.0.remove(&cx.incarnation).map_or(0, |own| own.seen);
    let cursors = head.cursors.iter().map(|it| (it.incarnation, it.next));
    for (origin, next) in cursors.chain([(server, head.own_next)]) {
        let seen = if origin == cx.incarnation { next.min(sent) } else { position_of(next) };
        vector.0.insert(
            origin,
            OriginVersion { seen, dropped: segment_end(seen), active_ns: cx.now_ns },
        );
    }
    vector
}
