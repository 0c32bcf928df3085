//! Measures the skew between the wall clocks of this node and its peers.
//!
//! The skew is only reported. Each node begins and ends its windows by its own wall clock.

use std::collections::VecDeque;

use limiter::internals::Members;
use wire::peer::write_clock;

use super::hello::skew_ms;
use super::membership::{Membership, PerLink};
use crate::config::{MS, SECOND};
use crate::context::{NodeContext, ROUND_SLACK_NS};
use crate::event::ClusterEvent;

/// The wall clock skew above which a node warns, in milliseconds. At this skew, two nodes count
/// usage in different windows for a quarter of a second at each boundary.
pub const SKEW_MAX_MS: u64 = 250;
/// The skew at which a warning ends. The hysteresis prevents repeated warnings near the bound.
const SKEW_RECOVERED_MS: u64 = 200;
const SEND_EVERY_NS: u64 = SECOND;
/// The number of readings kept per peer.
const READINGS_MAX: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct SkewMonitor {
    /// A monotonic time in nanoseconds, and the wall clock at that time in Unix milliseconds.
    wall: Option<(u64, u64)>,
    send_at_ns: u64,
    peers: PerLink<Skew>,
}

impl SkewMonitor {
    pub(crate) fn set_wall_clock(&mut self, now_ns: u64, unix_ns: u64) {
        self.wall = Some((now_ns, unix_ns / MS));
    }

    /// Returns this node's wall clock, if it was ever set.
    pub(crate) fn unix_ms(&self, now_ns: u64) -> Option<u64> {
        let (at_ns, unix_ms) = self.wall?;
        Some(unix_ms.saturating_add(now_ns.saturating_sub(at_ns) / MS))
    }

    pub(crate) fn skew(&self, peer: u8) -> &Skew {
        &self.peers[peer]
    }

    pub(crate) fn add_link(&mut self, members: &Membership, peer: u8) {
        self.peers.insert(peer, Skew::new(members.link(peer).greeting.skew_ms));
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.peers.remove(peers);
    }

    pub(crate) fn handle_reading(&mut self, now_ns: u64, peer: u8, theirs_ms: u64) {
        if let Some(ours_ms) = self.unix_ms(now_ns) {
            self.peers[peer].record(theirs_ms, ours_ms);
        }
    }

    /// Sends this node's reading and updates the warnings, once per second.
    pub(crate) fn poll(
        &mut self,
        cx: &mut NodeContext,
        members: &Membership,
        rtt_ns: impl Fn(u8) -> u64,
    ) {
        let Some(ours_ms) =
            self.unix_ms(cx.now_ns).filter(|_| cx.is_due_with_round(self.send_at_ns))
        else {
            return;
        };
        self.send_at_ns = cx.now_ns.saturating_add(SEND_EVERY_NS);
        for (peer, skew) in self.peers.iter_mut() {
            let (link, rtt_ns) = (members.link(peer), rtt_ns(peer));
            cx.outbox.send(link.id, |out| write_clock(out, ours_ms));
            // The reading in a slow handshake is inaccurate, so wait for a second one.
            if cx.elapsed_ns(link.since_ns) >= SEND_EVERY_NS
                // Readings that have waited behind batches look like a clock that is behind.
                && !cx.conditions.is_saturated
                && let Some(skew_ms) = skew.ms(Some(rtt_ns))
                && let Some(is_off) = skew.update_warning(rtt_ns)
            {
                cx.counts.clock_alarms += u64::from(is_off);
                cx.outbox.event(ClusterEvent::Clock { peer: members.name(peer), skew_ms, is_off });
            }
        }
    }

    pub(crate) fn due_ns(&self) -> Option<u64> {
        self.wall.map(|_| self.send_at_ns + ROUND_SLACK_NS)
    }
}

/// The estimated skew of one peer.
///
/// Transit time makes the peer's clock appear behind, by a varying amount. The estimate therefore
/// takes the highest of the latest readings and adds half a round trip.
#[derive(Debug, Default)]
pub(crate) struct Skew {
    /// The peer's clock minus this node's, in milliseconds.
    readings: VecDeque<i64>,
    is_off: bool,
}

impl Skew {
    fn new(handshake_skew_ms: Option<i64>) -> Self {
        Self { readings: handshake_skew_ms.into_iter().collect(), is_off: false }
    }

