//! Grants a reservation: it decides like a check, and records in the ledger what the check spent.

use std::time::Duration;

use arrayvec::ArrayVec;
use smallvec::SmallVec;

use super::callers::Callers;
use super::context::Stages;
use super::deferred::{self, Resumed};
use super::exact::ConcludedRule;
use super::gather::{DecidedBy, GatheredRules};
use super::holds::{hold_of, protect};
use super::intent::Intent;
use super::range::RangeCut;
use super::rule_check::{RuleCheck, UNKNOWN_WAIT};
use super::stages::RuleChecks;
use super::ticket::Ticket;
use super::verdicts::Verdicts;
use crate::counters::LimiterEvent;
use crate::ledger::NewReservation;
use crate::model::{
    BucketId, COSTS_MAX, Costs, Decision, Reason, Request, RequestError, Reservation,
    ReserveOptions, Reserved, Unmatched, Verdict, validate_costs,
};
use crate::plan::{Listing, Rule, unit_id};
use crate::state::LimiterState;
use crate::store::LockedShards;
use crate::uplink::PendingReply;

/// The result of a reservation that may be deferred.
#[derive(Debug)]
pub enum ReserveAnswer<'p> {
    /// The reservation is granted or denied.
    Decided(Reserved<'p>),
    /// It is deferred like a check. Retry it when the ticket's bucket is acknowledged, and at the
    /// deadline.
    Deferred(ReserveTicket),
}

/// The state needed to retry a deferred reservation.
#[derive(Debug)]
#[must_use = "a ticket may stand for an earmark: retry it or abandon it"]
pub struct ReserveTicket(Box<DeferredReserve>);

impl ReserveTicket {
    /// Returns the bucket whose acknowledgement may let the reservation pass.
    pub fn bucket(&self) -> BucketId {
        self.0.ticket.bucket()
    }

    /// See [`Ticket::leader_reply`].
    #[doc(hidden)]
    pub fn leader_reply(&self) -> Option<&PendingReply> {
        self.0.ticket.leader_reply()
    }
}

#[derive(Debug)]
struct DeferredReserve {
    ticket: Ticket,
    wanted: WantedUnits,
}

/// What the caller asks for, apart from the costs in each bucket. Units are named by their ids.
#[derive(Debug)]
struct WantedUnits {
    ttl: Option<Duration>,
    /// The costs of the first request, cut to what is left.
    granted: ArrayVec<(u64, u64), COSTS_MAX>,
    minimums: ArrayVec<(u64, u64), COSTS_MAX>,
    /// The hashes of the buckets that no settlement may change.
    unsettled: Vec<u64>,
}

impl WantedUnits {
    fn cut(&mut self, unit: u64, most: u64) {
        let granted = self.granted.iter_mut().filter(|(of, _)| *of == unit);
        granted.for_each(|(_, units)| *units = most.min(*units));
    }
}

pub(crate) fn check<'l>(
    state: &'l LimiterState,
    now_ns: u64,
    requests: &[Request<'_>],
    options: &ReserveOptions<'_>,
    may_defer: bool,
) -> Result<ReserveAnswer<'l>, RequestError> {
    requests.iter().try_for_each(Request::validate)?;
    validate_costs(&options.min_costs)?;
    let plan = state.pin();
    let (stages, mut rules) = (Stages { state, plan: &plan, now_ns }, GatheredRules::default());
    // Requests that name the same bucket describe one call, so their costs do not add up.
    let parts = requests.iter().map(|it| rules.add(stages, it, u64::max));
    let parts = parts.collect::<Result<SmallVec<[_; 1]>, _>>()?;

    let by_id = |costs: &Costs<'_>| costs.iter().map(|(unit, it)| (unit_id(unit), *it)).collect();
    let granted = requests.first().map(|first| by_id(&first.costs)).unwrap_or_default();
    let (minimums, unsettled) = (by_id(&options.min_costs), unsettled(requests, &parts, &rules));
    let wanted = WantedUnits { ttl: options.ttl, granted, minimums, unsettled };
    let (callers, mut listed) = (Callers::Requests(requests), None);
    for (at, part) in parts.iter().enumerate() {
        if let DecidedBy::Listing(listing) = part {
            let decision = stages.answer_listed(*listing);
            if matches!(listing, Listing::Banned(_)) {
                return Ok(denied(decision));
            }
            listed = Some(decision);
        } else if rules.is_unmatched(part) {
            state.counters.add(LimiterEvent::Unmatched, 1);
            if plan.unmatched() == Unmatched::Deny {
                callers.count_refusal(state, at, Reason::Unmatched);
                return Ok(denied(stages.decision(Verdict::uncounted("", Reason::Unmatched))));
            }
        }
    }
    if state.ledger.refuses() {
        callers.count_refusal(state, 0, Reason::Full);
        let full = Verdict { retry_after: UNKNOWN_WAIT, ..Verdict::uncounted("", Reason::Full) };
        return Ok(denied(stages.decision(full)));
    }
    if let Some(decision) = listed.filter(|_| rules.matches.is_empty()) {
        return Ok(grant(stages, decision, NewReservation::default(), &wanted));
    }
    rules.matches.iter_mut().filter(|it| it.rule.has_slots()).for_each(|it| it.cost = 1);
    let details = requests.first().is_some_and(|first| first.details);
    Ok(decide(
        stages,
        Intent { details, may_defer, is_reservation: true, ..Intent::CHECK },
        callers,
        &rules,
        wanted,
    ))
}

