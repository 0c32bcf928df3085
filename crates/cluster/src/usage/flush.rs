//! Decides when to publish local usage: in each sync round, and in early flushes.
//!
//! An early flush is *awaited* if a deferred check needs it, here or at a peer. It then goes within
//! two milliseconds. Any other waits for the budget.
//!
//! A sync round begins when [`rounds`](super::rounds) says so. It goes in steps, whose times
//! [`flow`](super::flow) decides. While a round is far behind, [`saturation`](super::saturation) also
//! makes early flushes wait.

use limiter::internals::{BucketId, Delta, LedgerReader, StorePart};
use wire::peer::LedgerStep;

use super::flow::FlowControl;
use super::replication::Replication;
use super::rounds::RoundTimer;
use super::saturation::Saturation;
use crate::config::MS;
use crate::context::NodeContext;
use crate::ledger;
use crate::link::membership::Membership;
use crate::timeouts::budget_gap_ns;

/// How long an early flush waits for further buckets. An awaited one waits half as long.
pub(super) const COALESCE_NS: u64 = MS / 2;
/// The minimum time between early flushes that are not awaited.
const APART_NS: u64 = MS;
/// The flushes that may follow each other without a gap.
const BURST: u64 = 4;
/// The gap of awaited flushes. A deferred check may meet it here and at a peer, and must still fit
/// into the 8 ms that every caller waits.
const AWAITED_GAP_NS: u64 = 2 * MS;

#[derive(Debug)]
pub(crate) struct FlushSchedule {
    rounds: RoundTimer,
    pace: FlushPace,
    flow: FlowControl,
    saturation: Saturation,
}

impl FlushSchedule {
    pub(crate) fn new(cx: &mut NodeContext) -> Self {
        let rounds = RoundTimer::new(cx.config.sync_interval_ns, cx.incarnation, cx.now_ns);
        cx.conditions.next_round_ns = rounds.next_ns();
        Self {
            rounds,
            pace: FlushPace::new(),
            flow: FlowControl::default(),
            saturation: Saturation::default(),
        }
    }

    pub(crate) fn set_wall_clock(&mut self, now_ns: u64, unix_ns: u64) {
        self.rounds.set_wall_clock(now_ns, unix_ns);
    }

    /// Returns what [`Self::advance`] will return.
    pub(crate) fn is_round_due(&self, now_ns: u64) -> bool {
        now_ns >= self.rounds.next_ns()
    }

    /// Returns whether a sync interval has ended. If so, a round begins.
    pub(crate) fn advance(&mut self, cx: &mut NodeContext) -> bool {
        let is_due = self.rounds.take_round(cx.now_ns);
        if is_due {
            cx.conditions.next_round_ns = self.rounds.next_ns();
            self.flow.begin_round(cx);
        }
        is_due
    }

