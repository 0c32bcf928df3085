//! The short path of a member's bucket that needs a share, because it is near its limit.

use super::{AskOthers, BucketCheck, BucketResult};
use crate::bucket::{CheckTurn, ReplicatedBucket};
use crate::model::{Op, Reason};
use crate::store::LockedShard;

impl BucketCheck<'_> {
    /// Decides a member's bucket that is near its limit, or has been lately.
    #[inline(never)]
    pub(super) fn decide_hot(
        self,
        mut shard: LockedShard<'_>,
        mut others: impl AskOthers,
    ) -> Option<BucketResult> {
        let now_ns = shard.now.ns;
        if !shard.replicates() || self.is_per_node {
            return None;
        }
        if !shard.peers().has_whole_limit(now_ns) {
            return self.decide_apart(shard, others);
        }
        let sampling = shard.sampling(self.parameters);
        if let Some(found) = shard.bare_by_level(self.id, (self.parameters, sampling), self.cost) {
            return self.decide_by_level(&mut shard, found, sampling, others);
        }
        shard.note_hot(self.id.hash);
        let mut decide =
            |bucket: &mut ReplicatedBucket<'_>| self.decide_by_share(bucket, &mut others);
        match shard.with_replicated_level(self.id, self.parameters, &mut decide) {
            Some(result) => result,
            None => shard.with_ordinary(self.id, decide)?,
        }
    }

    #[inline(never)]
    pub(super) fn decide_by_share(
        &self,
        bucket: &mut ReplicatedBucket<'_>,
        others: &mut impl AskOthers,
    ) -> Option<BucketResult> {
        let mut share = bucket.share();
        let denial = bucket.test(&share, self.cost, CheckTurn::New);
        // Such a check may need an earmark or a deferral.
        if matches!(denial, Some((Reason::Share, _))) {
            return None;
        }
        let is_refused = others(denial.is_some() && self.is_enforced)?;
        if denial.is_some() || !is_refused {
            bucket.heat().expect("the shard has room");
            bucket.record_demand(&share, self.cost, denial);
        }
        if denial.is_none() && !is_refused {
            bucket.commit(&mut share, Op::Check, self.cost, None);
        }
        let reading = bucket.read_after(&share, self.cost, denial);
        Some(
            self.result(denial, reading, |units| bucket.test_limit(&bucket.share(), units, denial)),
        )
    }
}
