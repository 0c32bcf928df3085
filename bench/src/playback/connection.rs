//! A connection to one node. It sends frames and matches replies to them; the
//! generator decides when.

use std::collections::VecDeque;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use limiter::{Freshness, Reason, Request};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use wire::{RequestWriter, ServerFrame, decode_reply};

use super::ScheduledFrame;
use crate::clock;
use crate::driver::codec::Codec;
use crate::driver::codec::resp::{Reply, read_reply};
use crate::driver::{LoadTarget, REPLY_TIMEOUT, ServerAddress};
use crate::error::BenchError;

/// Twice the longest frame.
const INBOX_BYTES: usize = 128 * 1024;
const NS_PER_US: u64 = 1000;

/// The outcomes of one frame's checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckOutcomes {
    /// The frame's index in the schedule.
    pub(crate) index: usize,
    /// Checks allowed.
    pub(crate) allowed: u64,
    /// Checks denied.
    pub(crate) denied: u64,
    /// Checks answered with an error.
    pub(crate) failed: u64,
    /// Checks denied because the node's share was used up.
    pub(crate) share: u64,
    /// Checks that were decided while members were missing, or by a node that has no peers.
    pub(crate) apart: u64,
}

/// What all checks of a run have in common.
#[derive(Clone, Debug)]
pub(crate) struct RequestNames {
    /// The endpoint.
    pub(crate) endpoint: String,
    /// A key is this prefix followed by a number.
    pub(crate) prefix: String,
    /// How long a node may defer a check. `None` means the node's default.
    pub(crate) max_wait_us: Option<u32>,
}

/// A connection to one node.
#[derive(Debug)]
pub(crate) struct NodeConnection {
    socket: OwnedFd,
    address: ServerAddress,
    codec: Codec,
    /// Pending Redis pipelines, oldest first: the number of missing replies, and the outcomes so
    /// far.
    in_flight: VecDeque<(u64, CheckOutcomes)>,
    outbox: Vec<u8>,
    inbox: Vec<u8>,
    inbox_len: usize,
}

impl NodeConnection {
    /// Connects to a node.
    ///
    /// # Errors
    /// Fails if the connection cannot be established.
    pub(crate) fn open(to: &LoadTarget) -> Result<Self, BenchError> {
        Ok(Self {
            socket: to.address.connect(REPLY_TIMEOUT)?,
            address: to.address.clone(),
            codec: to.codec.clone(),
            in_flight: VecDeque::new(),
            outbox: Vec::new(),
            inbox: vec![0; INBOX_BYTES],
            inbox_len: 0,
        })
    }

    /// The socket, for polling.
    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// Sends the frame with this index. Returns `false` if the socket did not accept it.
    ///
    /// # Errors
    /// Fails if the socket fails, or the checks do not fit into a frame.
    pub(crate) fn send_frame(
        &mut self,
        index: usize,
        naming: &RequestNames,
        &ScheduledFrame { key, checks, cost, .. }: &ScheduledFrame,
    ) -> Result<bool, BenchError> {
        let key = format!("{}{key}", naming.prefix);
        match &self.codec {
            Codec::Redis(bucket) => {
                let now_us = clock::now_ns() / NS_PER_US;
                for _ in 0..checks {
                    bucket.encode_check(&mut self.outbox, key.as_bytes(), now_us);
                }
                self.in_flight
                    .push_back((checks, CheckOutcomes { index, ..CheckOutcomes::default() }));
                self.flush()?;
                Ok(true)
            }
            Codec::Frame { is_padded } => {
                self.outbox.clear();
                let mut frame = RequestWriter::new(&mut self.outbox, index as u64);
                let request = Request::check(naming.endpoint.as_bytes(), key.as_bytes());
                let request = if cost == 1 { request } else { request.with_cost(cost) };
                for _ in 0..checks {
                    frame.check(&request, naming.max_wait_us).map_err(|_| {
                        BenchError::new("the endpoint or the key is too long for a frame")
                    })?;
                }
                let frame = if *is_padded { frame.pad_for_reply() } else { frame };
                frame.finish();
                self.send_datagram()
            }
            Codec::Http | Codec::Get(_) | Codec::Throttle | Codec::Grpc => {
                Err(self.failed("cannot send", "only frames and Redis scripts are supported"))
            }
        }
    }

