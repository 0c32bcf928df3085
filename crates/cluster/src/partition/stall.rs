//! What a node does after it has itself stalled for longer than the failure timeout.
//!
//! Its peers have been silent only because it has not read their frames. They may have given up on it,
//! or have stalled too, as all guests of a busy host do. So it first *listens*: every peer gets its
//! timeouts anew, and no partition begins unless one of those ends or a peer closes its link.
//!
//! The frames that have queued up say nothing about the present. Until it has heard every reachable peer
//! after those, the node therefore decides as it did during the stall: as if it were alone. The
//! peers may even have forgotten it, so `when_isolated` applies.

use limiter::internals::Members;

use crate::context::NodeContext;
use crate::link::membership::{Membership, PeerLink};

#[derive(Debug)]
pub(crate) struct StallWatch {
    /// When the node last handled an input.
    ran_ns: u64,
    /// When the stall ended after which the node last began to listen, or 0.
    resumed_ns: u64,
    is_listening: bool,
}

impl StallWatch {
    pub(crate) fn new(cx: &mut NodeContext) -> Self {
        let watch = Self { ran_ns: cx.now_ns, resumed_ns: 0, is_listening: false };
        watch.renew_lease(cx);
        watch
    }

    /// Notes that the node runs. Call this before each input.
    pub(crate) fn advance(&mut self, cx: &mut NodeContext, members: &Membership) {
        let has_stalled = cx.elapsed_ns(self.ran_ns) > cx.timeouts().failure_ns();
        self.ran_ns = self.ran_ns.max(cx.now_ns);
        // A node that keeps stalling must still notice a real cut, so only one stall in a row counts.
        let has_heard_all = || members.links().all(|(_, link)| link.heard_ns >= self.resumed_ns);
        if has_stalled && !self.is_listening && has_heard_all() {
            self.resumed_ns = cx.now_ns;
            self.is_listening = true;
        }
        self.update(cx, members);
    }

    /// Stops listening if no reachable peer is in doubt any more.
    pub(crate) fn update(&mut self, cx: &mut NodeContext, members: &Membership) {
        if self.is_listening {
            let drained_ns = self.resumed_ns + cx.usual_timeouts().suspect_ns();
            let is_in_doubt =
                |link: &PeerLink| link.since_ns < self.resumed_ns && link.heard_ns < drained_ns;
            self.is_listening = members.reachable().iter().any(|it| is_in_doubt(members.link(it)));
        }
        cx.conditions.may_be_isolated =
            self.is_listening && members.is_isolated_with(Members::EMPTY);
        self.renew_lease(cx);
    }

    /// Returns the time before which no peer's silence counts.
    pub(crate) fn resumed_ns(&self) -> u64 {
        self.resumed_ns
    }

    /// Shows the limiter whether the node can rely on its view of the cluster.
    fn renew_lease(&self, cx: &mut NodeContext) {
        cx.is_listening = self.is_listening;
        let until_ns = cx.now_ns.saturating_add(cx.timeouts().failure_ns());
        cx.conditions.alive_until_ns = if self.is_listening { 0 } else { until_ns };
        cx.publish_conditions();
    }
}
