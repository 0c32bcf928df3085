//! The hash table of one shard. One lookup finds the whole record of a bucket.
//!
//! A level or [window](super::windows) without further state lives in its entry. Any other record
//! lives in a [pool](super::pools), and its entry links to it.

use std::borrow::Cow;

use hashbrown::HashTable;

use super::entry::{NO_LEVEL, RecordPlace, TableEntry};
use super::pools::{HotLevel, RecordPeek, RecordPools, RecordShape};
use super::prefetch::TableAddress;
use crate::algorithm::{Count, WindowCount};
use crate::bucket::{BareUsage, BucketRecord, BucketUsage, HotState, Spent};
use crate::model::{BucketId, RuleNumber};

/// The positions of a table at its largest. Moving its entries to a new table is the longest work
/// that one check can meet.
pub(super) const POSITIONS_MAX: usize = 16_384;
/// An entry and its control byte.
pub(super) const POSITION_BYTES: usize = size_of::<TableEntry>() + 1;
/// A smaller table is not worth shrinking.
const SHRINK_CAPACITY_MIN: usize = 64;

/// The most entries for a table of this size. hashbrown allows 7/8, but the difference leaves room
/// for tombstones, so that a table with churn is rarely rebuilt.
pub(super) const fn entries_of(positions: usize) -> usize {
    positions / 4 * 3
}

/// The inverse of [`entries_of`], rounded up.
pub(super) const fn positions_of(entries: usize) -> usize {
    (entries.div_ceil(3) * 4).next_power_of_two()
}

#[derive(Debug, Default)]
pub(super) struct BucketTable {
    entries: HashTable<TableEntry>,
    pools: Option<Box<RecordPools>>,
}

impl BucketTable {
    /// Moves the record of `id` into `record`, which must be empty. Returns the position and rule
    /// number of its entry, if it has one. [`Self::put`] must follow.
    #[inline(always)]
    pub(super) fn take(
        &mut self,
        id: BucketId,
        record: &mut BucketRecord,
    ) -> Option<(usize, RuleNumber)> {
        let mut found = self.entries.find_entry(id.hash, |entry| entry.hash == id.hash).ok()?;
        let (position, entry) = (found.bucket_index(), found.get_mut());
        let rule_number = entry.id().rule_number;
        match std::mem::replace(entry, TableEntry::new(id, RecordPlace::Taken)).place() {
            RecordPlace::Level(full_at) => record.usage.spent = Spent::Level(full_at),
            RecordPlace::Pooled(shape, row) => {
                self.pools.as_mut().expect("a link has a pool").remove(shape, row, record);
            }
            RecordPlace::Window(packed) => {
                let bounds = &mut self.pools.as_mut().expect("a window has bounds").bounds;
                record.usage.spent = Spent::Count(Count::Window(bounds.release(packed)));
            }
            // Two buckets of one request have the same 64-bit hash.
            RecordPlace::Taken => {}
        }
        Some((position, rule_number))
    }

    /// Stores `record`, or removes the bucket if it is empty. `position` comes from [`Self::take`]
    /// and saves a second lookup. Returns whether the entries have moved.
    #[inline(always)]
    pub(super) fn put(
        &mut self,
        id: BucketId,
        position: Option<usize>,
        record: &mut BucketRecord,
    ) -> bool {
        let BucketUsage { spent, hot, unreplicated } = &record.usage;
        let is_bare = record.own.is_none() && hot.is_none() && unreplicated.is_none();
        let place = match spent {
            // A level lives in its entry, unless its rule number is the tag of all other entries.
            Spent::Level(full_at) if is_bare && id.rule_number != NO_LEVEL => {
                RecordPlace::Level(*full_at)
            }
            // So does a window, if its numbers are small and the shard can store its bounds.
            Spent::Count(Count::Window(count))
                if is_bare
                    && let Some(packed) = self.pools.get_or_insert_default().bounds.pack(count) =>
            {
                RecordPlace::Window(packed)
            }
            // A bucket without an entry is full, so this one needs none.
            Spent::Nothing if is_bare => {
                self.remove(id.hash);
                return false;
            }
            // Any other record is too large for an entry.
            _ => {
                let (shape, row) =
                    self.pools.get_or_insert_default().insert(id, std::mem::take(record));
                RecordPlace::Pooled(shape, row)
            }
        };
        self.set_entry(id, position, place)
    }

    /// Makes the entry of `id` name `place`. It looks at `position` first. Returns whether the entries
    /// have moved.
    #[inline(always)]
    fn set_entry(&mut self, id: BucketId, position: Option<usize>, place: RecordPlace) -> bool {
        // Another bucket of the same request may have moved the entries, so the hash must confirm it.
        if let Some(position) = position
            && let Some(entry) = self.entries.get_bucket_mut(position)
            && entry.hash == id.hash
        {
            *entry = TableEntry::new(id, place);
            return false;
        }
        self.insert(TableEntry::new(id, place))
    }

