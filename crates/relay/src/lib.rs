//! A UDP relay that injects seeded network faults between nodes.
#![doc = include_str!("../README.md")]
//!
//! Every node has a *front*: the relay's address at which all nodes, itself included, dial it.
//! Nodes must send from the socket they listen on, because the source address identifies the
//! sender. A datagram from node `a` to the front of `b` reaches `b` from the front of `a`, and the
//! reply takes the same way back, so the relay is transparent. Each ordered pair of nodes is a
//! *direction*, which has its own [`LinkProfile`] and can be blocked on its own.
//!
//! Nodes exchange their addresses and would bypass the relay. Configure each to advertise its front
//! (`advertise` in `[node.NAME.cluster]`).
//!
//! With the same seed and profile, the k-th datagram of a direction always suffers the same faults.
//! Its contents depend on the nodes and their timers, so runs with real processes are similar but
//! not identical.
//!
//! The relay does not read payloads, and relays share no state.

mod delay;
mod direction;
mod faults;
mod profile;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use delay::{DelayQueue, DelayedDatagram};
use direction::{Direction, ForwardFlags, Forwarding};
use faults::FaultStream;

pub use profile::{DirectionCounts, LinkProfile};

/// The maximum number of nodes, which equals the maximum size of a cluster.
pub const NODES_MAX: usize = 64;

/// The receive buffer of each front. It must absorb bursts, because the relay cannot count the
/// kernel's drops. The kernel may cap the size.
const RECEIVE_BYTES: usize = 8 << 20;
/// The largest payload of a UDP datagram.
const DATAGRAM_BYTES_MAX: usize = 65_535;

/// A running relay. Dropping it stops its threads and closes its sockets.
///
/// One thread per node blocks on that node's front, and one more sends the delayed datagrams.
/// Methods identify a node by its index in the list given to [`Relay::start`], and panic if the
/// index is out of range.
#[derive(Debug)]
pub struct Relay {
    state: Arc<RelayState>,
    fronts: Vec<SocketAddr>,
    threads: Vec<JoinHandle<()>>,
}

/// The state that the threads share.
#[derive(Debug)]
struct RelayState {
    started: Instant,
    real: Vec<SocketAddr>,
    fronts: Vec<UdpSocket>,
    /// The direction from `a` to `b` has the index `a * nodes + b`.
    directions: Vec<Mutex<Direction>>,
    delayed: Mutex<DelayQueue>,
    /// Signalled when the queue has a new earliest datagram, or the relay stops.
    wakeup: Condvar,
    unknown_sources: AtomicU64,
    is_stopping: AtomicBool,
}

impl Relay {
    /// Opens a front on an ephemeral loopback port for each peer address in `real`. All directions
    /// start without faults.
    ///
    /// # Errors
    /// Fails if `real` has more than [`NODES_MAX`] addresses, has a duplicate, or mixes IPv4 and
    /// IPv6. Also fails if the system cannot create a socket or a thread.
    pub fn start(seed: u64, real: &[SocketAddr]) -> io::Result<Self> {
        check_addresses(real)?;
        let sockets = real.iter().map(|address| open_front(loopback_of(*address)));
        let sockets = sockets.collect::<io::Result<Vec<_>>>()?;
        let fronts = sockets.iter().map(UdpSocket::local_addr).collect::<io::Result<Vec<_>>>()?;
        let nodes = 0..real.len();
        let pairs = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
        let directions =
            pairs.map(|(from, to)| Mutex::new(Direction::new(FaultStream::new(seed, from, to))));
        let state = Arc::new(RelayState {
            started: begin(),
            real: real.to_vec(),
            fronts: sockets,
            directions: directions.collect(),
            delayed: Mutex::default(),
            wakeup: Condvar::new(),
            unknown_sources: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
        });
        // From here on a failure drops the relay, which ends the threads that were started.
        let mut relay = Self { state, fronts, threads: Vec::new() };
        for node in nodes {
            relay.spawn(&format!("relay-{node}"), move |state| state.serve_front(node))?;
        }
        relay.spawn("relay-delay", RelayState::serve_delayed)?;
        Ok(relay)
    }

    fn spawn(
        &mut self,
        name: &str,
        serve: impl FnOnce(&RelayState) + Send + 'static,
    ) -> io::Result<()> {
        let state = Arc::clone(&self.state);
        self.threads.push(Builder::new().name(name.to_owned()).spawn(move || serve(&state))?);
        Ok(())
    }

    /// The address at which peers dial `node`.
    pub fn front(&self, node: usize) -> SocketAddr {
        self.fronts[node]
    }

    /// Sets the link profile of one direction. Queued datagrams keep their departure times.
    pub fn set_profile(&self, from: usize, to: usize, profile: LinkProfile) {
        self.state.direction(from, to).set_profile(profile);
    }

    /// Sets the link profile of every direction between two nodes.
    pub fn set_all_profiles(&self, profile: LinkProfile) {
        let nodes = 0..self.fronts.len();
        for from in nodes.clone() {
            for to in nodes.clone().filter(|to| *to != from) {
                self.set_profile(from, to, profile);
            }
        }
    }

    /// Blocks one direction: drops every datagram that arrives or becomes due until
    /// [`Relay::unblock`]. The opposite direction is not affected.
    pub fn block(&self, from: usize, to: usize) {
        self.state.direction(from, to).set_blocked(true);
    }

    /// Undoes [`Relay::block`]. The link profile does not change.
    pub fn unblock(&self, from: usize, to: usize) {
        self.state.direction(from, to).set_blocked(false);
    }

    /// Blocks both directions between `node` and every peer, independently of [`Relay::block`].
    pub fn isolate(&self, node: usize) {
        self.set_isolated(node, true);
    }

