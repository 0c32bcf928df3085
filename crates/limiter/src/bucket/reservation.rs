//! Units of one bucket that nodes have set aside for checks which their shares do not cover.
//!
//! A reservation changes no level. Every node that knows of it leaves its units alone, and each peer tells its
//! own spends and reservations before it acknowledges it. So the units belong to one node once all peers have
//! acknowledged. A node tells the spend and the end of the reservation in one delta.

use crate::model::{Delta, Members, When};

/// A client may come so much later than it was told, and still find its units although peers need them.
pub(super) const LATE_NS: u64 = 50_000_000;
/// A node ends its reservation after so long: time for a client that rounds its wait up to a second.
const LIFE_NS: u64 = 2_000_000_000;
/// A node forgets a peer's reservation after so long. The peer has told what it spent by then, or is lost.
const PEER_LIFE_NS: u64 = LIFE_NS + 1_000_000_000;

/// What this node and its peers have reserved of one bucket.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reservations {
    own: Option<Reservation>,
    /// The next batch tells the own reservation: it changed, or this node objects to those of peers.
    has_news: bool,
    /// Units spent of own reservations. They are not in flight: a peer knows them as reserved until it knows
    /// them as spent.
    spent: Vec<(u64, Progress)>,
    /// One for each peer at most.
    of_peers: Vec<PeerReservation>,
    /// A reservation ended unspent: its client may have gone on to another node.
    has_seen_unspent: bool,
    /// This node denied a check, and no peer was asked since.
    has_denied_last: bool,
}

/// This node's reservation, for checks of one cost.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reservation {
    pub(super) cost: u64,
    /// One at least.
    checks: u64,
    progress: Progress,
    until_ns: u64,
    /// It ends at this time if a peer objects. None while a check waits for it.
    yields_ns: Option<u64>,
    /// A peer has objected.
    is_contested: bool,
}

#[derive(Clone, Copy, Debug)]
struct PeerReservation {
    peer: u8,
    units: u64,
    until_ns: u64,
    /// This node has objected to it.
    is_contested: bool,
    /// The peer was lost then.
    stranded: Option<When>,
}

/// How far news has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// No batch carries it yet.
    Untold,
    /// Every peer knows it when so many more deltas of the bucket are acknowledged.
    Told(u16),
    /// Every peer knows it.
    Known,
}

impl Progress {
    fn acknowledged(&mut self) {
        if let Self::Told(deltas) = *self {
            *self = if deltas > 1 { Self::Told(deltas - 1) } else { Self::Known };
        }
    }
}

impl Reservation {
    pub(super) fn units(&self) -> u64 {
        self.cost * self.checks
    }

    /// Whether every peer has acknowledged it.
    pub(super) fn is_granted(&self) -> bool {
        self.progress == Progress::Known
    }

    /// Whether its check was denied, so that it is kept for a client that may ask again.
    pub(super) fn is_kept(&self) -> bool {
        self.yields_ns.is_some()
    }

    fn is_over(&self, now_ns: u64) -> bool {
        let yields = self.is_contested && self.yields_ns.is_some_and(|ns| now_ns >= ns);
        yields || now_ns >= self.until_ns
    }
}

impl Reservations {
    pub(super) fn own(&self) -> Option<Reservation> {
        self.own
    }

    /// Units that all nodes have reserved.
    pub(super) fn units(&self) -> u64 {
        self.of_peers(|_| true).saturating_add(self.own.map_or(0, |own| own.units()))
    }

    /// Units that the peers have reserved for which `counts` holds.
    pub(super) fn of_peers(&self, counts: impl Fn(u8) -> bool) -> u64 {
        let counted = self.of_peers.iter().filter(|it| counts(it.peer));
        counted.fold(0, |sum, it| sum.saturating_add(it.units))
    }

    /// Units spent here that some peer still knows as reserved.
    pub(super) fn spent(&self) -> u64 {
        self.spent.iter().map(|(units, _)| units).sum()
    }

    pub(super) fn has_news(&self) -> bool {
        self.has_news
    }

    pub(super) fn is_empty(&self) -> bool {
        self.own.is_none() && !self.has_news && self.spent.is_empty() && self.of_peers.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.spent.capacity() * size_of::<(u64, Progress)>()
            + self.of_peers.capacity() * size_of::<PeerReservation>()
    }

    /// Reserves `cost` for one check, in place of a reservation of another cost. False: a reservation of this
    /// cost is told already, and cannot grow.
    pub(super) fn reserve(&mut self, cost: u64, now_ns: u64) -> bool {
        match self.own.as_mut().filter(|own| own.cost == cost) {
            Some(own) if own.progress == Progress::Untold => own.checks += 1,
            Some(_) => return false,
            None => {
                let (progress, until_ns) = (Progress::Untold, now_ns.saturating_add(LIFE_NS));
                self.own = Some(Reservation {
                    cost,
                    checks: 1,
                    progress,
                    until_ns,
                    yields_ns: None,
                    is_contested: false,
                });
            }
        }
        self.has_news = true;
        true
    }

