//! The blocking client's way to one node: one frame at a time on one socket.

use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use limiter::{ReservationId, Settlement};
use socket2::Socket;
use wire::{CHECKS_MAX, RequestWriter};

use crate::answer::Silence;
use crate::clock;
use crate::inbound::Inbound;
use crate::packing::{CallContent, FrameOutcome, FrameStyle, PackedRequests, read_notice};
use crate::pending::{AbandonedFrames, FrameIds};
use crate::reconnect::Reconnect;
use crate::transport::{SocketMode, open_udp, open_unix};
use crate::{Address, Backoff, Counts};

/// The shortest socket time-out. Zero would disable the time-out.
const WAIT_MIN: Duration = Duration::from_micros(100);

#[derive(Debug)]
pub(super) struct BlockingLink {
    address: Address,
    connection: Option<BlockingConnection>,
    reconnect: Reconnect,
    ids: FrameIds,
    abandoned: AbandonedFrames,
    /// The reservations that the current exchange found in replies to abandoned frames.
    late_grants: Vec<ReservationId>,
    counts: Counts,
    style: FrameStyle,
    frame: Vec<u8>,
}

impl BlockingLink {
    pub(super) fn new(address: Address, style: FrameStyle, reconnect: Backoff) -> Self {
        Self {
            style: FrameStyle { is_padded: address.pads_requests(), ..style },
            address,
            connection: None,
            reconnect: Reconnect::new(reconnect),
            ids: FrameIds::new(),
            abandoned: AbandonedFrames::default(),
            late_grants: Vec::new(),
            counts: Counts::default(),
            frame: Vec::new(),
        }
    }

    pub(super) fn counts(&self) -> Counts {
        self.counts
    }

    /// Sends as much of `content` as fits in one frame. If the node demands padding, resends the
    /// frame padded. That is safe because the node decided nothing.
    pub(super) fn exchange(
        &mut self,
        content: CallContent<'_>,
        timeout: Duration,
    ) -> (PackedRequests, FrameOutcome) {
        let (packed, outcome) = self.exchange_once(content, timeout);
        if !self.style.is_padded && outcome.needs_padding() {
            self.style.is_padded = true;
            return self.exchange_once(content, timeout);
        }
        (packed, outcome)
    }

    fn exchange_once(
        &mut self,
        content: CallContent<'_>,
        timeout: Duration,
    ) -> (PackedRequests, FrameOutcome) {
        let id = self.ids.issue();
        self.frame.clear();
        let packed = PackedRequests::write(&mut self.frame, id, content, self.style);
        if !packed.has_checks() {
            return (packed, FrameOutcome::empty());
        }
        let outcome = self.round_trip(id, timeout).unwrap_or_else(FrameOutcome::Silent);
        if matches!(outcome, FrameOutcome::Silent(Silence::TimedOut)) {
            self.abandoned.insert(id);
        }
        if !self.late_grants.is_empty() {
            self.release_late_grants();
        }
        (packed, outcome)
    }

    /// Sends the releases once and awaits no reply, so that the current call keeps its time-out. If
    /// they are lost, the reservations expire.
    #[cold]
    fn release_late_grants(&mut self) {
        for grants in std::mem::take(&mut self.late_grants).chunks(CHECKS_MAX) {
            let Some(connection) = &mut self.connection else { return };
            self.frame.clear();
            let mut frame = RequestWriter::new(&mut self.frame, self.ids.issue());
            for id in grants {
                frame.settle(*id, &Settlement::Release).expect("a frame has room for releases");
            }
            let frame = if self.style.is_padded { frame.pad_for_reply() } else { frame };
            frame.finish();
            if let Err(PartialSend { bytes, error }) = connection.send(&self.frame, WAIT_MIN) {
                self.fail_to_send(bytes, &error);
                return;
            }
        }
    }

    fn round_trip(&mut self, id: u64, timeout: Duration) -> Result<FrameOutcome, Silence> {
        let deadline_ns = clock::now_ns().saturating_add(clock::to_ns(timeout));
        self.send(timeout)?;
        let (mut wait, mut extension) = (timeout, Duration::ZERO);
        loop {
            if let Some(outcome) = self.read_reply(id, &mut extension)? {
                return Ok(outcome);
            }
            self.receive(wait)?;
            if let Some(outcome) = self.read_reply(id, &mut extension)? {
                return Ok(outcome);
            }
            let extended_ns = deadline_ns.saturating_add(clock::to_ns(extension));
            let left_ns = extended_ns.saturating_sub(clock::now_ns());
            if left_ns == 0 {
                return Err(Silence::TimedOut);
            }
            wait = Duration::from_nanos(left_ns);
        }
    }

    /// Sends the frame. If the connection fails before it accepts any byte, the node cannot have
    /// the frame, so this retries once on a new connection.
    fn send(&mut self, timeout: Duration) -> Result<(), Silence> {
        if self.address.is_name() && self.reconnect.needs_lookup(clock::now_ns(), timeout) {
            self.connection = None;
        }
        if let Some(connection) = &mut self.connection {
            match connection.send(&self.frame, timeout) {
                Ok(()) => return Ok(()),
                Err(PartialSend { bytes: 0, error }) if !is_timeout(&error) => {
                    self.handle_failure(&error);
                }
                Err(PartialSend { bytes, error }) => return Err(self.fail_to_send(bytes, &error)),
            }
        }
        let now_ns = clock::now_ns();
        self.reconnect.may_try(now_ns).map_err(Silence::Unreachable)?;
        match BlockingConnection::open(&self.address, self.reconnect.attempts(), timeout) {
            Ok(connection) => {
                let connection = self.connection.insert(connection);
                connection
                    .send(&self.frame, timeout)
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

    /// Looks for the reply to `id` among the received frames. Drops late and unknown replies. A
    /// notice for `id` sets the `extension` of its time-out.
    fn read_reply(
        &mut self,
        id: u64,
        extension: &mut Duration,
    ) -> Result<Option<FrameOutcome>, Silence> {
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
            if let Some(wait) = read_notice(frame) {
                if is_ours {
                    *extension = wait;
                }
                continue;
            }
            match FrameOutcome::read(frame) {
                Ok(outcome) if is_ours => {
                    self.reconnect.handle_answer();
                    return Ok(Some(outcome));
                }
                Ok(outcome) => {
                    if self.abandoned.remove(wire::frame_id(frame)) {
                        self.late_grants.extend(outcome.granted_id());
                    }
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
    /// The socket's current time-out, cached to save a system call.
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

    fn send(&mut self, frame: &[u8], wait: Duration) -> Result<(), PartialSend> {
        let mut bytes = 0;
        self.set_wait(wait).map_err(|error| PartialSend { bytes, error })?;
        while let Some(rest) = frame.get(bytes..).filter(|rest| !rest.is_empty()) {
            match self.socket.send(rest) {
                Ok(len) => bytes += len,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(PartialSend { bytes, error }),
            }
        }
        Ok(())
    }

    fn set_wait(&mut self, wait: Duration) -> io::Result<()> {
        let wait = wait.max(WAIT_MIN);
        if wait != self.wait {
            self.socket.set_read_timeout(Some(wait))?;
            self.socket.set_write_timeout(Some(wait))?;
            self.wait = wait;
        }
        Ok(())
    }

    fn receive(&mut self, wait: Duration) -> io::Result<()> {
        self.set_wait(wait)?;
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
