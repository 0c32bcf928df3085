//! What any node may do to a record: note a settlement, and merge another copy.

use std::cmp::Ordering;
use std::time::Duration;

use compact::CompactSort;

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

    /// Takes over what `other` knows better. The expiry, the closing, the booking and the amendments
    /// each have their own order, so the result can have some from either copy.
    ///
    /// Returns whether it has taken any of those four, or has learnt of a reset.
    pub(super) fn merge(&mut self, other: Self) -> bool {
        let booking_order = other.progress().cmp(&self.progress());
        let latest_progress = self.progress().max(other.progress());
        let latest_version = self.expiry.version.max(other.expiry.version);

        // These two depend on this copy's stage, so they precede the booking.
        let has_new_expiry = self.merge_expiry(&other);
        let has_new_closing = self.merge_closing(other.closing, other.booking.stage);
        match booking_order {
            Ordering::Greater => self.booking = other.booking,
            // A copy from a release before 0.3.0 names no returner.
            Ordering::Equal => {
                self.booking.returner = self.booking.returner.max(other.booking.returner);
            }
            Ordering::Less => {}
        }
        let is_amended = self.amend(other.amendments.into_vec()) | self.add_reset(&other.reset);
        debug_assert_eq!(
            (self.progress(), self.expiry.version),
            (latest_progress, latest_version),
            "a merged record has the later booking and the later renewal"
        );
        has_new_expiry || has_new_closing || booking_order.is_gt() || is_amended
    }

    /// Keeps the expiry of the later renewal. Returns whether that is the one of `other`.
    fn merge_expiry(&mut self, other: &Self) -> bool {
        let is_theirs = match other.expiry.version.cmp(&self.expiry.version) {
            Ordering::Greater => true,
            // Until the keeper's booking arrives, this copy has only a guess of the expiry.
            Ordering::Equal => {
                self.booking.stage == BookingStage::Unseen && other.progress() > self.progress()
            }
            Ordering::Less => false,
        };
        let latest_ns = self.expiry.at_ns.max(other.expiry.at_ns);
        let mut stage_of_source = self.booking.stage;
        if is_theirs {
            self.expiry = other.expiry;
            stage_of_source = other.booking.stage;
        }
        // A node that renews an unseen reservation does not know how long that lasts anyway, and
        // must not shorten it.
        let is_renewed = self.expiry.version > 0;
        if is_renewed && stage_of_source == BookingStage::Unseen {
            self.expiry.at_ns = latest_ns;
        }
        is_theirs
    }

    /// Takes the `closing` of a copy at `their_stage` if that prevails, and returns whether it does.
    fn merge_closing(&mut self, closing: Option<Closing>, their_stage: BookingStage) -> bool {
        // The closing that the keeper has applied is final.
        if self.booking.stage == BookingStage::Settled {
            return false;
        }
        // Until then the greater one wins, so that all copies agree in any order of arrival.
        let prevails = their_stage == BookingStage::Settled || closing > self.closing;
        if prevails {
            self.closing = closing;
        }
        prevails
    }

    /// Adds the amendments `new`. Returns whether any was unknown.
    fn amend(&mut self, new: Vec<Amendment>) -> bool {
        if new.is_empty() {
            return false;
        }
        let mut all = [&self.amendments[..], &new].concat();
        all.compact_sort_by_key(Amendment::key);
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
