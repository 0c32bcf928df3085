//! The messages between the two processes of a restart, version 1. `docs/operate/restart.md`
//! describes their order.
//!
//! A message is its length, a kind and a payload. A socket travels with the first byte.

use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

use persist::handover::UsageList;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::{Deserialize, Serialize};
use serving::listener::bind::SocketRole;
use serving::listener::transfer::ConnectionState;
use serving::node::access::Protection;
use serving::node::labels::ListenerKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;

use super::fitness::AcceptedMember;
use super::view::ClusterView;

pub(super) const VERSION: u32 = 1;
/// The longest message is a Redis connection with a full transaction, in JSON.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// How long the other process may leave a message unread.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// Every other kind is a [`UsageList`].
const CONTROL: u8 = 0;

/// A step of the handover, in JSON. Later versions may add fields.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum HandoverStep {
    /// The old program has started the new process, with this id, through a child of its own.
    Detached(u32),
    /// A listening socket is attached.
    Socket(SocketRole),
    /// Follows the last socket.
    Offer(Box<Inheritance>),
    /// Asks for [`Self::CaughtUp`].
    CatchUp,
    /// The new process has started, and has applied all earlier messages.
    CaughtUp,
    /// The old process has stopped reading requests.
    TakeOver,
    /// The new process serves.
    Serving,
    /// A client's connection is attached.
    Connection { listener: ListenerKind, state: ConnectionState },
    /// The old process has released the peer socket and the storage folder.
    End {
        is_unshared: bool,
        /// Whether a member's history follows.
        has_history: bool,
        /// The lists with takes for the leader, which follow last.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        owed_lists: Option<usize>,
        /// Whether a list with withdrawals and doubted takes follows those.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_doubts: bool,
        /// The debits, refunds and settlements that the old process has given up while it stopped.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        lost_takes: Option<u64>,
    },
    /// Follows the last piece of the history.
    HistoryEnd,
    /// The new process cannot start.
    Failed { error: String },
}

/// What the new process must know about the old one before it starts.
#[derive(Serialize, Deserialize)]
pub(crate) struct Inheritance {
    pub(super) version: u32,
    pub(crate) folder: u64,
    pub(crate) fingerprint: u64,
    pub(crate) secret: Option<[u8; 16]>,
    /// Whether the old process answers checks.
    pub(crate) is_ready: bool,
    /// The size of its cluster, if it has one.
    pub(crate) members: Option<usize>,
    /// Absent if it has no cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) view: Option<ClusterView>,
    /// Absent if it reaches no peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) accepted: Option<AcceptedMember>,
    /// Whether its storage fails.
    pub(super) has_storage_fault: bool,
    /// Whether it is a voter that has failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_voter_fault: bool,
    pub(crate) protection: Protection,
    /// Whether it is the main process of a systemd service.
    pub(crate) is_service: bool,
}

impl std::fmt::Debug for Inheritance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Inheritance").field("version", &self.version).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub(super) enum HandoverMessage {
    Step(HandoverStep, Option<OwnedFd>),
    Usage(UsageList),
}

#[derive(Debug)]
pub(super) struct HandoverChannel(UnixStream);

impl HandoverChannel {
    pub(super) fn new(socket: std::os::unix::net::UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        UnixStream::from_std(socket).map(Self)
    }

    pub(super) async fn send(
        &mut self,
        step: &HandoverStep,
        socket: Option<BorrowedFd<'_>>,
    ) -> io::Result<()> {
        self.send_message(&encode(step), socket).await
    }

    /// Empties `lists` into messages.
    pub(super) async fn send_usage(&mut self, lists: &mut Vec<UsageList>) -> io::Result<()> {
        for list in lists.drain(..) {
            self.send_message(&message(list.kind, &list.payload), None).await?;
        }
        Ok(())
    }

    async fn send_message(
        &mut self,
        bytes: &[u8],
        socket: Option<BorrowedFd<'_>>,
    ) -> io::Result<()> {
        let send = async {
            let sent = self.0.async_io(Interest::WRITABLE, || {
                let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
                let mut control = SendAncillaryBuffer::new(&mut space);
                if socket.is_some() {
                    control.push(SendAncillaryMessage::ScmRights(socket.as_slice()));
                }
                Ok(sendmsg(&self.0, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?)
            });
            let sent = sent.await?;
            self.0.write_all(&bytes[sent..]).await
        };
        tokio::time::timeout(SEND_TIMEOUT, send).await?
    }

    /// Waits for the next message. [`ErrorKind::UnexpectedEof`] means that the other process ended.
    pub(super) async fn receive(&mut self) -> io::Result<HandoverMessage> {
        let (mut head, mut socket) = ([0; 5], None);
        let received = self.0.async_io(Interest::READABLE, || {
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let (mut control, parts) =
                (RecvAncillaryBuffer::new(&mut space), &mut [IoSliceMut::new(&mut head)]);
            let received = recvmsg(self.0.as_fd(), parts, &mut control, RecvFlags::CMSG_CLOEXEC)?;
            if let Some(RecvAncillaryMessage::ScmRights(mut sockets)) = control.drain().next() {
                socket = sockets.next();
            }
            Ok(received.bytes)
        });
        let received = received.await?;
        self.0.read_exact(&mut head[received..]).await?;
        let [length @ .., kind] = head;
        let length = u32::from_le_bytes(length) as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(unexpected());
        }
        let mut payload = vec![0; length];
        self.0.read_exact(&mut payload).await?;
        if kind != CONTROL {
            return Ok(HandoverMessage::Usage(UsageList { kind, payload }));
        }
        let step = serde_json::from_slice(&payload).map_err(|_| unexpected())?;
        Ok(HandoverMessage::Step(step, socket))
    }
}

/// The bytes of the message for `step`.
pub(super) fn encode(step: &HandoverStep) -> Vec<u8> {
    message(CONTROL, &serde_json::to_vec(step).expect("a step has only plain fields"))
}

fn message(kind: u8, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("a message is small");
    [&length.to_le_bytes()[..], &[kind], payload].concat()
}

pub(super) fn unexpected() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "the other process sent an unexpected message")
}
