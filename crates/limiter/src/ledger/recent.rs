//! Tells whether something has lately happened to a bucket, in fixed memory.
//!
//! Buckets share the slots, so an event may seem more recent than it was, but never older.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

/// At 10,000 buckets a second, one slot in eight has an event of the last 400 ms.
const SLOTS: usize = 1 << 15;

/// The time of the latest event in each slot, or 0. The first event allocates the slots.
#[derive(Debug, Default)]
pub(crate) struct RecentEvents(OnceLock<Box<[AtomicU64]>>);

impl RecentEvents {
    pub(crate) fn record(&self, hash: u64, now_ns: u64) {
        let slots = self.0.get_or_init(|| (0..SLOTS).map(|_| AtomicU64::new(0)).collect());
        slots[slot_of(hash)].fetch_max(now_ns, Ordering::Relaxed);
    }

    pub(crate) fn has_any_after(&self, hash: u64, after_ns: u64) -> bool {
        self.0.get().is_some_and(|slots| slots[slot_of(hash)].load(Ordering::Relaxed) > after_ns)
    }
}

fn slot_of(hash: u64) -> usize {
    (hash >> 48) as usize % SLOTS
}
