//! The timeouts that follow from the failure timeout, and the gap between early flushes.
//!
//! A network that needs longer to deliver a frame also needs longer for every step that waits for
//! one. Each timeout is therefore a fixed multiple of that one setting. Only a saturated node has
//! two that are constant.
//!
//! Peers need not agree on it. The side with the shorter timeout closes the link, and the handshake
//! of the next link states exactly which usage each side has.

use crate::config::{MS, SECOND};

/// The default failure timeout, which is also the shortest. It allows for two silences of a link. A
/// busy machine responds sooner, and a partition goes unnoticed for a fraction of a second's usage.
pub const DEFAULT_FAILURE_TIMEOUT_NS: u64 = 500 * MS;
/// The longest failure timeout. An earmark of a peer lasts only a little longer.
pub const FAILURE_TIMEOUT_NS_MAX: u64 = 3 * SECOND;

/// The time that a saturated node gives a peer for a batch. Its windows bound the queue, but members
/// with a twentieth of a core took five seconds for that.
const SATURATED_ACKNOWLEDGE_NS: u64 = 15 * SECOND;
/// The time that it gives a returning peer, which may have to merge with several others first.
const SATURATED_RETURN_NS: u64 = 60 * SECOND;

/// The usual longest silence of a link. Pings come twice as often, but a batch replaces the next.
const SILENCE_NS: u64 = 200 * MS;

/// The budget of early flushes regains one per *gap*, which is at least this long.
const GAP_NS: u64 = 10 * MS;
/// Large clusters have a longer gap, because their traffic grows with the square of their size.
const GAP_PER_MEMBER_NS: u64 = MS / 2;

pub(crate) fn budget_gap_ns(members: usize) -> u64 {
    GAP_NS.max(GAP_PER_MEMBER_NS * members as u64)
}

/// A failure timeout within its range.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerTimeouts {
    failure_ns: u64,
    is_extended: bool,
}

impl PeerTimeouts {
    pub(crate) fn new(failure_ns: u64) -> Self {
        let failure_ns = failure_ns.clamp(DEFAULT_FAILURE_TIMEOUT_NS, FAILURE_TIMEOUT_NS_MAX);
        Self { failure_ns, is_extended: false }
    }

    /// The timeouts of a saturated node. It and its peers are probably short of CPU, and a partition
    /// would add to their work.
    pub(crate) fn extended(self) -> Self {
        Self { is_extended: true, ..Self::new(3 * self.failure_ns) }
    }

    /// A peer is lost if it is silent for this long.
    pub(crate) fn failure_ns(self) -> u64 {
        self.failure_ns
    }

    /// A peer that is silent for this long has missed a ping. It makes decisions stale, fails
    /// together with any other peer, and its link yields to a new connection. Peers that were cut off
    /// together have all been silent for this long when the first of them fails.
    pub(crate) fn suspect_ns(self) -> u64 {
        self.failure_ns * 9 / 16
    }

    /// A peer that is silent for this long may have lost this node already. The last frame that it
    /// got can be one silence older than the last frame that it sent.
    pub(crate) fn given_up_ns(self) -> u64 {
        self.failure_ns - SILENCE_NS
    }

    /// A peer is lost if it leaves a batch unacknowledged for this long. One that is still heard is
    /// probably overloaded, and a partition would add to its work. If it no longer hears this node,
    /// it closes the link after its own failure timeout.
    pub(crate) fn acknowledge_ns(self) -> u64 {
        if self.is_extended { SATURATED_ACKNOWLEDGE_NS } else { 3 * self.failure_ns }
    }

    /// A sync round that is this far behind saturates a node and its peers. A dead peer is lost before
    /// it can cause that.
    pub(crate) fn saturated_ns(self) -> u64 {
        2 * self.failure_ns
    }

    /// A link that is lost sooner than this is a flap.
    pub(crate) fn flap_ns(self) -> u64 {
        2 * self.failure_ns
    }

    /// How long a received batch stays in the log. This exceeds the time to detect a silence.
    pub(crate) fn retention_ns(self) -> u64 {
        3 * self.failure_ns
    }

    /// Levels of different nodes are comparable once the membership is unchanged for this long.
    pub(crate) fn stable_ns(self) -> u64 {
        4 * self.failure_ns
    }

    /// A synced peer must become reachable within this time of its link, its probation or the last merge.
    pub(crate) fn return_ns(self) -> u64 {
        if self.is_extended { SATURATED_RETURN_NS } else { self.resync_ns() }
    }

    /// The time for a resync. A starting node waits no longer for a peer to become reachable.
    pub(crate) fn resync_ns(self) -> u64 {
        4 * self.failure_ns
    }

    /// How long resynced peers wait for the other missing members. Promoted one by one, they would
    /// raise the group's quota before it has the usage of the others.
    pub(crate) fn gather_resyncs_ns(self) -> u64 {
        self.failure_ns * 3 / 5
    }

    /// How long a joining node waits for links to the members that its peers list. That allows at
    /// least three dials, and some members may be down.
    pub(crate) fn gather_links_ns(self) -> u64 {
        self.failure_ns * 6 / 5
    }

    /// How long a node waits for a third node's reports before it merges a fork.
    pub(crate) fn fork_ns(self) -> u64 {
        4 * self.failure_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_outside_the_range_becomes_its_nearest_end() {
        let clamped = [0, SECOND, u64::MAX].map(|ns| PeerTimeouts::new(ns).failure_ns());
        assert_eq!(clamped, [500 * MS, SECOND, 3 * SECOND]);
    }
}
