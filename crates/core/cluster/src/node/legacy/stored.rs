//! Handles usage without a history: that of an old journal, an old predecessor or an old peer.
//!
//! Such usage becomes the one dropped batch of a new origin. It thus forks with all other usage,
//! and the larger value of each bucket stays. Old peers exchange their stored buckets in the same
//! way, at the start of a link.
//!
//! A cluster that has run since before the node stopped knows better: it has that usage, and the
//! resets that followed. Its snapshot then replaces the node's buckets.

use limiter::replication::{
    BatchPlace, ChunkScope, LoadMode, MEMBERS_MAX, Members, MergeBase, PARTS, SnapshotEntry,
    StorePart, VersionVector, segment_end,
};
use wire::peer::{StoredFrame, write_stored_end, write_stored_part, write_stored_taken};

use crate::config::{LinkId, MS, Restored};
use crate::context::NodeContext;
use crate::link::membership::{Membership, PerLink};
use crate::output::{Channel, LinkRefusal};

/// The buckets that are read in one step: about one frame.
const STEP_BUCKETS: usize = 2_048;
/// A transfer pauses while the peer has this many parts to apply.
const OPEN_PARTS_MAX: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct StoredUsage {
    /// `None` once every member has the usage, or if there was none.
    offer: Option<StoredOffer>,
    /// Whether a peer's stored usage has arrived that other members may lack.
    has_received: bool,
    /// Whether the limiter has usage that its history does not know of yet.
    pub(super) is_unversioned: bool,
    transfers: PerLink<StoredTransfer>,
}

#[derive(Debug)]
struct StoredOffer {
    saved_ns: u64,
    is_unshared: bool,
    /// The incarnation of each member that has been sent all of it.
    delivered: Box<[u64; MEMBERS_MAX]>,
}

#[derive(Debug)]
struct StoredTransfer {
    /// Where the next part starts. `None` means that this node has nothing more to send.
    from: Option<StorePart>,
    open_parts: usize,
    /// Whether the transfer has buckets, and the peer has yet to apply some.
    is_sending: bool,
    is_receiving: bool,
    /// When the transfer last advanced, or 0.
    progress_ns: u64,
}

impl StoredUsage {
    pub(crate) fn restore(&mut self, cx: &NodeContext, restored: Restored) {
        self.offer = restored.age_ns.map(|age_ns| StoredOffer {
            saved_ns: cx.now_ns.saturating_sub(age_ns),
            is_unshared: restored.is_unshared,
            delivered: Box::new([0; MEMBERS_MAX]),
        });
        let has_history = !cx.limiter.replica().vector().0.is_empty();
        self.is_unversioned = self.offer.is_some() && !has_history && has_published_usage(cx);
    }

    pub(crate) fn has_offer(&self) -> bool {
        self.offer.is_some()
    }

    /// Enters usage without a history into it, unless a snapshot is about to replace that usage.
    /// Call this before the first report, and before forming a cluster.
    pub(crate) fn version(&mut self, cx: &NodeContext, members: &Membership) {
        if self.is_unversioned && !self.is_outdated(members) {
            self.is_unversioned = false;
            add_dropped_batch(cx);
        }
    }

    /// Returns the base for a starting node's snapshot from an old peer.
    pub(super) fn old_snapshot_base(&self, members: &Membership) -> MergeBase {
        // The server may still be waiting for a transfer that has reached this node.
        let has_news = self.has_received || (self.has_offer() && !self.is_outdated(members));
        if has_news { MergeBase::Fork } else { MergeBase::Theirs }
    }

    /// Records that the node has joined. A cluster that is older than its usage needs no offer.
    pub(crate) fn handle_join(&mut self, members: &Membership) {
        self.is_unversioned = false;
        if self.is_outdated(members) {
            self.withdraw();
        }
    }

    /// Returns whether a linked peer's cluster is older than the stored usage, or cannot take it.
    fn is_outdated(&self, members: &Membership) -> bool {
        let Some(offer) = &self.offer else { return false };
        members.links().any(|(_, link)| match link.greeting.formed_ns {
            Some(formed_ns) => formed_ns < offer.saved_ns && !offer.is_unshared,
            None => link.greeting.is_synced,
        })
    }

    /// Ends the offer, because every member has the usage or a snapshot has replaced it.
    fn withdraw(&mut self) {
        (self.offer, self.has_received) = (None, false);
    }

    pub(super) fn add_link(&mut self, cx: &mut NodeContext, members: &Membership, peer: u8) {
        let link = members.link(peer);
        let greeting = &link.greeting;
        let offer = self.offer.as_ref().filter(|_| greeting.origin.is_some());
        let is_new = |it: &StoredOffer| it.delivered[usize::from(peer)] != greeting.incarnation;
        let is_sending = offer.is_some_and(is_new) && !self.is_outdated(members);
        if offer.is_some() && !is_sending {
            cx.outbox.send(link.id, write_stored_end);
        }
        let is_receiving = greeting.origin.is_some_and(|it| it.has_stored);
        let from = is_sending.then_some(StorePart::START);
        let transfer =
            StoredTransfer { from, open_parts: 0, is_sending, is_receiving, progress_ns: 0 };
        self.transfers.insert(peer, transfer);
    }

