//! Nodes for tests, among them a fake member. Its limiter is real, and the test decides when its only
//! peer acknowledges.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster::PeerState;
use limiter::internals::{
    Conditions, Members, RoundTrip, ShareConfig, View, ViewMember, member_id,
};
use limiter::{
    Answer, Decision, Freshness, Limit, Limiter, Plan, Quota, Rate, Request, StoreConfig, Ticket,
    Unmatched,
};
use tokio::sync::Notify;
use wire::RequestWriter;

use super::engine::Engine;
use super::labels::{CheckOutcome, ListenerFault, ListenerKind};
use super::member_report::{MemberReport, MemberTimes};
use super::{Node, NodeReadiness};

/// The fixed time at which these tests run.
pub const NOW_NS: u64 = 1_000_000_000_000;

/// The time of a runtime whose clock is paused.
#[expect(clippy::disallowed_methods, reason = "the virtual time of a test")]
pub fn virtual_now() -> tokio::time::Instant {
    tokio::time::Instant::now()
}

/// Nodes for the tests of every module.
impl Node {
    /// A node with one limit, `per-key`: `burst` units and one more each hour.
    pub fn with_burst(burst: u64) -> Arc<Self> {
        let rate = Rate { count: 1, period_ns: 3_600 * 1_000_000_000 };
        Self::with_quota(Quota::TokenBucket { rate, burst })
    }

    /// All counters of `listener` and of the limiter, for comparisons between nodes.
    pub fn counted(&self, listener: ListenerKind) -> impl std::fmt::Debug + PartialEq {
        let checks = CheckOutcome::ALL.map(|it| self.counters.checks(listener, it));
        let faults = ListenerFault::ALL.map(|it| self.counters.faults(listener, it));
        let short_waits = self.counters.short_waits(listener);
        (self.counters.frames(listener), checks, faults, short_waits, self.limiter().counts())
    }

    /// A node with one limit, `per-key`.
    pub fn with_quota(quota: Quota) -> Arc<Self> {
        let limit = Limit::new("per-key", quota);
        let plan = Plan::compile(vec![limit], Unmatched::Allow);
        let store = StoreConfig::new(1 << 20, [7; 16]);
        let limiter = Limiter::new(plan.expect("a valid limit"), store);
        let engine = Engine::Standalone(Box::new(limiter));
        Arc::new(Self::new("test".to_owned(), Vec::new(), engine))
    }
}

/// One of two members that reach each other.
#[derive(Debug)]
pub struct Scripted {
    limiter: Limiter,
    is_ready: AtomicBool,
    woken: Notify,
}

impl Scripted {
    /// Builds a node with one limit, `per-key`. An idle key may spend half of `burst` without
    /// waiting.
    pub fn node(burst: u64) -> (Arc<Node>, Arc<Self>) {
        let rate = Rate { count: 1, period_ns: 3_600 * 1_000_000_000 };
        let limit = Limit::new("per-key", Quota::TokenBucket { rate, burst });
        let plan = Plan::compile(vec![limit], Unmatched::Allow).expect("a valid limit");
        let store = StoreConfig::new(1 << 20, [7; 16]);
        let member = |index, name| ViewMember { index, id: Some(member_id(name)) };
        let view = View {
            members: vec![member(0, "a"), member(1, "b")],
            me: 0,
            reachable: Members::only(0).with(1),
            isolated: false,
        };
        let share = ShareConfig { sync_interval_ns: 200_000_000, view };
        let limiter = Limiter::new_member(plan, store, share);
        let scripted =
            Arc::new(Self { limiter, is_ready: AtomicBool::new(true), woken: Notify::new() });
        let engine = Engine::Scripted(Arc::clone(&scripted));
        let node = Node::new("test".to_owned(), Vec::new(), engine);
        node.set_readiness(NodeReadiness::Ready);
        (Arc::new(node), scripted)
    }

    pub(super) fn limiter(&self) -> &Limiter {
        &self.limiter
    }

