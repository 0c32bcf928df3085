//! A non-blocking TCP socket with its buffers, and the rules for leaving it.

use std::fmt;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use socket2::{Domain, Socket, Type};
use wire::{FrameError, SessionFrame};

use super::tls::TlsSession;
use crate::clock;
use crate::inbound::Inbound;
use crate::transport::OUTBOUND_BYTES_MAX;

/// A connection outlasts this much silence, which covers one retransmission by TCP.
const SILENCE_MAX: Duration = Duration::from_millis(500);

pub(crate) struct TcpConnection {
    socket: TcpStream,
    peer: SocketAddr,
    tls: Option<TlsSession>,
    inbound: Inbound,
    /// The frames since the last flush. They share TLS records and one write.
    queued: Vec<u8>,
    /// The bytes that the socket has not accepted yet.
    outbound: Vec<u8>,
    has_goaway: bool,
    /// When the node counts as gone, unless it answers a call in time.
    silent_at_ns: u64,
}

impl TcpConnection {
    /// Begins to connect. Once the socket is ready, receiving and flushing advance the handshake.
    pub(super) fn connect(peer: SocketAddr, tls: Option<TlsSession>) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(peer), Type::STREAM, None)?;
        socket.set_tcp_nodelay(true)?;
        socket.set_nonblocking(true)?;
        match socket.connect(&peer.into()) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::INPROGRESS) => {}
            result => result?,
        }
        Ok(Self {
            socket: socket.into(),
            peer,
            tls,
            inbound: Inbound::new(true),
            queued: Vec::new(),
            outbound: Vec::new(),
            has_goaway: false,
            silent_at_ns: u64::MAX,
        })
    }

    pub(super) fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Whether the node wants no further frame.
    pub(crate) fn has_goaway(&self) -> bool {
        self.has_goaway
    }

    /// Records that a call waits for this connection from `now_ns`.
    pub(crate) fn expect_reply(&mut self, now_ns: u64, timeout: Duration) {
        let silent_at_ns = now_ns.saturating_add(clock::to_ns(timeout.max(SILENCE_MAX)));
        self.silent_at_ns = self.silent_at_ns.min(silent_at_ns);
    }

    /// Records a reply that a caller still waits for. Late ones do not count, or a client would stay
    /// with a node that is too slow for every call.
    pub(crate) fn handle_timely_reply(&mut self) {
        self.silent_at_ns = u64::MAX;
    }

    /// Whether a call has timed out, and none has had a reply for [`SILENCE_MAX`] since it began.
    pub(crate) fn is_silent(&self, now_ns: u64) -> bool {
        now_ns >= self.silent_at_ns
    }

    /// Whether another frame may be queued.
    pub(crate) fn has_capacity(&self) -> bool {
        self.queued.len() + self.outbound.len() < OUTBOUND_BYTES_MAX
    }

    /// Whether the last flush has left bytes over.
    pub(super) fn wants_write(&self) -> bool {
        !self.outbound.is_empty()
    }

    /// Queues a frame for the next [`Self::flush`].
    pub(crate) fn queue(&mut self, frame: &[u8]) {
        self.queued.extend_from_slice(frame);
    }

    /// Sends as much as the socket accepts.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        match &mut self.tls {
            Some(tls) => tls.encrypt(&self.queued, &mut self.outbound)?,
            None => self.outbound.extend_from_slice(&self.queued),
        }
        self.queued.clear();
        while self.wants_write() {
            match self.socket.write(&self.outbound) {
                Ok(len) => drop(self.outbound.drain(..len)),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Reads once, and returns `false` if that would block. Consume all frames between two calls.
    ///
    /// # Errors
    /// Fails if the connection broke or the node closed it.
    pub(crate) fn receive(&mut self) -> io::Result<bool> {
        let space = self.inbound.space();
        let read = match &mut self.tls {
            Some(tls) => tls.read(&self.socket, space),
            None => self.socket.read(space),
        };
        match read {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(len) => self.inbound.handle_received(len),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Flushes, blocks until the socket is ready or `wait` has passed, and reads once.
    pub(crate) fn receive_within(&mut self, wait: Duration) -> io::Result<()> {
        self.flush()?;
        if !self.tls.as_ref().is_some_and(TlsSession::has_unread) {
            await_ready(&mut [self.to_poll_fd()], wait)?;
        }
        self.receive().map(drop)
    }

    /// Returns the events that the connection waits for.
    pub(super) fn to_poll_fd(&self) -> PollFd<'_> {
        let mut events = PollFlags::IN;
        events.set(PollFlags::OUT, self.wants_write() || !self.queued.is_empty());
        PollFd::new(&self.socket, events)
    }

    /// Returns the next complete frame. It only notes a goaway.
    pub(crate) fn next_frame(&mut self) -> Result<Option<&[u8]>, FrameError> {
        while self.inbound.skip_if(|it| wire::decode_session(it) == Some(SessionFrame::Goaway)) {
            self.has_goaway = true;
        }
        self.inbound.next_frame()
    }
}

impl Drop for TcpConnection {
    fn drop(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close();
            // The alert only tells the node why the connection ends.
            let _ = self.flush();
        }
    }
}

impl AsRawFd for TcpConnection {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

/// Leaves out the buffers, through which the token passes.
impl fmt::Debug for TcpConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpConnection").field("peer", &self.peer).finish_non_exhaustive()
    }
}

/// Blocks for up to `wait`, and returns the index of the first socket that is ready.
pub(super) fn await_ready(sockets: &mut [PollFd<'_>], wait: Duration) -> io::Result<Option<usize>> {
    let wait = Timespec::try_from(wait).expect("a wait is at most about a minute");
    match poll(sockets, Some(&wait)) {
        Ok(_) | Err(Errno::INTR) => Ok(sockets.iter().position(|it| !it.revents().is_empty())),
        Err(error) => Err(error.into()),
    }
}
