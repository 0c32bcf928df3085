//! What a node does while it is *saturated*, which means that a sync round is far behind: its own,
//! or that of a peer. The slow member that causes the delay may have no usage of its own, and the side
//! with the shorter timeout would close the link.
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

use std::collections::VecDeque;

use wire::peer::write_behind;

use super::flow::{FlowControl, SMALL_STEP_DELTAS, paced_peers, window};
use super::replication::BatchSender;
use crate::config::SECOND;
use crate::context::NodeContext;
use crate::link::membership::Membership;
use crate::output::encode;

/// A node that is far behind tells its peers this often.
const TELL_EVERY_NS: u64 = SECOND;
/// A node stays saturated for this long, because the next notice may wait behind batches.
const LINGER_NS: u64 = 5 * SECOND;
/// The packets and the acknowledgement of a batch cost about as much as this many deltas.
const BATCH_WEIGHT: u64 = 64;
/// Early flushes skip a late peer until its queue is this many windows long. The round alone never
/// makes such a queue.
const LATE_PEER_WINDOWS: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct Saturation {
    until_ns: u64,
    /// When this node may tell its peers again.
    tell_ns: u64,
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
    /// Decides whether the node is saturated, and tells its peers if its own round is the reason.
    pub(super) fn update(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        flow: &FlowControl,
    ) {
        // The round of a node that stalled, starts or returns says nothing about the cluster's load.
        if members.is_isolated() || cx.is_listening {
            self.tell_ns = cx.now_ns + TELL_EVERY_NS;
        }
        if flow.is_far_behind(cx) {
            self.handle_behind(cx.now_ns);
            if cx.now_ns >= self.tell_ns {
                self.tell_ns = cx.now_ns + TELL_EVERY_NS;
                members.broadcast(cx, &encode(write_behind));
            }
        }
        cx.conditions.is_saturated = cx.now_ns < self.until_ns;
    }

    /// Records that the round of this node or of a peer is far behind. A node passes on no peer's
    /// notice, or the members would keep each other saturated.
    pub(super) fn handle_behind(&mut self, now_ns: u64) {
        self.until_ns = now_ns + LINGER_NS;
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
        // The majority's heavy keys must not wait for a member that is still merging.
        let heeded = if members.is_isolated() { peers } else { members.reachable() };
        let long_queues =
            sender.queueing(cx.now_ns, heeded, 0, |ns| LATE_PEER_WINDOWS * window(ns));
        let has_room =
            in_flight < window(farthest_ns) && !flow.must_wait_for(long_queues, peers.len());
        if has_room { SMALL_STEP_DELTAS } else { 0 }
    }
}
