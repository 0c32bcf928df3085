//! One connection of the driver. It sends requests, matches replies to them and records their
//! latency. The driver decides when to send and when to stop.

use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};

use super::codec::{Codec, ReplyCounts};
use super::socket::ServerAddress;
use super::tally::LoadTally;
use crate::clock;
use crate::error::BenchError;
use crate::keys::Keys;

/// After this time, an unanswered request counts as lost on UDP and fails the run on other sockets.
/// It is far above any latency worth measuring.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Twice the longest reply, which is a full frame or 64 decisions as JSON.
const INBOX_BYTES: usize = 128 * 1024;

const NS_PER_MS: u64 = 1_000_000;

/// A server's address and protocol.
#[derive(Clone, Debug)]
pub(crate) struct LoadTarget {
    pub(crate) address: ServerAddress,
    pub(crate) codec: Codec,
}

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    id: u64,
    /// The time from which latency counts.
    due_ns: u64,
    sent_ns: u64,
}

/// A socket with its buffers and pending requests.
#[derive(Debug)]
pub(super) struct Connection {
    socket: OwnedFd,
    target: LoadTarget,
    /// Checks per request.
    checks: usize,
    next_id: u64,
    /// Oldest first.
    in_flight: VecDeque<PendingRequest>,
    /// Bytes that the socket has not accepted yet. For a message socket, at most one request.
    outbox: Vec<u8>,
    inbox: Vec<u8>,
    inbox_len: usize,
}

