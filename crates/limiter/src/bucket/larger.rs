//! Larger numbers than its own that still count for a limit: those of a peer, and those that it had lately.
//!
//! A node cuts what it hears where no honest member can have spent more. Limits are changed node by node, so what
//! a member can have spent follows the largest numbers that any of them has. What was used by numbers that are
//! gone is kept for as long as it would have taken to come back by them: a limit that is raised again meanwhile
//! finds it. After that the debt of a bucket is bounded by the numbers that it has.

use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;

use super::parameters::{Parameters, UNHEARD_NS};
use crate::algorithm::Algorithm;
use crate::model::{Numbers, Slot};

const MS_NS: u128 = 1_000_000;

/// What one member can spend by some numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    /// Units, until the others hear of it.
    units: u64,
    /// Time after which all of them have come back.
    lasts_ns: u64,
}

impl Extent {
    fn max(self, other: Self) -> Self {
        let lasts_ns = self.lasts_ns.max(other.lasts_ns);
        Self { units: self.units.max(other.units), lasts_ns }
    }
}

#[derive(Clone, Copy, Debug)]
struct Larger {
    extent: Extent,
    /// When it no longer counts; none: a peer has such numbers.
    ends_ns: Option<u64>,
}

/// The larger numbers that count, by slot.
#[derive(Debug)]
pub(crate) struct LargerParameters {
    rows: Mutex<HashMap<Slot, Larger>>,
    /// When the first of them ends.
    due_ns: AtomicU64,
}

impl Default for LargerParameters {
    fn default() -> Self {
        Self { rows: Mutex::default(), due_ns: AtomicU64::new(u64::MAX) }
    }
}

impl LargerParameters {
    /// Changes the rows, and finds when the next of them ends.
    fn change<R>(&self, act: impl FnOnce(&mut HashMap<Slot, Larger>) -> R) -> R {
        let mut rows = self.rows.lock();
        let result = act(&mut rows);
        let due_ns = rows.values().filter_map(|row| row.ends_ns).min();
        self.due_ns.store(due_ns.unwrap_or(u64::MAX), Ordering::Relaxed);
        result
    }

    /// Handles a reload, given each rule's old and new parameters. A lowered rule remembers the old.
    pub(crate) fn handle_reload<'p>(
        &self,
        now_ns: u64,
        rules: impl Iterator<Item = (Slot, &'p Parameters, &'p Parameters)>,
    ) {
        self.change(|rows| {
            for (slot, old, new) in rules {
                let extent = old.extent();
                let is_lowered = extent.units > new.extent().units;
                new.larger.set(if is_lowered {
                    note(rows, now_ns, slot, extent)
                } else {
                    old.larger.get()
                });
            }
        });
    }

    /// Handles the start or end of a key override that moves a bucket of `rule` from `old` to `new`.
    pub(crate) fn handle_override(
        &self,
        now_ns: u64,
        slot: Slot,
        [rule, old, new]: [&Parameters; 3],
    ) {
        if old.extent() != new.extent() {
            let extent = old.extent().max(new.extent()).max(rule.extent());
            let units = self.change(|rows| note(rows, now_ns, slot, extent));
            rule.larger.set(units);
            new.larger.set(units);
        }
    }

    /// Replaces what is known of the peers, given the local and the peer's parameters of each rule.
    pub(crate) fn handle_peers<'p>(
        &self,
        now_ns: u64,
        rules: impl Iterator<Item = (Slot, &'p Parameters, Numbers)>,
    ) {
        self.change(|rows| {
            for row in rows.values_mut() {
                row.ends_ns.get_or_insert(now_ns.saturating_add(row.extent.lasts_ns));
            }
            for (slot, local, theirs) in rules {
                let extent = local.extent_of(theirs);
                if extent.units > local.extent().units {
                    let row = rows.entry(slot).or_insert(Larger { extent, ends_ns: None });
                    *row = Larger { extent: row.extent.max(extent), ends_ns: None };
                    local.larger.set(row.extent.units);
                }
            }
        });
    }

    /// Accepts that a peer spent `units` of one bucket, although `parameters` allow fewer.
    pub(super) fn handle_usage(
        &self,
        now_ns: u64,
        slot: Slot,
        parameters: &Parameters,
        units: u64,
    ) {
        let extent = Extent { units, ..parameters.extent() };
        parameters.larger.set(self.change(|rows| note(rows, now_ns, slot, extent)));
    }

    pub(crate) fn is_due(&self, now_ns: u64) -> bool {
        self.due_ns.load(Ordering::Relaxed) <= now_ns
    }

    /// Removes the expired parameters and returns their slots. While members are missing it extends
    /// them instead.
    pub(crate) fn expire(&self, now_ns: u64, is_whole: bool) -> HashSet<Slot> {
        self.change(|rows| {
            let is_over = |row: &Larger| row.ends_ns.is_some_and(|ends_ns| ends_ns <= now_ns);
            for row in rows.values_mut().filter(|row| !is_whole && is_over(row)) {
                row.ends_ns = Some(now_ns.saturating_add(row.extent.lasts_ns.max(1)));
            }
            rows.extract_if(|_, row| is_over(row)).map(|(slot, _)| slot).collect()
        })
    }

    /// The rules that had `slots` are gone.
    pub(crate) fn forget(&self, slots: impl Iterator<Item = Slot>) {
        self.change(|rows| {
            for slot in slots {
                rows.remove(&slot);
            }
        });
    }
}

/// From now on other numbers than those of `extent` hold for the limit at `slot`, or for a bucket of it. Gives the
/// units that count.
fn note(rows: &mut HashMap<Slot, Larger>, now_ns: u64, slot: Slot, extent: Extent) -> u64 {
    let row = rows.entry(slot).or_insert(Larger { extent, ends_ns: Some(now_ns) });
    row.extent = row.extent.max(extent);
    row.ends_ns = row.ends_ns.map(|_| now_ns.saturating_add(row.extent.lasts_ns));
    row.extent.units
}

impl Parameters {
    fn extent(&self) -> Extent {
        self.extent_of(self.numbers())
    }

    /// What a member can spend that has other numbers for the same limit.
    fn extent_of(&self, numbers: Numbers) -> Extent {
        let Numbers { burst, per_ns, per_unit } = numbers;
        let [burst_wide, per_ns, per_unit] = [burst, per_ns, per_unit].map(u128::from);
        let (refilled, lasts_ns) = match &self.algorithm {
            Algorithm::Level(_) => (
                u128::from(UNHEARD_NS) * per_ns / per_unit.max(1),
                (burst_wide * per_unit).div_ceil(per_ns.max(1)),
            ),
            Algorithm::Count(counter) => {
                let length_ns = match per_ns {
                    // A calendar's windows are the same on every node.
                    0 => counter.rate().period_ns.into(),
                    length_ms => length_ms * MS_NS,
                };
                (burst_wide * u128::from(UNHEARD_NS) / length_ns, 2 * length_ns)
            }
        };
        let narrow = |wide: u128| u64::try_from(wide).unwrap_or(u64::MAX);
        Extent { units: burst.saturating_add(narrow(refilled)), lasts_ns: narrow(lasts_ns) }
    }
}
