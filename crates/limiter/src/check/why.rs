//! Explains the decision that a check would get. It tests copies of the buckets, so it changes and
//! counts nothing.

use std::sync::Arc;

use super::context::Stages;
use super::intent::{Intent, RuleMatch, RuleMatches};
use super::refusal::is_worth_waiting;
use super::verdicts::{Verdicts, verdict};
use crate::handle::Limiter;
use crate::model::{BucketId, BucketState, Decision, Request, RequestError, Verdict};
use crate::plan::{Consideration, Considered, Fit, Plan};

/// An explanation of the decision that a request would get.
#[derive(Debug)]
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
pub struct LimitWhy<'p> {
    /// Its rules from the most specific to the limit itself, as [`crate::Consideration::rules`].
    pub rules: Vec<Considered>,
    /// Overrides left out of `rules`.
    pub left_out: usize,
    /// The deciding rule and its bucket. `None` means that the limit does not apply.
    pub applied: Option<Applied<'p>>,
}

/// The rule that decides for a limit.
#[derive(Debug)]
pub struct Applied<'p> {
    /// The rule's index in [`Plan::rules`].
    pub index: u16,
    /// The request's cost in the rule's unit.
    pub cost: u64,
    /// Where the rule counts the request.
    pub counted: Counted,
    /// The rule's verdict on a check. `None` means that the rule is skipped because an attribute of
    /// its key is missing.
    pub verdict: Option<Verdict<'p>>,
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
    /// See [`crate::Rule::rule_number`].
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
    pub fn why(&self, now_ns: u64, request: &Request<'_>) -> Result<Why<'_>, RequestError> {
        let state = &self.state;
        let plan = state.pin();
        let stages = Stages { state, plan: &plan, now_ns };
        let mut matches = RuleMatches::new();
        stages.match_rules(request, |matched| matches.push(matched))?;

        let intent = Intent { terms: request.terms, ..Intent::CHECK };
        let mut results = Vec::new();
        let may_wait = stages.with_locks(&intent, &matches, |locked, rule_checks| {
            for rule_check in &mut *rule_checks {
                let rule = rule_check.matched.rule;
                let counted = rule_check.probe(locked, true);
                rule_check.test(locked);
                rule_check.shorten_wait(locked);
                let name = state.names.get(rule.name_at);
                let delay = rule_check.queue_delay(locked);
                let verdict =
                    verdict(name, rule.shadow, rule_check.denial, rule_check.read(locked));
                results.push((rule.rule_number, counted, Verdict { delay, ..verdict }));
            }
            is_worth_waiting(rule_checks)
        });
        let verdicts = Verdicts::of(false, results.iter().map(|(.., verdict)| *verdict));

        // Both lists are in configuration order, but skipped rules have no result.
        let (considerations, others) = consider(&plan, request);
        let mut results = results.into_iter().peekable();
        let limits = considerations.into_iter().map(|mut consideration| {
            let row = |index| stages.suspension(plan.rule_at(index), request);
            if consideration.decides().and_then(row).is_some() {
                // The row denies the key before any override applies.
                let limit = consideration.rules.pop().expect("the limit comes last");
                let rules = vec![Considered { fit: Fit::Decides, ..limit }];
                consideration = Consideration { rules, left_out: 0 };
            }
            let applied = consideration.decides().map(|index| {
                let rule = plan.rule_at(index);
                let result = results.next_if(|(number, ..)| *number == rule.rule_number);
                let counted = result.map_or(Counted::MissingAttribute, |(_, counted, _)| counted);
                let verdict = result.map(|(.., verdict)| verdict);
                Applied { index, cost: rule.cost_of(request), counted, verdict }
            });
            LimitWhy { rules: consideration.rules, left_out: consideration.left_out, applied }
        });
        let listing = state.listing(now_ns, &plan, request).ok().flatten();
        let may_wait = may_wait.expect("the plan is pinned") && listing.is_none();
        let next = match listing {
            Some(listing) => stages.decision(listing.verdict()),
            None => stages.answer(&intent, verdicts),
        };
        let limits = limits.collect();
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
        Stages { state: &self.state, plan: &plan, now_ns: 0 }.match_rules(request, |matched| {
            let RuleMatch { rule, hash, cost, .. } = matched;
            applied.push(AppliedRule { rule_number: rule.rule_number, cost, bucket: hash });
        })?;
        let is_listed = matches!(self.state.listing(0, &plan, request), Ok(Some(_)));
        Ok(if is_listed { Vec::new() } else { applied })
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
