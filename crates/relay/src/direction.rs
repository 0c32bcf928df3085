//! One direction between two nodes: decides whether and when each datagram is forwarded.
//!
//! This module does no I/O. Times count from the start of the relay.

use std::time::Duration;

use crate::faults::FaultStream;
use crate::{DirectionCounts, LinkProfile};

#[derive(Debug)]
pub(crate) struct Direction {
    stream: FaultStream,
    profile: LinkProfile,
    is_blocked: bool,
    /// Whether the sender and the receiver are isolated from all other nodes.
    isolated: [bool; 2],
    /// Datagrams received, dropped ones included.
    arrived: u64,
    /// Queued datagrams that must leave in arrival order.
    in_order: usize,
    /// When the last in-order datagram leaves.
    last_due: Duration,
    counts: DirectionCounts,
}

/// What the relay must do with a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarding {
    Drop,
    /// Send it now.
    Now(ForwardFlags),
    /// Queue it until this time, and call [`Direction::record_queued`] if the queue takes it.
    At(Duration, ForwardFlags),
}

/// The faults that apply to a forwarded datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ForwardFlags {
    /// The relay sends it twice.
    pub(crate) is_duplicated: bool,
    /// Later datagrams may overtake it.
    pub(crate) is_reordered: bool,
}

impl Direction {
    pub(crate) fn new(stream: FaultStream) -> Self {
        Self {
            stream,
            profile: LinkProfile::default(),
            is_blocked: false,
            isolated: [false; 2],
            arrived: 0,
            in_order: 0,
            last_due: Duration::ZERO,
            counts: DirectionCounts::default(),
        }
    }

    pub(crate) fn set_profile(&mut self, profile: LinkProfile) {
        self.profile = profile;
    }

    pub(crate) fn set_blocked(&mut self, is_blocked: bool) {
        self.is_blocked = is_blocked;
    }

    /// Sets whether the sender (`end` 0) or the receiver (`end` 1) is isolated.
    pub(crate) fn set_isolated(&mut self, end: usize, is_isolated: bool) {
        self.isolated[end] = is_isolated;
    }

    fn is_closed(&self) -> bool {
        self.is_blocked || self.isolated.contains(&true)
    }

    pub(crate) fn counts(&self) -> DirectionCounts {
        self.counts
    }

    /// Decides what to do with the datagram that arrives at `now`.
    pub(crate) fn handle_datagram(&mut self, now: Duration) -> Forwarding {
        let number = self.arrived;
        self.arrived += 1;
        if self.is_closed() {
            self.counts.blocked += 1;
            return Forwarding::Drop;
        }
        let faults = self.stream.draw(number, &self.profile);
        if faults.is_lost {
            self.counts.lost += 1;
            return Forwarding::Drop;
        }
        let is_reordered = faults.reorder_delay.is_some();
        let flags = ForwardFlags { is_duplicated: faults.is_duplicated, is_reordered };
        // An in-order datagram must not overtake one that is still queued.
        let earliest = if self.in_order > 0 { self.last_due.max(now) } else { now };
        let in_order = now.saturating_add(faults.delay).max(earliest);
        match faults.reorder_delay {
            Some(extra) => Forwarding::At(in_order.saturating_add(extra), flags),
            None if in_order > now || self.in_order > 0 => Forwarding::At(in_order, flags),
            None => Forwarding::Now(flags),
        }
    }

    /// Records that a datagram entered the queue.
    pub(crate) fn record_queued(&mut self, due: Duration, flags: ForwardFlags) {
        if !flags.is_reordered {
            self.in_order += 1;
            self.last_due = due;
        }
    }

    /// Returns whether a queued datagram that is due may be sent. Counts the drop if not.
    pub(crate) fn release_queued(&mut self) -> bool {
        self.counts.blocked += u64::from(self.is_closed());
        !self.is_closed()
    }

    /// Records that a queued datagram was sent or dropped.
    pub(crate) fn record_dequeued(&mut self, flags: ForwardFlags) {
        if !flags.is_reordered {
            self.in_order -= 1;
        }
    }

    pub(crate) fn count_overflow(&mut self) {
        self.counts.overflowed += 1;
    }

    pub(crate) fn count_forwarded(&mut self, length: usize) {
        self.counts.forwarded += 1;
        self.counts.bytes += length as u64;
    }

