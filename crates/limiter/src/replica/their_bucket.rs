//! Reads a peer's side of one bucket as it would be under this node's quota. What that quota can hold joins
//! the peer's total, and the rest counts as remembered.

use std::borrow::Cow;

use super::chunks::{ANY_BUCKET, of_bucket};
use super::merge_bucket::PartMerge;
use crate::algorithm::Count;
use crate::bucket::{Parameters, ReplicatedBucket, Spent, saturated};
use crate::model::{BucketId, SnapshotEntry, When};
use crate::remembered::{PresentUsage, Remembered};

/// What a chunk says of one bucket beside its entries.
#[derive(Clone, Debug, Default)]
pub(super) struct TheirQuotas {
    pub(super) remembered: Remembered,
    /// The bucket itself, if the peer knows that the quotas may differ.
    pub(super) present: PresentUsage,
}

pub(super) struct TheirBucket<'a> {
    /// The published usage, in this node's ticks.
    pub(super) entries: Cow<'a, [SnapshotEntry]>,
    /// What the peer remembers, as far as this node's quota holds it.
    pub(super) recalled: Spent,
    /// The usage that this node's quota cannot hold.
    pub(super) remembered: Remembered,
    /// The peer's bucket has a much longer quota, so its total is no usage of this node's bucket.
    pub(super) is_outlasted: bool,
    /// The peer has let nothing expire that this node's quota still counts.
    pub(super) keeps_all: bool,
    /// The peer itself remembers usage.
    has_memory: bool,
}

impl<'a> TheirBucket<'a> {
    /// Reads the peer's side of `bucket`. With `differs`, the peer may have another quota for it.
    pub(super) fn read(run: &PartMerge<'a>, bucket: &ReplicatedBucket<'_>, differs: bool) -> Self {
        let ReplicatedBucket { id, parameters, now, .. } = *bucket;
        let [described, of_rule] = [id, BucketId { hash: ANY_BUCKET, ..id }]
            .map(|id| run.their_remembered.get(&run.plan.limit_bucket(id)));
        let TheirQuotas { mut remembered, present } =
            described.or(of_rule).cloned().unwrap_or_default();
        let has_memory = !remembered.is_empty();
        // A level that refills faster only because it is larger forgets nothing.
        let keeps_all = has_memory || present.lifetime_ns >= parameters.lifetime_ns() / 2;
        let recalled = remembered.recall(parameters, differs, now);

        let mut entries = entries_of(run, bucket);
        rename_distant_periods(&mut entries, bucket);
        let is_outlasted = present.usage.is_some_and(|it| it.outlasts(parameters))
            || entries.iter().any(|entry| is_much_longer(entry.when, parameters));
        remembered.offer(present.usage, parameters, now);
        for entry in entries.iter().filter(|it| parameters.is_other_counter(it.when, now)) {
            let units = entry.missing.saturating_add(entry.unreplicated);
            remembered.receive(entry.when, units, None, parameters, now);
        }
        if is_outlasted {
            entries.to_mut().clear();
        }
        Self { entries, recalled, remembered, is_outlasted, keeps_all, has_memory }
    }

    /// Whether any of this side's usage is remembered, on the peer or under this node's quota.
    pub(super) fn remembers(&self) -> bool {
        self.has_memory || !self.remembered.is_empty()
    }

    /// Whether the peer may have a shorter quota, and nothing to remember the usage that has expired under it.
    /// Or it lacks the finished period of `bucket`, because it has another calendar.
    pub(super) fn may_have_forgotten(&self, bucket: &ReplicatedBucket<'_>, differs: bool) -> bool {
        // Every member keeps every fixed window that is running.
        (differs && !bucket.parameters.is_fixed() && !self.keeps_all) || self.lacks_finished(bucket)
    }

    fn lacks_finished(&self, bucket: &ReplicatedBucket<'_>) -> bool {
        let ReplicatedBucket { parameters, now, .. } = *bucket;
        let is_finished = |entry: &SnapshotEntry| {
            entry.when.has_ended(now.unix_ns) && !parameters.is_other_counter(entry.when, now)
        };
        bucket.usage.spent.finished(parameters, now) > 0
            && self.recalled.finished(parameters, now) == 0
            && !self.entries.iter().any(is_finished)
    }
}

/// The peer's entries of `bucket`, in its ticks.
fn entries_of<'a>(run: &PartMerge<'a>, bucket: &ReplicatedBucket<'_>) -> Cow<'a, [SnapshotEntry]> {
    let ReplicatedBucket { id, parameters, .. } = *bucket;
    let mut entries = Cow::from(of_bucket(&run.chunk.states, id, |entry| entry.bucket));
    // The peer counts in the ticks of a smaller plan, unless an operator has given both the same quota.
    let has_plan = run.plan.parameters_of(id).is_some_and(|it| std::ptr::eq(it, parameters));
    if let Some(theirs) = entries.first().filter(|it| has_plan && it.bucket != id)
        && let Some(from) = run.plan.parameters_of(theirs.bucket)
    {
        let convert = |ticks: i64| saturated(parameters.convert_ticks(from, ticks.into()));
        for entry in entries.to_mut() {
            entry.missing = convert(entry.missing);
            entry.unreplicated = convert(entry.unreplicated);
        }
    }
    entries
}

/// Gives the peer's `entries` the periods of `bucket`, if one of the two clocks is wrong by more than a period.
fn rename_distant_periods(entries: &mut Cow<'_, [SnapshotEntry]>, bucket: &ReplicatedBucket<'_>) {
    let ReplicatedBucket { parameters, now, .. } = *bucket;
    let Some(window) = parameters.window().filter(|_| parameters.has_calendar()) else { return };
    let Some(their_current) = entries.iter().map(|entry| entry.when).max() else { return };
    if parameters.is_other_counter(their_current, now) {
        return;
    }
    let count = window.count_at(bucket.usage.spent.count().and_then(Count::window), now);
    for index in 0..entries.len() {
        let Some(when) = window.counterpart(&count, entries[index].when, their_current) else {
            return;
        };
        entries.to_mut()[index].when = when;
    }
}

/// Whether `when` is a sliding window that is much longer than that of `parameters`.
fn is_much_longer(when: When, parameters: &Parameters) -> bool {
    let When::Window { length_ms, .. } = when else { return false };
    parameters.window().is_some_and(|window| window.is_much_shorter(length_ms))
}
