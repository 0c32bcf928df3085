//! The keys with a [`Suspicion`], in the order of their next review.
//!
//! The lock of this table follows that of a shard, and precedes that of the reserved buckets.

use std::sync::atomic::{AtomicU64, Ordering};

use arrayvec::ArrayVec;
use compact::{SortedMap, SortedSet};
use parking_lot::{Mutex, MutexGuard};

use super::suspicion::{Finding, Suspicion};

/// The most keys, which take about 2 MiB. Beyond that, only settled usage starts a block.
const SUSPECTS_MAX: usize = 8_192;

#[derive(Debug)]
pub(super) struct Suspects {
    table: Mutex<SuspectTable>,
    due_ns: AtomicU64,
}

#[derive(Debug, Default)]
struct SuspectTable {
    by_hash: SortedMap<u64, Suspect>,
    /// The time of each review, with the bucket's hash.
    reviews: SortedSet<(u64, u64)>,
}

#[derive(Debug)]
struct Suspect {
    rule_id: u64,
    due_ns: u64,
    /// The first, and the latest that other usage has caused. So neither a reservation that never
    /// ends nor a stream of denials puts a block off for ever.
    suspicions: ArrayVec<Suspicion, 2>,
}

/// The locked table. Unlocking updates [`Suspects::due_ns`].
pub(super) struct LockedSuspects<'s> {
    table: MutexGuard<'s, SuspectTable>,
    due_ns: &'s AtomicU64,
}

impl Default for Suspects {
    fn default() -> Self {
        Self { table: Mutex::default(), due_ns: AtomicU64::new(u64::MAX) }
    }
}

impl Suspects {
    pub(super) fn lock(&self) -> LockedSuspects<'_> {
        LockedSuspects { table: self.table.lock(), due_ns: &self.due_ns }
    }

    /// The time of the next review, or `u64::MAX` if there are no suspects.
    pub(super) fn due_ns(&self) -> u64 {
        self.due_ns.load(Ordering::Relaxed)
    }
}

impl LockedSuspects<'_> {
    /// Returns `false` if the table is full.
    pub(super) fn add(&mut self, rule_id: u64, hash: u64, new: Suspicion) -> bool {
        let by_hash = &mut self.table.by_hash;
        if by_hash.len() >= SUSPECTS_MAX && !by_hash.contains_key(&hash) {
            return false;
        }
        let due_ns = new.denied_ns;
        let blank = Suspect { rule_id, due_ns, suspicions: ArrayVec::new() };
        let suspicions = &mut by_hash.entry(hash).or_insert(blank).suspicions;
        if suspicions.last().is_none_or(|last| last.denied_ns < new.since_ns) {
            suspicions.truncate(1);
            suspicions.push(new);
            self.schedule(hash, due_ns);
        }
        true
    }

    /// Moves the review of the bucket `hash`, if it has one.
    pub(super) fn schedule(&mut self, hash: u64, due_ns: u64) {
        let SuspectTable { by_hash, reviews } = &mut *self.table;
        if let Some(suspect) = by_hash.get_mut(&hash) {
            reviews.remove(&(suspect.due_ns, hash));
            reviews.insert((due_ns, hash));
            suspect.due_ns = due_ns;
        }
    }

    pub(super) fn dismiss(&mut self, hash: u64) {
        if let Some(suspect) = self.table.by_hash.remove(&hash) {
            self.table.reviews.remove(&(suspect.due_ns, hash));
        }
    }

    /// The rule's id and the bucket's hash of a suspect whose review is due.
    pub(super) fn next_due(&self, now_ns: u64) -> Option<(u64, u64)> {
        let (_, hash) = self.table.reviews.first().filter(|(due_ns, _)| *due_ns <= now_ns)?;
        Some((self.table.by_hash[hash].rule_id, *hash))
    }

    /// Keeps the suspicions of `hash` that `judge` leaves pending. Returns whether it confirms any.
    pub(super) fn review(
        &mut self,
        hash: u64,
        mut judge: impl FnMut(&mut Suspicion) -> Finding,
    ) -> bool {
        let Some(suspect) = self.table.by_hash.get_mut(&hash) else { return false };
        let mut is_confirmed = false;
        let mut next_ns = u64::MAX;
        for mut suspicion in suspect.suspicions.take() {
            match judge(&mut suspicion) {
                Finding::Pending { due_ns } => {
                    next_ns = next_ns.min(due_ns);
                    suspect.suspicions.push(suspicion);
                }
                Finding::Confirmed => is_confirmed = true,
                Finding::Dismissed => {}
            }
        }
        if suspect.suspicions.is_empty() {
            self.dismiss(hash);
        } else {
            self.schedule(hash, next_ns);
        }
        is_confirmed
    }
}

impl Drop for LockedSuspects<'_> {
    fn drop(&mut self) {
        let due_ns = self.table.reviews.first().map_or(u64::MAX, |(due_ns, _)| *due_ns);
        self.due_ns.store(due_ns, Ordering::Relaxed);
    }
}
