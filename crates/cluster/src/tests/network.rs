//! A network in virtual time. Each frame arrives in the order of its channel, unless the two nodes
//! are partitioned. It takes a millisecond within a region, and longer between regions.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;

use compact::{SortedMap, SortedSet};
use limiter::internals::Counted;
use limiter::{
    Limit, Op, Operated, Operation, OperationError, Plan, Quota, Rate, Request, Unmatched,
};
use rng::Rng;
use wire::peer::{PeerDecoded, PeerFrame, decode_peer, write_answer, write_hello};

pub(super) use super::node::{Reply, TestNode};
use crate::config::{MS, SECOND};
use crate::output::encode;
use crate::{
    Channel, ClusterEvent, Counts, Identity, LinkId, Mismatch, NodeSettings, Output, PeerState,
    PeerStatus, Readiness, Status,
};

/// The transit time of a frame.
pub(super) const DELAY_NS: u64 = MS;
/// The round trip between two regions.
const FAR_NS: u64 = 150 * MS;
/// The resolution of virtual time.
const STEP_NS: u64 = MS / 4;
pub(super) const MEMORY_BYTES: u64 = 1 << 28;
const PING_NS: u64 = 100 * MS;
/// The correct Unix time at the start of a test, in milliseconds. It is a full minute.
pub(super) const START_UNIX_MS: u64 = 1_700_000_040_000;
const DIAL_NS: u64 = 200 * MS;
/// The monotonic time at the start of a test.
pub(super) const START_NS: u64 = 1_000 * SECOND;

pub(super) fn config(name: &str, expect: usize) -> NodeSettings {
    NodeSettings {
        node: name.into(),
        cluster: "edge".into(),
        region: "here".into(),
        secret: [7; 16],
        sync_interval_ns: 200 * MS,
        expect,
        ready_early: false,
        forget_after_ns: 60 * SECOND,
        failure_timeout_ns: crate::DEFAULT_FAILURE_TIMEOUT_NS,
        forget_isolated_after_ns: None,
        waits_for_late_peers: false,
        keep_for_ns: 2 * SECOND,
    }
}

/// Removes the capability that release 0.8.0 lacks from a frame of the handshake.
fn to_earlier_release(frame: Arc<[u8]>) -> Arc<[u8]> {
    const RESET_ROWS: u64 = 1 << 9;
    match decode_peer(&frame) {
        Ok(PeerDecoded::Frame(PeerFrame::Hello(mut hello))) => {
            hello.capabilities &= !RESET_ROWS;
            encode(|out| write_hello(out, &hello).unwrap())
        }
        Ok(PeerDecoded::Frame(PeerFrame::Answer(mut answer))) => {
            answer.hello.capabilities &= !RESET_ROWS;
            encode(|out| write_answer(out, &answer).unwrap())
        }
        _ => frame,
    }
}

/// Derives a node's address from the first two letters of its name.
pub(super) fn address_of(name: &str) -> SocketAddr {
    let letter = |at: usize| name.as_bytes().get(at).copied().unwrap_or(0);
    SocketAddr::from(([127, 0, 0, 1], u16::from_be_bytes([letter(0), letter(1)])))
}

/// 100 units that refill in an hour.
pub(super) fn hourly(name: &str) -> Limit {
    bucket(name, 100, 100)
}

/// `burst` units of which `count` refill in an hour.
pub(super) fn bucket(name: &str, burst: u64, count: u64) -> Limit {
    Limit::new(name, Quota::TokenBucket { rate: Rate { count, period_ns: 3_600 * SECOND }, burst })
}

#[derive(Debug)]
enum Item {
    Frame(Arc<[u8]>),
    Ping,
    Close,
}

/// The items in transit, with their arrival times.
type Queue = VecDeque<(u64, Item)>;

