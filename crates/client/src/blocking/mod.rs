//! The blocking client. It sends one frame at a time and needs no runtime.

mod connection;
mod dialer;
mod guard;
mod link;

use std::time::Duration;

use limiter::{Op, Request, ReservationId, ReserveOptions, Settled, Settlement};

use self::link::BlockingLink;
use crate::answer::Answer;
use crate::clock;
use crate::failover::{Failover, FrameRoute, test_request};
use crate::fallback::Fallback;
use crate::liveness::{NodeLiveness, PROBE_TIMEOUT, ProbeSeries};
use crate::overload::{CallStep, CallTerms, FrameCall, PAUSE};
use crate::packing::{CallContent, FrameOutcome, FrameStyle, PackedRequests, request_as};
use crate::reservation::{pause_after, read_reserved, read_settled, valid_costs};
use crate::tcp::RoundWait;
use crate::{
    Address, Addresses, Backoff, Counts, Credentials, Error, Options, OptionsError, SettleError,
    SetupError,
};

pub use self::guard::BlockingReservationGuard;
pub use crate::pacer::blocking::Pacer;

/// A client that blocks its thread until the node answers or the time-out expires.
///
/// Over UDP, connecting to a host name calls the system's resolver, which may outlast the time-out.
/// Over TCP, a short-lived thread opens each connection.
#[derive(Debug)]
pub struct Client {
    links: Vec<BlockingLink>,
    failover: Option<Failover>,
    fallback: Fallback,
    liveness: NodeLiveness,
    terms: CallTerms,
    style: FrameStyle,
    retry: Backoff,
    reconnect: Backoff,
    lost_settlements: u64,
}

impl Client {
    /// Creates a client for the node at `address`. It connects on first use and reconnects after a
    /// failure, so the node need not be running yet.
    ///
    /// # Errors
    /// Fails if the options are out of range or inconsistent.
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
    pub fn with_failover(addresses: Addresses, options: Options) -> Result<Self, OptionsError> {
        Self::build(&addresses, options, &Credentials::from_environment())
    }

