//! The state that all listeners share, and the calls through which their requests enter.
//!
//! | request | file |
//! |---|---|
//! | a check, or several that are decided together | `check.rs` |
//! | a batch of independent checks | `batch.rs` |
//! | a request that a gateway forwards, or the report of its response | `forwarded.rs` |
//! | a reservation or its settlement | `reservation.rs` |
//! | an operator command | `operation.rs` or `blocks.rs`, once [`access`] has authenticated it |
//! | a report of the whole fleet | `queries.rs` asks the peers |
//! | a reload or a restart | [`reloads`] and [`restarts`] pass it to the daemon |
//!
//! The node owns no socket and spawns no task.

pub mod access;
pub mod ambiguous;
pub mod awaited;
mod batch;
mod blocks;
mod check;
pub mod counters;
pub mod engine;
pub mod evidence;
pub mod exact;
pub mod findings;
mod fleet_traffic;
pub mod forwarded;
pub mod headers;
pub mod histogram;
pub mod labels;
pub mod member_report;
pub(crate) mod odd_path;
mod operation;
pub mod overload;
mod queries;
mod readiness;
pub mod reloads;
pub(crate) mod reservation;
pub mod restarts;
mod roster;
#[cfg(any(test, feature = "scripted"))]
pub mod scripted;
mod skips;
pub mod slots;
mod submission;
pub mod sweep;
pub mod traffic;
mod undecided;
mod waiting;

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, Guard};
use config::LiveSettings;
use limiter::{Decision, Freshness, Limiter, Request, Wait};
use member::Member;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use self::access::{Access, CallerActivity};
use self::ambiguous::AmbiguousLog;
pub(crate) use self::check::wait_of;
use self::counters::ListenerCounters;
use self::engine::Engine;
use self::evidence::Evidence;
use self::exact::ExactState;
use self::findings::Finding;
use self::fleet_traffic::FleetTraffic;
pub use self::forwarded::GatewayAnswer;
use self::labels::{ListenerAddress, ListenerKind};
use self::member_report::MemberReport;
pub use self::operation::OperateError;
use self::operation::OperationCounters;
use self::overload::OverloadLog;
use self::queries::QueryRounds;
pub use self::readiness::{NodeReadiness, Startup};
use self::reloads::Reloads;
use self::reservation::SettlementCounters;
use self::restarts::Restarts;
use self::slots::GatewaySlots;
pub use self::submission::{BatchSubmission, Submission};
use self::sweep::ExpiryAlarm;
use self::traffic::TrafficLog;
pub use self::undecided::Undecided;
use self::waiting::BucketWaiters;
use crate::disk::audit::AuditHandle;
use crate::disk::storage::Storage;
use crate::host::clock::{self, BootClock};
use crate::host::log::ShownKey;

const LOG_TARGET: &str = "rlnode::node";

/// The shared state of a running node.
#[derive(Debug)]
pub struct Node {
    name: String,
    addresses: Vec<ListenerAddress>,
    engine: Engine,
    clock: BootClock,
    counters: ListenerCounters,
    waiting: BucketWaiters,
    started_ns: u64,
    ready_ns: OnceLock<u64>,
    readiness: AtomicU8,
    settings: ArcSwap<LiveSettings>,
    audit: Option<AuditHandle>,
    access: ArcSwap<Access>,
    access_changes: watch::Sender<()>,
    callers: CallerActivity,
    goaways: Notify,
    storage: Option<Storage>,
    restarts: Restarts,
    roster: Mutex<persist::denials::Roster>,
    operations: OperationCounters,
    settlements: SettlementCounters,
    expiries: ExpiryAlarm,
    reloads: Reloads,
    traffic: TrafficLog,
    fleet_traffic: FleetTraffic,
    overload: OverloadLog,
    ambiguous: AmbiguousLog,
    evidence: Evidence,
    gateway_slots: GatewaySlots,
    findings: Mutex<Vec<Finding>>,
    queries: QueryRounds,
    exact: ExactState,
    /// Hashes keys for the log. Its random secret never leaves the process.
    key_hasher: RandomState,
}

