//! The way in: what the cluster tells all buckets about its present state.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use crate::model::{Freshness, RoundTrip, Wait};

/// How long an inherited view lasts. A join usually takes less than half of this.
const INHERITED_VIEW_NS: u64 = 2_000_000_000;

/// The state of a node's links and flushes. All times are in nanoseconds.
///
/// The group of reachable members is not among them, because a change of it moves usage, and so
/// reaches the shards in turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// The time of the next sync round.
    pub next_round_ns: u64,
    /// The earliest time of the next early flush.
    pub early_from_ns: u64,
    /// How long a peer may withhold an acknowledgement that no check awaits.
    pub ack_delay_ns: u64,
    /// The round trip to the slowest reachable peer.
    pub round_trip: RoundTrip,
    /// How many late peers lack usage that no longer occupies this node's shares.
    pub skipped_peers: usize,
    /// The peers are behind with this node's deltas. New keys then wait for the sync round, unless
    /// a deferred check needs their flush, and limits with an overdraft can do without hot buckets.
    pub is_congested: bool,
    /// A sync round is far behind, here or at a peer.
    pub is_saturated: bool,
    /// The cluster is whole and has time to spare, so buckets may propose advisory flushes.
    pub takes_advice: bool,
    /// After this time the sync thread counts as stalled, and the node decides as if it reached no
    /// peer.
    pub alive_until_ns: u64,
    /// Until this time, every member counts as linked. One that is not reachable yet is then only late.
    pub linked_until_ns: u64,
    /// The node has stalled, and is isolated unless it hears its peers again.
    pub may_be_isolated: bool,
    /// Until this time, a majority surely counts this node as reachable.
    pub connected_until_ns: u64,
    /// When the missing members are expected to be back or forgotten, or `u64::MAX` for never.
    pub whole_at_ns: u64,
    /// The freshness that decisions report.
    pub freshness: Freshness,
    /// The age of the peers' usage that decisions report, in milliseconds.
    pub stale_ms: u64,
}

impl Default for Conditions {
    /// A starting node that never stalls, and whose peers answer at once.
    fn default() -> Self {
        Self {
            next_round_ns: 0,
            early_from_ns: 0,
            ack_delay_ns: 0,
            round_trip: RoundTrip::default(),
            skipped_peers: 0,
            is_congested: false,
            is_saturated: false,
            takes_advice: false,
            alive_until_ns: u64::MAX,
            linked_until_ns: 0,
            may_be_isolated: false,
            connected_until_ns: u64::MAX,
            whole_at_ns: u64::MAX,
            freshness: Freshness::Starting,
            stale_ms: 0,
        }
    }
}

/// The latest [`Conditions`], which checks read without a lock. A check may see some fields of one
/// value and some of the next, so no rule may rely on two of them together.
#[derive(Debug, Default)]
pub struct SharedConditions {
    pub(super) sync_interval_ns: u64,
    next_round_ns: AtomicU64,
    early_from_ns: AtomicU64,
    ack_delay_ns: AtomicU64,
    least_ns: AtomicU64,
    smoothed_ns: AtomicU64,
    skipped_peers: AtomicUsize,
    is_congested: AtomicBool,
    takes_advice: AtomicBool,
    alive_until_ns: AtomicU64,
    linked_until_ns: AtomicU64,
    may_be_isolated: AtomicBool,
    connected_until_ns: AtomicU64,
    whole_at_ns: AtomicU64,
    /// The freshness in the upper half, and `stale_ms` in the lower.
    freshness: AtomicU64,
    /// The inherited view is no part of [`Conditions`], because it begins before the sync thread runs.
    inherited_until_ns: AtomicU64,
    inherited_missing: AtomicUsize,
}

impl SharedConditions {
    pub(super) fn new(sync_interval_ns: u64) -> Self {
        let shared = Self { sync_interval_ns, ..Self::default() };
        shared.store(Conditions::default());
        shared
    }

    /// Replaces the conditions.
    pub fn store(&self, new: Conditions) {
        self.next_round_ns.store(new.next_round_ns, Ordering::Relaxed);
        self.early_from_ns.store(new.early_from_ns, Ordering::Relaxed);
        self.ack_delay_ns.store(new.ack_delay_ns, Ordering::Relaxed);
        self.least_ns.store(new.round_trip.least_ns, Ordering::Relaxed);
        self.smoothed_ns.store(new.round_trip.smoothed_ns, Ordering::Relaxed);
        self.skipped_peers.store(new.skipped_peers, Ordering::Relaxed);
        self.is_congested.store(new.is_congested, Ordering::Relaxed);
        self.takes_advice.store(new.takes_advice, Ordering::Relaxed);
        self.alive_until_ns.store(new.alive_until_ns, Ordering::Release);
        self.linked_until_ns.store(new.linked_until_ns, Ordering::Relaxed);
        self.may_be_isolated.store(new.may_be_isolated, Ordering::Relaxed);
        self.connected_until_ns.store(new.connected_until_ns, Ordering::Relaxed);
        self.whole_at_ns.store(new.whole_at_ns, Ordering::Relaxed);
        let stale_ms = new.stale_ms.min(u32::MAX.into());
        self.freshness.store((new.freshness as u64) << 32 | stale_ms, Ordering::Relaxed);
    }

