//! An ordered map in two levels: a vector of short, sorted vectors, the *runs*.
//!
//! A lookup is two binary searches, and a change moves the rest of one run. Only when a run splits or
//! empties do the later runs move, so the map suits up to a few million entries. Its methods, its
//! order, its hash and its debug output are those of `BTreeMap`.

mod entry;
mod iter;
mod traits;

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::mem;
use std::ops::{Bound, RangeBounds};

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use iter::{IntoIter, Iter, IterMut, Keys, Values};

/// A longer run makes each change move more entries, and a shorter one makes splits more frequent.
pub(crate) const RUN_LEN_MAX: usize = 128;

/// A map that iterates in the order of its keys.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    /// No run is empty, and the keys ascend through all of them.
    runs: Vec<Vec<(K, V)>>,
    len: usize,
}

/// A place in the runs. The place after the last entry is the start of the run after the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    run: usize,
    index: usize,
}

impl Place {
    const FIRST: Self = Self { run: 0, index: 0 };

    /// The following place, if this one's run has `run_len` entries.
    #[inline]
    fn next(self, run_len: usize) -> Self {
        if self.index + 1 < run_len {
            return Self { run: self.run, index: self.index + 1 };
        }
        Self { run: self.run + 1, index: 0 }
    }
}

impl<K, V> SortedMap<K, V> {
    /// An empty map, which has allocated nothing.
    pub const fn new() -> Self {
        Self { runs: Vec::new(), len: 0 }
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the map has no entry.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// The entry with the least key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    /// The entry with the least key, to change or remove it.
    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        if self.is_empty() { None } else { Some(OccupiedEntry { map: self, place: Place::FIRST }) }
    }

    /// Removes the entry with the least key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(Place::FIRST)) }
    }

    /// Removes the entry with the greatest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let run = self.runs.len().checked_sub(1)?;
        Some(self.remove_at(Place { run, index: self.runs[run].len() - 1 }))
    }

    /// Removes the entries for which `keep` returns false. It sees them in order.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.remove_where(&mut |key, value| !keep(key, value), &mut drop);
    }

    /// Removes and returns the entries that `is_taken` picks, in order.
    pub fn take_if(&mut self, mut is_taken: impl FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let mut taken = Vec::new();
        self.remove_where(&mut is_taken, &mut |entry| taken.push(entry));
        taken
    }

    /// The arguments are trait objects, so that all callers share one copy.
    fn remove_where(
        &mut self,
        is_removed: &mut dyn FnMut(&K, &mut V) -> bool,
        removed: &mut dyn FnMut((K, V)),
    ) {
        let mut place = Place::FIRST;
        while place.run < self.runs.len() {
            let run_len = self.runs[place.run].len();
            let (key, value) = &mut self.runs[place.run][place.index];
            if !is_removed(key, value) {
                place = place.next(run_len);
                continue;
            }
            removed(self.remove_at(place));
            // The next entry has moved to this place, unless it begins the next run.
            if place.index > 0 && place.index + 1 == run_len {
                place = place.next(run_len);
            }
        }
    }

    fn end(&self) -> Place {
        Place { run: self.runs.len(), index: 0 }
    }

    fn at(&self, place: Place) -> &(K, V) {
        &self.runs[place.run][place.index]
    }

    fn value_at(&mut self, place: Place) -> &mut V {
        &mut self.runs[place.run][place.index].1
    }

    /// Inserts an entry before the one at `place`, and returns where it is then.
    fn insert_at(&mut self, mut place: Place, key: K, value: V) -> Place {
        if place == self.end() {
            // Keys that ascend thus fill each run.
            match self.runs.last() {
                Some(last) if last.len() < RUN_LEN_MAX => {
                    place = Place { run: place.run - 1, index: last.len() };
                }
                _ => self.runs.insert(place.run, Vec::new()),
            }
        } else if self.runs[place.run].len() == RUN_LEN_MAX {
            const HALF: usize = RUN_LEN_MAX / 2;
            let upper = self.runs[place.run].split_off(HALF);
            self.runs.insert(place.run + 1, upper);
            if place.index >= HALF {
                place = Place { run: place.run + 1, index: place.index - HALF };
            }
        }
        self.runs[place.run].insert(place.index, (key, value));
        self.len += 1;
        place
    }

    fn remove_at(&mut self, place: Place) -> (K, V) {
        let run = &mut self.runs[place.run];
        let entry = run.remove(place.index);
        self.len -= 1;
        if run.is_empty() {
            self.runs.remove(place.run);
        } else if run.len() * 4 < run.capacity() {
            // Otherwise the few entries that outlive a flood would each keep a whole run's memory.
            run.shrink_to(run.len() * 2);
        }
        entry
    }

    /// Returns the place of `key`, or as an error that of the first greater key.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Place, Place>
    where
        K: Borrow<Q>,
    {
        // `partition_point` and `binary_search_by` would compile to several functions each.
        let runs = self.runs.as_slice();
        let (mut run, mut runs_end) = (0, runs.len());
        while run < runs_end {
            let middle = (run + runs_end) / 2;
            let entries = runs[middle].as_slice();
            match entries[entries.len() - 1].0.borrow().cmp(key) {
                Ordering::Less => run = middle + 1,
                _ => runs_end = middle,
            }
        }
        if run == runs.len() {
            return Err(Place { run, index: 0 });
        }
        let entries = runs[run].as_slice();
        let (mut index, mut end) = (0, entries.len());
        while index < end {
            let middle = (index + end) / 2;
            match entries[middle].0.borrow().cmp(key) {
                Ordering::Less => index = middle + 1,
                Ordering::Equal => return Ok(Place { run, index: middle }),
                Ordering::Greater => end = middle,
            }
        }
        Err(Place { run, index })
    }

    /// Returns the place of the first key that is greater than `key`, or equal unless `skips_equal`.
    fn bound<Q: Ord + ?Sized>(&self, key: &Q, skips_equal: bool) -> Place
    where
        K: Borrow<Q>,
    {
        match self.search(key) {
            Ok(place) if skips_equal => place.next(self.runs[place.run].len()),
            Ok(place) | Err(place) => place,
        }
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// The value of `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.search(key) else { return None };
        Some(&self.at(place).1)
    }

    /// The stored key that equals `key`, and its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.search(key) else { return None };
        let (key, value) = self.at(place);
        Some((key, value))
    }

    /// The value of `key`, to change it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.search(key) else { return None };
        Some(self.value_at(place))
    }

    /// Whether the map has `key`.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    /// Sets the value of `key`, and returns the one that it had.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(place) => Some(mem::replace(self.value_at(place), value)),
            Err(place) => {
                self.insert_at(place, key, value);
                None
            }
        }
    }

    /// Removes `key`, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Ok(place) = self.search(key) else { return None };
        Some(self.remove_at(place).1)
    }

    /// The entry of `key`, whether it has a value or not.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.search(&key) {
            Ok(place) => Entry::Occupied(OccupiedEntry { map: self, place }),
            Err(place) => Entry::Vacant(VacantEntry { map: self, place, key }),
        }
    }

    /// The entries whose keys are in `range`. A range that ends before its start has none.
    pub fn range<Q: Ord + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let front = match range.start_bound() {
            Bound::Included(key) => self.bound(key, false),
            Bound::Excluded(key) => self.bound(key, true),
            Bound::Unbounded => Place::FIRST,
        };
        let back = match range.end_bound() {
            Bound::Included(key) => self.bound(key, true),
            Bound::Excluded(key) => self.bound(key, false),
            Bound::Unbounded => self.end(),
        };
        Iter { runs: &self.runs, front, back: back.max(front) }
    }
}
