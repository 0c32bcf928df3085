//! Takes one bucket through a [merge](super::merge), which defines the terms.
//!
//! This module chooses the base, and stores the result. `sides.rs` gathers what the two sides have, and
//! `bucket/merge.rs` has the arithmetic.

use std::ops::Range;

use compact::SortedMap;

use super::chunks::of_bucket;
use super::debt::{DebtBound, remember_for_larger_plan};
use super::handle::Replica;
use super::named::{begin_merge, latest_plan};
use super::resets::late_resets;
use super::sides::{BucketSides, late_rows};
use super::their_bucket::TheirQuotas;
use crate::bucket::{MergeSide, PublishedUsage, ReplicatedBucket, Sides, Spent};
use crate::model::{
    BucketId, ChunkScope, Gap, MergeBase, MergeChunk, SaveScope, TailRow, VersionVector,
};
use crate::plan::Plan;
use crate::store::{Filling, LockedShard};

/// A *run*: some parts of a peer's chunk, for which this node has one vector.
pub(super) struct PartMerge<'a> {
    pub(super) now_ns: u64,
    pub(super) parts: Range<u16>,
    /// The batches that those parts contained before the merge.
    pub(super) own_vector: &'a VersionVector,
    pub(super) plan: &'a Plan,
    pub(super) chunk: &'a MergeChunk,
    /// What the peer's buckets have under other quotas.
    pub(super) their_remembered: &'a SortedMap<BucketId, TheirQuotas>,
    /// [`Replica::base_of_bucket`] has the exceptions for single buckets.
    pub(super) base: MergeBase,
    /// The gaps of the side that is the base.
    pub(super) base_gaps: &'a [Gap],
}

