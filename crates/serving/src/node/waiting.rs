//! Counts the deferred checks per bucket, for `rlnode why`.
//!
//! The member defers and wakes the checks, so its bound on them also bounds this map.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use limiter::internals::BucketId;

/// How many checks wait for each bucket.
#[derive(Debug, Default)]
pub struct BucketWaiters(Mutex<HashMap<BucketId, usize>>);

/// Counts one deferred check until it is dropped.
#[derive(Debug)]
pub struct BucketWaiterGuard<'w> {
    waiting: &'w BucketWaiters,
    bucket: BucketId,
}

impl BucketWaiters {
    /// Counts a check that waits for `bucket`, until the returned guard is dropped.
    pub fn enter(&self, bucket: BucketId) -> BucketWaiterGuard<'_> {
        *self.lock().entry(bucket).or_default() += 1;
        BucketWaiterGuard { waiting: self, bucket }
    }

    /// How many checks wait for `bucket` now.
    pub fn count(&self, bucket: BucketId) -> usize {
        self.lock().get(&bucket).copied().unwrap_or(0)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<BucketId, usize>> {
        // The counts are only diagnostic, so one that is off after a panic does no harm.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for BucketWaiterGuard<'_> {
    fn drop(&mut self) {
        let mut waiting = self.waiting.lock();
        let count = waiting.get_mut(&self.bucket).expect("`enter` counted this guard");
        *count -= 1;
        if *count == 0 {
            waiting.remove(&self.bucket);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_waiters_and_removes_empty_entries() {
        let (a, b) = (BucketId { rule_number: 0, hash: 1 }, BucketId { rule_number: 1, hash: 1 });
        let waiting = BucketWaiters::default();
        let (first, second) = (waiting.enter(a), waiting.enter(a));
        let other = waiting.enter(b);
        assert_eq!((waiting.count(a), waiting.count(b)), (2, 1));
        drop(first);
        assert_eq!(waiting.count(a), 1);
        drop((second, other));
        assert!(waiting.lock().is_empty());
    }
}
