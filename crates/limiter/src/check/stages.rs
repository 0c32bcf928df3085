//! The stages of a request, from top to bottom.
//!
//! | stage | function | what happens |
//! |---|---|---|
//! | 1. match | `match_rules` | The plan finds the rules that apply. |
//! | 2. hash | `hash` | Each rule names a bucket. A ban or list may then end the request. |
//! | 3. lock | `with_locks` | The shards of those buckets are locked. |
//! | 4. test | `test_and_commit` | Every bucket is tested. A member may defer the check here. |
//! | 5. commit | `test_and_commit` | All buckets spend, or none. |
//! | 6. answer | `answer` | The strictest rule's verdict becomes the decision. |
//!
//! Most requests are checks of levels and windows. For them, the [short path](super::short) runs
//! stages 3 to 5 directly on the stored records.

use std::hint::cold_path;

use super::callers::Callers;
use super::context::Stages;
use super::exact;
use super::intent::{Intent, KeyFaults, RuleMatch, RuleMatches};
use super::outcome::Ending;
use super::refusal::handle_refusal;
use super::rule_check::{LockedRequest, RuleCheck, debit_refusal};
use super::short::cold_none;
use super::ticket::{Answer, Ticket};
use super::verdicts::Verdicts;
use crate::bucket::Allowance;
use crate::counters::LimiterEvent;
use crate::model::{
    Decision, Missing, Op, Reason, Request, RequestError, Unmatched, Verdict, Wait,
};
use crate::plan::{
    HasOpaqueAddress, Listing, Matched, MissingAttribute, OpaqueAddress, Rule, RuleIndex,
};
use crate::state::LimiterState;
use crate::store::StalePlan;

/// Takes one request through all stages. `convert` turns the answer into the caller's type.
/// Converting here saves copies of the answer.
#[inline(always)]
pub(crate) fn check<'l, A>(
    state: &'l LimiterState,
    now_ns: u64,
    request: &Request<'_>,
    may_defer: bool,
    convert: impl Fn(Answer<'l>) -> A,
) -> Result<A, RequestError> {
    // `cold_path` marks the rare exits, so that the compiler optimises the short path for speed.
    request.validate().inspect_err(|_| cold_path())?;
    let (plan, mut buffer, mut faults) = (state.plan(), Matched::new(), KeyFaults::default());
    let stages = || Stages { state, plan: &plan, now_ns };
    let rules = plan.deciding(request, &mut buffer).inspect_err(|_| cold_path())?;
    let (&[rule], false) = (rules, request.details) else {
        return stages().check_many(request, may_defer, rules).map(convert);
    };
    let matched = stages().hash(plan.rule_at(rule), request, &mut faults);
    if let Some(matched) = matched {
        stages().prefetch(&[matched]);
    }
    if let Some(matched) = matched
        && let Some(verdict) = stages().try_short_verdict(request, matched, faults)
    {
        return Ok(convert(Answer::Decided(stages().decision(verdict))));
    }
    cold_path();
    if matched.is_none() {
        plan.rule_at(rule).count_skip(request);
    }
    stages().finish(request, may_defer, matched.as_slice(), faults).map(convert)
}