impl Replica<'_> {
    /// Merges the bucket `id`, and returns the peer's late rows, which this node has thus gained.
    /// `own_rows` are those of all buckets in `run`.
    ///
    /// 1. It reads what both sides have, and finds their late rows.
    /// 2. It merges the two into one usage.
    /// 3. It declines that usage if the shard is full, and would evict it anyway.
    /// 4. It stores the usage, and the demand that a snapshot reports.
    /// 5. It merges what the sides remember of other quotas.
    pub(super) fn merge_bucket(
        &self,
        shard: &mut LockedShard<'_>,
        run: &PartMerge<'_>,
        id: BucketId,
        own_rows: &[TailRow],
    ) -> Vec<TailRow> {
        let (id, plans) = begin_merge(shard, run, id);
        let rows = Sides {
            own: of_bucket(own_rows, id, |row| row.bucket),
            theirs: of_bucket(&run.chunk.rows, id, |row| row.bucket),
        };
        let remembered = shard.published_remembered(id);
        let outcome = shard.read_replicated(id, |bucket| {
            let sides = BucketSides::read(run, bucket, rows, remembered);
            let base = self.base_of_bucket(run, bucket, &sides);
            let merged = self.merged_usage(bucket, &sides, base);
            if sides.cuts_reset(bucket) {
                self.reactions.repairs.add_cut_return(id);
            }
            let accepted = merged.filter(|usage| !self.declines(bucket, &sides, usage));
            (sides, base, accepted)
        });
        // The bucket has no parameters here, like a full one of the per-request limit. It can take no
        // usage, but the tail still needs the rows.
        let Some((sides, base, accepted)) = outcome else {
            let late =
                Sides { own: Vec::new(), theirs: late_rows(rows.theirs, rows.own, run.own_vector) };
            return [late_resets(run.now_ns, rows, &late, None).theirs, late.theirs].concat();
        };
        // A fork keeps only the larger of what the two sides have spent without keeping its rows.
        if run.base == MergeBase::Fork
            && !sides.own_entries.is_empty()
            && !sides.their_entries.is_empty()
            && let Some(rule) = self.plan.rule(id.rule_number)
        {
            rule.coverage().note_loss(shard.now.unix_ns);
        }
        let remembers = !sides.remembered.own.is_empty() || !sides.remembered.theirs.is_empty();
        let bound = if accepted.is_some() { DebtBound::of(shard, id, remembers) } else { None };
        store_merged(shard, run, id, &sides, accepted);
        let base = sides.bucket_base(base);
        let latest = plans.and_then(|plans| latest_plan(plans, run, &sides));
        shard.merge_remembered(id, sides.remembered, &sides.late, base);
        if let Some(bound) = bound {
            bound.apply(shard);
        }
        latest.into_iter().for_each(|id| shard.set_plan(id));
        remember_for_larger_plan(shard, id);
        let batches = sides.late.theirs.into_iter().filter(|row| !row.is_reset());
        batches.chain(sides.gained_resets).collect()
    }

    /// Returns the usage of `bucket` after the merge, or `None` if its own stays as it is.
    fn merged_usage(
        &self,
        bucket: &ReplicatedBucket<'_>,
        sides: &BucketSides<'_>,
        base: MergeBase,
    ) -> Option<PublishedUsage> {
        // A bucket that is no base may still owe units that the peer has returned.
        let keeps_own = sides.is_outlasted && base != MergeBase::Theirs;
        let base = if keeps_own { MergeBase::Own } else { base };
        let late = sides.late_in_bucket();
        let own =
            MergeSide { entries: &sides.own_entries, late: &late.own, recalled: &Spent::Nothing };
        let recalled = &sides.their_recalled;
        let mut theirs = MergeSide { entries: &sides.their_entries, late: &late.theirs, recalled };
        // The late rows of a base are in its total already. They only serve as a floor: if the peer has
        // 30 late units, a reset on this node cannot have meant those, and 30 stay. But the returns that
        // a starting node has came from members that knew those units, so that floor must not apply.
        let is_starting = self.filling == Filling::Load;
        if is_starting && base == MergeBase::Theirs {
            theirs.late = &[];
        }
        bucket.math().merge(Sides { own, theirs }, base)
    }

    /// Returns the base of `run`, unless the peer's total of this `bucket` cannot be trusted.
    fn base_of_bucket(
        &self,
        run: &PartMerge<'_>,
        bucket: &ReplicatedBucket<'_>,
        sides: &BucketSides<'_>,
    ) -> MergeBase {
        // An override has just changed the length of the bucket's ticks, and the peer's total may
        // still be in the former ones. Its rows are in units, so they count. Another comparison
        // follows.
        let is_comparison = run.chunk.scope == ChunkScope::AntiEntropy;
        if is_comparison && self.reactions.repairs.has_new_ticks(run.now_ns, bucket.id) {
            return MergeBase::Own;
        }
        // What a starting node has loaded may have been retired, and then lacks usage that its vector
        // names. The peer's total would make up for that, but not also for this node's late rows.
        let is_starting = self.filling == Filling::Load;
        if is_starting && run.base == MergeBase::Either && !sides.late.own.is_empty() {
            return MergeBase::Fork;
        }
        // If the base may have let usage expire under a shorter quota, the larger usage stays.
        let may_have_forgotten = match run.base {
            MergeBase::Own => sides.is_outlasted && sides.remembered.own.is_empty(),
            _ => sides.may_have_forgotten,
        };
        if may_have_forgotten {
            return MergeBase::Fork;
        }
        // A journal leaves out a bucket that refills within a minute, unless that remembers usage. A
        // peer that has started from one may thus lack usage that its vector names. It must not
        // replace what this node has, so the larger usage stays.
        let is_in_journal =
            sides.late_in_bucket.is_some() || bucket.parameters.is_in(SaveScope::Lasting);
        let base = self.sound_base(run, bucket.id);
        if base == MergeBase::Theirs && !is_in_journal && !sides.own_entries.is_empty() {
            return MergeBase::Fork;
        }
        base
    }

    /// Whether this node does without the `merged` usage, and counts it as evicted. It does if the
    /// usage finds room only by evicting other buckets, and is so light that it would soon go too.
    /// Full nodes would otherwise trade the keys of a flood for each other's.
    fn declines(
        &self,
        bucket: &ReplicatedBucket<'_>,
        sides: &BucketSides<'_>,
        merged: &PublishedUsage,
    ) -> bool {
        // A starting node loads its first state whole.
        if self.filling != Filling::Rationed {
            return false;
        }
        // A key with published usage or demand is in use here, and no mere key of the peer's flood.
        if !sides.own_entries.is_empty() {
            return false;
        }
        // A block is one unit in a long log, so it always looks light. It gets room, and goes first
        // next time if it is the least valuable.
        if self.plan.blocking_rule(bucket.id.rule_number).is_some() {
            return false;
        }
        // A key on a plan would make room for itself among the others.
        let rule = self.plan.rule(bucket.id.rule_number).filter(|it| it.named_plan().is_none());
        rule.is_some_and(|rule| rule.may_evict(bucket.id.hash)) && bucket.declines_light(merged)
    }
}

/// Gives the bucket `id` its `merged` usage, and the demand that the peer knows of. That may evict
/// other buckets. If there is still no room, the usage counts as dropped.
fn store_merged(
    shard: &mut LockedShard<'_>,
    run: &PartMerge<'_>,
    id: BucketId,
    sides: &BucketSides<'_>,
    merged: Option<PublishedUsage>,
) {
    // A node that needs a snapshot has also missed the claims on which its peers' shares rest. The
    // first entry of a bucket has their sum.
    let is_snapshot = run.chunk.scope == ChunkScope::All;
    let with_demand = sides.their_entries.first().filter(|entry| is_snapshot && entry.others > 0);
    if merged.is_none() && with_demand.is_none() {
        return;
    }
    shard.with_room(id, sides.added_units(), |bucket| {
        if let Some(merged) = merged {
            bucket.write_published(merged);
        }
        if let Some(entry) = with_demand {
            bucket.adopt_demand(entry);
        }
    });
}
