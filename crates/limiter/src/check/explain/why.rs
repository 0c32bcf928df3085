//! Explains the decision that a check would get. It tests copies of the buckets, so it changes and
//! counts nothing.

use std::sync::Arc;

use crate::check::context::Stages;
use crate::check::intent::{Intent, RuleMatch, RuleMatches};
use crate::check::refusal::is_worth_waiting;
use crate::check::rule_check::align_queues;
use crate::check::verdicts::{Verdicts, verdict};
use crate::handle::Limiter;
use crate::model::{BucketId, BucketState, Decision, Op, Request, RequestError, Verdict};
use crate::plan::{Consideration, Considered, Fit, Listing, Plan, PlanName, Rule};

/// An explanation of the decision that a request would get.
#[derive(Debug)]
#[non_exhaustive]
pub struct Why<'p> {
    /// The plan that was active.
    pub plan: Arc<Plan>,
    /// The limits that apply to the request or name its endpoint or key, in configuration order.
    pub limits: Vec<LimitWhy<'p>>,
    /// The number of other limits.
    pub others: usize,
    /// The decision that a check would get now, without being deferred.
    pub next: Decision<'p>,
    /// Whether that check would be denied, but might pass if it were deferred.
    pub may_wait: bool,
}

/// How one limit treats a request.
#[derive(Debug)]
#[non_exhaustive]
pub struct LimitWhy<'p> {
    /// Its rules from the most specific to the limit itself, as [`crate::internals::Consideration::rules`].
    pub rules: Vec<Considered>,
    /// Overrides left out of `rules`.
    pub left_out: usize,
    /// The deciding rule and its bucket. `None` means that the limit does not apply.
    pub applied: Option<Applied<'p>>,
}

/// The rule that decides for a limit.
#[derive(Debug)]
#[non_exhaustive]
pub struct Applied<'p> {
    /// The rule's index in [`Plan::rules`].
    pub index: u16,
    /// `None` unless the rule is a limit whose checks name their plans, and has a bucket for the request.
    pub plan: Option<PlanOutcome>,
    /// The request's cost in the rule's unit.
    pub cost: u64,
    /// Where the rule counts the request.
    pub counted: Counted,
    /// The rule's verdict on a check. `None` means that the rule is skipped because an attribute of
    /// its key is missing.
    pub verdict: Option<Verdict<'p>>,
}

/// What becomes of the plan that a request names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanOutcome {
    /// It decides, by the [rule](Plan::plan_rules) with this number.
    Applies(u16),
    /// The key's row denies, or has its own quota.
    Outranked,
    /// The limit lacks it.
    Unknown,
    /// The request names none.
    Absent,
}

/// Where a rule counts a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// In the key's own bucket.
    Bucket(BucketId, BucketState),
    /// In the rule's local overflow bucket, because the store is full. The value identifies the
    /// bucket that would have been created.
    Overflow(BucketId),
    /// Nowhere: the store is full, and `when_full` decides.
    NoRoom(BucketId),
    /// Nowhere: the rule denies or admits every request.
    Nothing,
    /// Nowhere: the request lacks an attribute of the key.
    MissingAttribute,
}

/// A rule that applies to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedRule {
    /// See [`crate::internals::Rule::rule_number`].
    pub rule_number: u16,
    /// The request's cost in the rule's unit.
    pub cost: u64,
    /// The hash of the request's bucket. `None` means that the rule decides without one.
    pub bucket: Option<u64>,
}

/// # Explaining
impl Limiter {
    /// Explains how a check with the costs of `request` would be decided at `now_ns`. This
    /// evaluates every rule, and changes no bucket or counter.
    ///
    /// # Errors
    /// Fails if the request violates a bound.
    #[doc(hidden)]
    pub fn why(&self, now_ns: u64, request: &Request<'_>) -> Result<Why<'_>, RequestError> {
        let state = &self.state;
        let plan = state.pin();
        let stages = Stages { state, plan: &plan, now_ns };
        let mut matches = RuleMatches::new();
        let peek = request.clone().with_op(Op::Peek);
        stages.match_rules(&peek, |matched| matches.push(matched), |_| ())?;

        let intent = Intent { terms: request.terms, ..Intent::CHECK };
        let listing = state.listing(now_ns, &plan, request).ok().flatten();
        let trial = stages.try_out(&intent, &matches, listing);

        // Both lists are in configuration order, but skipped rules have no result.
        let (considerations, others) = consider(&plan, request);
        let mut results = trial.results.iter().peekable();
        let limits = considerations.into_iter().map(|consideration| {
            stages.explain_limit(consideration, request, |rule| {
                results.next_if(|it| it.rule_number == rule.rule_number).copied()
            })
        });
        let limits = limits.collect();
        let Trial { next, may_wait, .. } = trial;
        Ok(Why { plan: Arc::clone(&(*plan).plan), limits, others, next, may_wait })
    }

    /// Returns the rules that would decide `request`, or none if a list decides it. It is much
    /// faster than [`Limiter::why`], and serves our own tools.
    ///
    /// # Errors
    /// Fails if the request violates a bound.
    #[doc(hidden)]
    pub fn applied_rules(&self, request: &Request<'_>) -> Result<Vec<AppliedRule>, RequestError> {
        let plan = self.state.pin();
        let mut applied = Vec::new();
        let found = |RuleMatch { rule, hash, cost, .. }| {
            applied.push(AppliedRule { rule_number: rule.limit_number(), cost, bucket: hash });
        };
        Stages { state: &self.state, plan: &plan, now_ns: 0 }.match_rules(
            request,
            found,
            |_| (),
        )?;
        let is_listed = matches!(self.state.listing(0, &plan, request), Ok(Some(_)));
        Ok(if is_listed { Vec::new() } else { applied })
    }
}

/// What a check would get.
pub(super) struct Trial<'l> {
    /// One for each match, in their order.
    pub(super) results: Vec<TrialResult<'l>>,
    pub(super) next: Decision<'l>,
    pub(super) may_wait: bool,
}

