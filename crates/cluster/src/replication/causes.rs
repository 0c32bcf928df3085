//! Makes returned units follow the usage that they cancel.
//!
//! A reset or refund may cancel a third node's usage that is still on its way to a peer. There it
//! would find a full bucket, and the usage would count afterwards. So this node first sends the
//! bucket's part, which has both.

use std::collections::BTreeSet;

use limiter::{ChunkScope, Delta, VersionVector, part_of};

use crate::context::NodeContext;
use crate::membership::Membership;
use crate::vectors::VectorExchange;

/// The most parts between two reports. Further returns go without their causes.
const PARTS_PER_REPORT_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct CauseSender {
    /// What all peers that can merge have seen.
    seen: VersionVector,
    parts_left: usize,
}

impl CauseSender {
    /// Takes in the peers' latest reports.
    pub(super) fn refresh(&mut self, vectors: &VectorExchange) {
        (self.seen, self.parts_left) = (vectors.least(vectors.merging()), PARTS_PER_REPORT_MAX);
    }

    /// Notes a new link, whose peer has reported nothing yet.
    pub(super) fn add_link(&mut self) {
        self.seen = VersionVector::default();
    }

    /// Sends the parts that must precede `deltas`, which the history has recorded.
    pub(super) fn send(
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
            let Some(parts_left) = self.parts_left.checked_sub(1) else {
                cx.counts.credits_dropped += 1;
                continue;
            };
            self.parts_left = parts_left;
            let step = (part..part + 1, usize::MAX);
            let chunk =
                cx.limiter.replica().read_chunk(cx.now_ns, step, &self.seen, ChunkScope::Lacking);
            vectors
                .merging()
                .iter()
                .for_each(|peer| vectors.send_chunk(cx, members.link(peer).id, &chunk, false));
        }
    }
}
