//! Marks, with which the leader lets a reservation return its units only once.
//!
//! A keeper may die or be cut off before its peers learn that it has settled. Its successor then
//! settles again. If both live, one of them later takes the other's return back. These steps reach
//! the leader in any order, and never free more than the largest single return.

use crate::model::{ExactTable, ExactUsage, SavedUsage};

#[derive(Clone, Copy, Default)]
struct Mark {
    /// The units of all returns, less those that were taken back.
    sum: u64,
    largest: u64,
}

/// Notes a return of `units` in the mark `hash` for `life_ns`, and returns how many of them count.
pub(super) fn give_back(
    table: &mut dyn ExactTable,
    (hash, life_ns): (u64, u64),
    units: u64,
) -> u64 {
    // A mark of release 0.3.0 does not say what was returned.
    let Some(old) = table.read(hash).map_or(Some(Mark::default()), |it| Mark::of(it.0)) else {
        return 0;
    };
    let new = Mark { sum: old.sum.saturating_add(units), largest: old.largest.max(units) };
    table.write(hash, new.to_usage(), life_ns);
    new.freed() - old.freed()
}

/// Takes back a return of `units`, and returns how many of them must be charged again.
pub(super) fn undo(table: &mut dyn ExactTable, hash: u64, units: u64) -> u64 {
    let Some(old) = table.read(hash).and_then(|it| Mark::of(it.0)) else { return units };
    let (new, life_ns) = (Mark { sum: old.sum.saturating_sub(units), ..old }, table.life_ns(hash));
    table.write(hash, new.to_usage(), life_ns);
    old.freed() - new.freed()
}

impl Mark {
    fn of(usage: &ExactUsage) -> Option<Self> {
        let SavedUsage::Window { units: [sum, largest, _], .. } = usage.0 else { return None };
        Some(Self { sum, largest })
    }

    fn to_usage(self) -> ExactUsage {
        let units = [self.sum, self.largest, 0];
        ExactUsage(SavedUsage::Window { start_ms: 0, length_ms: 0, left_ns: 0, units })
    }

    fn freed(self) -> u64 {
        self.sum.min(self.largest)
    }
}
