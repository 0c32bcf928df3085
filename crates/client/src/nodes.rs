//! The async client's way to its list of nodes. It chooses a node for each frame, and retries
//! settlements.

use std::sync::Arc;
use std::time::Duration;

use limiter::{ReservationId, Settled, Settlement};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::{JoinHandle, JoinSet};

use crate::failover::{Failover, FrameRoute, test_request};
use crate::link::AsyncLink;
use crate::liveness::{NodeLiveness, ProbeSeries};
use crate::overload::{CallStep, CallTerms, FrameCall, LOADED_CALLS_MIN, PAUSE};
use crate::packing::{CallContent, FrameOutcome, FrameStyle, PackedRequests};
use crate::pending::FRAMES_IN_FLIGHT_MAX;
use crate::reservation::{OwnedSettlement, pause_after, read_settled};
use crate::settlement_queue::SettlementQueue;
use crate::tcp::RoundWait;
use crate::{
    Addresses, Backoff, Counts, Credentials, Error, Options, OptionsError, SettleError, clock,
};

/// The frames in flight with the default time-out. A UDP socket of Linux holds this many usual
/// ones, even with the default `rmem_max`.
const PLACES: usize = 256;
/// It bounds the memory of waiting calls. Few servers hold more connections.
const CALLS_MAX: usize = 65_536;

#[derive(Debug)]
pub(crate) struct AsyncNodes {
    links: Vec<AsyncLink>,
    failover: Option<Mutex<Failover>>,
    liveness: Mutex<NodeLiveness>,
    /// The task of the latest series of probes. It ends by itself, at once if the links are closed.
    probes: Mutex<JoinSet<()>>,
    probes_ended: Notify,
    terms: CallTerms,
    calls: Semaphore,
    places: Semaphore,
    reconnect: Backoff,
    pub(crate) style: FrameStyle,
}

impl AsyncNodes {
    /// Starts the client's task, which owns the drivers of the links and sends the queue. Once
    /// the queue is dropped, the task sends what is left of it, closes the sockets and ends.
    pub(crate) fn start(
        addresses: &Addresses,
        options: &Options,
        credentials: &Credentials,
    ) -> Result<(Arc<Self>, SettlementQueue, JoinHandle<()>), OptionsError> {
        let style = options.to_frame_style()?;
        let reconnect = options.reconnect;
        let (settlement_queue, worker) = SettlementQueue::new();
        let (queue, mut drivers) = (settlement_queue.handle(), JoinSet::new());
        let link = |it| AsyncLink::new(it, credentials, reconnect, queue.clone(), &mut drivers);
        let links: Vec<_> = addresses.entries().iter().map(link).collect();
        let failover = Failover::new(links.len(), reconnect).map(Mutex::new);
        let terms = options.to_call_terms(addresses);
        let places = if terms.is_timeout_fixed { FRAMES_IN_FLIGHT_MAX } else { PLACES };
        let nodes = Arc::new(Self {
            links,
            failover,
            liveness: Mutex::default(),
            probes: Mutex::default(),
            probes_ended: Notify::new(),
            terms,
            calls: Semaphore::new(CALLS_MAX),
            places: Semaphore::new(places),
            reconnect,
            style,
        });
        let own = Arc::clone(&nodes);
        let task = tokio::spawn(async move {
            worker.run(move |id, due| Arc::clone(&own).settle_unawaited(id, due)).await;
            drivers.shutdown().await;
        });
        Ok((nodes, settlement_queue, task))
    }

    pub(crate) fn counts(&self) -> impl Iterator<Item = Counts> {
        self.links.iter().map(AsyncLink::counts)
    }

    /// Waits for a place, and sends as much of `content` as fits in one frame. See
    /// [`CallTerms::is_strict`].
    pub(crate) async fn ask(
        self: &Arc<Self>,
        content: CallContent<'_>,
        style: FrameStyle,
        is_strict: bool,
    ) -> (PackedRequests, FrameOutcome) {
        let Ok(_call) = self.calls.try_acquire() else {
            return (PackedRequests::unsent(content, style), FrameOutcome::Failed(Error::Busy));
        };
        let (_place, has_waited) = match self.places.try_acquire() {
            Ok(place) => (place, false),
            Err(_) => (self.places.acquire().await.expect("nothing closes it"), true),
        };
        let terms = CallTerms { is_strict, ..self.terms };
        let mut call = FrameCall::new(content, terms, has_waited, &mut self.liveness.lock());
        loop {
            let step = call.poll(&mut self.liveness.lock(), clock::now_ns());
            match step {
                CallStep::Send(timeout) => {
                    call.handle_load(self.calls_in_progress());
                    let sent = self.exchange(call.content(), style, timeout).await;
                    call.handle_load(self.calls_in_progress());
                    if call.handle_outcome(&sent, &mut self.liveness.lock(), clock::now_ns()) {
                        return sent;
                    }
                }
                CallStep::Probe(series) => self.start_probes(series),
                CallStep::Pause => {
                    let _ = tokio::time::timeout(PAUSE, self.probes_ended.notified()).await;
                }
                CallStep::End(outcome) => return (PackedRequests::unsent(content, style), outcome),
            }
        }
    }

