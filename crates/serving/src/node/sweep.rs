//! Decides when the limiter drops idle entries and ends what has expired.
//!
//! A round over all tables has `PARTS_PER_ROUND` parts, and one is due every `PART_INTERVAL`.
//! A part of nearly empty tables costs less than a wake-up. The task therefore works ahead while
//! that is cheap, and sleeps until the first part that it has left. An empty node wakes once a
//! second. No work piles up during a sleep, so a flood of keys meets no long sweep.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::time::Duration;

use limiter::Limiter;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::Node;
use crate::host::shutdown::{Shutdown, ShutdownPhase};

/// The time between two parts of a round.
const PART_INTERVAL: Duration = Duration::from_millis(20);
/// A round takes 8.8 seconds. An entry that was visited a second early is thus visited again within
/// ten seconds, even if timers are slightly late.
const PARTS_PER_ROUND: usize = 440;
/// The task works ahead by one second at most.
const PARTS_PER_WAKE_MAX: u32 = 50;
/// The task begins no further part this long after it woke. That covers a second's worth of the
/// empty tables of the default memory cap.
const WORK_AHEAD_NS: u64 = 250_000;
/// Buckets per call of the limiter: some tens of microseconds if the tables are full.
const STEP_BUCKETS: usize = 8 * 1024;
/// The task yields to the listeners on its thread once its steps have taken this long.
const YIELD_AFTER_NS: u64 = 25_000;

/// Sweeps the node's limiter until the shutdown closes the listeners.
pub async fn run(node: Arc<Node>, mut shutdown: Shutdown) {
    let (limiter, clock) = (node.limiter(), || node.clock().now_ns());
    let step = |now_ns, buckets| limiter.sweep(now_ns, buckets);
    tokio::select! {
        never = sweep_rounds(clock, || limiter.sweep_round(), step) => match never {},
        never = end_expired(&node, clock) => match never {},
        () = shutdown.reached(ShutdownPhase::Closing) => {}
    }
}

/// Calls `step` with the time and a number of buckets, `round_buckets` of them in each round.
async fn sweep_rounds(
    clock: impl Fn() -> u64,
    round_buckets: impl Fn() -> usize,
    step: impl Fn(u64, usize),
) -> Infallible {
    let mut ticks = interval(PART_INTERVAL);
    // Catching up after a stall would only delay checks.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick would be due at once, and compete with the first check.
    ticks.reset();
    loop {
        ticks.tick().await;
        let part_buckets = round_buckets().div_ceil(PARTS_PER_ROUND);
        let parts = sweep_parts(&clock, part_buckets, &step).await;
        if parts > 1 {
            ticks.reset_after(PART_INTERVAL * parts);
        }
    }
}

/// Sweeps the part that is due, and further parts while they are cheap. Returns their number.
async fn sweep_parts(
    clock: impl Fn() -> u64,
    part_buckets: usize,
    step: impl Fn(u64, usize),
) -> u32 {
    let woke_ns = clock();
    let (mut now_ns, mut yielded_ns, mut parts) = (woke_ns, woke_ns, 0);
    while parts < PARTS_PER_WAKE_MAX && now_ns.saturating_sub(woke_ns) < WORK_AHEAD_NS {
        for swept in (0..part_buckets).step_by(STEP_BUCKETS) {
            if now_ns.saturating_sub(yielded_ns) >= YIELD_AFTER_NS {
                tokio::task::yield_now().await;
                now_ns = clock();
                yielded_ns = now_ns;
            }
            step(now_ns, STEP_BUCKETS.min(part_buckets - swept));
            now_ns = clock();
        }
        parts += 1;
    }
    parts
}

/// Wakes the sweep if an expiry comes before the one that it waits for.
#[derive(Debug, Default)]
pub struct ExpiryAlarm {
    /// The expiry that the sweep waits for, or `u64::MAX` for none.
    planned_ns: AtomicU64,
    earlier: Notify,
}

impl ExpiryAlarm {
    /// Call this after anything that may have added an expiry to `limiter`.
    pub fn handle_change(&self, limiter: &Limiter) {
        // This fence and the one in `plan` ensure that one side sees the other's change.
        fence(Ordering::SeqCst);
        if limiter.next_expiry_ns().is_some_and(|ns| ns < self.planned_ns.load(Ordering::Relaxed)) {
            self.earlier.notify_one();
        }
    }

