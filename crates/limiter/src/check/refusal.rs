//! What a member does with a refused check: it reserves units, and may defer the check.

use super::intent::RuleMatch;
use super::lane::{LockedRequest, RuleLane};
use super::ticket::{Ticket, TicketMatch, TicketState};
use crate::bucket::{SyncEvent, SyncState};
use crate::counters::RuleEvent;

/// Handles a refused check on a member. It reserves what the check needs, and defers the check if
/// the client can wait and an acknowledgement may admit it.
pub(super) fn handle_refusal<'p>(
    sync: &SyncState,
    request: &mut LockedRequest<'_, 'p>,
    lanes: &mut [RuleLane<'p>],
) -> Option<Ticket> {
    let intent = *request.intent;
    let may_pass = lanes.iter().filter(|lane| lane.refuses()).all(RuleLane::is_short);
    let is_deferred = intent.may_defer && is_worth_waiting(lanes);
    let is_several = lanes.iter().filter(|lane| !lane.matched.rule.shadow).count() > 1;
    // A check that queues in one limit reserves in no other, or two could wait for each other.
    let mut queues =
        |lane: &mut RuleLane<'p>| is_deferred && is_several && lane.must_queue(request);
    let queues_in = lanes.iter_mut().position(&mut queues);
    for (index, lane) in lanes.iter_mut().enumerate() {
        let may_pass = may_pass && queues_in.is_none_or(|it| it == index);
        lane.reserve(request, may_pass, is_deferred, is_several);
    }
    if !is_deferred {
        let short = || lanes.iter().filter(|lane| lane.refuses() && lane.is_short());
        short().for_each(|lane| lane.matched.rule.counters().add(RuleEvent::ShareDenied, 1));
        if short().next().is_some() {
            sync.count(SyncEvent::ShareDenied);
        }
        return None;
    }
    if !intent.is_retry {
        sync.count(SyncEvent::Deferred);
    }
    let waits_in = queues_in.or_else(|| lanes.iter().position(RuleLane::refuses));
    let waits_for = lanes[waits_in.expect("a rule refuses")].bucket.id;
    let matches = lanes.iter().map(|lane| {
        let RuleMatch { rule, hash, cost, is_reserved } = lane.matched;
        TicketMatch { slot: rule.slot, rule_id: rule.id, hash, cost, is_reserved }
    });
    Some(Ticket(Box::new(TicketState { intent, matches: matches.collect(), waits_for })))
}

/// Whether rules refuse the check, and an acknowledgement may satisfy all of them.
pub(super) fn is_worth_waiting(lanes: &[RuleLane<'_>]) -> bool {
    let mut refusing = lanes.iter().filter(|lane| lane.refuses()).peekable();
    refusing.peek().is_some() && refusing.all(RuleLane::is_worth_waiting)
}
