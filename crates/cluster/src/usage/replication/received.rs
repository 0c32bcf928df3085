//! The log of the usage that recently arrived from peers. A peer that is lost may lack it.

use std::collections::VecDeque;
use std::sync::Arc;

use limiter::internals::PackedUsage;

use crate::timeouts::PeerTimeouts;

/// Above this many entries the oldest batches are dropped. They take 17 MB for token buckets, and
/// about 64 MB for sliding logs.
const ENTRIES_MAX: usize = 1_400_000;

#[derive(Debug, Default)]
pub(crate) struct ReceivedLog {
    batches: VecDeque<LoggedBatch>,
    entries: usize,
    bytes: usize,
}

impl ReceivedLog {
    /// Appends a batch. Call [`Self::expire`] afterwards.
    pub(super) fn push(
        &mut self,
        at_ns: u64,
        peer: u8,
        usage: Arc<PackedUsage>,
        is_unreplicated: bool,
    ) {
        if !usage.is_empty() {
            let batch = LoggedBatch { peer, at_ns, is_unreplicated, usage };
            self.entries += batch.weight();
            self.bytes += batch.bytes();
            self.batches.push_back(batch);
        }
    }

    /// Drops the batches that are too old or exceed the bound.
    pub(crate) fn expire(&mut self, now_ns: u64, timeouts: PeerTimeouts) {
        let retention_ns = timeouts.retention_ns();
        while let Some(old) = self.batches.pop_front_if(|batch| {
            self.entries > ENTRIES_MAX || now_ns.saturating_sub(batch.at_ns) > retention_ns
        }) {
            self.entries -= old.weight();
            self.bytes -= old.bytes();
        }
    }

    #[cfg(test)]
    pub(super) fn iter(&self) -> impl Iterator<Item = &LoggedBatch> {
        self.batches.iter()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut LoggedBatch> {
        self.batches.iter_mut()
    }
}

#[derive(Debug)]
pub(super) struct LoggedBatch {
    /// The member that sent it.
    pub(super) peer: u8,
    pub(super) at_ns: u64,
    /// Whether the limiter counts the usage as unreplicated, outside the common level.
    pub(super) is_unreplicated: bool,
    /// The limiter's history shares it.
    pub(super) usage: Arc<PackedUsage>,
}

impl LoggedBatch {
    /// Returns the batch's part of [`ENTRIES_MAX`]. Its header counts as two entries.
    fn weight(&self) -> usize {
        self.usage.len() + 2
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.usage.bytes()
    }
}

#[cfg(test)]
mod tests {
    use limiter::internals::{BucketId, Delta, When};

    use super::*;
    use crate::DEFAULT_FAILURE_TIMEOUT_NS;

    fn delta(hash: u64, spent: i64, when: When) -> Delta {
        let bucket = BucketId { rule_number: 3, hash };
        Delta { bucket, spent, demand: 0, shift: 0, earmarked: None, level: None, when }
    }

    #[test]
    fn a_full_log_drops_its_oldest_batches_and_takes_12_bytes_per_entry() {
        let (mut log, deltas) = (ReceivedLog::default(), vec![delta(1, 1, When::Untimed); 9_998]);
        let usage = PackedUsage::new(&deltas);
        (0..150).for_each(|peer| log.push(0, peer, Arc::clone(&usage), false));
        log.expire(0, PeerTimeouts::new(DEFAULT_FAILURE_TIMEOUT_NS));
        assert_eq!((log.entries, log.batches[0].peer), (ENTRIES_MAX, 10));
        assert_eq!(log.bytes() / ENTRIES_MAX, 12);
    }
}