impl Node {
    /// Creates a starting node that will listen at `addresses`.
    pub fn new(name: String, addresses: Vec<ListenerAddress>, engine: Engine) -> Self {
        let clock = BootClock::new();
        let started_ns = clock.now_ns();
        let node = Self {
            name,
            addresses,
            engine,
            started_ns,
            ready_ns: OnceLock::new(),
            clock,
            counters: ListenerCounters::new(),
            waiting: BucketWaiters::default(),
            readiness: AtomicU8::new(NodeReadiness::Starting as u8),
            settings: ArcSwap::default(),
            audit: None,
            access: ArcSwap::default(),
            access_changes: watch::Sender::new(()),
            callers: CallerActivity::new(),
            goaways: Notify::new(),
            storage: None,
            restarts: Restarts::default(),
            roster: Mutex::default(),
            operations: OperationCounters::default(),
            settlements: SettlementCounters::default(),
            expiries: ExpiryAlarm::default(),
            reloads: Reloads::new(started_ns, clock::unix_ms()),
            traffic: TrafficLog::default(),
            fleet_traffic: FleetTraffic::default(),
            overload: OverloadLog::default(),
            ambiguous: AmbiguousLog::default(),
            evidence: Evidence::default(),
            gateway_slots: GatewaySlots::default(),
            findings: Mutex::default(),
            queries: QueryRounds::default(),
            exact: ExactState::default(),
            key_hasher: RandomState::new(),
        };
        node.refresh_clock();
        node.limiter().enable_top(started_ns);
        node.limiter().enable_denials(started_ns);
        node
    }

    /// Rereads the wall clock, for reported times and the limiter's windows. The daemon calls this
    /// every [`crate::host::clock::REFRESH`].
    pub fn refresh_clock(&self) {
        let (now_ns, unix_ns) = self.clock.refresh();
        self.limiter().follow_wall(now_ns, unix_ns);
    }

    /// Sets the audit that records the node's usage.
    #[must_use]
    pub fn with_audit(mut self, audit: Option<AuditHandle>) -> Self {
        self.audit = audit;
        self
    }

    /// Sets the storage of the node's usage.
    #[must_use]
    pub fn with_storage(mut self, storage: Option<Storage>) -> Self {
        self.storage = storage;
        self
    }

    /// The storage, if it is enabled.
    pub fn storage(&self) -> Option<&Storage> {
        self.storage.as_ref()
    }

    /// Each notification asks the oldest client of the frames over TCP to reconnect.
    pub fn goaways(&self) -> &Notify {
        &self.goaways
    }

    /// The requests for a restart, and their outcomes.
    pub fn restarts(&self) -> &Restarts {
        &self.restarts
    }

    /// The active settings. Do not keep the result across an `.await`.
    pub fn settings(&self) -> Guard<Arc<LiveSettings>> {
        self.settings.load()
    }

    /// Replaces the active settings.
    pub fn apply(&self, settings: LiveSettings) {
        self.evidence.awaited.replace(&settings);
        self.settings.store(Arc::new(settings));
    }

    /// The requests for a reload, and their outcomes.
    pub fn reloads(&self) -> &Reloads {
        &self.reloads
    }

    /// The counters of operator commands.
    pub fn operations(&self) -> &OperationCounters {
        &self.operations
    }

    /// The counts of settled reservations.
    pub fn settlements(&self) -> &SettlementCounters {
        &self.settlements
    }

