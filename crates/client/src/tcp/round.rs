//! One round: look up the name, and greet each address until one welcomes the client.
//!
//! A round blocks its thread, as the system's resolver and the reading of files do anyway.

use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use wire::{ErrorCode, FrameError, ServerFrame, SessionFrame};

use super::TcpConnection;
use super::keyring::Keyring;
use super::tls::{self, TlsConfig};
use crate::address::TcpAddress;
use crate::host::{HostAddresses, lookup_failure, next_turn};
use crate::packing::FrameOutcome;
use crate::{Credentials, Refusal, Silence, clock};

/// The time for one address. The calls that wait for a round thus outlast two dead hosts.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(400);
/// The time for the last address, which is enough for a distant or busy node.
const LAST_ADDRESS_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time, a round goes on with the result of an earlier lookup.
const LOOKUP_WAIT_MAX: Duration = Duration::from_millis(400);
const HELLO_ID: u64 = 1;

/// An entry of the client's list, with what one round leaves for the next.
#[derive(Debug)]
pub(super) struct RoundTarget {
    address: TcpAddress,
    credentials: Credentials,
    keyring: Mutex<Option<Keyring>>,
    known: Mutex<HostAddresses>,
    /// The latest lookup in the background. A hanging resolver occupies at most this one thread.
    lookup: Mutex<Option<thread::JoinHandle<()>>>,
}

impl RoundTarget {
    pub(super) fn new(address: TcpAddress, credentials: Credentials) -> Self {
        // If the files are unusable, each round tries them again and reports that.
        let keyring = Mutex::new(Keyring::load(&credentials, &address, None).ok());
        Self { address, credentials, keyring, known: Mutex::default(), lookup: Mutex::default() }
    }

    /// Runs a round, in which the address that the client has `left` goes last.
    pub(super) fn connect(
        self: &Arc<Self>,
        left: Option<SocketAddr>,
    ) -> Result<TcpConnection, RoundFailure> {
        let last = self.keyring.lock().clone();
        let keyring = Keyring::load(&self.credentials, &self.address, last)
            .map_err(|_| RoundFailure::Refused(Refusal::Unusable))?;
        *self.keyring.lock() = Some(keyring.clone());
        self.refresh_addresses()?;
        let peers = self.known.lock().in_turn(next_turn(), left);
        let mut failure = RoundFailure::PENDING;
        for (count, &peer) in (1..).zip(&peers) {
            let timeout = if count == peers.len() { LAST_ADDRESS_TIMEOUT } else { ADDRESS_TIMEOUT };
            let attempt = || greet(peer, &keyring, timeout);
            match attempt().or_else(|it| if it.is_cut_short() { attempt() } else { Err(it) }) {
                Ok(connection) => return Ok(connection),
                Err(_) if matches!(failure, RoundFailure::Refused(_)) => {}
                Err(latest) => failure = latest,
            }
        }
        Err(failure)
    }

    fn refresh_addresses(self: &Arc<Self>) -> io::Result<()> {
        if self.address.host.parse::<IpAddr>().is_ok() || self.known.lock().is_empty() {
            return self.look_up();
        }
        let mut lookup = self.lookup.lock();
        if lookup.as_ref().is_none_or(thread::JoinHandle::is_finished) {
            let (target, (sender, done)) = (Arc::clone(self), mpsc::sync_channel(1));
            let thread = thread::Builder::new().name("rlnode-lookup".into());
            // However this fails, the earlier result serves.
            *lookup = thread.spawn(move || drop(sender.send(target.look_up()))).ok();
            let _ = done.recv_timeout(LOOKUP_WAIT_MAX);
        }
        Ok(())
    }

    fn look_up(&self) -> io::Result<()> {
        let found = (self.address.host.as_str(), self.address.port).to_socket_addrs();
        self.known.lock().handle_lookup(found.map_err(lookup_failure))
    }
}

/// Connects, sends the hello and awaits the welcome.
fn greet(
    peer: SocketAddr,
    keyring: &Keyring,
    timeout: Duration,
) -> Result<TcpConnection, RoundFailure> {
    let deadline_ns = clock::now_ns().saturating_add(clock::to_ns(timeout));
    let tls = keyring.tls.as_ref().map(TlsConfig::start).transpose()?;
    let mut connection = TcpConnection::connect(peer, tls, timeout)?;
    let mut hello = Vec::new();
    wire::write_hello(&mut hello, HELLO_ID, keyring.token.0.as_bytes());
    connection.queue(&hello);
    let mut is_welcome = false;
    while !is_welcome {
        let left_ns = deadline_ns.checked_sub(clock::now_ns()).ok_or(RoundFailure::PENDING)?;
        connection.receive_within(Duration::from_nanos(left_ns))?;
        while let Some(frame) = connection.next_frame()? {
            read_welcome(frame)?;
            is_welcome = true;
        }
        if connection.has_goaway() {
            return Err(RoundFailure::SENT_AWAY);
        }
    }
    Ok(connection)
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
