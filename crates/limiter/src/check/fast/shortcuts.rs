//! The entry of a single request, and the choice between the [short path](super::short) and the
//! [full stages](crate::check::stages).

use std::hint::cold_path;

use super::short::cold_none;
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::intent::{Intent, KeyFaults, RuleMatch, RuleMatches};
use crate::check::ticket::Answer;
use crate::check::verdicts::Verdicts;
use crate::model::{Decision, Op, Request, RequestError, Verdict, Wait};
use crate::plan::{Matched, RuleIndex};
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
    /// Starts loading the buckets of one request. Each load may need a walk of the page tables.
    /// Those overlap only if no hashing lies between them.
    #[inline(always)]
    pub(in crate::check) fn prefetch(&self, matches: &[RuleMatch<'p>]) {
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
    pub(in crate::check) fn check_short(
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
    pub(in crate::check) fn finish(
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
            .or_else(|StalePlan| self.run(request, may_defer))
    }
}
