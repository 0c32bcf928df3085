//! The table of reservations. It knows no buckets: `reservations` applies its records to them.
//!
//! One lock guards it, which plain checks never take. The order of locks is the plan's pin, the
//! ledger, and then shards.

mod feed;
mod ids;
mod recent;
mod reserved;
mod table;

use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

pub(crate) use recent::RecentEvents;
pub(crate) use reserved::{ReservedBuckets, ReservedGuard};
pub(crate) use table::{ChangeOrigin, LedgerEntry, LedgerTable, ns};

/// The table, with the facts that callers read without its lock.
#[derive(Debug)]
pub(crate) struct Ledger {
    table: Mutex<LedgerTable>,
    due_ns: AtomicU64,
    is_full: AtomicBool,
    is_crowded: AtomicBool,
    has_changes_for_peers: AtomicBool,
}

impl Ledger {
    /// `member` is this node's [`crate::internals::member_id`], if it is in a cluster.
    pub(crate) fn new(secret: &[u8; 16], member: Option<u64>, reserved: ReservedBuckets) -> Self {
        Self {
            table: Mutex::new(LedgerTable::new(secret, member, reserved)),
            due_ns: AtomicU64::new(u64::MAX),
            is_full: AtomicBool::new(false),
            is_crowded: AtomicBool::new(false),
            has_changes_for_peers: AtomicBool::new(false),
        }
    }

    pub(crate) fn lock(&self) -> LockedLedger<'_> {
        LockedLedger { table: self.table.lock(), ledger: self }
    }

    /// When the next open reservation expires or is forgotten, or `u64::MAX`.
    pub(crate) fn due_ns(&self) -> u64 {
        self.due_ns.load(Ordering::Relaxed)
    }

    /// Returns whether there is no room for another reservation, and counts the refusal.
    pub(crate) fn refuses(&self) -> bool {
        self.count_if_refused(self.is_full.load(Ordering::Relaxed))
    }

    /// Like [`Self::refuses`], for the slots of a forwarded request.
    pub(crate) fn refuses_gateway(&self) -> bool {
        self.count_if_refused(self.is_crowded())
    }

    /// See [`LedgerTable::is_crowded`].
    pub(crate) fn is_crowded(&self) -> bool {
        self.is_crowded.load(Ordering::Relaxed)
    }

    fn count_if_refused(&self, is_refused: bool) -> bool {
        if is_refused {
            self.lock().counts.refused += 1;
        }
        is_refused
    }

    /// Whether the peers lack a change. It may lag behind a change that is in progress.
    pub(crate) fn has_changes_for_peers(&self) -> bool {
        self.has_changes_for_peers.load(Ordering::Relaxed)
    }
}

/// The locked table. Unlocking updates the facts outside the lock.
pub(crate) struct LockedLedger<'l> {
    table: MutexGuard<'l, LedgerTable>,
    ledger: &'l Ledger,
}

impl Deref for LockedLedger<'_> {
    type Target = LedgerTable;

    fn deref(&self) -> &LedgerTable {
        &self.table
    }
}

impl DerefMut for LockedLedger<'_> {
    fn deref_mut(&mut self) -> &mut LedgerTable {
        &mut self.table
    }
}

impl Drop for LockedLedger<'_> {
    fn drop(&mut self) {
        let Self { table, ledger } = self;
        ledger.due_ns.store(table.next_due().map_or(u64::MAX, |(ns, _)| ns), Ordering::Relaxed);
        ledger.is_full.store(table.is_full(), Ordering::Relaxed);
        ledger.is_crowded.store(table.is_crowded(), Ordering::Relaxed);
        ledger.has_changes_for_peers.store(table.feeds.has_any_for_peers(), Ordering::Relaxed);
    }
}
