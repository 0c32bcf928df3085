//! The log of this node's batches that some linked peer has not acknowledged.

use std::collections::VecDeque;

use limiter::replication::Delta;

/// Above this size the node drops its slowest peer, instead of running out of memory.
const SENT_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct SentLog {
    batches: VecDeque<SentBatch>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
pub(super) struct SentBatch {
    pub(super) seq: u64,
    pub(super) deltas: Vec<Delta>,
    /// Whether the limiter counts the usage as unreplicated, outside the common level.
    pub(super) is_unreplicated: bool,
    at_ns: u64,
    /// Whether every reachable peer has acknowledged the batch.
    is_freed: bool,
}

impl SentBatch {
    fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(self.deltas.as_slice())
    }
}

impl Default for SentLog {
    fn default() -> Self {
        Self { batches: VecDeque::new(), bytes: 0, bytes_max: SENT_BYTES_MAX }
    }
}

impl SentLog {
    /// Appends a batch. Sequence numbers must ascend.
    pub(super) fn push(&mut self, seq: u64, deltas: Vec<Delta>, at_ns: u64, is_unreplicated: bool) {
        let sent = SentBatch { seq, deltas, is_unreplicated, at_ns, is_freed: false };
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

    /// Returns when the last batch below `acked` was sent, if it is still in the log.
    pub(super) fn sent_ns(&self, acked: u64) -> Option<u64> {
        let below = self.batches.partition_point(|sent| sent.seq < acked);
        Some(self.batches[below.checked_sub(1)?].at_ns)
    }

    /// Calls `freed` for the batches below `acked`, in order and once per batch.
    pub(super) fn free_acknowledged(&mut self, acked: u64, mut freed: impl FnMut(&[Delta])) {
        let below = self.batches.iter_mut().take_while(|sent| sent.seq < acked);
        for sent in below.filter(|sent| !sent.is_freed) {
            sent.is_freed = true;
            freed(&sent.deltas);
        }
    }

    /// Drops the freed batches below `acked`.
    pub(super) fn drop_below(&mut self, acked: u64) {
        while let Some(sent) = self.batches.pop_front_if(|sent| sent.is_freed && sent.seq < acked) {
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
