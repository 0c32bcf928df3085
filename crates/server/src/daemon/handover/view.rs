//! The old process's view of its cluster, with which the new one goes on until it has rejoined.

use serde::{Deserialize, Serialize};
use serving::host::clock;
use serving::node::Node;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ClusterView {
    members: usize,
    reached: usize,
    isolated: bool,
}

impl ClusterView {
    /// A status never shows an inherited view, so a second restart cannot prolong one.
    pub(super) fn of(status: &cluster::Status) -> Self {
        Self { members: status.members, reached: status.reached, isolated: status.isolated }
    }

    /// Lets `node` go on with this view. An isolated process has nothing to pass on.
    pub(super) fn pass_to(self, node: &Node) {
        if node.member().is_some() && !self.isolated {
            let missing = self.members.saturating_sub(self.reached);
            node.limiter().sync_state().conditions.inherit_view(clock::node_ns(), missing);
        }
    }
}
