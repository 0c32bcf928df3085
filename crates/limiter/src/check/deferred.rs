//! Retries or cancels a deferred check.

use super::callers::Callers;
use super::exact;
use super::intent::{Intent, RuleMatches};
use super::stages::Stages;
use super::ticket::{Answer, Ticket, TicketMatch, rematch};
use super::verdicts::Verdicts;
use crate::model::BucketId;
use crate::state::LimiterState;

/// Takes the check through the stages again, from locking on. Bans and lists were applied when it
/// arrived. The retry at the deadline clears `may_defer`.
pub(crate) fn retry(
    state: &LimiterState,
    now_ns: u64,
    mut ticket: Ticket,
    may_defer: bool,
) -> Answer<'_> {
    let plan = state.pin();
    let stages = Stages { state, plan: &plan, now_ns };
    if let Some(question) = ticket.0.question.take() {
        let mut verdicts = Verdicts::new(ticket.0.intent.details);
        let rules = exact::conclude(stages, &plan, &ticket, question);
        rules.into_iter().flatten().for_each(|rule| verdicts.add(rule.verdict));
        return Answer::Decided(stages.answer(&ticket.0.intent, verdicts));
    }
    let intent = Intent { may_defer, is_retry: true, is_peek: false, ..ticket.0.intent };
    let matches: RuleMatches<'_> =
        ticket.0.matches.iter().filter_map(|it| rematch(&plan, it)).collect();
    stages.decide(&intent, Callers::Deferred(&ticket), &matches).expect("the plan is pinned")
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
