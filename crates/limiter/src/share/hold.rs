//! Checks that wait for peers to acknowledge a bucket.

use smallvec::SmallVec;

use super::delta::Bucket;
use super::fleet::FleetEvent;
use super::sync::account;
use crate::hit::{Hit, State};
use crate::question::Question;
use crate::rule::Allowance;
use crate::store::Locked;
use crate::ticket::TicketHit;
use crate::{Answer, Decision, Limiter, Op, Plan, Ticket};

impl Limiter {
    /// Retries a deferred check after its bucket was acknowledged. At the deadline, set `is_last`
    /// to force a decision.
    pub fn retry(&self, now_ns: u64, ticket: Ticket, is_last: bool) -> Answer<'_> {
        let mut held = None;
        let decision = self.ask_again(now_ns, ticket, !is_last, &mut held);
        held.map_or(Answer::Decided(decision), Answer::Held)
    }

    /// Forces a decision on a deferred check, like [`Limiter::retry`] at the deadline.
    pub fn give_up(&self, now_ns: u64, ticket: Ticket) -> Decision<'_> {
        self.ask_again(now_ns, ticket, false, &mut None)
    }

    /// Cancels a deferred check without spending anything.
    pub fn abandon(&self, now_ns: u64, ticket: Ticket) {
        let force = self.steady();
        for hit in ticket.hits.iter().filter(|hit| hit.is_reserved) {
            let Some(hash) = hit.hash else { continue };
            self.store().with(hash, now_ns, &force, |shard, now_ns| {
                if let Some(mut account) =
                    account(&force, shard, Bucket { slot: hit.slot, hash }, now_ns)
                {
                    self.release(&mut account, hit.cost);
                }
            });
        }
    }

    fn ask_again(
        &self,
        now_ns: u64,
        ticket: Ticket,
        may_hold: bool,
        held: &mut Option<Ticket>,
    ) -> Decision<'_> {
        let details = ticket.details;
        let question =
            Question { op: Op::Check, details, is_peek: false, may_hold, is_again: true };
        // Held by what exchanges with peers: nobody replaces the limits meanwhile.
        let force = self.steady();
        // A limit that was taken away since the check was held no longer applies.
        let hits = ticket.hits.iter().filter_map(|hit| hit_again(&force, hit));
        let mut hits: SmallVec<[Hit<'_>; 4]> = hits.collect();
        if !self.decide_hits(now_ns, &question, &force, &mut hits, held) {
            hits.clear();
        }
        self.decision(&question, &force, hits.iter())
    }

    /// Reserves what a refused check needs, and holds the check if it may wait and waiting may help.
    pub(crate) fn hold(
        &self,
        question: &Question,
        hits: &mut [Hit<'_>],
        locked: &mut Locked<'_>,
    ) -> Option<Ticket> {
        let is_held = question.may_hold && may_wait(hits);
        self.reserve(is_held, hits, locked);
        let first = hits.iter().find(|hit| is_held && hit.refuses())?;
        let waits_for = Bucket { slot: first.slot, hash: first.hash()? };
        if !question.is_again && !hits.iter().any(|hit| hit.is_reserved) {
            self.fleet()?.event(FleetEvent::Held);
        }
        let ticket_hit = |hit: &Hit<'_>| TicketHit {
            slot: hit.slot,
            id: hit.rule.id(),
            hash: hit.hash(),
            cost: hit.cost,
            terms: hit.terms,
            is_reserved: hit.is_reserved,
        };
        let hits = hits.iter().map(ticket_hit).collect();
        Some(Ticket { hits, details: question.details, waits_for })
    }
}

/// Whether a check that `hits` refuse may pass after an acknowledgement: every limit that refuses it has the
/// units, and lets checks wait.
pub(crate) fn may_wait(hits: &[Hit<'_>]) -> bool {
    let may_pass = |hit: &Hit<'_>| {
        let (State::Bucket { shared, .. }, Some(stand)) = (&hit.state, hit.stand()) else {
            return false;
        };
        // The reservation that blocks it may end.
        let is_blocked = !stand.has_free(shared.ticks(hit.cost));
        hit.is_short()
            && shared.may_wait()
            && (stand.may_hold() || is_blocked || stand.may_reserve(shared, hit.cost))
    };
    hits.iter().any(Hit::refuses) && hits.iter().filter(|hit| hit.refuses()).all(may_pass)
}

/// One limit of a held check, asked again; none: it is no longer in force.
fn hit_again<'p>(plan: &'p Plan, held: &TicketHit) -> Option<Hit<'p>> {
    let rule = plan.rule(held.slot).filter(|rule| rule.id() == held.id)?;
    let state = match (&rule.allowance, held.hash) {
        (Allowance::Counted(shared), Some(hash)) => State::unseated(shared, hash),
        (Allowance::Unlimited, _) => State::Unlimited,
        (Allowance::Carried, Some(hash)) => State::Carried { hash },
        _ => State::Deny { capacity: rule.allowance.capacity() },
    };
    let TicketHit { slot, cost, terms, is_reserved, .. } = *held;
    Some(Hit { slot, rule, cost, terms, state, denial: None, is_reserved })
}
