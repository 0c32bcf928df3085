//! The abusive clients: idle connections, and connections that send garbage at a fixed rate. If the
//! node closes a garbage connection, the sender reopens it at once.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bench::clock::{self, NS_PER_MS, NS_PER_S};
use bench::error::BenchError;
use bench::generator::ServerAddress;
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send, sockopt};
use serde::Serialize;

use super::AbuseOptions;

/// The receive timeout. It is only a safeguard, because these sockets never block in a receive.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(2);
/// The sender's pacing interval. It is short so that messages arrive singly, as from independent
/// senders, and the measured client does not queue behind clumps of them.
const EVERY_NS: u64 = NS_PER_MS / 10;
/// The sender discards pending responses before each message, with at most this many reads.
const READS_MAX: usize = 4;
const READ_BYTES: usize = 4096;

/// Connections that send nothing.
#[derive(Debug)]
pub(super) struct IdleConnections(Vec<OwnedFd>);

impl IdleConnections {
    /// Opens `count` connections.
    ///
    /// # Errors
    /// Fails if the node refuses one.
    pub(super) fn open(address: &ServerAddress, count: u64) -> Result<Self, BenchError> {
        (0..count).map(|_| address.connect(RECEIVE_TIMEOUT)).collect::<Result<_, _>>().map(Self)
    }

    /// Counts the connections that the node has closed.
    pub(super) fn closed(&self) -> u64 {
        let mut byte = [0; 1];
        let is_closed = |socket: &&OwnedFd| {
            !matches!(
                recv(*socket, &mut byte, RecvFlags::DONTWAIT | RecvFlags::PEEK),
                Err(Errno::AGAIN) | Ok((1.., _))
            )
        };
        self.0.iter().filter(is_closed).count() as u64
    }
}

/// Counters of the garbage sender.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct GarbageCounters {
    /// Messages sent.
    pub(super) messages: u64,
    /// Messages that did not fit into the socket, because the node was not reading.
    pub(super) refused: u64,
    /// Connections that were opened again because the node had closed them.
    pub(super) reopened: u64,
    /// Messages that the sender skipped because it fell behind.
    pub(super) unsent: u64,
    /// CPU time of the sender, in nanoseconds.
    pub(super) cpu_ns: u64,
}

impl GarbageCounters {
    /// Returns the sum of both counters.
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            messages: self.messages + other.messages,
            refused: self.refused + other.refused,
            reopened: self.reopened + other.reopened,
            unsent: self.unsent + other.unsent,
            cpu_ns: self.cpu_ns + other.cpu_ns,
        }
    }
}

/// Sends `messages` in rotation until `stop` is set, with the connections and total rate of
/// `options`.
///
/// # Errors
/// Fails if a connection cannot be opened.
pub(super) fn send_garbage(
    address: &ServerAddress,
    options: &AbuseOptions,
    messages: &[Vec<u8>],
    stop: &AtomicBool,
) -> Result<GarbageCounters, BenchError> {
    let AbuseOptions { garbage: connections, messages: per_s, .. } = *options;
    let cpu_before_ns = clock::thread_cpu_ns();
    let mut sockets: Vec<OwnedFd> =
        (0..connections).map(|_| open(address)).collect::<Result<_, _>>()?;
    let (mut sent, started_ns) = (GarbageCounters::default(), clock::now_ns());
    let (mut due_ns, mut next) = (started_ns, 0_usize);
    while !stop.load(Ordering::Relaxed) {
        due_ns = (due_ns + EVERY_NS).max(clock::now_ns());
        clock::wait_until(due_ns);
        let due = due_by(due_ns - started_ns, per_s);
        while sent.messages + sent.refused + sent.unsent < due {
            // The sender catches up by one second at most.
            if due - (sent.messages + sent.refused + sent.unsent) > per_s {
                sent.unsent += per_s;
                continue;
            }
            let count = sockets.len();
            send_one(
                address,
                &mut sockets[next % count],
                &messages[next % messages.len()],
                &mut sent,
            )?;
            next += 1;
            if stop.load(Ordering::Relaxed) {
                break;
            }
        }
    }
    sent.cpu_ns = clock::thread_cpu_ns().saturating_sub(cpu_before_ns);
    Ok(sent)
}

