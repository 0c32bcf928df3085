//! Tells the sync thread which buckets have news for the peers.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::model::BucketId;

/// The work for the next early flush and the next sync round.
#[derive(Debug, Default)]
pub struct FlushQueue {
    /// The buckets for the next early flush. A flag in their hot state prevents duplicates.
    early: Mutex<VecDeque<BucketId>>,
    /// Something other than a bucket needs an early flush.
    is_requested: AtomicBool,
    /// A deferred check waits for the early flush to publish its earmark.
    is_awaited: AtomicBool,
    /// The sync thread has yet to be woken.
    is_flush_wanted: AtomicBool,
    /// The number of shards with dirty buckets. An idle sync round visits no shard.
    pub(crate) dirty_shards: AtomicUsize,
}

impl FlushQueue {
    /// Requests an early flush of `bucket`.
    pub(crate) fn queue_early(&self, bucket: BucketId) {
        self.early.lock().push_back(bucket);
        self.is_flush_wanted.store(true, Ordering::Release);
    }

    /// Requests an early flush for news that no bucket has.
    pub(crate) fn request_early(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
        self.is_flush_wanted.store(true, Ordering::Release);
    }

    /// Clears that request. Call this before you read the news.
    pub fn clear_request(&self) {
        self.is_requested.store(false, Ordering::Relaxed);
    }

    /// Takes up to `max` of the buckets that are queued for an early flush, oldest first.
    pub(crate) fn take_early(&self, max: usize) -> Vec<BucketId> {
        let mut early = self.early.lock();
        if early.len() > max {
            return early.drain(..max).collect();
        }
        self.is_awaited.store(false, Ordering::Relaxed);
        std::mem::take(&mut *early).into()
    }

    /// Records that a deferred check waits for the next early flush.
    pub(crate) fn await_early(&self) {
        self.is_awaited.store(true, Ordering::Relaxed);
        self.is_flush_wanted.store(true, Ordering::Release);
    }

    /// Returns whether a deferred check is waiting for the early flush to publish its earmark.
    pub fn is_early_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Relaxed)
    }

    /// Returns whether an early flush is requested.
    pub fn has_early(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed) || !self.early.lock().is_empty()
    }

    /// Whether an early flush was requested since the last call.
    pub(crate) fn take_flush_wanted(&self) -> bool {
        self.is_flush_wanted.load(Ordering::Relaxed)
            && self.is_flush_wanted.swap(false, Ordering::AcqRel)
    }
}