/// The buckets of several requests that count another unit than their request's first. A commit
/// names only units, so the cost of one request would otherwise reach the limits of another.
fn unsettled(requests: &[Request<'_>], parts: &[DecidedBy], rules: &GatheredRules<'_>) -> Vec<u64> {
    if requests.len() < 2 {
        return Vec::new();
    }
    let is_settled = |at: usize, rule: &Rule| {
        requests.iter().zip(parts).any(|(request, part)| {
            let unit = unit_id(request.costs.first().map_or(&[], |(unit, _)| unit));
            matches!(part, DecidedBy::Rules(own) if own.contains(&at)) && rule.unit_id == unit
        })
    };
    let others = rules.matches.iter().enumerate();
    let others = others.filter(|(at, it)| !it.rule.has_slots() && !is_settled(*at, it.rule));
    others.filter_map(|(_, it)| it.hash).collect()
}

/// Like [`deferred::retry`].
pub(crate) fn retry(
    state: &LimiterState,
    now_ns: u64,
    ticket: ReserveTicket,
    may_defer: bool,
) -> ReserveAnswer<'_> {
    let DeferredReserve { mut ticket, wanted } = *ticket.0;
    let plan = state.pin();
    let stages = Stages { state, plan: &plan, now_ns };
    match deferred::resume(stages, &plan, &mut ticket, may_defer) {
        Resumed::Concluded(rules) => conclude(stages, &ticket.0.intent, rules, wanted),
        Resumed::Again(intent, rules) => {
            decide(stages, intent, Callers::Deferred(&ticket), &rules, wanted)
        }
    }
}

/// Grants or denies a reservation that has asked the leader.
fn conclude<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    intent: &Intent,
    rules: Vec<ConcludedRule<'l, 'p>>,
    mut wanted: WantedUnits,
) -> ReserveAnswer<'l> {
    let (mut verdicts, mut new) = (Verdicts::new(intent.details), NewReservation::default());
    for ConcludedRule { matched, verdict, hold } in rules {
        verdicts.add(verdict);
        let Some(matched) = matched else { continue };
        let unit = matched.rule.unit_id;
        if matched.rule.is_remote && wanted.minimums.iter().any(|(of, _)| *of == unit) {
            wanted.cut(unit, matched.cost);
        }
        if let Some(hold) = hold.filter(|hold| !wanted.unsettled.contains(&hold.hash)) {
            new.add(matched.rule, hold);
        }
    }
    let decision = stages.answer(intent, verdicts);
    if decision.verdict.allowed { grant(stages, decision, new, &wanted) } else { denied(decision) }
}

pub(crate) fn abandon(state: &LimiterState, now_ns: u64, ticket: ReserveTicket) {
    deferred::abandon(state, now_ns, ticket.0.ticket);
}

/// Stages 3 to 6. The buckets stay locked from the cut of a range until their holds are read.
fn decide<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    intent: Intent,
    callers: Callers<'_, '_>,
    rules: &GatheredRules<'p>,
    mut wanted: WantedUnits,
) -> ReserveAnswer<'l> {
    let (mut rule_checks, mut shards) = (RuleChecks::new(), LockedShards::new());
    rules.lock(stages, &mut rule_checks, &mut shards).expect("the plan is pinned");
    for (unit, minimum) in wanted.minimums.clone() {
        let range =
            &mut RangeCut { stages, rule_checks: &mut rule_checks, shards: &mut shards, unit };
        wanted.cut(unit, range.fit(minimum, intent.may_defer));
    }

    let (mut verdicts, mut all) = (Verdicts::new(intent.details), SmallVec::<[_; 4]>::new());
    let report = &mut |verdict| all.push(verdict);
    let ticket =
        stages.test_and_commit(&intent, callers, &mut rule_checks, &mut shards, false, report);
    let mut new = NewReservation::default();
    if !rule_checks.iter().any(RuleCheck::refuses) {
        let is_held = |hash| !wanted.unsettled.contains(&hash);
        for (rule_check, verdict) in rule_checks.iter().zip(&all) {
            if rule_check.matched.hash.is_some_and(is_held) {
                new.add(
                    rule_check.matched.rule,
                    hold_of(stages, rule_check, &mut shards[rule_check.shard], verdict.reset_after),
                );
            }
        }
    }
    // The ledger protects the buckets only from the grant on.
    let _guard = protect(stages, rule_checks.iter().filter(|it| it.committed > 0));
    stages.unlock(intent.op, &rule_checks, shards);

    if let Some(ticket) = ticket {
        let deferred = DeferredReserve { ticket, wanted };
        return ReserveAnswer::Deferred(ReserveTicket(Box::new(deferred)));
    }
    all.into_iter().for_each(|verdict| verdicts.add(verdict));
    let decision = stages.answer(&intent, verdicts);
    if decision.verdict.allowed { grant(stages, decision, new, &wanted) } else { denied(decision) }
}

fn grant<'l>(
    stages: Stages<'l, '_>,
    decision: Decision<'l>,
    new: NewReservation,
    wanted: &WantedUnits,
) -> ReserveAnswer<'l> {
    let now = stages.state.store.now(stages.now_ns);
    let is_urgent = new.is_urgent;
    let (id, ttl) = stages.state.ledger.lock().open(now, new, wanted.ttl);
    if let Some(sync) = stages.state.sync.as_ref().filter(|_| is_urgent) {
        // Without the record, the peers would take its units for spent.
        sync.flushes.request_early();
    }
    let granted = wanted.granted.iter().map(|(_, units)| *units).collect();
    ReserveAnswer::Decided(Reserved {
        decision,
        reservation: Some(Reservation { id, ttl, granted }),
    })
}

fn denied(decision: Decision<'_>) -> ReserveAnswer<'_> {
    ReserveAnswer::Decided(Reserved { decision, reservation: None })
}
