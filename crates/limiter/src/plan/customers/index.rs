//! Finds a customer's plan by the hash of its bucket.
//!
//! This is linear probing in a table that is half full, so a lookup usually reads one cache line.
//! Its address follows from the hash alone, which lets a batch prefetch it. The hashes are keyed,
//! so nobody can choose keys that collide.

use std::fmt;

use super::table::CustomerPlanId;

pub(super) struct CustomerIndex(Box<[Slot]>);

#[derive(Clone, Copy)]
#[repr(C, packed(2))]
struct Slot {
    hash: u64,
    plan: Option<CustomerPlanId>,
}

const _: () = assert!(size_of::<Slot>() == 10);

impl CustomerIndex {
    /// An index with room for `rows`. A slot always stays vacant, which ends every search.
    pub(super) fn new(rows: usize) -> Self {
        Self(vec![Slot { hash: 0, plan: None }; 2 * rows + 1].into())
    }

    pub(super) fn insert(&mut self, hash: u64, plan: CustomerPlanId) {
        self.0[self.position(hash)] = Slot { hash, plan: Some(plan) };
    }

    #[inline]
    pub(super) fn find(&self, hash: u64) -> Option<CustomerPlanId> {
        self.0[self.position(hash)].plan
    }

    #[inline]
    pub(super) fn address(&self, hash: u64) -> usize {
        self.0.as_ptr().addr() + self.start(hash) * size_of::<Slot>()
    }

    /// All entries, nearly in the order of their hashes. Looking them up in another index thus
    /// reads that one in sequence too.
    pub(super) fn entries(&self) -> impl Iterator<Item = (u64, CustomerPlanId)> {
        self.0.iter().filter_map(|&Slot { hash, plan }| Some((hash, plan?)))
    }

    /// The slot that has `hash`, or the vacant one where it belongs.
    #[inline]
    fn position(&self, hash: u64) -> usize {
        let mut at = self.start(hash);
        loop {
            let Slot { hash: stored, plan } = self.0[at];
            if stored == hash || plan.is_none() {
                return at;
            }
            at = if at + 1 == self.0.len() { 0 } else { at + 1 };
        }
    }

    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "the result is below the length")]
    fn start(&self, hash: u64) -> usize {
        ((u128::from(hash) * self.0.len() as u128) >> 64) as usize
    }
}

impl fmt::Debug for CustomerIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CustomerIndex({} slots)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_colliding_hashes_past_the_end() {
        let plan = |index| CustomerPlanId::new(index).unwrap();
        let mut index = CustomerIndex::new(4);
        let hashes = [u64::MAX, u64::MAX - 1, u64::MAX - 2, 0];
        (0..).zip(hashes).for_each(|(at, hash)| index.insert(hash, plan(at)));
        for (at, hash) in (0..).zip(hashes) {
            assert_eq!(index.find(hash), Some(plan(at)));
        }
        assert_eq!([u64::MAX - 3, 1].map(|hash| index.find(hash)), [None, None]);
        assert_eq!(CustomerIndex::new(0).find(0), None);
    }
}
