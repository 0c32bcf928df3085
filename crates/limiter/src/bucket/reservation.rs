//! Share reservations: units that nodes set aside for checks that their shares do not cover.
//!
//! A reservation changes no level, but every node that knows of it leaves its units alone. Before
//! a peer acknowledges one, it publishes its own reservations, and any usage that the rest of the
//! level does not cover. The units thus belong to one node once all peers have acknowledged. One
//! delta then carries both the usage and the end of the reservation.

use crate::model::{Delta, Members, When};

/// A client may retry this long after `retry_after` and still get its units, even if peers need
/// them.
pub(super) const LATE_NS: u64 = 50_000_000;
/// The lifetime of a local reservation. It allows for a client that rounds its wait up to a second.
const LIFETIME_NS: u64 = 2_000_000_000;
/// The lifetime of a peer's reservation. By then the peer has published its usage or is
/// unreachable, even with the longest failure timeout of three seconds.
const PEER_LIFETIME_NS: u64 = LIFETIME_NS + 3_500_000_000;

/// The local and remote reservations of one bucket.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareReservations {
    own: Option<ShareReservation>,
    /// The next delta must carry the local reservation, because it changed or as an objection.
    needs_publishing: bool,
    /// Units spent from local reservations. They are not in flight, because peers treat them as
    /// reserved until the usage arrives.
    spent: Vec<(u64, Progress)>,
    /// At most one per peer.
    of_peers: Vec<PeerReservation>,
    /// A reservation ended unspent: its client may have gone on to another node.
    has_seen_unspent: bool,
    /// This node denied a check, and no peer has reported demand since.
    has_denied_last: bool,
}

/// This node's reservation, for checks of one cost.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShareReservation {
    pub(super) cost: u64,
    /// At least 1.
    checks: u64,
    /// The units of the deferred checks that wait for it to end, as far as the level covers them.
    queued: u64,
    /// The units of further deferred checks. They pass only after a refill, or if earlier ones fail.
    surplus: u64,
    /// Another limit may still deny one of the checks that wait for it, or behind it.
    is_in_doubt: bool,
    progress: Progress,
    until_ns: u64,
    /// When the reservation ends if a peer objects. `None` means that a deferred check waits for
    /// it.
    yields_ns: Option<u64>,
    /// A peer has objected, or a check of another cost waits for the reservation to end.
    is_contested: bool,
}

/// The units of the checks that are deferred in one bucket on this node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WaitingUnits {
    /// Those that the level covered when their checks came.
    pub(super) covered: u64,
    /// The others.
    pub(super) surplus: u64,
    /// Whether another limit may still deny some of the checks.
    pub(super) is_in_doubt: bool,
}

#[derive(Clone, Copy, Debug)]
struct PeerReservation {
    peer: u8,
    units: u64,
    until_ns: u64,
    /// This node has objected to it.
    is_contested: bool,
    /// When the peer became unreachable, if it did.
    stranded: Option<When>,
}

/// The replication progress of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// No batch carries it yet.
    Unpublished,
    /// Every peer has it once this many more deltas of the bucket are acknowledged.
    InFlight(u16),
    /// Every peer has acknowledged it.
    Acknowledged,
}

impl Progress {
    fn acknowledged(&mut self) {
        if let Self::InFlight(deltas) = *self {
            *self = if deltas > 1 { Self::InFlight(deltas - 1) } else { Self::Acknowledged };
        }
    }
}

impl ShareReservation {
    pub(super) fn units(&self) -> u64 {
        self.cost * self.checks
    }

    /// The deferred checks: those that wait for it, and those behind it.
    pub(super) fn waiting(&self) -> WaitingUnits {
        let covered = self.queued.saturating_add(if self.is_kept() { 0 } else { self.units() });
        WaitingUnits { covered, surplus: self.surplus, is_in_doubt: self.is_in_doubt }
    }

    /// Whether it can still grow, because no batch carries it yet.
    pub(super) fn is_joinable(&self) -> bool {
        self.progress == Progress::Unpublished
    }

    /// Whether every peer has acknowledged it.
    pub(super) fn is_granted(&self) -> bool {
        self.progress == Progress::Acknowledged
    }

    /// Whether the check was denied, and the units wait for the client's retry.
    pub(super) fn is_kept(&self) -> bool {
        self.yields_ns.is_some()
    }

