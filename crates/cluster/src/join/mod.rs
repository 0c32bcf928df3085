//! How a node becomes *synced*, which means that it has the cluster's usage.
//!
//! A node loads a snapshot from a synced peer, or forms a new cluster if it finds none. Meanwhile
//! it acknowledges and buffers all batches. It then applies those that the snapshot lacks.
//!
//! A synced node *rejoins* in the same way if a resync cannot repair its levels. It keeps its
//! backlogs.

mod coverage;
mod download;
mod formation;
mod serve;

use limiter::Members;
use wire::peer::{Cursor, SnapshotHead};

use self::coverage::Coverage;
use self::download::SnapshotDownload;
pub use self::formation::Mismatch;
pub(crate) use self::formation::{Formation, StartingGroup};
pub(crate) use self::serve::SnapshotServer;
use crate::Note;
use crate::context::NodeContext;
use crate::greeting::Greeting;
use crate::membership::Membership;
use crate::replication::{IncomingBatch, Replication};
use crate::resync::Resyncs;

/// The maximum size of the buffered batches. Above it, the join starts again.
const BUFFER_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(crate) struct Joining {
    /// `None` means that the node is synced.
    attempt: Option<JoinAttempt>,
    /// When the node last became synced.
    synced_ns: u64,
    /// When the cluster formed from which the levels stem.
    formed_ns: u64,
    /// Whether the levels stem from a cluster that formed while members were missing.
    has_formed_alone: bool,
    /// The coverage of the last snapshot, while batches that it includes may still arrive.
    coverage: Option<Coverage>,
}

#[derive(Debug)]
struct JoinAttempt {
    /// When the attempt began, or last had a synced peer.
    since_ns: u64,
    download: SnapshotDownload,
    buffer: Vec<IncomingBatch>,
    buffer_bytes: usize,
}

impl Joining {
    pub(crate) fn new(now_ns: u64) -> Self {
        let attempt = Some(JoinAttempt::new(now_ns, SnapshotDownload::new(None)));
        Self {
            attempt,
            synced_ns: now_ns,
            formed_ns: now_ns,
            has_formed_alone: false,
            coverage: None,
        }
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.attempt.is_none()
    }

    /// Returns since when the node is synced, if it is.
    pub(crate) fn synced_ns(&self) -> Option<u64> {
        self.is_synced().then_some(self.synced_ns)
    }

    /// Returns when the node's cluster formed, if the node is synced.
    pub(crate) fn formed_ns(&self) -> Option<u64> {
        self.is_synced().then_some(self.formed_ns)
    }

    pub(crate) fn has_formed_alone(&self) -> bool {
        self.has_formed_alone
    }

    /// Returns `None` on a synced node.
    pub(crate) fn starting_group(
        &self,
        cx: &NodeContext,
        members: &Membership,
    ) -> Option<StartingGroup> {
        self.attempt.as_ref().map(|attempt| attempt.group(cx, members))
    }

    /// Returns `None` on a synced node.
    pub(crate) fn download(&mut self) -> Option<&mut SnapshotDownload> {
        self.attempt.as_mut().map(|attempt| &mut attempt.download)
    }

    /// Returns whether `greeting` shows that the peer has usage which no resync will deliver.
    pub(crate) fn must_rejoin(
        &self,
        cx: &NodeContext,
        members: &Membership,
        greeting: &Greeting,
    ) -> bool {
        if !self.is_synced() || !greeting.is_synced {
            return false;
        }
        let peer = members.by_name(&greeting.node);
        let lists_me = greeting.members.contains(&cx.config.node);
        let is_known = peer.is_some_and(|peer| peer.cursor.incarnation == greeting.incarnation);
        let is_linked = peer.is_some_and(|peer| peer.link.is_some());
        let last_reached = peer.and_then(|peer| peer.reachable_incarnation);

        let forgot_me = last_reached == Some(greeting.incarnation) && !lists_me && !is_linked;
        let knew_my_predecessor = self.has_formed_alone && lists_me && !is_known;
        // Its previous incarnation may have usage that only the other group received.
        let restarted_elsewhere = last_reached.is_some() && !is_known && !greeting.has_formed_alone;
        forgot_me || knew_my_predecessor || restarted_elsewhere
    }

    /// Starts a new attempt. The caller must then end all links.
    pub(crate) fn restart(&mut self, cx: &mut NodeContext, members: &Membership) {
        let former_group = match self.download() {
            Some(download) => download.take_former_group(),
            None => {
                Some(members.reachable().iter().map(|it| (it, members.peer(it).cursor)).collect())
            }
        };
        self.attempt = Some(JoinAttempt::new(cx.now_ns, SnapshotDownload::new(former_group)));
        self.coverage = None;
        cx.counts.joins += 1;
    }

    pub(crate) fn add_link(&mut self, members: &Membership, peer: u8) {
        let link = members.link(peer);
        // A synced peer drops its backlog for this node, so the snapshot must follow the link.
        if let Some(download) = self.download().filter(|_| link.greeting.is_synced) {
            download.restart(link.since_ns);
        }
    }

    pub(crate) fn remove_links(&mut self, now_ns: u64, peers: Members) {
        if let Some(download) = self.download() {
            download.remove_links(now_ns, peers);
        }
    }

    /// Records that peers have become reachable. A whole cluster lacks no member's usage.
    pub(crate) fn handle_reachable(&mut self, members: &Membership) {
        self.has_formed_alone &= !members.is_whole();
    }

