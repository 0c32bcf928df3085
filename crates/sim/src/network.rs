//! The virtual network: the transport's connections under delay, loss, partitions and low
//! bandwidth.
//!
//! A connection has three independent channels each way. Like a QUIC stream, a channel delivers its
//! frames whole, once and in order, so loss appears as delay. During a partition, frames wait until
//! it ends or either side closes. Duplicated or reordered datagrams appear only as delay, or as an
//! extra or late connection, which [`SimNetwork::dial`] can create.

use std::sync::Arc;

use cluster::LinkId;
use rng::Rng;

use crate::clock::{MS, SECOND};

/// A stream of a connection, in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SimChannel {
    /// Everything whose order matters.
    Ordered,
    /// Snapshots.
    Bulk,
    /// Heartbeats.
    Liveness,
}

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionEnd {
    connection: usize,
    side: usize,
}

impl ConnectionEnd {
    fn other(self) -> Self {
        Self { connection: self.connection, side: 1 - self.side }
    }

    /// Whether this end dialled.
    pub fn dialed(self) -> bool {
        self.side == 0
    }
}

/// An event at one end of a connection.
#[derive(Clone, Debug)]
pub enum NetworkEvent {
    /// The connection is established.
    Connected,
    /// A frame.
    Frame(SimChannel, Arc<[u8]>),
    /// The other end closed it.
    Closed,
}

/// A delivery and when it happens.
#[derive(Clone, Debug)]
pub struct TimedDelivery {
    /// True time, in ns.
    pub at_ns: u64,
    /// The receiving end.
    pub end: ConnectionEnd,
    /// The event.
    pub delivery: NetworkEvent,
}

/// An interval in which two sets of nodes do not reach each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Partition {
    /// Beginning, in ns.
    pub from_ns: u64,
    /// End, in ns.
    pub to_ns: u64,
    /// One set of nodes, as a bit mask.
    pub a: u64,
    /// The other set.
    pub b: u64,
    /// Whether only the traffic from `a` to `b` is blocked.
    pub one_way: bool,
}

impl Partition {
    fn blocks(&self, now_ns: u64, from: usize, to: usize) -> bool {
        let (from, to) = (1 << from, 1 << to);
        let forth = self.a & from != 0 && self.b & to != 0;
        let back = self.b & from != 0 && self.a & to != 0;
        (self.from_ns..self.to_ns).contains(&now_ns) && (forth || (back && !self.one_way))
    }
}

/// The properties of the links between all nodes.
#[derive(Clone, Debug)]
pub struct LinkMatrix {
    /// One-way delay from node to node, in ns.
    pub delay_ns: Vec<Vec<u64>>,
    /// The maximum random addition to a delay, in ns.
    pub jitter_ns: u64,
    /// The loss rate in parts per million. A lost frame comes two round trips and 3 ms later.
    pub loss_ppm: u64,
    /// For each node, the bandwidth to and from each peer. `None` means unlimited.
    pub bytes_per_s: Vec<Option<u64>>,
    /// The maximum bytes in transit in one direction. The transport closes a connection that
    /// exceeds it.
    pub queue_bytes_max: u64,
    /// The scheduled partitions.
    pub partitions: Vec<Partition>,
}

impl LinkMatrix {
    /// Links `nodes` nodes with a uniform delay.
    pub fn even(nodes: usize, delay_ns: u64) -> Self {
        Self {
            delay_ns: vec![vec![delay_ns; nodes]; nodes],
            jitter_ns: 0,
            loss_ppm: 0,
            bytes_per_s: vec![None; nodes],
            queue_bytes_max: 64 << 20,
            partitions: Vec::new(),
        }
    }

    /// The first time from `now_ns` on at which no partition blocks the link.
    fn open_at(&self, now_ns: u64, from: usize, to: usize) -> u64 {
        let mut at = now_ns;
        while let Some(partition) =
            self.partitions.iter().find(|partition| partition.blocks(at, from, to))
        {
            at = partition.to_ns;
        }
        at
    }

    /// Whether both directions between two nodes are open.
    pub fn are_open(&self, now_ns: u64, from: usize, to: usize) -> bool {
        self.open_at(now_ns, from, to) == now_ns && self.open_at(now_ns, to, from) == now_ns
    }

