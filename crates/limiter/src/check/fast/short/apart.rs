//! The short path of a member that is apart from others. Light usage stays in a held tally.

use super::{AskOthers, BucketCheck, BucketResult};
use crate::bucket::{BareLevel, BareShare};
use crate::model::{Wait, WhenIsolated};
use crate::plan::Rule;
use crate::store::{FoundBare, LockedShard};

impl<'p> BucketCheck<'p> {
    /// Decides a member's bucket while others are missing, or its sync thread is stalled.
    #[inline(never)]
    pub(super) fn decide_apart(
        self,
        mut shard: LockedShard<'_>,
        mut others: impl AskOthers,
    ) -> Option<BucketResult> {
        let Self { id, parameters, cost, .. } = self;
        let when_isolated = shard.plan.rule(id.rule_number)?.when_isolated;
        let now_ns = shard.now.ns;
        let is_isolated = shard.peers().is_isolated(now_ns);
        let is_shut = self.is_shut(&mut shard);
        if !self.wants_next_unit
            && let Some((mut found, share)) = shard.fresh_while_apart(id, parameters, cost)
            && (!is_shut || share.lifts_isolation())
        {
            let spent = if others(false)? { 0 } else { cost };
            if spent > 0 {
                shard.spend_sampled(&mut found, shard.sampling(parameters), spent);
            }
            let reading = share.read(&found.bucket, spent);
            return Some(BucketResult { denial: None, reading, next_unit: Wait::ZERO });
        }
        if let Some((found, share)) = shard.bare_while_apart(id, parameters, cost)
            && (!is_shut || share.lifts_isolation())
        {
            return self.pass_bare(&mut shard, found, share, others);
        }
        if when_isolated != WhenIsolated::Split
            && (is_isolated || shard.peers().group.view.isolated)
        {
            return None;
        }
        // The full stages would decide such a bucket alike, but would open the light ones beside it too.
        shard.with_ordinary(id, |bucket| {
            if !bucket.has_room(bucket.unreplicated_growth(cost)) || bucket.may_spend_less() {
                return None;
            }
            let result = self.decide_by_share(bucket, &mut others)?;
            let denial = result.denial.map(|it| bucket.reported(&bucket.share(), cost, it));
            Some(BucketResult { denial, ..result })
        })?
    }

    /// Whether `when_isolated = "deny"` applies to the check.
    #[inline]
    pub(super) fn is_shut(&self, shard: &mut LockedShard<'_>) -> bool {
        let (now_ns, plan) = (shard.now.ns, shard.plan);
        let denies = |rule: &Rule| rule.when_isolated == WhenIsolated::Deny;
        shard.peers().is_isolated(now_ns) && plan.rule(self.id.rule_number).is_some_and(denies)
    }

    /// Decides a bare bucket whose `share` covers the check.
    fn pass_bare(
        self,
        shard: &mut LockedShard<'_>,
        mut found: FoundBare<'p, BareLevel<'p>>,
        mut share: BareShare<'p>,
        mut others: impl AskOthers,
    ) -> Option<BucketResult> {
        let cost = self.cost;
        let now_ns = shard.now.ns;
        let is_refused = others(false)?;
        if !is_refused {
            shard.spend_sampled(&mut found, shard.sampling(self.parameters), cost);
            share.spend(cost);
        }
        let reading = share.read(&found.bucket);
        let mut next_unit = Wait::ZERO;
        if self.wants_next_unit {
            next_unit =
                share.until_covered(reading.remaining + 1, &found.bucket, shard.peers(), now_ns);
        }
        Some(BucketResult { denial: None, reading, next_unit })
    }
}
