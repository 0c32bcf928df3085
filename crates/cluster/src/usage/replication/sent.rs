//! The log of this node's batches that some linked peer has not acknowledged.

use std::collections::VecDeque;
use std::ops::Range;

use limiter::internals::{BucketId, Delta};

/// Above this size the node drops its slowest peer, instead of running out of memory.
const SENT_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct SentLog {
    batches: VecDeque<SentBatch>,
    /// The batches below this number no longer occupy any share.
    freed_end: u64,
    /// The deltas of all batches so far.
    deltas: u64,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
pub(super) struct SentBatch {
    pub(super) seq: u64,
    pub(super) deltas: Vec<Delta>,
    /// Whether the limiter counts the usage as unreplicated, outside the common level.
    pub(super) is_unreplicated: bool,
    /// The deltas of all earlier batches.
    deltas_before: u64,
    at_ns: u64,
    /// When a peer at no distance owes the acknowledgement. These times ascend.
    due_ns: u64,
}

impl SentBatch {
    fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(self.deltas.as_slice())
    }
}

impl Default for SentLog {
    fn default() -> Self {
        Self {
            batches: VecDeque::new(),
            freed_end: 0,
            deltas: 0,
            bytes: 0,
            bytes_max: SENT_BYTES_MAX,
        }
    }
}

impl SentLog {
    /// Appends a batch. Sequence numbers must ascend. A peer may withhold its acknowledgement for
    /// `gap_ns`, unless this batch or a later one has an earmark.
    pub(super) fn push(
        &mut self,
        seq: u64,
        deltas: Vec<Delta>,
        (at_ns, gap_ns): (u64, u64),
        is_unreplicated: bool,
    ) {
        let has_earmark = deltas.iter().any(|it| it.earmarked.is_some());
        let due_ns = if has_earmark { at_ns } else { at_ns + gap_ns };
        for earlier in self.batches.iter_mut().rev().take_while(|it| it.due_ns > due_ns) {
            earlier.due_ns = due_ns;
        }
        let sent =
            SentBatch { seq, deltas, is_unreplicated, deltas_before: self.deltas, at_ns, due_ns };
        self.deltas += sent.deltas.len() as u64;
        self.bytes += sent.bytes();
        self.batches.push_back(sent);
    }

    pub(crate) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes > self.bytes_max
    }

    /// Returns the number of batches from `acked` on, and when the first of them was sent.
    pub(super) fn unacknowledged(&self, acked: u64) -> (usize, Option<u64>) {
        let from = self.batches.partition_point(|sent| sent.seq < acked);
        (self.batches.len() - from, self.batches.get(from).map(|sent| sent.at_ns))
    }

    /// Returns the number of deltas in the batches from `acked` on that were sent until `at_ns`.
    pub(super) fn deltas_between(&self, acked: u64, at_ns: u64) -> u64 {
        let before = |index| self.batches.get(index).map_or(self.deltas, |it| it.deltas_before);
        let first = self.batches.partition_point(|sent| sent.seq < acked);
        let end = self.batches.partition_point(|sent| sent.at_ns <= at_ns);
        before(end).saturating_sub(before(first))
    }

    /// Returns when the last batch below `acked` was sent, if it is still in the log.
    pub(super) fn sent_ns(&self, acked: u64) -> Option<u64> {
        let below = self.batches.partition_point(|sent| sent.seq < acked);
        Some(self.batches[below.checked_sub(1)?].at_ns)
    }

    /// Returns when the acknowledgement of each batch in `seqs` is due.
    pub(super) fn due_ns(&self, seqs: Range<u64>) -> impl Iterator<Item = u64> {
        between(&self.batches, seqs).map(|sent| sent.due_ns)
    }

    /// Returns the number after the last batch that was freed, or 0.
    pub(crate) fn freed_end(&self) -> u64 {
        self.freed_end
    }

    /// Returns the units that the freed batches from `acked` on have spent in `bucket`.
    pub(super) fn freed_units(&self, acked: u64, bucket: BucketId) -> i64 {
        let deltas = between(&self.batches, acked..self.freed_end).flat_map(|sent| &sent.deltas);
        deltas.filter(|it| it.bucket == bucket).map(|it| it.spent.max(0)).sum()
    }

    /// Calls `freed` for the batches below `acked`, in order and once per batch.
    pub(super) fn free_acknowledged(&mut self, acked: u64, mut freed: impl FnMut(&[Delta])) {
        for sent in between(&self.batches, self.freed_end..acked) {
            self.freed_end = sent.seq + 1;
            freed(&sent.deltas);
        }
    }

    /// Drops the freed batches below `acked`.
    pub(super) fn drop_below(&mut self, acked: u64) {
        let end = acked.min(self.freed_end);
        while let Some(sent) = self.batches.pop_front_if(|sent| sent.seq < end) {
            self.bytes -= sent.bytes();
        }
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut SentBatch> {
        self.batches.iter_mut()
    }

    #[cfg(test)]
    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }
}

fn between(batches: &VecDeque<SentBatch>, seqs: Range<u64>) -> impl Iterator<Item = &SentBatch> {
    let from = batches.partition_point(|sent| sent.seq < seqs.start);
    batches.range(from..).take_while(move |sent| sent.seq < seqs.end)
}