    /// Like [`Client::with_failover`], with the `credentials` for `tcp://` and `tls://` addresses.
    ///
    /// # Errors
    /// Fails if the options are invalid, or an address needs a credential that is unusable.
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
        let style = options.to_frame_style()?;
        let terms = options.to_call_terms(addresses);
        let link = |entry| BlockingLink::new(entry, credentials, style, options.reconnect);
        Ok(Self {
            links: addresses.entries().iter().map(link).collect(),
            failover: Failover::new(addresses.entries().len(), options.reconnect),
            fallback: Fallback::new(options.on_silence, options.reconnect.max()),
            liveness: NodeLiveness::default(),
            terms,
            style,
            retry: options.retry,
            reconnect: options.reconnect,
            lost_settlements: 0,
        })
    }

    /// Checks whether `request` may proceed, and spends its cost if so. The check is sent once.
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent. A silent node causes a fallback answer, not an error.
    pub fn check(&mut self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Check, request)
    }

    /// Checks whether `request` could proceed, without spending anything.
    ///
    /// # Errors
    /// See [`Error`].
    pub fn peek(&mut self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Peek, request)
    }

    /// Spends the cost of `request` regardless of the level, for costs that are known only
    /// afterwards.
    ///
    /// # Errors
    /// See [`Error`]; nothing was spent.
    pub fn debit(&mut self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Debit, request)
    }

    /// Refunds the cost of `request`.
    ///
    /// # Errors
    /// See [`Error`]; nothing was refunded.
    pub fn refund(&mut self, request: &Request<'_>) -> Result<Answer, Error> {
        self.call(Op::Refund, request)
    }

    /// Sends `requests`, each with its own [`Request::op`], and returns the answers in order. One
    /// failing request does not affect the others.
    ///
    /// The client packs up to 256 checks or 64 KiB into a frame, and sends one frame at a time.
    /// After a frame without an answer, the fallback answers the remaining checks and they are not
    /// sent.
    pub fn check_batch(&mut self, requests: &[Request<'_>]) -> Vec<Result<Answer, Error>> {
        let mut answers = Vec::with_capacity(requests.len());
        while answers.len() < requests.len() {
            let rest = &requests[answers.len()..];
            let (packed, outcome) = self.ask(CallContent::Checks(rest));
            packed.answer_batch(rest, outcome, &self.fallback, &mut answers);
        }
        answers
    }

    /// Takes a reservation whose estimate is the costs of `request`. The guard is present if the
    /// answer allows the request. `options` has the time to live, and the minimums of those costs
    /// that are ranges.
    ///
    /// The reserve is sent once. If the node grants it after the time-out, the client releases it
    /// during a later call.
    ///
    /// # Errors
    /// See [`Error`]; nothing was reserved. A silent node causes a fallback answer, not an error.
    pub fn reserve(
        &mut self,
        request: &Request<'_>,
        options: &ReserveOptions<'_>,
    ) -> Result<(Answer, Option<BlockingReservationGuard<'_>>), Error> {
        let content = CallContent::Reserve(request, options);
        let (answer, state) = read_reserved(request, self.ask(content), &self.fallback)?;
        Ok((answer, state.map(|state| BlockingReservationGuard::new(self, state))))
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
    pub fn commit(
        &mut self,
        id: ReservationId,
        costs: &[(&[u8], u64)],
    ) -> Result<Settled, SettleError> {
        self.settle(id, &Settlement::Commit(valid_costs(costs)?))
    }

    /// Like [`Self::commit`]. Also returns the units that no limit counts, which are probably
    /// misspelt.
    ///
    /// # Errors
    /// See [`SettleError`].
    pub fn commit_with_unknown<'c>(
        &mut self,
        id: ReservationId,
        costs: &[(&'c [u8], u64)],
    ) -> Result<(Settled, Vec<&'c [u8]>), SettleError> {
        let commit = Settlement::Commit(valid_costs(costs)?);
        let (settled, unknown) = self.settle_in_detail(id, &commit)?;
        Ok((settled, unknown.units(costs)))
    }

    /// Returns all units of the reservation `id`, and frees its slots.
    ///
    /// # Errors
    /// See [`SettleError`].
    pub fn release(&mut self, id: ReservationId) -> Result<Settled, SettleError> {
        self.settle(id, &Settlement::Release)
    }

    /// Keeps the reservation `id` open for `ttl` from now. `None` repeats its last time to live.
    ///
    /// # Errors
    /// See [`SettleError`].
    pub fn renew(
        &mut self,
        id: ReservationId,
        ttl: Option<Duration>,
    ) -> Result<Settled, SettleError> {
        self.settle(id, &Settlement::Renew(ttl))
    }

    /// Returns how many settlements of dropped guards had no outcome.
    /// Their reservations may stay open until they expire.
    pub fn lost_settlements(&self) -> u64 {
        self.lost_settlements
    }

    /// Returns the failure counters since the client was created.
    pub fn counts(&self) -> Counts {
        Counts::total(self.links.iter().map(BlockingLink::counts), &self.fallback)
    }

    /// Returns the jitter for retries after a denial.
    pub(crate) fn retry(&self) -> &Backoff {
        &self.retry
    }

    fn call(&mut self, op: Op, request: &Request<'_>) -> Result<Answer, Error> {
        let request = request_as(op, request);
        let mut answers = self.check_batch(std::slice::from_ref(&*request));
        answers.pop().expect("a batch has an answer for each request")
    }

    /// Sends a valid settlement until a node answers or no attempt is left. A silent node counts as
    /// down, so the next attempt goes to the next node.
    fn settle(
        &mut self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<Settled, SettleError> {
        self.settle_in_detail(id, settlement).map(|(settled, _)| settled)
    }

    fn settle_in_detail(
        &mut self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<(Settled, wire::UnknownCosts), SettleError> {
        let mut attempts = 0;
        loop {
            let content = CallContent::Settle(id, settlement);
            let result = read_settled(&self.exchange(content, self.terms.timeout).1);
            attempts += 1;
            match pause_after(attempts, &result, &self.reconnect) {
                Some(pause) => clock::sleep(clock::to_ns(pause)),
                None => return result,
            }
        }
    }

    /// Sends as much of `content` as fits in one frame.
    fn ask(&mut self, content: CallContent<'_>) -> (PackedRequests, FrameOutcome) {
        let mut call = FrameCall::new(content, self.terms, false, &mut self.liveness);
        loop {
            match call.poll(&mut self.liveness, clock::now_ns()) {
                CallStep::Send(timeout) => {
                    let sent = self.exchange(call.content(), timeout);
                    if call.handle_outcome(&sent, &mut self.liveness, clock::now_ns()) {
                        return sent;
                    }
                }
                CallStep::Probe(series) => self.probe(&series),
                CallStep::Pause => clock::sleep(clock::to_ns(PAUSE)),
                CallStep::End(outcome) => {
                    return (PackedRequests::unsent(content, self.style), outcome);
                }
            }
        }
    }

    fn probe(&mut self, series: &ProbeSeries) {
        loop {
            if let Some(failover) = &mut self.failover {
                failover.end_backoffs();
            }
            let sent_at_ns = clock::now_ns();
            let (_, outcome) = self.exchange(CallContent::Checks(&[test_request()]), PROBE_TIMEOUT);
            let pause = self.liveness.handle_probe(series, sent_at_ns, clock::now_ns(), &outcome);
            let Some(pause) = pause else { return };
            clock::sleep(clock::to_ns(pause));
        }
    }

    /// Sends one frame to the first node that answers.
    fn exchange(
        &mut self,
        content: CallContent<'_>,
        timeout: Duration,
    ) -> (PackedRequests, FrameOutcome) {
        let Some(failover) = &mut self.failover else {
            return self.links[0].exchange(content, timeout, &mut RoundWait::new(true));
        };
        let mut now_ns = clock::now_ns();
        let mut route = FrameRoute::new(now_ns, timeout);
        loop {
            let attempt = match failover.poll_attempt(&mut route, now_ns) {
                Ok(attempt) => attempt,
                Err(silence) => {
                    let packed = PackedRequests::unsent(content, self.style);
                    return (packed, failover.to_outcome(silence));
                }
            };
            let test = attempt.is_test.then(|| [test_request()]);
            let sent = test.as_ref().map_or(content, |test| CallContent::Checks(test));
            let mut wait = RoundWait::new(attempt.awaits_round);
            let (packed, outcome) =
                self.links[attempt.node].exchange(sent, attempt.timeout, &mut wait);
            route.handle_wait(&wait);
            now_ns = clock::now_ns();
            if failover.handle_outcome(&mut route, attempt, &outcome, now_ns) {
                return (packed, outcome);
            }
        }
    }
}