    fn plan(&self, limiter: &Limiter) -> Option<u64> {
        self.planned_ns.store(u64::MAX, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        limiter.next_expiry_ns().inspect(|ns| self.planned_ns.store(*ns, Ordering::Relaxed))
    }
}

/// Ends bans, key overrides and reservations when they expire, however long the rounds sleep. On a
/// member, the sync thread ends those that came from peers.
async fn end_expired(node: &Node, clock: impl Fn() -> u64) -> Infallible {
    loop {
        let earlier = node.expiries().earlier.notified();
        match node.expiries().plan(node.limiter()) {
            None => earlier.await,
            Some(expiry_ns) => {
                // The limiter reads all commands to end one, so close expiries share a wake-up.
                let wait = Duration::from_nanos(expiry_ns.saturating_sub(clock()));
                let _ = timeout(wait.max(PART_INTERVAL), earlier).await;
            }
        }
        node.limiter().sweep(clock(), 0);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use futures_util::FutureExt;
    use limiter::{Operation, Quota, Request};
    use tokio::time::Instant;

    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;
    const PART_STEPS: usize = 14;
    const ROUND_STEPS: usize = PARTS_PER_ROUND * PART_STEPS;
    /// The duration of a step over empty tables, and over full ones.
    const EMPTY_NS: u64 = 100;
    const FULL_NS: u64 = 40_000;

    #[expect(clippy::disallowed_methods, reason = "the runtime's clock is paused")]
    fn virtual_clock(start_ns: u64) -> impl Fn() -> u64 {
        let start = Instant::now();
        move || start_ns + u64::try_from(start.elapsed().as_nanos()).expect("a short test")
    }

    /// Sweeps for 30 seconds, and returns the wake-up time of each step. The tables are empty until
    /// `flood_ns`, and full from then on.
    async fn steps_with_flood_at(flood_ns: u64) -> Vec<u64> {
        let (slept, worked_ns, steps) = (virtual_clock(0), Cell::new(0), RefCell::new(Vec::new()));
        let step = |_, _| {
            worked_ns.update(|ns| ns + if slept() < flood_ns { EMPTY_NS } else { FULL_NS });
            steps.borrow_mut().push(slept());
        };
        let rounds = sweep_rounds(|| worked_ns.get(), || ROUND_STEPS * STEP_BUCKETS, step);
        let _ = timeout(Duration::from_secs(30), rounds).await;
        steps.take()
    }

    #[tokio::test(start_paused = true)]
    async fn empty_tables_need_one_wake_up_a_second() {
        assert_eq!(steps_with_flood_at(u64::MAX).await.chunk_by(u64::eq).count(), 30);
    }

    #[tokio::test(start_paused = true)]
    async fn every_bucket_is_visited_every_ten_seconds() {
        for flood_ns in [0, 12 * SECOND_NS, u64::MAX] {
            let steps = steps_with_flood_at(flood_ns).await;
            assert!(steps.len() >= 3 * ROUND_STEPS);
            let mut visits = steps.iter().zip(&steps[ROUND_STEPS..]);
            assert!(visits.all(|(one_ns, next_ns)| next_ns - one_ns <= 10 * SECOND_NS));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_during_a_sleep_is_swept_one_part_at_a_time() {
        let mut steps = steps_with_flood_at(12 * SECOND_NS).await;
        steps.retain(|at_ns| *at_ns >= 12 * SECOND_NS);
        assert_eq!(steps.chunk_by(u64::eq).map(<[_]>::len).max(), Some(PART_STEPS));
    }

    #[test]
    fn the_sweep_yields_after_a_step_over_full_tables() {
        let now_ns = Cell::new(0);
        let step = |_, _| now_ns.update(|ns| ns + FULL_NS);
        let parts = sweep_parts(|| now_ns.get(), PART_STEPS * STEP_BUCKETS, step).now_or_never();
        assert_eq!((parts, now_ns.get()), (None, FULL_NS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_override_ends_on_time() {
        let node = Node::with_burst(1);
        let clock = virtual_clock(node.clock().now_ns());
        let mut task = std::pin::pin!(end_expired(&node, &clock));
        let mut run_for = async |wait| timeout(wait, &mut task).await.expect_err("it never ends");
        run_for(PART_INTERVAL).await;
        let (request, for_ns) = (Request::check(b"/", b"alice"), Some(SECOND_NS / 3));
        let denial = Operation::Override { request, limit: "per-key", quota: Quota::Deny, for_ns };
        node.operate(&denial).await.expect("a valid command");
        let expiry_ns = node.limiter().next_expiry_ns().expect("the override expires");
        run_for(Duration::from_nanos(expiry_ns - clock()) + PART_INTERVAL).await;
        assert_eq!(node.limiter().next_expiry_ns(), None);
    }
}
