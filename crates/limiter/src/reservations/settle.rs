//! Settles and expires reservations.
//!
//! Any node notes a settlement in the ledger, but only the reservation's keeper changes the buckets.
//! Those changes replicate as ordinary usage, so a settlement counts exactly once however often and
//! wherever it arrives.

use super::handle::LedgerHandle;
use super::keeper::Bookkeeper;
use super::outcomes::start_due_blocks;
use crate::handle::Limiter;
use crate::ledger::{ChangeOrigin, LedgerEntry};
use crate::model::{
    BookingStage, RequestError, ReservationCounts, ReservationId, SettleOutcome, Settled,
    Settlement, Wait, validate_costs,
};
use crate::state::LimiterState;

/// One call ends at most this many reservations, which takes less than a millisecond.
const EXPIRIES_MAX: usize = 1_024;

/// # Settling reservations
impl Limiter {
    /// Commits, releases or renews the reservation `id`, which any member may have granted.
    /// Repeating a call is safe.
    ///
    /// # Errors
    /// Fails without changing anything if a cost's unit is too long or named twice.
    pub fn settle_reservation(
        &self,
        now_ns: u64,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<Settled, RequestError> {
        let state = &self.state;
        if let Settlement::Commit(costs) = settlement {
            validate_costs(costs)?;
        }
        let plan = state.pin();
        let keeper = Bookkeeper { state, plan: &plan, now_ns };
        let mut ledger = state.ledger.lock();
        let unseen = || LedgerEntry::blank(id, BookingStage::Unseen, now_ns);
        let Some(mut entry) =
            ledger.take(now_ns, id).or_else(|| ledger.may_be_on_its_way(id).then(unseen))
        else {
            return Ok(Settled { outcome: SettleOutcome::Unknown, ttl: Wait::ZERO });
        };
        let has_expired = keeper.catch_up(&mut ledger, &mut entry);
        let now = state.store.now(now_ns);
        let outcome = entry.record.note(&plan, now, ledger.keeper(), settlement);
        keeper.catch_up(&mut ledger, &mut entry);

        let LedgerEntry { ref record, is_kept, .. } = *entry;
        let is_renewed = outcome.is_accepted() && record.closing.is_none() && record.is_open();
        let ttl_ns = if is_renewed { record.expiry.at_ns.saturating_sub(now_ns) } else { 0 };
        let has_changed = has_expired || outcome.is_accepted();
        keeper.put(&mut ledger, entry, has_changed.then_some(ChangeOrigin::Here));
        drop(ledger);
        start_due_blocks(state, now_ns);
        if outcome.is_accepted() && !is_kept {
            keeper.flush_early();
        }
        let is_pending = outcome == SettleOutcome::Ok && !is_kept;
        let outcome = if is_pending { SettleOutcome::Pending } else { outcome };
        Ok(Settled { outcome, ttl: Wait::from_ns(ttl_ns) })
    }

    /// Returns whether `name` is new, and remembers it like an ended reservation. Peers learn of it
    /// in the next sync round. This makes a debit safe to repeat.
    #[doc(hidden)]
    pub fn remember_once(&self, now_ns: u64, name: &[u8]) -> bool {
        let mut ledger = self.state.ledger.lock();
        let id = ledger.ids.of_name(name);
        let known = ledger.take(now_ns, id);
        let is_first = known.is_none();
        let settled = || LedgerEntry::blank(id, BookingStage::Settled, now_ns);
        ledger.put(now_ns, known.unwrap_or_else(settled), is_first.then_some(ChangeOrigin::Here));
        is_first
    }

    /// Bounds the open reservations that this limiter knows, and separately the ended ones. The
    /// default is 200,000.
    pub fn set_reservations_max(&self, max: usize) {
        self.state.ledger.lock().counts.max = max as u64;
    }

    /// Returns the number of reservations, and their counters since startup.
    #[doc(hidden)]
    pub fn reservation_counts(&self) -> ReservationCounts {
        self.state.ledger.lock().read_counts()
    }

    /// Returns the handle that replicates, saves and loads the reservations.
    #[doc(hidden)]
    pub fn ledger(&self) -> LedgerHandle<'_> {
        LedgerHandle(&self.state)
    }
}

/// Ends the open reservations whose time is up, or the first [`EXPIRIES_MAX`] of them.
pub(super) fn expire(state: &LimiterState, now_ns: u64) {
    if state.ledger.due_ns() > now_ns {
        return;
    }
    let plan = state.pin();
    let keeper = Bookkeeper { state, plan: &plan, now_ns };
    let mut ledger = state.ledger.lock();
    for _ in 0..EXPIRIES_MAX {
        let Some((_, id)) = ledger.next_due().filter(|(due_ns, _)| *due_ns <= now_ns) else {
            break;
        };
        // A reservation that another node keeps is due only when it is forgotten.
        if let Some(mut entry) = ledger.take(now_ns, id) {
            keeper.catch_up(&mut ledger, &mut entry);
            keeper.put(&mut ledger, entry, Some(ChangeOrigin::Here));
        }
    }
}

/// Expires reservations, starts the blocks that have waited for them, and forgets those that
/// ended long ago.
pub(crate) fn sweep(state: &LimiterState, now_ns: u64) {
    expire(state, now_ns);
    start_due_blocks(state, now_ns);
    state.ledger.lock().forget_overdue(now_ns, EXPIRIES_MAX);
}
