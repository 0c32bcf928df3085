//! Receives the chunks of one peer, and merges them into the limiter.

use limiter::replication::{
    ChunkScope, MergeBase, MergeChunk, SavedBucket, SnapshotEntry, TailRow,
};
use wire::peer::MergeStep;

use super::queue::count_buckets;
use crate::config::LinkId;
use crate::context::NodeContext;
use crate::event::ClusterEvent;
use crate::link::limits::RuleMap;
use crate::link::membership::{Membership, PeerLink};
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
    /// The changes of this node's gap at the time of the request, if the peer has all its limits.
    gap_changes: Option<u64>,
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
            gap_changes: Some(cx.limiter.replica().gap_changes(cx.now_ns)),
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
        let request = self.request.as_ref().filter(|it| it.scope != ChunkScope::AntiEntropy)?;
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

    /// Asks for a comparison of `rules`. An earlier release can only compare all.
    pub(super) fn fetch(&mut self, cx: &mut NodeContext, link: &PeerLink, rules: Vec<u16>) {
        let scope = ChunkScope::AntiEntropy;
        let step =
            if link.greeting.fetches { MergeStep::Fetch(rules) } else { MergeStep::Request(scope) };
        send_step(cx, link.id, &step);
        // This node's gap may be in another rule.
        self.request = Some(MergeRequest { gap_changes: None, ..MergeRequest::new(cx, scope) });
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
        self.rows.extend(
            rows.iter()
                .filter_map(|row| Some(TailRow { bucket: rule_map.bucket(row.bucket)?, ..*row })),
        );
        Ok(())
    }

    /// Merges `chunk` with the rows that preceded it.
    pub(crate) fn merge(
        &mut self,
        cx: &NodeContext,
        rule_map: &RuleMap,
        mut chunk: MergeChunk,
        is_requested: bool,
    ) {
        chunk.rows = std::mem::take(&mut self.rows);
        // No peer can know more of this node's batches than it has sent.
        let sent = cx.limiter.replica().version(cx.incarnation).seen;
        chunk.vector.0.entry(cx.incarnation).and_modify(|it| it.seen = it.seen.min(sent));
        let mut replica = cx.limiter.replica();
        if let Some(request) = self.request.as_mut().filter(|_| is_requested) {
            request.has_gap |= replica.is_gap_in(cx.now_ns, &chunk.vector);
            if request.scope != ChunkScope::AntiEntropy && chunk.scope == ChunkScope::All {
                replica.inherit_gap(cx.now_ns, &chunk.vector);
            }
            request.gap_changes.take_if(|_| !rule_map.unknown_there.is_empty());
            if request.is_first_state {
                replica = replica.loading_whole();
            }
        }
        let is_urgent =
            |it: &&mut MergeRequest| is_requested && it.scope != ChunkScope::AntiEntropy;
        let (mut request, shared) = (self.request.as_mut().filter(is_urgent), rule_map.shared());
        if let Some(request) = &mut request {
            request.buckets += count_buckets(&chunk.states);
        }
        let has_new_ticks =
            |it: &SnapshotEntry| cx.limiter.repairs().has_new_ticks(cx.now_ns, it.bucket);
        let mut has_skipped =
            chunk.scope == ChunkScope::AntiEntropy && chunk.states.iter().any(has_new_ticks);
        let choose = |base: MergeBase| match &mut request {
            Some(request) => {
                let base = request.base.unwrap_or(base);
                request.has_forked |= base == MergeBase::Fork;
                Some(base)
            }
            // A fork loses usage, and the missing batches may be on their way.
            None if is_requested => {
                has_skipped |= base != MergeBase::Either;
                Some(base).filter(|base| *base != MergeBase::Fork)
            }
            // A starting node has yet to decide what becomes of its stored usage.
            None => Some(base).filter(|base| !base.needs_snapshot()),
        };
        replica.merge(cx.now_ns, chunk, |rule_number| shared.contains(&rule_number), choose);
        if let Some(request) = &mut self.request {
            request.has_skipped |= has_skipped;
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
        let MergeRequest { scope, buckets, has_forked, has_gap, gap_changes, .. } = request;
        if scope != ChunkScope::CatchUp
            && !has_gap
            && members.link(peer).greeting.reports_gaps()
            && gap_changes == Some(cx.limiter.replica().gap_changes(cx.now_ns))
        {
            cx.limiter.replica().close_gap();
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
