//! The async client's handle. The task in `driver` owns the connection.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use limiter::{Op, Request};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::answer::{Answer, Silence, Source};
use crate::clock;
use crate::driver::{ClientDriver, QueuedFrame};
use crate::fallback::Fallback;
use crate::packing::{FrameOutcome, FrameStyle, PackedRequests, answer_unsent, request_as};
use crate::pending::{FRAMES_IN_FLIGHT_MAX, PendingFrames};
use crate::{Address, Backoff, Counts, Error, Options, OptionsError};

/// A client for tokio. Clones share one socket, and any number of tasks may call it concurrently,
/// with up to 1,024 frames in flight.
///
/// Dropping a call cancels it if it has not been sent. Otherwise the client ignores the answer, and
/// the node may have spent the cost. Dropping the last clone closes the socket.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<ClientShared>,
}

#[derive(Debug)]
struct ClientShared {
    pending: Arc<Mutex<PendingFrames>>,
    commands: mpsc::Sender<QueuedFrame>,
    /// Owns the driver task, and aborts it on drop.
    driver: JoinSet<()>,
    fallback: Fallback,
    timeout: Duration,
    max_wait_us: Option<u32>,
    pads_requests: AtomicBool,
    retry: Backoff,
}

impl Client {
    /// Creates a client for the node at `address`. It connects on first use and reconnects after a
    /// failure, so the node need not be running yet.
    ///
    /// # Errors
    /// Fails if the options are out of range or inconsistent.
    ///
    /// # Panics
    /// Panics outside a tokio runtime with I/O and timers enabled.
    pub fn new(address: Address, options: Options) -> Result<Self, OptionsError> {
        let max_wait_us = options.max_wait_us()?;
        let pending = Arc::new(Mutex::new(PendingFrames::new()));
        let (commands, receiver) = mpsc::channel(FRAMES_IN_FLIGHT_MAX);
        let pads_requests = AtomicBool::new(address.pads_requests());
        let driver = ClientDriver::new(address, Arc::clone(&pending), receiver, options.reconnect);
        let inner = ClientShared {
            pending,
            commands,
            driver: JoinSet::from_iter([driver.run()]),
            fallback: Fallback::new(options.on_silence, options.reconnect.max()),
            timeout: options.timeout,
            max_wait_us,
            pads_requests,
            retry: options.retry,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Checks whether `request` may proceed, and spends its cost if so. The check is sent once.
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent. A silent node causes a fallback answer, not an error.
    pub async fn check(&self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Check, request).await
    }

    /// Checks whether `request` could proceed, without spending anything.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn peek(&self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Peek, request).await
    }

