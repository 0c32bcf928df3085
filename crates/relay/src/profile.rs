//! The link profile and the counters of one direction.

use std::time::Duration;

/// The faults that one direction injects. The default forwards every datagram at once and in order.
///
/// Probabilities are in parts per million. 1,000,000 or more means every datagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkProfile {
    /// The delay of every datagram.
    pub delay: Duration,
    /// The upper bound of a random additional delay. Jitter does not reorder: a datagram that would
    /// overtake another leaves right after it.
    pub jitter: Duration,
    /// The probability that a datagram is lost.
    pub loss_ppm: u32,
    /// The probability that a datagram is sent twice.
    pub duplicate_ppm: u32,
    /// The probability that a datagram waits up to `delay` + 1 ms longer, while later ones overtake
    /// it.
    pub reorder_ppm: u32,
}

/// The datagram counters of one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectionCounts {
    /// Datagrams forwarded, duplicates included.
    pub forwarded: u64,
    /// Payload bytes forwarded.
    pub bytes: u64,
    /// Datagrams dropped as random loss.
    pub lost: u64,
    /// Datagrams dropped because the direction was blocked when they arrived or became due.
    pub blocked: u64,
    /// Datagrams sent twice.
    pub duplicated: u64,
    /// Datagrams delayed so that others could overtake.
    pub reordered: u64,
    /// Datagrams dropped because the queue was full or the send failed.
    pub overflowed: u64,
}