#[derive(Clone, Copy)]
pub(super) struct TrialResult<'l> {
    /// For a plan, that of its limit.
    pub(super) rule_number: u16,
    plan_rule: Option<u16>,
    pub(super) hash: Option<u64>,
    counted: Counted,
    verdict: Verdict<'l>,
}

impl<'l: 'p, 'p> Stages<'l, 'p> {
    /// Stages 3, 4 and 6 on copies of the buckets. The plan must be pinned.
    pub(super) fn try_out(
        &self,
        intent: &Intent,
        matches: &[RuleMatch<'p>],
        listing: Option<Listing>,
    ) -> Trial<'l> {
        let mut results = Vec::new();
        let may_wait = self.with_locks(intent, matches, |locked, rule_checks| {
            let mut all_counted = Vec::new();
            for rule_check in &mut *rule_checks {
                all_counted.push(rule_check.probe(locked, true));
                rule_check.test(locked);
            }
            align_queues(locked, rule_checks);
            for (rule_check, counted) in rule_checks.iter_mut().zip(all_counted) {
                let RuleMatch { rule, hash, .. } = rule_check.matched;
                rule_check.shorten_wait(locked);
                let name = self.state.names.get(rule.name_at);
                let delay = rule_check.queue_delay(locked);
                let denial = rule_check.denial.map(|it| rule_check.reported(locked, it));
                let verdict = verdict(name, rule.shadow, denial, rule_check.read(locked));
                let verdict = Verdict {
                    delay,
                    has_headers: rule.has_headers,
                    is_indirect: rule_check.is_denied_indirectly(),
                    ..verdict
                };
                let rule_number = rule.limit_number();
                let plan_rule = rule.named_plan().map(|_| rule.rule_number);
                results.push(TrialResult { rule_number, plan_rule, hash, counted, verdict });
            }
            is_worth_waiting(rule_checks)
        });
        let may_wait = may_wait.expect("the plan is pinned") && listing.is_none();
        let next = match listing {
            Some(listing) => self.decision(listing.verdict()),
            None => self.answer(intent, Verdicts::of(false, results.iter().map(|it| it.verdict))),
        };
        Trial { results, next, may_wait }
    }

    /// Joins a limit's `consideration` with the result of its deciding rule.
    pub(super) fn explain_limit(
        &self,
        mut consideration: Consideration,
        request: &Request<'_>,
        result_of: impl FnOnce(&'p Rule) -> Option<TrialResult<'l>>,
    ) -> LimitWhy<'l> {
        let row = |index| self.suspension(self.plan.rule_at(index), request);
        if consideration.decides().and_then(row).is_some() {
            // The row denies the key before any override applies.
            let limit = consideration.rules.pop().expect("the limit comes last");
            let rules = vec![Considered { fit: Fit::Decides, ..limit }];
            consideration = Consideration { rules, left_out: 0 };
        }
        let applied = consideration.decides().map(|index| {
            let rule = self.plan.rule_at(index);
            let result = result_of(rule);
            let counted = result.map_or(Counted::MissingAttribute, |it| it.counted);
            let verdict = result.map(|it| it.verdict);
            let plans = rule.named_plans.as_ref().zip(result.filter(|it| it.hash.is_some()));
            let plan = plans.map(|(plans, result)| match plans.names.find(request) {
                PlanName::Known(_) => {
                    result.plan_rule.map_or(PlanOutcome::Outranked, PlanOutcome::Applies)
                }
                PlanName::Unknown => PlanOutcome::Unknown,
                PlanName::Absent => PlanOutcome::Absent,
            });
            Applied { index, plan, cost: rule.cost_of(request), counted, verdict }
        });
        LimitWhy { rules: consideration.rules, left_out: consideration.left_out, applied }
    }
}

/// Like [`Plan::consider`], but a request with parameters meets only the per-request limit.
fn consider(plan: &Plan, request: &Request<'_>) -> (Vec<Consideration>, usize) {
    let Some(index) = request.terms.and(plan.per_request_index()) else {
        return plan.consider(request);
    };
    let rules = vec![Considered { index, fit: Fit::Decides }];
    (vec![Consideration { rules, left_out: 0 }], plan.limits().len())
}
