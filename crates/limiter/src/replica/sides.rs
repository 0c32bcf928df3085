//! Reads what this node and a peer have of one bucket, for [its merge](super::merge_bucket).

use std::borrow::Cow;

use super::chunks::counts;
use super::merge_bucket::PartMerge;
use super::resets::late_resets;
use super::their_bucket::TheirBucket;
use crate::bucket::{ReplicatedBucket, Sides, Spent};
use crate::model::{MergeBase, SnapshotEntry, TailRow, VersionVector, When};
use crate::remembered::{BucketBase, Remembered};

/// What both sides have of one bucket before the merge. The peer's side is as it would be under this
/// node's quota.
pub(super) struct BucketSides<'a> {
    /// The published usage. A full bucket without demand has no entry.
    pub(super) own_entries: Vec<SnapshotEntry>,
    pub(super) their_entries: Cow<'a, [SnapshotEntry]>,
    /// See [`MergeSide::recalled`].
    pub(super) their_recalled: Spent,
    /// See [`TheirBucket::is_outlasted`].
    pub(super) is_outlasted: bool,
    /// See [`TheirBucket::may_have_forgotten`].
    pub(super) may_have_forgotten: bool,
    /// Whether the bucket has lost no usage to the bound on its debt.
    is_uncut: Sides<bool>,
    /// The published usage that this node's quota cannot hold.
    pub(super) remembered: Sides<Remembered>,
    /// The rows of each side that the other one has not seen.
    pub(super) late: Sides<Vec<TailRow>>,
    /// The resets that this node lacks. Those that still apply are among the late rows too.
    pub(super) gained_resets: Vec<TailRow>,
    /// Present if only some of those count in the bucket itself. Remembered usage needs them all.
    pub(super) late_in_bucket: Option<Sides<Vec<TailRow>>>,
}

impl<'a> BucketSides<'a> {
    /// Reads this node's `bucket` and the peer's entries, and picks the late ones of their `rows`.
    pub(super) fn read(
        run: &PartMerge<'a>,
        bucket: &ReplicatedBucket<'_>,
        rows: Sides<&[TailRow]>,
        own_remembered: Remembered,
    ) -> Self {
        let ReplicatedBucket { id, parameters, now, .. } = *bucket;
        let differs = run.chunk.differing_rules.contains(&id.rule_number);
        let theirs = TheirBucket::read(run, bucket, differs);
        let mut own_entries = Vec::new();
        bucket.read_published(&mut own_entries);

        // The rows of another counter begin remembered usage, so its resets must apply too.
        let is_other =
            |row: &TailRow| !row.is_reset() && parameters.is_other_counter(row.when, now);
        let remembers =
            theirs.remembers() || !own_remembered.is_empty() || rows.theirs.iter().any(is_other);
        // The peer has left out its expired rows by the same rule.
        let applies = |row: &TailRow| remembers || counts(bucket, row);
        let mut own_rows = rows.own.to_vec();
        own_rows.retain(applies);
        let mut late = Sides {
            own: late_rows(&own_rows, rows.theirs, &run.chunk.vector),
            theirs: late_rows(rows.theirs, &own_rows, run.own_vector),
        };
        let usage = Sides {
            own: (&own_entries[..], &own_remembered),
            theirs: (&theirs.entries[..], &theirs.remembered),
        };
        // What this node's quota has recalled is in neither form, so that side's usage is unknown.
        let usage = theirs.recalled.is_nothing().then_some((parameters, usage));
        let resets = late_resets(now.ns, rows, &late, usage);
        // A reset outlasts the usage that it cancels, and must then cancel no other.
        late.own.extend(resets.own.iter().copied().filter(applies));
        late.theirs.extend(resets.theirs.iter().copied().filter(applies));

        let late_in_bucket = remembers.then(|| Sides {
            own: rows_in_bucket(bucket, &late.own, &theirs.entries),
            theirs: rows_in_bucket(bucket, &late.theirs, &own_entries),
        });
        let has_room = |entries: &[SnapshotEntry]| !differs && is_never_cut(bucket, entries);
        let is_uncut = Sides {
            own: has_room(&own_entries),
            theirs: theirs.keeps_all || has_room(&theirs.entries),
        };
        Self {
            own_entries,
            may_have_forgotten: theirs.may_have_forgotten(bucket, differs),
            their_entries: theirs.entries,
            their_recalled: theirs.recalled,
            is_outlasted: theirs.is_outlasted,
            is_uncut,
            remembered: Sides { own: own_remembered, theirs: theirs.remembered },
            late,
            gained_resets: resets.theirs,
            late_in_bucket,
        }
    }

