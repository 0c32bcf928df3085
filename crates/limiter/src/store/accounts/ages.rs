//! Estimates how long ago each bucket of a shard was used, for [eviction](super::evict).
//!
//! An entry has no bit to spare, so the ages lie beside the table, and buckets share them by hash.
//! A bucket may thus seem younger than it is, but never older.

/// One byte each adds 2.6 % to the largest table.
const AGES: usize = 8_192;

/// For each bucket, the searches for victims since its last use. It is empty before the first one.
#[derive(Clone, Debug, Default)]
pub(super) struct Ages(Vec<u8>);

impl Ages {
    pub(super) fn of(&self, hash: u64) -> u8 {
        self.0[index(hash)]
    }

    pub(super) fn touch(&mut self, hash: u64) {
        if let Some(age) = self.0.get_mut(index(hash)) {
            *age = 0;
        }
    }

    /// Begins a search.
    pub(super) fn advance(&mut self) {
        self.0.resize(AGES, 0);
        self.0.iter_mut().for_each(|age| *age = age.saturating_add(1));
    }
}

/// The lower half of a hash chooses its shard, and its position in the table.
fn index(hash: u64) -> usize {
    ((hash >> 32) % AGES as u64) as usize
}
