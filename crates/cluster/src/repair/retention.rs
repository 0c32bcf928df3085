//! Decides when this node closes its segments, and when it drops those of all origins.
//!
//! A merge is exact if one of the two sides has kept all that the other lacks. So a node drops a
//! segment only while it reaches all members, and once they have all seen it. Nor does it drop any
//! while it *retains*, because a cluster that it has yet to meet may have dropped its own.
//!
//! A group that has forgotten the others retains until their usage would have expired. Once it has its
//! former size again, it probably is the only cluster, and retains for one more hour.

use limiter::internals::segment_start;

use super::join::Joining;
use crate::config::{MS, SECOND};
use crate::context::NodeContext;
use crate::event::ClusterEvent;
use crate::link::membership::Membership;
use crate::usage::replication::Replication;

/// The time between two reports. In a healthy cluster, the tail has the batches of up to three.
const REPORT_EVERY_NS: u64 = 500 * MS;
/// A busy node reports sooner, so that its tail stays at a few megabytes.
const REPORT_EVERY_DELTAS: u64 = 1 << 15;
/// Above this many members, it waits for twice as many deltas. The reports that a node reads grow
/// with the square of their number.
const SMALL_CLUSTER_MAX: usize = 16;
/// Any older cluster that knows an address of a new one dials it many times within this time.
const FIRST_RETENTION_NS: u64 = 10 * SECOND;
/// The retention of a node that has no reason to expect another cluster.
const SHORT_RETENTION_NS: u64 = 3_600 * SECOND;
/// An idle node closes a segment this often, so that its peers do not forget it as an origin.
const IDLE_NS_MAX: u64 = 3_600 * SECOND;

#[derive(Debug)]
pub(crate) struct TailRetention {
    /// A process retains from its start, and whenever it [must](Self::must_retain).
    retain_until_ns: u64,
    /// When the process started, until [`Self::end_first_retention`] has decided.
    started_ns: Option<u64>,
    /// The most members that it has counted in this retention. Fewer may be one side of a split.
    size_max: usize,
    /// The most members of late, and when it last counted so many. Those that have left may be back.
    recent_size: (usize, u64),
    report_at_ns: u64,
    report_at_deltas: u64,
    /// Whether usage bypasses the history, because this node has no peer and does not retain.
    is_unrecorded: bool,
    /// Whether the history says so.
    has_noted_unrecorded: bool,
}

impl TailRetention {
    pub(crate) fn new(cx: &NodeContext) -> Self {
        cx.limiter.replica().publish_alone(cx.now_ns, true);
        Self {
            retain_until_ns: longest_retention_end_ns(cx),
            started_ns: Some(cx.now_ns),
            size_max: 0,
            recent_size: (0, cx.now_ns),
            report_at_ns: cx.now_ns,
            report_at_deltas: 0,
            is_unrecorded: false,
            has_noted_unrecorded: false,
        }
    }

    pub(crate) fn retain_until_ns(&self) -> u64 {
        self.retain_until_ns
    }

    /// Ends the retention of a cluster that has formed since this process started, if nothing
    /// points to an older one. A sole member waits longer, because it may be the first of many
    /// replacements.
    pub(crate) fn end_first_retention(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        joining: &Joining,
    ) {
        let wait_ns =
            if members.size() == 1 { cx.config.forget_after_ns } else { FIRST_RETENTION_NS };
        let Some(formed_ns) = joining.formed_ns().filter(|ns| cx.elapsed_ns(*ns) >= wait_ns) else {
            return;
        };
        let is_new = self.started_ns.take().is_some_and(|started_ns| started_ns <= formed_ns);
        if is_new
            && members.reached() >= self.size_max.max(members.size())
            && !joining.has_silent_seeds()
        {
            self.retain_until_ns = 0;
        }
    }

    /// Forgets the members that were only further addresses of others.
    pub(crate) fn correct_size(&mut self, members: &Membership) {
        self.size_max = members.expected().correct(self.size_max);
        self.recent_size.0 = members.expected().correct(self.recent_size.0);
    }

    /// Follows a change of the membership. Call this before any report or removal of members.
    pub(crate) fn update(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        replication: &mut Replication,
    ) {
        // Members that went before this retention began are no other side.
        let former_size = if cx.now_ns < self.retain_until_ns { self.size_max } else { 0 };
        self.size_max = former_size.max(members.size());
        let (recent_size, counted_ns) = self.recent_size;
        if members.size() >= recent_size || cx.elapsed_ns(counted_ns) >= SHORT_RETENTION_NS {
            self.recent_size = (members.size(), cx.now_ns);
        }
        if self.must_retain(cx, members, replication) {
            self.retain_until_ns = longest_retention_end_ns(cx);
        }
        let is_unrecorded = members.peers().next().is_none() && cx.now_ns >= self.retain_until_ns;
        if std::mem::replace(&mut self.is_unrecorded, is_unrecorded) != is_unrecorded {
            cx.limiter.replica().publish_alone(cx.now_ns, !is_unrecorded);
            self.note_unrecorded(cx, replication);
        }
    }

