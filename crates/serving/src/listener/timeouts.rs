//! Timeouts for idle connections and for incomplete frames.

use std::time::Duration;

use tokio::time::Sleep;

use super::when_woken::WhenWoken;

/// A connection that transfers no byte for this long is closed. The timeout is long because a
/// connection that a client keeps for its next burst costs little.
const IDLE_NS_MAX: u64 = 600 * 1_000_000_000;
/// A frame must be complete this long after its first byte. With the delay of [`POLL_INTERVAL`],
/// the node keeps an incomplete frame for at most 30 seconds.
const INCOMPLETE_NS_MAX: u64 = 20 * 1_000_000_000;
/// How often a connection tests its timeouts. It uses one periodic timer because setting a timer
/// for each read would cost more than the check itself.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The timeouts of one connection. The caller passes in times from the daemon's clock.
#[derive(Debug)]
pub(super) struct ConnectionTimeouts {
    timer: WhenWoken<Sleep>,
    last_progress_ns: u64,
    incomplete_since_ns: Option<u64>,
}

impl ConnectionTimeouts {
    pub(super) fn new(now_ns: u64) -> Self {
        Self {
            timer: WhenWoken::new(tokio::time::sleep(POLL_INTERVAL)),
            last_progress_ns: now_ns,
            incomplete_since_ns: None,
        }
    }

    /// Records a transfer. `is_incomplete` means that a frame has begun but not ended.
    pub(super) fn record_progress(&mut self, now_ns: u64, is_incomplete: bool) {
        self.last_progress_ns = now_ns;
        self.incomplete_since_ns = match (is_incomplete, self.incomplete_since_ns) {
            (true, Some(since_ns)) => Some(since_ns),
            (true, None) => Some(now_ns),
            (false, _) => None,
        };
    }

    /// Records the end of a frame, so that the next frame gets its own deadline.
    pub(super) fn record_frame_end(&mut self) {
        self.incomplete_since_ns = None;
    }

    /// Waits until it is time to call [`ConnectionTimeouts::is_expired`] again.
    pub(super) async fn next_poll(&mut self) {
        (&mut self.timer).await;
        self.timer = WhenWoken::new(tokio::time::sleep(POLL_INTERVAL));
    }

    pub(super) fn is_expired(&self, now_ns: u64) -> bool {
        let has_passed = |since_ns: u64, max_ns: u64| now_ns.saturating_sub(since_ns) >= max_ns;
        has_passed(self.last_progress_ns, IDLE_NS_MAX)
            || self.incomplete_since_ns.is_some_and(|at_ns| has_passed(at_ns, INCOMPLETE_NS_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000_000;

    #[tokio::test]
    async fn a_silent_connection_is_kept_for_ten_minutes() {
        let mut timeouts = ConnectionTimeouts::new(5 * S);
        timeouts.record_progress(10 * S, false);
        assert!(!timeouts.is_expired(10 * S + IDLE_NS_MAX - 1));
        assert!(timeouts.is_expired(10 * S + IDLE_NS_MAX));
    }

    #[tokio::test]
    async fn bytes_do_not_prolong_a_frame_that_does_not_end() {
        let mut timeouts = ConnectionTimeouts::new(0);
        for second in 1..20 {
            timeouts.record_progress(second * S, true);
        }
        assert!(!timeouts.is_expired(S + INCOMPLETE_NS_MAX - 1));
        assert!(timeouts.is_expired(S + INCOMPLETE_NS_MAX));
    }

    #[tokio::test]
    async fn each_frame_gets_its_own_deadline() {
        let mut timeouts = ConnectionTimeouts::new(0);
        timeouts.record_progress(S, true);
        timeouts.record_frame_end();
        timeouts.record_progress(15 * S, true);
        assert!(!timeouts.is_expired(S + INCOMPLETE_NS_MAX));
        assert!(timeouts.is_expired(15 * S + INCOMPLETE_NS_MAX));
    }

    #[tokio::test]
    async fn a_clock_that_goes_back_closes_nothing() {
        let mut timeouts = ConnectionTimeouts::new(100 * S);
        timeouts.record_progress(100 * S, true);
        assert!(!timeouts.is_expired(S));
    }
}
