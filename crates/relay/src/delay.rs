//! The queue of delayed datagrams: a bounded heap, earliest departure first.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::time::Duration;

use crate::direction::ForwardFlags;

/// The capacity of the queue, for all directions together. It covers 0.1 s at 160,000 datagrams per
/// second, and takes 24 MB at QUIC's usual size. The relay drops and counts further datagrams.
pub(crate) const DELAYED_MAX: usize = 16_384;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DelayedDatagram {
    /// When it leaves, counted from the start of the relay.
    pub(crate) due: Duration,
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) flags: ForwardFlags,
    pub(crate) bytes: Box<[u8]>,
}

#[derive(Debug, Default)]
pub(crate) struct DelayQueue {
    heap: BinaryHeap<DelayEntry>,
    pushed: u64,
}

#[derive(Debug, PartialEq, Eq)]
struct DelayEntry {
    /// Breaks ties, so that datagrams with the same due time leave in arrival order.
    number: u64,
    delayed: DelayedDatagram,
}

impl DelayQueue {
    /// Queues a datagram and returns whether it is now the earliest. `None` means the queue is
    /// full.
    pub(crate) fn push(&mut self, delayed: DelayedDatagram) -> Option<bool> {
        if self.heap.len() >= DELAYED_MAX {
            return None;
        }
        let is_soonest = self.next_due().is_none_or(|due| delayed.due < due);
        self.heap.push(DelayEntry { number: self.pushed, delayed });
        self.pushed += 1;
        Some(is_soonest)
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        self.heap.peek().map(|entry| entry.delayed.due)
    }

    /// Removes the earliest datagram, if it is due.
    pub(crate) fn pop_due(&mut self, now: Duration) -> Option<DelayedDatagram> {
        self.next_due().filter(|due| *due <= now)?;
        self.heap.pop().map(|entry| entry.delayed)
    }
}

impl Ord for DelayEntry {
    fn cmp(&self, other: &Self) -> Ordering {
        // Reversed, because `BinaryHeap` is a max-heap.
        (other.delayed.due, other.number).cmp(&(self.delayed.due, self.number))
    }
}

impl PartialOrd for DelayEntry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(due_ms: u64, mark: u8) -> DelayedDatagram {
        let flags = ForwardFlags { is_duplicated: false, is_reordered: false };
        let due = Duration::from_millis(due_ms);
        DelayedDatagram { due, from: 0, to: 1, flags, bytes: Box::new([mark]) }
    }

    #[test]
    fn datagrams_leave_by_due_time_then_by_arrival() {
        let mut queue = DelayQueue::default();
        let soonest = [at(5, 1), at(5, 2), at(3, 3), at(5, 4)].map(|it| queue.push(it));
        assert_eq!(soonest, [Some(true), Some(false), Some(true), Some(false)]);
        assert_eq!(queue.pop_due(Duration::from_millis(2)), None);
        let left = |queue: &mut DelayQueue, ms| queue.pop_due(Duration::from_millis(ms));
        assert_eq!(left(&mut queue, 3), Some(at(3, 3)));
        assert_eq!(left(&mut queue, 4), None);
        assert_eq!([(); 4].map(|()| left(&mut queue, 9).map(|it| it.bytes[0])), {
            [Some(1), Some(2), Some(4), None]
        });
    }

    #[test]
    fn a_full_queue_takes_nothing_more_until_one_has_left() {
        let mut queue = DelayQueue::default();
        for _ in 0..DELAYED_MAX {
            assert!(queue.push(at(1, 0)).is_some());
        }
        assert_eq!(queue.push(at(0, 0)), None);
        assert!(queue.pop_due(Duration::from_secs(1)).is_some());
        assert!(queue.push(at(0, 0)).is_some());
    }
}
