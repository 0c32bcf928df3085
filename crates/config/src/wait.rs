//! How long a node defers a check.

use std::time::Duration;

use limiter::internals::RoundTrip;

/// The `max_wait` of a request that sets none and does not ask for the needed wait. Such a
/// client may time out after 10 ms.
pub const DEFAULT_MAX_WAIT: Duration = Duration::from_millis(8);
/// The upper bound of `max_wait`: half the time that connections get to finish during shutdown.
pub const MAX_WAIT_MAX: Duration = Duration::from_secs(1);

/// Returns the wait of the callers that follow the network, at this round trip.
pub fn wait_needed(round_trip: RoundTrip) -> Duration {
    Duration::from_nanos(round_trip.wait_needed_ns()).min(MAX_WAIT_MAX)
}

/// Returns whether a caller that does not opt in to the needed wait cannot wait for the peers.
pub fn exceeds_fixed_wait(round_trip: RoundTrip) -> bool {
    Duration::from_nanos(round_trip.least_ns) >= DEFAULT_MAX_WAIT
}
