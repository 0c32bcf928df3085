//! The blocking client. It sends one frame at a time on one socket and needs no runtime.

use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use limiter::{Op, Request};
use socket2::Socket;

use crate::answer::{Answer, Silence};
use crate::clock;
use crate::fallback::Fallback;
use crate::inbound::Inbound;
use crate::packing::{FrameOutcome, FrameStyle, PackedRequests, answer_unsent, request_as};
use crate::pending::FrameIds;
use crate::reconnect::Reconnect;
use crate::transport::{SocketMode, open_udp, open_unix};
use crate::{Address, Backoff, Counts, Error, Options, OptionsError};

pub use crate::pacer::blocking::Pacer;

/// The shortest socket time-out. Zero would disable the time-out.
const WAIT_MIN: Duration = Duration::from_micros(100);

/// A client that blocks its thread until the node answers or the time-out expires.
///
/// Connecting to a host name calls the system's resolver, which may outlast the time-out. IP
/// addresses and socket paths need no lookup.
#[derive(Debug)]
pub struct Client {
    address: Address,
    connection: Option<BlockingConnection>,
    reconnect: Reconnect,
    fallback: Fallback,
    ids: FrameIds,
    counts: Counts,
    timeout: Duration,
    style: FrameStyle,
    retry: Backoff,
    frame: Vec<u8>,
}

impl Client {
    /// Creates a client for the node at `address`. It connects on first use and reconnects after a
    /// failure, so the node need not be running yet.
    ///
    /// # Errors
    /// Fails if the options are out of range or inconsistent.
    pub fn new(address: Address, options: Options) -> Result<Self, OptionsError> {
        let style =
            FrameStyle { max_wait_us: options.max_wait_us()?, is_padded: address.pads_requests() };
        Ok(Self {
            address,
            connection: None,
            reconnect: Reconnect::new(options.reconnect),
            fallback: Fallback::new(options.on_silence, options.reconnect.max()),
            ids: FrameIds::new(),
            counts: Counts::default(),
            timeout: options.timeout,
            style,
            retry: options.retry,
            frame: Vec::new(),
        })
    }

