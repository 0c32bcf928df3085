//! Sends *advisory flushes*: the usage of keys that have spent a good part of what is left within their overdraft.
//!
//! A caller that a load balancer sends from host to host would otherwise get an overdraft on each before the
//! next sync round. No check waits for such a flush, and an honest page causes one too. They therefore have
//! a small budget of their own, in packets, which costs a node the same CPU time in a cluster of any size.

use super::flush::{COALESCE_NS, collect_urgent};
use super::replication::Replication;
use crate::config::SECOND;
use crate::context::NodeContext;
use crate::link::membership::Membership;

/// The budget regains one packet in this time. A flush takes one packet for each peer.
const PACKET_GAP_NS: u64 = SECOND / 50;
/// The budget saves up for this long, which suffices for one caller's whole burst.
const SAVED_NS: u64 = SECOND;

#[derive(Debug, Default)]
pub(crate) struct AdvisoryFlushes {
    /// When the next one is planned, if any.
    planned_ns: Option<u64>,
    /// When the budget is full again.
    full_ns: u64,
}

impl AdvisoryFlushes {
    /// Plans the next flush, and sends it once it is due.
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
        is_sampling: bool,
    ) {
        // An overloaded node must send fewer deltas, and a partition holds light usage back.
        let is_overloaded = is_sampling || cx.conditions.is_congested || cx.conditions.is_saturated;
        cx.conditions.takes_advice = members.is_whole() && !is_overloaded;
        let flushes = &cx.limiter.sync_state().flushes;
        if !flushes.has_advised() {
            return;
        }
        // A sync round carries those buckets anyway.
        if cx.begins_round || !cx.conditions.takes_advice {
            flushes.take_advised();
            self.planned_ns = None;
            return;
        }
        let free_ns = self.full_ns.saturating_sub(SAVED_NS);
        let planned_ns = *self.planned_ns.get_or_insert(free_ns.max(cx.now_ns + COALESCE_NS));
        if cx.now_ns < planned_ns {
            return;
        }
        self.planned_ns = None;
        let deltas = collect_urgent(cx, &flushes.take_advised());
        if replication.publish(cx, members, deltas) {
            let packets = members.linked().len() as u64;
            self.full_ns = self.full_ns.max(cx.now_ns) + packets * PACKET_GAP_NS;
        }
    }

    pub(crate) fn due_ns(&self) -> Option<u64> {
        self.planned_ns
    }
}
