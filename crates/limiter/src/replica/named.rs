//! Joins the usage of two members that have one bucket under different [plans](crate::Limit::with_named_plans).
//!
//! The usage counts under the larger plan, which cuts none of it. The bucket then takes the plan of the side
//! that has used it last. If both have, or neither, it keeps the larger one until the next check.

use super::chunks::of_bucket;
use super::merge_bucket::PartMerge;
use super::sides::BucketSides;
use crate::bucket::{ReplicatedBucket, Sides};
use crate::model::{BucketId, Delta, MergeBase};
use crate::store::LockedShard;

/// Lets `apply` count a peer's `delta`, and gives the bucket its plan.
#[inline(never)]
pub(super) fn receive_with_plan(
    shard: &mut LockedShard<'_>,
    delta: &Delta,
    apply: impl FnOnce(&mut LockedShard<'_>, &Delta),
) {
    let (plan, theirs) = (shard.plan, delta.bucket);
    let Some(rule) = plan.rule(theirs.rule_number).filter(|it| it.has_named_plans) else {
        return apply(shard, delta);
    };
    // The peer has then admitted them under another plan, just before this one.
    let units = u64::try_from(delta.spent).unwrap_or(0);
    let is_oversized = rule.parameters_of(theirs.hash).is_some_and(|it| units > it.debit_max());
    let largest = if is_oversized { plan.widest_plan(rule) } else { rule };
    let own = shard.current(theirs);
    if own == theirs && largest.rule_number == theirs.rule_number {
        return apply(shard, delta);
    }
    let has_news = |it: &ReplicatedBucket<'_>| {
        let state = it.state();
        state.unpublished != 0 || state.in_flight != 0
    };
    let is_contested = own != theirs && shard.read_replicated(own, has_news) == Some(true);
    let bucket = shard.raise_plan(BucketId { rule_number: largest.rule_number, ..theirs });
    let level = delta.level.filter(|_| bucket == theirs);
    apply(shard, &Delta { bucket, level, ..*delta });
    if !is_contested {
        shard.set_plan(theirs);
    }
}

/// Prepares the bucket `id` for its merge in `run`. Returns it as it is then, and as each side has had it.
pub(super) fn begin_merge(
    shard: &mut LockedShard<'_>,
    run: &PartMerge<'_>,
    id: BucketId,
) -> (BucketId, Option<Sides<BucketId>>) {
    if !shard.plan.has_named_plans() {
        return (id, None);
    }
    let entries = of_bucket(&run.chunk.states, id, |entry| entry.bucket);
    let own = shard.stored_plan(id);
    match (own, entries.first().map(|entry| entry.bucket)) {
        (Some(own), Some(theirs)) => (shard.raise_plan(theirs), Some(Sides { own, theirs })),
        (own, theirs) => (own.or(theirs).unwrap_or(id), None),
    }
}

/// Returns which of the two `plans` the bucket must get after the merge of its `sides`, unless it keeps the larger.
pub(super) fn latest_plan(
    plans: Sides<BucketId>,
    run: &PartMerge<'_>,
    sides: &BucketSides<'_>,
) -> Option<BucketId> {
    let is_theirs_newer = !sides.late.theirs.is_empty() || run.base == MergeBase::Theirs;
    let is_own_newer = !sides.late.own.is_empty() || run.base == MergeBase::Own;
    match (is_own_newer, is_theirs_newer) {
        (true, false) => Some(plans.own),
        (false, true) => Some(plans.theirs),
        _ => None,
    }
}
