//! Divides the places for deferred checks among the limits.
//!
//! An owner gets a place while it holds fewer than are free. One flooded limit thus takes half of
//! them, and two take a third each.

use std::collections::HashMap;
use std::sync::Arc;

use cluster::DEFERRED_CHECKS_MAX;
use limiter::internals::BucketOwner;
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct WaitingPlaces(Arc<Mutex<TakenPlaces>>);

#[derive(Debug, Default)]
struct TakenPlaces {
    all: usize,
    by_owner: HashMap<BucketOwner, usize>,
}

/// One place, until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingPlace {
    taken: Arc<Mutex<TakenPlaces>>,
    owner: BucketOwner,
}

impl WaitingPlaces {
    pub(crate) fn take(&self, owner: BucketOwner) -> Option<WaitingPlace> {
        let TakenPlaces { all, by_owner } = &mut *self.0.lock();
        let held = by_owner.entry(owner).or_default();
        (*held < DEFERRED_CHECKS_MAX - *all).then(|| {
            (*held, *all) = (*held + 1, *all + 1);
            WaitingPlace { taken: Arc::clone(&self.0), owner }
        })
    }
}

impl Drop for WaitingPlace {
    fn drop(&mut self) {
        let TakenPlaces { all, by_owner } = &mut *self.taken.lock();
        *by_owner.get_mut(&self.owner).expect("the owner has this place") -= 1;
        *all -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flooded_limit_leaves_places_to_the_others() {
        let places = WaitingPlaces::default();
        let take_all = |owner| Vec::from_iter(std::iter::from_fn(|| places.take(owner)));
        let taken =
            [BucketOwner::Limit(0), BucketOwner::Limit(1), BucketOwner::Listed].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [1_024, 512, 256]);
        drop(taken);
        assert_eq!(take_all(BucketOwner::Listed).len(), 1_024);
    }
}
