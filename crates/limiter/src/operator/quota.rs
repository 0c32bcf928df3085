//! Gives one bucket another quota than its rule's.

use std::sync::Arc;

use crate::bucket::Allowance;
use crate::model::{BucketId, Quota};
use crate::plan::Plan;
use crate::state::LimiterState;

/// See [`crate::Limiter::set_bucket_quota`].
pub(crate) fn set_quota(
    state: &LimiterState,
    now_ns: u64,
    id: BucketId,
    quota: Option<&Quota>,
) -> Result<(), String> {
    let plan = state.pin();
    let own = compile(&plan, id, quota)?.map(Arc::new);
    let of_rule = plan.parameters_of(id).expect("`compile` accepts only a rule that counts");
    plan.lock(now_ns, id.hash).with(id, |shard, bucket| {
        if let Some((sync, old)) = state.sync.as_ref().zip(bucket.parameters()) {
            let new = own.as_deref().and_then(Allowance::parameters).unwrap_or(of_rule);
            sync.larger.handle_override(now_ns, id.rule_number, [of_rule, old, new]);
            if old.per_unit() != new.per_unit() || bucket.record.own.is_some() != own.is_some() {
                state.reactions.repairs.add_rescaled(now_ns, id);
            }
        }
        shard.set_own(bucket, own);
    });
    Ok(())
}

/// Compiles `quota` for `bucket`, or says why it does not suit the bucket's rule.
pub(super) fn compile(
    plan: &Plan,
    bucket: BucketId,
    quota: Option<&Quota>,
) -> Result<Option<Allowance>, String> {
    let rule = plan.rule(bucket.rule_number).ok_or("there is no such limit")?;
    let counts = rule.quota().algorithm().filter(|_| rule.parameters().is_some());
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
    quota.filter(|_| rule.is_exact).map_or(Ok(()), Quota::check_exact)?;
    let Some(quota) = quota else { return Ok(None) };
    let mut allowance = Allowance::new(quota, rule.accuracy)?;
    allowance.set_leeway(rule.inherited_leeway(quota));
    Ok(Some(allowance))
}
