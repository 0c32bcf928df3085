//! The environment in which every component runs. It contains no protocol state.

use std::sync::Arc;

use limiter::Limiter;
use limiter::internals::{Conditions, Delta, Members};

use crate::config::{MS, NodeSettings};
use crate::output::Outbox;
use crate::status::Counts;
use crate::timeouts::PeerTimeouts;

/// A periodic frame may be this much early or late, to share a packet with a sync round.
pub(crate) const ROUND_SLACK_NS: u64 = 110 * MS;

#[derive(Debug)]
pub(crate) struct NodeContext {
    pub(crate) config: NodeSettings,
    /// The random, nonzero id of this run of the node.
    pub(crate) incarnation: u64,
    pub(crate) limiter: Arc<Limiter>,
    /// The time of the input that the node is handling.
    pub(crate) now_ns: u64,
    /// Whether a sync round begins in this poll.
    pub(crate) begins_round: bool,
    /// Whether the node has stalled, and [does not know yet](crate::partition::stall) if its peers have
    /// given up on it.
    pub(crate) is_listening: bool,
    /// Whether the plan has a concurrency limit, so that frames need [stamps](crate::link::stamps).
    pub(crate) has_slots: bool,
    /// The linked peers that have other quotas or customers in some limit.
    pub(crate) differing_peers: Members,
    /// The components fill this in. It takes effect with [`Self::publish_conditions`].
    pub(crate) conditions: Conditions,
    pub(crate) outbox: Outbox,
    pub(crate) counts: Counts,
    pub(crate) spare_deltas: SpareDeltas,
}

impl NodeContext {
    /// Returns the timeouts in force, which are longer while this node is saturated.
    pub(crate) fn timeouts(&self) -> PeerTimeouts {
        let usual = self.usual_timeouts();
        if self.conditions.is_saturated { usual.extended() } else { usual }
    }

    /// Returns the timeouts of a node that is not saturated. Any peer may have those.
    pub(crate) fn usual_timeouts(&self) -> PeerTimeouts {
        PeerTimeouts::new(self.config.failure_timeout_ns)
    }

    /// Hands the conditions to the buckets. Every input begins with this, and every poll ends with it.
    pub(crate) fn publish_conditions(&self) {
        self.limiter.sync_state().conditions.store(self.conditions);
    }

    /// Returns whether checks still use the view of a restart's old process.
    pub(crate) fn has_inherited_view(&self) -> bool {
        self.limiter.sync_state().conditions.inherited_missing(self.now_ns).is_some()
    }

    /// Returns whether to send a periodic frame that is planned for `planned_ns`. On its own, it
    /// would cost each link a packet and an acknowledgement.
    pub(crate) fn is_due_with_round(&self, planned_ns: u64) -> bool {
        match self.begins_round {
            true => self.now_ns + ROUND_SLACK_NS >= planned_ns,
            false => self.now_ns >= planned_ns + ROUND_SLACK_NS,
        }
    }

    /// Returns the time since `since_ns`. It saturates, because the caller reports link activity
    /// with the time of arrival, which may precede an earlier input.
    pub(crate) fn elapsed_ns(&self, since_ns: u64) -> u64 {
        self.now_ns.saturating_sub(since_ns)
    }
}

/// An emptied list of deltas, for the next batch. The allocator soon returns a list of that size to
/// the kernel, so a new one would cost page faults and cache misses.
#[derive(Debug, Default)]
pub(crate) struct SpareDeltas(Vec<Delta>);

impl SpareDeltas {
    /// A list that has outgrown the steps of a sync round is not kept.
    const CAPACITY_MAX: usize = 4_096;

    pub(crate) fn take(&mut self) -> Vec<Delta> {
        std::mem::take(&mut self.0)
    }

    pub(crate) fn put(&mut self, mut list: Vec<Delta>) {
        if (self.0.capacity()..=Self::CAPACITY_MAX).contains(&list.capacity()) {
            list.clear();
            self.0 = list;
        }
    }
}
