//! Opens UDP and unix sockets to a node, and does the async client's non-blocking I/O.
//!
//! It finds frame boundaries but decodes no frames.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use socket2::{Domain, SockAddr, Socket, Type};
use tokio::io::Interest;
use tokio::net::{UdpSocket, UnixStream};

use crate::Address;
use crate::host::{UdpRotation, lookup_failure, next_turn};
use crate::inbound::Inbound;

/// A stream accepts no more frames once it has buffered this much. One write then carries one long
/// frame or a few hundred checks.
pub(crate) const OUTBOUND_BYTES_MAX: usize = 65_536;

/// Room for the replies to all frames in flight while the runtime is busy. Linux may grant less.
const RECEIVE_BYTES: usize = 1 << 20;

/// Bounds a host name lookup. During the lookup, checks end by their own time-outs. After it fails,
/// the last result serves, or else the fallback answers them at once.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(crate) enum SocketMode {
    NonBlocking,
    /// Connecting, sending and receiving block for at most this long.
    Blocking(Duration),
}

pub(crate) fn open_unix(path: &Path, is_stream: bool, mode: SocketMode) -> io::Result<Socket> {
    let kind = if is_stream { Type::STREAM } else { Type::SEQPACKET };
    open(Domain::UNIX, kind, &SockAddr::unix(path)?, mode)
}

/// A connected socket receives only from the node, and reports a closed port at once.
pub(crate) fn open_udp(address: SocketAddr, mode: SocketMode) -> io::Result<Socket> {
    let socket = open(Domain::for_address(address), Type::DGRAM, &SockAddr::from(address), mode)?;
    // The default buffer works too, and only drops replies sooner.
    let _ = socket.set_recv_buffer_size(RECEIVE_BYTES);
    Ok(socket)
}

fn open(domain: Domain, kind: Type, address: &SockAddr, mode: SocketMode) -> io::Result<Socket> {
    let socket = Socket::new(domain, kind, None)?;
    match mode {
        SocketMode::NonBlocking => socket.set_nonblocking(true)?,
        SocketMode::Blocking(timeout) => {
            socket.set_read_timeout(Some(timeout))?;
            // On Linux, this also bounds `connect` while a unix listener's accept queue is full.
            socket.set_write_timeout(Some(timeout))?;
        }
    }
    // UDP and unix sockets connect synchronously, even in non-blocking mode.
    socket.connect(address)?;
    Ok(socket)
}

/// A non-blocking socket with its receive and send buffers.
#[derive(Debug)]
pub(crate) struct AsyncConnection {
    socket: AsyncSocket,
    inbound: Inbound,
    /// Any number of frames on a stream, and at most one on other transports.
    outbound: Vec<u8>,
    /// The number of bytes of `outbound` that the socket has accepted.
    sent: usize,
}

#[derive(Debug)]
enum AsyncSocket {
    Udp(UdpSocket),
    Stream(UnixStream),
    /// Each read or write transfers one message. Do not poll it like a stream, because a short read
    /// does not mean that the socket is drained.
    Seqpacket(UnixStream),
}

impl AsyncSocket {
    /// Waits until the socket is ready.
    ///
    /// # Errors
    /// Also returns the error of an earlier datagram, such as a closed port. That error makes the
    /// socket neither readable nor writable, so it needs its own interest.
    async fn ready(&self, interest: Interest) -> io::Result<()> {
        match self {
            Self::Udp(socket) => {
                if !socket.ready(interest | Interest::ERROR).await?.is_error() {
                    return Ok(());
                }
                let error = socket.try_io(Interest::ERROR, || {
                    Err::<(), _>(socket.take_error()?.unwrap_or(io::ErrorKind::WouldBlock.into()))
                });
                error.or_else(|error| match error.kind() {
                    io::ErrorKind::WouldBlock => Ok(()),
                    _ => Err(error),
                })
            }
            Self::Stream(socket) | Self::Seqpacket(socket) => {
                socket.ready(interest).await.map(drop)
            }
        }
    }

    fn try_send(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Udp(socket) => socket.try_send(bytes),
            Self::Stream(socket) | Self::Seqpacket(socket) => socket.try_write(bytes),
        }
    }

    fn try_receive(&self, space: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Udp(socket) => socket.try_recv(space),
            Self::Stream(socket) | Self::Seqpacket(socket) => match socket.try_read(space)? {
                0 => Err(io::ErrorKind::UnexpectedEof.into()),
                len => Ok(len),
            },
        }
    }
}

impl AsyncConnection {
    /// Opens a connection. Only a host name lookup waits.
    pub(crate) async fn open(
        address: &Address,
        rotation: &mut UdpRotation,
        attempts: u32,
    ) -> io::Result<Self> {
        let mode = SocketMode::NonBlocking;
        let unix = |path, is_stream| UnixStream::from_std(open_unix(path, is_stream, mode)?.into());
        let socket = match address {
            Address::Udp { host, port } => {
                let lookup = tokio::net::lookup_host((host.as_str(), *port));
                let found = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
                let found =
                    found.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(lookup_failure);
                let socket = open_udp(rotation.choose(found, attempts, next_turn())?, mode)?;
                AsyncSocket::Udp(UdpSocket::from_std(socket.into())?)
            }
            Address::Stream(path) => AsyncSocket::Stream(unix(path, true)?),
            Address::Seqpacket(path) => AsyncSocket::Seqpacket(unix(path, false)?),
        };
        let inbound = Inbound::new(address.is_stream());
        Ok(Self { socket, inbound, outbound: Vec::new(), sent: 0 })
    }

    /// Whether another frame may be queued.
    pub(crate) fn has_capacity(&self) -> bool {
        match self.socket {
            AsyncSocket::Stream(_) => self.outbound.len() < OUTBOUND_BYTES_MAX,
            AsyncSocket::Udp(_) | AsyncSocket::Seqpacket(_) => self.outbound.is_empty(),
        }
    }

    /// Queues a frame. A stream sends all queued frames at the next [`Self::flush`]. Other
    /// transports try to send it at once.
    pub(crate) fn queue(&mut self, frame: &[u8]) -> io::Result<()> {
        self.outbound.extend_from_slice(frame);
        match self.socket {
            AsyncSocket::Stream(_) => Ok(()),
            AsyncSocket::Udp(_) | AsyncSocket::Seqpacket(_) => self.flush(),
        }
    }

    /// Sends as much of the buffer as the socket accepts.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        while let Some(rest) = self.outbound.get(self.sent..).filter(|rest| !rest.is_empty()) {
            match self.socket.try_send(rest) {
                Ok(len) => self.sent += len,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.outbound.clear();
        self.sent = 0;
        Ok(())
    }

    /// Waits until the socket is readable, or writable while bytes are queued.
    pub(crate) async fn ready(&self) -> io::Result<()> {
        let interest = if self.outbound.is_empty() {
            Interest::READABLE
        } else {
            Interest::READABLE | Interest::WRITABLE
        };
        self.socket.ready(interest).await
    }

    /// Reads from the socket once. Returns the receive buffer, or `None` if the read would block.
    ///
    /// # Errors
    /// Fails if the connection broke or the node closed it.
    pub(crate) fn receive(&mut self) -> io::Result<Option<&mut Inbound>> {
        match self.socket.try_receive(self.inbound.space()) {
            Ok(len) => {
                self.inbound.handle_received(len);
                Ok(Some(&mut self.inbound))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(Some(&mut self.inbound)),
            Err(error) => Err(error),
        }
    }
}
