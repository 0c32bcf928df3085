//! The entry point for single and atomic checks: it passes them to the limiter, and counts them.

use std::time::Duration;

use config::wait::{DEFAULT_MAX_WAIT, MAX_WAIT_MAX};
use futures_util::future::BoxFuture;
use limiter::internals::{BucketId, ServiceLimit, TogetherAnswer};
use limiter::{Answer, Decision, Request, Ticket};

use super::labels::{CheckOutcome, ListenerFault, ListenerKind};
use super::waiting::BucketWaiterGuard;
use super::{Node, Submission, Undecided};

impl Node {
    /// The `max_wait` that the cluster needs at its current round trip, up to [`MAX_WAIT_MAX`].
    #[inline]
    pub fn wait_needed(&self) -> Duration {
        self.engine.wait_needed().min(MAX_WAIT_MAX)
    }

    /// Submits a request received at `now_ns`, and counts its outcome.
    ///
    /// The node may defer a check for `max_wait`, which defaults to [`DEFAULT_MAX_WAIT`] and is
    /// capped at [`MAX_WAIT_MAX`]. It decides at once if its peers are farther away than that.
    ///
    /// # Errors
    /// The request cannot be decided; nothing was changed.
    #[inline]
    pub fn submit(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        listener: ListenerKind,
        max_wait: Option<Duration>,
    ) -> Result<Submission<'_, Decision<'_>>, Undecided> {
        self.submit_with_limits(now_ns, request, listener, max_wait, None)
    }

