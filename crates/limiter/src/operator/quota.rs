//! Gives one bucket another quota than its rule's.

use std::sync::Arc;

use crate::bucket::Allowance;
use crate::model::{BucketId, Calendar, CalendarSpan, Quota, QuotaError};
use crate::plan::{Plan, Rule};
use crate::state::LimiterState;

/// See [`crate::Limiter::set_bucket_quota`].
///
/// `until_ns` only tells denied requests how long to wait. The caller ends the override.
pub(crate) fn set_quota(
    state: &LimiterState,
    now_ns: u64,
    id: BucketId,
    quota: Option<&Quota>,
    until_ns: Option<u64>,
) -> Result<(), QuotaError> {
    let plan = state.pin();
    let own = match compile(&plan, id, quota)? {
        Some(Allowance::Deny { .. }) => Some(Arc::new(Allowance::Deny { until_ns })),
        other => other.map(Arc::new),
    };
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
) -> Result<Option<Allowance>, QuotaError> {
    let rule = plan.rule(bucket.rule_number).ok_or(QuotaError::NoLimit)?;
    let counts = rule.quota().algorithm().filter(|_| rule.parameters().is_some());
    let Some(algorithm) = counts else {
        return Err(QuotaError::Uncounted(rule.label().into()));
    };
    if quota.and_then(Quota::algorithm).is_some_and(|other| other != algorithm) {
        return Err(QuotaError::Algorithm { limit: rule.label().into(), algorithm });
    }
    quota.filter(|_| rule.is_exact).map_or(Ok(()), Quota::check_exact)?;
    let Some(quota) = quota else { return Ok(None) };
    let mut allowance = Allowance::new(quota).map_err(QuotaError::Parameters)?;
    allowance.set_leeway(rule.inherited_leeway(quota));
    Ok(Some(allowance))
}

/// The calendar of an override with windows of `span`. It keeps the time zone, the billing day and the
/// first day of the week of the customer's plan, also while the row denies or admits everything.
pub(super) fn calendar_of(rule: &Rule, hash: u64, span: CalendarSpan) -> Calendar {
    let of_plan = rule.customers.as_ref().and_then(|it| it.counting_quota(hash)?.calendar());
    let span = match (span, of_plan.map(Calendar::span)) {
        (CalendarSpan::Week(_), Some(week @ CalendarSpan::Week(_))) => week,
        _ => span,
    };
    let own = of_plan.or(rule.quota().calendar());
    let calendar = Calendar::new(span, own.map_or("UTC", Calendar::zone));
    let calendar = calendar.expect("the zone is that of another calendar");
    match own.and_then(Calendar::billing_day) {
        Some(day) => calendar.with_billing_day(day),
        None => calendar,
    }
}
