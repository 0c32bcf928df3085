//! The keeper's steps: it applies closings, renewals and expiries to the buckets.

use crate::check::holds::{self, ChangedHold, HoldChange};
use crate::ledger::{LedgerEntry, LedgerTable, UnitChange};
use crate::model::{
    BookingStage, BucketHold, BucketId, Closing, OnExpiry, ReservationExpiry, ReservationRecord,
};
use crate::plan::Rule;
use crate::state::{LimiterState, PinnedPlan};

/// Changes the buckets at one moment. The caller holds the ledger's lock meanwhile, so a reader
/// that has seen a changed bucket also finds the changed record.
#[derive(Clone, Copy)]
pub(super) struct Bookkeeper<'a> {
    pub(super) state: &'a LimiterState,
    pub(super) plan: &'a PinnedPlan<'a>,
    pub(super) now_ns: u64,
}

impl<'a> Bookkeeper<'a> {
    /// Does what is due for `entry` if this process keeps it. Returns whether the record changed.
    pub(super) fn catch_up(self, ledger: &mut LedgerTable, entry: &mut LedgerEntry) -> bool {
        let record = &mut entry.record;
        if !entry.is_kept || record.booking.stage == BookingStage::Settled {
            return false;
        }
        if let Some(postponed) = &mut ledger.paused {
            if record.closing.is_some() || record.expiry.version > record.booking.renewed {
                postponed.insert(record.id);
            }
            return false;
        }
        if record.closing.is_some() {
            self.close(ledger, entry);
        } else if record.is_open() && record.expiry.at_ns <= self.now_ns {
            ledger.counts.expired += 1;
            entry.is_kept = self.expire(ledger, entry);
        } else if record.is_open() && record.expiry.version > record.booking.renewed {
            self.renew(ledger, record);
        } else if !record.is_open() && self.has_units_to_return(record) {
            entry.is_kept = self.expire(ledger, entry);
        } else {
            return false;
        }
        entry.record.booking.revision = entry.record.booking.revision.saturating_add(1);
        true
    }

    /// Takes back this process's changes that the booking of `entry` lacks. Another keeper was then
    /// at work during a partition, and its booking has won. Slots follow the records anyway.
    pub(super) fn undo_overruled(self, ledger: &mut LedgerTable, entry: &mut LedgerEntry) {
        let (Some(changes), booking) = (&mut entry.changes, &entry.record.booking) else { return };
        let mut overruled = Vec::new();
        if booking.returner != ledger.keeper() {
            overruled.append(&mut changes.at_expiry);
        }
        if booking.keeper != ledger.keeper() {
            overruled.append(&mut changes.at_settlement);
        }
        for (hold, units) in overruled {
            let Some(rule) = self.plan.rule_by_id(hold.rule) else { continue };
            let id = BucketId { slot: rule.slot(), hash: hold.hash };
            if units > 0 {
                let change = HoldChange { returned: units.unsigned_abs(), debited: 0 };
                self.change(ledger, (rule, &hold), change);
            } else {
                ledger.feeds.add_bucket(id);
                self.plan.lock(self.now_ns, id.hash).with_room(id, -units, |bucket| {
                    bucket.charge_again(units.unsigned_abs(), hold.when);
                });
            }
        }
    }

    fn close(self, ledger: &mut LedgerTable, entry: &mut LedgerEntry) {
        let LedgerEntry { record, changes, .. } = entry;
        for (rule, hold) in self.with_rules(&mut std::mem::take(&mut record.booking.holds)) {
            let cost = match &record.closing {
                Some(Closing::Commit(costs)) if !rule.has_slots() => {
                    let named = costs.iter().find(|(unit, _)| *unit == rule.unit_id);
                    named.map_or(hold.granted, |(_, cost)| *cost)
                }
                _ => 0,
            };
            let change = self.set_charge(ledger, (rule, hold), cost);
            if let Some(change) = change.filter(|_| record.booking.takeovers() > 0) {
                changes.get_or_insert_default().at_settlement.push(change);
            }
        }
        record.booking.settle();
        // A settled record only has to say that it is settled.
        record.closing = Some(Closing::Release);
    }

