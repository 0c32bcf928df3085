//! Settles and expires reservations.
//!
//! Any node notes a settlement in the ledger, but only the reservation's keeper changes the buckets.
//! Those changes replicate as ordinary usage, so a settlement counts exactly once however often and
//! wherever it arrives.

use super::keeper::Bookkeeper;
use crate::ledger::{ChangeOrigin, LedgerEntry};
use crate::model::{
    BookingStage, RequestError, ReservationId, SettleOutcome, Settled, Settlement, Wait,
    validate_costs,
};
use crate::plan::Rule;
use crate::state::LimiterState;

/// One call ends at most this many reservations, which takes less than a millisecond.
const EXPIRIES_MAX: usize = 1_024;

pub(crate) fn settle(
    state: &LimiterState,
    now_ns: u64,
    id: ReservationId,
    settlement: &Settlement<'_>,
) -> Result<Settled, RequestError> {
    if let Settlement::Commit(costs) = settlement {
        validate_costs(costs)?;
    }
    let plan = state.pin();
    let (keeper, mut ledger) = (Bookkeeper { state, plan: &plan, now_ns }, state.ledger.lock());
    let unseen = || LedgerEntry::blank(id, BookingStage::Unseen, now_ns);
    let Some(mut entry) =
        ledger.take(now_ns, id).or_else(|| ledger.may_be_on_its_way(id).then(unseen))
    else {
        return Ok(Settled { outcome: SettleOutcome::Unknown, ttl: Wait::ZERO });
    };
    let has_expired = keeper.catch_up(&mut ledger, &mut entry);
    let outcome = entry.record.note(&plan, state.store.now(now_ns), ledger.keeper(), settlement);
    keeper.catch_up(&mut ledger, &mut entry);

    let (is_kept, is_renewed) =
        (entry.is_kept, outcome.is_accepted() && entry.record.closing.is_none());
    let left_ns = entry.record.expiry.at_ns.saturating_sub(now_ns);
    let ttl_ns = if is_renewed && entry.record.is_open() { left_ns } else { 0 };
    ledger.put(now_ns, entry, (has_expired || outcome.is_accepted()).then_some(ChangeOrigin::Here));
    drop(ledger);
    if outcome.is_accepted() && !is_kept {
        keeper.flush_early();
    }
    let is_pending = outcome == SettleOutcome::Ok && !is_kept;
    let outcome = if is_pending { SettleOutcome::Pending } else { outcome };
    Ok(Settled { outcome, ttl: Wait::from_ns(ttl_ns) })
}

/// Ends the open reservations whose time is up, or the first [`EXPIRIES_MAX`] of them.
pub(crate) fn expire(state: &LimiterState, now_ns: u64) {
    if state.ledger.due_ns() > now_ns {
        return;
    }
    let plan = state.pin();
    let (keeper, mut ledger) = (Bookkeeper { state, plan: &plan, now_ns }, state.ledger.lock());
    for _ in 0..EXPIRIES_MAX {
        let Some((_, id)) = ledger.next_due().filter(|(due_ns, _)| *due_ns <= now_ns) else {
            break;
        };
        // A reservation that another node keeps is due only when it is forgotten.
        if let Some(mut entry) = ledger.take(now_ns, id) {
            keeper.catch_up(&mut ledger, &mut entry);
            ledger.put(now_ns, entry, Some(ChangeOrigin::Here));
        }
    }
}

/// Expires reservations, and forgets those that ended long ago.
pub(crate) fn sweep(state: &LimiterState, now_ns: u64) {
    expire(state, now_ns);
    state.ledger.lock().forget_overdue(now_ns, EXPIRIES_MAX);
}

/// Drops the holds in limits that a reload has removed. If such a limit returns, its buckets belong
/// to other calls.
pub(crate) fn handle_reload(state: &LimiterState) {
    let plan = state.pin();
    if plan.removed().next().is_some() {
        let counts = |rule: &Rule| rule.parameters().is_some() || rule.is_carried();
        state.ledger.lock().retain_holds(|hold| plan.rule_by_id(hold.rule).is_some_and(counts));
    }
}

/// See [`crate::Limiter::remember_once`].
pub(crate) fn remember_once(state: &LimiterState, now_ns: u64, name: &[u8]) -> bool {
    let mut ledger = state.ledger.lock();
    let id = ledger.ids.of_name(name);
    let known = ledger.take(now_ns, id);
    let is_first = known.is_none();
    let settled = || LedgerEntry::blank(id, BookingStage::Settled, now_ns);
    ledger.put(now_ns, known.unwrap_or_else(settled), is_first.then_some(ChangeOrigin::Here));
    is_first
}
