//! The members of the cluster: who is linked, who is reachable, and how much of each member's usage
//! has arrived.
//!
//! A member's index is local to this node, and a new member may reuse that of a removed one.

mod expected;
pub(crate) mod forget;
mod newcomers;
mod peer;
mod per_member;

use std::collections::VecDeque;
use std::sync::Arc;

use compact::SortedMap;
use limiter::internals::{MEMBERS_MAX, Members, View, ViewMember, member_id};
use wire::peer::Cursor;

use self::expected::Expected;
pub use self::forget::ForgetError;
pub(crate) use self::peer::{PROBATION_NS, Peer, PeerLink};
pub(crate) use self::per_member::PerLink;
use self::per_member::PerMember;
use super::hello::Greeting;
use crate::config::LinkId;
use crate::context::NodeContext;
use crate::event::{Cause, ClusterEvent};
use crate::output::Channel;

/// This node's own index.
pub(crate) const ME: u8 = 0;

/// This node and its peers.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    me: String,
    expected: Expected,
    peers: PerMember<Peer>,
    by_link: SortedMap<LinkId, u8>,
    /// The reachable peers, all of which are linked.
    reachable: Members,
    /// The newcomers, none of which is reachable. There are none while a member is unseen.
    newcomers: Members,
    /// When the set of members or of reachable peers last changed.
    changed_ns: u64,
    /// Grows with each change to the set of members.
    version: u64,
    removals: u64,
    /// The cursors of removed members, oldest first. One that returns continues at its cursor.
    former: VecDeque<(String, Cursor)>,
}

/// The cluster already has [`MEMBERS_MAX`] named members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MembershipFull;

/// Peers whose links ended in one step.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LostPeers {
    pub(crate) peers: Members,
    pub(crate) cause: Cause,
    /// When the first of them fell silent.
    pub(crate) heard_ns: u64,
    /// Whether every member was reachable before.
    pub(crate) was_whole: bool,
}

impl Membership {
    /// Creates a cluster of this node and `expect - 1` unseen members.
    pub(crate) fn new(me: &str, expect: usize, now_ns: u64) -> Self {
        let mut members =
            Self { me: me.to_owned(), changed_ns: now_ns, version: 1, ..Self::default() };
        members.expected = Expected::new(expect);
        members.resize(expect, now_ns);
        members
    }

    /// Returns N, the number of members including this node.
    pub(crate) fn size(&self) -> usize {
        self.peers.members().minus(self.newcomers).len() + 1
    }

    /// Returns N as frames encode it.
    pub(crate) fn wire_size(&self) -> u32 {
        u32::try_from(self.size()).expect("a cluster has at most `MEMBERS_MAX` members")
    }

    /// Returns n, the number of reachable members including this node.
    pub(crate) fn reached(&self) -> usize {
        self.reachable.len() + 1
    }

    /// Returns whether every member is reachable.
    pub(crate) fn is_whole(&self) -> bool {
        self.reached() == self.size()
    }

    /// Returns whether every member is reachable, and no newcomer is joining.
    pub(crate) fn reaches_all(&self) -> bool {
        self.reachable == self.peers.members()
    }

    /// Returns the members that are not reachable.
    pub(crate) fn unreachable(&self) -> Members {
        self.peers.members().minus(self.newcomers).minus(self.reachable)
    }

    /// Returns whether the group has less than half of the members, or exactly half without the
    /// first by name. An unseen member may be the first.
    pub(crate) fn is_isolated(&self) -> bool {
        self.is_isolated_with(self.reachable)
    }

    /// Returns whether this node would be isolated if it reached only `peers`.
    pub(crate) fn is_isolated_with(&self, peers: Members) -> bool {
        let reached = peers.len() + 1;
        if reached * 2 != self.size() {
            return reached * 2 < self.size();
        }
        let names = self.counted().map(|(index, peer)| (peer.name.as_deref(), index));
        let (_, first) = names.fold((Some(self.me.as_str()), ME), Ord::min);
        !peers.with(ME).contains(first)
    }