    /// Describes the base `side` for the merge of remembered usage.
    pub(super) fn bucket_base(&self, side: MergeBase) -> BucketBase {
        let is_uncut = match side {
            MergeBase::Own => self.is_uncut.own,
            MergeBase::Theirs => self.is_uncut.theirs,
            MergeBase::Either | MergeBase::Fork => false,
        };
        BucketBase { side, is_uncut }
    }

    /// The late rows, without those that count only for remembered usage.
    pub(super) fn late_in_bucket(&self) -> &Sides<Vec<TailRow>> {
        self.late_in_bucket.as_ref().unwrap_or(&self.late)
    }

    /// Whether the peer's resets cancel more than this node counts. The rest is then on its way, or
    /// was returned already, and only a comparison can tell.
    pub(super) fn cuts_reset(&self, bucket: &ReplicatedBucket<'_>) -> bool {
        let parameters = bucket.parameters;
        let unpublished = bucket.usage.hot.as_ref().map(|it| it.unpublished);
        let late = self.late.theirs.iter().map(|row| row.units).chain(unpublished);
        let late = late.map(|units| parameters.signed_ticks(units));
        let left = late.fold(total_of(&self.own_entries).into(), i128::saturating_add);
        // A reset rounds up to whole units.
        let cut = parameters.ticks(1) * parameters.units(left.saturating_neg());
        !self.gained_resets.is_empty() && parameters.would_last(cut)
    }

    /// Estimates the units for which the merged bucket needs more room. Only a log needs memory for
    /// each unit, and its ticks are units. Any other bucket needs at most an entry, for which one
    /// unit asks.
    pub(super) fn added_units(&self) -> i64 {
        let their_lead = total_of(&self.their_entries).saturating_sub(total_of(&self.own_entries));
        let late = self.late_in_bucket().theirs.iter().map(|row| row.units);
        their_lead.max(late.fold(0, i64::saturating_add)).max(1)
    }
}

/// The ticks in all `entries`.
fn total_of(entries: &[SnapshotEntry]) -> i64 {
    let each = entries.iter().map(|entry| entry.missing.saturating_add(entry.unreplicated));
    each.fold(0, i64::saturating_add)
}

/// Whether the bound on the debt of `bucket` cannot have produced these `entries`. Only a log has more,
/// since it keeps the units of a larger quota.
fn is_never_cut(bucket: &ReplicatedBucket<'_>, entries: &[SnapshotEntry]) -> bool {
    let (parameters, total) = (bucket.parameters, i128::from(total_of(entries)));
    total <= parameters.ticks(parameters.debit_max()) || total > bucket.missing_max().into()
}

/// Returns what the batches in the `rows` of one bucket add to a state with the rows `copies` and `vector`.
///
/// A row is the sum of several batches of one segment. If that state has seen the first of them, its
/// own copy of the row comes off: a row of 15 units adds 5 to a state whose copy has 10.
pub(super) fn late_rows(
    rows: &[TailRow],
    copies: &[TailRow],
    vector: &VersionVector,
) -> Vec<TailRow> {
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

/// Returns the `rows` of one side as they count in a `bucket` that remembers usage. The other side has `entries`.
fn rows_in_bucket(
    bucket: &ReplicatedBucket<'_>,
    rows: &[TailRow],
    entries: &[SnapshotEntry],
) -> Vec<TailRow> {
    // The debt from a former quota can outlast any row, and has not refilled at the present pace since.
    if bucket.parameters.level().is_some() {
        return rows.iter().map(|row| TailRow { at_ns: bucket.now.ns, ..*row }).collect();
    }
    let is_sliding = bucket.parameters.window().is_some() && !bucket.parameters.is_fixed();
    let mut counted = Vec::new();
    for row in rows {
        if is_sliding && row.is_longer_reset(bucket.parameters.lifetime_ns()) {
            // It has forgiven the usage of a longer quota, which all these windows are a part of.
            counted.extend(entries.iter().map(|entry| TailRow { when: entry.when, ..*row }));
        } else if counts(bucket, row) {
            counted.push(*row);
        }
    }
    counted
}
