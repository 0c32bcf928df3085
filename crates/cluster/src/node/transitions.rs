//! Passes each membership change to the components that it affects.
//!
//! ```text
//!          add_link          promote_resynced
//! missing ----------> linked ----------------> reachable
//!    ^                  |                          |
//!    +------ lose ------+--------------------------+
//! ```
//!
//! `remove_members` ends the membership of a peer in any state. A newcomer becomes a member when
//! it may serve checks. If it loses its link before that, it is removed at once.

use limiter::internals::Members;
use wire::peer::{Done, write_done};

use super::ClusterNode;
use crate::config::LinkId;
use crate::event::Cause;
use crate::link::handshake::NewLink;

impl ClusterNode {
    /// Links a peer.
    pub(super) fn add_link(&mut self, new: NewLink) {
        self.lose_old_link(&new.greeting.node);
        let Self { cx, members, replication, .. } = self;
        let name = &new.greeting.node;
        // A starting node learns from its snapshot which of its peers are newcomers.
        let may_be_newcomer = self.joining.is_synced() && new.greeting.is_starting;
        let newcomer = may_be_newcomer.then(|| members.admit_newcomer(name, cx.now_ns)).flatten();
        let (peer, is_new_member) = match newcomer {
            Some(peer) => (peer, false),
            None => members.admit(name, cx.now_ns).expect("the handshake has checked the capacity"),
        };

        members.add_link(cx, peer, new.id, new.greeting);
        replication.add_link(members, peer, new.round_trip_ns);
        self.limits.add_link(cx, members, peer);
        self.commands.add_link(peer);
        self.clocks.add_link(members, peer);
        self.stamps.add_link(peer);
        self.resyncs.add_link(members, peer);
        if is_new_member {
            cx.limiter.replica().resize(cx.now_ns, &members.view());
        }

        if new.dialed {
            let cursor = members.peer(peer).cursor;
            cx.outbox.send(new.id, |out| write_done(out, Done { cursor }));
        }
        self.commands.send_changes(cx, members);
        self.ledgers.add_link(cx, members, peer);
        self.stored.version(cx, members);
        self.begin_merging(peer);
    }

    /// Tells a new peer what this node has, so that each can merge what it lacks.
    fn begin_merging(&mut self, peer: u8) {
        let Self { cx, members, replication, .. } = self;
        self.retention.update(cx, members, replication);
        // Each merge repeats the rows of an open segment, even if both sides have them.
        replication.close_segment(cx);
        replication.vectors.add_link(cx, members, peer, self.retention.retain_until_ns());
        self.merges.add_link(&self.limits, peer);
        self.repairs.add_link(&self.limits, peer);
        if self.joining.is_synced() {
            self.resyncs.begin(cx, members, replication, peer);
        }
    }

    /// Tells the linked peers that this node is synced.
    pub(super) fn begin_resyncs(&mut self) {
        self.replication.vectors.report_vector(&mut self.cx, &self.members);
        for peer in self.resyncs.unsent().iter() {
            self.resyncs.begin(&mut self.cx, &self.members, &mut self.replication, peer);
        }
        self.promote_resynced();
    }

    /// Makes the resynced peers reachable, and this node ready, as soon as possible.
    pub(super) fn promote_resynced(&mut self) {
        let behind = self.merges.behind();
        let Self { cx, members, resyncs, .. } = self;
        let is_synced = self.joining.is_synced();
        let Some(peers) = resyncs.poll_reachable(cx, members, is_synced, behind) else { return };
        if !peers.is_empty() {
            members.promote(cx, peers);
            self.replication.handle_reachable(cx, members);
            self.joining.handle_reachable(members);
        }
        self.lifecycle.update_readiness(cx, members, resyncs, &self.joining);
    }

