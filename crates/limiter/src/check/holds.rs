//! Describes what a request has spent in one bucket, and returns those units.

use super::context::Stages;
use super::rule_check::{Counting, RuleCheck};
use crate::bucket::{LocalBucket, saturated};
use crate::ledger::ReservedGuard;
use crate::model::{BucketHold, BucketId, Spend, SpendKind, Terms, Wait, When};
use crate::plan::Rule;
use crate::state::{LimiterState, PinnedPlan};
use crate::store::{LockedShard, RememberedUsage};

/// Describes what `rule check` has just spent. Its shard has stayed locked since.
pub(super) fn hold_of(
    stages: Stages<'_, '_>,
    rule_check: &RuleCheck<'_>,
    shard: &mut LockedShard<'_>,
    reset_after: Wait,
) -> BucketHold {
    let rule = rule_check.matched.rule;
    let refilled = When::At { ns: shard.now.ns.saturating_add(reset_after.to_ns()) };
    let is_level = rule.parameters().is_none_or(|it| it.level().is_some());
    let when = match rule_check.counting {
        Counting::Mirrored { is_part: false, .. } if rule.shadow && rule_check.denial.is_none() => {
            presumed_when(shard, rule_check.bucket.id, rule_check.matched.cost)
        }
        _ if rule_check.committed == 0 || rule.is_remote => When::Untimed,
        _ if is_level => refilled,
        Counting::Overflow { .. } => {
            in_overflow(stages, shard, rule, rule_check.terms, |it| it.when())
                .expect("only the per-request limit can lose its overflow bucket")
        }
        _ => shard.with(rule_check.bucket.id, |shard, open| shard.local(open).when()),
    };
    let weight = if let Counting::Overflow { weight } = rule_check.counting { weight } else { 0 };
    BucketHold {
        rule: rule.id,
        hash: rule_check.bucket.id.hash,
        granted: rule_check.matched.cost,
        is_charged: rule_check.denial.is_none(),
        when,
        overflow_weight: u8::try_from(weight).expect("there are at most 64 members"),
        terms: rule_check.terms.map(Box::new),
    }
}

/// Keeps eviction and lockouts from buckets whose new units may yet be returned.
pub(super) fn protect<'r, 'p: 'r>(
    stages: Stages<'_, '_>,
    rule_checks: impl Iterator<Item = &'r RuleCheck<'p>>,
) -> Option<ReservedGuard> {
    let matches = rule_checks.map(|it| it.matched);
    let mut needy = matches.filter(|it| it.rule.evicts || it.rule.lockout.is_some()).peekable();
    needy.peek()?;
    Some(stages.state.store.reserved.protect(needy.filter_map(|it| it.hash)))
}

/// Where the leader will count `units` of an exact bucket, for a caller that does not wait to learn it.
pub(crate) fn presumed_when(shard: &LockedShard<'_>, id: BucketId, units: u64) -> When {
    shard.parameters_of(id).map_or(When::Untimed, |parameters| match parameters.counter() {
        Some(counter) => counter.when(None, shard.now),
        None => When::At { ns: shard.now.ns.saturating_add(parameters.refill_ns(units)) },
    })
}

/// Returns up to `units` that a check has spent before the leader denied it, and says how many.
pub(super) fn undo(
    stages: Stages<'_, '_>,
    plan: &PinnedPlan<'_>,
    hold: (&Rule, &BucketHold),
    units: u64,
) -> u64 {
    let mut shard = plan.lock(stages.now_ns, hold.1.hash);
    let (units, at_ns) = (give_back(stages, &mut shard, hold, units), shard.now.ns);
    drop(shard);
    witness_return(stages.state, at_ns, hold, units);
    units
}

pub(super) fn witness_return(
    state: &LimiterState,
    at_ns: u64,
    (rule, hold): (&Rule, &BucketHold),
    units: u64,
) {
    if let Some(witness) = state.witness.as_ref().filter(|_| units > 0) {
        let (rule_number, hash, kind) = (rule.rule_number, hold.hash, SpendKind::Refund);
        witness.handle_spend(Spend { at_ns, rule_number, hash, kind, units });
    }
}

/// Returns up to `units` of `hold`, and says how many.
pub(super) fn give_back(
    stages: Stages<'_, '_>,
    shard: &mut LockedShard<'_>,
    (rule, hold): (&Rule, &BucketHold),
    units: u64,
) -> u64 {
    let (id, weight) =
        (BucketId { rule_number: rule.rule_number, hash: hold.hash }, hold.overflow_weight.into());
    let parameters = shard.remembers(id).then(|| shard.parameters_of(id)).flatten();
    let remembered =
        parameters.and_then(|it| RememberedUsage::return_time(hold.when, it, shard.now));
    let fallen = remembered.map_or(0, |_| shard.add_remembered(id, -saturated(units.into())));
    let when = remembered.unwrap_or(hold.when);
    let returned = if units == 0 {
        None
    } else if weight > 0 {
        in_overflow(stages, shard, rule, hold.terms.as_deref().copied(), |bucket| {
            bucket.give_back(units.saturating_mul(weight), hold.when) / weight
        })
    } else if shard.replicates() {
        shard.with_room(id, 0, |bucket| {
            let returned = bucket.give_back(units, when);
            bucket.return_at_least(returned, fallen)
        })
    } else {
        shard.with(id, |shard, open| {
            open.parameters()?;
            Some(shard.local(open).give_back(units, when))
        })
    };
    // A bucket without parameters counts nothing.
    returned.unwrap_or(0)
}

fn in_overflow<R>(
    stages: Stages<'_, '_>,
    shard: &LockedShard<'_>,
    rule: &Rule,
    terms: Option<Terms>,
    act: impl FnOnce(&mut LocalBucket<'_>) -> R,
) -> Option<R> {
    let mut buckets = stages.state.store.lock_overflow();
    buckets.bucket(stages.plan, rule, terms, shard.now).as_mut().map(act)
}
