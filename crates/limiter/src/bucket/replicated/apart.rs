//! A replicated bucket on a node that is [apart](ApartBucket) from some members.

use super::ReplicatedBucket;
use crate::bucket::hot::HotState;
use crate::bucket::share::{ApartBucket, Share};

impl ReplicatedBucket<'_> {
    /// Whether a check may lower the share of a node that is apart by less than its cost. It first uses up
    /// an earmark, or a return that some member lacks. Only a new reading then shows what is left.
    pub(crate) fn may_spend_less(&self) -> bool {
        let has_credit = |hot: &HotState| hot.unseen() < 0 || hot.earmarks().is_some();
        self.deduction().ticks < 0 || self.usage.hot.as_ref().is_some_and(has_credit)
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
