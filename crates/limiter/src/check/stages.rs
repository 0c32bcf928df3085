//! The stages of a request, from top to bottom.
//!
//! | stage | function | what happens |
//! |---|---|---|
//! | 1. match | `match_rules` | The plan finds the rules that apply. |
//! | 2. hash | `hash`, in [`super::hashes`] | Each rule names a bucket. A ban or list may then end the request. |
//! | 3. lock | `with_locks`, in [`super::locks`] | The shards of those buckets are locked. |
//! | 4. test | `test` | Every bucket is tested. A member may then defer the request. |
//! | 5. commit | `commit` | All buckets spend, or none. |
//! | 6. answer | `answer` | The strictest rule's verdict becomes the decision. |
//!
//! A rule *denies* a request for which it lacks the units. A check is *refused* if an enforced rule
//! denies it. A shadow limit may deny too, but refuses nothing.
//!
//! A request enters through the [fast path](super::fast), which gives the same results. That runs
//! stages 1 and 2 itself, and continues at `attempt` unless it can decide on the stored records.

use super::callers::Callers;
use super::context::Stages;
use super::exact;
use super::intent::{Intent, KeyFaults, RuleMatch, RuleMatches};
use super::outcome::Ending;
use super::refusal::handle_refusal;
use super::rule_check::{LockedRequest, RuleCheck, align_queues, debit_refusal};
use super::ticket::{Answer, Ticket};
use super::verdicts::Verdicts;
use crate::counters::LimiterEvent;
use crate::model::{Decision, Op, Reason, Request, RequestError, Unmatched, Verdict};
use crate::plan::{Matched, Rule};
use crate::store::StalePlan;

impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// Takes a request through all stages. One plan decides all of it, so the request starts again
    /// whenever a reload overtakes it. The fast path comes here only after such a reload.
    #[cold]
    pub(super) fn run(
        &self,
        request: &Request<'_>,
        may_defer: bool,
    ) -> Result<Answer<'l>, RequestError> {
        loop {
            let plan = self.state.plan();
            let stages = Stages { plan: &plan, ..*self };
            let mut matches = RuleMatches::new();
            let faults = stages.match_rules(request, |matched| matches.push(matched), |_| ())?;
            if let Ok(answer) = stages.attempt(request, may_defer, &matches, faults) {
                return Ok(answer);
            }
        }
    }

    /// Stages 1 and 2: calls `found` with each matching rule and its bucket, or `skipped` if the
    /// request lacks a value of its key. This changes nothing.
    #[inline(always)]
    pub(super) fn match_rules(
        &self,
        request: &Request<'_>,
        found: impl FnMut(RuleMatch<'p>),
        skipped: impl FnMut(&'p Rule),
    ) -> Result<KeyFaults, RequestError> {
        request.validate()?;
        let mut buffer = Matched::new();
        let rules = self.plan.deciding(request, &mut buffer)?;
        Ok(self.hash_all(rules, request, found, skipped))
    }

    /// A ban or list decides if one applies. Otherwise the rules do.
    #[inline(always)]
    pub(super) fn attempt(
        &self,
        request: &Request<'_>,
        may_defer: bool,
        matches: &[RuleMatch<'p>],
        faults: KeyFaults,
    ) -> Result<Answer<'l>, StalePlan> {
        if self.state.has_listings(self.plan)
            && let Some(listing) = self.listing(request, request.op)
        {
            return Ok(Answer::Decided(self.answer_listed(listing)));
        }
        self.count_faults(faults);
        self.decide(&Intent::of(request, may_defer), Callers::one(request), matches)
    }

    /// Stages 3 to 6.
    pub(super) fn decide(
        &self,
        intent: &Intent,
        callers: Callers<'_, '_>,
        matches: &[RuleMatch<'p>],
    ) -> Result<Answer<'l>, StalePlan> {
        let is_unmatched = matches.iter().all(|it| it.rule.shadow);
        let is_refused = is_unmatched && self.plan.unmatched() == Unmatched::Deny;
        let mut verdicts = Verdicts::new(intent.details);
        let report = &mut |verdict| verdicts.add(verdict);
        let ticket = self.with_locks(intent, matches, |request, rule_checks| {
            self.test_and_commit(request, callers, rule_checks, is_refused, report)
        })?;
        if let Some(ticket) = ticket {
            return Ok(Answer::Held(ticket));
        }
        self.state.counters.add(LimiterEvent::Unmatched, is_unmatched.into());
        if is_refused && intent.can_be_denied() {
            callers.count_refusal(*self, 0, Reason::Unmatched);
        }
        Ok(Answer::Decided(self.answer(intent, verdicts)))
    }

    /// Stages 4 and 5. Passes each rule's verdict to `report`, or returns the ticket of a deferred
    /// request. `is_refused` means that the request fails whatever its buckets say.
    pub(crate) fn test_and_commit(
        &self,
        request: &mut LockedRequest<'_, 'p>,
        callers: Callers<'_, '_>,
        rule_checks: &mut [RuleCheck<'p>],
        is_refused: bool,
        report: &mut dyn FnMut(Verdict<'l>),
    ) -> Option<Ticket> {
        let intent = request.intent;
        let Tested { mut is_refused, needs_leader } =
            self.test(request, callers, rule_checks, is_refused);

        // The leader has the last word on exact limits, but cannot save a check that is refused here.
        if needs_leader && !is_refused {
            if let Some(ticket) = exact::ask(request, callers, rule_checks) {
                return Some(ticket);
            }
            // The request does not wait for the answer, so its exact limits may deny it now.
            is_refused = intent.op == Op::Check && rule_checks.iter().any(RuleCheck::refuses);
        }

        // On a member, a check that lacks only this node's share may pass once the peers have answered.
        if is_refused
            && self.state.sync.is_some()
            && let Some(ticket) = handle_refusal(request, callers, rule_checks)
        {
            rule_checks.iter_mut().for_each(|rule_check| rule_check.close(request));
            return Some(ticket);
        }

        self.commit(request, Ending { intent, callers, is_refused }, rule_checks, report);
        None
    }

    /// Stage 4: opens and tests every bucket, even after one has denied, because each rule gives its
    /// own verdict. No bucket spends yet, but a denial may start the block of a lockout.
    #[inline(always)]
    fn test(
        &self,
        request: &mut LockedRequest<'_, 'p>,
        callers: Callers<'_, '_>,
        rule_checks: &mut [RuleCheck<'p>],
        is_unmatched: bool,
    ) -> Tested {
        let intent = request.intent;
        let mut is_refused = is_unmatched;
        let mut needs_leader = false;
        let mut queues = 0;
        for rule_check in &mut *rule_checks {
            rule_check.open(request);
            if intent.can_be_denied() {
                rule_check.test(request);
            }
            if rule_check.matched.rule.lockout.is_some() {
                rule_check.judge_excess(request);
            }
            is_refused |= rule_check.refuses();
            needs_leader |= rule_check.needs_leader(intent);
            queues += usize::from(rule_check.matched.rule.is_queue());
        }
        if queues > 1 && intent.can_be_denied() {
            align_queues(request, rule_checks);
            is_refused = is_unmatched || rule_checks.iter().any(RuleCheck::refuses);
            needs_leader = rule_checks.iter().any(|it| it.needs_leader(intent));
        }
        if is_refused && intent.can_be_denied() {
            // No wait changes such a denial, and a ticket would not have the caller's values.
            callers.keep_denials_without_bucket(*self, intent, rule_checks);
        }
        // Only a check is all or nothing. A peek changes nothing, and the other operations apply.
        is_refused &= intent.op == Op::Check;
        Tested { is_refused, needs_leader }
    }

    /// Stage 5: applies the request to every bucket unless it is refused, and reports the verdicts.
    #[inline(always)]
    fn commit(
        &self,
        request: &mut LockedRequest<'_, 'p>,
        ending: Ending<'_, '_>,
        rule_checks: &mut [RuleCheck<'p>],
        report: &mut dyn FnMut(Verdict<'l>),
    ) {
        for rule_check in &mut *rule_checks {
            let outcome = rule_check.apply(request, ending.is_refused);
            report(ending.record(*self, rule_check.matched, &outcome));
        }
        // A limit may count the refusals of another, so that takes at least two rules.
        if ending.is_refused && rule_checks.len() > 1 && !ending.intent.is_peek {
            debit_refusal(request, rule_checks);
        }
    }

    /// Stage 6: the strictest verdict decides. Without one, the setting `unmatched` does.
    #[inline(always)]
    pub(crate) fn answer(&self, intent: &Intent, verdicts: Verdicts<'l>) -> Decision<'l> {
        let Verdicts { strictest, delay, details } = verdicts;
        let verdict = match strictest {
            Some(verdict) if verdict.allowed => Verdict { delay, ..verdict },
            Some(verdict) => verdict,
            None if self.plan.unmatched() == Unmatched::Deny && intent.can_be_denied() => {
                Verdict::uncounted("", Reason::Unmatched)
            }
            None => Verdict::uncounted("", Reason::Ok),
        };
        Decision { details: details.unwrap_or_default(), ..self.decision(verdict) }
    }
}

/// The result of stage 4.
struct Tested {
    /// The request is a check that cannot pass now.
    is_refused: bool,
    /// It has an exact limit that only the leader can decide.
    needs_leader: bool,
}