    /// Keeps the reservation for a client that was denied, against the objections of peers until `yields_ns`.
    pub(super) fn keep(&mut self, yields_ns: u64) {
        if let Some(own) = &mut self.own {
            own.yields_ns = Some(yields_ns);
        }
    }

    /// A check spends `units` of what is reserved for one check.
    pub(super) fn spend(&mut self, units: u64) {
        match self.spent.last_mut() {
            Some((spent, Progress::Untold)) => *spent += units,
            _ => self.spent.push((units, Progress::Untold)),
        }
        self.has_seen_unspent = false;
        self.shrink_to(self.own.map_or(0, |own| own.units() - own.cost));
    }

    /// Ends the reservation of one check of `cost`; whether there was one.
    pub(super) fn release(&mut self, cost: u64) -> bool {
        self.own.is_some_and(|own| own.cost == cost && self.shrink_to(own.units() - cost))
    }

    /// Keeps the reservation for as many checks as `units` cover; whether that ends any.
    pub(super) fn shrink_to(&mut self, units: u64) -> bool {
        let Some(own) = self.own.filter(|own| own.units() > units) else { return false };
        let checks = units / own.cost;
        self.own = (checks > 0).then_some(Reservation { checks, ..own });
        self.has_news = true;
        true
    }

    /// A check needs units that peers have reserved. The node objects once to each reservation, by telling that
    /// it has none itself. Returns whether there is something to tell.
    pub(super) fn object(&mut self) -> bool {
        for reservation in self.of_peers.iter_mut().filter(|_| self.own.is_none()) {
            self.has_news |= !std::mem::replace(&mut reservation.is_contested, true);
        }
        self.has_news
    }

    /// Notes a denial; whether its client is likely to ask this node again.
    pub(super) fn expects_return(&mut self) -> bool {
        std::mem::replace(&mut self.has_denied_last, true) || !self.has_seen_unspent
    }

    /// Ends the reservations whose time is over.
    pub(super) fn expire(&mut self, now_ns: u64) {
        if self.own.is_some_and(|own| own.is_over(now_ns)) {
            self.shrink_to(0);
            self.has_seen_unspent = true;
        }
        self.of_peers.retain(|it| now_ns < it.until_ns);
    }

    /// A batch tells that `spent` units were spent, and makes `opens` deltas of the bucket open. Gives the units
    /// that are reserved, if that is news.
    pub(super) fn publish(&mut self, spent: i64, opens: u16) -> Option<u64> {
        if let Some((units, progress @ Progress::Untold)) = self.spent.last_mut() {
            // A refund may have undone a part of it.
            *units = spent.max(0).unsigned_abs().min(*units);
            *progress = Progress::Told(opens);
        }
        if let Some(own) = self.own.as_mut().filter(|own| own.progress == Progress::Untold) {
            own.progress = Progress::Told(opens);
        }
        std::mem::take(&mut self.has_news).then(|| self.own.map_or(0, |own| own.units()))
    }

    /// Every peer acknowledged the oldest open delta of the bucket.
    pub(super) fn acknowledged(&mut self) {
        if let Some(own) = &mut self.own {
            own.progress.acknowledged();
        }
        self.spent.retain_mut(|(_, progress)| {
            progress.acknowledged();
            *progress != Progress::Known
        });
    }

    /// Takes over what a `delta` of `peer` says.
    pub(super) fn hear(&mut self, peer: u8, delta: &Delta, now_ns: u64) {
        self.has_denied_last &= delta.demand == 0;
        let Some(units) = delta.reserved else { return };
        let before = self.of_peers.extract_if(.., |it| it.peer == peer).next();
        if units > 0 {
            let until_ns = now_ns.saturating_add(PEER_LIFE_NS);
            self.of_peers.push(PeerReservation {
                peer,
                units,
                until_ns,
                is_contested: false,
                stranded: None,
            });
        } else if let Some(before) = before {
            // One that ended sooner lost its units to another node, and says nothing of its client.
            let has_waited = before.until_ns.saturating_sub(now_ns) <= PEER_LIFE_NS - LATE_NS;
            self.has_seen_unspent = delta.spent <= 0 && has_waited;
        } else if let Some(own) = &mut self.own {
            own.is_contested = true;
            self.expire(now_ns);
        }
    }

    /// `peers` were lost at `when`. A reservation of theirs lasts until the time that `until_ns` gives for its units.
    pub(crate) fn strand(&mut self, peers: Members, when: When, until_ns: impl Fn(u64) -> u64) {
        for it in &mut self.of_peers {
            if peers.contains(it.peer) && it.stranded.is_none() {
                (it.stranded, it.until_ns) = (Some(when), until_ns(it.units));
            }
        }
    }

    /// Ends what `peer` had reserved when it was lost. Gives its units, when that was, and until when it would last.
    pub(crate) fn take_stranded(&mut self, peer: u8) -> Option<(u64, When, u64)> {
        let it =
            self.of_peers.extract_if(.., |it| it.peer == peer && it.stranded.is_some()).next()?;
        Some((it.units, it.stranded?, it.until_ns))
    }

    /// The group changed: what the old one acknowledged binds nobody in the new one.
    pub(crate) fn regroup(&mut self) {
        self.shrink_to(0);
        self.spent.clear();
    }
}
