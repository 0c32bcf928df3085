//! What any node may do to a record: note a settlement, and merge another copy.

use std::time::Duration;

use crate::algorithm::Now;
use crate::ledger::ns;
use crate::model::{
    AMENDMENTS_MAX, Amendment, BookingStage, BucketHold, Closing, DEFAULT_TTL, ReservationExpiry,
    ReservationRecord, SettleOutcome, Settlement, TTL_MAX,
};
use crate::plan::{ActivePlan, Rule, unit_id};

/// The time to live for a caller who wants `ttl`.
pub(super) fn cut_ttl_ns(ttl: Option<Duration>, default_ns: u64, max_ns: u64) -> u64 {
    ttl.filter(|it| !it.is_zero()).map_or(default_ns, |it| ns(it.min(TTL_MAX))).min(max_ns)
}

impl ReservationRecord {
    /// The longest time to live: the shortest lease that its slots have in `plan`.
    pub(super) fn ttl_max_ns(&self, plan: &ActivePlan) -> u64 {
        let rules = self.booking.holds.iter().filter_map(|hold| plan.rule_by_id(hold.rule));
        rules.filter_map(Rule::enforced_lease_ns).fold(ns(TTL_MAX), u64::min)
    }

    /// Notes `settlement` for the keeper. The low bits of `member` tag a renewal.
    pub(super) fn note(
        &mut self,
        plan: &ActivePlan,
        now: Now,
        member: u64,
        settlement: &Settlement<'_>,
    ) -> SettleOutcome {
        let stage = self.booking.stage;
        let has_expired =
            stage == BookingStage::Expired || (self.is_open() && self.expiry.at_ns <= now.ns);
        match settlement {
            _ if self.closing.is_some() || stage == BookingStage::Settled => {
                SettleOutcome::Repeated
            }
            Settlement::Commit(costs) => {
                let costs = costs.iter().map(|(unit, cost)| (unit_id(unit), *cost));
                self.closing = Some(Closing::Commit(costs.collect()));
                if has_expired { SettleOutcome::Late } else { SettleOutcome::Ok }
            }
            Settlement::Release | Settlement::Renew(_) if has_expired => SettleOutcome::Expired,
            Settlement::Release => {
                self.closing = Some(Closing::Release);
                SettleOutcome::Ok
            }
            Settlement::Renew(ttl) => {
                self.renew(now, member, *ttl, self.ttl_max_ns(plan));
                SettleOutcome::Ok
            }
        }
    }

    fn renew(&mut self, now: Now, member: u64, ttl: Option<Duration>, max_ns: u64) {
        let is_unseen = self.booking.stage == BookingStage::Unseen;
        let default_ns = if is_unseen { ns(DEFAULT_TTL) } else { self.expiry.ttl_ns };
        let ttl_ns = cut_ttl_ns(ttl, default_ns, max_ns);
        let time = (now.unix_ns / 1_000_000).max((self.expiry.version >> 16) + 1);
        // An earlier expiry would make this copy forgotten before the older ones.
        let left_ns = self.expiry.at_ns.saturating_sub(now.ns).clamp(ttl_ns, max_ns);
        let at_ns = now.ns.saturating_add(left_ns);
        self.expiry =
            ReservationExpiry { version: (time << 16) | (member & 0xffff), at_ns, ttl_ns };
    }

    /// Takes over what `other` knows better. Returns whether anything changed.
    pub(super) fn merge(&mut self, other: Self) -> bool {
        let (mine, theirs) = (self.progress(), other.progress());
        let newest_version = self.expiry.version.max(other.expiry.version);
        let is_first_booking = mine.0 == BookingStage::Unseen && theirs > mine;
        let has_newer_expiry = other.expiry.version > self.expiry.version
            || (is_first_booking && other.expiry.version == self.expiry.version);
        // The closing that the keeper has applied is final.
        let has_better_closing = match (mine.0, theirs.0) {
            (BookingStage::Settled, _) => false,
            (_, BookingStage::Settled) => true,
            _ => other.closing > self.closing,
        };
        if theirs > mine {
            self.booking = other.booking;
        } else if theirs == mine {
            // A copy from a release before 0.3.0 names no returner.
            self.booking.returner = self.booking.returner.max(other.booking.returner);
        }
        let is_amended = self.amend(other.amendments.into_vec());
        let latest_ns = self.expiry.at_ns.max(other.expiry.at_ns);
        if has_newer_expiry {
            self.expiry = other.expiry;
        }
        // A node that renews an unseen reservation does not know how long it lasts anyway.
        let renewed_stage = if has_newer_expiry { theirs.0 } else { mine.0 };
        if self.expiry.version > 0 && renewed_stage == BookingStage::Unseen {
            self.expiry.at_ns = latest_ns;
        }
        if has_better_closing {
            self.closing = other.closing;
        }
        debug_assert_eq!(
            (self.progress(), self.expiry.version),
            (mine.max(theirs), newest_version),
            "a merged record has the later booking and the later renewal"
        );
        theirs > mine || has_newer_expiry || has_better_closing || is_amended
    }

    /// Adds the amendments `new`. Returns whether any was unknown.
    fn amend(&mut self, new: Vec<Amendment>) -> bool {
        if new.is_empty() {
            return false;
        }
        let mut all = [&self.amendments[..], &new].concat();
        all.sort_by_key(Amendment::key);
        all.dedup_by_key(|it| it.key());
        all.truncate(AMENDMENTS_MAX);
        std::mem::replace(&mut self.amendments, all.into()) != self.amendments
    }

    /// Adds an amendment that this node has applied, as the next step of its change.
    pub(super) fn add_amendment(&mut self, amendment: Amendment) {
        let known = self.amendments.iter().filter(|it| it.change() == amendment.change()).count();
        self.amend(vec![Amendment { step: u8::try_from(known).unwrap_or(u8::MAX), ..amendment }]);
    }

    /// Returns a step that makes some change count as the booking says: once, or not at all if it
    /// is overruled. Its author and its number are yet to be set.
    pub(super) fn due_correction(&self) -> Option<Amendment> {
        if self.amendments.len() >= AMENDMENTS_MAX {
            return None;
        }
        self.amendments.chunk_by(|a, b| a.change() == b.change()).find_map(|steps| {
            let (change, booking) = (&steps[0], &self.booking);
            let winner = if change.is_settlement { booking.keeper } else { booking.returner };
            let made =
                steps.iter().filter(|it| it.hold.is_charged == change.hold.is_charged).count();
            let wanted = steps.len() - made + usize::from(change.keeper == winner);
            let is_charged = change.hold.is_charged == (made < wanted);
            let hold = BucketHold { is_charged, ..change.hold.clone() };
            (made != wanted).then(|| Amendment { hold, ..change.clone() })
        })
    }

    /// Orders the bookings of one reservation.
    pub(super) fn progress(&self) -> (BookingStage, u32, u64) {
        (self.booking.stage, self.booking.revision, self.booking.keeper)
    }
}
