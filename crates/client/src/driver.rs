//! The async client's task for a UDP or unix socket. It sends requests and routes replies.
//!
//! It sets no timers for requests. Each caller enforces its own time-out.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::answer::Silence;
use crate::clock;
use crate::host::UdpRotation;
use crate::packing::{FrameOutcome, read_notice};
use crate::pending::PendingFrames;
use crate::reconnect::Reconnect;
use crate::transport::AsyncConnection;
use crate::{Address, Backoff};

/// Bounds consecutive reads and consecutive sends, so that neither starves the other.
pub(crate) const CONSECUTIVE_IO_MAX: usize = 64;

/// A frame on its way to the driver.
#[derive(Debug)]
pub(crate) struct QueuedFrame {
    pub(crate) id: u64,
    pub(crate) frame: Vec<u8>,
    pub(crate) timeout: Duration,
    /// Over TCP, the caller starts its time-out when the driver drops this.
    pub(crate) timer_start: Option<oneshot::Sender<()>>,
}

#[derive(Debug)]
pub(crate) struct ClientDriver {
    address: Address,
    pending: Arc<Mutex<PendingFrames>>,
    commands: mpsc::Receiver<QueuedFrame>,
    reconnect: Reconnect,
    rotation: UdpRotation,
}

impl ClientDriver {
    pub(crate) fn new(
        address: Address,
        pending: Arc<Mutex<PendingFrames>>,
        commands: mpsc::Receiver<QueuedFrame>,
        backoff: Backoff,
    ) -> Self {
        let (reconnect, rotation) = (Reconnect::new(backoff), UdpRotation::default());
        Self { address, pending, commands, reconnect, rotation }
    }

    /// Runs until all clones of the client are dropped. Connects when there is a frame to send.
    pub(crate) async fn run(mut self) {
        let mut unsent = None;
        while let Some(command) = self.next_command(unsent.take()).await {
            let id = command.id;
            if let Err(kind) = self.reconnect.may_try(clock::now_ns()) {
                self.pending.lock().settle(id, Silence::Unreachable(kind));
                continue;
            }
            let attempts = self.reconnect.attempts();
            let connection =
                match AsyncConnection::open(&self.address, &mut self.rotation, attempts).await {
                    Ok(connection) => connection,
                    Err(error) => {
                        let silence = Silence::from_connect_error(&error);
                        if silence != Silence::Overloaded {
                            self.handle_failure(silence, &error);
                        }
                        self.pending.lock().settle(id, silence);
                        continue;
                    }
                };
            match self.drive(connection, command).await {
                Ok(None) => return,
                Ok(command) => unsent = command,
                Err(error) => self.handle_failure(Silence::Lost(error.kind()), &error),
            }
        }
    }

    async fn next_command(&mut self, unsent: Option<QueuedFrame>) -> Option<QueuedFrame> {
        if unsent.is_some() { unsent } else { self.commands.recv().await }
    }

    fn handle_failure(&mut self, silence: Silence, error: &io::Error) {
        self.pending.lock().handle_failure(silence);
        self.reconnect.handle_failure(clock::now_ns(), error.kind());
    }

    /// Serves one connection until it fails or all clones of the client are dropped. Returns the
    /// next frame if that needs a new lookup of the host name.
    async fn drive(
        &mut self,
        mut connection: AsyncConnection,
        first: QueuedFrame,
    ) -> io::Result<Option<QueuedFrame>> {
        self.send(&mut connection, &first)?;
        loop {
            connection.flush()?;
            tokio::select! {
                ready = connection.ready() => {
                    ready?;
                    self.receive(&mut connection)?;
                }
                command = self.commands.recv(), if connection.has_capacity() => {
                    let Some(command) = command else { return Ok(None) };
                    if self.address.is_name()
                        && self.reconnect.needs_lookup(clock::now_ns(), command.timeout)
                    {
                        return Ok(Some(command));
                    }
                    self.send(&mut connection, &command)?;
                    self.send_waiting(&mut connection)?;
                }
            }
        }
    }

    /// Drains queued frames, so that they share one write on a stream.
    fn send_waiting(&mut self, connection: &mut AsyncConnection) -> io::Result<()> {
        for _ in 1..CONSECUTIVE_IO_MAX {
            if !connection.has_capacity() {
                break;
            }
            let Ok(command) = self.commands.try_recv() else { break };
            self.send(connection, &command)?;
        }
        Ok(())
    }

    /// Passes a frame to the connection. Skips it if the caller has given up, so that it spends
    /// nothing.
    fn send(&self, connection: &mut AsyncConnection, command: &QueuedFrame) -> io::Result<()> {
        if self.pending.lock().mark_sent(command.id) {
            connection.queue(&command.frame)?;
        }
        Ok(())
    }

    fn receive(&mut self, connection: &mut AsyncConnection) -> io::Result<()> {
        for _ in 0..CONSECUTIVE_IO_MAX {
            let Some(inbound) = connection.receive()? else { return Ok(()) };
            while let Some(frame) = inbound.next_frame().map_err(to_io)? {
                if route_reply(&self.pending, frame) {
                    self.reconnect.handle_answer();
                }
            }
        }
        Ok(())
    }
}

/// Passes a frame from the node to its caller. Returns whether it answers a frame of this client.
pub(crate) fn route_reply(pending: &Mutex<PendingFrames>, frame: &[u8]) -> bool {
    let id = wire::frame_id(frame);
    if let Some(wait) = read_notice(frame) {
        return pending.lock().handle_notice(id, wait);
    }
    let outcome = FrameOutcome::read(frame);
    pending.lock().handle_reply(id, outcome)
}

pub(crate) fn to_io(error: wire::FrameError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}
