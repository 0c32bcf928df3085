//! Where each shard has its data, so that a lookup can start loading it before it has the lock.
//!
//! A wrong or outdated address costs only speed.

use std::mem::offset_of;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::entry::TableEntry;
use super::pools::RecordPools;
use super::prefetch::{TableAddress, prefetch, prefetch_value};
use super::shard::Shard;
use super::{Store, Visit};
use crate::bucket::{ShardPeers, Tally};
use crate::plan::Rule;

/// These lists stay in the cache, so a shard and its data can load at the same time.
#[derive(Debug)]
pub(super) struct ShardAddresses {
    tables: Box<[AtomicU64]>,
    /// A standalone token bucket needs none of these, so they have their own list.
    others: Box<[OtherAddresses]>,
}

/// Each is 0 if the shard has no such data.
#[derive(Debug, Default)]
#[repr(align(32))]
struct OtherAddresses {
    pools: AtomicUsize,
    peers: AtomicUsize,
    tallies: AtomicU64,
    /// A Bloom filter of the hot buckets that were checked since the last sweep.
    hot: AtomicU64,
}

impl Store {
    /// Starts loading what a check of the bucket `hash` in `rule` reads first. Returns whether it
    /// may be hot, so that [`Self::prefetch_record`] is worthwhile.
    #[inline(always)]
    pub(crate) fn prefetch_in(&self, rule: &Rule, hash: u64) -> bool {
        if let Some(customers) = &rule.customers {
            prefetch(customers.address(hash));
        }
        let index = self.shard_of(hash);
        prefetch_value(&self.shards[index]);
        let table = TableAddress(self.addresses.tables[index].load(Ordering::Relaxed));
        table.prefetch::<TableEntry>(hash);
        if rule.parameters().is_some_and(|it| it.counter().is_some()) {
            self.addresses.others[index].prefetch_pools(offset_of!(RecordPools, bounds));
        }
        if !self.bounds.is_member {
            return false;
        }
        let others = &self.addresses.others[index];
        prefetch(others.peers.load(Ordering::Relaxed));
        if let Some(tallies) = others.tallies() {
            tallies.prefetch::<Tally>(hash);
        }
        let may_be_hot = others.may_be_hot(hash);
        if may_be_hot {
            // These lead to the shard's list of dirty buckets, and to its hot levels.
            prefetch(others.peers.load(Ordering::Relaxed) + size_of::<ShardPeers>() - 1);
            others.prefetch_pools(offset_of!(RecordPools, hot_levels));
        }
        may_be_hot
    }

    /// Starts loading what a check of a hot bucket touches beyond its entry, unless the shard is
    /// busy. It follows pointers that [`Self::prefetch_in`] should have loaded by now.
    #[inline]
    pub(crate) fn prefetch_record(&self, hash: u64) {
        if let Some(shard) = self.shards[self.shard_of(hash)].try_lock() {
            shard.peers.iter().for_each(|peers| prefetch(peers.dirty_end()));
            shard.table.prefetch_record(hash);
            shard.table.prefetch_free_row();
        }
    }

    /// Starts loading the entries and tallies of `hashes`, which are all in a member's shard at
    /// `index`. This takes no lock.
    #[inline(always)]
    pub(crate) fn prefetch(&self, index: usize, hashes: impl Iterator<Item = u64>, visit: Visit) {
        prefetch_value(&self.shards[index]);
        let others = &self.addresses.others[index];
        prefetch(others.peers.load(Ordering::Relaxed));
        let table = TableAddress(self.addresses.tables[index].load(Ordering::Relaxed));
        let tallies = others.tallies();
        let wants_entries = visit == Visit::Buckets || tallies.is_none();
        for hash in hashes {
            if wants_entries {
                table.prefetch::<TableEntry>(hash);
            }
            if let Some(tallies) = tallies {
                tallies.prefetch::<Tally>(hash);
            }
        }
    }

    /// Starts loading what a sync round reads in the shard at `index`, if there is one.
    #[inline]
    pub(crate) fn prefetch_round(&self, index: usize) {
        let Some(shard) = self.shards.get(index) else { return };
        prefetch_value(shard);
        let others = &self.addresses.others[index];
        let peers = others.peers.load(Ordering::Relaxed);
        prefetch(peers);
        prefetch(peers + size_of::<ShardPeers>() - 1);
        if let Some(tallies) = others.tallies() {
            tallies.prefetch_first::<Tally>(32);
        }
    }
}

impl ShardAddresses {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            tables: (0..shards).map(|_| AtomicU64::new(0)).collect(),
            others: (0..shards).map(|_| OtherAddresses::default()).collect(),
        }
    }

    pub(super) fn publish(&self, index: usize, shard: &Shard) {
        self.tables[index].store(shard.table.address().0, Ordering::Relaxed);
        let others = &self.others[index];
        others.pools.store(shard.table.pools_address(), Ordering::Relaxed);
        if let Some(peers) = shard.peers.as_deref() {
            others.peers.store(std::ptr::from_ref(peers).addr(), Ordering::Relaxed);
            let tallies = peers.tallies();
            // An empty table does not show its address, and has not moved unless it was freed.
            if !tallies.is_empty() || tallies.allocation_size() == 0 {
                others.tallies.store(TableAddress::of(tallies).0, Ordering::Relaxed);
            }
        }
    }

    /// The caller holds the lock of the shard, so there is no other writer.
    #[inline(always)]
    pub(super) fn note_hot(&self, index: usize, hash: u64) {
        let others = &self.others[index];
        if !others.may_be_hot(hash) {
            // Without tallies, the limits are so small that any key will be hot.
            let bits = if others.tallies().is_some() { filter_bit(hash) } else { u64::MAX };
            others.hot.store(others.hot.load(Ordering::Relaxed) | bits, Ordering::Relaxed);
        }
    }

    pub(super) fn forget_hot(&self, index: usize) {
        self.others[index].hot.store(0, Ordering::Relaxed);
    }
}

impl OtherAddresses {
    #[inline(always)]
    fn prefetch_pools(&self, offset: usize) {
        match self.pools.load(Ordering::Relaxed) {
            0 => {}
            address => prefetch(address + offset),
        }
    }

    /// The table of tallies, if the shard has had any lately. Few of its buckets are hot then.
    #[inline(always)]
    fn tallies(&self) -> Option<TableAddress> {
        Some(TableAddress(self.tallies.load(Ordering::Relaxed))).filter(|it| it.0 != 0)
    }

    /// Whether a member's bucket is probably hot, or about to be.
    #[inline(always)]
    fn may_be_hot(&self, hash: u64) -> bool {
        self.hot.load(Ordering::Relaxed) & filter_bit(hash) != 0
    }
}

#[inline(always)]
fn filter_bit(hash: u64) -> u64 {
    1 << (hash % 64)
}