fn due_by(elapsed_ns: u64, per_s: u64) -> u64 {
    let due = u128::from(elapsed_ns) * u128::from(per_s) / u128::from(NS_PER_S);
    u64::try_from(due).expect("at most one message is due per microsecond")
}

/// Opens a connection that closes with a reset, so that frequent reconnects do not leave ports in
/// `TIME_WAIT`.
fn open(address: &ServerAddress) -> Result<OwnedFd, BenchError> {
    let socket = address.connect(RECEIVE_TIMEOUT)?;
    if matches!(address, ServerAddress::Tcp(_)) {
        sockopt::set_socket_linger(&socket, Some(Duration::ZERO))
            .map_err(|error| BenchError::because("cannot set a socket's linger", error))?;
    }
    Ok(socket)
}

fn send_one(
    address: &ServerAddress,
    socket: &mut OwnedFd,
    message: &[u8],
    sent: &mut GarbageCounters,
) -> Result<(), BenchError> {
    if !matches!(address, ServerAddress::Udp(_)) && is_closed(socket) {
        *socket = open(address)?;
        sent.reopened += 1;
    }
    match send(&*socket, message, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
        Ok(_) => sent.messages += 1,
        Err(Errno::PIPE | Errno::CONNRESET | Errno::NOTCONN) => {
            // The node has just closed the connection. The message stays due.
            *socket = open(address)?;
            sent.reopened += 1;
        }
        Err(_) => sent.refused += 1,
    }
    if matches!(address, ServerAddress::Udp(_)) {
        // Only discard the replies. UDP has no connection to close.
        is_closed(socket);
    }
    Ok(())
}

/// Discards pending input and returns whether the node has closed the connection.
fn is_closed(socket: &OwnedFd) -> bool {
    let mut buffer = [0; READ_BYTES];
    for _ in 0..READS_MAX {
        match recv(socket, &mut buffer, RecvFlags::DONTWAIT) {
            Ok((0, _)) => return true,
            Ok(_) => {}
            Err(Errno::AGAIN | Errno::INTR) => return false,
            Err(_) => return true,
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn messages_are_due_by_their_rate() {
        assert_eq!(due_by(0, 10_000), 0);
        assert_eq!(due_by(NS_PER_MS, 10_000), 10);
        assert_eq!(due_by(NS_PER_S * 3600, 1_000_000), 3_600_000_000);
    }

    #[test]
    fn a_connection_that_is_closed_is_opened_again_and_counted() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = ServerAddress::Tcp(listener.local_addr().unwrap());
        let stop = AtomicBool::new(false);
        let options = AbuseOptions { garbage: 1, messages: 1000, ..AbuseOptions::for_tests() };
        let sent = thread::scope(|scope| {
            let sending = scope.spawn(|| send_garbage(&address, &options, &[vec![7; 4]], &stop));
            for _ in 0..5 {
                drop(listener.accept().unwrap());
            }
            let kept = listener.accept().unwrap();
            stop.store(true, Ordering::Relaxed);
            let sent = sending.join().unwrap().unwrap();
            drop(kept);
            sent
        });
        assert_eq!(sent.reopened, 5);
        assert_eq!(sent.refused, 0);
    }

    #[test]
    fn an_idle_connection_that_was_closed_is_noticed() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = ServerAddress::Tcp(listener.local_addr().unwrap());
        let idle = IdleConnections::open(&address, 3).unwrap();
        let mut taken: Vec<_> = (0..3).map(|_| listener.accept().unwrap()).collect();
        assert_eq!(idle.closed(), 0);
        drop(taken.pop());
        assert_eq!(idle.closed(), 1);
    }
}
