//! One connection of the generator: its socket, its buffers, and its requests in flight.

use std::collections::VecDeque;
use std::fmt::Display;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};

use super::Load;
use super::socket::ServerAddress;
use crate::clock;
use crate::convert::to_ns;
use crate::error::BenchError;

/// After this time, an unanswered request may count as lost. It is far above any latency worth
/// measuring.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Twice the longest reply, which is a full frame or 64 decisions as JSON.
const INBOX_BYTES: usize = 128 * 1024;

/// What a closed UDP port or a stray datagram means for a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outages {
    /// The run fails.
    Fail,
    /// The run goes on, because a node may be down for a while.
    Tolerate,
}

/// A request in flight.
#[derive(Clone, Copy, Debug)]
pub struct SentRequest {
    id: u64,
    /// The value that the load has sent it with.
    pub tag: u64,
    /// The time just before sending.
    pub sent_ns: u64,
}

/// The requests in flight on one connection.
#[derive(Debug)]
pub struct Pending {
    /// Oldest first, and so in the order of their ids.
    requests: VecDeque<SentRequest>,
    may_be_late: bool,
}

impl Pending {
    /// The request that the next reply answers, if replies have no ids.
    pub fn oldest(&self) -> Option<&SentRequest> {
        self.requests.front()
    }

    /// Removes the request with this id, or else the oldest. Returns `None` for a late or repeated
    /// datagram.
    ///
    /// # Errors
    /// Fails if a reliable socket has no such request.
    pub fn take(&mut self, id: Option<u64>) -> Result<Option<SentRequest>, String> {
        let at = id.map_or(Ok(0), |id| self.requests.binary_search_by_key(&id, |it| it.id));
        match at.ok().and_then(|at| self.requests.remove(at)) {
            None if !self.may_be_late => Err("a reply matches no request".into()),
            request => Ok(request),
        }
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    socket: OwnedFd,
    address: ServerAddress,
    tolerates_outages: bool,
    next_id: u64,
    pending: Pending,
    /// Bytes that the socket has not accepted yet. For a message socket, at most one request.
    outbox: Vec<u8>,
    inbox: Vec<u8>,
    inbox_len: usize,
}

impl Connection {
    pub(super) fn open(address: &ServerAddress, outages: Outages) -> Result<Self, BenchError> {
        Ok(Self {
            socket: address.connect(REPLY_TIMEOUT)?,
            address: address.clone(),
            tolerates_outages: outages == Outages::Tolerate && address.loses_messages(),
            next_id: 1,
            pending: Pending { requests: VecDeque::new(), may_be_late: address.loses_messages() },
            outbox: Vec::new(),
            inbox: vec![0; INBOX_BYTES],
            inbox_len: 0,
        })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.requests.is_empty()
    }

    pub(super) fn has_unsent(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub(super) fn has_room(&self, window: usize) -> bool {
        let takes_more = !self.address.keeps_messages() || self.outbox.is_empty();
        takes_more && self.pending.requests.len() < window
    }

    /// Queues a request. A message socket sends it at once, to keep requests apart.
    pub(super) fn send(
        &mut self,
        tag: u64,
        write: impl FnOnce(u64, &mut Vec<u8>) -> Result<(), BenchError>,
    ) -> Result<u64, BenchError> {
        debug_assert!(self.has_room(usize::MAX), "the load asks for room first");
        let id = self.next_id;
        self.next_id += 1;
        write(id, &mut self.outbox)?;
        let sent_ns = clock::now_ns();
        self.pending.requests.push_back(SentRequest { id, tag, sent_ns });
        if self.address.keeps_messages() {
            self.flush()?;
        }
        Ok(sent_ns)
    }

    /// Sends as much output as the socket accepts.
    pub(super) fn flush(&mut self) -> Result<(), BenchError> {
        while !self.outbox.is_empty() {
            match send(&self.socket, &self.outbox, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                Ok(sent) => drop(self.outbox.drain(..sent)),
                Err(Errno::AGAIN | Errno::NOBUFS) => return Ok(()),
                Err(Errno::INTR) => {}
                // The error concerns an earlier datagram, so this one is still unsent.
                Err(Errno::CONNREFUSED) if self.tolerates_outages => {}
                Err(error) => return Err(self.failed("cannot send", error)),
            }
        }
        Ok(())
    }

    /// Waits for input, up to [`REPLY_TIMEOUT`], and passes its replies to `load`.
    pub(super) fn receive_blocking(&mut self, load: &mut impl Load) -> Result<(), BenchError> {
        self.receive(RecvFlags::empty(), load).map(drop)
    }

    /// Passes the replies that have arrived to `load`.
    pub(super) fn receive_ready(&mut self, load: &mut impl Load) -> Result<(), BenchError> {
        // One call empties a stream, but takes only one message.
        while self.receive(RecvFlags::DONTWAIT, load)?
            && self.address.keeps_messages()
            && !self.is_idle()
        {}
        Ok(())
    }

    /// Receives once, and returns whether there was input.
    fn receive(&mut self, flags: RecvFlags, load: &mut impl Load) -> Result<bool, BenchError> {
        let length = match recv(&self.socket, &mut self.inbox[self.inbox_len..], flags) {
            Ok((0, _)) if !self.tolerates_outages => {
                return Err(self.failed("connection failed", "the server closed the connection"));
            }
            Ok((received, _)) => received,
            // No data is ready, or a blocking receive has timed out.
            Err(Errno::AGAIN | Errno::INTR) => return Ok(false),
            Err(Errno::CONNREFUSED) if self.tolerates_outages => return Ok(false),
            Err(error) => return Err(self.failed("cannot receive", error)),
        };
        self.inbox_len += length;
        match self.take_replies(load) {
            _ if self.tolerates_outages => self.inbox_len = 0,
            taken => taken.map_err(|error| self.failed("connection failed", error))?,
        }
        Ok(true)
    }

    fn take_replies(&mut self, load: &mut impl Load) -> Result<(), String> {
        let (now_ns, mut taken) = (clock::now_ns(), 0);
        while taken < self.inbox_len
            && let Some(length) =
                load.read_reply(now_ns, &self.inbox[taken..self.inbox_len], &mut self.pending)?
        {
            taken += length;
        }
        if taken == 0 && self.inbox_len == self.inbox.len() {
            return Err("an answer is too long".into());
        }
        self.inbox.copy_within(taken..self.inbox_len, 0);
        self.inbox_len -= taken;
        Ok(())
    }

    /// Gives up the requests that are older than [`REPLY_TIMEOUT`], and returns their number.
    pub(super) fn expire(&mut self, now_ns: u64) -> Result<u64, BenchError> {
        let requests = &self.pending.requests;
        let expired = requests.partition_point(|it| it.sent_ns + to_ns(REPLY_TIMEOUT) <= now_ns);
        if expired > 0 && !self.address.loses_messages() {
            let seconds = REPLY_TIMEOUT.as_secs();
            return Err(self.failed("no answer", format!("waited for {seconds} s")));
        }
        self.pending.requests.drain(..expired);
        Ok(expired as u64)
    }

    fn failed(&self, what: &str, cause: impl Display) -> BenchError {
        BenchError::because(format!("{what} at `{}`", self.address), cause)
    }
}
