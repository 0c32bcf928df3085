//! Sends requests to one node as a listener would, and adds each answer to the fingerprint.
//!
//! No request waits for the peers.

use std::sync::Arc;
use std::time::Duration;

use limiter::internals::{Field, KEY_FIELD, Readings, ResponsePart};
use limiter::{
    Answer, Decision, Limiter, Operation, Reason, Request, ReservationId, ReserveOptions,
    SettleOutcome, Settlement,
};

use super::drive::LifeDriver;

/// A connection to the process that serves a node. It lasts for one instant.
pub(super) struct LifeClient<'d> {
    pub(super) driver: &'d mut LifeDriver,
    pub(super) node: usize,
    limiter: Arc<Limiter>,
    local_ns: u64,
}

/// What a client learns from a decision. With details, this is the verdict of the first limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Reply {
    pub(super) reason: Reason,
    pub(super) remaining: i64,
    pub(super) retry_ns: u64,
    pub(super) reset_ns: u64,
    /// The reason of the whole request, which another limit may have denied.
    pub(super) overall: Reason,
}

impl Reply {
    pub(super) fn is_allowed(self) -> bool {
        self.reason == Reason::Ok
    }
}

impl LifeDriver {
    /// Connects to `node`, unless no process serves it.
    pub(super) fn client(&mut self, node: usize) -> Option<LifeClient<'_>> {
        let local_ns = self.simulation.scenario.clocks[node].local(self.simulation.now_ns);
        let limiter = Arc::clone(&self.serving(node)?.limiter);
        Some(LifeClient { driver: self, node, limiter, local_ns })
    }

    /// Connects to a random node.
    pub(super) fn any_client(&mut self) -> Option<LifeClient<'_>> {
        let node = self.rng.index(self.hosts.len());
        self.client(node)
    }
}

impl LifeClient<'_> {
    pub(super) fn now_ns(&self) -> u64 {
        self.driver.simulation.now_ns
    }

    pub(super) fn decide(&mut self, request: &Request<'_>) -> Reply {
        let limiter = Arc::clone(&self.limiter);
        self.read(&limiter.decide(self.local_ns, request).expect("the request is valid"))
    }

    /// Returns the units that the command has given back. One that fails gives none.
    pub(super) fn operate(&mut self, operation: &Operation<'_>) -> i64 {
        self.try_operate(operation).unwrap_or(0)
    }

    /// Returns `None` if the node refuses the command, as a starting one does.
    pub(super) fn try_operate(&mut self, operation: &Operation<'_>) -> Option<i64> {
        let process = self.driver.serving(self.node).expect("a client has its process");
        let operated = process.cluster.operate(self.local_ns, operation);
        self.note("operates", &operated);
        operated.ok().map(|it| it.units.cast_signed())
    }

    pub(super) fn reserve(
        &mut self,
        request: Request<'_>,
        ttl_ns: u64,
    ) -> (Reply, Option<ReservationId>) {
        let limiter = Arc::clone(&self.limiter);
        let options = ReserveOptions::default().with_ttl(Duration::from_nanos(ttl_ns));
        let reserved = limiter.reserve(self.local_ns, &[request], &options);
        let reserved = reserved.expect("the request is valid");
        self.note("reserves", &reserved.reservation);
        (self.read(&reserved.decision), reserved.reservation.map(|it| it.id))
    }

    pub(super) fn settle(&mut self, id: ReservationId, how: &Settlement<'_>) -> SettleOutcome {
        let settled = self.limiter.settle_reservation(self.local_ns, id, how);
        self.note("settles", &settled);
        settled.expect("the costs are valid").outcome
    }

    /// Checks `request` for a gateway, which also gets the token for reporting the response.
    pub(super) fn forward(&mut self, request: &Request<'_>) -> (Reply, Vec<u8>) {
        let mut key = Field::new(KEY_FIELD);
        key.add(request.key);
        let readings = Readings {
            is_case_sensitive: true,
            costs: request.costs.clone(),
            details: request.details,
            ..Readings::new(request.endpoint.to_vec(), key)
        };
        let limiter = Arc::clone(&self.limiter);
        let checked = limiter.check_readings(self.local_ns, &readings, false);
        let checked = checked.expect("the request has one reading");
        let Answer::Decided(decision) = checked.answer else { unreachable!("it may not wait") };
        self.note("wants a report", &checked.report);
        (self.read(&decision), checked.report.token)
    }

    pub(super) fn report(&mut self, token: &[u8], status: u16) {
        let reported = self.limiter.report(self.local_ns, token, status, ResponsePart::Head);
        reported.expect("all members have one secret");
        self.note("counts a response", &status);
    }

    fn read(&mut self, decision: &Decision<'_>) -> Reply {
        let now_ns = self.now_ns();
        self.driver.simulation.fingerprint.add_decision(now_ns, self.node, decision);
        let verdict = decision.details.first().unwrap_or(&decision.verdict);
        Reply {
            reason: verdict.reason,
            remaining: verdict.remaining.unwrap_or(0).cast_signed(),
            retry_ns: verdict.retry_after.to_ns(),
            reset_ns: verdict.reset_after.to_ns(),
            overall: decision.verdict.reason,
        }
    }

    fn note(&mut self, what: &str, answer: &impl std::fmt::Debug) {
        let now_ns = self.now_ns();
        self.driver.simulation.fingerprint.add_answer(now_ns, self.node, what, answer);
    }
}

/// The requests may have given the cluster something to send.
impl Drop for LifeClient<'_> {
    fn drop(&mut self) {
        if self.driver.is_awake(self.node) && !std::thread::panicking() {
            self.driver.simulation.settle(self.node);
        }
    }
}
