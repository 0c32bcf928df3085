//! Changes what a reservation has in one bucket. The keeper decides when.

use super::callers::Callers;
use super::intent::{Intent, RuleMatch};
use super::rule_check::{Counting, RuleCheck};
use super::stages::Stages;
use crate::bucket::LocalBucket;
use crate::counters::RuleEvent;
use crate::model::{BucketHold, BucketId, Op, Spend, SpendKind, Terms, Verdict, Wait, When};
use crate::plan::Rule;
use crate::state::{LimiterState, PinnedPlan};
use crate::store::LockedShard;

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

/// A change to one bucket. No other request sees a state between its two steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HoldChange {
    /// Units of the hold to return, as far as they still count.
    pub(crate) returned: u64,
    /// Units to debit afterwards.
    pub(crate) debited: u64,
}

/// What a [`HoldChange`] has done.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangedHold {
    pub(crate) returned: u64,
    /// Where the debited units count, as in a [`BucketHold`].
    pub(crate) when: When,
    pub(crate) overflow_weight: u8,
}

/// Applies `change` to the bucket of `hold`.
pub(crate) fn change(
    state: &LimiterState,
    plan: &PinnedPlan<'_>,
    now_ns: u64,
    (rule, hold): (&Rule, &BucketHold),
    HoldChange { returned, debited }: HoldChange,
) -> ChangedHold {
    let stages = Stages { state, plan, now_ns };
    let mut shards = [plan.lock(now_ns, hold.hash)];
    let units = give_back(stages, &mut shards[0], (rule, hold), returned);
    let at_ns = shards[0].now.ns;

    let matched = RuleMatch { rule, hash: Some(hold.hash), cost: debited, place: None };
    let mut rule_checks = [RuleCheck::new(matched)];
    let mut changed = ChangedHold { returned: units, when: When::Untimed, overflow_weight: 0 };
    if debited > 0 {
        rule_checks[0].terms = hold.terms.as_deref().copied();
        let intent = Intent { op: Op::Debit, is_settlement: true, ..Intent::CHECK };
        let mut reset_after = None;
        let report = &mut |it: Verdict<'_>| reset_after = Some(it.reset_after);
        let ticket = stages.test_and_commit(
            &intent,
            Callers::Requests(&[]),
            &mut rule_checks,
            &mut shards,
            false,
            report,
        );
        debug_assert!(ticket.is_none(), "a debit is never deferred");
        let new = hold_of(
            stages,
            &rule_checks[0],
            &mut shards[0],
            reset_after.expect("one rule reports"),
        );
        (changed.when, changed.overflow_weight) = (new.when, new.overflow_weight);
    }
    stages.unlock(Op::Debit, &rule_checks, shards);

    rule.counters().add(RuleEvent::Refund, (units > 0).into());
    witness_return(state, at_ns, (rule, hold), units);
    changed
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

fn witness_return(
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
fn give_back(
    stages: Stages<'_, '_>,
    shard: &mut LockedShard<'_>,
    (rule, hold): (&Rule, &BucketHold),
    units: u64,
) -> u64 {
    let (id, weight) =
        (BucketId { rule_number: rule.rule_number, hash: hold.hash }, hold.overflow_weight.into());
    let returned = if units == 0 {
        None
    } else if weight > 0 {
        in_overflow(stages, shard, rule, hold.terms.as_deref().copied(), |bucket| {
            bucket.give_back(units.saturating_mul(weight), hold.when) / weight
        })
    } else if shard.replicates() {
        shard.with_room(id, 0, |bucket| bucket.give_back(units, hold.when))
    } else {
        shard.with(id, |shard, open| {
            open.parameters()?;
            Some(shard.local(open).give_back(units, hold.when))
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
