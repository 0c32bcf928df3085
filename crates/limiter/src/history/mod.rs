//! A member's history: which batches its buckets contain, and the *tail* of those batches that
//! another member may lack. It knows no buckets: `replica` applies and merges them.
//!
//! One lock guards it, which checks never take. It precedes the lock of any shard.

mod origins;
mod recent;
mod tail;

use std::cell::RefCell;
use std::ops::Range;

use compact::CompactSort;
use hashbrown::HashMap;
use parking_lot::{ReentrantMutex, ReentrantMutexGuard};

use self::origins::OriginTable;
pub(crate) use self::recent::RecentBatch;
use self::recent::RecentBatches;
pub(crate) use self::tail::sum_rows;
use self::tail::{PackedRow, TailPart};
use crate::model::{
    BucketId, Gap, OriginVersion, PARTS, SavedHistory, TailRow, VersionVector, part_of, segment_end,
};

/// The tail may take this fraction of the memory of the tables, on top of them.
const MEMORY_PART: u64 = 4;
/// It may take at least this much, which holds a second of 100,000 deltas twice over.
const BYTES_MIN: u64 = 16 << 20;
/// The gaps of single rules must leave room for the origins. A further one is a gap anywhere.
const GAPS_MAX: usize = 512;

/// The history behind its lock. The sync thread holds the lock for a whole step, and takes it again
/// for each call.
#[derive(Debug)]
pub(crate) struct SharedHistory(ReentrantMutex<RefCell<History>>);

/// Keeps other threads from publishing, receiving or merging usage. See
/// [`crate::Limiter::lock_history`].
#[derive(Debug)]
#[must_use]
pub struct HistoryGuard<'l>(ReentrantMutexGuard<'l, RefCell<History>>);

impl SharedHistory {
    pub(crate) fn new(memory_bytes: u64) -> Self {
        let bytes_max = (memory_bytes / MEMORY_PART).max(BYTES_MIN);
        Self(ReentrantMutex::new(RefCell::new(History {
            origins: OriginTable::default(),
            parts: (0..PARTS).map(|_| TailPart::default()).collect(),
            recent: RecentBatches::default(),
            bytes_max: usize::try_from(bytes_max).unwrap_or(usize::MAX),
            sweep_at: 0,
        })))
    }

    pub(crate) fn lock(&self) -> HistoryGuard<'_> {
        HistoryGuard(self.0.lock())
    }

    /// Runs `act` under the lock. It must not call this again, and must read no rows.
    pub(crate) fn with<R>(&self, act: impl FnOnce(&mut History) -> R) -> R {
        act(&mut self.lock().0.borrow_mut())
    }

    /// Like [`Self::with`], for an `act` that reads or changes rows. All are in their parts then.
    pub(crate) fn with_rows<R>(&self, act: impl FnOnce(&mut History) -> R) -> R {
        self.with(|history| {
            while let Some(batch) = history.recent.pop_for_reader() {
                // The next batch compacts the parts for which that is due.
                for row in history.rows_in(&batch) {
                    history.push(batch.origin, &row);
                }
            }
            act(history)
        })
    }
}

#[derive(Debug)]
pub(crate) struct History {
    pub(crate) origins: OriginTable,
    parts: Box<[TailPart]>,
    recent: RecentBatches,
    bytes_max: usize,
    /// The part that the next sweep visits first.
    sweep_at: u16,
}

impl History {
    /// Appends `row`, unless its segment is dropped. Returns whether its part is due for
    /// [`Self::compact`].
    #[inline]
    pub(crate) fn push(&mut self, index: u16, row: &TailRow) -> bool {
        let part = part_of(row.bucket.hash);
        row.position >= self.origins.dropped(index, part)
            && self.parts[usize::from(part)].push(PackedRow::new(index, row))
    }

    /// Appends a batch that all parts contain.
    pub(crate) fn push_batch(&mut self, batch: RecentBatch) {
        if !batch.usage.is_empty() {
            self.recent.push(batch);
        }
    }

    /// Removes the oldest of those batches, if its rows must now go into their parts.
    pub(crate) fn pop_due_batch(&mut self, now_ns: u64) -> Option<RecentBatch> {
        self.recent.pop_due(now_ns)
    }

