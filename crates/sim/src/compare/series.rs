//! A time series with a bounded number of slots, which double in width when the series is full.

/// The maximum number of slots in a series.
pub const SLOTS_MAX: usize = 480;

/// The counts of one time slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SeriesSlot {
    /// The requested units.
    pub requested: u64,
    /// The admitted units. Queued units count when they leave the queue.
    pub admitted: u64,
}

/// Consecutive time slots of equal width.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Series {
    start_ns: u64,
    slot_ns: u64,
    slots: Vec<SeriesSlot>,
}

impl Series {
    /// An empty series that starts at `start_ns`, with an initial slot width of `slot_ns`.
    pub fn new(start_ns: u64, slot_ns: u64) -> Self {
        Self { start_ns, slot_ns: slot_ns.max(1), slots: Vec::new() }
    }

    /// When the first slot begins, in nanoseconds.
    pub fn start_ns(&self) -> u64 {
        self.start_ns
    }

    /// Width of a slot, in nanoseconds.
    pub fn slot_ns(&self) -> u64 {
        self.slot_ns
    }

    /// The slots, up to the last one in use.
    pub fn slots(&self) -> &[SeriesSlot] {
        &self.slots
    }

    /// Merges slots until they are at least `slot_ns` wide.
    #[must_use]
    pub fn widened(mut self, slot_ns: u64) -> Self {
        while self.slot_ns < slot_ns {
            self.widen();
        }
        self
    }

    /// Counts requested units.
    pub fn requested(&mut self, at_ns: u64, units: u64) {
        let slot = self.slot(at_ns);
        slot.requested = slot.requested.saturating_add(units);
    }

    /// Counts admitted units.
    pub fn admitted(&mut self, at_ns: u64, units: u64) {
        let slot = self.slot(at_ns);
        slot.admitted = slot.admitted.saturating_add(units);
    }

    fn slot(&mut self, at_ns: u64) -> &mut SeriesSlot {
        let since_ns = at_ns.saturating_sub(self.start_ns);
        while since_ns / self.slot_ns >= SLOTS_MAX as u64 {
            self.widen();
        }
        let index = usize::try_from(since_ns / self.slot_ns).expect("the index is below SLOTS_MAX");
        if index >= self.slots.len() {
            self.slots.resize(index + 1, SeriesSlot::default());
        }
        &mut self.slots[index]
    }

    fn widen(&mut self) {
        let sum = |pair: &[SeriesSlot]| SeriesSlot {
            requested: pair.iter().fold(0, |sum, slot| sum.saturating_add(slot.requested)),
            admitted: pair.iter().fold(0, |sum, slot| sum.saturating_add(slot.admitted)),
        };
        self.slots = self.slots.chunks(2).map(sum).collect();
        self.slot_ns = self.slot_ns.saturating_mul(2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_counted_in_their_slots() {
        let mut series = Series::new(100, 10);
        series.requested(100, 1);
        series.admitted(109, 2);
        series.requested(110, 4);
        let slots =
            [SeriesSlot { requested: 1, admitted: 2 }, SeriesSlot { requested: 4, admitted: 0 }];
        assert_eq!((series.slots(), series.slot_ns()), (&slots[..], 10));
        let widened = series.widened(15);
        assert_eq!(
            (widened.slots(), widened.slot_ns()),
            (&[SeriesSlot { requested: 5, admitted: 2 }][..], 20)
        );
    }

    #[test]
    fn however_long_it_gets_the_slots_are_bounded_and_nothing_is_lost() {
        let mut series = Series::new(0, 1);
        for at_ns in (0..SLOTS_MAX as u64 * 5).chain([u64::MAX]) {
            series.requested(at_ns, 1);
        }
        assert!(series.slots().len() <= SLOTS_MAX);
        let requested: u64 = series.slots().iter().map(|slot| slot.requested).sum();
        assert_eq!(requested, SLOTS_MAX as u64 * 5 + 1);
    }
}
