//! Gives a forwarded request its slots, if its gateway will report the end of the response.
//!
//! The reservation holds only slots. In all other limits the request is a plain check.

use std::time::Duration;

use super::grant::{ReserveAnswer, WantedUnits, decide};
use super::settle::expire;
use crate::check::callers::Callers;
use crate::check::context::Stages;
use crate::check::forwarded::readings::{CheckedReadings, Quotas, Selection};
use crate::check::gather::GatheredRules;
use crate::check::intent::{Intent, RuleMatch};
use crate::check::ticket::Answer;
use crate::counters::LimiterEvent;
use crate::handle::Limiter;
use crate::model::{Ambiguity, Readings, Request, Unmatched};
use crate::store::StalePlan;

/// The gateway doubles this with each renewal, up to the lease. A lost release thus costs a short
/// request's key only this long, and a long response needs few renewals.
const FIRST_TTL: Duration = Duration::from_secs(10);

/// The answer of [`Limiter::reserve_readings`].
#[derive(Debug)]
pub enum SlotAnswer<'l> {
    /// The request takes no slot.
    Checked(Answer<'l>),
    /// It takes its slots if it passes.
    Reserved(ReserveAnswer<'l>),
}

/// # Slots for forwarded requests
impl Limiter {
    /// Like [`Limiter::check_readings`], and the request takes a slot in each concurrency limit.
    /// Without [room](Self::has_room_for_slots) it only tests them, because the callers who fill
    /// the ledger must not shut out the others.
    ///
    /// # Errors
    /// See [`Limiter::check_readings`].
    #[doc(hidden)]
    pub fn reserve_readings(
        &self,
        now_ns: u64,
        readings: &Readings<'_>,
        may_defer: bool,
    ) -> Result<CheckedReadings<'_, SlotAnswer<'_>>, Ambiguity> {
        loop {
            let plan = self.state.plan();
            let stages = Stages { state: &self.state, plan: &plan, now_ns };
            let endpoint = plan.endpoint_in_keys(readings);
            let combinations = stages.combinations(readings, &endpoint);
            let requests = &combinations.requests;
            let selection = stages.select_for_check(readings, &combinations)?;
            let decided = if takes_slots(stages, &selection) {
                reserve(stages, requests, &selection, may_defer)
            } else {
                let checked = stages.decide_selection(requests, &selection, may_defer);
                checked.map(|(answer, quotas)| (SlotAnswer::Checked(answer), quotas))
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

fn reserve<'l: 'p, 'p>(
    stages: Stages<'l, 'p>,
    requests: &[Request<'_>],
    selection: &Selection<'p>,
    may_defer: bool,
) -> Result<(SlotAnswer<'l>, Quotas<'l>), StalePlan> {
    let state = stages.state;
    let _pinned = state.pin();
    if state.has_replaced(stages.plan) {
        return Err(StalePlan);
    }
    let mut rules = GatheredRules::default();
    rules.matches.clone_from(&selection.matches);
    rules.matches.iter_mut().filter(|it| has_slot(it)).for_each(|it| it.cost = 1);
    let others = rules.matches.iter().filter(|it| !has_slot(it)).filter_map(|it| it.hash);
    let wanted = WantedUnits::without(others.collect(), FIRST_TTL);
    let details = requests[0].details;
    let intent = Intent { details, may_defer, has_one_caller: true, ..Intent::CHECK };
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
