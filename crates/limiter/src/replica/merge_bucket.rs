//! Takes one bucket through a [merge](super::merge), which defines the terms.
//!
//! This module gathers what the two sides have, and stores the result. `bucket/merge.rs` has the
//! arithmetic.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use super::chunks::{counts, of_bucket};
use super::handle::Replica;
use super::resets::late_resets;
use crate::bucket::{MergeSide, Parameters, PublishedUsage, ReplicatedBucket, Sides, Spent};
use crate::model::{
    BucketId, ChunkScope, Gap, MergeBase, MergeChunk, SaveScope, SnapshotEntry, TailRow,
    VersionVector, When,
};
use crate::remembered::{Remembered, RememberedUsage};
use crate::store::{Filling, LockedShard};

/// A *run*: some parts of a peer's chunk, for which this node has one vector.
pub(super) struct PartMerge<'a> {
    pub(super) now_ns: u64,
    pub(super) parts: Range<u16>,
    /// The batches that those parts contained before the merge.
    pub(super) own_vector: &'a VersionVector,
    pub(super) chunk: &'a MergeChunk,
    /// What the peer's buckets have under other quotas.
    pub(super) their_remembered: &'a BTreeMap<BucketId, TheirQuotas>,
    /// [`Replica::base_of_bucket`] has the exceptions for single buckets.
    pub(super) base: MergeBase,
    /// The gaps of the side that is the base.
    pub(super) base_gaps: &'a [Gap],
}

/// What a chunk says of one bucket beside its entries.
#[derive(Clone, Debug, Default)]
pub(super) struct TheirQuotas {
    pub(super) remembered: Remembered,
    /// The usage of the bucket itself, if the peer knows that the quotas may differ.
    pub(super) present: Option<RememberedUsage>,
}

/// What both sides have of one bucket before the merge. The peer's side is as it would be under this
/// node's quota.
struct BucketSides<'a> {
    /// The published usage. A full bucket without demand has no entry.
    own_entries: Vec<SnapshotEntry>,
    their_entries: Cow<'a, [SnapshotEntry]>,
    /// See [`MergeSide::recalled`].
    their_recalled: Spent,
    /// The peer's bucket has a much longer quota, so its total is no usage of this node's bucket.
    is_outlasted: bool,
    /// The peer may have a shorter quota, and nothing to remember the usage that has expired under it.
    may_have_forgotten: bool,
    /// The published usage that this node's quota cannot hold.
    remembered: Sides<Remembered>,
    /// The rows of each side that the other one has not seen.
    late: Sides<Vec<TailRow>>,
    /// The resets that this node lacks. Those that still apply are among the late rows too.
    gained_resets: Vec<TailRow>,
    /// Present if only some of those count in the bucket itself. Remembered usage needs them all.
    late_in_bucket: Option<Sides<Vec<TailRow>>>,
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
        let rows = Sides {
            own: of_bucket(own_rows, id, |row| row.bucket),
            theirs: of_bucket(&run.chunk.rows, id, |row| row.bucket),
        };
        let remembered = shard.published_remembered(id);
        let differs = self.reactions.differs(id.rule_number);
        let outcome = shard.read_replicated(id, |bucket| {
            let sides = BucketSides::read(run, bucket, rows, remembered, differs);
            let base = self.base_of_bucket(run, bucket, &sides);
            let merged = self.merged_usage(bucket, &sides, base);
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
        store_merged(shard, run, id, &sides, accepted);
        shard.merge_remembered(id, sides.remembered, &sides.late, base);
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
        let base = if sides.is_outlasted { MergeBase::Own } else { base };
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
        let rule = self.plan.rule(bucket.id.rule_number);
        rule.is_some_and(|rule| rule.may_evict(bucket.id.hash)) && bucket.declines_light(merged)
    }
}

