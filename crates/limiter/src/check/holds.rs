//! Describes what a request has spent in one bucket, and returns those units. A reservation needs
//! that, and so does a check that waits for the leader.

use super::context::Stages;
use super::exact::presumed_when;
use super::rule_check::{Counting, LockedRequest, RuleCheck};
use crate::bucket::saturated;
use crate::ledger::ReservedGuard;
use crate::model::{BucketHold, BucketId, Spend, SpendKind, Wait, When};
use crate::plan::Rule;
use crate::remembered::RememberedUsage;
use crate::state::LimiterState;
use crate::store::LockedShard;

/// Describes what `rule_check` has just spent.
pub(crate) fn hold_of<'p>(
    rule_check: &mut RuleCheck<'p>,
    request: &mut LockedRequest<'_, 'p>,
    reset_after: Wait,
) -> BucketHold {
    let rule = rule_check.matched.rule;
    let shard = &mut request.shards[rule_check.shard];
    let refilled = When::At { ns: shard.now.ns.saturating_add(reset_after.to_ns()) };
    let is_level = rule.parameters().is_none_or(|it| it.level().is_some());
    let when = match rule_check.counting {
        Counting::Mirrored { is_part: false, .. } if rule.shadow && rule_check.denial.is_none() => {
            presumed_when(shard, rule_check.bucket.id, rule_check.matched.cost)
        }
        _ if rule.is_remote && rule_check.is_metered() => {
            presumed_when(shard, rule_check.bucket.id, rule_check.matched.cost)
        }
        _ if rule_check.committed == 0 || rule.is_remote => When::Untimed,
        _ if is_level => refilled,
        Counting::Overflow { .. } => rule_check.weighted(request).when(),
        _ => shard.with(rule_check.bucket.id, |shard, open| shard.local(open).when()),
    };
    let weight = if let Counting::Overflow { weight } = rule_check.counting { weight } else { 0 };
    BucketHold {
        rule: rule.id(),
        hash: rule_check.bucket.id.hash,
        granted: rule_check.matched.cost,
        is_charged: rule_check.denial.is_none(),
        when,
        overflow_weight: u8::try_from(weight).expect("there are at most 64 members"),
        terms: rule_check.terms.map(Box::new),
    }
}

/// Keeps eviction and lockouts from buckets whose new units may yet be returned.
pub(crate) fn protect(
    request: &LockedRequest<'_, '_>,
    checks: &[RuleCheck<'_>],
) -> Option<ReservedGuard> {
    let matches = checks.iter().filter(|it| it.committed > 0).map(|it| it.matched);
    let mut needy = matches.filter(|it| it.rule.evicts || it.rule.lockout.is_some()).peekable();
    needy.peek()?;
    let holds = needy.filter_map(|it| Some((it.hash?, it.cost, When::Untimed)));
    Some(request.state.store.reserved.protect(None, Some(request.shards[0].now.ns), holds))
}

/// Returns up to `units` of `hold`. The result says how many, and is due to the witness.
pub(crate) fn give_back(
    stages: Stages<'_, '_>,
    shard: &mut LockedShard<'_>,
    rule: &Rule,
    hold: &BucketHold,
    units: u64,
) -> Spend {
    let rule_number = rule.rule_number;
    let id = shard.current(BucketId { rule_number, hash: hold.hash });
    let weight = u64::from(hold.overflow_weight);
    let parameters = shard.remembers(id).then(|| shard.parameters_of(id)).flatten();
    let remembered =
        parameters.and_then(|it| RememberedUsage::return_time(hold.when, it, shard.now));
    let fallen = remembered.map(|when| shard.add_remembered(id, when, -saturated(units.into())));
    let fallen = fallen.unwrap_or_default();
    let when = remembered.unwrap_or(hold.when);
    let returned = if units == 0 {
        None
    } else if weight > 0 {
        let mut overflow = stages.state.store.lock_overflow();
        let bucket = overflow.bucket(stages.plan, rule, hold.terms.as_deref().copied(), shard.now);
        bucket.map(|mut it| it.give_back(units.saturating_mul(weight), hold.when) / weight)
    } else if shard.replicates_bucket(id) {
        shard.with_room(id, 0, |bucket| {
            let returned = bucket.give_back(units, when);
            bucket.return_at_least(returned, &fallen)
        })
    } else {
        shard.with(id, |shard, open| {
            open.parameters()?;
            Some(shard.local(open).give_back(units, when))
        })
    };
    // A bucket without parameters counts nothing.
    let units = returned.unwrap_or(0);
    if units > 0 && rule.lockout.is_some() {
        stages.state.reactions.lockouts.forget_denials(hold.hash);
    }
    Spend { at_ns: shard.now.ns, rule_number, hash: hold.hash, kind: SpendKind::Refund, units }
}

/// Tells the witness of `spend`, if that has any units. No shard may be locked.
pub(crate) fn tell_witness(state: &LimiterState, spend: Spend) {
    if let Some(witness) = state.witness.as_ref().filter(|_| spend.units > 0) {
        witness.handle_spend(spend);
    }
}
