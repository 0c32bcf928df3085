//! The pacer's state machine, which counts waiting callers and schedules the first one's turn.
//!
//! It does no I/O and reads no clock. Times are nanoseconds since the pacer was created.

use limiter::Rate;

/// How late a turn may be without delaying later turns, so that timer slack does not lower the
/// rate. Further lateness shifts the schedule, so that no burst follows a stall.
pub(crate) const LATE_MAX_NS: u64 = 5_000_000;

/// The queue of a pacer. Its first caller is the *head*.
#[derive(Debug)]
pub(crate) struct TurnQueue {
    spacing: Spacing,
    /// Whether a node's limit schedules the turns. `spacing` is then only the fallback.
    follows_limit: bool,
    queue_max: usize,
    waiting: usize,
    next: NextTurn,
    /// When the current head reached the front.
    began_ns: u64,
}

impl TurnQueue {
    /// Schedules turns at `rate`, whose count and period must be positive.
    pub(crate) fn local(rate: Rate, queue_max: usize) -> Self {
        let spacing = Spacing::new(rate);
        Self {
            spacing,
            follows_limit: false,
            queue_max,
            waiting: 0,
            next: NextTurn::Unknown,
            began_ns: 0,
        }
    }

    /// Follows a node's limit, and falls back to `rate` while the node is silent.
    pub(crate) fn following_limit(rate: Rate, queue_max: usize) -> Self {
        Self { follows_limit: true, ..Self::local(rate, queue_max) }
    }

    /// Grants an arriving caller a turn at once, or queues it. A queued caller follows
    /// [`Self::step`] once it is the head, and must call [`Self::leave`] with or without a turn.
    ///
    /// # Errors
    /// If the queue is full, returns the time until the head leaves, or zero if unknown.
    pub(crate) fn enter(&mut self, now_ns: u64) -> Result<PacerArrival, u64> {
        if self.is_due_at_once(now_ns) {
            self.spacing.take(now_ns);
            return Ok(PacerArrival::Turn);
        }
        if self.waiting >= self.queue_max {
            return Err(self.head_due_ns().saturating_sub(now_ns));
        }
        self.waiting += 1;
        Ok(PacerArrival::Queued)
    }

    /// Removes a queued caller.
    pub(crate) fn leave(&mut self) {
        self.waiting = self.waiting.checked_sub(1).expect("only a queued caller leaves");
    }

