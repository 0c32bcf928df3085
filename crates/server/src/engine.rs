//! The engine that decides checks: a standalone limiter, or a member of a cluster.

use std::fmt;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::time::Duration;

use config::ClusterConfig;
use config::ceiling::ClusterProfile;
use limiter::{
    Answer, Decision, Limiter, Operated, Operation, OperationError, Request, RequestError,
    ReservationId, ReserveAnswer, ReserveOptions, ReserveTicket, Reserved, RoundTrip, Settled,
    Settlement, Ticket, TogetherAnswer, TogetherTicket,
};
use member::tls::Credentials;
use member::{ForgetFailure, Member, RenewError, Restored};

use crate::refusals::{PeerRefusals, TransportRefusals};

/// How long to wait for a fresh status from the replication thread before using its last one.
/// Monitoring needs an answer most when that thread is stuck.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// The decision of a deferred check. Dropping the future cancels the check and spends nothing.
pub type DeferredDecision<'n> = Pin<Box<dyn Future<Output = Decision<'n>> + Send + 'n>>;

/// A member's report on its cluster.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    /// The node and its peers as it sees them.
    pub cluster: cluster::Status,
    /// Connections that were refused.
    pub refusals: PeerRefusals,
    /// The times that it was started with.
    pub times: MemberTimes,
    /// The round trip to the slowest reachable peer.
    pub round_trip: RoundTrip,
    /// Checks that could not be deferred because the channel to the replication thread was full.
    /// `cluster` counts those that the thread itself refused.
    pub deferrals_refused_early: u64,
    /// When this node's certificate expires, in seconds of Unix time.
    pub certificate_ends_s: i64,
    /// The entries of `peers` that do not resolve, each with the reason.
    pub unresolved: Vec<(String, String)>,
    /// The reason why the node cannot become ready, and what to do about it, if there is one.
    pub kept_out: Option<String>,
}

impl MemberStatus {
    fn new(status: &member::Status, round_trip: RoundTrip, times: MemberTimes) -> Self {
        let transport = &status.transport;
        let early = TransportRefusals {
            authority: transport.authority,
            protocol: transport.protocol,
            malformed: transport.malformed,
        };
        Self {
            cluster: status.cluster.clone(),
            refusals: PeerRefusals::new(&status.cluster.counts, early),
            times,
            round_trip,
            deferrals_refused_early: status.holds_refused,
            certificate_ends_s: status.certificate_expiry.unix_s,
            unresolved: status.unresolved.clone(),
            kept_out: status.kept_out.clone(),
        }
    }

    /// Returns the properties of the cluster that a limit's ceiling depends on.
    pub fn cluster_profile(&self) -> ClusterProfile {
        ClusterProfile {
            members: self.cluster.members,
            sync_interval_ns: self.times.sync_interval_ns,
            round_trip_us: (self.cluster.reached > 1)
                .then_some(self.round_trip.smoothed_ns / 1_000),
        }
    }

    /// The total of checks that could not be deferred because too many were waiting.
    pub fn deferrals_refused(&self) -> u64 {
        self.deferrals_refused_early.saturating_add(self.cluster.counts.holds_refused)
    }
}

/// The times that a member was started with.
#[derive(Clone, Copy, Debug)]
pub struct MemberTimes {
    /// How long a peer may be missing before it is forgotten, in nanoseconds.
    pub forget_after_ns: u64,
    /// The same for an isolated group, if it forgets at all.
    pub forget_isolated_after_ns: Option<u64>,
    /// The time between two sync rounds, in nanoseconds.
    pub sync_interval_ns: u64,
    /// How long a peer may be silent before it is lost, in nanoseconds.
    pub failure_timeout_ns: u64,
}

impl From<&ClusterConfig> for MemberTimes {
    fn from(cluster: &ClusterConfig) -> Self {
        let to_ns = |time: Duration| u64::try_from(time.as_nanos()).expect("a week at most");
        Self {
            forget_after_ns: to_ns(cluster.member.forget_after),
            forget_isolated_after_ns: cluster.forget_isolated_after.map(to_ns),
            sync_interval_ns: cluster.sync_interval_ns(),
            failure_timeout_ns: to_ns(cluster.failure_timeout),
        }
    }
}

/// Why a member was not forgotten. Nothing is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForgetMemberError {
    /// The node is in no cluster.
    Standalone,
    /// The member refused the command.
    Refused(ForgetFailure),
}

impl fmt::Display for ForgetMemberError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Standalone => f.write_str("this node is in no cluster"),
            Self::Refused(why) => why.fmt(f),
        }
    }
}

impl std::error::Error for ForgetMemberError {}

/// Decides the checks of a node.
#[derive(Debug)]
pub enum Engine {
    /// A standalone limiter, which never defers a check.
    Standalone(Box<Limiter>),
    /// A member of a cluster.
    Member {
        /// The member.
        member: Member,
        /// Its settings, for the status.
        times: MemberTimes,
    },
    /// A member whose peer a test controls.
    #[cfg(test)]
    Scripted(std::sync::Arc<crate::scripted::Scripted>),
}

