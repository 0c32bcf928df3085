//! The buckets that have an open reservation, which eviction and lockouts must spare.
//!
//! The ledger knows them too, but its lock precedes those of the shards. This lock comes last.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::recent::RecentEvents;

/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReservedBuckets(Arc<SharedState>);

#[derive(Debug, Default)]
struct SharedState {
    /// The number of guards for each bucket's hash.
    guards: Mutex<HashMap<u64, u32>>,
    ended: RecentEvents,
}

/// Protects some buckets until it is dropped.
#[derive(Debug)]
pub(crate) struct ReservedGuard {
    all: ReservedBuckets,
    hashes: SmallVec<[u64; 2]>,
}

impl ReservedBuckets {
    pub(crate) fn protect(&self, hashes: impl Iterator<Item = u64>) -> ReservedGuard {
        let mut counts = self.0.guards.lock();
        let hashes = hashes.inspect(|hash| *counts.entry(*hash).or_default() += 1).collect();
        ReservedGuard { all: self.clone(), hashes }
    }

    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.0.guards.lock().contains_key(&hash)
    }

    /// When a member has seen a reservation end. The units that it returns may arrive later.
    pub(crate) fn ended(&self) -> &RecentEvents {
        &self.0.ended
    }
}

impl ReservedGuard {
    /// Records that the reservation has [ended](ReservedBuckets::ended).
    pub(crate) fn record_end(&self, now_ns: u64) {
        self.hashes.iter().for_each(|hash| self.all.ended().record(*hash, now_ns));
    }
}

impl Drop for ReservedGuard {
    fn drop(&mut self) {
        let mut counts = self.all.0.guards.lock();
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
