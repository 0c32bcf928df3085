//! A member's calls that say how long a check should wait for the peers.

use std::time::Duration;

use limiter::internals::RoundTrip;

use super::Member;

/// # Waits
impl Member {
    /// Returns the measured round trip to the slowest reachable peer. This is cheap enough to call
    /// for every check.
    #[must_use]
    #[doc(hidden)]
    pub fn round_trip(&self) -> RoundTrip {
        self.limiter().sync_state().conditions.round_trip()
    }

    /// Returns the `max_wait` that this cluster needs at its current distance and load. A check
    /// that gets it is not denied merely because the peers are far away.
    #[must_use]
    pub fn wait_needed(&self) -> Duration {
        Duration::from_nanos(self.limiter().round_trip().wait_needed_ns())
    }

    /// Returns whether the peers can acknowledge a check within `max_wait`. If not, a wait would
    /// only delay the denial, so decide the check at once. The node then keeps the units for a
    /// retry.
    #[must_use]
    #[doc(hidden)]
    pub fn may_defer(&self, max_wait: Duration) -> bool {
        self.limiter().round_trip().fits(u64::try_from(max_wait.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Ends the wait of every deferred check, now and in future, as if its `max_wait` had passed.
    /// Call it when another process takes over and must not be kept waiting.
    #[doc(hidden)]
    pub fn end_waits(&self) {
        self.0.deferrals.end();
    }
}
