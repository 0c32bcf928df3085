//! Decides when a node that lacks batches asks for them, and which peer it asks.
//!
//! The node prefers a *catch-up*, which moves only the buckets with usage that it lacks. That needs a
//! peer whose tail still has those batches. A *snapshot* moves all buckets, and is the last resort.

use limiter::internals::{ChunkScope, Members, MergeBase, VersionVector, rendezvous};

use super::Merges;
use crate::context::NodeContext;
use crate::event::ClusterEvent;
use crate::link::membership::Membership;
use crate::link::vectors::VectorExchange;

/// The batches that this node has, for all decisions of one poll.
struct OwnHistory {
    vector: VersionVector,
    /// An origin that was last active before this time does not count, because its usage has expired.
    horizon_ns: u64,
}

impl Merges {
    /// Starts the urgent merges that are due with the peers in `sources`. Those are the synced peers,
    /// or all linked ones while this node is about to form a cluster.
    ///
    /// A peer is *pending* if its link is new or it has just become synced (`behind`), or if this node
    /// has stayed behind its reports (`wanted`).
    ///
    /// 1. Nothing happens while a running merge [blocks the others](Self::blocks_others).
    /// 2. A peer from which this node [needs no merge](Self::needs_merge) stops being pending.
    /// 3. If any of the others offer a catch-up, the node asks one or all of those.
    /// 4. Only if none does, it [turns to one](Self::request_dropped) whose tail is not enough.
    ///
    /// The peers that it has not asked stay pending, and a later poll judges them anew. Even a finished
    /// merge leaves its peer in `behind`. Step 2 removes it, and only then can it become reachable.
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &mut VectorExchange,
        sources: Members,
    ) {
        // Only a peer's first report shows what it has.
        let has_reported = |peer: &u8| vectors.of(*peer).position.is_some();
        let pending = self.behind.union(self.wanted).intersection(sources);
        let pending: Members = pending.iter().filter(has_reported).collect();
        if pending.is_empty() {
            return;
        }
        let busy = self.busy();
        if busy.iter().any(|peer| self.blocks_others(cx, members, peer)) {
            return;
        }

        let own = OwnHistory::read(cx);
        let mut catch_up_peers = Vec::new();
        let mut snapshot_peers = Vec::new();
        // A second request to a busy peer would make its merge start again.
        for peer in pending.minus(busy).iter() {
            if !self.needs_merge(members, vectors, &own, peer) {
                self.behind = self.behind.without(peer);
                self.wanted = self.wanted.without(peer);
            } else if own.base_with(&vectors.of(peer).vector).needs_snapshot() {
                snapshot_peers.push(peer);
            } else {
                catch_up_peers.push(peer);
            }
        }

        // A catch-up may bring the batches that another peer has dropped, and so save its snapshot.
        if !catch_up_peers.is_empty() {
            self.request_catch_ups(cx, members, vectors, &catch_up_peers);
            return;
        }
        // A fork keeps only the larger usage of each bucket, so any other peer comes first.
        let is_fork = |peer: &u8| own.base_with(&vectors.of(*peer).vector) == MergeBase::Fork;
        if let Some(peer) = snapshot_peers.into_iter().min_by_key(is_fork) {
            self.request_dropped(cx, members, vectors, &own, peer, sources);
        }
    }

    /// Returns whether other merges wait for the one with `peer`, which brings most of what they would.
    fn blocks_others(&self, cx: &NodeContext, members: &Membership, peer: u8) -> bool {
        let is_recent = |at_ns| cx.elapsed_ns(at_ns) < cx.timeouts().failure_ns();
        match self.links[peer].download.urgent() {
            None => false,
            Some((ChunkScope::All, _)) => true,
            // This node has many merges to do, and would finish none if it began them all.
            Some(_) if members.is_isolated() => is_recent(members.link(peer).heard_ns),
            // One slow peer must not keep the others out of the majority.
            Some((_, since_ns)) => is_recent(since_ns),
        }
    }

    /// Returns whether this node must merge with the pending `peer`.
    fn needs_merge(
        &self,
        members: &Membership,
        vectors: &VectorExchange,
        own: &OwnHistory,
        peer: u8,
    ) -> bool {
        let theirs = vectors.of(peer);
        // A node applies a batch only if it is the next of its origin. One that has missed a batch of
        // the peer itself would therefore skip all that follow.
        let seen = own.vector.of(members.link(peer).greeting.incarnation).seen;
        if theirs.position.is_some_and(|position| seen < position) {
            return true;
        }
        // Under traffic, a report usually shows batches of third nodes that are still on their way
        // here. One merge is therefore enough, unless a review finds that they have not arrived.
        if self.links[peer].has_merged && !self.wanted.contains(peer) {
            return false;
        }
        own.vector.lacking(&theirs.vector, own.horizon_ns).next().is_some()
    }

    /// Asks the best of `peers` for a catch-up, or all of them if the last merge was small.
    fn request_catch_ups(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &mut VectorExchange,
        peers: &[u8],
    ) {
        if self.expects_small {
            for peer in peers {
                self.request(cx, members, vectors, *peer, ChunkScope::CatchUp, None);
            }
            return;
        }
        // Large merges take turns. Each peer sends the rows of all origins, so the first merge brings
        // much of what the others would.
        let best = best_source(cx, members, peers);
        let best = best.expect("some peer offers a catch-up");
        self.request(cx, members, vectors, best, ChunkScope::CatchUp, None);
    }

    /// Gets the batches that this node lacks and that the tail of `peer` cannot supply. It asks a
    /// [bridge](OwnHistory::is_bridge) among `sources` for a catch-up, or waits for one to appear, or
    /// asks `peer` for a snapshot.
    fn request_dropped(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        vectors: &mut VectorExchange,
        own: &OwnHistory,
        peer: u8,
        sources: Members,
    ) {
        let theirs = &vectors.of(peer).vector;
        let is_bridge = |third: &u8| own.is_bridge(&vectors.of(*third).vector, theirs);
        let bridge = vectors.merging().intersection(sources).iter().find(is_bridge);
        if let Some(bridge) = bridge {
            // A second request would make its merge start again.
            if !self.busy().contains(bridge) {
                self.request(cx, members, vectors, bridge, ChunkScope::CatchUp, None);
            }
            return;
        }
        // A fork loses usage, and a third node may be about to report that it is a bridge. A node
        // that reaches any peer waits for that, but only while its link to `peer` is young.
        let is_fork = own.base_with(theirs) == MergeBase::Fork;
        let is_young = cx.elapsed_ns(members.link(peer).since_ns) < cx.timeouts().fork_ns();
        if is_fork && is_young && !members.reachable().is_empty() {
            return;
        }
        cx.counts.joins += 1;
        cx.outbox.event(ClusterEvent::Rejoins { peer: members.name(peer) });
        self.request(cx, members, vectors, peer, ChunkScope::All, None);
    }
}

