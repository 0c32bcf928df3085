//! Receives the chunks of one peer, and merges them into the limiter.

use limiter::internals::{
    ChunkScope, MergeBase, MergeChunk, Replica, SavedBucket, SnapshotEntry, TailRow, VersionVector,
};
use wire::peer::MergeStep;

use super::queue::count_buckets;
use crate::config::LinkId;
use crate::context::NodeContext;
use crate::event::ClusterEvent;
use crate::link::limits::RuleMap;
use crate::link::membership::Membership;
use crate::link::vectors::send_step;
use crate::output::LinkRefusal;
use crate::repair::preamble::{CHUNK_ENTRIES_MAX, Preamble};

#[derive(Debug, Default)]
pub(crate) struct MergeDownload {
    /// The states, the remembered usage and the rows of the next chunk.
    pub(crate) states: Preamble<SnapshotEntry, CHUNK_ENTRIES_MAX>,
    /// Its frames name no chunk, so their number is always 0.
    pub(crate) remembered: Preamble<SavedBucket, CHUNK_ENTRIES_MAX>,
    rows: Vec<TailRow>,
    request: Option<MergeRequest>,
}

#[derive(Debug)]
pub(crate) struct MergeRequest {
    pub(crate) scope: ChunkScope,
    /// The base that applies whatever the vectors suggest.
    base: Option<MergeBase>,
    since_ns: u64,
    pub(super) buckets: u64,
    has_forked: bool,
    /// Whether a comparison has left out some of the peer's buckets, which a later one may take.
    pub(super) has_skipped: bool,
    /// Whether this is the state from which the node starts.
    is_first_state: bool,
    /// Whether the peer had a gap in any chunk.
    pub(crate) has_gap: bool,
    /// The gaps that it had, if the merge covers all limits of this node.
    their_gaps: Option<VersionVector>,
}

impl MergeRequest {
    fn new(cx: &NodeContext, scope: ChunkScope) -> Self {
        Self {
            scope,
            base: None,
            since_ns: cx.now_ns,
            buckets: 0,
            has_forked: false,
            has_skipped: false,
            is_first_state: scope == ChunkScope::All && cx.limiter.replica().awaits_first_state(),
            has_gap: false,
            their_gaps: Some(VersionVector::default()),
        }
    }

    fn is_urgent(&self) -> bool {
        self.scope != ChunkScope::AntiEntropy
    }

    /// Records what `chunk` means for this node's gap, which [`MergeDownload::finish`] may close.
    fn track_gap(
        &mut self,
        now_ns: u64,
        replica: &Replica<'_>,
        rule_map: &RuleMap,
        chunk: &MergeChunk,
    ) {
        self.has_gap |= replica.is_gap_in(now_ns, &chunk.vector);
        self.their_gaps.iter_mut().for_each(|gaps| gaps.add_gaps(&chunk.vector));
        // After a snapshot, this node counts the peer's batches as seen, including the usage for which
        // the peer had no room.
        if self.is_urgent() && chunk.scope == ChunkScope::All {
            replica.inherit_gap(now_ns, &chunk.vector);
        }
        // This node's gap may be in a limit that the peer lacks, so this merge must not close it.
        if !rule_map.unknown_there.is_empty() {
            self.their_gaps = None;
        }
    }
}

/// Why a chunk has arrived. That decides how much it may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChunkPurpose {
    /// This node has asked for a catch-up or a snapshot.
    Urgent { forced_base: Option<MergeBase> },
    /// This node has asked for a comparison or a fetch, or the peer sends [listed](super::queue)
    /// buckets of its own accord.
    Comparison,
    /// The peer is about to return units, and first sends the usage that they cancel.
    Unrequested,
}

impl ChunkPurpose {
    /// Returns the base for parts whose vectors suggest `suggested`. `None` leaves them as they are.
    fn choose_base(self, suggested: MergeBase) -> Option<MergeBase> {
        match self {
            // The node has asked because it needs these batches, so it accepts even a fork.
            Self::Urgent { forced_base } => Some(forced_base.unwrap_or(suggested)),
            // A fork loses usage, and the missing batches may be on their way.
            Self::Comparison if suggested == MergeBase::Fork => None,
            // The peer's buckets must not replace this node's unasked, because a starting node has
            // yet to decide what becomes of its stored usage.
            Self::Unrequested if suggested.needs_snapshot() => None,
            Self::Comparison | Self::Unrequested => Some(suggested),
        }
    }
}

impl MergeDownload {
    /// Returns the scope of the open request, if any.
    pub(super) fn scope(&self) -> Option<ChunkScope> {
        self.request.as_ref().map(|request| request.scope)
    }

    /// Returns the scope and the start of the open request, unless that is a comparison.
    pub(super) fn urgent(&self) -> Option<(ChunkScope, u64)> {
        let request = self.request.as_ref().filter(|request| request.is_urgent())?;
        Some((request.scope, request.since_ns))
    }

    /// Sends a request, which replaces any open one.
    pub(super) fn request(
        &mut self,
        cx: &mut NodeContext,
        link: LinkId,
        scope: ChunkScope,
        base: Option<MergeBase>,
    ) {
        send_step(cx, link, &MergeStep::Request(scope));
        self.request = Some(MergeRequest { base, ..MergeRequest::new(cx, scope) });
    }

    /// Asks for a comparison of `rules`.
    pub(super) fn fetch(&mut self, cx: &mut NodeContext, link: LinkId, rules: Vec<u16>) {
        let scope = ChunkScope::AntiEntropy;
        send_step(cx, link, &MergeStep::Fetch(rules));
        // This node's gap may be in another rule.
        self.request = Some(MergeRequest { their_gaps: None, ..MergeRequest::new(cx, scope) });
    }

