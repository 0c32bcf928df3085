//! The node's own state as its clients see it: readiness, freshness and leaving.

use limiter::Freshness;
use limiter::internals::RoundTrip;
use wire::peer::write_leave;

use crate::config::{MS, SECOND};
use crate::context::NodeContext;
use crate::link::membership::{Membership, PeerLink, forget};
use crate::output::{Effect, encode};
use crate::partition::resync::Resyncs;
use crate::repair::join::Joining;
use crate::status::Readiness;
use crate::usage::replication::Replication;

/// How long a leaving node tries to replicate its remaining usage.
const LEAVE_TIMEOUT_NS: u64 = SECOND;
const LEAVE_POLL_NS: u64 = 10 * MS;

#[derive(Debug)]
pub(crate) struct Lifecycle {
    is_ready: bool,
    leaving_since_ns: Option<u64>,
    has_left: bool,
}

impl Lifecycle {
    pub(crate) fn new(cx: &mut NodeContext) -> Self {
        let mut lifecycle = Self { is_ready: false, leaving_since_ns: None, has_left: false };
        // A node that is ready early answers checks before its first poll.
        cx.conditions.whole_at_ns = cx.now_ns;
        cx.publish_conditions();
        if cx.config.ready_early {
            lifecycle.become_ready(cx);
        }
        lifecycle
    }

    pub(crate) fn readiness(&self) -> Readiness {
        if self.has_left {
            Readiness::Left
        } else if self.is_leaving() {
            Readiness::Leaving
        } else if self.is_ready {
            Readiness::Ready
        } else {
            Readiness::Starting
        }
    }

    /// Returns whether the peers should keep their whole limit while this node joins. After a
    /// restart, a smaller quota would make all of them deny checks.
    pub(crate) fn joins_as_newcomer(&self, cx: &NodeContext) -> bool {
        self.readiness() == Readiness::Starting || cx.has_inherited_view()
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leaving_since_ns.is_some()
    }

    pub(crate) fn has_left(&self) -> bool {
        self.has_left
    }

    /// Makes a synced node ready once every synced peer is reachable or has taken too long.
    pub(crate) fn update_readiness(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        resyncs: &Resyncs,
        joining: &Joining,
    ) {
        let is_late = |peer| cx.now_ns >= wait_end_ns(cx, members.link(peer), joining);
        if !self.is_ready && resyncs.synced().minus(members.reachable()).iter().all(is_late) {
            self.become_ready(cx);
        }
    }

    pub(crate) fn begin_leaving(&mut self, cx: &NodeContext) {
        self.leaving_since_ns = Some(cx.now_ns);
        cx.limiter.replica().release_earmarked(cx.now_ns);
    }

    /// Returns whether a leaving node may go: once all usage is flushed, or after the timeout.
    pub(crate) fn may_leave(&self, cx: &NodeContext, is_flushed: bool) -> bool {
        let since_ns = self.leaving_since_ns.expect("the node is leaving");
        is_flushed || cx.elapsed_ns(since_ns) >= LEAVE_TIMEOUT_NS
    }

    pub(crate) fn finish_leaving(&mut self, cx: &mut NodeContext, members: &Membership) {
        members.broadcast(cx, &encode(write_leave));
        self.has_left = true;
        cx.outbox.push(Effect::Left);
    }

    pub(crate) fn due_ns(
        &self,
        cx: &NodeContext,
        members: &Membership,
        joining: &Joining,
    ) -> Option<u64> {
        let now_ns = cx.now_ns;
        let waits = members.links().map(|(_, link)| wait_end_ns(cx, link, joining));
        let leave_ns = self.is_leaving().then_some(now_ns + LEAVE_POLL_NS);
        waits.filter(|end_ns| !self.is_ready && *end_ns > now_ns).chain(leave_ns).min()
    }

    fn become_ready(&mut self, cx: &mut NodeContext) {
        self.is_ready = true;
        cx.outbox.push(Effect::Ready);
    }
}

