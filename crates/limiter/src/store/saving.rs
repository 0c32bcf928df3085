//! Reads the usage of a locked shard for saving, without taking any record out.

use super::changes::{ChangedBuckets, ShardChanges};
use super::locked::LockedShard;
use super::pools::RecordPeek;
use super::shard::Shard;
use crate::algorithm::Now;
use crate::bucket::{Allowance, HotState, Parameters, UsageParts};
use crate::model::{BucketId, SaveScope, SavedBucket, SavedUsage};
use crate::plan::Rule;
use crate::remembered::REMEMBERED;

/// Which usage of a member's bucket to save. A standalone node has only common usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SavedPart {
    /// Everything. The next process of a restart decides requests with it.
    Total,
    /// The usage that batches have carried, which the history describes.
    Published,
}

impl LockedShard<'_> {
    /// Starts tracking the changes for `scope`. With `is_whole`, every bucket counts as changed.
    pub(crate) fn track(&mut self, scope: SaveScope, is_whole: bool) {
        let changes = self.shard.changes.get_or_insert_default();
        *changes.of(scope) = Some(ChangedBuckets { is_whole, ..ChangedBuckets::default() });
    }

    pub(crate) fn untrack(&mut self, scope: SaveScope) {
        self.shard.changes.take_if(|changes: &mut Box<ShardChanges>| {
            *changes.of(scope) = None;
            changes.is_unused()
        });
    }

    /// Appends the buckets that changed since the last call, including those that are full now.
    pub(crate) fn save_changes(&mut self, scope: SaveScope, out: &mut Vec<SavedBucket>) {
        let changed = self.shard.changes.as_mut().and_then(|it| it.of(scope).as_mut());
        let Some(ChangedBuckets { is_whole, listed }) = changed.map(std::mem::take) else { return };
        let part = if scope == SaveScope::All { SavedPart::Total } else { SavedPart::Published };
        if is_whole {
            self.save_all(scope, part, out);
        }
        for id in listed {
            if !self.save_retired(id.hash, out) {
                self.drain_bucket(id);
                self.save_with_remembered(id, part, out);
            }
        }
    }

    /// Ages the unreplicated usage of the bucket `id` up to now. A journal saves a few buckets of every
    /// shard in each step, so it must not age all the others each time.
    fn drain_bucket(&mut self, id: BucketId) {
        if self.shard.used.unreplicated == 0 {
            return;
        }
        if self.shard.table.find(id.hash).is_some_and(|(_, record)| record.unreplicated.is_some()) {
            self.read_replicated(id, |_| {});
        }
    }

    /// A bucket that is loaded drops its remembered usage, so that must follow it.
    fn save_with_remembered(&self, id: BucketId, part: SavedPart, out: &mut Vec<SavedBucket>) {
        let (id, record) = self
            .shard
            .table
            .find(id.hash)
            .unwrap_or_else(|| (self.current(id), RecordPeek::default()));
        let unpublished = record.hot.filter(|_| part == SavedPart::Published);
        let Some(saved @ SavedBucket { rule, hash, .. }) = self.save(id, record, part) else {
            return;
        };
        out.push(saved);
        if self.remembers(id) {
            // The saved history lacks the unpublished units, so a merge would add them again.
            let remembered = self.remembered_without(id, unpublished);
            out.extend(remembered.save(rule ^ REMEMBERED, hash, self.now.ns));
        }
    }

    /// Appends every bucket of `scope` that is not full, and all retired ones.
    pub(crate) fn save_all(
        &mut self,
        scope: SaveScope,
        part: SavedPart,
        out: &mut Vec<SavedBucket>,
    ) {
        self.drain();
        let table = &self.shard.table;
        for (id, record) in (0..table.positions()).filter_map(|position| table.peek(position)) {
            let own = record.own.and_then(Allowance::parameters);
            if own.or_else(|| self.plan.parameters_of(id)).is_some_and(|it| it.is_in(scope)) {
                out.extend(
                    self.save(id, record, part).filter(|it| it.usage != SavedUsage::Nothing),
                );
            }
        }
        for id in self.shard.remembered_ids() {
            self.save_with_remembered(id, part, out);
        }
        self.save_all_retired(out);
    }

    /// Returns `None` if the bucket's rule is gone.
    #[inline]
    fn save(&self, id: BucketId, record: RecordPeek<'_>, part: SavedPart) -> Option<SavedBucket> {
        let rule = self.plan.rule(id.rule_number)?;
        Some(save_record(&self.shard, (rule, id.hash), record, part, self.now))
    }
}

/// Saves the `record` of the bucket `hash` in `rule`.
#[inline]
pub(super) fn save_record(
    shard: &Shard,
    (rule, hash): (&Rule, u64),
    record: RecordPeek<'_>,
    part: SavedPart,
    now: Now,
) -> SavedBucket {
    let RecordPeek { own, full_at, count, hot, unreplicated } = record;
    let tally = shard.peers.as_ref().and_then(|it| it.find_tally(hash));
    let tallied = tally.map(|(_, it)| HotState::from_tally(it, now.ns));
    let unpublished = hot.or(tallied.as_ref()).filter(|_| part == SavedPart::Published);
    let parts = UsageParts { full_at, count: count.as_deref(), unreplicated, unpublished };
    let parameters = own.and_then(Allowance::parameters).or_else(|| rule.parameters_of(hash));
    let mut usage = parameters.map_or(SavedUsage::Nothing, |it| parts.save(it, now));
    // A process with a shorter period must know for how long to remember these units.
    if let SavedUsage::Log(ages) = &mut usage
        && let Some(counter) = parameters.and_then(Parameters::counter)
    {
        ages.push((counter.period().to_ns().div_ceil(1_000_000), 0));
    }
    SavedBucket { rule: rule.id(), hash, terms: own.and_then(Allowance::terms), usage }
}
