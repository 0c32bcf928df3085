//! The deferred checks of one bucket on this node, in the order of their arrival.

use std::collections::VecDeque;
use std::num::NonZeroU64;

use super::progress::Progress;

/// Names a deferred check's place in a queue. A shard hands these out in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PlaceId(NonZeroU64);

impl PlaceId {
    pub(in crate::bucket) const FIRST: Self = Self(NonZeroU64::MIN);

    /// Returns this id, and becomes the next.
    pub(in crate::bucket) fn take(&mut self) -> Self {
        std::mem::replace(self, Self(self.0.saturating_add(1)))
    }
}

/// How far a check has come in waiting for its units.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CheckTurn {
    /// It has no place.
    New,
    /// It has a place, but no earmark.
    Queued,
    /// It has earmarked its units.
    Earmarked,
    /// Every peer has acknowledged that.
    Granted,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    id: PlaceId,
    pub(super) cost: u64,
    /// The progress of the check's earmark, if it has one.
    pub(super) progress: Option<Progress>,
    pub(super) until_ns: u64,
}

/// The places of one bucket. Each has a ticket, so the caller's bound on those holds here too.
#[derive(Clone, Debug, Default)]
pub(super) struct CheckQueue {
    places: VecDeque<Place>,
    units: QueueUnits,
}

/// The costs of all places, by their progress. Every check of the bucket reads them.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct QueueUnits {
    uncovered: u64,
    pub(super) unpublished: u64,
    pub(super) in_flight: u64,
    granted: u64,
}

impl QueueUnits {
    pub(super) fn earmarked(&self) -> u64 {
        self.unpublished + self.in_flight + self.granted
    }

    pub(super) fn waiting(&self) -> u64 {
        self.uncovered.saturating_add(self.earmarked())
    }

    fn add(&mut self, place: &Place) {
        *self.of(place) = self.of(place).saturating_add(place.cost);
    }

    fn subtract(&mut self, place: &Place) {
        *self.of(place) = self.of(place).saturating_sub(place.cost);
    }

    fn of(&mut self, place: &Place) -> &mut u64 {
        match place.progress {
            None => &mut self.uncovered,
            Some(Progress::Unpublished) => &mut self.unpublished,
            Some(Progress::InFlight(_)) => &mut self.in_flight,
            Some(Progress::Acknowledged) => &mut self.granted,
        }
    }
}

impl CheckQueue {
    pub(super) fn units(&self) -> QueueUnits {
        self.units
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.places.capacity() * size_of::<Place>()
    }

    pub(super) fn get(&self, id: PlaceId) -> Option<Place> {
        self.position(id).map(|at| self.places[at])
    }

    pub(super) fn turn(&self, id: PlaceId) -> CheckTurn {
        self.get(id).map_or(CheckTurn::New, |place| match place.progress {
            None => CheckTurn::Queued,
            Some(Progress::Unpublished | Progress::InFlight(_)) => CheckTurn::Earmarked,
            Some(Progress::Acknowledged) => CheckTurn::Granted,
        })
    }

    /// Appends a place without an earmark. `id` and `until_ns` must not precede the others.
    pub(super) fn push(&mut self, id: PlaceId, cost: u64, until_ns: u64) {
        let place = Place { id, cost, progress: None, until_ns };
        self.units.add(&place);
        // Most queues never have a second place, and their memory counts against the cap.
        self.places.reserve_exact(self.places.is_empty().into());
        self.places.push_back(place);
    }

    pub(super) fn remove(&mut self, id: PlaceId) -> Option<Place> {
        let place = self.places.remove(self.position(id)?)?;
        self.units.subtract(&place);
        Some(place)
    }

    /// Makes or ends the earmark of a place. Returns its former progress.
    pub(super) fn set(&mut self, id: PlaceId, progress: Option<Progress>) -> Option<Progress> {
        self.set_at(self.position(id)?, progress)
    }

    /// Applies `step` to every earmark.
    pub(super) fn advance(&mut self, step: impl Fn(Progress) -> Progress) {
        for at in 0..self.places.len() {
            self.set_at(at, self.places[at].progress.map(&step));
        }
        debug_assert_eq!(
            self.units.earmarked(),
            self.places.iter().filter(|it| it.progress.is_some()).map(|it| it.cost).sum::<u64>(),
            "the earmarked units are the costs of the checks that have an earmark"
        );
    }

    /// Ends the newest earmarks until at most `units` remain. Their checks keep their places.
    pub(super) fn shrink_to(&mut self, units: u64) {
        for at in (0..self.places.len()).rev() {
            if self.units.earmarked() <= units {
                break;
            }
            self.set_at(at, None);
        }
    }

    /// Removes the expired places.
    pub(super) fn expire(&mut self, now_ns: u64) {
        while let Some(place) = self.places.front().filter(|it| now_ns >= it.until_ns) {
            self.remove(place.id);
        }
    }

    fn position(&self, id: PlaceId) -> Option<usize> {
        self.places.binary_search_by_key(&id, |place| place.id).ok()
    }

    fn set_at(&mut self, at: usize, progress: Option<Progress>) -> Option<Progress> {
        let place = &mut self.places[at];
        self.units.subtract(place);
        let before = std::mem::replace(&mut place.progress, progress);
        self.units.add(place);
        before
    }
}