    #[inline(always)]
    pub(super) fn position(&self, hash: u64) -> Option<usize> {
        self.entries.find_bucket_index(hash, |entry| entry.hash == hash)
    }

    /// The record at `position`, if it is that of `id` and nothing but a level or window.
    #[inline(always)]
    pub(super) fn bare(&self, id: BucketId, position: usize) -> Option<BareUsage> {
        let entry = self.entries.get_bucket(position)?;
        let usage = match entry.place() {
            RecordPlace::Level(full_at) => BareUsage::Level(full_at),
            RecordPlace::Window(it) => BareUsage::Window(self.pools.as_ref()?.bounds.unpack(it)),
            RecordPlace::Pooled(RecordShape::Count, row) => {
                let Count::Window(count) = self.pools.as_ref()?.counts.row(row) else {
                    return None;
                };
                BareUsage::Window(*count)
            }
            RecordPlace::Pooled(..) | RecordPlace::Taken => return None,
        };
        (entry.id().rule_number == id.rule_number).then_some(usage)
    }

    /// Replaces what [`Self::bare`] has found. No entry moves.
    #[inline(always)]
    pub(super) fn set_bare(&mut self, id: BucketId, position: usize, usage: BareUsage) {
        let entry = self.entries.get_bucket_mut(position).expect("the table has not changed");
        match (usage, entry.place(), &mut self.pools) {
            (BareUsage::Level(full_at), ..) => entry.set_level(full_at),
            (BareUsage::Window(count), RecordPlace::Window(old), Some(pools)) => {
                let Some(new) = pools.bounds.repack(old, &count) else {
                    return self.move_window(id, count);
                };
                *entry = TableEntry::new(id, RecordPlace::Window(new));
            }
            (BareUsage::Window(count), RecordPlace::Pooled(_, row), Some(pools)) => {
                let old = pools.counts.row_mut(row);
                // The next window may fit into the entry.
                if !matches!(old, Count::Window(old) if old.ends_ns == count.ends_ns) {
                    return self.move_window(id, count);
                }
                *old = Count::Window(count);
            }
            _ => unreachable!("a bare window is packed or pooled"),
        }
    }

    /// Replaces a bare window by one that may need another place.
    #[inline(never)]
    fn move_window(&mut self, id: BucketId, count: WindowCount) {
        let mut record = BucketRecord::default();
        let position = self.take(id, &mut record).map(|(position, _)| position);
        record.usage.spent = Spent::Count(Count::Window(count));
        self.put(id, position, &mut record);
    }

    /// Stores a bare bucket that has no entry. Returns whether the entries have moved.
    #[inline(always)]
    pub(super) fn insert_bare(&mut self, id: BucketId, usage: BareUsage) -> bool {
        let spent = match usage {
            BareUsage::Level(full_at) if id.rule_number != NO_LEVEL => {
                let (new, has_moved) =
                    (TableEntry::new(id, RecordPlace::Level(full_at)), self.reserve());
                self.entries.insert_unique(id.hash, new, |entry| entry.hash);
                return has_moved;
            }
            BareUsage::Level(full_at) => Spent::Level(full_at),
            BareUsage::Window(count) => Spent::Count(Count::Window(count)),
        };
        let usage = BucketUsage { spent, ..BucketUsage::default() };
        self.put(id, None, &mut BucketRecord { own: None, usage })
    }

    /// Changes a bucket with one lookup, if its record is nothing but a level, hot or not. `change`
    /// gets the level and the hot state. It may heat or cool the bucket.
    #[inline(always)]
    pub(super) fn with_level<R>(
        &mut self,
        id: BucketId,
        change: impl FnOnce(&mut u64, &mut Option<HotState>) -> R,
    ) -> Option<R> {
        let entry = self.entries.find_mut(id.hash, |entry| entry.id() == id)?;
        let (mut full_at, row, mut hot) = match entry.place() {
            RecordPlace::Level(full_at) => (full_at, None, None),
            RecordPlace::Pooled(RecordShape::HotLevel, row) if id.rule_number != NO_LEVEL => {
                let level = self.pools.as_mut()?.hot_levels.row_mut(row);
                (level.full_at, Some(row), level.hot.take())
            }
            _ => return None,
        };
        let result = change(&mut full_at, &mut hot);
        if row.is_none() && hot.is_none() {
            entry.set_level(full_at);
            return Some(result);
        }
        let pool = &mut self.pools.get_or_insert_default().hot_levels;
        let level = HotLevel { hash: id.hash, full_at, hot };
        match row {
            Some(row) if level.hot.is_some() => *pool.row_mut(row) = level,
            Some(row) => {
                pool.remove(row);
                *entry = TableEntry::new(id, RecordPlace::Level(full_at));
            }
            None => {
                let place = RecordPlace::Pooled(RecordShape::HotLevel, pool.insert(level));
                *entry = TableEntry::new(id, place);
            }
        }
        Some(result)
    }