    /// The end of the last partition, or 0 if there is none.
    pub fn partitions_end_ns(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.to_ns).max().unwrap_or(0)
    }
}

/// A connection between two nodes. Index 0 of each array is the end that dialled.
#[derive(Clone, Debug)]
struct SimConnection {
    nodes: [usize; 2],
    links: [LinkId; 2],
    open: [bool; 2],
    /// When each end last received anything.
    heard_ns: [u64; 2],
    /// The bytes in transit from each end.
    queued: [u64; 2],
    /// When the last frame of a channel from an end arrives.
    last_ns: [[u64; 3]; 2],
}

/// The send queue of a connection is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueFull;

/// All connections.
#[derive(Debug)]
pub struct SimNetwork {
    links: LinkMatrix,
    connections: Vec<SimConnection>,
    /// When each link finishes transmitting its queued bytes.
    sent_ns: Vec<Vec<u64>>,
    last_link_id: u64,
    rng: Rng,
}

impl SimNetwork {
    /// Adds a partition that has not begun before now.
    pub fn add_partition(&mut self, partition: Partition) {
        self.links.partitions.push(partition);
    }

    /// A network of `links` without connections.
    pub fn new(links: LinkMatrix, rng: Rng) -> Self {
        let nodes = links.delay_ns.len();
        let sent_ns = vec![vec![0; nodes]; nodes];
        Self { links, connections: Vec::new(), sent_ns, last_link_id: 0, rng }
    }

    /// The node at `end`.
    pub fn node(&self, end: ConnectionEnd) -> usize {
        self.connections[end.connection].nodes[end.side]
    }

    /// The node at the other end.
    pub fn peer(&self, end: ConnectionEnd) -> usize {
        self.node(end.other())
    }

    /// The id under which the node knows `end`.
    pub fn link(&self, end: ConnectionEnd) -> LinkId {
        self.connections[end.connection].links[end.side]
    }

    /// Whether `end` has neither closed nor learned that the peer closed.
    pub fn is_open(&self, end: ConnectionEnd) -> bool {
        self.connections[end.connection].open[end.side]
    }

    /// Whether the connection loses no packets, and has a round trip of at most 25 ms.
    pub(crate) fn is_sound(&self, end: ConnectionEnd) -> bool {
        let delay_ns = self.links.delay_ns[self.node(end)][self.peer(end)];
        self.links.loss_ppm == 0 && 2 * delay_ns <= 25_000_000
    }

    /// When `end` last received anything.
    pub fn heard_ns(&self, end: ConnectionEnd) -> u64 {
        self.connections[end.connection].heard_ns[end.side]
    }

    /// Connects `from` to the listening node `to`. Returns false if either direction is blocked.
    ///
    /// The dialler is connected after one round trip. The acceptor must see the dialler's
    /// certificate, which takes half a round trip more.
    pub fn dial(
        &mut self,
        now_ns: u64,
        from: usize,
        to: usize,
        out: &mut Vec<TimedDelivery>,
    ) -> bool {
        if !self.links.are_open(now_ns, from, to) {
            return false;
        }
        let links = [LinkId(self.last_link_id + 1), LinkId(self.last_link_id + 2)];
        self.last_link_id += 2;
        let forth = self.travel_ns(from, to);
        let dialed = now_ns + forth + self.travel_ns(to, from);
        let accepted = dialed + self.travel_ns(from, to);
        self.connections.push(SimConnection {
            nodes: [from, to],
            links,
            open: [true, true],
            heard_ns: [dialed, accepted],
            queued: [0, 0],
            last_ns: [[accepted; 3], [dialed; 3]],
        });
        let connection = self.connections.len() - 1;
        for (side, at_ns) in [(0, dialed), (1, accepted)] {
            let end = ConnectionEnd { connection, side };
            out.push(TimedDelivery { at_ns, end, delivery: NetworkEvent::Connected });
        }
        true
    }

