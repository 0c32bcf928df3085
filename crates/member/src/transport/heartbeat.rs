//! One heartbeat for all links of an endpoint. At each beat, a link sends a ping if it would
//! otherwise be silent for too long.
//!
//! Small packets and their wake-ups are the main cost of a quiet member, so the beats keep in step
//! with what happens anyway:
//!
//! - On a member with usage, they follow its batches. With the default sync interval, every second
//!   beat comes just after a batch, and a sound link needs no pings.
//! - On an idle member, a ping from a nearby peer triggers the next beat early. The cluster falls
//!   into step, and each node handles all pings together.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;

use crate::alarm::Alarm;

/// The longest interval between beats.
const INTERVAL_NS: u64 = 100_000_000;

/// A node whose own timer caused a beat leads the next one by this much, so that its pings arrive
/// before the timers of its peers expire. Beats trail the batches by as much.
const LEAD_NS: u64 = 2_000_000;

/// The shortest interval between beats that pings trigger.
const INTERVAL_MIN_NS: u64 = INTERVAL_NS / 2;

/// On a member with usage, a frame on a sound link replaces the pings of this time: the next beat,
/// even if that is late. Any other frame replaces those of [`INTERVAL_MIN_NS`].
const SOUND_QUIET_NS: u64 = INTERVAL_NS + INTERVAL_NS / 10;

/// The longest silence of a sound link, and the time between the batches of a member with usage.
const SOUND_SILENCE_NS: u64 = SOUND_QUIET_NS + INTERVAL_NS;

/// A link is not sound for this long after it has lost a packet.
const LOSS_MEMORY_NS: u64 = 10_000_000_000;

/// A more distant peer triggers no beat. Its answer to one beat could arrive late enough to trigger
/// the next, which would speed up the pings on all links.
const NEARBY_RTT_MAX: Duration = Duration::from_nanos(INTERVAL_MIN_NS / 2);

/// What a link has seen until a beat.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LinkActivity {
    /// When it last sent a frame other than a ping.
    pub(super) sent_ns: u64,
    /// When it last received such a frame.
    pub(super) received_ns: u64,
    pub(super) rtt: Duration,
    /// The packets that it has lost since it was opened.
    pub(super) lost_packets: u64,
    /// See [`Heartbeat::has_usage`].
    pub(super) has_usage: bool,
}

/// Decides at which beats one link sends a ping.
#[derive(Debug, Default)]
pub(super) struct PingSchedule {
    lost_packets: u64,
    lossy_until_ns: u64,
}

impl PingSchedule {
    /// Returns whether the link must send a ping at the beat of `beat_ns`.
    pub(super) fn handle_beat(&mut self, beat_ns: u64, link: LinkActivity) -> bool {
        if link.lost_packets > self.lost_packets {
            self.lost_packets = link.lost_packets;
            self.lossy_until_ns = beat_ns + LOSS_MEMORY_NS;
        }
        let age_ns = |at_ns| beat_ns.saturating_sub(at_ns);
        // On a sound link, QUIC repeats a lost ping many times within the failure timeout.
        let is_sound = link.rtt <= NEARBY_RTT_MAX && beat_ns >= self.lossy_until_ns;
        // A peer that answers no frames may have stopped reading them, and then sees only pings.
        let (sent_max_ns, received_max_ns) = match is_sound && link.has_usage {
            true => (SOUND_QUIET_NS, SOUND_SILENCE_NS),
            false => (INTERVAL_MIN_NS, INTERVAL_MIN_NS),
        };
        age_ns(link.sent_ns) >= sent_max_ns || age_ns(link.received_ns) >= received_max_ns
    }
}

/// Publishes the time of the last beat.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    beats: watch::Sender<u64>,
    /// When this node last sent a batch to all its peers, or 0.
    batch_ns: Arc<AtomicU64>,
}

impl Heartbeat {
    pub(super) fn new(now_ns: u64) -> Self {
        Self { beats: watch::Sender::new(now_ns), batch_ns: Arc::default() }
    }