    /// Checks whether `request` may proceed, and spends its cost if so. The check is sent once.
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent. A silent node causes a fallback answer, not an error.
    pub fn check(&mut self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Check, request)
    }

    /// Checks whether `request` could proceed, without spending anything.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn peek(&mut self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Peek, request)
    }

    /// Spends the cost of `request` regardless of the level, for costs that are known only
    /// afterwards.
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent.
    pub fn debit(&mut self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Debit, request)
    }

    /// Refunds the cost of `request`.
    ///
    /// # Errors
    /// See [`Error`]; nothing was refunded.
    pub fn refund(&mut self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Refund, request)
    }

    /// Sends `requests`, each with its own [`Request::op`], and returns the answers in order. One
    /// failing request does not affect the others.
    ///
    /// The client packs up to 256 checks or 64 KiB into a frame, and sends one frame at a time.
    /// After a frame without an answer, the fallback answers the remaining checks and they are not
    /// sent.
    pub fn check_batch(&mut self, requests: &[Request<'_>]) -> Vec<Result<Answer, Error>> {
        let mut answers = Vec::with_capacity(requests.len());
        while answers.len() < requests.len() {
            let rest = &requests[answers.len()..];
            let (packed, outcome) = self.exchange(rest);
            let silence = packed.answer(rest, outcome, &self.fallback, &mut answers);
            if silence.is_some() {
                let unsent = &requests[answers.len()..];
                answer_unsent(unsent, &self.fallback, &mut answers);
            }
        }
        answers
    }

    /// Returns the failure counters since the client was created.
    pub fn counts(&self) -> Counts {
        Counts { fallback_answers: self.fallback.answers(), ..self.counts }
    }

    /// Returns the jitter for retries after a denial.
    pub(crate) fn retry(&self) -> &Backoff {
        &self.retry
    }

    fn call(&mut self, op: Op, request: &Request<'_>) -> Result<Answer, Error> {
        let request = request_as(op, request);
        let mut answers = self.check_batch(std::slice::from_ref(&*request));
        answers.pop().expect("a batch has an answer for each request")
    }

    /// Sends as many of `requests` as fit in one frame. If the node demands padding, resends the
    /// frame padded. That is safe because the node decided nothing.
    fn exchange(&mut self, requests: &[Request<'_>]) -> (PackedRequests, FrameOutcome) {
        let (packed, outcome) = self.exchange_once(requests);
        if !self.style.is_padded && outcome.needs_padding() {
            self.style.is_padded = true;
            return self.exchange_once(requests);
        }
        (packed, outcome)
    }

    fn exchange_once(&mut self, requests: &[Request<'_>]) -> (PackedRequests, FrameOutcome) {
        let id = self.ids.issue();
        self.frame.clear();
        let packed = PackedRequests::write(&mut self.frame, id, requests, self.style);
        if !packed.has_checks() {
            return (packed, FrameOutcome::Answered(Vec::new()));
        }
        let outcome = self.round_trip(id).unwrap_or_else(FrameOutcome::Silent);
        (packed, outcome)
    }

    fn round_trip(&mut self, id: u64) -> Result<FrameOutcome, Silence> {
        let deadline_ns = clock::now_ns().saturating_add(clock::to_ns(self.timeout));
        self.send()?;
        let mut wait = self.timeout;
        loop {
            if let Some(outcome) = self.read_reply(id)? {
                return Ok(outcome);
            }
            self.receive(wait)?;
            if let Some(outcome) = self.read_reply(id)? {
                return Ok(outcome);
            }
            let left_ns = deadline_ns.saturating_sub(clock::now_ns());
            if left_ns == 0 {
                return Err(Silence::TimedOut);
            }
            wait = Duration::from_nanos(left_ns);
        }
    }

    /// Sends the frame. If the connection fails before it accepts any byte, the node cannot have
    /// the frame, so this retries once on a new connection.
    fn send(&mut self) -> Result<(), Silence> {
        if let Some(connection) = &mut self.connection {
            match connection.send(&self.frame) {
                Ok(()) => return Ok(()),
                Err(PartialSend { bytes: 0, error }) if !is_timeout(&error) => {
                    self.handle_failure(&error);
                }
                Err(PartialSend { bytes, error }) => return Err(self.fail_to_send(bytes, &error)),
            }
        }
        let now_ns = clock::now_ns();
        self.reconnect.may_try(now_ns).map_err(Silence::Unreachable)?;
        match BlockingConnection::open(&self.address, self.reconnect.attempts(), self.timeout) {
            Ok(connection) => {
                let connection = self.connection.insert(connection);
                connection
                    .send(&self.frame)
                    .map_err(|PartialSend { bytes, error }| self.fail_to_send(bytes, &error))
            }
            Err(error) => {
                self.handle_failure(&error);
                Err(Silence::Unreachable(error.kind()))
            }
        }
    }

    /// Handles an incomplete send. A partial frame makes a stream unusable.
    fn fail_to_send(&mut self, bytes: usize, error: &io::Error) -> Silence {
        let is_timeout = is_timeout(error);
        if bytes > 0 || !is_timeout {
            self.handle_failure(error);
        }
        if is_timeout { Silence::TimedOut } else { Silence::Lost(error.kind()) }
    }

    /// Reads from the socket once, waiting for at most `wait`.
    fn receive(&mut self, wait: Duration) -> Result<(), Silence> {
        let connection = self.connection.as_mut().expect("`send` opened the connection");
        match connection.receive(wait) {
            Ok(()) => Ok(()),
            Err(error) if is_timeout(&error) => Ok(()),
            Err(error) => {
                self.handle_failure(&error);
                Err(Silence::Lost(error.kind()))
            }
        }
    }

    /// Looks for the reply to `id` among the received frames. Drops late and unknown replies.
    fn read_reply(&mut self, id: u64) -> Result<Option<FrameOutcome>, Silence> {
        let connection = self.connection.as_mut().expect("`send` opened the connection");
        loop {
            let frame = match connection.inbound.next_frame() {
                Ok(Some(frame)) => frame,
                Ok(None) => return Ok(None),
                Err(error) => {
                    self.handle_failure(&io::Error::new(io::ErrorKind::InvalidData, error));
                    return Err(Silence::Lost(io::ErrorKind::InvalidData));
                }
            };
            let is_ours = wire::frame_id(frame) == id;
            match FrameOutcome::read(frame) {
                Ok(outcome) if is_ours => {
                    self.reconnect.handle_answer();
                    return Ok(Some(outcome));
                }
                Ok(_) => {
                    if self.counts.count_stray(self.ids.has_issued(wire::frame_id(frame))) {
                        self.reconnect.handle_answer();
                    }
                }
                Err(_) => {
                    self.counts.malformed_replies += 1;
                    if is_ours {
                        return Err(Silence::Garbled);
                    }
                }
            }
        }
    }

    fn handle_failure(&mut self, error: &io::Error) {
        self.connection = None;
        self.counts.failed_connections += 1;
        self.reconnect.handle_failure(clock::now_ns(), error.kind());
    }
}

/// An open socket whose calls block until their time-out.
#[derive(Debug)]
struct BlockingConnection {
    socket: Socket,
    inbound: Inbound,
    /// The socket's current read time-out, cached to save a system call.
    wait: Duration,
    is_udp: bool,
}

/// A send error, and the number of bytes sent before it.
struct PartialSend {
    bytes: usize,
    error: io::Error,
}

impl BlockingConnection {
    fn open(address: &Address, attempts: u32, timeout: Duration) -> io::Result<Self> {
        let timeout = timeout.max(WAIT_MIN);
        let mode = SocketMode::Blocking(timeout);
        let socket = match address {
            Address::Udp { host, port } => {
                open_udp((host.as_str(), *port).to_socket_addrs()?, attempts, mode)?
            }
            Address::Stream(path) => open_unix(path, true, mode)?,
            Address::Seqpacket(path) => open_unix(path, false, mode)?,
        };
        let inbound = Inbound::new(address.is_stream());
        let is_udp = matches!(address, Address::Udp { .. });
        Ok(Self { socket, inbound, wait: timeout, is_udp })
    }

    fn send(&self, frame: &[u8]) -> Result<(), PartialSend> {
        let mut bytes = 0;
        while let Some(rest) = frame.get(bytes..).filter(|rest| !rest.is_empty()) {
            match self.socket.send(rest) {
                Ok(len) => bytes += len,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(PartialSend { bytes, error }),
            }
        }
        Ok(())
    }

    fn receive(&mut self, wait: Duration) -> io::Result<()> {
        let wait = wait.max(WAIT_MIN);
        if wait != self.wait {
            self.socket.set_read_timeout(Some(wait))?;
            self.wait = wait;
        }
        match io::Read::read(&mut &self.socket, self.inbound.space()) {
            Ok(0) if !self.is_udp => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(len) => {
                self.inbound.handle_received(len);
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(error),
        }
    }
}

fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}