    /// Like [`Node::submit`]. If the node decides at once, it also fills any `limits` with the
    /// decision's service limits.
    pub(crate) fn submit_with_limits<'n>(
        &'n self,
        now_ns: u64,
        request: &Request<'_>,
        listener: ListenerKind,
        max_wait: Option<Duration>,
        limits: Option<&mut Vec<ServiceLimit<'n>>>,
    ) -> Result<Submission<'n, Decision<'n>>, Undecided> {
        self.ensure_started(listener)?;
        self.evidence.note_checks(std::slice::from_ref(request));
        let wait = wait_of(max_wait);
        let may_defer = self.engine.may_defer(wait);
        let answer = match limits {
            Some(limits) => self.limiter().check_with_limits(now_ns, request, may_defer, limits),
            None => self.limiter().check(now_ns, request, may_defer),
        };
        self.engine.flush_if_wanted();
        match answer.inspect_err(|_| self.count_undecided(listener, ListenerFault::BadCheck))? {
            Answer::Decided(decision) => {
                let outcome = CheckOutcome::new(request, &decision);
                self.count(listener, outcome, &decision, request.key, wait);
                Ok(Submission::Decided(decision))
            }
            Answer::Held(ticket) => {
                let deferred = self.defer(ticket, request.key, listener, wait);
                Ok(Submission::Deferred(deferred))
            }
        }
    }

    /// Starts the wait of a deferred check of `key`.
    pub(crate) fn defer(
        &self,
        ticket: Ticket,
        key: &[u8],
        listener: ListenerKind,
        wait: Duration,
    ) -> BoxFuture<'_, Decision<'_>> {
        // Create the guard outside the future, which may be dropped before its first poll.
        let guard = DeferredGuard::new(self, listener, ticket.bucket(), key);
        let deciding = self.engine.await_decision(ticket, wait);
        Box::pin(async move {
            let decision = deciding.await;
            let outcome = CheckOutcome::from_check(&decision);
            self.count(listener, outcome, &decision, &guard.finish(), wait);
            decision
        })
    }

    /// Decides several checks atomically: it spends all of their costs or none. It may defer them
    /// for `max_wait` like [`Node::submit`], and counts each check.
    ///
    /// # Errors
    /// A check cannot be decided; nothing was changed.
    pub async fn submit_atomic(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        listener: ListenerKind,
        max_wait: Duration,
    ) -> Result<Vec<Decision<'_>>, Undecided> {
        let refuse = |fault| requests.iter().for_each(|_| self.count_undecided(listener, fault));
        if !self.engine.is_ready() {
            refuse(ListenerFault::Starting);
            return Err(Undecided::Starting);
        }
        self.evidence.note_checks(requests);
        let wait = wait_of(Some(max_wait));
        let deferring = self.member().filter(|member| member.may_defer(wait));
        let answer = self.limiter().check_together(now_ns, requests, deferring.is_some());
        self.engine.flush_if_wanted();
        let decisions = match answer.inspect_err(|_| refuse(ListenerFault::BadCheck))? {
            TogetherAnswer::Decided(decisions) => decisions,
            TogetherAnswer::Deferred(ticket) => {
                let guard = DeferredGuard::new(self, listener, ticket.bucket(), &[]);
                let member = deferring.expect("only a member defers");
                let decisions = member.await_together(ticket, wait).await;
                guard.finish();
                decisions
            }
        };
        for (request, decision) in requests.iter().zip(&decisions) {
            let outcome = CheckOutcome::new(request, decision);
            self.count(listener, outcome, decision, request.key, wait);
        }
        Ok(decisions)
    }

    /// Like [`Node::submit`], but denies a check instead of deferring it.
    #[cfg(any(test, feature = "scripted"))]
    pub fn decide(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        listener: ListenerKind,
    ) -> Result<Decision<'_>, Undecided> {
        match self.submit(now_ns, request, listener, Some(Duration::ZERO))? {
            Submission::Decided(decision) => Ok(decision),
            Submission::Deferred(_) => panic!("a check with a `max_wait` of 0 was deferred"),
        }
    }

    /// Fails, and counts that, until the node has the cluster's usage.
    #[inline]
    pub(crate) fn ensure_started(&self, listener: ListenerKind) -> Result<(), Undecided> {
        if self.engine.is_ready() {
            return Ok(());
        }
        self.count_undecided(listener, ListenerFault::Starting);
        Err(Undecided::Starting)
    }

    /// Counts a decided check that allowed `wait`.
    pub(crate) fn count(
        &self,
        listener: ListenerKind,
        outcome: CheckOutcome,
        decision: &Decision<'_>,
        key: &[u8],
        wait: Duration,
    ) {
        self.counters().count_check(listener, outcome);
        if outcome == CheckOutcome::Denied {
            self.handle_denial(listener, decision, key, wait);
        }
    }

    /// Logs a denial, and counts it if a longer wait than `wait` might have avoided it.
    pub(crate) fn handle_denial(
        &self,
        listener: ListenerKind,
        decision: &Decision<'_>,
        key: &[u8],
        wait: Duration,
    ) {
        self.log_denial(listener, decision, key);
        if decision.lacks_share() && self.is_short(wait) {
            self.counters().count_short_wait(listener);
        }
    }

    /// The needed wait follows a moving average, so it changes while a check waits. Half of it
    /// still covers most checks, and keeps a caller that got the needed wait from being counted.
    fn is_short(&self, wait: Duration) -> bool {
        wait < self.wait_needed() / 2
    }

    /// Counts a check that was not decided.
    pub(crate) fn count_undecided(&self, listener: ListenerKind, fault: ListenerFault) {
        self.counters().count_check(listener, CheckOutcome::Error);
        self.counters().count_fault(listener, fault);
    }
}

/// How long the node defers a request that asks for `max_wait`.
pub(crate) fn wait_of(max_wait: Option<Duration>) -> Duration {
    max_wait.unwrap_or(DEFAULT_MAX_WAIT).min(MAX_WAIT_MAX)
}

/// Tracks a deferred request. Counts a fault if the client disconnects before the decision.
pub(crate) struct DeferredGuard<'n> {
    node: &'n Node,
    listener: ListenerKind,
    /// The request's key, until the decision.
    key: Option<Vec<u8>>,
    _waiter: BucketWaiterGuard<'n>,
}

impl<'n> DeferredGuard<'n> {
    pub(crate) fn new(
        node: &'n Node,
        listener: ListenerKind,
        bucket: BucketId,
        key: &[u8],
    ) -> Self {
        let key = Node::key_for_log(key);
        Self { node, listener, key: Some(key), _waiter: node.waiting().enter(bucket) }
    }

    /// Ends the wait with a decision, and returns the key for the log.
    pub(crate) fn finish(mut self) -> Vec<u8> {
        self.key.take().expect("only this call takes the key")
    }
}

impl Drop for DeferredGuard<'_> {
    fn drop(&mut self) {
        if self.key.is_some() {
            self.node.count_undecided(self.listener, ListenerFault::Gone);
        }
    }
}
