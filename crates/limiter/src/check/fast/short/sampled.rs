//! The short path of a limit that is [sampled](crate::bucket::Sampler).

use super::{AskOthers, BucketCheck, BucketResult};
use crate::bucket::BareBucket;
use crate::store::LockedShard;

impl BucketCheck<'_> {
    /// Decides a level that tolerates debt. The answer does not show whether the check was a sample.
    #[inline(never)]
    pub(super) fn decide_sampled(
        self,
        mut shard: LockedShard<'_>,
        mut others: impl AskOthers,
    ) -> Option<BucketResult> {
        let Self { id, parameters, cost, .. } = self;
        let Some(mut found) = shard.bare_for_sample(id, parameters, cost) else {
            return self.decide_hot(shard, others);
        };
        let mut seen = found.bucket.tolerating(parameters.tolerated_debt());
        let denial = seen.test(cost);
        let is_refused = others(denial.is_some() && self.is_enforced)?;
        if !is_refused && denial.is_none() {
            seen.spend(cost);
            shard.spend_sampled(&mut found, cost);
        }
        Some(self.result(denial, seen.read(), |units| seen.test(units)))
    }
}