    pub(super) fn remove_links(&mut self, peers: Members) {
        self.transfers.remove(peers);
    }

    /// Returns whether a transfer is in progress. A starting node waits for its end.
    pub(crate) fn is_busy(&self) -> bool {
        self.transfers.iter().any(|(_, it)| it.is_sending || it.is_receiving)
    }

    /// Returns the peers that have yet to apply this node's stored usage.
    pub(crate) fn sending(&self) -> Members {
        self.transfers.select(|it| it.is_sending)
    }

    /// Returns when any transfer last advanced, or 0.
    pub(super) fn progress_ns(&self) -> u64 {
        self.transfers.iter().map(|(_, it)| it.progress_ns).max().unwrap_or(0)
    }

    /// Sends the next parts to each peer that is ready for them.
    pub(super) fn poll(&mut self, cx: &mut NodeContext, members: &Membership) {
        // A whole cluster of one may still meet nodes that it did not expect.
        if members.reaches_all() && members.size() > 1 {
            self.withdraw();
        }
        for (peer, transfer) in self.transfers.iter_mut() {
            if let Some(from) = transfer.next_part() {
                transfer.send_parts(cx, members.link(peer).id, from);
            }
        }
    }

    pub(super) fn due_ns(&self, now_ns: u64) -> Option<u64> {
        self.transfers.iter().find_map(|(_, it)| it.next_part()).map(|_| now_ns + MS)
    }

    pub(super) fn handle_frame(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        frame: StoredFrame,
    ) -> Result<(), LinkRefusal> {
        let (transfer, link) = (&mut self.transfers[peer], members.link(peer));
        match frame {
            StoredFrame::Part(buckets) if transfer.is_receiving => {
                let counts = cx.limiter.saver().load(cx.now_ns, 0, &buckets, LoadMode::Larger);
                self.has_received = true;
                add_dropped_batch(cx);
                cx.counts.unknown_limits += counts.unknown;
                cx.counts.stored_dropped += counts.dropped;
                cx.outbox.send(link.id, write_stored_taken);
            }
            StoredFrame::End if transfer.is_receiving => transfer.is_receiving = false,
            StoredFrame::Taken if transfer.open_parts > 0 => {
                transfer.open_parts -= 1;
                transfer.is_sending = transfer.from.is_some() || transfer.open_parts > 0;
                if let Some(offer) = self.offer.as_mut().filter(|_| !transfer.is_sending) {
                    offer.delivered[usize::from(peer)] = link.greeting.incarnation;
                }
            }
            _ => return Err(LinkRefusal::malformed("stored usage at the wrong time")),
        }
        transfer.progress_ns = cx.now_ns;
        Ok(())
    }
}

/// Returns whether the buckets have usage other than that of the checks which this node has answered
/// during its handover. Those checks will enter the history as ordinary batches.
fn has_published_usage(cx: &NodeContext) -> bool {
    let replica = cx.limiter.replica();
    let is_used = |entry: &SnapshotEntry| entry.missing.saturating_add(entry.unreplicated) > 0;
    let mut first = 0;
    while first < PARTS {
        let step = (first..PARTS, STEP_BUCKETS);
        let chunk = replica.read_chunk(cx.now_ns, step, &VersionVector::default(), ChunkScope::All);
        let remembers = chunk.remembered.is_some_and(|it| !it.is_empty());
        if remembers || chunk.states.iter().any(is_used) {
            return true;
        }
        first = chunk.parts.end;
    }
    false
}

/// Records that the buckets have gained usage that no row describes.
fn add_dropped_batch(cx: &NodeContext) {
    let (replica, origin) = (cx.limiter.replica(), !cx.incarnation);
    let previous = replica.version(origin).seen;
    let positions = previous..segment_end(previous + 1);
    replica.record(cx.now_ns, &BatchPlace { origin, previous, positions }, &[]);
    replica.drop_tail(|other, version| if other == origin { version.seen } else { 0 });
}

impl StoredTransfer {
    fn next_part(&self) -> Option<StorePart> {
        self.from.filter(|_| self.open_parts < OPEN_PARTS_MAX)
    }

    /// The parts follow the key overrides on the ordered stream, because those decide how a bucket
    /// counts. Each step sends at least one part, so an acknowledgement ends the transfer.
    fn send_parts(&mut self, cx: &mut NodeContext, link: LinkId, from: StorePart) {
        let mut buckets = Vec::new();
        self.from = cx.limiter.saver().save_common(cx.now_ns, (from, STEP_BUCKETS), &mut buckets);
        let mut rest = &buckets[..];
        loop {
            let mut bytes = Vec::new();
            rest = &rest[write_stored_part(&mut bytes, rest)..];
            cx.outbox.send_frame(link, Channel::Ordered, bytes.into());
            self.open_parts += 1;
            if rest.is_empty() {
                break;
            }
        }
        if self.from.is_none() {
            cx.outbox.send(link, write_stored_end);
        }
    }
}
