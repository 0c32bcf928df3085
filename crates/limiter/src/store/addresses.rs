//! Where each shard has its data, so that a lookup can start loading it before it has the lock.
//!
//! A wrong or outdated address costs only speed.

use std::mem::offset_of;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::entry::TableEntry;
use super::pools::RecordPools;
use super::prefetch::{TableAddress, prefetch};
use super::shard::Shard;
use crate::bucket::{ShardPeers, Tally};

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

    #[inline(always)]
    pub(super) fn prefetch_entry(&self, index: usize, hash: u64) {
        TableAddress(self.tables[index].load(Ordering::Relaxed)).prefetch::<TableEntry>(hash);
    }

    #[inline(always)]
    pub(super) fn prefetch_bounds(&self, index: usize) {
        match self.others[index].pools.load(Ordering::Relaxed) {
            0 => {}
            address => prefetch(address + offset_of!(RecordPools, bounds)),
        }
    }

    /// Starts loading what leads to the shard's hot levels, and to its list of dirty buckets.
    #[inline(always)]
    pub(super) fn prefetch_hot(&self, index: usize) {
        let others = &self.others[index];
        prefetch(others.peers.load(Ordering::Relaxed) + size_of::<ShardPeers>() - 1);
        match others.pools.load(Ordering::Relaxed) {
            0 => {}
            address => prefetch(address + offset_of!(RecordPools, hot_levels)),
        }
    }

    /// Whether a member's bucket is probably hot, or about to be.
    #[inline(always)]
    pub(super) fn may_be_hot(&self, index: usize, hash: u64) -> bool {
        self.others[index].hot.load(Ordering::Relaxed) & filter_bit(hash) != 0
    }

    /// The caller holds the lock of the shard, so there is no other writer.
    #[inline(always)]
    pub(super) fn note_hot(&self, index: usize, hash: u64) {
        if !self.may_be_hot(index, hash) {
            let hot = &self.others[index].hot;
            // Without tallies, the limits are so small that any key will be hot.
            let bits = if self.has_tallies(index) { filter_bit(hash) } else { u64::MAX };
            hot.store(hot.load(Ordering::Relaxed) | bits, Ordering::Relaxed);
        }
    }

    pub(super) fn forget_hot(&self, index: usize) {
        self.others[index].hot.store(0, Ordering::Relaxed);
    }

    #[inline(always)]
    pub(super) fn prefetch_tally(&self, index: usize, hash: u64) {
        let others = &self.others[index];
        prefetch(others.peers.load(Ordering::Relaxed));
        match others.tallies.load(Ordering::Relaxed) {
            0 => {}
            address => TableAddress(address).prefetch::<Tally>(hash),
        }
    }

    /// Like [`Self::prefetch_tally`] and perhaps [`Self::prefetch_entry`], for many buckets.
    #[inline(always)]
    pub(super) fn prefetch_all(
        &self,
        index: usize,
        hashes: impl Iterator<Item = u64>,
        wants_entries: bool,
    ) {
        let others = &self.others[index];
        prefetch(others.peers.load(Ordering::Relaxed));
        let [table, tallies] = [&self.tables[index], &others.tallies]
            .map(|it| TableAddress(it.load(Ordering::Relaxed)));
        for hash in hashes {
            if wants_entries {
                table.prefetch::<TableEntry>(hash);
            }
            if tallies.0 != 0 {
                tallies.prefetch::<Tally>(hash);
            }
        }
    }

    /// Starts loading the shard's replication state, and its first tallies.
    #[inline]
    pub(super) fn prefetch_news(&self, index: usize) {
        let others = &self.others[index];
        let peers = others.peers.load(Ordering::Relaxed);
        prefetch(peers);
        prefetch(peers + size_of::<ShardPeers>() - 1);
        match others.tallies.load(Ordering::Relaxed) {
            0 => {}
            address => TableAddress(address).prefetch_first::<Tally>(32),
        }
    }

    /// Whether the shard has had tallies lately. Few of its buckets are hot then.
    #[inline(always)]
    pub(super) fn has_tallies(&self, index: usize) -> bool {
        self.others[index].tallies.load(Ordering::Relaxed) != 0
    }
}

#[inline(always)]
fn filter_bit(hash: u64) -> u64 {
    1 << (hash % 64)
}
