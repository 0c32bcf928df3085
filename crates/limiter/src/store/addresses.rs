//! Where each shard has its data, so that a lookup can start loading it before it has the lock.
//!
//! A wrong or outdated address costs only speed.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::entry::TableEntry;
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
struct OtherAddresses {
    bounds: AtomicUsize,
    peers: AtomicUsize,
    tallies: AtomicU64,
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
        others.bounds.store(shard.table.bounds_address(), Ordering::Relaxed);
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
        match self.others[index].bounds.load(Ordering::Relaxed) {
            0 => {}
            address => prefetch(address),
        }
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
