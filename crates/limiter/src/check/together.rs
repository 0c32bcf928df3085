//! Decides several checks as one: all of them spend, or none.

use smallvec::SmallVec;

use super::callers::Callers;
use super::context::Stages;
use super::deferred::{self, Resumed};
use super::gather::{DecidedBy, GatheredRules};
use super::intent::Intent;
use super::ticket::{Ticket, rematch};
use super::verdicts::Verdicts;
use crate::counters::LimiterEvent;
use crate::handle::Limiter;
use crate::model::{BucketId, Decision, Reason, Request, RequestError, Unmatched, Verdict};
use crate::plan::Listing;
use crate::store::StalePlan;
use crate::uplink::PendingReply;

/// The result of several checks that may be deferred as one.
#[derive(Debug)]
pub enum TogetherAnswer<'p> {
    /// The decision of each check.
    Decided(Vec<Decision<'p>>),
    /// They are deferred. Retry them when the ticket's bucket is acknowledged, and at the deadline.
    Deferred(TogetherTicket),
}

/// The state needed to retry checks that were deferred as one.
#[derive(Debug)]
#[must_use = "a ticket may stand for an earmark: retry it or abandon it"]
pub struct TogetherTicket {
    ticket: Ticket,
    checks: Vec<DecidedBy>,
}

impl TogetherTicket {
    /// Returns the bucket whose acknowledgement may let the checks pass.
    pub fn bucket(&self) -> BucketId {
        self.ticket.bucket()
    }

    /// See [`Ticket::refuse_place`].
    #[doc(hidden)]
    pub fn refuse_place(&mut self) {
        self.ticket.refuse_place();
    }

    /// See [`Ticket::leader_reply`].
    #[doc(hidden)]
    pub fn leader_reply(&self) -> Option<&PendingReply> {
        self.ticket.leader_reply()
    }
}

/// # Deciding several checks as one
impl Limiter {
    /// Decides `requests` atomically at `now_ns`: if a limit denies one, none spends anything.
    ///
    /// Each request is treated as a check, regardless of its operation. A bucket that several
    /// requests match must cover their total cost. Each decision reflects only its own request's
    /// limits, so it can say `allowed` although another request caused all to be denied. The
    /// decisions have `details` if all requests ask for them.
    ///
    /// This never waits. A check that could be deferred is denied with [`crate::Reason::Share`].
    ///
    /// # Errors
    /// Reports the first request that violates a bound. Nothing has changed.
    pub fn decide_together(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
    ) -> Result<Vec<Decision<'_>>, RequestError> {
        Ok(match self.check_together(now_ns, requests, false)? {
            TogetherAnswer::Decided(decisions) => decisions,
            TogetherAnswer::Deferred(_) => unreachable!("the checks may not be deferred"),
        })
    }

    /// Like [`Limiter::decide_together`], but a member defers the checks if `may_defer` is set and
    /// its peers must acknowledge first.
    ///
    /// # Errors
    /// Reports the first request that violates a bound. Nothing has changed.
    #[doc(hidden)]
    pub fn check_together(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        may_defer: bool,
    ) -> Result<TogetherAnswer<'_>, RequestError> {
        requests.iter().try_for_each(Request::validate)?;
        loop {
            let plan = self.state.plan();
            let stages = Stages { state: &self.state, plan: &plan, now_ns };
            let mut rules = GatheredRules::default();
            let checks = requests.iter().map(|it| rules.add(stages, it, u64::saturating_add));
            let checks = checks.collect::<Result<Vec<_>, _>>()?;
            let is_peek = rules.matches.iter().all(|it| it.cost == 0);
            let details = requests.iter().all(|it| it.details);
            let intent = Intent { is_peek, details, may_defer, ..Intent::CHECK };
            let callers = Callers::Requests(requests);
            if let Ok(answer) = attempt(stages, intent, callers, &rules, checks) {
                return Ok(answer);
            }
        }
    }

    /// Like [`Limiter::retry`], for checks that were deferred together.
    #[doc(hidden)]
    pub fn retry_together(
        &self,
        now_ns: u64,
        ticket: TogetherTicket,
        is_last: bool,
    ) -> TogetherAnswer<'_> {
        let TogetherTicket { mut ticket, mut checks } = ticket;
        let plan = self.state.pin();
        let stages = Stages { state: &self.state, plan: &plan, now_ns };
        match deferred::resume(stages, &plan, &mut ticket, !is_last) {
            Resumed::Concluded(rules) => {
                let all: Vec<_> = rules.iter().map(|it| it.verdict).collect();
                answer(stages, &ticket.0.intent, &checks, &all)
            }
            Resumed::Again(intent, rules) => {
                // A reload may have removed some rules, which moves the others.
                let mut next = 0..;
                let places =
                    ticket.0.matches.iter().map(|it| rematch(&plan, it).and_then(|_| next.next()));
                let places: Vec<_> = places.collect();
                for check in &mut checks {
                    if let DecidedBy::Rules(own) = check {
                        *own = own.iter().filter_map(|at| places[*at]).collect();
                    }
                }
                attempt(stages, intent, Callers::Deferred(&ticket), &rules, checks)
                    .expect("the plan is pinned")
            }
        }
    }

    /// Like [`Limiter::abandon`], for checks that were deferred together.
    #[doc(hidden)]
    pub fn abandon_together(&self, now_ns: u64, ticket: TogetherTicket) {
        deferred::abandon(&self.state, now_ns, ticket.ticket);
    }
}

