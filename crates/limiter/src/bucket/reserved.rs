//! The buckets that have an open reservation, which eviction must spare.
//!
//! The ledger knows them too, but its lock precedes those of the shards. This lock comes last.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use smallvec::SmallVec;

/// The number of guards for each bucket's hash. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReservedBuckets(Arc<Mutex<HashMap<u64, u32>>>);

/// Protects some buckets until it is dropped.
#[derive(Debug)]
pub(crate) struct ReservedGuard {
    all: ReservedBuckets,
    hashes: SmallVec<[u64; 2]>,
}

impl ReservedBuckets {
    pub(crate) fn protect(&self, hashes: impl Iterator<Item = u64>) -> ReservedGuard {
        let mut counts = self.0.lock();
        let hashes = hashes.inspect(|hash| *counts.entry(*hash).or_default() += 1).collect();
        ReservedGuard { all: self.clone(), hashes }
    }

    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.0.lock().contains_key(&hash)
    }
}

impl Drop for ReservedGuard {
    fn drop(&mut self) {
        let mut counts = self.all.0.lock();
        for hash in &self.hashes {
            let count = counts.get_mut(hash).expect("the guard has counted it");
            *count -= 1;
            if *count == 0 {
                counts.remove(hash);
            }
        }
        let needed = counts.len().max(64);
        if needed < counts.capacity() / 8 {
            counts.shrink_to(2 * needed);
        }
    }
}