    /// Publishes the next step of the sync round and the early flush, if they are due.
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
    ) {
        let now_ns = cx.now_ns;
        self.rounds.set_members(members.size());
        self.pace.budget.gap_ns = budget_gap_ns(members.size());
        cx.conditions.ack_delay_ns = ack_delay_max_ns(members.size());
        self.flow.review(cx);
        self.saturation.update(cx, members, &self.flow);
        self.flow.observe(cx, members, replication);
        if let Some((from, mut deltas_max)) = self.flow.due_step(now_ns) {
            if self.rounds.is_in_step(now_ns) {
                deltas_max = deltas_max.min(self.rounds.heavy_deltas());
            }
            self.step_round(cx, members, replication, (from, deltas_max));
            if self.flow.round_len() >= self.rounds.heavy_deltas() {
                self.flow.pause(self.rounds.leave_step(now_ns));
                cx.conditions.next_round_ns = self.rounds.next_ns();
            }
        }
        let room = self.saturation.flush_room(cx, members, replication.sender(), &self.flow);
        let is_awaited = self.plan_early(cx, replication, room);
        if self.pace.take_early(now_ns, is_awaited) {
            let seq = replication.sender().next_seq();
            let deltas_before = cx.counts.deltas_sent;
            if flush_early(cx, members, replication, room) {
                self.saturation.note_flush(seq, cx.counts.deltas_sent - deltas_before);
                self.pace.spend_early(now_ns);
                cx.conditions.early_from_ns = self.pace.early_from_ns(false);
            }
            // Some buckets could not go yet, or requested a flush in the meantime.
            self.plan_early(cx, replication, room);
        }
    }

    /// Handles a peer's notice that its round is far behind.
    pub(crate) fn handle_behind(&mut self, now_ns: u64) {
        self.saturation.handle_behind(now_ns);
    }

    /// Runs a whole sync round now.
    pub(crate) fn flush_all(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
    ) {
        self.step_round(cx, members, replication, (StorePart::START, usize::MAX));
    }

    pub(crate) fn due_ns(&self) -> u64 {
        let step_ns = self.flow.due_ns();
        step_ns.into_iter().chain(self.pace.early_ns).fold(self.rounds.next_ns(), u64::min)
    }

    /// See [`FlowControl::behind_ns`].
    pub(crate) fn behind_ns(&self, cx: &NodeContext) -> u64 {
        self.flow.behind_ns(cx)
    }

    /// Plans the early flush, if one is needed. Returns whether it is awaited.
    fn plan_early(&mut self, cx: &NodeContext, replication: &Replication, room: usize) -> bool {
        let flushes = &cx.limiter.sync_state().flushes;
        let is_awaited = replication.acks.is_awaited() || flushes.is_early_awaited();
        if replication.acks.is_withholding() {
            // The peer has coalesced its checks already. This needs no room, or two nodes could each
            // wait for the other's acknowledgement.
            self.pace.request_early(cx.now_ns, is_awaited);
        } else if room > 0 && flushes.has_early() {
            let coalesce_ns = if is_awaited { COALESCE_NS / 2 } else { COALESCE_NS };
            self.pace.request_early(cx.now_ns + coalesce_ns, is_awaited);
        }
        is_awaited
    }

    fn step_round(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        replication: &mut Replication,
        step: (StorePart, usize),
    ) {
        flush_ledger(cx, members, replication);
        let is_stable = replication.is_stable(cx, members);
        let mut deltas = Vec::with_capacity(self.flow.last_step_len() * 5 / 4);
        let rest = cx.limiter.replica().collect_due(cx.now_ns, is_stable, step, &mut deltas);
        self.flow.note_step(cx.now_ns, deltas.len(), rest);
        replication.publish(cx, members, deltas);
    }
}

/// Returns the longest time for which one of `members` withholds an acknowledgement, in
/// nanoseconds. Its next flush is one gap of the budget away. A second gap allows for a late timer.
pub fn ack_delay_max_ns(members: usize) -> u64 {
    2 * budget_gap_ns(members)
}

/// Publishes everything that should not wait for the sync round, and frees the withheld
/// acknowledgements. Of the queued buckets, it takes at most `room`. Returns whether there was anything.
fn flush_early(
    cx: &mut NodeContext,
    members: &Membership,
    replication: &mut Replication,
    room: usize,
) -> bool {
    let has_sent = flush_ledger(cx, members, replication);
    let mut deltas = collect_urgent(cx, &replication.acks.take_urgent());
    cx.counts.forced += u64::from(!deltas.is_empty());
    cx.limiter.replica().collect_early(cx.now_ns, room, &mut deltas);
    replication.publish(cx, members, deltas) || has_sent
}

/// Sends the ledger's changes together with the usage of their buckets, in the order that
/// [`limiter::internals::LedgerHandle`] requires. Returns whether there were any.
fn flush_ledger(cx: &mut NodeContext, members: &Membership, replication: &mut Replication) -> bool {
    cx.limiter.sync_state().flushes.clear_request();
    let ledger = cx.limiter.ledger();
    if !ledger.has_changes_for_peers() {
        return false;
    }
    let new = ledger.take_new(LedgerReader::Peers);
    let deltas = collect_urgent(cx, &ledger.take_buckets());
    let [before, after] = match deltas.is_empty() {
        true => [LedgerStep::Changes; 2],
        false => [LedgerStep::BeforeUsage, LedgerStep::AfterUsage],
    };
    ledger::send_changed(cx, members, before);
    replication.publish(cx, members, deltas);
    ledger::broadcast(cx, members, after, &new);
    true
}