impl Engine {
    /// The limiter.
    pub fn limiter(&self) -> &Limiter {
        match self {
            Self::Standalone(limiter) => limiter,
            Self::Member { member, .. } => member.limiter(),
            #[cfg(test)]
            Self::Scripted(scripted) => scripted.limiter(),
        }
    }

    /// Whether the engine has the usage that it needs to decide checks.
    pub fn is_ready(&self) -> bool {
        match self {
            Self::Standalone(_) => true,
            Self::Member { member, .. } => member.has_started(),
            #[cfg(test)]
            Self::Scripted(scripted) => scripted.is_ready(),
        }
    }

    /// Waits until the engine is ready, or can no longer become ready.
    pub async fn started(&self) {
        if let Self::Member { member, .. } = self {
            member.ready().await;
        }
    }

    /// Waits until the replication thread stops unexpectedly. Never completes on a standalone node.
    pub async fn failed(&self) {
        match self.member() {
            Some(member) => member.stopped().await,
            None => std::future::pending().await,
        }
    }

    /// The address on which the node listens for peers. `None` means that it is standalone.
    pub fn peer_address(&self) -> Option<SocketAddr> {
        self.member().map(|member| member.status().listen)
    }

    /// The cached cluster status, up to 200 ms old. `None` means that the node is standalone.
    pub fn cluster_status(&self) -> Option<cluster::Status> {
        self.member().map(|member| member.status().cluster.clone())
    }

    /// When the member's certificate expires, in seconds of Unix time.
    pub fn certificate_ends_s(&self) -> Option<i64> {
        self.member().map(|member| member.status().certificate_expiry.unix_s)
    }

    /// Lets the member, if any, join its cluster.
    pub fn resume(&self, restored: Restored) {
        if let Some(member) = self.member() {
            member.resume(restored);
        }
    }

    /// Whether the node is a member whose cluster may lack some of its usage.
    pub fn has_unshared_usage(&self) -> bool {
        self.member().is_some_and(Member::has_unshared_usage)
    }

    /// Replaces the member's credentials. Does nothing on a standalone node.
    ///
    /// # Errors
    /// See [`RenewError`]; nothing is changed.
    pub async fn renew(&self, credentials: Credentials) -> Result<(), RenewError> {
        match self.member() {
            Some(member) => member.renew(credentials).await,
            None => Ok(()),
        }
    }

    pub(crate) fn trust(&self) -> Option<member::tls::TlsTrust> {
        self.member().map(Member::trust)
    }

    fn member(&self) -> Option<&Member> {
        match self {
            Self::Member { member, .. } => Some(member),
            Self::Standalone(_) => None,
            #[cfg(test)]
            Self::Scripted(_) => None,
        }
    }

    /// Leaves the cluster, if any, after a last exchange of usage. This takes about a second at
    /// most.
    pub async fn leave(&self) {
        if let Some(member) = self.member() {
            member.leave().await;
        }
    }

    /// Removes the missing member `name` from the cluster, and returns how many members remain.
    ///
    /// # Errors
    /// See [`ForgetMemberError`]; nothing is changed.
    pub async fn forget(&self, name: &str) -> Result<usize, ForgetMemberError> {
        let member = self.member().ok_or(ForgetMemberError::Standalone)?;
        member.forget(name).await.map_err(ForgetMemberError::Refused)?;
        Ok(member.status_now().await.cluster.members)
    }

    /// Applies an operator command at `now_ns` and replicates it.
    ///
    /// # Errors
    /// See [`OperationError`]; nothing is changed.
    pub async fn operate(
        &self,
        now_ns: u64,
        operation: &Operation<'_>,
    ) -> Result<Operated, OperationError> {
        match self {
            Self::Standalone(limiter) => limiter.operate(now_ns, operation),
            Self::Member { member, .. } => member.operate(now_ns, operation).await,
            #[cfg(test)]
            Self::Scripted(scripted) => scripted.limiter().operate(now_ns, operation),
        }
    }

    /// Replaces the list of peer addresses. Does nothing on a standalone node.
    pub async fn set_peers(&self, peers: Vec<String>) {
        if let Some(member) = self.member() {
            // A member that has left needs no peers.
            let _is_member = member.set_peers(peers).await;
        }
    }

    /// Fetches the member's current status. `None` means that the node is standalone.
    pub async fn member_status(&self) -> Option<MemberStatus> {
        match self {
            Self::Standalone(_) => None,
            Self::Member { member, times } => {
                let now = tokio::time::timeout(STATUS_TIMEOUT, member.status_now()).await;
                let status = now.unwrap_or_else(|_| member.status());
                Some(MemberStatus::new(&status, member.round_trip(), *times))
            }
            #[cfg(test)]
            Self::Scripted(_) => Some(crate::scripted::sample()),
        }
    }

