//! Answers the peers' requests for a merge, one chunk at a time.

use limiter::replication::{ChunkScope, Members, PARTS, SnapshotEntry};
use wire::peer::MergeStep;

use crate::config::MS;
use crate::context::NodeContext;
use crate::link::membership::{Membership, PerLink};
use crate::link::vectors::{VectorExchange, send_step};

/// A chunk ends after this many states and rows. That is about 50 kB, and a millisecond of work.
const CHUNK_ENTRIES: usize = 2_048;
/// The pause after that many entries, which leaves time for batches.
const PAUSE_NS: u64 = MS;
/// The pause in a comparison, which makes 40,000 buckets a second.
const COMPARISON_PAUSE_NS: u64 = 50 * MS;
/// A node with a gap compares in chunks of this size, at 5,000 buckets a second. Full tables keep
/// different keys of a flood, so its peer must evict for most of them while deferred checks wait.
const SMALL_CHUNK_ENTRIES: usize = 256;
/// The chunks that a peer may have yet to merge. Batches wait behind them on the stream.
const OPEN_CHUNKS_MAX: usize = 16;
/// The same for a reachable peer, whose acknowledgements free this node's shares.
const OPEN_CHUNKS_REACHABLE_MAX: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct MergeUploads {
    uploads: PerLink<MergeUpload>,
    /// When the next chunk of any upload may go.
    due_ns: u64,
    /// When any upload other than a comparison last advanced.
    progress_ns: u64,
}

#[derive(Debug)]
struct MergeUpload {
    scope: ChunkScope,
    next_part: u16,
    open_chunks: usize,
    due_ns: u64,
}

impl MergeUploads {
    /// Starts an upload to `peer`, in place of any other.
    pub(crate) fn handle_request(&mut self, cx: &mut NodeContext, peer: u8, scope: ChunkScope) {
        let open_chunks = self.uploads.take(peer).map_or(0, |old| old.open_chunks);
        self.uploads
            .insert(peer, MergeUpload { scope, next_part: 0, open_chunks, due_ns: cx.now_ns });
        cx.counts.snapshots_served += u64::from(scope == ChunkScope::All);
    }

    pub(crate) fn handle_taken(&mut self, now_ns: u64, peer: u8) {
        let Some(mut upload) = self.uploads.take(peer) else { return };
        if upload.scope != ChunkScope::Lasting {
            self.progress_ns = now_ns;
        }
        upload.open_chunks = upload.open_chunks.saturating_sub(1);
        if upload.open_chunks > 0 || upload.next_part < PARTS {
            self.uploads.insert(peer, upload);
        }
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.uploads.remove(peers);
    }

    /// Returns the peers that have yet to merge some of this node's chunks.
    pub(crate) fn busy(&self) -> Members {
        self.uploads.members()
    }

    pub(crate) fn progress_ns(&self) -> u64 {
        self.progress_ns
    }

    /// Sends the chunks that are due, longest waiting first.
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &VectorExchange,
    ) {
        let mut entries = 0;
        while let Some((_, peer)) = self.next(members).filter(|(due_ns, _)| *due_ns <= cx.now_ns) {
            let (upload, link) = (&mut self.uploads[peer], members.link(peer).id);
            let is_comparison = upload.scope == ChunkScope::Lasting;
            let is_small = is_comparison && cx.limiter.replica().has_gap(cx.now_ns);
            let chunk_entries = if is_small { SMALL_CHUNK_ENTRIES } else { CHUNK_ENTRIES };
            let step = (upload.next_part..PARTS, chunk_entries);
            let chunk = cx.limiter.replica().read_chunk(
                cx.now_ns,
                step,
                &vectors.of(peer).vector,
                upload.scope,
            );
            vectors.send_chunk(cx, link, &chunk, true);
            cx.counts.buckets_given += count_buckets(&chunk.states);
            // A single part of a large store can have several chunks' worth of entries.
            let size = chunk.states.len() + chunk.rows.len();
            let pause_ns =
                COMPARISON_PAUSE_NS * size.max(chunk_entries) as u64 / chunk_entries as u64;
            let pause_ns = if is_comparison { pause_ns } else { 0 };
            (upload.next_part, upload.due_ns) = (chunk.parts.end, cx.now_ns + pause_ns);
            upload.open_chunks += 1;
            if upload.next_part == PARTS {
                let size = u8::try_from(members.size()).expect("a cluster is small");
                send_step(cx, link, &MergeStep::End { size, members: members.names() });
            }
            entries += size;
            if entries >= CHUNK_ENTRIES {
                self.due_ns = cx.now_ns + PAUSE_NS;
            }
        }
    }

    pub(crate) fn due_ns(&self, members: &Membership) -> Option<u64> {
        self.next(members).map(|(due_ns, _)| due_ns)
    }

    /// Returns when the next chunk may go, and to which peer.
    fn next(&self, members: &Membership) -> Option<(u64, u8)> {
        let ready = self.uploads.members().iter().filter_map(|peer| {
            let MergeUpload { next_part, open_chunks, due_ns, .. } = self.uploads[peer];
            let is_reachable = members.reachable().contains(peer);
            let open_max = if is_reachable { OPEN_CHUNKS_REACHABLE_MAX } else { OPEN_CHUNKS_MAX };
            (next_part < PARTS && open_chunks < open_max).then_some((due_ns, peer))
        });
        ready.min().map(|(due_ns, peer)| (due_ns.max(self.due_ns), peer))
    }
}

/// Counts the buckets in `entries`, where those of one bucket are adjacent.
pub(crate) fn count_buckets(entries: &[SnapshotEntry]) -> u64 {
    entries.chunk_by(|a, b| a.bucket == b.bucket).count() as u64
}
