//! Decides for how long the limiter marks the limits in which a peer may have forgotten usage.
//!
//! While a mark lasts, no merge lowers this node's usage without a row or a reset that explains it. That
//! can undo a refund, so the marks end as soon as the members *agree*: they have the same limits, and
//! have sent each other what the difference has cost them.

use crate::config::SECOND;
use crate::context::NodeContext;
use crate::link::limits::LimitTables;
use crate::link::membership::Membership;
use crate::repair::merge::{Merges, RepairQueues};

/// The members must agree for this long, since a reload lists its buckets for repair with a delay.
const AGREED_NS: u64 = 5 * SECOND;

#[derive(Debug, Default)]
pub(crate) struct Agreement {
    since_ns: Option<u64>,
}

impl Agreement {
    /// Call this once per report, on a synced node.
    pub(crate) fn review(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        limits: &LimitTables,
        (merges, repairs): (&Merges, &RepairQueues),
    ) {
        let replica = cx.limiter.replica();
        // The first merge with a peer can still ask for its quotas, so it needs no mark of that link.
        for peer in members.linked().minus(merges.behind()).iter() {
            replica.mark_forgetful_peer(cx.now_ns, limits.other_quotas(peer).into_iter());
        }
        let is_equal = |peer| limits.other_quotas(peer).is_empty();
        // A node that is alone has given its usage to nobody.
        let agrees = members.size() > 1
            && members.reaches_all()
            && members.linked().iter().all(is_equal)
            && merges.is_idle()
            && repairs.is_idle();
        self.since_ns =
            agrees.then(|| self.since_ns.unwrap_or(cx.now_ns).max(members.changed_ns()));
        if self.since_ns.take_if(|since_ns| cx.elapsed_ns(*since_ns) >= AGREED_NS).is_some() {
            replica.clear_forgetful_marks();
        }
    }
}
