//! Grants a reservation: it decides like a check, and records in the ledger what the check spent.

use std::time::Duration;

use arrayvec::ArrayVec;
use smallvec::SmallVec;

use super::outcomes::start_due_blocks;
use super::range::RangeCut;
use super::record::cut_ttl_ns;
use super::settle::expire;
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::deferred::{self, Resumed};
use crate::check::exact::ConcludedRule;
use crate::check::gather::{DecidedBy, GatheredRules};
use crate::check::holds::{hold_of, protect};
use crate::check::intent::{Intent, RuleMatch};
use crate::check::rule_check::RuleCheck;
use crate::check::ticket::Ticket;
use crate::check::verdicts::Verdicts;
use crate::counters::LimiterEvent;
use crate::handle::Limiter;
use crate::ledger::ns;
use crate::model::{
    BucketHold, BucketId, COSTS_MAX, Costs, DEFAULT_TTL, Decision, HOLDS_MAX, Reason, Request,
    RequestError, Reservation, ReserveOptions, Reserved, TTL_MAX, UNKNOWN_WAIT, Unmatched, Verdict,
    Wait, validate_costs,
};
use crate::plan::{Listing, Rule, unit_id};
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
pub struct ReserveTicket {
    ticket: Ticket,
    wanted: Box<WantedUnits>,
}

impl ReserveTicket {
    /// Returns the bucket whose acknowledgement may let the reservation pass.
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

/// What a reservation has spent in the bucket of each rule.
type Holds<'p> = SmallVec<[(&'p Rule, BucketHold); 4]>;

/// What the caller asks for, apart from the costs in each bucket. Units are named by their ids.
#[derive(Debug)]
pub(super) struct WantedUnits {
    ttl: Option<Duration>,
    /// The costs of the first request, cut to what is left.
    granted: ArrayVec<(u64, u64), COSTS_MAX>,
    minimums: ArrayVec<(u64, u64), COSTS_MAX>,
    /// The hashes of the buckets that no settlement may change.
    unsettled: Vec<u64>,
}

impl WantedUnits {
    /// A reservation without costs, which leaves the buckets `unsettled` alone.
    pub(super) fn without(unsettled: Vec<u64>, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), granted: ArrayVec::new(), minimums: ArrayVec::new(), unsettled }
    }

    /// A reservation of exactly `costs`.
    pub(super) fn of(costs: &Costs<'_>, ttl: Option<Duration>) -> Self {
        Self { ttl, granted: by_id(costs), minimums: ArrayVec::new(), unsettled: Vec::new() }
    }

    fn cut(&mut self, unit: u64, most: u64) {
        let granted = self.granted.iter_mut().filter(|(of, _)| *of == unit);
        granted.for_each(|(_, units)| *units = most.min(*units));
    }
}

