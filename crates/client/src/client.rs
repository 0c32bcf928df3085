//! The async client's handle, which has the calls and applies the fallback.

use std::sync::Arc;
use std::time::Duration;

use limiter::{Op, Request, ReservationId, ReserveOptions, Settled, Settlement};
use tokio::task::JoinHandle;
use wire::ratelimit::RateLimitFields;

use crate::answer::{Answer, Silence, Source};
use crate::clock;
use crate::failover::REFUSED;
use crate::fallback::Fallback;
use crate::nodes::AsyncNodes;
use crate::packing::{CallContent, FrameOutcome, FrameStyle, PackedRequests, request_as};
use crate::reservation::{read_reserved, valid_costs};
use crate::settlement_queue::{QueueHandle, SettlementQueue};
use crate::{
    Address, Addresses, Backoff, Counts, Credentials, Error, Options, OptionsError,
    ReservationGuard, SettleError, SetupError,
};

/// A client for tokio. Clones share one socket per node, and any number of tasks may call it
/// concurrently. Up to 65,536 calls wait for their turn.
///
/// Dropping a call cancels it if it has not been sent. Otherwise the client ignores the answer, and
/// the node may have spent the cost. Dropping the last clone and the last guard closes the socket,
/// after the settlements of dropped guards are sent.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<ClientShared>,
}