/// Collects the usage of `buckets` outside the schedule, even if they have batches in flight.
pub(crate) fn collect_urgent(cx: &NodeContext, buckets: &[BucketId]) -> Vec<Delta> {
    let mut deltas = Vec::new();
    cx.limiter.replica().collect_forced(cx.now_ns, buckets, &mut deltas);
    deltas
}

/// The timing of early flushes.
#[derive(Debug)]
struct FlushPace {
    /// When the next early flush is planned, if any.
    early_ns: Option<u64>,
    last_early_ns: Option<u64>,
    budget: FlushBucket,
    /// Bounds all early flushes together.
    bound: FlushBucket,
}

impl FlushPace {
    fn new() -> Self {
        Self {
            early_ns: None,
            last_early_ns: None,
            budget: FlushBucket { gap_ns: budget_gap_ns(1), full_ns: 0 },
            bound: FlushBucket { gap_ns: AWAITED_GAP_NS, full_ns: 0 },
        }
    }

    /// Plans an early flush from `wanted_ns` on, unless an earlier one is planned.
    fn request_early(&mut self, wanted_ns: u64, is_awaited: bool) {
        let at_ns = wanted_ns.max(self.early_from_ns(is_awaited));
        self.early_ns = Some(self.early_ns.map_or(at_ns, |planned_ns| planned_ns.min(at_ns)));
    }

    /// Returns whether an early flush is due and allowed.
    fn take_early(&mut self, now_ns: u64, is_awaited: bool) -> bool {
        if self.early_ns.is_none_or(|at_ns| now_ns < at_ns) {
            return false;
        }
        let from_ns = self.early_from_ns(is_awaited);
        self.early_ns = (from_ns > now_ns).then_some(from_ns);
        self.early_ns.is_none()
    }

    /// Returns the earliest time of the next early flush.
    fn early_from_ns(&self, is_awaited: bool) -> u64 {
        if is_awaited {
            return self.bound.free_ns();
        }
        let apart_ns = self.last_early_ns.map_or(0, |last_ns| last_ns + APART_NS);
        apart_ns.max(self.budget.free_ns()).max(self.bound.free_ns())
    }

    /// Accounts for an early flush. An awaited one leaves an empty budget without debt.
    fn spend_early(&mut self, now_ns: u64) {
        self.last_early_ns = Some(now_ns);
        self.bound.spend(now_ns);
        if self.budget.free_ns() <= now_ns {
            self.budget.spend(now_ns);
        }
    }
}

/// A token bucket of [`BURST`] flushes that regains one per gap.
#[derive(Debug)]
struct FlushBucket {
    gap_ns: u64,
    full_ns: u64,
}

impl FlushBucket {
    /// Returns when the bucket allows the next flush.
    fn free_ns(&self) -> u64 {
        self.full_ns.saturating_sub((BURST - 1) * self.gap_ns)
    }

    fn spend(&mut self, now_ns: u64) {
        self.full_ns = self.full_ns.max(now_ns) + self.gap_ns;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::SECOND;

    /// Requests early flushes for two seconds, and returns their times in tenths of a millisecond.
    fn early_flushes(is_awaited: bool) -> Vec<u64> {
        let mut pace = FlushPace::new();
        let is_sent = |step: &u64| {
            let now_ns = SECOND + step * MS / 10;
            pace.request_early(now_ns + COALESCE_NS, is_awaited);
            let is_due = pace.take_early(now_ns, is_awaited);
            if is_due {
                pace.spend_early(now_ns);
            }
            is_due
        };
        (0..20_000).filter(is_sent).collect()
    }

    #[test]
    fn early_flushes_coalesce_and_keep_within_the_budget() {
        let sent = early_flushes(false);
        assert_eq!(sent[..5], [5, 15, 25, 35, 105]);
        assert!(sent[5..].windows(2).all(|pair| pair[1] - pair[0] == 100));
    }

    #[test]
    fn awaited_flushes_never_wait_for_the_budget_and_are_bounded() {
        let sent = early_flushes(true);
        assert!(sent.windows(2).all(|pair| pair[1] - pair[0] <= 20));
        assert_eq!(sent.iter().filter(|step| **step >= 10_000).count(), 500);
    }
}
