//! The blocking client's I/O. It finds frame boundaries but decodes no frames.

use std::io;
use std::net::ToSocketAddrs;
use std::time::Duration;

use socket2::Socket;
use wire::FrameError;

use crate::host::{UdpRotation, lookup_failure, next_turn};
use crate::inbound::Inbound;
use crate::tcp::TcpConnection;
use crate::transport::{SocketMode, open_udp, open_unix};
use crate::{Address, clock};

/// The shortest socket time-out. Zero would disable the time-out.
pub(super) const WAIT_MIN: Duration = Duration::from_micros(100);

#[derive(Debug)]
pub(super) enum BlockingConnection {
    Direct(BlockingSocket),
    Tcp(TcpConnection),
}

impl BlockingConnection {
    pub(super) fn send(&mut self, frame: &[u8], wait: Duration) -> Result<(), PartialSend> {
        let connection = match self {
            Self::Direct(socket) => return socket.send(frame, wait),
            Self::Tcp(connection) => connection,
        };
        connection.expect_reply(clock::now_ns(), wait);
        connection.flush().map_err(|error| PartialSend { bytes: 0, error })?;
        if !connection.has_capacity() {
            return Err(PartialSend { bytes: 0, error: io::ErrorKind::WouldBlock.into() });
        }
        // What the socket does not accept now leaves during `receive`.
        connection.queue(frame);
        connection.flush().map_err(|error| PartialSend { bytes: frame.len(), error })
    }

    /// Reads once, waiting for at most `wait`.
    pub(super) fn receive(&mut self, wait: Duration) -> io::Result<()> {
        match self {
            Self::Direct(socket) => socket.receive(wait),
            Self::Tcp(connection) => connection.receive_within(wait),
        }
    }

    pub(super) fn next_frame(&mut self) -> Result<Option<&[u8]>, FrameError> {
        match self {
            Self::Direct(socket) => socket.inbound.next_frame(),
            Self::Tcp(connection) => connection.next_frame(),
        }
    }

    pub(super) fn has_goaway(&self) -> bool {
        matches!(self, Self::Tcp(connection) if connection.has_goaway())
    }
}

/// A UDP or unix socket whose calls block until their time-out.
#[derive(Debug)]
pub(super) struct BlockingSocket {
    socket: Socket,
    inbound: Inbound,
    /// The socket's current time-out, cached to save a system call.
    wait: Duration,
    is_udp: bool,
}

/// A send error, and the number of bytes sent before it.
pub(super) struct PartialSend {
    pub(super) bytes: usize,
    pub(super) error: io::Error,
}

impl BlockingSocket {
    pub(super) fn open(
        address: &Address,
        rotation: &mut UdpRotation,
        attempts: u32,
        timeout: Duration,
    ) -> io::Result<Self> {
        let timeout = timeout.max(WAIT_MIN);
        let mode = SocketMode::Blocking(timeout);
        let socket = match address {
            Address::Udp { host, port } => {
                let found = (host.as_str(), *port).to_socket_addrs().map_err(lookup_failure);
                open_udp(rotation.choose(found, attempts, next_turn())?, mode)?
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

pub(super) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}
