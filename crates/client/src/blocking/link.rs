//! The blocking client's way to one node: one frame at a time on one socket.

use std::io;
use std::time::Duration;

use limiter::{ReservationId, Settlement};
use wire::{CHECKS_MAX, RequestWriter};

use super::connection::{BlockingConnection, BlockingSocket, PartialSend, WAIT_MIN, is_timeout};
use super::dialer::BlockingDialer;
use crate::address::ListEntry;
use crate::answer::Silence;
use crate::clock;
use crate::driver::CONSECUTIVE_IO_MAX;
use crate::host::UdpRotation;
use crate::packing::{CallContent, FrameOutcome, FrameStyle, PackedRequests, read_notice};
use crate::pending::{AbandonedFrames, FrameIds};
use crate::reconnect::Reconnect;
use crate::tcp::{Dialer, RoundFailure, RoundWait};
use crate::{Address, Backoff, Counts, Credentials};

#[derive(Debug)]
pub(super) struct BlockingLink {
    opener: Opener,
    connection: Option<BlockingConnection>,
    ids: FrameIds,
    abandoned: AbandonedFrames,
    /// The reservations in replies to abandoned frames, which are yet to be released.
    late_grants: Vec<ReservationId>,
    counts: Counts,
    style: FrameStyle,
    frame: Vec<u8>,
}

/// How a link gets its connections.
#[derive(Debug)]
enum Opener {
    Direct { address: Address, reconnect: Reconnect, rotation: UdpRotation },
    Tcp(BlockingDialer),
}

impl Opener {
    fn handle_answer(&mut self) {
        if let Self::Direct { reconnect, .. } = self {
            reconnect.handle_answer();
        }
    }
}

impl BlockingLink {
    pub(super) fn new(
        entry: &ListEntry,
        credentials: &Credentials,
        style: FrameStyle,
        backoff: Backoff,
    ) -> Self {
        let opener = match entry {
            ListEntry::Direct(address) => Opener::Direct {
                address: address.clone(),
                reconnect: Reconnect::new(backoff),
                rotation: UdpRotation::default(),
            },
            ListEntry::Tcp(address) => {
                Opener::Tcp(BlockingDialer::new(Dialer::new(address, credentials, backoff)))
            }
        };
        Self {
            style: FrameStyle { is_padded: entry.pads_requests(), ..style },
            opener,
            connection: None,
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
        wait: &mut RoundWait,
    ) -> (PackedRequests, FrameOutcome) {
        let (packed, outcome) = self.exchange_once(content, timeout, wait);
        if !self.style.is_padded && outcome.needs_padding() {
            self.style.is_padded = true;
            return self.exchange_once(content, timeout, wait);
        }
        (packed, outcome)
    }

    fn exchange_once(
        &mut self,
        content: CallContent<'_>,
        timeout: Duration,
        wait: &mut RoundWait,
    ) -> (PackedRequests, FrameOutcome) {
        let id = self.ids.issue();
        self.frame.clear();
        let packed = PackedRequests::write(&mut self.frame, id, content, self.style);
        if !packed.has_checks() {
            return (packed, FrameOutcome::empty());
        }
        let outcome = match self.connect_tcp(id, timeout, wait) {
            Ok(left) => self.round_trip(id, left).unwrap_or_else(FrameOutcome::Silent),
            Err(failure) => failure.into(),
        };
        self.connection.take_if(|connection| connection.has_goaway());
        if matches!(outcome, FrameOutcome::Silent(Silence::TimedOut)) {
            self.abandoned.insert(id);
        }
        if !self.late_grants.is_empty() && self.connection.is_some() {
            self.release_late_grants();
        }
        (packed, outcome)
    }

    /// Gives a TCP link a connection that takes the frame `id`. Returns what is left of `timeout`.
    fn connect_tcp(
        &mut self,
        id: u64,
        timeout: Duration,
        wait: &mut RoundWait,
    ) -> Result<Duration, RoundFailure> {
        let Opener::Tcp(dialer) = &mut self.opener else { return Ok(timeout) };
        if let Some(connection) = dialer.poll_connection(&mut self.counts) {
            self.connection = Some(BlockingConnection::Tcp(connection));
        }
        self.catch_up(id);
        let (Opener::Tcp(dialer), None) = (&mut self.opener, &self.connection) else {
            return Ok(timeout);
        };
        let (connection, left) = dialer.connect(timeout, wait, &mut self.counts)?;
        self.connection = Some(BlockingConnection::Tcp(connection));
        Ok(left)
    }

    /// Reads what has arrived since the last call, without blocking. Drops a TCP connection that
    /// has a goaway, has broken or is silent.
    fn catch_up(&mut self, unsent_id: u64) {
        for _ in 0..CONSECUTIVE_IO_MAX {
            // No reply can have this id yet, and a broken stream drops the connection.
            let _ = self.read_reply(unsent_id, &mut Duration::default());
            self.connection.take_if(|connection| connection.has_goaway());
            let Some(BlockingConnection::Tcp(connection)) = &mut self.connection else { return };
            match connection.receive() {
                Ok(true) => {}
                Ok(false) if connection.is_silent(clock::now_ns()) => {
                    self.handle_failure(&io::ErrorKind::TimedOut.into());
                }
                Ok(false) => return,
                Err(error) => self.handle_failure(&error),
            }
        }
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
    /// the frame, so this retries once on a new UDP or unix socket.
    fn send(&mut self, timeout: Duration) -> Result<(), Silence> {
        if let Opener::Direct { address, reconnect, .. } = &mut self.opener
            && address.is_name()
            && reconnect.needs_lookup(clock::now_ns(), timeout)
        {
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
        let Opener::Direct { address, reconnect, rotation } = &mut self.opener else {
            return Err(Silence::Unreachable(io::ErrorKind::BrokenPipe));
        };
        reconnect.may_try(clock::now_ns()).map_err(Silence::Unreachable)?;
        match BlockingSocket::open(address, rotation, reconnect.attempts(), timeout) {
            Ok(socket) => {
                let connection = self.connection.insert(BlockingConnection::Direct(socket));
                connection
                    .send(&self.frame, timeout)
                    .map_err(|PartialSend { bytes, error }| self.fail_to_send(bytes, &error))
            }
            Err(error) => {
                let silence = Silence::from_connect_error(&error);
                if silence != Silence::Overloaded {
                    self.handle_failure(&error);
                }
                Err(silence)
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
        let Some(connection) = &mut self.connection else { return Ok(None) };
        loop {
            let frame = match connection.next_frame() {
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
                    if let BlockingConnection::Tcp(connection) = connection {
                        connection.handle_timely_reply();
                    }
                    self.opener.handle_answer();
                    return Ok(Some(outcome));
                }
                Ok(outcome) => {
                    if self.abandoned.remove(wire::frame_id(frame)) {
                        self.late_grants.extend(outcome.granted_id());
                    }
                    if self.counts.count_stray(self.ids.has_issued(wire::frame_id(frame))) {
                        self.opener.handle_answer();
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
        if let Opener::Direct { reconnect, .. } = &mut self.opener {
            reconnect.handle_failure(clock::now_ns(), error.kind());
        }
    }
}
