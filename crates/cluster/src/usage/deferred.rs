//! Deferred checks, which wait for an acknowledgement of their bucket.

use std::collections::VecDeque;
use std::vec;

use compact::SortedMap;
use limiter::internals::BucketId;

/// The maximum number of deferred checks. Each waits for milliseconds, and further ones are denied.
pub const DEFERRED_CHECKS_MAX: usize = 2_048;

/// The wakers of deferred checks, first in, first out per bucket.
#[derive(Debug)]
pub(crate) struct WaiterQueue<W> {
    /// The map is small and most lookups miss, so comparing is cheaper than hashing.
    by_bucket: SortedMap<BucketId, Vec<W>>,
    waiting: usize,
    /// The buckets whose waiters are woken next.
    signalled: vec::IntoIter<BucketId>,
    woken: VecDeque<W>,
}

impl<W> WaiterQueue<W> {
    pub(crate) fn new() -> Self {
        let signalled = vec::IntoIter::default();
        Self { by_bucket: SortedMap::new(), waiting: 0, signalled, woken: VecDeque::new() }
    }

    /// Keeps `waiter` until its bucket is woken, or returns it if the queue is full.
    pub(crate) fn push(&mut self, bucket: BucketId, waiter: W) -> Result<(), W> {
        if self.waiting >= DEFERRED_CHECKS_MAX {
            return Err(waiter);
        }
        self.waiting += 1;
        self.by_bucket.entry(bucket).or_default().push(waiter);
        Ok(())
    }

    /// Wakes the waiters of `buckets`. This costs nothing per bucket if no check waits.
    pub(crate) fn wake(&mut self, buckets: Vec<BucketId>) {
        debug_assert!(self.signalled.len() == 0, "the caller drains `next_woken` first");
        self.signalled = buckets.into_iter();
        self.advance();
    }

    /// Returns the buckets for which checks wait.
    pub(crate) fn buckets(&self) -> Vec<BucketId> {
        self.by_bucket.keys().copied().collect()
    }

    /// Returns the next check to retry.
    pub(crate) fn next_woken(&mut self) -> Option<W> {
        if self.woken.is_empty() {
            self.advance();
        }
        self.woken.pop_front()
    }

    /// Wakes one bucket at a time, because a retried check may defer again on a later bucket.
    fn advance(&mut self) {
        if self.waiting > 0
            && let Some(waiters) = self.signalled.find_map(|bucket| self.by_bucket.remove(&bucket))
        {
            self.waiting -= waiters.len();
            self.woken.extend(waiters);
        } else {
            self.signalled = vec::IntoIter::default();
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: BucketId = BucketId { rule_number: 0, hash: 1 };
    const B: BucketId = BucketId { rule_number: 0, hash: 2 };

    #[test]
    fn wakes_first_in_first_out_and_only_the_bucket() {
        let mut waiters = WaiterQueue::new();
        for (bucket, waiter) in [(A, 1), (B, 2), (A, 3)] {
            waiters.push(bucket, waiter).unwrap();
        }
        waiters.wake(vec![A]);
        assert_eq!(
            (waiters.next_woken(), waiters.next_woken(), waiters.next_woken()),
            (Some(1), Some(3), None)
        );
        assert_eq!(waiters.len(), 1);
    }

    #[test]
    fn a_check_that_defers_again_is_woken_by_a_later_bucket_of_the_same_batch() {
        let mut waiters = WaiterQueue::new();
        waiters.push(A, 1).unwrap();
        waiters.wake(vec![A, B]);
        assert_eq!(waiters.next_woken(), Some(1));
        waiters.push(B, 1).unwrap();
        assert_eq!((waiters.next_woken(), waiters.next_woken()), (Some(1), None));
    }

    #[test]
    fn an_acknowledgement_does_not_wake_a_later_check() {
        let mut waiters = WaiterQueue::new();
        waiters.wake(vec![A, B]);
        waiters.push(B, 1).unwrap();
        assert_eq!(waiters.next_woken(), None);
    }

    #[test]
    fn refuses_waiters_above_the_bound() {
        let mut waiters = WaiterQueue::new();
        for waiter in 0..DEFERRED_CHECKS_MAX {
            waiters.push(A, waiter).unwrap();
        }
        assert_eq!(waiters.push(B, 7), Err(7));
        waiters.wake(vec![A]);
        assert_eq!(waiters.push(B, 7), Ok(()));
    }
}
