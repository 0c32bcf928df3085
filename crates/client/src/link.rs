//! The async client's way to one node. A task of `driver` or `tcp::driver` owns the connection.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use wire::NeededWait;

use crate::address::ListEntry;
use crate::answer::Silence;
use crate::driver::{ClientDriver, QueuedFrame};
use crate::packing::{CallContent, FrameOutcome, FrameStyle, PackedRequests};
use crate::pending::{FRAMES_IN_FLIGHT_MAX, PendingFrames};
use crate::settlement_queue::QueueHandle;
use crate::sharing::SHARING_CALLS_MIN;
use crate::tcp::{Dialer, ROUND_WAIT_MAX, RoundWait, TcpDriver};
use crate::{Backoff, Counts, Credentials, Error, clock};

/// A timer of tokio is this late at most, unless the process stalls.
const TIMER_PRECISION: Duration = Duration::from_millis(2);
/// A usual check fits, so that its buffer need not grow.
const FRAME_BYTES: usize = 256;

/// Sends frames to one node. Dropping it ends its driver.
#[derive(Debug)]
pub(crate) struct AsyncLink {
    pending: Arc<Mutex<PendingFrames>>,
    commands: mpsc::Sender<QueuedFrame>,
    pads_requests: AtomicBool,
    is_tcp: bool,
}

impl AsyncLink {
    /// Returns the link, and spawns its driver in `drivers`.
    pub(crate) fn new(
        entry: &ListEntry,
        credentials: &Credentials,
        reconnect: Backoff,
        settlement_queue: QueueHandle,
        drivers: &mut JoinSet<()>,
    ) -> Self {
        let pending = Arc::new(Mutex::new(PendingFrames::new(settlement_queue)));
        let (commands, receiver) = mpsc::channel(FRAMES_IN_FLIGHT_MAX);
        let shared = Arc::clone(&pending);
        match entry {
            ListEntry::Direct(address) => {
                drivers
                    .spawn(ClientDriver::new(address.clone(), shared, receiver, reconnect).run());
            }
            ListEntry::Tcp(address) => {
                let dialer = Dialer::new(address, credentials, reconnect);
                drivers.spawn(TcpDriver::new(dialer, shared, receiver).run());
            }
        }
        let pads_requests = AtomicBool::new(entry.pads_requests());
        Self { pending, commands, pads_requests, is_tcp: matches!(entry, ListEntry::Tcp(_)) }
    }

    pub(crate) fn counts(&self) -> Counts {
        self.pending.lock().counts()
    }

    /// Sends as much of `content` as fits in one frame. If the node demands padding, resends the
    /// frame padded. That is safe because the node decided nothing.
    pub(crate) async fn exchange(
        &self,
        content: CallContent<'_>,
        mut style: FrameStyle,
        timeout: Duration,
        wait: &mut RoundWait,
    ) -> (PackedRequests, FrameOutcome) {
        style.is_padded = self.pads_requests.load(Ordering::Relaxed);
        let (packed, outcome) = self.exchange_once(content, style, timeout, wait).await;
        if !style.is_padded && outcome.needs_padding() {
            self.pads_requests.store(true, Ordering::Relaxed);
            style.is_padded = true;
            return self.exchange_once(content, style, timeout, wait).await;
        }
        (packed, outcome)
    }

    async fn exchange_once(
        &self,
        content: CallContent<'_>,
        style: FrameStyle,
        timeout: Duration,
        wait: &mut RoundWait,
    ) -> (PackedRequests, FrameOutcome) {
        let Some(guard) = PendingGuard::admit(&self.pending) else {
            return (PackedRequests::unsent(content, style), FrameOutcome::Failed(Error::Busy));
        };
        let mut frame = Vec::with_capacity(FRAME_BYTES);
        let packed = PackedRequests::write(&mut frame, guard.id, content, style);
        if !packed.has_checks() {
            return (packed, FrameOutcome::empty());
        }
        // Without notices, the client could not know that the node defers checks.
        let is_announced = style.needed_wait == Some(NeededWait::Announced);
        let queued = QueuedFrame {
            id: guard.id,
            frame,
            timeout,
            timer_start: None,
            may_share: is_announced && guard.has_company && packed.is_single(),
            is_padded: style.is_padded,
        };
        let outcome = self.round_trip(guard, queued, wait).await;
        (packed, outcome)
    }

    async fn round_trip(
        &self,
        mut guard: PendingGuard<'_>,
        queued: QueuedFrame,
        wait: &mut RoundWait,
    ) -> FrameOutcome {
        let timeout = queued.timeout;
        let (timer_start, started) =
            (self.is_tcp && wait.is_allowed).then(oneshot::channel).unzip();
        match self.commands.try_send(QueuedFrame { timer_start, ..queued }) {
            Ok(()) => {}
            // Abandoned frames have filled the queue, because the node is not reading.
            Err(mpsc::error::TrySendError::Full(_)) => {
                return FrameOutcome::Silent(Silence::Unreachable(io::ErrorKind::WouldBlock));
            }
            Err(mpsc::error::TrySendError::Closed(_)) => {
                return FrameOutcome::Failed(Error::Closed);
            }
        }
        if let Some(started) = started {
            let queued_ns = clock::now_ns();
            // The bound holds even if the driver's runtime has stalled.
            let _ = tokio::time::timeout(ROUND_WAIT_MAX, started).await;
            wait.spent_ns += clock::now_ns() - queued_ns;
        }
        if let Some(outcome) = guard.outcome_within(timeout).await {
            return outcome;
        }
        self.pending.lock().handle_timeout(guard.id);
        // The reply may have arrived just now, and has then removed the extension.
        let extension = self.pending.lock().extension(guard.id);
        let outcome = match extension {
            Some(extension) => guard.outcome_within(extension).await,
            None => guard.outcome.try_recv().ok(),
        };
        outcome.unwrap_or(FrameOutcome::Silent(Silence::TimedOut))
    }
}

/// A frame's entry among the pending frames. Dropping it frees the entry, also on cancellation.
#[derive(Debug)]
struct PendingGuard<'c> {
    pending: &'c Mutex<PendingFrames>,
    id: u64,
    outcome: oneshot::Receiver<FrameOutcome>,
    /// Whether enough calls were in progress at its start to share a frame.
    has_company: bool,
}

impl<'c> PendingGuard<'c> {
    fn admit(pending: &'c Mutex<PendingFrames>) -> Option<Self> {
        let mut frames = pending.lock();
        let (id, outcome) = frames.admit()?;
        Some(Self { pending, id, outcome, has_company: frames.callers() >= SHARING_CALLS_MIN })
    }

    /// Returns `None` if the frame has no outcome after `timeout`.
    async fn outcome_within(&mut self, timeout: Duration) -> Option<FrameOutcome> {
        let started_ns = clock::now_ns();
        let mut outcome = tokio::time::timeout(timeout, &mut self.outcome).await;
        // A late timer means that this process stalled. The reply may then be waiting in the
        // socket.
        if outcome.is_err() {
            let late = Duration::from_nanos(clock::now_ns() - started_ns).saturating_sub(timeout);
            if late > TIMER_PRECISION {
                outcome = tokio::time::timeout(late.min(timeout), &mut self.outcome).await;
            }
        }
        let lost = FrameOutcome::Silent(Silence::Lost(io::ErrorKind::BrokenPipe));
        outcome.ok().map(|received| received.unwrap_or(lost))
    }
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        let mut pending = self.pending.lock();
        pending.forget(self.id);
        // The reply may have arrived after the caller's last poll.
        if let Ok(unread) = self.outcome.try_recv() {
            pending.release_unread(&unread);
        }
    }
}