/// # Reserving
impl Limiter {
    /// Decides `requests` like one check. If it passes, its costs stay reserved until
    /// [`Limiter::settle_reservation`] or their expiry, and it has a slot in each concurrency limit.
    ///
    /// Several requests describe one call, as the descriptors of a gateway do. They get one decision
    /// and one id, and each is settled only in the unit of its first cost. This never waits, like [`Limiter::decide`].
    ///
    /// # Errors
    /// Fails without changing anything if a request or a minimum violates a bound.
    pub fn reserve(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        options: &ReserveOptions<'_>,
    ) -> Result<Reserved<'_>, RequestError> {
        match self.check_reserve(now_ns, requests, options, false)? {
            ReserveAnswer::Decided(reserved) => Ok(reserved),
            ReserveAnswer::Deferred(_) => unreachable!("the reservation may not be deferred"),
        }
    }

    /// Like [`Limiter::reserve`], but may defer the reservation as [`Limiter::check`] does.
    ///
    /// # Errors
    /// See [`Limiter::reserve`].
    #[doc(hidden)]
    pub fn check_reserve(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        options: &ReserveOptions<'_>,
        may_defer: bool,
    ) -> Result<ReserveAnswer<'_>, RequestError> {
        let state = &self.state;
        expire(state, now_ns);
        start_due_blocks(state, now_ns);
        requests.iter().try_for_each(Request::validate)?;
        validate_costs(&options.min_costs)?;
        let plan = state.pin();
        let stages = Stages { state, plan: &plan, now_ns };
        let mut rules = GatheredRules::default();
        // Requests that name the same bucket describe one call, so their costs do not add up.
        let parts = requests.iter().map(|it| rules.add(stages, it, u64::max));
        let parts = parts.collect::<Result<SmallVec<[_; 1]>, _>>()?;

        let granted = requests.first().map(|first| by_id(&first.costs)).unwrap_or_default();
        let minimums = by_id(&options.min_costs);
        let unsettled = unsettled(requests, &parts, &rules);
        let wanted = WantedUnits { ttl: options.ttl, granted, minimums, unsettled };
        let without_holds = |decision| Ok(without_holds(stages, decision, &wanted));
        let callers = Callers::Requests(requests);
        let refuse = |at, reason, retry_after| {
            callers.count_refusal(stages, at, reason);
            let verdict = Verdict { retry_after, ..Verdict::uncounted("", reason) };
            without_holds(stages.decision(verdict))
        };
        let mut listed = None;
        for (at, part) in parts.iter().enumerate() {
            if let DecidedBy::Listing(listing) = part {
                let decision = stages.answer_listed(*listing);
                if matches!(listing, Listing::Banned(_)) {
                    return without_holds(decision);
                }
                listed = Some(decision);
            } else if rules.is_unmatched(part) {
                state.counters.add(LimiterEvent::Unmatched, 1);
                if plan.unmatched() == Unmatched::Deny {
                    return refuse(at, Reason::Unmatched, Wait::NEVER);
                }
            }
        }
        if state.ledger.refuses() {
            return refuse(0, Reason::Full, UNKNOWN_WAIT);
        }
        if let Some(decision) = listed.filter(|_| rules.matches.is_empty()) {
            return without_holds(decision);
        }
        rules.matches.iter_mut().filter(|it| it.rule.has_slots()).for_each(|it| it.cost = 1);
        let details = requests.first().is_some_and(|first| first.details);
        let intent = Intent { details, may_defer, is_reservation: true, ..Intent::CHECK };
        Ok(decide(stages, intent, callers, &rules, wanted))
    }

    /// Like [`Limiter::retry`], for a deferred reservation.
    #[doc(hidden)]
    pub fn retry_reserve(
        &self,
        now_ns: u64,
        ticket: ReserveTicket,
        is_last: bool,
    ) -> ReserveAnswer<'_> {
        let ReserveTicket { mut ticket, mut wanted } = ticket;
        let plan = self.state.pin();
        let stages = Stages { state: &self.state, plan: &plan, now_ns };
        match deferred::resume(stages, &plan, &mut ticket, !is_last) {
            Resumed::Concluded(rules) => {
                let intent = &ticket.0.intent;
                let verdicts = Verdicts::of(intent.details, rules.iter().map(|it| it.verdict));
                let mut holds = Holds::new();
                for ConcludedRule { matched, hold, cut, .. } in rules {
                    if let Some(cut) = cut {
                        wanted.cut(cut.unit_id, cut.units);
                    }
                    let Some(RuleMatch { rule, cost, .. }) = matched else { continue };
                    if rule.is_remote && wanted.minimums.iter().any(|(of, _)| *of == rule.unit_id) {
                        wanted.cut(rule.unit_id, cost);
                    }
                    holds.extend(hold.map(|hold| (rule, hold)));
                }
                answer(stages, stages.answer(intent, verdicts), holds, &wanted)
            }
            Resumed::Again(intent, rules) => {
                decide(stages, intent, Callers::Deferred(&ticket), &rules, *wanted)
            }
        }
    }

    /// Cancels a deferred reservation without spending anything.
    #[doc(hidden)]
    pub fn abandon_reserve(&self, now_ns: u64, ticket: ReserveTicket) {
        deferred::abandon(&self.state, now_ns, ticket.ticket);
    }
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