/// Ends an inherited view once the node's own is as good, so that it hides no later partition.
pub(crate) fn end_inherited_view_if_rejoined(cx: &NodeContext, members: &Membership) {
    let conditions = &cx.limiter.sync_state().conditions;
    let Some(missing) = conditions.inherited_missing(cx.now_ns) else { return };
    let has_rejoined = members.unreachable().len() <= missing && !members.is_isolated();
    if has_rejoined && !cx.limiter.is_regrouping() {
        conditions.end_inherited_view();
    }
}

/// Estimates when the limit is whole again: once this partition has lasted as long again, or the
/// missing members are forgotten. Clients that obey their waits thus back off exponentially.
fn estimate_reunion_ns(cx: &NodeContext, members: &Membership) -> u64 {
    if members.is_whole() {
        return cx.now_ns;
    }
    // Members that are never forgotten may still return, so a client should try again.
    let later_ns = cx.now_ns.saturating_add(cx.config.forget_after_ns);
    let latest_ns = forget::last_ns(cx, members).unwrap_or(later_ns);
    let doubled_ns = cx.now_ns.saturating_add(cx.elapsed_ns(members.changed_ns()));
    doubled_ns.min(latest_ns)
}

/// Updates the conditions that follow from the state of the links.
pub(crate) fn observe_links(
    cx: &mut NodeContext,
    members: &Membership,
    replication: &Replication,
    joining: &Joining,
) {
    let sender = replication.sender();
    // The usage of such nodes arrives late, or not at all.
    let missed_ns = joining.seed_silent_ns(cx).max(replication.vectors.missed_for_ns(cx).max());
    let mut silent_ns = joining.seed_silent_ns(cx).unwrap_or(0);
    let mut slowest = RoundTrip::default();
    for (peer, link) in members.links().filter(|(peer, _)| members.reachable().contains(*peer)) {
        silent_ns = silent_ns.max(cx.elapsed_ns(link.heard_ns));
        let RoundTrip { least_ns, smoothed_ns } = sender.round_trip(peer);
        slowest.least_ns = slowest.least_ns.max(least_ns);
        slowest.smoothed_ns = slowest.smoothed_ns.max(smoothed_ns);
    }
    cx.conditions.round_trip = slowest;
    cx.conditions.linked_until_ns = linked_until_ns(cx, members);
    cx.conditions.whole_at_ns = estimate_reunion_ns(cx, members);
    // The partition quota ends only when the last shard has heard of that.
    let is_reuniting = cx.conditions.freshness == Freshness::Split && cx.limiter.is_regrouping();
    (cx.conditions.freshness, cx.conditions.stale_ms) = if !joining.is_synced() {
        (Freshness::Starting, 0)
    } else if !members.is_whole() || is_reuniting || cx.is_listening {
        (Freshness::Split, silent_ns / MS)
    } else if missed_ns.is_some()
        || silent_ns > cx.config.sync_interval_ns.saturating_mul(2).max(cx.timeouts().suspect_ns())
    {
        (Freshness::Stale, silent_ns.max(missed_ns.unwrap_or(0)) / MS)
    } else {
        (Freshness::Synced, 0)
    };
}

/// Returns until when every member counts as linked, or 0 if one is not.
///
/// A handshake needs both directions, and a peer that no longer hears this node closes the link. The
/// link of a merging peer outlasts a long silence, but this ends after a failure timeout.
fn linked_until_ns(cx: &NodeContext, members: &Membership) -> u64 {
    let mut heard_ns = cx.now_ns;
    for peer in members.reachable().union(members.unreachable()).iter() {
        let Some(link) = &members.peer(peer).link else { return 0 };
        heard_ns = heard_ns.min(link.heard_ns);
    }
    heard_ns.saturating_add(cx.timeouts().failure_ns())
}

/// Returns when a starting node stops waiting for `link` to become reachable. The time that its own
/// snapshot took does not count.
fn wait_end_ns(cx: &NodeContext, link: &PeerLink, joining: &Joining) -> u64 {
    link.since_ns.max(joining.synced_ns().unwrap_or(0)) + cx.timeouts().resync_ns() + 1
}
