//! Spaces outgoing calls evenly, for a third party with a rate limit.
//!
//! [`Pacer`] and its blocking variant sleep and send checks. The `queue` module schedules the
//! turns.

pub(crate) mod blocking;
mod error;
mod queue;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use limiter::{Rate, Request};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::answer::{Answer, Source};
use crate::clock::{self, to_ns};
use crate::{Backoff, Client, Error};
pub use error::{AcquireError, PacerError};
use queue::{PacerArrival, PacerStep, TurnQueue, TurnReply};

/// How long a pacer's caller waits out denials by default; see [`Pacer::with_denied_max`].
pub const DENIED_MAX: Duration = Duration::from_secs(10);

/// Grants evenly spaced turns, first come, first served.
///
/// [`Pacer::new`] paces this process. [`Pacer::of_limit`] checks with a node before each turn, so
/// that all processes with the same limit and key share one rate. Clones share their state.
///
/// A call to [`Pacer::acquire`] that is dropped leaves its turn to the next caller. Unused turns do
/// not accumulate.
#[derive(Clone)]
pub struct Pacer {
    inner: Arc<PacerShared>,
    denied_max: Duration,
}

struct PacerShared {
    created_at: Instant,
    queue: Mutex<TurnQueue>,
    /// The head of the queue holds this lock, and tokio grants it to the others in FIFO order. It
    /// guards the check in flight, which outlives a cancelled caller.
    head: tokio::sync::Mutex<Option<PacerCheck>>,
    limit: Option<PacerLimit>,
}

impl Pacer {
    /// Creates a local pacer that grants turns at `rate`, the first one at once. Up to `queue_max`
    /// callers may wait.
    ///
    /// # Errors
    /// Fails if `queue_max` or the rate's count or period is 0.
    pub fn new(rate: Rate, queue_max: usize) -> Result<Self, PacerError> {
        check_rate(rate)?;
        check_queue(queue_max)?;
        Ok(Self::build(TurnQueue::local(rate, queue_max), None))
    }

    /// Creates a pacer that shares the limit matching `endpoint` and `key` with other processes.
    /// The limit should be a `leaky-bucket` with `queue = true`. The node schedules each turn, and
    /// up to `queue_max` callers may wait.
    ///
    /// If the node is silent or no limit applies, the pacer uses the rate `alone` and ignores
    /// [`OnSilence`](crate::OnSilence). A good value is the limit's rate divided by the number of
    /// processes.
    ///
    /// # Errors
    /// Fails if `queue_max` or the rate's count or period is 0, or if the endpoint or key is
    /// invalid.
    pub fn of_limit(
        client: Client,
        endpoint: &[u8],
        key: &[u8],
        alone: Rate,
        queue_max: usize,
    ) -> Result<Self, PacerError> {
        check_rate(alone)?;
        check_queue(queue_max)?;
        Request::check(endpoint, key).validate().map_err(PacerError::Request)?;
        let limit = PacerLimit { client, endpoint: endpoint.into(), key: key.into() };
        Ok(Self::build(TurnQueue::following_limit(alone, queue_max), Some(limit)))
    }

    fn build(queue: TurnQueue, limit: Option<PacerLimit>) -> Self {
        let inner = PacerShared {
            created_at: clock::timer_now(),
            queue: Mutex::new(queue),
            head: tokio::sync::Mutex::new(None),
            limit,
        };
        Self { inner: Arc::new(inner), denied_max: DENIED_MAX }
    }

    /// Sets how long a call waits out denials. It fails if the next wait would end more than
    /// `denied_max` after its start. The default is [`DENIED_MAX`].
    #[must_use]
    pub fn with_denied_max(mut self, denied_max: Duration) -> Self {
        self.denied_max = denied_max;
        self
    }

    /// Waits for the caller's turn. The future joins the queue when it is first polled. It is
    /// cancel safe, so a time-out can bound the wait.
    ///
    /// # Errors
    /// See [`AcquireError`]; no turn was used.
    ///
    /// # Panics
    /// Panics outside a tokio runtime with timers enabled.
    pub async fn acquire(&self) -> Result<(), AcquireError> {
        let arrived_ns = self.inner.now_ns();
        let entered = self.inner.queue.lock().enter(arrived_ns);
        let _guard = match entered {
            Ok(PacerArrival::Turn) => return Ok(()),
            Ok(PacerArrival::Queued) => QueueGuard { queue: &self.inner.queue },
            Err(wait_ns) => {
                return Err(AcquireError::Full { retry_after: Duration::from_nanos(wait_ns) });
            }
        };
        let deadline_ns = arrived_ns.saturating_add(to_ns(self.denied_max));
        let mut in_flight = self.inner.head.lock().await;
        self.inner.queue.lock().begin(self.inner.now_ns());
        let mut attempt = 0;
        loop {
            let now_ns = self.inner.now_ns();
            let step = self.inner.queue.lock().step(now_ns);
            match step {
                PacerStep::Turn => return Ok(()),
                PacerStep::Wait { until_ns } => {
                    tokio::time::sleep(Duration::from_nanos(until_ns - now_ns)).await;
                }
                PacerStep::Check => {
                    self.inner.check(&mut in_flight, deadline_ns, attempt).await?;
                    attempt += 1;
                }
            }
        }
    }

