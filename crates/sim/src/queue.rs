//! The event queue, ordered by time and then by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::gateway::CallStep;
use crate::network::TimedDelivery;
use crate::workload::Arrival;

#[derive(Clone, Debug)]
pub(crate) enum SimEvent {
    /// A connection or a frame arrives, or an end learns that it is closed.
    Delivery(TimedDelivery),
    /// A node polls its cluster.
    Poll(ProcessId),
    /// A node sends heartbeats.
    Ping(ProcessId),
    /// A node dials its unconnected peers.
    Dial(ProcessId),
    /// A node drops idle buckets.
    Sweep(ProcessId),
    /// A node reads its wall clock.
    Wall(ProcessId),
    /// The deferred check with this waiter id reaches its deadline.
    WaitExpired(ProcessId, usize),
    /// A client sends its next request.
    Request(Arrival),
    /// The keys of the gateways get their base usage.
    BaseUsage,
    /// A gateway reserves for the call at this index.
    Call(usize),
    /// A gateway settles the call at this index.
    CallStep(usize, CallStep),
    /// The action at this index of the script is due.
    ScriptAction(usize),
    /// All levels of the first key are read.
    Probe,
    /// All nodes are inspected.
    Inspect,
}

/// The addressee of an event. A restarted node ignores the events of its earlier incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProcessId {
    pub(crate) node: usize,
    pub(crate) incarnation: u64,
}

#[derive(Debug)]
struct Queued {
    at_ns: u64,
    serial: u64,
    event: SimEvent,
}

impl PartialEq for Queued {
    fn eq(&self, other: &Self) -> bool {
        (self.at_ns, self.serial) == (other.at_ns, other.serial)
    }
}

impl Eq for Queued {}

impl PartialOrd for Queued {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Queued {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at_ns, self.serial).cmp(&(other.at_ns, other.serial))
    }
}

#[derive(Debug, Default)]
pub(crate) struct SimEventQueue {
    heap: BinaryHeap<Reverse<Queued>>,
    serial: u64,
}

impl SimEventQueue {
    pub(crate) fn push(&mut self, at_ns: u64, event: SimEvent) {
        self.serial += 1;
        self.heap.push(Reverse(Queued { at_ns, serial: self.serial, event }));
    }

    /// When the next event happens.
    pub(crate) fn next_ns(&self) -> Option<u64> {
        self.heap.peek().map(|Reverse(queued)| queued.at_ns)
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, SimEvent)> {
        self.heap.pop().map(|Reverse(queued)| (queued.at_ns, queued.event))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_ordered_by_time_then_by_insertion() {
        let mut queue = SimEventQueue::default();
        for (at_ns, index) in [(5, 0), (3, 1), (5, 2), (3, 3)] {
            queue.push(at_ns, SimEvent::ScriptAction(index));
        }
        assert_eq!(queue.next_ns(), Some(3));
        let mut order = Vec::new();
        while let Some((_, SimEvent::ScriptAction(index))) = queue.pop() {
            order.push(index);
        }
        assert_eq!(order, [1, 3, 0, 2]);
    }
}