    pub(crate) fn changed_ns(&self) -> u64 {
        self.changed_ns
    }

    /// Records that the last change is still reaching the buckets. Only the work of a whole cluster
    /// waits for that. A partition's timers must not, or a crash loop would restart them for good.
    pub(crate) fn prolong_change(&mut self, now_ns: u64) {
        if self.is_whole() {
            self.changed_ns = now_ns;
        }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Returns how many members were ever removed.
    pub(crate) fn removals(&self) -> u64 {
        self.removals
    }

    /// Returns the membership in the limiter's form.
    pub(crate) fn view(&self) -> View {
        let me = ViewMember { index: ME, id: Some(member_id(&self.me)) };
        let peers = self
            .counted()
            .map(|(index, peer)| ViewMember { index, id: peer.name.as_deref().map(member_id) });
        View {
            members: std::iter::once(me).chain(peers).collect(),
            me: ME,
            reachable: self.reachable.with(ME),
            isolated: self.is_isolated(),
        }
    }

    pub(crate) fn is_me(&self, name: &str) -> bool {
        self.me == name
    }

    pub(crate) fn index_of(&self, name: &str) -> Option<u8> {
        self.peers().find(|(_, peer)| peer.name.as_deref() == Some(name)).map(|(index, _)| index)
    }

    pub(crate) fn index_of_link(&self, link: LinkId) -> Option<u8> {
        self.by_link.get(&link).copied()
    }

    pub(crate) fn by_name(&self, name: &str) -> Option<&Peer> {
        self.index_of(name).map(|index| self.peer(index))
    }

    /// Returns the peer at `index`, unless that is this node or a removed member.
    pub(crate) fn get(&self, index: u8) -> Option<&Peer> {
        self.peers.get(index)
    }

    pub(crate) fn peer(&self, index: u8) -> &Peer {
        self.get(index).expect("the peer is a member")
    }

    fn peer_mut(&mut self, index: u8) -> &mut Peer {
        &mut self.peers[index]
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = (u8, &Peer)> {
        self.peers.iter()
    }

    /// Returns the peers that are no newcomers.
    fn counted(&self) -> impl Iterator<Item = (u8, &Peer)> {
        self.peers().filter(|(index, _)| !self.newcomers.contains(*index))
    }

    pub(crate) fn link(&self, index: u8) -> &PeerLink {
        self.peer(index).link.as_ref().expect("the peer is linked")
    }

    pub(crate) fn link_to(&self, name: &str) -> Option<&PeerLink> {
        self.by_name(name)?.link.as_ref()
    }

    pub(crate) fn links(&self) -> impl Iterator<Item = (u8, &PeerLink)> {
        self.peers().filter_map(|(index, peer)| Some((index, peer.link.as_ref()?)))
    }

    /// Returns the peers that satisfy `predicate`.
    pub(crate) fn select(&self, predicate: impl Fn(&Peer) -> bool) -> Members {
        self.peers.select(predicate)
    }

    pub(crate) fn linked(&self) -> Members {
        self.select(|peer| peer.link.is_some())
    }

    /// Returns the linked peers that are no newcomers.
    pub(crate) fn linked_members(&self) -> Members {
        self.linked().minus(self.newcomers)
    }

    /// Returns the peers that receive no batches.
    pub(crate) fn unlinked(&self) -> Members {
        self.select(|peer| peer.link.is_none())
    }

    pub(crate) fn reachable(&self) -> Members {
        self.reachable
    }

    /// Returns the known names of the members, including this node's.
    pub(crate) fn names(&self) -> Vec<String> {
        let peers = self.counted().filter_map(|(_, peer)| peer.name.clone());
        std::iter::once(self.me.clone()).chain(peers).collect()
    }

    /// Returns the name of a linked peer.
    pub(crate) fn name(&self, index: u8) -> String {
        self.link(index).greeting.node.clone()
    }

    /// Returns whether the linked peer at `index` has been reachable before, without a restart
    /// since.
    pub(crate) fn was_reachable(&self, index: u8) -> bool {
        self.peer(index).reachable_incarnation == Some(self.link(index).greeting.incarnation)
    }

    /// Returns how much has arrived from the node `name`, whether or not it is a member.
    pub(crate) fn cursor_for(&self, name: &str) -> Cursor {
        let former = || self.former_position(name).map(|at| self.former[at].1);
        self.by_name(name).map(|peer| peer.cursor).or_else(former).unwrap_or_default()
    }

    /// Sends `frame` to every linked peer on the ordered stream.
    pub(crate) fn broadcast(&self, cx: &mut NodeContext, frame: &Arc<[u8]>) {
        for (_, link) in self.links() {
            cx.outbox.send_frame(link.id, Channel::Ordered, Arc::clone(frame));
        }
    }

    /// Records that data arrived on `link`.
    pub(crate) fn record_activity(&mut self, now_ns: u64, link: LinkId) {
        if let Some(index) = self.index_of_link(link) {
            let link = self.peer_mut(index).link.as_mut().expect("`by_link` lists linked peers");
            link.heard_ns = link.heard_ns.max(now_ns);
        }
    }

    /// Moves a peer's cursor past `seq`. Returns `false` if that frame is a duplicate.
    pub(crate) fn advance_cursor(&mut self, index: u8, seq: u64) -> bool {
        let cursor = &mut self.peer_mut(index).cursor;
        let is_new = seq >= cursor.next;
        if is_new {
            cursor.next = seq.saturating_add(1);
        }
        is_new
    }

    /// Returns whether [`Membership::admit`] would succeed.
    pub(crate) fn can_admit(&self, name: &str) -> bool {
        self.index_of(name).is_some() || !self.is_full()
    }

    /// Returns whether every place in the table has a member with a name.
    pub(crate) fn is_full(&self) -> bool {
        self.first_unseen().or_else(|| self.free_index()).is_none()
    }

    /// Makes `name` a member, and returns its index and whether the name is new. A new name
    /// replaces an unseen member, if any.
    pub(crate) fn admit(&mut self, name: &str, now_ns: u64) -> Result<(u8, bool), MembershipFull> {
        if let Some(index) = self.index_of(name) {
            return Ok((index, false));
        }
        let index = self.first_unseen().or_else(|| self.free_index()).ok_or(MembershipFull)?;
        self.set_name(index, name, now_ns);
        self.version += 1;
        self.changed_ns = now_ns;
        Ok((index, true))
    }

    fn set_name(&mut self, index: u8, name: &str, now_ns: u64) {
        let former = self.former_position(name).and_then(|at| self.former.remove(at));
        if self.peers.get(index).is_none() {
            self.peers.insert(index, Peer::unseen(now_ns));
        }
        let peer = &mut self.peers[index];
        peer.name = Some(name.to_owned());
        if let Some((_, cursor)) = former {
            peer.cursor = cursor;
        }
    }

    /// Links the unlinked member at `index`.
    pub(crate) fn add_link(
        &mut self,
        cx: &mut NodeContext,
        index: u8,
        id: LinkId,
        greeting: Greeting,
    ) {
        self.by_link.insert(id, index);
        let peer = self.peer_mut(index);
        if peer.cursor.incarnation != greeting.incarnation {
            peer.cursor = Cursor { incarnation: greeting.incarnation, next: 0 };
            // The old incarnation can no longer report whether it used its earmarks.
            cx.limiter.replica().free_stranded(cx.now_ns, Members::only(index));
        }
        cx.counts.links += 1;
        cx.outbox.event(ClusterEvent::Linked { peer: greeting.node.clone() });
        peer.open_link(cx.now_ns, id, greeting);
    }

    /// Makes the linked `peers` reachable.
    pub(crate) fn promote(&mut self, cx: &mut NodeContext, peers: Members) {
        self.mark_serving(cx.now_ns, peers);
        for index in peers.iter() {
            let peer = self.peer_mut(index);
            peer.reachable_incarnation = Some(peer.cursor.incarnation);
            peer.link.as_mut().expect("the peer is linked").reachable_ns = cx.now_ns;
        }
        self.reachable = self.reachable.union(peers);
        self.changed_ns = cx.now_ns;
        cx.counts.resyncs += 1;
        cx.outbox.event(ClusterEvent::Counted {
            peers: peers.iter().map(|index| self.name(index)).collect(),
            reached: self.reached(),
            members: self.size(),
        });
    }

    /// Ends the links of `peers`, which stay members. Later frames on those links are ignored.
    pub(crate) fn unlink(
        &mut self,
        cx: &mut NodeContext,
        peers: Members,
        cause: Cause,
    ) -> LostPeers {
        let mut lost = LostPeers { peers, cause, heard_ns: u64::MAX, was_whole: self.is_whole() };
        let is_closed_already = matches!(cause, Cause::Closed | Cause::Malformed);
        let mut names = Vec::new();
        for index in peers.iter() {
            let link = self.peer_mut(index).close_link(cx.now_ns, cx.timeouts().flap_ns());
            self.by_link.remove(&link.id);
            if !is_closed_already {
                cx.outbox.close(link.id, None);
            }
            lost.heard_ns = lost.heard_ns.min(link.heard_ns);
            names.push(link.greeting.node);
        }
        if self.reachable.minus(peers) != self.reachable {
            self.reachable = self.reachable.minus(peers);
            self.changed_ns = cx.now_ns;
            cx.counts.splits += 1;
        }
        cx.counts.peers_lost += peers.len() as u64;
        let (reached, members) = (self.reached(), self.size());
        cx.outbox.event(ClusterEvent::Lost { peers: names, cause, reached, members });
        lost
    }

    /// Removes `peers` from the cluster. `left` means that they announced their own departure.
    pub(crate) fn forget(&mut self, cx: &mut NodeContext, peers: Members, left: bool) {
        let counted = peers.minus(self.newcomers);
        let members = self.size() - counted.len();
        for index in peers.iter() {
            let peer = self.remove(index);
            if let Some(link) = peer.link {
                self.by_link.remove(&link.id);
                cx.outbox.close(link.id, None);
            }
            cx.counts.forgotten += u64::from(!left);
            cx.outbox.event(ClusterEvent::Forgotten { peer: peer.name, left, members });
        }
        self.reachable = self.reachable.minus(peers);
        if !counted.is_empty() {
            self.changed_ns = cx.now_ns;
        }
    }

    /// Adopts the `size` and the `names` of a peer's cluster, but keeps all linked peers. Returns
    /// the removed members, or `None` if nothing has changed.
    pub(crate) fn adopt(&mut self, now_ns: u64, size: usize, names: &[String]) -> Option<Members> {
        let size = self.expected.correct(size);
        let version = self.version;
        let unlisted = self.select(|peer| {
            peer.link.is_none() && peer.name.as_ref().is_some_and(|name| !names.contains(name))
        });
        for index in unlisted.iter() {
            self.remove(index);
        }
        for name in names {
            if !self.is_me(name) {
                // A member that does not fit is left out, and refused in the handshake.
                let _ = self.admit(name, now_ns);
            }
        }
        // A starting node that the peer does not list is a newcomer, unless it can be one of the
        // peer's unseen members. It would otherwise count twice as soon as it serves.
        let is_new = |link: &PeerLink| link.is_starting && !names.contains(&link.greeting.node);
        let new = self.select(|peer| peer.link.as_ref().is_some_and(is_new));
        let named = self.select(|peer| peer.name.is_some()).minus(new).len() + 1;
        let newcomers = new.iter().skip(size.saturating_sub(named)).collect();
        self.version += u64::from(std::mem::replace(&mut self.newcomers, newcomers) != newcomers);
        let removed = unlisted.union(self.resize(size, now_ns));
        if self.version == version {
            return None;
        }
        self.changed_ns = now_ns;
        Some(removed)
    }

    fn remove(&mut self, index: u8) -> Peer {
        self.version += 1;
        self.removals += 1;
        self.newcomers = self.newcomers.without(index);
        let peer = self.peers.take(index).expect("the peer is a member");
        if let Some(name) = &peer.name {
            if self.former.len() >= MEMBERS_MAX {
                self.former.pop_front();
            }
            self.former.push_back((name.clone(), peer.cursor));
        }
        peer
    }

    /// Adds or removes unseen members to get as close to `size` as possible. Returns those removed.
    fn resize(&mut self, size: usize, now_ns: u64) -> Members {
        let size = size.clamp(1, MEMBERS_MAX - self.newcomers.len());
        let mut removed = Members::EMPTY;
        while self.size() > size
            && let Some(index) = self.first_unseen()
        {
            self.remove(index);
            removed = removed.with(index);
        }
        while self.size() < size {
            let index = self.free_index().expect("the size is below `MEMBERS_MAX`");
            self.peers.insert(index, Peer::unseen(now_ns));
            self.version += 1;
        }
        removed
    }

    fn first_unseen(&self) -> Option<u8> {
        self.peers().find(|(_, peer)| peer.name.is_none()).map(|(index, _)| index)
    }

    fn free_index(&self) -> Option<u8> {
        (0..).take(MEMBERS_MAX).find(|index| *index != ME && self.peers.get(*index).is_none())
    }

    fn former_position(&self, name: &str) -> Option<usize> {
        self.former.iter().position(|(former, _)| former == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_name_replaces_an_unseen_member() {
        let mut members = Membership::new("b", 3, 0);
        assert_eq!((members.size(), members.names()), (3, vec!["b".to_owned()]));
        assert_eq!(members.admit("c", 0), Ok((1, true)));
        assert_eq!(members.admit("c", 0), Ok((1, false)));
        assert_eq!(members.admit("a", 0), Ok((2, true)));
        assert_eq!(members.size(), 3);
        assert_eq!(members.admit("d", 0), Ok((3, true)));
        assert_eq!(members.size(), 4);
    }

    #[test]
    fn the_number_of_members_is_bounded() {
        let mut members = Membership::new("me", 1_000, 0);
        assert_eq!(members.size(), MEMBERS_MAX);
        for peer in 1..MEMBERS_MAX {
            members.admit(&format!("peer-{peer}"), 0).unwrap();
        }
        assert_eq!(members.admit("one-more", 0), Err(MembershipFull));
        assert!(members.can_admit("peer-1") && !members.can_admit("one-more"));
    }

    #[test]
    fn a_cursor_outlives_its_member() {
        let mut members = Membership::new("me", 1, 0);
        let (index, _) = members.admit("a", 0).unwrap();
        members.peer_mut(index).cursor = Cursor { incarnation: 7, next: 30 };
        assert_eq!(members.cursor_for("a"), Cursor { incarnation: 7, next: 30 });
        members.remove(index);
        assert_eq!(members.cursor_for("a"), Cursor { incarnation: 7, next: 30 });
        for other in 0..MEMBERS_MAX - 1 {
            let (index, _) = members.admit(&format!("peer-{other}"), 0).unwrap();
            members.remove(index);
        }
        let (index, _) = members.admit("a", 0).unwrap();
        assert_eq!(members.peer(index).cursor, Cursor { incarnation: 7, next: 30 });
        members.remove(index);
        assert_eq!(members.former.len(), MEMBERS_MAX);
        let (index, _) = members.admit("one-more", 0).unwrap();
        members.remove(index);
        assert_eq!(members.former.len(), MEMBERS_MAX, "the oldest goes");
    }

    #[test]
    fn half_without_the_first_by_name_is_isolated() {
        let mut first = Membership::new("a", 2, 0);
        // An unseen member may be the first.
        assert!(first.is_isolated());
        first.admit("b", 0).unwrap();
        assert!(!first.is_isolated());
        let mut second = Membership::new("b", 2, 0);
        second.admit("a", 0).unwrap();
        assert!(second.is_isolated());
        second.resize(3, 0);
        assert!(second.is_isolated());
        second.remove(1);
        second.resize(1, 0);
        assert!(!second.is_isolated() && second.is_whole());
    }
}
