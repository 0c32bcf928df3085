//! Flow control: when a sync round may take its next step.
//!
//! Admitting a new key costs one node less than applying it costs all others. Without flow control,
//! a flood queues batches until deferred checks time out behind them, and then until peers are lost.
//!
//! | while | the next step |
//! |---|---|
//! | most peers have a queue | waits for them |
//! | one peer is slow | follows after a fixed gap, so a sick host cannot stop the others |
//! | the round is behind its schedule | follows at once |
//! | otherwise | is small, and leaves a gap in which this node and its peers answer checks |

use super::replication::Replication;
use crate::config::MS;
use crate::context::NodeContext;
use crate::link::membership::Membership;
use crate::timeouts::budget_gap_ns;

/// A step ends after this many deltas, which take about 25 kB, and a peer about a millisecond.
const STEP_DELTAS: usize = 1_024;
/// A check hardly notices a step of this size ahead of it, whether it needs the CPU or the link.
const SMALL_STEP_DELTAS: usize = 256;
/// Any large round makes a brief queue. Only one that lasts this long shows that a peer is slow.
const LASTING_NS: u64 = 50 * MS;
/// A slow peer gets one step in this time from all members together: 100,000 deltas a second.
const SLOW_GAP_NS: u64 = 10 * MS;

#[derive(Debug, Default)]
pub(super) struct FlowControl {
    round_ns: u64,
    /// Whether the node has dropped usage since the round before, and the counter that shows it. New
    /// keys then take the peers longest, so even a short round spreads over the interval.
    overflows: bool,
    gaps: u64,
    last_step_ns: u64,
    /// The deltas of the last step, of this round so far, and of the round before.
    last_step_len: usize,
    round_len: usize,
    last_round_len: usize,
    gap_ns: u64,
    pub(super) step_deltas: usize,
}

impl FlowControl {
    pub(super) fn begin_round(&mut self, cx: &NodeContext) {
        let gaps = cx.limiter.replica().gap_changes(cx.now_ns);
        (self.round_ns, self.overflows, self.gaps) = (cx.now_ns, gaps != self.gaps, gaps);
        self.last_round_len = std::mem::take(&mut self.round_len);
    }

    pub(super) fn note_step(&mut self, now_ns: u64, deltas: usize) {
        (self.last_step_ns, self.last_step_len) = (now_ns, deltas);
        self.round_len += deltas;
    }

    /// Returns the time of the next step, or `u64::MAX` if that waits for acknowledgements.
    pub(super) fn step_ns(&self) -> u64 {
        if self.gap_ns == 0 { 0 } else { self.last_step_ns.saturating_add(self.gap_ns) }
    }

    /// Chooses the gap and the size of the next step. A lasting queue also holds back the early flushes of new keys.
    pub(super) fn observe(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &Replication,
    ) {
        let is_congested = |for_ns| replication.sender().is_congested(cx.now_ns, members, for_ns);
        let has_slow_peer = replication.sender().has_slow_peer(cx, members, LASTING_NS);
        cx.conditions.is_congested = has_slow_peer || is_congested(LASTING_NS);
        // The last quarter of the interval lets a large round end in time.
        let span_ns = cx.config.sync_interval_ns / 4 * 3;
        let has_time = cx.elapsed_ns(self.round_ns) < span_ns;
        (self.gap_ns, self.step_deltas) = if is_congested(0) {
            (u64::MAX, 0)
        } else if has_slow_peer {
            (SLOW_GAP_NS * members.reachable().len() as u64, STEP_DELTAS)
        } else if has_time {
            let round_len = self.last_round_len.max(self.round_len).max(1);
            let even_ns = span_ns * self.last_step_len as u64 / round_len as u64;
            let left_ns = (self.round_ns + span_ns).saturating_sub(self.last_step_ns);
            let most_ns = if self.overflows { u64::MAX } else { budget_gap_ns(members.size()) / 4 };
            (even_ns.min(left_ns).min(most_ns), SMALL_STEP_DELTAS)
        } else {
            (0, STEP_DELTAS)
        };
    }
}
