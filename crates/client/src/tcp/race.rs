//! Greets the addresses of a round with staggered attempts, like Happy Eyeballs (RFC 8305).
//!
//! A client cannot tell a frozen node from a busy one. So it soon tries the next address, but keeps
//! its place in the queue of the silent one. If it left, a storm of reconnections would never end.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use wire::{ErrorCode, FrameError, ServerFrame, SessionFrame};

use super::TcpConnection;
use super::connection::await_ready;
use super::keyring::Keyring;
use super::tls::{self, TlsConfig};
use crate::packing::FrameOutcome;
use crate::{Refusal, Silence, clock};

/// The next attempt begins after this long without progress. The calls that wait for a round thus
/// outlast two frozen hosts.
const STAGGER_NS: u64 = 400_000_000;
/// The time for an attempt, which covers a lost SYN. With the stagger, it bounds the open attempts.
const ATTEMPT_NS: u64 = 3_000_000_000;
/// After a failed round, the client waits longer than a node does for a handshake.
const PATIENT_ATTEMPT_NS: u64 = 6_000_000_000;
const HELLO_ID: u64 = 1;

/// The attempts of one round. The first welcome wins, and closes the others.
pub(super) struct Race {
    keyring: Keyring,
    attempt_ns: u64,
    next_at_ns: u64,
    waiting: VecDeque<SocketAddr>,
    /// The oldest is first.
    open: Vec<Attempt>,
    /// These get further attempts while others are open, so a frozen node hides none that is back.
    failed: Vec<SocketAddr>,
    cut_short: Vec<SocketAddr>,
    failure: RoundFailure,
}

impl Race {
    pub(super) fn new(peers: Vec<SocketAddr>, keyring: Keyring, follows_failure: bool) -> Self {
        Self {
            keyring,
            attempt_ns: if follows_failure { PATIENT_ATTEMPT_NS } else { ATTEMPT_NS },
            next_at_ns: 0,
            waiting: peers.into(),
            open: Vec::new(),
            failed: Vec::new(),
            cut_short: Vec::new(),
            failure: RoundFailure::PENDING,
        }
    }

    /// Blocks until a welcome, or until no attempt is open. A refusal outranks other failures.
    pub(super) fn run(mut self) -> Result<TcpConnection, RoundFailure> {
        let retries_end_ns = clock::now_ns().saturating_add(self.attempt_ns);
        self.begin_next();
        while let Some(oldest) = self.open.first() {
            let now_ns = clock::now_ns();
            if now_ns >= oldest.deadline_ns {
                self.replace(0, RoundFailure::PENDING);
            } else if now_ns >= self.next_at_ns {
                if now_ns < retries_end_ns {
                    self.waiting.extend(self.failed.drain(..));
                }
                self.begin_next();
            } else {
                let wait = Duration::from_nanos(oldest.deadline_ns.min(self.next_at_ns) - now_ns);
                let mut sockets: Vec<_> =
                    self.open.iter().map(|it| it.connection.to_poll_fd()).collect();
                let Some(index) = await_ready(&mut sockets, wait)? else { continue };
                match self.open[index].advance() {
                    Ok(true) => return Ok(self.open.remove(index).connection),
                    Ok(false) => self.postpone_next(),
                    Err(failure) => self.replace(index, failure),
                }
            }
        }
        Err(self.failure)
    }

    fn begin_next(&mut self) {
        self.postpone_next();
        while let Some(peer) = self.waiting.pop_front() {
            match Attempt::begin(peer, &self.keyring, self.attempt_ns) {
                Ok(attempt) => return self.open.push(attempt),
                Err(error) => self.handle_failure(peer, error.into()),
            }
        }
    }

    fn postpone_next(&mut self) {
        self.next_at_ns = clock::now_ns().saturating_add(STAGGER_NS);
    }

    fn replace(&mut self, index: usize, failure: RoundFailure) {
        let peer = self.open.remove(index).connection.peer();
        self.handle_failure(peer, failure);
        self.begin_next();
    }

