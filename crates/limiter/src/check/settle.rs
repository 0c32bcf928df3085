//! Changes what a reservation has in one bucket. The keeper decides when.

use super::callers::Callers;
use super::context::Stages;
use super::holds::{give_back, hold_of, witness_return};
use super::intent::{Intent, RuleMatch};
use super::rule_check::RuleCheck;
use crate::counters::RuleEvent;
use crate::model::{BucketHold, Op, Verdict, When};
use crate::plan::Rule;
use crate::state::{LimiterState, PinnedPlan};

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