impl Connection {
    pub(super) fn open(target: &LoadTarget, checks: usize) -> Result<Self, BenchError> {
        Ok(Self {
            socket: target.address.connect(REPLY_TIMEOUT)?,
            target: target.clone(),
            checks,
            next_id: 1,
            in_flight: VecDeque::new(),
            outbox: Vec::new(),
            inbox: vec![0; INBOX_BYTES],
            inbox_len: 0,
        })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Whether no request is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Whether output is waiting for the socket.
    pub(super) fn has_unsent(&self) -> bool {
        !self.outbox.is_empty()
    }

    /// Whether another request fits, with at most `window` in flight.
    pub(super) fn has_room(&self, window: usize) -> bool {
        let takes_more = !self.target.address.keeps_messages() || self.outbox.is_empty();
        takes_more && self.in_flight.len() < window
    }

    /// Queues a request for the next keys and returns its send time. Latency counts from `due_ns`,
    /// or else from now. A message socket sends at once, to keep requests apart.
    pub(super) fn send_request(
        &mut self,
        keys: &mut Keys,
        due_ns: Option<u64>,
    ) -> Result<u64, BenchError> {
        let id = self.next_id;
        self.next_id += 1;
        let now_ms = clock::now_ns() / NS_PER_MS;
        self.target.codec.encode(&mut self.outbox, id, keys, self.checks, now_ms);
        let sent_ns = clock::now_ns();
        self.in_flight.push_back(PendingRequest { id, due_ns: due_ns.unwrap_or(sent_ns), sent_ns });
        if self.target.address.keeps_messages() {
            self.flush()?;
        }
        Ok(sent_ns)
    }

    /// Sends as much output as the socket accepts.
    pub(super) fn flush(&mut self) -> Result<(), BenchError> {
        while !self.outbox.is_empty() {
            match send(&self.socket, &self.outbox, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(sent) if sent == self.outbox.len() => self.outbox.clear(),
                Ok(sent) => drop(self.outbox.drain(..sent)),
                Err(Errno::AGAIN | Errno::NOBUFS) => return Ok(()),
                Err(Errno::INTR) => {}
                Err(error) => return Err(self.failed("cannot send", error)),
            }
        }
        Ok(())
    }

    /// Waits until the socket is readable or accepts pending output, and receives once.
    pub(super) fn wait_and_receive(&mut self) -> Result<(), BenchError> {
        if self.outbox.is_empty() {
            return self.receive(RecvFlags::empty());
        }
        let mut ends = [PollFd::new(&self.socket, PollFlags::IN | PollFlags::OUT)];
        // An interruption is handled like a timeout: the caller tries again.
        let _ = poll(&mut ends, Some(&clock::timespec(clock::NS_PER_S)));
        self.flush()?;
        self.receive(RecvFlags::DONTWAIT)
    }

    /// Receives once without blocking.
    pub(super) fn receive_ready(&mut self) -> Result<(), BenchError> {
        self.receive(RecvFlags::DONTWAIT)
    }

    fn receive(&mut self, flags: RecvFlags) -> Result<(), BenchError> {
        let buffer = &mut self.inbox[self.inbox_len..];
        match recv(&self.socket, buffer, flags) {
            Ok((0, _)) => Err(self.failed("connection failed", "the server closed the connection")),
            Ok((received, _)) => {
                self.inbox_len += received;
                Ok(())
            }
            // No data is ready, or a blocking receive has timed out.
            Err(Errno::AGAIN | Errno::INTR) => Ok(()),
            Err(error) => Err(self.failed("cannot receive", error)),
        }
    }

    /// Records all complete replies as received at `now_ns`, and returns their number.
    pub(super) fn take_answers(
        &mut self,
        now_ns: u64,
        tally: &mut LoadTally,
    ) -> Result<u64, BenchError> {
        let (mut taken, mut answers) = (0, 0);
        loop {
            let bytes = &self.inbox[taken..self.inbox_len];
            let answered = match self.target.codec.read(bytes, self.checks) {
                Ok(Some(answered)) => answered,
                Ok(None) => break,
                Err(error) => return Err(self.failed("connection failed", error)),
            };
            taken += answered.bytes;
            answers += u64::from(self.count(&answered, now_ns, tally)?);
        }
        if taken == 0 && self.inbox_len == self.inbox.len() {
            return Err(self.failed("connection failed", "an answer is too long"));
        }
        self.inbox.copy_within(taken..self.inbox_len, 0);
        self.inbox_len -= taken;
        Ok(answers)
    }

    /// Records one reply. Returns `false` if its request has already expired.
    fn count(
        &mut self,
        answered: &ReplyCounts,
        now_ns: u64,
        tally: &mut LoadTally,
    ) -> Result<bool, BenchError> {
        let at = match answered.id {
            None => Some(0).filter(|_| !self.in_flight.is_empty()),
            Some(id) => self.in_flight.iter().position(|request| request.id == id),
        };
        let Some(request) = at.and_then(|at| self.in_flight.remove(at)) else {
            return if self.target.address.loses_messages() {
                Ok(false)
            } else {
                Err(self.failed("connection failed", "a reply matches no request"))
            };
        };
        tally.answered += 1;
        tally.allowed += answered.allowed;
        tally.denied += answered.denied;
        tally.failed += answered.failed;
        tally.latency.record(now_ns.saturating_sub(request.due_ns));
        Ok(true)
    }

    /// Counts requests older than [`REPLY_TIMEOUT`] as lost.
    ///
    /// # Errors
    /// Fails if a request expires on a reliable socket.
    pub(super) fn expire_requests(
        &mut self,
        now_ns: u64,
        tally: &mut LoadTally,
    ) -> Result<(), BenchError> {
        let within_ns = REPLY_TIMEOUT.as_secs() * clock::NS_PER_S;
        while let Some(oldest) = self.in_flight.front() {
            if now_ns.saturating_sub(oldest.sent_ns) < within_ns {
                break;
            }
            if !self.target.address.loses_messages() {
                let seconds = REPLY_TIMEOUT.as_secs();
                return Err(self.failed("no answer", format!("waited for {seconds} s")));
            }
            self.in_flight.pop_front();
            tally.lost += self.checks as u64;
        }
        Ok(())
    }

    fn failed(&self, what: &str, cause: impl std::fmt::Display) -> BenchError {
        BenchError::because(format!("{what} at `{}`", self.target.address), cause)
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::os::unix::net::UnixListener;

    use super::*;
    use crate::process::Folder;

    const WITHIN_NS: u64 = REPLY_TIMEOUT.as_secs() * clock::NS_PER_S;

    fn target(address: ServerAddress) -> LoadTarget {
        LoadTarget { address, codec: Codec::Frame { is_padded: false } }
    }

    #[test]
    fn an_expired_datagram_is_lost_and_its_late_reply_ignored() {
        let server = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        let to = target(ServerAddress::Udp(server.local_addr().unwrap()));
        let mut connection = Connection::open(&to, 2).unwrap();
        let mut tally = LoadTally::new();
        let sent_ns = connection.send_request(&mut Keys::sequence(0, 9), None).unwrap();
        assert!(!connection.has_room(1));
        connection.expire_requests(sent_ns + WITHIN_NS - 1, &mut tally).unwrap();
        assert_eq!(tally.lost, 0);
        connection.expire_requests(sent_ns + WITHIN_NS, &mut tally).unwrap();
        assert_eq!(tally.lost, 2);
        assert!(connection.is_idle() && connection.has_room(1));

        let mut frame = [0; 1024];
        let (length, sender) = server.recv_from(&mut frame).unwrap();
        let mut late = Vec::new();
        wire::write_error(&mut late, wire::frame_id(&frame[..length]), wire::ErrorCode::Busy);
        server.send_to(&late, sender).unwrap();
        connection.wait_and_receive().unwrap();
        assert_eq!(connection.take_answers(sent_ns, &mut tally).unwrap(), 0);
        assert_eq!((tally.answered, tally.failed), (0, 0));
    }

    #[test]
    fn a_stream_without_an_answer_is_a_failure() {
        let folder = Folder::new().unwrap();
        let path = folder.path().join("socket");
        let _listener = UnixListener::bind(&path).unwrap();
        let mut connection = Connection::open(&target(ServerAddress::Unix(path)), 1).unwrap();
        let sent_ns = connection.send_request(&mut Keys::sequence(0, 9), None).unwrap();
        assert!(connection.has_unsent());
        connection.flush().unwrap();
        assert!(!connection.has_unsent());
        let given_up = connection.expire_requests(sent_ns + WITHIN_NS, &mut LoadTally::new());
        assert!(given_up.unwrap_err().to_string().contains("no answer"));
    }

    #[test]
    fn latency_counts_from_the_due_time() {
        let server = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        let to = target(ServerAddress::Udp(server.local_addr().unwrap()));
        let mut connection = Connection::open(&to, 1).unwrap();
        let sent_ns = connection.send_request(&mut Keys::sequence(0, 9), Some(1000)).unwrap();
        let mut frame = [0; 1024];
        let (length, sender) = server.recv_from(&mut frame).unwrap();
        let mut answer = Vec::new();
        wire::write_error(&mut answer, wire::frame_id(&frame[..length]), wire::ErrorCode::Busy);
        server.send_to(&answer, sender).unwrap();
        connection.wait_and_receive().unwrap();
        let mut tally = LoadTally::new();
        assert_eq!(connection.take_answers(sent_ns, &mut tally).unwrap(), 1);
        let expected_ns = (sent_ns - 1000).min(60 * clock::NS_PER_S);
        assert!(tally.latency.at(1.0).abs_diff(expected_ns) <= expected_ns / 1000);
    }
}
