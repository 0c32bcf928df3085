//! Step 2: keeps a change of the quota from forgiving usage.
//!
//! A window or log cannot *hold* usage that it would forget sooner than the former quota. A token or
//! leaky bucket cannot hold usage that would have lasted for more than twice its own refill time. Nor
//! can such a bucket or a fixed window hold more than twice its capacity. The leader keeps such usage
//! as [`RememberedUsage`] in a second row, for as long as the former quota would have counted it. It
//! is *recalled* into the bucket once a quota *suits* it, which `store/remembered/usage.rs` defines.
//!
//! Take a token bucket that hardly refills, and has spent 80 of 100 units. If its burst falls to 10,
//! it is loaded with 20 spent units, which is its maximum debt, and the 80 are remembered. If the
//! burst returns to 100, the 80 are recalled, and 20 units are left. A refund of 5 in between
//! comes off both, which leaves 15 spent and 75 remembered.
//!
//! A bucket meets its new quota in its next take, even if that is a peek or is refused. A reload
//! causes no take, except the peeks of [`days`](super::days).

use super::bucket::LoadedBucket;
use crate::bucket::Spent;
use crate::model::{ExactTable, ExactUsage, Op};
use crate::store::{REMEMBERED, RememberedUsage};

/// The result of [`LoadedBucket::recall`].
#[derive(PartialEq, Eq)]
enum Recall {
    /// The bucket remembers nothing, or its quota does not suit that.
    Nothing,
    /// The bucket has the usage, and less or none of it stays remembered.
    Moved,
    /// The bucket has the usage, but all of it stays remembered, so the next take recalls it again.
    /// That happens in a fixed window or log whose limit is less than half of the usage.
    Copied,
}

impl LoadedBucket {
    /// Gives the bucket the remembered usage that its quota can take, and then remembers the usage of
    /// the row if the quota cannot hold that. Without a change of the quota, there is neither.
    pub(super) fn follow_quota(&mut self, table: &mut dyn ExactTable) {
        self.impose_debt(table);
        // Going on could write the row in every take, and a denial must not need an entry in the log.
        if self.recall(table) == Recall::Copied {
            return;
        }
        self.remember_row(table);
    }

    /// Puts a token or leaky bucket as deep into debt as it can go, if its quota lasts long enough for
    /// the remembered usage but is too small. A detour through a third quota then gains the key nothing.
    fn impose_debt(&mut self, table: &mut dyn ExactTable) {
        let Some(remembered) = self.remembered(table) else { return };
        let Some(debt) = remembered.to_debt(&self.limit.parameters, None, self.now) else { return };
        // A row with the present rate has had this debt, and has been repaying it since. Such a debt
        // outlasts the remembered usage, so a bucket without a row has not had it yet.
        if !self.is_row_outdated && table.read(self.asked.hash).is_some() {
            return;
        }
        self.include(debt);
        // Without room for a row, the next take imposes the debt again.
        self.has_followed_quota |= table.has_room(self.asked.hash, self.limit.owner);
    }

    /// Gives the bucket its remembered usage, if the quota suits that.
    fn recall(&mut self, table: &mut dyn ExactTable) -> Recall {
        let Some(remembered) = self.remembered(table) else { return Recall::Nothing };
        let Some(recalled) = remembered.recall(&self.limit.parameters, None, self.now) else {
            return Recall::Nothing;
        };
        self.include(recalled);
        // Usage beyond the maximum debt stays remembered, for a quota that is larger still.
        match remembered.after_recall(&self.limit.parameters, self.now.ns) {
            Some(rest) if rest == remembered => return Recall::Copied,
            Some(rest) => self.remember(rest, table),
            None => table.write(self.remembered_hash(), ExactUsage::NOTHING, 0),
        }
        self.has_followed_quota = true;
        Recall::Moved
    }

    /// Remembers the usage in the bucket's row, if the quota cannot hold it. The row still has all of
    /// that usage, while loading may have cut the bucket's.
    fn remember_row(&mut self, table: &mut dyn ExactTable) {
        let Some(usage) = self.usage_of_row(table) else { return };
        if usage.is_held_by(&self.local()) {
            return;
        }
        self.has_followed_quota = true;
        // A bucket remembers only one usage, so it keeps the one that is worth more.
        if let Some(earlier) = self.remembered(table)
            && !usage.supersedes(&earlier, self.now.ns)
        {
            return;
        }
        if table.has_room(self.remembered_hash(), self.limit.owner) {
            self.remember(usage, table);
        }
    }

    /// What still counts of the row under the quota that has written it, unless that is about to end.
    fn usage_of_row(&self, table: &dyn ExactTable) -> Option<RememberedUsage> {
        let hash = self.asked.hash;
        let (row, age_ns) = table.read(hash)?;
        let saved = (&row.0, age_ns.max(0).unsigned_abs());
        RememberedUsage::of(saved, table.life_ns(hash), &self.limit.parameters, self.now.ns)
    }

    /// Raises the bucket's usage to `other`. It is no sum, because both may describe the same units.
    fn include(&mut self, other: Spent) {
        self.spent = self.spent.larger(other, &self.limit.parameters, self.now);
    }

    /// Applies `op` to the remembered usage too, if there is any, so that a recall includes what has
    /// happened meanwhile. The present quota does not cut these `units`.
    pub(super) fn update_remembered(&self, op: Op, units: u64, table: &mut dyn ExactTable) {
        let Some(mut remembered) = self.remembered(table) else { return };
        let raise = self.limit.is_raised.then_some(&self.limit.parameters);
        remembered.add(RememberedUsage::change_of(op, units), raise, self.now.ns);
        self.remember(remembered, table);
    }

    pub(super) fn remembered(&self, table: &dyn ExactTable) -> Option<RememberedUsage> {
        let (row, age_ns) = table.read(self.remembered_hash())?;
        RememberedUsage::load((&row.0, age_ns.max(0).unsigned_abs()), self.now.ns)
    }

    fn remember(&self, usage: RememberedUsage, table: &mut dyn ExactTable) {
        let row = ExactUsage(usage.save(self.now.ns));
        table.write(self.remembered_hash(), row, usage.life_ns(self.now.ns));
    }

    fn remembered_hash(&self) -> u64 {
        self.asked.hash ^ REMEMBERED
    }
}