impl OwnHistory {
    fn read(cx: &NodeContext) -> Self {
        let replica = cx.limiter.replica();
        Self { vector: replica.vector(), horizon_ns: replica.horizon_ns(cx.now_ns) }
    }

    /// Returns which side could be the base of a merge with a peer that has `theirs`.
    fn base_with(&self, theirs: &VersionVector) -> MergeBase {
        MergeBase::of(&self.vector, theirs, self.horizon_ns)
    }

    /// Returns whether a node with the vector `third` is a *bridge* to one with `theirs`: this node can
    /// catch up with the bridge, and the bridge with that one. Two catch-ups then replace a snapshot.
    fn is_bridge(&self, third: &VersionVector, theirs: &VersionVector) -> bool {
        self.vector.can_catch_up(third, self.horizon_ns)
            && third.can_catch_up(theirs, self.horizon_ns)
    }
}

/// Returns the one of `peers` from which this node should merge first.
fn best_source(cx: &NodeContext, members: &Membership, peers: &[u8]) -> Option<u8> {
    peers.iter().copied().max_by_key(|peer| {
        let greeting = &members.link(*peer).greeting;
        let is_returning = !members.reachable().contains(*peer);
        let is_near = greeting.region == cx.config.region;
        // Nodes that return together must not all ask the same peer, even if that has merged most. It
        // would serve them in turns, so that all finish last.
        let lot = rendezvous(greeting.incarnation, cx.incarnation);
        (is_returning, is_near, lot)
    })
}
