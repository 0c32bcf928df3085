//! The public handle of a member.

mod operations;
mod queries;
mod reservations;
mod wait;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc as blocking;
use std::thread::JoinHandle;
use std::time::Duration;

use cluster::{ForgetError, Readiness, Restored};
use limiter::internals::TogetherTicket;
use limiter::{Answer, Decision, Limiter, Plan, Request, RequestError, StoreConfig, Ticket};
use tokio::sync::{mpsc, oneshot};

use crate::deferred::Deferrals;
use crate::exact::ExactLinks;
use crate::settings::{Clock, Settings, StartError};
use crate::status::Status;
use crate::sync::{self, MemberShared, RenewError, SyncCommand};
use crate::tls::{Credentials, TlsTrust};

/// A running cluster member. Cloning it is cheap.
///
/// Dropping the last clone stops the member as if it had crashed. Call [`Member::leave`] to stop it
/// gracefully.
#[derive(Clone, Debug)]
pub struct Member(Arc<MemberInner>);

/// Field order matters: the thread exits when its queues close, so the senders must drop before the
/// thread is joined.
#[derive(Debug)]
struct MemberInner {
    shared: Arc<MemberShared>,
    commands: mpsc::Sender<SyncCommand>,
    deferrals: Deferrals,
    /// `None` unless the member was started paused.
    resume: Option<blocking::SyncSender<Restored>>,
    _thread: JoinOnDrop,
}

#[derive(Debug)]
struct JoinOnDrop(Option<JoinHandle<()>>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            // The thread releases the port and exits within a fraction of a second.
            let _ = thread.join();
        }
    }
}

/// Why a check got no decision. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CheckError {
    /// The request violates a bound.
    #[error("{0}")]
    Request(RequestError),
    /// The node does not have the cluster's usage yet. Treat it as unavailable.
    #[error("the node is starting and does not have the cluster's usage yet")]
    Starting,
}

/// Why [`Member::forget`] failed. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ForgetFailure {
    /// The cluster state machine refused.
    #[error("{0}")]
    Refused(ForgetError),
    /// This node is no longer a member.
    #[error("this node is no longer a member")]
    Stopped,
}

impl Member {
    /// Starts a member on its own thread, `rlnode-sync`.
    ///
    /// Blocks until the peer port is bound and the names in `peers` are looked up, for at most
    /// three seconds. The cluster secret replaces the secret in `store`.
    ///
    /// # Errors
    /// Fails if the credentials, the port or the thread are unavailable. Nothing is left running.
    pub fn start(
        settings: Settings,
        plan: Plan,
        store: StoreConfig,
        clock: Clock,
    ) -> Result<Self, StartError> {
        let (resume, resumed) = blocking::sync_channel(1);
        let resume = settings.paused_on.is_some().then_some(resume);
        let (commands, commands_rx) = mpsc::channel(sync::COMMANDS_MAX);
        let (waiters, waiters_rx) = mpsc::channel(sync::WAITERS_MAX);
        let inbox = sync::SyncInbox { commands: commands_rx, waiters: waiters_rx };
        let (shared, thread) = sync::start(settings, plan, store, clock, inbox, resumed)?;
        Ok(Self(Arc::new(MemberInner {
            shared,
            commands,
            deferrals: Deferrals::new(waiters),
            resume,
            _thread: JoinOnDrop(Some(thread)),
        })))
    }

    /// Lets a [paused](Settings::paused_on) member join its cluster. Only the first call has an effect.
    #[doc(hidden)]
    pub fn resume(&self, restored: Restored) {
        if let Some(resume) = &self.0.resume {
            let _ = resume.try_send(restored);
        }
    }

    /// Returns the limiter that decides this member's checks.
    #[must_use]
    pub fn limiter(&self) -> &Limiter {
        &self.0.shared.limiter
    }

    /// Reports that the program `rlnode` does not keep up with its checks. If replication takes much of the
    /// CPU, the members then count the flood by sampling.
    #[doc(hidden)]
    pub fn note_late_checks(&self) {
        self.0.shared.note_late_checks();
    }

    /// Counts the CPU time of the calling thread, which stores the usage, as a cost of replication. Sampling
    /// saves both.
    #[doc(hidden)]
    pub fn note_storage_work(&self) {
        self.0.shared.note_storage_work();
    }

    /// Returns the links on which the program `rlnode` exchanges the messages of exact limits.
    #[doc(hidden)]
    #[must_use]
    pub fn exact_links(&self) -> &ExactLinks {
        &self.0.shared.exact_links
    }

    /// Returns the certificates with which this member makes new links.
    #[must_use]
    #[doc(hidden)]
    pub fn trust(&self) -> TlsTrust {
        self.0.shared.trust.lock().clone()
    }

    /// Returns the credentials of its start, or of its last renewal.
    #[must_use]
    #[doc(hidden)]
    pub fn credentials(&self) -> Credentials {
        self.0.shared.credentials.lock().clone().expect("the start has set them")
    }

