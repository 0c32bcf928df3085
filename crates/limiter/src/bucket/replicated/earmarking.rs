//! When a node makes, spends and releases an [earmark](crate::bucket::earmark).

use super::level::ReplicatedBucket;
use crate::bucket::earmark::{CheckTurn, Earmarks, LATE_NS, PlaceId};
use crate::bucket::events::SyncEvent;
use crate::bucket::hot::HotState;
use crate::bucket::share::Share;
use crate::model::{Delta, Wait};

/// A check that did not pass, as one of its buckets sees it.
#[derive(Clone, Copy)]
pub(crate) struct RefusedCheck {
    pub(crate) cost: u64,
    /// Its place in this bucket's queue, if it was deferred before.
    pub(crate) place: Option<PlaceId>,
    /// This bucket refuses it. Otherwise only others do.
    pub(crate) is_refused_here: bool,
    /// Its other limits let it hold an earmark in this bucket.
    pub(crate) may_earmark: bool,
}

impl ReplicatedBucket<'_> {
    pub(crate) fn turn(&self, place: Option<PlaceId>) -> CheckTurn {
        let turn = |place| Some(self.usage.hot.as_ref()?.earmarks()?.turn(place));
        place.and_then(turn).unwrap_or(CheckTurn::New)
    }

    /// Whether a refused check of `cost` can earmark only after another earmark has ended.
    pub(crate) fn is_blocked(&self, share: &Share, cost: u64, place: Option<PlaceId>) -> bool {
        self.turn(place) < CheckTurn::Earmarked && !share.may_earmark(self.parameters, cost)
    }

    /// Gives a deferred check a place, and earmarks its cost unless the share will surely cover it.
    /// If the units are taken, it asks for their release.
    pub(crate) fn defer(
        &mut self,
        share: &Share,
        check: RefusedCheck,
        has_other_limits: bool,
    ) -> Option<PlaceId> {
        let (RefusedCheck { cost, is_refused_here, .. }, turn) = (check, self.turn(check.place));
        let is_blocked = self.is_blocked(share, cost, check.place);
        let earmarks = self.usage.hot.as_mut()?.earmarks_or_default();
        let place = check.place.filter(|_| turn != CheckTurn::New).unwrap_or_else(|| {
            let place = self.peers.next_place.take();
            earmarks.enqueue(place, cost, has_other_limits, self.now.ns);
            place
        });
        if is_blocked {
            if is_refused_here {
                earmarks.contest();
                self.ask_peers_to_release(true);
            }
        } else if !check.may_earmark {
            self.release(place);
        } else if turn < CheckTurn::Earmarked
            && (is_refused_here || !share.is_ample(self.parameters, cost))
        {
            earmarks.earmark(place);
            if !share.has_free(self.parameters.ticks(cost)) {
                earmarks.release_kept(u64::MAX);
            }
            self.count(SyncEvent::Earmarked);
        }
        self.flush_earmarked();
        Some(place)
    }

    /// Keeps the cost of a denied check for its retry, if the share may never cover it, or asks
    /// peers to release theirs. In both cases it returns the time until the units should be
    /// available. The check loses its place.
    pub(crate) fn deny(&mut self, share: &Share, check: RefusedCheck) -> Option<Wait> {
        let RefusedCheck { cost, place, is_refused_here, may_earmark } = check;
        let earmarked = place.filter(|_| self.turn(place) >= CheckTurn::Earmarked);
        let has_free = share.has_free(self.parameters.ticks(cost));
        let is_needed =
            earmarked.is_some() || (is_refused_here && share.may_keep(self.parameters, cost));
        let wait = if may_earmark && is_needed && self.keeps_units_for(cost, earmarked.is_some()) {
            Some(self.keep(share, cost, earmarked))
        } else {
            let is_blocked = may_earmark && is_refused_here && earmarked.is_none() && !has_free;
            is_blocked.then(|| self.ask_peers_to_release(false))
        };
        place.inspect(|place| self.leave(*place));
        wait
    }

    /// Ends the earmark of a deferred check, and frees its `place`.
    pub(crate) fn leave(&mut self, place: PlaceId) {
        self.release(place);
        if let Some(earmarks) = self.earmarks() {
            earmarks.dequeue(place);
        }
    }

    fn release(&mut self, place: PlaceId) {
        if self.earmarks().is_some_and(|it| it.release(place)) {
            self.count(SyncEvent::Released);
            self.announce_end();
        }
    }

    /// An admitted check of `cost` spends an earmark, or no longer needs it.
    pub(super) fn use_earmark(&mut self, share: &Share, cost: u64, place: Option<PlaceId>) {
        let fits_own = share.fits_own(self.parameters, cost, self.turn(place));
        let fits_kept = share.fits_kept(self.parameters, cost);
        let Some(earmarks) = self.earmarks() else { return };
        if let Some(place) = place.filter(|_| fits_own) {
            earmarks.release(place);
        } else if fits_kept || share.keeps_cost(cost) {
            earmarks.release_kept(1);
        }
        if fits_own || fits_kept {
            earmarks.record_spent(cost);
            self.announce_end();
        } else if share.keeps_cost(cost) {
            self.count(SyncEvent::Released);
            self.announce_end();
        }
        place.inspect(|place| self.leave(*place));
    }

    /// Flushes the earmarks of deferred checks, once it is their turn.
    #[inline]
    pub(super) fn flush_earmarked(&mut self) {
        if self.earmarks().is_some_and(|it| it.is_flush_due()) {
            self.flush_awaited();
        }
    }

    /// Flushes the end of an earmark. If it was contested, a deferred check may wait for that.
    fn announce_end(&mut self) {
        if self.earmarks().is_some_and(|it| it.is_contested()) {
            self.flush_awaited();
        } else {
            self.flush_early();
        }
    }

    /// Records the earmark in a peer's `delta`. If the nodes have earmarked more than is left,
    /// those that rank first for the bucket keep theirs. Returns whether the peer must learn of
    /// this node's earmark before the acknowledgement.
    pub(super) fn receive_earmark(&mut self, peer: u8, delta: &Delta) -> bool {
        let Some(hot) = &mut self.usage.hot else { return false };
        let earmarks = hot.earmarks_or_default();
        let earmarked = delta.earmarked.map(|units| units.min(self.parameters.spent_max()));
        earmarks.receive(peer, &Delta { earmarked, ..*delta }, self.now.ns);
        self.peers.earmarking = self.peers.earmarking.with(peer);
        if earmarks.own_units() > 0 {
            let left = self.share_in_group().remaining(self.parameters);
            let first = self.peers.group.view.before(self.id.hash);
            let now_ns = self.now.ns;
            let shrink = |it: &mut Earmarks| {
                it.note_overbooking(left, now_ns);
                it.shrink_to(left.saturating_sub(it.of_peers(|peer| first.contains(peer))))
            };
            if self.earmarks().is_some_and(shrink) {
                self.count(SyncEvent::Released);
            }
        }
        self.usage.hot.as_ref().is_some_and(HotState::needs_publishing)
    }

    pub(crate) fn earmarks(&mut self) -> Option<&mut Earmarks> {
        self.usage.hot.as_mut()?.earmarks_mut()
    }

    /// Whether to keep units for the client of a denied check. A client that moves between nodes
    /// finds a single unit at the node that ranks first, unless it has left an earmark behind.
    fn keeps_units_for(&mut self, cost: u64, is_earmarked: bool) -> bool {
        let will_return = self.earmarks().is_none_or(Earmarks::expects_return);
        // The keys of a flood never return, and their earmarks would hold all rows for seconds.
        let (taken, free) = self.hot_rows();
        let is_flood = self.is_new() && taken > free;
        !is_flood && (will_return || cost > 1 || is_earmarked)
    }

    /// Keeps `cost` units, which may be `earmarked` already. Returns the time until every peer
    /// knows of them, and protects them until then.
    fn keep(&mut self, share: &Share, cost: u64, earmarked: Option<PlaceId>) -> Wait {
        let wait = self.conditions().until_acknowledged_early(self.now.ns);
        let Some(hot) = &mut self.usage.hot else { return wait };
        let earmarks = hot.earmarks_or_default();
        let is_new = earmarked.is_none()
            && share.may_earmark(self.parameters, cost)
            && earmarks.keep(cost, self.now.ns);
        if let Some(place) = earmarked {
            earmarks.keep_from(place);
        }
        earmarks.protect_kept(self.now.ns.saturating_add(wait.to_ns() + LATE_NS));
        if earmarks.needs_publishing() {
            self.flush_early();
        }
        if is_new {
            self.count(SyncEvent::Earmarked);
        }
        wait
    }

    /// Asks peers to release their earmarks, and returns the time that this takes. A peer gets
    /// the objection, gives its client some time, and announces the release in its next sync round.
    fn ask_peers_to_release(&mut self, is_deferred: bool) -> Wait {
        if self.earmarks().is_some_and(Earmarks::object) {
            if is_deferred { self.flush_awaited() } else { self.flush_early() }
        }
        let conditions = self.conditions();
        Wait::from_ns(
            2 * conditions.until_acknowledged_early(self.now.ns).to_ns()
                + LATE_NS
                + conditions.sync_interval_ns,
        )
    }
}
