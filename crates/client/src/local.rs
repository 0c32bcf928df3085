//! A limiter in this process, with the clock, the secret and the sweep that `limiter` leaves to its caller.

use std::sync::Arc;

use limiter::internals::SweepTimer;
use limiter::{
    Decision, Limit, Limiter, Plan, PlanError, Quota, Request, RequestError, ReservationId,
    ReserveOptions, Reserved, Settled, Settlement, StoreConfig, Unmatched,
};

use crate::clock;

/// Decides requests in this process, without a node. Threads share it by reference.
///
/// It reads the host's clocks, and its calls free the memory of idle keys, so it needs no thread.
#[derive(Debug)]
pub struct LocalLimiter {
    limiter: Arc<Limiter>,
    sweeps: SweepTimer,
}

impl LocalLimiter {
    /// Allows each key `quota`, such as `Rate::per_minute(100)`. The limit is named `per-key`.
    ///
    /// # Errors
    /// Fails if `quota` is out of range.
    ///
    /// # Panics
    /// Panics if the system provides no random bytes.
    pub fn new(quota: impl Into<Quota>) -> Result<Self, PlanError> {
        let plan = Plan::compile(vec![Limit::new("per-key", quota.into())], Unmatched::Allow)?;
        Ok(Self::from_plan(plan))
    }

    /// Enforces several limits. Their tables grow to at most 64 MiB.
    ///
    /// # Panics
    /// Panics if the system provides no random bytes.
    pub fn from_plan(plan: Plan) -> Self {
        Self::from_limiter(Arc::new(new_limiter(plan, MEMORY_BYTES)))
    }

    /// Decides with `limiter`, whose store you have sized. Any other user of that limiter must pass
    /// the time of [`Self::now_ns`].
    pub fn from_limiter(limiter: Arc<Limiter>) -> Self {
        let local = Self { limiter, sweeps: SweepTimer::default() };
        // This sets the wall clock. If the first call did, a second thread could overtake it.
        local.now_ns();
        local
    }

    /// Decides `request`. A denial is a decision, and no error.
    ///
    /// # Errors
    /// Fails without changing anything if the request violates a bound.
    pub fn decide(&self, request: &Request<'_>) -> Result<Decision<'_>, RequestError> {
        self.limiter.decide(self.now_ns(), request)
    }

    /// Takes the costs of `request` as an estimate, until [`Self::settle_reservation`].
    ///
    /// # Errors
    /// See [`Limiter::reserve`].
    pub fn reserve(
        &self,
        request: &Request<'_>,
        options: &ReserveOptions<'_>,
    ) -> Result<Reserved<'_>, RequestError> {
        self.limiter.reserve(self.now_ns(), std::slice::from_ref(request), options)
    }

    /// Commits, releases or renews a reservation.
    ///
    /// # Errors
    /// See [`Limiter::settle_reservation`].
    pub fn settle_reservation(
        &self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<Settled, RequestError> {
        self.limiter.settle_reservation(self.now_ns(), id, settlement)
    }

    /// Returns the limiter, for batches, bans and new plans. Its methods take [`Self::now_ns`].
    pub fn limiter(&self) -> &Limiter {
        &self.limiter
    }

    /// Returns the nanoseconds since boot, including suspension. It first sweeps, if that is due.
    pub fn now_ns(&self) -> u64 {
        let now_ns = clock::now_ns();
        if self.sweeps.sweep(&self.limiter, now_ns) {
            self.limiter.follow_wall(now_ns, clock::to_unix_ns(clock::wall()));
        }
        now_ns
    }
}

/// Creates a limiter with a random secret.
pub(crate) fn new_limiter(plan: Plan, memory_bytes: u64) -> Limiter {
    let mut secret = [0; 16];
    getrandom::fill(&mut secret).expect("the system has random bytes");
    Limiter::new(plan, StoreConfig::new(memory_bytes, secret))
}

/// Enough for two million active keys.
const MEMORY_BYTES: u64 = 64 << 20;