    /// Undoes [`Relay::isolate`]. Other isolated nodes and blocked directions stay as they are.
    pub fn rejoin(&self, node: usize) {
        self.set_isolated(node, false);
    }

    fn set_isolated(&self, node: usize, is_isolated: bool) {
        for other in (0..self.fronts.len()).filter(|other| *other != node) {
            self.state.direction(node, other).set_isolated(0, is_isolated);
            self.state.direction(other, node).set_isolated(1, is_isolated);
        }
    }

    /// The datagram counters of one direction.
    pub fn counts(&self, from: usize, to: usize) -> DirectionCounts {
        self.state.direction(from, to).counts()
    }

    /// The number of datagrams dropped because their source address belongs to no node.
    pub fn unknown_sources(&self) -> u64 {
        self.state.unknown_sources.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state.is_stopping.store(true, Ordering::SeqCst);
        // Taking the lock prevents a lost wakeup: the delay thread has either not checked the flag
        // yet, or waits already.
        drop(lock(&self.state.delayed));
        self.state.wakeup.notify_all();
        for (socket, front) in self.state.fronts.iter().zip(&self.fronts) {
            // An empty datagram wakes the thread of this front. If the buffer is too full to take
            // it, the thread wakes for another datagram and sees the flag then.
            let _ = socket.send_to(&[], front);
        }
        for thread in self.threads.drain(..) {
            // A thread that panicked has ended too.
            let _ = thread.join();
        }
    }
}

impl RelayState {
    /// Forwards the datagrams that arrive at the front of `to`, until the relay stops.
    fn serve_front(&self, to: usize) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let received = self.fronts[to].recv_from(&mut buffer);
            if self.is_stopping.load(Ordering::SeqCst) {
                return;
            }
            // A receive error only reports that an earlier datagram was not delivered.
            let Ok((length, source)) = received else { continue };
            match self.real.iter().position(|real| *real == source) {
                Some(from) => self.forward(from, to, &buffer[..length]),
                None => drop(self.unknown_sources.fetch_add(1, Ordering::Relaxed)),
            }
        }
    }

    fn forward(&self, from: usize, to: usize, bytes: &[u8]) {
        let mut direction = self.direction(from, to);
        match direction.handle_datagram(self.now()) {
            Forwarding::Drop => {}
            Forwarding::Now(flags) => {
                direction.count_faults(flags);
                self.send(&mut direction, from, to, flags, bytes);
            }
            Forwarding::At(due, flags) => {
                // The direction stays locked, so that it counts the datagram before it can leave.
                // This cannot deadlock: no thread locks a direction while it holds the queue.
                let delayed = DelayedDatagram { due, from, to, flags, bytes: bytes.into() };
                let Some(is_soonest) = lock(&self.delayed).push(delayed) else {
                    return direction.count_overflow();
                };
                direction.count_faults(flags);
                direction.record_queued(due, flags);
                if is_soonest {
                    self.wakeup.notify_one();
                }
            }
        }
    }

    /// Sends queued datagrams when they are due, until the relay stops.
    fn serve_delayed(&self) {
        let mut queue = lock(&self.delayed);
        while !self.is_stopping.load(Ordering::SeqCst) {
            let now = self.now();
            if let Some(delayed) = queue.pop_due(now) {
                drop(queue);
                self.release(&delayed);
                queue = lock(&self.delayed);
            } else if let Some(due) = queue.next_due() {
                let woken = self.wakeup.wait_timeout(queue, due.saturating_sub(now));
                (queue, _) = woken.unwrap_or_else(PoisonError::into_inner);
            } else {
                queue = self.wakeup.wait(queue).unwrap_or_else(PoisonError::into_inner);
            }
        }
    }

    fn release(&self, delayed: &DelayedDatagram) {
        let DelayedDatagram { from, to, flags, .. } = *delayed;
        let mut direction = self.direction(from, to);
        if direction.release_queued() {
            self.send(&mut direction, from, to, flags, &delayed.bytes);
        }
        direction.record_dequeued(flags);
    }

    fn send(
        &self,
        direction: &mut Direction,
        from: usize,
        to: usize,
        flags: ForwardFlags,
        bytes: &[u8],
    ) {
        for _ in 0..1 + usize::from(flags.is_duplicated) {
            match self.fronts[from].send_to(bytes, self.real[to]) {
                Ok(length) => direction.count_forwarded(length),
                Err(_) => direction.count_overflow(),
            }
        }
    }

    fn direction(&self, from: usize, to: usize) -> MutexGuard<'_, Direction> {
        assert!(to < self.real.len(), "there is no node {to}");
        lock(&self.directions[from * self.real.len() + to])
    }

    /// Time since the relay was started.
    fn now(&self) -> Duration {
        self.started.elapsed()
    }
}

#[expect(clippy::disallowed_methods, reason = "the one place of this crate that reads a clock")]
fn begin() -> Instant {
    Instant::now()
}

/// Ignores poisoning: every update is a single step, so a panic leaves the state consistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn open_front(ip: IpAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((ip, 0))?;
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BYTES)?;
    Ok(socket)
}

fn loopback_of(address: SocketAddr) -> IpAddr {
    if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() }
}

fn check_addresses(real: &[SocketAddr]) -> io::Result<()> {
    let refuse = |why| Err(io::Error::new(io::ErrorKind::InvalidInput, why));
    if real.len() > NODES_MAX {
        return refuse("too many nodes for one relay");
    }
    if real.iter().enumerate().any(|(index, address)| real[..index].contains(address)) {
        return refuse("two nodes have the same address");
    }
    if real.iter().any(|address| address.is_ipv4() != real[0].is_ipv4()) {
        return refuse("the nodes mix IPv4 and IPv6 addresses");
    }
    Ok(())
}