impl<'l: 'p, 'p> Stages<'l, 'p> {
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

    #[inline(always)]
    fn hash_all(
        &self,
        rules: &[RuleIndex],
        request: &Request<'_>,
        mut found: impl FnMut(RuleMatch<'p>),
        mut skipped: impl FnMut(&'p Rule),
    ) -> KeyFaults {
        let mut faults = KeyFaults::default();
        for rule in rules {
            let rule = self.plan.rule_at(*rule);
            match self.hash(rule, request, &mut faults) {
                Some(matched) => found(matched),
                None => skipped(rule),
            }
        }
        faults
    }

    /// Stage 2: names the bucket of `rule`. `None` skips the rule.
    #[inline(always)]
    pub(super) fn hash(
        &self,
        rule: &'p Rule,
        request: &Request<'_>,
        faults: &mut KeyFaults,
    ) -> Option<RuleMatch<'p>> {
        let matched = |hash| RuleMatch { rule, hash, cost: rule.cost_of(request), place: None };
        if !rule.always_counts {
            cold_path();
            if let Some((rule, hash)) = self.suspension(rule, request) {
                return Some(RuleMatch { rule, ..matched(Some(hash)) });
            } else if matches!(rule.allowance, Allowance::Deny | Allowance::Unlimited) {
                return Some(matched(None));
            }
        }
        match self.state.hasher.hash(rule.id, &rule.template, request) {
            Ok((hash, HasOpaqueAddress(is_opaque))) => {
                faults.opaque_addresses += u32::from(is_opaque);
                Some(matched(Some(hash)))
            }
            Err(MissingAttribute) => {
                // A probe never has attributes, and the shipped alert fires on any count.
                faults.missing += u32::from(!request.is_probe());
                (rule.missing == Missing::Deny).then(|| matched(None))
            }
        }
    }

    /// Starts loading the buckets of one request. Each load may need a walk of the page tables.
    /// Those overlap only if no hashing lies between them.
    #[inline(always)]
    pub(super) fn prefetch(&self, matches: &[RuleMatch<'p>]) {
        self.prefetch_and(matches, |_| {});
    }

    /// Like [`Self::prefetch`], and calls `found_hot` with each bucket that may be hot.
    #[inline(always)]
    pub(super) fn prefetch_and(&self, matches: &[RuleMatch<'p>], mut found_hot: impl FnMut(u64)) {
        for matched in matches {
            if let Some(hash) = matched.hash
                && self.state.store.prefetch_in(matched.rule, hash)
            {
                found_hot(hash);
            }
        }
    }

    /// Stages 2 to 6 for any number of `rules`.
    #[inline(never)]
    fn check_many(
        &self,
        request: &Request<'_>,
        may_defer: bool,
        rules: &[RuleIndex],
    ) -> Result<Answer<'l>, RequestError> {
        let mut matches = RuleMatches::new();
        let faults = self.hash_all(
            rules,
            request,
            |matched| matches.push(matched),
            |it| it.count_skip(request),
        );
        self.prefetch(&matches);
        match self.try_short(request, &matches, faults) {
            Some(decision) => Ok(Answer::Decided(decision)),
            None => self.finish(request, may_defer, &matches, faults),
        }
    }

    /// Like [`Self::try_short`], for a request that needs only one verdict. That stays in registers.
    #[inline(always)]
    pub(super) fn try_short_verdict(
        &self,
        request: &Request<'_>,
        matched: RuleMatch<'p>,
        faults: KeyFaults,
    ) -> Option<Verdict<'l>> {
        // The code for a bystander would cost every other check 5 %, so `finish` has it.
        if matched.cost == 0 {
            return cold_none();
        }
        let mut only = None;
        self.check_short(request, (&[matched], faults), false, |it, _| only = Some(it))?;
        only
    }

    /// Stages 3 to 6 on the short path, if the request qualifies.
    #[inline(never)]
    pub(super) fn try_short(
        &self,
        request: &Request<'_>,
        matches: &[RuleMatch<'p>],
        faults: KeyFaults,
    ) -> Option<Decision<'l>> {
        let mut verdicts = Verdicts::new(request.details);
        self.check_short(
            request,
            (matches, faults),
            false,
            #[inline(always)]
            |verdict, _| verdicts.add(verdict),
        )?;
        Some(self.answer(&Intent::CHECK, verdicts))
    }

    /// Calls [`Self::decide_short`], if `request` is a check that no ban or list decides.
    #[inline(always)]
    pub(super) fn check_short(
        &self,
        request: &Request<'_>,
        (matches, faults): (&[RuleMatch<'p>], KeyFaults),
        wants_next_unit: bool,
        report: impl FnMut(Verdict<'l>, Wait),
    ) -> Option<()> {
        let Self { state, plan, now_ns } = *self;
        if request.op != Op::Check
            || (state.has_listings(plan)
                && !matches!(state.listing(now_ns, plan, request), Ok(None)))
        {
            return cold_none();
        }
        self.decide_short(Callers::one(request), matches, wants_next_unit, report)?;
        if faults != KeyFaults::default() {
            cold_path();
            self.count_faults(faults);
        }
        Some(())
    }

    /// Answers a matched request on the full stages, unless its only rule is a bystander. One plan
    /// decides all of it: if a reload overtakes the request, it starts again.
    #[inline(never)]
    pub(super) fn finish(
        &self,
        request: &Request<'_>,
        may_defer: bool,
        matches: &[RuleMatch<'p>],
        faults: KeyFaults,
    ) -> Result<Answer<'l>, RequestError> {
        if let [RuleMatch { cost: 0, .. }] = matches
            && let Some(decision) = self.try_short(request, matches, faults)
        {
            return Ok(Answer::Decided(decision));
        }
        self.attempt(request, may_defer, matches, faults)
            .or_else(|StalePlan| self.restart(request, may_defer))
    }

    #[cold]
    fn restart(&self, request: &Request<'_>, may_defer: bool) -> Result<Answer<'l>, RequestError> {
        loop {
            let plan = self.state.plan();
            let (stages, mut matches) = (Stages { plan: &plan, ..*self }, RuleMatches::new());
            let faults = stages.match_rules(request, |matched| matches.push(matched), |_| ())?;
            if let Ok(answer) = stages.attempt(request, may_defer, &matches, faults) {
                return Ok(answer);
            }
        }
    }

    /// A ban or list decides if one applies. Otherwise the rules do.
    #[inline(always)]
    fn attempt(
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
    /// check. `is_refused` means that the request fails whatever its buckets say.
    pub(crate) fn test_and_commit(
        &self,
        request: &mut LockedRequest<'_, 'p>,
        callers: Callers<'_, '_>,
        rule_checks: &mut [RuleCheck<'p>],
        mut is_refused: bool,
        report: &mut dyn FnMut(Verdict<'l>),
    ) -> Option<Ticket> {
        let intent = request.intent;
        let mut needs_leader = false;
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
        }
        if is_refused && intent.can_be_denied() {
            // No wait changes such a denial, and a ticket would not have the caller's values.
            callers.keep_denials_without_bucket(*self, intent, rule_checks);
        }
        // Only a check is all or nothing. A peek changes nothing, and the other operations apply.
        is_refused &= intent.op == Op::Check;

        if needs_leader && !is_refused {
            if let Some(ticket) = exact::ask(request, callers, rule_checks) {
                return Some(ticket);
            }
            is_refused = intent.op == Op::Check && rule_checks.iter().any(RuleCheck::refuses);
        }

        if is_refused
            && self.state.sync.is_some()
            && let Some(ticket) = handle_refusal(request, callers, rule_checks)
        {
            rule_checks.iter_mut().for_each(|rule_check| rule_check.close(request));
            return Some(ticket);
        }

        let ending = Ending { intent, callers, is_refused };
        for rule_check in &mut *rule_checks {
            let outcome = rule_check.apply(request, is_refused);
            report(ending.record(*self, rule_check.matched, &outcome));
        }
        // One limit refuses, and it takes a second to count that.
        if is_refused && rule_checks.len() > 1 && !intent.is_peek {
            debit_refusal(request, rule_checks);
        }
        None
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

    /// The ban or list entry that decides `op` for this caller, if any. A banned caller's debits
    /// and refunds still count, because they belong to calls that passed earlier.
    pub(super) fn listing(&self, request: &Request<'_>, op: Op) -> Option<Listing> {
        let listing =
            self.state.listing(self.now_ns, self.plan, request).unwrap_or_else(|OpaqueAddress| {
                self.state.counters.add(LimiterEvent::OpaqueAddress, 1);
                None
            });
        if matches!((listing, op), (Some(Listing::Banned(_)), Op::Check | Op::Peek)) {
            Callers::one(request).count_refusal(*self, 0, Reason::Banned);
        }
        listing.filter(|listing| {
            !matches!((listing, op), (Listing::Banned(_), Op::Debit | Op::Refund) | (_, Op::Reset))
        })
    }

    pub(crate) fn answer_listed(&self, listing: Listing) -> Decision<'l> {
        let event = match listing {
            Listing::Allowed => LimiterEvent::AllowListed,
            Listing::Banned(_) => LimiterEvent::Banned,
        };
        self.state.counters.add(event, 1);
        self.decision(listing.verdict())
    }

    #[inline(always)]
    pub(super) fn count_faults(&self, faults: KeyFaults) {
        self.state.counters.add(LimiterEvent::Missing, faults.missing.into());
        self.state.counters.add(LimiterEvent::OpaqueAddress, faults.opaque_addresses.into());
    }
}