fn attempt<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    mut intent: Intent,
    callers: Callers<'_, '_>,
    rules: &GatheredRules<'p>,
    checks: Vec<DecidedBy>,
) -> Result<TogetherAnswer<'l>, StalePlan> {
    let unmatched = checks.iter().filter(|check| rules.is_unmatched(check)).count();
    let is_refused = (unmatched > 0 && stages.plan.unmatched() == Unmatched::Deny)
        || checks.iter().any(|check| matches!(check, DecidedBy::Listing(Listing::Banned(_))));
    intent.may_defer &= !is_refused;

    let mut all = SmallVec::<[Verdict<'l>; 4]>::new();
    if is_refused
        || intent.is_retry
        || intent.is_peek
        || stages.decide_short(callers, &rules.matches, false, |it, _| all.push(it)).is_none()
    {
        let report = &mut |verdict| all.push(verdict);
        let ticket = stages.with_locks(&intent, &rules.matches, |request, rule_checks| {
            rules.pass_terms(rule_checks);
            stages.test_and_commit(request, callers, rule_checks, is_refused, report)
        })?;
        if let Some(ticket) = ticket {
            return Ok(TogetherAnswer::Deferred(TogetherTicket { ticket, checks }));
        }
    }
    stages.state.counters.add(LimiterEvent::Unmatched, unmatched as u64);
    if stages.plan.unmatched() == Unmatched::Deny {
        let refused = (0..checks.len()).filter(|at| rules.is_unmatched(&checks[*at]));
        refused.for_each(|at| callers.count_refusal(stages, at, Reason::Unmatched));
    }
    Ok(answer(stages, &intent, &checks, &all))
}

/// Gives each check the strictest of its verdicts among `all`.
fn answer<'l>(
    stages: Stages<'l, '_>,
    intent: &Intent,
    checks: &[DecidedBy],
    all: &[Verdict<'l>],
) -> TogetherAnswer<'l> {
    let decisions = checks.iter().map(|check| match check {
        DecidedBy::Listing(listing) => stages.answer_listed(*listing),
        DecidedBy::Rules(own) => {
            stages.answer(intent, Verdicts::of(intent.details, own.iter().map(|at| all[*at])))
        }
    });
    TogetherAnswer::Decided(decisions.collect())
}