    /// Takes a turn of a local pacer without queueing.
    ///
    /// # Errors
    /// Returns how long the caller would have to wait in the queue.
    pub(crate) fn take_at_once(&mut self, now_ns: u64) -> Result<(), u64> {
        if self.is_due_at_once(now_ns) {
            self.spacing.take(now_ns);
            return Ok(());
        }
        Err(self.spacing.due_after_ns(self.waiting).saturating_sub(now_ns))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    /// Returns the time until the head may proceed, or zero if unknown.
    pub(crate) fn head_due_in_ns(&self, now_ns: u64) -> u64 {
        self.head_due_ns().saturating_sub(now_ns)
    }

    /// Records that a new caller is the head. It inherits an unused turn unless that has expired.
    /// Taking an expired turn would put two turns too close together.
    pub(crate) fn begin(&mut self, now_ns: u64) {
        self.began_ns = now_ns;
        if matches!(self.next, NextTurn::At { ns, .. } if is_expired(ns, now_ns)) {
            self.next = NextTurn::Unknown;
        }
    }

    /// Returns the head's next action.
    pub(crate) fn step(&mut self, now_ns: u64) -> PacerStep {
        let due_ns = match self.next {
            NextTurn::Unknown if self.follows_limit => return PacerStep::Check,
            NextTurn::Denied { until_ns } if now_ns >= until_ns => {
                self.next = NextTurn::Unknown;
                return PacerStep::Check;
            }
            NextTurn::Unknown => self.spacing.due_ns(),
            NextTurn::At { ns, .. } => ns,
            NextTurn::Denied { until_ns } => until_ns,
        };
        if now_ns < due_ns {
            return PacerStep::Wait { until_ns: due_ns };
        }
        match self.next {
            // Restart the fallback spacing after each turn that the limit grants.
            NextTurn::At { is_local: false, .. } => self.spacing.restart_after(now_ns),
            _ => self.spacing.take(now_ns.saturating_sub(LATE_MAX_NS)),
        }
        self.next = NextTurn::Unknown;
        PacerStep::Turn
    }

    /// Returns the age of a check that a cancelled caller sent at `sent_ns`, or zero if the
    /// current head sent it. The answer to an abandoned check may have been unread for that long.
    pub(crate) fn age_ns(&self, sent_ns: u64, now_ns: u64) -> u64 {
        if sent_ns < self.began_ns { now_ns.saturating_sub(sent_ns) } else { 0 }
    }

    /// Handles the answer to the check sent at `sent_ns`. If its caller was cancelled, the delay
    /// counts from `sent_ns`, so the turn may have expired before the current head arrived.
    pub(crate) fn handle_answer(&mut self, sent_ns: u64, now_ns: u64, reply: TurnReply) {
        let answered_ns = now_ns.saturating_sub(self.age_ns(sent_ns, now_ns));
        self.next = match reply {
            TurnReply::Turn { delay_ns } => {
                let ns = answered_ns.saturating_add(delay_ns);
                match is_expired(ns, self.began_ns) {
                    true => NextTurn::Unknown,
                    false => NextTurn::At { ns, is_local: false },
                }
            }
            TurnReply::Denied { retry_after_ns } => {
                NextTurn::Denied { until_ns: now_ns.saturating_add(retry_after_ns) }
            }
            TurnReply::Undecided => {
                NextTurn::At { ns: self.spacing.due_ns().max(now_ns), is_local: true }
            }
        };
    }

    fn is_due_at_once(&self, now_ns: u64) -> bool {
        !self.follows_limit && self.waiting == 0 && self.spacing.due_ns() <= now_ns
    }

    fn head_due_ns(&self) -> u64 {
        match self.next {
            NextTurn::Unknown if self.follows_limit => 0,
            NextTurn::Unknown => self.spacing.due_ns(),
            NextTurn::At { ns, .. } => ns,
            NextTurn::Denied { until_ns } => until_ns,
        }
    }
}

fn is_expired(due_ns: u64, now_ns: u64) -> bool {
    due_ns.saturating_add(LATE_MAX_NS) < now_ns
}

/// The outcome for an arriving caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PacerArrival {
    /// The caller proceeds at once.
    Turn,
    /// The caller is queued.
    Queued,
}

/// The head's next action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PacerStep {
    /// Take the turn.
    Turn,
    /// Sleep, then step again.
    Wait { until_ns: u64 },
    /// Send a check, and pass the answer to [`TurnQueue::handle_answer`].
    Check,
}

/// A node's answer, reduced to its effect on the schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TurnReply {
    /// The limit granted a turn after this delay.
    Turn { delay_ns: u64 },
    /// The limit denied the turn. Check again after this wait.
    Denied { retry_after_ns: u64 },
    /// No limit decided, so the local spacing applies.
    Undecided,
}

/// The state of the next turn. The queue owns it, so that it outlives a cancelled caller.
#[derive(Clone, Copy, Debug)]
enum NextTurn {
    Unknown,
    At {
        ns: u64,
        /// Whether the local spacing scheduled the turn.
        is_local: bool,
    },
    Denied {
        until_ns: u64,
    },
}

/// Spaces turns exactly `period_ns / count` apart. Ticks of `1 / count` ns avoid rounding drift.
#[derive(Debug)]
struct Spacing {
    count: u64,
    period_ns: u64,
    /// The next turn, in ticks.
    next: u128,
}

impl Spacing {
    fn new(rate: Rate) -> Self {
        debug_assert!(rate.count > 0 && rate.period_ns > 0, "the pacer validated the rate");
        Self { count: rate.count, period_ns: rate.period_ns, next: 0 }
    }

    /// Returns when the next turn is due, rounded up.
    fn due_ns(&self) -> u64 {
        self.due_after_ns(0)
    }

    /// Returns when the turn after `turns` others is due.
    fn due_after_ns(&self, turns: usize) -> u64 {
        let turns = turns as u128;
        let ahead = turns.saturating_mul(u128::from(self.period_ns));
        let due = self.next.saturating_add(ahead).div_ceil(u128::from(self.count));
        u64::try_from(due).unwrap_or(u64::MAX)
    }

    /// Takes a turn. The next is due one interval after this turn's due time or after `since_ns`,
    /// whichever is later.
    fn take(&mut self, since_ns: u64) {
        let began = self.next.max(self.ticks(since_ns));
        self.next = began.saturating_add(u128::from(self.period_ns));
    }

