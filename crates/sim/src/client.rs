//! Clients that obey `retry_after`, and the guarantees that a healthy cluster gives them.
//!
//! All other requests of a run are scheduled in advance, but a client sends each request in
//! response to the previous decision. It has its own key, so no other request takes its units while
//! it waits.

use crate::clock::MS;
use crate::queue::SimEvent;
use crate::record::SimOutcome;
use crate::simulation::Simulation;
use crate::workload::Arrival;

/// A client that sends checks to the nodes in turn. After a denial it waits for `retry_after` and
/// retries on the same node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryingClient {
    /// Its first request. The others have the same key and cost.
    pub first: Arrival,
    /// Time from an admission to its next request, in ns.
    pub pause_ns: u64,
}

/// What the denials since a client's last admission have promised it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RetryPromise {
    /// The node has made no binding promise.
    #[default]
    Nothing,
    /// The limit will have the units after the wait.
    Limit,
    /// This node will be able to admit the units after the wait.
    Share,
}

impl Simulation {
    /// A client sends `request`.
    pub(crate) fn request(&mut self, request: Arrival) {
        let index = self.scenario.arrivals.len();
        self.scenario.arrivals.push(request);
        self.record.requested(request);
        self.check(request.node, index);
    }

    /// Gives the `outcome` of `request` to the client of its key, if there is one.
    pub(crate) fn answer(&mut self, request: Arrival, outcome: SimOutcome) {
        let mut clients = self.scenario.clients.iter();
        let Some(client) = clients.find(|client| client.first.key == request.key) else { return };
        let (wait_ns, node) = if outcome.allowed {
            self.promised[request.key] = RetryPromise::Nothing;
            (client.pause_ns, (request.node + 1) % self.scenario.nodes)
        } else {
            self.inspect_denial(request, outcome);
            (outcome.retry_ns.max(1), request.node)
        };
        let at_ns = self.now_ns.saturating_add(wait_ns);
        if at_ns < self.scenario.end_ns {
            self.queue.push(at_ns, SimEvent::Request(Arrival { at_ns, node, ..request }));
        }
    }

    /// Checks that the previous `retry_after` was long enough, and that the new one is not so long
    /// that it wastes quota.
    fn inspect_denial(&mut self, request: Arrival, outcome: SimOutcome) {
        let Arrival { node, key, cost, .. } = request;
        let now_ns = self.now_ns;
        let promised = if outcome.share { RetryPromise::Share } else { RetryPromise::Limit };
        // Refilled units may still need an exchange with the peers, for which the check cannot
        // wait.
        let before = self.promised[key];
        if !matches!(
            (before, promised),
            (RetryPromise::Nothing, _) | (RetryPromise::Limit, RetryPromise::Share)
        ) {
            let what =
                format!("wait too short: node {node} denies key {key}: {before:?}, {promised:?}");
            self.inspector.violated(now_ns, what);
        }
        let early_ns = outcome.retry_ns.checked_sub(self.exchange_ns());
        if early_ns.is_some_and(|ns| self.inspector.covers(key, cost, now_ns.saturating_add(ns))) {
            let wait_ms = outcome.retry_ns / MS;
            let what = format!("unused quota: node {node} makes key {key} wait for {wait_ms} ms");
            self.inspector.violated(now_ns, what);
        }
        // A node cannot account for usage that is still in flight to it.
        self.promised[key] =
            if self.knows_all_usage(node, key) { promised } else { RetryPromise::Nothing };
    }

    /// How much longer a wait may be than that of an exact limiter: one sync round until the peers
    /// know the demand, one until they release their earmarks, and two round trips of slack.
    fn exchange_ns(&self) -> u64 {
        2 * self.scenario.sync_interval_ns + 4 * self.inspector.transit_ns()
    }
}
