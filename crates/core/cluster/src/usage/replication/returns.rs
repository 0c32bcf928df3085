//! Makes returned units cancel the same usage on every node. A bucket stops at full, so the order
//! of the batches matters.
//!
//! A reset or refund may cancel a third node's usage that is still on its way to a peer. So this
//! node first sends the bucket's part, which has both. It cannot wait in the queue of repairs.

use std::collections::BTreeSet;

use limiter::internals::{ChunkScope, Delta, VersionVector, part_of};

use crate::context::NodeContext;
use crate::link::membership::Membership;
use crate::link::vectors::VectorExchange;

/// The most parts of causes between two reports. Further returns go without their causes.
const CAUSES_PER_REPORT_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct ReturnOrder {
    /// What all linked peers have seen.
    seen: VersionVector,
    causes_left: usize,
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
        let mut returns: Vec<_> = deltas.iter().filter(|it| it.spent < 0).collect();
        // The reset of a log has many deltas, and the answer is the same for each.
        returns.dedup_by_key(|it| it.bucket);
        let may_overtake = |delta: &&Delta| {
            cx.limiter.replica().may_overtake(cx.now_ns, (cx.incarnation, delta), &self.seen)
        };
        let parts: BTreeSet<_> =
            returns.into_iter().filter(may_overtake).map(|it| part_of(it.bucket.hash)).collect();
        for part in parts {
            let Some(causes_left) = self.causes_left.checked_sub(1) else {
                cx.counts.credits_dropped += 1;
                continue;
            };
            self.causes_left = causes_left;
            let step = (part..part + 1, usize::MAX);
            let chunk =
                cx.limiter.replica().read_chunk(cx.now_ns, step, &self.seen, ChunkScope::CatchUp);
            for peer in vectors.merging().iter() {
                vectors.send_chunk(cx, members.link(peer), &chunk, false);
            }
        }
    }
}
