//! Makes returned units cancel the same usage on every node. A bucket stops at full, so a return must
//! not arrive before that usage.
//!
//! A refund may cancel a third node's usage that is still on its way to a peer. So this node first sends
//! the bucket's part, which has both. A reset is in no batch, and always goes in such a chunk. Neither
//! should wait in the queue of repairs.

use compact::SortedMap;
use limiter::internals::{BucketId, ChunkScope, Delta, VersionVector, part_of};

use crate::context::NodeContext;
use crate::link::membership::Membership;
use crate::link::vectors::VectorExchange;

/// The most parts between two reports. Further refunds go without their causes, and further resets wait
/// in the queue of repairs.
const PARTS_PER_REPORT_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct ReturnOrder {
    /// What all linked peers have seen.
    seen: VersionVector,
    parts_left: usize,
}

impl ReturnOrder {
    /// Takes in the peers' latest reports.
    pub(super) fn refresh(&mut self, vectors: &VectorExchange) {
        (self.seen, self.parts_left) = (vectors.least(vectors.merging()), PARTS_PER_REPORT_MAX);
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
        // A return to a log has many deltas, and the answer is the same for each.
        returns.dedup_by_key(|it| it.bucket);
        let may_overtake = |delta: &&Delta| {
            cx.limiter.replica().may_overtake(cx.now_ns, (cx.incarnation, delta), &self.seen)
        };
        let buckets: Vec<_> =
            returns.into_iter().filter(may_overtake).map(|it| it.bucket).collect();
        cx.counts.credits_dropped += self.send_parts(cx, members, vectors, &buckets).len() as u64;
    }

    /// Sends `buckets` with all batches of their parts that a peer may lack. Returns those that exceed
    /// [`PARTS_PER_REPORT_MAX`].
    pub(super) fn send_parts(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &VectorExchange,
        buckets: &[BucketId],
    ) -> Vec<BucketId> {
        let mut parts = SortedMap::<_, Vec<_>>::new();
        buckets.iter().for_each(|id| parts.entry(part_of(id.hash)).or_default().push(*id));
        let mut unsent = Vec::new();
        for (part, ids) in parts {
            let Some(parts_left) = self.parts_left.checked_sub(1) else {
                unsent.extend(ids);
                continue;
            };
            self.parts_left = parts_left;
            let step = (part..part + 1, usize::MAX);
            let is_wanted = |id| ids.contains(&id);
            let selection = (ChunkScope::CatchUp, &is_wanted as _);
            let (chunk, _) =
                cx.limiter.replica().read_selected(cx.now_ns, step, &self.seen, selection);
            for peer in vectors.merging().iter() {
                vectors.send_chunk(cx, members.link(peer), &chunk, false);
            }
        }
        unsent
    }
}
