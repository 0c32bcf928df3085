//! Earmarks: units that nodes set aside for checks that their shares do not cover.
//!
//! An earmark changes no level, but every node that knows of it leaves its units alone. Before
//! a peer acknowledges one, it publishes its own earmarks, and any usage that the rest of the
//! level does not cover. The units thus belong to one node once all peers have acknowledged. One
//! delta then carries both the usage and the end of the earmark.
//!
//! A node earmarks for its [`queue`] of deferred checks, and keeps [`kept`] units for clients that
//! it has denied. Its peers see only the sum.

mod kept;
mod progress;
mod queue;

pub(super) use self::kept::KeptUnits;
use self::progress::Progress;
use self::queue::CheckQueue;
pub(crate) use self::queue::{CheckTurn, PlaceId};
use crate::model::{Delta, Members};

/// A client may retry this long after `retry_after` and still get its units, even if peers need
/// them.
pub(super) const LATE_NS: u64 = 50_000_000;
/// The lifetime of a local earmark. It allows for a client that rounds its wait up to a second.
const LIFETIME_NS: u64 = 2_000_000_000;
/// The lifetime of a peer's earmark. By then the peer has published its usage, or is overloaded or
/// unreachable, even with the longest failure timeout of three seconds.
const PEER_LIFETIME_NS: u64 = LIFETIME_NS + 3_500_000_000;

/// The local and remote earmarks of one bucket.
#[derive(Clone, Debug, Default)]
pub(crate) struct Earmarks {
    queue: CheckQueue,
    /// Another limit may still deny a check in the queue.
    is_in_doubt: bool,
    kept: Option<KeptUnits>,
    /// A check waits for the end of a local earmark, here or at a peer.
    is_contested: bool,
    /// The next delta must carry the local sum, because it changed or as an objection.
    has_news: bool,
    /// Units spent from local earmarks. They are not in flight, because peers treat them as
    /// earmarked until the usage arrives.
    spent: Vec<(u64, Progress)>,
    /// At most one per peer.
    of_peers: Vec<PeerEarmark>,
    /// An earmark ended unspent: its client may have gone on to another node.
    has_seen_unspent: bool,
    /// This node denied a check, and no peer has reported demand since.
    has_denied_last: bool,
    /// Until when the bucket counts as [overbooked](Self::is_overbooked).
    overbooked_until_ns: Option<u64>,
}

/// This node's part of a bucket's earmarks, as a check sees it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OwnEarmarks {
    /// The earmarked units, including those that are kept.
    pub(super) units: u64,
    /// The part of them that deferred checks have earmarked, and that no delta has yet.
    pub(super) unpublished: u64,
    /// The costs of the deferred checks, with or without an earmark.
    pub(super) waiting: u64,
    /// Whether other limits may still deny some of those checks.
    pub(super) is_in_doubt: bool,
    pub(super) kept: Option<KeptUnits>,
}

#[derive(Clone, Copy, Debug)]
struct PeerEarmark {
    peer: u8,
    units: u64,
    until_ns: u64,
    /// This node has objected to it.
    is_contested: bool,
    /// The peer has become unreachable.
    is_stranded: bool,
}

impl Earmarks {
    pub(super) fn own(&self) -> OwnEarmarks {
        let waiting = self.queue.units().waiting();
        let is_in_doubt = self.is_in_doubt && waiting > 0;
        OwnEarmarks {
            units: self.own_units(),
            unpublished: self.queue.units().unpublished,
            waiting,
            is_in_doubt,
            kept: self.kept,
        }
    }

    pub(super) fn own_units(&self) -> u64 {
        self.queue.units().earmarked() + self.kept_units()
    }

    fn kept_units(&self) -> u64 {
        self.kept.map_or(0, |kept| kept.units())
    }

    pub(super) fn is_contested(&self) -> bool {
        self.is_contested
    }

    /// Whether the nodes have recently earmarked more units than were left.
    pub(super) fn is_overbooked(&self) -> bool {
        self.overbooked_until_ns.is_some()
    }

    /// Notes whether the earmarks exceed the units that are `left`.
    pub(super) fn note_overbooking(&mut self, left: u64, now_ns: u64) {
        if self.units() > left {
            self.overbooked_until_ns = Some(now_ns.saturating_add(LIFETIME_NS));
        }
    }

    /// Units that all nodes have earmarked.
    pub(super) fn units(&self) -> u64 {
        self.of_peers(|_| true).saturating_add(self.own_units())
    }

    /// The units earmarked by the peers that `counts` selects.
    pub(super) fn of_peers(&self, counts: impl Fn(u8) -> bool) -> u64 {
        let counted = self.of_peers.iter().filter(|it| counts(it.peer));
        counted.fold(0, |sum, it| sum.saturating_add(it.units))
    }