    pub(crate) fn add_rows(
        &mut self,
        cx: &mut NodeContext,
        rule_map: &RuleMap,
        rows: &[TailRow],
    ) -> Result<(), LinkRefusal> {
        if self.rows.len() + rows.len() > CHUNK_ENTRIES_MAX {
            return Err(LinkRefusal::malformed("too many rows in a chunk"));
        }
        cx.counts.entries_received += rows.len() as u64;
        let replica = cx.limiter.replica();
        for row in rows {
            match rule_map.bucket(row.bucket) {
                Some(bucket) => self.rows.push(TailRow { bucket, ..*row }),
                // A retired bucket may take a return twice. The peer repairs that when the limit is back.
                None if row.units < 0 && row.position >= replica.version(row.origin).seen => {
                    replica.add_retired(cx.now_ns, row.bucket.hash, row.units, row.when);
                }
                None => {}
            }
        }
        Ok(())
    }

    /// Merges `chunk` into the limiter, with the rows that preceded it. Returns whether it has replaced
    /// this node's usage.
    ///
    /// 1. It finds the [purpose](ChunkPurpose) of the chunk. A chunk does not name its request, so one
    ///    that `is_requested` counts towards whichever request is open.
    /// 2. It notes in that request what the chunk means for gaps, and how many buckets it has.
    /// 3. The limiter compares the vectors of the chunk's parts, and suggests a *base*: the side to whose
    ///    usage it would add the other side's rows. The purpose [decides](ChunkPurpose::choose_base)
    ///    whether it merges those parts.
    /// 4. It notes in the open request whether parts have forked, or were not compared.
    ///
    /// The scope of the chunk may differ from that of the request. A peer whose tail turns out not to be
    /// enough sends all buckets of those parts instead. Only with such a chunk does the limiter accept a
    /// base that [needs a snapshot](MergeBase::needs_snapshot), whatever the purpose.
    pub(crate) fn merge(
        &mut self,
        cx: &NodeContext,
        rule_map: &RuleMap,
        mut chunk: MergeChunk,
        is_requested: bool,
    ) -> bool {
        chunk.rows = std::mem::take(&mut self.rows);
        // No peer can know more of this node's batches than it has sent.
        let sent = cx.limiter.replica().version(cx.incarnation).seen;
        if let Some(version) = chunk.vector.0.get_mut(&cx.incarnation) {
            version.seen = version.seen.min(sent);
        }

        let purpose = self.purpose_of_chunk(is_requested);
        let mut replica = cx.limiter.replica();
        if is_requested && let Some(request) = &mut self.request {
            request.track_gap(cx.now_ns, &replica, rule_map, &chunk);
            // A starting node has next to no buckets of its own, so the snapshot may fill its store.
            if request.is_first_state {
                replica = replica.loading_whole();
            }
            if request.is_urgent() {
                request.buckets += count_buckets(&chunk.states);
            }
        }

        let mut has_forked = false;
        let mut has_replaced = false;
        let is_snapshot = chunk.scope == ChunkScope::All;
        let mut has_skipped = has_incomparable_bucket(cx, &chunk);
        let choose_base = |suggested: MergeBase| {
            let base = purpose.choose_base(suggested);
            has_forked |= base == Some(MergeBase::Fork);
            has_replaced |= is_snapshot && base == Some(MergeBase::Theirs);
            // The limiter compares two buckets only if each side can catch up with the other.
            has_skipped |= purpose == ChunkPurpose::Comparison && suggested != MergeBase::Either;
            base
        };
        let shared = rule_map.shared();
        chunk.differing_rules = rule_map.differing_rules();
        replica.merge(cx.now_ns, chunk, |rule_number| shared.contains(&rule_number), choose_base);

        // At the end of the request, the node warns of a fork, and repeats a fetch that has skipped.
        if let Some(request) = &mut self.request {
            request.has_forked |= has_forked;
            request.has_skipped |= has_skipped;
        }
        has_replaced
    }

    fn purpose_of_chunk(&self, is_requested: bool) -> ChunkPurpose {
        if !is_requested {
            return ChunkPurpose::Unrequested;
        }
        match &self.request {
            Some(request) if request.is_urgent() => {
                ChunkPurpose::Urgent { forced_base: request.base }
            }
            // Listed buckets need no open request. Their chunks say that they are requested so that
            // this node confirms them.
            Some(_) | None => ChunkPurpose::Comparison,
        }
    }

    /// Returns `None` if the end belongs to a request that a later one has replaced.
    pub(super) fn finish(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
    ) -> Option<MergeRequest> {
        let request = self.request.take()?;
        let MergeRequest { scope, buckets, has_forked, since_ns, .. } = request;
        if let Some(theirs) = request.their_gaps.as_ref().filter(|_| scope != ChunkScope::CatchUp) {
            cx.limiter.replica().close_gaps(cx.now_ns, since_ns, theirs);
        }
        cx.counts.merges += u64::from(scope != ChunkScope::AntiEntropy);
        if has_forked {
            cx.counts.forks += 1;
            cx.outbox.event(ClusterEvent::Forked { peer: members.name(peer) });
        }
        if scope == ChunkScope::All {
            cx.counts.buckets_taken += buckets;
            cx.outbox.event(ClusterEvent::Joined { from: members.name(peer), buckets });
        }
        Some(request)
    }
}

/// Returns whether the limiter will leave a bucket of `chunk` out of a comparison, because the peer may
/// still count it in other ticks.
fn has_incomparable_bucket(cx: &NodeContext, chunk: &MergeChunk) -> bool {
    let has_new_ticks =
        |entry: &SnapshotEntry| cx.limiter.repairs().has_new_ticks(cx.now_ns, entry.bucket);
    chunk.scope == ChunkScope::AntiEntropy && chunk.states.iter().any(has_new_ticks)
}
