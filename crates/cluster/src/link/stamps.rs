//! Tells the receiver of a frame how long it has waited, in a stalled link or for a stalled process.
//!
//! Times travel as ages. Dated by a late arrival, a slot would outlast its lease, and a release would free
//! another one. So a *stamp* with the sender's monotonic clock precedes such a frame. The quickest recent
//! stamp of a peer shows how the two clocks relate, as in NTP's minimum filter.
//!
//! Only a node with a concurrency limit sends stamps. A unit of a log that counts a little longer is harmless.

use limiter::internals::{Members, Rule};
use wire::peer::write_stamp;

use super::membership::{Membership, PeerLink, PerLink};
use crate::config::{MS, SECOND};
use crate::context::NodeContext;

/// Stamps without a frame keep the relation of the clocks known while no slot changes.
const SEND_EVERY_NS: u64 = SECOND;
/// The quickest stamp counts for one or two of these, so a clock that has stood still misleads no longer.
const PERIOD_NS: u64 = 3 * SECOND;
/// Jitter and the drift of the clocks stay below this, so they never make a frame older than it is.
const SLACK_NS: i128 = 20 * MS as i128;

#[derive(Debug, Default)]
pub(crate) struct Stamps {
    send_at_ns: u64,
    peers: PerLink<PeerClock>,
}

impl Stamps {
    pub(crate) fn add_link(&mut self, peer: u8) {
        self.peers.insert(peer, PeerClock::default());
    }

    pub(crate) fn remove_links(&mut self, peers: Members) {
        self.peers.remove(peers);
    }

    /// Sends the stamps of an idle link, along with a sync round.
    pub(crate) fn poll(&mut self, cx: &mut NodeContext, members: &Membership) {
        if !cx.is_due_with_round(self.send_at_ns) {
            return;
        }
        self.send_at_ns = cx.now_ns.saturating_add(SEND_EVERY_NS);
        cx.has_slots = cx.limiter.plan().rules().iter().any(Rule::has_slots);
        broadcast_stamp(cx, members);
    }

    pub(crate) fn handle_stamp(&mut self, now_ns: u64, peer: u8, theirs_ns: u64) {
        self.peers[peer].record(now_ns, theirs_ns);
    }

    /// Returns when `peer` wrote the frame that arrives now. Without a stamp, that is the arrival.
    pub(crate) fn take_written_ns(&mut self, now_ns: u64, peer: u8) -> u64 {
        self.peers[peer].written_ns.take().unwrap_or(now_ns)
    }
}

/// Stamps the next frame on `link`.
pub(crate) fn send_stamp(cx: &mut NodeContext, link: &PeerLink) {
    if cx.has_slots {
        let now_ns = cx.now_ns;
        cx.outbox.send(link.id, |out| write_stamp(out, now_ns));
    }
}

/// Stamps the next frame on every link.
pub(crate) fn broadcast_stamp(cx: &mut NodeContext, members: &Membership) {
    members.links().for_each(|(_, link)| send_stamp(cx, link));
}

/// An *offset* is the arrival of a stamp on this node's clock, minus its value.
#[derive(Debug, Default)]
struct PeerClock {
    /// The least offset of the former period, and of the present one.
    least: Option<[i128; 2]>,
    period_ends_ns: u64,
    /// The latest stamp on this node's clock, until the next frame takes it.
    written_ns: Option<u64>,
}

impl PeerClock {
    fn record(&mut self, now_ns: u64, theirs_ns: u64) {
        let offset = i128::from(now_ns) - i128::from(theirs_ns);
        let [mut former, mut present] = self.least.unwrap_or([offset; 2]);
        // However long a stall is, only one period ends with it. The stamps from before it still count.
        if now_ns >= self.period_ends_ns {
            self.period_ends_ns = now_ns.saturating_add(PERIOD_NS);
            former = std::mem::replace(&mut present, offset);
        }
        present = present.min(offset);
        self.least = Some([former, present]);
        let waited = (offset - former.min(present) - SLACK_NS).max(0);
        self.written_ns = Some(now_ns.saturating_sub(u64::try_from(waited).unwrap_or(u64::MAX)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The wait of each stamp, which has its arrival and its value in milliseconds.
    fn waits_ms(stamps: &[(u64, u64)]) -> Vec<u64> {
        let mut clock = PeerClock::default();
        let wait_ms = |&(now_ms, theirs_ms): &(u64, u64)| {
            clock.record(now_ms * MS, theirs_ms * MS);
            now_ms - clock.written_ns.unwrap() / MS
        };
        stamps.iter().map(wait_ms).collect()
    }

    #[test]
    fn each_stamp_behind_a_long_stall_has_its_own_wait() {
        let stamps = [(5, 900), (1_015, 1_900), (9_005, 2_900), (9_005, 8_900), (10_005, 10_900)];
        assert_eq!(waits_ms(&stamps), [0, 0, 6_980, 980, 0]);
    }

    #[test]
    fn a_clock_that_has_stood_still_misleads_for_two_periods_at_most() {
        let stamps = [(0, 0), (1_000, 500), (3_000, 2_500), (6_000, 5_500)];
        assert_eq!(waits_ms(&stamps), [0, 480, 480, 0]);
    }
}
