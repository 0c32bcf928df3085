//! Gives a forwarded request a reservation: of its slots, if its gateway will report the end of the
//! response, or of all its costs, if a middleware counts by the outcome.

use std::time::Duration;

use super::grant::{ReserveAnswer, WantedUnits, decide, without_holds};
use super::outcomes::start_due_blocks;
use super::settle::expire;
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::forwarded::readings::{CheckedReadings, Quotas, Selection};
use crate::check::gather::GatheredRules;
use crate::check::intent::{Intent, RuleMatch};
use crate::check::ticket::Answer;
use crate::counters::LimiterEvent;
use crate::handle::Limiter;
use crate::model::{Ambiguity, Readings, Reason, Request, UNKNOWN_WAIT, Unmatched, Verdict};
use crate::store::StalePlan;

/// The gateway doubles this with each renewal, up to the lease. A lost release thus costs a short
/// request's key only this long, and a long response needs few renewals.
const FIRST_TTL: Duration = Duration::from_secs(10);

/// What a forwarded request reserves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reserving {
    /// Nothing; it is a plain check.
    Nothing,
    /// A slot in each concurrency limit. In all other limits, it is a plain check. Without
    /// [room](Limiter::has_room_for_slots) it only tests the slots, because the callers who fill the
    /// ledger must not shut out the others.
    Slots,
    /// Its slots and all its costs, with this time to live, as in [`Limiter::reserve`].
    Costs(Option<Duration>),
}

/// The answer of [`Limiter::reserve_readings`].
#[derive(Debug)]
pub enum SlotAnswer<'l> {
    /// The request reserves nothing.
    Checked(Answer<'l>),
    /// It gets a reservation if it passes.
    Reserved(ReserveAnswer<'l>),
}

/// # Reservations for forwarded requests
impl Limiter {
    /// Like [`Limiter::check_readings`], and reserves what `reserving` names.
    ///
    /// # Errors
    /// See [`Limiter::check_readings`].
    #[doc(hidden)]
    pub fn reserve_readings(
        &self,
        now_ns: u64,
        readings: &Readings<'_>,
        reserving: Reserving,
        may_defer: bool,
    ) -> Result<CheckedReadings<'_, SlotAnswer<'_>>, Ambiguity> {
        if let Reserving::Costs(_) = reserving {
            expire(&self.state, now_ns);
            start_due_blocks(&self.state, now_ns);
        }
        loop {
            let plan = self.state.plan();
            let stages = Stages { state: &self.state, plan: &plan, now_ns };
            let endpoint = plan.endpoint_in_keys(readings);
            let combinations = stages.combinations(readings, &endpoint);
            let requests = &combinations.requests;
            let selection = stages.select_for_check(readings, &combinations)?;
            let decided = match reserving {
                Reserving::Costs(ttl) => {
                    reserve_costs(stages, requests, &selection, ttl, may_defer)
                }
                Reserving::Slots if takes_slots(stages, &selection) => {
                    let others = selection.matches.iter().filter(|it| !has_slot(it));
                    let unsettled = others.filter_map(|it| it.hash).collect();
                    let wanted = WantedUnits::without(unsettled, FIRST_TTL);
                    let intent = Intent { may_defer, ..Intent::CHECK };
                    reserve(stages, requests, &selection, intent, wanted)
                }
                Reserving::Slots | Reserving::Nothing => {
                    let checked = stages.decide_selection(requests, &selection, may_defer);
                    checked.map(|(answer, quotas)| (SlotAnswer::Checked(answer), quotas))
                }
            };
            if let Ok(decided) = decided {
                return Ok(stages.conclude_selection(&requests[0], selection, decided));
            }
        }
    }

    /// Whether few enough reservations are open for forwarded requests to take slots.
    #[doc(hidden)]
    pub fn has_room_for_slots(&self) -> bool {
        !self.state.ledger.is_crowded()
    }
}

fn takes_slots(stages: Stages<'_, '_>, selection: &Selection<'_>) -> bool {
    let matches = &selection.matches;
    if !matches.iter().any(has_slot) {
        return false;
    }
    if is_unmatched(matches) && stages.plan.unmatched() == Unmatched::Deny {
        return false;
    }
    expire(stages.state, stages.now_ns);
    !stages.state.ledger.refuses_gateway()
}

fn reserve_costs<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    requests: &[Request<'_>],
    selection: &Selection<'p>,
    ttl: Option<Duration>,
    may_defer: bool,
) -> Result<(SlotAnswer<'l>, Quotas<'l>), StalePlan> {
    let wanted = WantedUnits::of(&requests[0].costs, ttl);
    let decision = if let Some(decision) = stages.answer_without_rules(selection) {
        decision
    } else if is_unmatched(&selection.matches) && stages.plan.unmatched() == Unmatched::Deny {
        // A check reaches no bucket either, and counts the denial.
        let (answer, quotas) = stages.decide_selection(requests, selection, false)?;
        return Ok((SlotAnswer::Checked(answer), quotas));
    } else if stages.state.ledger.refuses() {
        Callers::Requests(requests).count_refusal(stages, 0, Reason::Full);
        let full = Verdict::uncounted("", Reason::Full);
        stages.decision(Verdict { retry_after: UNKNOWN_WAIT, ..full })
    } else {
        let intent = Intent { may_defer, is_reservation: true, ..Intent::CHECK };
        return reserve(stages, requests, selection, intent, wanted);
    };
    Ok((SlotAnswer::Reserved(without_holds(stages, decision, &wanted)), Quotas::default()))
}

fn reserve<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    requests: &[Request<'_>],
    selection: &Selection<'p>,
    intent: Intent,
    wanted: WantedUnits,
) -> Result<(SlotAnswer<'l>, Quotas<'l>), StalePlan> {
    let state = stages.state;
    let _pinned = state.pin();
    if state.has_replaced(stages.plan) {
        return Err(StalePlan);
    }
    let mut rules = GatheredRules::default();
    rules.matches.clone_from(&selection.matches);
    rules.matches.iter_mut().filter(|it| has_slot(it)).for_each(|it| it.cost = 1);
    let intent = Intent { details: requests[0].details, has_one_caller: true, ..intent };
    let answer = decide(stages, intent, Callers::Requests(requests), &rules, wanted);
    state.counters.add(LimiterEvent::Unmatched, is_unmatched(&rules.matches).into());
    Ok((SlotAnswer::Reserved(answer), Quotas::of(&rules.matches)))
}

fn has_slot(matched: &RuleMatch<'_>) -> bool {
    matched.rule.has_slots() && matched.hash.is_some()
}

fn is_unmatched(matches: &[RuleMatch<'_>]) -> bool {
    matches.iter().all(|it| it.rule.shadow)
}
