//! Changes what a reservation has in one bucket. The keeper decides when.

use super::keeper::Bookkeeper;
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::exact::{self, Returner};
use crate::check::holds::{give_back, hold_of, tell_witness};
use crate::check::intent::{Intent, RuleMatch};
use crate::counters::RuleEvent;
use crate::ledger::LedgerTable;
use crate::model::{BucketHold, BucketId, Op, Verdict, When};
use crate::plan::Rule;

/// A change to one bucket. No other request sees a state between its two steps.
#[derive(Clone, Copy, Debug)]
pub(super) struct HoldChange {
    /// Units of the hold to return, as far as they still count.
    pub(super) returned: u64,
    /// Units to debit afterwards.
    pub(super) debited: u64,
}

/// What a [`HoldChange`] has done.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChangedHold {
    pub(super) returned: u64,
    /// Where the debited units count, as in a [`BucketHold`].
    pub(super) when: When,
    pub(super) overflow_weight: u8,
}

impl Bookkeeper<'_> {
    /// Applies `change` to the bucket of `hold`.
    pub(super) fn change(
        self,
        ledger: &mut LedgerTable,
        returner: Returner,
        rule: &Rule,
        hold: &BucketHold,
        change: HoldChange,
    ) -> ChangedHold {
        let Self { state, plan, now_ns } = self;
        let HoldChange { returned, debited } = change;
        let id = BucketId { rule_number: rule.rule_number, hash: hold.hash };
        if rule.is_remote {
            returner.give_back(&state.uplink, rule, hold, returned);
            exact::debit(&state.uplink, rule, hold, debited);
            let when = exact::presumed_when(&plan.lock(now_ns, id.hash), id, debited);
            return ChangedHold { returned, when, overflow_weight: 0 };
        }
        ledger.feeds.add_bucket(id);
        let stages = Stages { state, plan, now_ns };
        let terms = hold.terms.as_deref().copied();
        let intent = Intent { op: Op::Debit, is_settlement: true, terms, ..Intent::CHECK };
        let matched = RuleMatch { rule, hash: Some(hold.hash), cost: debited, place: None };
        let mut changed = ChangedHold { returned: 0, when: When::Untimed, overflow_weight: 0 };
        let refund = stages.with_locks(&intent, &[matched], |request, rule_checks| {
            let refund = give_back(stages, &mut request.shards[0], rule, hold, returned);
            if debited > 0 {
                let mut reset_after = None;
                let report = &mut |it: Verdict<'_>| reset_after = Some(it.reset_after);
                stages.test_and_commit(request, Callers::Requests(&[]), rule_checks, false, report);
                let reset_after = reset_after.expect("a debit is never deferred");
                let new = hold_of(&mut rule_checks[0], request, reset_after);
                changed.when = new.when;
                changed.overflow_weight = new.overflow_weight;
            }
            refund
        });
        let refund = refund.expect("the plan is pinned");
        rule.counters().add(RuleEvent::Refund, (refund.units > 0).into());
        tell_witness(state, refund);
        ChangedHold { returned: refund.units, ..changed }
    }
}
