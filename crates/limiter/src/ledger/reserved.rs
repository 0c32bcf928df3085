//! What open reservations have in each bucket. Eviction spares those buckets, and lockouts wait.
//!
//! The ledger knows this too, but its lock precedes those of the shards. This lock comes last.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use parking_lot::Mutex;
use smallvec::SmallVec;

/// A sum reads this many holds at most, because a denied check waits for it.
const SUMMED_MAX: usize = 256;

/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReservedBuckets(Arc<Mutex<OpenHolds>>);

#[derive(Debug, Default)]
struct OpenHolds {
    units: BTreeMap<HoldKey, u64>,
    guards_made: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HoldKey {
    hash: u64,
    /// When this node has learnt of the hold.
    since_ns: u64,
    guard: u64,
}

/// Lists the holds of one request until it is dropped.
#[derive(Debug)]
pub(crate) struct ReservedGuard {
    all: ReservedBuckets,
    hashes: SmallVec<[u64; 2]>,
    since_ns: u64,
    number: u64,
}

impl ReservedBuckets {
    /// `holds` has the hash of each bucket, and the units in it.
    pub(crate) fn protect(
        &self,
        since_ns: u64,
        holds: impl Iterator<Item = (u64, u64)>,
    ) -> ReservedGuard {
        let mut open = self.0.lock();
        open.guards_made += 1;
        let number = open.guards_made;
        let mut hashes = SmallVec::new();
        for (hash, units) in holds {
            open.units.insert(HoldKey { hash, since_ns, guard: number }, units);
            hashes.push(hash);
        }
        ReservedGuard { all: self.clone(), hashes, since_ns, number }
    }

    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.newest_ns(hash).is_some()
    }

    /// The time of the bucket's newest hold.
    pub(crate) fn newest_ns(&self, hash: u64) -> Option<u64> {
        let open = self.0.lock();
        open.units.range(keys(hash, 0..=u64::MAX)).next_back().map(|(key, _)| key.since_ns)
    }

    /// Whether the bucket's holds of `times_ns` have `units` together, or are too many to tell.
    pub(crate) fn may_have(&self, hash: u64, times_ns: RangeInclusive<u64>, units: u64) -> bool {
        let mut sum = 0_u64;
        !times_ns.is_empty()
            && self.0.lock().units.range(keys(hash, times_ns)).enumerate().any(|(at, (_, held))| {
                sum = sum.saturating_add(*held);
                sum >= units || at >= SUMMED_MAX
            })
    }
}

impl Drop for ReservedGuard {
    fn drop(&mut self) {
        let mut open = self.all.0.lock();
        for &hash in &self.hashes {
            open.units.remove(&HoldKey { hash, since_ns: self.since_ns, guard: self.number });
        }
    }
}

fn keys(hash: u64, times_ns: RangeInclusive<u64>) -> RangeInclusive<HoldKey> {
    let first = HoldKey { hash, since_ns: *times_ns.start(), guard: 0 };
    first..=HoldKey { hash, since_ns: *times_ns.end(), guard: u64::MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_holds_may_have_any_sum() {
        let reserved = ReservedBuckets::default();
        let hold = |_| reserved.protect(5, [(1, 1)].into_iter());
        let mut guards: Vec<_> = (0..=SUMMED_MAX).map(hold).collect();
        assert!(reserved.may_have(1, 0..=5, u64::MAX));
        guards.pop();
        assert!(!reserved.may_have(1, 0..=5, u64::MAX));
    }
}
