//! Storage for the state that a component keeps about each linked peer.

use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use limiter::Members;

/// One `T` for each linked peer, by member index. Indexing panics for any other peer.
#[derive(Debug)]
pub(crate) struct PerLink<T>(BTreeMap<u8, T>);

impl<T> PerLink<T> {
    pub(crate) fn insert(&mut self, peer: u8, state: T) {
        let old = self.0.insert(peer, state);
        debug_assert!(old.is_none(), "a peer's old link ends before its new link begins");
    }

    pub(crate) fn remove(&mut self, peers: Members) {
        self.0.retain(|peer, _| !peers.contains(*peer));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u8, &T)> {
        self.0.iter().map(|(peer, state)| (*peer, state))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u8, &mut T)> {
        self.0.iter_mut().map(|(peer, state)| (*peer, state))
    }

    /// Returns the peers whose state satisfies `predicate`.
    pub(crate) fn select(&self, predicate: impl Fn(&T) -> bool) -> Members {
        self.iter().filter(|(_, state)| predicate(state)).map(|(peer, _)| peer).collect()
    }
}

impl<T> Default for PerLink<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T> Index<u8> for PerLink<T> {
    type Output = T;

    fn index(&self, peer: u8) -> &T {
        self.0.get(&peer).expect("the peer is linked")
    }
}

impl<T> IndexMut<u8> for PerLink<T> {
    fn index_mut(&mut self, peer: u8) -> &mut T {
        self.0.get_mut(&peer).expect("the peer is linked")
    }
}
