//! A replicated bucket on a node that is [apart](ApartBucket) from some members.

use super::ReplicatedBucket;
use crate::bucket::hot::HotState;
use crate::bucket::local::BucketDenial;
use crate::bucket::share::{ApartBucket, Share};
use crate::model::Reason;

impl ReplicatedBucket<'_> {
    /// Whether a check may lower the share of a node that is apart by less than its cost. It first uses up
    /// an earmark, or a return that some member lacks. Only a new reading then shows what is left.
    pub(crate) fn may_spend_less(&self) -> bool {
        let has_credit = |hot: &HotState| hot.unseen() < 0 || hot.earmarks().is_some();
        self.deduction().ticks < 0 || self.usage.hot.as_ref().is_some_and(has_credit)
    }

    /// The `denial` of `cost` units as its caller gets it. If the whole limit has them, as far as this node
    /// knows, the caller is not to blame for the partition quota.
    pub(crate) fn reported(&self, share: &Share, cost: u64, denial: BucketDenial) -> BucketDenial {
        let is_reduced = !share.is_whole() && self.level() >= self.parameters.ticks(cost);
        if denial.0 == Reason::Limit && is_reduced { (Reason::Share, denial.1) } else { denial }
    }

    #[cold]
    pub(super) fn share_apart(&self) -> Share {
        let bucket = ApartBucket {
            parameters: self.parameters,
            hash: self.id.hash,
            common_level: self.common_level(),
            unreplicated: self.unreplicated_ticks().into(),
            deduction: self.deduction(),
            hot: self.usage.hot.as_ref(),
        };
        bucket.share(self.peers, self.now)
    }
}