impl<'a> BucketSides<'a> {
    /// Reads this node's `bucket` and the peer's entries, and picks the late ones of their `rows`.
    fn read(
        run: &PartMerge<'a>,
        bucket: &ReplicatedBucket<'_>,
        rows: Sides<&[TailRow]>,
        own_remembered: Remembered,
        differs: bool,
    ) -> Self {
        let ReplicatedBucket { id, parameters, now, .. } = *bucket;
        let TheirQuotas { mut remembered, present } =
            run.their_remembered.get(&id).cloned().unwrap_or_default();
        let has_their_memory = !remembered.is_empty();
        // Every member keeps every fixed window.
        let may_have_forgotten = differs
            && !parameters.is_fixed()
            && !has_their_memory
            && !present.is_some_and(|it| it.lasts_like(parameters));
        let their_recalled = remembered.recall(parameters, differs, now);

        let mut their_entries = Cow::from(of_bucket(&run.chunk.states, id, |entry| entry.bucket));
        let is_outlasted = present.is_some_and(|it| it.outlasts(parameters))
            || their_entries.iter().any(|entry| is_much_longer(entry, parameters));
        remembered.offer(present, parameters, now);
        for entry in their_entries.iter().filter(|it| parameters.is_other_counter(it.when, now)) {
            let units = entry.missing.saturating_add(entry.unreplicated);
            remembered.receive(entry.when, units, None, parameters, now);
        }
        if is_outlasted {
            their_entries.to_mut().clear();
        }

        let remembers = has_their_memory || !remembered.is_empty() || !own_remembered.is_empty();
        // The peer has left out its expired rows by the same rule.
        let mut own_rows = rows.own.to_vec();
        own_rows.retain(|row| remembers || counts(bucket, row));
        let mut late = Sides {
            own: late_rows(&own_rows, rows.theirs, &run.chunk.vector),
            theirs: late_rows(rows.theirs, &own_rows, run.own_vector),
        };
        let mut own_entries = Vec::new();
        bucket.read_published(&mut own_entries);
        // The entries lack what a side only remembers.
        let entries = Sides { own: &own_entries[..], theirs: &their_entries[..] };
        let resets =
            late_resets(now.ns, rows, &late, (!remembers).then_some((parameters, entries)));
        // A reset outlasts the usage that it cancels, and must then cancel no other.
        let applies = |row: &&TailRow| remembers || counts(bucket, row);
        late.own.extend(resets.own.iter().filter(applies));
        late.theirs.extend(resets.theirs.iter().filter(applies));

        let late_in_bucket = remembers.then(|| Sides {
            own: rows_in_bucket(bucket, &late.own),
            theirs: rows_in_bucket(bucket, &late.theirs),
        });
        Self {
            own_entries,
            their_entries,
            their_recalled,
            is_outlasted,
            may_have_forgotten,
            remembered: Sides { own: own_remembered, theirs: remembered },
            late,
            gained_resets: resets.theirs,
            late_in_bucket,
        }
    }

    /// The late rows, without those that count only for remembered usage.
    fn late_in_bucket(&self) -> &Sides<Vec<TailRow>> {
        self.late_in_bucket.as_ref().unwrap_or(&self.late)
    }

    /// Estimates the units for which the merged bucket needs more room. Only a log needs memory for
    /// each unit, and its ticks are units. Any other bucket needs at most an entry, for which one
    /// unit asks.
    fn added_units(&self) -> i64 {
        let total = |entries: &[SnapshotEntry]| {
            let each = entries.iter().map(|entry| entry.missing.saturating_add(entry.unreplicated));
            each.fold(0, i64::saturating_add)
        };
        let their_lead = total(&self.their_entries).saturating_sub(total(&self.own_entries));
        let late = self.late_in_bucket().theirs.iter().map(|row| row.units);
        their_lead.max(late.fold(0, i64::saturating_add)).max(1)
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

/// Whether `entry` is from a sliding window that is much longer than that of `parameters`.
fn is_much_longer(entry: &SnapshotEntry, parameters: &Parameters) -> bool {
    let When::Window { length_ms, .. } = entry.when else { return false };
    parameters.window().is_some_and(|window| window.is_much_shorter(length_ms))
}

/// Returns what the batches in the `rows` of one bucket add to a state with the rows `copies` and `vector`.
///
/// A row is the sum of several batches of one segment. If that state has seen the first of them, its
/// own copy of the row comes off: a row of 15 units adds 5 to a state whose copy has 10.
fn late_rows(rows: &[TailRow], copies: &[TailRow], vector: &VersionVector) -> Vec<TailRow> {
    let is_late = |row: &&TailRow| {
        let version = vector.of(row.origin);
        // A state that has dropped a segment has no copy that could come off.
        !row.is_reset() && row.position >= version.seen.max(version.dropped)
    };
    rows.iter().filter(is_late).filter_map(|row| beyond_copy(row, copies)).collect()
}

/// Returns what `row` has beyond its copy among the `copies` of its bucket, which must be in the
/// order of [`crate::history::sum_rows`]. The rows of a log are no sums, and have no copies.
///
/// Each node removes expired batches at its own times, so the copy can be the larger sum although it
/// ends earlier. The row then adds nothing: the difference would turn usage into a refund, or a
/// refund into usage.
pub(super) fn beyond_copy(row: &TailRow, copies: &[TailRow]) -> Option<TailRow> {
    let is_log = matches!(row.when, When::At { .. });
    let at = copies.binary_search_by_key(&row.sum_key(), TailRow::sum_key);
    let copy = at.ok().filter(|_| !is_log).map(|at| &copies[at]);
    let units = row.units.saturating_sub(copy.map_or(0, |copy| copy.units));
    (units.signum() * row.units.signum() > 0).then_some(TailRow { units, ..*row })
}

/// Returns the `rows` without those that count only for remembered usage. A level needs them all,
/// because its debt from the former quota can outlast them.
fn rows_in_bucket(bucket: &ReplicatedBucket<'_>, rows: &[TailRow]) -> Vec<TailRow> {
    let is_level = bucket.parameters.level().is_some();
    rows.iter().copied().filter(|row| is_level || counts(bucket, row)).collect()
}
