//! One bucket of a take, while the leader decides: how it is loaded, tested and charged.

use super::emptied;
use super::limit::BucketLimit;
use crate::algorithm::Now;
use crate::bucket::{BucketDenial, LocalBucket, QueueOffer, Spent};
use crate::model::{ExactTable, ExactUsage, Op, Reason, TakeBucket, UNKNOWN_WAIT, Wait, When};
use crate::remembered::Remembered;

/// The denial of a bucket for which the voters' table has no room.
pub(super) const TABLE_FULL: BucketDenial = (Reason::Full, UNKNOWN_WAIT);

/// One bucket of a take.
pub(super) struct LoadedBucket {
    /// What the member has asked. Step 3 may lower its cost.
    pub(super) asked: TakeBucket,
    pub(super) limit: BucketLimit,
    /// The usage under the present quota. It reaches the table only in step 5.
    pub(super) spent: Spent,
    pub(super) now: Now,
    /// The time since the row was written, or zero without a row.
    pub(super) row_age: Wait,
    /// The row was written under another rate.
    pub(super) is_row_outdated: bool,
    /// Step 2 has made the usage differ from the row, which must therefore be written.
    pub(super) has_followed_quota: bool,
    /// Why this bucket denies the take, whatever the others say.
    pub(super) denial: Option<BucketDenial>,
    /// For how long this queue stays unused before the take's turn in a faster one.
    pub(super) unused: Wait,
}

impl LoadedBucket {
    /// Step 1: turns the `row`, which comes with its age, into usage under the quota of `limit`.
    ///
    /// A row counts units, so they stay spent if the quota has changed: 8 of 10 become 8 of 20, or 8
    /// of 5 with nothing left. A token or leaky bucket has refilled at the row's own rate until now,
    /// and at most twice its new burst stays spent. A fixed window has only the row of that window.
    pub(super) fn new(
        asked: TakeBucket,
        limit: BucketLimit,
        row: Option<(&ExactUsage, i64)>,
        now: Now,
    ) -> Self {
        let mut bucket = Self {
            asked,
            limit,
            spent: Spent::Nothing,
            now,
            row_age: Wait::ZERO,
            is_row_outdated: false,
            has_followed_quota: false,
            denial: None,
            unused: Wait::ZERO,
        };
        let Some((usage, age_ns)) = row else { return bucket };
        bucket.spent = emptied::load((usage, age_ns), &bucket.limit.parameters, now);
        // The age is negative if a leader with a faster clock has written the row.
        bucket.row_age = Wait::from_ns(age_ns.max(0).unsigned_abs());
        bucket.is_row_outdated = usage.has_other_rate(&bucket.limit.parameters);
        if bucket.limit.is_queue {
            bucket.spent.keep_turns((usage, age_ns), &bucket.limit.parameters, now);
        }
        bucket
    }

    /// The bucket as a standalone node would have it. That does all the arithmetic.
    pub(super) fn local(&mut self) -> LocalBucket<'_> {
        LocalBucket { parameters: &self.limit.parameters, spent: &mut self.spent, now: self.now }
    }

    /// The time until no usage is left, not even to report. A sliding window must outlast its last whole unit, or a leader
    /// whose clock is behind would open the previous window afresh.
    pub(super) fn life_ns(&mut self) -> u64 {
        let Some(counter) = self.limit.parameters.counter() else {
            return self.local().read().reset_after.to_ns();
        };
        counter.kept_ns(self.spent.count(), self.now)
    }

    /// Step 4: finds whether the bucket denies its cost. This spends nothing.
    pub(super) fn test(&mut self, table: &mut dyn ExactTable) {
        let TakeBucket { hash, cost, .. } = self.asked;
        self.denial = self.local().test(cost);
        // An exact limit must not admit what it cannot store.
        if self.denial.is_none() && !table.has_room(hash, self.limit.owner) {
            self.denial = Some(TABLE_FULL);
        }
    }

    /// `None` unless this bucket can delay the take.
    pub(super) fn offer(&mut self) -> Option<QueueOffer> {
        if !self.limit.is_queue || self.asked.is_shadow {
            return None;
        }
        let delay = self.local().read().reset_after;
        Some(QueueOffer::new(&self.limit.parameters, self.asked.cost, delay))
    }

    /// Whether this bucket stops the whole take. That of a shadow limit never does.
    pub(super) fn refuses(&self) -> bool {
        self.denial.is_some() && !self.asked.is_shadow
    }

    /// Spends or refunds `cost`, and returns the units that the bucket has moved. Those are fewer if a
    /// debit reaches the maximum debt, or a refund fills the bucket.
    pub(super) fn commit(&mut self, op: Op, cost: u64, table: &mut dyn ExactTable) -> u64 {
        self.update_remembered(When::Untimed, Remembered::change_of(op, cost), table);
        let units = self.local().commit(op, cost).units;
        let unused = self.unused;
        if unused != Wait::ZERO {
            self.local().leave_unused(unused);
        }
        units
    }
}
