//! The place of one key, which a caller fills, changes or empties without a second search.

use std::mem;

use super::{Place, SortedMap};

/// What [`SortedMap::entry`] has found.
pub enum Entry<'m, K, V> {
    /// The key has no value.
    Vacant(VacantEntry<'m, K, V>),
    /// The key has a value.
    Occupied(OccupiedEntry<'m, K, V>),
}

/// A key without a value.
pub struct VacantEntry<'m, K, V> {
    pub(super) map: &'m mut SortedMap<K, V>,
    pub(super) place: Place,
    pub(super) key: K,
}

/// A key with its value.
pub struct OccupiedEntry<'m, K, V> {
    pub(super) map: &'m mut SortedMap<K, V>,
    pub(super) place: Place,
}

impl<'m, K, V> Entry<'m, K, V> {
    /// The key's value, which becomes `value` if it has none.
    pub fn or_insert(self, value: V) -> &'m mut V {
        match self {
            Self::Vacant(entry) => entry.insert(value),
            Self::Occupied(entry) => entry.into_mut(),
        }
    }

    /// The key's value, which `make` gives if it has none.
    pub fn or_insert_with(self, make: impl FnOnce() -> V) -> &'m mut V {
        match self {
            Self::Vacant(entry) => entry.insert(make()),
            Self::Occupied(entry) => entry.into_mut(),
        }
    }

    /// The key's value, which becomes the default if it has none.
    pub fn or_default(self) -> &'m mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    /// Changes the key's value, if it has one.
    pub fn and_modify(mut self, change: impl FnOnce(&mut V)) -> Self {
        if let Self::Occupied(entry) = &mut self {
            change(entry.get_mut());
        }
        self
    }
}

impl<'m, K, V> VacantEntry<'m, K, V> {
    /// Gives the key its value.
    pub fn insert(self, value: V) -> &'m mut V {
        let place = self.map.insert_at(self.place, self.key, value);
        self.map.value_at(place)
    }
}

impl<'m, K, V> OccupiedEntry<'m, K, V> {
    /// The key.
    pub fn key(&self) -> &K {
        &self.map.at(self.place).0
    }

    /// The value.
    pub fn get(&self) -> &V {
        &self.map.at(self.place).1
    }

    /// The value, to change it.
    pub fn get_mut(&mut self) -> &mut V {
        self.map.value_at(self.place)
    }

    /// The value, for as long as the map is borrowed.
    pub fn into_mut(self) -> &'m mut V {
        self.map.value_at(self.place)
    }

    /// Replaces the value, and returns the former one.
    pub fn insert(&mut self, value: V) -> V {
        mem::replace(self.get_mut(), value)
    }

    /// Removes the entry, and returns its value.
    pub fn remove(self) -> V {
        self.map.remove_at(self.place).1
    }
}
