//! Tells the lockouts whether a reservation has ended with its units charged, or has returned some.
//!
//! The buckets cannot tell: a delta nets a return against new usage, and an exact limit has no deltas.

use super::keeper::Bookkeeper;
use crate::ledger::{ChangeOrigin, LedgerEntry, LedgerTable};
use crate::model::{BookingStage, BucketHold, OnExpiry, ReservationRecord};
use crate::plan::Rule;
use crate::state::LimiterState;

impl<'a> Bookkeeper<'a> {
    /// Like [`LedgerTable::put`], and reports the outcome if the reservation has ended.
    pub(super) fn put(
        self,
        ledger: &mut LedgerTable,
        mut entry: Box<LedgerEntry>,
        change: Option<ChangeOrigin>,
    ) {
        let lockouts = &self.state.reactions.lockouts;
        let booking = &mut entry.record.booking;
        let is_settled = booking.stage == BookingStage::Settled;
        if change.is_some() && booking.stage != BookingStage::Open {
            for hold in &booking.holds {
                let Some(rule) = self.lockout_rule(hold) else { continue };
                // An isolated keeper puts off the return of an expired reservation.
                if hold.is_charged && (is_settled || rule.on_expiry() != OnExpiry::Return) {
                    lockouts.handle_charge(hold.hash, self.now_ns);
                } else {
                    lockouts.handle_release(hold.hash, self.now_ns);
                }
            }
        }
        // Only a keeper with peers has anyone else to tell.
        if is_settled && !(entry.is_kept && ledger.member.is_some()) {
            booking.holds = Box::default();
        }
        ledger.put(self.now_ns, entry, change);
    }

    /// Takes the holds of `known` for returned if a settled copy does not name them. That copy comes
    /// from an earlier release, or from another node than the keeper.
    pub(super) fn presume_returns(self, known: &ReservationRecord, copy: &ReservationRecord) {
        if !known.is_open() || copy.booking.stage != BookingStage::Settled {
            return;
        }
        for hold in known.booking.holds.iter().filter(|it| self.lockout_rule(it).is_some()) {
            if copy.booking.holds.iter().all(|it| it.hash != hold.hash) {
                self.state.reactions.lockouts.handle_release(hold.hash, self.now_ns);
            }
        }
    }

    /// The rule of `hold`, if a block can depend on its outcome.
    pub(super) fn lockout_rule(self, hold: &BucketHold) -> Option<&'a Rule> {
        if !self.plan.has_lockouts() || hold.granted == 0 {
            return None;
        }
        self.plan.rule_by_id(hold.rule).filter(|rule| rule.lockout.is_some())
    }
}

/// Starts the blocks whose usage has settled. No shard may be locked.
pub(super) fn start_due_blocks(state: &LimiterState, now_ns: u64) {
    let lockouts = &state.reactions.lockouts;
    if lockouts.due_ns() <= now_ns {
        let plan = state.pin();
        lockouts.review(now_ns, &state.uplink, &state.counters, |hash| plan.lock(now_ns, hash));
    }
}
