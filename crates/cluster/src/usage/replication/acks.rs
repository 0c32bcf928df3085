//! The acknowledgements that this node has yet to send.
//!
//! Some must follow local usage on the same stream. They are withheld until the next early flush,
//! so that one batch serves all the peers that wait.

use limiter::internals::{BucketId, Members};

#[derive(Debug, Default)]
pub(crate) struct PendingAcks {
    /// The peers whose batches have arrived since their last acknowledgement.
    due: Members,
    /// Those of them that must get the usage of `urgent` first.
    withheld: Members,
    /// Every early flush empties this list, so it holds the buckets of one gap at most.
    urgent: Vec<BucketId>,
    /// A check may be waiting for a withheld acknowledgement.
    is_awaited: bool,
}

impl PendingAcks {
    pub(super) fn add(&mut self, peer: u8) {
        self.due = self.due.with(peer);
    }

    /// Withholds the acknowledgement of `peer` if there are `urgent` buckets. `is_awaited` means
    /// that a check at the peer may be waiting for it.
    pub(crate) fn withhold(&mut self, peer: u8, urgent: &[BucketId], is_awaited: bool) {
        if !urgent.is_empty() {
            self.withheld = self.withheld.with(peer);
            self.urgent.extend_from_slice(urgent);
        }
        self.is_awaited |= is_awaited && self.withheld.contains(peer);
    }

    pub(crate) fn is_withholding(&self) -> bool {
        !self.withheld.is_empty()
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Frees the withheld acknowledgements. The caller must publish the returned buckets at once.
    pub(crate) fn take_urgent(&mut self) -> Vec<BucketId> {
        (self.withheld, self.is_awaited) = (Members::EMPTY, false);
        std::mem::take(&mut self.urgent)
    }

    /// Takes the peers that may get their acknowledgement now.
    pub(super) fn take_free(&mut self) -> Members {
        let free = self.due.minus(self.withheld);
        self.due = self.due.minus(free);
        free
    }

    pub(super) fn remove(&mut self, peers: Members) {
        (self.due, self.withheld) = (self.due.minus(peers), self.withheld.minus(peers));
    }
}
