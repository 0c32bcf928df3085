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
use crate::sharing::{Sharing, await_company};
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
    /// Whether it has one record, asks for a notice, and was written while other calls were in progress.
    pub(crate) may_share: bool,
    pub(crate) is_padded: bool,
}

/// The frames that wait for the driver, in order.
#[derive(Debug)]
pub(crate) struct FrameQueue {
    first: Option<QueuedFrame>,
    rest: mpsc::Receiver<QueuedFrame>,
}

impl FrameQueue {
    pub(crate) fn new(frames: mpsc::Receiver<QueuedFrame>) -> Self {
        Self { first: None, rest: frames }
    }

    /// Waits for a frame, and leaves it in the queue. Returns `None` once all clones of the client
    /// are dropped. It is cancel safe.
    async fn peek(&mut self) -> Option<&QueuedFrame> {
        if self.first.is_none() {
            self.first = self.rest.recv().await;
        }
        self.first.as_ref()
    }

    /// Takes the first frame if it `fits`, and marks it as sent. Drops the frames whose callers have
    /// given up, so that they spend nothing.
    pub(crate) fn take_if(
        &mut self,
        pending: &mut PendingFrames,
        fits: impl Fn(&QueuedFrame) -> bool,
    ) -> Option<QueuedFrame> {
        // It ends, because no call can queue a further frame without `pending`.
        loop {
            let frame = self.first.take().or_else(|| self.rest.try_recv().ok())?;
            if !fits(&frame) {
                self.first = Some(frame);
                return None;
            }
            if pending.mark_sent(frame.id) {
                return Some(frame);
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct ClientDriver {
    address: Address,
    pending: Arc<Mutex<PendingFrames>>,
    queue: FrameQueue,
    sharing: Sharing,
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
        let queue = FrameQueue::new(commands);
        let sharing = Sharing::new(address.is_stream());
        Self { address, pending, queue, sharing, reconnect, rotation }
    }

    /// Runs until all clones of the client are dropped. Connects when there is a frame to send.
    pub(crate) async fn run(mut self) {
        while self.queue.peek().await.is_some() {
            if let Err(kind) = self.reconnect.may_try(clock::now_ns()) {
                self.refuse_first(Silence::Unreachable(kind));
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
                        self.refuse_first(silence);
                        continue;
                    }
                };
            if let Err(error) = self.drive(connection).await {
                self.handle_failure(Silence::Lost(error.kind()), &error);
            }
        }
    }

    fn refuse_first(&mut self, silence: Silence) {
        let frame = self.queue.first.take().expect("the driver connects for a frame");
        self.pending.lock().settle(frame.id, silence);
    }

    fn handle_failure(&mut self, silence: Silence, error: &io::Error) {
        self.pending.lock().handle_failure(silence);
        self.reconnect.handle_failure(clock::now_ns(), error.kind());
    }

    /// Serves one connection until it fails, all clones of the client are dropped, or the next frame
    /// needs a new lookup of the host name.
    async fn drive(&mut self, mut connection: AsyncConnection) -> io::Result<()> {
        self.send_queued(&mut connection)?;
        loop {
            connection.flush()?;
            tokio::select! {
                ready = connection.ready() => {
                    ready?;
                    self.receive(&mut connection)?;
                }
                first = self.queue.peek(), if connection.has_capacity() => {
                    let Some(first) = first else { return Ok(()) };
                    if self.address.is_name()
                        && self.reconnect.needs_lookup(clock::now_ns(), first.timeout)
                    {
                        return Ok(());
                    }
                    await_company(first).await;
                    self.send_queued(&mut connection)?;
                }
            }
        }
    }

    /// Passes the queued frames to the connection. On a stream, they share one write.
    fn send_queued(&mut self, connection: &mut AsyncConnection) -> io::Result<()> {
        let now_ns = clock::now_ns();
        for _ in 0..CONSECUTIVE_IO_MAX {
            if !connection.has_capacity() {
                break;
            }
            let frame = self.sharing.poll_frame(&mut self.queue, &mut self.pending.lock(), now_ns);
            let Some(frame) = frame else { break };
            connection.queue(&frame)?;
        }
        Ok(())
    }

    fn receive(&mut self, connection: &mut AsyncConnection) -> io::Result<()> {
        for _ in 0..CONSECUTIVE_IO_MAX {
            let Some(inbound) = connection.receive()? else { return Ok(()) };
            let now_ns = clock::now_ns();
            while let Some(frame) = inbound.next_frame().map_err(to_io)? {
                if self.sharing.handle_frame(&self.pending, frame, now_ns) {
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
