//! Reads what this node and a peer have of one bucket, for [its merge](super::merge_bucket).

use std::borrow::Cow;

use super::chunks::{ANY_BUCKET, counts, of_bucket};
use super::merge_bucket::PartMerge;
use super::resets::late_resets;
use crate::bucket::{Parameters, ReplicatedBucket, Sides, Spent, saturated};
use crate::model::{BucketId, MergeBase, SnapshotEntry, TailRow, VersionVector, When};
use crate::remembered::{Remembered, RememberedUsage};

/// What a chunk says of one bucket beside its entries.
#[derive(Clone, Debug, Default)]
pub(super) struct TheirQuotas {
    pub(super) remembered: Remembered,
    /// The usage of the bucket itself, if the peer knows that the quotas may differ.
    pub(super) present: Option<RememberedUsage>,
    /// How long any usage can count in that bucket, or 0 if the chunk does not say.
    pub(super) lifetime_ns: u64,
}

/// What both sides have of one bucket before the merge. The peer's side is as it would be under this
/// node's quota.
pub(super) struct BucketSides<'a> {
    /// The published usage. A full bucket without demand has no entry.
    pub(super) own_entries: Vec<SnapshotEntry>,
    pub(super) their_entries: Cow<'a, [SnapshotEntry]>,
    /// See [`MergeSide::recalled`].
    pub(super) their_recalled: Spent,
    /// The peer's bucket has a much longer quota, so its total is no usage of this node's bucket.
    pub(super) is_outlasted: bool,
    /// The peer may have a shorter quota, and nothing to remember the usage that has expired under it. Or it
    /// lacks the finished period, because it has another calendar.
    pub(super) may_have_forgotten: bool,
    /// See [`Self::is_uncut`].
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
        let [described, of_rule] = [id, BucketId { hash: ANY_BUCKET, ..id }]
            .map(|id| run.their_remembered.get(&run.plan.limit_bucket(id)));
        let TheirQuotas { mut remembered, present, lifetime_ns } =
            described.or(of_rule).cloned().unwrap_or_default();
        let has_their_memory = !remembered.is_empty();
        // A level that refills faster only because it is larger forgets nothing.
        let has_all = has_their_memory || lifetime_ns >= parameters.lifetime_ns() / 2;
        // Every member keeps every fixed window that is running.
        let may_have_forgotten = differs && !parameters.is_fixed() && !has_all;
        let their_recalled = remembered.recall(parameters, differs, now);

        let mut their_entries = Cow::from(of_bucket(&run.chunk.states, id, |entry| entry.bucket));
        // The peer counts in the ticks of a smaller plan, unless an operator has given both the same quota.
        let has_plan = run.plan.parameters_of(id).is_some_and(|it| std::ptr::eq(it, parameters));
        if let Some(theirs) = their_entries.first().filter(|it| has_plan && it.bucket != id)
            && let Some(from) = run.plan.parameters_of(theirs.bucket)
        {
            let convert = |ticks: i64| saturated(parameters.convert_ticks(from, ticks.into()));
            for entry in their_entries.to_mut() {
                (entry.missing, entry.unreplicated) =
                    (convert(entry.missing), convert(entry.unreplicated));
            }
        }
        let is_outlasted = present.is_some_and(|it| it.outlasts(parameters))
            || their_entries.iter().any(|entry| is_much_longer(entry.when, parameters));
        remembered.offer(present, parameters, now);
        for entry in their_entries.iter().filter(|it| parameters.is_other_counter(it.when, now)) {
            let units = entry.missing.saturating_add(entry.unreplicated);
            remembered.receive(entry.when, units, None, parameters, now);
        }
        if is_outlasted {
            their_entries.to_mut().clear();
        }

        // The rows of another counter begin remembered usage, so its resets must apply too.
        let is_other =
            |row: &TailRow| !row.is_reset() && parameters.is_other_counter(row.when, now);
        let remembers = has_their_memory
            || !remembered.is_empty()
            || !own_remembered.is_empty()
            || rows.theirs.iter().any(is_other);
        // The peer has left out its expired rows by the same rule.
        let mut own_rows = rows.own.to_vec();
        own_rows.retain(|row| remembers || counts(bucket, row));
        let mut late = Sides {
            own: late_rows(&own_rows, rows.theirs, &run.chunk.vector),
            theirs: late_rows(rows.theirs, &own_rows, run.own_vector),
        };
        let mut own_entries = Vec::new();
        bucket.read_published(&mut own_entries);
        let lacks_finished = lacks_finished(bucket, &their_entries, &their_recalled);
        // What this node's quota has recalled is in neither form, so that side's usage is unknown.
        let usage = Sides {
            own: (&own_entries[..], &own_remembered),
            theirs: (&their_entries[..], &remembered),
        };
        let usage = their_recalled.is_nothing().then_some((parameters, usage));
        let resets = late_resets(now.ns, rows, &late, usage);
        // A reset outlasts the usage that it cancels, and must then cancel no other.
        let applies = |row: &&TailRow| remembers || counts(bucket, row);
        late.own.extend(resets.own.iter().filter(applies));
        late.theirs.extend(resets.theirs.iter().filter(applies));

        let late_in_bucket = remembers.then(|| Sides {
            own: rows_in_bucket(bucket, &late.own, &their_entries),
            theirs: rows_in_bucket(bucket, &late.theirs, &own_entries),
        });
        let has_room = |entries: &[SnapshotEntry]| !differs && is_never_cut(bucket, entries);
        let is_uncut =
            Sides { own: has_room(&own_entries), theirs: has_all || has_room(&their_entries) };
        Self {
            own_entries,
            their_entries,
            their_recalled,
            is_outlasted,
            may_have_forgotten: may_have_forgotten || lacks_finished,
            is_uncut,
            remembered: Sides { own: own_remembered, theirs: remembered },
            late,
            gained_resets: resets.theirs,
            late_in_bucket,
        }
    }

    /// Whether there is one `base`, and its bucket has lost no usage to the bound on its debt.
    pub(super) fn is_uncut(&self, base: MergeBase) -> bool {
        match base {
            MergeBase::Own => self.is_uncut.own,
            MergeBase::Theirs => self.is_uncut.theirs,
            MergeBase::Either | MergeBase::Fork => false,
        }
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

/// Whether `bucket` has a finished period, and the peer has none of that in its `entries` or `recalled` usage.
fn lacks_finished(
    bucket: &ReplicatedBucket<'_>,
    entries: &[SnapshotEntry],
    recalled: &Spent,
) -> bool {
    let ReplicatedBucket { parameters, now, .. } = *bucket;
    let is_finished = |entry: &SnapshotEntry| {
        entry.when.has_ended(now.unix_ns) && !parameters.is_other_counter(entry.when, now)
    };
    bucket.usage.spent.finished(parameters, now) > 0
        && recalled.finished(parameters, now) == 0
        && !entries.iter().any(is_finished)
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

/// Whether `when` is a sliding window that is much longer than that of `parameters`.
fn is_much_longer(when: When, parameters: &Parameters) -> bool {
    let When::Window { length_ms, .. } = when else { return false };
    parameters.window().is_some_and(|window| window.is_much_shorter(length_ms))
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
