//! What reservations have in each bucket. While they are open, eviction spares the bucket, lockouts
//! wait, and denials name a short wait.
//!
//! The ledger knows this too, but its lock precedes those of the shards. This lock comes last.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::Mutex;
use smallvec::SmallVec;

use super::recent::RecentEvents;
use crate::model::{ReservationId, When};

/// A sum reads this many holds at most, because a request waits for it.
const SUMMED_MAX: usize = 256;

/// Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReservedBuckets {
    listed: Arc<Mutex<ListedHolds>>,
    /// The latest expiry in each bucket. It spares most denials the lock.
    pub(crate) expiries: Arc<RecentEvents>,
}

#[derive(Debug, Default)]
struct ListedHolds {
    holds: BTreeMap<HoldKey, (u64, When, Option<ReservationId>)>,
    /// The units of the open holds in each bucket. The sums wrap.
    open_units: HashMap<u64, u64>,
    guards_made: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct HoldKey {
    hash: u64,
    /// When this node has learnt of the hold. `None` means that it has expired, so that only a late
    /// commit can return its units.
    since_ns: Option<u64>,
    guard: u64,
}

/// Lists the holds of one request until it is dropped.
#[derive(Debug)]
pub(crate) struct ReservedGuard {
    all: Arc<Mutex<ListedHolds>>,
    hashes: SmallVec<[u64; 2]>,
    pub(super) since_ns: Option<u64>,
    number: u64,
}

impl ReservedBuckets {
    /// `holds` has the hash of each bucket, the units in it and their time. A request has no `id`
    /// until it is granted.
    pub(crate) fn protect(
        &self,
        id: Option<ReservationId>,
        since_ns: Option<u64>,
        holds: impl Iterator<Item = (u64, u64, When)>,
    ) -> ReservedGuard {
        let mut listed = self.listed.lock();
        listed.guards_made += 1;
        let number = listed.guards_made;
        let mut hashes = SmallVec::new();
        for (hash, units, when) in holds {
            let key = HoldKey { hash, since_ns, guard: number };
            let repeated = listed.holds.insert(key, (units, when, id)).map_or(0, |it| it.0);
            listed.add_open(key, units.wrapping_sub(repeated));
            hashes.push(hash);
        }
        ReservedGuard { all: self.listed.clone(), hashes, since_ns, number }
    }

    pub(crate) fn contains(&self, hash: u64) -> bool {
        self.newest_ns(hash).is_some()
    }

    /// The time of the bucket's newest hold.
    pub(crate) fn newest_ns(&self, hash: u64) -> Option<u64> {
        self.listed.lock().holds.range(keys(hash, 0..=u64::MAX)).next_back()?.0.since_ns
    }

    /// Whether the bucket's holds of `times_ns` have `units` together, or are too many to tell.
    pub(crate) fn may_have(&self, hash: u64, times_ns: RangeInclusive<u64>, units: u64) -> bool {
        let mut sum = 0_u64;
        !times_ns.is_empty()
            && self.listed.lock().holds.range(keys(hash, times_ns)).enumerate().any(|(at, it)| {
                sum = sum.saturating_add(it.1.0);
                sum >= units || at >= SUMMED_MAX
            })
    }

    /// The units of the open holds that a level has refilled, or more if very many have not.
    /// `unrefilled` tells how many units of a hold still count.
    pub(crate) fn refilled(&self, hash: u64, unrefilled: impl Fn(u64, When) -> u64) -> u64 {
        let listed = self.listed.lock();
        let newest = listed.holds.range(keys(hash, 0..=u64::MAX)).rev().take(SUMMED_MAX);
        let counting = newest.map(|(_, (units, when, _))| unrefilled(*units, *when));
        let total = listed.open_units.get(&hash).copied().unwrap_or(0);
        counting.take_while(|units| *units > 0).fold(total, u64::saturating_sub)
    }

    /// The reservations that may yet return units to the bucket.
    pub(super) fn holders(&self, hash: u64) -> Vec<ReservationId> {
        let all = HoldKey { hash, since_ns: None, guard: 0 }..=*keys(hash, 0..=u64::MAX).end();
        self.listed.lock().holds.range(all).filter_map(|(_, (.., id))| *id).collect()
    }
}

impl ListedHolds {
    fn add_open(&mut self, key: HoldKey, units: u64) {
        let sum = self.open_units.remove(&key.hash).unwrap_or(0);
        let sum = sum.wrapping_add(key.since_ns.map_or(0, |_| units));
        self.open_units.extend((sum != 0).then_some((key.hash, sum)));
    }
}

impl Drop for ReservedGuard {
    fn drop(&mut self) {
        let mut listed = self.all.lock();
        for &hash in &self.hashes {
            let key = HoldKey { hash, since_ns: self.since_ns, guard: self.number };
            let units = listed.holds.remove(&key).map_or(0, |it| it.0);
            listed.add_open(key, units.wrapping_neg());
        }
    }
}

/// The keys of the bucket's open holds of `times_ns`.
fn keys(hash: u64, times_ns: RangeInclusive<u64>) -> RangeInclusive<HoldKey> {
    let first = HoldKey { hash, since_ns: Some(*times_ns.start()), guard: 0 };
    first..=HoldKey { hash, since_ns: Some(*times_ns.end()), guard: u64::MAX }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_holds_may_have_any_sum() {
        let reserved = ReservedBuckets::default();
        let hold = |_| reserved.protect(None, Some(5), [(1, 1, When::Untimed)].into_iter());
        let mut guards: Vec<_> = (0..=SUMMED_MAX).map(hold).collect();
        assert!(reserved.may_have(1, 0..=5, u64::MAX));
        guards.pop();
        assert!(!reserved.may_have(1, 0..=5, u64::MAX));
    }
}
