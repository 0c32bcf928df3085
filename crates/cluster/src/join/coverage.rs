//! Records which batches a snapshot includes. Its chunks are taken at different times, so the
//! answer depends on the bucket.

use std::collections::BTreeMap;

use limiter::{Bucket, Delta};
use wire::peer::Cursor;

use crate::replication::BatchId;

/// The received chunks of a snapshot, in ascending order of [`snapshot_key`].
#[derive(Debug, Default)]
pub(super) struct Coverage {
    chunks: Vec<CoveredRange>,
}

#[derive(Debug)]
struct CoveredRange {
    /// The last key of the range, which starts after the previous range.
    last: u64,
    /// How much of each member's usage the chunk includes.
    cursors: BTreeMap<u8, Cursor>,
}

impl Coverage {
    /// Returns the first key of the next chunk, or `None` if the snapshot is complete.
    pub(super) fn next_first(&self) -> Option<u64> {
        self.chunks.last().map_or(Some(0), |chunk| chunk.last.checked_add(1))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.chunks.len()
    }

    /// Adds the chunk that ends at `last` and includes the batches before `cursors`.
    pub(super) fn push(&mut self, last: u64, cursors: BTreeMap<u8, Cursor>) {
        self.chunks.push(CoveredRange { last, cursors });
    }

    /// Returns whether the snapshot lacks `delta` of the batch `id`. `is_current` means that the
    /// batch comes from its sender's latest incarnation.
    pub(super) fn lacks(&self, delta: &Delta, id: BatchId, is_current: bool) -> bool {
        let at = self.chunks.partition_point(|chunk| chunk.last < snapshot_key(delta.bucket));
        match self.chunks.get(at).and_then(|chunk| chunk.next(id.index, id.incarnation)) {
            Some(next) => id.seq >= next,
            // The snapshot knows another incarnation, if any. It has the usage of earlier
            // incarnations, and none of the current one.
            None => is_current,
        }
    }

    /// Returns two sequence numbers of a member. Every chunk includes the batches below the first,
    /// and no chunk includes those from the second on.
    pub(super) fn bounds(&self, index: u8, incarnation: u64) -> (u64, u64) {
        // A chunk without a cursor includes no batch.
        let nexts = self.chunks.iter().map(|chunk| chunk.next(index, incarnation).unwrap_or(0));
        let (least, most) =
            nexts.fold((u64::MAX, 0), |(least, most), next| (least.min(next), most.max(next)));
        (if least == u64::MAX { 0 } else { least }, most)
    }
}

impl CoveredRange {
    fn next(&self, index: u8, incarnation: u64) -> Option<u64> {
        let cursor = self.cursors.get(&index)?;
        (cursor.incarnation == incarnation).then_some(cursor.next)
    }
}

/// Returns a bucket's place in a snapshot. The rotation keeps each shard of the store contiguous.
pub(super) fn snapshot_key(bucket: Bucket) -> u64 {
    bucket.hash.rotate_left(32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delta(rotated: u64) -> Delta {
        let bucket = Bucket { slot: 0, hash: rotated.rotate_right(32) };
        Delta {
            bucket,
            spent: 1,
            demand: 0,
            shift: 0,
            reserved: None,
            level: None,
            when: limiter::When::Untimed,
        }
    }

    fn id(index: u8, incarnation: u64, seq: u64) -> BatchId {
        BatchId { index, incarnation, seq }
    }

    fn coverage() -> Coverage {
        let mut coverage = Coverage::default();
        coverage.push(99, [(1, Cursor { incarnation: 7, next: 5 })].into());
        coverage.push(u64::MAX, [(1, Cursor { incarnation: 7, next: 8 })].into());
        coverage
    }

    #[test]
    fn each_range_has_its_own_cursor() {
        let coverage = coverage();
        let lacks = |rotated, seq| coverage.lacks(&delta(rotated), id(1, 7, seq), true);
        assert!(!lacks(99, 4) && lacks(99, 5));
        assert!(!lacks(100, 7) && lacks(100, 8) && lacks(u64::MAX, 8));
        assert_eq!(coverage.bounds(1, 7), (5, 8));
        assert_eq!(coverage.bounds(1, 8), (0, 0));
    }

    #[test]
    fn a_snapshot_lacks_an_unknown_incarnation_only_if_it_is_current() {
        let coverage = coverage();
        assert!(coverage.lacks(&delta(0), id(1, 9, 0), true));
        assert!(!coverage.lacks(&delta(0), id(1, 9, 0), false));
        assert!(coverage.lacks(&delta(0), id(2, 9, 0), true));
    }

    #[test]
    fn chunks_come_in_order() {
        let mut coverage = Coverage::default();
        assert!(coverage.is_empty());
        assert_eq!(coverage.next_first(), Some(0));
        coverage.push(9, BTreeMap::new());
        assert_eq!(coverage.next_first(), Some(10));
        coverage.push(u64::MAX, BTreeMap::new());
        assert_eq!(coverage.next_first(), None);
    }
}