    fn calls_in_progress(&self) -> usize {
        CALLS_MAX - self.calls.available_permits()
    }

    /// The task runs on the caller's runtime, because that of the drivers may have stalled.
    fn start_probes(self: &Arc<Self>, series: ProbeSeries) {
        let mut probes = self.probes.lock();
        while probes.try_join_next().is_some() {}
        probes.spawn(Arc::clone(self).probe(series));
    }

    async fn probe(self: Arc<Self>, series: ProbeSeries) {
        let test = [test_request()];
        loop {
            if let Some(failover) = &self.failover {
                failover.lock().end_backoffs();
            }
            let is_loaded = self.calls_in_progress() >= LOADED_CALLS_MIN;
            let timeout = self.liveness.lock().probe_timeout(is_loaded);
            let sent_at_ns = clock::now_ns();
            let (_, outcome) =
                self.exchange(CallContent::Checks(&test), FrameStyle::new(Some(0)), timeout).await;
            let pause =
                self.liveness.lock().handle_probe(&series, sent_at_ns, clock::now_ns(), &outcome);
            let Some(pause) = pause else { return self.probes_ended.notify_waiters() };
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends a report once. If the node misses it, that response goes uncounted.
    pub(crate) async fn report(&self, call: &wire::frame::GatewayCall<'_>) {
        self.exchange(CallContent::Report(call), self.style, self.terms.timeout).await;
    }

    /// Sends one frame to the first node that answers.
    async fn exchange(
        &self,
        content: CallContent<'_>,
        style: FrameStyle,
        timeout: Duration,
    ) -> (PackedRequests, FrameOutcome) {
        let Some(failover) = &self.failover else {
            let mut wait = RoundWait::new(true);
            return self.links[0].exchange(content, style, timeout, &mut wait).await;
        };
        let mut now_ns = clock::now_ns();
        let mut route = FrameRoute::new(now_ns, timeout);
        loop {
            let attempt = failover.lock().poll_attempt(&mut route, now_ns);
            let attempt = match attempt {
                Ok(attempt) => attempt,
                Err(silence) => {
                    let outcome = failover.lock().to_outcome(silence);
                    return (PackedRequests::unsent(content, style), outcome);
                }
            };
            let test = attempt.is_test.then(|| [test_request()]);
            let sent = test.as_ref().map_or(content, |test| CallContent::Checks(test));
            let mut wait = RoundWait::new(attempt.awaits_round);
            let (packed, outcome) =
                self.links[attempt.node].exchange(sent, style, attempt.timeout, &mut wait).await;
            route.handle_wait(&wait);
            if matches!(outcome, FrameOutcome::Failed(Error::Busy | Error::Closed)) {
                // The frame never left, so this says nothing about the node.
                return (PackedRequests::unsent(content, style), outcome);
            }
            now_ns = clock::now_ns();
            if failover.lock().handle_outcome(&mut route, attempt, &outcome, now_ns) {
                return (packed, outcome);
            }
        }
    }

    /// Sends a valid settlement until a node answers or no attempt is left. A silent node counts as
    /// down, so the next attempt goes to the next node.
    pub(crate) async fn settle(
        &self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<Settled, SettleError> {
        self.settle_in_detail(id, settlement).await.map(|(settled, _)| settled)
    }

    pub(crate) async fn settle_in_detail(
        &self,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<(Settled, wire::UnknownCosts), SettleError> {
        let mut attempts = 0;
        loop {
            let content = CallContent::Settle(id, settlement);
            let (_, outcome) = self.exchange(content, self.style, self.terms.timeout).await;
            let result = read_settled(&outcome);
            attempts += 1;
            match pause_after(attempts, &result, &self.reconnect) {
                Some(pause) => tokio::time::sleep(pause).await,
                None => return result,
            }
        }
    }

    /// Returns whether the settlement had an outcome.
    async fn settle_unawaited(self: Arc<Self>, id: ReservationId, due: OwnedSettlement) -> bool {
        self.settle(id, &due.to_settlement()).await.is_ok()
    }
}
