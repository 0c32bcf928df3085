//! What the leader adds for a bucket that counts in billing periods: months or years that begin on
//! a customer's own day.
//!
//! A new period needs no step of its own. Loading a row whose period has ended gives the present
//! period, with the whole limit. If the billing day has changed instead, the running period keeps
//! its start and its usage, and gets another end. `algorithm/window/billing.rs` has that arithmetic.
//! The leader only chooses the day, and keeps the row up to date.

use super::bucket::LoadedBucket;
use super::limit::BucketLimit;
use crate::algorithm::{Count, Counter};
use crate::billing::{self, AnnouncedRow};
use crate::bucket::LocalBucket;
use crate::model::{BucketOwner, ExactUsage, SavedUsage, When};
use crate::plan::Rule;
use crate::reactions::Reactions;

impl BucketLimit {
    /// Gives the bucket the latest billing day, because the leader's table of customers may be older
    /// than a member's. This take may have `announced` the member's entry for the customer. Or an earlier
    /// take has left the day in the bucket's `row`.
    pub(super) fn follow_billing_day(
        &mut self,
        reactions: &Reactions,
        rule: &Rule,
        announced: Option<AnnouncedRow<'_>>,
        row: Option<&ExactUsage>,
    ) {
        let parameters = &mut self.parameters;
        let has_day_of_member =
            billing::follow_latest_day(reactions, rule.rule_number, parameters, announced, row);
        // A member lists the key, so it is a customer even if the leader's table lacks it.
        if has_day_of_member && !rule.shadow {
            self.owner = BucketOwner::Listed;
        }
    }
}

/// Whether `row` names another billing period than the `bucket` that was loaded from it. Its period
/// has then ended, or has got another day or end. Even a peek or a denial writes such a row again.
pub(super) fn names_other_period(row: &ExactUsage, bucket: &LocalBucket<'_>) -> bool {
    let SavedUsage::Window { start_ms, length_ms, .. } = row.0 else { return false };
    let Some(window) = bucket.parameters.window() else { return false };
    window.billing_day().is_some() && bucket.when() != When::Window { start_ms, length_ms }
}

impl LoadedBucket {
    /// For how long the row must last to say when a billing period began, or 0.
    ///
    /// A customer's row outlasts its usage by one period. Otherwise a new billing day could reach back
    /// into the spent period, and grant its quota again. Other keys have no day that could change.
    pub(super) fn anchor_life_ns(&self) -> u64 {
        if self.limit.owner != BucketOwner::Listed {
            return 0;
        }
        let Some(Counter::Window(window)) = self.limit.parameters.counter() else { return 0 };
        let Some(Count::Window(count)) = self.spent.count() else { return 0 };
        window.anchor_life_ns(*count, self.now)
    }
}
