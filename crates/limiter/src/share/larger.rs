//! Larger numbers than its own that still count for a limit: those of a peer, and those that it had lately.
//!
//! A node cuts what it hears where no honest member can have spent more. Limits are changed node by node, so what
//! a member can have spent follows the largest numbers that any of them has. What was used by numbers that are
//! gone is kept for as long as it would have taken to come back by them: a limit that is raised again meanwhile
//! finds it. After that the debt of a bucket is bounded by the numbers that it has.

use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::{HashMap, HashSet};
use parking_lot::Mutex;

use super::account::Account;
use super::bucket::{SharedBucket, UNHEARD_NS};
use crate::algorithm::Algorithm;
use crate::matching::Slot;
use crate::{Bucket, Limiter, Numbers, Plan};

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

/// The units of the largest [`Extent`] that counts for a bucket; 0: its own numbers are the largest.
#[derive(Debug, Default)]
pub(crate) struct LargerUnits(AtomicU64);

impl LargerUnits {
    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn set(&self, units: u64) {
        self.0.store(units, Ordering::Relaxed);
    }
}

impl Clone for LargerUnits {
    fn clone(&self) -> Self {
        Self(AtomicU64::new(self.get()))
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
pub(crate) struct LargerNumbers {
    rows: Mutex<HashMap<Slot, Larger>>,
    /// When the first of them ends.
    due_ns: AtomicU64,
}

impl Default for LargerNumbers {
    fn default() -> Self {
        Self { rows: Mutex::default(), due_ns: AtomicU64::new(u64::MAX) }
    }
}

impl LargerNumbers {
    /// Changes the rows, and finds when the next of them ends.
    fn change<R>(&self, act: impl FnOnce(&mut HashMap<Slot, Larger>) -> R) -> R {
        let mut rows = self.rows.lock();
        let result = act(&mut rows);
        let due_ns = rows.values().filter_map(|row| row.ends_ns).min();
        self.due_ns.store(due_ns.unwrap_or(u64::MAX), Ordering::Relaxed);
        result
    }

    /// `plan` takes the place of `before`: rules that get smaller numbers remember the larger.
    pub(crate) fn settle(&self, now_ns: u64, before: &Plan, plan: &Plan) {
        self.change(|rows| {
            for rule in before.rules() {
                let both = rule.shared().zip(plan.shared(rule.slot));
                let Some((was, shared)) = both else { continue };
                let extent = was.extent();
                let is_lowered = extent.units > shared.extent().units;
                let units = if is_lowered {
                    note(rows, now_ns, rule.slot, extent)
                } else {
                    was.larger.get()
                };
                shared.larger.set(units);
            }
        });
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

impl SharedBucket {
    /// Its numbers, as nodes tell each other.
    pub(crate) fn numbers(&self) -> Numbers {
        let per_ns = match &self.algorithm {
            Algorithm::Level(bucket) => bucket.per_ns(),
            Algorithm::Count(counter) => counter.length_ms(),
        };
        Numbers { burst: self.capacity(), per_ns, per_unit: self.per_unit() }
    }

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

impl Limiter {
    /// Records the linked peers' parameters that differ from this node's, by local slot. Call this
    /// when a peer links and whenever either side's limits change, before applying that peer's
    /// usage.
    pub fn set_peer_numbers(&self, now_ns: u64, others: &[(u16, Numbers)]) {
        let force = self.steady();
        let Some(fleet) = self.fleet() else { return };
        fleet.larger.change(|rows| {
            for row in rows.values_mut() {
                row.ends_ns.get_or_insert(now_ns.saturating_add(row.extent.lasts_ns));
            }
            for (slot, numbers) in others {
                let Some(shared) = force.shared(*slot) else { continue };
                let extent = shared.extent_of(*numbers);
                if extent.units <= shared.extent().units {
                    continue;
                }
                let row = rows.entry(*slot).or_insert(Larger { extent, ends_ns: None });
                *row = Larger { extent: row.extent.max(extent), ends_ns: None };
                shared.larger.set(row.extent.units);
            }
        });
    }

    /// Forgets expired larger parameters, of peers or of earlier limits, and clamps the debt that
    /// only they allowed. It forgets nothing while members are missing, because they may return
    /// with usage.
    pub fn forget_larger_numbers(&self, now_ns: u64) {
        let Some(fleet) = self.fleet() else { return };
        if fleet.larger.due_ns.load(Ordering::Relaxed) > now_ns {
            return;
        }
        let force = self.steady();
        let is_whole = self.store().with_shard(0, now_ns, &force, |shard, _| {
            shard.ledger().is_none_or(|ledger| ledger.view.is_whole())
        });
        let ended: HashSet<Slot> = fleet.larger.change(|rows| {
            let is_over = |row: &Larger| row.ends_ns.is_some_and(|ends_ns| ends_ns <= now_ns);
            if !is_whole {
                for row in rows.values_mut().filter(|row| is_over(row)) {
                    row.ends_ns = Some(now_ns.saturating_add(row.extent.lasts_ns.max(1)));
                }
            }
            rows.extract_if(|_, row| is_over(row)).map(|(slot, _)| slot).collect()
        });
        for shared in ended.iter().filter_map(|slot| force.shared(*slot)) {
            shared.larger.set(0);
        }
        if !ended.is_empty() {
            self.store().for_each(now_ns, &force, |shard, now_ns| {
                shard.cut_debts(&ended, now_ns, &force);
            });
        }
    }

    /// A peer tells, in a heal or a snapshot, that `ticks` were spent of the bucket of `account`. Where that is more
    /// than counts here, the peer had larger numbers meanwhile: it is believed for as long as it takes to come back.
    pub(super) fn believe(&self, account: &mut Account<'_>, ticks: i128) {
        let (shared, size) = (account.shared(), account.members());
        let told = i128::from(account.missing()) + i128::from(account.charged()) + ticks;
        if told <= i128::from(shared.missing_max(size)) {
            return;
        }
        let Some(fleet) = self.fleet() else { return };
        let units = u64::try_from(told / i128::from(shared.per_unit()) + 1).unwrap_or(u64::MAX);
        let extent = Extent { units, ..shared.extent() };
        let (now_ns, slot) = (account.now().ns, account.bucket().slot);
        shared.larger.set(fleet.larger.change(|rows| note(rows, now_ns, slot, extent)));
    }

    /// Other numbers are to hold for `bucket` than those that it has now, or than those of its rule.
    pub(crate) fn note_numbers(&self, now_ns: u64, bucket: Bucket, own: Option<&SharedBucket>) {
        let force = self.steady();
        let Some((fleet, rule)) = self.fleet().zip(force.shared(bucket.slot)) else { return };
        let has = self.store().with(bucket.hash, now_ns, &force, |shard, _| {
            shard.held(&force, bucket).map_or_else(Extent::default, |has| has.extent())
        });
        let to = own.unwrap_or(rule).extent();
        if has == to {
            return;
        }
        let extent = has.max(to).max(rule.extent());
        let units = fleet.larger.change(|rows| note(rows, now_ns, bucket.slot, extent));
        rule.larger.set(units);
        own.into_iter().for_each(|own| own.larger.set(units));
    }
}