#[derive(Debug)]
struct ClientShared {
    nodes: Arc<AsyncNodes>,
    settlement_queue: SettlementQueue,
    /// Ends by itself after `queue` is dropped. Aborting it would lose the last guard's release.
    task: JoinHandle<()>,
    fallback: Fallback,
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
        Self::with_failover(address.into(), options)
    }

    /// Like [`Client::new`], for the first of `addresses` that answers. A frame moves on to the
    /// next node only if the earlier one cannot have spent anything.
    ///
    /// A TCP address uses [`Credentials::from_environment`]. While those are unusable, calls fail.
    ///
    /// # Errors
    /// Fails if the options are out of range or inconsistent.
    ///
    /// # Panics
    /// Panics outside a tokio runtime with I/O and timers enabled.
    pub fn with_failover(addresses: Addresses, options: Options) -> Result<Self, OptionsError> {
        Self::build(&addresses, options, &Credentials::from_environment())
    }

    /// Like [`Client::with_failover`], with the `credentials` for `tcp://` and `tls://` addresses.
    ///
    /// # Errors
    /// Fails if the options are invalid, or an address needs a credential that is unusable.
    ///
    /// # Panics
    /// Panics outside a tokio runtime with I/O and timers enabled.
    pub fn with_credentials(
        addresses: Addresses,
        options: Options,
        credentials: Credentials,
    ) -> Result<Self, SetupError> {
        addresses.verify(&credentials).map_err(SetupError::Credentials)?;
        Self::build(&addresses, options, &credentials).map_err(SetupError::Options)
    }

    fn build(
        addresses: &Addresses,
        options: Options,
        credentials: &Credentials,
    ) -> Result<Self, OptionsError> {
        let (nodes, settlement_queue, task) = AsyncNodes::start(addresses, &options, credentials)?;
        let fallback = Fallback::new(options.on_silence, options.reconnect.max());
        let inner = ClientShared { nodes, settlement_queue, task, fallback, retry: options.retry };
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
            let (packed, outcome) =
                self.nodes().ask(CallContent::Checks(rest), self.nodes().style, false).await;
            packed.answer_batch(rest, outcome, &self.inner.fallback, &mut answers);
        }
        answers
    }

    /// Sends `request` for an HTTP middleware, and also returns the values of the headers
    /// `RateLimit` and `RateLimit-Policy`. They are empty if the fallback answered.
    ///
    /// With too many calls in progress, the request is denied for [`Silence::Overloaded`].
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent.
    pub async fn check_with_headers(
        &self,
        request: &Request<'_>,
    ) -> Result<(Answer, RateLimitFields), Error> {
        let requests = std::slice::from_ref(request);
        let (packed, outcome, fields) = for_http(
            self.nodes().ask(CallContent::Checks(requests), self.http_style(), false).await,
        );
        let mut answers = Vec::with_capacity(1);
        packed.answer(requests, outcome, &self.inner.fallback, &mut answers);
        Ok((answers.pop().expect("a frame consumes at least one request")?, fields))
    }

    /// Answers `request` by [`Options::on_silence`], as if the node were unreachable. A middleware
    /// calls this after a [refusal](Error::refusal), which must not fail the application.
    ///
    /// # Errors
    /// Fails if the request is invalid.
    pub fn answer_by_policy(&self, request: &Request<'_>) -> Result<Answer, Error> {
        request.validate()?;
        self.inner.fallback.answer(request, REFUSED)
    }

    /// Returns whether the policy is [`OnSilence::Unset`](crate::OnSilence::Unset).
    #[doc(hidden)]
    pub fn is_policy_unset(&self) -> bool {
        self.inner.fallback.is_unset()
    }

    /// Retries `request` until it is allowed, waiting `retry_after` plus jitter after each denial.
    ///
    /// Returns the last denial if the wait would outlast `within`, if no wait helps, or if a silent
    /// node may have spent the cost. The last check may overrun `within` by the time-out,
    /// and by the time for which the node defers it.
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

    /// Takes a reservation whose estimate is the costs of `request`. The guard is present if the
    /// answer allows the request. `options` has the time to live, and the minimums of those costs
    /// that are ranges.
    ///
    /// The reserve is sent once. If the node grants it after the time-out, or after the future was
    /// dropped, the client releases it.
    ///
    /// # Errors
    /// See [`Error`]; nothing was reserved. A silent node causes a fallback answer, not an error.
    pub async fn reserve(
        &self,
        request: &Request<'_>,
        options: &ReserveOptions<'_>,
    ) -> Result<(Answer, Option<ReservationGuard>), Error> {
        let content = CallContent::Reserve(request, options);
        let exchanged = self.nodes().ask(content, self.nodes().style, false).await;
        let (answer, state) = read_reserved(request, exchanged, &self.inner.fallback)?;
        Ok((answer, state.map(|state| ReservationGuard::new(self.clone(), state))))
    }

    /// Like [`Self::reserve`], for an HTTP middleware. It returns the header values like
    /// [`Self::check_with_headers`].
    ///
    /// [`Options::on_silence`] answers only in an outage, even with a fixed time-out. Otherwise an
    /// unanswered reserve is repeated once, and then denied. The default time-out is a second longer.
    ///
    /// # Errors
    /// See [`Error`]; nothing was reserved.
    pub async fn reserve_with_headers(
        &self,
        request: &Request<'_>,
        options: &ReserveOptions<'_>,
    ) -> Result<(Answer, RateLimitFields, Option<ReservationGuard>), Error> {
        let content = CallContent::Reserve(request, options);
        let (packed, outcome, fields) =
            for_http(self.nodes().ask(content, self.http_style(), true).await);
        let (answer, state) = read_reserved(request, (packed, outcome), &self.inner.fallback)?;
        Ok((answer, fields, state.map(|state| ReservationGuard::new(self.clone(), state))))
    }

    /// Charges the real `costs` of the reservation `id` by unit, and frees its slots. A unit that
    /// is not named costs what was granted.
    ///
    /// Like a release and a renewal, it is sent up to
    /// [`SETTLE_ATTEMPTS_MAX`](crate::SETTLE_ATTEMPTS_MAX) times. The outcome is `Repeated` if an
    /// earlier attempt arrived and only its reply was lost.
    ///
    /// # Errors
    /// See [`SettleError`].
    pub async fn commit(
        &self,
        id: ReservationId,
        costs: &[(&[u8], u64)],
    ) -> Result<Settled, SettleError> {
        self.nodes().settle(id, &Settlement::Commit(valid_costs(costs)?)).await
    }

    /// Like [`Self::commit`]. Also returns the units that no limit counts, which are probably
    /// misspelt.
    ///
    /// # Errors
    /// See [`SettleError`].
    pub async fn commit_with_unknown<'c>(
        &self,
        id: ReservationId,
        costs: &[(&'c [u8], u64)],
    ) -> Result<(Settled, Vec<&'c [u8]>), SettleError> {
        let commit = Settlement::Commit(valid_costs(costs)?);
        let (settled, unknown) = self.nodes().settle_in_detail(id, &commit).await?;
        Ok((settled, unknown.units(costs)))
    }

    /// Returns all units of the reservation `id`, and frees its slots.
    ///
    /// # Errors
    /// See [`SettleError`].
    pub async fn release(&self, id: ReservationId) -> Result<Settled, SettleError> {
        self.nodes().settle(id, &Settlement::Release).await
    }

    /// Keeps the reservation `id` open for `ttl` from now. `None` repeats its last time to live.
    ///
    /// # Errors
    /// See [`SettleError`].
    pub async fn renew(
        &self,
        id: ReservationId,
        ttl: Option<Duration>,
    ) -> Result<Settled, SettleError> {
        self.nodes().settle(id, &Settlement::Renew(ttl)).await
    }

    /// Returns how many settlements of dropped guards and late reserves had no outcome.
    /// Their reservations may stay open until they expire.
    pub fn lost_settlements(&self) -> u64 {
        self.settlement_queue().lost()
    }

    /// Returns the failure counters since the client was created.
    pub fn counts(&self) -> Counts {
        Counts::total(self.nodes().counts(), &self.inner.fallback)
    }

    /// Returns the jitter for retries after a denial.
    pub(crate) fn retry(&self) -> &Backoff {
        &self.inner.retry
    }

    pub(crate) fn fallback(&self) -> &Fallback {
        &self.inner.fallback
    }

    pub(crate) fn nodes(&self) -> &Arc<AsyncNodes> {
        &self.inner.nodes
    }

    pub(crate) fn settlement_queue(&self) -> &QueueHandle {
        self.inner.settlement_queue.handle()
    }

    /// Drops this clone. If it is the last one and no guard is left, waits until the settlements of
    /// dropped guards are sent and the socket is closed.
    pub async fn close(self) {
        if let Some(ClientShared { settlement_queue, task, .. }) = Arc::into_inner(self.inner) {
            drop(settlement_queue);
            // The task returns nothing, and the runtime has already reported any panic.
            let _ = task.await;
        }
    }

    fn http_style(&self) -> FrameStyle {
        FrameStyle { wants_headers: true, ..self.nodes().style }
    }

    async fn call(&self, op: Op, request: &Request<'_>) -> Result<Answer, Error> {
        let request = request_as(op, request);
        let mut answers = self.check_batch(std::slice::from_ref(&*request)).await;
        answers.pop().expect("a batch has an answer for each request")
    }
}

/// Takes out the header values, and denies a call beyond the bound.
fn for_http(
    (packed, mut outcome): (PackedRequests, FrameOutcome),
) -> (PackedRequests, FrameOutcome, RateLimitFields) {
    if matches!(outcome, FrameOutcome::Failed(Error::Busy)) {
        outcome = FrameOutcome::Overloaded(Silence::Overloaded);
    }
    let fields = match &mut outcome {
        FrameOutcome::Answered(_, fields) => std::mem::take(fields),
        FrameOutcome::Granted(grant) => std::mem::take(&mut grant.2),
        _ => RateLimitFields::default(),
    };
    (packed, outcome, fields)
}

/// Returns the wait before retrying a check, or `None` if it must not be retried.
fn wait_before_retry(answer: &Answer) -> Option<Duration> {
    let is_unspent = match answer.source {
        Source::Node => true,
        Source::Fallback(silence) => !silence.may_have_been_spent(),
    };
    answer.retry_after.filter(|_| !answer.allowed && is_unspent)
}