    fn is_expired(&self, now_ns: u64) -> bool {
        let yields = self.is_contested && self.yields_ns.is_some_and(|ns| now_ns >= ns);
        yields || now_ns >= self.until_ns
    }
}

impl ShareReservations {
    pub(super) fn own(&self) -> Option<ShareReservation> {
        self.own
    }

    pub(super) fn is_contested(&self) -> bool {
        self.own.is_some_and(|own| own.is_contested)
    }

    /// Units that all nodes have reserved.
    pub(super) fn units(&self) -> u64 {
        self.of_peers(|_| true).saturating_add(self.own.map_or(0, |own| own.units()))
    }

    /// The units reserved by the peers that `counts` selects.
    pub(super) fn of_peers(&self, counts: impl Fn(u8) -> bool) -> u64 {
        let counted = self.of_peers.iter().filter(|it| counts(it.peer));
        counted.fold(0, |sum, it| sum.saturating_add(it.units))
    }

    /// The units spent here that some peer still treats as reserved.
    pub(super) fn spent(&self) -> u64 {
        self.spent.iter().map(|(units, _)| units).sum()
    }

    pub(super) fn needs_publishing(&self) -> bool {
        self.needs_publishing
    }

    pub(super) fn is_empty(&self) -> bool {
        self.own.is_none()
            && !self.needs_publishing
            && self.spent.is_empty()
            && self.of_peers.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.spent.capacity() * size_of::<(u64, Progress)>()
            + self.of_peers.capacity() * size_of::<PeerReservation>()
    }

    /// Reserves `cost` for one check, and replaces any reservation of another cost. Returns `false`
    /// if one of this cost is already published, because it can then no longer grow.
    pub(super) fn reserve(&mut self, cost: u64, now_ns: u64) -> bool {
        match self.own.as_mut().filter(|own| own.cost == cost) {
            Some(own) if own.is_joinable() => own.checks += 1,
            Some(_) => return false,
            None => {
                let (progress, until_ns) =
                    (Progress::Unpublished, now_ns.saturating_add(LIFETIME_NS));
                self.own = Some(ShareReservation {
                    cost,
                    checks: 1,
                    queued: 0,
                    surplus: 0,
                    is_in_doubt: false,
                    progress,
                    until_ns,
                    yields_ns: None,
                    is_contested: false,
                });
            }
        }
        self.needs_publishing = true;
        true
    }

    /// Keeps the reservation for a denied client. Objections take effect only at `yields_ns`.
    pub(super) fn keep(&mut self, yields_ns: u64) {
        if let Some(own) = &mut self.own {
            own.yields_ns = Some(yields_ns);
        }
    }

    /// Records that another check waits for the local reservation to end.
    pub(super) fn contest(&mut self) {
        if let Some(own) = &mut self.own {
            own.is_contested = true;
        }
    }

    /// Records that a deferred check of `units` waits behind the local reservation.
    pub(super) fn enqueue(&mut self, units: u64, is_covered: bool) {
        if let Some(own) = &mut self.own {
            let waiting = if is_covered { &mut own.queued } else { &mut own.surplus };
            *waiting = waiting.saturating_add(units);
        }
    }

    /// Records that a check with other limits waits for the local reservation, or behind it.
    pub(super) fn doubt(&mut self) {
        if let Some(own) = &mut self.own {
            own.is_in_doubt = true;
        }
    }

    /// Undoes [`Self::enqueue`] before the check is retried. If it waited elsewhere, the queue looks
    /// too short until the reservation ends, which denies nothing.
    pub(super) fn dequeue(&mut self, units: u64) {
        if let Some(own) = &mut self.own {
            let waiting = if units <= own.queued { &mut own.queued } else { &mut own.surplus };
            *waiting = waiting.saturating_sub(units);
        }
    }

    /// Spends `units`, and ends the reservation of one check.
    pub(super) fn spend(&mut self, units: u64) {
        match self.spent.last_mut() {
            Some((spent, Progress::Unpublished)) => *spent += units,
            _ => self.spent.push((units, Progress::Unpublished)),
        }
        self.has_seen_unspent = false;
        self.shrink_to(self.own.map_or(0, |own| own.units() - own.cost));
    }

    /// Ends the reservation of one check of `cost`. Returns whether there was one.
    pub(super) fn release(&mut self, cost: u64) -> bool {
        self.own.is_some_and(|own| own.cost == cost && self.shrink_to(own.units() - cost))
    }

