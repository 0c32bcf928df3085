//! Exchanges the tables of limits with the peers, whose configurations may differ and be reloaded.

mod translate;

use compact::SortedSet;
use limiter::Limiter;
use limiter::internals::{BucketId, Delta, Members, SnapshotEntry};
use wire::peer::{
    BatchFrame, LIMITS_PART_MAX, LimitParameters, LimitsFrame, write_limits, write_terms,
};

use self::translate::OwnLimits;
pub(crate) use self::translate::{ReloadedRules, RuleMap};
use super::membership::{Membership, PerLink};
use crate::config::LinkId;
use crate::context::NodeContext;
use crate::event::ClusterEvent;
use crate::output::{Channel, LinkRefusal};

/// The limits of this node and of each linked peer.
#[derive(Debug)]
pub(crate) struct LimitTables {
    /// The generation of the plan that `own` describes.
    plan_number: u64,
    own: OwnLimits,
    peers: PerLink<PeerLimits>,
}

#[derive(Debug)]
struct PeerLimits {
    active: Vec<LimitParameters>,
    rule_map: RuleMap,
    /// The received parts of a table that will replace `active`.
    incoming: Vec<LimitParameters>,
}

impl LimitTables {
    pub(crate) fn new(limiter: &Limiter) -> Self {
        let plan_number = limiter.plan_number();
        Self { plan_number, own: OwnLimits::of(&limiter.plan()), peers: PerLink::default() }
    }

    pub(crate) fn plan_number(&self) -> u64 {
        self.plan_number
    }

    /// Returns this node's limits, by rule number.
    pub(crate) fn own(&self) -> &[LimitParameters] {
        &self.own.parameters
    }

    /// Returns this node's rules whose usage the members replicate.
    pub(crate) fn replicated(&self) -> SortedSet<u16> {
        self.own.replicated.keys().copied().collect()
    }

    /// Returns the sorted names of those `rules` that are still replicated.
    pub(crate) fn names(&self, rules: impl Iterator<Item = u16>) -> Vec<String> {
        let rules = rules.filter(|rule| self.own.replicated.contains_key(rule));
        let names: SortedSet<_> = rules.map(|rule| &self.own.names[usize::from(rule)]).collect();
        names.into_iter().cloned().collect()
    }

    pub(crate) fn rule_map(&self, peer: u8) -> &RuleMap {
        &self.peers[peer].rule_map
    }

    pub(crate) fn add_link(&mut self, cx: &mut NodeContext, members: &Membership, peer: u8) {
        let active = members.link(peer).greeting.limits.clone();
        let rule_map = RuleMap::new(&self.own, &active);
        self.peers.insert(peer, PeerLimits { active, rule_map, incoming: Vec::new() });
        self.report_differences(cx, members, peer);
    }

    pub(crate) fn remove_links(&mut self, cx: &mut NodeContext, peers: Members) {
        self.peers.remove(peers);
        self.update_differing_rules(cx);
    }

    /// Sends this node's limits to every linked peer if they were reloaded. This must precede all
    /// other frames, because those use the new rule numbers.
    pub(crate) fn refresh(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
    ) -> Option<ReloadedRules> {
        cx.limiter.replica().expire_larger_parameters(cx.now_ns);
        let plan_number = cx.limiter.plan_number();
        if plan_number == self.plan_number {
            return None;
        }
        self.plan_number = plan_number;
        let earlier = std::mem::replace(&mut self.own, OwnLimits::of(&cx.limiter.plan()));
        for (peer, limits) in self.peers.iter_mut() {
            limits.rule_map = RuleMap::new(&self.own, &limits.active);
            send_table(cx, members.link(peer).id, &self.own.parameters);
        }
        self.update_limiter(cx);
        Some(self.own.since(&earlier))
    }

    /// Handles a part of a peer's reloaded limits. The last part activates them, and returns the
    /// translation that they replace.
    pub(crate) fn handle_frame(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        peer: u8,
        frame: LimitsFrame,
    ) -> Result<Option<RuleMap>, LinkRefusal> {
        let limits = &mut self.peers[peer];
        if usize::from(frame.first) != limits.incoming.len() {
            return Err(LinkRefusal::malformed("a part of the limits is missing"));
        }
        limits.incoming.extend(frame.limits);
        if !frame.is_last {
            return Ok(None);
        }
        limits.active = std::mem::take(&mut limits.incoming);
        let rule_map = RuleMap::new(&self.own, &limits.active);
        let former = std::mem::replace(&mut limits.rule_map, rule_map);
        self.report_differences(cx, members, peer);
        Ok(Some(former))
    }

