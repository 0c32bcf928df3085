//! Flow control: when a sync round may take its next step.
//!
//! Admitting a new key costs one node less than applying it costs all others. Without flow control,
//! a flood queues batches until deferred checks time out behind them, and then until peers are lost.
//!
//! | while | the next step |
//! |---|---|
//! | a peer has a queue | waits for it |
//! | the round is behind its schedule | follows at once |
//! | otherwise | is small, and leaves a gap in which this node and its peers answer checks |
//!
//! Usage thus waits in its buckets, and not on the links. There, all checks of a key add up to one
//! delta, and light usage expires. A heavy key needs no round: its early flushes meet a short queue.

use limiter::internals::{Members, StorePart};

use super::replication::Replication;
use crate::config::MS;
use crate::context::NodeContext;
use crate::link::membership::Membership;
use crate::timeouts::budget_gap_ns;

/// The deltas that all members together let wait at one peer, before their next steps. Even a host
/// that is short of CPU applies them well within the failure timeout.
const QUEUED_DELTAS_MAX: u64 = 4_096;
/// A healthy peer takes about this long for a delta. A round trip adds that many to its queue, because
/// those are only on their way.
const DELTA_NS: u64 = 2_000;
/// A step ends after this many deltas, which take about 25 kB, and a peer under a millisecond.
const STEP_DELTAS: usize = 1_024;
/// A check hardly notices a step of this size ahead of it, whether it needs the CPU or the link.
/// Half of this costs a peer a third more CPU per delta, and twice as much doubles the p99 of checks.
pub(super) const SMALL_STEP_DELTAS: usize = 512;
/// Any large round makes a brief queue. Only one that lasts this long shows that a peer is slow.
const LASTING_NS: u64 = 50 * MS;
/// A round that is behind reviews the usage that it holds back this often.
const REVIEW_EVERY_NS: u64 = 200 * MS;
/// A review reads the store in this many slices, and at most one per poll. A host that is short of
/// CPU thus reviews less often, instead of doing nothing else.
const REVIEW_SLICES: usize = 16;

#[derive(Debug, Default)]
pub(super) struct FlowControl {
    /// When the latest round began.
    round_ns: u64,
    /// Where that round resumes, if it is unfinished.
    round_from: Option<StorePart>,
    /// How long the last complete round took.
    last_round_ns: u64,
    /// Whether the node has dropped usage since the round before, and the counter that shows it. New
    /// keys then take the peers longest, so even a short round spreads over the interval.
    overflows: bool,
    gaps: u64,
    last_step_ns: u64,
    paused_until_ns: u64,
    /// The deltas of the last step, of this round so far, and of the round before.
    last_step_len: usize,
    round_len: usize,
    last_round_len: usize,
    /// When the next slice of the usage that waits for this round is reviewed, and where it begins.
    review_ns: u64,
    review_from: StorePart,
    /// Whether that usage was about to fill the hot buckets of the last slice.
    is_crowded: bool,
    /// The time from the last step to the next. `None` means that it waits for acknowledgements.
    gap_ns: Option<u64>,
    step_deltas: usize,
}

impl FlowControl {
    /// Begins a round. An unfinished one continues as the new one.
    pub(super) fn begin_round(&mut self, cx: &NodeContext) {
        if self.round_from.is_some() {
            return;
        }
        let gaps = cx.limiter.replica().gap_changes(cx.now_ns);
        (self.round_ns, self.overflows, self.gaps) = (cx.now_ns, gaps != self.gaps, gaps);
        self.round_from = Some(StorePart::START);
        self.last_round_len = std::mem::take(&mut self.round_len);
        self.review_ns = cx.now_ns.saturating_add(cx.config.sync_interval_ns);
        self.is_crowded = false;
    }

    /// Records a step of so many `deltas`. `rest` is where the round resumes, if it is unfinished.
    pub(super) fn note_step(&mut self, now_ns: u64, deltas: usize, rest: Option<StorePart>) {
        (self.last_step_ns, self.last_step_len) = (now_ns, deltas);
        self.round_len += deltas;
        // A node that leaves also flushes between rounds.
        if self.round_from.is_some() && rest.is_none() {
            self.last_round_ns = now_ns.saturating_sub(self.round_ns);
        }
        self.round_from = rest;
    }

    /// Returns the deltas of the last step, which predict those of the next.
    pub(super) fn last_step_len(&self) -> usize {
        self.last_step_len
    }

    /// Returns the deltas of the current round so far.
    pub(super) fn round_len(&self) -> usize {
        self.round_len
    }

    /// Lets the next step wait until `until_ns`.
    pub(super) fn pause(&mut self, until_ns: u64) {
        self.paused_until_ns = until_ns;
    }

    /// Returns by how much the current round, or else the last one, has exceeded the sync interval.
    pub(super) fn behind_ns(&self, cx: &NodeContext) -> u64 {
        self.running_ns(cx).max(self.last_round_ns).saturating_sub(cx.config.sync_interval_ns)
    }