    /// See [`Member::wait_needed`]. A standalone node needs no wait.
    #[inline]
    pub fn wait_needed(&self) -> Duration {
        match self {
            Self::Standalone(_) => Duration::ZERO,
            Self::Member { member, .. } => member.wait_needed(),
            #[cfg(test)]
            Self::Scripted(scripted) => scripted.wait_needed(),
        }
    }

    /// Whether a check that allows `max_wait` should be deferred. See [`Member::may_defer`].
    #[inline]
    pub fn may_defer(&self, max_wait: Duration) -> bool {
        match self {
            Self::Standalone(_) => false,
            Self::Member { member, .. } => member.may_defer(max_wait),
            #[cfg(test)]
            Self::Scripted(scripted) => scripted.may_defer(max_wait),
        }
    }

    /// See [`Member::end_waits`]. Does nothing on a standalone node.
    pub fn end_waits(&self) {
        if let Some(member) = self.member() {
            member.end_waits();
        }
    }

    /// Decides `request` at `now_ns`, or defers it if `may_defer` is set and the peers must
    /// acknowledge first.
    ///
    /// # Errors
    /// The request exceeds a bound; nothing is changed.
    pub fn check(
        &self,
        now_ns: u64,
        request: &Request<'_>,
        may_defer: bool,
    ) -> Result<Answer<'_>, RequestError> {
        match self {
            Self::Standalone(limiter) => limiter.check(now_ns, request, false),
            Self::Member { member, .. } => member.check(now_ns, request, may_defer),
            #[cfg(test)]
            Self::Scripted(scripted) => scripted.limiter().check(now_ns, request, may_defer),
        }
    }

    /// Like [`Engine::check`], for each of `requests` in order. [`Limiter::check_batch`] describes
    /// the callbacks.
    pub fn check_batch<'e>(
        &'e self,
        now_ns: u64,
        requests: &[Request<'_>],
        may_defer: impl Fn(usize) -> bool,
        answer: impl FnMut(usize, Result<Answer<'e>, RequestError>) -> ControlFlow<()>,
    ) {
        match self {
            Self::Standalone(limiter) => limiter.check_batch(now_ns, requests, |_| false, answer),
            Self::Member { member, .. } => member.check_batch(now_ns, requests, may_defer, answer),
            #[cfg(test)]
            Self::Scripted(it) => it.limiter().check_batch(now_ns, requests, may_defer, answer),
        }
    }

    /// Like [`Engine::check`], for several checks of which all pass or none.
    ///
    /// # Errors
    /// A request exceeds a bound; nothing is changed.
    pub fn check_together(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        may_defer: bool,
    ) -> Result<TogetherAnswer<'_>, RequestError> {
        match self.member() {
            Some(member) => member.begin_together(now_ns, requests, may_defer),
            None => self.limiter().check_together(now_ns, requests, false),
        }
    }

    /// Waits up to `max_wait` for the decisions of checks that were deferred together.
    pub(crate) fn await_together(
        &self,
        ticket: TogetherTicket,
        max_wait: Duration,
    ) -> impl Future<Output = Vec<Decision<'_>>> + Send {
        self.member().expect("only a member defers checks").await_together(ticket, max_wait)
    }

    /// Like [`Engine::check`], for a reservation.
    ///
    /// # Errors
    /// A request exceeds a bound; nothing is changed.
    pub fn check_reserve(
        &self,
        now_ns: u64,
        requests: &[Request<'_>],
        options: &ReserveOptions<'_>,
        may_defer: bool,
    ) -> Result<ReserveAnswer<'_>, RequestError> {
        match self.member() {
            Some(member) => member.check_reserve(now_ns, requests, options, may_defer),
            None => self.limiter().check_reserve(now_ns, requests, options, false),
        }
    }

    /// Waits up to `max_wait` for the decision of a deferred reservation.
    pub(crate) fn await_reserve(
        &self,
        ticket: ReserveTicket,
        max_wait: Duration,
    ) -> impl Future<Output = Reserved<'_>> + Send {
        self.member().expect("only a member defers a reservation").await_reserve(ticket, max_wait)
    }

    /// Commits, releases or renews a reservation.
    ///
    /// # Errors
    /// A cost is invalid; nothing is changed.
    pub fn settle_reservation(
        &self,
        now_ns: u64,
        id: ReservationId,
        settlement: &Settlement<'_>,
    ) -> Result<Settled, RequestError> {
        match self.member() {
            Some(member) => member.settle_reservation_at(now_ns, id, settlement),
            None => self.limiter().settle_reservation(now_ns, id, settlement),
        }
    }

    /// Waits up to `max_wait` for the decision of a deferred check.
    pub fn settle(&self, now_ns: u64, ticket: Ticket, max_wait: Duration) -> DeferredDecision<'_> {
        match self {
            // A standalone limiter has no peers to wait for.
            Self::Standalone(limiter) => {
                Box::pin(std::future::ready(limiter.give_up(now_ns, ticket)))
            }
            Self::Member { member, .. } => Box::pin(member.settle(ticket, max_wait)),
            #[cfg(test)]
            Self::Scripted(scripted) => Box::pin(scripted.settle(now_ns, ticket, max_wait)),
        }
    }
}
