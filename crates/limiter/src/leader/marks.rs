//! Marks, with which the leader lets a reservation return its units only once.
//!
//! A keeper may die or be cut off before its peers learn that it has settled. Its successor then
//! settles again. If both live, one of them later takes the other's return back. These steps reach
//! the leader in any order, and never free more than the largest single return.

use super::bucket::{LoadedBucket, TABLE_FULL};
use crate::model::{ExactTable, ExactUsage, Op, SavedUsage, Take, TakeNote, When};
use crate::remembered::{Remembered, RememberedUsage};

/// The mark that a return asks the leader to keep.
pub(super) struct AskedMark {
    /// The row of the mark. It names the reservation and the bucket.
    pub(super) hash: u64,
    /// For how long another keeper might return the units again.
    pub(super) life_ns: u64,
    /// The return comes from the reservation's first keeper, whose marks may end sooner.
    pub(super) is_brief: bool,
}

impl LoadedBucket {
    /// Returns the units that a reservation has spent at `when`, as far as they still count and no
    /// keeper has returned them before. The result says how many the bucket has got back. So while the
    /// mark lasts, a return of 3 units and then one of 5 free 3 and 2.
    pub(super) fn give_back(
        &mut self,
        when: When,
        mark: AskedMark,
        table: &mut dyn ExactTable,
    ) -> u64 {
        let remembered_ns = self.remembered(table).life_ns(self.now.ns);
        let counts_ns = self.life_ns().max(remembered_ns);
        // No usage counts any more, so there is nothing to free, and no need for a mark.
        if counts_ns == 0 {
            return 0;
        }
        // A return without a mark could count twice, so the units rather stay charged.
        if table.read(mark.hash).is_none() && !table.has_room_for_mark(mark.hash, mark.is_brief) {
            self.denial = Some(TABLE_FULL);
            return 0;
        }
        let units = note_return(table, mark.hash, mark.life_ns.min(counts_ns), self.asked.cost);
        // Remembered usage comes from a former quota, so the pace of the present one must not decide
        // whether the units still count.
        if remembered_ns > 0
            && let Some(when) = RememberedUsage::return_time(when, &self.limit.parameters, self.now)
        {
            self.update_remembered(when, Remembered::change_of(Op::Refund, units), table);
            return self.local().give_back(units, when);
        }
        self.local().give_back(units, when)
    }
}

/// The units that a debit of `cost` must charge. If its `take` undoes a return, those are only the
/// units that the return has freed beyond other returns.
pub(super) fn cost_of_debit(table: &mut dyn ExactTable, take: &Take, cost: u64) -> u64 {
    for note in &take.notes {
        if let TakeNote::Undoes(mark) = note {
            return undo(table, *mark, cost);
        }
    }
    cost
}

#[derive(Clone, Copy, Default)]
struct Mark {
    /// The units of all returns, less those that were taken back.
    sum: u64,
    largest: u64,
}

/// Notes a return of `units` in the mark `hash` for `life_ns`, and returns how many of them count.
fn note_return(table: &mut dyn ExactTable, hash: u64, life_ns: u64, units: u64) -> u64 {
    // A mark of release 0.3.0 does not say what was returned.
    let Some(old) = table.read(hash).map_or(Some(Mark::default()), |it| Mark::of(it.0)) else {
        return 0;
    };
    let new = Mark { sum: old.sum.saturating_add(units), largest: old.largest.max(units) };
    table.write(hash, new.to_usage(), life_ns);
    new.freed() - old.freed()
}

/// Takes back a return of `units`, and returns how many of them must be charged again.
fn undo(table: &mut dyn ExactTable, hash: u64, units: u64) -> u64 {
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
