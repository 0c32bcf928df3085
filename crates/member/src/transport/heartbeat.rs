//! One heartbeat for all links of an endpoint. At each beat, a link sends a ping, unless it has just
//! sent and received other frames.
//!
//! Wake-ups are the main cost of an idle member. A ping from a nearby peer therefore triggers the
//! next beat early, so that the cluster falls into step and each node handles all pings together.
//! The answering ping also carries the QUIC acknowledgement, which saves a packet.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;

use crate::alarm::Alarm;

/// The longest interval between beats.
const INTERVAL_NS: u64 = 100_000_000;

/// A node whose own timer caused a beat leads the next one by this much, so that its pings arrive
/// before the timers of its peers expire.
const LEAD_NS: u64 = 2_000_000;

/// The shortest interval between beats.
const INTERVAL_MIN_NS: u64 = INTERVAL_NS / 2;

/// A more distant peer triggers no beat. Its answer to one beat could arrive late enough to trigger
/// the next, which would speed up the pings on all links.
const NEARBY_RTT_MAX: Duration = Duration::from_nanos(INTERVAL_MIN_NS / 2);

/// Whether a frame at `frame_ns` is too old to replace the ping at the beat of `beat_ns`. The next
/// beat comes within [`INTERVAL_NS`], so no link is silent for more than one and a half of those.
pub(super) fn needs_ping(beat_ns: u64, frame_ns: u64) -> bool {
    beat_ns.saturating_sub(frame_ns) >= INTERVAL_MIN_NS
}

/// Publishes the time of the last beat.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat(watch::Sender<u64>);

impl Heartbeat {
    pub(super) fn new(now_ns: u64) -> Self {
        Self(watch::Sender::new(now_ns))
    }

    /// Returns a receiver that changes at each beat.
    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }

    /// Handles a ping from a peer with the round-trip time `rtt`.
    pub(super) fn handle_ping(&self, now_ns: u64, rtt: Duration) {
        let elapsed_ns = now_ns.saturating_sub(*self.0.borrow());
        if elapsed_ns >= INTERVAL_MIN_NS && rtt <= NEARBY_RTT_MAX {
            self.0.send_replace(now_ns);
        }
    }

    /// Beats whenever no peer triggers a beat in time.
    pub(super) async fn run(&self, mut alarm: Alarm, now: fn() -> u64) -> Infallible {
        let mut beats = self.subscribe();
        let mut interval_ns = INTERVAL_NS;
        loop {
            let due_ns = *beats.borrow_and_update() + interval_ns;
            interval_ns = tokio::select! {
                biased;
                _ = beats.changed() => INTERVAL_NS,
                () = alarm.wait(now(), due_ns) => {
                    self.0.send_replace(now());
                    INTERVAL_NS - LEAD_NS
                }
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pings_trigger_at_most_two_beats_per_interval() {
        let heartbeat = Heartbeat::new(0);
        let last_beats = [INTERVAL_MIN_NS - 1, INTERVAL_MIN_NS, INTERVAL_NS - 1].map(|now_ns| {
            heartbeat.handle_ping(now_ns, NEARBY_RTT_MAX);
            *heartbeat.subscribe().borrow()
        });
        assert_eq!(last_beats, [0, INTERVAL_MIN_NS, INTERVAL_MIN_NS]);
    }

    #[test]
    fn only_a_frame_in_the_last_half_interval_replaces_a_ping() {
        let sent_ns = [0, INTERVAL_MIN_NS, INTERVAL_MIN_NS + 1, INTERVAL_NS + 1];
        assert_eq!(sent_ns.map(|it| needs_ping(INTERVAL_NS, it)), [true, true, false, false]);
    }

    #[test]
    fn a_distant_peer_triggers_no_beat() {
        let heartbeat = Heartbeat::new(0);
        let beats = heartbeat.subscribe();
        heartbeat.handle_ping(INTERVAL_NS - 1, NEARBY_RTT_MAX + Duration::from_nanos(1));
        assert!(!beats.has_changed().unwrap());
    }
}