    /// Returns a receiver that changes at each beat.
    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.beats.subscribe()
    }

    /// Handles a batch that this node has sent to all its peers.
    pub(super) fn handle_batch(&self, now_ns: u64) {
        self.batch_ns.store(now_ns, Ordering::Relaxed);
    }

    /// Returns whether this node has sent a batch in the last sync round.
    pub(super) fn has_usage(&self, now_ns: u64) -> bool {
        let batch_ns = self.batch_ns.load(Ordering::Relaxed);
        batch_ns > 0 && now_ns < batch_ns + SOUND_SILENCE_NS
    }

    /// Handles a ping from a peer with the round-trip time `rtt`.
    pub(super) fn handle_ping(&self, now_ns: u64, rtt: Duration) {
        let elapsed_ns = now_ns.saturating_sub(*self.beats.borrow());
        if elapsed_ns >= INTERVAL_MIN_NS && rtt <= NEARBY_RTT_MAX && !self.has_usage(now_ns) {
            self.beats.send_replace(now_ns);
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
                    let now_ns = now();
                    self.beats.send_replace(now_ns);
                    self.interval_after_timer(now_ns)
                }
            };
        }
    }

    /// Returns the time to the next beat, after one that this node's timer has caused.
    fn interval_after_timer(&self, now_ns: u64) -> u64 {
        match now_ns.saturating_sub(self.batch_ns.load(Ordering::Relaxed)) {
            age_ns @ ..INTERVAL_NS => (INTERVAL_NS + LEAD_NS - age_ns).min(INTERVAL_NS),
            // The next beat must not overtake the next batch.
            ..SOUND_QUIET_NS => INTERVAL_NS,
            _ => INTERVAL_NS - LEAD_NS,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;
    const START_NS: u64 = 1_000 * MS;

    /// Returns the times of the pings in ten seconds, on a node whose own timer causes all beats.
    /// `batches` is the time of its first batch, after which the peer answers one every 200 ms.
    fn pings(batches: Option<u64>, mut link: LinkActivity) -> Vec<u64> {
        let heartbeat = Heartbeat::new(START_NS);
        let mut schedule = PingSchedule::default();
        let mut pings = Vec::new();
        let mut beat_ns = START_NS;
        while beat_ns < START_NS + 10_000 * MS {
            if let Some(first_ns) = batches.filter(|first_ns| *first_ns <= beat_ns) {
                link.sent_ns = beat_ns - (beat_ns - first_ns) % (200 * MS);
                link.received_ns = link.sent_ns;
                heartbeat.handle_batch(link.sent_ns);
            }
            link.has_usage = heartbeat.has_usage(beat_ns);
            pings.extend(schedule.handle_beat(beat_ns, link).then_some(beat_ns));
            beat_ns += heartbeat.interval_after_timer(beat_ns);
        }
        pings
    }

    fn longest_gap_ns(times: &[u64]) -> u64 {
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    }

    #[test]
    fn sync_rounds_replace_all_pings_whatever_their_phase() {
        for first_ns in (START_NS..START_NS + 200 * MS).step_by(1_000_000) {
            let pings = pings(Some(first_ns), LinkActivity::default());
            assert!(pings.iter().all(|at_ns| *at_ns < first_ns + 200 * MS), "{first_ns}");
        }
    }

    #[test]
    fn an_idle_link_pings_at_every_beat() {
        assert!(longest_gap_ns(&pings(None, LinkActivity::default())) <= INTERVAL_NS);
    }

    #[test]
    fn a_distant_or_lossy_link_pings_between_the_rounds() {
        let distant = LinkActivity { rtt: 2 * NEARBY_RTT_MAX, ..LinkActivity::default() };
        let lossy = LinkActivity { lost_packets: 1, ..LinkActivity::default() };
        for link in [distant, lossy] {
            assert_eq!(pings(Some(START_NS), link).len(), 50);
        }
    }

    #[test]
    fn only_a_frame_in_the_last_half_interval_replaces_the_ping_of_an_idle_member() {
        let needs_ping = |age_ns| {
            let at_ns = START_NS - age_ns;
            let link = LinkActivity { sent_ns: at_ns, received_ns: at_ns, ..Default::default() };
            PingSchedule::default().handle_beat(START_NS, link)
        };
        assert_eq!([INTERVAL_MIN_NS - 1, INTERVAL_MIN_NS].map(needs_ping), [false, true]);
    }

    #[test]
    fn batches_replace_no_ping_for_a_peer_that_answers_none() {
        let link = LinkActivity { sent_ns: START_NS, has_usage: true, ..LinkActivity::default() };
        assert!(PingSchedule::default().handle_beat(START_NS, link));
    }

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
    fn a_distant_peer_triggers_no_beat() {
        let heartbeat = Heartbeat::new(0);
        let beats = heartbeat.subscribe();
        heartbeat.handle_ping(INTERVAL_NS - 1, NEARBY_RTT_MAX + Duration::from_nanos(1));
        assert!(!beats.has_changed().unwrap());
    }

    #[test]
    fn no_peer_triggers_the_beat_of_a_member_with_usage() {
        let heartbeat = Heartbeat::new(0);
        let beats = heartbeat.subscribe();
        heartbeat.handle_batch(1);
        heartbeat.handle_ping(INTERVAL_NS - 1, NEARBY_RTT_MAX);
        assert!(!beats.has_changed().unwrap());
    }
}