    fn handle_failure(&mut self, peer: SocketAddr, failure: RoundFailure) {
        if failure.is_cut_short() && !self.cut_short.contains(&peer) {
            self.cut_short.push(peer);
            self.waiting.push_front(peer);
        } else if matches!(failure, RoundFailure::Silent(_)) {
            self.failed.push(peer);
        }
        if matches!(self.failure, RoundFailure::Silent(_)) {
            self.failure = failure;
        }
    }
}

/// A connection that awaits its welcome.
struct Attempt {
    connection: TcpConnection,
    deadline_ns: u64,
}

impl Attempt {
    fn begin(peer: SocketAddr, keyring: &Keyring, timeout_ns: u64) -> io::Result<Self> {
        let tls = keyring.tls.as_ref().map(TlsConfig::start).transpose()?;
        let mut connection = TcpConnection::connect(peer, tls)?;
        let mut hello = Vec::new();
        wire::write_hello(&mut hello, HELLO_ID, keyring.token.0.as_bytes());
        connection.queue(&hello);
        Ok(Self { connection, deadline_ns: clock::now_ns().saturating_add(timeout_ns) })
    }

    /// Continues on a socket that is ready, and returns whether the node has welcomed the client.
    fn advance(&mut self) -> Result<bool, RoundFailure> {
        // This read also reports a failure to connect.
        self.connection.receive()?;
        let mut is_welcome = false;
        while let Some(frame) = self.connection.next_frame()? {
            read_welcome(frame)?;
            is_welcome = true;
        }
        if self.connection.has_goaway() {
            return Err(RoundFailure::SENT_AWAY);
        }
        self.connection.flush()?;
        Ok(is_welcome)
    }
}

fn read_welcome(frame: &[u8]) -> Result<(), RoundFailure> {
    if wire::decode_session(frame) == Some(SessionFrame::Welcome) {
        return Ok(());
    }
    Err(match wire::decode_reply(frame)? {
        ServerFrame::Error { code: ErrorCode::Busy, .. } => RoundFailure::BUSY,
        ServerFrame::Error { code, .. } => {
            Refusal::from_code(code).map_or(RoundFailure::GARBLED, RoundFailure::Refused)
        }
        ServerFrame::Reply(_) => RoundFailure::GARBLED,
    })
}

/// Why a frame has no connection. It was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundFailure {
    Silent(Silence),
    Refused(Refusal),
}

impl RoundFailure {
    /// No node has welcomed the client in time.
    pub(crate) const PENDING: Self = Self::Silent(Silence::Unreachable(io::ErrorKind::TimedOut));
    /// The node is starting or stopping.
    const BUSY: Self = Self::Silent(Silence::Unreachable(io::ErrorKind::ResourceBusy));
    const GARBLED: Self = Self::Silent(Silence::Unreachable(io::ErrorKind::InvalidData));
    /// A goaway has come with the welcome.
    const SENT_AWAY: Self = Self::Silent(Silence::Unreachable(io::ErrorKind::ConnectionAborted));

    /// Whether the node has ended a connection that it had accepted. The old process of a restart
    /// does that, and a second attempt reaches the new one.
    fn is_cut_short(self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        let Self::Silent(Silence::Unreachable(kind)) = self else { return false };
        matches!(kind, BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
    }
}

impl From<io::Error> for RoundFailure {
    fn from(error: io::Error) -> Self {
        let silent = Self::Silent(Silence::from_connect_error(&error));
        tls::to_refusal(&error).map_or(silent, Self::Refused)
    }
}

impl From<FrameError> for RoundFailure {
    fn from(_: FrameError) -> Self {
        Self::GARBLED
    }
}

impl From<RoundFailure> for FrameOutcome {
    fn from(failure: RoundFailure) -> Self {
        match failure {
            RoundFailure::Silent(silence) => Self::Silent(silence),
            RoundFailure::Refused(refusal) => Self::Failed(refusal.to_error()),
        }
    }
}