    fn send_datagram(&mut self) -> Result<bool, BenchError> {
        // The first attempt may only report that an earlier datagram was refused.
        for _ in 0..2 {
            match send(&self.socket, &self.outbox, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(_) => return Ok(true),
                Err(Errno::CONNREFUSED | Errno::INTR) => {}
                Err(Errno::AGAIN | Errno::NOBUFS) => return Ok(false),
                Err(error) => return Err(self.failed("cannot send", error)),
            }
        }
        Ok(false)
    }

    /// Sends as much pending output as a stream socket accepts.
    ///
    /// # Errors
    /// Fails if the socket fails.
    pub(crate) fn flush(&mut self) -> Result<(), BenchError> {
        while self.has_unsent() {
            match send(&self.socket, &self.outbox, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(sent) => drop(self.outbox.drain(..sent)),
                Err(Errno::AGAIN) => return Ok(()),
                Err(Errno::INTR) => {}
                Err(error) => return Err(self.failed("cannot send", error)),
            }
        }
        Ok(())
    }

    /// Whether a stream socket has pending output.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.address.keeps_messages() && !self.outbox.is_empty()
    }

    /// Passes every available reply to `take`.
    ///
    /// # Errors
    /// Fails if the socket fails or a stream delivers a malformed reply.
    pub(crate) fn receive(
        &mut self,
        mut take: impl FnMut(CheckOutcomes),
    ) -> Result<(), BenchError> {
        loop {
            let buffer = &mut self.inbox[self.inbox_len..];
            match recv(&self.socket, buffer, RecvFlags::DONTWAIT) {
                Ok((0, _)) => {
                    return Err(self.failed("connection failed", "it closed the connection"));
                }
                Ok((received, _)) => self.inbox_len += received,
                Err(Errno::AGAIN) => return Ok(()),
                // An earlier datagram may have been refused by a killed node.
                Err(Errno::INTR | Errno::CONNREFUSED) => continue,
                Err(error) => return Err(self.failed("cannot receive", error)),
            }
            if self.address.keeps_messages() {
                if let Some(answered) = read_frame(&self.inbox[..self.inbox_len]) {
                    take(answered);
                }
                self.inbox_len = 0;
            } else {
                self.take_replies(&mut take)?;
            }
        }
    }

    fn take_replies(&mut self, take: &mut impl FnMut(CheckOutcomes)) -> Result<(), BenchError> {
        let mut consumed = 0;
        loop {
            let reply = match read_reply(&self.inbox[consumed..self.inbox_len]) {
                Ok(Some((reply, bytes))) => {
                    consumed += bytes;
                    count(reply)
                }
                Ok(None) => break,
                Err(error) => return Err(self.failed("connection failed", error)),
            };
            let (Some(reply), Some((left, answered))) = (reply, self.in_flight.front_mut()) else {
                return Err(self.failed("connection failed", "unexpected reply"));
            };
            answered.allowed += reply.allowed;
            answered.denied += reply.denied;
            answered.failed += reply.failed;
            *left -= 1;
            if *left == 0 {
                take(*answered);
                self.in_flight.pop_front();
            }
        }
        self.inbox.copy_within(consumed..self.inbox_len, 0);
        self.inbox_len -= consumed;
        Ok(())
    }

    fn failed(&self, what: &str, cause: impl std::fmt::Display) -> BenchError {
        BenchError::because(format!("{what} at `{}`", self.address), cause)
    }
}

/// Classifies a reply of the Redis script. Returns `None` for any other reply.
fn count(reply: Reply<'_>) -> Option<CheckOutcomes> {
    let none = CheckOutcomes::default();
    match reply {
        Reply::List { first: Some(1), .. } => Some(CheckOutcomes { allowed: 1, ..none }),
        Reply::List { first: Some(0), .. } => Some(CheckOutcomes { denied: 1, ..none }),
        Reply::Error(_) => Some(CheckOutcomes { failed: 1, ..none }),
        _ => None,
    }
}

