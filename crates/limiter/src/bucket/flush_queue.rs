//! Tells the sync thread which buckets have news for the peers.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::model::BucketId;

/// The most buckets of one advisory flush. Their deltas fit into one packet.
const ADVISED_MAX: usize = 64;

/// The work for the next early flush, advisory flush and sync round.
#[derive(Debug, Default)]
pub struct FlushQueue {
    /// The buckets for the next early flush. A flag in their hot state prevents duplicates.
    early: Mutex<VecDeque<BucketId>>,
    /// The buckets for the next advisory flush, without duplicates.
    advised: Mutex<Vec<BucketId>>,
    /// Their number. The checks of a busy node find the list full without taking its lock.
    advised_len: AtomicUsize,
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

    /// Proposes `bucket` for the next advisory flush. If that is full, the bucket waits for the sync round.
    #[cold]
    pub(crate) fn advise(&self, bucket: BucketId) {
        if self.advised_len.load(Ordering::Relaxed) >= ADVISED_MAX {
            return;
        }
        let mut advised = self.advised.lock();
        if advised.len() >= ADVISED_MAX || advised.contains(&bucket) {
            return;
        }
        advised.push(bucket);
        self.advised_len.store(advised.len(), Ordering::Relaxed);
        // With earlier buckets, the sync thread has planned the flush already.
        if advised.len() == 1 {
            self.is_flush_wanted.store(true, Ordering::Release);
        }
    }

    /// Returns whether a bucket is proposed for an advisory flush.
    pub fn has_advised(&self) -> bool {
        self.advised_len.load(Ordering::Relaxed) > 0
    }

    /// Takes those buckets.
    pub fn take_advised(&self) -> Vec<BucketId> {
        let mut advised = self.advised.lock();
        self.advised_len.store(0, Ordering::Relaxed);
        std::mem::take(&mut *advised)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advisory_flush_has_each_bucket_once_and_wakes_the_sync_thread_once() {
        let queue = FlushQueue::default();
        let id = |hash| BucketId { rule_number: 0, hash };
        queue.advise(id(0));
        assert!(queue.take_flush_wanted());
        (0..1_000).for_each(|hash| queue.advise(id(hash / 2)));
        assert!(!queue.take_flush_wanted());
        assert_eq!(queue.take_advised(), Vec::from_iter((0..ADVISED_MAX as u64).map(id)));
        assert!(!queue.has_advised());
    }
}