    /// Ends the links of `peers` in one step. They must all be linked.
    pub(super) fn lose(&mut self, peers: Members, cause: Cause) {
        let newcomers = peers.intersection(self.members.newcomers());
        let counted = peers.minus(newcomers);
        if !counted.is_empty() {
            let Self { cx, members, .. } = self;
            let lost = members.unlink(cx, counted, cause);
            // No check may see the smaller group before it sees that a link is missing.
            cx.conditions.linked_until_ns = 0;
            cx.publish_conditions();
            self.replication.handle_lost(cx, members, lost);
            self.drop_link_state(counted);
        }
        if !newcomers.is_empty() {
            let Self { cx, members, .. } = self;
            members.unlink(cx, newcomers, cause);
            members.forget(cx, newcomers, false);
            self.ledgers.handle_removed(cx, members);
            self.replication.handle_dismissed(cx, members, newcomers);
            self.drop_link_state(newcomers);
        }
    }

    /// Notes the peers that have been synced for so long that they serve without reaching this node.
    pub(super) fn count_serving(&mut self) {
        let Self { cx, members, resyncs, .. } = self;
        let has_waited = |since_ns| cx.elapsed_ns(since_ns) >= cx.timeouts().resync_ns();
        let serves = |peer: &u8| resyncs.synced_ns(*peer).is_some_and(has_waited);
        let waiting = members.unreachable().union(members.newcomers()).iter();
        let serving = waiting.filter(|peer| members.peer(*peer).link.is_some()).filter(serves);
        if members.mark_serving(cx.now_ns, serving.collect()) {
            cx.limiter.replica().resize(cx.now_ns, &members.view());
        }
    }

    pub(super) fn lose_link(&mut self, link: LinkId, cause: Cause) {
        if let Some(peer) = self.members.index_of_link(link) {
            self.lose(Members::only(peer), cause);
        }
    }

    /// Ends the link to `name`, if any, in favour of a new connection.
    pub(super) fn lose_old_link(&mut self, name: &str) {
        if let Some(old) = self.members.link_to(name) {
            self.lose_link(old.id, Cause::Replaced);
        }
    }

    /// Loses the slowest peers until the log of sent batches is within its bound. This precedes a
    /// flush, because no peer can have acknowledged the newest batches.
    pub(super) fn lose_slow_peers(&mut self) {
        while let Some(peer) = self.replication.sender().overflowing_peer() {
            self.cx.counts.log_overflows += 1;
            self.lose(Members::only(peer), Cause::Slow);
        }
    }

    /// Removes `peers` from the cluster. `left` means that they announced their own departure.
    pub(super) fn remove_members(&mut self, peers: Members, left: bool) {
        if !peers.is_empty() {
            // An isolated node retains its tail, even if it is whole without these members.
            self.retention.update(&self.cx, &self.members, &mut self.replication);
            self.members.forget(&mut self.cx, peers, left);
            self.drop_member_state(peers);
            self.promote_resynced();
        }
    }

    /// Removes the unseen members that were only further addresses of others.
    pub(crate) fn correct_expect(&mut self, members: usize) {
        let removed = self.members.correct_expect(self.cx.now_ns, members);
        if !removed.is_empty() {
            self.retention.correct_size(&self.members);
            self.joining.handle_reachable(&self.members);
            self.drop_member_state(removed);
            self.promote_resynced();
        }
    }

    /// Adopts the membership of a peer's cluster.
    pub(super) fn adopt_members(&mut self, size: usize, names: &[String]) {
        match self.members.adopt(self.cx.now_ns, size, names) {
            None => {}
            Some(Members::EMPTY) => {
                self.cx.limiter.replica().resize(self.cx.now_ns, &self.members.view());
            }
            Some(removed) => self.drop_member_state(removed),
        }
    }

    fn drop_member_state(&mut self, removed: Members) {
        self.ledgers.handle_removed(&self.cx, &self.members);
        self.replication.handle_removed(&mut self.cx, &self.members, removed);
        self.drop_link_state(removed);
        self.retention.update(&self.cx, &self.members, &mut self.replication);
    }

    fn drop_link_state(&mut self, peers: Members) {
        self.limits.remove_links(&mut self.cx, peers);
        self.commands.remove_links(peers);
        self.clocks.remove_links(peers);
        self.stamps.remove_links(peers);
        self.ledgers.remove_links(peers);
        self.resyncs.remove_links(peers);
        self.merges.remove_links(peers);
        self.repairs.remove_links(peers);
        self.replication.vectors.report_links(&mut self.cx, &self.members);
    }
}