    /// Returns the clocks by which this member decides.
    #[must_use]
    pub fn clock(&self) -> Clock {
        self.0.shared.clock
    }

    /// Checks one request by `key` to `endpoint`, without waiting.
    ///
    /// A check that would have to be deferred is denied with the reason `share`.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn allow(&self, key: &[u8], endpoint: &[u8]) -> Result<Decision<'_>, CheckError> {
        self.decide(&Request::check(endpoint, key))
    }

    /// Decides a request without waiting, like [`Member::allow`].
    ///
    /// # Errors
    /// See [`CheckError`].
    pub fn decide(&self, request: &Request<'_>) -> Result<Decision<'_>, CheckError> {
        self.started()?;
        let now_ns = (self.0.shared.clock.now_ns)();
        let decision = self.limiter().decide(now_ns, request).map_err(CheckError::Request)?;
        self.0.shared.wake_if_wanted();
        Ok(decision)
    }

    /// Decides `requests` in order and without waiting, and passes each result to `answer`. This
    /// is faster than one call of [`Member::decide`] per request, and gives the same results.
    pub fn decide_batch<'m>(
        &'m self,
        requests: &[Request<'_>],
        mut answer: impl FnMut(Result<Decision<'m>, CheckError>),
    ) {
        if let Err(error) = self.started() {
            return requests.iter().for_each(|_| answer(Err(error.clone())));
        }
        let now_ns = (self.0.shared.clock.now_ns)();
        self.limiter().decide_batch(now_ns, requests, |it| answer(it.map_err(CheckError::Request)));
        self.0.shared.wake_if_wanted();
    }

    /// Decides a request, waiting for the peers' acknowledgement if necessary. A check that still
    /// cannot pass after `max_wait` is denied. [`Member::wait_needed`] suits most callers. A check
    /// is decided at once if `max_wait` is too short for an answer of the peers.
    ///
    /// Requires a tokio runtime with timers. Dropping the future cancels the check and spends
    /// nothing.
    ///
    /// # Errors
    /// See [`CheckError`].
    pub async fn acquire(
        &self,
        request: &Request<'_>,
        max_wait: Duration,
    ) -> Result<Decision<'_>, CheckError> {
        self.started()?;
        let now_ns = (self.0.shared.clock.now_ns)();
        match self.check(now_ns, request, self.may_defer(max_wait)).map_err(CheckError::Request)? {
            Answer::Decided(decision) => Ok(decision),
            Answer::Held(ticket) => Ok(self.await_decision(ticket, max_wait).await),
        }
    }

    /// Decides a request at `now_ns`, or defers it if `may_defer` is set and the peers must
    /// acknowledge first.
    ///
    /// This also answers while the node is starting. Use [`Member::readiness`] to rule that out.
    ///
    /// # Errors
    /// Fails without changing anything if the request violates a bound.
    #[doc(hidden)]
    pub fn check(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        may_defer: bool,
    ) -> Result<Answer<'_>, RequestError> {
        let reply = self.limiter().check(now_ns, request, may_defer);
        self.0.shared.wake_if_wanted();
        reply
    }

    /// Decides or defers each of `requests` in order. [`Limiter::check_batch`] describes
    /// the callbacks. An early flush that the checks call for starts after the last of them.
    pub fn check_batch<'m>(
        &'m self,
        now_ns: u64,
        requests: &[Request<'_>],
        may_defer: impl Fn(usize) -> bool,
        answer: impl FnMut(usize, Result<Answer<'m>, RequestError>) -> ControlFlow<()>,
    ) {
        self.limiter().check_batch(now_ns, requests, may_defer, answer);
        self.0.shared.wake_if_wanted();
    }

    /// Decides several checks atomically at `now_ns`. See [`Limiter::decide_together`].
    ///
    /// # Errors
    /// Fails without changing anything if a request violates a bound.
    #[doc(hidden)]
    pub fn check_together(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
    ) -> Result<Vec<Decision<'_>>, RequestError> {
        let decisions = self.limiter().decide_together(now_ns, requests);
        self.0.shared.wake_if_wanted();
        decisions
    }

    /// Starts an early flush if a decision has called for one. Only a program that decides with
    /// [`Member::limiter`] needs this, after each call.
    #[inline]
    #[doc(hidden)]
    pub fn flush_if_wanted(&self) {
        self.0.shared.wake_if_wanted();
    }

    /// Like [`Member::await_decision`], for checks that [`Limiter::check_together`] has deferred.
    #[doc(hidden)]
    pub fn await_together(
        &self,
        ticket: TogetherTicket,
        max_wait: Duration,
    ) -> impl Future<Output = Vec<Decision<'_>>> + Send {
        self.0.deferrals.await_decision(&self.0.shared, ticket, max_wait)
    }

    /// Waits at most `max_wait` for the decision on a deferred check.
    ///
    /// Requires a tokio runtime with timers. Dropping the future cancels the check, even if the
    /// future was never polled.
    pub fn await_decision(
        &self,
        ticket: Ticket,
        max_wait: Duration,
    ) -> impl Future<Output = Decision<'_>> + Send {
        self.0.deferrals.await_decision(&self.0.shared, ticket, max_wait)
    }

    /// Returns whether the node is ready for checks.
    #[must_use]
    pub fn readiness(&self) -> Readiness {
        *self.0.shared.readiness().borrow()
    }

    /// Returns whether the node has finished starting, even if it has left since. This is cheap
    /// enough to call for every check.
    #[must_use]
    #[doc(hidden)]
    pub fn has_started(&self) -> bool {
        self.0.shared.has_started()
    }

    /// Returns whether the rest of the cluster may lack usage that this node has. Save the value
    /// with the usage, for [`Restored::is_unshared`].
    #[must_use]
    #[doc(hidden)]
    pub fn has_unshared_usage(&self) -> bool {
        self.0.shared.has_unshared_usage()
    }

    /// Waits until the node is ready, is leaving or has left.
    pub async fn ready(&self) -> Readiness {
        let mut readiness = self.0.shared.readiness();
        // This cannot fail: `shared` owns the sender and lives as long as this member.
        let _ = readiness.wait_for(|now| *now != Readiness::Starting).await;
        self.readiness()
    }

    /// Waits until this node has left the cluster or its sync thread has failed.
    pub async fn stopped(&self) {
        self.0.commands.closed().await;
    }

    /// Returns the cached status of the node and its peers, which is refreshed every 200 ms.
    #[must_use]
    pub fn status(&self) -> Arc<Status> {
        self.0.shared.status()
    }

    /// Returns the current status of the node and its peers.
    #[doc(hidden)]
    pub async fn status_now(&self) -> Arc<Status> {
        let (reply, response) = oneshot::channel();
        if self.send(SyncCommand::Status { reply }).await
            && let Ok(status) = response.await
        {
            return status;
        }
        self.status()
    }

    /// Removes the missing member `node`, so that the others take over its partition quota. An
    /// unknown name removes a member that was expected but never seen. The call also takes `node`
    /// off [`Status::forgotten`], here and at every linked peer.
    ///
    /// # Errors
    /// See [`ForgetFailure`].
    pub async fn forget(&self, node: &str) -> Result<(), ForgetFailure> {
        let (reply, response) = oneshot::channel();
        if !self.send(SyncCommand::Forget { node: node.to_owned(), reply }).await {
            return Err(ForgetFailure::Stopped);
        }
        let reply = response.await.map_err(|_| ForgetFailure::Stopped)?;
        reply.map_err(ForgetFailure::Refused)
    }

    /// Replaces [`Settings::peers`]. Returns `false` if this node is no longer a member.
    ///
    /// A peer whose entry is removed stays a member until it leaves or is forgotten. A new peer
    /// becomes a member when it connects.
    pub async fn set_peers(&self, peers: Vec<String>) -> bool {
        let (reply, response) = oneshot::channel();
        self.send(SyncCommand::SetPeers { peers, reply }).await && response.await.is_ok()
    }

    /// Replaces [`Settings::forget_isolated_after`]. Returns `false` if this node is no longer a member.
    #[doc(hidden)]
    pub async fn set_forget_isolated_after(&self, after: Option<Duration>) -> bool {
        let (reply, response) = oneshot::channel();
        let after_ns = after.map(|it| u64::try_from(it.as_nanos()).unwrap_or(u64::MAX));
        let command = SyncCommand::SetForgetIsolatedAfter { after_ns, reply };
        self.send(command).await && response.await.is_ok()
    }

    /// Uses `credentials` for new connections. Existing links stay.
    ///
    /// # Errors
    /// See [`RenewError`]. The previous credentials stay active.
    pub async fn renew(&self, credentials: Credentials) -> Result<(), RenewError> {
        let (credentials, (reply, response)) = (Box::new(credentials), oneshot::channel());
        self.send(SyncCommand::Renew { credentials, reply }).await;
        response.await.unwrap_or(Err(RenewError::Unavailable))
    }

    /// Leaves the cluster within about a second: flushes the remaining usage, notifies the peers
    /// and closes the port. The limiter keeps answering within this node's partition quota.
    pub async fn leave(&self) {
        let (reply, response) = oneshot::channel();
        if self.send(SyncCommand::Leave { reply }).await {
            // An error means that the thread has already exited, which is the goal.
            let _ = response.await;
        }
    }

    fn started(&self) -> Result<(), CheckError> {
        if self.0.shared.has_started() { Ok(()) } else { Err(CheckError::Starting) }
    }

    async fn send(&self, command: SyncCommand) -> bool {
        self.0.commands.send(command).await.is_ok()
    }
}