    /// Sends `frame` from `end`.
    ///
    /// # Errors
    /// The queue is full: nothing was sent, and the caller closes the connection.
    pub fn send(
        &mut self,
        now_ns: u64,
        end: ConnectionEnd,
        channel: SimChannel,
        frame: Arc<[u8]>,
        out: &mut Vec<TimedDelivery>,
    ) -> Result<(), QueueFull> {
        let (from, to) = (self.node(end), self.peer(end));
        let connection = &mut self.connections[end.connection];
        let bytes = frame.len() as u64;
        if connection.queued[end.side] + bytes > self.links.queue_bytes_max {
            return Err(QueueFull);
        }
        connection.queued[end.side] += bytes;
        let at_ns = self.arrival_ns(now_ns, from, to, bytes);
        let last_ns =
            &mut self.connections[end.connection].last_ns[end.side][channel_index(channel)];
        *last_ns = at_ns.max(*last_ns + 1);
        let delivery = NetworkEvent::Frame(channel, frame);
        out.push(TimedDelivery { at_ns: *last_ns, end: end.other(), delivery });
        Ok(())
    }

    /// Closes `end`. With `finish`, the peer first receives all frames in transit. Otherwise the
    /// close may overtake them, and they are lost.
    pub fn close(
        &mut self,
        now_ns: u64,
        end: ConnectionEnd,
        finish: bool,
        out: &mut Vec<TimedDelivery>,
    ) {
        let (from, to) = (self.node(end), self.peer(end));
        let connection = &mut self.connections[end.connection];
        if !std::mem::replace(&mut connection.open[end.side], false) {
            return;
        }
        let last_ns =
            connection.last_ns[end.side].into_iter().max().expect("there are three channels");
        let at_ns = self.arrival_ns(now_ns, from, to, 0);
        let at_ns = if finish { at_ns.max(last_ns + 1) } else { at_ns };
        out.push(TimedDelivery { at_ns, end: end.other(), delivery: NetworkEvent::Closed });
    }

    /// Closes `end` without notifying the peer.
    pub fn vanish(&mut self, end: ConnectionEnd) {
        self.connections[end.connection].open[end.side] = false;
    }

    /// Closes all ends of `node`, pending ones included, without notifying the peers.
    pub fn vanish_all(&mut self, node: usize) {
        for connection in &mut self.connections {
            for side in 0..2 {
                if connection.nodes[side] == node {
                    connection.open[side] = false;
                }
            }
        }
    }

    /// Records the arrival of a delivery, and returns whether its end was still open.
    pub fn arrive(&mut self, now_ns: u64, timed: &TimedDelivery) -> bool {
        let ConnectionEnd { connection, side } = timed.end;
        let connection = &mut self.connections[connection];
        if let NetworkEvent::Frame(_, frame) = &timed.delivery {
            connection.queued[1 - side] -= frame.len() as u64;
        }
        let was_open = connection.open[side];
        connection.heard_ns[side] = connection.heard_ns[side].max(now_ns);
        if matches!(timed.delivery, NetworkEvent::Closed) {
            connection.open[side] = false;
        }
        was_open
    }

    /// When `bytes` that are sent now arrive.
    fn arrival_ns(&mut self, now_ns: u64, from: usize, to: usize, bytes: u64) -> u64 {
        let mut at_ns = self.links.open_at(now_ns, from, to);
        if at_ns > now_ns {
            // After a partition the sender retries within one heartbeat interval.
            at_ns += 20 * MS + self.rng.below(100 * MS);
        }
        let rates = [self.links.bytes_per_s[from], self.links.bytes_per_s[to]];
        if let Some(rate) = rates.into_iter().flatten().min() {
            let sent_ns = &mut self.sent_ns[from][to];
            *sent_ns = at_ns.max(*sent_ns) + bytes * SECOND / rate.max(1);
            at_ns = *sent_ns;
        }
        at_ns + self.travel_ns(from, to)
    }

    /// Draws the transit time of a packet, including retransmissions.
    fn travel_ns(&mut self, from: usize, to: usize) -> u64 {
        let delay_ns = self.links.delay_ns[from][to];
        let mut travel_ns = delay_ns + self.rng.below(self.links.jitter_ns + 1);
        for _ in 0..SENDS_MAX {
            if self.links.loss_ppm == 0 || !self.rng.chance(self.links.loss_ppm) {
                break;
            }
            travel_ns += repair_ns(delay_ns);
        }
        travel_ns
    }
}

/// How much later a lost packet arrives on a link with `delay_ns`. QUIC sends a probe after a round
/// trip and its timers, and the data once that is acknowledged. Between real nodes, a loss cost about
/// 4 ms at a round trip of 0.5 ms, and 23 ms at one of 10.5 ms.
pub(crate) fn repair_ns(delay_ns: u64) -> u64 {
    4 * delay_ns + 3 * MS
}

