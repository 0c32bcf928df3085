//! Storage for the state that a component keeps about each peer.

use std::ops::{Index, IndexMut};

use limiter::internals::Members;

/// A `T` for each linked peer. Indexing panics for any other peer.
pub(crate) type PerLink<T> = PerMember<T>;

/// A `T` for some of the members, by member index. Every poll visits all peers several times, so
/// this is an array: with a tree, those visits took half of the time of 32 simulated members.
#[derive(Debug)]
pub(crate) struct PerMember<T> {
    places: Vec<Option<T>>,
    members: Members,
}

impl<T> PerMember<T> {
    pub(crate) fn insert(&mut self, member: u8, state: T) {
        debug_assert!(!self.members.contains(member), "a member's old state ends before its new");
        let place = usize::from(member);
        self.places.resize_with(self.places.len().max(place + 1), || None);
        (self.places[place], self.members) = (Some(state), self.members.with(member));
    }

    pub(crate) fn take(&mut self, member: u8) -> Option<T> {
        self.members = self.members.without(member);
        self.places.get_mut(usize::from(member))?.take()
    }

    pub(crate) fn remove(&mut self, members: Members) {
        members.iter().for_each(|member| drop(self.take(member)));
    }

    /// Returns the members that have a state.
    pub(crate) fn members(&self) -> Members {
        self.members
    }

    pub(crate) fn get(&self, member: u8) -> Option<&T> {
        self.places.get(usize::from(member))?.as_ref()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u8, &T)> {
        (0..).zip(&self.places).filter_map(|(member, place)| Some((member, place.as_ref()?)))
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (u8, &mut T)> {
        (0..).zip(&mut self.places).filter_map(|(member, place)| Some((member, place.as_mut()?)))
    }

    /// Returns the members whose state satisfies `predicate`.
    pub(crate) fn select(&self, predicate: impl Fn(&T) -> bool) -> Members {
        self.iter().filter(|(_, state)| predicate(state)).map(|(member, _)| member).collect()
    }
}

impl<T> Default for PerMember<T> {
    fn default() -> Self {
        Self { places: Vec::new(), members: Members::EMPTY }
    }
}

impl<T> Index<u8> for PerMember<T> {
    type Output = T;

    fn index(&self, member: u8) -> &T {
        self.get(member).expect("the member has a state")
    }
}

impl<T> IndexMut<u8> for PerMember<T> {
    fn index_mut(&mut self, member: u8) -> &mut T {
        let state = self.places.get_mut(usize::from(member)).and_then(Option::as_mut);
        state.expect("the member has a state")
    }
}
