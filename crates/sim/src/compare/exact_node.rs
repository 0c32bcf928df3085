//! A standalone node: the real limiter, driven by virtual Unix time.

use limiter::{Decision, Limiter, Plan, Request, RequestError, StoreConfig};

use crate::clock::{MS, SECOND};

/// The monotonic clock at the start. The offset allows for calls that a trace lists out of order.
const BEGIN_NS: u64 = 86_400 * SECOND;

/// Each sweep visits 1/`SWEEP_PART` of the store.
const SWEEP_EVERY_NS: u64 = 500 * MS;
const SWEEP_PART: usize = 10;
/// See [`ExactNode::with_rare_sweeps`].
const POSITIONS_PER_CALL_MAX: usize = 64;

/// A standalone node whose monotonic clock and wall clock run in step.
#[derive(Debug)]
pub struct ExactNode {
    limiter: Limiter,
    start_unix_ns: u64,
    swept_ns: u64,
    /// The calls since a sweep last visited the store, and how many the next visit waits for.
    unswept_calls: usize,
    calls_per_sweep: usize,
}

impl ExactNode {
    /// A node that starts at `start_unix_ns`, with every bucket full.
    pub fn new(plan: Plan, store: StoreConfig, start_unix_ns: u64) -> Self {
        let limiter = Limiter::new(plan, store);
        limiter.set_wall(BEGIN_NS, start_unix_ns);
        Self { limiter, start_unix_ns, swept_ns: BEGIN_NS, unswept_calls: 0, calls_per_sweep: 0 }
    }

    /// Bounds the work that sweeps add to a call. Otherwise a day's log would visit every key 17,000
    /// times. Idle keys stay longer, but only in a small part of the memory.
    #[must_use]
    pub fn with_rare_sweeps(self) -> Self {
        let calls_per_sweep = self.limiter.sweep_round() / SWEEP_PART / POSITIONS_PER_CALL_MAX;
        Self { calls_per_sweep, ..self }
    }

    /// Decides `request` at `unix_ns`, or at the time of the previous request if that is later.
    ///
    /// # Errors
    /// Fails without changing anything if the request exceeds the limiter's bounds.
    pub fn decide(
        &mut self,
        unix_ns: u64,
        request: &Request<'_>,
    ) -> Result<Decision<'_>, RequestError> {
        let now_ns = self.advance(unix_ns);
        self.limiter.decide(now_ns, request)
    }

    /// Lets the time pass until `unix_ns`, and returns it on the limiter's clock.
    pub fn advance(&mut self, unix_ns: u64) -> u64 {
        let since_ns = i128::from(unix_ns) - i128::from(self.start_unix_ns);
        // A trace may have any time. The limiter treats 0 as a call that is out of order.
        let now_ns = u64::try_from(i128::from(BEGIN_NS) + since_ns).unwrap_or(0);
        self.unswept_calls += 1;
        if now_ns.saturating_sub(self.swept_ns) >= SWEEP_EVERY_NS {
            // Even a sweep of no positions runs the limiter's timers.
            let mut positions = 0;
            if self.unswept_calls >= self.calls_per_sweep {
                positions = self.limiter.sweep_round() / SWEEP_PART;
                self.unswept_calls = 0;
            }
            self.limiter.sweep(now_ns, positions);
            self.swept_ns = now_ns;
        }
        now_ns
    }

    /// The limiter, for inspection.
    pub fn limiter(&self) -> &Limiter {
        &self.limiter
    }
}
