//! The round trip to the slowest peer, and the waits that follow from it.

/// The time that a process on a busy machine may need to react to a frame.
const SCHEDULING_DELAY_NS: u64 = 3_000_000;
/// A deferred check gets this many round trips: one for the delta that is in flight already, one
/// for its own, one for a peer that wants the same units, and one for a lost packet.
const WAIT_ROUND_TRIPS: u64 = 4;
/// It also gets this long for hosts that are short of CPU.
const WAIT_MARGIN_NS: u64 = 50_000_000;

/// The time from a batch to its acknowledgement by the slowest reachable peer. It is zero on a node
/// that reaches no peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundTrip {
    /// The shortest time measured, in nanoseconds. This is the distance, without any load.
    pub least_ns: u64,
    /// The moving average, in nanoseconds.
    pub smoothed_ns: u64,
}

impl RoundTrip {
    /// Returns the `max_wait` within which a healthy cluster decides a deferred check, in
    /// nanoseconds. Most deferred checks need one round trip of it.
    pub fn wait_needed_ns(self) -> u64 {
        self.smoothed_ns.saturating_mul(WAIT_ROUND_TRIPS).saturating_add(WAIT_MARGIN_NS)
    }

    /// Returns whether every peer can acknowledge within `wait_ns`. If not, a check would wait in
    /// vain.
    pub fn fits(self, wait_ns: u64) -> bool {
        self.least_ns < wait_ns
    }

    /// The time for an acknowledgement that `retry_after` allows. Its margin keeps an obedient
    /// client from returning too early.
    pub(crate) fn with_margin_ns(self) -> u64 {
        (self.smoothed_ns.saturating_mul(3) / 2).saturating_add(SCHEDULING_DELAY_NS)
    }
}
