//! When a node makes a reservation, spends it, and gives it up. What a reservation is: [`super::reservation`].

use super::account::Account;
use super::delta::Delta;
use super::fleet::FleetEvent;
use super::ledger::Ledger;
use super::stand::Stand;
use crate::hit::Hit;
use crate::store::Locked;
use crate::{Limiter, Reason};

/// A client may come so much later than it was told, and still find its units whatever peers ask for.
const LATE_NS: u64 = 50_000_000;

impl Limiter {
    /// Reserves the cost of a refused check wherever its share may never cover it. If the check is denied rather
    /// than held, the units are kept for its client, who is told when every peer will know of them.
    pub(crate) fn reserve(&self, is_held: bool, hits: &mut [Hit<'_>], locked: &mut Locked<'_>) {
        let (Some(fleet), now_ns) = (self.fleet(), locked.now_ns()) else { return };
        let may_pass = hits.iter().all(|hit| hit.is_short() || !hit.refuses());
        for hit in hits.iter_mut().filter(|hit| hit.is_reserved || (may_pass && hit.refuses())) {
            let Some((mut account, stand)) = self.shared_at(hit, locked) else { continue };
            let shared = account.shared();
            if !may_pass {
                self.release(&mut account, hit.cost);
                continue;
            }
            if !stand.may_reserve(&shared, hit.cost) {
                hit.is_reserved = false;
                continue;
            }
            let has_free = stand.has_free(shared.ticks(hit.cost));
            let Some(mut motion) = account.motion() else { continue };
            let reservations = motion.reservations.get_or_insert_default();
            let is_first = reservations.own().is_none_or(|own| own.cost != hit.cost);
            let is_new = (is_first || (has_free && !hit.is_reserved))
                && reservations.reserve(hit.cost, now_ns);
            if !is_held {
                let wait = fleet.until_told_early(now_ns);
                // A client that never comes back costs the others no more time than one that passed.
                let late_ns = shared.refill_ns(hit.cost).max(LATE_NS);
                reservations.keep(now_ns.saturating_add(wait.to_ns()).saturating_add(late_ns));
                hit.denial = hit.denial.and(Some((Reason::Share, wait)));
            }
            drop(motion);
            if is_new {
                hit.is_reserved = true;
                fleet.event(FleetEvent::Reserved);
                self.ask_early(&mut account);
                if is_held {
                    fleet.await_early();
                }
            }
        }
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

    /// Ends all reservations: this node stops, and no client asks it again. Comes before its last flush.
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
        if let Some(units) = delta.reserved {
            reservations.hear(peer, units.min(shared.spent_max()), now_ns);
        }
        if reservations.own().is_none() {
            return reservations.has_news();
        }
        drop(motion);
        let left = account.stand(true, fleet.sync_interval_ns).remaining(&shared);
        let before =
            account.ledger().map(|it| it.view.before(delta.bucket.hash)).unwrap_or_default();
        let has_news = account.reservations(|it| {
            let left = left.saturating_sub(it.of_peers(|peer| before.contains(peer)));
            if (delta.demand > 0 && it.yield_to_peer(now_ns)) || it.shrink_to(left) {
                fleet.event(FleetEvent::Released);
            }
            it.has_news()
        });
        has_news == Some(true)
    }
}