    /// Returns the rows that `batch` stands for.
    pub(crate) fn rows_in<'b>(
        &self,
        batch: &'b RecentBatch,
    ) -> impl Iterator<Item = TailRow> + use<'b> {
        let origin = self.origins.id(batch.origin);
        let RecentBatch { position, at_ns, .. } = *batch;
        let row =
            move |(bucket, when, units)| TailRow { origin, position, bucket, units, when, at_ns };
        batch.usage.iter().map(row)
    }

    /// Returns the rows of `part` from the position on that `first` returns for their origin.
    pub(crate) fn rows_from(
        &self,
        part: u16,
        first: impl Fn(u64) -> u64,
    ) -> impl Iterator<Item = TailRow> {
        // A part has far more rows than origins.
        let mut firsts = HashMap::new();
        let rows = self.parts[usize::from(part)].rows().iter().filter(move |row| {
            let look_up = || first(self.origins.id(row.origin));
            row.position >= *firsts.entry(row.origin).or_insert_with(look_up)
        });
        rows.flat_map(move |row| self.unpack(part, std::slice::from_ref(row)))
    }

    /// Returns how many rows a search of `parts` passes.
    pub(crate) fn rows_len(&self, parts: &Range<u16>) -> usize {
        parts.clone().map(|part| self.parts[usize::from(part)].rows().len()).sum()
    }

    /// Returns the rows of `bucket`.
    pub(crate) fn rows_of(&self, bucket: BucketId) -> impl Iterator<Item = TailRow> {
        let part = part_of(bucket.hash);
        let rows = self.parts[usize::from(part)]
            .rows()
            .iter()
            .filter(move |it| it.bucket().hash == bucket.hash);
        rows.flat_map(move |row| self.unpack(part, std::slice::from_ref(row)))
    }

    /// Returns the reset rows of `part`, sorted by their buckets' hashes.
    pub(crate) fn resets_in(&self, part: u16) -> Vec<TailRow> {
        let rows = self.parts[usize::from(part)].rows().iter();
        let rows = rows.map(|row| row.unpack(self.origins.id(row.origin)));
        let mut resets: Vec<_> = rows.filter(TailRow::is_reset).collect();
        resets.compact_sort_by_key(|row| row.bucket.hash);
        resets
    }

    fn unpack(&self, part: u16, rows: &[PackedRow]) -> impl Iterator<Item = TailRow> {
        debug_assert!(self.recent.is_empty(), "a reader calls `with_rows`");
        let kept =
            rows.iter().filter(move |it| it.position >= self.origins.dropped(it.origin, part));
        kept.map(|row| row.unpack(self.origins.id(row.origin)))
    }

    /// Removes the rows of `part` that `counts` rejects, given their bucket, origin and time.
    pub(crate) fn expire(&mut self, part: u16, mut counts: impl FnMut(BucketId, u64, u64) -> bool) {
        let origins = &self.origins;
        self.parts[usize::from(part)]
            .retain(|row| counts(row.bucket(), origins.id(row.origin), row.at_ns));
    }

    /// Adds up the rows of `part` that belong to one segment and bucket.
    pub(crate) fn compact(&mut self, part: u16) {
        self.parts[usize::from(part)].compact();
    }

    /// Returns the next `count` parts in turn that have rows.
    pub(crate) fn next_sweep(&mut self, count: u16) -> Vec<u16> {
        let parts = (self.sweep_at..self.sweep_at + count).map(|part| part % PARTS);
        self.sweep_at = (self.sweep_at + count) % PARTS;
        parts.filter(|part| !self.parts[usize::from(*part)].rows().is_empty()).collect()
    }

    /// Drops the batches of each origin before the position that `before` returns for it.
    pub(crate) fn drop_before(&mut self, before: impl Fn(u64, OriginVersion) -> u64) {
        if self.origins.raise_dropped(before) {
            self.purge();
        }
    }

    /// Drops all batches if the rows exceed their memory, and returns whether it did. The resets go too
    /// if they alone take half of it.
    pub(crate) fn enforce_bound(&mut self) -> bool {
        if self.bytes() <= self.bytes_max {
            return false;
        }
        self.drop_before(|_, version| segment_end(version.seen));
        if self.bytes() > self.bytes_max / 2 {
            (0..PARTS).for_each(|part| self.clear_part(part));
        }
        true
    }

    pub(crate) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Removes the origins that were last active before `since_ns`.
    pub(crate) fn forget_origins(&mut self, since_ns: u64) {
        if self.origins.drop_inactive(since_ns) {
            self.purge();
            self.origins.remove_inactive(since_ns);
        }
    }

    /// Records that the `parts` now also contain all that a state with `theirs` contains. Origins
    /// that were last active before `since_ns` do not count.
    pub(crate) fn join(&mut self, parts: &Range<u16>, theirs: &VersionVector, since_ns: u64) {
        for (origin, version) in theirs.0.iter().filter(|(_, it)| it.active_ns >= since_ns) {
            self.origins.join(parts, *origin, *version);
        }
    }

    /// Records that any bucket may lack usage until the Unix time `end_ns`.
    pub(crate) fn extend_gap(&mut self, now_ns: u64, end_ns: u64) {
        self.add_gap(Gap::Anywhere, now_ns, end_ns);
    }

    /// Makes `gap` last until the Unix time `end_ns` at least. It counts as active at `now_ns`.
    pub(crate) fn add_gap(&mut self, gap: Gap, now_ns: u64, end_ns: u64) {
        let gaps = self.origins.gaps().0;
        let has_room = gaps.len() < GAPS_MAX || gaps.contains_key(&gap.to_origin());
        let origin = if has_room { gap } else { Gap::Anywhere }.to_origin();
        let former_end_ns = self.origins.version(origin).gap_end_ns();
        if end_ns > former_end_ns {
            // This marks the origin for the journal.
            self.origins.clear(origin);
        }
        let version = OriginVersion::from_gap(now_ns, end_ns.max(former_end_ns));
        self.origins.load(origin, &[(0, version)]);
    }

    fn purge(&mut self) {
        let origins = &self.origins;
        self.recent.retain(|batch| batch.position >= origins.dropped_everywhere(batch.origin));
        for (part, tail) in (0..).zip(&mut self.parts).filter(|(_, it)| !it.rows().is_empty()) {
            tail.retain(|row| row.position >= origins.dropped(row.origin, part));
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.parts.iter().map(TailPart::bytes).sum::<usize>() + self.recent.bytes()
    }

    /// Appends the rows of `part`, or with `is_incremental` only its changes since the last such
    /// call. `rule_of` returns the identity of a row's limit, if the row is to be saved.
    pub(crate) fn save_part(
        &mut self,
        (part, is_incremental): (u16, bool),
        mut rule_of: impl FnMut(&TailRow) -> Option<u64>,
        out: &mut Vec<SavedHistory>,
    ) {
        let tail = &mut self.parts[usize::from(part)];
        let first = if is_incremental { tail.take_unsaved() } else { Some(0) };
        let rows = &self.parts[usize::from(part)].rows()[first.unwrap_or(0)..];
        out.extend(first.is_none().then_some(SavedHistory::Clear(part)));
        let saved = |row: TailRow| Some(SavedHistory::Row(row.saved_rule(rule_of(&row)?), row));
        out.extend(self.unpack(part, rows).filter_map(saved));
    }

    /// Returns whether `part` has changed since [`Self::save_part`] last saved its changes.
    pub(crate) fn has_unsaved(&self, part: u16) -> bool {
        self.parts[usize::from(part)].has_unsaved()
    }

    /// Makes the whole history count as changed.
    pub(crate) fn mark_unsaved(&mut self) {
        self.parts.iter_mut().for_each(TailPart::mark_unsaved);
        self.origins.mark_unsaved();
    }

    pub(crate) fn mark_part_unsaved(&mut self, part: u16) {
        self.parts[usize::from(part)].mark_unsaved();
    }

    pub(crate) fn clear_part(&mut self, part: u16) {
        self.parts[usize::from(part)].retain(|_| false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::RuleTag;

    #[test]
    fn too_many_gaps_become_a_gap_anywhere() {
        SharedHistory::new(0).with(|history| {
            let is_anywhere = |history: &History| {
                history.origins.gaps().gaps(0).any(|it| it.gap == Gap::Anywhere)
            };
            for id in (0..GAPS_MAX as u64).chain([0]) {
                history.add_gap(Gap::Evicted(RuleTag::from_id(id)), 1, 1);
            }
            assert!(!is_anywhere(history));
            history.add_gap(Gap::Lost(RuleTag::from_id(0)), 1, 1);
            assert!(is_anywhere(history));
        });
    }
}