    /// Takes a turn if one is due and no caller is waiting.
    ///
    /// A pacer of a limit checks with the node first. If the node grants a later turn, the next
    /// caller can use it until it expires.
    ///
    /// # Errors
    /// Returns [`AcquireError::NotYet`], or another [`AcquireError`] from the limit.
    pub async fn try_acquire(&self) -> Result<(), AcquireError> {
        let not_yet = |ns| AcquireError::NotYet { retry_after: Duration::from_nanos(ns) };
        let now_ns = self.inner.now_ns();
        if self.inner.limit.is_none() {
            return self.inner.queue.lock().take_at_once(now_ns).map_err(not_yet);
        }
        // Do not overtake queued callers, including those that have not reached the lock yet.
        let head = self.inner.head.try_lock().ok();
        let Some(mut in_flight) = head.filter(|_| self.inner.queue.lock().is_empty()) else {
            return Err(not_yet(self.inner.queue.lock().head_due_in_ns(now_ns)));
        };
        self.inner.queue.lock().begin(now_ns);
        let mut step = self.inner.queue.lock().step(now_ns);
        if step == PacerStep::Check {
            self.inner.check(&mut in_flight, u64::MAX, 0).await?;
            step = self.inner.queue.lock().step(self.inner.now_ns());
        }
        match step {
            PacerStep::Turn => Ok(()),
            PacerStep::Wait { until_ns } => {
                Err(not_yet(until_ns.saturating_sub(self.inner.now_ns())))
            }
            PacerStep::Check => Err(not_yet(0)),
        }
    }
}

impl std::fmt::Debug for Pacer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pacer").field("queue", &self.inner.queue).finish_non_exhaustive()
    }
}

impl PacerShared {
    fn now_ns(&self) -> u64 {
        to_ns(clock::timer_now().saturating_duration_since(self.created_at))
    }

    /// Sends a check, or resumes that of a cancelled caller, and passes the answer to the queue.
    async fn check(
        &self,
        in_flight: &mut Option<PacerCheck>,
        deadline_ns: u64,
        attempt: u32,
    ) -> Result<(), AcquireError> {
        let limit = self.limit.as_ref().expect("only a pacer of a limit sends checks");
        let check = in_flight.get_or_insert_with(|| limit.check(self.now_ns()));
        let sent_ns = check.sent_ns;
        let answer = check.answer.as_mut().await;
        *in_flight = None;
        let answer = answer.map_err(AcquireError::Client)?;
        let now_ns = self.now_ns();
        let age_ns = self.queue.lock().age_ns(sent_ns, now_ns);
        let budget = DenialBudget { attempt, left_ns: deadline_ns.saturating_sub(now_ns), age_ns };
        let reply = interpret(answer, limit.client.retry(), budget)?;
        self.queue.lock().handle_answer(sent_ns, now_ns, reply);
        Ok(())
    }
}

/// The limit that a pacer follows.
struct PacerLimit {
    client: Client,
    endpoint: Box<[u8]>,
    key: Box<[u8]>,
}

impl PacerLimit {
    fn check(&self, now_ns: u64) -> PacerCheck {
        let Self { client, endpoint, key } = self;
        let (client, endpoint, key) = (client.clone(), endpoint.clone(), key.clone());
        let answer = async move { client.check(&Request::check(&endpoint, &key)).await };
        PacerCheck { sent_ns: now_ns, answer: Box::pin(answer) }
    }
}

/// A check in flight.
struct PacerCheck {
    sent_ns: u64,
    answer: Pin<Box<dyn Future<Output = Result<Answer, Error>> + Send>>,
}

/// How much longer a caller waits out denials.
struct DenialBudget {
    /// The number of earlier checks in this call.
    attempt: u32,
    left_ns: u64,
    /// The age of a cancelled caller's check. That much of a denial's wait has already passed.
    age_ns: u64,
}

/// Interprets an answer for the queue, and adds the jitter of `retry` to a denial's wait.
///
/// # Errors
/// Fails if the denial outlasts the caller's budget.
fn interpret(
    answer: Answer,
    retry: &Backoff,
    budget: DenialBudget,
) -> Result<TurnReply, AcquireError> {
    match answer.source {
        Source::Fallback(_) => return Ok(TurnReply::Undecided),
        // No limit applied, so the node does not pace the calls.
        Source::Node if answer.allowed && answer.limit_name.is_empty() => {
            return Ok(TurnReply::Undecided);
        }
        Source::Node => {}
    }
    let age = Duration::from_nanos(budget.age_ns);
    let retry_after = answer.retry_after.map(|wait| wait.saturating_sub(age));
    let wait = if answer.allowed { answer.delay } else { retry_after };
    match wait {
        Some(delay) if answer.allowed => Ok(TurnReply::Turn { delay_ns: to_ns(delay) }),
        Some(retry_after) if to_ns(retry_after) <= budget.left_ns => {
            let wait = retry.delay_after(budget.attempt, retry_after);
            Ok(TurnReply::Denied { retry_after_ns: to_ns(wait) })
        }
        wait => Err(AcquireError::Denied { limit_name: answer.limit_name, retry_after: wait }),
    }
}

/// A caller's place in the queue. Dropping it leaves the queue, also on cancellation.
struct QueueGuard<'p> {
    queue: &'p Mutex<TurnQueue>,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.queue.lock().leave();
    }
}

fn check_rate(rate: Rate) -> Result<(), PacerError> {
    let is_valid = rate.count > 0 && rate.period_ns > 0;
    is_valid.then_some(()).ok_or(PacerError::Rate(rate))
}

fn check_queue(queue_max: usize) -> Result<(), PacerError> {
    (queue_max > 0).then_some(()).ok_or(PacerError::Queue)
}

/// Compiles the examples of `docs/guide/pacing.md` as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../../docs/guide/pacing.md")]
struct Manual;