    /// Returns the peer's clock minus this node's in milliseconds, if there is a reading.
    pub(crate) fn ms(&self, rtt_ns: Option<u64>) -> Option<i64> {
        let highest = self.readings.iter().max()?;
        Some(highest.saturating_add_unsigned(transit_ms(rtt_ns)))
    }

    /// Returns whether a warning is active.
    pub(crate) fn is_off(&self) -> bool {
        self.is_off
    }

    fn record(&mut self, theirs_ms: u64, ours_ms: u64) {
        if self.readings.len() >= READINGS_MAX {
            self.readings.pop_front();
        }
        self.readings.push_back(skew_ms(theirs_ms, ours_ms));
    }

    /// Returns the new state of the warning, if it has changed.
    fn update_warning(&mut self, rtt_ns: u64) -> Option<bool> {
        // The estimate is uncertain by half a round trip. Even a short one can cross a millisecond.
        let uncertain_ms = rtt_ns.div_ceil(2 * MS);
        let certain_ms = self.ms(Some(rtt_ns))?.unsigned_abs().saturating_sub(uncertain_ms);
        let is_off = certain_ms > if self.is_off { SKEW_RECOVERED_MS } else { SKEW_MAX_MS };
        (std::mem::replace(&mut self.is_off, is_off) != is_off).then_some(is_off)
    }
}

/// Returns half a round trip, or 0 before the first measurement.
fn transit_ms(rtt_ns: Option<u64>) -> u64 {
    rtt_ns.map_or(0, |rtt_ns| rtt_ns / (2 * MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how each reading changes the warning, with a round trip of `rtt_ms`.
    fn warnings(rtt_ms: u64, readings: &[i64]) -> Vec<Option<bool>> {
        let mut skew = Skew::default();
        let ours_ms = 1_000_000_u64;
        let update = |reading: &i64| {
            skew.record(ours_ms.saturating_add_signed(*reading), ours_ms);
            skew.update_warning(rtt_ms * MS)
        };
        readings.iter().map(update).collect()
    }

    #[test]
    fn a_clock_is_warned_of_above_250_ms_and_no_longer_from_200_on() {
        assert_eq!(warnings(0, &[250, 251, 250, 201]), [None, Some(true), None, None]);
        let back = [251, 200, 200, 200, 200, 250];
        assert_eq!(warnings(0, &back), [Some(true), None, None, None, Some(false), None]);
        assert_eq!(warnings(0, &[-250, -250, -250, -250]), [None; 4]);
        assert_eq!(warnings(0, &[-251]), [Some(true)]);
    }

    #[test]
    fn half_a_round_trip_is_allowed_for() {
        let mut skew = Skew::new(Some(-20));
        assert_eq!(skew.ms(Some(40 * MS)), Some(0));
        assert_eq!(skew.ms(None), Some(-20));
        // 290 ms behind on arrival is 270 ms with a round trip of 40 ms, give or take 20.
        assert_eq!(warnings(40, &[-290]), [None]);
        assert_eq!(warnings(40, &[-291]), [Some(true)]);
        assert_eq!(warnings(40, &[250]), [None]);
        assert_eq!(warnings(40, &[251]), [Some(true)]);
        skew.record(0, u64::MAX);
        assert_eq!(skew.ms(None), Some(-20));
    }

    #[test]
    fn one_late_reading_is_not_taken_for_a_clock_that_is_behind() {
        assert_eq!(warnings(0, &[0, -900, -800, -700]), [None; 4]);
        // Four late readings in a row do cause a warning.
        assert_eq!(warnings(0, &[0, -900, -900, -900, -900]), [None, None, None, None, Some(true)]);
        let mut skew = Skew::default();
        for _ in 0..100 {
            skew.record(1, 0);
        }
        assert_eq!(skew.readings.len(), READINGS_MAX);
    }

    #[test]
    fn readings_of_any_size_are_compared() {
        assert_eq!(skew_ms(u64::MAX, 0), i64::MAX);
        assert_eq!(skew_ms(0, u64::MAX), i64::MIN);
        let mut skew = Skew::new(Some(i64::MAX));
        assert_eq!(skew.ms(Some(u64::MAX)), Some(i64::MAX));
        assert_eq!(skew.update_warning(0), Some(true));
        assert_eq!(Skew::new(None).ms(Some(1)), None);
    }
}
