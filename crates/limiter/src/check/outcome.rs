//! The end of every request: each rule's outcome is counted, sampled and turned into a verdict.

use super::callers::Callers;
use super::context::Stages;
use super::intent::{Intent, RuleMatch, RuleOutcome};
use super::verdicts::verdict;
use crate::algorithm::Now;
use crate::counters::{RuleEvent, Sample};
use crate::denials::DenialKind;
use crate::lockout::UNSETTLED_WAIT;
use crate::model::{Op, Reason, Verdict, Wait};
use crate::plan::Rule;
use crate::state::LimiterState;

/// A request that is decided.
#[derive(Clone, Copy)]
pub(super) struct Ending<'a, 'r> {
    pub(super) intent: &'a Intent,
    pub(super) callers: Callers<'a, 'r>,
    /// The request is a check, and has not passed.
    pub(super) is_refused: bool,
}

impl Ending<'_, '_> {
    /// Records the `outcome` of one rule, and returns the rule's verdict.
    #[inline(always)]
    pub(super) fn record<'l>(
        self,
        Stages { state, plan, now_ns }: Stages<'l, '_>,
        matched: RuleMatch<'_>,
        outcome: &RuleOutcome,
    ) -> Verdict<'l> {
        let RuleOutcome { mut denial, reading, delay, is_indirect, .. } = *outcome;
        if let (Some((Reason::Limit, wait)), Some(hash)) = (&mut denial, matched.hash)
            && *wait > UNSETTLED_WAIT
            && (matched.rule.has_slots()
                || state.store.reserved.expiries.has_any_after(hash, now_ns))
        {
            let lacking = matched.cost.saturating_sub(reading.map_or(0, |it| it.remaining));
            *wait = wait_for_settlements(state, matched.rule, hash, lacking, *wait);
        }
        if let Some((reason, _)) = denial
            && let Some(hash) = matched.hash
            && !matched.rule.shadow
            && self.intent.can_be_denied()
        {
            let kind = DenialKind::Verdict { reason, is_peek: self.intent.op == Op::Peek };
            let rule = plan.limit_rule(matched.rule);
            state.denials.add(now_ns, plan, rule, hash, kind);
            if rule.template.single_source().is_none() {
                self.callers.keep_parts(Stages { state, plan, now_ns }, rule, hash, kind);
            }
        }
        if denial.is_some() && matched.rule.shadow {
            self.note_shadow_denial(matched.rule, matched.hash, state.store.now(now_ns));
        }
        if let Some(sample) = self.count(matched, outcome) {
            let reason = denial.map_or(Reason::Ok, |(reason, _)| reason);
            // A copy made here keeps `matched` in registers on the way of all other checks.
            self.callers.record(state, plan, &RuleMatch { place: None, ..matched }, reason, sample);
        }
        Verdict {
            delay,
            has_headers: matched.rule.has_headers,
            is_indirect,
            ..verdict(state.names.get(matched.rule.name_at), matched.rule.shadow, denial, reading)
        }
    }

    /// Marks the key's period as partial if the check passes, because the shadow limit `rule` does not count it.
    #[inline]
    fn note_shadow_denial(self, rule: &Rule, hash: Option<u64>, now: Now) {
        let passes = self.intent.op == Op::Check && !self.intent.is_peek && !self.is_refused;
        if let Some(hash) = hash.filter(|_| passes) {
            rule.note_uncounted(hash, now);
        }
    }

    /// Counts the outcome, and may pick a check or a debit as a sample.
    #[inline(always)]
    fn count<'p>(self, matched: RuleMatch<'p>, outcome: &RuleOutcome) -> Option<Sample<'p>> {
        let RuleMatch { rule, cost, .. } = matched;
        let counters = rule.counters();
        match self.intent.op {
            _ if self.intent.is_peek => counters.add(RuleEvent::Peek, 1),
            Op::Check if outcome.denial.is_some() => {
                let event = if rule.shadow { RuleEvent::ShadowDenied } else { RuleEvent::Denied };
                return counters.add_denied(event);
            }
            Op::Check if !self.is_refused => {
                let left = outcome.reading.map_or((0, 0), |it| (it.remaining, it.limit));
                return counters.add_allowed(cost, left);
            }
            Op::Debit => {
                let sample = counters.add_debit(if outcome.is_blocked { 0 } else { cost });
                // A settlement knows its bucket, but not the key.
                return sample.filter(|_| !self.intent.is_settlement);
            }
            Op::Refund => counters.add(RuleEvent::Refund, 1),
            // A check that another rule refused counts only there.
            Op::Check | Op::Peek | Op::Reset => {}
        }
        None
    }
}

/// Shortens the `wait` of a denial if open reservations hold the `lacking` units, because each may end
/// at any moment. They hold every slot. A lockout has done this itself, unless it blocks the key.
#[cold]
fn wait_for_settlements(
    state: &LimiterState,
    rule: &Rule,
    hash: u64,
    lacking: u64,
    wait: Wait,
) -> Wait {
    let is_held =
        || rule.has_slots() || state.store.reserved.may_have(hash, 0..=u64::MAX, lacking.max(1));
    if wait != Wait::NEVER && rule.lockout.is_none() && is_held() { UNSETTLED_WAIT } else { wait }
}
