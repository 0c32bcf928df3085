//! Retries or cancels a deferred check.

use super::callers::Callers;
use super::context::Stages;
use super::exact::{self, ConcludedRule};
use super::gather::GatheredRules;
use super::intent::Intent;
use super::ticket::{Answer, Ticket, TicketMatch, rematch};
use super::verdicts::Verdicts;
use crate::model::BucketId;
use crate::state::{LimiterState, PinnedPlan};

/// How a deferred request goes on. Rules that a reload has removed no longer apply.
#[expect(clippy::large_enum_variant, reason = "the caller takes it apart at once")]
pub(crate) enum Resumed<'l, 'p> {
    /// It has waited for the leader, and is decided.
    Concluded(Vec<ConcludedRule<'l, 'p>>),
    /// It takes the stages again, from locking on. Bans and lists were applied when it arrived.
    Again(Intent, GatheredRules<'p>),
}

/// Takes up a deferred request of any kind. The retry at the deadline clears `may_defer`.
pub(crate) fn resume<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    plan: &'p PinnedPlan<'_>,
    ticket: &mut Ticket,
    may_defer: bool,
) -> Resumed<'l, 'p> {
    if let Some(question) = ticket.0.question.take() {
        return Resumed::Concluded(exact::conclude(stages, plan, ticket, question));
    }
    let mut rules = GatheredRules::default();
    for kept in &ticket.0.matches {
        if let Some(matched) = rematch(plan, kept) {
            rules.push(matched, kept.terms);
        }
    }
    Resumed::Again(Intent { may_defer, is_retry: true, ..ticket.0.intent }, rules)
}

/// Resumes a single check.
pub(crate) fn retry(
    state: &LimiterState,
    now_ns: u64,
    mut ticket: Ticket,
    may_defer: bool,
) -> Answer<'_> {
    let plan = state.pin();
    let stages = Stages { state, plan: &plan, now_ns };
    match resume(stages, &plan, &mut ticket, may_defer) {
        Resumed::Concluded(rules) => {
            let mut verdicts = Verdicts::new(ticket.0.intent.details);
            rules.into_iter().for_each(|rule| verdicts.add(rule.verdict));
            Answer::Decided(stages.answer(&ticket.0.intent, verdicts))
        }
        Resumed::Again(intent, rules) => {
            let intent = Intent { is_peek: false, ..intent };
            let answer = stages.decide(&intent, Callers::Deferred(&ticket), &rules.matches);
            answer.expect("the plan is pinned")
        }
    }
}

/// Frees the check's places, and releases its earmarks.
pub(crate) fn abandon(state: &LimiterState, now_ns: u64, mut ticket: Ticket) {
    let plan = state.pin();
    if let Some(question) = ticket.0.question.take() {
        return exact::abandon(
            Stages { state, plan: &plan, now_ns },
            &plan,
            &ticket.0.matches,
            question,
        );
    }
    for matched in ticket.0.matches.iter().filter(|it| rematch(&plan, it).is_some()) {
        if let TicketMatch { rule_number, hash: Some(hash), place: Some(place), .. } = *matched {
            plan.lock(now_ns, hash)
                .with_replicated(BucketId { rule_number, hash }, |it| it.leave(place));
        }
    }
}
