//! A vector whose rows keep their index, and which reuses freed rows.

use super::prefetch::prefetch_value;

/// The index of a row. A shard has far fewer than 2^32 buckets.
pub(super) type RowIndex = u32;

#[derive(Debug)]
pub(super) struct RowPool<T> {
    rows: Vec<PoolRow<T>>,
    /// The first row of the free list, or the length of `rows` if none is free.
    free: RowIndex,
    len: u32,
}

#[derive(Debug)]
enum PoolRow<T> {
    Used(T),
    Free { next: RowIndex },
}

impl<T> Default for RowPool<T> {
    fn default() -> Self {
        Self { rows: Vec::new(), free: 0, len: 0 }
    }
}

impl<T> RowPool<T> {
    /// An empty pool with room for exactly the values of this one.
    pub(super) fn fitted(&self) -> Self {
        Self { rows: Vec::with_capacity(self.len as usize), ..Self::default() }
    }

    /// Stores `value` in the row that was freed last, which is likely to be in the cache.
    #[inline(always)]
    pub(super) fn insert(&mut self, value: T) -> RowIndex {
        let index = self.free;
        if index as usize == self.rows.len() {
            self.push_free();
        }
        let row = &mut self.rows[index as usize];
        let PoolRow::Free { next } = *row else { unreachable!("the free list has only free rows") };
        (*row, self.free, self.len) = (PoolRow::Used(value), next, self.len + 1);
        index
    }

    fn push_free(&mut self) {
        if self.rows.len() == self.rows.capacity() {
            // Doubling would leave a quarter of a member's memory unused.
            self.rows.reserve_exact(self.rows.len() / 8 + 2);
        }
        self.rows.push(PoolRow::Free { next: self.free + 1 });
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, index: RowIndex) -> T {
        let next = std::mem::replace(&mut self.free, index);
        self.len -= 1;
        match std::mem::replace(&mut self.rows[index as usize], PoolRow::Free { next }) {
            PoolRow::Used(value) => value,
            PoolRow::Free { .. } => unreachable!("an entry links to a used row"),
        }
    }

    pub(super) fn row(&self, index: RowIndex) -> &T {
        match &self.rows[index as usize] {
            PoolRow::Used(value) => value,
            PoolRow::Free { .. } => unreachable!("an entry links to a used row"),
        }
    }

    #[inline(always)]
    pub(super) fn row_mut(&mut self, index: RowIndex) -> &mut T {
        match &mut self.rows[index as usize] {
            PoolRow::Used(value) => value,
            PoolRow::Free { .. } => unreachable!("an entry links to a used row"),
        }
    }

    #[inline]
    pub(super) fn prefetch(&self, index: RowIndex) {
        prefetch_value(&self.rows[index as usize]);
    }

    #[inline]
    pub(super) fn prefetch_free(&self) {
        self.rows.get(self.free as usize).into_iter().for_each(prefetch_value);
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.rows.iter_mut().filter_map(|row| match row {
            PoolRow::Used(value) => Some(value),
            PoolRow::Free { .. } => None,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.capacity() * size_of::<PoolRow<T>>()
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.len as usize * size_of::<PoolRow<T>>()
    }
}
