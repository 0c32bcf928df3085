//! Retries or cancels a deferred check.

use super::callers::Callers;
use super::intent::{Intent, RuleMatch, RuleMatches};
use super::stages::Stages;
use super::ticket::{Answer, Ticket, TicketMatch};
use crate::model::BucketId;
use crate::plan::Plan;
use crate::state::LimiterState;

/// Takes the check through the stages again, from locking on. Bans and lists were applied when it
/// arrived. The retry at the deadline clears `may_defer`.
pub(crate) fn retry(
    state: &LimiterState,
    now_ns: u64,
    ticket: Ticket,
    may_defer: bool,
) -> Answer<'_> {
    let plan = state.pin();
    let intent = Intent { may_defer, is_retry: true, is_peek: false, ..ticket.0.intent };
    let matches: RuleMatches<'_> =
        ticket.0.matches.iter().filter_map(|it| rematch(&plan, it)).collect();
    Stages { state, plan: &plan, now_ns }
        .decide(&intent, Callers::Deferred(&ticket), &matches)
        .expect("the plan is pinned")
}

/// Frees the check's places, and releases its earmarks.
pub(crate) fn abandon(state: &LimiterState, now_ns: u64, ticket: Ticket) {
    let plan = state.pin();
    for matched in ticket.0.matches.iter().filter(|it| rematch(&plan, it).is_some()) {
        if let TicketMatch { rule_number, hash: Some(hash), place: Some(place), .. } = *matched {
            plan.lock(now_ns, hash)
                .with_replicated(BucketId { rule_number, hash }, |it| it.leave(place));
        }
    }
}

/// Finds a ticket's rule in `plan`. A rule that a reload has removed no longer applies.
pub(super) fn rematch<'p>(plan: &'p Plan, matched: &TicketMatch) -> Option<RuleMatch<'p>> {
    let TicketMatch { rule_number, rule_id, hash, cost, place, .. } = *matched;
    let rule = plan.rule(rule_number).filter(|rule| rule.id == rule_id)?;
    let hash = hash.filter(|_| rule.parameters().is_some() || rule.is_carried());
    Some(RuleMatch { rule, hash, cost, place })
}
