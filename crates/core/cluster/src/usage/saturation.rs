//! What a node does while it is *saturated*, which means that its sync round is far behind.
//!
//! [Flow control](super::flow) alone does not keep such a cluster whole. The longer a round takes,
//! the more keys use up their shares and need early flushes. And a partition makes every check and
//! every delta more expensive, so one lost member can split all others.
//!
//! | a saturated node | so that |
//! |---|---|
//! | has longer timeouts | members that are short of CPU keep each other |
//! | relies on `when_late` for keys with half their burst left | claims and earmarks do not multiply the deltas |
//! | gives its early flushes a window | the queues at its peers stay bounded |
//! | holds its round back during a merge | a lost member returns before the backlog moves |

use std::collections::VecDeque;

use super::flow::{FlowControl, SMALL_STEP_DELTAS, paced_peers, window};
use super::replication::BatchSender;
use crate::config::SECOND;
use crate::context::NodeContext;
use crate::link::membership::Membership;

/// A node stays saturated for this long after it has caught up, because its peers may not have.
const LINGER_NS: u64 = 5 * SECOND;
/// The packets and the acknowledgement of a batch cost about as much as this many deltas.
const BATCH_WEIGHT: u64 = 64;
/// Early flushes skip a late peer until its queue is this many windows long. The round alone never
/// makes such a queue.
const LATE_PEER_WINDOWS: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct Saturation {
    until_ns: u64,
    /// The early flushes that some awaited peer has yet to acknowledge, oldest first.
    in_flight: VecDeque<SentFlush>,
}

#[derive(Debug)]
struct SentFlush {
    seq: u64,
    /// Its cost at a peer, in deltas.
    weight: u64,
}

impl Saturation {
    /// Takes the delay of the sync round, and decides whether the node is saturated.
    pub(super) fn update(&mut self, cx: &mut NodeContext, behind_ns: u64) {
        if behind_ns >= cx.usual_timeouts().saturated_ns() {
            self.until_ns = cx.now_ns + LINGER_NS;
        }
        cx.conditions.is_saturated = cx.now_ns < self.until_ns;
    }

    /// Records an early flush of so many `deltas`, which began with the batch `seq`.
    pub(super) fn note_flush(&mut self, seq: u64, deltas: u64) {
        if deltas > 0 {
            self.in_flight.push_back(SentFlush { seq, weight: deltas + BATCH_WEIGHT });
        }
    }

    /// Returns how many buckets the next early flush may take.
    pub(super) fn flush_room(
        &mut self,
        cx: &NodeContext,
        members: &Membership,
        sender: &BatchSender,
        flow: &FlowControl,
    ) -> usize {
        while self.in_flight.pop_front_if(|it| it.seq < sender.log().freed_end()).is_some() {}
        // In a healthy cluster, a paused or dead peer must not delay the heavy keys.
        if !cx.conditions.is_saturated {
            return usize::MAX;
        }
        let peers = paced_peers(cx, members);
        let window = |round_trip_ns| window(peers.len(), round_trip_ns);
        let farthest_ns = peers.iter().map(|peer| sender.distance_ns(peer)).max().unwrap_or(0);
        let in_flight: u64 = self.in_flight.iter().map(|it| it.weight).sum();
        let long_queues = sender.queueing(cx.now_ns, peers, 0, |ns| LATE_PEER_WINDOWS * window(ns));
        let has_room =
            in_flight < window(farthest_ns) && !flow.must_wait_for(long_queues, peers.len());
        if has_room { SMALL_STEP_DELTAS } else { 0 }
    }
}

/// Returns whether the round waits for a member that is merging, with this node or another. That
/// member cannot apply batches yet, so they would only add to its merges.
pub(super) fn holds_round(cx: &NodeContext, members: &Membership) -> bool {
    // A member that keeps crashing is on probation, and must not stop the rounds for good.
    let is_merging = |peer| cx.now_ns >= members.link(peer).probation_until_ns;
    cx.conditions.is_saturated
        && paced_peers(cx, members).minus(members.reachable()).iter().any(is_merging)
}
