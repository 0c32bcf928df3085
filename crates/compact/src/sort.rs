//! One stable sort for all types. A call compiles only to a comparison and a swap.

use std::cmp::Ordering;

/// Up to this length, an insertion sort is faster than allocating positions.
const SHORT_LEN_MAX: usize = 12;

/// Stable sorts, with the results of the slice's own `sort`, `sort_by` and `sort_by_key`.
pub trait CompactSort<T> {
    /// Sorts in the order of `compare`.
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts in ascending order.
    fn compact_sort(&mut self)
    where
        T: Ord,
    {
        self.compact_sort_by(T::cmp);
    }

    /// Sorts by `key`, which is computed for each comparison.
    fn compact_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.compact_sort_by(|a, b| key(a).cmp(&key(b)));
    }

    /// Sorts by `key`, which is computed once for each item.
    fn compact_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);
}

impl<T> CompactSort<T> for [T] {
    fn compact_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering) {
        sort(self.len(), &mut Compared { items: self, compare });
    }

    fn compact_sort_by_cached_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys = self.iter().map(key).collect();
        sort(self.len(), &mut Keyed { items: self, keys });
    }
}

/// Items that are known only by their positions.
trait Sortable {
    fn compare(&mut self, a: usize, b: usize) -> Ordering;
    fn swap(&mut self, a: usize, b: usize);
}

struct Compared<'s, T, F> {
    items: &'s mut [T],
    compare: F,
}

impl<T, F: FnMut(&T, &T) -> Ordering> Sortable for Compared<'_, T, F> {
    fn compare(&mut self, a: usize, b: usize) -> Ordering {
        (self.compare)(&self.items[a], &self.items[b])
    }

    fn swap(&mut self, a: usize, b: usize) {
        self.items.swap(a, b);
    }
}

struct Keyed<'s, T, K> {
    items: &'s mut [T],
    keys: Vec<K>,
}

impl<T, K: Ord> Sortable for Keyed<'_, T, K> {
    fn compare(&mut self, a: usize, b: usize) -> Ordering {
        self.keys[a].cmp(&self.keys[b])
    }

    fn swap(&mut self, a: usize, b: usize) {
        self.items.swap(a, b);
        self.keys.swap(a, b);
    }
}

fn sort(len: usize, items: &mut dyn Sortable) {
    if len <= SHORT_LEN_MAX {
        return sort_by_insertion(len, items);
    }
    // The item that belongs at each position is now at `sources[position]`.
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|a, b| items.compare(*a, *b));
    for start in 0..len {
        // The item from `start` moves along its cycle, and each swap puts another one in its place.
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            items.swap(position, source);
            position = source;
        }
    }
}

fn sort_by_insertion(len: usize, items: &mut dyn Sortable) {
    for unsorted in 1..len {
        let mut position = unsorted;
        while position > 0 && items.compare(position, position - 1).is_lt() {
            items.swap(position, position - 1);
            position -= 1;
        }
    }
}
