//! The changes that each reader of the ledger has yet to get.
//!
//! A reader gets records and buckets separately, and a crash may cut it off in between. A refund
//! must then neither repeat nor return units that were never charged. A *new* record therefore
//! follows the usage of its buckets, and a *changed* one precedes it.

use compact::SortedSet;

use crate::model::{BucketId, LedgerReader, ReservationId};

#[derive(Debug, Default)]
pub(crate) struct LedgerFeed {
    pub(crate) new: SortedSet<ReservationId>,
    pub(crate) changed: SortedSet<ReservationId>,
}

#[derive(Debug, Default)]
pub(crate) struct LedgerFeeds {
    /// By [`LedgerReader`]. `None` means that there is no such reader.
    feeds: [Option<LedgerFeed>; 3],
    /// The buckets whose usage should reach the peers together with the records.
    pub(crate) buckets: SortedSet<BucketId>,
}

impl LedgerFeeds {
    pub(crate) fn of(&mut self, reader: LedgerReader) -> &mut Option<LedgerFeed> {
        &mut self.feeds[reader as usize]
    }

    pub(crate) fn is_new(&self, reader: LedgerReader, id: ReservationId) -> bool {
        self.feeds[reader as usize].as_ref().is_some_and(|feed| feed.new.contains(&id))
    }

    pub(super) fn has_change(&self, id: ReservationId) -> bool {
        self.feeds.iter().flatten().any(|feed| feed.changed.contains(&id))
    }

    pub(super) fn has_any_for_peers(&self) -> bool {
        self.peers().is_some_and(|it| {
            !it.new.is_empty() || !it.changed.is_empty() || !self.buckets.is_empty()
        })
    }

    pub(super) fn add_new(&mut self, id: ReservationId) {
        for feed in self.feeds.iter_mut().flatten() {
            feed.new.insert(id);
        }
    }

    /// Queues a change. A record stays new for as long as it `is_open`, since it has refunded nothing.
    pub(super) fn add_change(&mut self, id: ReservationId, is_open: bool, is_for_peers: bool) {
        let first = usize::from(!is_for_peers);
        for feed in self.feeds[first..].iter_mut().flatten() {
            if !(is_open && feed.new.contains(&id)) {
                feed.new.remove(&id);
                feed.changed.insert(id);
            }
        }
    }

    /// Lets the peers get a changed record after the usage, like a new one. It must be open.
    pub(super) fn follow_usage(&mut self, id: ReservationId) {
        if let Some(feed) = self.of(LedgerReader::Peers)
            && feed.changed.remove(&id)
        {
            feed.new.insert(id);
        }
    }

    pub(crate) fn add_bucket(&mut self, bucket: BucketId) {
        if self.peers().is_some() {
            self.buckets.insert(bucket);
        }
    }

    pub(super) fn remove(&mut self, id: ReservationId) {
        for feed in self.feeds.iter_mut().flatten() {
            feed.new.remove(&id);
            feed.changed.remove(&id);
        }
    }

    fn peers(&self) -> Option<&LedgerFeed> {
        self.feeds[LedgerReader::Peers as usize].as_ref()
    }
}
