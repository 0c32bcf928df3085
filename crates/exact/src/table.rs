//! The committed usage of all exact buckets.
//!
//! A row needs no limit to be stored or dropped. So all voters have the same rows, even while their
//! files differ during a reload.

use std::sync::Arc;

use hashbrown::HashTable;
use wire::exact::TableRow;

use crate::rules::CLOCK_SPREAD_NS_MAX;

/// Growing, sweeping or copying one shard takes well below a millisecond at the default bound.
const SHARDS: usize = 256;
/// One shard is swept per this time, so a round takes ten seconds.
const SWEEP_STEP_NS: u64 = 40_000_000;
/// An entry after a long pause sweeps no more than this many shards.
const SWEEP_SHARDS_MAX: u64 = 8;

/// A clone shares each shard until one side changes it, so a snapshot delays no decision.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    shards: Vec<Arc<HashTable<StoredRow>>>,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    swept_ns: u64,
    next_shard: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct StoredRow {
    pub(crate) row: TableRow,
    /// The epoch that wrote the row, or 0 if it comes from a snapshot.
    pub(crate) epoch: u64,
}

impl Default for Table {
    fn default() -> Self {
        Self { shards: vec![Arc::default(); SHARDS], rows: 0, bytes: 0, swept_ns: 0, next_shard: 0 }
    }
}

impl Table {
    pub(crate) fn find(&self, hash: u64) -> Option<&StoredRow> {
        self.shards[shard_of(hash)].find(hash, |it| it.row.hash == hash)
    }

    pub(crate) fn write(&mut self, row: TableRow, epoch: u64) {
        let shard = Arc::make_mut(&mut self.shards[shard_of(row.hash)]);
        let former =
            shard.find_entry(row.hash, |it| it.row.hash == row.hash).ok().map(|it| it.remove().0);
        if row.life_ns > 0 {
            (self.rows, self.bytes) = (self.rows + 1, self.bytes + bytes_of(&row));
            shard.insert_unique(row.hash, StoredRow { row, epoch }, |it| it.row.hash);
        }
        if let Some(former) = former {
            (self.rows, self.bytes) = (self.rows - 1, self.bytes - bytes_of(&former.row));
        }
    }

    /// Drops some rows that no voter's clock can still count at the leader's time `unix_ns`.
    pub(crate) fn sweep(&mut self, unix_ns: u64) {
        let steps = (unix_ns.abs_diff(self.swept_ns) / SWEEP_STEP_NS).min(SWEEP_SHARDS_MAX);
        let is_over = |it: &StoredRow| end_ns(&it.row) < unix_ns;
        for _ in 0..steps {
            (self.swept_ns, self.next_shard) = (unix_ns, (self.next_shard + 1) % SHARDS);
            let shard = &mut self.shards[self.next_shard];
            if !shard.iter().any(is_over) {
                continue;
            }
            let shard = Arc::make_mut(shard);
            for gone in shard.extract_if(|it| is_over(it)) {
                (self.rows, self.bytes) = (self.rows - 1, self.bytes - bytes_of(&gone.row));
            }
            shard.shrink_to(2 * shard.len(), |it| it.row.hash);
        }
    }

    /// Yields the rows of each shard that has any.
    pub(crate) fn into_parts(self) -> impl Iterator<Item = Vec<TableRow>> {
        let shards = self.shards.into_iter().filter(|shard| !shard.is_empty());
        shards.map(|shard| shard.iter().map(|it| it.row.clone()).collect())
    }
}

/// The Unix time until which the table keeps `row`.
pub(crate) fn end_ns(row: &TableRow) -> u64 {
    row.unix_ns.saturating_add(row.life_ns).saturating_add(CLOCK_SPREAD_NS_MAX)
}

pub(crate) fn bytes_of(row: &TableRow) -> u64 {
    row.usage.table_bytes() as u64
}

/// A shard uses the lowest and the highest bits, so this uses the middle ones.
fn shard_of(hash: u64) -> usize {
    usize::from(hash.to_le_bytes()[4])
}