    /// Removes the entry at `position`, if it holds a level itself. Returns whether it did.
    #[inline]
    pub(super) fn remove_level(&mut self, position: usize) -> bool {
        match self.entries.get_bucket_entry(position) {
            Ok(entry) if matches!(entry.get().place(), RecordPlace::Level(_)) => {
                entry.remove();
                true
            }
            _ => false,
        }
    }

    fn remove(&mut self, hash: u64) {
        if let Ok(entry) = self.entries.find_entry(hash, |entry| entry.hash == hash) {
            entry.remove();
        }
    }

    fn insert(&mut self, new: TableEntry) -> bool {
        let (hash, has_moved) = (new.hash, self.reserve());
        self.entries.entry(hash, |entry| entry.hash == hash, |entry| entry.hash).insert(new);
        has_moved
    }

    /// Makes room for one more entry. Returns whether the entries have moved.
    #[inline(always)]
    fn reserve(&mut self) -> bool {
        let is_full = self.entries.len() == self.entries.capacity();
        if is_full {
            self.grow();
        }
        is_full
    }

    /// Doubles the table, or rebuilds it at the same size if tombstones have filled it.
    #[cold]
    fn grow(&mut self) {
        let positions = self.positions();
        // The largest table also has room for a member's buckets that are only hot or unreplicated.
        let len_max =
            if positions < POSITIONS_MAX { entries_of(positions) } else { positions / 32 * 27 };
        if self.entries.len() >= len_max {
            return self.entries.reserve(1, |entry| entry.hash);
        }
        for entry in std::mem::replace(&mut self.entries, HashTable::with_capacity(len_max)) {
            self.entries.insert_unique(entry.hash, entry, |entry| entry.hash);
        }
    }

    pub(super) fn positions(&self) -> usize {
        self.entries.num_buckets()
    }

    /// The bucket at `position`, unless there is none or its record is taken.
    #[inline]
    pub(super) fn peek(&self, position: usize) -> Option<(BucketId, RecordPeek<'_>)> {
        self.peek_at(self.entries.get_bucket(position)?)
    }

    /// Every bucket whose record is not taken.
    #[inline]
    pub(super) fn records(&self) -> impl Iterator<Item = (BucketId, RecordPeek<'_>)> {
        self.entries.iter().filter_map(|entry| self.peek_at(entry))
    }

    /// Like [`Self::peek`], for the bucket with this hash.
    pub(super) fn find(&self, hash: u64) -> Option<(BucketId, RecordPeek<'_>)> {
        self.peek_at(self.entries.find(hash, |entry| entry.hash == hash)?)
    }

    #[inline]
    fn peek_at(&self, entry: &TableEntry) -> Option<(BucketId, RecordPeek<'_>)> {
        let record = match entry.place() {
            RecordPlace::Level(full_at) => {
                RecordPeek { full_at: Some(full_at), ..RecordPeek::default() }
            }
            RecordPlace::Pooled(shape, row) => self.pools.as_ref()?.peek(shape, row),
            RecordPlace::Window(packed) => {
                let count = Count::Window(self.pools.as_ref()?.bounds.unpack(packed));
                RecordPeek { count: Some(Cow::Owned(count)), ..RecordPeek::default() }
            }
            RecordPlace::Taken => return None,
        };
        Some((entry.id(), record))
    }

    /// The hot buckets that `select` picks. It may change their state, but not its size.
    pub(super) fn hot(&mut self, mut select: impl FnMut(&mut HotState) -> bool) -> Vec<BucketId> {
        let Some(pools) = &mut self.pools else { return Vec::new() };
        let hashes = pools.hot().filter_map(|(hash, hot)| select(hot).then_some(hash));
        let entries = hashes.filter_map(|hash| self.entries.find(hash, |entry| entry.hash == hash));
        entries.map(TableEntry::id).collect()
    }

    /// Every record with unreplicated usage, in place.
    pub(super) fn unreplicated(&mut self) -> impl Iterator<Item = &mut (BucketId, BucketRecord)> {
        self.pools.iter_mut().flat_map(|pools| pools.unreplicated())
    }

