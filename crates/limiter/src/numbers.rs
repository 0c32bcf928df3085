//! Numbers of a single bucket: what an operator gives one key instead of what its limit says.

use crate::rule::Allowance;
use crate::store::Own;
use crate::{Bucket, Limiter, Plan, Quota};

impl Limiter {
    /// Overrides the parameters of `bucket` from `now_ns` on. `None` restores those of its rule.
    /// The change is not replicated.
    ///
    /// The bucket keeps its usage in units when the override starts and ends, including units that
    /// are in flight, unreplicated or reserved. Under `deny` or `unlimited`, the bucket is
    /// untouched and refills by its rule's parameters.
    ///
    /// The override lasts until this method ends it. It survives idleness and reloads, unless its
    /// rule is removed or stops counting.
    ///
    /// # Errors
    /// Fails without changing anything if the parameters are invalid or use another algorithm than
    /// the rule. Also fails if the rule counts nothing or is the per-request limit.
    pub fn set_numbers(
        &self,
        now_ns: u64,
        bucket: Bucket,
        quota: Option<&Quota>,
    ) -> Result<(), String> {
        let force = self.steady();
        let own = own_of(&force, bucket, quota)?;
        self.note_numbers(now_ns, bucket, own.as_ref().and_then(Own::shared));
        self.store().with(bucket.hash, now_ns, &force, |shard, now_ns| {
            shard.set_own(bucket, own, now_ns, &force);
        });
        Ok(())
    }

    /// Returns whether `bucket` has its own parameters instead of its rule's.
    pub fn has_own_numbers(&self, now_ns: u64, bucket: Bucket) -> bool {
        let force = self.steady();
        self.store()
            .with(bucket.hash, now_ns, &force, |shard, _| shard.numbered(bucket.hash).is_some())
    }

    /// What [`Limiter::set_numbers`] would refuse.
    pub(crate) fn check_numbers(&self, bucket: Bucket, quota: &Quota) -> Result<(), String> {
        own_of(&self.steady(), bucket, Some(quota)).map(|_| ())
    }
}

/// What `bucket` has by `quota` instead of what its rule has.
fn own_of(plan: &Plan, bucket: Bucket, quota: Option<&Quota>) -> Result<Option<Own>, String> {
    let rule = plan.rule(bucket.slot).ok_or("there is no such limit")?;
    let counts = rule.quota().algorithm().filter(|_| rule.shared().is_some());
    let Some(algorithm) = counts else {
        return Err(format!(
            "the limit `{}` has no parameters to override; name a limit that counts",
            rule.name()
        ));
    };
    if quota.and_then(Quota::algorithm).is_some_and(|other| other != algorithm) {
        return Err(format!(
            "the limit `{}` is a {algorithm}; give the key {algorithm} parameters, `unlimited` \
             or `deny`",
            rule.name()
        ));
    }
    let allowance = quota.map(|quota| Allowance::new(quota, rule.accuracy)).transpose()?;
    Ok(allowance.and_then(Own::of))
}
