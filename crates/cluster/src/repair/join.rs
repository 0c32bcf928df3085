//! How a node becomes *synced*, which means that it has the cluster's usage.
//!
//! A node merges a snapshot from a synced peer. If it finds none, it merges with the other starting
//! nodes, and forms a new cluster. It stays synced from then on.
//!
//! A peer that has dropped usage has a *gap*. The node prefers any peer without one. Otherwise it
//! merges several snapshots, because each may have what the others lack.

use limiter::internals::Members;

use super::formation::StartingGroup;
use crate::context::NodeContext;
use crate::event::ClusterEvent;
use crate::link::membership::Membership;
use crate::link::vectors::VectorExchange;

/// The most snapshots with gaps that delay a start. The comparisons after it cover all other peers.
const SNAPSHOTS_MAX: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Joining {
    is_synced: bool,
    started_ns: u64,
    /// When the node became synced. Before, it is when the node began, or last had a synced peer.
    since_ns: u64,
    /// Since when a synced peer has been linked, if any is.
    gather_since_ns: Option<u64>,
    /// The incarnations whose snapshots have left a gap.
    tried: Vec<u64>,
    /// Whether some host in `peers` has yet to answer.
    has_silent_seeds: bool,
    /// Whether the node has the usage of an earlier process. It is no newcomer then.
    is_restored: bool,
    /// When the cluster formed from which the usage stems.
    formed_ns: u64,
    /// Whether that cluster formed while members were missing.
    has_formed_alone: bool,
}

impl Joining {
    pub(crate) fn new(now_ns: u64) -> Self {
        Self { started_ns: now_ns, since_ns: now_ns, formed_ns: now_ns, ..Self::default() }
    }

    /// Begins the startup again.
    pub(crate) fn restore(&mut self, now_ns: u64, is_restored: bool) {
        (self.since_ns, self.is_restored) = (now_ns, is_restored);
    }

    pub(crate) fn set_silent_seeds(&mut self, has_any: bool) {
        self.has_silent_seeds = has_any;
    }

    pub(crate) fn has_silent_seeds(&self) -> bool {
        self.has_silent_seeds
    }

    /// Returns for how long a newcomer has missed a seed, which may run an older cluster. It stops
    /// caring when its own cluster would have forgotten a member.
    pub(crate) fn seed_silent_ns(&self, cx: &NodeContext) -> Option<u64> {
        let is_young = !self.is_synced || cx.elapsed_ns(self.formed_ns) < cx.config.forget_after_ns;
        // A cluster that is older than this node has settled that question.
        let is_founder = !self.is_restored && self.started_ns <= self.formed_ns;
        (self.has_silent_seeds && is_founder && is_young).then(|| cx.elapsed_ns(self.formed_ns))
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.is_synced
    }

    /// Returns since when the node is synced, if it is.
    pub(crate) fn synced_ns(&self) -> Option<u64> {
        self.is_synced.then_some(self.since_ns)
    }

    /// Returns when the node's cluster formed, if the node is synced.
    pub(crate) fn formed_ns(&self) -> Option<u64> {
        self.is_synced.then_some(self.formed_ns)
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
        (!self.is_synced).then(|| StartingGroup {
            size: members.linked().len() + 1,
            expected: members.expected().members,
            since_ns: self.since_ns,
            has_silent_seeds: self.seed_silent_ns(cx).is_some(),
            is_full: members.is_full(),
        })
    }

    /// Records that peers have become reachable. A whole cluster lacks no member's usage.
    pub(crate) fn handle_reachable(&mut self, members: &Membership) {
        self.has_formed_alone &= !members.is_whole();
    }

    /// Returns the peer that should serve the snapshot, among the `synced` ones. One with a gap or
    /// in another region does so only after the node has waited for links to the other members.
    pub(crate) fn choose_server(
        &mut self,
        cx: &NodeContext,
        (members, vectors): (&Membership, &VectorExchange),
        synced: Members,
    ) -> Option<u8> {
        if synced.is_empty() {
            self.gather_since_ns = None;
            return None;
        }
        self.since_ns = cx.now_ns;
        let rank = |peer: &u8| {
            let greeting = &members.link(*peer).greeting;
            let may_lack = vectors.has_gap(cx, *peer) != Some(false);
            let is_tried = self.tried.contains(&greeting.incarnation);
            [is_tried, may_lack, greeting.region != cx.config.region]
        };
        let best = synced.iter().min_by_key(rank)?;
        let since_ns = *self.gather_since_ns.get_or_insert(cx.now_ns);
        let mut listed = synced.iter().flat_map(|peer| &members.link(peer).greeting.members);
        let has_gathered = cx.elapsed_ns(since_ns) >= cx.timeouts().gather_links_ns()
            || (listed.all(|name| members.is_me(name) || members.link_to(name).is_some())
                && vectors.merging().iter().all(|peer| vectors.of(peer).position.is_some()));
        (rank(&best) == [false; 3] || has_gathered).then_some(best)
    }

    /// Handles a snapshot with a gap from `server`. Returns whether another of the `synced` peers
    /// should serve one too.
    pub(crate) fn handle_gap(&mut self, members: &Membership, server: u8, synced: Members) -> bool {
        let incarnation = |peer| members.link(peer).greeting.incarnation;
        self.tried.push(incarnation(server));
        self.tried.len() < SNAPSHOTS_MAX
            && synced.iter().any(|peer| !self.tried.contains(&incarnation(peer)))
    }

    /// Returns when the wait for links ends, if that is still to come.
    pub(crate) fn due_ns(&self, cx: &NodeContext) -> Option<u64> {
        let due_ns = self.gather_since_ns? + cx.timeouts().gather_links_ns();
        (!self.is_synced && due_ns > cx.now_ns).then_some(due_ns)
    }

    /// Makes the node synced, without any synced peer.
    pub(crate) fn form(&mut self, cx: &mut NodeContext, members: &Membership) {
        let linked = members.linked().len();
        self.has_formed_alone = linked + 1 < members.size();
        (self.is_synced, self.since_ns, self.formed_ns) = (true, cx.now_ns, cx.now_ns);
        cx.outbox.event(ClusterEvent::Formed { linked });
    }

    /// Makes the node synced, after a snapshot from `server`.
    pub(crate) fn finish(&mut self, cx: &NodeContext, members: &Membership, server: u8) {
        let server = members.link(server);
        self.has_formed_alone = server.greeting.has_formed_alone;
        // If no peer was synced at its handshake, they have formed the cluster since.
        let formed = members.links().filter_map(|(_, link)| link.greeting.formed_ns);
        self.formed_ns = formed.min().unwrap_or(server.since_ns);
        (self.is_synced, self.since_ns) = (true, cx.now_ns);
    }
}
