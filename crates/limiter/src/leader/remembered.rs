//! Step 2: keeps a change of the quota from destroying usage.
//!
//! The leader keeps a bucket's [`Remembered`] usage in further rows. A bucket meets its new quota in its
//! next take, even if that is a peek or is refused.

use super::bucket::LoadedBucket;
use crate::bucket::Parameters;
use crate::model::{ExactTable, ExactUsage, When};
use crate::remembered::{REMEMBERED, Remembered, RememberedUsage};

impl LoadedBucket {
    /// Gives the bucket the remembered usage that its quota can take, and remembers the usage of the row
    /// if the quota cannot hold that. Without a change of the quota, there is neither.
    pub(super) fn follow_quota(&mut self, table: &mut dyn ExactTable) {
        let (parameters, hash, now) = (&self.limit.parameters, self.asked.hash, self.now);
        let before = self.remembered(table);
        let mut remembered = before.clone();
        let row = table.read(hash);
        // A level with the present rate has had its debt, and has been repaying it since. Such a debt
        // outlasts the remembered usage, so a bucket without a row has not had it yet.
        let is_level = parameters.level().is_some();
        let is_new = !is_level || self.is_row_outdated || row.is_none();
        let recalled = remembered.recall(parameters, is_new, now);
        let has_new_debt = is_level && !recalled.is_nothing();
        self.spent = self.spent.larger(recalled, parameters, now);

        // The row still has all of its usage, while loading may have cut the bucket's.
        let is_whole = self.limit.is_queue && !self.is_row_outdated;
        let of_row = row.filter(|_| !is_whole).and_then(|(row, age_ns)| {
            let saved = (&row.0, age_ns.max(0).unsigned_abs());
            // The row of a level lasts exactly as long as its ticks say.
            let life_ns_max = if is_level { u64::MAX } else { table.life_ns(hash) };
            RememberedUsage::of(saved, life_ns_max, parameters, now.ns)
        });
        let is_cut = remembered.offer(of_row, parameters, now);
        // Without room for a row, the next take imposes the debt again.
        self.has_followed_quota = is_cut
            || remembered != before
            || (has_new_debt && table.has_room(hash, self.limit.owner));
        if remembered != before {
            self.remember(&remembered, table);
        }
    }

    /// See [`Remembered::add`].
    pub(super) fn update_remembered(&self, when: When, units: i64, table: &mut dyn ExactTable) {
        let mut remembered = self.remembered(table);
        if !remembered.is_empty() {
            remembered.add(when, units, self.raise(), self.now.ns);
            self.remember(&remembered, table);
        }
    }

    /// The quota, if an operator has given the key more than the file does.
    pub(super) fn raise(&self) -> Option<&Parameters> {
        self.limit.is_raised.then_some(&self.limit.parameters)
    }

    /// The rows end from the last to the first, so none follows a missing one.
    pub(super) fn remembered(&self, table: &dyn ExactTable) -> Remembered {
        let mut remembered = Remembered::default();
        let rows = self.remembered_hashes().map_while(|hash| table.read(hash));
        let load = |(row, age_ns): (&ExactUsage, i64)| {
            RememberedUsage::load((&row.0, age_ns.max(0).unsigned_abs()), self.now.ns)
        };
        rows.filter_map(load).for_each(|it| remembered.keep(it, self.now.ns));
        remembered
    }

    /// Writes the rows that differ from `remembered`. Usage that finds no room is dropped.
    pub(super) fn remember(&self, remembered: &Remembered, table: &mut dyn ExactTable) {
        let now_ns = self.now.ns;
        let mut usages = remembered.iter();
        for hash in self.remembered_hashes() {
            let stored = table.read(hash).map(|(row, age_ns)| {
                RememberedUsage::load((&row.0, age_ns.max(0).unsigned_abs()), now_ns)
            });
            match usages.next() {
                Some(usage) if stored == Some(Some(usage)) => {}
                Some(usage) if stored.is_some() || table.has_room(hash, self.limit.owner) => {
                    table.write(hash, ExactUsage(usage.save(now_ns)), usage.life_ns(now_ns));
                }
                None if stored.is_some() => table.write(hash, ExactUsage::NOTHING, 0),
                _ => return,
            }
        }
    }

    fn remembered_hashes(&self) -> impl Iterator<Item = u64> + use<> {
        let hash = self.asked.hash;
        (REMEMBERED..).take(Remembered::LEN_MAX).map(move |mark| hash ^ mark)
    }
}
