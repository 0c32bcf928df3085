//! Decides when a round begins, and how long calls wait for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::round::RoundTarget;
use super::{RoundFailure, TcpConnection};
use crate::address::TcpAddress;
use crate::{Backoff, Credentials, clock};

/// Calls wait for a round until it is this old, before their time-out starts.
pub(crate) const ROUND_WAIT_MAX: Duration = Duration::from_secs(1);

/// Runs one round at a time for an entry of the client's list.
#[derive(Debug)]
pub(crate) struct Dialer {
    target: Arc<RoundTarget>,
    backoff: Backoff,
    /// When the running round began.
    began_ns: Option<u64>,
    /// The address of the latest connection.
    peer: Option<SocketAddr>,
    /// The number of failed rounds since that connection.
    failures: u32,
    failure: RoundFailure,
    retry_at_ns: u64,
}

/// The result of a round, for [`Dialer::handle_end`].
#[derive(Debug)]
pub(crate) struct RoundEnd {
    result: Result<TcpConnection, RoundFailure>,
    /// The blocking client learns of the end only at its next call.
    ended_ns: u64,
}

/// One frame's wait for a round, outside its time-out.
#[derive(Debug)]
pub(crate) struct RoundWait {
    pub(crate) is_allowed: bool,
    pub(crate) spent_ns: u64,
}

impl RoundWait {
    pub(crate) fn new(is_allowed: bool) -> Self {
        Self { is_allowed, spent_ns: 0 }
    }
}

impl Dialer {
    pub(crate) fn new(address: &TcpAddress, credentials: &Credentials, backoff: Backoff) -> Self {
        Self {
            target: Arc::new(RoundTarget::new(address.clone(), credentials.clone())),
            backoff,
            began_ns: None,
            peer: None,
            failures: 0,
            failure: RoundFailure::PENDING,
            retry_at_ns: 0,
        }
    }

    /// Begins a round unless one is running. Its thread passes the result to `deliver`.
    ///
    /// No one joins the thread, because dropping a client must not wait for a dead host. It ends by
    /// its own time-outs.
    ///
    /// # Errors
    /// Returns the last failure until its backoff has ended.
    pub(crate) fn dial(
        &mut self,
        now_ns: u64,
        deliver: impl FnOnce(RoundEnd) + Send + 'static,
    ) -> Result<(), RoundFailure> {
        if self.is_dialing() {
            return Ok(());
        }
        if now_ns < self.retry_at_ns {
            return Err(self.failure);
        }
        let (target, left) = (Arc::clone(&self.target), self.peer);
        let follows_failure = self.failures > 0;
        let round = move || {
            let result = target.connect(left, follows_failure);
            deliver(RoundEnd { result, ended_ns: clock::now_ns() });
        };
        let spawned = thread::Builder::new().name("rlnode-connect".into()).spawn(round);
        spawned.map_err(|error| self.back_off(now_ns, error.into()))?;
        self.began_ns = Some(now_ns);
        Ok(())
    }

    pub(crate) fn is_dialing(&self) -> bool {
        self.began_ns.is_some()
    }

    /// Returns how much longer calls wait outside their time-out. After a failed round they do not,
    /// so a dead tier delays them only once.
    pub(crate) fn wait_left(&self, now_ns: u64) -> Duration {
        self.began_ns.filter(|_| self.failures == 0).map_or(Duration::ZERO, |began_ns| {
            ROUND_WAIT_MAX.saturating_sub(Duration::from_nanos(now_ns.saturating_sub(began_ns)))
        })
    }

    /// Returns the outcome of a frame whose time-out ends before the round.
    pub(crate) fn failure(&self) -> RoundFailure {
        self.failure
    }

    pub(crate) fn handle_end(&mut self, end: RoundEnd) -> Result<TcpConnection, RoundFailure> {
        self.began_ns = None;
        let connection = end.result.map_err(|failure| self.back_off(end.ended_ns, failure))?;
        self.peer = Some(connection.peer());
        self.failures = 0;
        self.failure = RoundFailure::PENDING;
        Ok(connection)
    }

    fn back_off(&mut self, now_ns: u64, failure: RoundFailure) -> RoundFailure {
        self.retry_at_ns = now_ns.saturating_add(clock::to_ns(self.backoff.delay(self.failures)));
        self.failures = self.failures.saturating_add(1);
        self.failure = failure;
        failure
    }
}
