//! The short path of a key whose level alone decides, and of a new key in an overload. Both come from
//! [sampling](crate::bucket::Sampler).

use super::{AskOthers, BucketCheck, BucketResult};
use crate::algorithm::{Algorithm, Counter};
use crate::bucket::{BareBucket, BareLevel, BareWindow, BucketReading, LevelSampling, Sampler};
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::intent::RuleMatch;
use crate::model::Wait;
use crate::store::{FoundBare, LockedShard};

impl Stages<'_, '_> {
    /// Whether an override would give a customer of its limit a bucket only by chance. The hash of that bucket
    /// does not tell a customer from a stranger, so the full stages must count the check.
    #[inline(never)]
    pub(super) fn would_sample_customer(
        &self,
        callers: Callers<'_, '_>,
        matches: &[RuleMatch<'_>],
    ) -> bool {
        let (Some(sync), Callers::Requests(requests)) = (self.state.sync.as_deref(), callers)
        else {
            return false;
        };
        let rules = matches.iter().map(|it| it.rule).filter(|it| it.at.override_index.is_some());
        let mut held =
            rules.filter(|it| it.parameters().is_some_and(|it| sync.sampler.hold_weight(it) > 1));
        held.any(|rule| {
            requests.iter().any(|it| self.plan.is_customer(&self.state.hasher, rule, it))
        })
    }
}

impl<'p> BucketCheck<'p> {
    /// Decides a bucket while the `sampler` is active.
    #[inline(never)]
    pub(super) fn decide_in_overload(
        self,
        mut shard: LockedShard<'_>,
        sampler: &Sampler,
        mut others: impl AskOthers,
    ) -> Option<BucketResult> {
        let Self { id, parameters, cost, .. } = self;
        let (sampling, now_ns) = (sampler.of(parameters), shard.now.ns);
        if sampling.debt > 0 {
            // These are nearly all checks of a flood, so they spare the way through `decide_hot`.
            if shard.peers().replicates()
                && shard.peers().has_whole_limit(now_ns)
                && let Some(found) = shard.bare_by_level(id, (parameters, sampling), cost)
            {
                return self.decide_by_level(&mut shard, found, sampling, others);
            }
            return self.decide_hot(shard, others);
        }
        let weight = sampler.hold_weight(parameters);
        if weight == 1 || !shard.is_new_key(id) || self.is_shut(&mut shard) {
            return self.decide_exactly(shard, others);
        }
        let nonce = shard.next_nonce(id);
        if !sampler.toss(cost, weight, nonce) {
            return self.pass_uncounted(&shard, others);
        }
        let mut is_refused = true;
        let ask: &mut dyn FnMut(bool) -> Option<bool> =
            &mut |refuses| others(refuses).inspect(|it| is_refused = *it);
        let result = self.decide_exactly(shard, ask);
        // The full stages take over without a result, and make the bucket.
        if result.is_none() || !is_refused {
            sampler.add_load(weight);
        }
        result
    }

    /// Answers a new key as if it had got its bucket.
    fn pass_uncounted(
        self,
        shard: &LockedShard<'_>,
        mut others: impl AskOthers,
    ) -> Option<BucketResult> {
        let spent = if others(false)? { 0 } else { self.cost };
        if let Some(rule) = shard.plan.rule(self.id.rule_number) {
            rule.coverage().note_flood(shard.now.unix_ns);
        }
        match &self.parameters.algorithm {
            Algorithm::Level(level) => {
                Some(self.read(BareLevel::new(level, None, shard.now)?, spent))
            }
            Algorithm::Count(Counter::Window(window)) => {
                Some(self.read(BareWindow::new(window, None, shard.now)?, spent))
            }
            Algorithm::Count(log @ Counter::Log(_)) => {
                let (limit, window) = (log.limit(), log.period());
                let reset_after = if spent > 0 { window } else { Wait::ZERO };
                let reading =
                    BucketReading { limit, remaining: limit - spent, reset_after, window };
                Some(BucketResult { denial: None, reading, next_unit: reset_after })
            }
        }
    }

    fn read<B: BareBucket<'p>>(self, mut bucket: B, spent: u64) -> BucketResult {
        bucket.spend(spent);
        self.result(None, bucket.read(), |units| bucket.test(units))
    }

    /// Decides a bare level by itself. The answer does not show whether the check was a sample.
    #[inline(always)]
    pub(super) fn decide_by_level(
        self,
        shard: &mut LockedShard<'_>,
        mut found: FoundBare<'p, BareLevel<'p>>,
        sampling: LevelSampling,
        mut others: impl AskOthers,
    ) -> Option<BucketResult> {
        let mut seen = found.bucket.tolerating(sampling.debt);
        let denial = seen.test(self.cost);
        let is_refused = others(denial.is_some() && self.is_enforced)?;
        if denial.is_some() {
            shard.note_denied(self.id);
        } else if !is_refused {
            seen.spend(self.cost);
            shard.spend_sampled(&mut found, sampling, self.cost);
        }
        Some(self.result(denial, seen.read(), |units| seen.test(units)))
    }
}