    /// Schedules the next turn one interval after `now_ns`.
    fn restart_after(&mut self, now_ns: u64) {
        self.next = self.ticks(now_ns).saturating_add(u128::from(self.period_ns));
    }

    fn ticks(&self, ns: u64) -> u128 {
        u128::from(ns) * u128::from(self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use limiter::{Limit, Limiter, Plan, Quota, Request, StoreConfig, Unmatched};

    const MS: u64 = 1_000_000;
    const SECOND: u64 = 1_000 * MS;

    fn rate(count: u64, period_ns: u64) -> Rate {
        Rate { count, period_ns }
    }

    /// Returns a local queue of 50 turns per second.
    fn fifty(queue_max: usize) -> TurnQueue {
        TurnQueue::local(rate(50, SECOND), queue_max)
    }

    /// Returns a queue with one caller that follows a limit and falls back to 5 turns per second.
    fn following_limit() -> TurnQueue {
        let mut queue = TurnQueue::following_limit(rate(5, SECOND), 10);
        assert_eq!(queue.enter(0), Ok(PacerArrival::Queued));
        queue.begin(0);
        assert_eq!(queue.step(0), PacerStep::Check);
        queue
    }

    /// Lets a caller arrive at `now_ns` and take its turn punctually. Returns the turn's time.
    fn turn_on_time(queue: &mut TurnQueue, now_ns: u64) -> u64 {
        match queue.enter(now_ns) {
            Ok(PacerArrival::Turn) => now_ns,
            Ok(PacerArrival::Queued) => {
                queue.begin(now_ns);
                let PacerStep::Wait { until_ns } = queue.step(now_ns) else {
                    panic!("not at once")
                };
                assert_eq!(queue.step(until_ns - 1), PacerStep::Wait { until_ns });
                assert_eq!(queue.step(until_ns), PacerStep::Turn);
                queue.leave();
                until_ns
            }
            Err(wait_ns) => panic!("full for {wait_ns} ns"),
        }
    }

    #[test]
    fn burst_leaves_twenty_milliseconds_apart() {
        let mut queue = fifty(99);
        assert_eq!(queue.enter(0), Ok(PacerArrival::Turn));
        for _ in 0..99 {
            assert_eq!(queue.enter(0), Ok(PacerArrival::Queued));
        }
        let mut now_ns = 0;
        for turn in 1..100 {
            queue.begin(now_ns);
            assert_eq!(queue.step(now_ns), PacerStep::Wait { until_ns: turn * 20 * MS });
            now_ns = turn * 20 * MS;
            assert_eq!(queue.step(now_ns), PacerStep::Turn);
            queue.leave();
        }
        assert_eq!(now_ns, 1_980 * MS);
        assert!(queue.is_empty());
    }

    #[test]
    fn no_rate_drifts_in_a_million_turns() {
        let seven_a_year = rate(7, 31_536_000 * SECOND);
        for rate in [rate(50, SECOND), rate(3, SECOND), rate(999_999_937, SECOND), seven_a_year] {
            let mut queue = TurnQueue::local(rate, 1);
            let mut now_ns = 0;
            for turn in 0..1_000_000_u64 {
                now_ns = turn_on_time(&mut queue, now_ns);
                let exact = u128::from(turn) * u128::from(rate.period_ns);
                let due = u64::try_from(exact.div_ceil(u128::from(rate.count)));
                // The clock saturates after 584 years.
                assert_eq!(now_ns, due.unwrap_or(u64::MAX), "turn {turn} at {rate:?}");
                if now_ns == u64::MAX {
                    break;
                }
            }
        }
    }

    #[test]
    fn three_a_second_are_a_third_of_a_second_apart() {
        let mut queue = TurnQueue::local(rate(3, SECOND), 1);
        let turns = (0..5).scan(0, |now_ns, _| {
            *now_ns = turn_on_time(&mut queue, *now_ns);
            Some(*now_ns)
        });
        let turns: Vec<_> = turns.collect();
        assert_eq!(turns, [0, 333_333_334, 666_666_667, SECOND, 1_333_333_334]);
    }

    #[test]
    fn unused_turns_do_not_accumulate() {
        let mut queue = fifty(1);
        assert_eq!(turn_on_time(&mut queue, 0), 0);
        assert_eq!(turn_on_time(&mut queue, 90 * SECOND), 90 * SECOND);
        assert_eq!(turn_on_time(&mut queue, 90 * SECOND), 90 * SECOND + 20 * MS);
    }

    #[test]
    fn full_queue_reports_when_its_head_leaves() {
        let mut queue = fifty(2);
        assert_eq!(queue.enter(0), Ok(PacerArrival::Turn));
        assert_eq!([queue.enter(MS), queue.enter(MS)], [Ok(PacerArrival::Queued); 2]);
        assert_eq!(queue.enter(MS), Err(19 * MS));
        queue.begin(MS);
        assert_eq!(queue.step(20 * MS), PacerStep::Turn);
        queue.leave();
        assert_eq!(queue.enter(20 * MS), Ok(PacerArrival::Queued));
        assert_eq!(queue.enter(20 * MS), Err(20 * MS));
    }

    #[test]
    fn cancelled_caller_leaves_its_turn_to_the_next() {
        let mut queue = fifty(3);
        assert_eq!(queue.enter(0), Ok(PacerArrival::Turn));
        assert_eq!([queue.enter(0), queue.enter(0)], [Ok(PacerArrival::Queued); 2]);
        queue.begin(0);
        assert_eq!(queue.step(0), PacerStep::Wait { until_ns: 20 * MS });
        queue.leave();
        queue.begin(7 * MS);
        assert_eq!(queue.step(7 * MS), PacerStep::Wait { until_ns: 20 * MS });
        assert_eq!(queue.step(20 * MS), PacerStep::Turn);
    }

    #[test]
    fn caller_that_does_not_wait_gets_the_time_of_its_turn() {
        let mut queue = fifty(3);
        assert_eq!(queue.take_at_once(0), Ok(()));
        assert_eq!(queue.take_at_once(5 * MS), Err(15 * MS));
        assert_eq!([queue.enter(5 * MS), queue.enter(5 * MS)], [Ok(PacerArrival::Queued); 2]);
        assert_eq!(queue.take_at_once(5 * MS), Err(55 * MS));
        // The head is due at 20 ms, and no caller may overtake it.
        assert_eq!(queue.take_at_once(20 * MS), Err(40 * MS));
    }

    #[test]
    fn late_turn_delays_later_turns_by_its_excess_lateness() {
        for (late_ns, next_ns) in [(0, 40 * MS), (5 * MS, 40 * MS), (9 * MS, 44 * MS)] {
            let mut queue = fifty(2);
            assert_eq!(queue.enter(0), Ok(PacerArrival::Turn));
            assert_eq!([queue.enter(0), queue.enter(0)], [Ok(PacerArrival::Queued); 2]);
            queue.begin(0);
            assert_eq!(queue.step(20 * MS + late_ns), PacerStep::Turn);
            queue.leave();
            queue.begin(20 * MS + late_ns);
            assert_eq!(queue.step(20 * MS + late_ns), PacerStep::Wait { until_ns: next_ns });
        }
    }

    #[test]
    fn turns_of_random_callers_are_spaced_within_the_lateness_bound() {
        let mut rng = rng::Rng::new(1);
        for (count, period_ns) in [(50, SECOND), (3, SECOND), (7, 10 * MS), (5_000, SECOND)] {
            let mut queue = TurnQueue::local(rate(count, period_ns), 8);
            let (mut now_ns, mut turns, mut waiting) = (0, Vec::new(), 0);
            while turns.len() < 3_000 {
                let most = if rng.below(50) == 0 { 40 } else { 2 };
                now_ns += rng.below(most * period_ns / count);
                match rng.below(4) {
                    0 | 1 => match queue.enter(now_ns) {
                        Ok(PacerArrival::Turn) => turns.push(now_ns),
                        Ok(PacerArrival::Queued) => waiting += 1,
                        Err(_) => assert_eq!(waiting, 8),
                    },
                    2 if waiting > 0 && rng.below(8) == 0 => {
                        queue.leave();
                        waiting -= 1;
                    }
                    _ if waiting > 0 && queue.step(now_ns) == PacerStep::Turn => {
                        queue.leave();
                        waiting -= 1;
                        turns.push(now_ns);
                    }
                    _ => {}
                }
            }
            for (first, began_ns) in turns.iter().enumerate() {
                for (behind, ns) in (1_u64..).zip(&turns[first + 1..]) {
                    let least_ns = u128::from(behind) * u128::from(period_ns) / u128::from(count);
                    let apart_ns = u128::from(ns - began_ns + LATE_MAX_NS);
                    assert!(apart_ns >= least_ns, "{behind} behind {began_ns} at {ns}");
                }
            }
        }
    }

    #[test]
    fn checks_before_each_turn_and_waits_for_the_delay() {
        let mut queue = following_limit();
        queue.handle_answer(0, MS, TurnReply::Turn { delay_ns: 30 * MS });
        assert_eq!(queue.step(MS), PacerStep::Wait { until_ns: 31 * MS });
        assert_eq!(queue.step(31 * MS), PacerStep::Turn);
        assert_eq!(queue.step(31 * MS), PacerStep::Check);
        queue.handle_answer(31 * MS, 32 * MS, TurnReply::Turn { delay_ns: 0 });
        assert_eq!(queue.step(32 * MS), PacerStep::Turn);
    }

    #[test]
    fn checks_again_when_a_denial_is_over() {
        let mut queue = following_limit();
        queue.handle_answer(0, MS, TurnReply::Denied { retry_after_ns: 50 * MS });
        assert_eq!(queue.step(MS), PacerStep::Wait { until_ns: 51 * MS });
        assert_eq!(queue.head_due_in_ns(MS), 50 * MS);
        assert_eq!(queue.step(51 * MS - 1), PacerStep::Wait { until_ns: 51 * MS });
        assert_eq!(queue.step(51 * MS), PacerStep::Check);
    }

    #[test]
    fn falls_back_to_the_local_rate_counted_from_the_last_turn() {
        let mut queue = following_limit();
        queue.handle_answer(0, 0, TurnReply::Turn { delay_ns: 0 });
        assert_eq!(queue.step(0), PacerStep::Turn);
        for turn in 1..4 {
            let now_ns = (turn - 1) * 200 * MS;
            assert_eq!(queue.step(now_ns), PacerStep::Check);
            queue.handle_answer(now_ns, now_ns + 20 * MS, TurnReply::Undecided);
            assert_eq!(queue.step(now_ns + 20 * MS), PacerStep::Wait { until_ns: turn * 200 * MS });
            assert_eq!(queue.step(turn * 200 * MS), PacerStep::Turn);
        }
        // The limit may grant turns faster than the fallback rate. That leaves no debt.
        for turn in 1..=50 {
            let now_ns = 600 * MS + turn * 20 * MS;
            assert_eq!(queue.step(now_ns), PacerStep::Check);
            queue.handle_answer(now_ns, now_ns, TurnReply::Turn { delay_ns: 0 });
            assert_eq!(queue.step(now_ns), PacerStep::Turn);
        }
        assert_eq!(queue.step(1_600 * MS), PacerStep::Check);
        queue.handle_answer(1_600 * MS, 1_600 * MS, TurnReply::Undecided);
        assert_eq!(queue.step(1_600 * MS), PacerStep::Wait { until_ns: 1_800 * MS });
    }

    #[test]
    fn granted_turn_goes_to_the_next_caller_unless_it_has_expired() {
        for (comes_ns, step) in [
            (4 * MS, PacerStep::Wait { until_ns: 31 * MS }),
            (31 * MS + LATE_MAX_NS, PacerStep::Turn),
            (31 * MS + LATE_MAX_NS + 1, PacerStep::Check),
        ] {
            let mut queue = following_limit();
            queue.handle_answer(0, MS, TurnReply::Turn { delay_ns: 30 * MS });
            assert_eq!(queue.step(MS), PacerStep::Wait { until_ns: 31 * MS });
            queue.leave();
            queue.begin(comes_ns);
            assert_eq!(queue.step(comes_ns), step, "{comes_ns}");
        }
    }

    #[test]
    fn answer_to_a_cancelled_caller_is_used_unless_its_turn_has_expired() {
        for (comes_ns, step) in [(9 * MS, PacerStep::Turn), (16 * MS, PacerStep::Check)] {
            let mut queue = following_limit();
            queue.leave();
            assert_eq!(queue.enter(comes_ns), Ok(PacerArrival::Queued));
            queue.begin(comes_ns);
            queue.handle_answer(0, comes_ns, TurnReply::Turn { delay_ns: 10 * MS });
            let step_at = queue.step(comes_ns + 10 * MS);
            assert_eq!(step_at, step, "{comes_ns}");
        }
    }

    /// An answer that stays unread while the queue is empty does not delay the turn.
    #[test]
    fn delay_of_a_cancelled_caller_counts_from_its_check() {
        let mut queue = following_limit();
        queue.leave();
        assert_eq!(queue.enter(900 * MS), Ok(PacerArrival::Queued));
        queue.begin(900 * MS);
        assert_eq!(queue.age_ns(0, 901 * MS), 901 * MS);
        queue.handle_answer(0, 901 * MS, TurnReply::Turn { delay_ns: SECOND });
        assert_eq!(queue.step(901 * MS), PacerStep::Wait { until_ns: SECOND });
        assert_eq!(queue.step(SECOND), PacerStep::Turn);
    }

    #[test]
    fn slow_answer_does_not_expire_its_turn() {
        let mut queue = following_limit();
        queue.handle_answer(0, SECOND, TurnReply::Turn { delay_ns: 0 });
        assert_eq!(queue.step(SECOND), PacerStep::Turn);
    }

    /// Returns a limiter that queues up to `burst` turns at 50 per second.
    fn queueing_limiter(burst: u64) -> Limiter {
        let quota = Quota::LeakyBucket { rate: rate(50, SECOND), burst, queue: true };
        let plan = Plan::compile(vec![Limit::new("queue", quota)], Unmatched::Allow);
        let store = StoreConfig::new(1 << 20, [7; 16]);
        Limiter::new(plan.expect("a valid limit"), store)
    }

    fn check(limiter: &Limiter, now_ns: u64) -> TurnReply {
        let decision = limiter.decide(now_ns, &Request::check(b"", b"partner"));
        let verdict = decision.expect("a valid request").verdict;
        match verdict.allowed {
            true => TurnReply::Turn { delay_ns: verdict.delay.to_ns() },
            false => TurnReply::Denied { retry_after_ns: verdict.retry_after.to_ns() },
        }
    }

    #[test]
    fn pacers_of_one_limit_keep_its_pace_together_and_take_turns() {
        // A burst of 11 fits the pending turns of all ten pacers and the current turn. With a
        // smaller burst, pacers that find the queue full drop out of the rotation.
        for (burst, least, most) in [(11, 99, 101), (4, 0, 1_000)] {
            let limiter = queueing_limiter(burst);
            let mut queues: Vec<_> = (0..10)
                .map(|_| TurnQueue::following_limit(rate(5, SECOND), 1))
                .map(|queue| (0, queue))
                .collect();
            let (mut turns, mut counts) = (Vec::new(), [0; 10]);
            while turns.len() < 1_000 {
                let next = (0..10).min_by_key(|pacer| queues[*pacer].0).expect("ten of them");
                let (now_ns, queue) = &mut queues[next];
                match queue.step(*now_ns) {
                    PacerStep::Wait { until_ns } => *now_ns = until_ns,
                    PacerStep::Check => {
                        queue.handle_answer(*now_ns, *now_ns, check(&limiter, *now_ns));
                    }
                    PacerStep::Turn => {
                        turns.push(*now_ns);
                        counts[next] += 1;
                    }
                }
            }
            let expected: Vec<_> = (0..1_000).map(|turn| turn * 20 * MS).collect();
            assert_eq!(turns, expected, "{burst}");
            assert!(counts.iter().all(|turns| (least..=most).contains(turns)), "{counts:?}");
        }
    }

    #[test]
    fn extreme_numbers_neither_overflow_nor_panic() {
        let mut queue = TurnQueue::local(rate(u64::MAX, u64::MAX), usize::MAX);
        assert_eq!(queue.enter(u64::MAX), Ok(PacerArrival::Turn));
        queue.begin(u64::MAX);
        // The spacing saturates with the clock.
        assert_eq!(queue.step(u64::MAX), PacerStep::Turn);
        let mut queue = following_limit();
        queue.handle_answer(u64::MAX, u64::MAX, TurnReply::Turn { delay_ns: u64::MAX });
        assert_eq!(queue.step(u64::MAX), PacerStep::Turn);
        assert_eq!(TurnQueue::local(rate(1, u64::MAX), 1).take_at_once(0), Ok(()));
    }
}