/// Decodes a reply. Returns `None` for a stray datagram.
fn read_frame(bytes: &[u8]) -> Option<CheckOutcomes> {
    let mut answered = CheckOutcomes::default();
    match decode_reply(bytes).ok()? {
        ServerFrame::Reply(reply) => {
            answered.index = usize::try_from(reply.id).ok()?;
            for answer in reply.answers() {
                let Ok(answer) = answer else {
                    answered.failed += 1;
                    continue;
                };
                answered.allowed += u64::from(answer.allowed);
                answered.denied += u64::from(!answer.allowed);
                answered.share += u64::from(answer.reason == Some(Reason::Share));
                let is_apart =
                    !matches!(answer.freshness, Some(Freshness::Synced | Freshness::Stale) | None);
                answered.apart += u64::from(is_apart);
            }
        }
        // An error frame has no count of checks. The caller takes it from the schedule.
        ServerFrame::Error { id, .. } => answered.index = usize::try_from(id).ok()?,
    }
    Some(answered)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, UdpSocket};

    use super::*;
    use crate::driver::codec::BucketScript;

    fn naming() -> RequestNames {
        RequestNames { endpoint: "GET /".into(), prefix: "run-1-".into(), max_wait_us: Some(9) }
    }

    fn scheduled(key: u64, checks: u64, cost: u64) -> ScheduledFrame {
        ScheduledFrame { checks, cost, ..ScheduledFrame::single(0, 0, key) }
    }

    /// Waits for at least one reply, which the server has already sent.
    fn answers(connection: &mut NodeConnection) -> Vec<CheckOutcomes> {
        let mut all = Vec::new();
        while all.is_empty() {
            connection.receive(|answered| all.push(answered)).unwrap();
        }
        all
    }

    #[test]
    fn a_datagram_has_the_checks_of_one_key_and_its_answer_is_matched_by_id() {
        let server = UdpSocket::bind(("127.0.0.1", 0)).unwrap();
        let to = LoadTarget {
            address: ServerAddress::Udp(server.local_addr().unwrap()),
            codec: Codec::Frame { is_padded: false },
        };
        let mut connection = NodeConnection::open(&to).unwrap();
        assert!(connection.send_frame(7, &naming(), &scheduled(3, 2, 40)).unwrap());
        let mut bytes = [0; 2048];
        let (length, sender) = server.recv_from(&mut bytes).unwrap();
        let frame = wire::RequestFrame::decode(&bytes[..length]).unwrap();
        assert_eq!(frame.checks().count(), 2);
        for check in frame.checks().map(Result::unwrap) {
            let expected = Request::check(b"GET /", b"run-1-3").with_cost(40);
            assert_eq!(format!("{:?}", check.request), format!("{expected:?}"));
            assert_eq!(check.max_wait_us, Some(9));
        }
        // The connection ignores a stray datagram.
        server.send_to(b"hello", sender).unwrap();
        let mut reply = Vec::new();
        let mut writer = wire::ReplyWriter::new(&mut reply, 7);
        writer.status(wire::Status::Starting);
        writer.status(wire::Status::Starting);
        writer.finish();
        server.send_to(&reply, sender).unwrap();
        let expected = CheckOutcomes { index: 7, failed: 2, ..CheckOutcomes::default() };
        assert_eq!(answers(&mut connection), [expected]);
    }

    #[test]
    fn redis_replies_match_requests_in_order() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let to = LoadTarget {
            address: ServerAddress::Tcp(listener.local_addr().unwrap()),
            codec: Codec::Redis(BucketScript::per_second("abc", 10, 5)),
        };
        let mut connection = NodeConnection::open(&to).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        assert!(
            connection.send_frame(4, &naming(), &scheduled(0, 2, 1)).unwrap()
                && connection.send_frame(5, &naming(), &scheduled(0, 1, 1)).unwrap()
        );
        assert!(server.read(&mut [0; 4096]).unwrap() > 0);
        server.write_all(b"*3\r\n:1\r\n:4\r\n:0\r\n*3\r\n:0\r\n:0\r\n:5\r\n*3\r\n:1").unwrap();
        let first = CheckOutcomes { index: 4, allowed: 1, denied: 1, ..CheckOutcomes::default() };
        assert_eq!(answers(&mut connection), [first]);
        server.write_all(b"\r\n:3\r\n:0\r\n").unwrap();
        let second = CheckOutcomes { index: 5, allowed: 1, ..CheckOutcomes::default() };
        assert_eq!(answers(&mut connection), [second]);
    }
}
