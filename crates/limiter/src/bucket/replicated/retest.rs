//! Decides whether this node must publish its usage before it acknowledges a peer's delta.
//!
//! A peer's delta can shrink this node's share, while this node has usage that the peer does not
//! know. The peer relies on the acknowledgement: it then spends a larger share, or its earmark. So
//! [`ReplicatedBucket::receive`] *retests* that usage against the new share. If the retest fails, this
//! node publishes before it acknowledges, and the peer learns of the usage in time.
//!
//! The retest covers all *unseen* usage, whether unpublished or in flight. But only a node with some
//! unpublished usage can fail it, since another has nothing to publish.
//!
//! Take two nodes and a full bucket of 100 that hardly refills, without an overdraft. `a` spends 30
//! units. Its delta has those, and claims a demand of 4, which is the cap for so slow a limit. The
//! claim is not above the usage, so it shows no denial. The share of `b` was half of 100. By the
//! formula in `bucket/demand.rs`, it falls to 18 % of the 70 units that both can see, or 12.6.
//!
//! - With 10 unpublished units, `b` has 60 left, and only acknowledges.
//! - With 20, it has 50 left, and must publish first.

use super::level::ReplicatedBucket;
use crate::model::Delta;

impl ReplicatedBucket<'_> {
    /// Whether this node's usage exceeds its share after `delta`, and the peer must learn of it
    /// before the acknowledgement. Each such flush costs a message to every peer, so it needs one of
    /// three reasons: the peer's claim, its earmark or its usage.
    ///
    /// The bucket has the delta already. `shrinks_share` is what `HotState::receive_demand` has said
    /// of its claim.
    #[inline(always)]
    pub(super) fn fails_retest(&self, delta: &Delta, shrinks_share: bool) -> bool {
        let parameters = self.parameters;
        let Some(hot) = &self.usage.hot else { return false };
        // If all usage is published, it reaches the peer before the acknowledgement does.
        if hot.unpublished <= 0 {
            return false;
        }
        // The peers leave this node's share alone, so usage within it harms nobody.
        let share = self.share_in_group();
        let is_covered = share.covers_unseen(parameters);
        if is_covered {
            return false;
        }
        // The acknowledgement gives the peer a part of the share that this node has spent.
        if shrinks_share {
            return true;
        }
        // The acknowledgement lets the peer spend its earmark, whose units may be gone. A release or
        // an objection counts too.
        let has_earmark_news = delta.earmarked.is_some();
        if has_earmark_news {
            return true;
        }
        // Otherwise only usage shrinks the share noticeably, because it lowers the level.
        let lowers_level = delta.spent > 0;
        if !lowers_level {
            return false;
        }
        // Busy nodes must not hide their usage from one that spends the rest of the level. But a
        // small amount is not worth a message from each of them.
        let reach = self.peers.group.reach;
        let is_significant = hot.unpublished >= parameters.unpublished_max(reach);
        if !is_significant {
            return false;
        }
        // Under overload the level is low, and more deltas would drain what quiet nodes need of it.
        // A flush that is requested already, and only waits for its turn, adds none.
        hot.wants_early_flush() || share.is_worth_flushing(parameters)
    }
}