    /// The peers that have an earmark.
    pub(crate) fn peers(&self) -> Members {
        self.of_peers.iter().map(|it| it.peer).collect()
    }

    /// The units spent here that some peer still treats as earmarked.
    pub(super) fn spent(&self) -> u64 {
        self.spent.iter().map(|(units, _)| units).sum()
    }

    pub(super) fn needs_publishing(&self) -> bool {
        self.has_news || self.queue.units().unpublished > 0
    }

    /// Whether deferred checks have earmarked, and no earlier one has an earmark in flight. Those
    /// that come meanwhile share one delta, so a busy key sends one per round trip.
    pub(super) fn is_flush_due(&self) -> bool {
        let queue = self.queue.units();
        queue.unpublished > 0 && queue.in_flight == 0
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
            && self.kept.is_none()
            && !self.has_news
            && self.spent.is_empty()
            && self.of_peers.is_empty()
    }

    /// Whether a new value would serve as well, because this one remembers nothing either.
    pub(super) fn is_blank(&self) -> bool {
        self.is_empty() && !self.has_seen_unspent && !self.is_overbooked()
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.queue.heap_bytes()
            + self.spent.capacity() * size_of::<(u64, Progress)>()
            + self.of_peers.capacity() * size_of::<PeerEarmark>()
    }

    pub(super) fn turn(&self, place: PlaceId) -> CheckTurn {
        self.queue.turn(place)
    }

    /// Gives a deferred check of `cost` the last `place`.
    pub(super) fn enqueue(
        &mut self,
        place: PlaceId,
        cost: u64,
        has_other_limits: bool,
        now_ns: u64,
    ) {
        self.is_in_doubt = has_other_limits || self.own().is_in_doubt;
        self.queue.push(place, cost, now_ns.saturating_add(LIFETIME_NS));
    }

    /// Earmarks the cost of the check at `place`.
    pub(super) fn earmark(&mut self, place: PlaceId) {
        self.is_contested &= self.own_units() > 0;
        self.queue.set(place, Some(Progress::Unpublished));
    }

    /// Ends the earmark of the check at `place`. Returns whether it had one.
    pub(super) fn release(&mut self, place: PlaceId) -> bool {
        let Some(progress) = self.queue.set(place, None) else { return false };
        // Only an acknowledgement wakes a local check that waits for this end.
        self.has_news |= progress != Progress::Unpublished || self.is_contested;
        true
    }

    /// Frees `place`, after [`Self::release`].
    pub(super) fn dequeue(&mut self, place: PlaceId) {
        self.queue.remove(place);
    }

    /// Earmarks `cost` for a denied client. Returns `false` if the kept units cannot grow by it.
    pub(super) fn keep(&mut self, cost: u64, now_ns: u64) -> bool {
        self.is_contested &= self.own_units() > 0;
        let until_ns = now_ns.saturating_add(LIFETIME_NS);
        self.add_kept(KeptUnits::new(cost, Progress::Unpublished, until_ns))
    }

    /// Keeps the earmark at `place` for its client, whose wait has ended. Returns `false`, and
    /// changes nothing, if the kept units cannot grow by it.
    pub(super) fn keep_from(&mut self, place: PlaceId) -> bool {
        let earmarked = self.queue.get(place).and_then(|it| Some((it, it.progress?)));
        earmarked.is_some_and(|(it, progress)| {
            self.add_kept(KeptUnits::new(it.cost, progress, it.until_ns))
                && self.queue.remove(place).is_some()
        })
    }

    fn add_kept(&mut self, new: KeptUnits) -> bool {
        let Some(kept) = self.kept.map_or(Some(new), |old| old.with(new)) else { return false };
        self.has_news |= kept.is_joinable() || self.kept.is_some_and(|old| old.cost != kept.cost);
        self.kept = Some(kept);
        true
    }

    /// Protects the kept units from other checks until `yields_ns`.
    pub(super) fn protect_kept(&mut self, yields_ns: u64) {
        if let Some(kept) = &mut self.kept {
            kept.yields_ns = yields_ns;
        }
    }

    /// Releases the units that are kept for up to `checks` checks.
    pub(super) fn release_kept(&mut self, checks: u64) {
        if let Some(kept) = self.kept {
            self.kept = kept.within(kept.checks.saturating_sub(checks) * kept.cost);
            self.has_news = true;
        }
    }

    /// Records that a check waits for the end of a local earmark.
    pub(super) fn contest(&mut self) {
        self.is_contested = true;
    }

    /// Records that a check spent `units` of the earmark that it has just released.
    pub(super) fn record_spent(&mut self, units: u64) {
        match self.spent.last_mut() {
            Some((spent, Progress::Unpublished)) => *spent += units,
            _ => self.spent.push((units, Progress::Unpublished)),
        }
        self.has_seen_unspent = false;
    }