    pub(super) fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }

    /// Decides whether the member has the usage of its cluster.
    pub fn set_ready(&self, is_ready: bool) {
        self.is_ready.store(is_ready, Ordering::Relaxed);
    }

    /// Moves the peer `ms` milliseconds away. This delays no acknowledgement.
    pub fn set_round_trip_ms(&self, ms: u64) {
        let ns = ms * 1_000_000;
        self.limiter.sync_state().conditions.store(Conditions {
            round_trip: RoundTrip { least_ns: ns, smoothed_ns: ns },
            ..Conditions::default()
        });
    }

    /// Spends the share of the idle `key`, so that its next checks are deferred.
    pub fn spend_share(&self, now_ns: u64, key: &[u8]) {
        let decide =
            |request| self.limiter.decide(now_ns, &request).expect("a valid check").verdict;
        let check = || Request::check(b"", key);
        let burst = decide(check().with_cost(0)).limit.expect("the limit counts");
        assert!(decide(check().with_cost(burst / 2)).allowed);
    }

    /// Makes the peer acknowledge all usage in flight.
    pub fn acknowledge(&self) {
        let mut deltas = Vec::new();
        self.limiter.replica().collect_early(NOW_NS, usize::MAX, &mut deltas);
        self.limiter.replica().acknowledged(NOW_NS, &deltas);
        self.woken.notify_waiters();
    }

    pub(super) fn await_decision(
        &self,
        ticket: Ticket,
        max_wait: Duration,
    ) -> impl Future<Output = Decision<'_>> {
        let mut guard = AbandonOnDrop { limiter: &self.limiter, ticket: Some(ticket) };
        async move {
            let deadline = tokio::time::sleep(max_wait);
            let mut deadline = std::pin::pin!(deadline);
            loop {
                let is_last = tokio::select! {
                    () = self.woken.notified() => false,
                    () = deadline.as_mut() => true,
                };
                let ticket = guard.ticket.take().expect("an undecided check has a ticket");
                if is_last {
                    return self.limiter.give_up(NOW_NS, ticket);
                }
                match self.limiter.retry(NOW_NS, ticket, false) {
                    Answer::Decided(decision) => return decision,
                    Answer::Held(again) => guard.ticket = Some(again),
                }
            }
        }
    }
}

/// Abandons a deferred check when its future is dropped.
struct AbandonOnDrop<'l> {
    limiter: &'l Limiter,
    ticket: Option<Ticket>,
}

impl Drop for AbandonOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.limiter.abandon(NOW_NS, ticket);
        }
    }
}

/// A peer, missing for 20 s if it is not linked.
pub fn peer(name: Option<&str>, state: PeerState) -> cluster::PeerStatus {
    let is_linked = matches!(state, PeerState::Linked | PeerState::Counted);
    let mut peer = cluster::PeerStatus::default();
    peer.name = name.map(ToOwned::to_owned);
    peer.region = "eu".into();
    peer.state = state;
    peer.incarnation = 5;
    peer.synced = true;
    peer.heard_ms = is_linked.then_some(12);
    peer.missing_ms = (!is_linked).then_some(20_000);
    peer.unacknowledged = 1;
    peer.lag_ms = 3;
    peer.rtt_us = Some(400);
    peer.skew_ms = Some(-7);
    peer.linked_skew_ms = Some(-8);
    peer.differing_limits = vec!["per-key".into()];
    peer.unknown_there = vec!["login".into()];
    peer.unknown_here = 1;
    peer.least_rtt_us = Some(300);
    peer.late_percent = Some(2);
    peer
}

/// The status of node `b` in a cluster of three: `a` is reachable and `c` is missing.
pub fn sample() -> MemberReport {
    let mut cluster = cluster::Status::default();
    cluster.node = "b".into();
    cluster.cluster = "edge".into();
    cluster.region = "eu".into();
    cluster.incarnation = 0xab;
    cluster.members = 3;
    cluster.reached = 2;
    cluster.readiness = cluster::Readiness::Ready;
    cluster.freshness = Freshness::Split;
    cluster.peers = vec![peer(Some("a"), PeerState::Counted), peer(Some("c"), PeerState::Missing)];
    cluster.deferred = 2;
    cluster.sampling_weight = 1;
    cluster.counts.splits = 1;
    cluster.counts.deferrals_refused = 3;
    let expiry = member::tls::Expiry::from_report(1_800_000_000, 1_797_408_000);
    let mut status = member::Status::new(cluster, ([127, 0, 0, 1], 7401).into(), expiry);
    status.transport.authority = 3;
    status.unresolved = vec![("edge-9:7401".into(), "no such name".into())];
    status.deferrals_refused = 4;
    MemberReport {
        status,
        times: MemberTimes {
            forget_after_ns: 60_000_000_000,
            sync_interval_ns: 200_000_000,
            failure_timeout_ns: 500_000_000,
        },
        round_trip: RoundTrip { least_ns: 300_000, smoothed_ns: 400_000 },
    }
}

/// Builds a frame of `checks` checks of `key`, each with a `max_wait` of one second. A
/// [`Scripted::node`] with a burst of ten admits five at once and defers the sixth.
pub fn deferrable_frame(id: u64, key: &str, checks: usize) -> Vec<u8> {
    let mut frame = Vec::new();
    let mut writer = RequestWriter::new(&mut frame, id);
    for _ in 0..checks {
        let check = Request::check(b"GET /", key.as_bytes());
        writer.check(&check, Some(1_000_000)).expect("the checks fit in a frame");
    }
    writer.finish();
    frame
}