    /// Frees the slots, and returns the units that `on_expiry` asks for. Returns whether this node
    /// remains the keeper.
    ///
    /// An isolated node returns no units, because another keeper may have applied a commit. It
    /// gives the record up, and takes it over again once it has the records of all members.
    fn expire(self, ledger: &mut LedgerTable, entry: &mut LedgerEntry) -> bool {
        let LedgerEntry { record, changes, .. } = entry;
        let is_connected = self.state.sync.as_ref().is_none_or(|it| it.is_connected(self.now_ns));
        for (rule, hold) in self.with_rules(&mut record.booking.holds) {
            if rule.has_slots() || (is_connected && rule.on_expiry() == OnExpiry::Return) {
                let change = self.set_charge(ledger, (rule, hold), 0);
                if let Some((change, member)) = change.zip(ledger.member) {
                    changes.get_or_insert_default().at_expiry.push(change);
                    record.booking.returner = member;
                }
                hold.is_charged = false;
            }
        }
        record.booking.stage = BookingStage::Expired;
        !self.has_units_to_return(record)
    }

    fn has_units_to_return(self, record: &mut ReservationRecord) -> bool {
        let mut holds = self.with_rules(&mut record.booking.holds);
        holds.any(|(rule, hold)| hold.is_charged && rule.on_expiry() == OnExpiry::Return)
    }

    /// Moves each slot to now, where its lease begins again.
    fn renew(self, ledger: &mut LedgerTable, record: &mut ReservationRecord) {
        let max_ns = record.ttl_max_ns(self.plan);
        let (booking, expiry) = (&mut record.booking, &mut record.expiry);
        for (rule, hold) in self.with_rules(&mut booking.holds) {
            if rule.has_slots() && hold.is_charged {
                let change = HoldChange { returned: 1, debited: 1 };
                let ChangedHold { when, overflow_weight, .. } =
                    self.change(ledger, (rule, hold), change);
                (hold.when, hold.overflow_weight) = (when, overflow_weight);
            }
        }
        // The renewing node may not have seen the reservation, or may have another lease.
        let latest_ns = self.now_ns.saturating_add(max_ns);
        if expiry.ttl_ns > max_ns {
            let version = expiry.version.saturating_add(1);
            *expiry =
                ReservationExpiry { version, at_ns: expiry.at_ns.min(latest_ns), ttl_ns: max_ns };
        }
        booking.renewed = expiry.version;
    }

    /// Debits or returns the difference between `cost` and what `hold` is charged. Returns the
    /// change, unless it concerns a slot.
    fn set_charge(
        self,
        ledger: &mut LedgerTable,
        (rule, hold): (&Rule, &BucketHold),
        cost: u64,
    ) -> Option<UnitChange> {
        let charged = if hold.is_charged { hold.granted } else { 0 };
        if cost == charged {
            return None;
        }
        let (returned, debited) = (charged.saturating_sub(cost), cost.saturating_sub(charged));
        let ChangedHold { returned, when, overflow_weight } =
            self.change(ledger, (rule, hold), HoldChange { returned, debited });
        if rule.has_slots() {
            // Calls on other nodes may be waiting for the slot.
            self.flush_early();
            return None;
        }
        let signed = |units| i64::try_from(units).unwrap_or(i64::MAX);
        match (debited, returned) {
            (0, 0) => None,
            (0, _) => Some((hold.clone(), -signed(returned))),
            _ => Some((BucketHold { when, overflow_weight, ..hold.clone() }, signed(debited))),
        }
    }

    fn change(
        self,
        ledger: &mut LedgerTable,
        hold: (&Rule, &BucketHold),
        change: HoldChange,
    ) -> ChangedHold {
        ledger.feeds.add_bucket(BucketId { slot: hold.0.slot(), hash: hold.1.hash });
        holds::change(self.state, self.plan, self.now_ns, hold, change)
    }

    /// Pairs each hold with its rule. A rule that a reload has removed, or that no longer counts,
    /// has lost its buckets.
    fn with_rules<'h>(
        self,
        holds: &'h mut [BucketHold],
    ) -> impl Iterator<Item = (&'a Rule, &'h mut BucketHold)> {
        holds.iter_mut().filter_map(move |hold| {
            let rule = self.plan.rule_by_id(hold.rule)?;
            let has_terms = hold.terms.as_ref().is_some_and(|terms| terms.make_a_bucket());
            let counts = if rule.is_carried() {
                has_terms
            } else {
                hold.terms.is_none() && rule.parameters().is_some()
            };
            counts.then_some((rule, hold))
        })
    }

    /// Asks the sync thread to send the changes before the next sync round.
    pub(super) fn flush_early(self) {
        if let Some(sync) = &self.state.sync {
            sync.request_early();
        }
    }
}