    /// Ends earmarks until at most `units` remain, and those of deferred checks first. Returns
    /// whether it ended any.
    pub(super) fn shrink_to(&mut self, units: u64) -> bool {
        if self.own_units() <= units {
            return false;
        }
        self.kept = self.kept.and_then(|kept| kept.within(units));
        self.queue.shrink_to(units - self.kept_units());
        self.has_news = true;
        true
    }

    /// Objects to the peers' earmarks, once each, because a check needs their units. An
    /// objection is a delta that earmarks 0. Returns whether a delta is due.
    pub(super) fn object(&mut self) -> bool {
        if self.own_units() == 0 {
            for earmark in &mut self.of_peers {
                self.has_news |= !std::mem::replace(&mut earmark.is_contested, true);
            }
        }
        self.has_news
    }

    /// Records a denial. Returns whether the client is likely to retry at this node.
    pub(super) fn expects_return(&mut self) -> bool {
        std::mem::replace(&mut self.has_denied_last, true) || !self.has_seen_unspent
    }

    /// Releases the kept units if another check needs them, and their client is late. Call this
    /// only when the peers will hear of it. Until then, a local check may as well spend them.
    pub(super) fn yield_kept(&mut self, now_ns: u64) {
        if self.kept.take_if(|kept| self.is_contested && now_ns >= kept.yields_ns).is_some() {
            (self.has_news, self.has_seen_unspent) = (true, true);
        }
    }

    pub(super) fn expire(&mut self, now_ns: u64) {
        let before = self.own_units();
        self.queue.expire(now_ns);
        self.kept.take_if(|kept| now_ns >= kept.until_ns);
        if self.own_units() < before {
            (self.has_news, self.has_seen_unspent) = (true, true);
        }
        self.of_peers.retain(|it| now_ns < it.until_ns);
        self.overbooked_until_ns.take_if(|until_ns| now_ns >= *until_ns);
    }

    /// Handles a new delta of `spent` units, with which the bucket has `open_deltas` unacknowledged
    /// deltas. Returns the earmarked units if the delta must carry them.
    pub(super) fn publish(&mut self, spent: i64, open_deltas: u16) -> Option<u64> {
        if let Some((units, Progress::Unpublished)) = self.spent.last_mut() {
            // A refund may have undone a part of it.
            *units = spent.max(0).unsigned_abs().min(*units);
        }
        let earmarked = self.needs_publishing().then(|| self.own_units());
        self.has_news = false;
        self.advance(|progress| progress.published(open_deltas));
        earmarked
    }

    /// Every peer acknowledged the oldest open delta of the bucket.
    pub(super) fn acknowledged(&mut self) {
        self.advance(Progress::acknowledged);
        self.spent.retain(|(_, progress)| *progress != Progress::Acknowledged);
    }

    fn advance(&mut self, step: impl Fn(Progress) -> Progress) {
        let kept = self.kept.iter_mut().map(|kept| &mut kept.progress);
        for progress in kept.chain(self.spent.iter_mut().map(|(_, progress)| progress)) {
            *progress = step(*progress);
        }
        self.queue.advance(step);
    }

    /// Applies the earmark, release or objection in a peer's delta.
    pub(super) fn receive(&mut self, peer: u8, delta: &Delta, now_ns: u64) {
        self.has_denied_last &= delta.demand == 0;
        let Some(units) = delta.earmarked else { return };
        let before = self.of_peers.extract_if(.., |it| it.peer == peer).next();
        if units > 0 {
            let until_ns = now_ns.saturating_add(PEER_LIFETIME_NS);
            self.of_peers.push(PeerEarmark {
                peer,
                units,
                until_ns,
                is_contested: false,
                is_stranded: false,
            });
        } else if let Some(before) = before {
            // An earmark that ended sooner lost to another node, so its client may still be
            // there.
            let has_waited = before.until_ns.saturating_sub(now_ns) <= PEER_LIFETIME_NS - LATE_NS;
            self.has_seen_unspent = delta.spent <= 0 && has_waited;
        } else {
            self.contest();
            self.yield_kept(now_ns);
        }
    }

    /// Marks the earmarks of the unreachable `peers`. `until_ns` maps the units of each to its new
    /// expiry.
    pub(crate) fn strand(&mut self, peers: Members, until_ns: impl Fn(u64) -> u64) {
        for it in &mut self.of_peers {
            if peers.contains(it.peer) && !it.is_stranded {
                (it.is_stranded, it.until_ns) = (true, until_ns(it.units));
            }
        }
    }

    /// Removes the stranded earmarks of `peers`.
    pub(crate) fn free_stranded(&mut self, peers: Members) {
        self.of_peers.retain(|it| !(it.is_stranded && peers.contains(it.peer)));
    }

    /// Ends the local earmarks, because the old group's acknowledgements do not bind the new
    /// group.
    pub(crate) fn regroup(&mut self) {
        self.shrink_to(0);
        self.spent.clear();
    }
}