/// Stages 3 to 6. The buckets stay locked from the cut of a range until their holds are read.
pub(super) fn decide<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    intent: Intent,
    callers: Callers<'_, '_>,
    rules: &GatheredRules<'p>,
    mut wanted: WantedUnits,
) -> ReserveAnswer<'l> {
    let mut verdicts = SmallVec::<[_; 4]>::new();
    let mut holds = Holds::new();
    let locked = stages.with_locks(&intent, &rules.matches, |request, rule_checks| {
        rules.pass_terms(rule_checks);
        for (unit, minimum) in wanted.minimums.clone() {
            let counts = |rule: &Rule| rule.unit_id == unit && !rule.has_slots();
            let rule_checks = rule_checks.iter_mut().filter(|it| counts(it.matched.rule)).collect();
            let request = stages.locked(&Intent::CHECK, request.shards);
            wanted.cut(unit, RangeCut { request, rule_checks }.fit(minimum, intent.may_defer));
        }
        let report = &mut |verdict| verdicts.push(verdict);
        let ticket = stages.test_and_commit(request, callers, rule_checks, false, report);
        if !rule_checks.iter().any(RuleCheck::refuses) {
            let decided = rule_checks.iter_mut().zip(&verdicts);
            for (it, verdict) in decided.filter(|(it, _)| it.matched.hash.is_some()) {
                holds.push((it.matched.rule, hold_of(it, request, verdict.reset_after)));
            }
        }
        // The ledger protects the buckets only from the grant on.
        (ticket, protect(request, rule_checks))
    });
    let (ticket, _guard) = locked.expect("the plan is pinned");
    if let Some(ticket) = ticket {
        return ReserveAnswer::Deferred(ReserveTicket { ticket, wanted: Box::new(wanted) });
    }
    answer(stages, stages.answer(&intent, Verdicts::of(intent.details, verdicts)), holds, &wanted)
}

fn by_id(costs: &Costs<'_>) -> ArrayVec<(u64, u64), COSTS_MAX> {
    costs.iter().map(|(unit, amount)| (unit_id(unit), *amount)).collect()
}

/// Answers with a `decision` that no bucket has made.
pub(super) fn without_holds<'l>(
    stages: Stages<'l, '_>,
    decision: Decision<'l>,
    wanted: &WantedUnits,
) -> ReserveAnswer<'l> {
    answer(stages, decision, Holds::new(), wanted)
}

fn answer<'l>(
    stages: Stages<'l, '_>,
    decision: Decision<'l>,
    holds: Holds<'_>,
    wanted: &WantedUnits,
) -> ReserveAnswer<'l> {
    let reservation = decision.verdict.allowed.then(|| grant(stages, holds, wanted));
    ReserveAnswer::Decided(Reserved { decision, reservation })
}

/// Records an admitted reservation in the ledger, with this node as its keeper.
fn grant(stages: Stages<'_, '_>, mut holds: Holds<'_>, wanted: &WantedUnits) -> Reservation {
    let Stages { state, now_ns, .. } = stages;
    holds.retain(|(_, hold)| !wanted.unsettled.contains(&hold.hash));
    holds.truncate(HOLDS_MAX);
    let lease_ns = holds.iter().filter_map(|(rule, _)| rule.enforced_lease_ns()).min();
    let ttl_max_ns = lease_ns.unwrap_or(ns(TTL_MAX));
    let ttl_ns = cut_ttl_ns(wanted.ttl, lease_ns.unwrap_or(ns(DEFAULT_TTL)), ttl_max_ns);
    // Usage within an overdraft waits for the sync round, and any flush takes the record along.
    let is_urgent = holds.iter().any(|(rule, hold)| {
        rule.lockout.is_some()
            && rule.parameters_of(hold.hash).is_none_or(|it| it.leeway.overdraft == 0)
    });

    let mut ledger = state.ledger.lock();
    for (rule, hold) in holds.iter().filter(|(rule, _)| rule.is_replicated()) {
        ledger.feeds.add_bucket(BucketId { rule_number: rule.rule_number, hash: hold.hash });
    }
    let holds = holds.into_iter().map(|(_, hold)| hold).collect();
    let id = ledger.open(state.store.now(now_ns), holds, ttl_ns);
    drop(ledger);
    if let Some(sync) = state.sync.as_ref().filter(|_| is_urgent) {
        // Without the record, the peers would take its units for spent, and could start a block.
        sync.flushes.request_early();
    }
    let granted = wanted.granted.iter().map(|(_, units)| *units).collect();
    Reservation { id, ttl: Wait::from_ns(ttl_ns), granted }
}