    /// Lets the new process of a restart go on with the view of the old one, for two seconds at most.
    /// The old one could not reach `missing` members, and must not have been isolated.
    pub fn inherit_view(&self, now_ns: u64, missing: usize) {
        self.inherited_missing.store(missing, Ordering::Relaxed);
        self.inherited_until_ns.store(now_ns.saturating_add(INHERITED_VIEW_NS), Ordering::Release);
    }

    /// Ends the inherited view, if there is one.
    pub fn end_inherited_view(&self) {
        self.inherited_until_ns.store(0, Ordering::Relaxed);
    }

    /// Returns how many members the inherited view lacks, or `None` if no such view applies.
    pub fn inherited_missing(&self, now_ns: u64) -> Option<usize> {
        let applies = now_ns < self.inherited_until_ns.load(Ordering::Acquire);
        applies.then(|| self.inherited_missing.load(Ordering::Relaxed))
    }

    /// The time until all peers have acknowledged the local usage: the wait for the next sync
    /// round, at most one interval, plus a peer's delay and a round trip.
    pub(crate) fn until_acknowledged(&self, now_ns: u64) -> Wait {
        let delay_ns = self.ack_delay_ns.load(Ordering::Relaxed);
        self.plus_round_trip(self.until_sync_round(now_ns) + delay_ns)
    }

    /// Like [`Self::until_acknowledged`], for an earmark. It goes in an early flush, and peers
    /// do not delay its acknowledgement.
    pub(crate) fn until_acknowledged_early(&self, now_ns: u64) -> Wait {
        let early_ns = self.early_from_ns.load(Ordering::Relaxed).saturating_sub(now_ns);
        self.plus_round_trip(self.until_sync_round(now_ns).min(early_ns))
    }

    fn until_sync_round(&self, now_ns: u64) -> u64 {
        let wait_ns = self.next_round_ns().saturating_sub(now_ns);
        if wait_ns == 0 { self.sync_interval_ns } else { wait_ns.min(self.sync_interval_ns) }
    }

    fn plus_round_trip(&self, wait_ns: u64) -> Wait {
        Wait::from_ns(wait_ns.saturating_add(self.round_trip().with_margin_ns()))
    }

    /// The time within which a reachable peer's change arrives, even if it misses a sync round.
    pub(crate) fn lag_ns(&self) -> u64 {
        2 * self.sync_interval_ns + self.round_trip().smoothed_ns
    }

    /// Returns the round trip to the slowest reachable peer.
    pub fn round_trip(&self) -> RoundTrip {
        RoundTrip {
            least_ns: self.least_ns.load(Ordering::Relaxed),
            smoothed_ns: self.smoothed_ns.load(Ordering::Relaxed),
        }
    }

    /// Returns the time of the next sync round.
    pub fn next_round_ns(&self) -> u64 {
        self.next_round_ns.load(Ordering::Relaxed)
    }

    #[inline]
    pub(crate) fn skipped_peers(&self) -> usize {
        self.skipped_peers.load(Ordering::Relaxed)
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.is_congested.load(Ordering::Relaxed)
    }

    pub(super) fn takes_advice(&self) -> bool {
        self.takes_advice.load(Ordering::Relaxed)
    }

    pub(crate) fn is_alive(&self, now_ns: u64) -> bool {
        now_ns <= self.alive_until_ns.load(Ordering::Acquire)
    }

    /// Whether every member is linked. The new process of a restart presumes that of its old one.
    pub(crate) fn are_all_linked(&self, now_ns: u64) -> bool {
        now_ns < self.linked_until_ns.load(Ordering::Relaxed)
            || self.inherited_missing(now_ns) == Some(0)
    }

    /// Whether the node has stalled while every member was linked, and has lost none of them since.
    pub(crate) fn has_only_stalled(&self, now_ns: u64) -> bool {
        !self.is_alive(now_ns) && self.linked_until_ns.load(Ordering::Relaxed) > 0
    }

    #[inline]
    pub(crate) fn may_be_isolated(&self) -> bool {
        self.may_be_isolated.load(Ordering::Relaxed)
    }

    pub(crate) fn is_connected(&self, now_ns: u64) -> bool {
        now_ns < self.connected_until_ns.load(Ordering::Relaxed)
    }

    /// The time until the group is expected to have the whole limit again.
    pub(crate) fn until_whole(&self, now_ns: u64) -> Wait {
        match self.whole_at_ns.load(Ordering::Relaxed) {
            u64::MAX => Wait::NEVER,
            at_ns => Wait::from_ns(at_ns.saturating_sub(now_ns).max(self.sync_interval_ns)),
        }
    }

    /// The `freshness` and `stale_ms` that decisions report.
    pub(crate) fn freshness(&self) -> (Freshness, u32) {
        let packed = self.freshness.load(Ordering::Relaxed);
        (Freshness::ALL[(packed >> 32) as usize], (packed & 0xffff_ffff) as u32)
    }
}