struct Connection {
    /// The dialler and its peer.
    ends: [&'static str; 2],
    /// The ordered and the bulk queue towards each end.
    queues: [[Queue; 2]; 2],
    /// Whether each end has closed the connection.
    closed: [bool; 2],
}

/// The links between regions.
pub(super) struct LongLinks {
    regions: SortedMap<&'static str, String>,
    /// The pairs that have a transit time of their own.
    delays_ns: SortedMap<[&'static str; 2], u64>,
    /// The percentage of packets that are lost.
    pub(super) loss_percent: u64,
    rng: Rng,
}

impl LongLinks {
    /// Sets the round trip between each node of `side` and each of `others`.
    pub(super) fn set_round_trip(
        &mut self,
        side: &[&'static str],
        others: &[&'static str],
        ns: u64,
    ) {
        for &a in side {
            self.delays_ns
                .extend(others.iter().flat_map(|&b| [([a, b], ns / 2), ([b, a], ns / 2)]));
        }
    }

    /// Returns the transit time of one frame. A lost packet is sent again after somewhat more than
    /// a round trip, and that time doubles with each further loss, as in RFC 9002.
    fn delay_ns(&mut self, [a, b]: [&'static str; 2]) -> u64 {
        if let Some(delay_ns) = self.delays_ns.get(&[a, b]) {
            return *delay_ns;
        }
        if self.regions[a] == self.regions[b] {
            return DELAY_NS;
        }
        let mut delay_ns = FAR_NS / 2;
        let mut retry_ns = FAR_NS * 5 / 4;
        while self.rng.below(100) < self.loss_percent {
            delay_ns += retry_ns;
            retry_ns *= 2;
        }
        delay_ns
    }
}

pub(super) struct Network {
    pub(super) far: LongLinks,
    pub(super) now_ns: u64,
    pub(super) nodes: SortedMap<&'static str, TestNode>,
    connections: SortedMap<u64, Connection>,
    next_link: u64,
    incarnations: u64,
    /// Pairs between which nothing arrives.
    partitions: SortedSet<(&'static str, &'static str)>,
    pub(super) dials: bool,
    dial_ns: u64,
    /// How many milliseconds each wall clock is ahead. An unlisted node has no wall clock.
    pub(super) walls: SortedMap<&'static str, i64>,
    /// The identity in each certificate. The default is the node's name.
    pub(super) identities: SortedMap<&'static str, Identity>,
    /// The authority that signed and is trusted by each node. Unlisted nodes share one.
    pub(super) authorities: SortedMap<&'static str, &'static str>,
    /// Frames that never arrive: the receiver and the frame's type.
    pub(super) lost: Vec<(&'static str, u8)>,
    /// The nodes whose hellos arrive as those of an earlier release.
    pub(super) earlier: Vec<&'static str>,
    /// A connection whose frames wait.
    pub(super) stalled: Option<LinkId>,
    /// Frames that arrived: the receiver and the frame's type.
    pub(super) arrived: Vec<(&'static str, u8)>,
}

impl Network {
    pub(super) fn new() -> Self {
        Self {
            far: LongLinks {
                regions: SortedMap::new(),
                delays_ns: SortedMap::new(),
                loss_percent: 0,
                rng: Rng::new(1),
            },
            now_ns: START_NS,
            nodes: SortedMap::new(),
            connections: SortedMap::new(),
            next_link: 1,
            incarnations: 100,
            partitions: SortedSet::new(),
            dials: true,
            dial_ns: START_NS,
            walls: SortedMap::new(),
            identities: SortedMap::new(),
            authorities: SortedMap::new(),
            lost: Vec::new(),
            earlier: Vec::new(),
            stalled: None,
            arrived: Vec::new(),
        }
    }

    /// Starts the nodes together, with one limit of 100 units per hour.
    pub(super) fn of(names: &[&'static str]) -> Self {
        let mut net = Self::new();
        for name in names {
            net.start(name, config(name, names.len()), vec![hourly("l")]);
        }
        net
    }

    /// Like [`Network::of`], but runs until all nodes reach each other.
    pub(super) fn formed(names: &[&'static str]) -> Self {
        let mut net = Self::of(names);
        net.run(1_500 * MS);
        for name in names {
            let status = net.status(name);
            assert_eq!(status.readiness, Readiness::Ready, "{name}");
            assert_eq!(status.reached, names.len(), "{name}: {:#?}", status.peers);
        }
        net
    }

    pub(super) fn start(&mut self, name: &'static str, config: NodeSettings, limits: Vec<Limit>) {
        self.start_within(
            name,
            config,
            (Plan::compile(limits, Unmatched::Allow).unwrap(), MEMORY_BYTES),
        );
    }

    /// Starts a node with a plan and the memory of its tables.
    pub(super) fn start_within(
        &mut self,
        name: &'static str,
        config: NodeSettings,
        store: (Plan, u64),
    ) {
        self.incarnations += 1;
        self.far.regions.insert(name, config.region.clone());
        let mut node = TestNode::within(config, store, self.incarnations, self.now_ns);
        if let Some(off_ms) = self.walls.get(name) {
            node.read_wall(self.now_ns, *off_ms);
        }
        self.nodes.insert(name, node);
    }

    /// Kills a node without notice to its peers.
    pub(super) fn crash(&mut self, name: &'static str) {
        self.nodes.remove(name);
        for connection in self.connections.values_mut() {
            for (at, end) in connection.ends.iter().enumerate() {
                if *end == name {
                    connection.closed[at] = true;
                }
            }
        }
    }

    pub(super) fn partition(&mut self, a: &'static str, b: &'static str) {
        self.partitions.extend([(a, b), (b, a)]);
    }

    pub(super) fn reconnect(&mut self) {
        self.partitions.clear();
    }

    pub(super) fn node(&mut self, name: &str) -> &mut TestNode {
        self.nodes.get_mut(name).unwrap()
    }

    pub(super) fn status(&self, name: &str) -> Status {
        self.nodes[name].cluster.status(self.now_ns)
    }

    pub(super) fn counts(&self, name: &str) -> Counts {
        self.status(name).counts
    }

    pub(super) fn peer(&self, name: &str, peer: &str) -> PeerStatus {
        let peers = self.status(name).peers;
        peers.into_iter().find(|p| p.name.as_deref() == Some(peer)).unwrap()
    }

    pub(super) fn state(&self, name: &str, peer: &str) -> PeerState {
        self.peer(name, peer).state
    }

    pub(super) fn members(&self, name: &str) -> (usize, usize) {
        let status = self.status(name);
        (status.reached, status.members)
    }

    /// Sends `calls` checks that cannot be deferred, and returns how many were admitted.
    pub(super) fn spend(&mut self, name: &str, calls: usize) -> usize {
        self.spend_key(name, b"alice", calls)
    }

    pub(super) fn spend_key(&mut self, name: &str, key: &[u8], calls: usize) -> usize {
        let now_ns = self.now_ns;
        let limiter = Arc::clone(&self.node(name).limiter);
        let request = Request::check(b"", key);
        (0..calls).filter(|_| limiter.decide(now_ns, &request).unwrap().verdict.allowed).count()
    }

    /// Refunds one unit at `name`.
    pub(super) fn refund(&mut self, name: &str, key: &[u8]) {
        let now_ns = self.now_ns;
        let request = Request::check(b"", key).with_op(Op::Refund);
        self.node(name).limiter.decide(now_ns, &request).unwrap();
    }

    /// Resets the key at `name`, and returns the number of restored units.
    pub(super) fn reset(&mut self, name: &'static str, key: &[u8]) -> u64 {
        let request = Request::check(b"", key);
        self.operate(name, &Operation::Reset { request, limit: None }).unwrap().units
    }

    /// Runs an operator command at `name`.
    pub(super) fn operate(
        &mut self,
        name: &'static str,
        operation: &Operation<'_>,
    ) -> Result<Operated, OperationError> {
        let now_ns = self.now_ns;
        let operated = self.node(name).cluster.operate(now_ns, operation);
        self.node(name).poll_ns = now_ns;
        self.drain(name);
        operated
    }

    /// Sends checks that may be deferred, as a listener does.
    pub(super) fn check_deferring(&mut self, name: &str, calls: usize) {
        let now_ns = self.now_ns;
        let node = self.node(name);
        for _ in 0..calls {
            node.submit(now_ns, &Request::check(b"", b"alice"), u64::MAX);
        }
        node.poll_ns = now_ns;
    }

    /// Spends `units` of the key at `name`, a few at a time as its share grows, within two seconds.
    pub(super) fn spend_all(&mut self, name: &str, units: usize) {
        let mut left = units;
        for _ in 0..200 {
            left -= self.spend(name, left);
            if left == 0 {
                return;
            }
            self.run(10 * MS);
        }
        panic!("{left} of {units} were refused");
    }

    /// Returns the wall clock of `name`, in Unix milliseconds.
    pub(super) fn unix_ms(&self, name: &str) -> u64 {
        let off_ms = self.walls.get(name).copied().unwrap_or(0);
        let right_ms = START_UNIX_MS + (self.now_ns - START_NS) / MS;
        right_ms.checked_add_signed(off_ms).unwrap()
    }

    pub(super) fn remaining(&self, name: &str) -> u64 {
        self.remaining_key(name, b"alice")
    }

    pub(super) fn remaining_key(&self, name: &str, key: &[u8]) -> u64 {
        let request = Request::check(b"", key).with_op(Op::Peek);
        let decision = self.nodes[name].limiter.decide(self.now_ns, &request).unwrap();
        decision.verdict.remaining.unwrap()
    }

    /// Returns the key's level at `name`, rounded to whole units.
    pub(super) fn level_key(&self, name: &str, key: &[u8]) -> u64 {
        let why = self.nodes[name].limiter.why(self.now_ns, &Request::check(b"", key)).unwrap();
        match why.limits[0].applied.as_ref().unwrap().counted {
            Counted::Bucket(_, state) => {
                let per_unit = i128::from(state.per_unit);
                u64::try_from((state.level + per_unit / 2) / per_unit).unwrap()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Connects `from` to `to` without delay.
    pub(super) fn dial(&mut self, from: &'static str, to: &'static str) -> LinkId {
        let id = LinkId(self.next_link);
        self.next_link += 1;
        let queues = Default::default();
        self.connections.insert(id.0, Connection { ends: [from, to], queues, closed: [false; 2] });
        for (name, dialed, other) in [(from, true, to), (to, false, from)] {
            let named = || Identity::Named(other.into());
            let identity = self.identities.get(other).cloned().unwrap_or_else(named);
            let now_ns = self.now_ns + self.node(name).ahead_ns;
            self.node(name).cluster.connected(now_ns, id, dialed, identity);
            self.drain(name);
        }
        id
    }

    /// Delivers `bytes` to `to` on `link`.
    pub(super) fn inject(&mut self, to: &'static str, link: LinkId, bytes: &[u8]) {
        let now_ns = self.now_ns;
        self.node(to).cluster.received(now_ns, link, bytes);
        self.drain(to);
    }

    /// The connection between two nodes breaks, and both notice.
    pub(super) fn sever(&mut self, a: &'static str, b: &'static str) {
        let link = self.link_of(a, b);
        self.connections.remove(&link.0);
        for name in [a, b] {
            let now_ns = self.now_ns;
            self.node(name).cluster.closed(now_ns, link);
            self.drain(name);
        }
    }

    /// Gives the node an input that only advances its time.
    pub(super) fn touch(&mut self, name: &'static str) {
        let now_ns = self.now_ns;
        self.node(name).cluster.heard(now_ns, LinkId(u64::MAX));
        self.drain(name);
    }

    /// Returns whether both nodes are linked through the same connection.
    pub(super) fn is_linked(&self, a: &str, b: &str) -> bool {
        let to = |from: &str, to: &str| self.nodes[from].cluster.link_to(to);
        to(a, b).is_some() && to(a, b) == to(b, a)
    }

    /// The connection between two nodes whose handshake is done.
    pub(super) fn link_of(&self, name: &str, peer: &str) -> LinkId {
        let node = &self.nodes[name].cluster;
        node.link_to(peer).unwrap()
    }

    pub(super) fn run(&mut self, ns: u64) {
        let end_ns = self.now_ns + ns;
        while self.now_ns < end_ns {
            self.now_ns += STEP_NS;
            if !self.step() {
                let idle_ns = self.next_due_ns().min(end_ns).saturating_sub(self.now_ns + 1);
                self.now_ns += idle_ns / STEP_NS * STEP_NS;
            }
        }
    }

    /// Returns the time of the next timer or arrival. An overdue one is blocked by a fault, which
    /// only the test can end.
    fn next_due_ns(&self) -> u64 {
        let timers = self
            .nodes
            .values()
            .flat_map(|it| [it.poll_ns, it.ping_ns, it.wall_ns, it.busy_until_ns]);
        let queues = self.connections.values().flat_map(|it| it.queues.as_flattened());
        let arrivals = queues.filter_map(|queue| queue.front().map(|(at_ns, _)| *at_ns));
        let times = timers.chain(arrivals).chain([self.dial_ns]);
        times.filter(|at_ns| *at_ns > self.now_ns).min().unwrap_or(u64::MAX)
    }

    /// Returns whether it polled a node, which may then want a flush in the next step.
    fn step(&mut self) -> bool {
        if self.dials && self.now_ns >= self.dial_ns {
            self.dial_ns = self.now_ns + DIAL_NS;
            self.dial_all();
        }
        let queues_of = |id: &u64| [(*id, 0, 0), (*id, 0, 1), (*id, 1, 0), (*id, 1, 1)];
        let mut queues: Vec<_> = self.connections.keys().flat_map(queues_of).collect();
        queues.sort_by_key(|(id, end, channel)| self.waiting_since_ns(*id, *end, *channel));
        for (id, end, channel) in queues {
            self.deliver(id, end, channel);
        }
        self.connections.retain(|_, connection| connection.closed != [true; 2]);
        let names: Vec<_> = self.nodes.keys().copied().collect();
        let mut has_polled = false;
        for name in names {
            let now_ns = self.now_ns;
            let node = self.node(name);
            if node.paused {
                continue;
            }
            if now_ns >= node.ping_ns {
                node.ping_ns = now_ns + PING_NS;
                // As in the transport, a batch replaces the next ping.
                let batches = node.cluster.counts().batches_sent;
                if std::mem::replace(&mut node.batches_at_ping, batches) == batches {
                    self.ping(name);
                }
            }
            if let Some(off_ms) = self.walls.get(name).copied() {
                let node = self.node(name);
                if now_ns >= node.wall_ns {
                    node.read_wall(now_ns, off_ms);
                }
            }
            // A listener checks for an early flush after each decision.
            let node = self.node(name);
            node.end_overdue_checks(now_ns);
            if node.limiter.flush_wanted() || now_ns >= node.poll_ns {
                node.polls += 1;
                node.poll_ns = node.cluster.poll(now_ns + node.ahead_ns) - node.ahead_ns;
                assert!(node.poll_ns > now_ns);
                self.drain(name);
                has_polled = true;
            }
        }
        has_polled
    }

    /// Returns since when an item has waited for a slow node, which takes the oldest one first.
    fn waiting_since_ns(&self, id: u64, end: usize, channel: usize) -> Option<u64> {
        let connection = &self.connections[&id];
        self.nodes.get(connection.ends[end]).filter(|node| node.ns_per_byte > 0)?;
        connection.queues[end][channel].front().map(|(at_ns, _)| *at_ns)
    }

    fn dial_all(&mut self) {
        let names: Vec<_> = self.nodes.keys().copied().collect();
        for from in &names {
            for to in &names {
                let is_open = self.connections.values().any(|connection| {
                    connection.ends.contains(from)
                        && connection.ends.contains(to)
                        && connection.closed == [false; 2]
                });
                let can = from != to && !self.partitions.contains(&(from, to));
                let asleep = self.nodes[from].paused || self.nodes[to].paused;
                if can && !is_open && !asleep && self.shake_hands(from, to) {
                    self.dial(from, to);
                }
            }
        }
    }

    /// Models the TLS handshake: `to` must accept the address, and both the certificates.
    fn shake_hands(&mut self, from: &'static str, to: &'static str) -> bool {
        let now_ns = self.now_ns;
        let is_shunned = self.nodes[to].cluster.shunned(now_ns).contains(&address_of(from));
        let is_stranger = self.authorities.get(from) != self.authorities.get(to);
        let dialler = &mut self.node(from).cluster;
        if is_shunned {
            dialler.was_shunned(now_ns, address_of(to));
        } else if is_stranger {
            dialler.found_stranger(now_ns, address_of(to), Some(to), Mismatch::Authority);
        }
        if is_shunned || is_stranger {
            self.node(from).poll_ns = now_ns;
        }
        !is_shunned && !is_stranger
    }

    fn ping(&mut self, name: &'static str) {
        for connection in self.connections.values_mut() {
            for end in [0, 1] {
                if connection.ends[1 - end] == name && !connection.closed[1 - end] {
                    let at_ns = self.now_ns + self.far.delay_ns(connection.ends);
                    connection.queues[end][0].push_back((at_ns, Item::Ping));
                }
            }
        }
    }

    /// Delivers the due items of one channel towards one end of a connection.
    fn deliver(&mut self, id: u64, end: usize, channel: usize) {
        loop {
            let now_ns = self.now_ns;
            let Some(connection) = self.connections.get_mut(&id) else { return };
            let (to, from) = (connection.ends[end], connection.ends[1 - end]);
            let is_paused = self.nodes.get(to).is_some_and(|node| node.paused);
            if is_paused
                || self.stalled == Some(LinkId(id))
                || self.partitions.contains(&(from, to))
            {
                return;
            }
            let queue = &mut connection.queues[end][channel];
            if let Some(node) = self.nodes.get_mut(to).filter(|node| now_ns < node.busy_until_ns) {
                // The transport notes each arrival at once, although the frame waits for its turn.
                if let Some((at_ns, _)) = queue.iter().rfind(|(at_ns, _)| *at_ns <= now_ns) {
                    node.cluster.heard(at_ns + node.ahead_ns, LinkId(id));
                }
                return;
            }
            let Some((_, item)) = queue.pop_front_if(|(at_ns, _)| *at_ns <= now_ns) else { return };
            if connection.closed[end] {
                continue;
            }
            if matches!(item, Item::Close) {
                connection.closed[end] = true;
            }
            let node = self.nodes.get_mut(to).unwrap();
            let local_ns = now_ns + node.ahead_ns;
            match item {
                Item::Frame(bytes) if self.lost.contains(&(to, bytes[0])) => {}
                Item::Frame(mut bytes) => {
                    if self.earlier.contains(&from) {
                        bytes = to_earlier_release(bytes);
                    }
                    node.busy_until_ns = now_ns + node.ns_per_byte * bytes.len() as u64;
                    self.arrived.push((to, bytes[0]));
                    node.cluster.received(local_ns, LinkId(id), &bytes);
                }
                Item::Ping => node.cluster.heard(local_ns, LinkId(id)),
                Item::Close => node.cluster.closed(local_ns, LinkId(id)),
            }
            node.poll_ns = now_ns;
            self.drain(to);
        }
    }

    fn drain(&mut self, name: &'static str) {
        while let Some(output) = self.nodes.get_mut(name).unwrap().cluster.output() {
            let node = self.nodes.get_mut(name).unwrap();
            match output {
                Output::Send { link, channel, frame } => {
                    let Some(connection) = self.connections.get_mut(&link.0) else { continue };
                    let end = usize::from(connection.ends[0] == name);
                    let at_ns = self.now_ns + self.far.delay_ns(connection.ends);
                    let channel = usize::from(channel == Channel::Bulk);
                    connection.queues[end][channel].push_back((at_ns, Item::Frame(frame)));
                }
                Output::Close { link, refusal } => {
                    node.refusals.extend(refusal);
                    let Some(connection) = self.connections.get_mut(&link.0) else { continue };
                    let end = usize::from(connection.ends[0] == name);
                    if let Some(mismatch) = refusal.and_then(Mismatch::of).filter(|_| end == 1) {
                        let to = connection.ends[1];
                        let address = address_of(to);
                        node.cluster.found_stranger(self.now_ns, address, Some(to), mismatch);
                    }
                    connection.closed[1 - end] = true;
                    let at_ns = self.now_ns + self.far.delay_ns(connection.ends);
                    connection.queues[end][0].push_back((at_ns, Item::Close));
                }
                Output::Wake(number) => node.retry(self.now_ns, number, false),
                Output::Ready => node.ready += 1,
                Output::Left => node.left += 1,
                Output::Event(event) => {
                    if let ClusterEvent::Linked { peer } = &event {
                        let is_stranger = |address| address != address_of(peer);
                        node.cluster.retain_strangers(self.now_ns, is_stranger);
                    }
                    node.events.push(event);
                }
            }
        }
    }
}

/// `a`, `b` and `c`, whose only limit is 100 an hour.
pub(super) fn three() -> Network {
    let mut net = Network::new();
    for name in ["a", "b", "c"] {
        net.start(name, config(name, 3), vec![hourly("l")]);
    }
    net.run(1_500 * MS);
    net
}