    /// Returns whether the current round is so late that it saturates the cluster.
    pub(super) fn is_far_behind(&self, cx: &NodeContext) -> bool {
        let behind_ns = self.running_ns(cx).saturating_sub(cx.config.sync_interval_ns);
        behind_ns >= cx.usual_timeouts().saturated_ns()
    }

    /// Returns the age of the unfinished round, or 0.
    fn running_ns(&self, cx: &NodeContext) -> u64 {
        self.round_from.map_or(0, |_| cx.elapsed_ns(self.round_ns))
    }

    /// Returns the start and the size of the next step, if that is due.
    pub(super) fn due_step(&self, now_ns: u64) -> Option<(StorePart, usize)> {
        let from = self.round_from?;
        (self.step_ns()? <= now_ns).then_some((from, self.step_deltas))
    }

    /// Returns when an unfinished round needs the next poll.
    pub(super) fn due_ns(&self) -> Option<u64> {
        self.round_from.map(|_| self.step_ns().unwrap_or(self.review_ns))
    }

    fn step_ns(&self) -> Option<u64> {
        self.gap_ns.map(|gap_ns| self.paused_until_ns.max(self.last_step_ns + gap_ns))
    }

    /// Lets the light usage of a round that is behind expire, if that is due.
    pub(super) fn review(&mut self, cx: &mut NodeContext) {
        if self.round_from.is_none() || cx.now_ns < self.review_ns {
            return;
        }
        let review = cx.limiter.replica().review_unsent(cx.now_ns, self.review_from, REVIEW_SLICES);
        cx.counts.deltas_expired += review.expired;
        self.is_crowded = review.is_crowded;
        self.review_from = review.next;
        self.review_ns = cx.now_ns + REVIEW_EVERY_NS / REVIEW_SLICES as u64;
    }

    /// Chooses the gap and the size of the next step. It also tells the buckets whether the peers
    /// are behind.
    pub(super) fn observe(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &Replication,
    ) {
        let peers = paced_peers(cx, members);
        let window = |round_trip_ns| window(peers.len(), round_trip_ns);
        let queueing = |for_ns| replication.sender().queueing(cx.now_ns, peers, for_ns, window);
        let must_wait = self.must_wait_for(queueing(0), peers.len());
        cx.conditions.is_congested = self.behind_ns(cx) > 0 || !queueing(LASTING_NS).is_empty();

        // The last quarter of the interval lets a large round end in time.
        let span_ns = cx.config.sync_interval_ns / 4 * 3;
        let has_time = cx.elapsed_ns(self.round_ns) < span_ns;
        (self.gap_ns, self.step_deltas) = if must_wait {
            (None, 0)
        } else if has_time {
            (Some(self.even_gap_ns(span_ns, members)), SMALL_STEP_DELTAS)
        } else {
            // Many members' large steps would add up to a long queue.
            (Some(0), if window(0) >= STEP_DELTAS as u64 { STEP_DELTAS } else { SMALL_STEP_DELTAS })
        };
    }

    /// Returns whether this node waits for the `queueing` ones among so many `peers`.
    pub(super) fn must_wait_for(&self, queueing: Members, peers: usize) -> bool {
        // One sick host must not make all others run out of hot buckets. Better to lose that host.
        let tolerated = if self.is_crowded { (peers / 2).max(1) } else { 0 };
        queueing.len() > tolerated
    }

    /// Returns the gap that spreads the round over at most `span_ns`.
    fn even_gap_ns(&self, span_ns: u64, members: &Membership) -> u64 {
        let round_len = self.last_round_len.max(self.round_len).max(1);
        let even_ns = span_ns * self.last_step_len as u64 / round_len as u64;
        let left_ns = (self.round_ns + span_ns).saturating_sub(self.last_step_ns);
        let most_ns = if self.overflows { u64::MAX } else { budget_gap_ns(members.size()) / 2 };
        even_ns.min(left_ns).min(most_ns)
    }
}

/// Returns the peers whose queues a round heeds. A slow member could never return during a flood
/// unless it counts while it merges. Its link outlasts a long silence then, but the round does not wait.
pub(super) fn paced_peers(cx: &NodeContext, members: &Membership) -> Members {
    let is_heard =
        |peer: &u8| cx.elapsed_ns(members.link(*peer).heard_ns) <= cx.timeouts().failure_ns();
    members.linked_members().iter().filter(is_heard).collect()
}

/// Returns how many deltas one of so many `peers` may leave unacknowledged. That is more than one
/// step, which ends only with a whole shard, so that the next need not wait for it.
pub(super) fn window(peers: usize, round_trip_ns: u64) -> u64 {
    let of_all = QUEUED_DELTAS_MAX + round_trip_ns / DELTA_NS;
    (of_all / peers.max(1) as u64).max(SMALL_STEP_DELTAS as u64 * 3 / 2)
}