    /// Counts the faults of a datagram, once the relay has decided to send or queue it.
    pub(crate) fn count_faults(&mut self, flags: ForwardFlags) {
        self.counts.duplicated += u64::from(flags.is_duplicated);
        self.counts.reordered += u64::from(flags.is_reordered);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn direction(profile: LinkProfile) -> Direction {
        let mut direction = Direction::new(FaultStream::new(7, 0, 1));
        direction.set_profile(profile);
        direction
    }

    /// The departure times of 1,000 datagrams that arrive 0.1 ms apart.
    fn departures(direction: &mut Direction) -> Vec<Duration> {
        (0..1_000)
            .filter_map(|number| {
                let now = number * MS / 10;
                match direction.handle_datagram(now) {
                    Forwarding::Drop => None,
                    Forwarding::Now(_) => Some(now),
                    Forwarding::At(due, flags) => {
                        direction.record_queued(due, flags);
                        Some(due)
                    }
                }
            })
            .collect()
    }

    #[test]
    fn the_default_profile_forwards_at_once() {
        let left = departures(&mut direction(LinkProfile::default()));
        assert_eq!(left, (0..1_000).map(|number| number * MS / 10).collect::<Vec<_>>());
    }

    #[test]
    fn a_delay_is_the_same_for_all_and_jitter_alone_reorders_nothing() {
        let left =
            departures(&mut direction(LinkProfile { delay: 5 * MS, ..LinkProfile::default() }));
        assert!((0..1_000).zip(&left).all(|(number, due)| *due == number * MS / 10 + 5 * MS));
        let jitter = LinkProfile { delay: 5 * MS, jitter: 4 * MS, ..LinkProfile::default() };
        let left = departures(&mut direction(jitter));
        assert!(left.is_sorted());
        assert!((0..1_000).zip(&left).all(|(number, due)| {
            let arrived = number * MS / 10;
            (arrived + 5 * MS..=arrived + 9 * MS).contains(due)
        }));
    }

    #[test]
    fn only_the_selected_datagrams_are_reordered() {
        let profile = LinkProfile { delay: 2 * MS, reorder_ppm: 100_000, ..LinkProfile::default() };
        let mut direction = direction(profile);
        let left = departures(&mut direction);
        assert!(!left.is_sorted());
        // A reordered datagram does not delay the others.
        let in_time = (0..1_000).zip(&left).filter(|(n, due)| **due == *n * MS / 10 + 2 * MS);
        assert!(in_time.count() > 800);
        assert!((0..1_000).zip(&left).all(|(n, due)| *due <= n * MS / 10 + 2 * MS + 3 * MS));
    }

    #[test]
    fn removing_the_delay_does_not_reorder_queued_datagrams() {
        let mut direction = direction(LinkProfile { delay: 5 * MS, ..LinkProfile::default() });
        let Forwarding::At(due, first) = direction.handle_datagram(MS) else {
            panic!("it is delayed");
        };
        direction.record_queued(due, first);
        direction.set_profile(LinkProfile::default());
        let Forwarding::At(later, second) = direction.handle_datagram(2 * MS) else {
            panic!("the first has not left");
        };
        assert_eq!((due, later), (6 * MS, 6 * MS));
        direction.record_queued(later, second);
        assert!(direction.release_queued());
        direction.record_dequeued(first);
        // The second datagram is due but still queued, so the third must queue behind it.
        assert!(matches!(direction.handle_datagram(7 * MS), Forwarding::At(..)));
        direction.record_dequeued(second);
        assert!(matches!(direction.handle_datagram(7 * MS), Forwarding::Now(_)));
    }

    #[test]
    fn a_blocked_direction_drops_new_and_queued_datagrams() {
        let mut direction = direction(LinkProfile { delay: MS, ..LinkProfile::default() });
        assert!(matches!(direction.handle_datagram(MS), Forwarding::At(..)));
        direction.set_blocked(true);
        assert!(!direction.release_queued());
        assert_eq!(direction.handle_datagram(2 * MS), Forwarding::Drop);
        assert_eq!(
            direction.counts(),
            DirectionCounts { blocked: 2, ..DirectionCounts::default() }
        );
        direction.set_blocked(false);
        assert!(direction.release_queued());
        assert!(matches!(direction.handle_datagram(3 * MS), Forwarding::At(..)));
    }
}