/// A packet always arrives after this many retransmissions.
const SENDS_MAX: usize = 20;

fn channel_index(channel: SimChannel) -> usize {
    match channel {
        SimChannel::Ordered => 0,
        SimChannel::Bulk => 1,
        SimChannel::Liveness => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(byte: u8) -> Arc<[u8]> {
        Arc::from([byte].as_slice())
    }

    /// An established connection from node 0 to node 1.
    fn connected(links: LinkMatrix) -> (SimNetwork, ConnectionEnd, ConnectionEnd) {
        let mut network = SimNetwork::new(links, Rng::new(1));
        let mut out = Vec::new();
        assert!(network.dial(0, 0, 1, &mut out));
        let ends: Vec<ConnectionEnd> = out.iter().map(|timed| timed.end).collect();
        (network, ends[0], ends[1])
    }

    #[test]
    fn a_dialled_connection_takes_a_round_trip_and_has_two_ends() {
        let mut network = SimNetwork::new(LinkMatrix::even(2, MS), Rng::new(1));
        let mut out = Vec::new();
        assert!(network.dial(SECOND, 0, 1, &mut out));
        let times: Vec<u64> = out.iter().map(|timed| timed.at_ns - SECOND).collect();
        assert_eq!(times, [2 * MS, 3 * MS]);
        assert_eq!((network.node(out[1].end), network.peer(out[1].end)), (1, 0));
        assert_ne!(network.link(out[0].end), network.link(out[1].end));
        assert!(out[0].end.dialed() && !out[1].end.dialed());
    }

    #[test]
    fn a_channel_keeps_its_order_whatever_is_lost() {
        let mut links = LinkMatrix::even(2, MS);
        (links.loss_ppm, links.jitter_ns) = (500_000, 5 * MS);
        let (mut network, a, _) = connected(links);
        let mut out = Vec::new();
        for n in 0..100 {
            network.send(u64::from(n) * MS, a, SimChannel::Ordered, frame(n), &mut out).unwrap();
        }
        assert!(out.windows(2).all(|pair| pair[0].at_ns < pair[1].at_ns));
    }

    #[test]
    fn a_partition_delays_frames_and_makes_dialling_fail() {
        let mut links = LinkMatrix::even(2, MS);
        let partition = Partition { from_ns: SECOND, to_ns: 3 * SECOND, a: 1, b: 2, one_way: true };
        links.partitions = vec![partition];
        let (mut network, a, b) = connected(links);
        let mut out = Vec::new();
        network.send(2 * SECOND, a, SimChannel::Ordered, frame(1), &mut out).unwrap();
        network.send(2 * SECOND, b, SimChannel::Ordered, frame(2), &mut out).unwrap();
        assert!(out[0].at_ns > 3 * SECOND);
        assert_eq!(out[1].at_ns, 2 * SECOND + MS);
        assert!(!network.dial(2 * SECOND, 1, 0, &mut out));
    }

    #[test]
    fn a_closed_end_discards_frames() {
        let (mut network, a, b) = connected(LinkMatrix::even(2, MS));
        let mut out = Vec::new();
        network.send(SECOND, a, SimChannel::Ordered, frame(1), &mut out).unwrap();
        network.close(SECOND, b, false, &mut out);
        assert!(!network.arrive(SECOND + MS, &out[0]));
        assert!(network.is_open(a) && network.arrive(SECOND + MS, &out[1]) && !network.is_open(a));
    }

    #[test]
    fn a_full_queue_takes_nothing_more_and_arrivals_empty_it() {
        let mut links = LinkMatrix::even(2, MS);
        (links.queue_bytes_max, links.bytes_per_s[1]) = (2, Some(1));
        let (mut network, a, _) = connected(links);
        let mut out = Vec::new();
        for _ in 0..2 {
            network.send(0, a, SimChannel::Ordered, frame(1), &mut out).unwrap();
        }
        assert_eq!(network.send(0, a, SimChannel::Ordered, frame(1), &mut out), Err(QueueFull));
        assert_eq!(out[1].at_ns, 2 * SECOND + MS);
        network.arrive(SECOND, &out[0]);
        assert_eq!(network.send(SECOND, a, SimChannel::Ordered, frame(1), &mut out), Ok(()));
    }
}
