//! The async client's way to its list of nodes. It chooses a node for each frame, and retries
//! settlements.

use std::sync::Arc;
use std::time::Duration;

use limiter::{ReservationId, Settled, Settlement};
use parking_lot::Mutex;
use tokio::task::{JoinHandle, JoinSet};

use crate::failover::{Failover, FrameRoute, test_request};
use crate::link::AsyncLink;
use crate::liveness::{LivenessStep, NodeLiveness, PROBE_ROUND};
use crate::packing::{CallContent, FrameOutcome, FrameStyle, PackedRequests};
use crate::reservation::{OwnedSettlement, pause_after, read_settled};
use crate::settlement_queue::SettlementQueue;
use crate::tcp::RoundWait;
use crate::{
    Addresses, Backoff, Counts, Credentials, Error, Options, OptionsError, SettleError, clock,
};

#[derive(Debug)]
pub(crate) struct AsyncNodes {
    links: Vec<AsyncLink>,
    failover: Option<Mutex<Failover>>,
    liveness: NodeLiveness,
    timeout: Duration,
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
        let &Options { timeout, reconnect, .. } = options;
        let (settlement_queue, worker) = SettlementQueue::new();
        let (queue, mut drivers) = (settlement_queue.handle(), JoinSet::new());
        let link = |it| AsyncLink::new(it, credentials, reconnect, queue.clone(), &mut drivers);
        let links: Vec<_> = addresses.entries().iter().map(link).collect();
        let failover = Failover::new(links.len(), reconnect).map(Mutex::new);
        let liveness = NodeLiveness::default();
        let nodes = Arc::new(Self { links, failover, liveness, timeout, reconnect, style });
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

    /// Sends as much of `content` as fits in one frame to the first node that answers.
    pub(crate) async fn exchange(
        &self,
        content: CallContent<'_>,
        style: FrameStyle,
    ) -> (PackedRequests, FrameOutcome) {
        self.exchange_within(content, style, self.timeout, Duration::ZERO).await
    }

    /// Like [`Self::exchange`], but extends the default time-out unless the nodes are down.
    pub(crate) async fn exchange_patiently(
        &self,
        content: CallContent<'_>,
        style: FrameStyle,
    ) -> (PackedRequests, FrameOutcome) {
        let is_default = matches!(style.needed_wait, Some(wire::NeededWait::Announced));
        let patience = if is_default { self.liveness.patience() } else { Duration::ZERO };
        self.exchange_within(content, style, self.timeout, patience).await
    }

    /// Waits until a node answers any frame, or all count as down.
    pub(crate) async fn are_down(&self) -> bool {
        let mark = self.liveness.handle_silence(clock::now_ns());
        loop {
            match self.liveness.poll(mark, clock::now_ns()) {
                LivenessStep::Alive => return false,
                LivenessStep::Down => return true,
                LivenessStep::Pause(pause) => tokio::time::sleep(pause).await,
                LivenessStep::Probe => {
                    let (test, style) = ([test_request()], FrameStyle::new(Some(0)));
                    let content = CallContent::Checks(&test);
                    self.exchange_within(content, style, PROBE_ROUND, Duration::ZERO).await;
                }
            }
        }
    }

    /// `patience` extends the wait for the reply, but not the tests of addresses.
    async fn exchange_within(
        &self,
        content: CallContent<'_>,
        style: FrameStyle,
        timeout: Duration,
        patience: Duration,
    ) -> (PackedRequests, FrameOutcome) {
        let Some(failover) = &self.failover else {
            let mut wait = RoundWait::new(true);
            let (packed, outcome) =
                self.links[0].exchange(content, style, timeout + patience, &mut wait).await;
            self.note_answer(&packed, &outcome);
            return (packed, outcome);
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
            let timeout = attempt.timeout + if attempt.is_test { Duration::ZERO } else { patience };
            let (packed, outcome) =
                self.links[attempt.node].exchange(sent, style, timeout, &mut wait).await;
            self.note_answer(&packed, &outcome);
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

    fn note_answer(&self, packed: &PackedRequests, outcome: &FrameOutcome) {
        let is_failed = matches!(outcome, FrameOutcome::Failed(_));
        if packed.has_checks() && !is_failed && outcome.silence().is_none() {
            self.liveness.handle_answer();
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
            let (_, outcome) = self.exchange(CallContent::Settle(id, settlement), self.style).await;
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