    /// Spends the cost of `request` regardless of the level, for costs that are known only
    /// afterwards.
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent.
    pub async fn debit(&self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Debit, request).await
    }

    /// Refunds the cost of `request`.
    ///
    /// # Errors
    /// See [`Error`]; nothing was refunded.
    pub async fn refund(&self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Refund, request).await
    }

    /// Sends `requests`, each with its own [`Request::op`], and returns the answers in order. One
    /// failing request does not affect the others.
    ///
    /// The client packs up to 256 checks or 64 KiB into a frame, and sends one frame at a time.
    /// After a frame without an answer, the fallback answers the remaining checks and they are not
    /// sent.
    pub async fn check_batch(&self, requests: &[Request<'_>]) -> Vec<Result<Answer, Error>> {
        let mut answers = Vec::with_capacity(requests.len());
        while answers.len() < requests.len() {
            let rest = &requests[answers.len()..];
            let (packed, outcome) = self.exchange(rest).await;
            let silence = packed.answer(rest, outcome, &self.inner.fallback, &mut answers);
            if silence.is_some() {
                let unsent = &requests[answers.len()..];
                answer_unsent(unsent, &self.inner.fallback, &mut answers);
            }
        }
        answers
    }

    /// Retries `request` until it is allowed, waiting `retry_after` plus jitter after each denial.
    ///
    /// Returns the last denial if the wait would outlast `within`, if no wait helps, or if a silent
    /// node may have spent the cost. The last check may overrun `within` by the time-out.
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent.
    pub async fn check_until_allowed(
        &self,
        request: &Request<'_>,
        within: Duration,
    ) -> Result<Answer, Error> {
        let deadline = clock::timer_now().checked_add(within);
        let mut attempt = 0;
        loop {
            let answer = self.check(request).await?;
            let left = deadline.map_or(Duration::MAX, |deadline| {
                deadline.saturating_duration_since(clock::timer_now())
            });
            match wait_before_retry(&answer) {
                Some(retry_after) if retry_after < left => {
                    let wait = self.inner.retry.delay_after(attempt, retry_after);
                    tokio::time::sleep(wait.min(left)).await;
                    attempt = attempt.saturating_add(1);
                }
                _ => return Ok(answer),
            }
        }
    }

    /// Returns the failure counters since the client was created.
    pub fn counts(&self) -> Counts {
        let counts = self.inner.pending.lock().counts();
        Counts { fallback_answers: self.inner.fallback.answers(), ..counts }
    }

    /// Returns the jitter for retries after a denial.
    pub(crate) fn retry(&self) -> &Backoff {
        &self.inner.retry
    }

    /// Drops this clone; if it is the last one, waits until the socket is closed.
    pub async fn close(self) {
        if let Some(ClientShared { commands, mut driver, .. }) = Arc::into_inner(self.inner) {
            drop(commands);
            // The task returns nothing, and the runtime has already reported any panic.
            let _ = driver.join_next().await;
        }
    }

    async fn call(&self, op: Op, request: &Request<'_>) -> Result<Answer, Error> {
        let request = request_as(op, request);
        let mut answers = self.check_batch(std::slice::from_ref(&*request)).await;
        answers.pop().expect("a batch has an answer for each request")
    }

    /// Sends as many of `requests` as fit in one frame. If the node demands padding, resends the
    /// frame padded. That is safe because the node decided nothing.
    async fn exchange(&self, requests: &[Request<'_>]) -> (PackedRequests, FrameOutcome) {
        let pads_requests = self.inner.pads_requests.load(Ordering::Relaxed);
        let (packed, outcome) = self.exchange_once(requests, pads_requests).await;
        if !pads_requests && outcome.needs_padding() {
            self.inner.pads_requests.store(true, Ordering::Relaxed);
            return self.exchange_once(requests, true).await;
        }
        (packed, outcome)
    }

    async fn exchange_once(
        &self,
        requests: &[Request<'_>],
        is_padded: bool,
    ) -> (PackedRequests, FrameOutcome) {
        let style = FrameStyle { max_wait_us: self.inner.max_wait_us, is_padded };
        let mut frame = Vec::new();
        let Some(guard) = PendingGuard::admit(&self.inner.pending) else {
            // The frame is never sent. Encoding it determines which requests fail as busy.
            let packed = PackedRequests::write(&mut frame, 0, requests, style);
            return (packed, FrameOutcome::Failed(Error::Busy));
        };
        let packed = PackedRequests::write(&mut frame, guard.id, requests, style);
        if !packed.has_checks() {
            return (packed, FrameOutcome::Answered(Vec::new()));
        }
        let outcome = self.round_trip(guard, frame).await;
        (packed, outcome)
    }

    async fn round_trip(&self, mut guard: PendingGuard<'_>, frame: Vec<u8>) -> FrameOutcome {
        match self.inner.commands.try_send(QueuedFrame { id: guard.id, frame }) {
            Ok(()) => {}
            // Abandoned frames have filled the queue, because the node is not reading.
            Err(mpsc::error::TrySendError::Full(_)) => {
                return FrameOutcome::Silent(Silence::Unreachable(io::ErrorKind::WouldBlock));
            }
            Err(mpsc::error::TrySendError::Closed(_)) => {
                return FrameOutcome::Failed(Error::Closed);
            }
        }
        match tokio::time::timeout(self.inner.timeout, &mut guard.outcome).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => FrameOutcome::Silent(Silence::Lost(io::ErrorKind::BrokenPipe)),
            Err(_) => FrameOutcome::Silent(Silence::TimedOut),
        }
    }
}

/// Returns the wait before retrying a check, or `None` if it must not be retried.
fn wait_before_retry(answer: &Answer) -> Option<Duration> {
    let is_unspent = match answer.source {
        Source::Node => true,
        Source::Fallback(silence) => !silence.may_have_been_spent(),
    };
    answer.retry_after.filter(|_| !answer.allowed && is_unspent)
}

/// A frame's entry among the pending frames. Dropping it frees the entry, also on cancellation.
#[derive(Debug)]
struct PendingGuard<'c> {
    pending: &'c Mutex<PendingFrames>,
    id: u64,
    outcome: oneshot::Receiver<FrameOutcome>,
}

impl<'c> PendingGuard<'c> {
    fn admit(pending: &'c Mutex<PendingFrames>) -> Option<Self> {
        let (id, outcome) = pending.lock().admit()?;
        Some(Self { pending, id, outcome })
    }
}

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.pending.lock().forget(self.id);
    }
}
