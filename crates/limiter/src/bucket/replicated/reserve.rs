//! When a node makes, spends and releases a [reservation](crate::bucket::reservation).

use super::level::ReplicatedBucket;
use crate::bucket::hot::HotState;
use crate::bucket::reservation::{LATE_NS, ShareReservations};
use crate::bucket::share::Share;
use crate::bucket::sync_state::SyncEvent;
use crate::model::{Delta, Wait};

/// A check that did not pass, as one of its buckets sees it.
pub(crate) struct RefusedCheck<'a> {
    pub(crate) cost: u64,
    /// Only shares refuse the check. No limit is exhausted.
    pub(crate) may_pass: bool,
    /// The check waits for the acknowledgement. Otherwise its client gets a denial.
    pub(crate) is_deferred: bool,
    /// Other limits apply too, and may deny the check when it is retried.
    pub(crate) has_other_limits: bool,
    /// Whether the check has a reservation in this bucket.
    pub(crate) is_reserved: &'a mut bool,
}

impl ReplicatedBucket<'_> {
    /// Reserves the cost of `check` if the share may never cover it, or asks peers to release
    /// theirs. In both cases it returns the time until the units should be available. Otherwise it
    /// releases any reservation of the check, and returns `None`.
    pub(crate) fn reserve(&mut self, share: &Share, check: &mut RefusedCheck<'_>) -> Option<Wait> {
        let wait = self.try_reserve(share, check);
        let is_covered = share.covers_queued(self.parameters, check.cost);
        if let Some(reservations) = self.reservations().filter(|_| check.is_deferred) {
            if check.has_other_limits {
                reservations.doubt();
            }
            if !*check.is_reserved {
                reservations.enqueue(check.cost, is_covered);
            }
        }
        wait
    }

    /// Takes a deferred check of `cost` without a reservation out of the queue, for its retry.
    pub(crate) fn resume(&mut self, cost: u64) {
        if let Some(reservations) = self.reservations() {
            reservations.dequeue(cost);
        }
    }

    fn try_reserve(&mut self, share: &Share, check: &mut RefusedCheck<'_>) -> Option<Wait> {
        let has_free = share.has_free(self.parameters.ticks(check.cost));
        let may_reserve =
            check.may_pass && share.may_reserve(self.parameters, check.cost, check.is_deferred);
        if may_reserve && (check.is_deferred || self.keeps_units_for(check)) {
            *check.is_reserved |= self.reserve_one(check.cost, has_free && !*check.is_reserved);
            Some(self.await_grant(check.is_deferred))
        } else if std::mem::take(check.is_reserved) {
            self.release(check.cost);
            None
        } else {
            if check.is_deferred
                && let Some(reservations) = self.reservations()
            {
                reservations.contest();
            }
            (!has_free).then(|| self.ask_peers_to_release(check.is_deferred))
        }
    }

    /// Ends the reservation of one check of `cost`.
    pub(crate) fn release(&mut self, cost: u64) {
        let Some(reservations) = self.reservations() else { return };
        let is_contested = reservations.is_contested();
        if reservations.release(cost) {
            self.peers.sync.count(SyncEvent::Released);
            self.announce_end(is_contested);
        }
    }

    /// An admitted check of `cost` spends the reservation, or no longer needs it.
    pub(super) fn use_reservation(&mut self, share: &Share, cost: u64) {
        if share.fits_reservation(self.parameters, cost) {
            let reservations = self.reservations().expect("the share has a reservation");
            let is_contested = reservations.is_contested();
            reservations.spend(cost);
            self.announce_end(is_contested);
        } else {
            self.release(cost);
        }
    }

    /// Flushes the end of a reservation. If it was contested, a deferred check may wait for that.
    fn announce_end(&mut self, is_contested: bool) {
        self.flush_early();
        if is_contested {
            self.peers.sync.await_early();
        }
    }

    /// Records the reservation in a peer's `delta`. If the nodes have reserved more than is left,
    /// those that rank first for the bucket keep theirs. Returns whether the peer must learn of
    /// this node's reservation before the acknowledgement.
    pub(super) fn receive_reservation(&mut self, peer: u8, delta: &Delta) -> bool {
        let Some(hot) = &mut self.usage.hot else { return false };
        let reservations = hot.reservations_or_default();
        let reserved = delta.reserved.map(|units| units.min(self.parameters.spent_max()));
        reservations.receive(peer, &Delta { reserved, ..*delta }, self.now.ns);
        if reservations.own().is_some() {
            let left = self.share_in_group().remaining(self.parameters);
            let first = self.peers.group.view.before(self.id.hash);
            let shrink = |it: &mut ShareReservations| {
                it.shrink_to(left.saturating_sub(it.of_peers(|peer| first.contains(peer))))
            };
            if self.reservations().is_some_and(shrink) {
                self.peers.sync.count(SyncEvent::Released);
            }
        }
        self.needs_publishing()
    }

    pub(crate) fn reservations(&mut self) -> Option<&mut ShareReservations> {
        self.usage.hot.as_mut()?.reservations_mut()
    }

    fn needs_publishing(&self) -> bool {
        self.usage.hot.as_ref().is_some_and(HotState::needs_publishing)
    }

    /// Whether to keep units for the client of a denied check. A client that moves between nodes
    /// finds a single unit at the node that ranks first, unless it has left a reservation behind.
    fn keeps_units_for(&mut self, check: &RefusedCheck<'_>) -> bool {
        let will_return = self.reservations().is_none_or(ShareReservations::expects_return);
        self.peers.sync.keeps_units() && (will_return || check.cost > 1 || *check.is_reserved)
    }

    /// Reserves `cost` for one check, and returns whether it did. Only a check that `may_join` adds
    /// to an existing reservation of that cost.
    fn reserve_one(&mut self, cost: u64, may_join: bool) -> bool {
        let Some(hot) = &mut self.usage.hot else { return false };
        let reservations = hot.reservations_or_default();
        let is_first = reservations.own().is_none_or(|own| own.cost != cost);
        let is_reserved = (is_first || may_join) && reservations.reserve(cost, self.now.ns);
        if is_reserved {
            self.peers.sync.count(SyncEvent::Reserved);
            self.flush_early();
        }
        is_reserved
    }

    /// Returns the time until every peer knows the reservation, and protects it until then.
    fn await_grant(&mut self, is_deferred: bool) -> Wait {
        let wait = self.peers.sync.until_acknowledged_early(self.now.ns);
        let yields_ns = self.now.ns.saturating_add(wait.to_ns() + LATE_NS);
        if is_deferred && self.needs_publishing() {
            self.peers.sync.await_early();
        } else if !is_deferred && let Some(reservations) = self.reservations() {
            reservations.keep(yields_ns);
        }
        wait
    }

    /// Asks peers to release their reservations, and returns the time that this takes. A peer gets
    /// the objection, gives its client some time, and announces the release in its next sync round.
    fn ask_peers_to_release(&mut self, is_deferred: bool) -> Wait {
        if self.reservations().is_some_and(ShareReservations::object) {
            self.flush_early();
            if is_deferred {
                self.peers.sync.await_early();
            }
        }
        let sync = &self.peers.sync;
        Wait::from_ns(
            2 * sync.until_acknowledged_early(self.now.ns).to_ns()
                + LATE_NS
                + sync.sync_interval_ns,
        )
    }
}