    /// Keeps only as many checks as `units` cover. Returns whether it dropped any.
    pub(super) fn shrink_to(&mut self, units: u64) -> bool {
        let Some(own) = self.own.filter(|own| own.units() > units) else { return false };
        let checks = units / own.cost;
        self.own = (checks > 0).then_some(ShareReservation { checks, ..own });
        self.needs_publishing = true;
        true
    }

    /// Objects to the peers' reservations, once each, because a check needs their units. An
    /// objection is a delta that reserves 0. Returns whether a delta is due.
    pub(super) fn object(&mut self) -> bool {
        for reservation in self.of_peers.iter_mut().filter(|_| self.own.is_none()) {
            self.needs_publishing |= !std::mem::replace(&mut reservation.is_contested, true);
        }
        self.needs_publishing
    }

    /// Records a denial. Returns whether the client is likely to retry at this node.
    pub(super) fn expects_return(&mut self) -> bool {
        std::mem::replace(&mut self.has_denied_last, true) || !self.has_seen_unspent
    }

    pub(super) fn expire(&mut self, now_ns: u64) {
        if self.own.is_some_and(|own| own.is_expired(now_ns)) {
            self.shrink_to(0);
            self.has_seen_unspent = true;
        }
        self.of_peers.retain(|it| now_ns < it.until_ns);
    }

    /// Handles a new delta of `spent` units, with which the bucket has `open_deltas` unacknowledged
    /// deltas. Returns the reserved units if the delta must carry them.
    pub(super) fn publish(&mut self, spent: i64, open_deltas: u16) -> Option<u64> {
        if let Some((units, progress @ Progress::Unpublished)) = self.spent.last_mut() {
            // A refund may have undone a part of it.
            *units = spent.max(0).unsigned_abs().min(*units);
            *progress = Progress::InFlight(open_deltas);
        }
        if let Some(own) = self.own.as_mut().filter(|own| own.progress == Progress::Unpublished) {
            own.progress = Progress::InFlight(open_deltas);
        }
        std::mem::take(&mut self.needs_publishing).then(|| self.own.map_or(0, |own| own.units()))
    }

    /// Every peer acknowledged the oldest open delta of the bucket.
    pub(super) fn acknowledged(&mut self) {
        if let Some(own) = &mut self.own {
            own.progress.acknowledged();
        }
        self.spent.retain_mut(|(_, progress)| {
            progress.acknowledged();
            *progress != Progress::Acknowledged
        });
    }

    /// Applies the reservation, release or objection in a peer's delta.
    pub(super) fn receive(&mut self, peer: u8, delta: &Delta, now_ns: u64) {
        self.has_denied_last &= delta.demand == 0;
        let Some(units) = delta.reserved else { return };
        let before = self.of_peers.extract_if(.., |it| it.peer == peer).next();
        if units > 0 {
            let until_ns = now_ns.saturating_add(PEER_LIFETIME_NS);
            self.of_peers.push(PeerReservation {
                peer,
                units,
                until_ns,
                is_contested: false,
                stranded: None,
            });
        } else if let Some(before) = before {
            // A reservation that ended sooner lost to another node, so its client may still be
            // there.
            let has_waited = before.until_ns.saturating_sub(now_ns) <= PEER_LIFETIME_NS - LATE_NS;
            self.has_seen_unspent = delta.spent <= 0 && has_waited;
        } else {
            self.contest();
            self.expire(now_ns);
        }
    }

    /// Marks the reservations of `peers`, which became unreachable at `when`. `until_ns` maps the
    /// units of each to its new expiry.
    pub(crate) fn strand(&mut self, peers: Members, when: When, until_ns: impl Fn(u64) -> u64) {
        for it in &mut self.of_peers {
            if peers.contains(it.peer) && it.stranded.is_none() {
                (it.stranded, it.until_ns) = (Some(when), until_ns(it.units));
            }
        }
    }

    /// Removes the stranded reservation of `peer`. Returns its units, the time of the loss, and its
    /// expiry.
    pub(crate) fn take_stranded(&mut self, peer: u8) -> Option<(u64, When, u64)> {
        let it =
            self.of_peers.extract_if(.., |it| it.peer == peer && it.stranded.is_some()).next()?;
        Some((it.units, it.stranded?, it.until_ns))
    }

    /// Ends the local reservation, because the old group's acknowledgements do not bind the new
    /// group.
    pub(crate) fn regroup(&mut self) {
        self.shrink_to(0);
        self.spent.clear();
    }
}