    /// Keeps a batch until the node is synced. Returns `false` if the buffer has overflowed.
    #[must_use]
    pub(crate) fn buffer(&mut self, batch: IncomingBatch) -> bool {
        let attempt = self.attempt.as_mut().expect("the node is not synced");
        let credits: usize = batch.notices.iter().map(|it| size_of_val(&it.credits[..])).sum();
        attempt.buffer_bytes += size_of_val(&batch) + size_of_val(&batch.deltas[..]) + credits;
        attempt.buffer.push(batch);
        attempt.buffer_bytes <= BUFFER_BYTES_MAX
    }

    /// Removes the deltas that the last snapshot includes. Only a few late batches have any.
    pub(crate) fn drop_covered(&mut self, members: &Membership, batch: &mut IncomingBatch) {
        let Some(coverage) = &self.coverage else { return };
        batch.deltas.retain(|delta| coverage.lacks(delta, batch.id, true));
        let has_caught_up = members.links().all(|(peer, _)| {
            let cursor = members.peer(peer).cursor;
            cursor.next >= coverage.bounds(peer, cursor.incarnation).1
        });
        if has_caught_up {
            self.coverage = None;
        }
    }

    /// Requests a snapshot or forms a cluster when due. Returns whether the node became synced.
    #[must_use]
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        resyncs: &Resyncs,
        formation: &Formation,
        replication: &mut Replication,
    ) -> bool {
        let Some(attempt) = &mut self.attempt else { return false };
        if attempt.download.poll(cx, members, resyncs, replication.sender()) {
            attempt.since_ns = cx.now_ns;
            return false;
        }
        let group = attempt.group(cx, members);
        if cx.now_ns < formation.due_ns(group) {
            return false;
        }
        self.has_formed_alone = group.size < group.expected && !group.is_rejoin;
        if !group.is_rejoin {
            self.formed_ns = cx.now_ns;
        }
        self.finish(cx, members, replication, &Coverage::default());
        cx.outbox.note(Note::Formed { linked: group.size - 1 });
        true
    }

    pub(crate) fn due_ns(
        &self,
        cx: &NodeContext,
        members: &Membership,
        resyncs: &Resyncs,
        formation: &Formation,
    ) -> Option<u64> {
        let attempt = self.attempt.as_ref()?;
        let download_ns = attempt.download.due_ns(cx, members, resyncs);
        download_ns.or_else(|| Some(formation.due_ns(attempt.group(cx, members))))
    }

    /// Completes a loaded chunk. Returns whether it was the last, so that the node became synced.
    #[must_use]
    pub(crate) fn finish_chunk(
        &mut self,
        cx: &mut NodeContext,
        members: &mut Membership,
        replication: &mut Replication,
        head: &SnapshotHead,
    ) -> bool {
        let download = self.download().expect("the node has loaded a chunk");
        let Some(snapshot) = download.cover(members, head) else { return false };
        let server = members.link(snapshot.server);
        self.has_formed_alone = server.greeting.has_formed_alone;
        // If no peer was synced at its handshake, they have formed the cluster since.
        let formed = members.links().filter_map(|(_, link)| link.greeting.formed_ns);
        self.formed_ns = formed.min().unwrap_or(server.since_ns);
        skip_included_batches(members, head, &snapshot.coverage);
        replication.adopt_snapshot(cx, members, &snapshot.notices, snapshot.may_double_count);
        self.finish(cx, members, replication, &snapshot.coverage);
        self.coverage = Some(snapshot.coverage);
        cx.counts.buckets_taken += snapshot.buckets;
        let from = members.name(snapshot.server);
        cx.outbox.note(Note::Joined { from, buckets: snapshot.buckets });
        true
    }

    /// Ends the attempt, and applies the buffered usage that `coverage` lacks.
    fn finish(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
        coverage: &Coverage,
    ) {
        let mut batches = self.attempt.take().expect("the node is not synced").buffer;
        self.synced_ns = cx.now_ns;
        // Grants go last, after the usage that they cancel. The sort is stable.
        batches.sort_by_key(|batch| !batch.notices.is_empty());
        for mut batch in batches {
            let is_current = members.is_current(batch.id.index, batch.id.incarnation);
            batch.deltas.retain(|delta| coverage.lacks(delta, batch.id, is_current));
            // The batch is acknowledged already, so no bucket is urgent.
            replication.apply_batch(cx, members, batch);
        }
    }
}

impl JoinAttempt {
    fn new(since_ns: u64, download: SnapshotDownload) -> Self {
        Self { since_ns, download, buffer: Vec::new(), buffer_bytes: 0 }
    }

    fn group(&self, cx: &NodeContext, members: &Membership) -> StartingGroup {
        StartingGroup {
            size: members.linked().len() + 1,
            expected: cx.config.expect,
            since_ns: self.since_ns,
            is_rejoin: self.download.is_rejoin(),
        }
    }
}

/// Advances each member's cursor, so that the member does not resend usage that the snapshot has.
fn skip_included_batches(members: &mut Membership, head: &SnapshotHead, coverage: &Coverage) {
    for index in members.select(|_| true).iter() {
        let peer = members.peer(index);
        let mut cursor = peer.cursor;
        if peer.link.is_none()
            && let Some(listed) =
                head.cursors.iter().find(|it| peer.name.as_ref() == Some(&it.name))
            && listed.incarnation != cursor.incarnation
        {
            cursor = Cursor { incarnation: listed.incarnation, next: 0 };
        }
        cursor.next = cursor.next.max(coverage.bounds(index, cursor.incarnation).0);
        members.set_cursor(index, cursor);
    }
}
