//! The keeper's steps: it applies closings, renewals and expiries to the buckets.

use super::change::{ChangedHold, HoldChange};
use crate::check::exact::Returner;
use crate::ledger::{LedgerEntry, LedgerTable};
use crate::model::{
    Amendment, BookingStage, BucketHold, BucketId, Closing, OnExpiry, ReservationExpiry,
    ReservationRecord, When,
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
        debug_assert_eq!(record.booking.keeper, ledger.keeper(), "only the keeper books a record");
        let before = record.progress();
        if let Some(postponed) = &mut ledger.paused {
            if record.closing.is_some() || record.expiry.version > record.booking.renewed {
                postponed.insert(record.id);
            }
            return false;
        }
        if record.closing.is_some() {
            self.close(ledger, record);
        } else if record.is_open() && record.expiry.at_ns <= self.now_ns {
            ledger.counts.expired += 1;
            entry.is_kept = self.expire(ledger, record);
        } else if record.is_open() && record.expiry.version > record.booking.renewed {
            self.renew(ledger, record);
        } else if !record.is_open() && self.has_units_to_return(record) {
            entry.is_kept = self.expire(ledger, record);
        } else {
            return false;
        }
        record.booking.revision = record.booking.revision.saturating_add(1);
        debug_assert!(record.progress() >= before, "a booking never goes back");
        true
    }

    /// Makes the changes of all keepers of `record` count as its booking says. Slots need no
    /// correction, because they follow the records.
    pub(super) fn correct(self, ledger: &mut LedgerTable, record: &mut ReservationRecord) {
        while let Some((mut correction, author)) = record.due_correction().zip(ledger.member) {
            let change = record.amendments.iter().find(|it| it.change() == correction.change());
            let debit = change.filter(|it| it.hold.is_charged);
            let returner = Returner::of(record, self.now_ns);
            let returner = debit.map_or(returner, |it| returner.for_debit(it.keeper));
            for (rule, hold) in self.with_rules(std::slice::from_mut(&mut correction.hold)) {
                if hold.is_charged && rule.is_remote {
                    returner.charge_again(&self.state.uplink, hold);
                } else if hold.is_charged {
                    let id = BucketId { rule_number: rule.rule_number(), hash: hold.hash };
                    let units = i64::try_from(hold.granted).unwrap_or(i64::MAX);
                    ledger.feeds.add_bucket(id);
                    self.plan.lock(self.now_ns, id.hash).with_room(id, units, |bucket| {
                        bucket.charge_again(hold.granted, hold.when);
                    });
                } else {
                    let change = HoldChange { returned: hold.granted, debited: 0 };
                    self.change(ledger, returner, rule, hold, change);
                }
            }
            let known = record.amendments.len();
            record.add_amendment(Amendment { author, ..correction });
            if record.amendments.len() == known {
                // Only a peer's malformed steps can take the place of this one.
                return;
            }
        }
    }

    fn close(self, ledger: &mut LedgerTable, record: &mut ReservationRecord) {
        let returner = Returner::of(record, self.now_ns);
        let mut changes = Vec::new();
        let mut outcomes = Vec::new();
        self.close_retired(ledger, record);
        for (rule, hold) in self.with_rules(&mut std::mem::take(&mut record.booking.holds)) {
            let cost = match &record.closing {
                Some(Closing::Commit(costs)) if !rule.has_slots() => {
                    let named = costs.iter().find(|(unit, _)| *unit == rule.unit_id);
                    named.map_or(hold.granted, |(_, cost)| *cost)
                }
                _ => 0,
            };
            let when = self.return_time(record, rule, hold, cost);
            let change =
                self.set_charge(ledger, returner, rule, &BucketHold { when, ..hold.clone() }, cost);
            changes.extend(change.filter(|_| record.booking.takeovers() > 0));
            if self.lockout_rule(hold).is_some() {
                let is_charged = cost >= hold.granted;
                outcomes.push(BucketHold { is_charged, when: When::Untimed, ..hold.clone() });
            }
        }
        record.booking.holds = outcomes.into();
        record.booking.settle();
        note_changes(ledger, record, changes);
        // A settled record no longer needs its costs.
        record.closing = Some(Closing::Release);
    }

    /// Frees the slots, and returns the units that `on_expiry` asks for. Returns whether this node
    /// remains the keeper.
    ///
    /// An isolated node returns no units, because another keeper may have applied a commit. It
    /// gives the record up, and takes it over again once it has the records of all members.
    fn expire(self, ledger: &mut LedgerTable, record: &mut ReservationRecord) -> bool {
        let returner = Returner::of(record, self.now_ns);
        let mut changes = Vec::new();
        let is_connected =
            self.state.sync.as_ref().is_none_or(|it| it.conditions.is_connected(self.now_ns));
        let mut holds = std::mem::take(&mut record.booking.holds);
        for (rule, hold) in self.with_rules(&mut holds) {
            if rule.has_slots() || (is_connected && rule.on_expiry() == OnExpiry::Return) {
                hold.when = self.return_time(record, rule, hold, 0);
                changes.extend(self.set_charge(ledger, returner, rule, hold, 0));
                hold.is_charged = false;
            }
        }
        record.booking.holds = holds;
        record.booking.stage = BookingStage::Expired;
        note_changes(ledger, record, changes);
        !self.has_units_to_return(record)
    }

    fn has_units_to_return(self, record: &mut ReservationRecord) -> bool {
        let mut holds = self.with_rules(&mut record.booking.holds);
        holds.any(|(rule, hold)| hold.is_charged && rule.on_expiry() == OnExpiry::Return)
    }

    /// Moves each slot to now, where its lease begins again.
    fn renew(self, ledger: &mut LedgerTable, record: &mut ReservationRecord) {
        let returner = Returner::of(record, self.now_ns);
        let max_ns = record.ttl_max_ns(self.plan);
        let (booking, expiry) = (&mut record.booking, &mut record.expiry);
        for (rule, hold) in self.with_rules(&mut booking.holds) {
            if rule.has_slots() && hold.is_charged {
                let change = HoldChange { returned: 1, debited: 1 };
                let ChangedHold { when, overflow_weight, .. } =
                    self.change(ledger, returner, rule, hold, change);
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

    /// The time by which a bucket judges how many units of `hold` it takes back, if they `cost` less.
    ///
    /// A level takes back what it has not refilled. That would cost a long call its estimate, so an open
    /// reservation also returns refilled units, as far as they fit into one burst beside those of the
    /// key's other open reservations. In whatever order they end, they thus free at most one burst.
    fn return_time(
        self,
        record: &ReservationRecord,
        rule: &Rule,
        hold: &BucketHold,
        cost: u64,
    ) -> When {
        if record.reset.contains(&hold.hash) {
            return When::Untimed;
        }
        let may_exceed = record.is_open() && cost < hold.granted && hold.overflow_weight == 0;
        let (When::At { ns }, true) = (hold.when, may_exceed) else { return hold.when };
        let id = BucketId { rule_number: rule.rule_number, hash: hold.hash };
        let shard = self.plan.lock(self.now_ns, id.hash);
        let Some(level) = shard.parameters_of(id).filter(|it| it.level().is_some()) else {
            return hold.when;
        };
        let unrefilled = |units, when| level.unrefilled(units, when, self.now_ns);
        let refilled = self.state.store.reserved.refilled(id.hash, unrefilled);
        let most = hold.granted.saturating_add(level.capacity()).saturating_sub(refilled);
        When::At { ns: ns.max(self.now_ns.saturating_add(level.refill_ns(most))) }
    }

    /// Debits or returns the difference between `cost` and what `hold` is charged. Returns the
    /// changed units as in an [`Amendment`], unless they are a slot or in the overflow bucket.
    fn set_charge(
        self,
        ledger: &mut LedgerTable,
        returner: Returner,
        rule: &Rule,
        hold: &BucketHold,
        cost: u64,
    ) -> Option<BucketHold> {
        let charged = if hold.is_charged { hold.granted } else { 0 };
        if cost == charged {
            return None;
        }
        let (returned, debited) = (charged.saturating_sub(cost), cost.saturating_sub(charged));
        let ChangedHold { returned, when, overflow_weight } =
            self.change(ledger, returner, rule, hold, HoldChange { returned, debited });
        if rule.has_slots() {
            // Calls on other nodes may be waiting for the slot.
            self.flush_early();
            return None;
        }
        let changed = if debited > 0 {
            BucketHold { granted: debited, is_charged: true, when, overflow_weight, ..hold.clone() }
        } else {
            BucketHold { granted: returned, is_charged: false, ..hold.clone() }
        };
        (changed.granted > 0 && changed.overflow_weight == 0).then_some(changed)
    }

    /// Prepares to take `record` over from another member, which has the buckets of its limits per node.
    pub(super) fn drop_holds_per_node(self, record: &mut ReservationRecord) {
        let is_per_node =
            |hold: &BucketHold| self.plan.rule_by_id(hold.rule).is_some_and(Rule::is_per_node);
        let holds = std::mem::take(&mut record.booking.holds);
        record.booking.holds = holds.into_iter().filter(|hold| !is_per_node(hold)).collect();
    }

    /// Pairs each hold with its rule. A rule that a reload has removed, or that no longer counts,
    /// has only retired buckets.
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
            sync.flushes.request_early();
        }
    }
}

/// Notes what a member has changed to bring `record` to its stage. A standalone node has no rival.
fn note_changes(ledger: &LedgerTable, record: &mut ReservationRecord, changes: Vec<BucketHold>) {
    let Some(keeper) = ledger.member.filter(|_| !changes.is_empty()) else { return };
    let is_settlement = record.booking.stage == BookingStage::Settled;
    if !is_settlement {
        record.booking.returner = keeper;
    }
    for hold in changes {
        record.add_amendment(Amendment { keeper, is_settlement, step: 0, author: keeper, hold });
    }
}
