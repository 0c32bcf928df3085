//! Makes returned units cancel the same usage on every node. A bucket stops at full, so the order
//! of the batches matters.
//!
//! - A reset or refund may cancel a third node's usage that is still on its way to a peer. So this
//!   node first sends the bucket's part, which has both.
//! - Two nodes may return the same usage at once. A node that has to cut a return short later sends
//!   that part for a comparison, in which the larger usage wins.

use std::collections::{BTreeMap, BTreeSet};

use limiter::replication::{ChunkScope, Delta, VersionVector, part_of};

use crate::context::NodeContext;
use crate::link::membership::Membership;
use crate::link::vectors::VectorExchange;

/// The most parts of causes between two reports. Further returns go without their causes.
const CAUSES_PER_REPORT_MAX: usize = 128;
/// The most parts for a comparison with one report. The others wait.
const COMPARISONS_PER_REPORT_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct ReturnOrder {
    /// What all peers that can merge have seen.
    seen: VersionVector,
    causes_left: usize,
    /// The parts with a cut return, and when the batches that were on their way have arrived.
    to_compare: BTreeMap<u16, u64>,
}

impl ReturnOrder {
    /// Takes in the peers' latest reports.
    pub(super) fn refresh(&mut self, vectors: &VectorExchange) {
        (self.seen, self.causes_left) = (vectors.least(vectors.merging()), CAUSES_PER_REPORT_MAX);
    }

    /// Notes a new link, whose peer has reported nothing yet.
    pub(super) fn add_link(&mut self) {
        self.seen = VersionVector::default();
    }

    /// Sends the parts that must precede `deltas`, which the history has recorded.
    pub(super) fn send_causes(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &VectorExchange,
        deltas: &[Delta],
    ) {
        if vectors.merging().is_empty() {
            return;
        }
        let may_overtake = |delta: &&Delta| {
            delta.spent < 0
                && cx.limiter.replica().may_overtake(cx.now_ns, (cx.incarnation, delta), &self.seen)
        };
        let parts: BTreeSet<_> =
            deltas.iter().filter(may_overtake).map(|it| part_of(it.bucket.hash)).collect();
        for part in parts {
            let Some(causes_left) = self.causes_left.checked_sub(1) else {
                cx.counts.credits_dropped += 1;
                continue;
            };
            self.causes_left = causes_left;
            self.send_part(cx, members, vectors, (part, ChunkScope::Lacking));
        }
    }

    /// Sends the next parts that are due for a comparison. The end of a partition compares all.
    pub(super) fn send_comparisons(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &VectorExchange,
    ) {
        for part in cx.limiter.repairs().take_cut_parts() {
            self.to_compare.entry(part).or_insert(cx.now_ns + cx.timeouts.failure_ns());
        }
        if !members.is_whole() {
            return self.to_compare.clear();
        }
        let mut due: Vec<_> = self.to_compare.iter().map(|(part, ns)| (*ns, *part)).collect();
        due.retain(|(due_ns, _)| *due_ns <= cx.now_ns);
        due.sort_unstable();
        for (_, part) in due.into_iter().take(COMPARISONS_PER_REPORT_MAX) {
            self.to_compare.remove(&part);
            self.send_part(cx, members, vectors, (part, ChunkScope::Lasting));
        }
    }

    fn send_part(
        &self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &VectorExchange,
        (part, scope): (u16, ChunkScope),
    ) {
        let step = (part..part + 1, usize::MAX);
        let chunk = cx.limiter.replica().read_chunk(cx.now_ns, step, &self.seen, scope);
        for peer in vectors.merging().iter() {
            vectors.send_chunk(cx, members.link(peer).id, &chunk, false);
        }
    }
}