    pub(super) fn ids(&self) -> Vec<BucketId> {
        self.entries.iter().map(TableEntry::id).collect()
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.allocation_size() + self.pools.as_deref().map_or(0, RecordPools::bytes)
    }

    /// Releases memory if most of it is unused. With `is_tight` it releases nearly all unused
    /// memory. Returns whether the entries have moved.
    pub(super) fn shrink(&mut self, is_tight: bool) -> bool {
        let (len, positions) = (self.entries.len(), self.positions());
        if len == 0 {
            *self = Self::default();
        } else if is_tight {
            self.entries.shrink_to(len + len / 8 + 1, |entry| entry.hash);
        } else if entries_of(positions) > SHRINK_CAPACITY_MIN && len < self.entries.capacity() / 4 {
            self.entries.shrink_to(len * 2, |entry| entry.hash);
        }
        self.pools.take_if(|pools| pools.used_bytes() == 0 && pools.bounds.is_unused());
        self.compact(is_tight);
        self.positions() != positions
    }

    fn compact(&mut self, is_tight: bool) {
        let Some(pools) = self.pools.as_deref_mut() else { return };
        let used = pools.used_bytes();
        // The margin exceeds a pool's growth step, so that growing and compacting cannot alternate.
        let margin = if used == 0 { 0 } else { 1_024 + if is_tight { used / 4 } else { used } };
        if pools.bytes() <= used + margin {
            return;
        }
        let mut sparse = std::mem::replace(pools, pools.fitted());
        for entry in &mut self.entries {
            if let RecordPlace::Pooled(shape, row) = entry.place() {
                let mut record = BucketRecord::default();
                sparse.remove(shape, row, &mut record);
                let (shape, row) = pools.insert(entry.id(), record);
                *entry = TableEntry::new(entry.id(), RecordPlace::Pooled(shape, row));
            }
        }
    }

    /// Starts loading the pooled record of `hash`, if it has one.
    #[inline]
    pub(super) fn prefetch_record(&self, hash: u64) {
        if let Some(pools) = &self.pools
            && let Some(entry) = self.entries.find(hash, |entry| entry.hash == hash)
            && let RecordPlace::Pooled(shape, row) = entry.place()
        {
            pools.prefetch(shape, row);
        }
    }

    /// Starts loading the row that the next level takes when it becomes hot.
    #[inline]
    pub(super) fn prefetch_free_row(&self) {
        self.pools.iter().for_each(|pools| pools.hot_levels.prefetch_free());
    }

    pub(super) fn address(&self) -> TableAddress {
        TableAddress::of(&self.entries)
    }

    /// The address of the pools, or 0.
    pub(super) fn pools_address(&self) -> usize {
        self.pools.as_deref().map_or(0, |pools| std::ptr::from_ref(pools).addr())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put_level(table: &mut BucketTable, id: BucketId, full_at: u64) {
        let mut record = BucketRecord::default();
        let position = table.take(id, &mut record).map(|(position, _)| position);
        record.usage.spent = Spent::Level(full_at);
        table.put(id, position, &mut record);
    }

    #[test]
    fn the_prefetched_address_is_that_of_the_entry() {
        let mut table = BucketTable::default();
        for hash in 0..1_000 {
            put_level(&mut table, BucketId { rule_number: 0, hash }, 1);
            let entry = table.entries.find(hash, |entry| entry.hash == hash).unwrap();
            let end = std::ptr::from_ref(entry).addr() + size_of::<TableEntry>();
            assert_eq!(
                table.address().start::<TableEntry>(hash).1,
                end,
                "hashbrown has changed its layout"
            );
        }
    }

    #[test]
    fn every_slot_and_level_survives_packing_and_compaction() {
        let mut table = BucketTable::default();
        let id = |hash: u64| BucketId {
            rule_number: [0, NO_LEVEL - 1, NO_LEVEL][(hash % 3) as usize],
            hash,
        };
        (0..900).for_each(|hash| put_level(&mut table, id(hash), u64::MAX - hash));
        for hash in 0..870 {
            let position = table.take(id(hash), &mut BucketRecord::default()).map(|it| it.0);
            table.put(id(hash), position, &mut BucketRecord::default());
        }
        let bytes = table.bytes();
        assert!(table.shrink(false) && table.bytes() * 10 < bytes);
        let records = (0..table.positions()).filter_map(|position| table.peek(position));
        let mut left: Vec<_> = records.map(|(id, record)| (id, record.full_at)).collect();
        left.sort_by_key(|(id, _)| id.hash);
        let expected: Vec<_> = (870..900).map(|hash| (id(hash), Some(u64::MAX - hash))).collect();
        assert_eq!(left, expected);
    }
}