    /// The alarm by which the sweep ends bans, key overrides and reservations.
    pub fn expiries(&self) -> &ExpiryAlarm {
        &self.expiries
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The addresses of the listeners.
    pub fn addresses(&self) -> &[ListenerAddress] {
        &self.addresses
    }

    /// The audit, if it is enabled.
    pub fn audit(&self) -> Option<&AuditHandle> {
        self.audit.as_ref()
    }

    /// What decides the checks.
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// What the checks have revealed about the gateway's setup.
    pub fn evidence(&self) -> &Evidence {
        &self.evidence
    }

    /// The recent traffic that the members have reported.
    pub fn fleet_traffic(&self) -> &FleetTraffic {
        &self.fleet_traffic
    }

    /// The node's part in the exact limits.
    pub fn exact(&self) -> &ExactState {
        &self.exact
    }

    /// The member, unless the node is standalone.
    pub fn member(&self) -> Option<&Member> {
        self.engine.member()
    }

    /// Fetches the member's current report, unless the node is standalone.
    pub async fn member_report(&self) -> Option<MemberReport> {
        self.engine.report().await
    }

    /// The limiter.
    pub fn limiter(&self) -> &Limiter {
        self.engine.limiter()
    }

    /// The clock.
    pub fn clock(&self) -> &BootClock {
        &self.clock
    }

    /// The counters of all listeners.
    pub fn counters(&self) -> &ListenerCounters {
        &self.counters
    }

    /// The number of deferred checks per bucket.
    pub fn waiting(&self) -> &BucketWaiters {
        &self.waiting
    }

    /// Nanoseconds since the node started.
    pub fn uptime_ns(&self) -> u64 {
        self.clock.now_ns().saturating_sub(self.started_ns)
    }

    /// The Unix time of the start in seconds, rounded up, according to the current wall clock.
    pub fn started_unix_s(&self) -> u64 {
        self.clock
            .unix_ms(self.started_ns, Wait::ZERO)
            .expect("a zero wait is finite")
            .div_ceil(1_000)
    }

    /// Returns the age of the active limits in nanoseconds, and the Unix time of their activation
    /// in seconds, rounded up, according to the current wall clock.
    pub fn limits_since(&self) -> (u64, u64) {
        let at_ns = self.reloads.activated_ns();
        let unix_s =
            self.clock.unix_ms(at_ns, Wait::ZERO).expect("a zero wait is finite").div_ceil(1_000);
        (self.clock.now_ns().saturating_sub(at_ns), unix_s)
    }

    /// How current the node's view of the cluster's usage is.
    pub fn freshness(&self) -> Freshness {
        self.limiter().freshness().0
    }

    /// Whether clients should send checks to the node.
    pub fn readiness(&self) -> NodeReadiness {
        match self.readiness.load(Ordering::Acquire) {
            0 => NodeReadiness::Starting,
            1 if self.engine.is_ready() => NodeReadiness::Ready,
            1 => NodeReadiness::Starting,
            _ => NodeReadiness::Stopping,
        }
    }

    /// Sets the readiness. A node still reports `Starting` until it has the cluster's usage.
    pub fn set_readiness(&self, readiness: NodeReadiness) {
        self.readiness.store(readiness as u8, Ordering::Release);
    }

    /// Logs a denial.
    pub(crate) fn log_denial(&self, listener: ListenerKind, decision: &Decision<'_>, key: &[u8]) {
        tracing::debug!(
            target: LOG_TARGET,
            door = listener.as_str(),
            limit = decision.verdict.limit_name,
            reason = decision.verdict.reason.as_str(),
            key = %self.logged_key(&Request::check(b"", key)),
            "denied"
        );
    }

    /// Copies `key` if [`Self::log_denial`] will need it.
    pub(crate) fn key_for_log(key: &[u8]) -> Vec<u8> {
        if tracing::enabled!(target: LOG_TARGET, tracing::Level::DEBUG) {
            key.to_vec()
        } else {
            Vec::new()
        }
    }

    /// The key of `request` for the log. Not even `show_keys` shows a credential.
    fn logged_key(&self, request: &Request<'_>) -> String {
        let is_secret = self.limiter().plan().has_secret_key(request);
        self.shown_key(&self.limiter().mask_if(is_secret, request.key)).to_string()
    }

    /// `key` as logs may show it.
    fn shown_key<'k>(&self, key: &'k [u8]) -> ShownKey<'k> {
        if self.settings().show_keys {
            ShownKey::Text(key)
        } else {
            ShownKey::Hash(self.key_hasher.hash_one(key))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use config::wait::{DEFAULT_MAX_WAIT, MAX_WAIT_MAX};
    use limiter::Reason;

    use super::*;
    use crate::node::labels::{CheckOutcome, ListenerFault};
    use crate::node::scripted::{NOW_NS, Scripted};

    fn check() -> Request<'static> {
        Request::check(b"GET /", b"alice")
    }

    #[test]
    fn a_denial_says_why_and_when() {
        let node = Node::with_burst(1);
        node.decide(NOW_NS, &check(), ListenerKind::Http).expect("a valid request");
        let denied = node.decide(NOW_NS, &check(), ListenerKind::Http).expect("a valid request");
        assert_eq!(denied.verdict.reason, Reason::Limit);
        assert_eq!(denied.verdict.retry_after.to_secs(), Some(3_600));
    }

    #[test]
    fn windows_align_with_the_wall_clock() {
        const DAY_MS: u64 = 86_400_000;
        let window = limiter::Window::Period(DAY_MS * 1_000_000);
        let node = Node::with_quota(limiter::Quota::FixedWindow { limit: 1, window });
        let now_ns = node.clock().now_ns();
        node.decide(now_ns, &check(), ListenerKind::Http).expect("a valid request");
        let denied =
            node.decide(now_ns, &check(), ListenerKind::Http).expect("a valid request").verdict;
        assert_eq!(denied.reason, Reason::Limit);
        // The window resets at midnight UTC.
        let at_ms = node.clock().unix_ms(now_ns, denied.retry_after).expect("a wait");
        assert_eq!(at_ms % DAY_MS, 0, "{at_ms}");
        assert_eq!(denied.window.to_ms(), Some(DAY_MS));
    }