    /// Translates a peer's batch to local rule numbers. Of unknown limits, only returns count, in
    /// retired buckets.
    pub(crate) fn to_local_deltas(
        &self,
        cx: &mut NodeContext,
        peer: u8,
        frame: BatchFrame<'_>,
        written_ns: u64,
    ) -> Vec<Delta> {
        let rule_map = self.rule_map(peer);
        let theirs = frame.deltas(written_ns);
        let len = theirs.len();
        let mut deltas = cx.spare_deltas.take();
        deltas.reserve(len);
        let replica = cx.limiter.replica();
        // `for_each` reads a whole section in one loop. Deltas are large, so they change in place.
        theirs.for_each(|delta| deltas.push(delta));
        deltas.retain_mut(|delta| {
            let is_known = rule_map.translate(delta);
            // A retired bucket has no rows, so a merge could add any usage in it a second time.
            if !is_known && delta.spent < 0 {
                replica.add_retired(cx.now_ns, delta.bucket.hash, delta.spent, delta.when);
            }
            is_known
        });
        // A return needs no bound, because it can at most fill its bucket. One unit fits any.
        for delta in deltas.iter_mut().filter(|it| it.spent > 1) {
            *delta = replica.bounded(*delta);
        }
        cx.counts.deltas_received += len as u64;
        cx.counts.unknown_limits += (len - deltas.len()) as u64;
        cx.counts.sections_skipped += u64::from(frame.skipped);
        deltas
    }

    /// Translates a peer's snapshot entries to local rule numbers and ticks, and drops unknown
    /// limits.
    pub(crate) fn to_local_entries(
        &self,
        cx: &mut NodeContext,
        peer: u8,
        entries: impl Iterator<Item = SnapshotEntry>,
    ) -> Vec<SnapshotEntry> {
        let rule_map = self.rule_map(peer);
        let has_own = |bucket| cx.limiter.replica().has_own_parameters(cx.now_ns, bucket);
        let entries = entries.map(|entry| rule_map.snapshot_entry(entry, has_own));
        entries
            .inspect(|it| cx.counts.unknown_limits += u64::from(it.is_none()))
            .flatten()
            .collect()
    }

    /// Marks the totals of the limits that a reachable peer does not count as partial.
    pub(crate) fn note_lacking_peers(&self, cx: &NodeContext, members: &Membership) {
        for peer in members.reachable().iter() {
            let RuleMap { unshared, unknown_there, .. } = self.rule_map(peer);
            if unshared.is_empty() && unknown_there.is_empty() {
                continue;
            }
            cx.limiter.replica().note_lacking_member(cx.now_ns, |rule_number, name| {
                unshared.contains(&rule_number) || unknown_there.iter().any(|it| it == name)
            });
        }
    }

    fn report_differences(&self, cx: &mut NodeContext, members: &Membership, peer: u8) {
        self.update_limiter(cx);
        let limits = self.rule_map(peer).differing_limits.clone();
        if !limits.is_empty() {
            cx.outbox.event(ClusterEvent::LimitsDiffer { peer: members.name(peer), limits });
        }
    }

    /// Passes the peers' differing parameters to the limiter, because they bound the peers' usage.
    fn update_limiter(&self, cx: &mut NodeContext) {
        let differing = self.peers.iter().flat_map(|(_, limits)| &limits.rule_map.differing);
        cx.limiter
            .replica()
            .set_peer_parameters(cx.now_ns, &differing.copied().collect::<Vec<_>>());
        self.update_differing_rules(cx);
    }

    fn update_differing_rules(&self, cx: &mut NodeContext) {
        cx.differing_peers = self.peers.select(|limits| !limits.rule_map.differing.is_empty());
        let rules = self.peers.iter().flat_map(|(_, limits)| limits.rule_map.differing_rules());
        // A peer publishes the usage from before its reload in its next round.
        let lag_ns = cx.config.sync_interval_ns + cx.usual_timeouts().failure_ns();
        cx.limiter.replica().set_differing_rules(rules, cx.now_ns.saturating_add(lag_ns));
    }
}

/// Sends the parameters of those `buckets` that belong to the per-request limit. They must precede
/// the usage of these buckets.
pub(crate) fn send_parameters(
    cx: &mut NodeContext,
    links: impl IntoIterator<Item = LinkId>,
    channel: Channel,
    buckets: impl Iterator<Item = BucketId>,
) {
    let mut parameters = cx.limiter.replica().request_parameters(cx.now_ns, buckets);
    // The entries of one bucket are adjacent.
    parameters.dedup();
    for link in links {
        cx.outbox.send_list(link, channel, &parameters, write_terms);
    }
}

fn send_table(cx: &mut NodeContext, link: LinkId, limits: &[LimitParameters]) {
    // An empty table takes one frame too.
    for start in (0..limits.len().max(1)).step_by(LIMITS_PART_MAX) {
        let end = limits.len().min(start + LIMITS_PART_MAX);
        let first = u16::try_from(start).expect("a rule number has 16 bits");
        cx.outbox
            .send(link, |out| write_limits(out, first, end == limits.len(), &limits[start..end]));
    }
}
