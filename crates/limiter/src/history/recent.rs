//! The newest batches of the tail, which are not yet sorted into its parts.
//!
//! A healthy cluster drops a batch within about a second, and nothing reads it before. Writing its
//! rows into the parts, and removing them again, took an eighth of a peer's time.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::model::PackedUsage;

/// A batch that stays this long will probably stay much longer, and its rows should add up.
const AGE_NS_MAX: u64 = 3_000_000_000;
/// A reader must first sort all of these batches, which takes it about ten milliseconds at most.
const BYTES_MAX: usize = 3 << 20;

#[derive(Debug, Default)]
pub(super) struct RecentBatches {
    batches: VecDeque<RecentBatch>,
    bytes: usize,
    /// The time of the newest batch.
    newest_ns: u64,
    /// Until this time, a reader such as the journal is expected back. Batches do not wait then,
    /// because that reader would hold the lock for their whole sorting.
    is_read_until_ns: u64,
}

#[derive(Debug)]
pub(crate) struct RecentBatch {
    /// The index in the table of origins.
    pub(crate) origin: u16,
    pub(crate) position: u64,
    pub(crate) at_ns: u64,
    pub(crate) usage: Arc<PackedUsage>,
}

impl RecentBatch {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.usage.bytes()
    }
}

impl RecentBatches {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn push(&mut self, batch: RecentBatch) {
        self.bytes += batch.bytes();
        self.newest_ns = batch.at_ns;
        self.batches.push_back(batch);
    }

    /// Removes the oldest batch, if it may wait no longer.
    pub(super) fn pop_due(&mut self, now_ns: u64) -> Option<RecentBatch> {
        let is_old = now_ns >= self.batches.front()?.at_ns + AGE_NS_MAX;
        let is_due = is_old || self.bytes > BYTES_MAX || now_ns < self.is_read_until_ns;
        if is_due { self.pop() } else { None }
    }

    /// Removes the oldest batch for a reader.
    pub(super) fn pop_for_reader(&mut self) -> Option<RecentBatch> {
        self.is_read_until_ns = self.newest_ns + AGE_NS_MAX;
        self.pop()
    }

    pub(super) fn retain(&mut self, keep: impl FnMut(&RecentBatch) -> bool) {
        self.batches.retain(keep);
        self.bytes = self.batches.iter().map(RecentBatch::bytes).sum();
    }

    fn pop(&mut self) -> Option<RecentBatch> {
        let batch = self.batches.pop_front()?;
        self.bytes -= batch.bytes();
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{BucketId, Delta, When};

    fn batch(at_ns: u64, len: usize) -> RecentBatch {
        let delta = Delta {
            bucket: BucketId { rule_number: 0, hash: 1 },
            spent: 1,
            demand: 0,
            shift: 0,
            earmarked: None,
            level: None,
            when: When::Untimed,
        };
        let usage = PackedUsage::new(&vec![delta; len]);
        RecentBatch { origin: 0, position: at_ns, at_ns, usage }
    }

    #[test]
    fn a_batch_waits_until_it_is_old() {
        let mut recent = RecentBatches::default();
        recent.push(batch(1, 1));
        assert!(recent.pop_due(AGE_NS_MAX).is_none());
        assert!(recent.pop_due(AGE_NS_MAX + 1).is_some());
        assert_eq!(recent.bytes(), 0);
    }

    #[test]
    fn the_oldest_batches_leave_above_the_bound() {
        let mut recent = RecentBatches::default();
        (0..3).for_each(|at_ns| recent.push(batch(at_ns, BYTES_MAX / 12 / 3)));
        assert_eq!(recent.pop_due(2).map(|it| it.position), Some(0));
        assert!(recent.pop_due(2).is_none());
    }

    #[test]
    fn no_batch_waits_while_a_reader_keeps_coming() {
        let mut recent = RecentBatches::default();
        recent.push(batch(1, 1));
        assert!(recent.pop_for_reader().is_some());
        recent.push(batch(AGE_NS_MAX, 1));
        assert!(recent.pop_due(AGE_NS_MAX).is_some());
        recent.push(batch(AGE_NS_MAX + 1, 1));
        assert!(recent.pop_due(AGE_NS_MAX + 1).is_none());
    }
}
