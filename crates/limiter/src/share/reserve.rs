//! When a node makes a reservation, spends it, and gives it up. What a reservation is: [`super::reservation`].

use super::account::Account;
use super::delta::Delta;
use super::fleet::{Fleet, FleetEvent};
use super::ledger::Ledger;
use super::reservation::{LATE_NS, Reservations};
use super::stand::Stand;
use crate::hit::Hit;
use crate::store::Locked;
use crate::{Limiter, Reason, Wait};

impl Limiter {
    /// Reserves the cost of a refused check wherever its share may never cover it. If the check is denied rather
    /// than held, the units are kept for its client, who is told when every peer will know of them.
    pub(crate) fn reserve(&self, is_held: bool, hits: &mut [Hit<'_>], locked: &mut Locked<'_>) {
        let Some(fleet) = self.fleet() else { return };
        let may_pass = hits.iter().all(|hit| hit.is_short() || !hit.refuses());
        for hit in hits.iter_mut().filter(|hit| hit.is_reserved || (may_pass && hit.refuses())) {
            let Some((mut account, stand)) = self.shared_at(hit, locked) else { continue };
            let (shared, cost) = (account.shared(), hit.cost);
            let has_free = stand.has_free(shared.ticks(cost));
            let may_reserve = may_pass && stand.may_reserve(&shared, cost);
            if may_reserve && (is_held || keeps(fleet, &mut account, hit)) {
                let may_join = has_free && !hit.is_reserved;
                hit.is_reserved |= self.reserve_one(&mut account, cost, may_join);
                let wait = wait_for_grant(fleet, &mut account, is_held);
                hit.denial = hit.denial.and(Some((Reason::Share, wait)));
            } else if std::mem::take(&mut hit.is_reserved) {
                self.release(&mut account, cost);
            } else if !has_free {
                hit.denial = Some((Reason::Share, self.object(fleet, &mut account)));
            }
        }
    }

    /// Asks peers for units that they have reserved. Gives the time until they are free: a peer hears the
    /// objection, gives its client some time, and tells the end at its next tick.
    fn object(&self, fleet: &Fleet, account: &mut Account<'_>) -> Wait {
        if account.reservations(Reservations::object) == Some(true) {
            self.ask_early(account);
        }
        let told_ns = fleet.until_told_early(account.now().ns).to_ns();
        Wait::from_ns(2 * told_ns + LATE_NS + fleet.sync_interval_ns)
    }

    /// Reserves `cost` for one check; whether it did. Where checks of that cost have a reservation, only one that
    /// `may_join` adds to it.
    fn reserve_one(&self, account: &mut Account<'_>, cost: u64, may_join: bool) -> bool {
        let now_ns = account.now().ns;
        let is_new = account.motion().is_some_and(|mut motion| {
            let reservations = motion.reservations.get_or_insert_default();
            let is_first = reservations.own().is_none_or(|own| own.cost != cost);
            (is_first || may_join) && reservations.reserve(cost, now_ns)
        });
        if let Some(fleet) = self.fleet().filter(|_| is_new) {
            fleet.event(FleetEvent::Reserved);
            self.ask_early(account);
        }
        is_new
    }

    /// A check of `cost` passes where the bucket has that `stand`. It spends the reservation, or no longer needs it.
    pub(super) fn use_reservation(&self, account: &mut Account<'_>, stand: &Stand, cost: u64) {
        if !stand.has_reservation() {
            return;
        }
        if stand.fits_reservation(&account.shared(), cost) {
            account.reservations(|it| it.spend(cost));
            self.ask_early(account);
        } else {
            self.release(account, cost);
        }
    }

    /// Ends the reservation of one check of `cost`.
    pub(super) fn release(&self, account: &mut Account<'_>, cost: u64) {
        if let (Some(true), Some(fleet)) =
            (account.reservations(|it| it.release(cost)), self.fleet())
        {
            fleet.event(FleetEvent::Released);
            self.ask_early(account);
        }
    }

    /// Releases all reservations at shutdown. Call this after the last check and before the last
    /// flush.
    pub fn release_reserved(&self, now_ns: u64) {
        self.store().for_each(now_ns, &self.steady(), |shard, _| {
            shard.ledger_mut().into_iter().for_each(Ledger::end_reservations);
        });
    }

    /// Takes over what `peer` has reserved by its `delta`, and gives up what the bucket no longer covers. Where
    /// nodes have reserved more than is left, the first in the bucket's order keep theirs. Returns whether the
    /// peer must hear of this node's reservation before the acknowledgement.
    pub(super) fn reconcile(&self, account: &mut Account<'_>, peer: u8, delta: &Delta) -> bool {
        let Some(fleet) = self.fleet() else { return false };
        let (shared, now_ns) = (account.shared(), account.now().ns);
        let Some(mut motion) = account.motion() else { return false };
        let reservations = motion.reservations.get_or_insert_default();
        let reserved = delta.reserved.map(|units| units.min(shared.spent_max()));
        reservations.hear(peer, &Delta { reserved, ..*delta }, now_ns);
        if reservations.own().is_none() {
            return reservations.has_news();
        }
        drop(motion);
        let left = account.stand(true, fleet.sync_interval_ns).remaining(&shared);
        let before =
            account.ledger().map(|it| it.view.before(delta.bucket.hash)).unwrap_or_default();
        let has_news = account.reservations(|it| {
            let left = left.saturating_sub(it.of_peers(|peer| before.contains(peer)));
            if it.shrink_to(left) {
                fleet.event(FleetEvent::Released);
            }
            it.has_news()
        });
        has_news == Some(true)
    }
}

/// Whether units are kept for the client of a denied check. A client that goes from node to node finds a single
/// unit at the first node in the bucket's order, unless it has left a reservation behind.
fn keeps(fleet: &Fleet, account: &mut Account<'_>, hit: &Hit<'_>) -> bool {
    let is_expected = account.reservations(Reservations::expects_return).unwrap_or(true);
    fleet.keeps_units() && (is_expected || hit.cost > 1 || hit.is_reserved)
}

/// Lets a held check, or the client of a denied one, wait until every peer knows the reservation. Gives that time.
fn wait_for_grant(fleet: &Fleet, account: &mut Account<'_>, is_held: bool) -> Wait {
    let now_ns = account.now().ns;
    let wait = fleet.until_told_early(now_ns);
    if !is_held {
        account.reservations(|it| it.keep(now_ns.saturating_add(wait.to_ns() + LATE_NS)));
    } else if account.motion().is_some_and(|motion| motion.has_news()) {
        fleet.await_early();
    }
    wait
}