    /// Runs `act` with a history, even on a sole member. A former peer may return with the usage
    /// that `act` resets.
    pub(crate) fn recording<R>(&self, cx: &NodeContext, act: impl FnOnce() -> R) -> R {
        if !self.is_unrecorded {
            return act();
        }
        cx.limiter.replica().publish_alone(cx.now_ns, true);
        let result = act();
        cx.limiter.replica().publish_alone(cx.now_ns, false);
        result
    }

    /// Reports and drops when that is due, and returns whether it was.
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
    ) -> bool {
        self.update(cx, members, replication);
        let deltas = cx.counts.deltas_sent + cx.counts.deltas_received;
        if !cx.is_due_with_round(self.report_at_ns) && deltas < self.report_at_deltas {
            return false;
        }
        let factor = if members.size() > SMALL_CLUSTER_MAX { 2 } else { 1 };
        self.report_at_ns = cx.now_ns + REPORT_EVERY_NS;
        self.report_at_deltas = deltas + factor * REPORT_EVERY_DELTAS;
        if self.is_unrecorded && !self.has_noted_unrecorded {
            self.note_unrecorded(cx, replication);
        }
        replication.vectors.review_links(cx, members);
        if !self.must_retain(cx, members, replication) {
            let retention_of = |peer| replication.vectors.retain_until_ns(peer);
            self.retain_until_ns =
                members.reachable().iter().map(retention_of).fold(self.retain_until_ns, u64::min);
            if members.size() >= self.size_max {
                self.shorten(cx);
            }
        }
        let may_drop = members.reaches_all() && cx.now_ns >= self.retain_until_ns;
        if may_drop {
            drop_seen(cx, members, replication);
        }
        if cx.limiter.replica().tidy_history(cx.now_ns) {
            // The next merge is a fork anyway, and a long retention would fill the tail again and again.
            self.shorten(cx);
            cx.counts.tail_overflows += 1;
            cx.outbox.event(ClusterEvent::TailFull);
        }
        close_segment_if_due(cx, replication, may_drop);
        // A retention that has ended is no news.
        let retain_until_ns =
            if cx.now_ns < self.retain_until_ns { self.retain_until_ns } else { 0 };
        replication.report(cx, members, retain_until_ns);
        true
    }

    /// Whether another group may forget this one, and drop its tails. That can happen to an isolated
    /// group, and to any other that is no majority of the recent members: each side may count others, and
    /// believe that it has won. It can also happen across a single broken link, because each end counts
    /// their common peers for its own side.
    fn must_retain(
        &self,
        cx: &NodeContext,
        members: &Membership,
        replication: &Replication,
    ) -> bool {
        let lasts = |since_ns| cx.elapsed_ns(since_ns) >= cx.config.forget_after_ns / 2;
        let may_have_lost = !members.reaches_all() && members.reached() * 2 <= self.recent_size.0;
        members.is_isolated()
            || (may_have_lost && lasts(members.changed_ns()))
            || replication.vectors.indirect_since_ns().any(lasts)
    }

    fn shorten(&mut self, cx: &NodeContext) {
        self.retain_until_ns = self.retain_until_ns.min(cx.now_ns + SHORT_RETENTION_NS);
    }

    /// Adds a dropped segment, so that every other node must take this node's buckets.
    fn note_unrecorded(&mut self, cx: &NodeContext, replication: &mut Replication) {
        let is_empty =
            cx.limiter.replica().vector().0.is_empty() && cx.limiter.usage().entries == 0;
        self.has_noted_unrecorded = !is_empty;
        if !is_empty {
            replication.sender.skip_segment(cx);
            cx.limiter
                .replica()
                .drop_tail(|origin, it| if origin == cx.incarnation { it.seen } else { 0 });
        }
    }
}

fn longest_retention_end_ns(cx: &NodeContext) -> u64 {
    let lasts_ns = cx.limiter.replica().lifetime_ns().max(SHORT_RETENTION_NS);
    cx.now_ns.saturating_add(lasts_ns.min(cx.config.keep_for_ns))
}

/// Drops the segments that all members have seen. The last one of a crashed process stays until its
/// rows expire, because that process may return with more of it.
fn drop_seen(cx: &NodeContext, members: &Membership, replication: &Replication) {
    let least = replication.vectors.least(members.reachable());
    cx.limiter.replica().drop_tail(|origin, own| least.of(origin).seen.min(own.seen));
}

/// While the tail cannot shrink, the segment stays open. It then grows with the keys, not with
/// time.
fn close_segment_if_due(cx: &NodeContext, replication: &mut Replication, may_drop: bool) {
    let own = cx.limiter.replica().version(cx.incarnation);
    let vectors = &replication.vectors;
    let dropped =
        vectors.merging().iter().map(|peer| vectors.of(peer).vector.of(cx.incarnation).dropped);
    // A node that has dropped the open segment keeps no further rows of it.
    let is_cut = dropped.fold(own.dropped, u64::max) > segment_start(own.seen);
    if own.seen > 0 && cx.elapsed_ns(own.active_ns) >= IDLE_NS_MAX {
        replication.sender.skip_segment(cx);
    } else if may_drop || is_cut {
        replication.close_segment(cx);
    }
}
