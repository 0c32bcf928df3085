//! Counts a refused check in the limits that count the refusals of another.

use super::{Counting, LockedRequest, RuleCheck};
use crate::check::intent::{Intent, RuleMatch};
use crate::model::{Op, Reason, Wait};

/// Call this after all `rule_checks` of a refused check are closed.
#[cold]
pub(in crate::check) fn debit_refusal<'p>(
    request: &mut LockedRequest<'_, 'p>,
    rule_checks: &[RuleCheck<'p>],
) {
    let of_limit = |limit| rule_checks.iter().filter(move |it| it.matched.rule.at.limit == limit);
    for counter in rule_checks.iter().filter(|it| it.matched.hash.is_some()) {
        let rule = counter.matched.rule;
        let Some(watched) = rule.watched_limit() else { continue };
        // A limit that denies counts no more, so attempts never prolong its wait.
        let is_counting = of_limit(rule.at.limit).all(|it| it.denial.is_none());
        // Nothing tells which of several callers was refused, so they count only if all were.
        let callers =
            if request.intent.has_one_caller { 1 } else { of_limit(rule.at.limit).count() };
        if is_counting && of_limit(watched).filter(|it| it.is_exceeded()).count() >= callers {
            counter.debit_one(request);
        }
    }
}

impl<'p> RuleCheck<'p> {
    /// Whether the key's own usage refuses the check, and no block, partition or full store.
    fn is_exceeded(&self) -> bool {
        let has_whole_limit = match &self.counting {
            Counting::Local | Counting::Mirrored { is_part: false, .. } => true,
            Counting::Replicated(share) => share.is_whole(),
            _ => false,
        };
        has_whole_limit
            && self.refuses()
            && matches!(self.denial, Some((Reason::Limit, _)))
            && self.blocked_for == Wait::ZERO
    }

    /// Debits one unit from the bucket, under the locks of the check.
    fn debit_one(&self, check: &mut LockedRequest<'_, 'p>) {
        let mut request = LockedRequest {
            intent: &Intent { op: Op::Debit, ..Intent::CHECK },
            shards: &mut *check.shards,
            overflow: check.overflow.take(),
            ..*check
        };
        let mut debit = Self::new(RuleMatch { cost: 1, place: None, ..self.matched });
        debit.shard = self.shard;
        debit.open(&mut request);
        debit.apply(&mut request, false);
        self.matched.rule.counters().add_debit(debit.committed);
    }
}