    /// Stored and replicated bans depend on it.
    #[test]
    fn the_mask_of_a_value_is_frozen() {
        let mask = Node::with_burst(1).limiter().mask_if(true, b"alice");
        assert_eq!(String::from_utf8_lossy(&mask), "masked-d879babd1ce2d23e");
    }

    #[test]
    fn logs_show_a_key_only_if_they_may() {
        let node = Node::with_burst(1);
        let shown = node.shown_key(b"alice").to_string();
        assert!(shown.starts_with('#') && !shown.contains("alice"), "{shown}");
        assert_eq!(shown, node.shown_key(b"alice").to_string());
        assert_ne!(shown, node.shown_key(b"bob").to_string());
    }

    #[tokio::test]
    async fn a_deferred_check_is_counted_only_when_it_is_decided() {
        let (node, peer) = Scripted::node(10);
        let submit =
            |wait| node.submit(NOW_NS, &check(), ListenerKind::Udp, wait).expect("a valid request");
        for _ in 0..5 {
            assert!(matches!(submit(None), Submission::Decided(it) if it.verdict.allowed));
        }
        let Submission::Deferred(deferred) = submit(None) else { panic!("more than its share") };
        let allowed = || node.counters().checks(ListenerKind::Udp, CheckOutcome::Allowed);
        assert_eq!(allowed(), 5);
        peer.acknowledge();
        let (decision, ()) = tokio::join!(deferred, async {
            tokio::task::yield_now().await;
            peer.acknowledge();
        });
        assert!(decision.verdict.allowed, "{decision:?}");
        assert_eq!(allowed(), 6);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deferred_check_is_denied_after_max_wait_and_a_wait_of_0_defers_nothing() {
        let (node, _peer) = Scripted::node(10);
        let submit =
            |wait| node.submit(NOW_NS, &check(), ListenerKind::Udp, wait).expect("a valid request");
        for _ in 0..5 {
            submit(None);
        }
        assert!(
            matches!(submit(Some(Duration::ZERO)), Submission::Decided(it) if !it.verdict.allowed)
        );
        for wait in [None, Some(Duration::from_millis(1)), Some(Duration::from_secs(3_600))] {
            let Submission::Deferred(deferred) = submit(wait) else {
                panic!("the check should be deferred")
            };
            let bound = wait.unwrap_or(DEFAULT_MAX_WAIT).min(MAX_WAIT_MAX);
            let bound = bound + Duration::from_millis(2);
            let decision = tokio::time::timeout(bound, deferred).await.expect("within its wait");
            assert_eq!(decision.verdict.reason, Reason::Share);
        }
        assert_eq!(node.counters().checks(ListenerKind::Udp, CheckOutcome::Denied), 4);
    }

    #[tokio::test]
    async fn a_caller_that_goes_away_is_counted_and_nothing_is_spent_for_it() {
        let (node, peer) = Scripted::node(10);
        let submit =
            || node.submit(NOW_NS, &check(), ListenerKind::Udp, None).expect("a valid request");
        for _ in 0..5 {
            submit();
        }
        let Submission::Deferred(deferred) = submit() else { panic!("more than its share") };
        drop(deferred);
        peer.acknowledge();
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::Gone), 1);
        assert_eq!(node.counters().checks(ListenerKind::Udp, CheckOutcome::Error), 1);
        assert_eq!(node.limiter().counts().rules[0].units, 5);
    }

    #[test]
    fn a_node_that_starts_decides_nothing() {
        let (node, peer) = Scripted::node(10);
        assert_eq!(node.readiness(), NodeReadiness::Ready);
        peer.set_ready(false);
        assert_eq!(node.readiness(), NodeReadiness::Starting);
        let submitted = node.submit(NOW_NS, &check(), ListenerKind::Udp, None);
        assert_eq!(submitted.err(), Some(Undecided::Starting));
        assert_eq!(node.counters().faults(ListenerKind::Udp, ListenerFault::Starting), 1);
        assert_eq!(node.limiter().counts().rules[0].units, 0);
    }
}
